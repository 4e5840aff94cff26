//! The definition of a failure hook, and the notice that describes the failure to it.
//!
//! For example, a nightly schedule has a hook that sends an email. When a run fails, the state submits the hook's task
//! with a [`FailureNotice`], which names the schedule, the failed run and its error.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::owners::OptionOwner;
use crate::answer::require;
use crate::bounds::{MAX_KIND, check_size};
use crate::numbered::{Numbered as _, numbered};
use crate::types::TaskId;
use crate::wire;
use crate::{Options, Refusal, RefusalCode, Refused, TaskDefinition, TaskPlan};

/// A task that is stored until a failure submits it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Hook {
    /// The task. It has no idempotency key, and its plan may name limits, but no times and no dependencies.
    pub task: TaskDefinition,
}

/// A [`Hook`] among the options of a task. It stays encoded, because a hook is itself a task with options. Otherwise
/// hooks inside hooks could make the decoder recurse without a bound.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PackedHook(Bytes);

numbered! {
    /// The failure for which the task of a hook was submitted.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct FailureNotice {} and {
        /// The schedule whose run has failed.
        1 => pub schedule: Option<String>,
        /// The job that has failed.
        2 => pub job: Option<String>,
        /// The failed task: the task that has the hook, the run of the schedule, or one dead task of the job.
        3 => pub task: Option<TaskId>,
        /// The error message of that task, at most 1 KiB.
        4 => pub error: String,
        /// True if that task was lost, and so has no error message.
        5 => pub is_lost: bool,
        /// The number of dead tasks.
        6 => pub failed: u64,
        /// The total number of tasks. It is 1 for the run of a schedule.
        7 => pub total: u64,
        /// True if the run has not failed, but still had no worker at the next scheduled time.
        8 => pub has_no_worker: bool,
        /// True if the hook may read the record of that task.
        9 => pub may_read: bool,
    }
}

impl Hook {
    /// The greatest size of a hook, in bytes. It is small, because the state submits the task of a hook even if that
    /// exceeds the quota.
    pub const MAX_SIZE: usize = 8 * 1024;

    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.task.size()
    }

    /// Refuses a hook whose task could not be submitted again for every failure. For example, with an idempotency key,
    /// the submission for the second failure would count as a duplicate.
    ///
    /// # Errors
    ///
    /// [`Refused`] if the task is invalid or too large, or is tied to a time, a session or other tasks.
    pub fn check(&self) -> Result<(), Refused> {
        let TaskDefinition { spec, plan, options } = &self.task;
        // This check comes first, because the check of the task would unpack the nested hook.
        require(options.on_failure.is_none(), RefusalCode::NESTED_HOOK, 0)?;
        self.task.check()?;
        check_size(self.size(), Self::MAX_SIZE)?;
        // Apart from a trace, the task may only have the options that are the same in every run (see `owners`).
        let is_repeatable = spec.once_key.is_none()
            && *plan == TaskPlan { limits: plan.limits.clone(), ..TaskPlan::default() }
            && *options == Options { trace: options.trace.clone(), ..options.clone().up_to(OptionOwner::Template) };
        require(is_repeatable, RefusalCode::PLANNED_HOOK, 0)
    }
}

impl From<TaskDefinition> for Hook {
    fn from(task: TaskDefinition) -> Self {
        Self { task }
    }
}

impl PackedHook {
    /// Decodes the hook. Returns `None` for bytes that the state refuses.
    #[must_use]
    pub fn unpack(&self) -> Option<Hook> {
        // The limit is doubled for answers in which names were redacted, because a placeholder may be longer than the
        // name that it replaces.
        wire::decode(&self.0, 2 * Hook::MAX_SIZE).ok()
    }

    /// Changes the task of the hook.
    pub(crate) fn edit(&mut self, change: impl FnOnce(&mut TaskDefinition)) {
        if let Some(mut hook) = self.unpack() {
            change(&mut hook.task);
            *self = hook.task.into();
        }
    }

    pub(super) fn check(&self) -> Result<(), Refused> {
        check_size(self.0.len(), Hook::MAX_SIZE)?;
        self.unpack().ok_or(Refusal::new(RefusalCode::UNREADABLE_HOOK))?.check()
    }
}

impl From<TaskDefinition> for PackedHook {
    fn from(task: TaskDefinition) -> Self {
        Self(wire::encode(&Hook { task }, usize::MAX).expect("a hook is plain data").into())
    }
}

impl FailureNotice {
    /// Returns the name of the schedule or the job. Returns nothing if the hook belongs to a single task.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.schedule.iter().chain(&self.job)
    }

    /// Refuses a notice that the state cannot have created. A client sends a notice when it replays a hook.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        self.check_known()?;
        self.names().try_for_each(|name| check_size(name.len(), MAX_KIND))?;
        check_size(self.error.len(), ERROR_MAX)
    }
}

/// The greatest length of the error in a notice, in bytes.
pub(in crate::tasks) const ERROR_MAX: usize = 1024;
