//! Tests of workers whose machines cannot start commands.

use std::fs;
use std::process::{Command, Stdio};

use tenure_api::types::{Delivery, NewTask, ProblemCode, TaskEventKind, TaskState};

use crate::support::{Running, TestCluster, command, shell, skipped};

#[test]
#[ignore = "slow"]
fn at_most_once_commands_leave_a_node_that_is_out_of_file_descriptors() {
    let cluster = TestCluster::start();
    let pid = cluster.processes.pid(2).expect("it runs").to_string();
    let open = fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
    // That is enough for the files of a command, but not for its pipes.
    let limit = format!("--nofile={}:", open + 2);
    if !Command::new("prlimit").args(["--pid", &pid, &limit]).status().is_ok_and(|status| status.success()) {
        return skipped("it needs the program prlimit");
    }
    let ledger = cluster.ledger("runs");
    let submit = |number: usize| {
        let mut task = shell(&format!("{}; {}", ledger.append(&number.to_string()), ledger.until_open()));
        task.delivery = Some(Delivery::AtMostOnce);
        cluster.submit(task)
    };
    // Each node has one slot, so the third task goes to the exhausted node.
    let tasks = [0, 1, 2].map(submit);
    cluster.until("it is reported", || cluster.problems(&ProblemCode::FailingWorker).concat().contains("open files"));
    ledger.open();
    for task in tasks {
        assert_eq!(cluster.ended(&task).state, TaskState::Done);
    }
    let mut runs = ledger.lines();
    runs.sort();
    assert_eq!(runs, ["0", "1", "2"]);
}

#[test]
#[ignore = "slow"]
fn an_at_most_once_task_leaves_an_external_worker_that_cannot_create_its_files() {
    let cluster = TestCluster::of_any_size();
    let start = |name: &str| {
        let (node, temporary) = (cluster.processes.http(0).to_string(), cluster.processes.folder().join(name));
        fs::create_dir(&temporary).expect("the folder is there");
        let mut worker = command(&["--node", &node, "worker", "exec", "count", "--", "wc", "-c"], &temporary);
        worker.env("TMPDIR", &temporary).stdin(Stdio::null()).stderr(Stdio::null());
        (Running(worker.spawn().expect("the binary is there")), temporary)
    };
    let once = || NewTask { queue: true, delivery: Some(Delivery::AtMostOnce), ..NewTask::new("count", &1) };
    let (_broken, temporary) = start("broken");
    assert_eq!(cluster.ended(&cluster.submit(once())).state, TaskState::Done);
    cluster.until("its directory is removed", || fs::remove_dir_all(&temporary).is_ok());
    let task = cluster.submit(once());
    cluster.until("it is assigned", || cluster.count(&task, TaskEventKind::Assigned) > 0);
    let _healthy = start("healthy");
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
}
