//! Tests of logs that outlive their record or their node.

use api::types::NewTask;

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, shell};

#[test]
fn the_log_of_a_failure_outlives_its_record_and_its_end_outlives_its_node() {
    let mut cluster = TestCluster::start();
    // Keys in the history need the same cluster version as copies.
    cluster.until("the cluster copies files", || ask(&cluster, &["task", "history", "--key=a"]).status.success());
    let [recorded, expired, silent] = ["seq 60000; exit 3", "seq 60000; exit 3", "exit 3"].map(|script| {
        let needs = [("name".to_owned(), "n3".to_owned())].into();
        cluster.ended(&cluster.submit(NewTask { needs, queue: true, retries: Some(0), ..shell(script) })).id
    });
    for task in [&expired, &silent] {
        assert_eq!(out(&ask(&cluster, &["task", "dead", "drop", task, "-o", "name"])), "1");
    }
    let whole: String = (1..=60_000).map(|number| format!("{number}\n")).collect();
    let followed = ask(&cluster, &["task", "logs", "--follow", &expired]);
    assert!(followed.status.success() && followed.stdout == whole.as_bytes(), "{}", err(&followed));
    for (task, words) in [(silent.as_str(), "has printed nothing"), ("t99", "no task t99")] {
        let missing = ask(&cluster, &["task", "logs", task]);
        assert!(missing.status.code() == Some(5) && err(&missing).contains(words), "{}", err(&missing));
    }

    cluster.processes.kill(2);
    let end = &whole.as_bytes()[whole.len() - (256 << 10)..];
    for task in [&recorded, &expired] {
        cluster.until("another node has the end", || ask(&cluster, &["task", "logs", task]).stdout == end);
    }
}
