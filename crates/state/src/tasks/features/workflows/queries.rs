//! Responses to queries about steps, and about paused tasks.
//!
//! Workers read the steps of a task to skip those that have finished, and users read them with `tenure task steps`.
//! Both get `StepRecord`s: the stored record, plus fields that are computed here for the response. `view_of_step` adds
//! the fields that follow from the step itself, and `page_of_steps` those that depend on other steps.
//!
//! Several of the latter tell an operator what a replay of a dead task would do: which steps it would run again, and
//! which it would keep. The same forecast for the steps of the task's children is called a *preview*.
//!
//! The children of a step are stored as the members of a job, so the code asks `self.jobs` about them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bounds::MAX_INLINE_CHILD;
use super::former_children::PREVIEW_BUDGET;
use super::records::{StoredStep, SuspensionState, WorkflowItem};
use super::{StepOutcome, StepPause, StepQuery, StepRecord};
use crate::bounds::{MAX_PAGE, Quota, fitting_page};
use crate::tasks::Tasks;
use crate::tasks::views::survey::VISITED_MAX;
use crate::types::TaskId;
use crate::{Capacity, Refused, Resource, State, TaskDetails};

/// Some steps of a task, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepPage {
    /// The steps.
    pub steps: Vec<StepRecord>,
    /// True if further steps follow the last one.
    pub has_more: bool,
}

/// The [paused](super::Suspension::Pause) tasks of one task type.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PausedTasks {
    /// The task type.
    pub kind: String,
    /// The number of tasks.
    pub tasks: u64,
    /// The oldest of them.
    pub example: TaskId,
    /// The reason why that task is paused.
    pub pause: StepPause,
}

impl State {
    /// Returns the size of all steps, and the part of the quota that the other data of tasks leaves for them.
    #[doc(hidden)]
    pub fn capacity_for_steps(&self) -> Capacity {
        let steps = self.tasks.workflows.bytes();
        // Like results, steps belong to work that was accepted already, so they may exceed the quota. `with_results`
        // doubles the quota, and `for_backlog` takes the seven eighths of it that are available to tasks.
        let limit = Quota(self.quota.with_results()).for_backlog();
        let other_task_bytes = self.tasks.bytes() - steps;
        Resource::Steps.at(steps, limit.saturating_sub(other_task_bytes))
    }
}

impl Tasks {
    pub(crate) fn query_steps(&self, query: &StepQuery) -> Result<StepPage, Refused> {
        self.page_of_steps(query, |_| true, std::convert::identity)
    }

    /// Returns as many of a query's steps as fit into one response. `is_wanted` selects the steps, and `complete` adds
    /// further fields to each one before it is measured.
    pub(super) fn page_of_steps(
        &self,
        query: &StepQuery,
        is_wanted: impl Fn(&StoredStep) -> bool,
        complete: impl Fn(StepRecord) -> StepRecord,
    ) -> Result<StepPage, Refused> {
        query.check()?;
        self.stage(query.task).ok_or(Refused::NotFound)?;

        // Collect the facts about the whole task. `is_repeated` tells if a replay would run a step again although its
        // work was not undone.
        let is_repeated = self.repeated_by_replay(query.task);
        // An attempt *reaches* a step when its code asks for it. `last_reached` is the position of the last such step.
        // The facts about a replay apply only if the task `has_failed`.
        let (last_reached, has_failed) = (self.workflows.last_reached(query.task), self.has_failed(query.task));
        // The names of the failed steps whose outcomes a replay would not inherit.
        let discarded_failures = self.failures_discarded_by_replay(query.task);
        // The previews of a replay share this budget. It bounds the children and steps that one response visits.
        let preview_budget = Cell::new(PREVIEW_BUDGET);
        // For each step, the undo tasks that have failed in its children. An operator must replay these first.
        let failed_undos = self.failed_undos_below(query.task);

        // Builds the response for one step: its view, plus the fields that depend on other steps or on descendants.
        let to_response = |stored: &Arc<StoredStep>| {
            let mut record = self.view_of_step(query.task, stored, query.with_values);
            record.is_repeated_by_replay = is_repeated(&stored.record);
            record.is_discarded_failure = discarded_failures.contains(&record.name);
            // A wait for a signal is *unreceived* if it has no signal yet, or if no code can have acted on its signal.
            // An attempt that does not reach such a wait should withdraw it, so that another wait can take the signal.
            record.is_unreceived = record.can_withdraw
                && record.is_unreceived_at(last_reached, self.records[&query.task].record().attempts);
            record.failed_undos_in_children = failed_undos.get(record.name.as_str()).cloned().unwrap_or_default();
            // If a replay would continue the children of this step, preview which of their steps it repeats or keeps.
            if has_failed && let Some((job, _)) = self.children_to_continue(query.task, &stored.record) {
                let mut budget_left = preview_budget.get();
                self.preview_children(job, &stored.record.name, &mut budget_left, &mut record);
                preview_budget.set(budget_left);
            }
            complete(record)
        };

        // The query asks either for one step by its name, or for a page of steps.
        if let Some(name) = &query.only {
            let found = self.workflows.step(query.task, name).filter(|stored| is_wanted(stored));
            return Ok(StepPage { steps: found.map(to_response).into_iter().collect(), has_more: false });
        }
        let wanted_after = |name: &str| self.workflows.steps_after(query.task, name).filter(|stored| is_wanted(stored));
        let steps: Vec<StepRecord> =
            fitting_page(wanted_after(&query.after).map(to_response), StepRecord::size).collect();
        let has_more = steps.last().is_some_and(|last| wanted_after(&last.name).next().is_some());
        Ok(StepPage { steps, has_more })
    }

    /// Returns a step as it appears in a response, with the fields that are computed and not stored.
    pub(super) fn view_of_step(&self, task: TaskId, stored: &StoredStep, with_value: bool) -> StepRecord {
        let mut record = StepRecord {
            until: stored.until.and_then(|until| self.plans.cluster_time(until)),
            counts: stored.record.counts.or_else(|| self.jobs.counts(stored.record.children.as_ref()?.job)),
            // In a replay, the job with the children that this step had before the replay (see `former_children`).
            former_job: self.view_of_former(task, &stored.record).map(Box::new),
            // A step *rests* during the retry delay after a failed try of its code.
            is_resting: stored.is_resting(),
            // A worker *withdraws* a wait for a signal that its code does not await, to free the signal for other
            // waits.
            can_withdraw: self.is_withdrawable(task, &stored.record),
            ..stored.record.clone()
        };
        // If an ended step has exactly one child, and that child is small, the response includes it with its result.
        if with_value && record.outcome.is_some() && self.rules.replies_with_only_child() {
            let single = record.children.as_ref().filter(|children| children.total == 1);
            record.only_child = single.and_then(|it| self.first_member(it.job, MAX_INLINE_CHILD)).map(Box::new);
        }
        // Without `with_value`, the details of an error are dropped, and only the length of a value is reported.
        record.error_detail.take_if(|_| !with_value);
        if let Some(StepOutcome::Value(value)) = &mut record.outcome {
            record.value_bytes = value.len() as u64;
            if !with_value {
                value.clear();
            }
        }
        record
    }

    /// Returns the steps of a finished task for the archive. They include the counts of their children, because the
    /// children's jobs are not kept.
    pub(in crate::tasks) fn final_steps(&self, task: TaskId) -> impl Iterator<Item = WorkflowItem> {
        self.workflows.steps_after(task, "").map(move |stored| {
            let counts = stored.record.children.as_ref().and_then(|children| self.jobs.counts(children.job));
            let record = StepRecord { counts, ..stored.record.clone() };
            WorkflowItem::Step(task, Arc::new(StoredStep { record, until: stored.until }))
        })
    }

    /// Puts a step from the archive into a copy of the tasks.
    pub(in crate::tasks) fn load_step(&mut self, item: WorkflowItem) {
        if let WorkflowItem::Step(task, step) = item {
            self.workflows.put(task, Arc::unwrap_or_clone(step));
        }
    }

    /// Adds the facts about the steps of a task.
    pub(in crate::tasks) fn add_step_details(&self, details: &mut TaskDetails) {
        details.steps = self.count_steps(details.task);
        details.queued_signals = self.workflows.inbox.queued(details.task);
        let mut awaited = self.workflows.awaited_by(details.task);
        details.awaited_step = awaited.next().map(|stored| Box::new(self.view_of_step(details.task, stored, false)));
        details.also_awaited = awaited.take(ALSO_AWAITED_MAX).map(|stored| stored.record.name.clone()).collect();
        details.is_closing = self.workflows.is_closing(details.task);
        details.pause = self.workflows.pause_of(details.task).cloned().map(Box::new);
        // A *halted* task is paused until a client resumes it. Other paused tasks are tried again automatically.
        details.needs_resume =
            matches!(self.workflows.suspension_states.get(&details.task), Some(SuspensionState::Halted { .. }));
    }

    pub(crate) fn count_steps(&self, task: TaskId) -> u32 {
        self.workflows.size(task).steps
    }

    /// Returns the number of tasks that sleep.
    pub(crate) fn asleep(&self) -> u64 {
        self.workflows.asleep
    }

    /// Returns the number of attempts that were suspended since the cluster was created.
    pub(crate) fn suspensions(&self) -> u64 {
        self.workflows.suspensions
    }

    /// Returns the paused tasks of the task types that begin with the prefix. Also returns true if some were left out.
    pub(crate) fn paused_tasks(&self, prefix: &str) -> (Vec<PausedTasks>, bool) {
        let mut by_kind = BTreeMap::new();
        for &example in self.workflows.paused.iter().take(VISITED_MAX) {
            if let Some((kind, pause)) = self.workflows.suspension_states[&example].pause()
                && kind.starts_with(prefix)
            {
                let first = || PausedTasks { kind: kind.to_owned(), tasks: 0, example, pause: pause.clone() };
                by_kind.entry(kind).or_insert_with(first).tasks += 1;
            }
        }
        let is_cut = self.workflows.paused.len() > VISITED_MAX || by_kind.len() > KINDS_MAX;
        (by_kind.into_values().take(KINDS_MAX).collect(), is_cut)
    }
}

/// The number of names in [`TaskDetails::also_awaited`].
const ALSO_AWAITED_MAX: usize = 16;

/// The number of task types with paused tasks in one response. Each can take 5 KiB.
const KINDS_MAX: usize = MAX_PAGE / 16;
