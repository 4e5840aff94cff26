//! Tests of the consensus core alone: golden scripts for single rules, random faults from seeds, and a model checker.

#![allow(clippy::disallowed_methods, reason = "a test may ask its environment which seeds to run")]

mod disks;
mod failover;
mod founding;
mod garbage;
mod laws;
#[cfg(feature = "mutants")]
mod model;
#[cfg(feature = "mutants")]
mod mutants;
#[path = "../support/queue.rs"]
mod queue;
mod script;
mod swarm;
mod text;
mod world;
