//! Tests that no GPU has two holders.

use api::types::{TaskState, Workers};

use super::{node, run, submit, worker};
use crate::support::{Ledger, TestCluster};

#[test]
fn a_cancelled_command_keeps_its_gpu_until_it_has_stopped() {
    let cluster = node(&["--gpu-ids=4,5"]);
    let holders = cluster.ledger("holders");
    let script = format!("trap '' TERM; {}", hold(&holders));
    let start = || submit(&cluster, &["--gpus=1"], &script);
    let cancelled = start();
    cluster.until("one GPU is held", || holders.lines().len() == 1);
    let others = [start(), start()];
    cluster.until("both GPUs are held", || holders.lines().len() >= 2);
    run(&cluster, &["task", "cancel", &cancelled]);
    cluster.until("the third command runs", || holders.lines().len() >= 3);
    assert_eq!(holders.lines(), ["4", "5", "4"]);
    holders.open();
    assert_eq!(others.map(|task| cluster.ended(&task).state), [TaskState::Done, TaskState::Done]);
}

#[test]
fn a_program_keeps_its_gpu_when_the_node_of_its_worker_is_killed() {
    let mut cluster = TestCluster::start();
    let holders = cluster.ledger("holders");
    let _worker = worker(&cluster, &["--gpu-ids=4,5", "--slots=3", "--ttl=40s"], &hold(&holders));
    let start = |cluster: &TestCluster| run(cluster, &["submit", "job", "--queue", "--gpus=1"]);
    let cancelled = start(&cluster);
    cluster.until("one GPU is held", || holders.lines().len() == 1);
    let moved = start(&cluster);
    cluster.until("both GPUs are held", || holders.lines().len() == 2);
    // The second GPU stays in use, which the next node could not guess.
    run(&cluster, &["task", "cancel", &cancelled]);

    let first = node_of_worker(&cluster).expect("the worker is listed");
    cluster.processes.kill(first);
    cluster.until("the worker has moved", || node_of_worker(&cluster).is_some_and(|index| index != first));
    let tasks = [moved, start(&cluster), start(&cluster)];
    cluster.until("the free GPU is held again", || holders.lines().len() >= 3);
    assert_eq!(holders.lines(), ["4", "5", "4"]);
    holders.open();
    for ended in tasks.map(|task| cluster.ended(&task)) {
        assert_eq!((ended.state, ended.attempts), (TaskState::Done, 1));
    }
    assert_eq!(holders.lines().len(), 4, "{:?}", holders.lines());
}

#[test]
fn a_killed_node_ends_other_sessions_only_of_running_commands_with_resources() {
    let mut cluster = node(&["--gpu-ids=4"]);
    let (spared, holders) = (cluster.ledger("spared"), cluster.ledger("holders"));
    submit(&cluster, &[], &format!("{}wait", launch(&spared)));
    cluster.until("the child without resources runs", || spared.lines().len() == 1);
    let end = cluster.ledger("end");
    let ended = submit(&cluster, &["--gpus=1"], &format!("{}{}", launch(&spared), end.until_open()));
    cluster.until("the daemon runs", || spared.lines().len() == 2);
    end.open();
    assert_eq!(cluster.ended(&ended).state, TaskState::Done);
    submit(&cluster, &["--gpus=1"], &format!("{}wait", launch(&holders)));
    cluster.until("the GPU is held", || holders.lines().len() == 1);

    cluster.processes.kill(0);
    cluster.until_gone("the holder is killed", &holders.lines()[0]);
    spared.open();
    cluster.until("the others end by themselves", || spared.lines().len() == 4);
}

#[test]
fn a_killed_worker_leaves_no_holder_in_another_session() {
    let cluster = node(&[]);
    let holders = cluster.ledger("holders");
    let mut killed = worker(&cluster, &["--gpu-ids=4"], &format!("{}wait", launch(&holders)));
    run(&cluster, &["submit", "job", "--queue", "--gpus=1"]);
    cluster.until("the GPU is held", || holders.lines().len() == 1);
    killed.0.kill().expect("the worker runs");
    cluster.until_gone("the holder is killed", &holders.lines()[0]);
}

/// Returns lines that start a child in its own session, without the variables and pipes of the command. The child records
/// its id, waits until the ledger is opened, and records its end.
fn launch(ledger: &Ledger) -> String {
    let [id, end] = ["$$", "end"].map(|line| ledger.append(line));
    format!("setsid env -i sh >/dev/null 2>&1 <<'END' &\n{id}; {}; {end}\nEND\n", ledger.until_open())
}

/// Returns a script that records its GPU, and locks it until the ledger is opened. A second holder records a conflict.
fn hold(holders: &Ledger) -> String {
    let lock = format!("exec 9>'{}'.$CUDA_VISIBLE_DEVICES; flock -n 9", holders.path().display());
    let [conflict, record] = ["conflict", "$CUDA_VISIBLE_DEVICES"].map(|line| holders.append(line));
    format!("{lock} || {conflict}; {record}; {}", holders.until_open())
}

fn node_of_worker(cluster: &TestCluster) -> Option<usize> {
    let listed = cluster.wait(cluster.http().get::<Workers>("/v1/workers")).ok()?.workers.pop()?;
    ["n1", "n2", "n3"].iter().position(|name| *name == listed.label)
}
