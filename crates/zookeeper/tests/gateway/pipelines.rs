//! Reads between writes: they share a call, and the client cannot tell.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tenure_zookeeper::wire::{Reply, Request};

use crate::cluster::{Cluster, Seen};
use crate::messages::{create, get, set, watch};

#[test]
fn writes_and_reads_in_turns_take_one_call() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send(client, &(1..=100).flat_map(|size| [set("/", size), get("/")]).collect::<Vec<_>>());
    cluster.answer_all();
    cluster.tell(0);
    assert!(cluster.calls.is_empty());
    let size = |seen| if let Seen::Reply(_, Ok(Reply::Data(_, stat))) = seen { Some(stat.data_length) } else { None };
    assert_eq!(cluster.take(client).into_iter().filter_map(size).collect::<Vec<_>>(), Vec::from_iter(1..=100));
}

#[test]
fn a_pipeline_gets_the_replies_and_events_of_one_request_after_the_other() {
    for seed in 0..300 {
        let mut random = SmallRng::seed_from_u64(seed);
        let requests: Vec<_> = (0..random.random_range(2..30)).map(|_| request(&mut random)).collect();
        let seen = [1, requests.len()].map(|at_once| {
            let mut cluster = Cluster::new();
            let client = cluster.connect(0);
            for part in requests.chunks(at_once) {
                cluster.send(client, part);
                cluster.settle();
            }
            cluster.take(client).into_iter().map(without_zxids).collect::<Vec<_>>()
        });
        // An event may overtake the replies to earlier writes, but never the reply to a read.
        let is_write =
            |seen: &&Seen| matches!(seen, Seen::Reply(xid, _) if Request::is_write(requests[*xid as usize - 1].op()));
        let [alone, together] = seen.each_ref().map(|seen| seen.iter().partition::<Vec<_>, _>(is_write));
        assert_eq!(alone, together, "seed {seed}: {requests:?}");
    }
}

#[test]
fn a_read_between_writes_sees_no_later_write_of_another_client_and_no_zxid_overtakes_its_event() {
    let mut cluster = Cluster::new();
    let (client, other) = (cluster.connect(0), cluster.connect(1));
    cluster.send(client, &[create("/a"), watch("/b"), create("/c")]);
    let call = cluster.next_call();
    let answer = cluster.execute(&call);
    cluster.ask(other, create("/b")).unwrap();
    cluster.send(client, &[Request::Ping]);
    cluster.answer(&call, Some(answer));
    let seen = cluster.take_with_zxids(client);
    let [
        (Seen::Pong, pong),
        (Seen::Reply(1, _), first),
        (Seen::Reply(2, Err(_)), read),
        (Seen::Event(_), _),
        (_, last),
    ] = seen[..]
    else {
        panic!("{seen:?}")
    };
    assert!(pong < first && first == read && read < last, "{seen:?}");
}

#[test]
fn the_reads_of_a_batch_wait_while_the_client_does_not_read() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.ask(client, set("/", 600_000)).unwrap();
    cluster.stop_reading(client);
    cluster.send(client, &[create("/a"), get("/"), get("/"), get("/"), create("/b")]);
    cluster.settle();
    assert_eq!(cluster.take_xids(client), [2, 3, 4]);
    cluster.resume_reading(client);
    assert_eq!(cluster.take_xids(client), [5, 6]);
}

/// Removes the numbers that depend on the number of calls.
fn without_zxids(mut seen: Seen) -> Seen {
    if let Seen::Reply(_, Ok(Reply::Stat(stat) | Reply::Data(_, stat) | Reply::Names(_, Some(stat)))) = &mut seen {
        (stat.czxid, stat.mzxid, stat.pzxid) = (0, 0, 0);
    }
    seen
}

fn request(random: &mut SmallRng) -> Request {
    let (path, watch) = (*["/a", "/a/b", "/c"].choose(random).unwrap(), random.random_bool(0.7));
    match random.random_range(0..13) {
        0..3 => create(path),
        3..5 => set(path, random.random_range(0..9)),
        5 => Request::Delete { path: path.into(), version: -1 },
        6..8 => Request::Exists { path: path.into(), watch },
        8..10 => Request::GetData { path: path.into(), watch },
        10 => Request::GetChildren { path: path.into(), watch, with_stat: true },
        11 => Request::Multi(Vec::new()),
        _ => Request::AddWatch { path: path.into(), mode: 1 },
    }
}
