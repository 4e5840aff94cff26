//! Tests of the list of problems, with real processes.

use serde_json::Value;
use tenure_api::client::{Cluster, Request};
use tenure_api::types::{Activity, ClusterProblems, Part, ProblemCode};

use crate::command_line::{ask, out};
use crate::support::{TestCluster, lan, tenure};

#[test]
#[ignore = "slow"]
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
            // A busy machine may change the master, and it or its disk may be slow or full.
            let codes = found.problems.iter().map(|problem| problem.code.as_str());
            found.unchecked.is_empty()
                && codes
                    .filter(|code| !["master-changes", "disk", "slow-disk", "slow-node"].contains(code))
                    .eq(expected.iter().copied())
        });
    };
    shows(&cluster, member, &[]);
    only_the_master_counts_a_task(&cluster, &voters);
    ask(&cluster, &["submit", "resize", "1", "--queue"]);
    ask(&cluster, &["kind", "drain", "resize"]);
    (0..4).for_each(|index| shows(&cluster, index, &["no-worker", "draining"]));

    let text_of = |cluster: &TestCluster, index: usize, path: &str| {
        let reply = cluster.wait(Cluster::new([addresses[index].clone()]).send(Request::get(path)));
        String::from_utf8_lossy(&reply.expect("the node answers").body).into_owned()
    };
    let has_counts = |index| cluster.metrics(index).expect("the node answers").contains("\ntenure_problems{");
    cluster.until("only nodes with the log count problems", || has_counts(voters[0]) && !has_counts(member));

    cluster.processes.kill(voters[1]);
    shows(&cluster, member, &["margin", "no-worker", "voter-down", "draining"]);
    cluster.processes.kill(voters[2]);
    for index in [voters[0], member] {
        shows(&cluster, index, &["no-master", "no-worker", "voter-down", "voter-down", "draining"]);
        cluster.until("the history and `top` work without a quorum", || {
            let top = tenure(&["--node", &addresses[index], "top"], cluster.processes.folder());
            text_of(&cluster, index, "/v1/history").contains("\"waiting\":1") && out(&top).contains("resize")
        });
    }
    cluster.until("the node without the log has recorded an interval of 15 seconds", || {
        let history: Activity = cluster.wait(cluster.processes.get(member, "/v1/history")).unwrap_or_default();
        // The last interval is still open.
        history.samples.iter().rev().skip(1).any(|sample| sample.length_ms >= 15_000)
    });

    cluster.processes.kill(voters[0]);
    let context = tempfile::tempdir().expect("there is room");
    let top = |format| out(&tenure(&["--node", &addresses[member], "top", "-o", format], context.path()));
    assert!(top("table").contains("\nunchecked "));
    let document: Value = serde_json::from_str(&top("json")).expect("one document");
    assert!(document["unchecked"][0].is_string(), "{document}");
}

/// Runs the first task of a cluster, and compares the counts of the voters.
fn only_the_master_counts_a_task(cluster: &TestCluster, voters: &[usize]) {
    let (master, epoch) = cluster.master_after(0);
    cluster.ended(&cluster.submit_script("true"));
    let counted = ["ends_total{state=\"done\"}", "wait_seconds_count", "run_seconds_count"];
    for &index in voters {
        let value = |series: &str| cluster.metric(index, series);
        cluster.until("the voter has applied the end", || value("tenure_ended_tasks{state=\"done\"}") == Some(1));
        for series in counted.map(|end| format!("tenure_task_{end}")) {
            cluster.until(&format!("only the master counts {series}"), || {
                // A busy machine may change the master, and then either one may have counted.
                value(&series).is_some_and(|count| (count > 0) == (index == master))
                    || cluster.master_after(0).1 != epoch
            });
        }
    }
}

/// Waits until the first node has this margin, and one problem about it that begins like this.
fn has_margin(cluster: &TestCluster, margin: u64, problem: &str) {
    cluster.until(&format!("the margin is {margin}: {problem}"), || {
        matches!(&cluster.problems(&ProblemCode::Margin)[..], [one] if one.starts_with(problem))
            && cluster.metric(0, "tenure_margin") == Some(margin)
    });
}

const NO_MARGIN: &str = "critical: one more failure stops the cluster";

#[test]
#[ignore = "slow"]
fn each_dead_voter_lowers_the_margin_and_its_removal_restores_nothing() {
    let mut cluster = TestCluster::with(|settings| (settings.nodes, settings.flags) = (5, vec!["--voters=5".into()]));
    cluster.until("two voters may fail", || cluster.metric(0, "tenure_margin") == Some(2));
    cluster.processes.kill(4);
    has_margin(&cluster, 1, "warning: the cluster survives 1 more failure instead of 2: only 4 of 5 voters work");
    cluster.processes.kill(3);
    has_margin(&cluster, 0, &format!("{NO_MARGIN}: only 3 of 5 voters work"));
    let dead = ["warning: the voter n4 is down", "warning: the voter n5 is down"];
    cluster.until("both are named", || cluster.problems(&ProblemCode::VoterDown) == dead);

    for node in ["n4", "n5"] {
        cluster.until("it is removed", || ask(&cluster, &["node", "remove", node, "--force"]).status.success());
    }
    has_margin(&cluster, 1, "warning: the cluster survives 1 more failure instead of 2: it has 3 voters instead of 5");
}

#[test]
#[ignore = "slow"]
fn a_broken_link_between_the_followers_leaves_no_margin() {
    let mut cluster = TestCluster::with(|settings| {
        lan(settings);
        settings.has_partitions = true;
    });
    cluster.processes.partition(&[&[1], &[2]]).expect("the files can be written");
    // Until the first node is the master, the master misses one voter.
    cluster.until("the link is named", || {
        ask(&cluster, &["master", "transfer", "n1"]);
        let found = cluster.problems(&ProblemCode::Margin).concat();
        found.starts_with(&format!("{NO_MARGIN}: the link between")) && !found.contains("n1")
    });
    cluster.processes.heal().expect("the files can be removed");
    cluster.until("the margin is back", || cluster.metric(0, "tenure_margin") == Some(1));
}

#[test]
#[ignore = "slow"]
fn only_the_loss_of_a_master_counts_as_an_election() {
    let mut cluster = TestCluster::start();
    let won = |cluster: &TestCluster, index| cluster.metric(index, "tenure_elections_won_total").unwrap_or_default();
    let won_by_all = |cluster: &TestCluster| (0..3).map(|index| won(cluster, index)).sum::<u64>();
    let (before, (mut master, first_epoch)) = (won_by_all(&cluster), cluster.master_after(0));
    let (mut epoch, mut transfers) = (first_epoch, 0);
    cluster.until("the master has moved five times", || {
        if ask(&cluster, &["master", "transfer", cluster.processes.label((master + 1) % 3)]).status.success() {
            transfers += 1;
        }
        (master, epoch) = cluster.master_after(0);
        transfers == 5
    });
    // Each further epoch is an election that a busy machine has caused.
    let further_epochs = (epoch - first_epoch).saturating_sub(transfers);
    assert!(won_by_all(&cluster) - before <= further_epochs);
    assert!(cluster.problems(&ProblemCode::MasterChanges).is_empty() || further_epochs > 0);

    let before = [0, 1, 2].map(|index| won(&cluster, index));
    cluster.processes.kill(master);
    let (successor, _) = cluster.master_after(epoch);
    cluster.until("the successor counts its election", || won(&cluster, successor) > before[successor]);
}
