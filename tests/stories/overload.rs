//! Stories of a master that is slow but alive. It stays if it keeps its timeouts, and transfers leadership before it is
//! suspected. There are never two masters.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tenure_api::types::{NewTask, Role, TaskEventKind, TaskState};

use crate::support::{Clients, Ledger, Running, TestCluster, number_from, sized};

/// Pauses a node for the time `still` and then lets it run for `at_work`, until all nodes answer. Returns the time from
/// the pause to the last answer. On a busy machine it is longer than the two together.
fn stutter(cluster: &mut TestCluster, index: usize, still: Duration, at_work: Duration) -> Duration {
    let begin = Instant::now();
    cluster.processes.pause(index);
    std::thread::sleep(still);
    cluster.processes.resume(index);
    std::thread::sleep(at_work);
    for index in 0..cluster.processes.len() {
        cluster.answer(index);
    }
    begin.elapsed()
}

/// Returns true if this node has given its role to another one because it was too slow.
fn has_handed_over(cluster: &TestCluster, index: usize) -> bool {
    let log = std::fs::read_to_string(cluster.processes.log(index)).unwrap_or_default();
    log.contains("transfers leadership")
}

/// Starts processes that keep two CPUs busy.
fn burn() -> Vec<Running> {
    let burn = || Command::new("sh").args(["-c", "while :; do :; done"]).stdout(Stdio::null()).spawn();
    (0..2).map(|_| Running(burn().expect("there is a shell"))).collect()
}

/// Submits tasks that write a line for every attempt that really starts.
fn submit_tasks(cluster: &TestCluster, started: &Ledger, count: usize) -> Vec<String> {
    let script = format!("{}; sleep 0.1", started.append("$TENURE_ATTEMPT"));
    (0..count).map(|_| cluster.submit_script(&script)).collect()
}

/// Checks that every attempt that started was assigned by a committed entry, and that it started once.
fn only_what_was_assigned_began(cluster: &TestCluster, tasks: &[String], started: &Ledger) {
    let assigned: BTreeSet<String> = tasks.iter().flat_map(|task| assigned(cluster, task)).collect();
    let lines = started.lines();
    let began: BTreeSet<String> = lines.iter().cloned().collect();
    assert_eq!(began.len(), lines.len(), "an attempt began twice: {lines:?}");
    assert!(began.is_subset(&assigned), "began: {began:?}, assigned: {assigned:?}");
}

fn assigned(cluster: &TestCluster, task: &str) -> Vec<String> {
    let lines = cluster.task(task).history.into_iter().filter(|line| line.event == TaskEventKind::Assigned);
    lines.map(|line| format!("{task}#{}", line.attempt)).collect()
}

#[test]
#[ignore = "slow"]
fn a_master_that_is_slow_but_keeps_its_time_is_not_suspected_and_nothing_runs_twice() {
    // The master is paused for 400 ms again and again, and the CPUs are busy. That is below the timeout of two seconds
    // in this profile. Together with a slow disk it can be enough for the master to hand over its role automatically.
    let mut cluster = TestCluster::heavy(|_| {});
    let started = cluster.ledger("started");
    let (master, epoch) = cluster.master_after(0);
    let clients = Clients::start(&cluster);
    let _burning = burn();
    let tasks = submit_tasks(&cluster, &started, 20);
    let seconds = number_from("TENURE_OVERLOAD_S", sized(3, 10));
    let mut longest = Duration::ZERO;
    for _ in 0..seconds * 2 {
        let (still, at_work) = (Duration::from_millis(400), Duration::from_millis(100));
        longest = longest.max(stutter(&mut cluster, master, still, at_work));
    }
    for task in &tasks {
        assert_eq!(cluster.ended(task).state, TaskState::Done);
        assert_eq!(assigned(&cluster, task).len(), 1, "it was given to one worker");
    }
    assert_eq!(started.lines().len(), tasks.len());
    // If a node did not run for more than a second, the timeout may have passed.
    let may_change = longest > SECOND || has_handed_over(&cluster, master);
    assert!(may_change || cluster.master_after(0) == (master, epoch), "another node took over, {longest:?}");
    clients.check(&cluster);
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
#[ignore = "slow"]
fn a_slow_master_hands_over_by_itself_before_it_is_suspected() {
    let mut cluster = TestCluster::start();
    let clients = Clients::start(&cluster);
    clients.go_on(&cluster, 60);
    let (mut old, mut epoch) = cluster.master_after(0);
    // Each pause is less than half of the timeout. So no other node suspects the master, but the master itself can
    // notice. Only if the machine stalls for longer, an election can come first. Then the next master is paused.
    for _ in 0..50 {
        let round = stutter(&mut cluster, old, Duration::from_millis(800), Duration::from_millis(120));
        if has_handed_over(&cluster, old) {
            break;
        }
        if round > SECOND * 3 / 2 {
            (old, epoch) = cluster.master_after(0);
        }
    }
    assert!(has_handed_over(&cluster, old), "it did not notice");
    let (new, next) = cluster.master_after(epoch);
    assert_ne!(new, old);
    assert_eq!(next, epoch + 1, "one hand-over, no contest");
    clients.go_on(&cluster, 60);
    clients.check(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_master_that_wakes_up_in_an_epoch_that_is_over_neither_writes_nor_dispatches() {
    let mut cluster = TestCluster::start();
    let started = cluster.ledger("started");
    let (old, epoch) = cluster.master_after(0);
    let clients = Clients::start(&cluster);
    let tasks = submit_tasks(&cluster, &started, 30);
    cluster.until("tasks run", || started.lines().len() > 3);
    cluster.processes.pause(old);
    let (new, next) = cluster.master_after(epoch);
    assert_ne!(new, old);
    // It sleeps until other nodes have done its work.
    clients.go_on(&cluster, 100);
    let done = started.lines().len();
    cluster.until("the new master dispatches", || started.lines().len() >= (done + 5).min(tasks.len()));
    cluster.processes.resume(old);
    cluster.ready();
    for task in &tasks {
        assert_eq!(cluster.ended(task).state, TaskState::Done);
        assert_eq!(cluster.count(task, TaskEventKind::Done), 1);
    }
    let status = cluster.answer(old);
    assert_eq!((&status.role, status.epoch), (&Role::Follower, next), "{status:?}");
    assert_eq!(cluster.master_after(0), (new, next), "one new master, and it stays");
    only_what_was_assigned_began(&cluster, &tasks, &started);
    let late = cluster.submit(NewTask::new("tenure.echo", &"late"));
    assert_eq!(cluster.ended(&late).state, TaskState::Done);
    clients.check(&cluster);
}
