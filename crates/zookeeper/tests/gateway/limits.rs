//! Flow control, the limits of memory and sizes, and four-letter words.

use std::assert_matches;

use bytes::BytesMut;
use tenure_state::Caller;
use tenure_state::bounds::{MAX_ACCESS_BYTES, MAX_ACCESS_RULES, MAX_TREE_STEPS};
use tenure_zookeeper::wire::{Acl, Code, Create, FRAME_MAX, Reply, Request};
use tenure_zookeeper::{Config, Service, acl};

use crate::cluster::{Cluster, Seen};
use crate::messages::{auth, create, creation, get, set, watch};

#[test]
fn a_connection_is_paused_while_many_requests_wait() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    for is_paused in [false, false, true] {
        cluster.send(client, &[set("/", 600_000)]);
        assert_eq!(cluster.socket(client).is_paused, is_paused);
    }
    cluster.settle();
    assert!(!cluster.socket(client).is_paused && cluster.take_xids(client) == [1, 2, 3]);
    assert!(cluster.gateway(0).bytes() < 1024);
}

#[test]
fn requests_and_pings_wait_while_the_client_does_not_read() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.ask(client, set("/", 600_000)).unwrap();
    cluster.stop_reading(client);
    cluster.send(client, &[get("/"), get("/"), get("/")]);
    cluster.settle();
    cluster.send(client, &[create("/a")]);
    cluster.settle();
    cluster.send(client, &vec![Request::Ping; 10_000]);
    assert_eq!(cluster.take_xids(client), [2, 3]);
    assert!(cluster.socket(client).is_paused && cluster.state.tree().stat("a").is_none());
    cluster.resume_reading(client);
    cluster.settle();
    assert_eq!(cluster.take_xids(client)[10_000..], [4, 5]);
    assert!(!cluster.socket(client).is_paused);
}

#[test]
fn the_connection_with_the_most_memory_is_closed() {
    let mut cluster = Cluster::with(Config { max_bytes: 100_000, ..Config::default() });
    let (large, small) = (cluster.connect(0), cluster.connect(0));
    let watches = |count| (0..count).map(|number| watch(&format!("/{number}"))).collect::<Vec<_>>();
    for (client, count) in [(large, 300), (small, 100)] {
        assert!(!cluster.is_closed(large));
        cluster.send(client, &watches(count));
        cluster.settle();
    }
    assert!(cluster.is_closed(large) && !cluster.is_closed(small) && cluster.has_note("all may take 100000"));
    assert!(word(&mut cluster, "wchs").ends_with("Total watches:100\n"));
}

#[test]
fn a_watcher_that_does_not_read_its_events_is_closed() {
    let mut cluster = Cluster::with(Config { max_bytes: 100_000, ..Config::default() });
    let (watcher, writer, path) = (cluster.connect(0), cluster.connect(1), format!("/{}", "a".repeat(1000)));
    cluster.ask(watcher, Request::AddWatch { path: "/".into(), mode: 1 }).unwrap();
    cluster.stop_reading(watcher);
    cluster.ask(writer, create(&path)).unwrap();
    for _ in 0..300 {
        cluster.send(writer, &[set(&path, 0)]);
        cluster.answer_all();
        cluster.tell(1);
    }
    cluster.tell(0);
    // The limit holds within one step, too.
    assert!(cluster.is_closed(watcher) && cluster.socket(watcher).received.len() < 120_000);
}

#[test]
fn the_rest_after_a_large_frame_keeps_no_large_buffer() {
    let mut cluster = Cluster::new();
    let (client, mut bytes) = (cluster.connect(0), BytesMut::new());
    set("/", 500_000).encode(1, &mut bytes);
    bytes.extend_from_slice(&[0]);
    bytes.chunks(400_000).for_each(|piece| cluster.send_bytes(client, piece));
    cluster.settle();
    assert!(cluster.gateway(0).bytes() < 1024, "{}", cluster.gateway(0).bytes());
}

#[test]
fn the_parts_after_an_invalid_one_are_counted() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send(client, &[Request::Multi(vec![Request::Check { path: String::new(), version: 0 }; 10_000])]);
    assert!(cluster.gateway(0).bytes() >= 10_000 * size_of::<i32>());
}

#[test]
fn a_connection_above_the_greatest_number_is_closed() {
    let mut cluster = Cluster::with(Config { max_connections: 2, ..Config::default() });
    let clients = [(); 3].map(|()| cluster.open(0));
    assert_eq!(clients.map(|client| cluster.is_closed(client)), [false, false, true]);
    cluster.close(clients[0]);
    cluster.connect(0);
}

#[test]
fn too_large_a_reply_is_an_error_and_sets_no_watch() {
    let mut cluster = Cluster::with(Config { max_reply: 1024, ..Config::default() });
    let (client, read) = (cluster.connect(0), Request::GetData { path: "/".into(), watch: true });
    cluster.ask(client, set("/", 1024 - 88)).unwrap();
    cluster.send(client, &[get("/")]);
    cluster.settle();
    assert_eq!(cluster.socket(client).received.split().len(), 4 + 1024);
    assert_eq!(cluster.ask(client, Request::MultiRead(vec![read.clone(); 2])), Err(Code::MARSHALLING));
    cluster.ask(client, set("/", 1024 - 87)).unwrap();
    assert_eq!(cluster.ask(client, read), Err(Code::MARSHALLING));
    assert!(cluster.has_note("the data of \"/\", and the reply would exceed 1024 bytes"));
    cluster.ask(client, set("/", 0)).unwrap();
}

#[test]
fn too_large_a_multi_is_an_error_in_its_place_and_changes_nothing() {
    let mut cluster = Cluster::with(Config { max_request: 5 << 20, ..Config::default() });
    let client = cluster.connect(0);
    cluster.send(client, &[create("/a"), Request::Multi(vec![set("/a", 0); 200_000])]);
    cluster.settle();
    let seen = cluster.take(client);
    assert_matches!(seen[..], [Seen::Reply(1, Ok(_)), Seen::Reply(2, Err(Code::MARSHALLING))]);
    assert_matches!(cluster.ask(client, get("/a")), Ok(Reply::Data(_, stat)) if stat.version == 0);
    assert!(cluster.has_note("does not fit into one entry"));
}

#[test]
fn the_multi_with_the_most_parts_that_fit_into_a_packet_is_executed() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    let check = Request::Check { path: "/".into(), version: -1 };
    let count = (FRAME_MAX - 8 - 9) / 18;
    assert_matches!(
        cluster.ask(client, Request::Multi(vec![check; count])), Ok(Reply::Multi(parts)) if parts.len() == count
    );
}

#[test]
fn a_large_znode_needs_the_setting() {
    let (large, size) = (Config { max_request: 5 << 20, ..Config::default() }, 4 << 20);
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send(client, &[set("/", size)]);
    assert!(cluster.is_closed(client) && cluster.has_note("--zookeeper-max-request"));

    let mut cluster = Cluster::with(large);
    let client = cluster.connect(0);
    cluster.ask(client, set("/", size)).unwrap();
    assert_matches!(cluster.ask(client, get("/")), Ok(Reply::Data(Some(data), _)) if data.len() == size);
    let mut restore = tenure_state::ImageRestorer::default();
    cluster.state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    assert!(restore.finish().unwrap() == cluster.state);
}

#[test]
fn words_list_only_the_paths_that_their_sender_could_find() {
    let mut cluster = Cluster::new();
    let (client, welcome) = cluster.connect_with(0, crate::cluster::HELLO);
    cluster.ask(client, auth("ada:secret")).unwrap();
    cluster.ask(client, Request::Create(Create { acl: vec![by_auth(31)], ..creation("/vault") })).unwrap();
    for path in ["/open", "/vault/hidden"] {
        cluster.ask(client, Request::Create(Create { flags: 1, ..creation(path) })).unwrap();
        cluster.ask(client, watch(path)).unwrap();
    }
    let session = format!("{:#x}", welcome.session);
    assert_eq!(word(&mut cluster, "wchc"), format!("{session}\n\t/open\n\n"));
    assert_eq!(word(&mut cluster, "wchp"), format!("/open\n\t{session}\n\n"));
    let dump = word(&mut cluster, "dump");
    assert!(dump.contains(&format!("Sessions with Ephemerals (1):\n{session}:\n\t/open\nConnections")), "{dump}");
    assert_eq!(word(&mut cluster, "srst"), "Server stats reset.\n");
    assert!(word(&mut cluster, "srvr").contains("Received: 0\nSent: 0\n"));
}

#[test]
fn parts_and_rules_beyond_their_limits_are_not_built() {
    let decoded = |request: &Request| {
        let mut frame = BytesMut::new();
        request.encode(1, &mut frame);
        Request::decode(&frame[4..])
    };
    let multi = |count| Request::Multi(vec![set("/", 0); count]);
    assert!(decoded(&multi(MAX_TREE_STEPS)).is_ok() && decoded(&multi(MAX_TREE_STEPS + 1)).is_err());

    let set_acl = |acl| Request::SetAcl { path: "/".into(), acl, version: -1 };
    let many = set_acl((0..30_000).map(|permissions| Acl { permissions, ..Acl::open().remove(0) }).collect());
    assert_matches!(decoded(&many), Ok(Request::SetAcl { acl, .. }) if acl.len() == MAX_ACCESS_RULES + 1);
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    assert_eq!(cluster.ask(client, many), Err(Code::BAD_ARGUMENTS));
    assert!(cluster.ask(client, set_acl(vec![Acl::open().remove(0); 30_000])).is_ok(), "it is one rule");
}

#[test]
fn the_scheme_auth_does_not_multiply_a_large_identity() {
    let caller = Caller { digests: vec!["a".repeat(16_000)], ..Caller::ANYONE };
    let rules: Vec<_> = (0..2000).map(by_auth).collect();
    assert!(acl::to_list(&rules, &caller).map_or(0, |list| list.size()) < 2 * MAX_ACCESS_BYTES);
    assert_eq!(acl::to_list(&rules[..4], &caller).map(|list| list.0.len()), Ok(4));
}

/// All parts together would take 700 MB.
#[test]
fn a_multi_that_grows_by_its_identities_is_too_large() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.ask(client, auth(&format!("{}:secret", "a".repeat(16_000)))).unwrap();
    let part = Request::Create(Create { acl: (0..4).map(by_auth).collect(), ..creation("/a") });
    assert_eq!(cluster.ask(client, Request::Multi(vec![part; 11_000])), Err(Code::MARSHALLING));
}

#[test]
fn words_report_the_service() {
    let mut cluster = Cluster::new();
    for (service, access) in [(Service::Full, "rw"), (Service::ReadOnly, "ro"), (Service::None, "null")] {
        cluster.serve(0, service);
        assert_eq!([word(&mut cluster, "ruok"), word(&mut cluster, "isro")], ["imok", access]);
        for name in ["srvr", "stat", "mntr"] {
            assert_eq!(word(&mut cluster, name).contains("not currently serving"), service != Service::Full);
        }
    }
    assert!(word(&mut cluster, "dirs").starts_with("dirs is not executed"));
}

#[test]
fn words_count_the_requests_that_wait_and_the_traffic_of_closed_connections() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send(client, &[create("/a"), get("/a")]);
    assert!(word(&mut cluster, "srvr").contains("Received: 2\nSent: 0\nConnections: 2\nOutstanding: 2\n"));
    cluster.settle();
    cluster.close(client);
    assert!(word(&mut cluster, "srvr").contains("Received: 2\nSent: 2\nConnections: 1\nOutstanding: 0\n"));
}

#[test]
fn a_word_after_the_handshake_is_too_large_a_frame() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send_bytes(client, b"ruok");
    assert!(cluster.is_closed(client) && cluster.socket(client).received.is_empty());
}

/// Sends a word letter by letter, and returns its answer.
fn word(cluster: &mut Cluster, word: &str) -> String {
    let client = cluster.open(0);
    word.bytes().for_each(|letter| cluster.send_bytes(client, &[letter]));
    assert!(cluster.is_closed(client));
    String::from_utf8(cluster.socket(client).received.to_vec()).unwrap()
}

fn by_auth(permissions: i32) -> Acl {
    Acl { permissions, scheme: "auth".into(), id: String::new() }
}
