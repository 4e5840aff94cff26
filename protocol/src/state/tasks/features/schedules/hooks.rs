//! Failure hooks: tasks that the state submits when a run of a schedule, or a job, has failed.
//!
//! # Invariants
//!
//! * The task of a hook is never refused, neither for the quota nor because its kind is draining (N2).
//! * It belongs to no schedule and to no job, so its own failure starts no hook (N3).
//! * The failure is an option of that task. The state never changes the input.

use serde::{Deserialize, Serialize};

use crate::numbered::{Numbered as _, numbered};
use crate::state::bounds::{MAX_KIND, check_size, cut};
use crate::state::tasks::Tasks;
use crate::state::{Options, Refusal, RefusalCode, Refused, Step, TaskDefinition, TaskPlan, TaskState};
use crate::types::TaskId;

/// A task that is stored until a failure submits it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Hook {
    /// The task. It has no once key, and its plan has only limits.
    pub task: TaskDefinition,
}

numbered! {
    /// The failure for which the task of a hook was submitted.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct FailureNotice {} and {
        /// The schedule whose run has failed.
        1, V8 => pub schedule: Option<String>,
        /// The job that has failed.
        2, V8 => pub job: Option<String>,
        /// The run, or one dead task of the job.
        3, V8 => pub task: Option<TaskId>,
        /// The error message of that task, at most 1 KiB.
        4, V8 => pub error: String,
        /// True if that task was lost, and so has no error message.
        5, V8 => pub is_lost: bool,
        /// The number of dead tasks.
        6, V8 => pub failed: u64,
        /// The number of all tasks. A run has one.
        7, V8 => pub total: u64,
    }
}

impl Hook {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.task.size()
    }

    /// Refuses a hook that could not be submitted for each failure (N5).
    ///
    /// # Errors
    ///
    /// [`Refused`] if the task is invalid or too large, or is tied to a time, a session or other tasks.
    pub fn check(&self) -> Result<(), Refused> {
        self.task.check()?;
        check_size(self.size(), HOOK_MAX)?;
        let TaskDefinition { spec, plan, options } = &self.task;
        let Options { headers, tenant, trace, chosen, survive_outage, resources, .. } = options.clone();
        let is_plain = spec.once_key.is_none()
            && *plan == TaskPlan { limits: plan.limits.clone(), ..TaskPlan::default() }
            && *options == Options { headers, tenant, trace, chosen, survive_outage, resources, ..Options::new() };
        if is_plain { Ok(()) } else { Err(Refusal::new(RefusalCode::PLANNED_HOOK).into()) }
    }
}

impl From<TaskDefinition> for Hook {
    fn from(task: TaskDefinition) -> Self {
        Self { task }
    }
}

impl FailureNotice {
    /// Returns the name of the schedule or the job.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.schedule.iter().chain(&self.job)
    }

    /// Refuses a notice that the state cannot have made. A client sends one when it replays a hook.
    pub(in crate::state) fn check(&self) -> Result<(), Refused> {
        self.check_known()?;
        self.names().try_for_each(|name| check_size(name.len(), MAX_KIND))?;
        check_size(self.error.len(), ERROR_MAX)
    }
}

impl Tasks {
    /// Returns a notice about one dead task, to which the caller adds the schedule or the job.
    pub(in crate::state) fn notice_of(&self, dead: TaskId) -> FailureNotice {
        let notice = FailureNotice { task: Some(dead), failed: 1, total: 1, ..FailureNotice::new() };
        match self.state(dead) {
            Some(TaskState::Failed { message, .. }) => {
                FailureNotice { error: cut(&message, ERROR_MAX).into(), ..notice }
            }
            Some(TaskState::Lost { .. }) => FailureNotice { is_lost: true, ..notice },
            _ => notice,
        }
    }

    /// Submits the task of a hook.
    pub(in crate::state) fn fire(&mut self, hook: &Hook, notice: FailureNotice, step: &mut Step<'_>) -> TaskId {
        let TaskDefinition { spec, plan, options } = &hook.task;
        let options = Options { hook_for: Some(Box::new(notice)), ..options.clone() };
        self.record(spec, (*plan != TaskPlan::default()).then_some(plan), Some(&options.into()), step).task
    }
}

/// The greatest size of a hook, in bytes. It is small, because its tasks may exceed the quota.
const HOOK_MAX: usize = 8 * 1024;

/// The greatest length of the error in a notice, in bytes.
const ERROR_MAX: usize = 1024;
