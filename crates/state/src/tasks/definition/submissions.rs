//! The three variants of a submission: `Submit` has only the tasks' specs, `SubmitPlanned` adds their plans, and
//! `SubmitWith` adds options. This file also finds the tasks that other operations define.

use std::collections::BTreeMap;

use crate::{Hook, JobAction, JobSetting, Operation, ScheduleOperation, Submission, TaskDefinition, TaskPlan};

impl Operation {
    /// Returns the operation that records these tasks, all or none, in the smallest variant that holds them.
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
        match (plans.is_empty(), packed_options.is_empty()) {
            (true, true) => Self::Submit(tasks),
            (false, true) => Self::SubmitPlanned { tasks, plans },
            (_, false) => Self::SubmitWith { tasks, plans, options: packed_options },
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

    /// Returns the first wanted name among the limits of all tasks that the operation defines, including their hooks.
    pub(in crate::tasks) fn find_limit(&self, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
        let hooks = self.hooks_of_tasks();
        let defined = self.definitions().into_iter().chain(hooks.iter().map(|hook| &hook.task)).map(|task| &task.plan);
        let submitted = self.submission().unwrap_or(Submission::NONE).plans.values();
        defined.chain(submitted).flat_map(|plan| &plan.limits.names).find(|name| is_wanted(name)).cloned()
    }

    /// Returns the failure hooks among the options of the operation's tasks.
    pub(crate) fn hooks_of_tasks(&self) -> Vec<Hook> {
        let defined = self.definitions().into_iter().filter_map(|task| task.options.on_failure.as_ref()?.unpack());
        let submitted = self.submission().unwrap_or(Submission::NONE).options.values();
        defined.chain(submitted.filter_map(|options| options.on_failure())).collect()
    }

    /// Returns the tasks that an operation other than a submission defines.
    pub(crate) fn definitions(&self) -> Vec<&TaskDefinition> {
        fn hooks(settings: &[JobSetting]) -> Vec<&TaskDefinition> {
            settings.iter().filter_map(JobSetting::hook).map(|hook| &hook.task).collect()
        }
        match self {
            Self::Job(_, JobAction::Open(new)) => hooks(&new.settings),
            Self::Job(_, JobAction::Configure(settings)) => hooks(settings),
            Self::Job(_, JobAction::Add { tasks, .. }) => tasks.iter().map(|task| &task.definition).collect(),
            Self::Step { action, .. } => action.tasks(),
            Self::AddUndo { by, .. } => vec![&**by],
            Self::SignalWithStart(request) => vec![&request.task],
            Self::Schedule(
                ScheduleOperation::Define { schedule, .. } | ScheduleOperation::Replace { schedule, .. },
            ) => schedule.on_failure.iter().map(|hook| &hook.task).chain([&schedule.task]).collect(),
            _ => Vec::new(),
        }
    }
}
