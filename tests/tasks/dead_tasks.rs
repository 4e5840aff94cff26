//! Tests of `tenure task dead` and `tenure explain`.

use api::types::{NewTask, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, shell};

#[test]
fn a_task_that_failed_is_explained_and_succeeds_when_it_is_replayed() {
    let mut cluster = TestCluster::start();
    let needs = [("gpu".to_owned(), "1".to_owned())].into();
    let waiting = cluster.submit(NewTask { needs, ..shell("true") });
    let why = out(&ask(&cluster, &["explain", &waiting]));
    assert!(why.contains("no live node that runs `exec` has the label gpu=1"), "{why}");

    // The first worker dies, and the second attempt lacks a file.
    let file = cluster.processes.folder().join("input");
    let script = format!("case $TENURE_ATTEMPT in *#1) [ -e '{0}' ] || sleep 600;; esac; cat '{0}'", file.display());
    let dead = cluster.submit(NewTask { retries: Some(0), ..shell(&script) });
    let worker = cluster.worker_of(&dead);
    cluster.processes.kill(worker);
    assert_eq!(cluster.ended(&dead).state, TaskState::Failed);
    let why = out(&ask(&cluster, &["explain", &dead]));
    for part in ["it failed for good", "attempt 1", "; attempt 2 went to", "dead workers: "] {
        assert!(why.contains(part), "`{part}` is not in {why}");
    }

    assert_eq!(out(&ask(&cluster, &["task", "dead", "ls", "-o", "name"])), dead);
    let hasty = ask(&cluster, &["task", "dead", "replay"]);
    assert_eq!(hasty.status.code(), Some(2), "{}", err(&hasty));
    std::fs::write(&file, "saved").expect("the folder is writable");
    let replay = out(&ask(&cluster, &["task", "dead", "replay", "--all", "-o", "name"]));
    assert_eq!(out(&ask(&cluster, &["task", "wait", &replay])), "saved");
    assert_eq!(out(&ask(&cluster, &["task", "dead", "replay", &dead, "-o", "name"])), replay);
    assert_eq!(out(&ask(&cluster, &["task", "dead", "ls", "-o", "name"])), "");
    assert_eq!(out(&ask(&cluster, &["task", "dead", "drop", &dead, &waiting, "-o", "name"])), "1");
}
