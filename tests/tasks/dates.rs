//! Tests of the date in the log: deadlines, the history of a task, and tokens.

use std::time::Duration;

use jiff::Timestamp;
use tenure::Access;
use tenure_api::types::{NewTask, TaskState};

use crate::command_line::{ask, out};
use crate::support::{TestCluster, shell};

#[test]
#[ignore = "slow"]
fn a_deadline_in_the_past_holds_from_the_first_task_on() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let late = cluster.submit(NewTask { deadline_at: Some("2020-01-01T00:00:00Z".into()), ..shell("true") });
    let late = cluster.ended(&late);
    assert_eq!((late.state, late.attempts), (TaskState::Failed, 0));
}

#[test]
#[ignore = "slow"]
fn a_history_keeps_its_dates_and_a_token_expires_while_the_cluster_is_stopped() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let (begin, ttl) = (Timestamp::now(), Duration::from_secs(4));
    let task = cluster.submit_script("sleep 0.2");
    let before = cluster.ended(&task);
    cluster.wait(cluster.library().create_token("short", Access::all(), Some(ttl))).expect("the name is free");
    let end = Timestamp::now();
    cluster.processes.kill(0);
    cluster.until("the time of the token is over", || Timestamp::now() > end + ttl + Duration::from_secs(1));
    cluster.processes.restart(0).expect("the node starts");
    cluster.ready();

    let tokens = cluster.wait(cluster.library().tokens()).expect("the cluster answers");
    assert_eq!(tokens[0].left, Some(Duration::ZERO));
    let after = cluster.task(&task);
    assert_eq!((&after.submitted_at, &after.history), (&before.submitted_at, &before.history));
    let ended: Timestamp = after.ended_at.as_deref().expect("it has ended").parse().expect("it is a date");
    let margin = Duration::from_secs(1);
    assert!((begin - margin..end + margin).contains(&ended), "{begin} {ended} {end}");
    assert!(after.history[1].duration_ms.is_some_and(|ms| ms >= 150), "{:?}", after.history);
    let shown = out(&ask(&cluster, &["task", "get", &task]));
    assert!(shown.contains(&format!("{ended:.3}  {task}#1 done: its result is recorded (after ")), "{shown}");
}
