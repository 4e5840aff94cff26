//! Keys as folders: `/v1/folders`. A folder is the beginning of some keys, up to and with a `/`.

use serde::{Deserialize, Serialize};

use crate::types::{Key, Schema};

endpoints! {
    group "keys";

    /// List the folders and keys of one level, with the number of keys in each folder.
    LIST: Endpoint<(), FoldersQuery, Level> = GET "/v1/folders", "listFolders";
}

query! {
    /// The query of [`LIST`].
    FoldersQuery {
        /// The beginning of all keys of the level, such as `users/`.
        prefix: Option<String>,
        /// The page begins after this key, or after all keys of this folder.
        after: Option<String>,
        /// The maximum number of entries, at most 1000.
        limit: Option<u32>,
        /// Only the folders, and none of the keys beside them.
        folders_only: bool,
    }
}

paged!(FoldersQuery);
rows!(Level<LevelEntry> in entries, next |page, _| page.next.as_deref());

/// One page of the folders and keys of a level, in the order of their names.
///
/// It is no snapshot: a key that is created or deleted during the request may or may not be counted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Level<T = LevelEntry> {
    /// The schema of this document.
    pub schema: Schema,
    /// The folders and keys.
    pub entries: Vec<T>,
    /// The value of `after` for the next page, if there may be more entries. A page may be short or empty before the end.
    pub next: Option<String>,
}

/// A folder or a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LevelEntry {
    /// The whole name, with the prefix. That of a folder ends with `/`.
    pub name: String,
    /// The number of keys in the folder, at any depth. It is 1 for a key.
    pub keys: u64,
    /// True if the folder may have more keys than `keys`, because half of the time limit (`X-Timeout-Ms`) had passed.
    pub is_lower_bound: bool,
    /// The key without its value. Absent for a folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Key>,
}
