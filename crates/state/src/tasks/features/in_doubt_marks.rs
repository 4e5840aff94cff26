//! In-doubt marks: work that may already have been done before a restore or a recovery, and must not be repeated
//! automatically.
//!
//! Suppose that a backup is taken while the at-most-once task `charge-card` is pending. The cluster runs the task, and
//! is then lost. A new cluster, the *successor*, is restored from the backup, in which the task is still pending. The
//! successor cannot know whether the card was charged, so it marks the task as **in doubt**.
//!
//! A pending task with such a mark is **held** until an operator releases or drops it. It is in no queue of the master,
//! and does not wait for the permits of any limit. Its start time, deadline and dependencies still apply meanwhile.
//! [`InDoubtMark`] lists the other things that can be in doubt, such as the replay of a failed task.
//!
//! At-most-once tasks are marked one by one: `in_doubt_marks_of_successor` chooses the marks, `mark_in_doubt` records
//! them, and `decide_held` applies the operator's decision. Any other task may be a workflow that made progress in the
//! lost cluster, which the child module `inherited` handles.
//!
//! # Invariants
//!
//! * No attempt of a held task is granted (F34 in `docs/internals/rules.md`).
//! * A held task has no permits, so it delays only the tasks that wait for its end.
//! * A held task never fails, because failed tasks are replayed without a warning. If its deadline or a dependency ends
//!   it, it becomes lost instead.
//! * A purge skips a held task, because it would free the idempotency key of work that may have been done.
//! * A released task does not end with the session of its submitter, because no session outlasts its cluster.

mod inherited;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_FORGOTTEN, MAX_KEY, check_size};
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::tasks::{Delivery, Options, StoredTask, TaskFilter, TaskRange, TaskStage, Tasks};
use crate::types::TaskId;
use crate::{Answer, Refused, Step};

/// An operator's decision about held tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HeldVerdict {
    /// The tasks may run, when their plans and limits allow it.
    Release,
    /// The tasks are cancelled.
    Drop,
}

/// A query about held tasks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HeldQuery {
    /// The number of held tasks whose kind begins with this prefix. Answered with [`Answer::Count`].
    Count(String),
    /// The held tasks that match a filter. Answered with [`Answer::Found`].
    Find {
        /// The conditions.
        filter: TaskFilter,
        /// The tasks among which to look, and the order.
        range: TaskRange,
        /// The greatest number of tasks in the answer.
        limit: u32,
    },
}

/// The part of a task that is in doubt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum InDoubtMark {
    /// The pending task itself. It is held.
    Start,
    /// Its running attempt. Even if that attempt never began, the lost cluster may have run the next one.
    Attempt,
    /// Its undo records, which are the stored definitions of the undo tasks that it may still submit. An at-most-once
    /// undo task is held when it is submitted.
    Undo,
    /// The replay of a finished task, or the retry of a job's member. The new task is held when it is submitted.
    Replay,
    /// The remaining steps of this task and of all older tasks. So one mark covers any number of tasks.
    AllSteps,
    /// The steps of a task that repeats another task, for example as its replay, if that task's steps are in doubt.
    Steps,
}

/// All in-doubt marks of tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct InDoubtMarks {
    /// The marks, sorted by their variant first. `Start` is the first variant, so the held tasks form one range at the
    /// beginning.
    all: OrdSet<(InDoubtMark, TaskId)>,
    /// The numbers of held tasks, by kind. No number is zero.
    held: OrdMap<Arc<str>, u64>,
    digest: Sum,
}

impl HeldQuery {
    /// Refuses a query that is too large.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        match self {
            Self::Count(prefix) => check_size(prefix.len(), MAX_KEY),
            Self::Find { filter, .. } => filter.check(),
        }
    }
}

impl InDoubtMarks {
    pub(in crate::tasks) fn has(&self, mark: InDoubtMark, task: TaskId) -> bool {
        self.all.contains(&(mark, task))
    }

    /// Returns true if the task waits for an operator.
    pub(in crate::tasks) fn is_held(&self, task: TaskId) -> bool {
        self.has(InDoubtMark::Start, task)
    }

    /// Returns the number of held tasks of a kind.
    pub(in crate::tasks) fn held_count(&self, kind: &str) -> u64 {
        self.held.get(kind).copied().unwrap_or(0)
    }

    /// Returns the hash of all in-doubt marks. It is zero if there are none.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all in-doubt marks as records of a snapshot image. They come after plans and undo records, and before
    /// limits.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        self.all.into_iter().map(|(mark, task)| Item::Doubt(task, mark))
    }

    /// Removes the in-doubt marks of a task that has ended or is released. Its undo records stay in doubt.
    pub(in crate::tasks) fn clear_task_marks(&mut self, task: TaskId, kind: &str) {
        self.remove(InDoubtMark::Attempt, task);
        if self.remove(InDoubtMark::Start, task) {
            match self.held.get_mut(kind) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.held.remove(kind)),
            }
        }
    }

    /// Removes the in-doubt mark of the undo records of a task that has none left.
    pub(in crate::tasks) fn settle_undo(&mut self, task: TaskId) {
        self.remove(InDoubtMark::Undo, task);
    }

    /// Removes the in-doubt marks of a task whose record was removed.
    pub(in crate::tasks) fn forget(&mut self, task: TaskId) {
        if !self.all.is_empty() {
            self.remove(InDoubtMark::Replay, task);
            self.remove(InDoubtMark::Steps, task);
        }
    }

    fn remove(&mut self, mark: InDoubtMark, task: TaskId) -> bool {
        let is_known = self.all.remove(&(mark, task)).is_some();
        if is_known {
            self.digest.remove(fingerprint(Tag::Doubt, &(mark, task)));
        }
        is_known
    }
}

impl Tasks {
    /// Returns the marks that a new cluster gets if it is restored or recovered from this state.
    pub(crate) fn in_doubt_marks_of_successor(&self) -> impl Iterator<Item = (TaskId, InDoubtMark)> {
        // Mark each task that may still submit an at-most-once undo task, for itself (`undo`) or for one of its steps
        // (`workflows`).
        let undo_marks =
            self.undo.owners_of(Delivery::AtMostOnce).chain(self.workflows.owners_of(Delivery::AtMostOnce));
        let undo_marks = undo_marks.map(|id| (id, InDoubtMark::Undo));
        self.records
            .iter()
            .filter_map(|(&id, stored)| Some((id, self.in_doubt_mark_of_successor(id, stored)?)))
            .chain(undo_marks)
    }

    /// Returns the mark that one task gets in the new cluster, if it needs one.
    fn in_doubt_mark_of_successor(&self, id: TaskId, stored: &StoredTask) -> Option<InDoubtMark> {
        // The stage determines what the lost cluster may have done next. A cancelled task can run again if it is a
        // member of a job, or can be replayed.
        let mark = match stored.stage() {
            TaskStage::Pending => InDoubtMark::Start,
            TaskStage::Assigned => InDoubtMark::Attempt,
            TaskStage::Failed | TaskStage::Lost => InDoubtMark::Replay,
            TaskStage::Cancelled if self.jobs.has(id) || self.is_replayable(id) => InDoubtMark::Replay,
            TaskStage::Done | TaskStage::Cancelled => return None,
        };
        let record = stored.record();
        // A task that has been replayed already needs no mark. Despite its name, `successor_of` is not about clusters:
        // it returns the task that has repeated this one.
        let is_replayed = mark == InDoubtMark::Replay && self.successor_of(&record).is_some();
        // The pending undo task of a step is held even if its guarantee is at least once: the workflow may have
        // succeeded in the lost cluster, and then nothing must be undone. This does not apply to an undo task that
        // sleeps or is paused, because it has begun already.
        let is_due_undo =
            mark == InDoubtMark::Start && record.options.undoes_step() && !self.workflows.has_suspension_state(id);
        (is_due_undo || (record.spec().delivery == Delivery::AtMostOnce && !is_replayed)).then_some(mark)
    }

    /// Records an in-doubt mark. Returns false if it exists already, or does not fit the state of the task.
    ///
    /// The master is not notified. So a mark may only be added while there is no master, or to a task that has had no
    /// attempt.
    pub(crate) fn mark_in_doubt(&mut self, id: TaskId, mark: InDoubtMark) -> bool {
        let fits = match mark {
            // A task with a stopping attempt cannot be held, because that attempt may still be running.
            InDoubtMark::Start => self.stage(id) == Some(TaskStage::Pending) && !self.stopping.has(id),
            InDoubtMark::Attempt => self.stage(id) == Some(TaskStage::Assigned),
            InDoubtMark::Undo => self.has_undo_records(id),
            InDoubtMark::Replay => self.is_repeatable(id),
            InDoubtMark::AllSteps => id <= self.records.last_id(),
            InDoubtMark::Steps => self.stage(id).is_some(),
        };
        if !fits || self.in_doubt.all.insert((mark, id)).is_some() {
            return false;
        }
        self.in_doubt.digest.add(fingerprint(Tag::Doubt, &(mark, id)));
        if let (InDoubtMark::Start, Some(kind)) = (mark, self.kind_of(id)) {
            *self.in_doubt.held.entry(kind.into()).or_default() += 1;
            // `settle` takes the held task out of the master's queues.
            self.settle(id);
        }
        true
    }

    /// Releases or drops the held tasks among `tasks`. `step` is the context of the command that is being applied.
    ///
    /// The answer has the same form as for a purge: `count` is the number of handled tasks. If the work is too much for
    /// one command, `next` is the last handled task, so that the client can continue after it.
    pub(crate) fn decide_held(
        &mut self,
        verdict: HeldVerdict,
        tasks: &BTreeSet<TaskId>,
        step: &mut Step<'_>,
    ) -> Result<Answer, Refused> {
        check_size(tasks.len(), MAX_FORGOTTEN)?;
        let (dependencies_before, mut count) = (self.plans.count_needs(), 0);
        for &id in tasks {
            if !self.in_doubt.is_held(id) {
                continue;
            }
            match verdict {
                HeldVerdict::Release => self.release_held(id, step),
                HeldVerdict::Drop => drop(self.cancel(id, DROPPED, step)?),
            }
            count += 1;
            // Cancelling a task removes dependencies between tasks, and their number measures the work done so far.
            if self.plans.has_removed_many(dependencies_before) {
                return Ok(Answer::Purged { count, next: Some(id) });
            }
        }
        Ok(Answer::Purged { count, next: None })
    }

    /// Removes the mark of a held task, so that it can start.
    fn release_held(&mut self, id: TaskId, step: &mut Step<'_>) {
        self.detach(id);
        let record = self.records.get(&id).expect("a held task has a record").record();
        self.in_doubt.clear_task_marks(id, &record.spec().kind);
        // `settle` queues the task unless something else holds it, and the changes tell the master.
        step.changes.extend(self.settle(id));
    }

    /// Lets a pending task outlast the session of its submitter, if it has one.
    fn detach(&mut self, id: TaskId) {
        let record = self.records.get(&id).expect("a held task has a record").record();
        if record.options().attached_to.is_some() {
            self.records.edit(id, |record| {
                record.options = Options { attached_to: None, is_detached: true, ..record.options.unpack() }.into();
            });
        }
    }

    pub(crate) fn query_held(&self, query: &HeldQuery) -> Answer {
        if let Err(refused) = query.check() {
            return Answer::Refused(refused);
        }
        let stored = |id: TaskId| Some((id, self.records.get(&id)?));
        match query {
            HeldQuery::Count(prefix) => {
                let later = self.in_doubt.held.range::<_, str>((Bound::Included(prefix.as_str()), Bound::Unbounded));
                Answer::Count(later.take_while(|(kind, _)| kind.starts_with(prefix)).map(|(_, count)| count).sum())
            }
            HeldQuery::Find { filter, range, limit } => {
                let bounds = match *range {
                    TaskRange::After(after) => {
                        (Bound::Excluded((InDoubtMark::Start, after)), Bound::Excluded(END_OF_HELD))
                    }
                    TaskRange::Before(before) => (
                        Bound::Unbounded,
                        Bound::Excluded(before.map_or(END_OF_HELD, |before| (InDoubtMark::Start, before))),
                    ),
                };
                filter.search(self.in_doubt.all.range(bounds).filter_map(|&(_, id)| stored(id)), *range, *limit)
            }
        }
    }
}

/// A bound that sorts after the marks of all held tasks, and before all other marks.
const END_OF_HELD: (InDoubtMark, TaskId) = (InDoubtMark::Attempt, TaskId(0));

const DROPPED: &str = "dropped by an operator, because it may have run before a restore or a recovery";
