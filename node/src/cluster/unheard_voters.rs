//! The alarm for voters that do not respond to the master.
//!
//! Suppose that a firewall blocks TCP to a voter, but not UDP. Gossip still lists the voter as alive, although it takes
//! no part in the quorum. Only the master knows that, so the master publishes it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenure_actors::links::Peer;
use tenure_membership::View;
use tenure_protocol::effects::Role;
use tenure_protocol::replica::Status;
use tenure_protocol::{Incarnation, NodeId};

/// One process of a voter. An alarm does not apply to the voter's next process, so a voter that restarts immediately
/// counts as up.
pub(crate) type VoterProcess = (NodeId, Incarnation);

/// The voters that had not responded at the last check, each with the time since which every check has found that.
#[derive(Default)]
pub(super) struct Unheard(BTreeMap<VoterProcess, Instant>);

impl Unheard {
    /// Checks the voters, and returns those to report. Only a leader reports any.
    pub(super) fn check(&mut self, status: &Status, view: &View, links: &[Peer]) -> BTreeSet<VoterProcess> {
        let process = |voter: &NodeId| {
            let listed = view.members.get(voter).map(|member| member.incarnation);
            let linked = links.iter().find(|peer| peer.node == *voter).map(|peer| peer.incarnation);
            // Gossip and the links each know an incarnation of the voter, and the newer one counts. If UDP is blocked,
            // only the link shows the current process.
            Some((*voter, listed.max(linked)?))
        };
        let is_missing = |voter: &&NodeId| status.role == Role::Leader && !status.heard.contains(voter);
        self.update(Instant::now(), status.voters.iter().filter(is_missing).filter_map(process))
    }

    /// Records the voters that have not responded at this check, and returns those that have been missing for
    /// [`GRACE`].
    fn update(&mut self, now: Instant, missing: impl IntoIterator<Item = VoterProcess>) -> BTreeSet<VoterProcess> {
        self.0 = missing.into_iter().map(|voter| (voter, self.0.get(&voter).copied().unwrap_or(now))).collect();
        self.0.iter().filter(|(_, since)| now >= **since + GRACE).map(|(voter, _)| *voter).collect()
    }
}

/// The time that a voter has for its first response after its start, or after an election.
const GRACE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_gets_time_after_an_election_an_answer_and_a_restart() {
        let (mut unheard, elected) = (Unheard::default(), Instant::now());
        let mut is_reported = |second, incarnation: Option<u64>| {
            let missing = incarnation.map(|number| (NodeId(3), Incarnation(number)));
            !unheard.update(elected + Duration::from_secs(second), missing).is_empty()
        };
        assert_eq!([0, 4, 5].map(|second| is_reported(second, Some(1))), [false, false, true]);
        assert!(!is_reported(6, None));
        assert_eq!([7, 12].map(|second| is_reported(second, Some(1))), [false, true]);
        assert_eq!([13, 18].map(|second| is_reported(second, Some(2))), [false, true]);
    }
}
