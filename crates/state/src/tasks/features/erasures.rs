//! The ids of the [erased](crate::erasure) tasks.
//!
//! To erase a task is to delete its data on request. The state keeps only the id, in a list of ranges of consecutive
//! ids.
//!
//! # Invariants
//!
//! * An erased task has no record, and its id is never used again (D48 in `docs/internals/rules.md`).
//! * The list of ranges only grows, so a reader can continue after the ranges that it has read.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::bounds::{MAX_FORGOTTEN, MAX_PAGE, NEED_BYTES, check_size};
use crate::digest::Tag;
use crate::erasure::{Erased, Erasures, TaskSet};
use crate::image::Item;
use crate::table::{Row, Table};
use crate::tasks::{Removal, Tasks};
use crate::types::TaskId;
use crate::{Answer, Refused, State};

/// All erased tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct ErasedTasks {
    /// In the order of their erasure, numbered from zero.
    ranges: Table<IdRange>,
    /// The same ids, for looking one up.
    set: TaskSet,
}

/// The first and the last of some consecutive ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
struct IdRange(TaskId, TaskId);

impl Tasks {
    /// Erases the finished tasks in the list whose records may be removed. The answer counts them, and lists the tasks
    /// that were kept. Ids that no task has had are ignored. The quota is not checked, so a full cluster can erase.
    pub(crate) fn erase(&mut self, tasks: &[TaskId]) -> Result<Answer, Refused> {
        check_size(tasks.len(), MAX_FORGOTTEN)?;
        let used = TaskId(1)..=self.records.last_id();
        // Uploads take their ids from the same counter as tasks.
        let is_task = |id: &TaskId| used.contains(id) && !self.uploads.has(*id);
        let known: BTreeSet<TaskId> = tasks.iter().copied().filter(is_task).collect();

        // First remove the archived tasks, except those on which another task depends (the *pinned* ones).
        self.remove_unpinned(known.iter().copied().filter(|id| !self.awaits_undo(*id)).collect());

        // Then remove the records in memory. A task counts as erased if nothing of it is left afterwards.
        let (erased, kept): (Vec<_>, Vec<_>) = known.into_iter().partition(|&id| {
            if self.is_archived(id) || self.awaits_undo(id) {
                return false;
            }
            // A task without a stage has no record any more. `remove` returns `None` if the record must stay.
            self.stage(id).is_none_or(|stage| stage.is_final() && self.remove(id, Removal::Erase).is_some())
        });
        let answer = Erased { kept, ..Erased::new(erased.len() as u64) };
        self.erased.push_all(&erased);
        Ok(Answer::Erased(Box::new(answer)))
    }

    /// Returns true if an attempt of a task is being undone. Such a task is not erased yet, because its undo task
    /// has its data.
    fn awaits_undo(&self, id: TaskId) -> bool {
        self.rules.erases_after_undo() && self.undo.task_of(id).is_some()
    }

    /// Adds a range from a snapshot image. Returns false if it is invalid, a duplicate or in the wrong order.
    pub(in crate::tasks) fn restore_erased(&mut self, number: u64, first: TaskId, last: TaskId) -> bool {
        let is_sound = number == self.erased.count()
            && (first..=self.records.last_id()).contains(&last)
            && !self.erased.set.overlaps(first, last)
            && self.records.range(first..=last).next().is_none();
        if is_sound {
            self.erased.push(first, last);
        }
        is_sound
    }
}

impl State {
    #[doc(hidden)]
    pub fn erased_tasks(&self) -> &TaskSet {
        &self.tasks.erased.set
    }

    /// Returns the number of erased ranges. It grows whenever a further task is erased.
    #[doc(hidden)]
    pub fn erased_ranges(&self) -> u64 {
        self.tasks.erased.count()
    }

    /// Returns one page of the erased ranges, for a reader that has already read `after` ranges.
    pub(crate) fn erasures(&self, after: u64) -> Erasures {
        let page = self.tasks.erased.ranges.range(after..).take(MAX_PAGE);
        Erasures { ranges: page.map(|(_, &IdRange(first, last))| (first, last)).collect(), ..Erasures::new(self.time) }
    }
}

impl ErasedTasks {
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.ranges.bytes()
    }

    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.ranges.digest()
    }

    /// Returns the records of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        self.ranges.into_rows().map(|(number, IdRange(first, last))| Item::Erased(number, first, last))
    }

    /// Adds the ids that are not erased yet. They must be in ascending order.
    pub(super) fn push_all(&mut self, ids: &[TaskId]) {
        let new = Vec::from_iter(ids.iter().copied().filter(|id| !self.set.contains(*id)));
        for run in new.chunk_by(|id, next| id.next() == *next) {
            self.push(run[0], run[run.len() - 1]);
        }
    }

    fn count(&self) -> u64 {
        self.ranges.len() as u64
    }

    fn push(&mut self, first: TaskId, last: TaskId) {
        self.ranges.insert(&self.count(), IdRange(first, last));
        self.set.insert(first, last);
    }
}

impl Row for IdRange {
    type Key = u64;

    const TAG: Tag = Tag::Erased;

    fn weight(&self, _: &u64) -> u64 {
        // The size that a range counts for in the quota. The constant is shared with a task's dependencies.
        NEED_BYTES
    }
}
