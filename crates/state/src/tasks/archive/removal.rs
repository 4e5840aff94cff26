//! Removes tasks from the archive: at the end of their retention, at the archive's limits on age and size, and at an
//! operator's request.
//!
//! Archived tasks are stored in *bundles*, sets of tasks that share a file. Suppose that the tasks of a bundle have a
//! retention period of one hour, and that the archive keeps results for a week:
//!
//! 1. For the first hour, the bundle is *guaranteed*: no limit may remove it. The guarantee is extended while another
//!    task depends on one of its results.
//! 2. Then `end_guarantee` ends the guarantee. If the submitters chose the hour themselves, it removes the bundle.
//! 3. Otherwise `maintain_archive` removes the bundle after the week, or earlier if the archive or its index is too
//!    large.
//!
//! The code changes only the *catalog*, the replicated list of bundles, and the nodes then adapt their files. The
//! catalog's *index* maps each task to its bundle, and stores consecutive task ids as one `Span`.
//!
//! # Invariants
//!
//! * No limit removes a task within its retention period, or one whose result another task depends on (A3 in
//!   `docs/internals/rules.md`).

use std::collections::BTreeSet;
use std::time::Duration;

use super::index::Span;
use crate::bounds::{MAX_FORGOTTEN, Quota, check_size};
use crate::tasks::Tasks;
use crate::types::{ClusterTime, TaskId};
use crate::{Answer, Refused};

impl Tasks {
    /// Returns the time at which old results must be removed, because their index is too large for the quota.
    pub(crate) fn next_index_trim(&self, quota: Quota) -> Option<ClusterTime> {
        self.archive.catalog.next_to_shrink_index(quota).map(|_| ClusterTime(0))
    }

    /// Does a portion of the work that is due at `time`: frees expired idempotency keys, and removes or seals bundles.
    pub(crate) fn maintain_archive(&mut self, time: ClusterTime, quota: Quota) {
        self.expire_archived_keys(time);
        let due = |next: Option<(ClusterTime, u64)>| next.filter(|(due, _)| *due <= time).map(|(_, number)| number);
        for _ in 0..BUNDLES_PER_COMMAND {
            let catalog = &mut self.archive.catalog;
            if let Some(number) = due(catalog.guaranteed.get_min().copied()) {
                self.end_guarantee(number, time);
            } else if let Some(number) = due(catalog.next_removal()).or(catalog.next_to_shrink_index(quota)) {
                // A limit removes this bundle. `last_end` is the time at which the last of its tasks finished.
                let last_end = catalog.bundles[&number].last_end;
                // If the bundle is removed before the archive's own retention has passed, that is recorded, so that
                // operators can see that the archive is too small.
                if time < last_end + catalog.settings().retention {
                    catalog.edit_head(|head| head.trimmed_until = head.trimmed_until.max(Some(last_end)));
                }
                self.remove_bundle(number);
            } else if let Some(number) = due(catalog.next_seal()) {
                // The bundle has been unsealed for long enough. Once sealed, it takes no more tasks.
                catalog.seal(number, time);
            } else {
                break;
            }
        }
    }

    /// Handles a bundle whose retention period has ended. If the archive retains its tasks for longer, it only loses
    /// its guarantee. Otherwise it is removed. If one of its tasks is *pinned*, because another task depends on it, the
    /// guarantee is extended instead, and at most the other tasks are removed.
    fn end_guarantee(&mut self, number: u64, now: ClusterTime) {
        let catalog = &mut self.archive.catalog;
        let bundle = &catalog.bundles[&number];
        // The archive's own retention applies only if the submitters have not chosen a retention period (`keep`).
        let is_retained = !bundle.has_chosen_keep() && now < bundle.last_end + catalog.settings().retention;
        let is_in_bundle = |task| catalog.index.get(task).is_some_and(|location| location.bundle == number);
        let is_pinned = self.pins.pinned_among(bundle.ids.0..=bundle.ids.1).any(is_in_bundle);
        match (is_pinned, is_retained) {
            (false, false) => self.remove_bundle(number),
            (false, true) => catalog.edit(number, |bundle| bundle.is_guaranteed = false),
            (true, _) => {
                catalog.edit(number, |bundle| bundle.term.keep_until = now + PIN_EXTENSION);
                if !is_retained {
                    let tasks = catalog.spans_of(number).into_iter().flat_map(Span::ids);
                    self.remove_unpinned(tasks.collect());
                }
            }
        }
    }

    fn remove_bundle(&mut self, number: u64) {
        let catalog = &mut self.archive.catalog;
        catalog.remove(catalog.spans_of(number));
        // Removing all its tasks has removed the bundle, too, unless it counts tasks that the index lacks. Only a
        // damaged snapshot can cause that. The bundle and any content that it still has in memory are then dropped.
        if catalog.bundles.contains_key(&number) {
            catalog.take(number);
            catalog.frames.remove(&number);
        }
    }

    /// Protects the bundle of a task from removal, because a new task depends on its result.
    pub(in crate::tasks) fn guarantee_archived(&mut self, task: TaskId, now: ClusterTime) {
        let catalog = &mut self.archive.catalog;
        if let Some(number) = catalog.bundle_of(task).filter(|bundle| !bundle.is_guaranteed).map(|bundle| bundle.number)
        {
            catalog.edit(number, |bundle| (bundle.is_guaranteed, bundle.term.keep_until) = (true, now + PIN_EXTENSION));
        }
    }

    /// Removes the tasks in the list that are archived, for an operator. Answers with their number.
    pub(crate) fn remove_archived(&mut self, tasks: &[TaskId]) -> Result<Answer, Refused> {
        check_size(tasks.len(), MAX_FORGOTTEN)?;
        Ok(Answer::Count(self.remove_unpinned(tasks.iter().copied().collect())))
    }

    /// Removes archived tasks with their idempotency keys, unless a task depends on them. Returns their number.
    pub(in crate::tasks) fn remove_unpinned(&mut self, tasks: BTreeSet<TaskId>) -> u64 {
        let span_of = |task| self.archive.catalog.index.get(task).map(|location| Span::of(task, location));
        let spans: Vec<Span> = tasks.into_iter().filter(|task| !self.pins.has(*task)).filter_map(span_of).collect();
        spans.iter().for_each(|span| self.free_archived_key(span.first));
        let count = spans.len() as u64;
        self.archive.catalog.remove(spans);
        count
    }
}

/// The number of bundles that one `Expire`, the master's command for due work, seals or removes.
const BUNDLES_PER_COMMAND: usize = 16;

/// The time for which the guarantee of a bundle is extended while a task depends on one of its results.
const PIN_EXTENSION: Duration = Duration::from_mins(1);
