//! Tests of the space that copies take.

use std::fs;

use nix::sys::signal::Signal;
use tenure_api::types::{NewTask, ProblemCode, TaskState};

use crate::command_line::{ask, out};
use crate::support::{Machine, TestCluster, shell, tenure};

#[test]
#[ignore = "slow"]
fn a_leaving_worker_with_a_token_gets_only_the_room_of_copies() {
    let folder = tempfile::tempdir().unwrap();
    let [secret, token] = ["test.secret", "worker.token"].map(|name| folder.path().join(name));
    assert!(tenure(&["secret", "new", secret.to_str().unwrap()], folder.path()).status.success());
    let cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.flags) = (1, vec![format!("--secret={}", secret.display())]);
    });
    cluster.set_disk(0, DISK, DISK);
    fs::write(&token, out(&ask(&cluster, &["join-token", "new"]))).unwrap();
    let machine = Machine { folder: folder.path().to_owned() };
    let mut worker = machine.start(&[&format!("--join-token={}", token.display())]);
    let needs = [("name".to_owned(), "w1".to_owned())].into();
    cluster.ended(&cluster.submit(NewTask { needs, queue: true, ..shell("head -c 13000000 /dev/zero") }));
    worker.signal(Signal::SIGTERM);
    assert_eq!(worker.code(), Some(0));
    let log = fs::read_to_string(machine.log()).unwrap();
    assert!(log.contains("no space for copies"), "{log}");
}

#[test]
#[ignore = "slow"]
fn copies_take_at_most_a_quarter_of_a_disk_and_a_refused_one_fails_no_task() {
    let mut cluster = TestCluster::start();
    cluster.set_disk(1, DISK, DISK);
    cluster.processes.kill(2);
    cluster.until("the others go on", || cluster.put("key", "x").is_ok());
    for _ in 0..3 {
        let needs = [("name".to_owned(), "n1".to_owned())].into();
        let task = cluster.submit(NewTask { needs, queue: true, ..shell("head -c 5000000 /dev/zero") });
        assert_eq!(cluster.ended(&task).state, TaskState::Done);
    }
    let copies = || fs::read_dir(cluster.processes.data_directory(1).join("copies")).map_or(0, Iterator::count);
    cluster
        .until("the third output has no copy", || copies() == 2 && !cluster.problems(&ProblemCode::OneCopy).is_empty());
}

/// The size of a small disk, in bytes. All of it stays free, so only the share of copies can be the cause of a refusal.
const DISK: u64 = 48 << 20;
