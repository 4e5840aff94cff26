//! The commands of the binary `tenure` that talk to a running cluster.
//!
//! Each command is a module with `Args` and `async fn run(args, &Frame) -> Result<Exit, Diagnostic>`. The
//! [`CommandFrame`](shell::frame::CommandFrame) gives the command the cluster and the output. The binary calls it
//! through [`Start`].

#![allow(missing_docs, reason = "clap shows the comment of a type as help, and only the binary uses this crate")]
#![allow(rustdoc::private_intra_doc_links, reason = "the comments are read together with the private items")]

pub mod access;
pub mod actors;
pub mod cluster;
pub mod coordination;
pub mod keys;
pub mod shell;
pub mod start;
pub mod tasks;

pub use start::{CommandFuture, Start, explain, top};
