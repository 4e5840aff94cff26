//! Tests of the set of ranges.

use std::collections::BTreeSet;

use super::*;
use crate::dice::Dice;

#[test]
fn a_set_of_ranges_agrees_with_a_set_of_ids() {
    for seed in 0..20 {
        let (mut dice, mut set, mut ids) = (Dice(seed), TaskSet::default(), BTreeSet::new());
        let lowest = if seed % 2 == 0 { 0 } else { u64::MAX - 999 };
        // Some ranges are empty.
        let mut draw = || {
            let first = lowest + dice.below(1_000);
            (first, first.saturating_sub(1).saturating_add(dice.below(8)))
        };
        for _ in 0..300 {
            let (first, last) = draw();
            assert_eq!(set.overlaps(TaskId(first), TaskId(last)), (first..=last).any(|id| ids.contains(&id)));
            set.insert(TaskId(first), TaskId(last));
            ids.extend(first..=last);
        }
        let ids = Vec::from_iter(ids);
        let ranges = ids.chunk_by(|id, next| id + 1 == *next).map(|run| (run[0], run[run.len() - 1]));
        assert!(set.0.iter().map(|(first, last)| (first.0, last.0)).eq(ranges), "seed {seed}");
    }
}
