//! Tests of `tenure actor`, and of actors in a backup.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;

use serde_json::Value;

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, command, lan, tenure};

#[test]
fn actors_are_called_listed_shown_and_removed() {
    let cluster = start();
    let (key, folder) = ("eu/../Zoë 100%", cluster.processes.folder());
    assert_eq!(actor(&cluster, &["call", COUNTER, key, "-5"]), "-5");
    assert_eq!(document(&cluster, &["call", COUNTER, key, "12"])["reply"], 7);
    let mut send = command(&["--node", &cluster.processes.https()[0], "actor", "send", COUNTER, "piped", "-"], folder);
    let mut send = send.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    send.stdin.take().expect("it is a pipe").write_all(b"3\n").expect("it reads");
    assert!(out(&send.wait_with_output().expect("it ends")).starts_with('m'));

    let nodes = format!("{},{}", losing_an_answer(cluster.processes.http(0)), cluster.processes.http(0));
    let repeated = tenure(&["--node", &nodes, "actor", "call", COUNTER, "piped", "1"], folder);
    assert_eq!(out(&repeated), "4", "a call that reaches two nodes takes effect once: {}", err(&repeated));

    assert_eq!(document(&cluster, &["ls"])["kinds"][1]["actors"], 2);
    assert_eq!(actor(&cluster, &["ls", COUNTER, "-o", "name"]), format!("{key}\npiped"));
    assert_eq!(actor(&cluster, &["ls", COUNTER, "--after", key, "-o", "name"]), "piped");
    assert!(actor(&cluster, &["show", COUNTER, key]).ends_with("state      7"));
    actor(&cluster, &["rm", COUNTER, key]);
    for (args, code, said) in [
        (&["show", COUNTER, key][..], 5, "nothing is stored"),
        (&["rm", COUNTER, key], 5, "nothing is stored"),
        (&["call", ACCOUNT, "bob", WITHDRAW], 1, "has changed nothing"),
        (&["call", ACCOUNT, "bob", "balance"], 2, "is not JSON"),
        (&["dead", "drop", ACCOUNT, "m999"], 5, "not found"),
    ] {
        let refused = ask(&cluster, &[&["actor"], args].concat());
        assert!(refused.status.code() == Some(code) && err(&refused).contains(said), "{args:?}: {refused:?}");
    }
}

#[test]
#[ignore = "slow"]
fn states_once_keys_and_dead_letters_survive_a_restore() {
    let mut cluster = start();
    let once = ["call", COUNTER, "visits", "5", "--once", "first"];
    assert_eq!(actor(&cluster, &once), "5");
    assert_eq!(actor(&cluster, &["call", COUNTER, "visits", "1"]), "6");
    actor(&cluster, &["send", ACCOUNT, "alice", WITHDRAW]);
    let unreadable = actor(&cluster, &["send", ACCOUNT, "bob", "[1e999,\r\n123456789012345678901234567890]"]);
    let dead = |cluster: &TestCluster| actor(cluster, &["dead", "ls", ACCOUNT, "-o", "jsonl"]);
    cluster.until("both are set aside", || dead(&cluster).lines().count() == 2);
    let letters = dead(&cluster);
    assert!(letters.contains("[1e999,123456789012345678901234567890]"), "numbers stay as they are: {letters}");

    let path = |name| cluster.processes.folder().join(name).display().to_string();
    let (file, data) = (path("actors.backup"), path(cluster.processes.label(0)));
    succeed(&cluster, &["backup", "save", &file]);
    assert_eq!(actor(&cluster, &["call", COUNTER, "visits", "100"]), "106");
    cluster.processes.kill_all();
    std::fs::remove_dir_all(&data).expect("its data is there");
    succeed(&cluster, &["backup", "restore", &file, "--data", &data]);
    cluster.processes.restart(0).expect("it starts");
    cluster.ready();

    assert_eq!(document(&cluster, &["show", COUNTER, "visits"])["state"], 6);
    assert_eq!(actor(&cluster, &once), "5", "the once key has its reply");
    assert_eq!(actor(&cluster, &["call", COUNTER, "visits", "1"]), "7");
    assert_eq!(dead(&cluster), letters);
    assert_eq!(actor(&cluster, &["dead", "drop", ACCOUNT, &unreadable]), "removed dead letters: 1");
    actor(&cluster, &["call", ACCOUNT, "alice", r#"{"deposit": 8}"#]);
    assert_eq!(document(&cluster, &["dead", "replay", ACCOUNT, "--all"])["count"], 1);
    assert_eq!(actor(&cluster, &["call", ACCOUNT, "alice", r#""balance""#]), "3");
    assert_eq!(dead(&cluster), "");
}

/// Starts one node, and waits until it hosts the demo actors.
fn start() -> TestCluster {
    let cluster = TestCluster::with(|settings| {
        lan(settings);
        (settings.nodes, settings.demo_actors) = (1, true);
    });
    cluster.until("the node is ready", || cluster.is_ready(0));
    assert_eq!(actor(&cluster, &["ls", "-o", "name"]), [ACCOUNT, COUNTER].join("\n"), "a ready node hosts its kinds");
    cluster
}

/// Returns the address of a proxy that passes one request on to a node, and closes the connection when the answer comes.
fn losing_an_answer(node: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        let (client, node) = (listener.accept()?.0, TcpStream::connect(node)?);
        std::thread::scope(|scope| {
            scope.spawn(|| std::io::copy(&mut &client, &mut &node));
            (&node).read_exact(&mut [0])?;
            client.shutdown(Shutdown::Both)
        })
    });
    address
}

/// Runs a command that must succeed, and returns its output.
#[track_caller]
fn succeed(cluster: &TestCluster, args: &[&str]) -> String {
    let output = ask(cluster, &[&["--timeout=60s"], args].concat());
    assert!(output.status.success(), "{args:?}: {}", err(&output));
    out(&output)
}

#[track_caller]
fn actor(cluster: &TestCluster, args: &[&str]) -> String {
    succeed(cluster, &[&["actor"], args].concat())
}

#[track_caller]
fn document(cluster: &TestCluster, args: &[&str]) -> Value {
    serde_json::from_str(&actor(cluster, &[args, &["-o", "json"]].concat())).expect("it is JSON")
}

const COUNTER: &str = "demo.counter";
const ACCOUNT: &str = "demo.account";
const WITHDRAW: &str = r#"{"withdraw": 5}"#;
