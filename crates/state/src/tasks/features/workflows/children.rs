//! Children: the tasks that a step submits and waits for.
//!
//! For example, a step `pack` may submit one child for each item of an order. These children are the members of a job
//! that the step owns, and the step ends when all of them have finished.
//!
//! An attempt sends the children in one or more parts, and `add_children` handles each part. For the first one,
//! `begin_children` stores the step and creates its job. When the last child has finished and stopped,
//! `on_children_ended` gives the step its outcome, and wakes the parent.
//!
//! A task waits only for its own children, so there are no cycles. The job keeps their outcomes until the steps of the
//! parent are removed.

use super::bounds::{MAX_CHILDREN, MAX_TREE_LEVELS};
use super::records::StoredStep;
use super::steps::TargetStep;
use super::{NewChildren, StepChildren, StepKind, StepOutcome};
use crate::answer::require;
use crate::bounds::{MAX_KIND, cut};
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{Fence, JobId, TaskId};
use crate::{JobTask, Options, Parent, RefusalCode, Refused, Step};

impl Tasks {
    /// Submits the children in `part` that their step does not have yet. A large list of children arrives in several
    /// parts, and `part.first` is the number of this part's first child, counted from 1.
    ///
    /// `target` has the parent task, the name of its step, and the space that the quota allows (`allowance`). `step` is
    /// not that step, but the context of the current command.
    pub(super) fn add_children(
        &mut self,
        target: TargetStep<'_>,
        fence: Fence,
        part: &NewChildren,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        // Only the live attempt may add children, and not for an at-most-once task, which could not be suspended.
        let attempt = self.attempt_for_steps(target.task, fence)?;
        self.check_may_wait(target.task)?;
        // A copy of the stored step, or a new step. A step that has ended takes no more children.
        let mut stored = self.reach_step(target, StepKind::Children)?;
        if stored.record.outcome.is_some() {
            return Ok(());
        }

        // Turn the submitted tasks into children. Their job is named `KIND/STEP/TASK`.
        let parent = self.records[&target.task].record();
        let shared_name = format!("{}/{}", parent.spec().kind, target.name);
        let job_name = format!("{shared_name}/{}", target.task);
        // The master serves tenants in turn, so a thousand children with a tenant of their own cannot block other work.
        // If the parent has no tenant and there are several children, they get the tenant `KIND/STEP`. It leaves out
        // the parent's id, so that the children of many such parents queue together, and earlier parents finish first.
        let tenant = parent.tenant().or((part.total > 1).then(|| cut(&shared_name, MAX_KIND))).map(str::to_owned);
        let inherited =
            Options { tenant, parent: Some(Parent { task: target.task, fence }), ..parent.options.unpack() };
        let tasks: Vec<JobTask> = part.tasks.iter().map(|task| as_child(task, &inherited)).collect();
        self.check_children(target.task, &tasks, part.undo.is_some())?;

        // In a replay, the new children may take over results and steps from the *former children*, which the original
        // task has submitted. No former child with finished work may be left out, and the copies must fit the quota.
        let former = stored.record.former_children;
        // `former` has their job, and the task that has submitted them.
        if let Some((job, _)) = former {
            self.check_continuation(job, part)?;
            target.check_room(self.bytes_of_former(&stored.record, part))?;
        }

        // Add the children to the step's job, which the first part creates.
        let job = if let Some(children) = &stored.record.children {
            require(children.total == part.total, RefusalCode::JOB_TOTAL, children.total)?;
            children.job
        } else {
            (stored.record.attempt, stored.record.began) = (attempt, Some(step.time));
            self.begin_children(target, stored, job_name, part, step)?
        };
        self.add_to_owned_job((job, part.first), &tasks, target.allowance, step)?;

        // A job is *closed* once all its members are submitted. The former children are then not needed any more, and
        // return to their original parent.
        if former.is_some() && self.jobs.is_closed(job) {
            self.workflows.edit(target.task, target.name, |stored| stored.record.former_children = None);
            self.release_former(target.task, former);
        }
        if is_on(Bug::JoinsAtOnce) {
            self.on_children_ended(target.task, job, step);
        }
        Ok(())
    }

    /// Stores a step with an empty job, which has capacity for all its children.
    fn begin_children(
        &mut self,
        target: TargetStep<'_>,
        mut stored: StoredStep,
        name: String,
        part: &NewChildren,
        step: &mut Step<'_>,
    ) -> Result<JobId, Refused> {
        // `require` refuses with the given code and number unless its condition holds.
        require(part.first == 1, RefusalCode::JOB_GAP, 1)?;
        require(part.total <= MAX_CHILDREN, RefusalCode::MANY_CHILDREN, part.total)?;
        require(self.path_to_root(target.task).count() < MAX_TREE_LEVELS, RefusalCode::DEEP_TREE, 0)?;
        let undo = part.undo.as_ref().filter(|_| !stored.record.has_undo);
        undo.iter().try_for_each(|by| self.check_step_undo(target, by))?;
        // Checks the limits on steps, and the quota.
        self.workflows.admit_step(target, &stored.record)?;

        let job = self.jobs.create_owned(target.task, &name, part, target.allowance, step)?;
        stored.record.children = Some(StepChildren { job, name, total: part.total });
        self.workflows.put_with_undo(target.task, stored, undo);
        // Progress gives the parent all its retries again.
        let is_progress = true;
        self.note_step_change(target.task, is_progress);
        Ok(job)
    }

    /// Refuses invalid children. That includes a child with `survive_outage` if an undo task would have to wait until
    /// the child has stopped. Such a child keeps running after its worker's session has ended, so the cluster could not
    /// tell when to begin the undo.
    fn check_children(&self, parent: TaskId, tasks: &[JobTask], has_undo: bool) -> Result<(), Refused> {
        tasks.iter().try_for_each(|task| task.definition.check())?;
        let has_survivors = tasks.iter().any(|task| !task.definition.options.survive_outage.is_zero());
        require(!has_survivors || !(has_undo || self.precedes_undo(parent)), RefusalCode::UNDONE_SURVIVOR, 0)
    }

    /// Ends the step whose children have all ended and stopped.
    pub(in crate::tasks) fn on_children_ended(&mut self, parent: TaskId, job: JobId, step: &mut Step<'_>) {
        // A parent that has already finished is *closing*, and starts its undo tasks only after its children have
        // stopped. So both paths call `continue_closing`, which does nothing for any other parent.
        let Some(name) = self.workflows.open_jobs.get(&(parent, job)).cloned() else {
            return self.continue_closing(parent, step);
        };
        let done = self.jobs.counts(job).map_or(0, |counts| counts.done);
        self.workflows.edit(parent, &name, |stored| {
            let total = stored.record.children.as_ref().map_or(0, |children| children.total);
            stored.record.end(StepOutcome::Joined { failed: total.saturating_sub(done) }, step.time);
        });
        // Resumes the parent if it is suspended at this step.
        self.on_wait_ended(parent, &name, step);
        self.continue_closing(parent, step);
    }

    /// Returns true if this task or one of its ancestors has a step with an undo task. That undo task could begin only
    /// after this task has stopped.
    pub(in crate::tasks) fn precedes_undo(&self, id: TaskId) -> bool {
        // This is called whenever an attempt stops, so it avoids decoding any record.
        let path = std::iter::successors(Some(id), |task| self.jobs.parent_of(*task));
        path.take(MAX_TREE_LEVELS).any(|task| self.workflows.has_undos(task))
    }

    /// Returns one unfinished child of each step that a sleeping task waits for.
    pub(in crate::tasks) fn awaited_children(&self, id: TaskId) -> impl Iterator<Item = TaskId> {
        // The search in each job begins at member number 1.
        self.workflows.awaited_by(id).filter_map(|stored| self.jobs.first_unfinished((stored.open_job()?, 1)))
    }

    /// Returns the parent of a task that has ended. Its job usually names the parent. But a child whose undo task has
    /// failed can outlast its job, and its own record is then used.
    pub(in crate::tasks) fn parent_of_dead(&self, id: TaskId) -> Option<TaskId> {
        self.jobs
            .parent_of(id)
            .or_else(|| self.path_to_root(id).nth(1).filter(|_| self.rules.retains_for_failed_undos()))
    }

    /// Returns a task and its ancestors. It reads their records, because a new child is in no job yet.
    pub(in crate::tasks) fn path_to_root(&self, id: TaskId) -> impl Iterator<Item = TaskId> {
        let parent = |task: &TaskId| {
            let record = self.records.get(task)?.record();
            record.options.parent().filter(|_| record.options.is_child()).map(|parent| parent.task)
        };
        std::iter::successors(Some(id), parent).take(MAX_TREE_LEVELS)
    }
}

/// Returns a task as a child: it gets the parent in `inherited`, and also the tenant and the trace unless it has its
/// own.
fn as_child(task: &JobTask, inherited: &Options) -> JobTask {
    // `lifted` moves a tenant or a trace that is given as a label into the options.
    let mut child = JobTask::new(task.definition.clone().lifted(), task.summary.clone());
    let options = &mut child.definition.options;
    options.parent = inherited.parent;
    options.tenant = options.tenant.take().or_else(|| inherited.tenant.clone());
    if options.trace.is_none() {
        (options.trace, options.trace_state) = (inherited.trace.clone(), inherited.trace_state.clone());
    }
    child
}
