//! Tests of the at-most-once tasks that a restore or a recovery holds.

use std::fs;

use serde_json::{Value, json};
use tenure_api::types::{Delivery, NewTask, ProblemCode, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, shell};

#[test]
#[ignore = "slow"]
fn a_command_that_ran_after_the_backup_does_not_run_again() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let [data, backup, ledger] = ["n1", "backup", "ledger"].map(|name| path(&cluster, name));
    let pay = |who| NewTask { delivery: Some(Delivery::AtMostOnce), ..shell(&format!("echo {who} >> {ledger}")) };
    run(&cluster, &["kind", "pause", "exec"]);
    // As with `submit --wait`, the second task would end with a session of the old cluster.
    let attached = NewTask { once_key: Some(tenure_sdk::tasks::attached::prefix("s1")), ..pay("bob") };
    let [paid, unpaid] = [pay("ada"), attached].map(|task| cluster.submit(task));
    run(&cluster, &["backup", "save", &backup]);
    run(&cluster, &["task", "cancel", &unpaid]);
    run(&cluster, &["kind", "resume", "exec"]);
    cluster.ended(&paid);

    cluster.processes.kill_all();
    fs::remove_dir_all(&data).expect("its data is there");
    assert!(run(&cluster, &["backup", "restore", &backup, "--data", &data]).contains("2 waiting tasks: held"));
    start(&mut cluster);
    run(&cluster, &["kind", "resume", "exec"]);
    cluster.ended(&cluster.submit_script("true"));
    assert!(cluster.task(&paid).is_held);
    assert!(cluster.problems(&ProblemCode::HeldTasks)[0].starts_with("critical: the cluster holds 2 tasks"));
    for args in [&["explain", &paid][..], &["task", "get", &paid], &["task", "ls"], &["task", "held", "ls"]] {
        assert!(run(&cluster, args).contains("may have run before a restore"), "{args:?}");
    }

    run(&cluster, &["task", "held", "drop", &paid]);
    let partly = ask(&cluster, &["task", "held", "release", &paid, &unpaid]);
    assert!(!partly.status.success() && err(&partly).contains("not held: 1"), "{}", err(&partly));
    assert!(!run(&cluster, &["task", "get", &unpaid]).contains("ends with session"));
    assert_eq!([paid, unpaid].map(|task| cluster.ended(&task).state), [TaskState::Cancelled, TaskState::Done]);
    assert_eq!(fs::read_to_string(&ledger).expect("it was written"), "ada\nbob\n");
    assert!(cluster.problems(&ProblemCode::HeldTasks).is_empty());
}

#[test]
#[ignore = "slow"]
fn thousands_of_tasks_are_held_by_a_recovery_and_decided_together() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    for kind in ["a", "b", "a", "b"] {
        let batch = json!({ "tasks": vec![json!({ "kind": kind, "queue": true, "delivery": "at-most-once" }); 600] });
        let _: Value = cluster.wait(cluster.client.post("/v1/tasks:batch", &batch)).expect("there is room");
    }
    cluster.processes.kill_all();
    let said = run(&cluster, &["node", "recover", "--data", &path(&cluster, "n1"), "--yes"]);
    assert!(said.contains("waiting tasks: held"), "{said}");
    start(&mut cluster);

    assert!(run(&cluster, &["task", "held", "release", "--kind", "b"]).contains("released tasks: 1200"));
    let library = cluster.library();
    let held = cluster.wait(library.held_tasks(None, u32::MAX)).expect("the cluster works");
    assert_eq!(held.len(), 1_200);
    assert_eq!(cluster.wait(library.release_held_tasks(&[held[0].id])), Ok(1));
    assert_eq!(cluster.wait(library.drop_held_tasks(&[held[0].id, held[1].id])), Ok(1));
    assert!(run(&cluster, &["task", "held", "drop", "--all"]).contains("dropped tasks: 1198"));
}

pub(super) fn path(cluster: &TestCluster, name: &str) -> String {
    cluster.processes.folder().join(name).display().to_string()
}

pub(super) fn start(cluster: &mut TestCluster) {
    cluster.processes.restart(0).expect("it starts");
    cluster.until("it serves alone", || cluster.is_ready(0));
}

/// Runs a command that must succeed, and returns all that it has printed.
pub(super) fn run(cluster: &TestCluster, args: &[&str]) -> String {
    let done = ask(cluster, args);
    assert!(done.status.success(), "{args:?}: {}", err(&done));
    format!("{}{}", out(&done), err(&done))
}
