//! Tests of the ways in which `tenure map` delivers outputs.

use std::fs;

use super::{map, text};
use crate::command_line::err;
use crate::support::TestCluster;

#[test]
#[ignore = "slow"]
fn large_outputs_arrive_whole_even_if_their_files_are_lost() {
    let mut cluster = TestCluster::with(|settings| (settings.nodes, settings.slots) = (1, 2));
    let (lines, runs) = (["1", "200000"].map(String::from), cluster.ledger("runs"));
    let script = format!("{}; [ $0 != 1 ] || {}; seq $0", runs.append("$0"), runs.until_open());
    let printed = map(&mut cluster, &["--", "sh", "-c", &script], &lines, |cluster, _| {
        let done = || cluster.status(0).and_then(|status| Some(status.tasks?.results_recorded));
        cluster.until("the large output waits for the first line", || done() == Some(1));
        lose_outputs(cluster);
        runs.open();
    });
    assert!(printed.status.success() && text(&printed.stdout) == seq(1) + &seq(200_000), "{}", err(&printed));
    assert!(err(&printed).contains("line 2 runs again") && runs.lines().len() == 3, "{}", err(&printed));
    let result = cluster.task("t3").output.expect("it is the second run of the large line");
    assert!(result.len() < 8_000 && result.contains("stdout_file"), "{} bytes are in the log", result.len());

    let folder = cluster.processes.folder().join("results");
    let args = ["--results", folder.to_str().unwrap(), "--retries=0", "--", "sh", "-c", "seq $0; [ $0 != 1 ]"];
    let saved = map(&mut cluster, &args, &lines, |_, _| {});
    assert_eq!((saved.status.code(), saved.stdout.len()), (Some(1), 0), "{}", err(&saved));
    assert!(["1.failed", "2.out"].map(|name| fs::read_to_string(folder.join(name)).unwrap()) == [1, 200_000].map(seq));
    let again = map(&mut cluster, &args, &lines, |_, _| {});
    assert!(again.status.code() == Some(6) && err(&again).contains("another job or run"), "{}", err(&again));

    let json = map(&mut cluster, &["-o", "jsonl", "--", "seq"], &lines, |_, _| {});
    assert!(json.status.code() == Some(1) && err(&json).contains("too large for JSON"), "{}", err(&json));
}

#[test]
#[ignore = "slow"]
fn a_run_stops_at_its_limit_of_failures_and_shows_those_behind_a_slow_line() {
    let mut cluster = TestCluster::of_any_size();
    let lines = ["exec sleep 600", "echo good", "exit 3", "exit 4", "echo late"].map(String::from);
    let output = map(&mut cluster, &["-j2", "--retries=0", "--max-failures=2", "--", "sh", "-c"], &lines, |_, _| {});
    assert_eq!((output.status.code(), text(&output.stdout).as_str()), (Some(1), "good\n"), "{}", err(&output));
    for part in ["exit code 3", "exit code 4", "stopped by --max-failures"] {
        assert!(err(&output).contains(part), "{}", err(&output));
    }
    cluster.until("the slow line is cancelled", || cluster.is_idle());
}

/// Returns the output of `seq`.
pub(super) fn seq(last: usize) -> String {
    (1..=last).map(|number| format!("{number}\n")).collect()
}

/// Removes the files with outputs from the first node.
pub(super) fn lose_outputs(cluster: &TestCluster) {
    let folder = cluster.processes.folder().join(cluster.processes.label(0));
    // The node moves files from the first directory to the second one.
    for entry in ["outputs", "spare-outputs"].into_iter().flat_map(|name| fs::read_dir(folder.join(name))).flatten() {
        let path = entry.unwrap().path();
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    }
}
