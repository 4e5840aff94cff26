//! Keys: the key-value store, and its view as a tree.

pub mod kv;
pub mod zookeeper;
