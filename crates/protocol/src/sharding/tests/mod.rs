//! The laws of sharded actors, in a simulated cluster, and scripts for the rules that the laws rest on.

mod callers;
mod cluster;
mod laws;
mod scripts;
mod subscriptions;
mod world;

use self::laws::Law;
use self::world::{Counts, Faults, simulate, simulate_from};
use crate::coverage::sized;
use crate::mutants::{self, Bug};

fn lawful(seed: u64, faults: Faults) -> Counts {
    simulate(seed, faults).unwrap_or_else(|law| panic!("seed {seed} breaks {law:?} with {faults:?}"))
}

#[test]
fn no_seed_breaks_a_law() {
    for (faults, seeds) in [(Faults::Actors, sized(15, 1000)), (Faults::All, sized(30, 3000))] {
        let counts = (0..seeds).map(|seed| lawful(seed, faults));
        let (handled, failed) = counts.fold((0, 0), |sum, it| (sum.0 + it.handled, sum.1 + it.failed));
        assert!(handled > failed && failed > 0, "{handled} messages were handled, and {failed} failed");
    }
}

#[test]
fn a_host_with_a_backlog_quiesces_in_time() {
    lawful(240, Faults::All);
}

#[test]
fn joins_drains_and_a_full_shutdown_lose_no_message() {
    for seed in 0..sized(15, 1000) {
        let counts = lawful(seed, Faults::None);
        assert_eq!((counts.handled, counts.failed), (counts.accepted, 0), "seed {seed}");
    }
}

#[test]
fn shards_that_move_as_a_whole_do_not_block_each_other() {
    let broken_law = |seed| simulate_from(seed, Faults::None, u64::MAX).err();
    assert_eq!((0..15).find_map(broken_law), None);
    mutants::set(Some(Bug::BlocksNestedCalls));
    assert!((0..15).any(|seed| broken_law(seed) == Some(Law::NoNeedlessFailure)));
}

#[test]
fn every_deliberate_bug_breaks_its_law() {
    for (bug, faults, law) in [
        (Bug::ReleasesRunningActors, Faults::All, Law::OneInstance),
        (Bug::AcceptsLateBatches, Faults::All, Law::InOrder),
        (Bug::RepeatsLostBatches, Faults::All, Law::AtMostOnce),
        (Bug::DropsUntakenMessages, Faults::All, Law::HandledOrReported),
        (Bug::KeepsSpentTokens, Faults::Actors, Law::GrowingTokens),
        (Bug::MovesWholeShards, Faults::None, Law::BoundedMoves),
        (Bug::SkipsFormerHolders, Faults::None, Law::OneInstance),
        (Bug::TakesWorkWhileQuiescing, Faults::None, Law::QuietAfterQuiescing),
    ] {
        mutants::set(Some(bug));
        assert!((0..200).any(|seed| simulate(seed, faults).err() == Some(law)), "{bug:?} was not found");
    }
}
