//! The children of a step that a replay continues.
//!
//! Suppose that a step has submitted 100 children, one of them has failed, and the parent is replayed. The 99 others
//! should not run again. But the replay may run corrected code that submits different children, so it cannot simply
//! restart the old ones, its **former children**.
//!
//! The children of a step are the numbered members of a job that the parent owns. A replay proceeds as follows:
//!
//! 1. The replay borrows the job with the former children, which `children_to_continue` finds.
//! 2. Its attempt submits the children of the step again, in one or several requests (`part`). `check_continuation`
//!    refuses a request that would abandon finished work.
//! 3. `record_member` creates each new child. If it has the number, the task type and the input of a former child, it
//!    *continues* that child: it inherits the result, or else the stored steps, as a replay of that child would.
//! 4. `release_former` returns the borrowed job.
//!
//! `has_progress` and `preview_children` only inspect the children, to find out what a replay would repeat.
//!
//! The cluster compares inputs byte by byte, but the same value can have other bytes after a deployment. So a worker
//! first reads the former children (`view_of_former`). Where it finds an equal value, it submits the stored bytes under
//! the former child's number.
//!
//! A `step` of the type `StepRecord` is a step of the workflow. A `step` of the type `Step` is the context of the
//! command that is being applied.
//!
//! # Invariants
//!
//! * A step can complete the submission of its children only if it continues each former child that has finished work.
//!   Otherwise that work could run again with new idempotency keys.
//! * A borrowed job belongs to the replay, so it outlasts the record of the original.
//! * The job is returned to the original task when the step has all its children or is removed. From then on, it is
//!   removed together with the original task.

use bytes::Bytes;

use super::{NewChildren, StepChildren, StepKind, StepRecord};
use crate::answer::require;
use crate::tasks::Tasks;
use crate::types::{JobId, TaskId};
use crate::{RefusalCode, Refused, Step, TaskDefinition, TaskFacts, TaskSpec, TaskStage, TaskState};

/// The job with the former children of a step, and the task that has submitted them.
type Former = (JobId, TaskId);

impl Tasks {
    /// Returns the children with which the replay of `dead` can continue this step, in case the replay does not keep
    /// the step's outcome. If `dead` is itself a replay that still borrows former children, it passes those on.
    pub(super) fn children_to_continue(&self, dead: TaskId, step: &StepRecord) -> Option<Former> {
        // Children are continued only if the step has no undo task.
        let own_children = || step.children.as_ref().map(|children| (children.job, dead));
        let former = step
            .former_children
            .or_else(own_children)
            .filter(|_| self.rules.replays_continue_children() && !step.has_undo);
        former.filter(|(job, _)| step.kind == StepKind::Children && self.jobs.owner(*job) == Some(dead))
    }

    /// Returns the job with the former children that a step of this task borrows.
    pub(super) fn view_of_former(&self, task: TaskId, step: &StepRecord) -> Option<StepChildren> {
        let (job, _) = step.former_children.filter(|(job, _)| self.jobs.owner(*job) == Some(task))?;
        let total = self.jobs.counts(job)?.total();
        Some(StepChildren { job, name: self.jobs.name(job).to_owned(), total })
    }

    /// Refuses new children that would abandon a former child with finished work. `job` has the former children.
    pub(super) fn check_continuation(&self, job: JobId, part: &NewChildren) -> Result<(), Refused> {
        let may_drop = |number: u64| {
            let mut budget = SEARCH_BUDGET;
            self.jobs.task_of((job, number)).is_none_or(|child| !self.has_finished_work(child, &mut budget))
        };

        // A former child is dropped if the new child with its number has another task type or input.
        for (number, task) in (part.first..=u64::MAX).zip(&part.tasks) {
            let is_continued = self.former_child(job, number, &task.definition.spec).is_some();
            require(is_continued || may_drop(number), RefusalCode::FORMER_CHILD, number)?;
        }

        // It is also dropped if its number exceeds the new total.
        let former_total = self.jobs.counts(job).map_or(0, |counts| counts.total());
        for number in part.total.saturating_add(1)..=former_total {
            require(number - part.total <= DROPPED_MAX && may_drop(number), RefusalCode::FORMER_CHILD, number)?;
        }
        Ok(())
    }

    /// Returns true if a child or one of its descendants has a result or a step whose work was not undone, or if it has
    /// restarted, which makes its earlier work final.
    ///
    /// Each visited task and step uses one unit of `budget`. If that runs out, the child is assumed to have finished
    /// work.
    fn has_finished_work(&self, child: TaskId, budget: &mut usize) -> bool {
        let Some(left) = budget.checked_sub(1 + self.count_steps(child) as usize) else { return true };
        *budget = left;
        if self.stage(child) == Some(TaskStage::Done) || self.has_restarted(child) {
            return true;
        }
        // Search all steps, and the children of each. *Lasting* work is finished work, or a received signal, that
        // nothing undoes.
        self.workflows.steps_after(child, "").map(|stored| &stored.record).any(|step| {
            self.workflows.has_lasting_work(child, step)
                || self.children_to_continue(child, step).is_some_and(|(job, _)| {
                    self.jobs.tasks_of(job).any(|grandchild| self.has_finished_work(grandchild, budget))
                })
        })
    }

    /// Returns the size of the results and the steps that the new children in `part` take over, in bytes. A step
    /// submits its children in several parts, and children that an earlier request has already added do not count.
    pub(super) fn bytes_of_former(&self, step: &StepRecord, part: &NewChildren) -> usize {
        let Some((job, _)) = step.former_children else { return 0 };
        let added_count =
            step.children.as_ref().and_then(|it| self.jobs.counts(it.job)).map_or(0, |counts| counts.total());
        let new_children = (part.first..=u64::MAX).zip(&part.tasks).filter(|(number, _)| *number > added_count);
        let former = new_children.filter_map(|(number, task)| self.former_child(job, number, &task.definition.spec));
        // A new child takes over the result if there is one, and otherwise the steps.
        former
            .map(|former_task| {
                self.result_of(former_task).map_or_else(|| self.workflows.bytes_of(former_task), |it| it.len())
            })
            .sum()
    }

    /// Returns the job with the former children from which the members of this job inherit.
    pub(in crate::tasks) fn former_job(&self, job: JobId) -> Option<JobId> {
        let owner = self.jobs.owner(job)?;
        // `open_jobs` has the name of the step to which each unfinished job belongs.
        let step = self.workflows.step(owner, self.workflows.open_jobs.get(&(owner, job))?)?;
        step.record.former_children.map(|(former, _)| former)
    }

    /// Creates the task for the member `number` of a job. `former` is the job with the former children, if there is
    /// one. Also returns the result with which the caller must end the task, if it inherits one.
    pub(in crate::tasks) fn record_member(
        &mut self,
        former: Option<JobId>,
        number: u64,
        TaskDefinition { spec, plan, options }: TaskDefinition,
        step: &mut Step<'_>,
    ) -> (TaskId, Option<Bytes>) {
        // Without a matching former child, this is an ordinary new task. `Tasks::record` creates it.
        let Some(former_task) = former.and_then(|job| self.former_child(job, number, &spec)) else {
            return (self.record(&spec, Some(&plan), Some(&options.into()), step).task, None);
        };

        // The former child is done. The new task never runs, so it needs no plan.
        if let Some(result) = self.result_of(former_task) {
            return (self.record(&spec, None, Some(&options.into()), step).task, Some(result));
        }

        // The former child has no result. Its steps pass to the id that the new task is about to get.
        let new_id = self.records.last_id().next();
        let mut options = self.inherit_steps(former_task, new_id, options);
        // `inherit_steps` sets the facts of an ordinary replay, whose steps derive their idempotency keys from
        // `resumes` and `key_round`. The steps of a child derive them from `child_key` instead, so the first two are
        // cleared. The new child keeps the former child's key, unless work under that key was undone.
        let child_key = self.key_to_inherit(former_task).map(Box::new).or_else(|| options.facts.child_key.take());
        options.facts = TaskFacts { resumes: None, key_round: 0, inherits_key: false, child_key, ..options.facts };
        let task = self.record(&spec, Some(&plan), Some(&options.into()), step).task;
        // Note the new child as the successor of the former one.
        self.link(former_task, task);
        (task, None)
    }

    /// Returns the former children of a step to their original parent, or removes them if that parent has no record.
    pub(super) fn release_former(&mut self, task: TaskId, former: Option<Former>) {
        match former.filter(|(job, _)| self.jobs.owner(*job) == Some(task)) {
            Some((job, original)) if self.stage(original).is_some() => self.jobs.pass_on(job, original),
            Some((job, _)) => self.jobs.remove_owned(job, task),
            None => {}
        }
    }

    /// Returns true if one of these children has a result, has steps or was interrupted, so that a new start may repeat
    /// work.
    pub(super) fn has_progress(&self, job: JobId) -> bool {
        let Some(counts) = self.jobs.counts(job) else { return false };
        let has_begun = |child| self.workflows.has_steps(child) || self.has_restarted(child);
        counts.done > 0
            || counts.total() > VISITED_MAX as u64
            || self.jobs.tasks_of(job).any(|child| has_begun(child) || self.was_interrupted(child))
    }

    /// Previews a replay: adds to `view` the paths of the finished steps that the replay would repeat or keep in the
    /// children in `job` and their descendants. For example, `orders/charge` is the step `charge` in a child of the
    /// step `orders`. If the `budget` of visited children and steps runs out, the last paths end with `*`.
    pub(super) fn preview_children(&self, job: JobId, path: &str, budget: &mut usize, view: &mut StepRecord) {
        for child in self.jobs.unsuccessful(job) {
            let cost = 1 + self.count_steps(child) as usize;
            if cost > *budget {
                add_path(&mut view.repeated_in_children, path, "*");
                add_path(&mut view.kept_in_children, path, "*");
                return;
            }
            *budget -= cost;
            // `continued` has the steps of this child whose own children the replay would continue.
            let (is_repeated, continued) = (self.repeated_by_replay(child), self.continued_by_replay(child));
            for step in self.workflows.steps_after(child, "").map(|stored| &stored.record) {
                if is_repeated(step) {
                    add_path(&mut view.repeated_in_children, path, &step.name);
                } else if let Some(&job) = continued.get(&step.name) {
                    self.preview_children(job, &format!("{path}/{}", step.name), budget, view);
                } else if step.queued_as.is_none() && self.workflows.has_lasting_work(child, step) {
                    // Work or a signal that nothing undoes is kept. A signal from the queue (`queued_as`) is not
                    // listed.
                    add_path(&mut view.kept_in_children, path, &step.name);
                }
            }
        }
    }

    /// Returns the former child with this number, if it has the same task type and input.
    fn former_child(&self, job: JobId, number: u64, spec: &TaskSpec) -> Option<TaskId> {
        self.jobs.task_of((job, number)).filter(|former_task| self.records[former_task].record().has_work_of(spec))
    }

    fn result_of(&self, task: TaskId) -> Option<Bytes> {
        if let TaskState::Done { output, .. } = self.records[&task].record().state() {
            Some(output.clone())
        } else {
            None
        }
    }

    /// Returns true if an attempt of a task without a result was retried, lost or cancelled.
    fn was_interrupted(&self, task: TaskId) -> bool {
        let record = self.records[&task].record();
        // The last attempt of a failed task has ended with its own error, so it does not count.
        let uninterrupted_attempts = u32::from(record.state().stage() == TaskStage::Failed);
        record.attempts > uninterrupted_attempts
    }

    fn has_restarted(&self, task: TaskId) -> bool {
        self.records[&task].record().options.unpack().facts.restarts > 0
    }
}

/// Adds the path of a step to a list. If the list is full, it gets a last path that ends with `*`, and no further ones.
fn add_path(paths: &mut Vec<String>, parent: &str, name: &str) {
    let path = format!("{parent}/{name}");
    if !paths.contains(&path) && paths.last().is_none_or(|last| !last.ends_with("/*")) {
        paths.push(if paths.len() < PATHS_MAX { path } else { format!("{parent}/*") });
    }
}

/// The number of children and steps that one query visits to find repeated and kept work.
pub(super) const PREVIEW_BUDGET: usize = 20_000;

/// The greatest number of children of one step that are searched for progress. A step with more children is assumed to
/// have made progress.
const VISITED_MAX: usize = 64;

/// The number of tasks and steps that the search for the finished work of one former child visits.
const SEARCH_BUDGET: usize = 2_000;

/// The greatest number of former children beyond the new total that are searched for finished work. Any further one is
/// assumed to have some.
const DROPPED_MAX: u64 = 1_000;

/// The number of paths in [`StepRecord::repeated_in_children`], and in [`StepRecord::kept_in_children`].
const PATHS_MAX: usize = 16;
