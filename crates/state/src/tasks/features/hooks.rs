//! Failure hooks: tasks that the state submits when a task, a run of a schedule or a job has failed.
//!
//! Suppose that a task `import` has the hook `alert`. When `import` fails permanently, the state submits `alert`, with
//! a small notice of the failure as an option. The task `alert` *pins* the record of `import`, which keeps the record
//! from being removed, so that the worker of `alert` can read the input and the output with
//! [`Query::FailedTask`](crate::Query::FailedTask).
//!
//! A client that submits, replays or retries a task, or that sets, runs or resumes a schedule, must be allowed to
//! submit its hook. A failed attempt and a cancellation submit no hook.
//!
//! # Invariants
//!
//! * The command that ends a task also submits its hook. A task ends once, so no fault repeats or loses a hook.
//! * The task of a hook is never refused, neither for the quota nor because its kind is draining. The hook of a task
//!   needs no other bound, because the quota has counted it as a part of that task.
//! * The task of a hook has no hook, schedule or job, so its own failure starts no further hook.

use std::collections::BTreeMap;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_PAGE, cut};
use crate::tasks::definition::hook::ERROR_MAX;
use crate::tasks::views::survey::VISITED_MAX;
use crate::tasks::{InDoubtMark, Record, Tasks};
use crate::types::TaskId;
use crate::{
    Delivery, Depth, FailureNotice, Hook, Options, State, Step, TaskDefinition, TaskDetails, TaskPart, TaskPlan,
    TaskStage, TaskState,
};

/// The hook tasks that have failed themselves, with their kinds. This index is derived from the records. Schedules and
/// jobs track their own failed hooks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct DeadHooks(OrdMap<TaskId, String>);

/// The hook tasks of one kind that are dead and were not replayed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedHooks {
    /// The kind.
    pub kind: String,
    /// The number of these tasks. Only the newest 16,384 dead hook tasks of all kinds are counted.
    pub tasks: u64,
    /// The newest one.
    pub example: TaskId,
}

impl DeadHooks {
    /// Adds a task to the index, if it is dead and is the hook of another task. The notice for such a hook names
    /// neither a schedule nor a job.
    pub(in crate::tasks) fn note(&mut self, task: &Record) {
        if task.state().stage().is_dead() && task.options.hook_for().is_some_and(|it| it.names().next().is_none()) {
            self.0.insert(task.id(), task.spec().kind.clone());
        }
    }

    pub(in crate::tasks) fn forget(&mut self, task: TaskId) {
        if !self.0.is_empty() {
            self.0.remove(&task);
        }
    }
}

impl Tasks {
    /// Submits the hook of a task that has just failed or was lost.
    pub(in crate::tasks) fn report_death(&mut self, dead: TaskId, step: &mut Step<'_>) {
        let record = self.records[&dead].record();
        self.dead_hooks.note(&record);
        let Some(hook) = record.options.on_failure() else { return };
        let task = self.fire(&hook, self.notice_of(dead), step);
        // If this cluster was restored or recovered, the original cluster may have run the hook for the same failure.
        if hook.task.spec.delivery == Delivery::AtMostOnce && self.is_inherited(dead) {
            self.mark_in_doubt(task, InDoubtMark::Start);
        }
    }

    /// Returns a notice about one task, to which the caller adds the schedule or the job.
    pub(crate) fn notice_of(&self, dead: TaskId) -> FailureNotice {
        let may_read = self.rules.lets_hooks_read();
        let notice = FailureNotice { task: Some(dead), failed: 1, total: 1, may_read, ..FailureNotice::new() };
        match self.state(dead) {
            Some(TaskState::Failed { message, .. }) => {
                FailureNotice { error: cut(&message, ERROR_MAX).into(), ..notice }
            }
            Some(TaskState::Lost { .. }) => FailureNotice { is_lost: true, ..notice },
            _ => notice,
        }
    }

    /// Submits the task of a hook.
    pub(crate) fn fire(&mut self, hook: &Hook, notice: FailureNotice, step: &mut Step<'_>) -> TaskId {
        let TaskDefinition { spec, plan, options } = &hook.task;
        let dead = notice.task.filter(|task| self.stage(*task).is_some_and(TaskStage::is_dead));
        let submitter = notice.task.and_then(|task| self.submitter_of(task));
        let options = Options { hook_for: Some(Box::new(notice)), submitter, ..options.clone() };
        let task = self.record(spec, (*plan != TaskPlan::default()).then_some(plan), Some(&options.into()), step).task;
        if self.rules.lets_hooks_read() {
            // Hooks have a depth of their own, by which the master recognises them and places them out of turn.
            self.deepen(task, Depth::HOOK, step);
            if let Some(dead) = dead {
                self.pin(task, dead);
            }
        }
        task
    }

    /// Counts the failed hooks of tasks, for at most 1,000 of the kinds that begin with the prefix.
    pub(crate) fn failed_hooks(&self, prefix: &str) -> Vec<FailedHooks> {
        let mut by_kind = BTreeMap::new();
        for (&example, kind) in self.dead_hooks.0.iter().rev().take(VISITED_MAX) {
            if kind.starts_with(prefix) && self.lineages.successor(example).is_none() {
                by_kind.entry(kind).or_insert_with(|| FailedHooks { kind: kind.clone(), tasks: 0, example }).tasks += 1;
            }
        }
        by_kind.into_values().take(MAX_PAGE).collect()
    }
}

impl State {
    /// Returns the failed task that a hook reports, if it has a record and the hook may read it.
    #[doc(hidden)]
    pub fn failed_task(&self, hook: TaskId, part: TaskPart) -> Option<TaskDetails> {
        let hook = self.tasks.records.get(&hook)?.record();
        let task = hook.options.hook_for().filter(|notice| notice.may_read)?.task?;
        self.tasks.details(&[task], part, self.time).pop()?
    }
}
