//! Tests of the choice of voters: nodes that never vote, zones, and voters that return.

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{ProblemCode, RosterStatus};

use super::growth::{roster, until_voters};
use crate::support::{TestCluster, lan, tenure};

/// Starts three voters and the spare node `n4`.
fn cluster(flags: &[&str]) -> TestCluster {
    TestCluster::with(|settings| {
        lan(settings);
        settings.nodes = 4;
        settings.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    })
}

#[test]
#[ignore = "slow"]
fn a_voter_that_must_not_vote_gives_its_seat_to_a_node_that_may() {
    let mut cluster = cluster(&[]);
    for index in [3, 2] {
        cluster.processes.restart_with_flags(index, &["--never-vote"]).expect("it starts again");
        cluster.ready();
    }
    cluster.until("the vote of n3 is a problem", || cluster.problems(&ProblemCode::UnwantedVote).len() == 1);
    until_voters(&cluster, &["n1", "n2", "n3"]);
    let http = cluster.http().patient();
    let promoted: Result<RosterStatus, Diagnostic> = cluster.wait(http.post("/v1/nodes/n4/promote", &()));
    let refusal = promoted.expect_err("it never votes");
    assert!(refusal.code == Code::Conflict && refusal.message.contains("--never-vote"), "{refusal:?}");

    cluster.processes.restart(3).expect("it starts again");
    until_voters(&cluster, &["n1", "n2", "n4"]);
    cluster.until("the problem ends", || cluster.problems(&ProblemCode::UnwantedVote).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_node_that_never_votes_creates_no_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    let args = ["node", "--ephemeral", "--never-vote", "--listen=127.0.0.1:0", "--http=127.0.0.1:0"];
    let refused = tenure(&args, folder.path());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("cannot create a cluster"), "{refused:?}");
}

#[test]
#[ignore = "slow"]
fn a_majority_in_one_zone_is_a_problem_until_a_third_zone_has_a_node() {
    let mut cluster = cluster(&["--zone-label=rack"]);
    for (index, flag) in ["--label=rack=a", "--label=rack=a", "--label=rack=b"].into_iter().enumerate() {
        cluster.processes.restart_with_flags(index, &[flag]).expect("it starts again");
        cluster.ready();
    }
    cluster.until("zone a is a problem", || cluster.problems(&ProblemCode::ZoneMajority).len() == 1);
    cluster.processes.restart_with_flags(3, &["--label=rack=c"]).expect("it starts again");
    cluster.until("each zone has a voter", || {
        let mut zones: Vec<String> = roster(&cluster).voters.into_iter().filter_map(|seat| seat.zone).collect();
        zones.sort();
        zones == ["a", "b", "c"] && cluster.problems(&ProblemCode::ZoneMajority).is_empty()
    });
}

#[test]
#[ignore = "slow"]
fn a_replaced_voter_gets_its_seat_back_after_all_nodes_have_restarted() {
    let mut cluster = cluster(&["--replace-after=3s"]);
    cluster.processes.kill(2);
    until_voters(&cluster, &["n1", "n2", "n4"]);
    cluster.processes.kill_all();
    (0..4).for_each(|index| cluster.processes.restart(index).expect("it starts again"));
    until_voters(&cluster, &["n1", "n2", "n3"]);
}

#[test]
#[ignore = "slow"]
fn a_drained_node_without_slots_takes_a_seat() {
    let mut cluster = TestCluster::with(|settings| {
        lan(settings);
        (settings.nodes, settings.slots) = (4, 0);
        settings.flags = vec!["--replace-after=3s".into(), "--label=zone=a".into()];
    });
    let http = cluster.http().patient();
    let drained: Result<serde_json::Value, Diagnostic> = cluster.wait(http.post("/v1/nodes/n4/drain", &()));
    drained.expect("it is drained");
    assert!(cluster.problems(&ProblemCode::ZoneMajority).is_empty(), "all nodes are in one zone");
    cluster.processes.kill(2);
    until_voters(&cluster, &["n1", "n2", "n4"]);
}
