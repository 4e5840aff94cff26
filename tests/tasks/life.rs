//! Tests of everything together: tasks with dependencies, limits, priorities, tenants and checkpoints, and a schedule,
//! while masters and workers die or restart.
//!
//! `TENURE_LIFE_SEED` is the seed from which the tasks are drawn.
//!
//! # Invariants
//!
//! * Each result adds one to a counter, in the same log entry. So the counter shows how many results were recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::types::{Counter, NewTask, NewTasks, RecordedTasks, Task, TaskEventKind, TaskState, Tasks};
use tokio::time::interval;

use crate::command_line::{ask, err};
use crate::support::{Running, TestCluster, command, lan, number_from, shell, sized};
use crate::tasks::limits::most_at_once;

#[test]
#[ignore = "slow"]
fn nothing_is_lost_or_done_twice_and_no_limit_exceeded_while_masters_and_workers_die() {
    let seed = number_from("TENURE_LIFE_SEED", 1);
    println!("TENURE_LIFE_SEED={seed}");
    let mut random = SmallRng::seed_from_u64(seed);
    let mut cluster = TestCluster::heavy(|settings| {
        lan(settings);
        settings.slots = SLOTS;
    });
    succeed(&cluster, &["limit", "set", "few", "--at-once", "3", "--per-second", &STARTS.to_string()]);
    let tick = format!("{} > \"$TENURE_EFFECTS\"", add("ticks"));
    let every = ["schedule", "add", "tick", "--every", "1s", "--overlap", "parallel", "--missed", "all"];
    succeed(&cluster, &[&every[..], &["--", "sh", "-c", &tick]].concat());

    let context = tempfile::tempdir().expect("a temporary folder");
    let mut worker = start_worker(&cluster, context.path());
    let mut tasks = BTreeMap::new();
    // In each round, a batch of tasks is submitted and a node is killed.
    let (rounds, batch) = sized((4, 40), (10, 200));
    for round in 0..rounds {
        let new: Vec<NewTask> = (0..batch).map(|index| draw(&mut random, round * batch + index, &tasks)).collect();
        tasks.extend(submit(&cluster, new));
        // Many tasks of this round are open when a process dies.
        until_recorded(&cluster, round * batch + batch / 4);
        let (master, epoch) = cluster.master_after(0);
        let victim = if round % 2 == 0 { master } else { (master + 1) % 3 };
        cluster.processes.kill(victim);
        if victim == master {
            cluster.master_after(epoch);
        }
        cluster.processes.restart(victim).expect("it starts again");
        cluster.ready();
        if round % 4 == 3 {
            drop(worker);
            worker = start_worker(&cluster, context.path());
        }
    }
    assert_eq!(tasks.len(), rounds * batch, "each submission recorded a task");
    let ticks = || cluster.wait(cluster.client.get::<Counter>("/v1/counters/ticks"));
    cluster.until("the schedule has had three dates", || ticks().is_ok_and(|ticks| ticks.value >= 3));
    succeed(&cluster, &["schedule", "rm", "tick"]);
    let is_idle = |index| {
        let counts = cluster.status(index).and_then(|status| status.tasks);
        counts.is_some_and(|counts| counts.pending + counts.assigned == 0)
    };
    cluster.until("every task ends", || (0..3).all(is_idle));
    let ended = list(&cluster);
    check_ends(&cluster, &tasks, &ended);
    check_limits(&tasks, &ended);
    check_ticks(&ended, count(&cluster, "ticks"));
}

/// Starts a process that runs the tasks with checkpoints.
///
/// The first attempt leaves a checkpoint and fails. The next one finds it, and prints it as the result.
fn start_worker(cluster: &TestCluster, context: &std::path::Path) -> Running {
    let finish = format!("{} > \"$TENURE_EFFECTS\"; cat \"$TENURE_CHECKPOINT\"", add("results"));
    let begin = "echo half > \"$TENURE_CHECKPOINT\"; exit 1";
    let script = format!("if [ -s \"$TENURE_CHECKPOINT\" ]; then {finish}; else {begin}; fi");
    let nodes = cluster.processes.https().join(",");
    let flags = ["--node", &nodes, "worker", "exec", STEPS, "--slots", "4", "--ttl", "2s", "--", "sh", "-c", &script];
    let mut worker = command(&flags, context);
    let worker = worker.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    Running(worker.expect("the binary is there"))
}

/// Draws a task. It may wait for some of the earlier ones.
fn draw(random: &mut SmallRng, number: usize, earlier: &BTreeMap<String, NewTask>) -> NewTask {
    let has_steps = random.random_bool(0.03);
    let task = if has_steps {
        NewTask { kind: STEPS.into(), queue: true, ..NewTask::default() }
    } else {
        shell(&format!("{} > \"$TENURE_EFFECTS\"", add("results")))
    };
    let mut after = BTreeSet::new();
    if !earlier.is_empty() && random.random_bool(0.3) {
        let ids: Vec<&String> = earlier.keys().collect();
        after.extend((0..2).map(|_| ids[random.random_range(0..ids.len())].clone()));
    }
    NewTask {
        once_key: Some(format!("life-{number}")),
        priority: Some(random.random_range(-2..=2)),
        tenant: random.random_bool(0.7).then(|| format!("tenant-{}", random.random_range(0..5))),
        after: after.into_iter().collect(),
        limits: if random.random_bool(0.25) { vec!["few".into()] } else { Vec::new() },
        one_per: random.random_bool(0.25).then(|| format!("customer-{}", random.random_range(0..10))),
        retries: Some(10),
        backoff_ms: Some(20),
        ..task
    }
}

/// Returns the shell command that prints the effect of a result.
fn add(counter: &str) -> String {
    format!(r#"echo '{{"add":"{counter}"}}'"#)
}

/// Records tasks, and returns them by their ids.
fn submit(cluster: &TestCluster, tasks: Vec<NewTask>) -> impl Iterator<Item = (String, NewTask)> {
    let batch = NewTasks { tasks };
    let recorded: RecordedTasks =
        cluster.wait(cluster.client.post("/v1/tasks:batch", &batch)).expect("they are recorded");
    assert_eq!(recorded.tasks.len(), batch.tasks.len());
    recorded.tasks.into_iter().map(|task| task.id).zip(batch.tasks)
}

fn until_recorded(cluster: &TestCluster, results: usize) {
    let recorded = |index| cluster.status(index).and_then(|status| Some(status.tasks?.results_recorded));
    cluster.until("results are recorded", || (0..3).filter_map(recorded).max() >= Some(results as u64));
}

/// Returns all tasks of the cluster, by their ids.
fn list(cluster: &TestCluster) -> BTreeMap<String, Task> {
    let (mut tasks, mut next) = (BTreeMap::new(), Some("t0".to_owned()));
    while let Some(after) = next {
        let path = format!("/v1/tasks?limit=1000&after={after}");
        let page: Tasks = cluster.wait(cluster.client.get(path)).expect("they are listed");
        tasks.extend(page.tasks.into_iter().map(|task| (task.id.clone(), task)));
        next = page.next;
    }
    tasks
}

fn count(cluster: &TestCluster, counter: &str) -> i64 {
    cluster.wait(cluster.client.get::<Counter>(format!("/v1/counters/{counter}"))).expect("it is there").value
}

/// Checks that each task has one result, after the results of the tasks for which it waited.
fn check_ends(cluster: &TestCluster, tasks: &BTreeMap<String, NewTask>, ended: &BTreeMap<String, Task>) {
    for (id, new) in tasks {
        let task = ended.get(id).unwrap_or_else(|| panic!("{id} is lost"));
        assert_eq!(task.state, TaskState::Done, "{task:#?}");
        assert!(new.kind != STEPS || task.output.as_deref() == Some("half\n"), "no checkpoint: {task:#?}");
        let begin = task.history.iter().find(|line| line.event == TaskEventKind::Assigned).map(|line| line.at_ms);
        assert!(new.after.iter().all(|other| ended[other].ended_ms <= begin), "it did not wait: {task:#?}");
    }
    assert_eq!(count(cluster, "results"), tasks.len() as i64, "each task has one result");
}

/// Checks by the histories that no more attempts ran at a time than allowed.
fn check_limits(tasks: &BTreeMap<String, NewTask>, ended: &BTreeMap<String, Task>) {
    let most = |is_meant: &dyn Fn(&NewTask) -> bool| {
        most_at_once(tasks.iter().filter(|(_, new)| is_meant(new)).map(|(id, _)| &ended[id]))
    };
    assert!(most(&|new| !new.limits.is_empty()) <= 3, "the limit was exceeded");
    let limited = tasks.iter().filter(|(_, new)| !new.limits.is_empty()).flat_map(|(id, _)| &ended[id].history);
    let mut starts: Vec<u64> =
        limited.filter(|line| line.event == TaskEventKind::Assigned).map(|line| line.at_ms).collect();
    starts.sort_unstable();
    // The time of a rate begins with a start, and the next one with the first start after it.
    let mut rest = &starts[..];
    while let Some(first) = rest.first() {
        let count = rest.partition_point(|start| *start < first + 1_000);
        assert!(count <= STARTS, "the rate was exceeded: {:?}", &rest[..count]);
        rest = &rest[count..];
    }
    let keys: BTreeSet<&String> = tasks.values().filter_map(|new| new.one_per.as_ref()).collect();
    for key in keys {
        assert!(most(&|new| new.one_per.as_ref() == Some(key)) <= 1, "tasks of {key} ran at the same time");
    }
}

/// Checks that each date of the schedule has submitted one task, and that each of them has one result.
fn check_ticks(ended: &BTreeMap<String, Task>, results: i64) {
    let is_tick = |task: &&Task| task.once_key.as_ref().is_some_and(|key| key.starts_with(TICK));
    let ticks: Vec<&Task> = ended.values().filter(is_tick).collect();
    assert!(ticks.iter().all(|task| task.state == TaskState::Done), "{ticks:#?}");
    let date = |task: &&Task| task.once_key.as_ref()?.strip_prefix(TICK)?.parse::<u64>().ok();
    let dates: BTreeSet<u64> = ticks.iter().filter_map(date).collect();
    assert_eq!((dates.len(), results), (ticks.len(), ticks.len() as i64), "no date counts twice");
    let dates: Vec<u64> = dates.into_iter().collect();
    assert!(dates.len() > 2 && dates.windows(2).all(|pair| pair[1] == pair[0] + 1_000), "one is missing: {dates:?}");
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_of_drained_nodes_repeats_no_attempt() {
    let mut cluster = TestCluster::with(|settings| settings.slots = SLOTS);
    let (is_over, submitted) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let client = cluster.http().patient();
    let load = cluster.spawn(submit_all_the_time(client, is_over.clone(), submitted.clone()));
    let goes_on = |cluster: &TestCluster| {
        let before = submitted.load(Ordering::SeqCst);
        cluster.until("tasks are submitted", || submitted.load(Ordering::SeqCst) > before + sized(30, 100));
    };
    for index in 0..3 {
        goes_on(&cluster);
        let name = cluster.processes.label(index).to_owned();
        succeed(&cluster, &["worker", "drain", &name]);
        cluster.stop(index);
        cluster.processes.restart(index).expect("it starts again");
        cluster.ready();
        succeed(&cluster, &["worker", "undrain", &name]);
    }
    goes_on(&cluster);
    is_over.store(true, Ordering::SeqCst);
    let ids = cluster.wait(load).expect("it does not panic");
    for id in &ids {
        cluster.ended(id);
    }
    let ended = list(&cluster);
    for id in &ids {
        assert_eq!((&ended[id].state, ended[id].attempts), (&TaskState::Done, 1), "{:#?}", ended[id]);
    }
}

/// Submits 50 or 200 tasks per second, and returns their ids. After a delay, it catches up.
async fn submit_all_the_time(cluster: Cluster, is_over: Arc<AtomicBool>, submitted: Arc<AtomicUsize>) -> Vec<String> {
    let (mut ids, mut turns) = (Vec::new(), interval(Duration::from_millis(sized(200, 50))));
    while !is_over.load(Ordering::SeqCst) {
        turns.tick().await;
        let short = NewTask::new("tenure.sleep", &json!({"ms": 20}));
        let keyed = |number| NewTask { once_key: Some(format!("short-{number}")), ..short.clone() };
        let batch = NewTasks { tasks: (ids.len()..).take(10).map(keyed).collect() };
        let recorded: RecordedTasks = cluster.post("/v1/tasks:batch", &batch).await.expect("it is recorded");
        ids.extend(recorded.tasks.into_iter().map(|task| task.id));
        submitted.store(ids.len(), Ordering::SeqCst);
    }
    ids
}

#[track_caller]
fn succeed(cluster: &TestCluster, args: &[&str]) {
    let output = ask(cluster, args);
    assert!(output.status.success(), "{args:?}: {}", err(&output));
}

/// Number of tasks that a node runs concurrently.
const SLOTS: u32 = 4;

/// Number of starts per second that the limit allows.
const STARTS: usize = 20;

/// The kind of the tasks with checkpoints.
const STEPS: &str = "steps";

/// The beginning of the idempotency keys of the schedule's tasks.
const TICK: &str = "schedule/tick/";
