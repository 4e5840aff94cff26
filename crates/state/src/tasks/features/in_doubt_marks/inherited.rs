//! The workflows that a restored or recovered cluster inherits from the lost one.
//!
//! Suppose that a backup shows a workflow that waits for an approval. The lost cluster may have received that signal
//! and run further steps, and the new cluster knows of neither. The steps can run again, because they have the same
//! idempotency keys. But the workflow's undo tasks and its at-most-once children are held for an operator.
//!
//! A task without steps is treated in the same way, because it may be a workflow that had not begun yet.
//!
//! Work is *in doubt* if the lost cluster may already have done it. The state records this with *in-doubt marks*, each
//! of which is a pair of an `InDoubtMark` and a task id:
//!
//! * `AllSteps`: the steps of all tasks up to this id, and of their descendants, are in doubt. A restore or a recovery
//!   puts one such mark on the newest task id, so the *inherited* tasks need not be marked one by one.
//! * `Steps`: the same for a single task. A later replay of an inherited task needs it, because it has a greater id.
//! * `Start`: the task is held until an operator decides.
//! * `Replay`: a replay of this finished task gets the mark `Start`.
//!
//! The restore or recovery calls `inherit_workflows`. Afterwards, `in_doubt_mark_of_new` chooses the mark for each task
//! that is submitted.

use std::collections::BTreeMap;

use super::{InDoubtMark, InDoubtMarks};
use crate::digest::{Tag, fingerprint};
use crate::tasks::Tasks;
use crate::types::TaskId;
use crate::{Delivery, PackedOptions, TaskSpec};

impl InDoubtMarks {
    /// Returns the part of the hash that comes from the [`InDoubtMark::AllSteps`] marks, which a restore itself adds.
    /// The caller subtracts it, so that the hash of a restored cluster can be compared with the hash of its backup.
    pub(in crate::tasks) fn succession_digest(&self) -> u64 {
        let marks = self.all.range((InDoubtMark::AllSteps, TaskId(0))..=(InDoubtMark::AllSteps, TaskId(u64::MAX)));
        marks.map(|mark| fingerprint(Tag::Doubt, mark)).fold(0, u64::wrapping_add)
    }

    /// Returns the greatest task id that was in use before the last restore or recovery.
    fn last_inherited(&self) -> Option<TaskId> {
        // `all` is sorted by mark and then by task, so this finds the last `AllSteps` mark, or a mark of another kind.
        let &(mark, task) = self.all.get_prev(&(InDoubtMark::AllSteps, TaskId(u64::MAX)))?;
        (mark == InDoubtMark::AllSteps).then_some(task)
    }
}

impl Tasks {
    /// Returns true if any task may still run a step, so that a restore must put the steps in doubt. Even a task that
    /// has finished without a result counts, because it may be replayed.
    pub(crate) fn may_take_steps(&self) -> bool {
        self.rules.has_steps() && self.records.counts().done < self.records.len() as u64
    }

    /// Puts the steps of all present tasks in doubt.
    pub(crate) fn inherit_workflows(&mut self) {
        self.mark_in_doubt(self.records.last_id(), InDoubtMark::AllSteps);
    }

    /// Counts the tasks with steps that are unfinished or closing, by kind. Visits all tasks.
    pub(crate) fn open_workflows(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for (&id, stored) in self.records.iter() {
            if self.workflows.has_steps(id) && (!stored.stage().is_final() || self.workflows.is_closing(id)) {
                *counts.entry(stored.record().spec().kind.clone()).or_default() += 1;
            }
        }
        counts
    }

    /// Returns true if a task or one of its ancestors may have made progress in a lost cluster.
    pub(in crate::tasks) fn is_inherited(&self, id: TaskId) -> bool {
        let Some(last) = self.in_doubt.last_inherited() else { return false };
        self.path_to_root(id).any(|task| task <= last || self.in_doubt.has(InDoubtMark::Steps, task))
    }

    /// Returns the in-doubt mark that a new task gets from its parent, or from the task that it replays.
    pub(in crate::tasks) fn in_doubt_mark_of_new(
        &self,
        spec: &TaskSpec,
        options: &PackedOptions,
    ) -> Option<InDoubtMark> {
        if self.in_doubt.all.is_empty() || options.is_empty() {
            // Nothing is in doubt, or the task is neither a child nor a replay, which its options would record.
            None
        } else if options.is_child() {
            // The parent may have submitted this child in the lost cluster, too, and it must not run twice.
            (spec.delivery == Delivery::AtMostOnce && self.is_inherited(options.parent()?.task))
                .then_some(InDoubtMark::Start)
        } else {
            self.in_doubt_mark_of_replay(options.replay_of()?)
        }
    }

    /// Returns the in-doubt mark for the replay or retry of the task `ended`.
    pub(in crate::tasks) fn in_doubt_mark_of_replay(&self, ended: TaskId) -> Option<InDoubtMark> {
        let is_inherited = self.is_inherited(ended);
        // Suppose that an inherited workflow has charged a card and failed, so its refund was held. An operator may
        // have dropped the refund because the charge should stay, and the refund then counts as a failed undo task. A
        // replay would charge the card again with a new idempotency key, so it is held.
        if self.in_doubt.has(InDoubtMark::Replay, ended) || (is_inherited && self.workflows.has_failed_undo(ended)) {
            Some(InDoubtMark::Start)
        } else {
            is_inherited.then_some(InDoubtMark::Steps)
        }
    }
}
