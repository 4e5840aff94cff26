//! Keys and their values: metadata that the cluster stores for applications.
//!
//! The same keys can also be used as a ZooKeeper-style `tree`. *Plain* reads, writes and watches belong to the ordinary
//! key-value API.
//!
//! Once the tree has a root, keys also have *attributes*, such as a ZooKeeper access list. A key is *open* if that list
//! lets anyone read it, and *hidden* otherwise. The *weight* of a key is the size that it counts for in the quota.
//!
//! Three functions write a key: `set` only updates the map and its indexes, `store` also reports the change to watches,
//! and `put` checks a client's request before it calls `store`.
//!
//! The *owner* of a key is a session, and the key is removed when that session ends. `require_open` refuses a plain
//! request unless the key's access list gives the needed permission to anyone. `PathWrite` bundles the revision and the
//! time of a write with the list that collects its changes for watches. `Step` is the context of the command that is
//! being applied, and `step.grant()` takes the next revision.
//!
//! # Invariants
//!
//! * `created <= modified`, and both are revisions. A key that was deleted and created again never has an old revision.
//! * `owned` contains exactly the keys with an owner, and `expiries` exactly those with an expiry, each once.
//! * Every change of a key that anyone may read is reported with its revision. All changes of one revision are reported
//!   together.
//! * Plain reads, writes and watches see only what the access lists of the tree allow to anyone (K5 in
//!   `docs/internals/rules.md`).

mod hidden;
mod paths;
mod savepoint;
mod steps;
mod transaction;
mod types;

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

pub(super) use self::paths::Attributes;
pub use self::types::*;

use self::hidden::Hidden;
use self::paths::PathWrite;
use self::savepoint::Savepoint;
use super::bounds::{
    KEY_BYTES, MAX_ACCESS_BYTES, MAX_IDLE, MAX_OWNED, MAX_OWNED_BYTES, MAX_PAGE_BYTES, MAX_PATH, TreeLimits, check_key,
    check_life, check_size, full, page_len,
};
use super::clients::Clients;
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item;
use super::prefix_quotas::{Ceilings, Charged, PrefixBytes};
use super::rights::Rights;
use super::{ClusterChange, Life, Permissions, Refused, Step};
use crate::migration::Rules;
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, Revision, SessionId};
use crate::version::Version;
use crate::wire::MAX_VALUE;

/// All keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    values: OrdMap<Arc<str>, StoredValue>,
    /// The keys that each session owns.
    owned: OrdMap<SessionId, Owned>,
    expiries: OrdSet<(ClusterTime, Arc<str>)>,
    /// The index with which plain lists skip the hidden keys.
    hidden: Hidden,
    /// The offset in milliseconds from cluster time to the wall-clock date, for the dates in the attributes of keys.
    /// `None` until the tree has a root.
    date_ahead_ms: Option<u64>,
    bytes: u64,
    /// The sizes of the keys under the prefixes that have a quota.
    by_prefix: PrefixBytes,
    /// The sum of the hashes of all keys. It is updated with each change.
    digest: Sum,
}

/// Data outside the keys that a write is checked against.
pub(super) struct WriteContext<'a> {
    /// The time of the write.
    pub(super) time: ClusterTime,
    /// The greatest total size of all keys, in bytes.
    pub(super) limit: u64,
    /// The quotas of prefixes, with their use by all data other than keys.
    pub(super) ceilings: Ceilings<'a>,
    /// The client sessions, which can own keys.
    pub(super) clients: &'a Clients,
    /// The primitives, for conditions of transactions.
    pub(super) rights: &'a Rights,
    pub(super) rules: Rules,
}

/// A key's value, with its hash.
#[derive(Clone, Debug, PartialEq, Eq)]
struct StoredValue {
    value: Value,
    digest: u64,
    /// The facts that the tree needs, such as the access list. `None` for a key from before the tree had a root.
    attributes: Option<Arc<Attributes>>,
}

/// The keys of one session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Owned {
    keys: OrdSet<Arc<str>>,
    /// Total length of these keys in bytes, without values. All of them are removed under one revision.
    bytes: usize,
}

impl Keys {
    /// Sets a key under this revision if its precondition holds. A refused write changes nothing.
    pub(super) fn put(
        &mut self,
        put: &Put,
        revision: Revision,
        context: &WriteContext<'_>,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<(), Refused> {
        // Check the request, the permissions and the precondition. If the client has asked for a sequential key,
        // `written_key` appends the revision to the name.
        let key = put.written_key(revision);
        check_key(&key)?;
        check_size(put.value.len(), MAX_VALUE)?;
        put.ttl.map_or(Ok(()), check_life)?;
        self.require_open(&key, Permissions::WRITE)?;
        let old = self.get(&key);
        // Giving an existing key an owner or an expiry leads to its removal, so it needs the permission to delete.
        if old.is_some() && (put.owner.is_some() || put.ttl.is_some()) {
            self.require_open(&key, Permissions::DELETE)?;
        }
        expected(put.expect, old.map_or(Revision(0), |old| old.modified))?;

        // Build the new value and its attributes.
        let created = old.map_or(revision, |old| old.created);
        let expires = put.ttl.map(|ttl| context.time + ttl);
        let value = Value { value: put.value.clone(), created, modified: revision, owner: put.owner, expires };
        let path_write = &mut PathWrite { revision, time: context.time, changes };
        // `rewritten` returns the attributes after any write, with the new date. A plain write also gives the key a
        // real value, not ZooKeeper's null, and ends any automatic removal that the tree had set for it.
        let plain_attributes =
            || Attributes { is_null: false, life: Life::Lasting, ..self.rewritten(&key, path_write) };
        let attributes = self.has_tree().then(plain_attributes);

        // Check the quota and the limits of the owner.
        self.check_room(&key, weight(&key, &value, attributes.as_ref()), context)?;
        if let Some(owner) = put.owner {
            context.clients.require(owner)?;
            // A key that the session owns already does not count against its limit again.
            if old.is_none_or(|old| old.owner != Some(owner))
                && !self.may_own(owner, &key, (MAX_OWNED, MAX_OWNED_BYTES))
            {
                let limit = MAX_OWNED_BYTES >> 10;
                return Err(Refused::Quota(format!("a session owns {MAX_OWNED} keys of {limit} KiB together at most")));
            }
        }

        self.store(key.into(), value, attributes, path_write);
        Ok(())
    }

    /// Replaces the value of a key under this revision if its precondition holds.
    fn update(
        &mut self,
        Update { key, value, expect }: &Update,
        revision: Revision,
        context: &WriteContext<'_>,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<(), Refused> {
        self.require_open(key, Permissions::WRITE)?;
        expected(*expect, self.revision_of(key))?;
        let old = self.get(key).ok_or(Refused::NotFound)?;
        let path_write = &mut PathWrite { revision, time: context.time, changes };
        let attributes = self.has_tree().then(|| Attributes { is_null: false, ..self.rewritten(key, path_write) });
        // A key of the tree may expire when it is idle, and then each write restarts that time.
        let expires = attributes.as_ref().map_or(old.expires, |it| it.expiry(old.expires, context.time));
        let value = Value { value: value.clone(), modified: revision, expires, ..old.clone() };
        self.check_room(key, weight(key, &value, attributes.as_ref()), context)?;
        self.store(key.as_str().into(), value, attributes, path_write);
        Ok(())
    }

    /// Removes a key under this revision if its precondition holds.
    pub(super) fn delete(
        &mut self,
        delete: &Delete,
        revision: Revision,
        context: &WriteContext<'_>,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<(), Refused> {
        let current = self.revision_of(&delete.key);
        if current == Revision(0) {
            return match delete.expect {
                Expect::Revision(wanted) if wanted != Revision(0) => Err(Refused::Conflict { current }),
                _ => Err(Refused::NotFound),
            };
        }
        self.require_open(&delete.key, Permissions::DELETE)?;
        expected(delete.expect, current)?;
        self.remove(&delete.key, KeyEnd::Deleted, &mut PathWrite { revision, time: context.time, changes });
        Ok(())
    }

    /// Refuses a key that belongs to a session.
    pub(super) fn require_unowned(&self, key: &str) -> Result<(), Refused> {
        match self.get(key).and_then(|value| value.owner) {
            Some(owner) => Err(Refused::Invalid(format!("the key {key:?} belongs to the session {owner}"))),
            None => Ok(()),
        }
    }

    /// Removes all keys of a session that has ended, under one revision.
    pub(super) fn end_session(&mut self, session: SessionId, step: &mut Step<'_>) {
        let writing = &mut PathWrite { revision: step.grant(), time: step.time, changes: step.changes };
        let Some(owned) = self.owned.get(&session).cloned() else { return };
        // `spared` is zero, except in the mutation test that deliberately leaves one key behind.
        let spared = usize::from(is_on(Bug::EphemeralOutlivesSession));
        for key in owned.keys.iter().skip(spared) {
            self.remove(key, KeyEnd::SessionEnded, writing);
        }
    }

    /// Gives all keys of a session to another one, and reports nothing.
    pub(super) fn transfer(&mut self, from: SessionId, to: SessionId) {
        for key in self.owned.get(&from).map(|owned| owned.keys.clone()).unwrap_or_default() {
            let StoredValue { value, attributes, .. } = self.values[&key].clone();
            self.set(key, Value { owner: Some(to), ..value }, attributes.as_deref().cloned());
        }
    }

    /// Removes one expired key. Returns false if there is none.
    pub(super) fn expire_one(&mut self, time: ClusterTime, step: &mut Step<'_>) -> bool {
        let Some((_, key)) = self.expiries.get_min().filter(|(expires, _)| *expires <= time).cloned() else {
            return false;
        };
        let writing = &mut PathWrite { revision: step.grant(), time: step.time, changes: step.changes };
        self.remove(&key, KeyEnd::Expired, writing);
        true
    }

    /// Restores the date of the tree from a snapshot image. Returns false if it is a duplicate.
    pub(super) fn restore_date(&mut self, ahead_ms: u64) -> bool {
        self.date_ahead_ms.replace(ahead_ms).is_none()
    }

    /// Adds a key from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(super) fn restore(
        &mut self,
        key: Arc<str>,
        (value, attributes): (Value, Option<Attributes>),
        newest: Revision,
        clients: &Clients,
    ) -> bool {
        let are_valid_attributes = |attributes: &Attributes| {
            let has_valid_life = !matches!(attributes.life, Life::Idle(ttl) if ttl > MAX_IDLE);
            self.has_tree() && key.len() <= MAX_PATH && attributes.access.size() <= MAX_ACCESS_BYTES && has_valid_life
        };
        let limits = TreeLimits::of(Rules::of(Version::NEWEST));
        let is_sound = attributes.as_ref().map_or_else(|| check_key(&key).is_ok(), are_valid_attributes)
            && value.value.len() <= limits.value
            && value.created <= value.modified
            && value.modified <= newest
            && value
                .owner
                .is_none_or(|owner| clients.require(owner).is_ok() && self.may_own(owner, &key, limits.owned));
        if !is_sound || self.values.contains_key(&key) {
            return false;
        }
        self.set(key, value, attributes);
        true
    }

    /// Returns all keys as records of a snapshot image.
    pub fn into_items(self) -> impl Iterator<Item = Item> {
        let keys = self.values.into_iter().map(|(key, stored)| match stored.attributes {
            Some(attributes) => Item::TreeKey(key, stored.value, attributes),
            None => Item::Key(key, stored.value),
        });
        self.date_ahead_ms.map(Item::TreeDate).into_iter().chain(keys)
    }

    /// Returns a key's value for a plain read.
    pub(super) fn read(&self, key: &str) -> Result<Option<Value>, Refused> {
        self.require_open(key, Permissions::READ).map(|()| self.get(key).cloned())
    }

    /// Returns a page of keys in their order, and true if there are more. A page contains at least one key if there is
    /// one.
    pub(super) fn page(&self, list: &List) -> (Vec<(String, Value)>, bool) {
        let limit = page_len(list.limit).max(1);
        let begin = if list.after.as_str() >= list.prefix.as_str() && !list.after.is_empty() {
            Bound::Excluded(list.after.as_str())
        } else {
            Bound::Included(list.prefix.as_str())
        };
        let rest = self.open_keys_from(begin).filter(|(key, _)| !key.is_empty());
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (key, stored) in rest.take_while(|(key, _)| key.starts_with(&list.prefix)) {
            let mut value = stored.value.clone();
            if list.keys_only {
                value.value.clear();
            }
            bytes += key.len() + value.value.len();
            if entries.len() == limit || (bytes > MAX_PAGE_BYTES && !entries.is_empty()) {
                return (entries, true);
            }
            entries.push((key.to_string(), value));
        }
        (entries, false)
    }

    /// Returns the number of keys that this session owns.
    pub(super) fn owned_by(&self, session: SessionId) -> u32 {
        self.owned.get(&session).map_or(0, |owned| owned.keys.len() as u32)
    }

    /// Returns the keys that this session owns.
    pub(super) fn keys_of(&self, session: SessionId) -> impl Iterator<Item = &str> {
        self.owned.get(&session).into_iter().flat_map(|owned| owned.keys.iter().map(AsRef::as_ref))
    }

    /// Returns the number of keys that have an owner.
    pub(super) fn owned_count(&self) -> usize {
        self.owned.values().map(|owned| owned.keys.len()).sum()
    }

    /// Returns the number of keys, without the root of the tree, which is stored under the empty key.
    pub(super) fn len(&self) -> usize {
        self.values.len().saturating_sub(self.has_tree().into())
    }

    /// Returns the size of all keys, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the time at which the first key expires unless it is written again.
    pub(super) fn next_expiry(&self) -> Option<ClusterTime> {
        self.expiries.get_min().map(|(expires, _)| *expires)
    }

    /// Returns the hash of all keys.
    pub(super) fn digest(&self) -> u64 {
        let date = self.date_ahead_ms.map_or(0, |ahead_ms| fingerprint(Tag::TreeDate, &ahead_ms));
        self.digest.value().wrapping_add(date)
    }

    /// Returns a key's value, whatever its access list says. The root of the tree, which is stored under the empty key,
    /// does not count as a key.
    fn get(&self, key: &str) -> Option<&Value> {
        self.values.get(key).filter(|_| !key.is_empty()).map(|stored| &stored.value)
    }

    /// Returns a key's value, if plain reads may see it.
    fn readable(&self, key: &str) -> Option<&Value> {
        self.values.get(key).filter(|stored| !key.is_empty() && stored.is_open()).map(|stored| &stored.value)
    }

    /// Returns the revision of a key's last write; zero if the key does not exist.
    fn revision_of(&self, key: &str) -> Revision {
        self.get(key).map_or(Revision(0), |value| value.modified)
    }

    /// Returns true if a session may own one more key, within a limit for their number and for the bytes of their
    /// names.
    fn may_own(&self, owner: SessionId, key: &str, (keys, bytes): (usize, usize)) -> bool {
        self.owned.get(&owner).is_none_or(|owned| owned.keys.len() < keys && owned.bytes + key.len() <= bytes)
    }

    /// Refuses to give a key this size if that exceeds the quota. A write that frees space is always possible.
    fn check_room(&self, key: &str, bytes: u64, context: &WriteContext<'_>) -> Result<(), Refused> {
        let freed = || self.values.get(key).map_or(0, |old| weight(key, &old.value, old.attributes.as_deref()));
        let growth = || bytes.saturating_sub(freed());
        // First the quotas of the prefixes of this key, and then the limit for all keys.
        context.ceilings.check(self, std::iter::once_with(|| (key, growth())))?;
        let left = context.limit.saturating_sub(self.bytes);
        if bytes <= left || growth() <= left { Ok(()) } else { Err(full()) }
    }

    /// Sets a key, and reports the change to plain watches and to the tree.
    fn store(&mut self, key: Arc<str>, value: Value, attributes: Option<Attributes>, writing: &mut PathWrite<'_>) {
        // Without attributes there is no tree yet, so every key is open and only plain watches exist.
        let Some(attributes) = attributes else {
            self.set(key.clone(), value.clone(), None);
            let change = KeyChange { revision: writing.revision, key, what: KeyEvent::Put(value) };
            return writing.changes.push(ClusterChange::Key(change));
        };
        let was_readable = self.readable(&key).is_some();
        // Updates the tree: the child count of the parent, and the reports of the key and of new directories above it.
        self.before_store(&key, &attributes.access, writing);
        self.set(key.clone(), value, Some(attributes));
        self.report(key, was_readable, KeyEnd::Deleted, writing);
    }

    /// Reports the current value of a key to plain watches. If the key was readable before the write, and is deleted or
    /// hidden after it, this reports a deletion with the cause `why`.
    fn report(&self, key: Arc<str>, was_readable: bool, why: KeyEnd, writing: &mut PathWrite<'_>) {
        let what = self.readable(&key).cloned().map(KeyEvent::Put).or(was_readable.then_some(KeyEvent::Deleted(why)));
        let change = what.map(|what| KeyChange { revision: writing.revision, key, what });
        writing.changes.extend(change.map(ClusterChange::Key));
    }

    /// Sets a key with its indexes, size and hash, and reports nothing.
    fn set(&mut self, key: Arc<str>, value: Value, attributes: Option<Attributes>) {
        // Add the new value to the hash and the sizes.
        let (owner, expires) = (value.owner, value.expires);
        let digest = value.fingerprint(&key);
        self.digest.add(digest);
        self.digest.add(attributes.as_ref().map_or(0, |attributes| attributes.fingerprint(&key)));
        let bytes = weight(&key, &value, attributes.as_ref());
        self.bytes += bytes;
        self.by_prefix.change(&key, |sum| *sum += bytes);

        // Insert it, and subtract the value that it replaces.
        let stored = StoredValue { value, digest, attributes: attributes.map(Arc::new) };
        self.hidden.count += usize::from(!stored.is_open());
        match self.values.insert(key.clone(), stored) {
            Some(earlier) => self.forget(&key, &earlier),
            // For a key that existed, `forget` updates the index of hidden keys.
            None => self.index_hidden(&key),
        }

        // The owner and the expiry come last, because `forget` would remove the entries if they are unchanged.
        if let Some(owner) = owner {
            let owned = self.owned.entry(owner).or_default();
            owned.bytes += key.len();
            owned.keys.insert(key.clone());
        }
        if let Some(expires) = expires {
            self.expiries.insert((expires, key));
        }
    }

    /// Removes a key, and reports that to plain watches and to the tree.
    fn remove(&mut self, key: &str, why: KeyEnd, writing: &mut PathWrite<'_>) {
        let Some((key, stored)) = self.values.remove_with_key(key) else { return };
        self.forget(&key, &stored);
        if self.has_tree() {
            self.after_removal(&key, stored.access(), writing);
        }
        self.report(key, stored.is_open(), why, writing);
    }

    /// Removes a value that has left the map from the indexes, the size and the hash.
    fn forget(&mut self, key: &Arc<str>, stored: &StoredValue) {
        let StoredValue { value, digest, attributes } = stored;
        self.hidden.count -= usize::from(!stored.is_open());
        self.index_hidden(key);
        self.digest.remove(*digest);
        self.digest.remove(attributes.as_ref().map_or(0, |attributes| attributes.fingerprint(key)));
        let bytes = weight(key, value, attributes.as_deref());
        self.bytes -= bytes;
        self.by_prefix.change(key, |sum| *sum -= bytes);
        if let Some(owner) = value.owner
            && let Some(owned) = self.owned.get_mut(&owner)
        {
            owned.bytes -= key.len();
            owned.keys.remove(key);
            if owned.keys.is_empty() {
                self.owned.remove(&owner);
            }
        }
        if let Some(expires) = value.expires {
            self.expiries.remove(&(expires, key.clone()));
        }
    }
}

impl Charged for Keys {
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.by_prefix = prefixes.zeroed();
        for (key, StoredValue { value, attributes, .. }) in &self.values {
            self.by_prefix.change(key, |sum| *sum += weight(key, value, attributes.as_deref()));
        }
    }

    fn taken_by(&self, index: usize) -> u64 {
        self.by_prefix.at(index)
    }
}

impl Value {
    /// Returns the value of a key that is created at this revision, without content, owner or expiry.
    fn empty(revision: Revision) -> Self {
        Self { value: bytes::Bytes::new(), created: revision, modified: revision, owner: None, expires: None }
    }

    fn fingerprint(&self, key: &str) -> u64 {
        fingerprint(Tag::Key, &(key, self))
    }
}

/// Checks a precondition against the current revision of a key. Revision zero means that the key does not exist.
fn expected(expect: Expect, current: Revision) -> Result<(), Refused> {
    let holds = match expect {
        Expect::Any => true,
        Expect::Absent => current == Revision(0),
        Expect::Present => current != Revision(0),
        Expect::Revision(wanted) if is_on(Bug::ComparesLoosely) && wanted != Revision(0) => current >= wanted,
        Expect::Revision(wanted) => current == wanted,
    };
    if holds { Ok(()) } else { Err(Refused::Conflict { current }) }
}

fn weight(key: &str, value: &Value, attributes: Option<&Attributes>) -> u64 {
    KEY_BYTES + (key.len() + value.value.len()) as u64 + attributes.map_or(0, Attributes::weight)
}

impl Keys {
    /// Computes hash, size and indexes again from the values, and compares them.
    #[inline]
    pub(super) fn assert_coherent(&self, clients: &Clients) {
        let mut recomputed =
            Self { date_ahead_ms: self.date_ahead_ms, by_prefix: self.by_prefix.zeroed(), ..Self::default() };
        for (key, stored) in &self.values {
            assert_eq!(stored.value.fingerprint(key), stored.digest, "the digest of {key} drifted");
            assert!(stored.value.created <= stored.value.modified);
            recomputed.set(key.clone(), stored.value.clone(), stored.attributes.as_deref().cloned());
            if let Some(attributes) = &stored.attributes {
                assert_eq!(attributes.children as usize, self.children(key, "").count(), "the children of {key:?}");
            }
        }
        assert_eq!(recomputed, *self, "hash, size or an index of the keys drifted");
        for owner in self.owned.keys() {
            assert!(clients.require(*owner).is_ok(), "{owner} owns something and does not live");
        }
    }
}
