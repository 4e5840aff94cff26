//! Tests of voters whose disks are cloned or restored, or whose clock is wrong.

use std::fs::{self, File};
use std::process::Command;

use tenure_api::client::{Cluster, Request};
use tenure_api::types::{Member, Members, ProblemCode};

use super::copies::copy;
use crate::support::{Running, TIMEOUT, TestCluster, command, put, skipped};

#[test]
#[ignore = "slow"]
fn the_clones_of_a_drill_neither_stop_nor_join_production() {
    let mut cluster = TestCluster::start();
    snapshot(&mut cluster, &[0, 1, 2]);
    cluster.put("colour", "real").expect("a whole cluster acknowledges");

    // The pause of production stands for the firewall of the drill.
    (0..3).for_each(|index| cluster.processes.pause(index));
    let moved = |address: std::net::SocketAddr| format!("127.0.0.2:{}", address.port());
    let links: Vec<String> = cluster.processes.links().into_iter().map(moved).collect();
    let https: Vec<String> = (0..3).map(|index| moved(cluster.processes.http(index))).collect();
    let folder = cluster.processes.folder().to_owned();
    let mut clones = [0, 1, 2].map(|index| {
        let mut node = command(&["node", "--cluster=test", "--profile=wan"], &folder.join("context"));
        node.args(["--listen", &links[index], "--http", &https[index], "--join", &links.join(",")]);
        node.arg("--data").arg(folder.join(format!("image{index}")));
        node.stderr(File::create(folder.join(format!("clone{index}.log"))).expect("the folder is there"));
        Running(node.spawn().expect("the binary is there"))
    });
    let drill = Cluster::new(https).timeout(TIMEOUT).patient();
    cluster.wait(drill.send(put("colour", "drill").repeatable())).expect("the clones are a quorum");
    (0..3).for_each(|index| cluster.processes.resume(index));

    for index in 0..3 {
        cluster.stop(index);
        cluster.until("the clones are reported", || is_critical(&cluster, &ProblemCode::OtherHistory));
        cluster.processes.restart(index).expect("it starts again");
        cluster.ready();
        cluster.put_at(index, "restarted", "1").expect("it is part of production again");
    }
    assert_eq!(cluster.get("colour").as_deref(), Some("real"));
    assert_eq!(cluster.wait(drill.send(Request::get("/v1/kv/colour"))).expect("the drill works").body, "drill");
    assert!(clones.iter_mut().all(|clone| clone.0.try_wait().expect("it is our child").is_none()));

    drop(clones);
    cluster.until("the problem ends", || cluster.problems(&ProblemCode::OtherHistory).is_empty());
}

#[test]
#[ignore = "slow"]
fn two_restored_voters_get_the_writes_of_the_intact_one() {
    let mut cluster = TestCluster::start();
    let (intact, _) = cluster.master_after(0);
    let pair = [(intact + 1) % 3, (intact + 2) % 3];
    snapshot(&mut cluster, &pair);
    (0..10).for_each(|_| cluster.put("colour", "new").expect("a whole cluster acknowledges"));
    restore(&mut cluster, &pair);
    cluster.ready();
    assert_eq!(cluster.get("colour").as_deref(), Some("new"));
}

#[test]
#[ignore = "slow"]
fn a_worker_reports_voters_that_have_gone_back_in_time() {
    let mut cluster = TestCluster::start();
    let worker = cluster.processes.add_worker(1).expect("it starts");
    cluster.ready();
    snapshot(&mut cluster, &[0, 1, 2]);
    // The worker learns of the entries of the next master when that one announces itself.
    let (master, epoch) = cluster.master_after(0);
    cluster.processes.restart(master).expect("it starts again");
    cluster.master_after(epoch);
    cluster.until("the worker has heard of it", || cluster.status(worker).is_some_and(|status| status.epoch > epoch));
    restore(&mut cluster, &[0, 1, 2]);
    // The second one is reported if the voters have elected a master before the worker has reached them.
    let codes = [ProblemCode::GoneBack, ProblemCode::OtherHistory];
    cluster.until("it is reported", || codes.iter().any(|code| is_critical(&cluster, code)));
    assert!((0..4).all(|index| cluster.processes.is_alive(index)));
}

#[test]
#[ignore = "slow"]
fn a_restored_sole_voter_serves_nothing_while_a_member_has_seen_more() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let worker = cluster.processes.add_worker(1).expect("it starts");
    cluster.ready();
    // The voter awaits the nodes whose sessions its disk knows as committed, which takes a later write.
    let has_session = |member: &Member| member.label == "n2" && member.slots.is_some();
    cluster.until("it has a session", || {
        cluster
            .wait(cluster.processes.get::<Members>(0, "/v1/members"))
            .is_some_and(|it| it.members.iter().any(has_session))
    });
    (0..2).for_each(|_| cluster.put("colour", "old").expect("one of one is a quorum"));
    snapshot(&mut cluster, &[0]);
    let (_, epoch) = cluster.master_after(0);
    cluster.processes.restart(0).expect("it starts again");
    cluster.master_after(epoch);
    cluster.until("the worker has heard of it", || cluster.status(worker).is_some_and(|status| status.epoch > epoch));
    restore(&mut cluster, &[0]);
    cluster.until("it is reported", || is_critical(&cluster, &ProblemCode::GoneBack));
    assert!(!cluster.is_ready(0));
}

#[test]
#[ignore = "slow"]
fn a_voter_with_a_wrong_clock_is_named() {
    let Ok(library) = Command::new("faketime").args(["-m", "now", "printenv", "LD_PRELOAD"]).output() else {
        return skipped("it needs the program faketime");
    };
    let library = String::from_utf8_lossy(&library.stdout).trim().to_owned();
    let skew =
        r#"case "$*" in *name=n2*) export LD_PRELOAD=$0 FAKETIME=+50m FAKETIME_DONT_FAKE_MONOTONIC=1; esac; exec "$@""#;
    let cluster =
        TestCluster::with(|settings| settings.wrapper = ["sh", "-c", skew, &library].map(str::to_owned).into());
    cluster.until("it is reported", || {
        matches!(&cluster.problems(&ProblemCode::Clock)[..], [one] if one.contains("clock of n2 is") && one.contains("ahead"))
    });
}

/// Copies the data directories of these nodes at one moment, as a storage system does.
fn snapshot(cluster: &mut TestCluster, nodes: &[usize]) {
    nodes.iter().for_each(|&index| cluster.processes.pause(index));
    for &index in nodes {
        copy(&cluster.processes.data_directory(index), &cluster.processes.folder().join(format!("image{index}")));
    }
    nodes.iter().for_each(|&index| cluster.processes.resume(index));
}

/// Restarts these nodes with their snapshots.
fn restore(cluster: &mut TestCluster, nodes: &[usize]) {
    cluster.processes.kill_together(nodes);
    for &index in nodes {
        let data = cluster.processes.data_directory(index);
        fs::remove_dir_all(&data).expect("its data is there");
        fs::rename(cluster.processes.folder().join(format!("image{index}")), data).expect("the snapshot is there");
    }
    nodes.iter().for_each(|&index| cluster.processes.restart(index).expect("it starts again"));
}

fn is_critical(cluster: &TestCluster, code: &ProblemCode) -> bool {
    cluster.problems(code).iter().any(|problem| problem.starts_with("critical"))
}
