//! The index of the archive: the bundle and the outcome of each archived task.
//!
//! Tasks with consecutive ids usually finish together and with the same outcome. So the index stores *spans* of ids,
//! such as "t1000 to t1999 are done and in bundle 7", and a million tasks need a few hundred kilobytes. The bundle and
//! the outcome together are the task's *location*.
//!
//! # Invariants
//!
//! * The ids are divided into *blocks* of a fixed size, and a span lies within one block. The spans of a block are
//!   sorted, and adjacent spans have different locations.
//! * The hash depends only on the location of each task, and not on how the spans came about.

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
    /// The spans of each block, by the number of the block.
    blocks: OrdMap<u64, Arc<Vec<Span>>>,
    /// The number of all spans.
    spans: u64,
    /// The number of spans of each bundle.
    spans_by_bundle: OrdMap<u64, u64>,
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
#[serde(rename = "Run")]
pub(crate) struct Span {
    pub(super) first: TaskId,
    pub(super) last: TaskId,
    #[serde(rename = "place")]
    pub(super) location: Location,
}

impl Span {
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

    /// Returns the hash of the span. If the span is split, the hashes of its parts add up to the same value.
    fn digest(self) -> u64 {
        // The difference telescopes: the end of one part cancels the beginning of the next. The factor is odd, so the
        // multiplication loses no bits.
        let span = mix(self.last.0.wrapping_add(1)).wrapping_sub(mix(self.first.0));
        span.wrapping_mul(fingerprint(Tag::ArchivePlace, &self.location) | 1)
    }
}

impl ArchiveIndex {
    pub(super) fn get(&self, task: TaskId) -> Option<Location> {
        let spans = self.blocks.get(&block_of(task))?;
        spans
            .get(spans.partition_point(|span| span.last < task))
            .filter(|span| span.first <= task)
            .map(|span| span.location)
    }

    /// Returns the spans that overlap this range of ids, clipped to the range.
    pub(super) fn spans(&self, ids: RangeInclusive<TaskId>) -> impl DoubleEndedIterator<Item = Span> + use<'_> {
        let (first, last) = ids.into_inner();
        let blocks = self.blocks.range(block_of(first)..=block_of(last.max(first)));
        blocks
            .flat_map(|(_, spans)| spans.iter())
            .map(move |span| Span { first: span.first.max(first), last: span.last.min(last), ..*span })
            .filter(|span| span.first <= span.last)
    }

    /// Adds a span whose tasks are not in the index.
    pub(super) fn insert(&mut self, span: Span) {
        self.counts[span.location.stage as usize] += span.len();
        self.digest.add(span.digest());
        self.edit(span, |spans| {
            let at = spans.partition_point(|other| other.last < span.first);
            spans.insert(at, span);
            merge_with_previous(spans, at + 1);
            merge_with_previous(spans, at);
        });
    }

    /// Removes a span that the index has, or a part of one.
    pub(super) fn remove(&mut self, part: Span) {
        self.counts[part.location.stage as usize] -= part.len();
        self.digest.remove(part.digest());
        self.edit(part, |spans| {
            let at = spans.partition_point(|span| span.last < part.first);
            let whole = spans[at];
            let before = (whole.first < part.first).then(|| Span { last: TaskId(part.first.0 - 1), ..whole });
            let after = (whole.last > part.last).then(|| Span { first: part.last.next(), ..whole });
            spans.splice(at..=at, before.into_iter().chain(after));
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.spans == 0
    }

    pub(super) fn count(&self, stage: TaskStage) -> u64 {
        self.counts[stage as usize]
    }

    pub(super) fn bytes(&self) -> u64 {
        self.blocks.len() as u64 * BLOCK_BYTES + self.spans * SPAN_BYTES
    }

    /// Returns the memory of the spans of one bundle, in bytes.
    pub(super) fn bytes_of(&self, bundle: u64) -> u64 {
        self.spans_by_bundle.get(&bundle).map_or(0, |spans| spans * SPAN_BYTES)
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    pub(super) fn into_spans(self) -> impl Iterator<Item = Span> {
        self.blocks.into_iter().flat_map(|(_, spans)| Arc::unwrap_or_clone(spans))
    }

    /// Changes the block of a span. The change adds or removes only spans of the same bundle.
    fn edit(&mut self, span: Span, change: impl FnOnce(&mut Vec<Span>)) {
        let (block, bundle) = (block_of(span.first), span.location.bundle);
        // `entry` searches the map several times, so only a new block uses it.
        let spans = match self.blocks.get_mut(&block) {
            Some(spans) => Arc::make_mut(spans),
            None => Arc::make_mut(self.blocks.entry(block).or_default()),
        };
        let before = spans.len() as u64;
        change(spans);
        let after = spans.len() as u64;
        if after != before {
            self.spans = self.spans - before + after;
            match self.spans_by_bundle.get(&bundle).unwrap_or(&0) + after - before {
                0 => self.spans_by_bundle.remove(&bundle),
                count => self.spans_by_bundle.insert(bundle, count),
            };
        }
        if spans.is_empty() {
            self.blocks.remove(&block);
        } else if spans.capacity() > 2 * spans.len() + 2 {
            spans.shrink_to_fit();
        }
    }
}

/// Merges the span at this position into the previous one, if they are adjacent and have the same location.
fn merge_with_previous(spans: &mut Vec<Span>, at: usize) {
    if (1..spans.len()).contains(&at)
        && spans[at - 1].last.next() == spans[at].first
        && spans[at - 1].location == spans[at].location
    {
        spans[at - 1].last = spans.remove(at).last;
    }
}

fn block_of(task: TaskId) -> u64 {
    task.0 / BLOCK_IDS
}

/// The number of ids in a block. A change copies at most one block.
const BLOCK_IDS: u64 = 2_048;

/// Memory of a block in addition to its spans, in bytes.
const BLOCK_BYTES: u64 = 128;

/// Memory of a span, in bytes.
const SPAN_BYTES: u64 = 48;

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
                    index.remove(Span::of(task, location));
                }
                if dice.below(4) > 0 {
                    let location = Location { bundle: dice.below(2), stage: TaskStage::Done, is_acknowledged: false };
                    model.insert(task, location);
                    index.insert(Span::of(task, location));
                }
            }
            let ids = TaskId(BLOCK_IDS - 7)..=TaskId(BLOCK_IDS + 9);
            assert!(index.spans(ids.clone()).flat_map(Span::ids).eq(model.range(ids).map(|(task, _)| *task)));
            let mut again = ArchiveIndex::default();
            index.clone().into_spans().for_each(|span| again.insert(span));
            assert_eq!((again, index.count(TaskStage::Done)), (index.clone(), model.len() as u64), "seed {seed}");
        }
    }
}
