//! Tasks: their submission, their rules and their workers.

pub mod builtin;
pub(crate) mod executor;
pub(crate) mod history;
pub(crate) mod http_workers;
pub(crate) mod registry;
pub(crate) mod used_resources;
