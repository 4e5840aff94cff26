//! The HTTP interface of Tenure: its requests, responses and errors, and a client for it.
//!
//! This crate is a part of `tenure`, which re-exports the names that are meant for applications. All other names may
//! change in any release.

#[macro_use]
pub mod endpoint;
#[macro_use]
pub mod pages;
#[macro_use]
mod words;

pub mod access;
pub mod actors;
pub mod address;
pub mod client;
pub mod cluster;
pub mod coordination;
pub mod cron;
pub mod diagnostic;
mod document;
mod encoding;
pub mod escaping;
pub mod keys;
pub mod migration;
pub mod openapi;
pub mod parse;
pub mod paths;
pub mod problem;
mod request;
pub mod routes;
pub mod secret_files;
pub mod signpost;
pub mod stream;
pub mod tasks;
pub mod text;
pub mod trace_context;
pub mod types;
pub mod zones;
