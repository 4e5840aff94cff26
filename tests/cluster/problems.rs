//! Tests of the list of problems, with real processes.

use api::client::Cluster;
use api::types::{ClusterProblems, Part};
use serde_json::Value;

use crate::command_line::{ask, out};
use crate::support::{TestCluster, tenure};

#[test]
fn a_node_without_the_log_reports_the_same_problems_or_says_that_it_cannot() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 4);
    let voters = |cluster: &TestCluster| -> Vec<usize> {
        (0..4).filter(|&index| cluster.answer(index).part == Part::Voter).collect()
    };
    cluster.until("three nodes vote", || voters(&cluster).len() == 3);
    let voters = voters(&cluster);
    let member = (0..4).find(|index| !voters.contains(index)).expect("one does not vote");
    let addresses = cluster.processes.https();
    let shows = |cluster: &TestCluster, index: usize, expected: &[&str]| {
        let node = Cluster::new([addresses[index].clone()]);
        cluster.until(&format!("node {index} reports {expected:?}"), || {
            let found: ClusterProblems = cluster.wait(node.get("/v1/problems")).expect("the node answers");
            // A busy machine may change the master, and its disk may be full.
            let codes = found.problems.iter().map(|problem| problem.code.as_str());
            found.unchecked.is_empty()
                && codes.filter(|code| !["master-changes", "disk"].contains(code)).eq(expected.iter().copied())
        });
    };
    shows(&cluster, member, &[]);
    ask(&cluster, &["submit", "resize", "1", "--queue"]);
    ask(&cluster, &["kind", "drain", "resize"]);
    (0..4).for_each(|index| shows(&cluster, index, &["no-worker", "draining"]));

    voters[1..].iter().for_each(|index| cluster.processes.kill(*index));
    for index in [voters[0], member] {
        shows(&cluster, index, &["no-master", "voter-down", "voter-down", "no-worker", "draining"]);
    }

    cluster.processes.kill(voters[0]);
    let context = tempfile::tempdir().expect("there is room");
    let top = |format| out(&tenure(&["--node", &addresses[member], "top", "-o", format], context.path()));
    assert!(top("table").contains("\nunchecked "));
    let document: Value = serde_json::from_str(&top("json")).expect("one document");
    assert!(document["unchecked"][0].is_string(), "{document}");
}
