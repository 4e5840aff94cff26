//! Requests and responses of the routes for keys as a tree. This is ZooKeeper's view of the keys: each key has a
//! parent, children, versions and an access list.
//!
//! A rule of an access list is a string as in `zkCli.sh`: `world:anyone:r`, `digest:USER:HASH:cdrwa`,
//! `ip:10.0.0.0/8:rw`, `sasl:kafka:cdrwa` or `x509:CN=kafka:r`. The letters stand for create, delete, read, write and
//! admin.

use serde::{Deserialize, Serialize};

use crate::endpoint::UnparsedBody;
use crate::types::{Encoding, Schema};

endpoints! {
    group "tree";

    /// Read a key with its metadata and its children.
    READ: Endpoint<(), TreeQuery, TreePath> = GET "/v1/tree", "readPath";

    /// Execute steps in order as one atomic transaction. An error identifies the step that failed.
    CHANGE: Endpoint<(), UnparsedBody<TreeTransaction>, TreeAnswer> = POST "/v1/tree", "changeTree";

    /// Import keys from another system, with their metadata.
    IMPORT: Endpoint<(), UnparsedBody<TreeImport>, TreeImported> = POST "/v1/tree:import", "importTree", repeatable;
}

query! {
    /// The query of [`READ`].
    TreeQuery {
        /// The key. The default is the root.
        key: Option<String>,
        /// The value of `next` from the previous page of children.
        after: Option<String>,
        /// Bypasses the access lists. This needs the role `admin`.
        admin: bool,
    }
}

/// The response to `GET /v1/tree`: a path with a page of its children.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TreePath {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The key with its value and metadata.
    pub path: TreeKey,
    /// The revision that created the key. Zero for an implicit directory, which exists only because there are keys
    /// below it.
    pub created: u64,
    /// The revision that last set its value.
    pub revision: u64,
    /// The number of its children.
    pub child_count: u32,
    /// The session that owns the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The names of children.
    pub children: Vec<String>,
    /// The value of `after` for the next page, if there are more children.
    pub next: Option<String>,
}

/// A key with its value and metadata, such as versions and timestamps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TreeKey {
    /// The key. The root is empty.
    pub key: String,
    /// The value. Absent if the key has no value, which is different from an empty value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The encoding of `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// The access list, with rules like `world:anyone:r`. A read includes it only if the caller is allowed to set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<Vec<String>>,
    /// True for a container: a key that is removed a few seconds after its last child is removed.
    pub container: bool,
    /// The idle timeout. The key is removed when it has had no children and no write for this long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
    /// The number of times that the value was set after the creation.
    pub version: u32,
    /// The number of times that the access list was set after the creation.
    pub access_version: u32,
    /// The number of children that were ever created. The next numbered child gets this number.
    pub children_created: u64,
    /// The time of creation, in milliseconds since 1970. Zero if it is not known.
    pub created_unix_ms: u64,
    /// The time at which the value was last set.
    pub modified_unix_ms: u64,
}

/// The body of `POST /v1/tree`: steps that are executed in order, as one atomic transaction.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TreeTransaction {
    /// The steps.
    pub steps: Vec<TreeTransactionStep>,
    /// True to bypass the access lists. This needs the role `admin`.
    #[serde(default)]
    pub admin: bool,
}

/// One step. It has exactly one of `create`, `set`, `set_access`, `delete` and `check`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct TreeTransactionStep {
    /// The key to create. Its parent must exist.
    pub create: Option<String>,
    /// The key whose value is set.
    pub set: Option<String>,
    /// The key whose access list is set.
    pub set_access: Option<String>,
    /// The key to remove. It must have no children.
    pub delete: Option<String>,
    /// The key that must exist.
    pub check: Option<String>,
    /// The version that the key must have. With `set_access`, this is the version of its access list.
    pub version: Option<u32>,
    /// With `create` and `set`: the value.
    pub value: Option<String>,
    /// The encoding of `value`.
    pub value_encoding: Option<Encoding>,
    /// With `create` and `set_access`: rules like `world:anyone:r`. By default, a new key allows everything to anyone.
    pub access: Option<Vec<String>>,
    /// With `create`: appends a sequence number of ten digits to the key.
    pub numbered: bool,
    /// With `create`: the session that owns the key.
    pub session: Option<String>,
    /// With `create`: makes the key a container, which is removed a few seconds after its last child is removed.
    pub container: bool,
    /// With `create`: the idle timeout. The key is removed when it has had no children and no write for this long.
    pub idle_ms: Option<u64>,
}

/// The results of the steps of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TreeAnswer {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// One result for each step.
    pub results: Vec<TreeStepResult>,
}

/// The result of one step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TreeStepResult {
    /// The key, with its number if it is numbered.
    pub key: String,
    /// The version of the value after the step, unless the key was removed or only checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
}

/// The body of `POST /v1/tree:import`: keys from another system with their metadata, which are stored atomically.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TreeImport {
    /// The keys, with children listed before their parent. They replace existing keys with the same names.
    pub keys: Vec<ImportedTreeKey>,
    /// The revisions of the cluster continue above this number.
    #[serde(default)]
    pub above: u64,
}

/// One key of an import. Its fields have the same meaning as in the response to a read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedTreeKey {
    /// The key. The root is empty.
    pub key: String,
    /// The value.
    pub value: Option<String>,
    /// The encoding of `value`.
    pub value_encoding: Option<Encoding>,
    /// The access list. The default allows everything to anyone.
    pub access: Option<Vec<String>>,
    /// True for a container.
    #[serde(default)]
    pub container: bool,
    /// The time for which the key may be idle. It counts from the import.
    pub idle_ms: Option<u64>,
    /// The version of the value.
    #[serde(default)]
    pub version: u32,
    /// The version of the access list.
    #[serde(default)]
    pub access_version: u32,
    /// The number of the next numbered child. It never decreases.
    #[serde(default)]
    pub children_created: u64,
    /// The time of creation.
    #[serde(default)]
    pub created_unix_ms: u64,
    /// The time of the last write.
    #[serde(default)]
    pub modified_unix_ms: u64,
}

/// The response to an import.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TreeImported {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The revision of all keys of the request.
    pub revision: u64,
}
