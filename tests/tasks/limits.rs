//! Tests of limits by name with real processes.

use tenure_api::types::{NewTask, Task, TaskEventKind, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, shell};

#[test]
#[ignore = "slow"]
fn no_more_tasks_run_than_a_limit_allows_although_the_master_dies() {
    let mut cluster = TestCluster::start();
    let set = ask(&cluster, &["limit", "set", "ceph", "--at-once", "2", "--per-hour", "1000"]);
    assert!(set.status.success(), "{}", err(&set));
    let file = cluster.processes.folder().join("go");
    let task = NewTask {
        limits: vec!["ceph".into()],
        ..shell(&format!("until [ -e '{}' ]; do sleep 0.1; done", file.display()))
    };
    let tasks: Vec<String> = (0..8).map(|_| cluster.submit(task.clone())).collect();
    cluster.until("two tasks run", || {
        tasks.iter().filter(|id| cluster.task(id).state == TaskState::Assigned).count() == 2
    });
    let why = out(&ask(&cluster, &["explain", &tasks[7]]));
    assert!(why.contains("limit `ceph`: 2 of 2 run"), "{why}");

    let (master, epoch) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    std::fs::write(&file, "").expect("the folder is writable");
    let ended: Vec<Task> = tasks.iter().map(|id| cluster.ended(id)).collect();
    assert!(ended.iter().all(|task| task.state == TaskState::Done));
    assert_eq!(most_at_once(&ended), 2, "tasks ran at the same time");
    let removed = ask(&cluster, &["limit", "rm", "ceph"]);
    assert!(removed.status.success(), "{}", err(&removed));
    assert_eq!(out(&ask(&cluster, &["limit", "ls", "-o", "name"])), "");
}

#[test]
#[ignore = "slow"]
fn no_more_tasks_start_than_a_rate_allows_although_the_master_dies() {
    let mut cluster = TestCluster::start();
    let set = ask(&cluster, &["limit", "set", "mailer", "--per-hour", "2"]);
    assert!(set.status.success(), "{}", err(&set));
    let submit = || cluster.submit(NewTask { limits: vec!["mailer".into()], ..NewTask::new("tenure.echo", &1) });
    let tasks = [0; 3].map(|_| submit());
    assert!(tasks[..2].iter().all(|id| cluster.ended(id).state == TaskState::Done));
    let (master, epoch) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    // The new master has placed this later task, so it has seen the other one, too.
    let later = cluster.submit(NewTask::new("tenure.noop", &1));
    assert_eq!(cluster.ended(&later).state, TaskState::Done);
    assert_eq!(cluster.task(&tasks[2]).state, TaskState::Pending);
    let why = out(&ask(&cluster, &["explain", &tasks[2]]));
    assert!(why.contains("limit `mailer`: 2 of 2 starts"), "{why}");
}

/// Returns the greatest number of attempts that were granted at the same time, by the histories of these tasks.
pub fn most_at_once<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> i32 {
    let mut changes = Vec::new();
    for task in tasks {
        changes.extend(task.history.iter().filter_map(|event| match event.event {
            TaskEventKind::Assigned => Some((event.at_ms, 1)),
            TaskEventKind::Released | TaskEventKind::Done | TaskEventKind::Failed => Some((event.at_ms, -1)),
            _ => None,
        }));
    }
    // At the same time, an end comes before the start that follows it.
    changes.sort_unstable();
    let running = changes.into_iter().scan(0, |running, (_, change)| {
        *running += change;
        Some(*running)
    });
    running.max().unwrap_or(0)
}

#[test]
fn one_task_runs_at_a_time_for_each_key() {
    let cluster = TestCluster::of_any_size();
    let submit = |script: &str| {
        let key = ["submit", "exec", &format!(r#"{{"command":["sh","-c","{script}"]}}"#), "--one-per", "customer-17"];
        out(&ask(&cluster, &key))
    };
    let tasks = [0; 4].map(|_| submit("sleep 0.1")).map(|id| cluster.ended(&id));
    assert!(tasks.iter().all(|task| task.state == TaskState::Done));
    assert_eq!(most_at_once(&tasks), 1);
}
