//! Tests of `tenure map` with real lines, while nodes die.

mod columns;
mod jobs;
mod results;
mod room;

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::process::{Output, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure_api::types::{NewTask, TaskState};

use crate::support::{BINARY, Running, TestCluster, comes_true, command, shell, sized};

/// Runs `map` with these lines on stdin. Meanwhile calls `meanwhile` with its process id.
fn map(
    cluster: &mut TestCluster,
    args: &[&str],
    lines: &[String],
    meanwhile: impl FnOnce(&mut TestCluster, Pid),
) -> Output {
    let context = tempfile::tempdir().expect("a temporary folder");
    let nodes = cluster.processes.https().join(",");
    let mut child = command(&[&["map", "--node", &nodes], args].concat(), context.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary is there");
    let pid = Pid::from_raw(i32::try_from(child.id()).expect("process numbers are small"));
    let mut stdin = child.stdin.take().expect("it is a pipe");
    let text = lines.iter().map(|line| format!("{line}\n")).collect::<String>();
    // An error is ignored, because an interrupted `map` does not read all lines.
    let feed = std::thread::spawn(move || drop(stdin.write_all(text.as_bytes())));
    let wait = std::thread::spawn(move || child.wait_with_output().expect("it ends"));
    meanwhile(cluster, pid);
    feed.join().expect("it does not panic");
    wait.join().expect("it does not panic")
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("line {number}")).collect()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
#[ignore = "slow"]
fn outputs_come_in_order_and_once_although_the_master_and_the_asked_node_die() {
    let mut cluster = TestCluster::start();
    let ledger = cluster.ledger("runs");
    let script = format!("{}; printf '%s\\n' \"$0\"", ledger.append("$0"));
    let lines = numbers(120);
    let output = map(&mut cluster, &["--", "sh", "-c", &script, "{}"], &lines, |cluster, _| {
        // The first node is the one that `map` asks.
        cluster.until("a third is done", || ledger.lines().len() > 40);
        cluster.processes.kill(0);
        cluster.until("two thirds are done", || ledger.lines().len() > 80);
        cluster.processes.restart(0).expect("it starts again");
        cluster.ready();
        let (master, _) = cluster.master_after(0);
        cluster.processes.kill(master);
    });
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(text(&output.stdout).lines().collect::<Vec<_>>(), lines);
    let index = (0..3).find(|index| cluster.status(*index).is_some()).expect("two nodes live");
    let recorded = || cluster.status(index).and_then(|status| Some(status.tasks?.results_recorded));
    // This node may be a moment behind the one that reported the last result.
    cluster.until("every line has a result", || recorded() >= Some(lines.len() as u64));
    assert_eq!(recorded(), Some(lines.len() as u64), "and no line has two");
}

#[test]
fn lines_that_fail_are_listed_and_the_others_are_printed() {
    let mut cluster = TestCluster::start();
    let lines: Vec<String> = ["a", "bad one", "c"].map(String::from).into();
    let script = "case \"$0\" in bad*) echo why >&2; exit 3;; esac; echo \"<$0>\"";
    let output = map(&mut cluster, &["--retries", "1", "--", "sh", "-c", script, "{}"], &lines, |_, _| {});
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(text(&output.stdout), "<a>\n<c>\n");
    let stderr = text(&output.stderr);
    for part in ["line 2 `bad one`", "exit code 3", "why", "1 of 3 lines failed"] {
        assert!(stderr.contains(part), "{part} is not in {stderr}");
    }
    assert!(stderr.contains("1 of 3 lines were run more than once, because the command failed (--retries 1)\n"));
    assert!(!stderr.contains("--send"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn a_directory_that_the_node_lacks_gets_a_hint() {
    let mut cluster = TestCluster::start();
    let args = ["--folder", "/no/such/directory", "--", "echo"];
    let stderr = text(&map(&mut cluster, &args, &numbers(2), |_, _| {}).stderr);
    assert_eq!(stderr.matches("--send").count(), 1, "{stderr}");
    assert!(stderr.contains("2 of 2 lines failed") && !stderr.contains("more than once"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn many_lines_go_through_a_small_window() {
    let mut cluster = TestCluster::with(|settings| settings.slots = 2);
    let lines = numbers(sized(60, 200));
    let output = map(&mut cluster, &["-j", "5", "--", "echo"], &lines, |_, _| {});
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(text(&output.stdout).lines().collect::<Vec<_>>(), lines);
}

#[test]
#[ignore = "slow"]
fn a_slow_line_delays_the_outputs_of_the_others_but_not_their_work() {
    let mut cluster = TestCluster::start();
    let ended = cluster.ledger("ended");
    let script = format!("case \"$0\" in 'line 0') {};; esac; {}; echo \"$0\"", ended.until_open(), ended.append("$0"));
    let lines = numbers(60);
    let output = map(&mut cluster, &["-j", "3", "--", "sh", "-c", &script, "{}"], &lines, |cluster, _| {
        cluster.until("all other lines have ended", || ended.lines().len() == 59);
        ended.open();
    });
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(text(&output.stdout).lines().collect::<Vec<_>>(), lines);
}

#[test]
#[ignore = "slow"]
fn an_interrupted_map_takes_its_tasks_with_it() {
    let mut cluster = TestCluster::start();
    let started = cluster.ledger("started");
    let script = format!("{}; exec sleep 600", started.append("$0"));
    let output = map(&mut cluster, &["--", "sh", "-c", &script, "{}"], &numbers(20), |cluster, pid| {
        cluster.until("three lines run", || started.lines().len() >= 3);
        kill(pid, Signal::SIGINT).expect("it runs");
    });
    assert_eq!(output.status.code(), Some(130), "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains("unfinished tasks were cancelled"), "{}", text(&output.stderr));
    cluster.until("nothing is left to do", || cluster.is_idle());
}

#[test]
#[ignore = "slow"]
fn an_interrupted_map_counts_and_takes_also_what_nobody_waits_for_yet() {
    let mut cluster = TestCluster::with(|settings| settings.slots = 4);
    let started = cluster.ledger("started");
    // The first line delays the output of the next three. By then, other lines have started in their places.
    let script = format!("{}; case \"$0\" in *[123]) ;; *) exec sleep 600;; esac", started.append("$0"));
    let output = map(&mut cluster, &["-j", "4", "--", "sh", "-c", &script, "{}"], &numbers(20), |cluster, pid| {
        cluster.until("seven lines have begun", || started.lines().len() >= 7);
        kill(pid, Signal::SIGINT).expect("it runs");
    });
    assert_eq!(output.status.code(), Some(130), "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains("stopped: 4 unfinished tasks were cancelled"), "{}", text(&output.stderr));
    cluster.until("nothing is left to do", || cluster.is_idle());
}

#[test]
#[ignore = "slow"]
fn a_further_ctrl_c_ends_a_map_whose_output_is_not_read() {
    let cluster = TestCluster::of_any_size();
    let node = cluster.processes.https().join(",");
    let mut map = command(&["map", "--node", &node, "--", "seq", "150000"], cluster.processes.folder());
    let mut map = Running(map.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the binary is there"));
    writeln!(map.0.stdin.take().expect("it is piped"), "200000").expect("it reads");
    // The output is larger than a pipe, so `map` is within its write from here on.
    map.0.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("it prints");
    cluster.until("it has ended", || {
        map.signal(Signal::SIGINT);
        map.0.try_wait().expect("it is a child").is_some()
    });
    assert_eq!(map.0.wait().expect("it has ended").code(), Some(130));
}

#[test]
#[ignore = "slow"]
fn lines_run_on_the_needed_node_and_before_tasks_of_lower_priority() {
    let mut cluster = TestCluster::with(|settings| settings.slots = 1);
    let (ledger, node) = (cluster.ledger("order"), cluster.processes.label(1).to_owned());
    let on_node = |script: &str| NewTask { needs: [("name".to_owned(), node.clone())].into(), ..shell(script) };
    cluster.submit(on_node(&format!("{}; {}", ledger.append("first"), ledger.until_open())));
    cluster.until("the only slot of the node is taken", || ledger.lines() == ["first"]);
    let older = cluster.submit(on_node(&ledger.append("older")));
    let args = ["--priority", "5", "--needs", &format!("name={node}"), "--", "sh", "-c", &ledger.append("$0"), "{}"];
    let output = map(&mut cluster, &args, &numbers(2), |cluster, _| {
        let pending = |index| cluster.status(index).and_then(|status| Some(status.tasks?.pending));
        cluster.until("both lines wait, although other nodes are idle", || (0..3).all(|at| pending(at) == Some(3)));
        ledger.open();
    });
    assert!(output.status.success(), "{}", text(&output.stderr));
    cluster.ended(&older);
    assert_eq!(ledger.lines(), ["first", "line 0", "line 1", "older"]);
}

#[test]
#[ignore = "slow"]
fn a_label_that_no_node_has_is_named_and_the_run_waits_for_it() {
    let cluster = TestCluster::start();
    let (input, notes) = (cluster.ledger("input"), cluster.ledger("notes"));
    input.write("a");
    let node = cluster.processes.http(0).to_string();
    let mut child = command(&["map", "--node", &node, "--needs", "gpu=1", "--", "echo"], cluster.processes.folder())
        .stdin(File::open(input.path()).unwrap())
        .stderr(File::create(notes.path()).unwrap())
        .spawn()
        .unwrap();
    let is_named = comes_true(|| notes.lines().iter().any(|note| note.contains("has the label gpu=1")));
    let is_waiting = child.try_wait().unwrap().is_none();
    child.kill().and_then(|()| child.wait()).unwrap();
    assert!(is_named && is_waiting, "{:?}", notes.lines());
}

#[test]
#[ignore = "slow"]
fn a_keep_that_is_too_short_is_raised_and_one_that_is_too_long_starts_no_line() {
    let mut cluster = TestCluster::start();
    let short = map(&mut cluster, &["--keep", "1ms", "--", "echo"], &numbers(2), |_, _| {});
    assert_eq!(text(&short.stdout), "line 0\nline 1\n", "{}", text(&short.stderr));
    assert!(text(&short.stderr).contains("--keep is raised to 120s"), "{}", text(&short.stderr));
    let long = map(&mut cluster, &["--keep", "1000h", "--", "echo"], &numbers(2), |_, _| {});
    let stderr = text(&long.stderr);
    assert!(!long.status.success() && stderr.contains("30 days at most") && !stderr.contains("line 1"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn a_command_lends_the_only_slot_while_it_waits_for_a_task() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.slots) = (1, 1));
    let parent = cluster.submit_script(&format!("echo inner | '{BINARY}' map -- echo"));
    let ended = cluster.ended(&parent);
    assert_eq!((ended.state, ended.attempts), (TaskState::Done, 1));
}

#[test]
#[ignore = "slow"]
fn an_interrupted_log_has_the_lines_that_ended_behind_a_slow_one() {
    let mut cluster = TestCluster::with(|settings| (settings.nodes, settings.slots) = (1, 4));
    let gate = cluster.ledger("gate");
    let script = format!("case \"$0\" in *1) exec sleep 600;; *8) {};; esac", gate.until_open());
    let output = map(&mut cluster, &["-o", "jsonl", "--", "sh", "-c", &script, "{}"], &numbers(10), |cluster, pid| {
        let done = || cluster.status(0).and_then(|status| Some(status.tasks?.results_recorded));
        cluster.until("the quick lines are done", || done() == Some(8));
        // The last result is still in flight when the signal arrives.
        kill(pid, Signal::SIGSTOP).expect("it runs");
        gate.open();
        cluster.until("one more is done", || done() == Some(9));
        kill(pid, Signal::SIGTERM).and_then(|()| kill(pid, Signal::SIGCONT)).expect("it runs");
    });
    let number = |row: &str| serde_json::from_str::<serde_json::Value>(row).unwrap()["line"].as_u64().unwrap();
    let mut logged: Vec<u64> = text(&output.stdout).lines().map(number).collect();
    logged.sort_unstable();
    assert_eq!(logged, [1, 3, 4, 5, 6, 7, 8, 9, 10], "{}", text(&output.stderr));
    assert_eq!(output.status.code(), Some(143));
}
