//! The floor: a cluster serves requests only at [`Version::FLOOR`] or above.
//!
//! The data of an earlier release may be below the floor, and so is the empty state of a new cluster. A node cannot
//! convert its data alone, because the logs of the voters end at different entries, and only a leader can decide which
//! of these count. So the conversion goes through the log:
//!
//! 1. The voters elect a leader as usual, and apply the committed entries under the rules of their own versions.
//! 2. The leader proposes one entry that raises the version to the floor, or to the newest version if the cluster is
//!    new. It waits for no session and no absent voter.
//! 3. Once that entry is applied, the leader starts its master. Further versions follow as in any upgrade.
//!
//! All voters convert the same state at the same index, and after a crash the next leader repeats step 2 if necessary.
//!
//! The rise cannot be undone, and an earlier release may be unable to read it. So a single upgraded voter must not
//! raise a cluster whose other voters still run that release.
//!
//! # Invariants
//!
//! * Below the floor, a leader proposes nothing but the rise, and a node starts no master and writes no snapshot (V6 in
//!   `docs/internals/rules.md`).
//! * A leader that is linked to a voter with an older build stops instead of proposing the rise (V7).

use std::fmt::Display;

use super::Replica;
use crate::effects::Effects;
use crate::types::{NodeId, Revision};
use crate::version::Version;
use tenure_state::{Command, Query};

impl Replica {
    /// Returns true if this node's state is below the floor. The cluster may be above it, if the node is behind.
    pub(super) fn is_below_floor(&self) -> bool {
        self.state.version() < Version::FLOOR
    }

    /// Returns true if this node's state may answer a stale read. An empty state has nothing to convert. The tokens are
    /// always readable, because an operator needs one to ask a node why it waits.
    pub(super) fn serves_stale(&self, query: &Query) -> bool {
        !self.is_below_floor() || self.is_new_cluster() || matches!(query, Query::Tokens { .. })
    }

    /// Proposes the rise to the floor, if this node leads and has applied its whole log.
    pub(super) fn rise_to_floor(&mut self, effects: &mut Effects) {
        if !self.is_below_floor() || self.is_broken {
            return;
        }
        let is_all_applied = self.batch.is_empty() && self.consensus.applied() == self.consensus.last().index;
        let is_due = self.consensus.is_at_work() && is_all_applied;
        if let Some(voter) = if is_due { self.older_voter() } else { self.unsupported_leader() } {
            self.stop(mixed_releases(format_args!("the voter {voter}")), effects);
        } else if is_due {
            let target = if self.is_new_cluster() { self.speaks } else { Version::FLOOR };
            effects.note(format!("the cluster version rises to {target}, before any request is served"));
            self.propose_rise(target);
        }
    }

    /// Adds the commands that raise the version to the batch, one for each version. They share an entry, so no client
    /// sees a version in between. If the batch is full, a later check proposes them again.
    pub(super) fn propose_rise(&mut self, target: Version) {
        for version in (self.state.version().next().0..=target.0).map(Version) {
            let _ = self.batch.push(Command::Raise { version }, None);
        }
    }

    /// Returns true if no session was ever opened, so that the state holds no data.
    fn is_new_cluster(&self) -> bool {
        self.state.revision() == Revision(0)
    }

    /// Returns a linked voter that runs an older build.
    fn older_voter(&self) -> Option<NodeId> {
        let conf = self.consensus.conf()?;
        conf.voters.iter().chain(&conf.outgoing).copied().find(|voter| self.older_peers.contains_key(voter))
    }

    /// Returns the leader, if its build cannot reach the floor.
    fn unsupported_leader(&self) -> Option<NodeId> {
        self.leader().filter(|leader| self.older_peers.get(leader).is_some_and(|speaks| *speaks < Version::FLOOR))
    }
}

/// Returns the message with which a node stops if `voter` runs an earlier release in a cluster below the floor.
#[must_use]
pub fn mixed_releases(voter: impl Display) -> String {
    format!(
        "the cluster is below version {}, and {voter} still runs an earlier release: stop all nodes and upgrade them \
         together",
        Version::FLOOR
    )
}
