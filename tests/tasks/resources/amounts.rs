//! Tests of the way of amounts from the command line to a command.

use serde_json::json;
use tenure_api::types::{ClusterProblems, TaskState};

use super::{node, run, submit, worker_below};
use crate::command_line::{ask, err};
use crate::support::command;

#[test]
fn a_command_learns_its_amounts_and_may_choose_its_threads_but_not_its_gpus() {
    let cluster = node(&["--cpus=4", "--memory=2GiB", "--gpu-ids=7"]);
    let script = "echo $TENURE_TASK_CPUS,$OMP_NUM_THREADS,$TENURE_TASK_MEMORY,$CUDA_VISIBLE_DEVICES";
    assert_eq!(submit(&cluster, &["--cpus=3", "--memory=1GiB", "--gpus=1", "--wait"], script), "3,3,1073741824,7");
    assert_eq!(submit(&cluster, &["--wait"], "echo ${TENURE_TASK_CPUS-none}"), "none");

    let env = json!({ "OMP_NUM_THREADS": "1", "CUDA_VISIBLE_DEVICES": "0" });
    let input = json!({ "command": ["sh", "-c", script], "env": env }).to_string();
    assert_eq!(run(&cluster, &["submit", "exec", &input, "--cpus=2", "--gpus=1", "--wait"]), "2,1,,7");
}

#[test]
#[ignore = "slow"]
fn runtimes_learn_the_resources_unless_the_task_or_the_worker_tells_them() {
    let cluster = node(&["--memory=2GiB", "--gpu-ids=7"]);
    let script = "echo $(ulimit -m),$GOMEMLIMIT,$JAVA_TOOL_OPTIONS,$CUDA_DEVICE_ORDER,$HIP_VISIBLE_DEVICES";
    let told = |task: &[&str]| {
        run(&cluster, &[&["submit"], task, &["--memory=1GiB", "--gpus=1", "--queue", "--wait"]].concat())
    };
    let heap = "-XX:MaxRAMPercentage=100.0 -XX:ErgoHeapSizeLimit=805306368";
    let env = json!({ "JAVA_TOOL_OPTIONS": "-Xmx1g", "HIP_VISIBLE_DEVICES": "0" });
    let input = json!({ "command": ["sh", "-c", script], "env": env }).to_string();
    assert_eq!(told(&["exec", &input]), format!("917504,939524096,{heap} -Xmx1g,PCI_BUS_ID,7"));

    let wrapper = ["env", "GOMEMLIMIT=off", "HIP_VISIBLE_DEVICES=2,3"];
    let _worker = worker_below(&wrapper, &cluster, &["--memory=1GiB", "--gpus=2"], script);
    assert_eq!(told(&["job"]), format!("917504,off,{heap},,2"));
}

#[test]
fn a_task_that_is_too_large_names_the_amount_and_holds_up_no_other() {
    let cluster = node(&["--memory=2GiB"]);
    let large = submit(&cluster, &["--memory=64GiB"], "true");
    assert_eq!(submit(&cluster, &["--memory=2GiB", "--wait"], "echo fits"), "fits");
    let explained = run(&cluster, &["explain", &large]);
    assert!(explained.contains("memory=64GiB"), "{explained}");
    cluster.until("a problem names the amount", || {
        let found = cluster.wait(cluster.http().get::<ClusterProblems>("/v1/problems")).expect("the node answers");
        found.problems.iter().any(|one| one.code.as_str() == "no-worker" && one.message.contains("memory=64GiB"))
    });
}

#[test]
#[ignore = "slow"]
fn a_job_says_why_its_lines_wait() {
    let cluster = node(&["--memory=2GiB"]);
    let lines = cluster.processes.folder().join("lines");
    std::fs::write(&lines, "1\n2\n").expect("the folder is writable");
    let input = format!("--input={}", lines.display());
    for (name, flag, why) in [("large", "--memory=64GiB", "offers memory=64GiB"), ("slow", "-j1", "limit of 1 task")] {
        run(&cluster, &["map", "--job", name, "--detach", flag, &input, "--", "sleep", "600"]);
        cluster.until(why, || run(&cluster, &["job", "get", name]).contains(why));
    }
}

#[test]
#[ignore = "slow"]
fn a_job_shows_the_error_of_a_line_that_waits_for_another_gpu() {
    let cluster = node(&["--gpu-ids=4,5"]);
    let lines = cluster.processes.folder().join("lines");
    std::fs::write(&lines, "1\n2\n3\n").expect("the folder is writable");
    let input = format!("--input={}", lines.display());
    let script = "[ $CUDA_VISIBLE_DEVICES = 4 ] || exit 7; sleep 600";
    run(&cluster, &["map", "--job=sick", "--detach", "--gpus=1", "--retries=1", &input, "--", "sh", "-c", script]);
    cluster.until("the job shows the wait and the error", || {
        let shown = run(&cluster, &["job", "get", "sick"]);
        shown.contains("waits for another worker or GPU") && shown.contains("exit code 7")
    });
}

#[test]
#[ignore = "slow"]
fn a_mistaken_amount_is_refused_with_advice() {
    let cluster = node(&[]);
    for (flag, advice) in [
        ("--cpus=0.5", "whole number"),
        ("--gpus=0,1", "whole number"),
        ("--resource=gpu=1", "use --gpus"),
        ("--resource=CPUs=1", "use --cpus"),
        ("--resource=mem=1GiB", "use --memory"),
    ] {
        let refusal = err(&ask(&cluster, &["submit", "exec", flag, "--", "true"]));
        assert!(refusal.contains(advice), "{flag}: {refusal}");
    }
    for (flags, reason) in [
        (["--gpus=1", "--cpus=1"], "CUDA_VISIBLE_DEVICES hides all of them"),
        (["--resource=a=1", "--resource=a=2"], "`a` has two amounts"),
    ] {
        let mut worker =
            command(&["worker", "exec", "job", flags[0], flags[1], "--", "true"], cluster.processes.folder());
        worker.env("TENURE_NODES", cluster.processes.https().join(",")).env("CUDA_VISIBLE_DEVICES", "");
        let refusal = err(&worker.output().expect("the binary is there"));
        assert!(refusal.contains(reason), "{flags:?}: {refusal}");
    }
}

#[test]
#[ignore = "slow"]
fn a_replay_gets_other_amounts_and_keeps_the_rest() {
    let cluster = node(&["--cpus=4", "--memory=4GiB"]);
    let script = "test $TENURE_TASK_CPUS,$TENURE_TASK_MEMORY = 3,2147483648";
    let dead = submit(&cluster, &["--cpus=3", "--memory=1GiB", "--retries=0"], script);
    assert_eq!(cluster.ended(&dead).state, TaskState::Failed);
    let replay = run(&cluster, &["task", "replay", &dead, "--memory=2GiB", "-o", "name"]);
    assert_eq!(cluster.ended(&replay).state, TaskState::Done);
    let warning = err(&ask(&cluster, &["task", "dead", "replay", &dead, "--memory=3GiB"]));
    assert!(warning.contains("the changes were not applied"), "{warning}");
}

#[test]
#[ignore = "slow"]
fn a_replay_runs_without_a_label_that_no_node_has() {
    let cluster = node(&[]);
    let dead = submit(&cluster, &["--needs=disk=ssd", "--deadline=1ms"], "true");
    assert_eq!(cluster.ended(&dead).state, TaskState::Failed);
    let replay = run(&cluster, &["task", "replay", &dead, "--without-label=disk", "-o", "name"]);
    assert_eq!(cluster.ended(&replay).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn the_runs_of_a_schedule_have_its_resources() {
    let cluster = node(&["--cpus=4", "--gpu-ids=7"]);
    let runs = cluster.ledger("runs");
    let script = runs.append("$TENURE_TASK_CPUS $CUDA_VISIBLE_DEVICES");
    run(&cluster, &["schedule", "add", "train", "--every=1s", "--cpus=3", "--gpus=1", "--", "sh", "-c", &script]);
    cluster.until("it has run", || !runs.lines().is_empty());
    assert_eq!(runs.lines()[0], "3 7");
}
