//! Each message decodes to the value that was encoded.

use bytes::{Bytes, BytesMut};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tenure_zookeeper::wire::{
    Code, ConnectRequest, EVENT_XID, EventKind, FRAME_MAX, FrameError, Header, Malformed, Reply, Request, Stat,
    WatchNotification, Welcome, op, take_frame,
};

use crate::messages::{acl, data, int, list, long, path, requests};

#[test]
fn requests_survive_and_their_beginnings_are_malformed() {
    for mut rng in seeds() {
        for request in requests(&mut rng) {
            let xid = int(&mut rng);
            let frame = frame(|out| request.encode(xid, out));
            assert_eq!(Request::header(&frame), Ok((xid, request.op())));
            assert_eq!(Request::decode(&frame).as_ref(), Ok(&request));
            assert!((0..frame.len()).all(|len| Request::decode(&frame[..len]) == Err(Malformed)), "{request:?}");
        }
    }
}

#[test]
fn replies_survive_and_their_beginnings_are_malformed() {
    for mut rng in seeds() {
        let mut all = replies(&mut rng);
        let part = |rng: &mut SmallRng| {
            if rng.random() { Ok(all[rng.random_range(0..all.len())].clone()) } else { Err(Code(int(rng))) }
        };
        all.extend([op::MULTI, op::MULTI_READ].map(|op| (op, Reply::Multi(list(&mut rng, part)))));
        for (op, reply) in all {
            let (xid, zxid) = (int(&mut rng), long(&mut rng));
            let frame = frame(|out| Reply::encode(Ok(&reply), xid, zxid, out));
            let (header, body) = Header::decode(&frame).unwrap();
            assert_eq!(header, Header { xid, zxid, code: Code::OK });
            assert_eq!(Reply::decode(op, body).as_ref(), Ok(&reply));
            assert!((0..body.len()).all(|len| Reply::decode(op, &body[..len]) == Err(Malformed)), "{reply:?}");
        }
    }
}

#[test]
fn an_error_has_no_body() {
    let frame = frame(|out| Reply::encode(Err(Code::NO_NODE), 3, 4, out));
    assert_eq!(Header::decode(&frame), Ok((Header { xid: 3, zxid: 4, code: Code::NO_NODE }, &[][..])));
}

#[test]
fn events_survive() {
    use EventKind::{ChildrenChanged, Created, DataChanged, Deleted};
    for (mut rng, kind) in seeds().zip([Created, Deleted, DataChanged, ChildrenChanged].into_iter().cycle()) {
        let event = WatchNotification { kind, path: path(&mut rng) };
        let frame = frame(|out| event.encode(out));
        let (header, body) = Header::decode(&frame).unwrap();
        assert_eq!(
            (header, WatchNotification::decode(body)),
            (Header { xid: EVENT_XID, zxid: -1, code: Code::OK }, Ok(event))
        );
    }
}

#[test]
fn handshakes_survive() {
    for (mut rng, read_only) in seeds().zip([None, Some(false), Some(true)].into_iter().cycle()) {
        let (timeout_ms, session, password) = (int(&mut rng), long(&mut rng), rng.random());
        let hello = ConnectRequest { last_zxid: long(&mut rng), timeout_ms, session, password, read_only };
        assert_eq!(ConnectRequest::decode(&frame(|out| hello.encode(out))), Ok(hello));
        let welcome = Welcome { timeout_ms, session, password, read_only };
        assert_eq!(Welcome::decode(&frame(|out| welcome.encode(out))), Ok(welcome));
    }
}

#[test]
fn a_length_is_judged_before_the_frame_arrives() {
    let take = |len: i32| take_frame(&mut BytesMut::from(&len.to_be_bytes()[..]), FRAME_MAX);
    assert_eq!([take(0), take(0xf_ffff)], [Ok(Some(Bytes::new())), Ok(None)]);
    for len in [-1, i32::MIN, 0x10_0000, i32::MAX] {
        assert_eq!(take(len), Err(FrameError { len, limit: FRAME_MAX }));
    }
}

/// A request that waits is counted with its own size. So it must not keep the buffer of a large ping alive.
#[test]
fn a_frame_shares_no_memory_with_the_received_bytes() {
    let mut received = BytesMut::new();
    (0..2).for_each(|xid| Request::WhoAmI.encode(xid, &mut received));
    assert!(take_frame(&mut received, FRAME_MAX).unwrap().unwrap().is_unique());
}

fn seeds() -> impl Iterator<Item = SmallRng> {
    (0..100).map(SmallRng::seed_from_u64)
}

/// Returns the only frame that `encode` writes, without its length.
fn frame(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    encode(&mut out);
    let frame = take_frame(&mut out, FRAME_MAX).unwrap().unwrap();
    assert!(out.is_empty());
    frame
}

/// Returns a reply to each operation that has no parts.
fn replies(rng: &mut SmallRng) -> Vec<(i32, Reply)> {
    let mut all = vec![
        (op::GET_DATA, Reply::Data(data(rng), stat(rng))),
        (op::GET_CHILDREN2, Reply::Names(list(rng, path), Some(stat(rng)))),
        (op::GET_ACL, Reply::Acl(acl(rng), stat(rng))),
        (op::WHO_AM_I, Reply::Identities(list(rng, |rng| (path(rng), path(rng))))),
    ];
    all.extend([op::CREATE, op::SYNC].map(|op| (op, Reply::Path(path(rng), None))));
    all.extend(
        [op::CREATE2, op::CREATE_CONTAINER, op::CREATE_TTL].map(|op| (op, Reply::Path(path(rng), Some(stat(rng))))),
    );
    all.extend([op::EXISTS, op::SET_DATA, op::SET_ACL].map(|op| (op, Reply::Stat(stat(rng)))));
    all.extend([op::GET_CHILDREN, op::GET_EPHEMERALS].map(|op| (op, Reply::Names(list(rng, path), None))));
    all.extend([op::GET_ALL_CHILDREN_NUMBER, op::ADD_WATCH].map(|op| (op, Reply::Number(int(rng)))));
    all.extend([op::DELETE, op::CHECK, op::PING, op::AUTH, op::SET_WATCHES].map(|op| (op, Reply::Empty)));
    all
}

fn stat(rng: &mut SmallRng) -> Stat {
    let [czxid, mzxid, ctime, mtime, ephemeral_owner, pzxid] = rng.random();
    let [version, cversion, aversion, data_length, num_children] = rng.random();
    Stat { czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeral_owner, data_length, num_children, pzxid }
}
