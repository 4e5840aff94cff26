//! The submitter of a task or job: the name of the token that has asked for the work.
//!
//! The node that has checked the token writes its name into the request. The state passes it on to the members of a
//! job, to the runs of a schedule, and to the children, hooks, undo tasks and replays of a task. The master divides the
//! slots fairly among submitters.

use crate::bounds::COMMAND_BYTES;
use crate::tasks::Tasks;
use crate::types::TaskId;
use crate::wire::MAX_COMMAND;
use crate::{JobAction, Operation, Options, PackedOptions, ScheduleOperation};

impl Operation {
    /// Returns true if the operation creates work that has a submitter.
    #[must_use]
    pub fn needs_submitter(&self) -> bool {
        self.submission().is_some()
            || matches!(
                self,
                Self::Job(_, JobAction::Open(_))
                    | Self::Schedule(ScheduleOperation::Define { .. } | ScheduleOperation::Replace { .. })
                    | Self::SignalWithStart(_)
            )
    }

    /// Names the submitter of the work that the operation creates, unless that would make the operation too large.
    pub fn set_submitter(&mut self, name: &str) {
        let submitter = || Some(name.to_owned());
        let count = self.submission().map_or(1, |submission| submission.tasks.len());
        if self.size() + count * (name.len() + SUBMITTER_BYTES) + COMMAND_BYTES > MAX_COMMAND {
            return;
        }
        // Any form of submission becomes `SubmitWith`, the form that has options for each task.
        if let Some(submission) = self.submission() {
            let named = |index: u32| {
                let options = submission.options.get(&index).map(PackedOptions::unpack).unwrap_or_default();
                (index, PackedOptions::from(Options { submitter: submitter(), ..options }))
            };
            let options = (0..).take(count).map(named).collect();
            *self = Self::SubmitWith { tasks: submission.tasks.to_vec(), plans: submission.plans.clone(), options };
            return;
        }
        match self {
            Self::Job(_, JobAction::Open(job)) => job.submitter = submitter(),
            Self::Schedule(
                ScheduleOperation::Define { schedule, .. } | ScheduleOperation::Replace { schedule, .. },
            ) => schedule.task.options.submitter = submitter(),
            Self::SignalWithStart(request) => request.task.options.submitter = submitter(),
            _ => {}
        }
    }
}

impl Tasks {
    /// Returns the submitter of a task, if it has a record and a submitter.
    pub(in crate::tasks) fn submitter_of(&self, task: TaskId) -> Option<String> {
        self.records.get(&task)?.record().options.submitter().map(str::to_owned)
    }
}

/// An upper bound of the size that a submitter adds to a task, without the name, in bytes.
const SUBMITTER_BYTES: usize = 48;
