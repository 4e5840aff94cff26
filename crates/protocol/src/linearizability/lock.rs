//! The sequential model of a lock.
//!
//! The linearizability checker searches for an order of the recorded operations that a single, sequential lock would
//! allow. This model decides that: `after` returns the next state, or `None` if the operation is impossible in the
//! given state. A *fence* is a fencing token.
//!
//! An *act* is one operation of a history, with a start and an end time. The act that grants the lock starts when a
//! client asks for the lock, and ends when a client learns of the grant. The end of a session is an act of unknown
//! outcome that ends each of its claims. That act starts when the owner stops relying on the session. So if the lock
//! was granted to another claim before that, there is no valid order, whatever ended the session.
//!
//! # Invariants
//!
//! * One writer or any number of readers hold the lock.
//! * A later grant has a greater fence.
//! * A claim is granted once, and ends once.

use std::collections::{BTreeMap, BTreeSet};

use super::{Model, Timed};
use crate::types::{ClaimId, Fence};

/// The model of a lock that is free at the beginning.
#[derive(Clone, Debug, Default)]
pub struct Lock {
    /// The claims that were certainly granted. Such a claim can end only after its grant.
    granted: BTreeSet<ClaimId>,
}

/// An act on a lock. If no client learned the id of a claim, the history gives it a unique one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockAct {
    /// The lock was granted to a claim.
    Grant {
        /// The claim.
        claim: ClaimId,
        /// The fence of the grant. `None` if the outcome is unknown.
        fence: Option<Fence>,
        /// True if other readers may hold the lock at the same time.
        is_shared: bool,
    },
    /// A claim ended.
    End(ClaimId),
    /// A client that did not want to wait was refused, because the lock is held with this fence.
    Refuse(Fence),
    /// A client saw that exactly these claims hold the lock.
    Look(BTreeMap<ClaimId, Fence>),
}

/// The state of a lock, as far as the responses have revealed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockState {
    holders: BTreeMap<ClaimId, LockHolder>,
    /// The greatest known fence.
    last: Fence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LockHolder {
    fence: Option<Fence>,
    is_shared: bool,
}

impl Lock {
    /// Creates the model for these acts.
    #[must_use]
    pub fn of(acts: &[Timed<LockAct>]) -> Self {
        let granted = acts.iter().filter(|timed| timed.end.is_some()).filter_map(|timed| match timed.act {
            LockAct::Grant { claim, .. } => Some(claim),
            _ => None,
        });
        Self { granted: granted.collect() }
    }
}

impl Model for Lock {
    type State = LockState;
    type Act = LockAct;

    fn initial(&self) -> LockState {
        LockState::default()
    }

    fn after(&self, state: &LockState, act: &LockAct) -> Option<LockState> {
        match act {
            LockAct::Grant { claim, fence, is_shared } => {
                state.grant(*claim, LockHolder { fence: *fence, is_shared: *is_shared })
            }
            LockAct::End(claim) => state.end(*claim, self.granted.contains(claim)),
            LockAct::Refuse(fence) => {
                let may_have_fence = |holder: &LockHolder| holder.fence.is_none_or(|held| held == *fence);
                state.holders.values().any(may_have_fence).then(|| state.clone())
            }
            LockAct::Look(seen) => {
                let is_seen = |(claim, holder): (&ClaimId, &LockHolder)| {
                    holder.fence.is_some() && seen.get(claim).copied() == holder.fence
                };
                let are_equal = state.holders.len() == seen.len() && state.holders.iter().all(is_seen);
                are_equal.then(|| state.clone())
            }
        }
    }

    fn rank(&self, act: &LockAct) -> Option<u64> {
        match act {
            LockAct::Grant { fence, .. } => fence.map(|fence| fence.0),
            _ => None,
        }
    }
}

impl LockState {
    fn grant(&self, claim: ClaimId, holder: LockHolder) -> Option<Self> {
        let fits = self.holders.is_empty() || holder.is_shared && self.holders.values().all(|other| other.is_shared);
        let is_next = holder.fence.is_none_or(|fence| fence > self.last) && !self.holders.contains_key(&claim);
        if !fits || !is_next {
            return None;
        }
        let mut next = self.clone();
        next.holders.insert(claim, holder);
        next.last = holder.fence.unwrap_or(self.last);
        Some(next)
    }

    /// Ends a claim. Returns `None` if the claim was certainly granted but does not hold the lock. Any other claim may
    /// have ended while it waited in line.
    fn end(&self, claim: ClaimId, was_granted: bool) -> Option<Self> {
        let mut next = self.clone();
        let is_held = next.holders.remove(&claim).is_some();
        (is_held || !was_granted).then_some(next)
    }
}
