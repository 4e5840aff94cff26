//! Tests of the measurement of commands, and of the limit of their memory.

use std::process::Command;
use std::time::Duration;

use tenure::builtin::exec::Usage;
use tenure_api::types::{Task, TaskState};

use super::{node, run, submit, worker, worker_below};
use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, skipped};

#[test]
#[ignore = "slow"]
fn a_command_that_outgrows_its_memory_fails_once_and_its_neighbour_goes_on() {
    let cluster = node(&["--memory=1GiB"]);
    let runs = cluster.ledger("runs");
    // The sizes of these processes add up to more than the limit, but they share their pages.
    let forks = format!("for _ in $(seq 20); do (sleep 600; :) >/dev/null 2>&1 & done; {}", runs.append("forked"));
    let script = format!("text=$(head -c 4M /dev/zero | tr '\\0' x); {forks}; {}", runs.until_open());
    let neighbour = submit(&cluster, &["--memory=48MiB"], &script);
    cluster.until("the neighbour runs", || runs.lines().len() == 1);

    let large = submit(&cluster, &["--memory=32MiB", "--retries=3"], &format!("{HOLD_20_MIB} & {HOLD_20_MIB}"));
    assert_out_of_memory(&cluster, &large, "32MiB");
    let peak = usage(&cluster, &large).peak_memory.expect("it was sampled");
    assert!((32 << 20..48 << 20).contains(&peak), "{peak}");
    runs.open();
    assert_eq!(cluster.ended(&neighbour).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_child_in_its_own_session_counts_and_ends_with_a_command_that_has_resources() {
    let cluster = node(&["--memory=1GiB", "--gpu-ids=0"]);
    for flag in ["--wait", "--fork"] {
        let large = submit(&cluster, &["--memory=8MiB"], &format!("setsid {flag} sh -c '{HOLD_20_MIB}'; sleep 600"));
        assert_out_of_memory(&cluster, &large, "8MiB");
    }

    let (runs, device) = (cluster.ledger("runs"), tempfile::NamedTempFile::new().expect("a temporary file"));
    let lock = format!("flock --nonblock '{}'", device.path().display());
    let holds = format!("{lock} setsid -w sh <<'END'\ntrap '' TERM; {}; sleep 600\nEND", runs.append("holds"));
    let first = submit(&cluster, &["--gpus=1"], &holds);
    cluster.until("the child holds the device", || runs.lines().len() == 1);
    let next = submit(&cluster, &["--gpus=1", "--retries=0"], &format!("{lock} true"));
    run(&cluster, &["task", "cancel", &first]);
    assert_eq!(cluster.ended(&next).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn the_program_of_a_worker_has_the_same_limit() {
    let cluster = node(&[]);
    let _worker = worker(&cluster, &["--memory=1GiB"], HOLD_20_MIB);
    assert_out_of_memory(&cluster, &run(&cluster, &["submit", "job", "--queue", "--memory=8MiB"]), "8MiB");
}

#[test]
#[ignore = "slow"]
fn the_log_says_that_a_hidden_process_has_no_limit() {
    let hide = "mount -t proc -o hidepid=2,gid=1 proc /proc && exec setpriv --bounding-set=-sys_ptrace \"$@\"";
    let wrapper = ["unshare", "--mount", "sh", "-c", hide, "sh"];
    if !Command::new(wrapper[0]).args(&wrapper[1..]).arg("true").output().is_ok_and(|end| end.status.success()) {
        return skipped("only root can mount /proc");
    }
    let cluster = node(&[]);
    let _worker = worker_below(&wrapper, &cluster, &["--memory=1GiB"], "setpriv --reuid=65534 sleep 200; true");
    let task = run(&cluster, &["submit", "job", "--queue", "--memory=8MiB"]);
    cluster
        .until("the log says so", || out(&ask(&cluster, &["task", "logs", &task])).contains("/proc hides a process"));
}

#[test]
#[ignore = "slow"]
fn a_job_whose_command_outgrows_its_memory_suggests_a_retry_with_more() {
    let cluster = node(&["--memory=1GiB"]);
    let lines = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(lines.path(), "x\n").expect("it is writable");
    let input = format!("--input={}", lines.path().display());
    let map = ["map", "--job=large", "--memory=8MiB", input.as_str(), "--", "sh", "-c", HOLD_20_MIB];
    for args in [&map[..], &["job", "attach", "large"], &["job", "wait", "large"]] {
        let notes = err(&ask(&cluster, args));
        assert!(notes.contains("`tenure job retry large --memory 16MiB`"), "{args:?}: {notes}");
    }
    let shown = run(&cluster, &["job", "get", "large"]);
    assert!(shown.contains("up to memory=8MiB per task"), "{shown}");
}

#[test]
#[ignore = "slow"]
fn an_ended_command_shows_the_processor_time_of_its_children() {
    let cluster = node(&[]);
    let task = submit(&cluster, &[], "(ulimit -t 1; while :; do :; done); true");
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
    let time = usage(&cluster, &task).cpu_time.expect("it was measured");
    assert!((Duration::from_millis(500)..Duration::from_secs(2)).contains(&time), "{time:?}");
}

#[test]
#[ignore = "slow"]
fn the_kernel_prefers_a_command_to_its_node_when_memory_runs_out() {
    let cluster = node(&[]);
    let inherited = std::fs::read_to_string("/proc/self/oom_score_adj").expect("this is Linux");
    let scores = submit(&cluster, &["--wait"], "cat /proc/$PPID/oom_score_adj /proc/self/oom_score_adj; true");
    assert_eq!(scores, format!("{inherited}1000"));
}

#[track_caller]
fn assert_out_of_memory(cluster: &TestCluster, task: &str, limit: &str) {
    let ended = cluster.ended(task);
    assert_eq!((ended.state, ended.attempts), (TaskState::Failed, 1));
    let shown = run(cluster, &["task", "get", task]);
    assert!(shown.contains(&format!("out of memory: the task asked for {limit}, and was killed at ")), "{shown}");
}

fn usage(cluster: &TestCluster, task: &str) -> Usage {
    let shown: Task = serde_json::from_str(&run(cluster, &["task", "get", task, "-o", "json"])).expect("it is a task");
    Usage::parse(&shown.output().expect("it has ended")).expect("it has a usage")
}

/// A script that fills a buffer, and then waits for a pipe that is never read.
const HOLD_20_MIB: &str = "dd if=/dev/zero bs=20M count=1 | sleep 600";
