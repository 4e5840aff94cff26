//! Tests of parents that wait for a child that needs their own permit.

use std::process::Stdio;

use tenure_api::types::{NewTask, ProblemCode, TaskState};

use crate::command_line::{ask, out};
use crate::support::{BINARY, Running, TestCluster, command, shell};

#[test]
#[ignore = "slow"]
fn each_way_in_which_a_command_waits_shows_its_deadlock_until_the_limit_is_raised() {
    let cluster = TestCluster::of_any_size();
    let limits = ["map", "outside", "submit", "job"];
    let allow = |count| limits.map(|name| ask(&cluster, &["limit", "set", name, "--at-once", count]));
    allow("1");
    let child = |limit| format!("'{BINARY}' submit tenure.noop --wait --limit {limit}");
    let (node, script) = (&cluster.processes.https()[0], child("outside"));
    let args = ["--node", node, "worker", "exec", "parent", "--", "sh", "-c", &script];
    let _worker = Running(command(&args, cluster.processes.folder()).stderr(Stdio::null()).spawn().unwrap());
    let submit = |limit: &str, task| cluster.submit(NewTask { limits: vec![limit.into()], queue: true, ..task });
    let short_waits = format!("for _ in $(seq 100); do '{BINARY}' job wait j --timeout 2s && exit; done");
    let parents = [
        submit("map", shell(&format!("seq 3 | '{BINARY}' map --limit map -- true"))),
        submit("outside", NewTask::new("parent", &1)),
        submit("submit", shell(&child("submit"))),
        submit("job", shell(&format!("seq 3 | '{BINARY}' map --job j --detach --limit job -- true; {short_waits}"))),
    ];

    cluster.until("all are reported", || {
        let found = cluster.problems(&ProblemCode::Deadlock);
        parents.iter().zip(limits).all(|(parent, limit)| {
            let (begin, end) = (format!("critical: deadlock: {parent} "), format!("permits of the limit `{limit}`"));
            found.iter().any(|problem| problem.starts_with(&begin) && problem.ends_with(&end))
        })
    });
    assert!(out(&ask(&cluster, &["task", "get", &parents[0]])).contains("its attempt waits for t"));
    allow("2");
    assert!(parents.iter().all(|parent| cluster.ended(parent).state == TaskState::Done));
    assert!(cluster.problems(&ProblemCode::Deadlock).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_process_that_is_killed_leaves_no_wait_behind() {
    let cluster = TestCluster::of_any_size();
    let order = cluster.ledger("order");
    let until_told = format!("until [ -s '{}' ]; do sleep 0.1; done", order.path().display());
    let task =
        cluster.submit_script(&format!("'{BINARY}' task wait $TENURE_TASK & {until_told}; kill -9 $!; sleep 600"));
    cluster.until("it waits for itself", || cluster.problems(&ProblemCode::Deadlock).len() == 1);
    order.write("kill");
    cluster.until("the wait has ended", || cluster.problems(&ProblemCode::Deadlock).is_empty());
    assert_eq!(cluster.task(&task).state, TaskState::Assigned);
}
