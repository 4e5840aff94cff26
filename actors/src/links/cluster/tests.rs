//! Tests with real streams, sessions and processes.
//!
//! Most tests run their nodes in one process. Where a process must die or pause, the test starts its own program again,
//! as [`the_other_process`].

mod exchanges;
#[cfg(target_os = "linux")]
mod forgotten;
mod other_process;
mod tls;

use std::assert_matches;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_protocol::{ClusterId, Incarnation, NodeId, wire};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use super::*;
use crate::links::LinkEvent;
use crate::links::tests::{down, identity, message, next, until, up};

async fn start(identity: LinkIdentity) -> (Arc<ClusterLinks>, Inbox) {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let config = Config { identity, listen, advertise: None, secret: None, tls: None, insecure: false };
    super::start(config).await.expect("loopback can be listened on")
}

fn target(links: &ClusterLinks) -> DialTarget {
    DialTarget { addr: links.address(), node: None }
}

async fn two() -> [(Arc<ClusterLinks>, Inbox); 2] {
    let (a, mut inbox_a) = start(identity(1)).await;
    let (b, mut inbox_b) = start(identity(2)).await;
    a.set_targets(vec![target(&b)]);
    assert_eq!(up(&mut inbox_a).await.node, NodeId(2));
    assert_eq!(up(&mut inbox_b).await.node, NodeId(1));
    [(a, inbox_a), (b, inbox_b)]
}

#[tokio::test]
async fn both_ends_of_a_link_learn_that_the_other_reads_bundles() {
    let [(a, mut inbox_a), (b, mut inbox_b)] = two().await;
    for (sender, to, inbox) in [(a.clone(), NodeId(2), &mut inbox_b), (b.clone(), NodeId(1), &mut inbox_a)] {
        let link = sender.shared.table.link(to).unwrap();
        let before = link.frames();
        ["one", "two"].into_iter().for_each(|text| sender.gather(to, MessageClass::Data, text.into()).unwrap());
        sender.flush();
        assert_eq!(link.frames(), before + 1);
        assert_eq!([message(inbox).await, message(inbox).await], ["one", "two"]);
    }
}

#[tokio::test]
async fn the_actors_and_groups_of_the_application_stay_in_their_process() {
    struct Device;

    #[cfg_attr(feature = "async-trait", ractor::async_trait)]
    impl ractor::Actor for Device {
        type Msg = u64;
        type State = ();
        type Arguments = ();

        async fn pre_start(&self, _: ActorRef<u64>, _: ()) -> Result<(), ractor::ActorProcessingErr> {
            Ok(())
        }
    }

    // One announcement of this name would exceed the largest frame.
    let spawn = async |letter: &str| {
        let (device, _) = ractor::Actor::spawn(Some(letter.repeat(2 << 20)), Device, ()).await.unwrap();
        ractor::pg::join("devices".into(), vec![device.get_cell()]);
        device
    };
    let earlier = spawn("a").await;
    let [(a, _inbox_a), (_b, mut inbox_b)] = two().await;
    let later = spawn("b").await;
    a.send(NodeId(2), MessageClass::Data, "behind all announcements".into()).unwrap();
    assert_eq!(message(&mut inbox_b).await, "behind all announcements");
    assert_eq!(ractor::pg::get_members(&"devices".into()).len(), 2);
    assert!(ractor::pg::which_groups().iter().all(|group| !group.starts_with("tenure")));
    [earlier, later].iter().for_each(|device| device.stop(None));
}

#[tokio::test]
async fn a_link_that_keeps_failing_is_reported_with_its_cause() {
    let [(a, mut inbox_a), (b, _inbox_b)] = two().await;
    while b.troubles().failing.is_empty() {
        a.close(NodeId(2));
        up(&mut inbox_a).await;
    }
    assert_eq!(b.troubles().failing, [(NodeId(1), LinkFault::Closed)].into());
}

#[tokio::test]
async fn a_failed_dial_is_reported_with_its_cause() {
    let [(a, _inbox_a), _b] = two().await;
    let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let faults =
        [(mute.local_addr().unwrap(), LinkFault::Handshake), (closed.local_addr().unwrap(), LinkFault::Refused)];
    a.set_targets(faults.iter().map(|&(addr, _)| DialTarget { addr, node: None }).collect());
    while a.troubles().dials.len() < faults.len() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(a.troubles().dials, faults.into());
}

#[tokio::test]
async fn the_end_of_the_gateway_stops_the_node_unless_the_links_were_shut_down() {
    let [(a, _inbox_a), (b, _inbox_b)] = two().await;
    let [of_a, of_b] = [&a, &b].map(|links| links.shared.gateway_actor.clone());
    let limit = Duration::from_secs(30);
    of_a.kill();
    let why = tokio::time::timeout(limit, a.fatal().raised()).await.expect("the node is told");
    assert!(why.starts_with("actor tenure.links/") && why.contains(&format!("/{} ended", of_a.get_id())), "{why}");
    assert_eq!(of_b.get_name(), None, "a name would be sent to the peers");

    b.shutdown().await;
    for actor in [of_b, b.supervisor.get_cell()] {
        actor.wait(Some(limit)).await.expect("it ends with the links");
    }
    assert!(tokio::time::timeout(Duration::ZERO, b.fatal().raised()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_dials_make_one_link() {
    for _ in 0..10 {
        let (a, mut inbox_a) = start(identity(1)).await;
        let (b, mut inbox_b) = start(identity(2)).await;
        a.set_targets(vec![target(&b)]);
        b.set_targets(vec![target(&a)]);
        up(&mut inbox_a).await;
        up(&mut inbox_b).await;
        a.send(NodeId(2), MessageClass::Data, Bytes::from_static(b"x")).unwrap();
        loop {
            match next(&mut inbox_b).await {
                LinkEvent::Message { .. } => break,
                LinkEvent::Down { peer, why } => panic!("{peer:?} flapped: {why:?}"),
                _ => {}
            }
        }
        assert_eq!((a.peers().len(), b.peers().len()), (1, 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_link_comes_up_while_a_dialler_decides() {
    let (a, mut inbox_a) = start(identity(1)).await;
    let (b, mut inbox_b) = start(identity(2)).await;
    let decision = b.shared.admission.lock().await;
    a.set_targets(vec![target(&b)]);
    b.set_targets(vec![target(&a)]);
    assert_eq!(next(&mut inbox_a).await, LinkEvent::Identified { addr: b.address(), node: NodeId(2) });
    // Two other nodes make a whole link meanwhile, so there was time for this one.
    let _others = two().await;
    assert!(b.shared.table.links().is_empty());
    drop(decision);
    assert_eq!([up(&mut inbox_a).await], a.peers()[..]);
    assert_eq!([up(&mut inbox_b).await], b.peers()[..]);
}

/// Each session of ractor_cluster mirrors all gateways of its process, and each mirror is announced to all sessions.
/// Beside the nodes of other tests, twenty concurrent handshakes would exceed their time limit. So they get a process
/// of their own.
#[test]
fn five_nodes_that_all_dial_all_get_one_link_per_pair_and_no_flap() {
    let mut alone = Command::new(std::env::current_exe().expect("a test knows its program"));
    let ended = alone.args(["--exact", "links::cluster::tests::the_five_nodes", "--ignored"]).output().unwrap();
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(said.contains("ok. 1 passed"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "another test runs it in a process of its own"]
async fn the_five_nodes() {
    let mut nodes = Vec::new();
    for node in 1..=5 {
        nodes.push(start(identity(node)).await);
    }
    let targets: Vec<DialTarget> = nodes.iter().map(|(links, _)| target(links)).collect();
    for (links, _) in &nodes {
        links.set_targets(targets.clone());
    }
    for (links, inbox) in &mut nodes {
        let (mut ups, mut identified) = (0, 0);
        while ups < 4 || identified < 5 {
            match next(inbox).await {
                LinkEvent::Up(_) => ups += 1,
                LinkEvent::Identified { .. } => identified += 1,
                other => panic!("{other:?}"),
            }
        }
        assert_eq!((ups, identified, links.peers().len()), (4, 5, 4));
    }
    assert_eq!(nodes.iter_mut().find_map(|(_, inbox)| inbox.try_recv()), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_smaller_node_dials_when_the_greater_does_not_know_of_it() {
    let (a, mut inbox_a) = start(identity(1)).await;
    let (b, mut inbox_b) = start(identity(2)).await;
    a.set_targets(vec![DialTarget { addr: b.address(), node: Some(NodeId(2)) }]);
    up(&mut inbox_a).await;
    up(&mut inbox_b).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_comes_and_goes_has_one_dialler() {
    let (a, mut inbox_a) = start(identity(1)).await;
    let (b, mut inbox_b) = start(identity(2)).await;
    for _ in 0..50 {
        a.set_targets(vec![target(&b)]);
        a.set_targets(Vec::new());
    }
    a.set_targets(vec![target(&b)]);
    up(&mut inbox_a).await;
    up(&mut inbox_b).await;
    assert_eq!(a.shared.targets.lock().len(), 1);
    a.shared.changed();
    while a.shared.changes.receiver_count() > 1 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_before_a_dial_ends_when_a_peer_claims_the_address() {
    let (a, mut inbox_a) = start(identity(1)).await;
    let (b, _inbox_b) = start(identity(2)).await;
    let mut changes = a.shared.changes.subscribe();
    let day = Duration::from_hours(24);
    let mut waiting = std::pin::pin!(dial::wait(&a.shared, b.address(), day, &mut changes));
    tokio::select! {
        biased;
        () = &mut waiting => panic!("nobody is there yet"),
        () = std::future::ready(()) => {}
    }
    b.set_targets(vec![target(&a)]);
    up(&mut inbox_a).await;
    tokio::time::timeout(Duration::from_mins(1), waiting).await.expect("not the whole day");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_linked_and_never_suspected() {
    let (a, mut inbox_a) = start(identity(1)).await;
    let (client, mut inbox_client) = start(LinkIdentity { role: LinkRole::Client, ..identity(9) }).await;
    client.set_targets(vec![target(&a)]);
    assert_eq!(up(&mut inbox_a).await.role, LinkRole::Client);
    up(&mut inbox_client).await;
    client.shutdown().await;
    assert_eq!(down(&mut inbox_a).await.1, Closed::ByPeer);
    assert!(a.shared.suspects.lock().get(NodeId(9)).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_takes_nothing_stops_its_peer_and_taking_frees_it() {
    let [(a, mut inbox_a), (_b, mut inbox_b)] = two().await;
    let mut sent = 0;
    while a.send(NodeId(2), MessageClass::Data, Bytes::from(vec![0; 10_000])).is_ok() {
        sent += 1;
    }
    assert_eq!(sent, 448 * 1024 / 10_064);
    for _ in 0..sent {
        message(&mut inbox_b).await;
    }
    until(&mut inbox_a, |event| matches!(event, LinkEvent::Writable { .. }).then_some(())).await;
    a.send(NodeId(2), MessageClass::Data, Bytes::from_static(b"again")).unwrap();
    assert_eq!(message(&mut inbox_b).await, "again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_we_close_is_no_evidence_and_comes_back() {
    let [(a, mut inbox_a), (_b, mut inbox_b)] = two().await;
    a.close(NodeId(2));
    assert_eq!(down(&mut inbox_a).await.1, Closed::BySelf);
    // The next link is another connection, so it can arrive before the end of this one.
    let why = down(&mut inbox_b).await.1;
    assert_matches!(why, Closed::ByPeer | Closed::Replaced);
    for inbox in [&mut inbox_a, &mut inbox_b] {
        until(inbox, |event| match event {
            LinkEvent::Evidence { .. } => panic!("evidence against the living"),
            LinkEvent::Up(_) => Some(()),
            _ => None,
        })
        .await;
    }
}

/// Forwards one connection to `to`. After `lose`, the far end is closed, and the near end stays open and silent.
async fn half_loser(to: SocketAddr, lose: Arc<Notify>) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("loopback can be listened on");
    let addr = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        let (mut near, _) = listener.accept().await.expect("one dials");
        let mut far = TcpStream::connect(to).await.expect("the other listens");
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
            () = lose.notified() => {
                drop(far);
                std::future::pending::<()>().await;
            }
        }
    });
    addr
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_open_link_is_replaced_by_the_next_dial() {
    let (a, mut inbox_a) = start(identity(2)).await;
    let (b, mut inbox_b) = start(identity(1)).await;
    let lose = Arc::new(Notify::new());
    a.set_targets(vec![DialTarget { addr: half_loser(b.address(), lose.clone()).await, node: None }]);
    let first = up(&mut inbox_a).await;
    up(&mut inbox_b).await;
    lose.notify_one();
    assert_eq!(down(&mut inbox_b).await.1, Closed::ByPeer);
    assert_eq!(a.peers(), [first]);
    b.set_targets(vec![target(&a)]);
    up(&mut inbox_b).await;
    assert_eq!(down(&mut inbox_a).await, (first, Closed::Replaced));
    up(&mut inbox_a).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_name_or_founding_or_node_is_refused_once() {
    let (a, mut inbox) = start(LinkIdentity { cluster: ClusterId(1), ..identity(1) }).await;
    let (b, _b) = start(LinkIdentity { cluster_name: "videos".into(), ..identity(2) }).await;
    let (c, _c) = start(LinkIdentity { cluster: ClusterId(9), ..identity(3) }).await;
    let (d, _d) = start(identity(4)).await;
    let expected = NodeId(7);
    let cases = [
        (target(&b), Refusal::OtherName { theirs: "videos".into() }),
        (target(&c), Refusal::OtherCluster { theirs: ClusterId(9) }),
        (DialTarget { addr: d.address(), node: Some(expected) }, Refusal::OtherNode { expected, found: NodeId(4) }),
    ];
    for (target, why) in cases {
        a.set_targets(vec![target]);
        assert_eq!(next(&mut inbox).await, LinkEvent::Refused { addr: target.addr, why });
    }
    assert!(inbox.is_empty() && a.peers().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hello_of_a_later_version_is_refused_with_both_versions() {
    let (a, _inbox) = start(identity(1)).await;
    let ours = a.shared.hello();
    let why = ours.refusal(&Hello { version: 9, ..ours.clone() }, "").expect("it is refused").to_string();
    assert!(why.contains("version 2") && why.contains("version 9"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn something_else_behind_an_address_is_refused_and_never_linked() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("loopback can be listened on");
    let addr = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    let (a, mut inbox) = start(identity(1)).await;
    a.set_targets(vec![DialTarget { addr, node: None }]);
    assert_eq!(next(&mut inbox).await, LinkEvent::Refused { addr, why: Refusal::Version });
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http_client_is_told_that_this_is_another_port() {
    let (a, _inbox) = start(identity(1)).await;
    let mut stream = TcpStream::connect(a.address()).await.expect("it listens");
    stream.write_all(b"GET /v1/status HTTP/1.1\r\nhost: localhost\r\n\r\n").await.expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("it answers");
    assert!(answer.starts_with("HTTP/1.1 421 ") && answer.contains("not an HTTP port"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_secret_is_refused_before_it_replaces_anything() {
    let [(a, mut inbox_a), (_b, _inbox_b)] = two().await;
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let later = LinkIdentity { incarnation: Incarnation(2), ..identity(2) };
    let secret = Some("sesame".into());
    let config = Config { identity: later, listen, advertise: None, secret, tls: None, insecure: false };
    let (c, mut inbox_c) = super::start(config).await.expect("loopback can be listened on");
    c.set_targets(vec![target(&a)]);
    let refused = LinkEvent::Refused { addr: a.address(), why: Refusal::OtherSecret };
    assert_eq!(next(&mut inbox_c).await, refused);
    assert!(
        a.peers()[0].incarnation == Incarnation(1)
            && inbox_a.try_recv().is_none_or(|event| matches!(event, LinkEvent::Identified { .. }))
    );
}

/// Run this test alone and by hand, because other tests in the process change the counts.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "prints figures"]
async fn links_that_ended_leave_nothing_behind() {
    let [(a, mut inbox_a), (_b, mut inbox_b)] = two().await;
    let left = || {
        let actors = ractor::registry::pid_registry::get_all_pids().len();
        let files = std::fs::read_dir("/dev/fd").expect("the system lists open files").count();
        let memory = tenure_platform::system().resident_bytes(nix::unistd::Pid::this());
        (actors, files, ractor::pg::which_groups().len(), memory)
    };
    for round in 0..=300 {
        if round % 100 == 0 {
            tokio::time::sleep(Duration::from_millis(300)).await;
            println!("after {round}: actors, files, groups, bytes: {:?}", left());
        }
        a.close(NodeId(2));
        up(&mut inbox_a).await;
        up(&mut inbox_b).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_recognises_itself_behind_an_address() {
    let (a, mut inbox) = start(identity(1)).await;
    a.set_targets(vec![target(&a)]);
    assert_eq!(next(&mut inbox).await, LinkEvent::Identified { addr: a.address(), node: NodeId(1) });
    assert!(a.peers().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_leaves_loses_nothing_it_sent() {
    let [(mut a, mut inbox_a), (_b, mut inbox_b)] = two().await;
    // A busy machine can lose the usual second.
    Arc::get_mut(&mut a).expect("it has one owner").leave_timeout = Duration::from_secs(30);
    let long = Bytes::from(vec![7; wire::MAX_MESSAGE]);
    a.send(NodeId(2), MessageClass::Data, long.clone()).unwrap();
    let reader = tokio::spawn(async move {
        assert!(message(&mut inbox_b).await == long);
        assert_eq!(down(&mut inbox_b).await.1, Closed::ByPeer);
        until(&mut inbox_b, |event| matches!(event, LinkEvent::Evidence { .. }).then_some(())).await;
    });
    a.shutdown().await;
    reader.await.expect("everything arrived");
    assert_eq!(down(&mut inbox_a).await.1, Closed::BySelf);
    assert_eq!(inbox_a.recv().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_closed_and_delay_no_node() {
    let (a, mut inbox_a) = start(identity(1)).await;
    let mut strangers = Vec::new();
    for kind in 0..200 {
        let mut stream = TcpStream::connect(a.address()).await.expect("the door is open");
        match kind % 4 {
            0 => stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap_or(()),
            1 => stream.write_all(b"TENU\xff\xff").await.unwrap_or(()),
            2 => stream.write_all(b"TENU\x00\x40slow").await.unwrap_or(()),
            _ => {}
        }
        strangers.push((kind, stream));
    }
    let (b, mut inbox_b) = start(identity(2)).await;
    b.set_targets(vec![target(&a)]);
    up(&mut inbox_b).await;
    up(&mut inbox_a).await;
    for (kind, mut stranger) in strangers {
        let mut answer = Vec::new();
        let end = tokio::time::timeout(Duration::from_secs(30), stranger.read_to_end(&mut answer)).await;
        assert!(end.is_ok(), "a stranger stays");
        let is_told = kind % 4 == 0 && answer.starts_with(b"HTTP/1.1 421 ");
        assert!(answer.is_empty() || is_told, "a stranger got an answer: {}", String::from_utf8_lossy(&answer));
    }
    assert!(a.counts().strangers > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_streams_stay_on_loopback() {
    let outside: SocketAddr = "192.0.2.1:7400".parse().expect("an address");
    let everywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let config =
        Config { identity: identity(1), listen: everywhere, advertise: None, secret: None, tls: None, insecure: false };
    assert!(matches!(super::start(config).await, Err(StartError::NotLoopback(addr)) if addr == everywhere));
    let (a, mut inbox) = start(identity(1)).await;
    a.set_targets(vec![DialTarget { addr: outside, node: None }]);
    let why = Refusal::NotLoopback(outside);
    assert_eq!(next(&mut inbox).await, LinkEvent::Refused { addr: outside, why });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_in_use_is_an_error_in_words() {
    let (a, _inbox) = start(identity(1)).await;
    let listen = a.address();
    let config = Config { identity: identity(2), listen, advertise: None, secret: None, tls: None, insecure: false };
    let error = super::start(config).await.err().expect("the port is taken");
    assert!(error.to_string().contains(&listen.to_string()), "{error}");
}

/// A `NodeServer` of the application exports every actor with a serializable or primitive message type.
#[test]
fn only_the_gateway_can_be_written_to_by_a_peer() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut folders = vec![root];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).expect("the sources are there") {
            let path = entry.expect("the sources can be listed").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with(file!()) {
                check(&path, &std::fs::read_to_string(&path).expect("sources are text"));
            }
        }
    }
}

fn check(path: &std::path::Path, source: &str) {
    let is_gateway = path.ends_with("links/cluster/gateway.rs");
    assert!(is_gateway || !source.contains("fn serializable()"), "{path:?} makes a message remotable");
    let is_links = path.components().any(|part| part.as_os_str() == "links");
    assert!(is_links || !source.contains("ractor_cluster::"), "{path:?} knows ractor_cluster");
    for line in source.lines().filter(|line| line.trim_start().starts_with("type Msg = ")) {
        let name = line.trim_start().trim_start_matches("type Msg = ").trim_end_matches(';');
        let is_primitive = name == "String" || !name.starts_with(char::is_uppercase) || name.starts_with("Vec<");
        assert!(!is_primitive || name.contains("::"), "{path:?} has the remotable message type {name}");
    }
}
