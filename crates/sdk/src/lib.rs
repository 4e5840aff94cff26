//! The client library of Tenure: the [`Client`](client::Client) that applications call, and the context that handlers
//! get. It knows no server.
//!
//! This crate is a part of `tenure`, which re-exports the names that are meant for applications. All other names may
//! change in any release. Read the documentation there: the links to `Node`, `Builder` and `#[task]` are relative to it.

pub mod access;
pub mod actors;
mod canonical;
pub mod client;
pub mod cluster;
pub mod coordination;
pub mod error;
#[doc(hidden)]
pub mod fixtures;
pub mod handler;
pub mod job_refusal;
pub mod keys;
pub mod migration;
pub mod os;
mod refusal;
pub mod remote;
pub mod start;
pub mod step_refusal;
pub mod steps;
pub mod tasks;
