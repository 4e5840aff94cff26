//! Tests of tasks that ask for CPUs, memory and GPUs. The ids of the GPUs are made up.

mod amounts;
mod gpus;
mod parents;
mod usage;

use std::process::Stdio;

use crate::command_line::{ask, err, out};
use crate::support::{BINARY, Running, TestCluster, command_of};

/// Starts one node with four slots and these flags.
fn node(flags: &[&str]) -> TestCluster {
    TestCluster::with(|settings| {
        (settings.nodes, settings.slots) = (1, 4);
        settings.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
    })
}

/// Starts `tenure worker exec job` with these flags and this script.
fn worker(cluster: &TestCluster, flags: &[&str], script: &str) -> Running {
    worker_below(&[], cluster, flags, script)
}

/// Starts such a worker through a command like `nice`.
fn worker_below(wrapper: &[&str], cluster: &TestCluster, flags: &[&str], script: &str) -> Running {
    let words = [wrapper, &[BINARY, "worker", "exec", "job"], flags, &["--", "sh", "-c", script]].concat();
    let mut worker = command_of(words[0].as_ref(), &words[1..], cluster.processes.folder());
    worker.env("TENURE_NODES", cluster.processes.https().join(",")).stdin(Stdio::null());
    Running(worker.spawn().expect("the binary is there"))
}

/// Runs a command of `tenure` that must succeed, and returns its output.
#[track_caller]
fn run(cluster: &TestCluster, args: &[&str]) -> String {
    let output = ask(cluster, args);
    assert!(output.status.success(), "{args:?}: {}", err(&output));
    out(&output)
}

/// Submits a script. Returns the id of its task, or with `--wait` its output.
#[track_caller]
fn submit(cluster: &TestCluster, flags: &[&str], script: &str) -> String {
    run(cluster, &[&["submit", "exec", "--queue"], flags, &["--", "sh", "-c", script]].concat())
}
