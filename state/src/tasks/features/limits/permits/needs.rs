//! The needs of the tasks that name limits, and which of these tasks cannot start.
//!
//! A need is **blocked** if its kind is paused, or if no worker offers its kind, labels and resources.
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

/// The needs, and the facts that block them. Needs have no tenant here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Needs {
    /// The number of tasks with each need that have not ended. No number is zero.
    counts: OrdMap<Arc<Requirements>, u64>,
    blocked: OrdSet<Arc<Requirements>>,
    paused_kinds: OrdSet<Arc<str>>,
    /// The offers of the workers that may get tasks.
    offers: OrdMap<NodeId, Arc<WorkerOffer>>,
    /// False in version 3, in which only pauses block.
    follows_offers: bool,
}

impl Needs {
    /// Counts a task. Returns the need that all such tasks share.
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

    /// Records whether a kind is paused. Returns the needs for which that makes a difference.
    pub(super) fn pause(&mut self, kind: &str, is_paused: bool) -> Vec<Arc<Requirements>> {
        if is_paused {
            self.paused_kinds.insert(kind.into());
        } else {
            self.paused_kinds.remove(kind);
        }
        self.review(|need, _| need.kind == kind)
    }

    /// Records the offer of a worker, or that it gets no tasks. Returns the needs for which that makes a difference.
    pub(super) fn offer(&mut self, node: NodeId, offer: Option<&WorkerOffer>) -> Vec<Arc<Requirements>> {
        if self.offers.get(&node).map(|known| &**known) == offer {
            return Vec::new();
        }
        let old = match offer {
            Some(offer) => self.offers.insert(node, Arc::new(offer.clone())),
            None => self.offers.remove(&node),
        };
        let meets = |offer: Option<&WorkerOffer>, need: &Requirements| offer.is_some_and(|offer| can_run(offer, need));
        // Only a blocked need can gain its first worker, and only another one can lose its last.
        self.review(|need, is_blocked| meets(offer, need) == is_blocked && meets(old.as_deref(), need) != is_blocked)
    }

    /// Lets the offers count from here on. Returns the needs for which that makes a difference.
    pub(super) fn follow_offers(&mut self) -> Vec<Arc<Requirements>> {
        self.follows_offers = true;
        self.review(|_, _| true)
    }

    /// Checks the needs that may have changed. `may_change` gets each need, and true if it is blocked.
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

/// Returns true if such a task can start at a worker before its waiting parents end. Their children may need the
/// permit.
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
