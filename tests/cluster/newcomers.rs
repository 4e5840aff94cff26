//! Tests of workers that join a cluster, are listed, and are forgotten.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;

use super::copies::copy;
use crate::command_line::{ask, err, out};
use crate::support::{Running, TestCluster, command, sockets};

#[test]
#[ignore = "slow"]
fn newcomers_without_a_master_form_no_mesh() {
    let mut cluster = TestCluster::start();
    cluster.processes.kill(1);
    cluster.processes.kill(2);
    cluster.until("there is no master", || !cluster.is_leader(0));
    let names = ["w1", "w2", "w3", "w4"];
    let workers = names.map(|name| start(&cluster, name));
    for name in names {
        cluster.until("gossip shows it the other workers", || {
            let audit = text(&cluster, &format!("{name}.audit"));
            audit.matches("node-joined").count() >= names.len()
        });
    }
    let pids: Vec<u32> = cluster.processes.pid(0).into_iter().chain(workers.iter().map(|it| it.0.id())).collect();
    cluster.until("each worker has a link to the voter, and no other", || {
        sockets::links_between(&pids)[1..].iter().all(|links| *links == BTreeSet::from([0]))
    });
    cluster.processes.restart(1).expect("it starts again");
    cluster.until("all are admitted", || listed(&cluster, "--label=pool=spot") == names.len());
}

#[test]
fn members_are_filtered_and_a_removed_one_is_forgotten() {
    let cluster = TestCluster::start();
    let [_stays, mut leaves] = ["w1", "w2"].map(|name| start(&cluster, name));
    for (flag, count) in
        [("--label=pool=spot", 2), ("--name=w2", 1), ("--label=name=w2", 1), ("--all", 5), ("--state=left", 0)]
    {
        cluster.until(flag, || listed(&cluster, flag) == count);
    }
    leaves.signal(Signal::SIGTERM);
    cluster.until("it has left", || listed(&cluster, "--state=left,unreachable") == 1);
    let removed = ask(&cluster, &["node", "remove", "w2"]);
    assert!(removed.status.success(), "{}", err(&removed));
    let until_forgotten = || {
        for index in 0..3 {
            cluster.until("each voter forgets it", || {
                let members = cluster.wait(cluster.processes.get::<serde_json::Value>(index, "/v1/members"));
                members.is_some_and(|list| list["members"].as_array().is_some_and(|rows| rows.len() == 4))
            });
        }
    };
    until_forgotten();
    cluster.until("it has ended", || leaves.0.try_wait().expect("it is our child").is_some());
    let mut again = start(&cluster, "w2");
    cluster.until("it stops itself", || again.0.try_wait().expect("it is our child").is_some());
    until_forgotten();
}

#[test]
#[ignore = "slow"]
fn a_copy_of_a_worker_asks_the_voter_at_the_top_of_its_member_file() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let workers = ["w1", "w2", "w3"].map(|name| start(&cluster, name));
    cluster.until("all are admitted", || listed(&cluster, "--label=pool=spot") == workers.len());
    let voter = cluster.processes.link(0).to_string();
    cluster.until("the voter is first of three", || {
        let file = text(&cluster, "w1/members");
        file.lines().count() == 3 && file.lines().next().is_some_and(|line| line.ends_with(&voter))
    });
    let folder = cluster.processes.folder();
    workers[0].signal(Signal::SIGSTOP);
    copy(&folder.join("w1"), &folder.join("twin"));
    workers[0].signal(Signal::SIGCONT);
    let log = std::fs::File::create(folder.join("twin.log")).expect("the folder is there");
    let mut twin = Running(worker(&cluster, "twin").stderr(log).spawn().expect("the binary is there"));
    cluster.until("the copy ends", || twin.0.try_wait().expect("it is our child").is_some());
    let said = text(&cluster, "twin.log");
    assert!(said.contains("copy"), "{said}");
}

/// Returns the command for a worker without a join list.
fn worker(cluster: &TestCluster, name: &str) -> Command {
    let folder = cluster.processes.folder();
    let always = ["node", "--cluster=test", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--profile=wan"];
    let mut node = command(&always, &folder.join("context"));
    node.args(["--never-vote", "--allow-exec", "--label=pool=spot"]).arg(format!("--label=name={name}"));
    node.arg("--data").arg(folder.join(name)).arg("--audit-log").arg(folder.join(format!("{name}.audit")));
    node.stdout(Stdio::null()).stderr(Stdio::null());
    node
}

/// Starts a worker whose join list has only the first node.
fn start(cluster: &TestCluster, name: &str) -> Running {
    let join = format!("--join={}", cluster.processes.link(0));
    Running(worker(cluster, name).arg(join).spawn().expect("the binary is there"))
}

fn listed(cluster: &TestCluster, flag: &str) -> usize {
    out(&ask(cluster, &["members", "-o", "name", flag])).lines().count()
}

fn text(cluster: &TestCluster, file: &str) -> String {
    std::fs::read_to_string(cluster.processes.folder().join(file)).unwrap_or_default()
}
