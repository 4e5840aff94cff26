//! The three variants of a submission: `Submit` has only the tasks' specs, `SubmitPlanned` adds their plans, and
//! `SubmitWith` adds options.

use std::collections::BTreeMap;

use crate::{Operation, Submission, TaskDefinition, TaskPlan};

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
}
