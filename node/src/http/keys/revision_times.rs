//! The times at which this node reached revisions.
//!
//! The cluster stores no time with a claim, but the id of a claim is the revision that created it. So these times say
//! how long a claim has waited.

use std::time::Instant;

/// Revisions, each with a time at which the node had reached it. Both values increase. When the list is full, every
/// second entry of its older half is dropped.
#[derive(Default)]
pub(crate) struct RevisionTimes(Vec<(u64, Instant)>);

impl RevisionTimes {
    /// Records that the node has reached this revision.
    pub(crate) fn note(&mut self, now: Instant, revision: u64) {
        if self.0.last().is_some_and(|(last, _)| *last >= revision) {
            return;
        }
        if self.0.len() >= TIMES_MAX {
            let mut places = 0..;
            self.0.retain(|_| places.next().is_some_and(|place| place % 2 == 0 || place >= TIMES_MAX / 2));
        }
        self.0.push((revision, now));
    }

    /// Returns the first known time at which this revision existed. `None` if the node has not noted it yet.
    pub(crate) fn time_of(&self, revision: u64) -> Option<Instant> {
        self.0.get(self.0.partition_point(|(known, _)| *known < revision)).map(|(_, at)| *at)
    }
}

/// Maximum number of times.
const TIMES_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn old_times_become_coarse_and_are_never_too_early() {
        let (mut times, begin) = (RevisionTimes::default(), Instant::now());
        let at = |revision| begin + Duration::from_secs(revision);
        (10..20_000).for_each(|revision| times.note(at(revision), revision));
        assert!(times.0.len() <= TIMES_MAX);
        assert!((0..20_000).all(|revision| times.time_of(revision) >= Some(at(revision))));
        assert_eq!([1, 19_000, 20_000].map(|revision| times.time_of(revision)), [Some(at(10)), Some(at(19_000)), None]);
    }
}
