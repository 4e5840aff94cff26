//! Lineages: chains of tasks that have tried the same work, one after the other.
//!
//! Suppose that t1 fails and is replayed as t5, which fails and is replayed as t9. These three form a lineage. Each
//! finished task records its **successor**: its replay, its retry, or a new task of the same kind that reuses its freed
//! idempotency key. So a second replay of t1 creates no further task.
//!
//! The records of a lineage may be removed in any order, which `forget` handles:
//!
//! * If t5 is removed, t1 is linked to t9.
//! * If t9 is removed as well, t1 normally keeps its link to the missing t9. Otherwise t1 could be replayed again, and
//!   would repeat work that has been done.
//! * But if t5 and t9 were both cancelled without any effect, the link ends, and t1 can be replayed again.
//!
//! The last case depends on records that are gone. So each link has a `Trace`, which remembers what the removed tasks
//! may have done.
//!
//! Only one task can *hold* an idempotency key. A replay does not hold the key of its original, but users must still
//! find it by that key, so it gets an *alias*.
//!
//! # Invariants
//!
//! * A task has at most one successor, which is younger. Only a task without a successor can be replayed or retried.
//! * A link lasts as long as the record of the older task. It ends earlier only if all later tasks were cancelled
//!   without any effect, and their records are removed.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::TaskStage;
use crate::bounds::NEED_BYTES;
use crate::digest::Tag;
use crate::image::Item;
use crate::mutants::{Bug, is_on};
use crate::table::{Row, Table};
use crate::tasks::{Record, Tasks};
use crate::types::TaskId;

/// The links between tasks, and the keys by which users find them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Lineages {
    successors: Table<Successor>,
    predecessors: OrdMap<TaskId, TaskId>,
    /// The tasks that do not hold the idempotency key of their original submission, such as replays, by that key.
    aliases: OrdSet<(Arc<str>, TaskId)>,
}

/// The task that has taken over the work of a finished task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Successor {
    task: TaskId,
    trace: Trace,
}

/// A summary of the later tasks whose records were removed from a lineage. If several were removed, the variant that is
/// listed last applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Trace {
    /// No record was removed, or only records of tasks that were cancelled without any effect.
    Nothing,
    /// A removed task may have had an effect, so the link must stay.
    Effect,
    /// The successor itself is done, and its record is gone.
    Done,
}

impl Lineages {
    pub(in crate::tasks) fn successor(&self, task: TaskId) -> Option<TaskId> {
        self.successors.get(&task).map(|next| next.task)
    }

    /// Returns a task and the older ones of its lineage, newest first.
    pub(in crate::tasks) fn back_from(&self, task: TaskId) -> impl Iterator<Item = TaskId> {
        std::iter::successors(Some(task), |task| self.predecessors.get(task).copied())
    }

    /// Returns a task and the younger ones of its lineage, oldest first. The last one may have no record.
    pub(in crate::tasks) fn on_from(&self, task: TaskId) -> impl Iterator<Item = TaskId> {
        std::iter::successors(Some(task), |task| self.successor(*task))
    }

    /// Makes a task findable by the idempotency key of its original submission, if the task does not hold that key.
    pub(in crate::tasks) fn add_alias(&mut self, record: &Record) {
        self.aliases.extend(alias_of(record));
    }

    pub(in crate::tasks) fn has_aliases(&self) -> bool {
        !self.aliases.is_empty()
    }

    /// Removes a task from its lineage, and links its predecessor to its successor.
    pub(in crate::tasks) fn forget(&mut self, record: &Record) {
        if let Some(alias) = alias_of(record) {
            self.aliases.remove(&alias);
        }
        let task = record.id();
        let next = self.unlink(task);
        let Some(&predecessor) = self.predecessors.get(&task) else { return };

        // Summarise the removed task, for the link from its predecessor.
        let removed_trace = match record.state().stage() {
            TaskStage::Done if next.is_none() => Trace::Done,
            // Without a link, the predecessor can be replayed again. That is safe only if the cancelled task had no
            // steps and no job. A replay with steps may have undone work of the predecessor, for example by refunding
            // its charge. In a job, the cancellation is the outcome of the member, so it must stay.
            TaskStage::Cancelled if !record.options.has_steps() && record.options.job().is_none() => Trace::Nothing,
            _ => Trace::Effect,
        };

        // One new link replaces the link from the predecessor and the link to the successor (`next`). It gets the
        // greatest of their traces and `removed_trace`.
        let incoming = self.unlink(predecessor);
        let trace = incoming.iter().chain(&next).map(|link| link.trace).fold(removed_trace, Trace::max);
        let needs_link = next.is_some() || trace != Trace::Nothing;
        if needs_link && !is_on(Bug::ForgetsSuccessors) {
            // Without a successor, the link keeps pointing to the removed task.
            self.link(predecessor, Successor { task: next.map_or(task, |next| next.task), trace });
        }
    }

    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.successors.bytes()
    }

    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.successors.digest()
    }

    /// Returns the records of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        self.successors.into_rows().map(|(task, next)| Item::Successor(task, next))
    }

    fn link(&mut self, task: TaskId, next: Successor) {
        self.successors.insert(&task, next);
        self.predecessors.insert(next.task, task);
    }

    fn unlink(&mut self, task: TaskId) -> Option<Successor> {
        self.successors.remove(&task).inspect(|next| _ = self.predecessors.remove(&next.task))
    }
}

impl Tasks {
    /// Records that `new` is the successor of `old`, unless either has such a link already.
    pub(in crate::tasks) fn link(&mut self, old: TaskId, new: TaskId) {
        self.add_successor(old, Successor { task: new, trace: Trace::Nothing });
    }

    /// Adds a link. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn add_successor(&mut self, old: TaskId, next: Successor) -> bool {
        let is_new = self.lineages.successor(old).is_none() && !self.lineages.predecessors.contains_key(&next.task);
        let is_sound = self.rules.links_replays()
            && is_new
            && old < next.task
            && next.task <= self.records.last_id()
            && self.stage(old).is_some_and(TaskStage::is_final);
        if is_sound {
            self.lineages.link(old, next);
        }
        is_sound
    }

    /// Returns the last task of a lineage, and its stage if that is known.
    pub(in crate::tasks) fn last_of_lineage(&self, task: TaskId) -> (TaskId, Option<TaskStage>) {
        let last = self.lineages.on_from(task).last().unwrap_or(task);
        // If the last task has no record any more, the link to it still knows whether it was done.
        let trace =
            self.lineages.predecessors.get(&last).map(|predecessor| self.lineages.successors[predecessor].trace);
        (last, if trace == Some(Trace::Done) { Some(TaskStage::Done) } else { self.stage(last) })
    }

    /// Returns the last task of the newest lineage that was submitted with this idempotency key. It may have no record.
    pub(in crate::tasks) fn newest_with_key(&self, key: &str) -> Option<TaskId> {
        let aliased = || {
            // The greatest entry up to this bound is the newest task with this alias, if the key has any.
            let (found, task) = self.lineages.aliases.get_prev(&(Arc::from(key), TaskId(u64::MAX)))?;
            (**found == *key).then_some(task)
        };
        let holder = self.records.once_keys().get(key).filter(|task| self.records.contains_key(*task));

        // Usually, the tasks with an alias belong to the holder's lineage, so following that lineage finds the newest
        // task. But the task of a signal-with-start may be younger than the holder without being its successor. So both
        // lineages are followed, and the newest task wins.
        let alias = aliased().filter(|_| holder.is_none() || self.rules.follows_aliases());
        holder.into_iter().chain(alias).filter_map(|task| self.lineages.on_from(*task).last()).max()
    }
}

impl Row for Successor {
    type Key = TaskId;

    const TAG: Tag = Tag::Successor;

    fn weight(&self, _: &TaskId) -> u64 {
        // A link is charged to the quota like a dependency of one task on another (a "need").
        NEED_BYTES
    }
}

/// Returns the entry of a task in `aliases`, unless the task itself holds the idempotency key of its original
/// submission.
fn alias_of(record: &Record) -> Option<(Arc<str>, TaskId)> {
    // `key_of_work` is the key of the original submission, and `taken_key` is the key that this task holds. They differ
    // for a replay or a retry, and for a task that has freed its key because it is only retained for replay.
    let key = record.key_of_work().filter(|key| record.taken_key() != Some(key))?;
    Some((key.into(), record.id()))
}
