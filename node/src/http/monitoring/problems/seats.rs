//! Checks of the choice of voters: their zones, and nodes that should not vote.

use api::types::ProblemCode;
use protocol::state::{Query, WorkerView, majority_zone};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;

use super::report::{Report, warning};
use crate::cluster::node_access::{Member, name_of};

/// Checks those of the `count` voters that have a session.
pub(super) async fn check(count: usize, members: &[Member], client: &Client, report: &Report) -> Result<(), Error> {
    let voters = client.read_if_known::<Vec<WorkerView>>(Query::VoterNodes).await?.unwrap_or_default();
    let zones: Vec<&str> = voters.iter().filter_map(|voter| voter.offer.zone()).collect();
    if let Some((zone, there)) = majority_zone(&zones, count) {
        let message =
            format!("{there} of {count} voters are in the zone {}; its failure stops the cluster", zone.escape_debug());
        let hint = "run nodes that may vote in three zones: the votes then move by themselves";
        report.add(warning(ProblemCode::ZoneMajority, zone, message, hint));
    }
    for voter in voters.iter().filter(|voter| voter.offer.never_votes) {
        let name = name_of(members, voter.node);
        let message = format!("{} runs with --never-vote, but no other node has taken its vote", name.escape_debug());
        let hint = "start a node that may vote, or go on with fewer voters: see `tenure help node demote`";
        report.add(warning(ProblemCode::UnwantedVote, &name, message, hint));
    }
    Ok(())
}
