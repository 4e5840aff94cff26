//! The index of the archive: the bundle and the outcome of each archived task.
//!
//! Tasks with consecutive ids usually finish together and with the same outcome. So the index stores *runs* of ids,
//! such as "t1000 to t1999 are done and in bundle 7", and a million tasks need a few hundred kilobytes. The bundle and
//! the outcome together are the task's *location*.
//!
//! # Invariants
//!
//! * The ids are divided into *blocks* of a fixed size, and a run lies within one block. The runs of a block are
//!   sorted, and adjacent runs have different locations.
//! * The hash depends only on the location of each task, and not on how the runs came about.

use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::TaskStage;
use crate::digest::{Sum, Tag, fingerprint};
use crate::split_mix::mix;
use crate::types::TaskId;

/// The locations of all archived tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ArchiveIndex {
    /// The runs of each block, by the number of the block.
    blocks: OrdMap<u64, Arc<Vec<Run>>>,
    /// The number of all runs.
    runs: u64,
    /// The number of runs of each bundle.
    runs_by_bundle: OrdMap<u64, u64>,
    /// The numbers of tasks, by their stages.
    counts: [u64; TaskStage::ALL.len()],
    digest: Sum,
}

/// The facts that the state keeps about an archived task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Place")]
pub(crate) struct Location {
    pub(super) bundle: u64,
    pub(super) stage: TaskStage,
    /// True if the task was acknowledged, which allows its early eviction.
    pub(super) is_acknowledged: bool,
}

/// Tasks with consecutive ids and the same location.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(super) first: TaskId,
    pub(super) last: TaskId,
    #[serde(rename = "place")]
    pub(super) location: Location,
}

impl Run {
    pub(super) fn of(task: TaskId, location: Location) -> Self {
        Self { first: task, last: task, location }
    }

    pub(super) fn ids(self) -> impl DoubleEndedIterator<Item = TaskId> {
        (self.first.0..=self.last.0).map(TaskId)
    }

    pub(super) fn is_within_block(self) -> bool {
        self.first <= self.last && block_of(self.first) == block_of(self.last)
    }

    fn len(self) -> u64 {
        self.last.0 - self.first.0 + 1
    }

    /// Returns the hash of the run. If the run is split, the hashes of its parts add up to the same value.
    fn digest(self) -> u64 {
        // The difference telescopes: the end of one part cancels the beginning of the next. The factor is odd, so the
        // multiplication loses no bits.
        let span = mix(self.last.0.wrapping_add(1)).wrapping_sub(mix(self.first.0));
        span.wrapping_mul(fingerprint(Tag::ArchivePlace, &self.location) | 1)
    }
}

impl ArchiveIndex {
    pub(super) fn get(&self, task: TaskId) -> Option<Location> {
        let runs = self.blocks.get(&block_of(task))?;
        runs.get(runs.partition_point(|run| run.last < task)).filter(|run| run.first <= task).map(|run| run.location)
    }

    /// Returns the runs that overlap this range of ids, clipped to the range.
    pub(super) fn runs(&self, ids: RangeInclusive<TaskId>) -> impl DoubleEndedIterator<Item = Run> + use<'_> {
        let (first, last) = ids.into_inner();
        let blocks = self.blocks.range(block_of(first)..=block_of(last.max(first)));
        blocks
            .flat_map(|(_, runs)| runs.iter())
            .map(move |run| Run { first: run.first.max(first), last: run.last.min(last), ..*run })
            .filter(|run| run.first <= run.last)
    }

    /// Adds a run whose tasks are not in the index.
    pub(super) fn insert(&mut self, run: Run) {
        self.counts[run.location.stage as usize] += run.len();
        self.digest.add(run.digest());
        self.edit(run, |runs| {
            let at = runs.partition_point(|other| other.last < run.first);
            runs.insert(at, run);
            merge_with_previous(runs, at + 1);
            merge_with_previous(runs, at);
        });
    }

    /// Removes a run that the index has, or a part of one.
    pub(super) fn remove(&mut self, part: Run) {
        self.counts[part.location.stage as usize] -= part.len();
        self.digest.remove(part.digest());
        self.edit(part, |runs| {
            let at = runs.partition_point(|run| run.last < part.first);
            let whole = runs[at];
            let before = (whole.first < part.first).then(|| Run { last: TaskId(part.first.0 - 1), ..whole });
            let after = (whole.last > part.last).then(|| Run { first: part.last.next(), ..whole });
            runs.splice(at..=at, before.into_iter().chain(after));
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs == 0
    }

    pub(super) fn count(&self, stage: TaskStage) -> u64 {
        self.counts[stage as usize]
    }

    pub(super) fn bytes(&self) -> u64 {
        self.blocks.len() as u64 * BLOCK_BYTES + self.runs * RUN_BYTES
    }

    /// Returns the memory of the runs of one bundle, in bytes.
    pub(super) fn bytes_of(&self, bundle: u64) -> u64 {
        self.runs_by_bundle.get(&bundle).map_or(0, |runs| runs * RUN_BYTES)
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    pub(super) fn into_runs(self) -> impl Iterator<Item = Run> {
        self.blocks.into_iter().flat_map(|(_, runs)| Arc::unwrap_or_clone(runs))
    }

    /// Changes the block of a run. The change adds or removes only runs of the same bundle.
    fn edit(&mut self, run: Run, change: impl FnOnce(&mut Vec<Run>)) {
        let (block, bundle) = (block_of(run.first), run.location.bundle);
        // `entry` searches the map several times, so only a new block uses it.
        let runs = match self.blocks.get_mut(&block) {
            Some(runs) => Arc::make_mut(runs),
            None => Arc::make_mut(self.blocks.entry(block).or_default()),
        };
        let before = runs.len() as u64;
        change(runs);
        let after = runs.len() as u64;
        if after != before {
            self.runs = self.runs - before + after;
            match self.runs_by_bundle.get(&bundle).unwrap_or(&0) + after - before {
                0 => self.runs_by_bundle.remove(&bundle),
                count => self.runs_by_bundle.insert(bundle, count),
            };
        }
        if runs.is_empty() {
            self.blocks.remove(&block);
        } else if runs.capacity() > 2 * runs.len() + 2 {
            runs.shrink_to_fit();
        }
    }
}

/// Merges the run at this position into the previous one, if they are adjacent and have the same location.
fn merge_with_previous(runs: &mut Vec<Run>, at: usize) {
    if (1..runs.len()).contains(&at)
        && runs[at - 1].last.next() == runs[at].first
        && runs[at - 1].location == runs[at].location
    {
        runs[at - 1].last = runs.remove(at).last;
    }
}

fn block_of(task: TaskId) -> u64 {
    task.0 / BLOCK_IDS
}

/// The number of ids in a block. A change copies at most one block.
const BLOCK_IDS: u64 = 2_048;

/// Memory of a block in addition to its runs, in bytes.
const BLOCK_BYTES: u64 = 128;

/// Memory of a run, in bytes.
const RUN_BYTES: u64 = 48;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::dice::Dice;

    #[test]
    fn the_index_is_a_map_whose_form_depends_only_on_its_content() {
        for seed in 0..20 {
            let (mut dice, mut index, mut model) = (Dice(seed), ArchiveIndex::default(), BTreeMap::new());
            for _ in 0..400 {
                let task = TaskId(BLOCK_IDS - 20 + dice.below(40));
                assert_eq!(index.get(task), model.get(&task).copied());
                if let Some(location) = model.remove(&task) {
                    index.remove(Run::of(task, location));
                }
                if dice.below(4) > 0 {
                    let location = Location { bundle: dice.below(2), stage: TaskStage::Done, is_acknowledged: false };
                    model.insert(task, location);
                    index.insert(Run::of(task, location));
                }
            }
            let ids = TaskId(BLOCK_IDS - 7)..=TaskId(BLOCK_IDS + 9);
            assert!(index.runs(ids.clone()).flat_map(Run::ids).eq(model.range(ids).map(|(task, _)| *task)));
            let mut again = ArchiveIndex::default();
            index.clone().into_runs().for_each(|run| again.insert(run));
            assert_eq!((again, index.count(TaskStage::Done)), (index.clone(), model.len() as u64), "seed {seed}");
        }
    }
}
