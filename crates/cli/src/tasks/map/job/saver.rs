//! Finds the tasks of a job that have finished behind a slow one, so that `--results` can save their outputs early.
//!
//! Each line of the input of `tenure map` is one task of the job, and these tasks are numbered from 1. Their outputs
//! are printed in this order. If task 1 takes an hour, the outputs of the later tasks should not wait that long to be
//! saved. So while the next task to print is unfinished, the printing loop calls `Saver::save_from`.
//!
//! The counts of the job say how many later tasks have finished, so the search reads no further than the last of them.
//! It assumes that a task stays finished once it was printed or seen. A retry breaks this assumption, but then the
//! output is merely saved later, when it is printed.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Job, Task};

use super::handle::JobHandle;
use crate::tasks::map::printer::FETCHES_MAX;

/// The state of the search.
pub(super) struct Saver {
    /// The ranges of task numbers that were not yet seen to be finished, as a map from the last number to the first.
    /// For example, after task 5 was seen, it has `4 => 1` and `u64::MAX => 6`.
    unseen: BTreeMap<u64, u64>,
}

impl Saver {
    /// Time for which the printing loop waits for its next task before it looks for later ones.
    pub(super) const WAIT: Duration = Duration::from_millis(500);

    pub(super) fn new() -> Self {
        Self { unseen: BTreeMap::from([(u64::MAX, 1)]) }
    }

    /// Calls `save` for the finished tasks from number `from` on, except for the tasks that earlier calls have saved.
    pub(super) async fn save_from<F>(
        &mut self,
        mut from: u64,
        handle: &JobHandle,
        job: &Job,
        save: impl Fn(Task) -> F,
    ) -> Result<(), Diagnostic>
    where
        F: Future<Output = Result<(), Diagnostic>>,
    {
        // Forget the ranges that end before `from`.
        self.unseen = self.unseen.split_off(&from);
        // The unseen tasks that are neither waiting nor running have finished, and are the ones to find.
        let mut left_to_find = self.count_unseen(from, job.total).saturating_sub(job.waiting + job.running);
        while left_to_find > 0
            && let Some((first, _)) = self.range_from(from)
        {
            let mut page = handle.with_retries(|| handle.tasks(first.max(from), PAGE)).await?;
            // Keep the finished tasks that no earlier search has seen.
            page.tasks.retain(|task| task.is_final && task.number.is_some_and(|number| self.mark_seen(number)));
            left_to_find = left_to_find.saturating_sub(page.tasks.len() as u64);
            stream::iter(page.tasks).map(&save).buffer_unordered(FETCHES_MAX).try_collect::<()>().await?;
            let Some(next) = page.next else { break };
            from = next;
        }
        Ok(())
    }

    /// Notes that a task has finished, by cutting its number out of its unseen range. Returns false if that was known.
    fn mark_seen(&mut self, number: u64) -> bool {
        let Some((first, last)) = self.range_from(number).filter(|(first, _)| *first <= number) else { return false };
        self.unseen.remove(&last);
        // Put back the parts of the range before and after the number.
        if first < number {
            self.unseen.insert(number - 1, first);
        }
        if number < last {
            self.unseen.insert(last, number + 1);
        }
        true
    }

    /// Returns the first and the last number of the first unseen range that does not end before `number`.
    fn range_from(&self, number: u64) -> Option<(u64, u64)> {
        self.unseen.range(number..).next().map(|(&last, &first)| (first, last))
    }

    /// Returns the number of unseen tasks from number `from` to number `to`, both included.
    fn count_unseen(&self, from: u64, to: u64) -> u64 {
        self.unseen.iter().map(|(&last, &first)| (last.min(to) + 1).saturating_sub(first.max(from))).sum()
    }
}

/// Number of tasks that one request lists. It is large, because most of them may be seen already or unfinished.
const PAGE: u32 = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_seen_once_in_any_order_and_leaves_no_range() {
        for step in 1..11_u64 {
            let mut saver = Saver::new();
            for seen in 1..11_u64 {
                let number = seen * step % 11;
                assert_eq!([saver.mark_seen(number), saver.mark_seen(number)], [true, false]);
                assert_eq!(saver.count_unseen(1, 10), 10 - seen);
            }
            assert_eq!((saver.unseen.len(), saver.count_unseen(12, 20)), (1, 9));
        }
    }
}
