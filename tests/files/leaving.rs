//! Tests of nodes that are drained or removed while they have the only copy of an output.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::Signal;
use tenure_api::types::{NewTask, ProblemCode};

use crate::command_line::{ask, err, out};
use crate::support::{Running, TestCluster, command, lan, shell};

#[test]
#[ignore = "slow"]
fn a_drained_or_removed_node_hands_over_its_sole_output() {
    for [noun, verb] in [["worker", "drain"], ["node", "remove"]] {
        let mut cluster = TestCluster::start();
        let (task, holder) = sole_output(&cluster);
        let left = ask(&cluster, &[noun, verb, cluster.processes.label(holder)]);
        assert!(left.status.success() && !err(&left).contains("warning"), "{}", err(&left));
        cluster.processes.kill(holder);
        cluster.master_after(0);
        let read = ask(&cluster, &["task", "wait", &task]);
        assert_eq!((read.status.code(), read.stdout.len()), (Some(0), LARGE), "{}", err(&read));
    }
}

#[test]
#[ignore = "slow"]
fn a_node_with_a_short_disk_hands_over_its_sole_output_and_keeps_it() {
    let cluster = TestCluster::start();
    refuse_large_copies(&cluster, 3);
    let needs = [("name".to_owned(), "n1".to_owned())].into();
    let task = cluster.submit(NewTask { needs, queue: true, ..shell(&format!("head -c {LARGE} /dev/zero")) });
    cluster.ended(&task);
    // The free space is less than the reserve for the log.
    cluster.set_disk(0, 64 << 20, 12 << 20);
    cluster.until("another voter has the output", || (1..3).any(|index| has_copy(&cluster, index, &task)));
    cluster.sweep(0);
    assert_eq!(fs::read_dir(cluster.processes.data_directory(0).join("outputs")).expect("it has an output").count(), 1);
}

#[test]
#[ignore = "slow"]
fn a_dead_node_with_the_only_copy_is_removed_only_by_force_and_the_loss_is_a_problem() {
    let mut cluster = TestCluster::start();
    let (task, holder) = sole_output(&cluster);
    cluster.processes.kill(holder);
    cluster.master_after(0);
    let name = cluster.processes.label(holder);
    let refused = ask(&cluster, &["node", "remove", name]);
    assert!(refused.status.code() == Some(6) && err(&refused).contains("hand over 1 file"), "{}", err(&refused));
    let forced = ask(&cluster, &["node", "remove", name, "--force"]);
    assert!(forced.status.success(), "{}", err(&forced));
    let lost = [format!("warning: no running node has the output of {task}")];
    cluster.until("the loss is reported", || cluster.problems(&ProblemCode::LostOutputs) == lost);
    cluster.until("the record is removed", || ask(&cluster, &["task", "purge", "--ended", "--all"]).status.success());
    cluster.until("the problem ends with the record", || cluster.problems(&ProblemCode::LostOutputs).is_empty());
}

#[test]
#[ignore = "slow"]
fn an_output_that_vanishes_from_its_disk_is_a_problem() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.ended(&cluster.submit_script("head -c 1000000 /dev/zero"));
    // The node notices the loss of a file only after it has entered the file into its ledger.
    cluster.sweep(0);
    fs::remove_dir_all(cluster.processes.data_directory(0).join("outputs")).unwrap();
    cluster.until("the loss is reported", || !cluster.problems(&ProblemCode::LostOutputs).is_empty());
}

#[test]
#[ignore = "slow"]
fn the_replacement_of_a_drained_machine_is_not_called_drained() {
    let mut cluster = TestCluster::start();
    assert!(ask(&cluster, &["node", "drain", "n3"]).status.success());
    cluster.until("it is shown", || cluster.answer(0).drained == ["n3"]);
    cluster.stop(2);
    fs::remove_dir_all(cluster.processes.data_directory(2)).unwrap();
    cluster.processes.restart(2).unwrap();
    cluster.ready();
    cluster.until("no node is shown as drained", || (0..3).all(|index| cluster.answer(index).drained.is_empty()));
    assert!(!err(&ask(&cluster, &["node", "ls"])).contains("drained"));
}

#[test]
#[ignore = "slow"]
fn the_sole_output_of_an_ephemeral_worker_counts_after_a_crash_but_not_after_a_stop() {
    for (signal, state, problems, code) in [(Signal::SIGKILL, "unreachable", 1, 6), (Signal::SIGTERM, "left", 0, 0)] {
        let cluster = TestCluster::with(|settings| {
            lan(settings);
            settings.nodes = 1;
        });
        refuse_large_copies(&cluster, 1);
        let (join, folder) = (format!("--join={}", cluster.processes.link(0)), cluster.processes.folder());
        let mut node = command(&["node", "--ephemeral", "--cluster=test", "--profile=lan", &join], folder);
        node.args(["--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--allow-exec", "--label=name=w1"]);
        node.env_remove("TENURE_SECRET_FILE").env("TMPDIR", folder).stdout(Stdio::null()).stderr(Stdio::null());
        let worker = Running(node.spawn().unwrap());
        let needs = [("name".to_owned(), "w1".to_owned())].into();
        cluster.ended(&cluster.submit(NewTask { needs, queue: true, ..shell(&format!("head -c {LARGE} /dev/zero")) }));
        cluster.until("the output is counted", || !cluster.problems(&ProblemCode::OneCopy).is_empty());
        worker.signal(signal);
        cluster.until("the worker is gone", || out(&ask(&cluster, &["members"])).contains(state));
        assert_eq!(cluster.problems(&ProblemCode::OneCopy).len(), problems);
        let removed = ask(&cluster, &["node", "remove", "w1"]);
        assert_eq!(removed.status.code(), Some(code), "{}", err(&removed));
    }
}

#[test]
#[ignore = "slow"]
fn the_only_node_is_drained_with_a_warning() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.ended(&cluster.submit_script("head -c 1000000 /dev/zero"));
    let drained = ask(&cluster, &["worker", "drain", "n1", "-o", "jsonl"]);
    assert!(drained.status.success() && err(&drained).contains("has not handed over 1 file"), "{}", err(&drained));
    assert!(out(&drained).contains(r#""stored_outputs":1"#), "{}", out(&drained));
    assert!(cluster.problems(&ProblemCode::OneCopy).is_empty());
}

/// Runs a command whose output gets no copy, and waits until all nodes say so. Returns the task and its node.
fn sole_output(cluster: &TestCluster) -> (String, usize) {
    refuse_large_copies(cluster, 3);
    let task = cluster.submit_script(&format!("head -c {LARGE} /dev/zero"));
    let name = cluster.ended(&task).history.into_iter().rev().find_map(|event| event.label).expect("it has run");
    let problem = format!("{name} has the only copy of 1 output");
    for index in 0..3 {
        let problems = || cluster.wait(cluster.processes.get::<serde_json::Value>(index, "/v1/problems"));
        cluster.until("it is a problem", || problems().is_some_and(|all| all.to_string().contains(&problem)));
    }
    (task, (0..3).find(|index| cluster.processes.label(*index) == name).unwrap())
}

fn has_copy(cluster: &TestCluster, index: usize, task: &str) -> bool {
    let copies = fs::read_dir(cluster.processes.data_directory(index).join("copies")).into_iter().flatten().flatten();
    copies.into_iter().any(|file| file.file_name().to_string_lossy().starts_with(&format!("{task}-")))
}

/// Gives the first nodes disks on which an ordinary copy of [`LARGE`] bytes exceeds the quarter that copies may take.
fn refuse_large_copies(cluster: &TestCluster, nodes: usize) {
    (0..nodes).for_each(|index| cluster.set_disk(index, 64 << 20, 64 << 20));
}

const LARGE: usize = (16 << 20) + 1;
