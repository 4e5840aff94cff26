//! Tests that the log of a node has a warning only if something has failed.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use crate::support::{Clients, TestCluster, command, sized};

#[test]
#[ignore = "slow"]
fn healthy_nodes_log_no_warnings() {
    // A machine that stalls is not healthy, and its leader rightly warns as it gives up its role.
    let has_stalled = |warnings: &Vec<String>| warnings.iter().any(|line| line.contains("transfers leadership"));
    let steady = std::iter::repeat_with(warnings_of_a_healthy_life).take(3).find(|found| !has_stalled(found));
    assert_eq!(steady.expect("the leader was slow in every run"), [""; 0]);
}

fn warnings_of_a_healthy_life() -> Vec<String> {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 4);
    let clients = Clients::start(&cluster);
    clients.go_on(&cluster, 100);
    cluster.ended(&cluster.submit_script("echo done"));
    clients.check(&cluster);
    let_clients_leave(&cluster);
    // Rest is the subject here. The links ping every one to five seconds.
    std::thread::sleep(Duration::from_secs(sized(1, 30)));

    for index in 0..4 {
        cluster.stop(index);
        cluster.processes.restart(index).unwrap();
        cluster.ready();
    }
    (0..4).for_each(|index| cluster.stop(index));
    warnings(&cluster)
}

#[test]
#[ignore = "slow"]
fn a_node_that_dies_causes_a_warning() {
    let mut cluster = TestCluster::with(crate::support::lan);
    cluster.processes.kill(2);
    cluster.until("a node warns", || warnings(&cluster).iter().any(|line| line.contains("n3 does not answer")));
}

/// Lets clients leave without a word: over a link, within a request, and while they hold a lock.
fn let_clients_leave(cluster: &TestCluster) {
    let library = cluster.library();
    drop(cluster.wait(async { library.session(Duration::from_mins(1)).await }).unwrap());
    drop(library);

    let http = cluster.processes.http(0);
    let mut stream = TcpStream::connect(http).unwrap();
    write!(stream, "PUT /v1/kv/half HTTP/1.1\r\nHost: {http}\r\nContent-Length: 9\r\n\r\nhalf").unwrap();
    drop(stream);
    // A health check may only connect.
    drop(TcpStream::connect(cluster.processes.link(0)).unwrap());

    let folder = cluster.processes.folder();
    let args = ["lock", &format!("--node={http}"), "held", "--", "sh", "-c", "touch held; exec sleep 600"];
    let mut holder = command(&args, folder).current_dir(folder).stdin(Stdio::null()).spawn().unwrap();
    cluster.until("the lock is held", || folder.join("held").exists());
    holder.kill().unwrap();
    holder.wait().unwrap();
}

/// Returns the warnings and errors of all nodes.
fn warnings(cluster: &TestCluster) -> Vec<String> {
    let read = |index| fs::read_to_string(cluster.processes.log(index)).unwrap();
    let logs: String = (0..cluster.processes.len()).map(read).collect();
    logs.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).map(str::to_owned).collect()
}
