//! Join tokens, and the workers that have joined with one.
//!
//! A worker without the secret of the cluster exchanges a join token for a certificate. Every node that holds the log
//! accepts only the certificates of the workers in this list. So an operator can lock a worker out immediately by
//! removing it from the list.
//!
//! A worker's record has one deadline, `until`, at which the worker is forgotten. Each event sets it to the present
//! time plus a retention period:
//!
//! | event | retention |
//! |---|---|
//! | the worker joins with a token | `WORKER_KEEP` |
//! | it renews its certificate or ends its session | `WORKER_KEEP`, plus `EXTENSION` after long service |
//! | a *transient* worker, one with `--never-vote`, ends its session | `TRANSIENT_KEEP` |
//! | an operator removes the worker | `REMOVED_KEEP` |
//!
//! The record does not store which event has set the deadline, or when. So `next_deadline` and `first_absent` work
//! backwards from its value: a deadline minus its retention period is the time at which it was written. For example, a
//! deadline in 29 days and 23 hours shows that the 30 days of `WORKER_KEEP` began an hour ago.
//!
//! `create` records a token, and `admit` exchanges it for a place in the list. If the list is full, `make_room` evicts
//! an *absent* worker, one without a session. The `note_` methods move a worker's deadline when its session ends or
//! begins.
//!
//! # Invariants
//!
//! * A token admits the first key that uses it, and no other one. The same key gets the same answer again, because the
//!   first answer may have been lost.
//! * A worker never gets a vote or the log. `State::change_roster` refuses to promote it, and the leader leaves it out
//!   when it chooses voters (`KnownNodes::facts` in the crate `protocol`).
//! * The token itself is not stored, only its hash.
//! * If the list is full, an absent worker is evicted for a new one. A worker with a session is never evicted. An
//!   evicted worker is not in the list, so it needs a new token, as a removed one does.
//! * Short-lived workers are evicted before those that have served for hours. The way in which a session ended does not
//!   count: a machine that is switched off for the night leaves gracefully, and a spot machine may not.
//! * A transient worker is forgotten an hour after the end of its session. Its operator has declared with
//!   `--never-vote` that the machine may disappear.

use std::sync::Arc;
use std::time::Duration;

use imbl::ordset::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::bounds::{MAX_JOIN_TOKENS, MAX_KIND, MAX_WORKERS, check_size};
use super::calendar::Now;
use super::digest::{Sum, Tag, fingerprint};
use super::expiry_dates::ExpiryDates;
use super::image::Item;
use crate::Refused;
use crate::migration::Rules;
use crate::types::{ClusterTime, NodeId, UnixTime};

/// The SHA-256 hash of a join token, or of a client's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

/// The public key of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WorkerKey(pub [u8; 32]);

/// A new join token, with which one worker can join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NewJoinToken {
    /// The hash of the token.
    pub hash: TokenHash,
    /// The time after which it cannot be used any more.
    pub ttl: Duration,
}

/// A request of a worker for a certificate. A node that holds the secret makes it for the worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Join {
    /// The worker. Its id follows from its key.
    pub node: NodeId,
    /// The public key of the worker.
    pub key: WorkerKey,
    /// The display name of the worker.
    pub name: String,
    /// The join token, or `None` if the worker has joined and renews its certificate.
    pub token: Option<TokenHash>,
    /// The time by the wall clock of the node that issues the certificate, in seconds since 1970.
    pub at: u64,
}

/// A worker that has joined with a token, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JoinedWorker {
    /// The worker.
    pub node: NodeId,
    /// Its display name.
    pub name: String,
    /// True if an operator has removed it.
    pub is_removed: bool,
}

/// The workers whose certificates are valid, those that an operator has removed, and the tokens for new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WorkerList {
    /// The workers whose certificates are valid.
    pub admitted: OrdSet<NodeId>,
    /// The removed workers, as long as their last certificates may be valid.
    pub removed: OrdSet<NodeId>,
    /// The join tokens that were not used and have not expired.
    pub tokens: OrdSet<TokenHash>,
}

impl WorkerList {
    /// Returns true if a worker may have lost its admission since the `earlier` list. Skips the parts that both share.
    #[must_use]
    pub fn has_losses_since(&self, earlier: &Self) -> bool {
        self.removed != earlier.removed
            || earlier.admitted.diff(&self.admitted).any(|item| matches!(item, DiffItem::Remove(_)))
    }
}

/// All join tokens and joined workers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joins {
    tokens: OrdMap<TokenHash, TokenRecord>,
    /// The wall-clock dates at which the tokens expire. They are needed because cluster time stands still while the
    /// cluster is stopped.
    dates: ExpiryDates,
    workers: OrdMap<NodeId, WorkerRecord>,
    deadlines: OrdSet<(ClusterTime, RecordId)>,
    /// The same workers and tokens, for the links of this node. Shared until it changes.
    list: Arc<WorkerList>,
    digest: Sum,
}

/// A join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TokenRecord {
    until: ClusterTime,
    used_by: Option<NodeId>,
}

/// A worker that has joined with a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WorkerRecord {
    key: WorkerKey,
    name: String,
    /// The time at which its certificate was issued, in seconds since 1970.
    since: u64,
    /// The time at which it is forgotten.
    until: ClusterTime,
    is_removed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RecordId {
    Token(TokenHash),
    Worker(NodeId),
}

impl Joins {
    /// Records a new token. A repetition changes nothing.
    pub(super) fn create(&mut self, token: NewJoinToken, now: Now, rules: Rules) -> Result<(), Refused> {
        if self.tokens.contains_key(&token.hash) {
            return Ok(());
        }
        if token.ttl < TOKEN_TTL_MIN || token.ttl > TOKEN_TTL_MAX {
            let (least, most) = (TOKEN_TTL_MIN.as_secs(), TOKEN_TTL_MAX.as_secs() / 3600);
            return Err(Refused::Invalid(format!("a join token is valid for {least} s to {most} h")));
        }
        let most = rules.max_join_tokens();
        if self.tokens.len() >= most {
            return Err(Refused::Quota(format!("{most} join tokens are valid: wait until some expire")));
        }
        let until = now.time + token.ttl;
        self.set_token(token.hash, TokenRecord { until, used_by: None });
        self.dates.set(token.hash, until, now);
        Ok(())
    }

    /// Records wall-clock expiry dates for the existing tokens. It is called when a leader first reports the date.
    /// Until then, tokens expire only by cluster time.
    pub(super) fn set_dates(&mut self, now: Now) {
        self.tokens.iter().for_each(|(hash, token)| self.dates.set(*hash, token.until, now));
    }

    /// Admits a worker with an unused token, or renews its admission. Returns the time at which its certificate begins,
    /// in seconds since 1970.
    pub(super) fn admit(
        &mut self,
        join: &Join,
        now: Now,
        rules: Rules,
        has_session: impl Fn(NodeId) -> bool,
    ) -> Result<u64, Refused> {
        check_size(join.name.len(), MAX_KIND)?;
        let Some(hash) = join.token else {
            // Without a token, this is a renewal. The call only checks that the worker has joined and was not removed.
            self.certificate_start(join)?;
            return Ok(self.set_joined(join, self.next_deadline(join.node, now.time, rules)));
        };
        // `left` is the token's remaining lifetime, by cluster time and by its wall-clock date.
        let is_valid = |token: &TokenRecord| !self.dates.left(&hash, token.until, now).is_zero();
        let Some(token) = self.tokens.get(&hash).copied().filter(is_valid) else {
            return Err(Refused::Invalid("the join token has expired, or was never valid".into()));
        };
        match token.used_by {
            // The worker did not get the answer to its first request.
            Some(user) if user == join.node => self.certificate_start(join),
            Some(_) => Err(Refused::Invalid("another worker has used the join token".into())),
            // The id is a short hash of the key, so an attacker could find another key with the same id.
            None if self.workers.get(&join.node).is_some_and(|worker| worker.key != join.key) => {
                Err(Refused::Invalid("another worker has the same id: try again with an empty data folder".into()))
            }
            None => {
                self.make_room(join.node, now.time, rules, has_session)?;
                self.set_token(hash, TokenRecord { used_by: Some(join.node), ..token });
                Ok(self.set_joined(join, now.time + WORKER_KEEP))
            }
        }
    }

    /// Returns the beginning of the certificate of a worker that has joined with this key.
    fn certificate_start(&self, join: &Join) -> Result<u64, Refused> {
        match self.workers.get(&join.node).filter(|worker| worker.key == join.key) {
            Some(worker) if worker.is_removed => Err(Refused::Invalid("an operator has removed this worker".into())),
            Some(worker) => Ok(worker.since),
            None => Err(Refused::Invalid("this worker has not joined, or was away for too long".into())),
        }
    }

    /// Returns the time at which a worker will be forgotten, if it renews its certificate or ends its session at `now`.
    fn next_deadline(&self, node: NodeId, now: ClusterTime, rules: Rules) -> ClusterTime {
        let usual_deadline = now + WORKER_KEEP;
        // A worker that has served for `LONG_SERVICE` is kept for `EXTENSION` longer. The record has no field for that,
        // so it is inferred from the stored deadline.
        let has_extension = |worker: &WorkerRecord| worker.until > usual_deadline;
        // Without the extension, the deadline was written at `until - WORKER_KEEP`. That must be at least
        // `LONG_SERVICE` ago.
        let was_written_long_ago = |worker: &WorkerRecord| worker.until + LONG_SERVICE <= usual_deadline;
        let has_served = |worker: &WorkerRecord| has_extension(worker) || was_written_long_ago(worker);
        let is_extended = rules.evicts_absent_workers() && self.workers.get(&node).is_some_and(has_served);
        if is_extended { usual_deadline + EXTENSION } else { usual_deadline }
    }

    /// Stores the record of an admitted worker, and returns the time at which its new certificate begins.
    fn set_joined(&mut self, join: &Join, until: ClusterTime) -> u64 {
        let (key, name, since) = (join.key, join.name.clone(), join.at);
        self.set_worker(join.node, WorkerRecord { key, name, since, until, is_removed: false });
        since
    }

    /// Forgets a worker if there is no space for another one.
    fn make_room(
        &mut self,
        newcomer: NodeId,
        now: ClusterTime,
        rules: Rules,
        has_session: impl Fn(NodeId) -> bool,
    ) -> Result<(), Refused> {
        let most = rules.max_workers();
        if self.workers.len() < most || self.workers.contains_key(&newcomer) {
            return Ok(());
        }
        let absent = if rules.evicts_absent_workers() { self.first_absent(now, has_session) } else { None };
        // If no absent worker qualifies, any removed one is forgotten.
        let Some(node) = absent.or_else(|| self.list.removed.get_min().copied()) else {
            return Err(Refused::Quota(format!(
                "{most} workers have joined with a token: remove some with `tenure node remove`"
            )));
        };
        self.forget_worker(node);
        Ok(())
    }

    /// Returns the worker without a session whose record would expire first. It skips workers that were just removed.
    /// Workers that have just joined or stopped come last, because they may be about to open a session.
    fn first_absent(&self, now: ClusterTime, has_session: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let mut absent = self
            .deadlines
            .iter()
            .filter_map(|&(until, id)| {
                let RecordId::Worker(node) = id else { return None };
                // The removal was at `until - REMOVED_KEEP`. This tests if that is less than `REMOVED_KEEP_MIN` ago.
                let is_just_removed = self.is_removed(node) && until + REMOVED_KEEP_MIN > now + REMOVED_KEEP;
                (!is_just_removed && !has_session(node)).then_some((until, node))
            })
            .peekable();
        let first = absent.peek().copied();

        // Prefer a worker that has not just joined or stopped, and fall back to the first one.
        // A deadline is always the time of the last write plus a retention period. This tests if a deadline with the
        // given retention was written less than `START_TIME` ago.
        let is_recent =
            |until: ClusterTime, retention: Duration| until <= now + retention && until + START_TIME > now + retention;
        let long_absent =
            absent.find(|&(until, _)| !is_recent(until, WORKER_KEEP) && !is_recent(until, TRANSIENT_KEEP));
        long_absent.or(first).map(|(_, node)| node)
    }

    /// Notes that the session of a node has ended. The absence of a worker counts from this time, so a worker that only
    /// restarts is the last one to be evicted.
    pub(super) fn note_absence(&mut self, node: NodeId, now: ClusterTime, rules: Rules) {
        self.keep_until(node, self.next_deadline(node, now, rules), rules);
    }

    /// Notes that the session of a transient node has ended.
    pub(super) fn note_departure(&mut self, node: NodeId, now: ClusterTime, rules: Rules) {
        self.keep_until(node, now + TRANSIENT_KEEP, rules);
    }

    /// Notes that a node has opened a session. A worker that was about to be forgotten stays.
    pub(super) fn note_return(&mut self, node: NodeId, now: ClusterTime, rules: Rules) {
        if self.workers.get(&node).is_some_and(|worker| worker.until <= now + TRANSIENT_KEEP) {
            self.keep_until(node, now + WORKER_KEEP, rules);
        }
    }

    fn keep_until(&mut self, node: NodeId, until: ClusterTime, rules: Rules) {
        let worker = self.workers.get(&node).filter(|worker| !worker.is_removed && rules.evicts_absent_workers());
        if let Some(worker) = worker.cloned() {
            self.set_worker(node, WorkerRecord { until, ..worker });
        }
    }

    /// Ends the admission of a worker. Its record stays as long as its last certificate may be valid.
    pub(super) fn remove(&mut self, node: NodeId, now: ClusterTime) {
        if let Some(worker) = self.workers.get(&node).filter(|worker| !worker.is_removed).cloned() {
            self.set_worker(node, WorkerRecord { is_removed: true, until: now + REMOVED_KEEP, ..worker });
        }
    }

    /// Returns true if this node has joined with a token, even if it was removed since.
    pub(super) fn has(&self, node: NodeId) -> bool {
        self.workers.contains_key(&node)
    }

    /// Returns true if an operator has removed this worker.
    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.list.removed.contains(&node)
    }

    /// Returns the workers for the links. The copy is cheap.
    pub(super) fn list(&self) -> &Arc<WorkerList> {
        &self.list
    }

    /// Returns the workers as users see them.
    pub(super) fn views(&self) -> Vec<JoinedWorker> {
        let view = |(&node, worker): (&NodeId, &WorkerRecord)| JoinedWorker {
            node,
            name: worker.name.clone(),
            is_removed: worker.is_removed,
        };
        self.workers.iter().map(view).collect()
    }

    /// Removes one expired record. Returns false if there is none.
    pub(super) fn forget_one(&mut self, time: ClusterTime) -> bool {
        match self.deadlines.get_min().copied() {
            Some((until, id)) if until <= time => {
                match id {
                    RecordId::Token(hash) => {
                        self.forget_token(hash);
                        self.dates.remove(&hash);
                    }
                    RecordId::Worker(node) => self.forget_worker(node),
                }
                true
            }
            _ => false,
        }
    }

    /// Returns the earliest deadline of a record.
    pub(super) fn next_expiry(&self) -> Option<ClusterTime> {
        self.deadlines.get_min().map(|(until, _)| *until)
    }

    /// Returns the hash of all records. It is zero if there are none, as in builds that know none.
    pub fn digest(&self) -> u64 {
        self.digest.value().wrapping_add(self.dates.digest())
    }

    /// Returns all records for a snapshot image.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let tokens = self.tokens.into_iter().map(|(hash, token)| Item::JoinToken(hash, token));
        let dates = self.dates.into_dates().map(|(hash, date)| Item::JoinTokenDate(hash, date));
        tokens.chain(dates).chain(self.workers.into_iter().map(|(node, worker)| Item::Worker(node, worker)))
    }

    /// Adds the date of a token from a snapshot image. Returns false if it is a duplicate or has no token.
    pub(super) fn restore_date(&mut self, hash: TokenHash, date: UnixTime) -> bool {
        self.tokens.contains_key(&hash) && self.dates.insert(hash, date)
    }

    /// Adds a token from a snapshot image. Returns false if it is a duplicate, or if there are too many.
    pub(super) fn restore_token(&mut self, hash: TokenHash, token: TokenRecord) -> bool {
        let is_new = !self.tokens.contains_key(&hash);
        self.set_token(hash, token);
        is_new && self.tokens.len() <= MAX_JOIN_TOKENS
    }

    /// Adds a worker from a snapshot image. Returns false if it is invalid or a duplicate, or if there are too many.
    pub(super) fn restore_worker(&mut self, node: NodeId, worker: WorkerRecord) -> bool {
        let is_sound = !self.workers.contains_key(&node) && check_size(worker.name.len(), MAX_KIND).is_ok();
        self.set_worker(node, worker);
        is_sound && self.workers.len() <= MAX_WORKERS
    }

    fn set_token(&mut self, hash: TokenHash, token: TokenRecord) {
        self.forget_token(hash);
        self.digest.add(fingerprint(Tag::JoinToken, &(hash, token)));
        self.deadlines.insert((token.until, RecordId::Token(hash)));
        if token.used_by.is_none() {
            Arc::make_mut(&mut self.list).tokens.insert(hash);
        }
        self.tokens.insert(hash, token);
    }

    fn forget_token(&mut self, hash: TokenHash) {
        if let Some(token) = self.tokens.remove(&hash) {
            self.digest.remove(fingerprint(Tag::JoinToken, &(hash, token)));
            self.deadlines.remove(&(token.until, RecordId::Token(hash)));
            Arc::make_mut(&mut self.list).tokens.remove(&hash);
        }
    }

    fn set_worker(&mut self, node: NodeId, worker: WorkerRecord) {
        let before = self.take_worker(node);
        self.digest.add(fingerprint(Tag::Worker, &(node, &worker)));
        self.deadlines.insert((worker.until, RecordId::Worker(node)));
        // A change of the list makes the node check its links.
        if before.is_none_or(|before| before.is_removed != worker.is_removed) {
            let WorkerList { admitted, removed, .. } = Arc::make_mut(&mut self.list);
            let (from, to) = if worker.is_removed { (admitted, removed) } else { (removed, admitted) };
            from.remove(&node);
            to.insert(node);
        }
        self.workers.insert(node, worker);
    }

    fn forget_worker(&mut self, node: NodeId) {
        if self.take_worker(node).is_some() {
            let list = Arc::make_mut(&mut self.list);
            list.admitted.remove(&node);
            list.removed.remove(&node);
        }
    }

    /// Removes the record of a worker, but leaves the worker in the list for the links.
    fn take_worker(&mut self, node: NodeId) -> Option<WorkerRecord> {
        let worker = self.workers.remove(&node)?;
        self.digest.remove(fingerprint(Tag::Worker, &(node, &worker)));
        self.deadlines.remove(&(worker.until, RecordId::Worker(node)));
        Some(worker)
    }
}

/// The longest time for which a join token is valid. It is shorter than the time after which a certificate is renewed.
/// So a worker that repeats its request gets a certificate that it can use.
pub const TOKEN_TTL_MAX: Duration = Duration::from_hours(12);

/// The shortest time for which a join token is valid.
pub const TOKEN_TTL_MIN: Duration = Duration::from_secs(1);

/// The time for which a worker may be away. After that, it needs another token.
const WORKER_KEEP: Duration = Duration::from_hours(30 * 24);

/// The same time for a transient worker. Gossip lists a dead worker for as long.
const TRANSIENT_KEEP: Duration = Duration::from_hours(1);

/// The time after which a worker does not count as short-lived: half a working day.
const LONG_SERVICE: Duration = Duration::from_hours(4);

/// The time by which the record of such a worker outlasts the records of short-lived workers: a long weekend.
const EXTENSION: Duration = Duration::from_hours(4 * 24);

/// The time that a worker may need to open a session after it has joined, or to restart.
const START_TIME: Duration = Duration::from_mins(10);

/// The time for which a removed worker is remembered, several times as long as a certificate is valid.
const REMOVED_KEEP: Duration = Duration::from_hours(7 * 24);

/// The same time if the list is full. It lets the links of the worker close, and the worker learn of its removal.
const REMOVED_KEEP_MIN: Duration = Duration::from_mins(10);

impl Joins {
    /// Computes hash, list and index again from the records, and compares them.
    #[inline]
    pub(super) fn assert_coherent(&self) {
        let mut fresh = Self::default();
        for (hash, token) in &self.tokens {
            assert!(fresh.restore_token(*hash, *token));
        }
        for (node, worker) in &self.workers {
            assert!(fresh.restore_worker(*node, worker.clone()));
        }
        assert!(self.dates.clone().into_dates().all(|(hash, date)| fresh.restore_date(hash, date)));
        assert_eq!(&fresh, self, "an index or hash of the joined workers drifted");
    }
}

#[cfg(test)]
mod tests;
