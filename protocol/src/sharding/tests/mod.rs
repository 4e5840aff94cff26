//! The laws of sharded actors, in a simulated cluster, and scripts for the rules that the laws rest on.

mod scripts;
mod world;

use self::world::{Faults, Law, simulate};
use crate::coverage::sized;
use crate::mutants::{self, Bug};

#[test]
fn no_seed_breaks_a_law() {
    let (mut handled, mut unknown) = (0, 0);
    for seed in 0..sized(30, 3000) {
        let counts = simulate(seed, Faults::All).unwrap_or_else(|law| panic!("seed {seed} breaks {law:?}"));
        (handled, unknown) = (handled + counts.handled, unknown + counts.failed);
    }
    assert!(handled > unknown && unknown > 0, "{handled} messages were handled, and {unknown} failed");
}

#[test]
fn joins_and_drains_lose_no_message() {
    for seed in 0..sized(15, 1000) {
        let counts = simulate(seed, Faults::None).unwrap_or_else(|law| panic!("seed {seed} breaks {law:?}"));
        assert_eq!((counts.handled, counts.failed), (counts.submitted, 0), "seed {seed}");
    }
}

#[test]
fn every_deliberate_bug_breaks_its_law() {
    for (bug, law) in [
        (Bug::ReleasesRunningActors, Law::OneInstance),
        (Bug::AcceptsLateBatches, Law::InOrder),
        (Bug::RepeatsLostBatches, Law::AtMostOnce),
    ] {
        mutants::set(Some(bug));
        assert!((0..200).any(|seed| simulate(seed, Faults::All).err() == Some(law)), "{bug:?} was not found");
    }
}
