//! The command line of the previous release with nodes of this one.

use super::release::Release;
use crate::command_line::{err, out};
use crate::support::{TestCluster, command_of};

#[test]
#[ignore = "slow"]
fn the_previous_command_line_uses_nodes_of_this_build() {
    let Some(previous) = Release::PREVIOUS.unpack() else { return };
    let (cluster, program) = (TestCluster::start(), previous.path());
    let folder = cluster.processes.folder();
    let script = folder.join("transaction.json");
    let steps = r#"{"when":[{"key":"colour","value":"red"}],"then":[{"put":"size","value":"7"}],"or_else":[]}"#;
    std::fs::write(&script, steps).expect("the folder is there");
    let nodes = cluster.processes.https().join(",");
    let run = |args: &[&str]| {
        let output = command_of(&program, &[&["--node", &nodes], args].concat(), folder).output();
        let output = output.expect("the binary is there");
        assert_eq!(output.status.code(), Some(0), "{args:?}: {} {}", out(&output), err(&output));
        out(&output)
    };
    for args in [
        &["status"][..],
        &["members"],
        &["master", "show"],
        &["kv", "put", "colour", "red"],
        &["kv", "txn", script.to_str().expect("a plain path")],
        &["queue", "push", "jobs", "one"],
        &["barrier", "start", "1"],
        &["session", "ls"],
        &["task", "ls"],
    ] {
        run(args);
    }
    for (args, said) in [
        (&["kv", "get", "colour"][..], "red"),
        (&["kv", "get", "size"], "7"),
        (&["kv", "ls", "-o", "name"], "colour\nsize"),
        (&["counter", "add", "visits", "2"], "2"),
        (&["counter", "get", "visits"], "2"),
        (&["queue", "pop", "jobs", "--", "sh", "-c", "echo $TENURE_ITEM"], "one"),
        (&["lock", "a", "--", "echo", "held"], "held"),
        (&["elect", "a", "--", "echo", "led"], "led"),
        (&["sem", "a", "2", "--", "echo", "let in"], "let in"),
        (&["once", "a", "--", "echo", "done"], "done"),
        (&["group", "join", "a", "--", "echo", "joined"], "joined"),
        (&["session", "open", "--", "echo", "open"], "open"),
        (&["submit", "--wait", "tenure.echo", "{\"n\":1}"], "{\"n\":1}"),
        (&["submit", "--wait", "exec", r#"{"command":["echo","here"]}"#], "here"),
    ] {
        assert_eq!(run(args), said, "{args:?}");
    }
    let sleeping = run(&["submit", "tenure.sleep", "{\"ms\":600000}"]);
    run(&["task", "cancel", &sleeping]);
    assert!(run(&["task", "get", &sleeping]).contains("cancelled"));
    run(&["master", "transfer"]);
}
