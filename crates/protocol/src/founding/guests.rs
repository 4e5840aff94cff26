//! The guests of a leader: the linked nodes that have not confirmed its genesis.
//!
//! A node that starts after the cluster was created must first accept the *genesis*, the cluster's initial state. The
//! leader sends it to each such *guest* in an *offer*, and repeats the offer until the guest confirms it.
//!
//! # Invariants
//!
//! * A period has at most [`OFFERS_MAX`] offers, and at most one for each link. So thousands of new nodes do not
//!   overload the leader, and a new link causes no repeated offers to the others.
//! * The guests take turns, so guests that never respond do not block the others.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use crate::types::{Nanos, NodeId};

/// The guests, and the offers of the current period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Guests {
    waiting: BTreeSet<NodeId>,
    /// The guests that got an offer in this period, over their current link.
    offered: BTreeSet<NodeId>,
    offers_left: usize,
    period_end: Option<Nanos>,
    /// The guest that got the last offer.
    last: Option<NodeId>,
}

impl Guests {
    /// Adds a node with a new link.
    pub(super) fn add(&mut self, node: NodeId) {
        self.waiting.insert(node);
        self.offered.remove(&node);
    }

    /// Removes a node that has confirmed the genesis or has lost its link.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.waiting.remove(&node);
        self.offered.remove(&node);
    }

    /// Returns the guests that get an offer at this time.
    pub(super) fn take_due(&mut self, now: Nanos, period: Duration) -> Vec<NodeId> {
        if self.waiting.is_empty() {
            return Vec::new();
        }
        if self.period_end.is_none_or(|end| now >= end) {
            (self.period_end, self.offers_left) = (Some(now + period), OFFERS_MAX);
            self.offered.clear();
        }
        let last = self.last.unwrap_or(NodeId(0));
        let in_turn = self.waiting.range((Excluded(last), Unbounded)).chain(self.waiting.range(..=last));
        let due: Vec<NodeId> =
            in_turn.copied().filter(|node| !self.offered.contains(node)).take(self.offers_left).collect();
        self.offers_left -= due.len();
        self.offered.extend(&due);
        self.last = due.last().copied().or(self.last);
        due
    }

    /// Returns the time of the next offers, after a call of [`Self::take_due`].
    pub(super) fn next_deadline(&self) -> Nanos {
        self.period_end.filter(|_| !self.waiting.is_empty()).unwrap_or(Nanos::NEVER)
    }
}

/// The most offers in one period.
pub(super) const OFFERS_MAX: usize = 128;
