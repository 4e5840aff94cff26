//! The end of a workflow: its children are cancelled, its steps are undone, and finally its *rows*, which are its
//! steps and queued signals, are removed (W7 and W8 in `docs/internals/rules.md`).
//!
//! Suppose that an order is cancelled after it has charged a card, while a child is packing the parcel. The order is
//! then **closing**: it waits until the child has stopped, and then runs its undo tasks in reverse order.
//!
//! A child that is closing counts as stopping in its job, so the undo tasks of a tree run from its leaves to its root.
//! Tasks that depend on a closing task wait, and so do other tasks with its `one_per` key.
//!
//! `begin_closing` runs when the task ends. `continue_closing` submits one undo task at a time, and calls `end_closing`
//! when none is left. After the task's record is removed, `discard_steps` removes the rows in portions.
//!
//! The children of a step form a job, which the task *owns*.
//! Undo tasks have two sources: steps, and the *undo records* that an attempt has stored outside of steps.
//! While an undo task is unfinished, `undo.task_of(order)` returns it: in the example, the refund of the charge.
//!
//! # Failed undo tasks
//!
//! If the refund ends without a result, `note_failed_undo` marks the order's step, and `failed_undos` then leads from
//! the refund to that step. An operator may replay the refund, which may read the step's value. So the order's record
//! must not expire yet (`awaits_undo_replay`). When the refund has succeeded, `review_undone` lets it expire.
//!
//! # Names
//!
//! The type `Step`, and parameters of that type, are the context of the command that is being applied. Everywhere else,
//! a step is a step of a workflow. `settle` checks again whether a task's record may expire.

use std::collections::BTreeMap;
use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;

use super::Workflows;
use super::bounds::{MAX_STEP_VALUES, MAX_TREE_LEVELS};
use super::records::{StepRecord, StepUndo, SuspensionState, UndoneStep};
use crate::Step;
use crate::bounds::MAX_EXPIRED_PER_COMMAND;
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{ClusterTime, JobId, TaskId};

impl Tasks {
    /// Prepares the end of a task, before its state changes. It is closing from then on, if anything is left to do.
    pub(in crate::tasks) fn begin_closing(&mut self, id: TaskId, has_result: bool) {
        // The task stops sleeping or pausing.
        self.workflows.take_suspension_state(id);

        // The task may itself be the undo task of another task's step.
        if has_result {
            self.clear_failed_undo(id);
        } else {
            self.note_failed_undo(id);
        }

        // Only a task that is part of a workflow closes. That includes a child without steps, whose undo records must
        // be undone before its parent's steps. *Leftovers* are children from before a restart of the task that have
        // not stopped yet.
        let has_leftovers = self.jobs.has_leftovers(id);
        let is_in_workflow = self.workflows.has_steps(id) || has_leftovers || self.jobs.parent_of(id).is_some();
        if !is_in_workflow {
            return;
        }

        // Cancel the unfinished children. The task is closing if it must wait for them, or has something to undo.
        if has_result {
            // A task with a result undoes nothing, so its undo tasks are dropped.
            while self.workflows.pop_undo(id).is_some() {}
        }
        let jobs: Vec<JobId> = self.workflows.open_jobs_of(id).filter(|_| !is_on(Bug::SparesChildren)).collect();
        for &job in &jobs {
            self.jobs.stop_owned(job);
        }
        // `has_undo_records` covers both sources of undo tasks that have not begun: undo records and steps.
        let needs_undo = !has_result && (self.has_undo_records(id) || self.undo.task_of(id).is_some());
        if needs_undo || has_leftovers || !jobs.is_empty() {
            self.workflows.set_suspension_state(id, SuspensionState::Closing);
        }
    }

    /// Submits the next undo task of a closing task, or ends the closing if none is left. Does nothing while an
    /// attempt, a child or an undo task of the task is still running.
    pub(in crate::tasks) fn continue_closing(&mut self, id: TaskId, step: &mut Step<'_>) {
        if !self.workflows.is_closing(id) || self.stopping.has(id) || self.undo.task_of(id).is_some() {
            return;
        }
        let has_jobs = self.workflows.open_jobs_of(id).next().is_some() || self.jobs.has_leftovers(id);
        let has_children = has_jobs && !is_on(Bug::UndoesBesideChildren);
        // The undo records of the last attempt are newer than all steps, so they are undone first.
        // `undo_next` submits the task of such a record, and returns false if there is none. The closing task gets no
        // further attempt (`NEVER`), and the undo task starts without a delay (`ZERO`).
        if has_children || self.undo_next(id, ClusterTime::NEVER, Duration::ZERO, step) || self.undo_step(id, step) {
            return;
        }
        self.end_closing(id);
        // If this task is itself an undo task, the task that it undoes can continue.
        self.follow_undo(id, step);
    }

    /// Ends the closing of a task: its record may expire, the tasks that depend on it may start, and its `one_per` key
    /// is free.
    fn end_closing(&mut self, id: TaskId) {
        self.workflows.take_suspension_state(id);
        // Updates the counts of the task's job, in which it has counted as stopping.
        self.follow_member(id);
        self.free_record_and_followers(id, self.expiry_of(id).expect("a closing task has ended"));
        // The `one_per` key was reserved for the undo tasks while the task was closing.
        self.permits.reserve_key(id, false);
        // The task's entry in `permits` stays if a replay, or a retry of its job, could run the task again.
        if !self.is_repeatable(id) {
            self.permits.forget(id);
        }
    }

    /// Returns true if a task is an undo task, or a descendant of one.
    pub(in crate::tasks) fn is_undoing(&self, id: TaskId) -> bool {
        self.path_to_root(id).any(|task| self.undo.undone_by(task).is_some())
    }

    /// Returns the longest retention period of a closing task and its ancestors, or zero if the task is not closing.
    pub(in crate::tasks) fn keep_of_closing(&self, id: TaskId) -> Duration {
        if !self.workflows.is_closing(id) {
            return Duration::ZERO;
        }
        let path = self.path_to_root(id);
        path.filter_map(|task| Some(self.records.get(&task)?.record().spec().keep)).max().unwrap_or_default()
    }

    /// Submits the undo task of the last step that has one. Returns false if there is none.
    fn undo_step(&mut self, id: TaskId, context: &mut Step<'_>) -> bool {
        let Some(StepUndo { step: name, by: definition }) = self.workflows.pop_undo(id) else { return false };
        let mut undo = Arc::unwrap_or_clone(definition);
        // A failure of the undo task would leave the work of the step in place. So `undoes_step` makes the worker pause
        // the task if it cannot read the input, and `is_patient` makes the task retry for hours.
        undo.options.facts.undoes_step = true;
        undo.options.facts.is_patient = self.rules.has_patient_undo_tasks();
        let undone = || Box::new(UndoneStep { task: id, name: name.to_string() });
        undo.options.facts.undone_step = self.rules.names_undone_steps().then(undone);
        // The closing task gets no further attempt, and the undo task starts without a delay.
        let undo_task = self.submit_undo(id, &undo, (ClusterTime::NEVER, Duration::ZERO), context);
        self.workflows.edit(id, &name, |stored| stored.record.undone_by = Some(undo_task));
        true
    }

    /// Marks the step that a task has failed to undo. Does nothing unless the task is the undo task of a step.
    fn note_failed_undo(&mut self, undo_task: TaskId) {
        // The two names point in opposite directions: the method `undo.undone_by` leads from the refund to the order,
        // and the field `undone_by` of the order's step holds the refund.
        let Some(original) = self.undo.undone_by(undo_task) else { return };
        // Every name sorts after the empty one, so this searches all steps of the task.
        let undone =
            self.workflows.steps_after(original, "").find(|stored| stored.record.undone_by == Some(undo_task)).cloned();
        if let Some(stored) = undone {
            self.workflows.edit(original, &stored.record.name, |stored| stored.record.has_failed_undo = true);
        }
    }

    /// Removes the mark of `note_failed_undo` when the undo task, or its replay, has succeeded after all. The record of
    /// the original task then need not be kept for it. Does nothing for any other task.
    fn clear_failed_undo(&mut self, undo_task: TaskId) {
        let original = self.workflows.failed_to_undo(undo_task);
        self.workflows.edit_failed_undo(undo_task, |step| step.has_failed_undo = false);
        self.review_undone(original);
    }

    /// Returns true if a failed undo task, or its replay, may still read the value of a step of this task.
    pub(in crate::tasks) fn awaits_undo_replay(&self, id: TaskId) -> bool {
        if !self.rules.retains_for_failed_undos() || self.workflows.failed_undos.is_empty() {
            return false;
        }
        // Every name sorts after the empty one, so this visits all steps of the task.
        let mut failed = self.workflows.steps_after(id, "").filter_map(|stored| stored.record.failed_undo());
        failed.any(|undo_task| self.records.contains_key(&undo_task))
    }

    /// Returns the failed undo tasks among the descendants of a failed task. The key is the name of the task's step
    /// that leads to the descendant. Each entry has the descendant's step that was not undone, and the undo task.
    ///
    /// Suppose that a child has charged a card and failed, and that its refund has failed too. A replay of the parent
    /// would charge the card again, so the operator must be told to replay the refund first.
    pub(super) fn failed_undos_below(&self, task: TaskId) -> BTreeMap<&str, Vec<(UndoneStep, TaskId)>> {
        let mut found: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        if self.workflows.failed_undos.is_empty() || !self.has_failed(task) {
            return found;
        }
        // First map each job of children, present or former, to the name of its step.
        let mut step_of_job: BTreeMap<JobId, &str> = BTreeMap::new();
        for step in self.workflows.steps_after(task, "").map(|stored| &stored.record) {
            let own = step.children.as_ref().map(|children| children.job);
            let jobs = own.into_iter().chain(step.former_children.map(|(job, _)| job));
            step_of_job.extend(jobs.map(|job| (job, step.name.as_str())));
        }
        if step_of_job.is_empty() {
            return found;
        }
        // Then climb from each task with a failed undo through the jobs of its ancestors, until one is in that map.
        for (undo_task, (descendant, name)) in self.workflows.failed_undos.iter().rev().take(VISITED_MAX) {
            let jobs = successors(self.jobs.job_of(*descendant), |job| self.jobs.job_of(self.jobs.owner(*job)?));
            let Some(step) = jobs.take(MAX_TREE_LEVELS).find_map(|job| step_of_job.get(&job).copied()) else {
                continue;
            };
            let listed = found.entry(step).or_default();
            if listed.len() < LISTED_MAX {
                listed.push((UndoneStep { task: *descendant, name: name.to_string() }, *undo_task));
            }
        }
        found
    }

    /// Lets the record of a task expire, if no failed undo task needs it any more.
    pub(in crate::tasks) fn review_undone(&mut self, undone: Option<TaskId>) {
        if let Some(id) = undone.filter(|_| self.rules.retains_for_failed_undos()) {
            self.settle(id);
        }
    }

    /// Stops the expiry of the records whose steps a failed undo task may still read. The migration calls it once.
    pub(crate) fn keep_undone_values(&mut self) {
        for (task, _) in self.workflows.failed_undos.clone().values() {
            self.settle(*task);
        }
    }

    /// Removes a limited number of the steps and queued signals of removed tasks.
    pub fn discard_steps(&mut self) {
        let mut bytes = 0;
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            let Some(&task) = self.workflows.discarded.get_min().filter(|_| bytes < MAX_STEP_VALUES) else { break };
            // Remove one row of the task: a step, or a signal from its `inbox` if no step is left.
            let first = self.workflows.steps_after(task, "").next().cloned();
            if let Some(stored) = first {
                self.discard_step(task, &stored.record);
                bytes += stored.record.outcome_bytes();
            } else {
                bytes += self.workflows.inbox.discard_one(task).expect("it has rows while it is listed");
            }
            if !self.workflows.has_rows(task) {
                self.workflows.discarded.remove(&task);
            }
        }
    }

    /// Removes a step, and begins to remove its children.
    pub(super) fn discard_step(&mut self, task: TaskId, record: &StepRecord) {
        self.workflows.remove(&(task, Arc::from(record.name.as_str())));
        if let Some(children) = &record.children {
            self.jobs.remove_owned(children.job, task);
        }
        // Children that the step has taken over from before a replay go back to their original parent, or are removed.
        self.release_former(task, record.former_children);
    }
}

impl Workflows {
    /// Changes the step whose [`StepRecord::failed_undo`] is this task, if there is one.
    pub(super) fn edit_failed_undo(&mut self, undo_task: TaskId, change: impl FnOnce(&mut StepRecord)) {
        if let Some((task, name)) = self.failed_undos.get(&undo_task).cloned() {
            self.edit(task, &name, |stored| change(&mut stored.record));
        }
    }

    /// Removes and returns the undo task of the last step that has one.
    pub(super) fn pop_undo(&mut self, task: TaskId) -> Option<StepUndo> {
        let key =
            if is_on(Bug::UndoesStepsForwards) { self.undos_of(task).next() } else { self.undos_of(task).next_back() }?;
        self.undos.remove(&key)
    }
}

/// The number of the cluster's newest failed undo tasks that one query visits. No record has to be decoded.
const VISITED_MAX: usize = 20_000;

/// The number of failed undo tasks that one step lists.
const LISTED_MAX: usize = 16;
