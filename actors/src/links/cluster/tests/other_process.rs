//! Tests of links to another process, which can be killed and frozen.

use std::process::{Child, Stdio};

use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use super::*;

/// A second process that makes a link to this one and sends back every message. Killed when dropped.
struct Other(Child);

impl Other {
    fn start(links: &ClusterLinks, node: u64, incarnation: u64) -> Self {
        let program = std::env::current_exe().expect("a test knows its program");
        let child = Command::new(program)
            .args(["--exact", "links::cluster::tests::other_process::the_other_process", "--ignored", "--nocapture"])
            .env("TENURE_TEST_OTHER", format!("{} {node} {incarnation}", links.address()))
            .stdout(Stdio::null())
            .spawn()
            .expect("a test can start its own program");
        Self(child)
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.0.id().try_into().expect("a pid is positive"));
        nix::sys::signal::kill(pid, signal).expect("a child can be signalled");
    }

    /// Pauses the process with SIGSTOP and waits until all its threads have stopped.
    fn freeze(&self) {
        self.signal(Signal::SIGSTOP);
        let pid = Pid::from_raw(self.0.id().try_into().expect("a pid is positive"));
        let stopped = waitpid(pid, Some(WaitPidFlag::WUNTRACED));
        assert_eq!(stopped, Ok(WaitStatus::Stopped(pid, Signal::SIGSTOP)));
    }

    /// Kills the process with SIGKILL and waits until it has ended.
    fn kill(&mut self) {
        self.0.kill().expect("a child can be killed");
        self.0.wait().expect("a child can be waited for");
    }
}

impl Drop for Other {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in a process of its own, started by other tests"]
async fn the_other_process() {
    let Ok(orders) = std::env::var("TENURE_TEST_OTHER") else { return };
    tenure_platform::system().die_with_parent().expect("a process may choose how it ends");
    let words: Vec<&str> = orders.split(' ').collect();
    let incarnation = Incarnation(words[2].parse().expect("a number"));
    let (links, mut inbox) = start(LinkIdentity { incarnation, ..identity(words[1].parse().expect("a number")) }).await;
    links.set_targets(vec![DialTarget { addr: words[0].parse().expect("an address"), node: None }]);
    // This runs as a task and not on the thread that waits for the runtime, so that a message need not wake another
    // thread.
    let echo = async move {
        while let Some(event) = inbox.recv().await {
            if let LinkEvent::Message { peer, class, body } = event {
                let _ = links.send(peer.node, class, body);
            }
        }
    };
    tokio::spawn(echo).await.expect("an echo does not panic");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_every_length_and_class_come_back_from_another_process() {
    let (a, mut inbox) = start(identity(1)).await;
    let _other = Other::start(&a, 2, 1);
    let peer = up(&mut inbox).await;
    assert_eq!((peer.node, peer.incarnation, peer.role), (NodeId(2), Incarnation(1), LinkRole::Node));
    for class in [MessageClass::Control, MessageClass::Data, MessageClass::Bulk] {
        for length in [0, 1, 60_000, 65_000, 70_000, 700_000, wire::MAX_MESSAGE] {
            if class != MessageClass::Control || length <= crate::links::MAX_CONTROL {
                let body = Bytes::from_iter((0..length).map(|at| (at % 251) as u8));
                while a.send(NodeId(2), class, body.clone()) == Err(SendError::Busy) {
                    until(&mut inbox, |event| matches!(event, LinkEvent::Writable { .. }).then_some(())).await;
                }
                assert!(message(&mut inbox).await == body, "{class:?} {length}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_process_is_down_and_evidence_follows() {
    let (a, mut inbox) = start(identity(1)).await;
    let mut other = Other::start(&a, 2, 1);
    up(&mut inbox).await;
    let start = Instant::now();
    other.kill();
    assert_eq!(down(&mut inbox).await.1, Closed::ByPeer);
    let downtime = start.elapsed();
    let evidence = LinkEvent::Evidence { node: NodeId(2), incarnation: Incarnation(1) };
    until(&mut inbox, |event| (event == evidence).then_some(())).await;
    println!("down after {downtime:?}, evidence after {:?}", start.elapsed());
    assert_eq!(a.send(NodeId(2), MessageClass::Data, Bytes::new()), Err(SendError::NoLink));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_process_makes_us_busy_and_continues_when_it_wakes() {
    let (a, mut inbox) = start(identity(1)).await;
    let other = Other::start(&a, 2, 1);
    up(&mut inbox).await;
    other.freeze();
    let mut sent = 0;
    while a.send(NodeId(2), MessageClass::Data, Bytes::from(vec![0; 10_000])).is_ok() {
        sent += 1;
    }
    assert_eq!(sent, 448 * 1024 / 10_064);
    other.signal(Signal::SIGCONT);
    let (mut received, mut is_writable) = (0, false);
    while received < sent || !is_writable {
        match next(&mut inbox).await {
            LinkEvent::Message { .. } => received += 1,
            LinkEvent::Writable { .. } => is_writable = true,
            LinkEvent::Identified { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes eleven seconds"]
async fn a_process_paused_for_too_long_is_down_without_evidence() {
    let (a, mut inbox) = start(identity(1)).await;
    let other = Other::start(&a, 2, 1);
    let first = up(&mut inbox).await;
    other.freeze();
    assert_eq!(down(&mut inbox).await, (first, Closed::Idle));
    other.signal(Signal::SIGCONT);
    let second = until(&mut inbox, |event| match event {
        LinkEvent::Evidence { .. } => panic!("evidence against the living"),
        LinkEvent::Up(peer) => Some(peer),
        _ => None,
    });
    assert!(second.await.generation > first.generation);
    assert_eq!(a.peers().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_run_elsewhere_gets_a_link_when_the_earlier_one_has_ended() {
    let (a, mut inbox) = start(identity(1)).await;
    let mut older = Other::start(&a, 2, 1);
    let first = up(&mut inbox).await;
    let (newer, mut refused) = start(LinkIdentity { incarnation: Incarnation(2), ..identity(2) }).await;
    newer.set_targets(vec![target(&a)]);
    let why = Refusal::RunsElsewhere { node: NodeId(2), at: first.addr };
    assert_eq!(next(&mut refused).await, LinkEvent::Refused { addr: a.address(), why });
    assert_eq!(a.peers(), [first]);
    older.kill();
    let second = until(&mut inbox, |event| if let LinkEvent::Up(peer) = event { Some(peer) } else { None }).await;
    assert_eq!((second.incarnation, second.addr), (Incarnation(2), newer.address()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_process_does_not_keep_its_successor_out() {
    let (a, mut inbox) = start(identity(1)).await;
    let older = Other::start(&a, 2, 1);
    let first = up(&mut inbox).await;
    older.freeze();
    let (newer, _refused) = start(LinkIdentity { incarnation: Incarnation(2), ..identity(2) }).await;
    newer.set_targets(vec![target(&a)]);
    assert_eq!(down(&mut inbox).await, (first, Closed::Replaced));
    assert_eq!(up(&mut inbox).await.addr, newer.address());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_finds_its_original_before_it_is_heard() {
    let [(a, _inbox_a), (b, _inbox_b)] = two().await;
    let copy = LinkIdentity { incarnation: Incarnation(9), ..identity(2) };
    let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let history = tenure_protocol::history::History::default();
    let find =
        async |known: &[SocketAddr]| find_original(&copy, &history, nowhere, None, false, known.iter().copied()).await;
    assert_eq!(find(&[a.address()]).await, Some(b.address()), "the others know");
    assert_eq!(find(&[b.address()]).await, Some(b.address()), "it answers itself");
    assert_eq!(
        find_original(&identity(2), &history, nowhere, None, false, [b.address()]).await,
        None,
        "no process is its own copy"
    );
    b.shutdown().await;
    drop(b);
    assert_eq!(find(&[a.address()]).await, None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "prints figures"]
async fn measure() {
    tokio::spawn(measure_as_a_task()).await.expect("measuring does not panic");
}

async fn measure_as_a_task() {
    let (a, mut inbox) = start(identity(1)).await;
    let mut other = Other::start(&a, 2, 1);
    up(&mut inbox).await;
    let mut trips: Vec<Duration> = Vec::new();
    for _ in 0..5000 {
        let start = Instant::now();
        a.send(NodeId(2), MessageClass::Data, Bytes::from_static(&[7; 64])).unwrap();
        message(&mut inbox).await;
        trips.push(start.elapsed());
    }
    trips.sort();
    println!("64 B there and back: p50 {:?}, p99 {:?}", trips[2500], trips[4950]);
    let start = Instant::now();
    let (mut sent, mut received) = (0, 0);
    while received < 100_000 {
        while sent < 100_000
            && sent - received < 512
            && a.send(NodeId(2), MessageClass::Data, Bytes::from_static(&[7; 64])).is_ok()
        {
            sent += 1;
        }
        message(&mut inbox).await;
        received += 1;
    }
    println!("64 B, 512 at once: {:.0} round trips a second", 100_000.0 / start.elapsed().as_secs_f64());
    let start = Instant::now();
    other.kill();
    let reaped = start.elapsed();
    down(&mut inbox).await;
    let heard = start.elapsed();
    until(&mut inbox, |event| matches!(event, LinkEvent::Evidence { .. }).then_some(())).await;
    println!("killed: reaped after {reaped:?}, down after {heard:?}, evidence after {:?}", start.elapsed());
}
