//! Lineages: the tasks that have done one work, one after the other (D45).
//!
//! An ended task records its **successor**: its replay, its retry, or a new task with its freed once key and its kind.
//! The records of a lineage may go in any order, because the link closes over the gap.
//!
//! # Invariants
//!
//! * A task has at most one successor, which is younger. Only a task without one runs again.
//! * A link lasts as long as the record of the older task. It ends earlier only if all later tasks were cancelled
//!   without a trace, and their records are gone.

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
use crate::version::Version;

/// The links between tasks, and the keys by which users find them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Lineages {
    successors: Table<Successor>,
    predecessors: OrdMap<TaskId, TaskId>,
    /// The tasks that do not hold the once key of their work, by that key.
    aliases: OrdSet<(Arc<str>, TaskId)>,
}

/// The task that has taken up the work of an ended one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Successor {
    task: TaskId,
    trace: Trace,
}

/// The trace that the removed records of later tasks have left in a link. The greatest one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Trace {
    /// No record is gone, or only those of tasks whose cancellation has left nothing.
    Nothing,
    /// A task may have had an effect, so the link must stay.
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

    /// Lets the key of its work find a task, if the task does not hold that key.
    pub(in crate::tasks) fn add_alias(&mut self, record: &Record) {
        self.aliases.extend(alias_of(record));
    }

    pub(in crate::tasks) fn has_aliases(&self) -> bool {
        !self.aliases.is_empty()
    }

    /// Closes the gap that a removed record leaves.
    pub(in crate::tasks) fn forget(&mut self, record: &Record) {
        if let Some(alias) = alias_of(record) {
            self.aliases.remove(&alias);
        }
        let task = record.id();
        let next = self.unlink(task);
        let Some(&before) = self.predecessors.get(&task) else { return };
        let own = match record.state().stage() {
            TaskStage::Done if next.is_none() => Trace::Done,
            // Steps may have been undone under the keys of the older task, and a job has decided about its member.
            TaskStage::Cancelled if !record.options.has_steps() && record.options.job().is_none() => Trace::Nothing,
            _ => Trace::Effect,
        };
        let trace = self.unlink(before).iter().chain(&next).map(|link| link.trace).fold(own, Trace::max);
        if (next.is_some() || trace != Trace::Nothing) && !is_on(Bug::ForgetsSuccessors) {
            self.link(before, Successor { task: next.map_or(task, |next| next.task), trace });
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
    /// Records that a task takes up the work of an ended one, unless either has such a link already.
    pub(in crate::tasks) fn link(&mut self, old: TaskId, new: TaskId) {
        self.add_successor(old, Successor { task: new, trace: Trace::Nothing });
    }

    /// Adds a link. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn add_successor(&mut self, old: TaskId, next: Successor) -> bool {
        let is_new = self.lineages.successor(old).is_none() && !self.lineages.predecessors.contains_key(&next.task);
        let is_sound = self.version >= Version::V9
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
        let trace = self.lineages.predecessors.get(&last).map(|before| self.lineages.successors[before].trace);
        (last, if trace == Some(Trace::Done) { Some(TaskStage::Done) } else { self.stage(last) })
    }

    /// Returns the last task of the newest work that was submitted with this once key. It may have no record.
    pub(in crate::tasks) fn newest_with_key(&self, key: &str) -> Option<TaskId> {
        let aliased = || {
            let (found, task) = self.lineages.aliases.get_prev(&(Arc::from(key), TaskId(u64::MAX)))?;
            (**found == *key).then_some(task)
        };
        let holder = self.records.once_keys().get(key).filter(|task| self.records.contains_key(*task));
        // A task that a signal has started may be younger than the holder, and is not its successor (W24).
        let alias = aliased().filter(|_| holder.is_none() || self.version >= Version::V10);
        holder.into_iter().chain(alias).filter_map(|task| self.lineages.on_from(*task).last()).max()
    }
}

impl Row for Successor {
    type Key = TaskId;

    const TAG: Tag = Tag::Successor;

    fn weight(&self, _: &TaskId) -> u64 {
        NEED_BYTES
    }
}

fn alias_of(record: &Record) -> Option<(Arc<str>, TaskId)> {
    let key = record.key_of_work().filter(|key| record.taken_key() != Some(key))?;
    Some((key.into(), record.id()))
}
