//! Tests of `tenure worker exec` with real processes.

use std::fs::File;
use std::process::Stdio;

use tenure::http::types::NewTask;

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

#[test]
fn an_empty_or_large_file_does_not_replace_a_checkpoint() {
    let cluster = start();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let script = r#"case $TENURE_ATTEMPT in
        *#1) echo good > "$TENURE_CHECKPOINT"; exit 1 ;;
        *#2) : > "$TENURE_CHECKPOINT"; exit 1 ;;
        *#3) head -c 300000 /dev/zero > "$TENURE_CHECKPOINT.new"; mv "$TENURE_CHECKPOINT.new" "$TENURE_CHECKPOINT"; exit 1 ;;
        *) cat "$TENURE_CHECKPOINT" ;;
    esac"#;
    let (nodes, notes) = (cluster.processes.https().join(","), folder.path().join("notes"));
    let mut worker = command(&["--node", &nodes, "worker", "exec", "steps", "--", "sh", "-c", script], folder.path());
    worker.stdin(Stdio::null()).stderr(File::create(&notes).expect("the folder is there"));
    let _worker = Running(worker.spawn().expect("the binary is there"));
    let task = cluster.submit(NewTask { queue: true, backoff_ms: Some(1), ..NewTask::new("steps", &()) });
    assert_eq!(cluster.ended(&task).output.as_deref(), Some("good\n"));
    assert!(std::fs::read_to_string(notes).expect("it is text").contains("a checkpoint is not stored"));
}
