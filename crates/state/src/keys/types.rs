//! Requests, answers and change events for keys.
//!
//! # Invariants
//!
//! * A key belongs to at most one session and is removed when that session ends. A write without an owner
//!   makes the key independent of sessions.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::RightId;
use crate::types::{ClusterTime, Fence, Revision, SessionId};

/// Sets a key. Answered with the revision of the write, and for a sequence also with the complete key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Put {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Bytes,
    /// The precondition.
    pub expect: Expect,
    /// The session that owns the key. The key is removed when this session ends. Without an owner the key remains, even
    /// if it had an owner before.
    pub owner: Option<SessionId>,
    /// Time until the key is removed, in cluster time. Without it the key does not expire, even if it had a time to live before.
    pub ttl: Option<Duration>,
    /// Appends the revision of this write to the key, with 20 digits. The resulting keys sort in the order of their creation.
    pub sequence: bool,
}

impl Put {
    /// Returns a write without preconditions, owner or expiry.
    pub fn new(key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        let (key, value, expect) = (key.into(), value.into(), Expect::Any);
        Self { key, value, expect, owner: None, ttl: None, sequence: false }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        80 + self.key.len() + self.value.len()
    }

    /// Returns the key that a write at this revision sets.
    #[must_use]
    pub fn key_at(&self, revision: Revision) -> String {
        self.written_key(revision).into_owned()
    }

    /// Returns the same key without a copy, unless it is a sequence.
    pub(super) fn written_key(&self, revision: Revision) -> Cow<'_, str> {
        if self.sequence {
            format!("{}{:0SEQUENCE_DIGITS$}", self.key, revision.0).into()
        } else {
            Cow::from(&self.key)
        }
    }
}

/// Removes a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Delete {
    /// The key.
    pub key: String,
    /// The precondition.
    pub expect: Expect,
}

/// Replaces the value of an existing key. Unlike a [`Put`], it keeps the key's owner and its expiry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Update {
    /// The key.
    pub key: String,
    /// The new value.
    pub value: Bytes,
    /// The precondition.
    pub expect: Expect,
}

/// The precondition of a write to a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Expect {
    /// The write has no precondition.
    #[default]
    Any,
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key was last written at this revision. Zero means that the key does not exist.
    Revision(Revision),
}

/// Reads and writes several keys in one step. Executes `then` if all conditions hold, and `or_else` if not.
///
/// All writes have the same revision. If one operation is refused, nothing is changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions.
    pub when: Vec<Condition>,
    /// Operations that are executed in order if all conditions hold.
    pub then: Vec<KeyOperation>,
    /// Operations that are executed in order if a condition does not hold.
    pub or_else: Vec<KeyOperation>,
}

impl Transaction {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let condition = |condition: &Condition| match condition {
            Condition::Key { key, .. } => 40 + key.len(),
            Condition::Value { key, value } => 40 + key.len() + value.len(),
            Condition::Lives(_) => 20,
            Condition::Held { right, .. } => 40 + right.name.len(),
        };
        let operation = |operation: &KeyOperation| match operation {
            KeyOperation::Get(key) => 20 + key.len(),
            KeyOperation::Put(put) => 10 + put.size(),
            KeyOperation::Delete(delete) => 40 + delete.key.len(),
            KeyOperation::Update(update) => 50 + update.key.len() + update.value.len(),
        };
        let branches = self.then.iter().chain(&self.or_else).map(operation).sum::<usize>();
        30 + branches + self.when.iter().map(condition).sum::<usize>()
    }
}

/// A condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// A key exists, does not exist, or has a certain revision.
    Key {
        /// The key.
        key: String,
        /// The expected state of the key.
        expect: Expect,
    },
    /// A key has exactly this value.
    Value {
        /// The key.
        key: String,
        /// The value.
        value: Bytes,
    },
    /// A client session exists.
    Lives(SessionId),
    /// The grant of a primitive is live: the claim with this fencing token still holds the primitive.
    Held {
        /// The primitive.
        right: RightId,
        /// The fencing token of the grant, or of a sharded actor that has started under it.
        fence: Fence,
    },
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyOperation {
    /// Reads a key. The result includes the writes of preceding operations.
    Get(String),
    /// Sets a key.
    Put(Put),
    /// Removes a key, if it exists.
    Delete(Delete),
    /// Replaces the value of a key. The transaction is refused if the key does not exist.
    Update(Update),
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Transacted {
    /// True if all conditions held.
    pub held: bool,
    /// The result of each operation in the executed branch.
    pub results: Vec<KeyResult>,
    /// The revision of all writes. If nothing was written, the newest revision of the state.
    pub revision: Revision,
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyResult {
    /// The key's value, if it has one.
    Found(Option<Value>),
    /// The key was set. For a sequence this is the complete key.
    Written(String),
    /// True if the key existed and was removed.
    Deleted(bool),
}

impl Transacted {
    /// Returns the approximate size in memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let bytes = |result: &KeyResult| match result {
            KeyResult::Found(found) => 64 + found.as_ref().map_or(0, |value| value.value.len()),
            KeyResult::Written(key) => 32 + key.len(),
            KeyResult::Deleted(_) => 32,
        };
        self.results.iter().map(bytes).sum::<usize>() as u64
    }
}

/// A key's value, with its revisions, owner and expiry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Value {
    /// The value.
    pub value: Bytes,
    /// The revision that created the key.
    pub created: Revision,
    /// The revision of the last write.
    pub modified: Revision,
    /// The session that owns the key.
    pub owner: Option<SessionId>,
    /// The cluster time at which the key is removed.
    pub expires: Option<ClusterTime>,
}

/// A request for a page of keys in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct List {
    /// Only keys with this prefix.
    pub prefix: String,
    /// Only keys after this one. An empty string begins with the first key.
    pub after: String,
    /// The greatest number of keys in the answer. The answer has fewer if values are large.
    pub limit: u32,
    /// True if the values are not needed. They are then empty in the answer.
    pub keys_only: bool,
}

/// A page of keys in their order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeyPage {
    /// The keys and their values.
    pub entries: Vec<(String, Value)>,
    /// True if there are more keys after this page.
    pub more: bool,
    /// The revision of the state that was read.
    pub at: Revision,
}

/// A request for changes of keys after a revision. It waits until there are some, unless the read is linearizable.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Watch {
    /// Only keys with this prefix.
    pub prefix: String,
    /// Only changes with greater revisions than this.
    pub after: Revision,
}

/// All changes of the watched keys between two revisions, in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Changes {
    /// The changes. Empty if nothing has happened for some time.
    pub changes: Vec<KeyChange>,
    /// The changes are complete up to and including this revision. The next watch should begin after it.
    pub next: Revision,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeyChange {
    /// The revision. Changes with the same revision happened in one step.
    pub revision: Revision,
    /// The key.
    pub key: Arc<str>,
    /// The kind of change.
    pub what: KeyEvent,
}

/// The kind of change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyEvent {
    /// The key was set.
    Put(Value),
    /// The key was removed.
    Deleted(KeyEnd),
}

/// The reason why a key was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyEnd {
    /// A client or a task removed it.
    Deleted,
    /// The session that owned it has ended.
    SessionEnded,
    /// Its time to live has passed.
    Expired,
}

/// The number of digits that a sequence appends to a key. It is enough for every revision, so the keys sort by revision.
pub const SEQUENCE_DIGITS: usize = 20;
