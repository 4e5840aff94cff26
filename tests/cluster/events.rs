//! Tests of the events of a cluster, with real processes.

use serde_json::Value;
use tenure_api::types::{ClusterEvent, ClusterEvents};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, tenure};

/// Returns the events that follow from the log, as this node has them. Elections in which it took no part have no name.
fn story(cluster: &TestCluster, index: usize) -> Vec<ClusterEvent> {
    let page: Option<ClusterEvents> = cluster.wait(cluster.processes.get(index, "/v1/events"));
    let events = page.map(|page| page.events).unwrap_or_default();
    events.into_iter().filter(|event| !event.id.contains("-0-")).collect()
}

#[test]
#[ignore = "slow"]
fn the_story_of_a_lost_master_is_the_same_at_the_other_nodes() {
    let mut cluster = TestCluster::start();
    let (master, epoch) = cluster.master_after(0);
    let lost = cluster.answer(master).node;
    let last = story(&cluster, master).last().expect("there are events").id.clone();
    cluster.processes.kill(master);
    let (successor, _) = cluster.master_after(epoch);
    let other = (0..3).find(|index| ![master, successor].contains(index)).expect("there are three");

    let is_lost = |event: &ClusterEvent| event.name == "node.lost" && event.node.as_ref() == Some(&lost);
    cluster.until("both know that the node is lost", || {
        [successor, other].iter().all(|index| story(&cluster, *index).iter().any(is_lost))
    });
    let (told, same) = (story(&cluster, successor), story(&cluster, other));
    let until_lost = |events: &[ClusterEvent]| -> Vec<(String, String)> {
        let end = events.iter().position(is_lost).expect("waited for it");
        events[..=end].iter().map(|event| (event.id.clone(), event.name.clone())).collect()
    };
    assert_eq!(until_lost(&told), until_lost(&same));

    // A client that has followed the lost master continues at another node.
    let args = ["-o", "jsonl", "events", "--after", &last];
    let http = &cluster.processes.https()[other];
    let folder = tempfile::tempdir().expect("a temporary folder");
    let rest = tenure(&[&["--node", http.as_str()], &args[..]].concat(), folder.path());
    assert!(rest.status.success(), "{}", err(&rest));
    let lines = out(&rest);
    let names: Vec<Value> = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("one document per line")["name"].clone())
        .collect();
    let index = |name: &str| names.iter().position(|found| found == name);
    assert!(index("master.elected").is_some() && index("master.elected") < index("node.lost"), "{lines}");
    let table = out(&ask(&cluster, &["events"]));
    assert!(table.contains("was elected master in epoch"), "{table}");
}

#[test]
#[ignore = "slow"]
fn a_session_is_an_event_only_if_its_client_has_not_closed_it() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    for args in [&["lock", "backup", "--", "true"][..], &["submit", "tenure.echo", "1", "--wait"]] {
        assert!(ask(&cluster, args).status.success());
    }
    let session = cluster.open_session("indexer");
    assert!(ask(&cluster, &["session", "end", &session]).status.success());
    let events = out(&ask(&cluster, &["events", "-o", "jsonl"]));
    let ended = Vec::from_iter(events.lines().filter(|line| line.contains("session.ended")));
    assert!(ended.len() == 1 && ended[0].contains(&session), "{events}");
}
