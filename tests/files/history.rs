//! Tests that the task history covers the whole cluster.

use std::fs;

use tenure_api::tasks::history::TaskHistory;

use crate::command_line::{ask, err};
use crate::support::TestCluster;

fn often_compacted() -> TestCluster {
    TestCluster::with(|settings| settings.flags.push("--snapshot-every=10".into()))
}

/// Runs a task, and waits until the logs of these nodes have lost its end.
fn run_and_compact(cluster: &TestCluster, nodes: &[usize], script: &str) -> String {
    let task = cluster.ended(&cluster.submit_script(script)).id;
    let end = nodes.iter().map(|index| cluster.answer(*index).applied).max().expect("there are nodes");
    cluster.until("the logs have lost the task", || {
        let _ = cluster.put_at(nodes[0], "k", "v");
        nodes.iter().all(|index| cluster.answer(*index).log_base > end)
    });
    task
}

/// Waits until a node itself lists these tasks, without a gap.
fn until_listed(cluster: &TestCluster, index: usize, tasks: &[&String]) {
    cluster.until("the node gives the whole answer", || {
        let found: TaskHistory = cluster.wait(cluster.processes.get(index, "/v1/tasks:history")).unwrap_or_default();
        let ids = Vec::from_iter(found.tasks.iter().map(|task| &task.id));
        found.node == cluster.processes.label(index) && found.gaps.is_empty() && ids == tasks
    });
}

/// Returns true if the files of a node's history have this text.
fn has_stored(cluster: &TestCluster, index: usize, text: &str) -> bool {
    let folder = cluster.processes.folder().join(cluster.processes.label(index)).join("history");
    let mut files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.any(|file| String::from_utf8_lossy(&fs::read(file.path()).unwrap_or_default()).contains(text))
}

#[test]
#[ignore = "slow"]
fn the_history_outlives_all_voters() {
    let mut cluster = often_compacted();
    let task = run_and_compact(&cluster, &[0, 1, 2], "echo last-night");
    for index in 0..3 {
        cluster.processes.kill(index);
        fs::remove_dir_all(cluster.processes.folder().join(cluster.processes.label(index))).expect("its data is there");
        cluster.processes.restart(index).expect("it starts");
        cluster.ready();
        assert!(has_stored(&cluster, index, "last-night"), "a ready voter has the history");
    }
    (0..3).for_each(|index| until_listed(&cluster, index, &[&task]));
}

#[test]
#[ignore = "slow"]
fn a_node_fetches_the_tasks_that_it_has_missed_and_answers_also_without_a_history() {
    let mut cluster = often_compacted();
    let first = cluster.ended(&cluster.submit_script("true")).id;
    until_listed(&cluster, 2, &[&first]);
    cluster.stop(2);
    let missed = run_and_compact(&cluster, &[0, 1], "echo meanwhile");
    cluster.processes.restart(2).expect("it starts");
    cluster.until("the gap is filled", || has_stored(&cluster, 2, "meanwhile"));
    until_listed(&cluster, 2, &[&missed, &first]);

    cluster.stop(2);
    cluster.processes.restart_with_flags(2, &["--history=0"]).expect("it starts");
    cluster.ready();
    until_listed(&cluster, 2, &[&missed, &first]);
    let erased = ask(&cluster, &["task", "erase", &missed]);
    assert!(erased.status.success(), "{}", err(&erased));
    cluster.until("the erasure reaches all files", || (0..3).all(|index| !has_stored(&cluster, index, "meanwhile")));
    assert!(has_stored(&cluster, 2, "sh -c true"));
    until_listed(&cluster, 2, &[&first]);
}
