//! Tests of tasks that survive outages: commands on a node, and programs of an external worker.

use std::process::Stdio;

use tenure_api::types::{NewTask, TaskState};

use crate::command_line::{ask, out};
use crate::support::{Running, TestCluster, command, lan, shell};

#[test]
#[ignore = "slow"]
fn attempts_survive_a_frozen_sole_voter() {
    let (cluster, voter) = start(2, 1);
    survive(cluster, 1 - voter, |cluster| cluster.processes.pause(voter), |cluster| cluster.processes.resume(voter));
}

#[test]
#[ignore = "slow"]
fn attempts_survive_the_restart_of_a_sole_voter() {
    let (cluster, voter) = start(2, 1);
    let restart = |cluster: &mut TestCluster| cluster.processes.restart(voter).expect("it has started before");
    survive(cluster, 1 - voter, |cluster| cluster.processes.kill(voter), restart);
}

#[test]
#[ignore = "slow"]
fn an_outside_attempt_survives_the_shutdown_of_its_node() {
    let (mut cluster, _) = start(1, 1);
    let (_worker, ledger) = (outside_worker(&cluster), cluster.ledger("runs"));
    let id = cluster.submit(survivor(format!("{}; {}", ledger.append("$$"), ledger.until_open())));
    cluster.until("it runs", || ledger.lines().len() == 1);
    cluster.stop(0);
    cluster.processes.restart(0).expect("it has started before");
    ledger.open();
    assert_eq!((cluster.ended(&id).state, ledger.lines().len()), (TaskState::Done, 1));
}

#[test]
#[ignore = "slow"]
fn an_outside_attempt_stops_at_its_time_limit_in_an_outage() {
    let (mut cluster, _) = start(1, 1);
    let (_worker, ledger) = (outside_worker(&cluster), cluster.ledger("runs"));
    let in_time = cluster.ledger("in-time");
    let [done, id] = [&in_time, &ledger].map(|ledger| {
        let script = format!("{}; {}", ledger.append("$$"), ledger.until_open());
        let id = cluster.submit(NewTask { timeout_ms: Some(6_000), ..survivor(script) });
        cluster.until("it runs", || ledger.lines().len() == 1);
        id
    });
    cluster.processes.kill(0);
    in_time.open();
    cluster.until_gone("it is stopped", &ledger.lines()[0]);
    cluster.processes.restart(0).expect("it has started before");
    assert_eq!((cluster.ended(&id).state, ledger.lines().len()), (TaskState::Failed, 1));
    assert_eq!(cluster.ended(&done).state, TaskState::Done, "only its result was late");
}

#[test]
#[ignore = "slow"]
fn attempts_survive_a_lost_quorum() {
    let kill = |cluster: &mut TestCluster| (0..2).for_each(|index| cluster.processes.kill(index));
    survive(start(3, 3).0, 2, kill, |cluster| cluster.processes.restart(0).expect("it has started before"));
}

#[test]
#[ignore = "slow"]
fn the_session_of_a_submitter_outlasts_the_outage_that_its_task_survives() {
    let cluster = TestCluster::of_any_size();
    let flags = ["submit", "unknown", "--queue", "--wait", "--survive-outage", "10m"];
    let mut submitter = command(&flags, cluster.processes.folder());
    submitter.env("TENURE_NODES", cluster.processes.https().join(",")).stdin(Stdio::null());
    let _submitter = Running(submitter.spawn().expect("the binary is there"));
    cluster
        .until("its session lasts 666 s", || out(&ask(&cluster, &["session", "ls", "-o", "json"])).contains("666000"));
}

/// Starts a cluster, and returns it with the place of its master.
fn start(nodes: usize, voters: u8) -> (TestCluster, usize) {
    let cluster = TestCluster::with(|settings| {
        lan(settings);
        (settings.nodes, settings.slots, settings.flags) =
            (nodes, 3, vec![format!("--voters={voters}"), "--drain=1s".into()]);
    });
    let (master, _) = cluster.master_after(0);
    (cluster, master)
}

fn outside_worker(cluster: &TestCluster) -> Running {
    let flags = ["worker", "exec", "script", "--slots", "3", "--ttl", "4s", "--", "sh"];
    let mut worker = command(&flags, cluster.processes.folder());
    worker.env("TENURE_NODES", cluster.processes.https().join(",")).stdin(Stdio::null());
    Running(worker.spawn().expect("the binary is there"))
}

/// Returns a task for the external worker.
fn survivor(script: String) -> NewTask {
    let task = NewTask { kind: "script".into(), payload_text: Some(script), queue: true, ..NewTask::default() };
    NewTask { survive_outage_ms: Some(600_000), retries: Some(0), ..task }
}

/// Runs three tasks on a node, and three in an external worker. One of each is given up, one ends during the outage,
/// and one after it.
fn survive(mut cluster: TestCluster, node: usize, begin: impl Fn(&mut TestCluster), end: impl Fn(&mut TestCluster)) {
    let _worker = outside_worker(&cluster);
    let [brief, early, late] = ["brief", "early", "late"].map(|name| cluster.ledger(name));
    let tasks = [(&brief, 4_000), (&early, 600_000), (&late, 600_000)].map(|(ledger, outage_ms)| {
        let script = format!("{}; {}; echo last words >&2", ledger.append("$$"), ledger.until_open());
        let needs = [("name".to_owned(), cluster.processes.label(node).to_owned())].into();
        let inside = NewTask { needs, ..shell(&script) };
        [inside, survivor(script)]
            .map(|task| cluster.submit(NewTask { survive_outage_ms: Some(outage_ms), retries: Some(0), ..task }))
    });
    cluster.until("all tasks run", || [&brief, &early, &late].iter().all(|ledger| ledger.lines().len() == 2));

    begin(&mut cluster);
    brief.lines().iter().for_each(|pid| cluster.until_gone("an attempt is given up", pid));
    early.open();
    early.lines().iter().for_each(|pid| cluster.until_gone("an attempt ends in the outage", pid));
    end(&mut cluster);

    for ((ledger, runs), ids) in [(&brief, 4), (&early, 2), (&late, 2)].into_iter().zip(tasks) {
        ledger.open();
        for id in ids {
            assert_eq!(cluster.ended(&id).state, TaskState::Done);
            assert!(out(&ask(&cluster, &["task", "logs", &id])).contains("last words"), "{id}");
        }
        assert_eq!(ledger.lines().len(), runs, "{}", ledger.path().display());
    }
}
