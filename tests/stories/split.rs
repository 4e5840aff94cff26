//! Story of a cluster that is cut in two, with the master on the smaller side. The larger side answers, and the smaller
//! one reports that it cannot. Afterwards all nodes hold the same data.

use std::collections::{BTreeMap, BTreeSet};

use tenure_api::types::{Task, TaskEventKind, TaskState};
use tenure_harness::Settings;

use crate::command_line::ask;
use crate::faults::netns::{alone, on_a_network_with};
use crate::support::{Clients, Ledger, TestCluster, sized};

/// The times of the first and last line of each attempt, in nanoseconds of this machine's clock.
type Spans = BTreeMap<(String, u64), (u64, u64)>;

fn spans(ledger: &Ledger) -> Spans {
    let mut spans = Spans::new();
    for line in ledger.lines() {
        let (attempt, at) = line.split_once(' ').expect("two words");
        let (task, number) = attempt.rsplit_once('#').expect("an attempt");
        let at = at.parse().expect("a number");
        let span = spans.entry((task.to_owned(), number.parse().expect("a number"))).or_insert((at, at));
        span.1 = at;
    }
    spans
}

/// Returns the master of each epoch, according to the logs of the nodes.
fn masters(cluster: &TestCluster) -> BTreeMap<u64, BTreeSet<usize>> {
    let mut masters = BTreeMap::<u64, BTreeSet<usize>>::new();
    for index in 0..cluster.processes.len() {
        let log = std::fs::read_to_string(cluster.processes.log(index)).expect("a node has a log");
        for line in log.lines().filter(|line| line.contains("role=Leader")) {
            let epoch = line.split_once(" epoch=").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
            masters.entry(epoch.unwrap_or_else(|| panic!("no epoch: {line}"))).or_default().insert(index);
        }
    }
    masters
}

/// Starts a script once on each node, and returns the tasks. The master may pass over an idle node: while an early
/// grant is late, its task takes room at two.
fn start_on_each_node(cluster: &TestCluster, script: &str) -> Vec<String> {
    let mut tasks = BTreeMap::new();
    cluster.until("every node has a task", || {
        let task = cluster.submit_script(script);
        cluster.until("the task is granted", || cluster.task(&task).node.is_some());
        if let Some(earlier) = tasks.insert(cluster.task(&task).node, task) {
            assert!(ask(cluster, &["task", "cancel", &earlier]).status.success());
        }
        tasks.len() == cluster.processes.len()
    });
    tasks.into_values().collect()
}

#[test]
#[ignore = "slow"]
fn two_sides_are_never_both_the_cluster() {
    // Each node has one slot for its first task, and one for a task from the other side.
    let two_slots = |settings: &mut Settings| settings.slots = 2;
    on_a_network_with(5, two_slots, |network, cluster| {
        let clients = Clients::start(cluster);
        let work = cluster.ledger("work");
        let (old, epoch) = cluster.master_after(0);
        let beat = work.append("$TENURE_ATTEMPT $(date +%s%N)");
        let script = format!("while [ ! -e '{}' ]; do {beat}; sleep 0.1; done", work.gate().display());
        let tasks = start_on_each_node(cluster, &script);
        // Returns the nodes on which the tasks are running.
        let at_work = || -> Vec<String> {
            let spans = spans(&work);
            let is_at_work = |task: &Task| {
                task.state == TaskState::Assigned && spans.contains_key(&(task.id.clone(), u64::from(task.attempts)))
            };
            tasks.iter().map(|task| cluster.task(task)).filter(is_at_work).filter_map(|task| task.node).collect()
        };
        cluster.until("every node runs one", || at_work().into_iter().collect::<BTreeSet<_>>().len() == 5);

        let is_minor = |index| index == old || index == (old + 1) % 5;
        network.allow(|from, to| is_minor(from) == is_minor(to)).expect("the rules are set");
        let (new, next) = cluster.master_after(epoch);
        assert!(!is_minor(new), "two of five elect nobody");
        // The lease on the larger side has begun, so the old one must have ended.
        let status = cluster.answer(old);
        assert_eq!(status.lease_ms, 0, "two leases at once: {status:?}");
        let minor: Vec<usize> = (0..5).filter(|index| is_minor(*index)).collect();
        for index in &minor {
            let error = alone(cluster, *index, "minority").expect_err("two of five are no quorum");
            assert_eq!(error.code.exit(), 4, "{error:?}");
        }
        clients.go_on(cluster, 60);
        let names: Vec<String> = minor.iter().map(|index| cluster.answer(*index).node).collect();
        cluster.until("the smaller side's tasks run on the larger one", || {
            let nodes = at_work();
            nodes.len() == tasks.len() && nodes.iter().all(|node| !names.contains(node))
        });

        // The cut works in one direction, then in the other. A master needs both directions.
        for hears in [true, false] {
            network
                .allow(|from, to| is_minor(from) == is_minor(to) || is_minor(to) == hears)
                .expect("the rules are set");
            clients.go_on(cluster, 60);
        }
        // The connection fails and returns again and again.
        for _ in 0..sized(5, 20) {
            network.allow(|from, to| is_minor(from) == is_minor(to)).expect("the rules are set");
            clients.go_on(cluster, 2);
            network.heal().expect("the rules are set");
            clients.go_on(cluster, 2);
        }
        cluster.until("all are ready", || (0..5).all(|index| cluster.is_ready(index)));
        work.open();
        for task in &tasks {
            assert_eq!(cluster.ended(task).state, TaskState::Done);
            assert_eq!(cluster.count(task, TaskEventKind::Done), 1);
        }
        let spans = spans(&work);
        for ((task, number), (first, _)) in spans.iter().filter(|((_, number), _)| *number > 1) {
            let before = spans.range(..(task.clone(), *number)).next_back().filter(|((other, _), _)| other == task);
            assert!(before.is_none_or(|(_, (_, last))| last < first), "two attempts of {task} at once: {spans:?}");
        }
        clients.check(cluster);
        let state = |index: usize| cluster.status(index).map(|status| (status.revision, status.state_hash));
        cluster.until("all hold the same", || {
            let first = state(0);
            first.is_some() && (1..5).all(|index| state(index) == first)
        });
        let masters = masters(cluster);
        assert!(masters.contains_key(&next), "{masters:?}");
        assert!(masters.values().all(|indexes| indexes.len() == 1), "two masters in one epoch: {masters:?}");
    });
}
