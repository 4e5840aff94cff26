//! Tests of commands on a node whose disk hangs.

use tenure_api::types::{Delivery, NewTask, ProblemCode, TaskEventKind, TaskState};

use crate::support::{TestCluster, shell};

#[test]
#[ignore = "slow"]
fn a_member_reports_its_hung_disk_and_takes_no_commands_until_it_recovers() {
    let mut cluster = TestCluster::start();
    let member = cluster.processes.add_node().expect("the node starts");
    cluster.ready();
    let submit_to =
        |name: &str| cluster.submit(NewTask { needs: [("name".to_owned(), name.to_owned())].into(), ..shell("true") });
    assert_eq!(cluster.ended(&submit_to("n4")).state, TaskState::Done);

    cluster.stall_log(member);
    cluster.until("the disk is reported", || {
        cluster.problems(&ProblemCode::SlowDisk).iter().any(|problem| problem.contains("the disk of n4 hangs"))
    });
    let mut task = String::new();
    cluster.until("a later command overtakes the one for the member", || {
        task = submit_to("n4");
        assert_eq!(cluster.ended(&submit_to("n1")).state, TaskState::Done);
        let is_waiting = cluster.task(&task).state == TaskState::Pending;
        if !is_waiting {
            cluster.until("the command ends or returns", || cluster.task(&task).state != TaskState::Assigned);
        }
        is_waiting
    });

    cluster.resume_log(member);
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_command_whose_files_cannot_be_created_runs_elsewhere_even_if_it_may_start_only_once() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.stall_command_files(0);
    let task = cluster.submit(NewTask { delivery: Some(Delivery::AtMostOnce), ..shell("true") });
    cluster.until("the attempt is handed back", || cluster.count(&task, TaskEventKind::Released) > 0);
    cluster.processes.add_worker(1).expect("the worker starts");
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn the_time_limit_ends_an_attempt_whose_files_cannot_be_created() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.stall_command_files(0);
    let task = cluster.submit(NewTask { timeout_ms: Some(200), retries: Some(0), ..shell("true") });
    assert_eq!(cluster.ended(&task).state, TaskState::Failed);
}
