//! Tests of paused kinds of task, drained workers and tenants, with real processes.

use tenure_api::client::Request;
use tenure_api::types::{DrainedNode, NewTask, TaskEventKind, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::TestCluster;

#[track_caller]
fn succeed(cluster: &TestCluster, args: &[&str]) -> String {
    let output = ask(cluster, args);
    assert!(output.status.success(), "{args:?}: {}", err(&output));
    out(&output)
}

#[test]
#[ignore = "slow"]
fn a_paused_kind_stays_paused_when_the_master_dies() {
    let mut cluster = TestCluster::start();
    succeed(&cluster, &["kind", "pause", "tenure.echo"]);
    let task = cluster.submit(NewTask::new("tenure.echo", &1));
    let (master, epoch) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    // The new master has placed this later task, so it has seen the other one, too.
    let later = cluster.submit(NewTask::new("tenure.noop", &1));
    assert_eq!(cluster.ended(&later).state, TaskState::Done);
    assert_eq!(cluster.task(&task).state, TaskState::Pending);
    let why = succeed(&cluster, &["explain", &task]);
    assert!(why.contains("kind tenure.echo is paused"), "{why}");
    let kinds = succeed(&cluster, &["kind", "ls"]);
    let line = kinds.lines().find(|line| line.starts_with("tenure.echo")).unwrap_or_default();
    assert_eq!(line.split_whitespace().collect::<Vec<_>>()[1..4], ["paused", "1", "0"], "{kinds}");
    succeed(&cluster, &["kind", "resume", "tenure.echo"]);
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_drained_node_restarts_without_a_failed_attempt() {
    let mut cluster = TestCluster::start();
    let end = cluster.processes.folder().join("end");
    let script = format!("while ! [ -e {} ]; do sleep 0.05; done", end.display());
    let task = cluster.submit_script(&script);
    let index = cluster.worker_of(&task);
    let name = cluster.processes.label(index).to_owned();
    let drain = Request::post(format!("/v1/nodes/{name}/drain")).repeatable();
    let drained: DrainedNode =
        cluster.wait(cluster.client.send(drain)).and_then(|reply| reply.json()).expect("drained");
    assert_eq!((drained.label.as_str(), drained.running), (name.as_str(), 1));
    std::fs::write(&end, "").expect("the folder is there");
    succeed(&cluster, &["worker", "drain", &name]);
    cluster.processes.restart(index).expect("it starts again");
    cluster.ready();
    assert_eq!(cluster.ended(&task).attempts, 1);
    // All slots of the others are taken twice, and still the drained node gets nothing.
    let tasks: Vec<String> = (0..4).map(|_| cluster.submit_script("true")).collect();
    let id = cluster.answer(index).node;
    assert!(tasks.iter().all(|task| cluster.ended(task).history.iter().all(|line| line.node != Some(id.clone()))));
    let is_shown = || succeed(&cluster, &["status"]).contains("drained");
    cluster.until("the status shows it", is_shown);
    succeed(&cluster, &["worker", "undrain", &name]);
    cluster.until("the status no longer shows it", || !is_shown());
}

#[test]
#[ignore = "slow"]
fn a_tenant_with_many_tasks_does_not_hold_up_another() {
    let cluster = TestCluster::start();
    succeed(&cluster, &["kind", "pause", "tenure.echo"]);
    let submit = |tenant: &str| succeed(&cluster, &["submit", "tenure.echo", "1", "--tenant", tenant]);
    let large: Vec<String> = (0..12).map(|_| submit("large")).collect();
    let small = submit("small");
    succeed(&cluster, &["kind", "resume", "tenure.echo"]);
    let began = |task: &String| {
        let task = cluster.ended(task);
        task.history.iter().find(|line| line.event == TaskEventKind::Assigned).expect("it began").at_ms
    };
    assert!(began(&small) < began(&large[11]), "the last one came first");
    assert_eq!(cluster.task(&small).tenant.as_deref(), Some("small"));
}
