//! The report on work in doubt: work that the lost cluster may have done already.
//!
//! Suppose that an at-most-once task was waiting when a backup was saved. The old cluster may have run it afterwards,
//! so the restored cluster does not start it automatically. `restore` and `recover` tell the operator about such work.

use std::collections::BTreeMap;

use serde::Serialize;
use tenure_api::text::counted;
use tenure_cli::shell::output::Output;
use tenure_state::{InDoubt, State};

/// The work that may have continued in the lost cluster.
#[derive(Clone, Serialize)]
pub(crate) struct InDoubtWork {
    at_most_once: AtMostOnce,
    /// The numbers of unfinished tasks with steps, by kind. `None` if the state has no task that could still run a
    /// step.
    #[serde(skip_serializing_if = "Option::is_none")]
    workflows: Option<BTreeMap<String, u64>>,
}

/// The amounts of at-most-once work that the lost cluster may have done.
#[derive(Clone, Copy, Serialize)]
struct AtMostOnce {
    /// Waiting tasks, which are held until an operator decides.
    held_tasks: u64,
    /// Running tasks, which end as lost.
    lost_tasks: u64,
    /// Registered undo tasks, which are held when they become due.
    undo_tasks: u64,
    /// Dead tasks, whose replays are held.
    dead_tasks: u64,
    /// Schedules, whose missed runs are held.
    schedules: u64,
}

impl InDoubtWork {
    pub(crate) fn of(state: &State) -> Self {
        Self { at_most_once: AtMostOnce::of(state), workflows: state.workflows_in_doubt() }
    }

    /// Tells the operator what becomes of this work, if there is any.
    pub(crate) fn warn(&self, output: &Output) {
        self.at_most_once.warn(output);
        let Some(workflows) = &self.workflows else { return };
        if workflows.is_empty() {
            output.note("note: unfinished tasks run again. If any of them use steps:");
        } else {
            output.note(
                "warning: these workflows, and any that had not started yet, may have continued in the old cluster:",
            );
        }
        for (kind, count) in workflows {
            output.note(format!("  {} of type {}", counted(*count, "task"), kind.escape_debug()));
        }
        output.note("  Signals that they received since then are lost, so send those again. Later steps run again.");
        output.note("  Their undo tasks and at-most-once children are held when due; see `tenure task held ls`.");
    }
}

impl AtMostOnce {
    fn of(state: &State) -> Self {
        let InDoubt { waiting, running, undo_records, dead, schedules, .. } = state.in_doubt();
        Self { held_tasks: waiting, lost_tasks: running, undo_tasks: undo_records, dead_tasks: dead, schedules }
    }

    fn warn(self, output: &Output) {
        let fates = [
            (self.held_tasks, "waiting task", "held until you decide"),
            (self.schedules, "schedule", "missed runs are held, and later runs start normally"),
            (self.undo_tasks, "undo task", "held when due"),
            (self.dead_tasks, "dead task", "held when replayed"),
            (self.lost_tasks, "running task", "lost; see `tenure task dead ls`"),
        ];
        if fates.iter().all(|(count, ..)| *count == 0) {
            return;
        }
        output.note("warning: the old cluster may have run irreversible tasks since then. They are not repeated:");
        for (count, what, fate) in fates.into_iter().filter(|(count, ..)| *count > 0) {
            output.note(format!("  {}: {fate}", counted(count, what)));
        }
        output.note("  When the cluster is running, check `tenure task held ls`, and release or drop each task.");
    }
}
