//! Keys: the key-value store, and its view as a tree.

pub mod folders;
pub mod idempotency;
pub mod kv;
pub mod tree;
