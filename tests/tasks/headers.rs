//! Tests of the headers and the planned date that an attempt gets.

use tenure_protocol::UnixTime;

use crate::command_line::{ask, out};
use crate::support::TestCluster;

#[test]
#[ignore = "slow"]
fn a_scheduled_command_gets_its_headers_and_its_date() {
    let cluster = TestCluster::of_any_size();
    let ledger = cluster.ledger("runs");
    let script =
        format!("{}; exit 1", ledger.append("$TENURE_TASK $TENURE_ONCE_KEY $TENURE_PLANNED_AT $TENURE_HEADERS"));
    let add = ["schedule", "add", "s", "--every", "1s", "--task-header", "Id=a=b", "--", "sh", "-c", &script];
    cluster.until("the cluster accepts headers", || ask(&cluster, &add).status.success());
    cluster.until("it runs", || !ledger.lines().is_empty());

    let line = ledger.lines().remove(0);
    let words: Vec<&str> = line.split(' ').collect();
    let [task, key, date, headers] = words[..] else { panic!("the command wrote {line}") };
    let due = UnixTime(key.rsplit('/').next().unwrap().parse().unwrap());
    assert_eq!(Some(date), tenure_api::parse::date_text(due).as_deref());
    assert_eq!(headers, r#"{"Id":"a=b"}"#);
    assert!(out(&ask(&cluster, &["task", "get", task])).contains("header: Id=a=b"));
}
