//! Tests that start a copy of a data directory, in addition to its original or in its place.

use std::fs;
use std::path::Path;

use crate::support::{TestCluster, command};

#[test]
#[ignore = "slow"]
fn a_copy_of_a_node_that_runs_ends_and_names_its_original() {
    let mut cluster = TestCluster::start();
    cluster.put("before", "1").expect("a whole cluster acknowledges");
    let folder = cluster.processes.folder().to_owned();
    for index in 0..3 {
        // The files must not change while they are copied, as in a snapshot of the disk.
        cluster.processes.pause(index);
        copy(&folder.join(cluster.processes.label(index)), &folder.join("copy"));
        cluster.processes.resume(index);
        let data = folder.join("copy").to_str().expect("a path of this test").to_owned();
        let start = ["node", "--cluster", "test", "--data", &data, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"];
        let output = command(&start, &folder.join("context")).output().expect("the binary is there");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(&cluster.processes.link(index).to_string()) && said.contains("copy"), "{said}");
        assert!(cluster.processes.is_alive(index), "the original goes on");
        cluster.put("after", &index.to_string()).expect("nothing has changed for the cluster");
    }
}

#[test]
#[ignore = "slow"]
fn a_voter_whose_disk_went_back_in_time_gets_again_what_it_acknowledged() {
    let mut cluster = TestCluster::start();
    let folder = cluster.processes.folder().to_owned();
    let (master, _) = cluster.master_after(0);
    let [voter, absent] = [(master + 1) % 3, (master + 2) % 3];
    let data = folder.join(cluster.processes.label(voter));
    cluster.processes.kill(voter);
    copy(&data, &folder.join("old"));
    cluster.processes.restart(voter).expect("it starts again");
    cluster.ready();

    // Only the master and this voter hold the keys, and then the voter loses them.
    cluster.processes.kill(absent);
    for number in 0..20 {
        cluster.put(&format!("key{number}"), "1").expect("two of three are a quorum");
    }
    cluster.processes.kill(voter);
    copy(&folder.join("old"), &data);
    cluster.processes.restart(voter).expect("it starts again");
    cluster.put("later", "1").expect("it counts again");

    let (master, _) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.processes.restart(absent).expect("it starts again");
    for key in ["key0", "key19", "later"] {
        assert_eq!(cluster.get(key).as_deref(), Some("1"), "{key} was acknowledged");
    }
}

/// Replaces the directory `to` with a copy of the files in `from`.
pub(super) fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).expect("a folder of this test");
    }
    fs::create_dir(to).expect("a folder of this test");
    for file in fs::read_dir(from).expect("it is there").map(|file| file.expect("a readable entry")) {
        if file.file_type().expect("it has a type").is_file() {
            fs::copy(file.path(), to.join(file.file_name())).expect("a file of the node");
        }
    }
}
