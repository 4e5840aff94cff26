//! Checks that the swarm finds every deliberate bug. If it misses one, it could also miss a real bug.
//!
//! `cargo test -p tenure-protocol --features mutants --test core every_deliberate_bug -- --nocapture`

use std::panic;

use tenure_protocol::consensus::mutants::{Bug, set};

use crate::swarm::{Run, play};

/// Number of seeds in which the swarm must find a bug.
const SEEDS: u64 = 12_000;

#[test]
fn every_deliberate_bug_is_found() {
    panic::set_hook(Box::new(|_| {})); // Panics are expected here. Their messages are printed below.
    let mut survivors = Vec::new();
    let asked = std::env::var("TENURE_BUG").ok();
    // The model checker tests this bug.
    let bugs = Bug::ALL.iter().copied().filter(|bug| *bug != Bug::ChangesTooEarly);
    for bug in bugs.filter(|bug| asked.as_ref().is_none_or(|asked| format!("{bug:?}") == *asked)) {
        set(Some(bug));
        let mut steps = 0;
        let found = (0..SEEDS).find_map(|seed| {
            let mut run = Run::new(seed);
            if matches!(bug, Bug::ForgetsCommits | Bug::TrustsLostLinks) {
                run = run.with_restores();
            }
            // This bug breaks no law, but the cluster does not recover from faults.
            run.must_heal = bug == Bug::IgnoresHigherEpochs;
            let outcome = play(run);
            outcome.map(|run| steps += run.world.steps).err().map(|why| (seed, why))
        });
        match found {
            Some((seed, why)) => println!("{bug:?}: seed {seed}, after {steps} steps: {why}"),
            None => survivors.push(bug),
        }
    }
    let _ = panic::take_hook();
    assert!(survivors.is_empty(), "not found: {survivors:?}");
}
