//! Tests of control characters in the output of the command line.

use std::io::Read as _;

use serde_json::Value;
use tenure_api::escaping::is_control;

use crate::command_line::{ask, err, out};
use crate::support::{Running, Terminal, TestCluster, command, tenure};

#[test]
fn texts_of_clients_are_escaped_and_their_values_are_not() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    for args in [
        &["limit", "set", NAME, "--at-once", "1"][..],
        &["kv", "put", NAME, NAME],
        &["submit", NAME, "--queue"],
        &["submit", "tenure.echo", NAME],
    ] {
        let done = ask(&cluster, args);
        assert!(done.status.success(), "{args:?}: {}", err(&done));
    }
    cluster.ended("t2");
    for verb in ["kv ls", "kv ls -o wide", "limit ls", "kind ls", "task ls", "task get t1", "explain t1", "top"] {
        assert_escaped(&out(&ask(&cluster, &verb.split(' ').collect::<Vec<_>>())));
    }
    assert_escaped(&on_terminal(&cluster, &["kv", "ls", "-o", "name"]));
    assert_eq!(out(&ask(&cluster, &["kv", "ls", "-o", "name"])), NAME.replace('\n', r"\n"), "one name is one line");
    assert!(on_terminal(&cluster, &["task", "get", "t2"]).contains("a\\u{1b}[31m\\u{9b}\\u{202e}\nrow"));
    for args in [&["kv", "get", NAME][..], &["task", "wait", "t2"]] {
        assert_eq!(out(&ask(&cluster, args)), NAME);
        assert_eq!(on_terminal(&cluster, args).trim_end(), NAME);
    }
    for (format, path) in [("json", "/keys/0/key"), ("jsonl", "/key")] {
        let text = out(&ask(&cluster, &["kv", "ls", "-o", format]));
        assert!(!text.replace('\n', "").contains(is_control), "{text:?}");
        assert_eq!(serde_json::from_str::<Value>(&text).expect("one document").pointer(path), Some(&NAME.into()));
    }
    let coloured = out(&ask(&cluster, &["task", "get", "t1", "--color=always"]));
    assert!(coloured.contains("\x1b[1m") && coloured.contains(ESCAPED), "{coloured:?}");
}

#[test]
#[ignore = "slow"]
fn errors_and_the_log_are_escaped() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for args in [&["task", "ls", "--since", NAME][..], &["config", "show", "--config", NAME]] {
        assert_escaped(&err(&tenure(args, folder.path())));
    }
    // The node logs the name of its file, and then refuses the name of its cluster.
    let file = folder.path().join(NAME);
    std::fs::write(&file, "cluster = ''").expect("the folder is there");
    let log = |format| {
        let mut node = command(&["node", "--log-format", format, "--config"], folder.path());
        err(&node.arg(&file).env_remove("TENURE_LOG").output().expect("the binary is there"))
    };
    assert_escaped(&log("pretty"));
    let json = log("json");
    let line = json.lines().next().expect("a line");
    assert!(!line.contains(is_control), "{line:?}");
    assert_eq!(serde_json::from_str::<Value>(line).expect("one document")["file"].as_str(), file.to_str());
}

#[test]
#[ignore = "slow"]
fn a_token_in_the_wrong_place_is_not_repeated() {
    let (folder, token) = (tempfile::tempdir().expect("a temporary folder"), tenure_security::Token::generate());
    for args in [&["status"][..], &["status", "--context"], &["status", "-o", "json", "--node"], &["task", "get"]] {
        let said = err(&tenure(&[args, &[token.as_str()]].concat(), folder.path()));
        assert!(said.contains("error") || said.contains("detail"), "{said}");
        assert!(!said.contains(token.as_str()), "{said}");
    }
}

#[track_caller]
fn assert_escaped(text: &str) {
    assert!(text.contains(ESCAPED) && !text.replace('\n', "").contains(is_control), "{text:?}");
}

/// Returns the text that a command sends to a terminal, with plain line breaks.
fn on_terminal(cluster: &TestCluster, args: &[&str]) -> String {
    let context = tempfile::tempdir().expect("a temporary folder");
    let mut terminal = Terminal::open();
    let nodes = cluster.processes.https().join(",");
    let child = command(args, context.path()).env("TENURE_NODES", nodes).stdout(terminal.command).spawn();
    let _running = Running(child.expect("the binary is there"));
    let mut text = Vec::new();
    // A terminal reports its end as an error.
    let _ = terminal.user.read_to_end(&mut text);
    String::from_utf8_lossy(&text).replace("\r\n", "\n")
}

/// A name with a colour, a control character of C1, a change of direction, and a line break.
const NAME: &str = "a\x1b[31m\u{9b}\u{202e}\nrow";

const ESCAPED: &str = r"a\u{1b}[31m\u{9b}\u{202e}\nrow";
