//! The record of one coordination primitive: its claims and items, and the rules by which claims are granted.
//!
//! All primitives share this record. A lock, a semaphore, a group and a barrier differ in the `Mode` of their claims.
//! Only a work queue has *items*, and a granted claim on a queue holds one of them. The *line* is the waiting claims,
//! oldest first. The method `line` is unrelated to it, and returns one row of a list.
//!
//! # Invariants
//!
//! * Claims are granted in the order in which they were made. A waiting claim blocks all later ones, even if they could
//!   be granted.
//! * `waiting`, `holders`, `used` and `free` are computed from `claims` and `items`.

use std::cmp::Reverse;
use std::ops::Bound;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::types::{Holder, Mode, RightId, RightKind, RightLine, RightView};
use crate::bounds::{CLAIM_BYTES, ITEM_BYTES, MAX_PAGE, MAX_PAGE_BYTES, RIGHT_BYTES};
use crate::mutants::{Bug, is_on};
use crate::types::{ClaimId, Fence, Revision, SessionId};
use crate::{Grant, Item, Refused};

/// One primitive with its claims and items. A record that becomes [empty](PrimitiveRecord::is_empty) is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrimitiveRecord {
    pub(super) head: Head,
    claims: OrdMap<ClaimId, Standing>,
    items: OrdMap<ItemKey, Bytes>,
    waiting: OrdSet<ClaimId>,
    holders: OrdMap<Fence, ClaimId>,
    /// Number of permits that are held.
    used: u64,
    /// Items without a holder.
    free: OrdSet<ItemKey>,
}

/// The data of a primitive that belongs to no claim or item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The revision of the last change.
    pub(super) modified: Revision,
    /// The outcome of a once.
    pub(super) settled: Option<Bytes>,
}

/// The state of one claim: its request, and its grant if it has one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Standing {
    pub(crate) session: SessionId,
    pub(super) mode: Mode,
    pub(super) value: Bytes,
    pub(super) held: Option<HeldClaim>,
}

/// The grant of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename = "Held")] // The name under which `forms.txt` lists its fields.
pub(crate) struct HeldClaim {
    pub(super) fence: Fence,
    /// The first fencing token of the grants that were made together with this one, such as a round of a barrier.
    pub(super) round: Fence,
    /// The item that the claim holds, if the primitive is a queue.
    pub(super) item: Option<ItemKey>,
}

/// The position of an item in its queue. Higher priorities come first, and older items before newer ones.
pub(crate) type ItemKey = (Reverse<i32>, Revision);

impl PrimitiveRecord {
    /// Returns a primitive without claims and items.
    pub(super) fn new(head: Head) -> Self {
        Self { head, ..Self::default() }
    }

    /// Adds a claim.
    pub(super) fn insert(&mut self, id: ClaimId, claim: Standing) {
        match claim.held {
            Some(held) => self.note_held(id, claim.mode, held),
            None => drop(self.waiting.insert(id)),
        }
        self.claims.insert(id, claim);
    }

    /// Removes a claim. If it held an item of a queue, the item becomes free at its old position.
    pub(super) fn remove(&mut self, id: ClaimId) -> Option<Standing> {
        let claim = self.claims.remove(&id)?;
        match claim.held {
            Some(held) => {
                self.holders.remove(&held.fence);
                self.used -= claim.mode.permits();
                self.free.extend(held.item.filter(|key| self.items.contains_key(key)));
            }
            None => drop(self.waiting.remove(&id)),
        }
        Some(claim)
    }

    /// Grants the primitive to a waiting claim.
    pub(super) fn grant(&mut self, id: ClaimId, held: HeldClaim) {
        self.waiting.remove(&id);
        let claim = self.claims.get_mut(&id).expect("whoever is in line has a claim");
        claim.held = Some(held);
        let mode = claim.mode;
        self.note_held(id, mode, held);
    }

    fn note_held(&mut self, id: ClaimId, mode: Mode, held: HeldClaim) {
        self.holders.insert(held.fence, id);
        self.used += mode.permits();
        if let Some(key) = held.item {
            self.free.remove(&key);
        }
    }

    /// Changes the value of a claim.
    pub(super) fn set_value(&mut self, id: ClaimId, value: Bytes) {
        self.claims.get_mut(&id).expect("the caller has seen it").value = value;
    }

    /// Adds an item without a holder.
    pub(super) fn push(&mut self, key: ItemKey, value: Bytes) {
        self.items.insert(key, value);
        self.free.insert(key);
    }

    /// Removes an item.
    pub(super) fn drop_item(&mut self, key: ItemKey) -> Option<Bytes> {
        self.free.remove(&key);
        self.items.remove(&key)
    }

    /// Returns the claims that must be granted in the present state, in this order. The first waiting claim that cannot
    /// be granted blocks all later ones.
    pub(super) fn next(&self, kind: RightKind) -> Vec<ClaimId> {
        if kind == RightKind::Barrier {
            return self.next_round();
        }
        // These four variables describe the primitive as if the claims in `next` were granted already.
        let mut used = self.used;
        let mut all_shared = self.holders.get_min().is_none_or(|(_, holder)| self.claims[holder].mode == Mode::Shared);
        let mut is_taken = !self.holders.is_empty();
        let mut items = self.free.len();
        let mut next = Vec::new();
        let line: Box<dyn Iterator<Item = &ClaimId>> =
            if is_on(Bug::BargesQueue) { Box::new(self.waiting.iter().rev()) } else { Box::new(self.waiting.iter()) };
        for &id in line {
            let is_free = match self.claims[&id].mode {
                Mode::Exclusive if kind == RightKind::Queue => items > 0,
                Mode::Exclusive => !is_taken,
                Mode::Shared => all_shared || is_on(Bug::ReadsBesideWriter),
                Mode::Permits { count, limit } => used + u64::from(count) <= u64::from(limit),
                Mode::Member => true,
                // The parties of a barrier are granted together, by `next_round`.
                Mode::Party { .. } => false,
            };
            if !is_free {
                break;
            }
            used += self.claims[&id].mode.permits();
            all_shared &= self.claims[&id].mode == Mode::Shared;
            is_taken = true;
            items = items.saturating_sub(1);
            next.push(id);
        }
        next
    }

    /// Returns the number of waiting claims that would be granted if this claim ended. A short line counts as zero,
    /// because the result is only an estimate of the cost, and simulating every ordinary release would be too slow.
    pub(super) fn granted_after(&self, kind: RightKind, id: ClaimId) -> usize {
        const SHORT_LINE: usize = 64;
        if self.waiting.len() <= SHORT_LINE {
            return 0;
        }
        let mut trial = self.clone();
        trial.remove(id);
        trial.next(kind).len()
    }

    /// Returns the parties of the next round of a barrier, if enough claims wait. Holders from earlier rounds are not
    /// counted.
    fn next_round(&self) -> Vec<ClaimId> {
        let enough = self.waiting.get_min().map(|id| self.claims[id].mode.parties());
        match enough {
            Some(parties) if self.waiting.len() >= parties => self.waiting.iter().take(parties).copied().collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the first item without a holder.
    pub(super) fn first_item(&self) -> Option<ItemKey> {
        self.free.get_min().copied()
    }

    /// Refuses a claim whose limit or number of parties differs from the existing claims.
    pub(super) fn check_mode(&self, mode: Mode) -> Result<(), Refused> {
        // All claims agree on these numbers, so the oldest one stands for them.
        let existing = self.claims.get_min().map(|(_, claim)| claim.mode);
        match (existing, mode) {
            (Some(Mode::Permits { limit: current, .. }), Mode::Permits { limit, .. }) if current != limit => {
                Err(Refused::Invalid(format!("the semaphore has {current} permits for all who use it now")))
            }
            (Some(Mode::Party { parties: current }), Mode::Party { parties }) if current != parties => {
                Err(Refused::Invalid(format!("the barrier is for {current} parties for all who use it now")))
            }
            _ => Ok(()),
        }
    }

    /// Returns a claim.
    pub(super) fn claim(&self, id: ClaimId) -> Option<&Standing> {
        self.claims.get(&id)
    }

    /// Returns the value of an item, with or without a holder.
    pub(super) fn item(&self, key: ItemKey) -> Option<&Bytes> {
        self.items.get(&key)
    }

    /// Returns a grant as users see it.
    pub(super) fn show(&self, held: HeldClaim) -> Grant {
        let item = held.item.and_then(|key| {
            let value = self.items.get(&key)?.clone();
            Some(Item { id: key.1, priority: key.0.0, value })
        });
        Grant { fence: held.fence, round: held.round, item }
    }

    /// Returns the fencing token of the newest live grant; zero if the primitive has no holder.
    pub(super) fn newest(&self) -> Fence {
        self.holders.get_max().map_or(Fence(0), |(fence, _)| *fence)
    }

    /// Returns true if the grant with this fencing token is live.
    pub(super) fn is_held(&self, fence: Fence) -> bool {
        self.holders.contains_key(&fence)
    }

    /// Returns the session of the live grant with this fencing token.
    pub(super) fn session_with(&self, fence: Fence) -> Option<SessionId> {
        Some(self.claim(*self.holders.get(&fence)?)?.session)
    }

    /// Returns true if the record contains nothing that must be stored.
    pub(super) fn is_empty(&self) -> bool {
        self.claims.is_empty() && self.items.is_empty() && self.head.settled.is_none()
    }

    /// Returns the number of claims.
    pub(super) fn len(&self) -> usize {
        self.claims.len()
    }

    /// Returns all claims.
    pub(super) fn claims(&self) -> impl Iterator<Item = (ClaimId, &Standing)> {
        self.claims.iter().map(|(&id, claim)| (id, claim))
    }

    /// Returns all items.
    pub(super) fn items(&self) -> impl Iterator<Item = (ItemKey, &Bytes)> {
        self.items.iter().map(|(&key, value)| (key, value))
    }

    /// Returns true if this item exists and has no holder.
    pub(super) fn is_free(&self, key: ItemKey) -> bool {
        self.free.contains(&key)
    }

    /// Returns the items without a holder.
    pub(super) fn free(&self) -> impl Iterator<Item = ItemKey> + use<> {
        self.free.clone().into_iter()
    }

    /// Returns the claims that wait.
    pub(super) fn waiting(&self) -> impl Iterator<Item = ClaimId> + use<> {
        self.waiting.clone().into_iter()
    }

    /// Returns the primitive as users see it, with a page of holders that have greater fencing tokens than `after`.
    pub(super) fn view(&self, after: Fence) -> RightView {
        let mut room = MAX_PAGE_BYTES;
        let holders_after = |fence| self.holders.range((Bound::Excluded(fence), Bound::Unbounded));
        let page = holders_after(after).take(MAX_PAGE).map(|(_, id)| self.holder(*id));
        let holders: Vec<Holder> = page
            .take_while(|holder| {
                let fits = holder.value.len() <= room;
                room = room.saturating_sub(holder.value.len() + CLAIM_BYTES as usize);
                fits
            })
            .collect();
        let last = holders.last().map_or(after, |holder| holder.fence);
        RightView {
            revision: self.head.modified,
            has_more: holders_after(last).next().is_some(),
            holders,
            waiting: self.waiting.len() as u64,
            items: self.free.len() as u64,
            settled: self.head.settled.clone(),
        }
    }

    /// Returns the primitive as it is shown in a list.
    pub(super) fn line(&self, right: &RightId) -> RightLine {
        let first = self.holders.get_min().map(|(fence, id)| (self.claims[id].session, *fence));
        RightLine {
            right: right.clone(),
            revision: self.head.modified,
            first,
            holders: self.holders.len() as u64,
            waiting: self.waiting.len() as u64,
            items: self.free.len() as u64,
            is_settled: self.head.settled.is_some(),
        }
    }

    fn holder(&self, id: ClaimId) -> Holder {
        let Standing { session, mode, value, held } = self.claims[&id].clone();
        let HeldClaim { fence, round, .. } = held.expect("it is in the index of those who hold");
        Holder { claim: id, session, mode, fence, round, value }
    }
}

impl Head {
    /// Returns the size that the primitive counts for, without its claims and items, in bytes.
    pub(super) fn weight(&self, name: &str) -> u64 {
        RIGHT_BYTES + (name.len() + self.settled.as_ref().map_or(0, Bytes::len)) as u64
    }
}

impl Standing {
    /// Returns the size that the claim counts for, in bytes.
    pub(super) fn weight(&self) -> u64 {
        CLAIM_BYTES + self.value.len() as u64
    }
}

impl Mode {
    /// Returns the number of permits that a claim with this mode takes.
    fn permits(self) -> u64 {
        match self {
            Self::Permits { count, .. } => u64::from(count),
            _ => 0,
        }
    }

    fn parties(self) -> usize {
        match self {
            Self::Party { parties } => parties as usize,
            _ => 0,
        }
    }
}

/// Returns the size that an item counts for, in bytes.
pub(super) fn item_weight(value: &Bytes) -> u64 {
    ITEM_BYTES + value.len() as u64
}
