//! The commands that run a cluster on this machine: `tenure dev`, `tenure demo` and `tenure bench`.

#![allow(
    missing_docs,
    reason = "clap shows the comment of a type as help, and only the binary and its tests use this crate"
)]

pub mod actors;
pub mod bench;
pub mod demo;
pub mod dev;
pub mod process_table;

tenure_cli::commands! {
    bench::Args => bench::run,
    demo::Args => demo::run,
    dev::Args => dev::run,
}
