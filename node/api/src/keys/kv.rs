//! Keys, their changes, and transactions.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::endpoint::{Body, Endpoint, Name, Upload};
use crate::request::Raw;
use crate::types::{Encoding, Schema, decoded};

endpoints! {
    group "keys";

    /// List or watch keys.
    LIST: Endpoint<(), KeysQuery, Keys> = GET "/v1/kv", "listKeys" {
        .status(200, "A page of keys, in the order of their names.")
        .with(watchable)
    };

    /// Read a key, or watch the keys that begin with it.
    GET: Endpoint<Name, KeyQuery, Raw> = GET "/v1/kv/{*key}", "getKey" {
        .header("If-Match", "The revision that the key must have.")
        .header("If-None-Match", "A revision that the client has already.")
        .order(&["history", "watch", "from", "snapshot", "wait"])
        .other(200, "application/octet-stream", "The value. `X-Revision` and `ETag` are its revision.")
        .answer::<Key>(200, "With `Accept: application/json`: the key.")
        .answer::<KeyHistory>(200, "With `history`: at most 20 changes.")
        .empty(304, "The key has the revision of `If-None-Match`.")
        .with(watchable)
    };

    /// Write a key.
    PUT: Endpoint<Name, Upload<PutQuery>, WrittenKey> = PUT "/v1/kv/{*key}", "putKey" {
        .header("If-Match", "The revision that the key must have, or `*` if it must exist.")
        .header("If-None-Match", "`*` if the key must not exist.")
        .bytes("The value, at most 1 MiB.")
        .status(201, "The key is new.")
        .status(200, "The value was replaced.")
    };

    /// Delete a key.
    DELETE: Endpoint<Name, (), WrittenKey> = DELETE "/v1/kv/{*key}", "deleteKey" {
        .header("If-Match", "The revision that the key must have.")
    };

    /// Read and write several keys in one step.
    TRANSACT: Endpoint<(), Body<Transaction>, TransactionAnswer> = POST "/v1/txn", "runTransaction";
}

/// [`LIST`] with the parameters `watch` and `wait`.
pub const CHANGES: Endpoint<(), KeysQuery, KeyChanges> = LIST.answering();

#[cfg(test)]
fn watchable(operation: &mut crate::openapi::Operation<'_>) {
    operation
        .header_after("from", "Last-Event-ID", "With `watch`: the same as `from`, and it has precedence.")
        .answer::<KeyChanges>(200, "With `watch` and `wait`: the next changes.")
        .events(
            "With `watch`: the events `snapshot` and `put` (`Key`), `delete` (`KeyChange`), `snapshot-end`, `progress` \
             and `resync` (`WatchedRevision`), and `problem`.",
        )
        .event::<WatchedRevision>();
}

query! {
    /// The query of [`LIST`].
    KeysQuery {
        /// Only keys that begin with this text.
        prefix: Option<String>,
        /// The page begins after this item.
        after: Option<String>,
        /// The maximum number of items.
        limit: Option<u32>,
        /// Without the values.
        keys_only: bool,
        /// Changes instead of values.
        watch: bool,
        /// With `watch`: the revision after which to begin.
        from: Option<u64>,
        /// With `watch`: the present keys come first.
        snapshot: bool,
        /// With `watch`: one answer instead of a stream, after at most this time.
        wait: Option<Duration>,
    }
    ignores |query| if query.watch { &["limit"] } else { &["from", "wait"] }
}

paged!(KeysQuery);
rows!(Keys<Key> in keys, next |page, _| page.keys.last().filter(|_| page.more).map(|last| &*last.borrow().key));
rows!(KeyChanges<KeyChange>);

query! {
    /// The query of [`GET`].
    KeyQuery {
        /// Changes instead of values.
        watch: bool,
        /// With `watch`: the revision after which to begin.
        from: Option<u64>,
        /// With `watch`: the present keys come first.
        snapshot: bool,
        /// With `watch`: one answer instead of a stream, after at most this time.
        wait: Option<Duration>,
        /// The last changes of the key, as far as the node remembers them.
        history: bool,
    }
    ignores |query| if query.watch { &[] } else { &["from", "wait"] }
}

query! {
    /// The query of [`PUT`].
    PutQuery {
        /// The key ends with this session.
        session: Option<String> as Id('s'),
        /// The key ends after this time.
        ttl: Option<Duration>,
        /// A growing number is appended to the key, so the key is always new.
        seq: bool,
    }
}

/// A key with its value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Key {
    /// The name and version of the document. Absent in lists and events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<Schema>,
    /// The key.
    pub key: String,
    /// The revision of the last write.
    pub revision: u64,
    /// The revision that created the key.
    pub created: u64,
    /// The value. Absent if the request has `keys_only`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The encoding of `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// The session that owns the key. The key is removed when this session ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The cluster time at which the key is removed, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
}

/// A page of keys, in their order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Keys<T = Key> {
    /// The name and version of the document.
    pub schema: Schema,
    /// The keys.
    pub keys: Vec<T>,
    /// True if there are more keys after the last one of this page.
    pub more: bool,
    /// The revision of the state that was read.
    pub revision: u64,
}

/// The answer to a write or a deletion of a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WrittenKey {
    /// The name and version of the document.
    pub schema: Schema,
    /// The key. With `seq`, it ends with the revision.
    pub key: String,
    /// The revision of the change.
    pub revision: u64,
}

/// A change of a key: its new value, or the reason why it was removed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KeyChange {
    /// The key.
    pub key: String,
    /// The revision of the change. Changes with the same revision happened in one step.
    pub revision: u64,
    /// The reason why the key was removed. Absent if it was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<Deletion>,
    /// The revision that created the key. Absent if it was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The new value. Absent if the key was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The encoding of `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// The session that owns the key. The key is removed when this session ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The cluster time at which the key is removed, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
}

words! {
    /// The reason why a key was removed.
    Deletion {
        /// A client or a task removed it.
        Deleted = "deleted",
        /// The session that owned it has ended.
        SessionEnded = "session-ended",
        /// Its time to live has passed.
        Expired = "expired",
    }
}

/// The changes of the watched keys after a revision, in their order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct KeyChanges<T = KeyChange> {
    /// The name and version of the document.
    pub schema: Schema,
    /// The changes. Empty if there were none until the wait expired.
    pub changes: Vec<T>,
    /// The revision for `from` in the next request.
    pub next: u64,
}

/// The data of the events `progress`, `resync` and `snapshot-end` of a watch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WatchedRevision {
    /// The revision up to which the preceding events are complete.
    pub revision: u64,
}

/// A request to read and write several keys in one step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Transaction {
    /// The conditions.
    pub when: Vec<TransactionCondition>,
    /// The steps if all conditions hold.
    pub then: Vec<TransactionStep>,
    /// The steps if a condition does not hold.
    pub or_else: Vec<TransactionStep>,
}

/// A condition of a transaction: `session`, or `held` and `fence`, or `key` and one of `revision`, `absent`, `present`
/// and `value`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct TransactionCondition {
    /// The key that is checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The revision that the key must be at.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// True if the key must not exist.
    pub absent: bool,
    /// True if the key must exist.
    pub present: bool,
    /// The value that the key must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The encoding of `value`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// The session that must not have ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The right that must be held, as in the field `right` of a claim, for example `lock stock`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    /// The fence of the grant of `held`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
}

/// A step of a transaction. It has exactly one of `get`, `put` and `delete`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct TransactionStep {
    /// The key to read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get: Option<String>,
    /// The key to write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub put: Option<String>,
    /// The key to remove.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete: Option<String>,
    /// The value to write. The default is an empty value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The encoding of `value`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// The revision that the written or removed key must be at.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// True if the written key must not exist yet.
    pub absent: bool,
    /// The session that owns the written key. The key is removed when this session ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The time until the written key is removed, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// True if the revision is appended to the name of the written key.
    pub seq: bool,
}

/// The answer to a transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct TransactionAnswer<T = Option<StepResult>> {
    /// The name and version of the document.
    pub schema: Schema,
    /// True if all conditions held, so the steps in `then` were carried out. Otherwise those in `or_else` were.
    pub held: bool,
    /// The revision of all writes. If nothing was written, the newest revision.
    pub revision: u64,
    /// The result of each step. It is `null` if a key to read does not exist.
    pub results: Vec<T>,
}

/// The result of one step of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StepResult {
    /// The key that was written. With `seq`, it ends with the revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written: Option<String>,
    /// After `delete`: true if the key existed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
    /// The revision of the last write to the key that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The revision that created the key that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The value that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The encoding of `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// The session that owns the key that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The cluster time at which the key that was read is removed, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
}

/// The recent changes of one key, as far as the asked node remembers them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KeyHistory {
    /// The schema of this document.
    pub schema: Schema,
    /// The changes, newest first. The first one is the write of the present value.
    pub changes: Vec<KeyChange>,
    /// True if there may have been earlier changes.
    pub is_cut: bool,
}

impl Key {
    /// Returns the bytes of the value.
    #[must_use]
    pub fn value(&self) -> Option<Vec<u8>> {
        decoded(self.value.as_deref(), self.value_encoding.as_ref())
    }
}

impl KeyChange {
    /// Returns the bytes of the new value.
    #[must_use]
    pub fn value(&self) -> Option<Vec<u8>> {
        decoded(self.value.as_deref(), self.value_encoding.as_ref())
    }
}

impl StepResult {
    /// Returns the bytes of the value that was read.
    #[must_use]
    pub fn value(&self) -> Option<Vec<u8>> {
        decoded(self.value.as_deref(), self.value_encoding.as_ref())
    }
}

impl From<Key> for KeyChange {
    fn from(key: Key) -> Self {
        let Key { schema: _, key, revision, created, value, value_encoding, session, expires_ms } = key;
        Self { key, revision, deleted: None, created: Some(created), value, value_encoding, session, expires_ms }
    }
}
