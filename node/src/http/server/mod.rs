//! The parts that all routes share: connections, routing, bodies, streams and errors.

pub(crate) mod app;
pub(crate) mod auditing;
pub(crate) mod body;
pub(crate) mod budget;
mod cluster_id;
pub(crate) mod editions;
pub(crate) mod entrance;
pub(crate) mod explain;
pub(crate) mod handshakes;
pub(crate) mod input;
pub(crate) mod listening;
pub(crate) mod outages;
mod own_state;
pub(crate) mod panics;
pub(crate) mod problem;
mod router;
pub(crate) mod routes;
pub(crate) mod socket;
pub(crate) mod stale;
pub(crate) mod streams;
mod time_limit;
mod upload;
mod write_watch;
