//! Tests of `tenure map` in a cluster that is short of room.

use std::fs::{self, File};
use std::process::Child;

use tenure_api::client::Request;
use tenure_sdk::tasks::attached::REASON;

use crate::command_line::{ask, out};
use crate::support::{TestCluster, command};

/// Returns a cluster in which tasks have room for about six outputs.
fn nearly_full(has_archive: bool) -> TestCluster {
    let cluster = TestCluster::with(|it| (it.nodes, it.slots, it.is_ephemeral) = (1, 4, !has_archive));
    out(&ask(&cluster, &["quota", "64MiB"]));
    for key in 0..64 {
        let put = Request::new("PUT".parse().unwrap(), format!("/v1/kv/{key}")).bytes(vec![0; 1_020_000]);
        cluster.wait(cluster.client.send(put)).expect("there is room");
    }
    cluster
}

/// A running `map`, each of whose lines prints [`OUTPUT`] bytes after a script.
struct Run<'a> {
    cluster: &'a TestCluster,
    child: Child,
}

impl<'a> Run<'a> {
    fn start(cluster: &'a TestCluster, lines: usize, flags: &[&str], script: &str) -> Self {
        let folder = cluster.processes.folder();
        fs::write(folder.join("lines"), (1..=lines).map(|line| format!("{line}\n")).collect::<String>()).unwrap();
        let (node, script) = (cluster.processes.http(0).to_string(), format!("{script}; printf %{OUTPUT}s $0"));
        let child = command(&[&["map", "--node", &node], flags, &["--", "sh", "-c", &script]].concat(), folder)
            .current_dir(folder)
            .stdin(File::open(folder.join("lines")).unwrap())
            .stdout(File::create(folder.join("stdout")).unwrap())
            .stderr(File::create(folder.join("stderr")).unwrap())
            .spawn()
            .unwrap();
        Self { cluster, child }
    }

    fn read(&self, stream: &str) -> String {
        fs::read_to_string(self.cluster.processes.folder().join(stream)).unwrap()
    }

    fn until_it_waits(&self) {
        self.cluster.until("it waits", || {
            self.read("stderr").contains("waiting for space in the cluster: the cluster is full")
        });
    }

    /// Waits for the exit with this code, and returns the printed words.
    fn finish(&mut self, code: i32) -> Vec<String> {
        self.cluster.until("it ends", || self.child.try_wait().unwrap().is_some());
        assert_eq!(self.child.wait().unwrap().code(), Some(code), "{}", self.read("stderr"));
        self.read("stdout").split_ascii_whitespace().map(String::from).collect()
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

fn numbers(first: usize, last: usize) -> Vec<String> {
    (first..=last).map(|number| number.to_string()).collect()
}

/// The cases of each test share a cluster, because filling one takes most of their time.
#[test]
#[ignore = "slow"]
fn a_job_whose_outputs_exceed_the_room_comes_to_its_end() {
    let cluster = nearly_full(true);
    a_line_does_not_wait_for_the_results_that_wait_for_it(&cluster);
    unprinted_outputs_move_to_the_archive(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_job_whose_outputs_exceed_the_room_comes_to_its_end_without_an_archive() {
    let cluster = nearly_full(false);
    printed_outputs_give_way(&cluster);
    unprinted_outputs_stay_and_block_neither_keys_nor_locks(&cluster);
}

fn a_line_does_not_wait_for_the_results_that_wait_for_it(cluster: &TestCluster) {
    let script = "[ $0 != 12 ] || touch last; [ $0 != 1 ] || ! mkdir first || exec sleep 600";
    let mut run = Run::start(cluster, 12, &["-j", "3"], script);
    let exists = |name| cluster.processes.folder().join(name).exists();
    cluster.until("the last line runs beside the first", || exists("first") && exists("last"));
    // The nodes do this if the session of the run expires.
    out(&ask(cluster, &["task", "cancel", "t1", "--reason", REASON]));
    assert_eq!(run.finish(0), numbers(1, 12));
}

fn unprinted_outputs_move_to_the_archive(cluster: &TestCluster) {
    let tasks = Run::start(cluster, 12, &["-j", "3", "-o", "name"], ":").finish(0);
    assert_eq!((tasks.len(), out(&ask(cluster, &["task", "wait", &tasks[0]])).trim()), (12, "1"));
}

fn printed_outputs_give_way(cluster: &TestCluster) {
    assert_eq!(Run::start(cluster, 20, &["-j", "2"], ":").finish(0), numbers(1, 20));
}

fn unprinted_outputs_stay_and_block_neither_keys_nor_locks(cluster: &TestCluster) {
    let mut run = Run::start(cluster, 12, &["-j", "3", "-o", "name"], ":");
    run.until_it_waits();
    out(&ask(cluster, &["kv", "put", "key", "value"]));
    out(&ask(cluster, &["lock", "door", "--", "true"]));
    out(&ask(cluster, &["quota", "80MiB"]));
    let tasks = run.finish(0);
    assert_eq!((tasks.len(), out(&ask(cluster, &["task", "wait", &tasks[0]])).trim()), (12, "1"));
}

/// Size of one output, in bytes.
const OUTPUT: usize = 300_000;
