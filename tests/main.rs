//! Tests with real processes that are really killed.
//!
//! Every test starts the binary itself, kills, pauses or disconnects the processes, and then checks the guarantees:
//! each acknowledged write can be read, and each result is recorded once. A file outside the cluster shows how often
//! the work was really done.
//!
//! # Invariants
//!
//! * Tests wait for conditions and not for time. No test asserts how long something took.
//! * One cluster runs at a time, because a machine with two processors cannot keep the timeouts of several.

mod access;
mod cluster;
mod command_line;
mod coordination;
mod faults;
mod keys;
mod stories;
mod support;
mod tasks;
