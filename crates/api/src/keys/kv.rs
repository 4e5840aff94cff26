//! The HTTP endpoints of the key-value store: keys, their changes, and transactions.
//!
//! For example, `PUT /v1/kv/config/colour` writes a key, and `GET /v1/kv?prefix=config/&watch=true` streams the changes
//! under a prefix. The file has the endpoints, then their query parameters, and then the JSON bodies.
//!
//! In `endpoints!`, `Endpoint<P, I, A>` gives the types of the path parameter, the request and the response. The block
//! after an endpoint only adds details to the OpenAPI document, such as headers and further responses.
//!
//! Responses with a list have a type parameter for its items, so that the CLI can read each item as a `Document`, which
//! also keeps the item's JSON for printing.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::endpoint::{Endpoint, Name, UnparsedBody, Upload};
use crate::request::RawResponse;
use crate::types::{Encoding, Schema, decoded};

endpoints! {
    group "keys";

    /// List or watch keys.
    LIST: Endpoint<(), KeysQuery, Keys> = GET "/v1/kv", "listKeys" {
        .status(200, "A page of keys, sorted by name.")
        .with(watchable)
    };

    /// Read a key, or watch all keys that have it as a prefix.
    GET: Endpoint<Name, KeyQuery, RawResponse> = GET "/v1/kv/{*key}", "getKey" {
        .header("If-Match", "The revision that the key must have.")
        .header("If-None-Match", "The revision that the client already has.")
        .order(&["history", "watch", "from", "cluster_id", "snapshot", "wait"])
        .other(200, "application/octet-stream", "The value. `X-Revision` and `ETag` contain its revision.")
        .answer::<Key>(200, "With `Accept: application/json`: the key.")
        .answer::<KeyHistory>(200, "With `history`: at most 20 changes.")
        .empty(304, "The key is still at the revision in `If-None-Match`.")
        .with(watchable)
    };

    /// Write a key.
    PUT: Endpoint<Name, Upload<PutQuery>, WrittenKey> = PUT "/v1/kv/{*key}", "putKey" {
        .header("If-Match", "The revision that the key must have, or `*` if it must exist.")
        .header("If-None-Match", "`*` if the key must not exist.")
        .with(super::idempotency::headers)
        .bytes("The value, at most 1 MiB.")
        .status(201, "The key was created.")
        .status(200, "The value was replaced.")
    };

    /// Delete a key.
    DELETE: Endpoint<Name, (), WrittenKey> = DELETE "/v1/kv/{*key}", "deleteKey" {
        .header("If-Match", "The revision that the key must have.")
        .header("If-None-Match", "`*` if the key must not exist.")
        .with(super::idempotency::headers)
    };

    /// Read and write several keys in one atomic transaction.
    TRANSACT: Endpoint<(), UnparsedBody<Transaction>, TransactionAnswer> = POST "/v1/txn", "runTransaction" {
        .with(super::idempotency::headers)
    };
}

/// [`LIST`] with the parameters `watch` and `wait`.
pub const CHANGES: Endpoint<(), KeysQuery, KeyChanges> = LIST.answering();

/// The header in which a watch or a new session names its cluster. The client sends it back in later requests.
pub const CLUSTER_ID: &str = "x-cluster-id";

/// Adds the headers and responses of a watch to the OpenAPI document, which a test generates.
#[cfg(test)]
fn watchable(operation: &mut crate::openapi::OpenApiOperation<'_>) {
    operation
        .header_after("from", "Last-Event-ID", "With `watch`: the same as `from`. It takes precedence.")
        .header_after("cluster_id", "X-Cluster-Id", "With `watch`: the same as `cluster_id`. It takes precedence.")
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
        /// Selects only keys that begin with this string.
        prefix: Option<String>,
        /// Returns the items after this one.
        after: Option<String>,
        /// The maximum number of items to return.
        limit: Option<u32>,
        /// Omits the values.
        keys_only: bool,
        /// Watches for changes instead of returning the current values.
        watch: bool,
        /// With `watch`: returns the changes after this revision.
        from: Option<u64>,
        /// With `from`: the cluster that has issued that revision, as the header `X-Cluster-Id` of a watch names it. If
        /// another cluster responds, the watch reports a gap.
        cluster_id: Option<String>,
        /// With `watch`: sends the existing keys first. Only a stream can do that, so omit `wait`.
        snapshot: bool,
        /// With `watch`: returns a single response instead of a stream, and waits at most this long for changes.
        wait: Option<Duration>,
    }
    // These parameters have no meaning in the given query, so an invalid value is not an error.
    ignores |query| if query.watch { &["limit"] } else { &["from", "wait"] }
}

paged!(KeysQuery);
rows!(Keys<Key> in keys, partial |page, _| page.more);
rows!(KeyChanges<KeyChange>);

query! {
    /// The query of [`GET`].
    KeyQuery {
        /// Watches for changes instead of returning the current values.
        watch: bool,
        /// With `watch`: returns the changes after this revision.
        from: Option<u64>,
        /// With `from`: the cluster that has issued that revision, as the header `X-Cluster-Id` of a watch names it. If
        /// another cluster responds, the watch reports a gap.
        cluster_id: Option<String>,
        /// With `watch`: sends the existing keys first. Only a stream can do that, so omit `wait`.
        snapshot: bool,
        /// With `watch`: returns a single response instead of a stream, and waits at most this long for changes.
        wait: Option<Duration>,
        /// Returns the most recent changes of the key, as far as the node still has them.
        history: bool,
    }
    ignores |query| if query.watch { &[] } else { &["from", "wait"] }
}

query! {
    /// The query of [`PUT`].
    PutQuery {
        /// Ties the key to this session. The key is removed when the session ends.
        session: Option<String> as Id('s'),
        /// The time to live. The key is removed after this time.
        ttl: Option<Duration>,
        /// Appends an increasing sequence number to the key, so that a new key is always created.
        seq: bool,
    }
}

/// A key with its value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Key {
    /// The name and version of the response format. Absent in lists and events.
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

/// A page of keys, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Keys<T = Key> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The keys.
    pub keys: Vec<T>,
    /// The value of `after` for the next page, if there may be more keys.
    pub next: Option<String>,
    /// Deprecated: use `next`. True if there is a next page.
    pub more: bool,
    /// The revision of the state that was read.
    pub revision: u64,
}

/// The response to a write or a deletion of a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WrittenKey {
    /// The name and version of the response format, always `tenure/v1`.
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
    /// The revision of the change. Changes with the same revision happened atomically.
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

/// The changes to the watched keys after a revision, in order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct KeyChanges<T = KeyChange> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The changes. Empty if none occurred before the wait expired.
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

/// A request to read and write several keys atomically.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Transaction {
    /// The conditions.
    pub when: Vec<TransactionCondition>,
    /// The steps to execute if all conditions hold.
    pub then: Vec<TransactionStep>,
    /// The steps to execute if any condition does not hold.
    pub or_else: Vec<TransactionStep>,
}

/// A condition of a transaction. It has one of three forms: `session` alone, `held` with `fence`, or `key` with one of
/// `revision`, `absent`, `present` and `value`.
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
    /// A session that must still be alive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// A coordination primitive that must be held, written as in the field `right` of a claim, for example
    /// `lock stock`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    /// The fencing token with which `held` must be held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
}

/// A step of a transaction. It has exactly one of `get`, `put`, `update` and `delete`.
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
    /// The existing key whose value is replaced. Unlike `put`, this keeps the key's session and its expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update: Option<String>,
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

/// The response to a transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct TransactionAnswer<T = Option<StepResult>> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// True if all conditions held, so that the steps in `then` were executed. Otherwise the steps in `or_else` were
    /// executed.
    pub held: bool,
    /// The revision of all writes in the transaction. If nothing was written, this is the current revision.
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

/// The recent changes of one key, as far as the responding node still has them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KeyHistory {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The changes, newest first. The first change is the write of the current value.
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
