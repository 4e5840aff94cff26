//! Tests of the task history.

use std::fs;
use std::process::Output;

use serde_json::{Value, json};
use tenure_api::tasks::history::{GapCause, TaskHistory};
use tenure_api::types::Part;

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, tenure};

/// Runs a command at one node.
fn ask_at(cluster: &TestCluster, index: usize, line: &str) -> Output {
    let line = format!("--node {} {line}", cluster.processes.http(index));
    tenure(&Vec::from_iter(line.split_whitespace()), tempfile::tempdir().expect("a temporary folder").path())
}

fn history(cluster: &TestCluster, index: usize, flags: &str) -> TaskHistory {
    let answer = ask_at(cluster, index, &format!("task history -o json {flags}"));
    serde_json::from_slice(&answer.stdout).unwrap_or_else(|_| panic!("{}", err(&answer)))
}

fn ids(history: &TaskHistory) -> Vec<&String> {
    history.tasks.iter().map(|task| &task.id).collect()
}

fn causes(history: &TaskHistory) -> Vec<GapCause> {
    history.gaps.iter().map(|gap| gap.cause.clone()).collect()
}

#[test]
#[ignore = "slow"]
fn a_failed_run_outlives_its_record_a_failing_disk_and_a_crash() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 2);
    let voter = usize::from(cluster.answer(0).part != Part::Voter);
    let folder = cluster.processes.folder().join(cluster.processes.label(voter)).join("history");
    assert!(history(&cluster, voter, "").tasks.is_empty());
    fs::write(&folder, "in the way").expect("no task has ended yet");
    let script = "seq 2000 >&2; echo no space >&2; exit 3";
    ask(&cluster, &["schedule", "add", "nightly", "--every", "24h", "--retries", "0", "--", "sh", "-c", script]);
    let run = cluster.ended(&out(&ask(&cluster, &["schedule", "run", "nightly"]))).id;
    let failing = |value| cluster.metric(voter, "tenure_history_failing") == Some(value);
    cluster.until("the failure is reported", || failing(1));
    fs::remove_file(&folder).expect("a file of this test");
    cluster.until("the history is written", || failing(0));

    let done = cluster.ended(&cluster.submit_script("true")).id;
    assert_eq!(out(&ask(&cluster, &["task", "dead", "drop", &run, "-o", "name"])), "1");
    cluster.processes.kill(voter);
    cluster.processes.restart(voter).expect("it starts");
    cluster.ready();

    let found = |flags: &str| history(&cluster, 1 - voter, flags);
    let all = found("");
    assert_eq!((ids(&all), causes(&all)), (vec![&done, &run], vec![]));
    assert_eq!((all.tasks[0].exit_code, all.tasks[1].exit_code), (Some(0), Some(3)));
    assert_eq!(all.tasks[0].input.as_deref(), Some("sh -c true"));
    assert_eq!(ids(&found("--schedule nightly --kind exec --state failed --since 1h")), [&run]);
    assert_eq!(ids(&found(&format!("--before {}", found("--limit 1").next.expect("there is more")))), [&run]);
    assert_eq!(ids(&found("--command seq")), [&run]);
    assert!(found("--until 1h").tasks.is_empty());
    assert_eq!(ask_at(&cluster, voter, "task history --state running").status.code(), Some(2));

    let shown = out(&ask(&cluster, &["task", "get", &run]));
    assert!(shown.contains("schedule nightly") && shown.ends_with("2000\nno space"), "{shown}");
    assert!(err(&ask(&cluster, &["task", "wait", &run])).contains(&format!("/v1/tasks:history?task={run}")));
    let unknown = ask(&cluster, &["task", "get", "t99"]);
    assert_eq!((unknown.status.code(), err(&unknown).contains("never recorded")), (Some(5), true));
    let schedule = out(&ask(&cluster, &["schedule", "get", "nightly"]));
    assert!(Vec::from_iter(schedule.split_whitespace()).ends_with(&["3", "no", "space"]), "{schedule}");
    let schedule = out(&ask(&cluster, &["schedule", "get", "nightly", "-o", "json"]));
    let schedule: Value = serde_json::from_str(&schedule).expect("one document");
    assert_eq!((&schedule["runs"][0]["exit_code"], &schedule["gaps"]), (&json!(3), &json!([])));
    let page = cluster.wait(cluster.library().task_history(&tenure::HistorySearch::new(9))).expect("it answers");
    assert_eq!(page.tasks.len(), 2);
}

#[test]
fn a_key_names_its_work_after_a_replay_and_in_the_history() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let run = |line: &str| ask_at(&cluster, 0, line);
    cluster.until("the history knows keys", || run("task history --key order").status.success());
    let flag = cluster.processes.folder().join("mended");
    let first =
        cluster.ended(&out(&run(&format!("submit exec --key order --retries 0 -- test -e {}", flag.display())))).id;
    assert!(out(&run("task get order")).contains("it is kept until"));

    fs::write(&flag, "").expect("a file of this test");
    let replay = out(&run("task replay order -o name"));
    assert_eq!(out(&run("task replay order -o name")), replay);
    for verb in
        ["task wait", "task logs", "task steps", "explain", "task ls --after", "submit tenure.echo 1 --wait --after"]
    {
        let answer = run(&format!("{verb} key:order"));
        assert!(answer.status.success(), "{verb}: {}", err(&answer));
    }
    assert!(out(&run("task get order")).contains("its idempotency key is order"));
    assert!(err(&run("task cancel other order")).contains(&format!("{replay} has ended already")));
    assert!(err(&run(&format!("task cancel {first}"))).contains(&format!("was replayed as {replay}")));
    run("submit tenure.echo 1 --key greeting --wait");
    assert!(err(&run("task replay greeting --from-step one")).contains("has not failed"));
    assert_eq!(run("task get other").status.code(), Some(5));

    run(&format!("task dead drop {first}"));
    run("task purge --ended --all");
    assert!(out(&run("task get order")).contains("its record has expired"));
    let steps = run("task steps order");
    let is_explained = err(&steps).contains(&format!("the steps of {replay} have expired"));
    assert!(steps.status.code() == Some(5) && is_explained, "{}", err(&steps));
    assert!(!err(&run("task steps t99")).contains("the steps of"), "this task never existed");
    assert_eq!(out(&run("task replay order -o name")), replay);
    assert_eq!(out(&run("submit exec --wait --after order -- echo late")), "late");
    assert_eq!(ids(&history(&cluster, 0, "--key order")), [&replay, &first]);
    assert!(err(&run("task history --key ord")).contains("needs the whole key"));
    cluster
        .until("the input is found", || !out(&run("task history --since yesterday --input late -o name")).is_empty());
    let found = cluster.wait(cluster.library().find_work("order")).expect("it answers");
    assert_eq!(found.map(|task| task.to_string()), Some(replay));
}

#[test]
#[ignore = "slow"]
fn a_search_shows_a_gap_that_no_voter_can_fill() {
    let cluster = TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.flags.push("--history=0".into());
    });
    cluster.until("the search warns", || err(&ask_at(&cluster, 0, "task history")).contains("has a gap"));
    assert_eq!(causes(&history(&cluster, 0, "")), [GapCause::Off]);
}
