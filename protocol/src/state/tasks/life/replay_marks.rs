//! Replays until cluster version 8, in which only the once key of a replay shows that its dead task was replayed.
//!
//! The record of the replay must therefore outlast that of the dead task.

use std::time::Duration;

use crate::state::tasks::Tasks;
use crate::types::TaskId;

impl Tasks {
    /// Returns true if the once key of this task is the only sign that a stored dead task was replayed.
    pub(in crate::state::tasks) fn marks_replay(&self, id: TaskId) -> bool {
        self.marked_by(id).is_some_and(|dead| dead < id && self.records.contains_key(&dead))
    }

    /// Pins a record whose time has come, if it is the replay of a pinned task.
    pub(super) fn pin_replay(&mut self, id: TaskId) {
        // This spares most clusters the unpacking of the record.
        if !self.pins.is_empty()
            && let Some(follower) = self.marked_by(id).and_then(|dead| self.pins.first_follower(dead))
        {
            self.pin(follower, id);
        }
    }

    /// Gives a purged replay its `keep` time back.
    pub(super) fn revive_purged(&mut self, id: TaskId, keep: Duration) {
        if self.marked_by(id).is_some() {
            self.requeue(id, |record| record.keep_for(keep));
        }
    }

    fn marked_by(&self, id: TaskId) -> Option<TaskId> {
        self.records[&id].record().options().replay_of
    }
}
