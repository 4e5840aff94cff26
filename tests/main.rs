//! Tests with real processes that are really killed.
//!
//! Every test starts the binary itself, kills, pauses or disconnects the processes, and then checks the guarantees:
//! each acknowledged write can be read, and each result is recorded once. A file outside the cluster shows how often
//! the work was really done.
//!
//! # Invariants
//!
//! * Tests wait for conditions and not for time. No test asserts how long something took.
//! * Tests run at the same time, as many as [`support::Turn`] allows. They share no port and no directory.
//! * Clusters have the long timeouts of the profile `wan`, so a busy machine causes no election and loses no worker.
//!   A test that asks for [`support::lan`] tolerates both.
//! * `cargo test` runs only the tests of each subject's main job, which take a few seconds each. Every other test that
//!   starts a node has `#[ignore = "slow"]`, and `tests/slow` runs it.
//! * A long test has a quick size and a full one, with the same checks ([`support::sized`]).

mod access;
mod actors;
mod chaos;
mod cluster;
mod command_line;
mod coordination;
mod faults;
mod files;
mod keys;
mod loads {
    mod memory {
        mod floods;
        mod slow_clients;
    }
}
mod stories;
mod support;
mod tasks;
