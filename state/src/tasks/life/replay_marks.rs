//! Replays up to cluster version 8, which has no links from dead tasks to their successors.
//!
//! In those versions, the only sign that t42 was replayed is another task with the idempotency key `KIND/replay/t42`.
//! That key is the *mark*. The record of the replay must therefore outlast the record of the dead task, or t42 could be
//! replayed twice.

use std::time::Duration;

use crate::tasks::definition::once_keys::REPLAY;
use crate::tasks::{Removal, Tasks};
use crate::types::TaskId;
use crate::version::Version;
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

    /// Marks the new task of a retried member as the replay of the old task, if the old record must stay.
    pub(in crate::tasks) fn mark_retry(&self, old: TaskId, next: &mut TaskDefinition) {
        if self.version >= Version::V9 || self.may_remove(old, Removal::Discard) || !self.is_replayable(old) {
            return;
        }
        let key = replay_key(&next.spec.kind, old);
        if !self.records.once_keys().contains_key(&*key) {
            (next.spec.once_key, next.options.replay_of) = (Some(key), Some(old));
        }
    }

    /// A purge sets the retention period of a cancelled replay to zero, so its mark would vanish too early. This gives
    /// such a replay the period of its dead task again, and returns that period.
    pub(super) fn revive_purged(&mut self, id: TaskId) -> Option<Duration> {
        let keep_of = |task| self.records.get(&task).map(|stored| stored.record().spec().keep);
        let keep = keep_of(self.dead_task_marked_by(id)?)
            .filter(|keep| keep_of(id) < Some(*keep) && self.stage(id) == Some(TaskStage::Cancelled))?;
        self.requeue(id, |record| record.keep_for(keep));
        Some(keep)
    }

    /// Converts the marks into links to successors, when version 9 begins. Visits all idempotency keys.
    pub(in crate::tasks) fn link_marked_replays(&mut self) {
        for (key, id) in self.records.once_keys().clone() {
            if let Some(dead) = key.rsplit_once(REPLAY).and_then(|(kind, _)| self.named_by_replay(kind, &key)) {
                self.link(dead, id);
            }
        }
    }

    fn dead_task_marked_by(&self, id: TaskId) -> Option<TaskId> {
        self.records.get(&id).filter(|_| self.version < Version::V9)?.record().options().replay_of
    }
}
