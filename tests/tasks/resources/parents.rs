//! Tests of tasks that have resources and wait for their children.

use tenure_api::types::TaskState;

use super::{node, run, submit, worker};
use crate::support::BINARY;

#[test]
#[ignore = "slow"]
fn a_worker_with_free_slots_lends_the_processors_of_a_parent() {
    let cluster = node(&[]);
    let script = format!("[ $TENURE_TASK_CPUS = 1 ] || '{BINARY}' submit job --cpus=1 --wait");
    // A long poll would take half of this lease.
    let _worker = worker(&cluster, &["--slots=8", "--cpus=2", "--ttl=5m"], &script);
    let parent = run(&cluster, &["submit", "job", "--queue", "--cpus=2"]);
    assert_eq!(cluster.ended(&parent).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_worker_lends_the_processors_of_a_parent_that_waits_late_in_a_poll() {
    let cluster = node(&[]);
    let runs = cluster.ledger("runs");
    let waits = format!("{}; {}; '{BINARY}' submit job --cpus=1 --wait", runs.append("parent"), runs.until_open());
    let script = format!("[ $TENURE_TASK_CPUS = 1 ] || {{ {waits}; }}");
    let _worker = worker(&cluster, &["--slots=8", "--cpus=4", "--ttl=5m"], &script);
    let parents = [(); 2].map(|()| run(&cluster, &["submit", "job", "--queue", "--cpus=2"]));
    cluster.until("both parents run", || runs.lines().len() == 2);
    runs.open();
    assert_eq!(parents.map(|task| cluster.ended(&task).state), [TaskState::Done, TaskState::Done]);
}

#[test]
#[ignore = "slow"]
fn a_task_that_waits_for_the_memory_of_a_parent_leaves_its_limit_to_the_child() {
    let cluster = node(&["--memory=4GiB"]);
    run(&cluster, &["limit", "set", "database", "--at-once=1"]);
    let runs = cluster.ledger("runs");
    let child = format!("'{BINARY}' submit exec --limit=database --wait -- true");
    let script = format!("{}; {}; {child}", runs.append("parent"), runs.until_open());
    let parent = submit(&cluster, &["--memory=1GiB"], &script);
    cluster.until("the parent runs", || !runs.lines().is_empty());
    let large = submit(&cluster, &["--memory=4GiB", "--limit=database"], "true");
    runs.open();
    assert_eq!([parent, large].map(|task| cluster.ended(&task).state), [TaskState::Done, TaskState::Done]);
}
