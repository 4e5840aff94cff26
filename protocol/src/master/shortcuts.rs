//! Shortcuts: three ways to save a task the time of one commit. No guarantee depends on them.
//!
//! To measure the gain of a shortcut, compare two release builds, in one of which [`Shortcut::is_allowed`] refuses it.
//! The gain shows best with short tasks, such as `tenure.echo`, on nodes with one slot each.

use crate::state::{Outcome, PackedOptions, WaitingTasks};
use crate::types::TaskId;

/// A shortcut, with the facts about the task on which it depends.
#[derive(Clone, Copy)]
pub(crate) enum Shortcut<'a> {
    /// The entry that records the task also grants it (D8 in `docs/internals/rules.md`). This lowers the latency of a
    /// single task.
    EarlyGrant { options: Option<&'a PackedOptions>, has_plans: bool },
    /// The entry with the task's result also fills its slot again (J12). This speeds up a job of short tasks.
    Refill { options: &'a PackedOptions, outcome: &'a Outcome, waiting: &'a WaitingTasks },
    /// The task is granted before its worker has a free slot (D44). This keeps an external worker busy.
    Prefetch { task: TaskId, is_first_attempt: bool, waiting: &'a WaitingTasks },
}

impl Shortcut<'_> {
    /// Returns true if the task may take this shortcut.
    pub(crate) fn is_allowed(self) -> bool {
        match self {
            // The holds and the depth of a task are known only when it is recorded. A task with resources could
            // overtake a larger one that waits.
            Self::EarlyGrant { options, has_plans } => {
                !has_plans && options.is_none_or(|it| it.parent().is_none() && it.resources().is_none())
            }
            // A failure may stop the job or change the trust in the worker. Outside of jobs, a task that the result
            // submits or releases could be first in line.
            Self::Refill { options, outcome, waiting } => {
                let Outcome::Done { effects, .. } = outcome else { return false };
                options.job().is_some() || (effects.is_empty() && !waiting.has_held_back())
            }
            // A task that has had an attempt must not wait at a busy worker again.
            Self::Prefetch { task, is_first_attempt, waiting } => is_first_attempt && !waiting.is_slot_bound(task),
        }
    }
}
