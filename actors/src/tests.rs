//! Tests with whole nodes over in-memory links: creating a cluster, a task, a write, a killed master.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use protocol::client::{Consistency, Work};
use protocol::effects::Role;
use protocol::replica::{Compaction, Status};
use protocol::state::{
    Answer, HistoryEvent, Offer, Operation, Outcome, Put, Query, ReleaseCause, TaskSpec, TaskState, TaskView,
};
use protocol::worker::{AbortCause, Run};
use protocol::{Fence, NodeId, Profile, TaskId};

use crate::links::memory::Hub;
use crate::{Clock, Done, Executor, NodeRuntime, Notes, Settings, Storage, Transport};
use protocol::version::{Build, Version};

/// Returns the payload of each attempt as its result.
#[derive(Clone)]
struct Echo;

impl Executor for Echo {
    fn start(&self, run: Run, done: Done) {
        done.finish(Outcome::done(run.grant.payload));
    }

    fn abort(&self, _: Fence, _: AbortCause) {}
}

/// Attempts that end only when they are stopped.
#[derive(Clone, Default)]
struct Endless {
    running: Arc<Mutex<BTreeMap<Fence, Done>>>,
}

impl Executor for Endless {
    fn start(&self, run: Run, done: Done) {
        self.running.lock().expect("nobody panics here").insert(run.grant.fence, done);
    }

    fn abort(&self, fence: Fence, _: AbortCause) {
        drop(self.running.lock().expect("nobody panics here").remove(&fence));
    }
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
        had_others: false,
        notes: Notes::default(),
        known: Vec::new(),
        voters: None,
        profile: CALM,
        offer: Offer {
            label: format!("n{}", place + 1),
            slots: 2,
            kinds: BTreeSet::from(["echo".to_owned()]),
            ..Offer::default()
        },
        replace_after: protocol::replica::REPLACE_AFTER,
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
    node.client().call(Work::Write(operation), TIMEOUT).await.expect("a quorum is here")
}

async fn get(node: &NodeRuntime, key: &str) -> Option<String> {
    let query = Work::Read(Query::Get(key.into()), Consistency::Linearizable);
    match node.client().call(query, TIMEOUT).await.expect("a quorum is here") {
        Answer::Value { found, .. } => found.map(|value| String::from_utf8(value.value.to_vec()).expect("text")),
        other => panic!("{other:?}"),
    }
}

async fn run_task(node: &NodeRuntime, payload: &str) -> TaskState {
    let task = TaskSpec::new("echo", payload.to_owned());
    let submitted = node.client().call(Work::Write(Operation::Submit(vec![task])), TIMEOUT).await;
    let Ok(Answer::Submitted(tasks)) = submitted else { panic!("{submitted:?}") };
    let query = Work::Read(Query::Await(tasks[0].task), Consistency::Linearizable);
    match node.client().call(query, TIMEOUT).await {
        Ok(Answer::Task(view)) => view.state,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn one_node_alone_runs_a_task() {
    let (_hub, nodes) = cluster(1).await;
    assert!(matches!(run_task(&nodes[0], "hello").await, TaskState::Done { output, .. } if output == "hello"));
    for node in nodes {
        node.shutdown(TIMEOUT, std::future::pending(), async {}).await;
    }
}

#[tokio::test]
async fn a_node_that_has_no_time_to_drain_gives_back_what_runs_and_nobody_takes_it_for_dead() {
    let endless = Endless::default();
    let (_hub, mut nodes) = cluster_of(Hub::new(), 3, endless.clone()).await;
    let submit = Work::Write(Operation::Submit(vec![TaskSpec::new("echo", "")]));
    let Ok(Answer::Submitted(tasks)) = nodes[0].client().call(submit, TIMEOUT).await else { panic!("not submitted") };
    let first = granted(&nodes[0], tasks[0].task, 1).await;
    while endless.running.lock().expect("nobody panics here").is_empty() {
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
    let query = Work::Read(Query::Task(task), Consistency::Linearizable);
    match node.client().call(query, TIMEOUT).await {
        Ok(Answer::Task(view)) => *view,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn three_nodes_survive_the_death_of_their_master() {
    let (hub, mut nodes) = cluster(3).await;
    put(&nodes[0], "k", "before").await;
    assert!(matches!(run_task(&nodes[1], "hello").await, TaskState::Done { .. }));

    let master = master(&nodes).await;
    let dead = nodes.remove(master);
    hub.kill(dead.node());

    assert_eq!(get(&nodes[0], "k").await.as_deref(), Some("before"));
    put(&nodes[1], "k", "after").await;
    assert_eq!(get(&nodes[0], "k").await.as_deref(), Some("after"));
    assert!(matches!(run_task(&nodes[0], "again").await, TaskState::Done { .. }));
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

/// Timers that tolerate a machine that pauses for seconds: no master is replaced and no session ends. A killed node is
/// noticed at once all the same.
const CALM: Profile =
    Profile { election_timeout: Duration::from_secs(3), session: Duration::from_secs(120), ..Profile::DEV };

/// Far longer than any of these tests takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);
