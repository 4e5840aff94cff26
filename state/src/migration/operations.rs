//! Converts operations to the oldest encoding that can express them, so that an old cluster can read them.
//!
//! For example, a submission has three variants: `Submit` has only the tasks' specs (their basic fields, such as type,
//! input and labels), `SubmitPlanned` adds their plans, and `SubmitWith` adds options. `Operation::submit` chooses the
//! first variant that is enough.
//!
//! That may still be too new: `since` returns the first cluster version that accepts an operation. `downgraded` then
//! rewrites the operation for the older version. Before version 4, tasks have no typed options, so `write_labels`
//! encodes them in a task's labels and idempotency key. If an option does not fit there, the operation has no old form.

use std::collections::BTreeMap;

use super::labels::write_labels;
use crate::version::Version;
use crate::{
    JobAction, JobSetting, Operation, Options, PolicyChoices, ScheduleOperation, StepAction, Submission,
    TaskDefinition, TaskPlan, TaskSpec,
};

impl Operation {
    /// Returns the operation that records these tasks, all or none, in the oldest variant that holds them.
    #[must_use]
    pub fn submit(definitions: Vec<TaskDefinition>) -> Self {
        let (mut tasks, mut plans, mut packed_options) =
            (Vec::with_capacity(definitions.len()), BTreeMap::new(), BTreeMap::new());
        let no_plan = TaskPlan::default();
        for (index, task) in (0..).zip(definitions) {
            tasks.push(task.spec);
            if task.plan != no_plan {
                plans.insert(index, task.plan);
            }
            if !task.options.is_empty() {
                packed_options.insert(index, task.options.into());
            }
        }
        if packed_options.is_empty() {
            without_options(tasks, plans)
        } else {
            Self::SubmitWith { tasks, plans, options: packed_options }
        }
    }

    /// Returns the tasks that the operation submits, if it is a submission.
    pub fn submission(&self) -> Option<Submission<'_>> {
        match self {
            Self::Submit(tasks) => Some(Submission { tasks, ..Submission::NONE }),
            Self::SubmitPlanned { tasks, plans } => Some(Submission { tasks, plans, ..Submission::NONE }),
            Self::SubmitWith { tasks, plans, options } => Some(Submission { tasks, plans, options }),
            _ => None,
        }
    }

    /// Returns the same request in a form that a cluster of this older version accepts, if there is one.
    #[must_use]
    pub fn downgraded(mut self, version: Version) -> Option<Self> {
        // The option `has_chosen_keep` says that the submitter has explicitly chosen the retention period. It stops a
        // new cluster from keeping the record for longer, for example for a replay. An old cluster never extends the
        // period, so the option can be dropped.
        self.edit_options(|options| options.has_chosen_keep = false);
        let old = match self {
            _ if self.since() <= version => self,
            // The cluster has typed options, but not all of these. Drop the ones that it can do without.
            Self::SubmitWith { tasks, plans, options } if version >= Version::V4 => {
                let options = options.into_iter().map(|(index, it)| (index, it.unpack().essential().into())).collect();
                Self::SubmitWith { tasks, plans, options }
            }
            // The cluster has no typed options, so they move into the labels of each task.
            Self::SubmitWith { mut tasks, plans, options } => {
                for (index, options) in options {
                    let mut options = options.unpack();
                    // Before version 3, the trace is dropped, so that it does not prevent the submission.
                    options.trace.take_if(|_| version < Version::V3);
                    // Returns `None` from the function if the options do not fit.
                    write_labels(tasks.get_mut(index as usize)?, options).then_some(())?;
                }
                without_options(tasks, plans)
            }
            // `by` is the undo task. The older `Undo` has only its spec, so it can express no plan.
            Self::AddUndo { task, fence, by } => {
                let TaskDefinition { mut spec, plan, options } = *by;
                let fits = write_labels(&mut spec, options) && plan == TaskPlan::default();
                fits.then(|| Self::Undo { task, fence, by: Box::new(spec) })?
            }
            // The older `Set` has no typed options either. `old_form` fails if it cannot express the schedule.
            Self::Schedule(ScheduleOperation::Define { name, mut schedule, next }) => {
                write_labels(&mut schedule.task.spec, std::mem::take(&mut schedule.task.options)).then_some(())?;
                Self::Schedule(ScheduleOperation::Set { name, schedule: Box::new(schedule.old_form()?), next })
            }
            _ => return None,
        };
        // Even the converted operation may be too new for this cluster.
        (old.since() <= version).then_some(old)
    }

    /// Changes the options of each task that the operation defines.
    fn edit_options(&mut self, edit: fn(&mut Options)) {
        let edit_task = |task: &mut TaskDefinition| edit(&mut task.options);
        let edit_setting = |setting: &mut JobSetting| {
            if let JobSetting::OnFailure(Some(hook)) = setting {
                edit_task(&mut hook.task);
            }
        };
        match self {
            Self::SubmitWith { options, .. } => {
                for packed in options.values_mut() {
                    let mut options = packed.unpack();
                    edit(&mut options);
                    *packed = options.into();
                }
            }
            Self::AddUndo { by, .. } | Self::Step { action: StepAction::Undo { by, .. }, .. } => edit_task(by),
            Self::Step { action: StepAction::Children { part, .. }, .. } => {
                part.tasks.iter_mut().map(|task| &mut task.definition).chain(&mut part.undo).for_each(edit_task);
            }
            Self::Schedule(
                ScheduleOperation::Define { schedule, .. } | ScheduleOperation::Replace { schedule, .. },
            ) => {
                edit_task(&mut schedule.task);
                schedule.on_failure.iter_mut().for_each(|hook| edit_task(&mut hook.task));
            }
            Self::Job(_, JobAction::Open(job)) => job.settings.iter_mut().for_each(edit_setting),
            Self::Job(_, JobAction::Configure(settings)) => settings.iter_mut().for_each(edit_setting),
            Self::Job(_, JobAction::Add { tasks, .. }) => {
                tasks.iter_mut().for_each(|task| edit_task(&mut task.definition))
            }
            _ => {}
        }
    }
}

impl Options {
    /// Returns the options without those that change nothing about the task in an old cluster.
    pub(super) fn essential(self) -> Self {
        // `chosen` has the retry settings and time limits that the submitter has set explicitly. The task's spec has
        // the retries, the timeout and the backoff, too, so an old cluster gets them from there.
        let chosen = self.chosen.map(|it| PolicyChoices { retries: None, timeout: None, backoff: None, ..*it });
        Self { trace_state: None, chosen: chosen.and_then(PolicyChoices::into_option), ..self }
    }
}

fn without_options(tasks: Vec<TaskSpec>, plans: BTreeMap<u32, TaskPlan>) -> Operation {
    if plans.is_empty() { Operation::Submit(tasks) } else { Operation::SubmitPlanned { tasks, plans } }
}
