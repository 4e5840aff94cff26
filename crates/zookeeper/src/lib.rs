//! ZooKeeper's client protocol on the keys of Tenure, without any I/O.
//!
//! [`Gateway`] is the server of one node. It takes the bytes of its clients, the responses of the cluster and the
//! changes of the tree (its *news*). It returns bytes for its clients and calls to the cluster. It stores nothing that
//! outlives a connection: znodes are keys, and sessions are sessions of the cluster.
//!
//! [`wire`] has the encoding in both directions, so clients can use it, too.

pub mod acl;
mod gateway;
pub mod jaas;
pub mod sasl;
mod watches;
pub mod wire;
mod words;
mod writes;
mod znodes;

pub use gateway::{Config, ConnectionId, Effect, EnsembleView, Gateway, Input, ServerMode, Service};
