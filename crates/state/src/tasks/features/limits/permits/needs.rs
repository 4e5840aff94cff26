//! Tracks which tasks under limits cannot start anywhere, so that they get no permits.
//!
//! A *need* is the kind, the labels and the resources that a task requires. A need is **blocked** if its kind is
//! paused, or if no worker's offer meets it. For example, when the last GPU worker leaves, the needs of all GPU tasks
//! become blocked.
//!
//! # Invariants
//!
//! * `blocked` follows from the needs, the paused kinds and the offers.
//! * A change of a pause or an offer visits each need once, and no task.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::mutants::{Bug, is_on};
use crate::types::NodeId;
use crate::{Requirements, WorkerOffer};

/// The needs of all tasks under limits, and the pauses and offers that decide whether they are blocked. These needs do
/// not include the tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Needs {
    /// The number of unfinished tasks with each need. No number is zero.
    counts: OrdMap<Arc<Requirements>, u64>,
    blocked: OrdSet<Arc<Requirements>>,
    paused_kinds: OrdSet<Arc<str>>,
    /// The offers of the workers that may get tasks.
    offers: OrdMap<NodeId, Arc<WorkerOffer>>,
    /// False without `Rules::admits_for_workers`, where only pauses block.
    follows_offers: bool,
}

impl Needs {
    /// Counts a task. Returns the stored copy of its need, which all such tasks share.
    pub(super) fn add(&mut self, need: Arc<Requirements>) -> Arc<Requirements> {
        let need = self.counts.get_key_value(&need).map_or(need, |(known, _)| known.clone());
        let count = self.counts.entry(need.clone()).or_default();
        *count += 1;
        if *count == 1 && self.cannot_start(&need) {
            self.blocked.insert(need.clone());
        }
        need
    }

    /// Stops counting a task.
    pub(super) fn remove(&mut self, need: &Arc<Requirements>) {
        let Some(count) = self.counts.get_mut(need) else { return };
        *count -= 1;
        if *count == 0 {
            self.counts.remove(need);
            self.blocked.remove(need);
        }
    }

    /// Returns true if no task with this need can start.
    pub(super) fn is_blocked(&self, need: &Arc<Requirements>) -> bool {
        self.blocked.contains(need)
    }

    /// Records whether a kind is paused. Returns the needs that become blocked or unblocked.
    pub(super) fn pause(&mut self, kind: &str, is_paused: bool) -> Vec<Arc<Requirements>> {
        if is_paused {
            self.paused_kinds.insert(kind.into());
        } else {
            self.paused_kinds.remove(kind);
        }
        self.review(|need, _| need.kind == kind)
    }

    /// Records the offer of a worker, or `None` if it gets no tasks. Returns the needs that become blocked or
    /// unblocked.
    pub(super) fn offer(&mut self, node: NodeId, offer: Option<&WorkerOffer>) -> Vec<Arc<Requirements>> {
        if self.offers.get(&node).map(|known| &**known) == offer {
            return Vec::new();
        }
        let old = match offer {
            Some(offer) => self.offers.insert(node, Arc::new(offer.clone())),
            None => self.offers.remove(&node),
        };
        let meets = |offer: Option<&WorkerOffer>, need: &Requirements| offer.is_some_and(|offer| can_run(offer, need));
        // A blocked need can change only if the new offer meets it and the old one did not. An unblocked need can
        // change only if the old offer met it and the new one does not.
        self.review(|need, is_blocked| meets(offer, need) == is_blocked && meets(old.as_deref(), need) != is_blocked)
    }

    /// Starts to take the offers into account. Returns the needs that become blocked or unblocked.
    pub(super) fn follow_offers(&mut self) -> Vec<Arc<Requirements>> {
        self.follows_offers = true;
        self.review(|_, _| true)
    }

    /// Checks the needs for which `may_change` returns true, and returns those that have changed. `may_change` gets
    /// each need, and whether it is blocked.
    fn review(&mut self, may_change: impl Fn(&Requirements, bool) -> bool) -> Vec<Arc<Requirements>> {
        let concerned = self.counts.keys().filter(|need| may_change(need, self.is_blocked(need)));
        let changed = concerned.filter(|need| self.cannot_start(need) != self.is_blocked(need));
        let changed: Vec<_> = changed.cloned().collect();
        for need in &changed {
            if self.blocked.remove(need).is_none() {
                self.blocked.insert(need.clone());
            }
        }
        changed
    }

    fn cannot_start(&self, need: &Requirements) -> bool {
        self.paused_kinds.contains(need.kind.as_str())
            || (self.follows_offers && !self.offers.values().any(|offer| can_run(offer, need)))
    }
}

/// Returns true if such a task can start on a worker without waiting for the parents there to finish. Otherwise it must
/// not hold a permit, because the children of these parents may need it.
fn can_run(offer: &WorkerOffer, need: &Requirements) -> bool {
    need.is_met_by(offer) && (!offer.needs_parents_to_end(&need.resources) || is_on(Bug::KeepsPermitsBehindParents))
}

impl Needs {
    /// Returns the same pauses and offers without any task.
    #[inline]
    pub(super) fn without_tasks(&self) -> Self {
        Self { counts: OrdMap::new(), blocked: OrdSet::new(), ..self.clone() }
    }
}
