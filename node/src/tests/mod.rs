//! Tests of one real node in this process, with storage, links, membership, HTTP and handlers, through the public
//! interface.

#[cfg(test)]
mod coordination;
#[cfg(test)]
mod retries;

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::diagnostic::Code;
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::prelude::*;
use crate::{Builder, Lost, Presence, SessionId, StartError, TaskState};

/// Adds two numbers.
struct Add;

impl TaskHandler for Add {
    const NAME: &'static str = "add";
    type Input = (i64, i64);
    type Output = i64;

    async fn run(&self, _: &TaskCx, (a, b): (i64, i64)) -> Result<i64, TaskError> {
        a.checked_add(b).ok_or_else(|| TaskError::fatal("too large"))
    }
}

/// Fails, then panics, then succeeds. Records the idempotency keys and fences of all attempts.
struct Third {
    runs: Arc<AtomicU32>,
}

impl TaskHandler for Third {
    const NAME: &'static str = "third";
    type Input = ();
    type Output = (u32, String, u64);

    async fn run(&self, cx: &TaskCx, (): ()) -> Result<(u32, String, u64), TaskError> {
        match self.runs.fetch_add(1, Ordering::SeqCst) {
            0 => Err("seven".parse::<u32>().unwrap_err().into()),
            1 => panic!("out of luck"),
            _ => Ok((cx.attempt().number, cx.once_key().to_owned(), cx.fence().0)),
        }
    }
}

/// Counts its begin and its cancellation, and then ends.
struct Stuck {
    begun: Arc<AtomicU32>,
    cancelled: Arc<AtomicU32>,
}

impl TaskHandler for Stuck {
    const NAME: &'static str = "stuck";
    type Input = ();
    type Output = ();

    async fn run(&self, cx: &TaskCx, (): ()) -> Result<(), TaskError> {
        self.begun.fetch_add(1, Ordering::SeqCst);
        cx.cancelled().await;
        self.cancelled.fetch_add(1, Ordering::SeqCst);
        Err(TaskError::retry("cancelled"))
    }
}

/// Runs until it is dropped. Counts the running attempts.
struct Endless {
    at_work: Arc<AtomicU32>,
}

impl TaskHandler for Endless {
    const NAME: &'static str = "endless";
    type Input = ();
    type Output = ();

    async fn run(&self, _: &TaskCx, (): ()) -> Result<(), TaskError> {
        struct AtWork(Arc<AtomicU32>);
        impl Drop for AtWork {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::SeqCst);
            }
        }
        self.at_work.fetch_add(1, Ordering::SeqCst);
        let _at_work = AtWork(self.at_work.clone());
        std::future::pending().await
    }
}

/// Charges a customer, and fails at the first attempt. Writes down what happens.
struct Charge(Arc<Mutex<Vec<String>>>);

impl TaskHandler for Charge {
    const NAME: &'static str = "charge";
    type Input = String;
    type Output = ();

    async fn recover(&self, _: &TaskCx, previous: &LostAttempt) -> Result<(), TaskError> {
        self.0.lock().push(format!("recover from {}: {:?}", previous.number, previous.end));
        Ok(())
    }

    async fn run(&self, cx: &TaskCx, customer: String) -> Result<(), TaskError> {
        let number = cx.attempt().number;
        cx.undo::<Refund>(format!("{customer} {number}")).await?;
        cx.undo_by(cx.client().submit::<Refund>("the fee".into()).cpus(1)).await?;
        self.0.lock().push(format!("charge {customer} {number}"));
        if number == 1 { Err(TaskError::retry("declined")) } else { Ok(()) }
    }
}

/// Undoes a charge.
struct Refund(Arc<Mutex<Vec<String>>>);

impl TaskHandler for Refund {
    const NAME: &'static str = "refund";
    type Input = String;
    type Output = ();

    async fn run(&self, cx: &TaskCx, payment: String) -> Result<(), TaskError> {
        self.0.lock().push(format!("refund {payment} with [{}]", cx.resources()));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_attempt_is_undone_before_the_next_one_recovers() {
    let diary = Arc::<Mutex<Vec<String>>>::default();
    let node = single().register(Charge(diary.clone())).register(Refund(diary.clone())).start().await.unwrap();
    let client = node.client();
    let charge = client.submit::<Charge>("ada".into()).backoff(Duration::ZERO).await.unwrap();
    assert_eq!(charge.result().await, Ok(()));
    let expected = [
        "charge ada 1",
        "refund the fee with [cpus=1]",
        "refund ada 1 with []",
        "recover from 1: Failed(\"declined\")",
        "charge ada 2",
    ];
    assert_eq!(*diary.lock(), expected);
    assert_eq!(client.tasks(TaskId(0), 100).await.unwrap().len(), 3, "the second charge is not undone");
    node.shutdown(Duration::from_secs(20)).await;
}

/// Counts down to zero, with one task for each step.
struct Countdown;

impl TaskHandler for Countdown {
    const NAME: &'static str = "countdown";
    type Input = u32;
    type Output = u32;

    async fn run(&self, cx: &TaskCx, from: u32) -> Result<u32, TaskError> {
        assert!(from >= 3 || cx.parent().is_some_and(|parent| parent < cx.task()));
        let Some(next) = from.checked_sub(1) else { return Ok(0) };
        let child = cx.client().submit::<Self>(next).await?;
        // The wait lends the slot in another task of the runtime, too.
        Ok(1 + tokio::spawn(async move { child.result().await }).await??)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn more_handlers_than_slots_can_wait_for_other_tasks() {
    let node = single().register(Countdown).start().await.unwrap();
    let mut parents = Vec::new();
    for _ in 0..12 {
        parents.push(node.client().submit::<Countdown>(3).await.unwrap());
    }
    for parent in parents {
        assert_eq!((parent.result().await, parent.view().await.unwrap().attempts), (Ok(3), 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_with_a_further_parameter_waits_for_newer_code() {
    let node = single().register(Add).start().await.unwrap();
    let client = node.client();
    let add = |input: &'static str| client.submit_raw("add", input).retries(0);
    let newer = add("[1, 2, 3]").await.unwrap();
    for wrong in [add("[1]"), add("[1, 2] 3"), add("[1, 2, 3]").at_most_once()] {
        assert_matches!(wrong.await.unwrap().result().await, Err(Error::Task(TaskEnd::Failed(_))));
    }
    let mut task = newer.view().await.unwrap();
    while task.attempts < 2 {
        assert!(!task.state.is_final(), "{task:?}");
        task = newer.wait(Duration::from_millis(50)).await.unwrap();
    }
}

/// Starts a node with one running handler. Also returns the number of running handlers.
async fn busy() -> (Node, Arc<AtomicU32>) {
    let at_work = Arc::new(AtomicU32::new(0));
    let node = single().register(Endless { at_work: at_work.clone() }).start().await.unwrap();
    node.client().submit::<Endless>(()).await.unwrap();
    until(&at_work, 1).await;
    (node, at_work)
}

async fn until(number: &AtomicU32, value: u32) {
    while number.load(Ordering::SeqCst) != value {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_handler_outlives_its_node() {
    let (node, at_work) = busy().await;
    node.shutdown(Duration::from_millis(50)).await;
    assert_eq!(at_work.load(Ordering::SeqCst), 0, "a node that says goodbye has stopped what ran");
    let (node, at_work) = busy().await;
    drop(node);
    until(&at_work, 0).await;
}

fn single() -> Builder {
    Node::builder("single").ephemeral().profile(CALM).slots(4).label("name", "solo")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_alone_is_a_cluster_that_runs_tasks() {
    let [runs, begun, cancelled] = std::array::from_fn(|_| Arc::new(AtomicU32::new(0)));
    let stuck = Stuck { begun: begun.clone(), cancelled: cancelled.clone() };
    let builder = single().register(Add).register(Third { runs }).register(stuck);
    let node = builder.http("127.0.0.1:0").start().await.unwrap();
    node.ready().await;
    let client = node.client();

    let sum = client.submit::<Add>((40, 2)).key("sum").await.unwrap();
    assert!(sum.is_fresh());
    assert_eq!(sum.result().await, Ok(42));
    let again = client.submit::<Add>((40, 2)).key("sum").await.unwrap();
    assert_eq!((again.id(), again.is_fresh(), again.result().await), (sum.id(), false, Ok(42)));
    assert_eq!(client.submit::<Add>((1, 1)).key("sum").await.err(), Some(Error::KeyInUse(sum.id())));
    assert_eq!(client.submit::<Third>(()).key("sum").await.err(), Some(Error::KeyInUse(sum.id())));

    assert_eq!(client.task_of::<Add>(sum.id()).result().await, Ok(42));
    let mistaken = client.task_of::<Countdown>(sum.id()).result().await;
    assert_eq!(mistaken, Err(Error::Invalid(format!("{} has the kind `add`, not `countdown`", sum.id()))));

    let failed = client.submit::<Add>((i64::MAX, 1)).await.unwrap();
    assert_eq!(failed.result().await, Err(Error::Task(TaskEnd::Failed("too large".into()))));

    let third = client.submit::<Third>(()).backoff(Duration::from_millis(1)).await.unwrap();
    let (attempt, once_key, fence) = third.result().await.unwrap();
    assert_eq!((attempt, once_key), (3, format!("single/{}", third.id())));
    assert!(fence > 0);

    let stuck = client.submit::<Stuck>(()).await.unwrap();
    until(&begun, 1).await;
    assert_matches!(stuck.view().await.unwrap().state, TaskState::Assigned { .. });
    stuck.cancel("enough").await.unwrap();
    assert_eq!(stuck.result().await, Err(Error::Task(TaskEnd::Cancelled("enough".into()))));
    until(&cancelled, 1).await;
    assert_eq!(stuck.cancel("again").await, Err(Error::Ended));
    assert_eq!(client.task(TaskId(999)).view().await.unwrap_err(), Error::NotFound);

    let ended = client.tasks(TaskId(0), 100).await.unwrap();
    assert_eq!(ended.len(), 4);
    let status = client.status().await.unwrap();
    assert_eq!((status.done, status.results_recorded), (2, 2));
    let members = client.nodes().await.unwrap();
    assert_eq!((members.len(), members[0].offer.label.as_str()), (1, "solo"));
    assert_eq!(node.members().snapshot()[0].name, "solo");
    node.shutdown(Duration::from_secs(20)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_was_let_in_once_hears_of_no_refusal_any_more() {
    let foreign = Node::builder("foreign").ephemeral().profile(Profile::DEV).start().await.unwrap();
    let ports = tenure_sdk::os::ports::reserve(1).unwrap();
    let own = ports[0].address.to_string();
    let client = Client::connect("single", [foreign.address().to_string(), own.clone()]).await.unwrap();
    let client = client.timeout(Duration::from_millis(100));
    while !matches!(client.status().await, Err(Error::NotLetIn(_))) {}
    let node = single().listen(&own).start().await.unwrap();
    while client.status().await.is_err() {}
    node.shutdown(Duration::from_secs(20)).await;
    for _ in 0..5 {
        let error = client.status().await.unwrap_err();
        assert_matches!(error, Error::NoQuorum { .. }, "its cluster may come back: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_was_given_another_name_is_told_so() {
    let node = single().start().await.unwrap();
    let client = Client::connect("other", [node.address().to_string()]).await.unwrap();
    let error = loop {
        match client.clone().timeout(Duration::from_millis(100)).status().await {
            Err(Error::NoQuorum { .. }) => {} // the node has not refused the client yet
            other => break other.unwrap_err(),
        }
    };
    assert_matches!(&error, Error::NotLetIn(why) if why.contains("named \"single\""), "{error}");
    assert!(!error.maybe_applied() && !error.is_retryable());
    // The same error is returned if a lock request has a shorter time limit than the client.
    let error = client.lock("a").wait(Duration::from_millis(100)).await.map(drop).unwrap_err();
    assert_matches!(&error, Error::NotLetIn(_), "{error}");
    node.shutdown(Duration::from_secs(20)).await;
}

/// Forwards the TCP connections and the datagrams that arrive at `outer` to a node at `inner`, as a router with NAT
/// does. Answers to datagrams go to `peer`.
async fn forward(outer: SocketAddr, inner: SocketAddr, peer: SocketAddr) {
    let streams = tenure_sdk::os::ports::listen(outer).unwrap();
    let datagrams = tenure_actors::links::rebind::retry_while_in_use(|| std::net::UdpSocket::bind(outer)).unwrap();
    streams.set_nonblocking(true).and_then(|()| datagrams.set_nonblocking(true)).unwrap();
    let (streams, datagrams) = (TcpListener::from_std(streams).unwrap(), UdpSocket::from_std(datagrams).unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = streams.accept().await {
            tokio::spawn(async move {
                if let Ok(mut node) = TcpStream::connect(inner).await {
                    let _ = tokio::io::copy_bidirectional(&mut stream, &mut node).await;
                }
            });
        }
    });
    tokio::spawn(async move {
        let mut buffer = [0; 2048];
        loop {
            // An error reports that an earlier datagram found no receiver.
            if let Ok((length, from)) = datagrams.recv_from(&mut buffer).await {
                let _ = datagrams.send_to(&buffer[..length], if from == inner { peer } else { inner }).await;
            }
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_behind_another_address_is_reached_at_the_one_that_it_advertises() {
    let ports = tenure_sdk::os::ports::reserve(3).unwrap();
    let (inner, outer, other) = (ports[0].address, ports[1].address, ports[2].address);
    forward(outer, inner, other).await;
    // On many systems, the first address of this name is an IPv6 address, where no node listens.
    let join = [format!("localhost:{}", outer.port()), other.to_string()];
    let hidden = single().listen(inner.to_string()).advertise(outer.to_string()).http("127.0.0.1:0");
    let hidden = hidden.advertise_http("127.0.0.2:80").join(join.clone()).start().await.unwrap();
    let open = single().listen(other.to_string()).join(join).start().await.unwrap();
    hidden.ready().await;
    open.ready().await;
    assert_eq!(hidden.address(), outer);
    let sees_it = || {
        let members = open.members().snapshot();
        members.into_iter().any(|member| {
            let is_there = (member.link, member.presence) == (outer, Presence::Alive);
            is_there && member.http.as_deref() == Some("127.0.0.2:80")
        })
    };
    while !sees_it() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    open.shutdown(Duration::from_secs(20)).await;
    hidden.shutdown(Duration::from_secs(20)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_ipv6_prints_its_address_in_brackets() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return; // this machine has no IPv6
    }
    let node = single().listen("[::1]:0").http("[::1]:0").start().await.unwrap();
    node.ready().await;
    let http = node.members().snapshot()[0].http.clone().unwrap();
    assert!(node.address().to_string().starts_with("[::1]:") && http.starts_with("[::1]:"), "{node:?}, {http}");
    let client = Client::connect("single", [node.address().to_string()]).await.unwrap();
    client.kv().put("greeting", "hello").await.unwrap();
    node.shutdown(Duration::from_secs(20)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_there_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let builder = || Node::builder("single").data_dir(folder.path()).profile(Profile::DEV);
    let node = builder().start().await.unwrap();
    let kv = node.client().kv();
    let first = kv.put("config/limit", "10").await.unwrap();
    assert_matches!(
        kv.cas("config/limit", Revision(0), "11").await, Err(Error::Conflict { current }) if current == first
    );
    let second = kv.cas("config/limit", first, "12").await.unwrap();
    kv.put("gone", "soon").await.unwrap();
    kv.delete("gone").await.unwrap();
    assert_eq!(kv.delete("gone").await, Err(Error::NotFound));
    let (id, run) = (node.id(), node.incarnation());
    let taken = builder().start().await.unwrap_err();
    assert_eq!(taken.diagnostic().code, Code::DataFolder, "{taken}");
    while !folder.path().join("cluster").exists() {
        tokio::time::sleep(Duration::from_millis(5)).await; // the name is written in the background
    }
    node.shutdown(Duration::from_secs(20)).await;
    let (code, why) = refused(Node::builder("other").data_dir(folder.path())).await;
    assert_eq!(code, Code::WrongCluster, "{why}");

    let node = builder().start().await.unwrap();
    assert_eq!(node.id(), id);
    assert!(node.incarnation() > run);
    let kv = node.client().kv();
    let value = kv.get("config/limit").await.unwrap().unwrap();
    assert_eq!((&value.value[..], value.created, value.modified), (&b"12"[..], first, second));
    assert_eq!(kv.get("gone").await.unwrap(), None);
    assert_eq!(kv.get("config/limit").stale().await.unwrap().unwrap().modified, second);
    node.shutdown(Duration::from_secs(20)).await;
}

async fn refused(builder: Builder) -> (Code, String) {
    let error: StartError = builder.start().await.map(drop).unwrap_err();
    (error.diagnostic().code, error.to_string())
}

#[tokio::test]
async fn a_node_that_cannot_start_says_why() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let (code, why) = refused(single().http(&address)).await;
    assert_eq!((code, why), (Code::PortInUse, format!("cannot serve HTTP at {address}: the address is in use")));
    assert_eq!(refused(single().listen(&address)).await.0, Code::PortInUse);
    assert_eq!(refused(single().listen("192.0.2.1:7400")).await.0, Code::Config);
    assert_eq!(refused(single().http("0.0.0.0:0")).await.0, Code::Config);
    assert_eq!(refused(single().listen("nonsense")).await.0, Code::Config);
    assert_eq!(refused(Node::builder("").ephemeral()).await.0, Code::Config);
    let file = tempfile::NamedTempFile::new().unwrap();
    let (code, why) = refused(Node::builder("single").data_dir(file.path())).await;
    assert_eq!(code, Code::DataFolder);
    assert!(why.contains(&file.path().display().to_string()), "{why}");
    let (code, why) = refused(single().label("note", "x".repeat(300))).await;
    let words = "the label `note` has 300 bytes; a label's name and its value may have 256 each";
    assert_eq!((code, why.as_str()), (Code::Config, words));
    let many = (0..65).fold(single(), |builder, number| builder.label(number.to_string(), "x"));
    assert_eq!(refused(many).await, (Code::Config, "65 labels are more than the 63 allowed".to_owned()));
    let mut late = Profile::LAN;
    late.promise = late.heartbeat;
    let (code, why) = refused(single().profile(late)).await;
    assert_eq!(code, Code::Config);
    assert!(why.starts_with("inconsistent profile: the promise"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_of_a_nodes_own_client_names_its_run_and_ends_with_the_last_clone() {
    let node = single().start().await.unwrap();
    node.ready().await;
    let client = node.client();
    let session = client.session(Duration::from_mins(10)).label("inside").fast_release().await.unwrap();
    assert!(session.expires_in() > Duration::from_secs(500) && !session.is_lost());
    let views = client.sessions(SessionId(0), 100).await.unwrap();
    let view = views.iter().find(|view| view.id == session.id()).unwrap();
    let host = view.about.host.unwrap();
    assert_eq!((host.node, host.incarnation, view.about.fast_release), (node.id(), node.incarnation(), true));
    let id = session.id();
    drop(session);
    while client.sessions(SessionId(0), 100).await.unwrap().iter().any(|view| view.id == id) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let session = client.session(Duration::from_mins(1)).await.unwrap();
    let lost = tokio::spawn({
        let session = session.clone();
        async move { session.lost().await }
    });
    session.close().await.unwrap();
    assert_eq!(lost.await.unwrap(), Lost::Closed);
    node.shutdown(Duration::from_secs(1)).await;
}

/// A machine that stands still for seconds ends no session, and a handler that is stopped has seconds to return.
const CALM: Profile =
    Profile { election_timeout: Duration::from_secs(5), session: Duration::from_mins(2), ..Profile::DEV };

/// Applications may pass these types to `catch_unwind`. A lock inside a type would forbid that by default.
#[test]
fn the_public_types_with_a_lock_are_unwind_safe() {
    fn is_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_safe::<(crate::Effects, crate::StepCx, crate::ShardMembership, crate::fenced::Gate)>();
}
