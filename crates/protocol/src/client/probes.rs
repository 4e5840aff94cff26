//! Probes of the nodes at which queries wait.
//!
//! Suppose that a client waits for the result of a task, with a query that a node answers only when the task ends.
//! Until then that node sends nothing, exactly like a node that is frozen. So the client regularly sends each such node
//! a *probe*: one cheap read, however many queries wait there. Any response, even a refusal, is a sign of life.

use std::collections::{BTreeMap, BTreeSet};

use super::message::{Consistency, RequestBody};
use crate::types::{Nanos, NodeId};
use tenure_state::Query;

/// The probes of a client. They are sent in rounds, and a node must respond before the next round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Probes {
    next_round: Option<Nanos>,
    /// The nodes that have not responded yet, by request number.
    pending: BTreeMap<u64, NodeId>,
}

impl Probes {
    /// Returns the time of the next round.
    pub(super) fn next_round(&self) -> Nanos {
        self.next_round.unwrap_or(Nanos::NEVER)
    }

    /// Schedules a round, unless one is scheduled already.
    pub(super) fn schedule(&mut self, at: Nanos) {
        self.next_round.get_or_insert(at);
    }

    /// Ends the current round, and returns the nodes that have not responded in it.
    pub(super) fn end_round(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(self).pending.into_values().collect()
    }

    /// Records a probe of this node, and returns its request.
    pub(super) fn begin(&mut self, number: u64, node: NodeId) -> RequestBody {
        self.pending.insert(number, node);
        RequestBody::Read { query: Query::Get(String::new()), consistency: Consistency::Stale }
    }

    /// Records the response to a request, which need not be a probe.
    pub(super) fn on_response(&mut self, number: u64) {
        self.pending.remove(&number);
    }
}
