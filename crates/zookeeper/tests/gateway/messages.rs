//! Short forms of common requests, and seeded messages of every kind.

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tenure_zookeeper::wire::{Acl, Create, Request, Watches, op};

pub fn creation(path: &str) -> Create {
    Create { op: op::CREATE, path: path.into(), data: None, acl: Acl::open(), flags: 0, ttl_ms: None }
}

pub fn create(path: &str) -> Request {
    Request::Create(creation(path))
}

/// Returns the request to set data of `len` bytes.
pub fn set(path: &str, len: usize) -> Request {
    Request::SetData { path: path.into(), data: Some(vec![7; len].into()), version: -1 }
}

pub fn get(path: &str) -> Request {
    Request::GetData { path: path.into(), watch: false }
}

pub fn watch(path: &str) -> Request {
    Request::Exists { path: path.into(), watch: true }
}

pub fn auth(secret: &str) -> Request {
    Request::Auth { scheme: "digest".into(), secret: Bytes::copy_from_slice(secret.as_bytes()) }
}

/// Returns one request of each operation. Their paths are few, so that they meet in the tree.
pub fn requests(rng: &mut SmallRng) -> Vec<Request> {
    let mut all = parts(rng);
    let multi = list(rng, |rng| parts(rng).choose(rng).unwrap().clone());
    let reads = list(rng, |rng| match (path(rng), rng.random(), rng.random()) {
        (path, watch, true) => Request::GetData { path, watch },
        (path, watch, false) => Request::GetChildren { path, watch, with_stat: false },
    });
    let (data, absent, children) = (list(rng, path), list(rng, path), list(rng, path));
    let watches = Watches { zxid: long(rng), data, absent, children, ..Watches::default() };
    all.extend([
        Request::SetAcl { path: path(rng), acl: acl(rng), version: int(rng) },
        Request::Multi(multi),
        Request::Exists { path: path(rng), watch: rng.random() },
        Request::GetData { path: path(rng), watch: rng.random() },
        Request::GetChildren { path: path(rng), watch: rng.random(), with_stat: false },
        Request::GetChildren { path: path(rng), watch: rng.random(), with_stat: true },
        Request::GetAcl { path: path(rng) },
        Request::GetEphemerals { prefix: path(rng) },
        Request::GetAllChildrenNumber { path: path(rng) },
        Request::MultiRead(reads),
        Request::Sync { path: path(rng) },
        Request::SetWatches(watches.clone()),
        Request::SetWatches(Watches { persistent: list(rng, path), recursive: vec![path(rng)], ..watches }),
        Request::AddWatch { path: path(rng), mode: int(rng) },
        Request::RemoveWatches { path: path(rng), kind: int(rng), only_checks: false },
        Request::RemoveWatches { path: path(rng), kind: int(rng), only_checks: true },
        Request::Auth { scheme: "digest".into(), secret: bytes(rng, 12).into() },
        Request::Sasl { token: bytes(rng, 12).into() },
        Request::WhoAmI,
        Request::Ping,
        Request::CloseSession,
        Request::Other(*[op::RECONFIG, 0, 20, i32::MIN].choose(rng).unwrap()),
    ]);
    all
}

/// Returns one request of each operation that can be a part of a `multi`.
fn parts(rng: &mut SmallRng) -> Vec<Request> {
    let creations = [op::CREATE, op::CREATE2, op::CREATE_CONTAINER, op::CREATE_TTL].map(|op| {
        let ttl_ms = (op == op::CREATE_TTL).then(|| long(rng));
        Request::Create(Create { op, path: path(rng), data: data(rng), acl: acl(rng), flags: int(rng), ttl_ms })
    });
    let others = [
        Request::Delete { path: path(rng), version: int(rng) },
        Request::SetData { path: path(rng), data: data(rng), version: int(rng) },
        Request::Check { path: path(rng), version: int(rng) },
    ];
    creations.into_iter().chain(others).collect()
}

pub fn path(rng: &mut SmallRng) -> String {
    let plain = ["/a", "/a/b", "/a/b/c", "/d"];
    let odd = ["", "/", "a", "//", "/a/", "/a/..", "/\0", "/\u{e4}", "\u{e4}", "/zookeeper", "/zookeeper/config"];
    (*if rng.random_bool(0.7) { &plain[..] } else { &odd[..] }.choose(rng).unwrap()).to_owned()
}

pub fn acl(rng: &mut SmallRng) -> Vec<Acl> {
    let identities =
        [("world", "anyone"), ("auth", ""), ("digest", "a:b"), ("ip", "127.0.0.0/8"), ("ip", "/"), ("", "")];
    let rule = |rng: &mut SmallRng| {
        let (scheme, id) = *identities.choose(rng).unwrap();
        Acl { permissions: int(rng), scheme: scheme.into(), id: id.into() }
    };
    if rng.random_bool(0.7) { Acl::open() } else { list(rng, rule) }
}

pub fn data(rng: &mut SmallRng) -> Option<Bytes> {
    rng.random_bool(0.8).then(|| bytes(rng, 20).into())
}

/// Returns at most `max` random bytes.
pub fn bytes(rng: &mut SmallRng, max: usize) -> Vec<u8> {
    (0..rng.random_range(0..=max)).map(|_| rng.random()).collect()
}

pub fn list<T>(rng: &mut SmallRng, item: impl Fn(&mut SmallRng) -> T) -> Vec<T> {
    (0..rng.random_range(0..4)).map(|_| item(rng)).collect()
}

pub fn int(rng: &mut SmallRng) -> i32 {
    *[-1, -1, -1, 0, 0, 1, 2, 3, 4, 5, 6, i32::MIN, i32::MAX, rng.random()].choose(rng).unwrap()
}

pub fn long(rng: &mut SmallRng) -> i64 {
    *[-1, 0, 1, 1000, (1 << 40) - 1, 1 << 40, i64::MIN, i64::MAX, rng.random()].choose(rng).unwrap()
}
