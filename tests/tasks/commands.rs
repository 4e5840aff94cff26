//! Tests of the processes of commands: how they start, and that they end with their node.

mod run;

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure_api::types::{NewTask, TaskState};

use crate::command_line::{ask, out};
use crate::support::{TestCluster, shell};

#[test]
#[ignore = "slow"]
fn a_killed_node_takes_the_children_of_its_commands_along_also_after_its_janitor_was_killed() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let node = cluster.processes.pid(0).expect("it runs");
    assert_eq!(cluster.ended(&cluster.submit_script("true")).state, TaskState::Done);
    let janitor = janitor_of(node).expect("the first command has started it");
    kill(janitor, Signal::SIGKILL).expect("it is a process of this test");
    cluster.until_gone("the janitor has ended", &janitor.to_string());

    let file = cluster.processes.folder().join("pids");
    cluster.submit_script(&format!("sleep 600 & echo $$ $! > '{}'; wait", file.display()));
    let written = || fs::read_to_string(&file).unwrap_or_default();
    cluster.until("the command runs", || written().ends_with('\n'));
    cluster.processes.kill(0);
    written().split_whitespace().for_each(|pid| cluster.until_gone("the command and its child have ended", pid));
}

#[test]
fn a_program_starts_or_fails_as_in_a_shell() {
    let cluster = TestCluster::of_any_size();
    let script = cluster.processes.folder().join("plain");
    let script = script.to_str().expect("it is text");
    // A shell writes the file. If this process did, a child of another test could still have it open when it starts.
    let written =
        cluster.submit(NewTask { retries: Some(0), ..shell(&format!("echo true > {script}; chmod +x {script}")) });
    assert_eq!(cluster.ended(&written).state, TaskState::Done);
    for (command, expected) in [
        (format!(r#"["{script}"]"#), ""),
        (r#"["no-such-program"]"#.into(), "exit code 127: no-such-program: No such file"),
        (r#"["/etc/passwd"]"#.into(), "exit code 126: /etc/passwd: Permission denied"),
        (r#"["echo", "a\u0000b"]"#.into(), "cannot start `echo`: "),
    ] {
        let task = out(&ask(&cluster, &["submit", "exec", &format!(r#"{{"command": {command}}}"#), "--retries", "0"]));
        let message = cluster.ended(&task).message.unwrap_or_default();
        assert!(message.starts_with(expected) && message.is_empty() == expected.is_empty(), "{command}: {message}");
    }
}

#[test]
#[ignore = "slow"]
fn the_words_after_the_dashes_are_a_command_unless_they_are_json() {
    let cluster = TestCluster::of_any_size();
    let submit = |words: &[&str]| ask(&cluster, &[&["submit", "--wait"], words].concat());
    assert_eq!(out(&submit(&["exec", "--", "printf", "%s,", "a b", "--key", "{}"])), "a b,--key,{},");
    assert_eq!(out(&submit(&["exec", "--", r#"{"command": ["echo", "a"]}"#])), "a");
    assert_eq!(out(&submit(&["exec", "--", "\u{feff}{\"command\": [\"echo\", \"a\"]}"])), "a");
    assert!(submit(&["exec", "--", "[", "a", "]"]).status.success());
    assert_eq!(submit(&["tenure.echo", "--", "a", "b"]).status.code(), Some(2));
}

/// Returns the process id of a node's janitor.
fn janitor_of(node: u32) -> Option<Pid> {
    let pids = fs::read_dir("/proc").ok()?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let is_janitor =
        |pid: &Pid| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line == b"tenure\0janitor\0");
    let is_child =
        |pid: &Pid| tenure_platform::system().process(*pid).is_some_and(|it| it.parent.as_raw() == node.cast_signed());
    pids.map(Pid::from_raw).filter(is_janitor).find(is_child)
}
