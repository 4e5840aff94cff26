//! The bookkeeping of replays in old log entries, before `Rules::links_replays`. That rule links a dead task to its
//! *successor*, the task that replays it.
//!
//! Without it, the only sign that t42 was replayed is another task with the idempotency key `KIND/replay/t42`.
//! That key is the *mark*. The record of the replay must therefore outlast the record of the dead task, or t42 could be
//! replayed twice.

use std::time::Duration;

use crate::tasks::definition::once_keys::REPLAY;
use crate::tasks::{Removal, Tasks};
use crate::types::TaskId;
use crate::{TaskDefinition, TaskStage, replay_key};

impl Tasks {
    /// Returns true if the idempotency key of this task is the only sign that a stored dead task was replayed.
    pub(in crate::tasks) fn marks_replay(&self, id: TaskId) -> bool {
        self.dead_task_marked_by(id).is_some_and(|dead| dead < id && self.records.contains_key(&dead))
    }

    /// Keeps a replay's record from expiring if the dead task's record is *pinned*, which means that it stays because
    /// another task depends on it. That other task then pins the replay, too.
    pub(super) fn pin_replay(&mut self, id: TaskId) {
        // This check lets most clusters skip unpacking the record.
        if !self.pins.is_empty()
            && let Some(follower) = self.dead_task_marked_by(id).and_then(|dead| self.pins.first_follower(dead))
        {
            self.pin(follower, id);
        }
    }

    /// Handles the retry of a job's member, which replaces the task `old` with a new one. If the old record must stay
    /// and could still be replayed, the new task gets the idempotency key that marks `old` as replayed, so that the
    /// work does not run a second time.
    pub(in crate::tasks) fn mark_retry(&self, old: TaskId, next: &mut TaskDefinition) {
        if self.rules.links_replays() || self.may_remove(old, Removal::Discard) || !self.is_replayable(old) {
            return;
        }
        let key = replay_key(&next.spec.kind, old);
        if !self.records.once_keys().contains_key(&*key) {
            (next.spec.once_key, next.options.replay_of) = (Some(key), Some(old));
        }
    }

    /// Gives a purged replay the retention period of its dead task, and returns that period. A purge cancels a task and
    /// sets its retention period to zero, so the mark would otherwise vanish before the dead task.
    pub(super) fn revive_purged(&mut self, id: TaskId) -> Option<Duration> {
        let keep_of = |task| self.records.get(&task).map(|stored| stored.record().spec().keep);
        let keep = keep_of(self.dead_task_marked_by(id)?)
            .filter(|keep| keep_of(id) < Some(*keep) && self.stage(id) == Some(TaskStage::Cancelled))?;
        self.requeue(id, |record| record.keep_for(keep));
        Some(keep)
    }

    /// Converts the marks into links to successors. Visits all idempotency keys.
    pub(crate) fn link_marked_replays(&mut self) {
        for (key, id) in self.records.once_keys().clone() {
            if let Some(dead) = key.rsplit_once(REPLAY).and_then(|(kind, _)| self.named_by_replay(kind, &key)) {
                self.link(dead, id);
            }
        }
    }

    /// Returns the dead task that the task `id` replays. Returns `None` if replays are linked.
    fn dead_task_marked_by(&self, id: TaskId) -> Option<TaskId> {
        self.records.get(&id).filter(|_| !self.rules.links_replays())?.record().options().replay_of
    }
}
