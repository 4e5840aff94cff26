//! The report on the work that a restored or recovered cluster does not start by itself.

use api::text::counted;
use cli::shell::output::Output;
use protocol::state::{InDoubt, State};
use serde::Serialize;

/// The amounts of at-most-once work that the lost cluster may have done.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct AtMostOnce {
    held_tasks: u64,
    lost_tasks: u64,
    undo_tasks: u64,
    dead_tasks: u64,
    schedules: u64,
}

impl AtMostOnce {
    pub(crate) fn of(state: &State) -> Self {
        let InDoubt { waiting, running, undo_records, dead, schedules, .. } = state.in_doubt();
        Self { held_tasks: waiting, lost_tasks: running, undo_tasks: undo_records, dead_tasks: dead, schedules }
    }

    /// Tells the operator what becomes of this work, if there is any.
    pub(crate) fn warn(self, output: &Output) {
        let fates = [
            (self.held_tasks, "waiting task", "held until you decide"),
            (self.schedules, "schedule", "the tasks of missed dates are held, and later dates run"),
            (self.undo_tasks, "undo task", "held when due"),
            (self.dead_tasks, "dead task", "held when replayed"),
            (self.lost_tasks, "running task", "lost; see `tenure task dead ls`"),
        ];
        if fates.iter().all(|(count, ..)| *count == 0) {
            return;
        }
        output
            .note("warning: the old cluster may have run at-most-once tasks since. The new one does not repeat them:");
        for (count, what, fate) in fates.into_iter().filter(|(count, ..)| *count > 0) {
            output.note(format!("  {}: {fate}", counted(count, what)));
        }
        output.note("  When the cluster runs, see `tenure task held ls`, and release or drop each task.");
    }
}
