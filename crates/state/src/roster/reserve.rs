//! A reserve of node sessions for voters.
//!
//! Suppose that a cluster has its maximum number of nodes, and a voter dies. Its replacement needs a session to get a
//! vote, but workers take every session that becomes free. So voters and their replacements may exceed the limits on
//! the number of nodes and on the size of their offers.
//!
//! # Invariants
//!
//! * The first half of the reserve is for any node that may vote, while fewer voters have a session than the roster's
//!   target.
//! * The second half is for voters and promoted nodes. So an operator can help if unsuitable nodes have filled the
//!   first half.
//! * A node with a session can always restart with an offer of the same size.

use std::time::Duration;

use crate::bounds::{MAX_NODES, check_labels};
use crate::nodes::WorkerProcess;
use crate::types::NodeId;
use crate::{MAX_VOTERS, Refused, State};

impl State {
    /// Refuses a session for a node's process (`process`) if its offer or its TTL is invalid, or if there is no space.
    pub(crate) fn check_node(&self, process: &WorkerProcess, ttl: Duration) -> Result<(), Refused> {
        if !self.rules().has_modules() {
            check_labels(process.offer.old_labels().iter())?;
        }
        // First try the ordinary limits: `MAX_NODES` sessions, and `most_offered` bytes for all offers together.
        match self.nodes.check(process, ttl, self.rules().max_offered()) {
            Err(full @ Refused::Quota(_)) if self.rules().reserves_room_for_voters() => {
                // They are exceeded. Try again with the limits raised. The limit on bytes is at least the present
                // total, so that a restart with the same offer always fits.
                let halves = self.reserve_halves(process);
                let offered_bytes_max = (self.rules().max_offered() + halves * HALF_BYTES).max(self.nodes.offered());
                self.nodes.check_within(process, ttl, MAX_NODES + halves * HALF_NODES, offered_bytes_max).or(Err(full))
            }
            checked => checked,
        }
    }

    /// Returns the number of halves of the reserve that this process may use: 0, 1 or 2.
    fn reserve_halves(&self, process: &WorkerProcess) -> usize {
        // The voters that an operator has not excluded, and the nodes that an operator has promoted.
        let wished = self.roster.wished();
        if wished.contains(&process.node) {
            return 2;
        }
        let has_session_and_may_vote = |node: &NodeId| self.announced_by(*node).is_some_and(|offer| !offer.never_votes);
        let lacks_voters =
            wished.into_iter().filter(has_session_and_may_vote).count() < usize::from(self.roster.target);
        // `is_worker` is true for a node that has joined with a join token, which never gets a vote.
        let is_barred =
            process.offer.never_votes || self.is_worker(process.node) || self.roster.excluded.contains(&process.node);
        usize::from(lacks_voters && !is_barred)
    }
}

/// The greatest number of node sessions, including the reserve.
pub const MAX_NODE_SESSIONS: usize = MAX_NODES + 2 * HALF_NODES;

/// The number of sessions in each half of the reserve.
const HALF_NODES: usize = MAX_VOTERS;

/// The size of the offers in each half, in bytes. The largest offer fits.
const HALF_BYTES: usize = 512 * 1024;
