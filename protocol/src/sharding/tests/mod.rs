//! The laws of sharded actors, in a simulated cluster, and scripts for the rules that the laws rest on.

mod cluster;
mod laws;
mod scripts;
mod world;

use self::laws::Law;
use self::world::{Counts, Faults, simulate};
use crate::coverage::sized;
use crate::mutants::{self, Bug};

/// Runs so many seeds, of which none may break a law, and at most one in 200 may be congested.
fn lawful(seeds: u64, faults: Faults) -> Vec<Counts> {
    let run = |seed| simulate(seed, faults).unwrap_or_else(|law| panic!("seed {seed} breaks {law:?} with {faults:?}"));
    let runs = Vec::from_iter((0..seeds).map(run));
    let congested = Vec::from_iter((0..runs.len()).filter(|seed| runs[*seed].was_congested));
    assert!(congested.len() <= runs.len() / 200, "these seeds are congested with {faults:?}: {congested:?}");
    runs
}

#[test]
fn no_seed_breaks_a_law() {
    for (faults, seeds) in [(Faults::Actors, sized(15, 1000)), (Faults::All, sized(30, 3000))] {
        let counts = lawful(seeds, faults).into_iter();
        let (handled, failed) = counts.fold((0, 0), |sum, it| (sum.0 + it.handled, sum.1 + it.failed));
        assert!(handled > failed && failed > 0, "{handled} messages were handled, and {failed} failed");
    }
}

#[test]
fn joins_drains_and_a_full_shutdown_lose_no_message() {
    let runs = lawful(sized(15, 1000), Faults::None);
    for (seed, counts) in runs.iter().enumerate().filter(|(_, counts)| !counts.was_congested) {
        assert_eq!((counts.handled, counts.failed), (counts.accepted, 0), "seed {seed}");
    }
}

#[test]
fn every_deliberate_bug_breaks_its_law() {
    for (bug, faults, law) in [
        (Bug::ReleasesRunningActors, Faults::All, Law::OneInstance),
        (Bug::AcceptsLateBatches, Faults::All, Law::InOrder),
        (Bug::RepeatsLostBatches, Faults::All, Law::AtMostOnce),
        (Bug::DropsUntakenMessages, Faults::All, Law::HandledOrReported),
        (Bug::KeepsSpentTokens, Faults::Actors, Law::GrowingTokens),
        (Bug::BlocksNestedCalls, Faults::None, Law::NoNeedlessFailure),
        (Bug::TakesWorkWhileQuiescing, Faults::None, Law::QuietAfterQuiescing),
    ] {
        mutants::set(Some(bug));
        assert!((0..200).any(|seed| simulate(seed, faults).err() == Some(law)), "{bug:?} was not found");
    }
}
