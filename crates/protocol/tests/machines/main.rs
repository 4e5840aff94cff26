//! Simulation of masters, workers and clients. Links break, nodes crash and restart, and the leader changes.
//!
//! The log is one state without faults of its own. Consensus has its own tests, so every failure here is a bug of these
//! three state machines.
//!
//! Unlike the simulation of whole nodes, it also has worlds whose only fault is a broken node or a task that kills its
//! workers. Only those can show that such a fault fails no other task.
//!
//! A failing seed is printed. `TENURE_SEED=7 cargo test -p tenure-protocol --test machines -- --nocapture` runs only
//! seed 7. `TENURE_SEEDS` is the number of seeds.

#![allow(clippy::disallowed_methods)] // The test reads its seed from the environment, which the state machines must not use.

#[path = "../support/queue.rs"]
mod queue;
mod world;

use std::env;
use std::panic;

use tenure_protocol::NodeId;
use world::{Culprit, World};

/// Runs one seed: first client calls with faults, then without faults until everything is done.
fn run(seed: u64) -> World {
    let mut world = World::new(seed);
    world.run();
    world.check_end();
    world
}

#[test]
fn everything_asked_for_is_done_once_whatever_breaks() {
    let number = |name| env::var(name).ok()?.parse::<u64>().ok();
    if let Some(seed) = number("TENURE_SEED") {
        println!("{}", run(seed).summary());
        return;
    }
    let first = number("TENURE_FIRST_SEED").unwrap_or(1);
    for seed in first..first + number("TENURE_SEEDS").unwrap_or(20) {
        if let Err(cause) = panic::catch_unwind(|| run(seed)) {
            println!(
                "seed {seed} fails: TENURE_SEED={seed} cargo test -p tenure-protocol --test machines -- --nocapture"
            );
            panic::resume_unwind(cause);
        }
    }
}

/// Runs one seed in which `culprit` is the only fault. Returns the number of failed tasks that kill their workers.
fn run_with(culprit: Culprit, seed: u64) -> usize {
    let mut world = World::with_culprit(seed, culprit);
    world.run();
    world.check_end();
    world.check_innocents()
}

#[test]
fn a_node_on_which_everything_fails_fails_no_task() {
    for seed in 1..=10 {
        run_with(Culprit::Node(NodeId(1 + seed % 3)), seed);
    }
}

#[test]
fn a_task_that_kills_its_workers_fails_alone() {
    let failed: usize = (1..=10).map(|seed| run_with(Culprit::Tasks, seed)).sum();
    assert!(failed > 10, "only {failed} tasks have killed their workers");
}

/// Checks that the deliberate bugs of task placement are found, each in a world with the matching fault.
#[cfg(feature = "mutants")]
#[test]
fn every_deliberate_bug_of_placement_is_found() {
    use tenure_protocol::mutants::{Bug, set};
    for (bug, culprit) in
        [(Bug::RetriesWhereItFailed, Culprit::Node(NodeId(2))), (Bug::SuspectsRunTogether, Culprit::Tasks)]
    {
        set(Some(bug));
        let found = (1..=50).find(|&seed| panic::catch_unwind(|| run_with(culprit, seed)).is_err());
        set(None);
        println!("{bug:?}: seed {}", found.unwrap_or_else(|| panic!("{bug:?} is not found")));
    }
}

#[test]
fn one_seed_gives_one_history() {
    assert_eq!(run(1).summary(), run(1).summary());
}
