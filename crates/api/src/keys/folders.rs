//! Keys viewed as directories: `/v1/folders`. A directory is a key prefix that ends with `/`.

use serde::{Deserialize, Serialize};

use crate::types::{Key, Schema};

endpoints! {
    group "keys";

    /// List the keys and directories (key prefixes that end with `/`) at one level, with the number of keys in each
    /// directory.
    LIST: Endpoint<(), FoldersQuery, Level> = GET "/v1/folders", "listFolders";
}

query! {
    /// The query of [`LIST`].
    FoldersQuery {
        /// The prefix that all keys of the level share, such as `users/`.
        prefix: Option<String>,
        /// Returns the entries after this key, or after all keys in this directory.
        after: Option<String>,
        /// The maximum number of entries, at most 1000.
        limit: Option<u32>,
        /// Returns only the directories, without the keys at this level.
        folders_only: bool,
    }
}

paged!(FoldersQuery);
rows!(Level<LevelEntry> in entries);

/// One page of the directories and keys at one level, sorted by name.
///
/// This is not a consistent snapshot: a key that is created or deleted during the request may or may not be counted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Level<T = LevelEntry> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The directories and keys.
    pub entries: Vec<T>,
    /// The value of `after` for the next page, if there may be more entries. A page may be short or empty even though
    /// more pages follow.
    pub next: Option<String>,
}

/// A directory or a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LevelEntry {
    /// The full name, including the prefix. The name of a directory ends with `/`.
    pub name: String,
    /// The number of keys in the directory, at any depth. It is 1 for a key.
    pub keys: u64,
    /// True if the directory may contain more keys than `keys` reports. Counting stops when half of the request's time
    /// limit (`X-Timeout-Ms`) has passed.
    pub is_lower_bound: bool,
    /// The key without its value. Absent for a directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Key>,
}
