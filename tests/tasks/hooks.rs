//! Tests of failure hooks, and of the problems and metrics of schedules, with real processes.

use tenure_api::types::{ProblemCode, Schedule};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, command};

#[test]
#[ignore = "slow"]
fn a_failed_run_is_told_by_its_hook_and_by_the_monitoring() {
    let cluster = TestCluster::of_any_size();
    let get = || -> Schedule { cluster.wait(cluster.client.get("/v1/schedules/nightly")).expect("it exists") };
    let wait = |task: &str| ask(&cluster, &["task", "wait", task]);
    // Replaces the schedule, and runs it to its end. Returns the stderr of the replacement.
    let run = |flags: &[&str], script: &str| {
        let add = ["schedule", "add", "nightly", "--every", "24h", "--retries", "0"];
        let added = ask(&cluster, &[&add[..], flags, &["--", "sh", "-c", script]].concat());
        assert!(added.status.success(), "{}", err(&added));
        wait(&out(&ask(&cluster, &["schedule", "run", "nightly"])));
        err(&added)
    };
    let hook_output = || out(&wait(&get().last_hook.expect("the end of the run has submitted it")));
    let metric = |name: &str| cluster.metric(0, &format!("{name}{{schedule=\"nightly\"}}"));

    run(&["--on-failure", r#"echo "$TENURE_FAILED_TEXT"; cat"#], "echo '$(date)' >&2; exit 3");
    let told = hook_output();
    assert!(told.starts_with("schedule nightly failed: exit code 3: $(date)\n{\"text\":"), "{told}");
    run(&["--on-failure-kind", "tenure.echo"], "exit 4");
    assert!(hook_output().contains("schedule nightly failed: exit code 4"));

    // This kind cannot read a failure.
    run(&["--on-failure-kind", "tenure.sleep"], "exit 5");
    cluster.until("the failed hook is a problem", || cluster.problems(&ProblemCode::FailedHook).len() == 1);
    assert_eq!(cluster.problems(&ProblemCode::FailingSchedule).len(), 1);
    cluster.until("only the runs count", || metric("tenure_schedule_failures") == Some(3));
    assert_eq!(metric("tenure_schedule_last_success_seconds"), None);
    let check = || ask(&cluster, &["status", "--check", "-o", "name"]);
    cluster.until("warnings pass the check", || check().status.success());

    assert!(run(&[], "true").contains("the hook of nightly is removed"));
    let Schedule { on_failure, has_hook_failed, failures_in_a_row, .. } = get();
    assert_eq!((on_failure, has_hook_failed, failures_in_a_row), (None, false, 0));
    cluster.until("the success is a metric", || metric("tenure_schedule_last_success_seconds").is_some());

    ask(&cluster, &["submit", "unknown", "1", "--queue"]);
    cluster.until("a critical problem fails the check", || check().status.code() == Some(1));
    assert_eq!(out(&check()).lines().count(), 1, "stdout has only the master");
}

#[test]
#[ignore = "slow"]
fn a_hook_reports_that_the_directory_of_its_command_is_missing() {
    let cluster = TestCluster::of_any_size();
    let hook = r#"echo "$TENURE_FAILED_TEXT""#;
    let add = ["add", "a", "--every=24h", "--folder=/missing/first", "--on-failure", hook, "--", "true"];
    for (words, missing) in [(&add[..], "/missing/first"), (&["set", "a", "--folder=/missing/next"], "/missing/next")] {
        let changed = ask(&cluster, &[&["schedule"], words].concat());
        assert!(changed.status.success(), "{}", err(&changed));
        cluster.ended(&out(&ask(&cluster, &["schedule", "run", "a"])));
        let schedule: Schedule = cluster.wait(cluster.client.get("/v1/schedules/a")).expect("it exists");
        let told = ask(&cluster, &["task", "wait", &schedule.last_hook.expect("the end of the run has submitted it")]);
        assert!(out(&told).contains(&format!("the directory `{missing}` cannot be used")), "{told:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_hook_runs_on_a_node_that_lacks_the_link_to_its_directory() {
    let (cluster, root) = (TestCluster::of_any_size(), tempfile::tempdir().unwrap());
    let (real, link) = (root.path().join("real"), root.path().join("link"));
    std::fs::create_dir(&real).unwrap();
    std::os::unix::fs::symlink(&real, &link).unwrap();
    let script = "rm ../link; exit 1";
    let words = ["submit", "exec", "--retries=0", "--on-failure", "touch told", "--", "sh", "-c", script];
    let mut submit = command(&words, &root.path().join("context"));
    submit.env("TENURE_NODES", cluster.processes.https().join(",")).env("PWD", &link).current_dir(&link);
    let submitted = submit.output().unwrap();
    assert!(submitted.status.success(), "{}", err(&submitted));
    cluster.until("the hook has run", || real.join("told").exists());
    assert!(!link.exists());
}

#[test]
fn the_hook_of_a_task_learns_its_input_and_outcome_and_its_failure_is_a_problem() {
    let cluster = TestCluster::of_any_size();
    let fail = |flags: &[&str]| {
        let submit = [&["submit", "exec", "--retries", "0"][..], flags, &["--", "sh", "-c", "printf half; exit 3"]];
        let submitted = ask(&cluster, &submit.concat());
        assert!(submitted.status.success(), "{}", err(&submitted));
        ask(&cluster, &["task", "wait", &out(&submitted)]);
    };
    let hook = "echo $TENURE_FAILED_TASK $TENURE_FAILED_KEY $TENURE_FAILED_EXIT_CODE $TENURE_FAILED_OUTPUT";
    fail(&["--key", "pay-7", "--on-failure", &format!("{hook}; printenv TENURE_FAILED_INPUT")]);
    let told = out(&ask(&cluster, &["task", "wait", "t2"]));
    assert!(told.starts_with("t1 pay-7 3 half\n{") && told.contains("printf half; exit 3"), "{told}");

    // This kind cannot read a failure.
    fail(&["--on-failure-kind", "tenure.sleep"]);
    cluster.until("the failed hook is a problem", || cluster.problems(&ProblemCode::FailedHook).len() == 1);
}
