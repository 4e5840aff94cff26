//! Tests of the gateway on a real replicated state, without sockets and clocks.
//!
//! They cover the cases that real clients cannot provoke at will. The ordinary semantics are in `tests/zookeeper/` at
//! the top of the repository.

mod cluster;
mod limits;
mod logins;
mod malformed;
mod messages;
mod order;
mod pipelines;
mod sessions;
mod wire;
