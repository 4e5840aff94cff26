//! Clusters of real processes on one machine, for `tenure dev`, `tenure demo`, `tenure bench` and the process tests.

#![allow(missing_docs, reason = "clap shows the comment of a type as help, and only the binary uses this crate")]

pub mod actors;
pub mod bench;
pub mod demo;
pub mod dev;
pub mod process_table;
pub mod processes;

cli::commands! {
    bench::Args => bench::run,
    bench::primitives::Holder => bench::primitives::hold,
    demo::Args => demo::run,
    dev::Args => dev::run,
}
