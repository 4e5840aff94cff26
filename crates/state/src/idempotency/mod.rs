//! Idempotency keys of writes, with which an HTTP client can repeat a write at another node.
//!
//! Suppose that an HTTP client sends a write to a node, gets no response, and sends the write again to another node.
//! The module `clients` cannot recognise the duplicate, because its stored replies belong to the session of one node.
//! The answers here belong to a key that the HTTP client has chosen, so the duplicate gets the first answer. Refusals
//! are stored, too. Otherwise a late copy could execute a write that the client believes to be refused.
//!
//! In this file, a "key" is an idempotency key, unless it is the `key` of a `Put` or a `Delete`.
//!
//! Memory is bounded, so keys must be forgotten, but a frozen node can deliver a duplicate arbitrarily late. A write
//! can therefore name a revision that the cluster had reached before its first try: [`Idempotent::since`]. Forgetting
//! the key raises a *floor* above that revision, and a write with an unknown key is refused if it is below the floor.
//! For example, a write with `since` 100 is executed, and its key is later forgotten. A late duplicate is then refused,
//! because the floor is above 100.
//!
//! The keys of each token prefix form a separate *scope*, with its own floor.
//!
//! # Invariants
//!
//! * A write with `since` is executed at most once, however late a copy arrives.
//! * A write is never refused for lack of space here, and the answers do not count against the quota.
//! * A key is forgotten after [`IDEMPOTENCY_RETENTION`], or when all answers exceed [`MAX_IDEMPOTENCY_BYTES`]. In that
//!   case, the largest scope loses its oldest keys, so one team cannot displace the keys of another team.
//! * No scope is empty.

use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::bounds::{MAX_KEY, check_key, check_size};
use super::clients::weight;
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item;
use crate::numbered::{Numbered as _, numbered};
use crate::types::{ClusterTime, Fence, Revision};
use crate::{
    Answer, ClaimState, Claimed, ClusterChange, Delete, KeyOperation, Operation, Put, Refusal, RefusalCode, Refused,
    RightOperation, State, Transaction,
};

numbered! {
    /// A write with an idempotency key.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Idempotent {
        /// The prefix of the client's token. Each prefix has its own keys.
        pub scope: Arc<str>,
        /// The key.
        pub key: Arc<str>,
        /// The write.
        pub write: IdempotentWrite,
    } and {
        /// A revision that the cluster had reached before the first try. With it, the write is refused with
        /// [`Refused::Compacted`] if its key may have been forgotten. Without it, the write is then executed again.
        1 => pub since: Option<Revision>,
    }
}

/// The operations that can have an idempotency key. [`Operation`] does not contain itself, so that decoding it needs a
/// bounded stack.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum IdempotentWrite {
    /// See [`Operation::Put`]. For a new key, the answer is [`Answer::Created`] instead of [`Answer::Written`].
    Put(Put),
    /// See [`Operation::Delete`].
    Delete(Delete),
    /// See [`Operation::Transact`].
    Transact(Transaction),
    /// See [`Operation::Right`]. A repeated claim is answered with the present state of the first one.
    Right(RightOperation),
}

/// The stored answers of all scopes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IdempotencyKeys {
    scopes: OrdMap<Arc<str>, KeyScope>,
    /// The highest floor of the scopes that were removed. It applies to all scopes.
    floor: Revision,
    /// The earliest deadline of an answer.
    first_deadline: Option<ClusterTime>,
    bytes: u64,
    digest: Sum,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct KeyScope {
    answers: OrdMap<Arc<str>, Arc<StoredAnswer>>,
    deadlines: OrdSet<(ClusterTime, Arc<str>)>,
    /// All forgotten writes of this scope had a lower `since`.
    floor: Revision,
    bytes: u64,
}

/// The answer to a write with an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredAnswer {
    /// The hash of the write, which detects a key that is used for another write.
    write: u64,
    since: Option<Revision>,
    until: ClusterTime,
    answer: Answer,
}

impl Idempotent {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let write = match &self.write {
            IdempotentWrite::Put(put) => put.size(),
            IdempotentWrite::Delete(delete) => 20 + delete.key.len(),
            IdempotentWrite::Transact(transaction) => transaction.size(),
            IdempotentWrite::Right(operation) => operation.size(),
        };
        20 + self.scope.len() + self.key.len() + self.fields_size() + write
    }
}

impl IdempotentWrite {
    fn only_reads(&self) -> bool {
        let Self::Transact(transaction) = self else { return false };
        transaction.then.iter().chain(&transaction.or_else).all(|step| matches!(step, KeyOperation::Get(_)))
    }
}

impl From<IdempotentWrite> for Operation {
    fn from(write: IdempotentWrite) -> Self {
        match write {
            IdempotentWrite::Put(put) => Self::Put(put),
            IdempotentWrite::Delete(delete) => Self::Delete(delete),
            IdempotentWrite::Transact(transaction) => Self::Transact(transaction),
            IdempotentWrite::Right(operation) => Self::Right(operation),
        }
    }
}

impl State {
    /// Executes a write, or returns the stored answer if its key is known. A transaction that only reads is always
    /// executed, and its answer is not stored.
    pub(super) fn execute_once(
        &mut self,
        request: &Idempotent,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        let Idempotent { scope, key, write, since, .. } = request;
        request.check_known()?;
        check_key(key)?;
        check_size(scope.len(), MAX_KEY)?;
        if write.only_reads() {
            return self.execute(&write.clone().into(), changes);
        }
        let hash = fingerprint(Tag::IdempotentWrite, write);
        if let Some(stored) = self.idempotency_keys.get(scope, key) {
            if stored.write != hash {
                return Err(Refusal::new(RefusalCode::KEY_OF_OTHER_WRITE).into());
            }
            return self.repeated(write, &stored.answer);
        }
        // Below the floor, the write may be a duplicate whose key was forgotten. A `since` from the future is refused,
        // too, because forgetting its key would raise the floor for all other clients.
        let oldest = self.idempotency_keys.floor_of(scope);
        if since.is_some_and(|since| since < oldest || since > self.revision) {
            return Err(Refused::Compacted { oldest });
        }
        let is_new = matches!(write, IdempotentWrite::Put(put) if matches!(self.keys.read(&put.key), Ok(None)));
        let operation = write.clone().into();
        let answer = match self.execute(&operation, changes) {
            Ok(Answer::Written(revision)) if is_new => Answer::Created(revision),
            Ok(answer) => answer,
            Err(why) => Answer::Refused(self.refusal(&operation, why)),
        };
        let until = self.time + IDEMPOTENCY_RETENTION;
        let stored = StoredAnswer { write: hash, since: *since, until, answer: answer.clone() };
        self.idempotency_keys.insert(scope, key, Arc::new(stored));
        self.idempotency_keys.make_room();
        Ok(answer)
    }

    /// Returns the answer to a repeated write. A claim that has ended since must not be reported as granted.
    fn repeated(&self, write: &IdempotentWrite, answer: &Answer) -> Result<Answer, Refused> {
        let (IdempotentWrite::Right(operation), &Answer::Claimed(Claimed { claim, .. })) = (write, answer) else {
            return Ok(answer.clone());
        };
        let fence = match self.rights.claim_state(&operation.right(), claim) {
            ClaimState::Held(grant) => Some(grant.fence),
            ClaimState::Waiting => None,
            ClaimState::Settled(_) => return Err(Refused::Settled),
            ClaimState::Gone => return Err(Refused::NotHeld { current: Fence(0) }),
        };
        Ok(Answer::Claimed(Claimed { claim, fence }))
    }
}

impl IdempotencyKeys {
    /// Forgets one expired key. Returns false if there is none.
    pub(super) fn forget_one(&mut self, time: ClusterTime) -> bool {
        if self.first_deadline.is_none_or(|until| until > time) {
            return false;
        }
        let due = self.scopes.iter().find(|(_, scope)| scope.first_deadline() == self.first_deadline);
        let name = due.expect("the first deadline belongs to a scope").0.clone();
        self.forget_oldest(&name);
        true
    }

    /// Returns the time of the next removal of expired keys. It is rounded up, so that one log entry removes many.
    pub(super) fn next_expiry(&self) -> Option<ClusterTime> {
        self.first_deadline.map(|until| ClusterTime(until.0.div_ceil(SWEEP_MS).saturating_mul(SWEEP_MS)))
    }

    /// Returns the size of all keys and answers, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the hash of all keys, answers and floors.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all answers and floors as records of a snapshot image.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let floor = |scope, floor: Revision| (floor.0 > 0).then(|| Item::IdempotencyFloor(scope, floor));
        let common = floor(None, self.floor);
        common.into_iter().chain(self.scopes.into_iter().flat_map(move |(name, scope)| {
            let own = floor(Some(name.clone()), scope.floor);
            let item = move |(key, stored)| Item::IdempotencyKey(name.clone(), key, stored);
            scope.answers.into_iter().map(item).chain(own)
        }))
    }

    /// Adds an answer from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(super) fn restore(&mut self, scope: &Arc<str>, key: &Arc<str>, stored: Arc<StoredAnswer>) -> bool {
        let is_sound = scope.len() <= MAX_KEY && check_key(key).is_ok() && self.get(scope, key).is_none();
        if is_sound {
            self.insert(scope, key, stored);
        }
        is_sound && self.bytes <= MAX_IDEMPOTENCY_BYTES
    }

    /// Raises the floor of a scope, or the common one. Returns false if there is no such scope.
    pub(super) fn raise_floor(&mut self, scope: Option<&str>, to: Revision) -> bool {
        let floor = match scope.map(|name| self.scopes.get_mut(name)) {
            Some(Some(scope)) => &mut scope.floor,
            Some(None) => return false,
            None => &mut self.floor,
        };
        if *floor < to {
            self.digest.remove(floor_fingerprint(scope, *floor));
            self.digest.add(floor_fingerprint(scope, to));
            *floor = to;
        }
        true
    }

    fn get(&self, scope: &str, key: &str) -> Option<&Arc<StoredAnswer>> {
        self.scopes.get(scope)?.answers.get(key)
    }

    fn floor_of(&self, scope: &str) -> Revision {
        self.scopes.get(scope).map_or(self.floor, |scope| scope.floor.max(self.floor))
    }

    fn insert(&mut self, name: &Arc<str>, key: &Arc<str>, stored: Arc<StoredAnswer>) {
        let (scope, bytes) = (self.scopes.entry(name.clone()).or_default(), stored.weight(name, key));
        self.digest.add(stored.fingerprint(name, key));
        self.first_deadline = super::earliest([self.first_deadline, Some(stored.until)]);
        self.bytes += bytes;
        scope.bytes += bytes;
        scope.deadlines.insert((stored.until, key.clone()));
        scope.answers.insert(key.clone(), stored);
    }

    fn make_room(&mut self) {
        while self.bytes > MAX_IDEMPOTENCY_BYTES {
            let largest = self.scopes.iter().max_by_key(|(_, scope)| scope.bytes);
            let name = largest.expect("the bytes belong to a scope").0.clone();
            self.forget_oldest(&name);
        }
    }

    fn forget_oldest(&mut self, name: &str) {
        let scope = self.scopes.get_mut(name).expect("the caller has found the scope");
        let (_, key) = scope.deadlines.remove_min().expect("no scope is empty");
        let stored = scope.answers.remove(&key).expect("it is in the index of deadlines");
        let (bytes, is_empty) = (stored.weight(name, &key), scope.answers.is_empty());
        scope.bytes -= bytes;
        self.bytes -= bytes;
        self.digest.remove(stored.fingerprint(name, &key));
        self.raise_floor(Some(name), stored.since.map_or(Revision(0), |since| Revision(since.0.saturating_add(1))));
        if is_empty && let Some(KeyScope { floor, .. }) = self.scopes.remove(name) {
            self.digest.remove(floor_fingerprint(Some(name), floor));
            self.raise_floor(None, floor);
        }
        self.first_deadline = self.scopes.values().filter_map(KeyScope::first_deadline).min();
    }

    /// Computes sizes, hash and indexes again from the records, and compares them.
    #[inline]
    pub(super) fn assert_coherent(&self) {
        let mut fresh = Self::default();
        fresh.raise_floor(None, self.floor);
        for (name, scope) in &self.scopes {
            assert!(scope.answers.iter().all(|(key, stored)| fresh.restore(name, key, stored.clone())));
            assert!(fresh.raise_floor(Some(name), scope.floor), "a scope of idempotency keys is empty");
        }
        assert_eq!(&fresh, self, "an index, size or hash of the idempotency keys drifted");
    }
}

impl KeyScope {
    fn first_deadline(&self) -> Option<ClusterTime> {
        self.deadlines.get_min().map(|(until, _)| *until)
    }
}

impl StoredAnswer {
    fn weight(&self, scope: &str, key: &str) -> u64 {
        INDEX_BYTES + (scope.len() + key.len()) as u64 + weight(&self.answer)
    }

    fn fingerprint(&self, scope: &str, key: &str) -> u64 {
        fingerprint(Tag::IdempotencyKey, &(scope, key, self))
    }
}

/// Returns the hash of a floor. It is zero for the lowest floor, as in builds that have none.
fn floor_fingerprint(scope: Option<&str>, floor: Revision) -> u64 {
    if floor.0 == 0 { 0 } else { fingerprint(Tag::IdempotencyFloor, &(scope, floor)) }
}

/// The time for which the idempotency key of a write is stored.
pub const IDEMPOTENCY_RETENTION: Duration = Duration::from_mins(10);

/// The greatest total size of the idempotency keys of writes and their answers, in bytes: about 100,000 keys.
pub const MAX_IDEMPOTENCY_BYTES: u64 = 32 * 1024 * 1024;

/// Memory of a key in addition to its text and its answer, in bytes.
const INDEX_BYTES: u64 = 128;

/// Time between two removals of expired keys, in milliseconds.
const SWEEP_MS: u64 = 10_000;
