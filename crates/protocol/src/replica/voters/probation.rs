//! Probation: the leader's record of how well nodes keep up. It keeps votes from moving back and forth.
//!
//! Suppose that a node's link fails every few seconds. If the leader made it a voter whenever it looks healthy, and
//! replaced it at each failure, the set of voters would change all the time. So the leader remembers how nodes have
//! behaved.
//!
//! A learner replaces a healthy voter only after it has kept up for a time without a break, like the server
//! stabilization time of Consul. A new leader measures that time anew.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::profile::Profile;
use crate::types::{Nanos, NodeId};

/// The recent behaviour of learners, and of nodes that the leader has *given up*, that is, counted as lost. A node
/// *keeps up* while it responds and accepts the entries that it is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Probation {
    /// The time since which each learner keeps up.
    keeps_up_since: BTreeMap<NodeId, Nanos>,
    /// The time at which a node was given up although it had a link.
    given_up_at: BTreeMap<NodeId, Nanos>,
}

impl Probation {
    /// Records the learners that keep up, and returns those that have done so for long enough.
    pub(super) fn stable(
        &mut self,
        now: Nanos,
        profile: Profile,
        mut keeping_up: BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        self.keeps_up_since.retain(|node, _| keeping_up.contains(node));
        keeping_up
            .retain(|node| now >= *self.keeps_up_since.entry(*node).or_insert(now) + profile.session * STABLE_SESSIONS);
        keeping_up
    }

    /// Records nodes that are given up although they have a link, and returns all to which that has happened lately.
    pub(super) fn unreliable(&mut self, now: Nanos, failing: impl Iterator<Item = NodeId>) -> BTreeSet<NodeId> {
        self.given_up_at.retain(|_, at| now < *at + UNRELIABLE_FOR);
        self.given_up_at.extend(failing.map(|node| (node, now)));
        self.given_up_at.keys().copied().collect()
    }

    /// Forgets a node whose link broke. A restart may have repaired it.
    pub(super) fn reset(&mut self, node: NodeId) {
        self.keeps_up_since.remove(&node);
        self.given_up_at.remove(&node);
    }
}

/// The time for which a learner must keep up, as a multiple of a session's time to live: 12 s with the profile `lan`.
const STABLE_SESSIONS: u32 = 4;

/// The time for which a failure counts. Each new attempt to make the node a voter may cost a snapshot.
const UNRELIABLE_FOR: Duration = Duration::from_mins(30);
