//! Keys: the key-value store, and its view as a tree.

pub(crate) mod kv;
pub(crate) mod revision_times;
pub(crate) mod tree;
