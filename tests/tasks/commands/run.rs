//! Tests of `tenure run`.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use nix::sys::signal::Signal;
use tenure_api::types::TaskState;

use crate::command_line::{ask, err, out};
use crate::support::{BINARY, Running, TestCluster, command, command_of};

/// Returns `tenure run` for a script in the directory of the cluster. It asks the first node.
fn run(cluster: &TestCluster, flags: &[&str], script: &str) -> Command {
    let (nodes, folder) = (cluster.processes.https(), cluster.processes.folder());
    let mut run = command(&["--node", nodes[0].as_str(), "run"], folder);
    run.args(flags).args(["sh", "-c", script]).current_dir(folder).stdin(Stdio::null());
    run
}

/// Starts a command that prints into the files `out` and `err`.
fn start(cluster: &TestCluster, mut run: Command) -> Running {
    let file = |name: &str| File::create(cluster.processes.folder().join(name)).unwrap();
    Running(run.stdout(file("out")).stderr(file("err")).spawn().unwrap())
}

fn text(cluster: &TestCluster, name: &str) -> String {
    fs::read_to_string(cluster.processes.folder().join(name)).unwrap_or_default()
}

fn fed(cluster: &TestCluster, mut command: Command, input: &[u8]) -> Output {
    let file = cluster.processes.folder().join("input");
    fs::write(&file, input).unwrap();
    command.stdin(File::open(file).unwrap()).output().unwrap()
}

#[test]
fn a_run_exits_as_its_command_does() {
    let cluster = TestCluster::of_any_size();
    for (script, code, stdout, stderr) in [
        ("printf a; printf b >&2", 0, "a", "b"),
        ("echo once; echo timed out >&2; exit 3", 3, "once\n", "timed out\n"),
        ("kill -9 $$", 137, "", ""),
    ] {
        let ran = run(&cluster, &["-q"], script).output().unwrap();
        assert_eq!(
            (ran.status.code(), &ran.stdout[..], &ran.stderr[..]),
            (Some(code), stdout.as_bytes(), stderr.as_bytes())
        );
    }
    for (line, code, said) in [
        ("run no-such-program", 127, "No such file"),
        ("run /dev/null", 126, "Permission denied"),
        ("run --folder /no/such/folder true", 1, "cannot be used"),
        ("run --retries 1 --backoff 1ms false", 1, "#2 begins"),
        ("run --attempt-timeout 200ms sleep 600", 124, "failed: "),
        ("run --timeout 500ms sleep 600", 124, "not done within 500ms"),
        ("submit -- echo hi", 2, "`tenure run -- COMMAND`"),
    ] {
        let ran = ask(&cluster, &Vec::from_iter(line.split(' ')));
        assert!(ran.status.code() == Some(code) && err(&ran).contains(said), "{line}: {ran:?}");
    }
    assert_eq!(out(&ask(&cluster, &["task", "ls", "--state", "waiting,running", "-o", "name"])), "");
}

#[test]
#[ignore = "slow"]
fn a_failed_task_has_its_cause_in_a_field() {
    let cluster = TestCluster::of_any_size();
    for (key, line, cause) in [
        ("exits", "false", Some("exited")),
        ("hangs", "--attempt-timeout 200ms sleep 600", Some("timed-out")),
        ("misplaced", "--folder /no/such/folder true", Some("no-directory")),
        ("works", "true", None),
    ] {
        ask(&cluster, &Vec::from_iter(["run", "--key", key].into_iter().chain(line.split(' '))));
        let shown = ask(&cluster, &["task", "get", key, "-o", "json"]);
        let task: serde_json::Value = serde_json::from_slice(&shown.stdout).unwrap();
        assert_eq!(task["failure"].as_str(), cause, "{line}: {shown:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_command_does_not_start_on_a_node_that_lacks_the_current_directory() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let directory = cluster.processes.folder().join("only-here");
    fs::create_dir(&directory).unwrap();
    // The task waits until the directory is gone.
    assert!(ask(&cluster, &["kind", "pause", "exec"]).status.success());
    let mut command = run(&cluster, &[], "echo started");
    let child = command.current_dir(&directory).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    cluster.until("the task waits", || !out(&ask(&cluster, &["task", "ls", "-o", "name"])).is_empty());
    fs::remove_dir(&directory).unwrap();
    assert!(ask(&cluster, &["kind", "resume", "exec"]).status.success());
    let ran = child.wait_with_output().unwrap();
    assert!(ran.status.code() == Some(1) && ran.stdout.is_empty(), "{ran:?}");
    assert!(["only-here` cannot be used", "--folder", "--send"].iter().all(|part| err(&ran).contains(part)), "{ran:?}");
}

#[test]
#[ignore = "slow"]
fn a_directory_is_found_without_its_symbolic_link() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let [real, link] = ["real", "link"].map(|name| cluster.processes.folder().join(name));
    fs::create_dir(&real).and_then(|()| std::os::unix::fs::symlink(&real, &link)).unwrap();
    // The task waits until the link is gone.
    assert!(ask(&cluster, &["kind", "pause", "exec"]).status.success());
    let mut running = start(&cluster, run(&cluster, &["--folder", "link"], "echo >made"));
    cluster.until("the task waits", || !out(&ask(&cluster, &["task", "ls", "-o", "name"])).is_empty());
    fs::remove_file(&link).unwrap();
    assert!(ask(&cluster, &["kind", "resume", "exec"]).status.success());
    assert!(running.code() == Some(0) && real.join("made").exists(), "{}", text(&cluster, "err"));
}

#[test]
#[ignore = "slow"]
fn the_target_of_a_run_is_removed_after_an_interruption_but_not_after_a_failure() {
    let cluster = TestCluster::of_any_size();
    let target = cluster.processes.folder().join("rows");
    let mut running = start(
        &cluster,
        run(&cluster, &["--target", "other", "rows", "--"], "while echo row >>rows; do sleep 0.01; done"),
    );
    cluster.until("the command writes", || target.exists());
    running.signal(Signal::SIGINT);
    assert_eq!((running.code(), target.exists()), (Some(130), false));
    let failed = run(&cluster, &["--target", "other", "rows", "--"], "echo row >rows; exit 3").status().unwrap();
    assert_eq!((failed.code(), target.exists()), (Some(3), true));
}

#[test]
#[ignore = "slow"]
fn every_verb_exports_the_variables_that_do_not_belong_to_the_machine() {
    let cluster = TestCluster::of_any_size();
    let nodes = cluster.processes.https().join(",");
    for verb in [&["run"][..], &["map"], &["submit", "exec", "--wait"]] {
        let mut echo = command(&["--node", &nodes], cluster.processes.folder());
        echo.args(verb).args(["--export-all", "--", "sh", "-c", "echo \"<$A,$HOSTNAME>\""]);
        echo.envs([("A", "a"), ("HOSTNAME", "the-laptop")]);
        let printed = out(&fed(&cluster, echo, b"line\n"));
        assert!(printed.contains("<a,") && !printed.contains("the-laptop"), "{verb:?}: {printed}");
    }
}

#[test]
fn a_run_passes_on_stdin_and_the_chosen_variables() {
    let cluster = TestCluster::of_any_size();
    let cat = |flags: &[&str], input: &[u8]| fed(&cluster, run(&cluster, flags, "cat"), input);
    for input in [b"text\r\n".to_vec(), Vec::from_iter(0..=u8::MAX), vec![b'\n'; 700 << 10]] {
        assert!(cat(&[], &input).stdout == input, "{} bytes", input.len());
    }
    let large = vec![0_u8; 1 << 20];
    assert!(err(&cat(&[], &large)).contains("larger than 716800 bytes"));
    assert!(cat(&["-n"], &large).status.success());

    let mut echo = run(&cluster, &["--export-all", "--env", "B=flag"], "echo $A,$B,$TENURE_C");
    assert_eq!(out(&echo.envs([("A", "a"), ("B", "b"), ("TENURE_C", "c")]).output().unwrap()), "a,flag,");

    let nodes = cluster.processes.https().join(",");
    let submit = command(&["--node", &nodes, "submit", "exec", "--", "cat"], cluster.processes.folder());
    let warning = err(&fed(&cluster, submit, b"ignored"));
    assert_eq!(warning.contains("does not get the data on stdin"), !tenure_platform::is_portable(), "{warning}");
    let script = r#"while read -r word; do "$0" --node "$1" submit exec -- echo "$word"; done"#;
    let shell = command_of(Path::new("sh"), &["-c", script, BINARY, &nodes], cluster.processes.folder());
    assert_eq!(err(&fed(&cluster, shell, b"a\nb\n")), "");
}

#[test]
#[ignore = "slow"]
fn the_streams_come_live_from_another_node_and_a_signal_awaits_the_stop() {
    let cluster = TestCluster::start();
    assert!(ask(&cluster, &["worker", "drain", cluster.processes.label(0)]).status.success());
    let script = "trap 'echo stopped; exit' TERM; sleep 600 & echo begins; printf $TENURE_TASK >&2; wait";
    for (signal, code) in [(Signal::SIGINT, 130), (Signal::SIGTERM, 143)] {
        let mut running = start(&cluster, run(&cluster, &["-q"], script));
        cluster
            .until("both streams arrive", || text(&cluster, "out") == "begins\n" && !text(&cluster, "err").is_empty());
        let task = text(&cluster, "err");
        running.signal(signal);
        assert_eq!((running.code(), text(&cluster, "out").as_str()), (Some(code), "begins\nstopped\n"));
        assert_eq!(cluster.task(&task).state, TaskState::Cancelled);
    }
}

#[test]
#[ignore = "slow"]
fn a_closed_pipe_cancels_the_command() {
    let cluster = TestCluster::of_any_size();
    let mut command = run(&cluster, &[], "printf $TENURE_TASK > id; seq 100000; exec sleep 600");
    let mut running = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    running.0.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    assert_eq!(running.code(), Some(141));
    assert_eq!(cluster.task(&text(&cluster, "id")).state, TaskState::Cancelled);
}

#[test]
#[ignore = "slow"]
fn a_run_says_what_it_waits_for() {
    let cluster = TestCluster::of_any_size();
    let mut command = run(&cluster, &["--in", "1h"], "true");
    command.stdin(Stdio::piped());
    let mut running = start(&cluster, command);
    cluster.until("it names the flag", || text(&cluster, "err").contains("with -n"));
    running.0.stdin = None;
    cluster.until("it names the reason", || text(&cluster, "err").contains("waits: it starts in"));
    running.signal(Signal::SIGINT);
    assert_eq!(running.code(), Some(130));
}

#[test]
#[ignore = "slow"]
fn the_result_completes_a_stdout_that_the_log_has_lost() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.flags) = (1, vec!["--task-log=1KiB".into()]));
    let script = "echo 0; until [ -s out ]; do sleep 0.01; done; seq 200000; echo end >&2";
    assert_eq!(start(&cluster, run(&cluster, &["-q"], script)).code(), Some(0));
    let expected: String = (0..=200_000).map(|number| format!("{number}\n")).collect();
    assert!(text(&cluster, "out") == expected && text(&cluster, "err") == "end\n", "{}", text(&cluster, "err"));
}

#[test]
#[ignore = "slow"]
fn a_stdout_with_parts_of_two_attempts_is_no_success() {
    let mut cluster = TestCluster::start();
    assert!(ask(&cluster, &["worker", "drain", cluster.processes.label(0)]).status.success());
    let script = "[ -s out ] || { printf $TENURE_TASK; exec sleep 600; }";
    let mut running = start(&cluster, run(&cluster, &[], script));
    cluster.until("the first attempt prints", || !text(&cluster, "out").is_empty());
    let worker = cluster.worker_of(&text(&cluster, "out"));
    cluster.processes.kill(worker);
    assert_eq!(running.code(), Some(1));
    assert!(text(&cluster, "err").contains("produced different output"), "{}", text(&cluster, "err"));
}

#[test]
#[ignore = "slow"]
fn a_file_gets_only_the_last_attempt_of_a_run_with_retries() {
    let cluster = TestCluster::of_any_size();
    let script = "[ -n \"$TENURE_PREVIOUS\" ] && exec echo whole; echo half; echo fails >&2; \
                  until [ -s err ]; do sleep 0.01; done; exit 1";
    let mut running = start(&cluster, run(&cluster, &["-q", "--retries=1", "--backoff=1ms"], script));
    assert_eq!((running.code(), text(&cluster, "out").as_str()), (Some(0), "whole\n"));
}
