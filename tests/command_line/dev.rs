//! Tests of `tenure dev`, a cluster that keeps running, and of the figures that `bench` prints.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tenure_api::types::Status;

use crate::command_line::{err, out};
use crate::support::{Running, Turn, comes_true, command, has_context, sized, tenure};

#[test]
fn a_dev_cluster_is_found_without_flags_and_brings_killed_nodes_back() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let ask = |args: &[&str]| tenure(args, folder.path());
    let dev = command(&["dev", "-o", "jsonl"], folder.path()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut dev = Running(dev.expect("the binary is there"));
    let mut line = String::new();
    BufReader::new(dev.0.stdout.take().expect("it is a pipe")).read_line(&mut line).expect("it speaks");
    let cluster: Value = serde_json::from_str(&line).expect("one document");
    let nodes = cluster["nodes"].as_array().expect("a list");
    assert_eq!(nodes.len(), 3);
    let master = nodes.iter().find(|node| node["label"] == cluster["master_label"]).expect("it is one of them");
    assert!(cluster["epoch"].as_u64() >= Some(1), "{cluster}");

    assert!(ask(&["kv", "put", "greeting", "hello"]).status.success(), "the context names the cluster");
    let node = i32::try_from(master["pid"].as_u64().expect("a number")).expect("process numbers are small");
    kill(Pid::from_raw(node), Signal::SIGKILL).expect("it runs");
    let notes = BufReader::new(dev.0.stderr.take().expect("it is a pipe"));
    let mut notes = notes.lines().map(|line| line.expect("it is text"));
    let label = master["label"].as_str().expect("a name");
    // The lines may come in any order.
    let mut awaited = vec![format!("{label} started again, pid "), "is master, epoch ".to_owned()];
    while !awaited.is_empty() {
        let line = notes.next().expect("it goes on");
        awaited.retain(|words| !line.contains(words.as_str()));
    }
    assert_eq!(ask(&["kv", "get", "greeting"]).stdout, b"hello");

    dev.signal(Signal::SIGINT);
    assert_eq!(dev.code(), Some(0), "being interrupted is how it is meant to end");
    assert_eq!(ask(&["status"]).status.code(), Some(3), "nothing is left to ask");
}

#[test]
fn a_dev_cluster_of_one_node_works_too() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut dev = Running::dev(&["-n", "1"], folder.path());
    let output = tenure(&["submit", "tenure.echo", "7", "--wait"], folder.path());
    assert_eq!(output.stdout, b"7", "nothing is added");
    let status = tenure(&["status"], folder.path());
    let hint = String::from_utf8_lossy(&status.stderr).into_owned();
    assert!(hint.contains("one voter") && hint.contains("--join 127.0.0.1:"), "{hint}");
    dev.signal(Signal::SIGTERM);
    assert_eq!(dev.code(), Some(143));
}

#[test]
#[ignore = "slow"]
fn a_ctrl_c_that_comes_while_a_dev_cluster_lists_its_nodes_is_not_lost() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    // Its stdout is full, so it does not get past the list before the signal has come.
    let (mut reader, mut stdout) = UnixStream::pair().expect("two sockets");
    stdout.set_nonblocking(true).expect("it is a socket");
    while stdout.write(b" ").is_ok() {}
    stdout.set_nonblocking(false).expect("it is a socket");
    let dev = command(&["dev", "-n", "1"], folder.path()).stdout(OwnedFd::from(stdout)).stderr(Stdio::null()).spawn();
    let mut dev = Running(dev.expect("the binary is there"));
    assert!(comes_true(|| has_context(folder.path())), "it does not become ready");

    dev.signal(Signal::SIGINT);
    assert!(tenure(&["status"], folder.path()).status.success(), "it is still blocked");
    std::thread::spawn(move || std::io::copy(&mut reader, &mut std::io::sink()));
    assert_eq!(dev.code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn a_dev_cluster_serves_http_at_the_given_port_unless_that_is_taken() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    // The port is bound but does not listen, so that only a process that asks for it gets it.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("it is a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let address = socket.local_addr().expect("it is bound").to_string();
    let mut dev = Running::dev(&["-n", "1", "--http", &address], folder.path());
    assert!(tenure(&["status", "--node", &address], folder.path()).status.success());
    // Three nodes do not fit at the last port, so nothing would listen there even if the address were accepted.
    let public = ("0.0.0.0:65535", "not a loopback address");
    for (address, why) in [(address.as_str(), "port-in-use"), ("127.0.0.1:65535", "3 consecutive ports"), public] {
        let error = err(&tenure(&["dev", "--http", address], folder.path()));
        assert!(error.contains(why) && error.contains(address), "{error}");
    }
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn a_dev_cluster_ends_when_its_command_is_killed() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut dev = command(&["dev", "-n", "1", "-o", "jsonl"], folder.path());
    // A killed command cannot remove the directory of its node.
    dev.env("TMPDIR", folder.path()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut dev = Running(dev.spawn().expect("the binary is there"));
    let mut line = String::new();
    BufReader::new(dev.0.stdout.as_mut().expect("it is a pipe")).read_line(&mut line).expect("it speaks");
    let cluster: Value = serde_json::from_str(&line).expect("one document");
    let pid = cluster["nodes"][0]["pid"].as_u64().expect("a process id");
    let is_running = || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
    };
    assert!(is_running());
    dev.signal(Signal::SIGKILL);
    assert!(comes_true(|| !is_running()), "the node outlives its command");
}

#[test]
#[ignore = "slow"]
fn a_dev_cluster_can_have_many_nodes_and_names_its_limit() {
    let _turn = Turn::take_heavy();
    let folder = tempfile::tempdir().expect("a temporary folder");
    for number in ["0", "51", "1000", "many"] {
        let refused = tenure(&["dev", "-n", number], folder.path());
        let said = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{said}");
        assert!(said.contains(&format!("'{number}'")) && said.contains("1 to 50 nodes"), "{said}");
    }
    let count = sized(7, 20);
    let mut dev = command(&["dev", "-n", &count.to_string(), "-o", "jsonl"], folder.path());
    let dev = dev.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut dev = Running(dev.expect("the binary is there"));
    let mut line = String::new();
    BufReader::new(dev.0.stdout.take().expect("it is a pipe")).read_line(&mut line).expect("it speaks");
    let cluster: Value = serde_json::from_str(&line).expect("one document");
    let nodes = cluster["nodes"].as_array().expect("a list");
    let labels: Vec<String> = (1..=count).map(|number| format!("n{number}")).collect();
    assert!(nodes.iter().map(|node| &node["label"]).eq(&labels), "{cluster}");
    let addresses = nodes.iter().flat_map(|node| [&node["link"], &node["http"]]);
    assert_eq!(addresses.map(Value::to_string).collect::<BTreeSet<_>>().len(), 2 * count, "{cluster}");
    assert_eq!(tenure(&["submit", "tenure.echo", "7", "--wait"], folder.path()).stdout, b"7");
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn the_cluster_that_was_started_last_is_asked_and_the_one_before_when_that_has_ended() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let asked = || {
        let status = tenure(&["status", "-o", "json"], folder.path());
        let told = String::from_utf8_lossy(&status.stderr);
        let status: Status = serde_json::from_slice(&status.stdout).unwrap_or_else(|error| panic!("{error}: {told}"));
        status.cluster
    };
    let mut first = Running::dev(&["-n", "1", "--cluster", "first"], folder.path());
    assert_eq!(asked(), "first");
    let mut second = command(&["dev", "-n", "1", "--cluster", "second", "-o", "jsonl"], folder.path());
    let second = second.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut second = Running(second.expect("the binary is there"));
    let mut line = String::new();
    BufReader::new(second.0.stdout.take().expect("it is a pipe")).read_line(&mut line).expect("it speaks");
    assert_eq!(asked(), "second");
    // A killed process cannot remove its context file.
    second.signal(Signal::SIGKILL);
    second.code();
    assert_eq!(asked(), "first");
    first.signal(Signal::SIGINT);
    assert_eq!(first.code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn bench_prints_the_figures_of_keys_and_tasks() {
    let _turn = Turn::take_heavy();
    bench("kv", &KV);
    bench("tasks", &TASKS);
}

#[test]
#[ignore = "slow"]
fn bench_prints_the_figures_of_http() {
    let _turn = Turn::take_heavy();
    bench("http", &HTTP);
}

#[test]
#[ignore = "slow"]
fn bench_prints_the_figures_of_failovers() {
    let _turn = Turn::take();
    bench("failover", &FAILOVER);
}

/// Runs a benchmark briefly, and checks that it prints these figures.
fn bench(name: &str, figures: &[&str]) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let args = ["bench", name, "--rounds", "1", "--length", "200ms", "-o", "json"];
    let mut bench = command(&args, folder.path());
    let bench = bench.env_remove("TENURE_SECRET_FILE").output().expect("the binary is there");
    let text = out(&bench);
    assert!(bench.status.success(), "{text}\n{}", err(&bench));
    let document: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {}", err(&bench)));
    let printed = document["figures"].as_array().expect("a list");
    for name in figures {
        let figure = printed.iter().find(|figure| figure["name"] == *name).unwrap_or_else(|| panic!("{name}: {text}"));
        assert!(figure["value"].as_f64().is_some_and(|value| value > 0.0), "{figure}");
    }
}

const KV: [&str; 4] = ["kv.write_1.p50", "kv.write_1.cpu", "kv.write_512.per_s", "kv.read_lin_128.per_s"];

const TASKS: [&str; 3] = ["tasks.1.p50", "tasks.256.disk", "tasks.batch_finish.per_s"];

const HTTP: [&str; 3] = ["http.write_1.p50", "http.write_128.per_s", "http.read_lin_128.per_s"];

const FAILOVER: [&str; 5] = [
    "failover.master_killed.median",
    "failover.master_paused.max",
    "failover.graceful.median",
    "failover.both_killed.max",
    "failover.master_killed_task.median",
];
