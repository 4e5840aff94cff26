//! Coordination primitives that sessions can hold: locks, elections, semaphores, groups, barriers, onces and queues.
//! Released names call a primitive a `right`, as in [`RightId`]. It does not mean a permission.
//!
//! All kinds work like a lock. A session *claims* the lock, waits in line, and is *granted* the lock with a fencing
//! token. The claim ends when the session releases it, or when the session ends. The kinds differ in which claims can
//! hold the primitive together (`record`), and in the further operations of a holder. Shards are not claimed one by
//! one, but granted to the members of their set (`shards`).
//!
//! Each primitive that is in use has a *record*. It consists of a `Head` with the data of the primitive itself, a
//! `Standing` for each claim, and the items of a queue. A `Standing` names the claim's session, and its field `held`
//! is set once the claim is granted.
//!
//! `execute` calls one method for each operation, and all of them follow the same pattern. They check the request, take
//! the record out of the map (`take_record`), change it, and store it again (`put_back`). Along the way they update
//! `totals`, the size and hash of all records. Finally, `grant_next_and_report` grants the primitive to the claims that
//! `record.next()` selects from the line.
//!
//! A claim's hash depends on its content, so each change of a claim removes it from `totals` and adds it again.
//! `step.grant()` takes the next revision, whether or not a primitive is granted. `room` is the number of bytes that
//! the quota still allows, and a *weight* is a size in these bytes.
//!
//! # Invariants
//!
//! * Every claim belongs to a live session. When a session ends, all of its claims end under the revision of that end.
//!   Only after that are the primitives granted to the next claims (F5 in `docs/internals/rules.md`).
//! * Every grant has its own revision as its fencing token, so the fencing tokens of a primitive grow.
//! * A primitive without claims has no record, unless it is settled or has items.
//! * Only the session that owns a claim can release, settle or change it.

mod record;
pub(super) mod shards;
mod types;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

pub use self::types::*;

pub(super) use self::record::{Head, ItemKey, Standing};
use self::record::{HeldClaim, PrimitiveRecord, item_weight};
use self::shards::Shards;
use super::Step;
use super::bounds::{
    MAX_CLAIM_VALUE, MAX_CLAIMS, MAX_FORGOTTEN, MAX_OUTCOME, MAX_OWNED, MAX_PAGE, MAX_PARTIES, check_key, check_size,
    full, page_len,
};
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item as ImagePart;
use super::prefix_quotas::{Charged, PrefixBytes};
use crate::mutants::{Bug, is_on};
use crate::types::{ClaimId, Fence, Revision, SessionId};
use crate::wire::MAX_VALUE;
use crate::{Answer, ClusterChange, Refused};

/// All primitives that are in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    records: OrdMap<RightId, Arc<PrimitiveRecord>>,
    /// The claims of each session.
    owned: OrdMap<SessionId, OrdMap<ClaimId, RightId>>,
    totals: PrimitiveTotals,
    pub(super) shards: Shards,
}

/// Total size and hash of all records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PrimitiveTotals {
    bytes: u64,
    by_prefix: PrefixBytes,
    digest: Sum,
}

impl Rights {
    /// Executes a client's operation. The caller has checked that the session of a new claim exists. `room` is the
    /// number of bytes that may be added.
    pub(super) fn execute(
        &mut self,
        operation: &RightOperation,
        room: u64,
        step: &mut Step<'_>,
    ) -> Result<Answer, Refused> {
        check_key(&operation.right().name)?;
        match operation {
            RightOperation::Claim(claim) => self.claim(claim, room, step).map(Answer::Claimed),
            RightOperation::Release { right, session, claim } => {
                self.release(right, (*session, *claim), step).map(|()| Answer::Ok)
            }
            RightOperation::SetValue { right, session, claim, value } => {
                self.set_value(right, (*session, *claim), value, room, step).map(Answer::Written)
            }
            RightOperation::Settle { right, session, claim, outcome } => {
                self.settle(right, (*session, *claim), outcome, room, step).map(Answer::Written)
            }
            RightOperation::Push { value, priority, .. } => {
                self.push(&operation.right(), value, *priority, room, step).map(Answer::Written)
            }
            RightOperation::Forget(right) => self.forget(right, step).map(Answer::Written),
        }
    }

    /// Returns the claims in the list that have ended or never belonged to this session.
    pub(super) fn ended(&self, session: SessionId, claims: &[ClaimId]) -> Vec<ClaimId> {
        let owned = self.owned.get(&session);
        claims.iter().copied().filter(|claim| owned.is_none_or(|owned| !owned.contains_key(claim))).collect()
    }

    /// Returns the number of claims of this session. Each set of shards that it has joined counts as one.
    pub(super) fn owned_by(&self, session: SessionId) -> u32 {
        (self.owned.get(&session).map_or(0, OrdMap::len) + self.shards.joined_by(session)) as u32
    }

    /// Returns an estimate of the number of other claims and items that an operation changes.
    pub(super) fn cost(&self, operation: &RightOperation) -> usize {
        match operation {
            RightOperation::Release { right, claim, .. } => self.granted_after(right, *claim),
            RightOperation::Settle { right, .. } if right.kind == RightKind::Once => {
                self.records.get(right).map_or(0, |record| record.len())
            }
            RightOperation::Forget(right) if right.kind == RightKind::Queue => MAX_FORGOTTEN,
            _ => 0,
        }
    }

    /// Returns, for each claim of a session, an estimate of the number of claims that its end grants.
    pub(super) fn granted_after_end(&self, session: SessionId) -> impl Iterator<Item = usize> {
        self.owned.get(&session).into_iter().flatten().map(|(claim, right)| self.granted_after(right, *claim))
    }

    /// Returns an estimate of the number of waiting claims that are granted when this claim ends.
    fn granted_after(&self, right: &RightId, claim: ClaimId) -> usize {
        self.records.get(right).map_or(0, |record| record.granted_after(right.kind, claim))
    }

    /// Ends all claims of a session under the newest revision, at which the session has ended. Then grants the free
    /// primitives to the next claims.
    pub(super) fn end_session(&mut self, session: SessionId, step: &mut Step<'_>) {
        if is_on(Bug::ClaimsOutliveSessions) {
            return;
        }
        let owned = self.owned.remove(&session).unwrap_or_default();
        let mut ended: BTreeMap<RightId, Vec<(ClaimId, SessionId)>> = BTreeMap::new();
        for (claim, right) in owned {
            ended.entry(right).or_default().push((claim, session));
        }
        for (right, claims) in &ended {
            let mut record = self.take_record(right);
            for &(claim, _) in claims {
                self.end_claim(right, &mut record, claim);
            }
            self.put_back(right, record, *step.revision);
        }
        for (right, claims) in ended {
            self.grant_next_and_report(right, claims, step);
        }
        self.shards.end_session(session, step);
    }

    /// Moves the grants of a session to another one, after a restore or a recovery.
    ///
    /// The old holder may still be working, so its locks must not become free yet. They pass, with their fencing
    /// tokens, to the session `to`, which has no client and therefore expires. The waiting claims are dropped. This
    /// grants nothing to the claims behind them and reports nothing, so it must be called for all sessions.
    pub(super) fn transfer(&mut self, from: SessionId, to: SessionId, revision: &mut Revision) {
        self.shards.transfer(from, to, *revision);
        for (old, right) in self.owned.remove(&from).unwrap_or_default() {
            *revision = revision.next();
            let mut record = self.take_record(&right);
            let claim = record.remove(old).expect("an owned claim is in its record");
            self.totals.remove_claim(&right, old, &claim);
            if claim.held.is_some() {
                let (id, claim) = (ClaimId(revision.0), Standing { session: to, ..claim });
                self.totals.add_claim(&right, id, &claim);
                self.owned.entry(to).or_default().insert(id, right.clone());
                record.insert(id, claim);
            }
            self.put_back(&right, record, *revision);
        }
    }

    fn claim(&mut self, claim: &Claim, room: u64, step: &mut Step<'_>) -> Result<Claimed, Refused> {
        let Claim { right, session, mode, value, wait } = claim;
        check_mode(right.kind, *mode)?;
        check_size(value.len(), MAX_CLAIM_VALUE)?;
        if self.owned.get(session).map_or(0, OrdMap::len) >= MAX_OWNED {
            return Err(Refused::Quota(format!("a session claims at most {MAX_OWNED} rights")));
        }
        let (session, mode, value) = (*session, *mode, value.clone());
        let standing = Standing { session, mode, value, held: None };
        let record = self.records.get(right).cloned().unwrap_or_default();
        if record.head.settled.is_some() {
            return Err(Refused::Settled);
        }
        record.check_mode(mode)?;
        if record.len() >= MAX_CLAIMS {
            return Err(Refused::Quota(format!("the {right} has {MAX_CLAIMS} claims already")));
        }
        if standing.weight() + record.head.weight(&right.name) > room {
            return Err(full());
        }

        // The claim's id is the revision that `step.grant()` takes below. A refused claim must not use up a revision.
        let id = ClaimId(step.revision.next().0);
        if !wait {
            // A claim that must not wait is tried on a copy, and refused unless it would be granted immediately.
            let mut trial = PrimitiveRecord::clone(&record);
            trial.insert(id, standing.clone());
            if !trial.next(right.kind).contains(&id) {
                return Err(Refused::Held { fence: record.newest() });
            }
        }

        // Put the claim in line. If the primitive is free, the claim is then granted like any other waiting claim.
        step.grant();
        self.owned.entry(session).or_default().insert(id, right.clone());
        let mut record = self.take_record(right);
        self.totals.add_claim(right, id, &standing);
        record.insert(id, standing);
        self.put_back(right, record, *step.revision);
        let granted = self.grant_next_and_report(right.clone(), Vec::new(), step);
        let fence = granted.into_iter().find(|(claim, _)| *claim == id).map(|(_, fence)| fence);
        Ok(Claimed { claim: id, fence })
    }

    fn release(
        &mut self,
        right: &RightId,
        (session, id): (SessionId, ClaimId),
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let record = self.records.get(right).ok_or(Refused::NotFound)?;
        let owner = record.claim(id).ok_or(Refused::NotFound)?.session;
        if owner != session && !is_on(Bug::ReleasesForAnybody) {
            return Err(Refused::NotHeld { current: record.newest() });
        }
        let revision = step.grant();
        let mut record = self.take_record(right);
        self.end_claim(right, &mut record, id);
        self.put_back(right, record, revision);
        self.grant_next_and_report(right.clone(), vec![(id, owner)], step);
        Ok(())
    }

    fn set_value(
        &mut self,
        right: &RightId,
        (session, id): (SessionId, ClaimId),
        value: &Bytes,
        room: u64,
        step: &mut Step<'_>,
    ) -> Result<Revision, Refused> {
        check_size(value.len(), MAX_CLAIM_VALUE)?;
        self.find_held(right, session, id)?;
        if value.len() as u64 > room {
            return Err(full());
        }
        let revision = step.grant();
        let mut record = self.take_record(right);
        self.totals.remove_claim(right, id, record.claim(id).expect("found above"));
        record.set_value(id, value.clone());
        self.totals.add_claim(right, id, record.claim(id).expect("found above"));
        self.put_back(right, record, revision);
        self.grant_next_and_report(right.clone(), Vec::new(), step);
        Ok(revision)
    }

    /// Records the outcome of a once, or removes the item that a claim holds from its queue. Either ends the claim.
    fn settle(
        &mut self,
        right: &RightId,
        (session, id): (SessionId, ClaimId),
        outcome: &Bytes,
        room: u64,
        step: &mut Step<'_>,
    ) -> Result<Revision, Refused> {
        check_size(outcome.len(), MAX_OUTCOME)?;
        // Only the holder may settle. For a queue, this check also finds the item, and for a once it follows below.
        let item = match right.kind {
            RightKind::Once => None,
            RightKind::Queue if outcome.is_empty() => self.find_held(right, session, id)?.item,
            RightKind::Queue => return invalid("an item of a queue has no outcome"),
            _ => return invalid("only a once and the items of a queue are settled"),
        };
        if right.kind == RightKind::Once && !is_on(Bug::SettlesWithoutRight) {
            self.find_held(right, session, id)?;
        }
        if outcome.len() as u64 > room {
            return Err(full());
        }
        let revision = step.grant();
        let mut record = self.take_record(right);
        let mut ended = Vec::from_iter(self.end_claim(right, &mut record, id));
        // A queue loses the finished item. A once stores its outcome, which also ends the claims that wait for it.
        if let Some(key) = item {
            let value = record.drop_item(key).expect("a live grant holds its item");
            self.totals.remove_item(right, key, &value);
        } else {
            record.head.settled = Some(outcome.clone());
            for claim in record.waiting() {
                ended.extend(self.end_claim(right, &mut record, claim));
            }
        }
        self.put_back(right, record, revision);
        self.grant_next_and_report(right.clone(), ended, step);
        Ok(revision)
    }

    fn push(
        &mut self,
        queue: &RightId,
        value: &Bytes,
        priority: i32,
        room: u64,
        step: &mut Step<'_>,
    ) -> Result<Revision, Refused> {
        check_size(value.len(), MAX_VALUE)?;
        let head = self.records.get(queue).map_or(Head::default(), |record| record.head.clone());
        if item_weight(value) + head.weight(&queue.name) > room {
            return Err(full());
        }
        let revision = step.grant();
        let key = (std::cmp::Reverse(priority), revision);
        let mut record = self.take_record(queue);
        self.totals.add_item(queue, key, value);
        record.push(key, value.clone());
        self.put_back(queue, record, revision);
        self.grant_next_and_report(queue.clone(), Vec::new(), step);
        Ok(revision)
    }

    /// Clears the outcome of a once, or removes a limited number of the items of a queue that no claim holds.
    fn forget(&mut self, right: &RightId, step: &mut Step<'_>) -> Result<Revision, Refused> {
        let found = self.records.get(right).ok_or(Refused::NotFound)?;
        if found.head.settled.is_none() && found.first_item().is_none() {
            return Err(Refused::NotFound);
        }
        let revision = step.grant();
        let mut record = self.take_record(right);
        record.head.settled = None;
        for key in record.free().take(MAX_FORGOTTEN) {
            let value = record.drop_item(key).expect("it is in the index of items");
            self.totals.remove_item(right, key, &value);
        }
        self.put_back(right, record, revision);
        self.grant_next_and_report(right.clone(), Vec::new(), step);
        Ok(revision)
    }

    /// Grants a primitive to the next claims, if it is free, and returns them with their fencing tokens. Adds a change
    /// to `step` that lists these grants and the claims that the caller has `ended`.
    fn grant_next_and_report(
        &mut self,
        right: RightId,
        ended: Vec<(ClaimId, SessionId)>,
        step: &mut Step<'_>,
    ) -> Vec<(ClaimId, Fence)> {
        let next = self.records.get(&right).map_or(Vec::new(), |record| record.next(right.kind));
        let mut granted: Vec<(ClaimId, Fence)> = Vec::new();
        if !next.is_empty() {
            let mut record = self.take_record(&right);
            for id in next {
                let fence = if is_on(Bug::FencesRepeat) { Fence(step.revision.0) } else { step.grant().into() };
                // Claims that are granted together share a round, which is named by the first fencing token.
                let round = granted.first().map_or(fence, |(_, first)| *first);
                let item = record.first_item().filter(|_| right.kind == RightKind::Queue);
                self.totals.remove_claim(&right, id, record.claim(id).expect("it is in line"));
                record.grant(id, HeldClaim { fence, round, item });
                self.totals.add_claim(&right, id, record.claim(id).expect("it was in line"));
                granted.push((id, fence));
            }
            self.put_back(&right, record, *step.revision);
        }
        let change = RightChange { right, granted: granted.clone(), ended };
        step.changes.push(ClusterChange::Right(Box::new(change)));
        granted
    }

    /// Takes a record out of the map for a change. Returns an empty record if there is none.
    fn take_record(&mut self, right: &RightId) -> PrimitiveRecord {
        let Some(record) = self.records.remove(right) else { return PrimitiveRecord::default() };
        self.totals.remove_head(right, &record.head);
        Arc::unwrap_or_clone(record)
    }

    /// Puts a changed record back into the map, unless it is empty.
    fn put_back(&mut self, right: &RightId, mut record: PrimitiveRecord, revision: Revision) {
        if record.is_empty() {
            return;
        }
        record.head.modified = revision;
        self.totals.add_head(right, &record.head);
        self.records.insert(right.clone(), Arc::new(record));
    }

    /// Removes a claim from its record and its session, if it exists.
    fn end_claim(
        &mut self,
        right: &RightId,
        record: &mut PrimitiveRecord,
        id: ClaimId,
    ) -> Option<(ClaimId, SessionId)> {
        let claim = record.remove(id)?;
        self.totals.remove_claim(right, id, &claim);
        if let Some(owned) = self.owned.get_mut(&claim.session) {
            owned.remove(&id);
            if owned.is_empty() {
                self.owned.remove(&claim.session);
            }
        }
        Some((id, claim.session))
    }

    /// Returns a primitive as users see it, with a page of holders that have greater fencing tokens than `after`.
    pub(super) fn view(&self, right: &RightId, after: Fence) -> RightView {
        self.records.get(right).map_or_else(RightView::default, |record| record.view(after))
    }

    /// Returns the first claims that wait for a primitive, each with its session.
    pub(super) fn waiters(&self, right: &RightId) -> Vec<(ClaimId, SessionId)> {
        let Some(record) = self.records.get(right) else { return Vec::new() };
        record.waiting().take(MAX_PAGE).filter_map(|id| Some((id, record.claim(id)?.session))).collect()
    }

    /// Returns a page of the primitives that are in use, in order.
    pub(super) fn page(&self, after: Option<&RightId>, limit: u32) -> Vec<RightLine> {
        let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.records.range::<(Bound<&RightId>, Bound<&RightId>), RightId>((begin, Bound::Unbounded));
        rest.take(page_len(limit)).map(|(right, record)| record.line(right)).collect()
    }

    /// Returns the state of a claim.
    pub(super) fn claim_state(&self, right: &RightId, id: ClaimId) -> ClaimState {
        let Some(record) = self.records.get(right) else { return ClaimState::Gone };
        match (record.claim(id), &record.head.settled) {
            (Some(Standing { held: Some(held), .. }), _) => ClaimState::Held(record.show(*held)),
            (Some(_), _) => ClaimState::Waiting,
            (None, Some(outcome)) => ClaimState::Settled(outcome.clone()),
            (None, None) => ClaimState::Gone,
        }
    }

    /// Returns true if a grant is live. Transactions use this as a condition for writes that must happen only under the
    /// grant.
    pub(super) fn is_held(&self, right: &RightId, fence: Fence) -> bool {
        let is_held = |record: &Arc<PrimitiveRecord>| record.is_held(fence) || is_on(Bug::HeldByAnybody);
        self.records.get(right).is_some_and(is_held) || self.shards.is_held(right, fence)
    }

    /// Returns true if a grant was [transferred](Self::transfer) from a lost cluster, which shows in a session id that
    /// is greater than the fencing token: both are revisions, and a session normally precedes its grants. Such a grant
    /// makes others wait, but the lost cluster may have replaced its holder long ago.
    pub(super) fn is_inherited(&self, right: &RightId, fence: Fence) -> bool {
        let session = self.records.get(right).and_then(|record| record.session_with(fence));
        session.or_else(|| self.shards.session_with(right, fence)).is_some_and(|session| session.0 > fence.0)
    }

    /// Returns the number of primitives that are in use.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the size of all primitives, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.totals.bytes + self.shards.sets().bytes()
    }

    /// Returns the hash of all primitives.
    pub(super) fn digest(&self) -> u64 {
        self.totals.digest.value().wrapping_add(self.shards.digest())
    }

    /// Returns the grant of this claim, if the claim belongs to this session and holds the primitive.
    fn find_held(&self, right: &RightId, session: SessionId, id: ClaimId) -> Result<HeldClaim, Refused> {
        let record = self.records.get(right);
        let claim = record.and_then(|record| record.claim(id)).filter(|claim| claim.session == session);
        let held = claim.and_then(|claim| claim.held);
        held.ok_or_else(|| Refused::NotHeld { current: record.map_or(Fence(0), |record| record.newest()) })
    }

    // ---- images ----

    /// Returns all primitives as records of a snapshot image: each primitive, then its items, then its claims.
    pub(super) fn into_items(self) -> impl Iterator<Item = ImagePart> {
        let rights = self.records.into_iter().flat_map(|(right, record)| {
            let items = record.items().map(|(key, value)| ImagePart::Queued(key, value.clone()));
            let claims = record.claims().map(|(id, claim)| ImagePart::Claim(id, claim.clone()));
            let parts: Vec<ImagePart> = items.chain(claims).collect();
            std::iter::once(ImagePart::Right(right, record.head.clone())).chain(parts)
        });
        rights.chain(self.shards.into_items())
    }

    /// Adds a primitive from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(super) fn restore(&mut self, right: RightId, head: Head) -> bool {
        let settled_outcome = head.settled.as_ref();
        let is_valid = check_key(&right.name).is_ok()
            && !self.records.contains_key(&right)
            && settled_outcome.is_none_or(|outcome| right.kind == RightKind::Once && outcome.len() <= MAX_OUTCOME);
        self.totals.add_head(&right, &head);
        self.records.insert(right, Arc::new(PrimitiveRecord::new(head)));
        is_valid
    }

    /// Adds an item of a queue from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(super) fn restore_item(&mut self, queue: &RightId, key: ItemKey, value: Bytes) -> bool {
        let Some(record) = self.records.get_mut(queue).map(Arc::make_mut) else { return false };
        if record.item(key).is_some() || queue.kind != RightKind::Queue || value.len() > MAX_VALUE {
            return false;
        }
        self.totals.add_item(queue, key, &value);
        record.push(key, value);
        true
    }

    /// Adds a claim from a snapshot image. Returns false if it is invalid, a duplicate, or contradicts another grant.
    pub(super) fn restore_claim(&mut self, right: &RightId, id: ClaimId, claim: Standing) -> bool {
        let Some(record) = self.records.get_mut(right).map(Arc::make_mut) else { return false };
        // No two grants may share a fencing token or an item. A grant has an item exactly if the primitive is a queue.
        let is_free = match claim.held {
            Some(HeldClaim { fence, item, .. }) => {
                let is_item_free = item.is_none_or(|key| record.is_free(key));
                !record.is_held(fence) && is_item_free && (item.is_some() == (right.kind == RightKind::Queue))
            }
            None => true,
        };
        let is_duplicate_or_excess = record.claim(id).is_some() || record.len() >= MAX_CLAIMS;
        let is_malformed = check_mode(right.kind, claim.mode).is_err() || claim.value.len() > MAX_CLAIM_VALUE;
        if !is_free || is_duplicate_or_excess || is_malformed {
            return false;
        }
        self.totals.add_claim(right, id, &claim);
        let owned = self.owned.entry(claim.session).or_default();
        owned.insert(id, right.clone());
        let is_within_limit = owned.len() <= MAX_OWNED;
        record.insert(id, claim);
        is_within_limit
    }
}

// A prefix of names can have its own quota, so the size of the primitives is also counted for each such prefix.
impl Charged for Rights {
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.totals.by_prefix = prefixes.zeroed();
        for (right, record) in &self.records {
            self.totals.by_prefix.change(&right.name, |sum| {
                let claims = record.claims().map(|(_, claim)| claim.weight());
                let items = record.items().map(|(_, value)| item_weight(value));
                *sum += record.head.weight(&right.name) + claims.chain(items).sum::<u64>();
            });
        }
        self.shards.sets.count_prefixes(prefixes);
    }

    fn taken_by(&self, index: usize) -> u64 {
        self.totals.by_prefix.at(index) + self.shards.sets.taken_by(index)
    }
}

impl PrimitiveTotals {
    fn add_head(&mut self, right: &RightId, head: &Head) {
        self.digest.add(fingerprint(Tag::Right, &(right, head)));
        self.grow(right, head.weight(&right.name));
    }

    fn remove_head(&mut self, right: &RightId, head: &Head) {
        self.digest.remove(fingerprint(Tag::Right, &(right, head)));
        self.shrink(right, head.weight(&right.name));
    }

    fn add_claim(&mut self, right: &RightId, id: ClaimId, claim: &Standing) {
        self.digest.add(fingerprint(Tag::Claim, &(right, id, claim)));
        self.grow(right, claim.weight());
    }

    fn remove_claim(&mut self, right: &RightId, id: ClaimId, claim: &Standing) {
        self.digest.remove(fingerprint(Tag::Claim, &(right, id, claim)));
        self.shrink(right, claim.weight());
    }

    fn add_item(&mut self, queue: &RightId, key: ItemKey, value: &Bytes) {
        self.digest.add(fingerprint(Tag::Item, &(queue, key, value)));
        self.grow(queue, item_weight(value));
    }

    fn remove_item(&mut self, queue: &RightId, key: ItemKey, value: &Bytes) {
        self.digest.remove(fingerprint(Tag::Item, &(queue, key, value)));
        self.shrink(queue, item_weight(value));
    }

    fn grow(&mut self, right: &RightId, bytes: u64) {
        self.bytes += bytes;
        self.by_prefix.change(&right.name, |sum| *sum += bytes);
    }

    fn shrink(&mut self, right: &RightId, bytes: u64) {
        self.bytes -= bytes;
        self.by_prefix.change(&right.name, |sum| *sum -= bytes);
    }
}

/// Refuses a mode that does not fit the kind of the primitive.
fn check_mode(kind: RightKind, mode: Mode) -> Result<(), Refused> {
    let range = 1..=MAX_PARTIES;
    match (kind, mode) {
        (RightKind::Lock | RightKind::Election | RightKind::Once | RightKind::Queue, Mode::Exclusive)
        | (RightKind::Lock, Mode::Shared)
        | (RightKind::Group, Mode::Member) => Ok(()),
        (RightKind::Semaphore, Mode::Permits { count, limit }) if count >= 1 && count <= limit => Ok(()),
        (RightKind::Semaphore, Mode::Permits { .. }) => invalid("a claim takes at least one permit, and at most all"),
        (RightKind::Barrier, Mode::Party { parties }) if range.contains(&parties) => Ok(()),
        (RightKind::Barrier, Mode::Party { .. }) => invalid("a barrier is for 1 to 4096 parties"),
        _ => invalid("a right of this kind is not held like this"),
    }
}

fn invalid<T>(why: &str) -> Result<T, Refused> {
    Err(Refused::Invalid(why.into()))
}

impl Rights {
    /// Computes size, hash and indexes again from the records, and compares them.
    #[inline]
    pub(super) fn assert_coherent(&self) {
        let mut fresh = Self::default();
        fresh.shards.rules = self.shards.rules;
        fresh.count_prefixes(&self.totals.by_prefix);
        // Items and claims follow their primitive in the image, so the scan pairs each part with the last primitive.
        for part in self.clone().into_items().scan(None, |right, part| {
            if let ImagePart::Right(id, _) = &part {
                *right = Some(id.clone());
            }
            Some((right.clone(), part))
        }) {
            let is_valid = match part {
                (_, ImagePart::Right(right, head)) => fresh.restore(right, head),
                (Some(right), ImagePart::Queued(key, value)) => fresh.restore_item(&right, key, value),
                (_, ImagePart::Shards(id, set)) => fresh.shards.restore(&id, set),
                (_, ImagePart::Revocations(id, times)) => fresh.shards.restore_revocations(&id, times),
                (_, ImagePart::Handovers(id, grants)) => fresh.shards.restore_handovers(&id, grants),
                (_, ImagePart::Mismatch(id, report)) => fresh.shards.restore_mismatch(&id, report),
                (_, ImagePart::LaterTokens(id, grant, tokens)) => fresh.shards.restore_later_tokens(id, grant, tokens),
                (_, ImagePart::Cordon(id, session, cordon)) => fresh.shards.restore_cordon(id, session, cordon),
                (Some(right), ImagePart::Claim(id, claim)) => fresh.restore_claim(&right, id, claim),
                (_, other) => panic!("no part of a right: {other:?}"),
            };
            assert!(is_valid, "a record cannot be restored");
        }
        assert_eq!(&fresh, self, "an index, size or hash of the rights drifted");
        for (right, record) in &self.records {
            assert!(!record.is_empty(), "{right} is of no use");
            assert!(record.next(right.kind).is_empty(), "{right} is free and not granted");
        }
    }

    /// Returns the session that owns a claim.
    #[inline]
    pub fn owner(&self, right: &RightId, id: ClaimId) -> Option<SessionId> {
        self.records.get(right)?.claim(id).map(|claim| claim.session)
    }

    /// Returns the sessions that have claims.
    #[inline]
    pub(super) fn owners(&self) -> Vec<SessionId> {
        self.owned.keys().copied().collect()
    }
}
