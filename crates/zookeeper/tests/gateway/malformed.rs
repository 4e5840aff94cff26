//! Malformed, truncated and oversized packets: each gets a reply or a closed connection, and harms no other client.

use std::assert_matches;

use bytes::BytesMut;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tenure_zookeeper::wire::{
    Code, ConnectRequest, Create, EVENT_XID, FRAME_MAX, Header, Reply, Request, op, take_frame,
};
use tenure_zookeeper::{Config, ConnectionId};

use crate::cluster::{Cluster, HELLO};
use crate::messages::{bytes, create, creation, get, int, long, requests, set};

#[test]
fn a_damaged_request_gets_one_reply_or_closes_the_connection() {
    with_bystander(|cluster, rng| {
        let mut client = cluster.connect(0);
        for request in (0..4).flat_map(|_| requests(rng)).collect::<Vec<_>>() {
            let mut frame = encoded(&request)[4..].to_vec();
            // The xid stays, so that the reply can be told from an event.
            (0..rng.random_range(0..3)).for_each(|_| damage(&mut frame, 4, rng));
            send_in_pieces(cluster, client, &[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat(), rng);
            cluster.settle();
            let replies = replies(cluster, client).len();
            assert!(replies == 1 || (replies == 0 && cluster.is_closed(client)), "{replies} replies to {frame:?}");
            if cluster.is_closed(client) {
                client = cluster.connect(0);
            }
        }
    });
}

#[test]
fn a_damaged_stream_harms_no_other_client() {
    with_bystander(|cluster, rng| {
        for _ in 0..20 {
            let (client, mut stream) = (cluster.open(0), BytesMut::new());
            HELLO.encode(&mut stream);
            let all = requests(rng);
            (0..10).for_each(|xid| all.choose(rng).unwrap().encode(xid, &mut stream));
            let mut stream = stream.to_vec();
            (0..rng.random_range(1..4)).for_each(|_| damage(&mut stream, 0, rng));
            send_in_pieces(cluster, client, &stream, rng);
        }
    });
}

#[test]
fn a_damaged_first_frame_gets_a_response_or_closes_the_connection() {
    with_bystander(|cluster, rng| {
        for _ in 0..30 {
            let (client, mut frame) = (cluster.open(0), BytesMut::new());
            let [last_zxid, session] = [(); 2].map(|()| if rng.random() { 0 } else { long(rng) });
            ConnectRequest { last_zxid, session, timeout_ms: int(rng), ..HELLO }.encode(&mut frame);
            let mut frame = frame[4..].to_vec();
            (0..rng.random_range(0..2)).for_each(|_| damage(&mut frame, 0, rng));
            send_in_pieces(cluster, client, &[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat(), rng);
            cluster.settle();
            assert!(cluster.welcome(client).is_some() || cluster.is_closed(client), "{frame:?}");
        }
    });
}

#[test]
fn random_bytes_harm_no_other_client() {
    with_bystander(|cluster, rng| {
        for _ in 0..20 {
            let client = if rng.random() { cluster.open(0) } else { cluster.connect(0) };
            // Nearly all random lengths are refused immediately.
            let len = if rng.random() { rng.random() } else { rng.random_range(0..100u32) };
            send_in_pieces(cluster, client, &[&len.to_be_bytes(), &bytes(rng, 300)[..]].concat(), rng);
        }
    });
}

#[test]
fn large_incomplete_frames_stay_within_the_limit() {
    let part = [&(FRAME_MAX as u32).to_be_bytes(), &[0; MAX_BYTES / 3][..]].concat();
    with_bystander(|cluster, rng| {
        let clients = [(); 6].map(|()| cluster.connect(0));
        clients.iter().for_each(|client| send_in_pieces(cluster, *client, &part, rng));
        assert!(clients.iter().any(|client| cluster.is_closed(*client)));
    });
}

#[test]
fn a_huge_number_at_any_place_of_a_request_gets_a_reply() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    for request in requests(&mut SmallRng::seed_from_u64(1)) {
        let valid = encoded(&request);
        for (at, number) in (12..valid.len() - 3).flat_map(|at| [i32::MAX, i32::MIN, -2].map(|number| (at, number))) {
            let mut frame = valid.clone();
            frame[at..at + 4].copy_from_slice(&number.to_be_bytes());
            cluster.send_bytes(client, &frame);
            cluster.settle();
            assert_eq!(replies(&mut cluster, client).len(), 1, "{frame:?}");
            if cluster.is_closed(client) {
                client = cluster.connect(0);
            }
        }
    }
}

#[test]
fn an_impossible_length_closes_the_connection_immediately() {
    let mut cluster = Cluster::new();
    for len in [-1, i32::MIN, i32::MAX, FRAME_MAX as i32 + 1, 0] {
        for client in [cluster.open(0), cluster.connect(0)] {
            cluster.send_bytes(client, &len.to_be_bytes());
            assert!(cluster.is_closed(client), "{len}");
        }
    }
    let stranger = cluster.open(0);
    cluster.send_bytes(stranger, &1025i32.to_be_bytes());
    assert!(cluster.is_closed(stranger) && cluster.has_note("claims 1025 bytes"));
}

#[test]
fn a_stream_has_the_same_replies_wherever_it_is_split() {
    let mut stream = BytesMut::new();
    HELLO.encode(&mut stream);
    (1..).zip([create("/a"), set("/a", 3), get("/a")]).for_each(|(xid, request)| request.encode(xid, &mut stream));
    let replies_at = |at: usize| {
        let mut cluster = Cluster::new();
        let client = cluster.open(0);
        [&stream[..at], &stream[at..]].iter().for_each(|piece| cluster.send_bytes(client, piece));
        cluster.settle();
        assert!(cluster.welcome(client).is_some());
        cluster.socket(client).received.clone()
    };
    let whole = replies_at(0);
    assert!(!whole.is_empty() && (1..stream.len()).all(|at| replies_at(at) == whole));
}

/// Both requests crash ZooKeeper 3.8.0.
#[test]
fn a_check_outside_a_multi_and_a_ttl_without_its_flag_get_replies() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    let check = |version| Request::Check { path: "/a".into(), version };
    let without_flag = Create { op: op::CREATE_TTL, flags: 0, ttl_ms: Some(-1), ..creation("/a") };
    assert_eq!(cluster.ask(client, Request::Create(without_flag)), Err(Code::BAD_ARGUMENTS));
    assert_eq!(cluster.ask(client, check(0)), Err(Code::NO_NODE));
    cluster.ask(client, create("/a")).unwrap();
    assert_eq!(cluster.ask(client, check(0)), Ok(Reply::Empty));
    assert_eq!(cluster.ask(client, check(1)), Err(Code::BAD_VERSION));
}

/// Runs a case for each seed. Afterwards another client must still work, and all memory must be released in time.
fn with_bystander(case: impl Fn(&mut Cluster, &mut SmallRng)) {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut cluster = Cluster::with(Config { max_bytes: MAX_BYTES, ..Config::default() });
        let bystander = cluster.connect(0);
        cluster.ask(bystander, Request::Create(Create { flags: 1, ..creation("/bystander") })).unwrap();
        case(&mut cluster, &mut SmallRng::seed_from_u64(seed));
        cluster.settle();
        cluster.ask(bystander, set("/bystander", 1)).unwrap();
        assert_matches!(cluster.ask(bystander, get("/bystander")), Ok(Reply::Data(Some(data), _)) if data.len() == 1);
        cluster.pass(Config::default().max_timeout);
        assert_eq!((cluster.gateway(0).connections(), cluster.gateway(0).bytes()), (0, 0));
    }
}

/// Makes one random change at or after `from`.
fn damage(target: &mut Vec<u8>, from: usize, rng: &mut SmallRng) {
    let at = rng.random_range(from..=target.len());
    let (len, new) = match rng.random_range(0..5) {
        0 => (usize::MAX, Vec::new()),
        1 => (1, vec![rng.random()]),
        2 => (4, int(rng).to_be_bytes().to_vec()),
        3 => (0, bytes(rng, 8)),
        _ => (rng.random_range(1..8), Vec::new()),
    };
    target.splice(at..at.saturating_add(len).min(target.len()), new);
}

fn send_in_pieces(cluster: &mut Cluster, client: ConnectionId, mut rest: &[u8], rng: &mut SmallRng) {
    while !rest.is_empty() {
        cluster.send_bytes(client, rest.split_off(..rng.random_range(1..=rest.len())).unwrap());
        if rng.random_bool(0.2) {
            cluster.settle();
        }
    }
}

fn encoded(request: &Request) -> BytesMut {
    let mut out = BytesMut::new();
    request.encode(1, &mut out);
    out
}

/// Removes the frames that a client has received, and returns the headers of the replies.
fn replies(cluster: &mut Cluster, client: ConnectionId) -> Vec<Header> {
    let received = &mut cluster.socket(client).received;
    let frames = std::iter::from_fn(|| take_frame(received, FRAME_MAX).unwrap());
    frames.map(|frame| Header::decode(&frame).unwrap().0).filter(|header| header.xid != EVENT_XID).collect()
}

const SEEDS: u64 = 100;

const MAX_BYTES: usize = 64 * 1024;
