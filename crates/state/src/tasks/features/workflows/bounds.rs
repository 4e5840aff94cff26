//! Bounds on the steps of a task.

use std::time::Duration;

/// The greatest number of steps, sleeps, signals and sets of children of one task.
pub const MAX_TASK_STEPS: u32 = 1_000;
/// The greatest length of the name of a step, in bytes.
pub const MAX_STEP_NAME: usize = 128;
/// The greatest size of the value of a step or a signal, in bytes.
pub const MAX_STEP_VALUE: usize = 256 * 1024;
/// The greatest size of all values of one task, in bytes. A worker that has not seen the task reads them all.
pub const MAX_STEP_VALUES: usize = 4 * 1024 * 1024;
/// The greatest number of signals and steps that can compete in one race.
pub const MAX_SOURCES: usize = 64;
/// The greatest number of losers that a step keeps of the race between branches that it has won.
pub const MAX_LOSERS: usize = 16;
/// The greatest number of queued signals of one task that no wait has taken.
pub const MAX_QUEUED_SIGNALS: usize = 1_000;
/// The number of consumed signals of one task whose ids are kept, so that duplicates are recognised.
pub const KEPT_SIGNAL_IDS: usize = 1_000;
/// The greatest size of the children that a response includes in the record of their step, in bytes.
pub const MAX_INLINE_CHILD: usize = 64 * 1024;
/// The greatest number of children of one step.
pub const MAX_CHILDREN: u64 = 100_000;
/// The greatest number of levels of a tree of tasks, with its root.
pub const MAX_TREE_LEVELS: usize = 16;
/// The longest sleep, and the longest wait for a signal.
pub const MAX_WAIT: Duration = Duration::from_hours(366 * 24);
/// The timeout of the wait for a signal that has none of its own.
pub const SIGNAL_TIMEOUT: Duration = Duration::from_hours(365 * 24);
/// The longest time from a [pause](crate::Suspension::Pause) of a task to its next attempt.
pub const STEP_PAUSE: Duration = Duration::from_mins(1);
/// The greatest size of the detail of a step's error, in bytes.
pub const MAX_ERROR_DETAIL: usize = 16 * 1024;
/// The time for which the step keys of undone work are not used again, after its record has expired.
pub const RETIRED_KEY_KEEP: Duration = Duration::from_hours(90 * 24);
