//! Checks of the choice of voters: their zones, and nodes that should not vote.

use tenure_api::types::ProblemCode;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{Query, WorkerView, majority_zone};

use super::report::{ProblemReport, warning};
use crate::cluster::node_access::{Member, name_of};

/// Checks the voters that have a session. `voter_count` is the number of all voters.
pub(super) async fn check(
    voter_count: usize,
    members: &[Member],
    client: &Client,
    report: &ProblemReport,
) -> Result<(), Error> {
    let voters: Vec<WorkerView> = client.read_as(Query::VoterNodes).await?;
    let zones: Vec<&str> = voters.iter().filter_map(|voter| voter.offer.zone()).collect();
    // A majority in one zone is a problem only if the cluster has a node in another zone.
    if let Some((zone, voters_in_zone)) = majority_zone(&zones, voter_count)
        && (voters_in_zone < zones.len() || has_other_zone(zone, client).await?)
    {
        let message = format!(
            "{voters_in_zone} of {voter_count} voters are in the zone {}; its failure stops the cluster",
            zone.escape_debug()
        );
        let hint = "run nodes that may vote in three zones: votes then move, except those of promoted nodes";
        report.add(warning(ProblemCode::ZoneMajority, zone, message, hint));
    }
    for voter in voters.iter().filter(|voter| voter.offer.never_votes) {
        let name = name_of(members, voter.node);
        let message = format!("{} runs with --never-vote, but no other node has taken its vote", name.escape_debug());
        let hint = "start a node that may vote, or continue with fewer voters: see `tenure help node demote`";
        report.add(warning(ProblemCode::UnwantedVote, &name, message, hint));
    }
    Ok(())
}

/// Returns true if a node is in another zone. Otherwise no choice of voters would survive the failure of this one.
async fn has_other_zone(zone: &str, client: &Client) -> Result<bool, Error> {
    let nodes = Vec::<WorkerView>::try_from(client.read(Query::Nodes).await?)?;
    Ok(nodes.iter().filter_map(|node| node.offer.zone()).any(|other| other != zone))
}
