//! Tests of `tenure worker exec` with real processes.

use std::process::Stdio;

use crate::command_line::{ask, err};
use crate::schedules::start;
use crate::support::{Running, command};

#[test]
fn a_worker_without_a_temporary_folder_fails_its_tasks_instead_of_repeating_them() {
    let cluster = start();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let nodes = cluster.processes.https().join(",");
    let mut worker = command(&["--node", &nodes, "worker", "exec", "count", "--", "wc", "-c"], folder.path());
    worker.env("TMPDIR", folder.path().join("missing")).stdin(Stdio::null()).stderr(Stdio::null());
    let _worker = Running(worker.spawn().expect("the binary is there"));
    let failed = ask(&cluster, &["submit", "count", "1", "--queue", "--retries", "0", "--wait"]);
    assert_eq!(failed.status.code(), Some(1), "{}", err(&failed));
    assert!(err(&failed).contains("cannot create files in its temporary folder"), "{}", err(&failed));
}
