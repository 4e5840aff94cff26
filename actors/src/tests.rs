//! Tests with whole nodes over in-memory links: creating a cluster, a task, a write, a killed master, supervision.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ractor::{ActorCell, registry};
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::effects::Role;
use tenure_protocol::replica::{Compaction, Status};
use tenure_protocol::worker::{AbortCause, RunOrder};
use tenure_protocol::{ClusterTime, Fence, NodeId, Profile, TaskId};
use tenure_state::{
    Answer, HistoryEvent, Operation, Outcome, Put, Query, ReleaseCause, TaskSpec, TaskState, TaskView, WorkerOffer,
};

use crate::links::memory::Hub;
use crate::supervisor::Supervisor;
use crate::{Clock, Executor, Fatal, NodeRuntime, NoteFiles, ResultReporter, Settings, Storage, Transport};
use tenure_protocol::version::{Build, Version};

/// Returns the payload of each attempt as its result.
#[derive(Clone)]
struct Echo;

impl Executor for Echo {
    fn start(&self, run: RunOrder, done: ResultReporter) {
        done.finish(Outcome::done(run.grant.payload));
    }

    fn abort(&self, _: Fence, _: AbortCause) {}
}

/// Attempts that end only when they are stopped.
#[derive(Clone, Default)]
struct Endless {
    running: Arc<Mutex<BTreeMap<Fence, ResultReporter>>>,
}

impl Executor for Endless {
    fn start(&self, run: RunOrder, done: ResultReporter) {
        self.running.lock().insert(run.grant.fence, done);
    }

    fn abort(&self, fence: Fence, _: AbortCause) {
        drop(self.running.lock().remove(&fence));
    }
}

/// Panics inside the worker actor.
#[derive(Clone)]
struct Panicking;

impl Executor for Panicking {
    fn start(&self, _: RunOrder, _: ResultReporter) {
        panic!("a bug");
    }

    fn abort(&self, _: Fence, _: AbortCause) {}
}

fn settings(hub: &Hub, place: usize, count: usize) -> Settings {
    let addresses: Vec<SocketAddr> =
        (0..count).map(|place| SocketAddr::from(([127, 0, 0, 1], 9000 + place as u16))).collect();
    Settings {
        cluster: "test".into(),
        storage: Storage::Memory,
        transport: Transport::Memory { hub: hub.clone(), address: Some(addresses[place]) },
        join: if count == 1 { Vec::new() } else { addresses.iter().map(ToString::to_string).collect() },
        is_join_recalled: false,
        founding_delay: Duration::ZERO,
        gpu_ids: Vec::new(),
        had_others: false,
        notes: NoteFiles::default(),
        known: Vec::new(),
        voters: None,
        profile: CALM,
        offer: WorkerOffer {
            label: format!("n{}", place + 1),
            slots: 2,
            kinds: BTreeSet::from(["echo".to_owned()]),
            ..WorkerOffer::default()
        },
        replace_after: tenure_protocol::replica::REPLACE_AFTER,
        history: crate::HistorySettings::default(),
        archive: tenure_protocol::archive::WantedSettings::default(),
        cron: |_, _, _| None,
        compaction: Compaction::every(20),
        build: Build { speaks: Version::NEWEST, release: "test".into() },
        clock: Clock::default(),
    }
}

async fn cluster(count: usize) -> (Hub, Vec<NodeRuntime>) {
    cluster_of(Hub::new(), count, Echo).await
}

async fn cluster_of<E: Executor + Clone>(hub: Hub, count: usize, executor: E) -> (Hub, Vec<NodeRuntime>) {
    let mut nodes = Vec::new();
    for place in 0..count {
        let node = NodeRuntime::start(settings(&hub, place, count), Arc::new(executor.clone())).await;
        nodes.push(node.unwrap_or_else(|error| panic!("node {place} does not start: {error}")));
    }
    (hub, nodes)
}

async fn put(node: &NodeRuntime, key: &str, value: &str) -> Answer {
    let operation = Operation::Put(Put::new(key, value.to_owned()));
    node.client().call(CallWork::Write(operation), TIMEOUT).await.expect("a quorum is here")
}

async fn get(node: &NodeRuntime, key: &str) -> Option<String> {
    let query = CallWork::Read(Query::Get(key.into()), Consistency::Linearizable);
    match node.client().call(query, TIMEOUT).await.expect("a quorum is here") {
        Answer::Value { found, .. } => found.map(|value| String::from_utf8(value.value.to_vec()).expect("text")),
        other => panic!("{other:?}"),
    }
}

async fn run_task(node: &NodeRuntime, payload: &str) -> TaskState {
    let task = TaskSpec::new("echo", payload.to_owned());
    let submitted = node.client().call(CallWork::Write(Operation::Submit(vec![task])), TIMEOUT).await;
    let Ok(Answer::Submitted(tasks)) = submitted else { panic!("{submitted:?}") };
    let query = CallWork::Read(Query::Await(tasks[0].task), Consistency::Linearizable);
    match node.client().call(query, TIMEOUT).await {
        Ok(Answer::Task(view)) => view.state,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn one_node_alone_runs_a_task() {
    let (_hub, nodes) = cluster(1).await;
    assert_matches!(run_task(&nodes[0], "hello").await, TaskState::Done { output, .. } if output == "hello");
    for node in nodes {
        node.shutdown(TIMEOUT, std::future::pending(), async {}).await;
    }
}

#[tokio::test]
async fn a_change_of_the_calendar_is_published_before_the_response_of_its_entry() {
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
    let settings = Settings { clock: Clock::rated(), ..settings(&Hub::new(), 0, 1) };
    let node = NodeRuntime::start(settings, Arc::new(Echo)).await.unwrap_or_else(|error| panic!("{error}"));
    let calendar = node.calendar();
    let tomorrow_ms =
        || calendar.borrow().as_ref().and_then(|calendar| calendar.date_of(ClusterTime(DAY_MS))).unwrap().0;
    put(&node, "a", "1").await;
    let before_ms = tomorrow_ms();
    while !node.probe().skip_time(Duration::ZERO, Duration::from_millis(2 * DAY_MS)).await {
        tokio::time::sleep(POLL).await;
    }
    put(&node, "a", "2").await;
    assert!(tomorrow_ms() > before_ms + DAY_MS);
}

#[tokio::test]
async fn a_node_that_has_no_time_to_drain_gives_back_its_attempts_and_is_not_declared_dead() {
    let endless = Endless::default();
    let (_hub, mut nodes) = cluster_of(Hub::new(), 3, endless.clone()).await;
    let submit = CallWork::Write(Operation::Submit(vec![TaskSpec::new("echo", "")]));
    let Ok(Answer::Submitted(tasks)) = nodes[0].client().call(submit, TIMEOUT).await else { panic!("not submitted") };
    let first = granted(&nodes[0], tasks[0].task, 1).await;
    while endless.running.lock().is_empty() {
        tokio::time::sleep(POLL).await; // it is granted, but the worker may not have it yet
    }
    let place = nodes.iter().position(|node| node.node() == first).expect("it runs here");
    nodes.remove(place).shutdown(Duration::ZERO, std::future::pending(), async {}).await;
    let second = granted(&nodes[0], tasks[0].task, 2).await;
    assert_ne!(first, second);
    let history = view(&nodes[0], tasks[0].task).await.history;
    let history: Vec<_> = history.into_iter().map(|line| line.what).collect();
    let released = HistoryEvent::Released(ReleaseCause::NotHeld);
    assert_eq!(history, [HistoryEvent::Assigned(first), released, HistoryEvent::Assigned(second)]);
}

/// Waits until this attempt of the task is granted, and returns its node.
async fn granted(node: &NodeRuntime, task: TaskId, attempt: u32) -> NodeId {
    loop {
        match view(node, task).await.state {
            TaskState::Assigned { number, node, .. } if number == attempt => return node,
            TaskState::Pending { .. } | TaskState::Assigned { .. } => tokio::time::sleep(POLL).await,
            ended => panic!("{ended:?}"),
        }
    }
}

async fn view(node: &NodeRuntime, task: TaskId) -> TaskView {
    let query = CallWork::Read(Query::Task(task), Consistency::Linearizable);
    match node.client().call(query, TIMEOUT).await {
        Ok(Answer::Task(view)) => *view,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn three_nodes_survive_the_death_of_their_master() {
    let (hub, mut nodes) = cluster(3).await;
    put(&nodes[0], "k", "before").await;
    assert_matches!(run_task(&nodes[1], "hello").await, TaskState::Done { .. });

    let master = master(&nodes).await;
    let dead = nodes.remove(master);
    hub.kill(dead.node());

    assert_eq!(get(&nodes[0], "k").await.as_deref(), Some("before"));
    put(&nodes[1], "k", "after").await;
    assert_eq!(get(&nodes[0], "k").await.as_deref(), Some("after"));
    assert_matches!(run_task(&nodes[0], "again").await, TaskState::Done { .. });
}

#[tokio::test]
async fn a_node_that_was_cut_off_for_long_is_sent_the_state() {
    // A link that outlives the cut would deliver the missed entries afterwards, and the node would need no snapshot.
    let (hub, nodes) = cluster_of(Hub::with_idle(Duration::from_millis(1)), 3, Echo).await;
    put(&nodes[0], "k", "before").await;
    let away = (master(&nodes).await + 1) % 3;
    let held = status(&nodes[away]).await.applied;
    hub.isolate(nodes[away].node());
    let others = [(away + 1) % 3, (away + 2) % 3];
    // The others delete all log entries that the isolated node could still use. So it needs a snapshot afterwards.
    let mut number = 0;
    while status(&nodes[others[0]]).await.log_base <= held + 40 || status(&nodes[others[1]]).await.log_base <= held + 40
    {
        put(&nodes[others[0]], &format!("k{number}"), "meanwhile").await;
        number += 1;
    }
    hub.heal_all();
    let all_equal = async {
        loop {
            let all = [status(&nodes[0]).await, status(&nodes[1]).await, status(&nodes[2]).await];
            if all.iter().all(|one| one.applied == all[0].applied) {
                break all;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let all = tokio::time::timeout(TIMEOUT, all_equal).await.expect("they come to the same");
    assert!(all.iter().all(|one| one.state_hash == all[0].state_hash), "{all:#?}");
    assert!(all[away].snapshot > held, "{all:#?}");
    assert_eq!(get(&nodes[away], &format!("k{}", number - 1)).await.as_deref(), Some("meanwhile"));
}

#[tokio::test]
async fn a_leader_reports_its_status_until_it_loses_its_role() {
    let (hub, nodes) = cluster(3).await;
    put(&nodes[0], "k", "first").await;
    let leader = master(&nodes).await;
    let never: crate::StatusObserver = Box::new(|_| panic!("a follower takes no samples"));
    nodes[(leader + 1) % 3].probe().observe_while_leading(POLL, never).await;

    let (probe, (samples, mut sampled)) = (nodes[leader].probe(), tokio::sync::mpsc::unbounded_channel());
    let observer = move |status: Status| samples.send(status.revision).expect("the test listens");
    let observing = tokio::spawn(async move { probe.observe_while_leading(POLL, Box::new(observer)).await });
    let first = sampled.recv().await.expect("this node leads");
    put(&nodes[0], "k", "second").await;
    while sampled.recv().await.expect("this node leads") == first {}
    hub.isolate(nodes[leader].node());
    observing.await.expect("the leader steps down");
    assert_ne!(status(&nodes[leader]).await.role, Role::Leader);
}

#[tokio::test]
async fn each_node_of_a_process_has_its_own_named_actors_until_it_stops() {
    let (_hub, nodes) = cluster(3).await;
    for node in nodes {
        let root = supervisor_name(&node);
        let children = registry::where_is(root.clone()).expect("it runs").get_children();
        let mut names: Vec<_> = children.iter().map(ActorCell::get_name).collect();
        names.sort();
        assert_eq!(names, ACTORS.map(|actor| Some(format!("{root}/{actor}"))));
        drop(node);
        let left: Vec<_> = registry::registered().into_iter().filter(|name| name.starts_with(&root)).collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

#[tokio::test]
async fn two_supervisors_with_the_same_node_id_have_different_names() {
    let first = Supervisor::start("node", NodeId(1), Fatal::default()).await;
    let second = Supervisor::start("node", NodeId(1), Fatal::default()).await;
    assert_ne!(first.get_name(), second.get_name());
}

#[tokio::test]
async fn the_end_of_any_actor_stops_the_node_and_names_the_actor() {
    for actor in ACTORS {
        for reason in ["killed", "a test", "Drained"] {
            let (_hub, nodes) = cluster(1).await;
            let name = format!("{}/{actor}", supervisor_name(&nodes[0]));
            let cell = registry::where_is(name.clone()).expect("it runs");
            match reason {
                "killed" => cell.kill(),
                "Drained" => cell.drain().expect("it runs"),
                _ => cell.stop(Some(reason.into())),
            }
            let why = tokio::time::timeout(TIMEOUT, nodes[0].fatal()).await.expect("the node is told");
            assert_eq!(why, format!("actor {name} ended: {reason}"));
        }
    }
}

#[tokio::test]
async fn a_panic_stops_the_node_and_names_the_actor() {
    let (_hub, nodes) = cluster_of(Hub::new(), 1, Panicking).await;
    let submit = CallWork::Write(Operation::Submit(vec![TaskSpec::new("echo", "")]));
    nodes[0].client().call(submit, TIMEOUT).await.expect("the other actors still run");
    let why = tokio::time::timeout(TIMEOUT, nodes[0].fatal()).await.expect("the node is told");
    assert_eq!(why, format!("actor {}/worker failed: a bug", supervisor_name(&nodes[0])));
}

/// Returns the name of the node's supervisor, which is a prefix of the names of its children.
fn supervisor_name(node: &NodeRuntime) -> String {
    let prefix = format!("tenure.node/{}.", node.node());
    registry::registered().into_iter().filter(|name| name.starts_with(&prefix)).min().expect("it runs")
}

/// Waits until a node leads, and returns its place in `nodes`.
async fn master(nodes: &[NodeRuntime]) -> usize {
    loop {
        for (place, node) in nodes.iter().enumerate() {
            if status(node).await.role == Role::Leader {
                return place;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn status(node: &NodeRuntime) -> Status {
    node.status().await.expect("it runs")
}

/// The children of a node's supervisor, sorted.
const ACTORS: [&str; 5] = ["client", "connector", "election", "master", "worker"];

/// Timers that tolerate a machine that pauses for seconds: no master is replaced and no session ends. A killed node is
/// noticed immediately all the same.
const CALM: Profile =
    Profile { election_timeout: Duration::from_secs(3), session: Duration::from_mins(2), ..Profile::DEV };

/// Far longer than any of these tests takes on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);
const POLL: Duration = Duration::from_millis(5);
