//! The jobs that workflow steps own.
//!
//! When a step of a workflow starts 500 children, the state stores them as a job with 500 members, whose *owner* is the
//! workflow's task. Clients can read such a job by its name, like any other. But it appears in no list of jobs, and
//! only its owner changes and removes it.
//!
//! The children may arrive in several parts. `create_owned` creates the job for the first part, and `add_to_owned_job`
//! adds the members of each part. The remaining methods let the code for workflows inspect, stop and remove the job.
//!
//! `records` has the definition of each job, and `statuses` its progress. An `Allowance` has the quotas that limit what
//! a job may add. The type `Step` is not a workflow step, but the context of the command that is being applied.

use std::sync::Arc;

use super::records::{Job, MemberKey, MemberPhase, Status};
use super::upload::Allowance;
use super::{JobCounts, JobStop, JobTask, Jobs, require};
use crate::bounds::{MAX_BATCH, check_size, full};
use crate::tasks::Tasks;
use crate::types::{JobId, TaskId};
use crate::{NewChildren, RefusalCode, Refused, Step};

impl Tasks {
    /// Adds the members that the job does not have yet, and closes the job after the last one. `first` is the member
    /// number of the first of `tasks`.
    pub(in crate::tasks) fn add_to_owned_job(
        &mut self,
        (id, first): MemberKey,
        tasks: &[JobTask],
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let expected = self.jobs.records.get(&id).ok_or(Refused::NotFound)?.expected;
        self.add_members((id, first), tasks, allowance, step).map_err(as_cluster_full)?;
        let total = self.jobs.statuses[&id].counts.total();
        if expected == Some(total) {
            self.jobs.close(id, total)?;
        }
        // Stop or finish the job if its new counts require that, and report the change.
        self.settle_jobs(step);
        Ok(())
    }
}

impl Jobs {
    /// Creates the job of a step, unless the first part of its members would be refused. If the members come in several
    /// parts, it reserves quota for all of them, estimated from the first part. Otherwise, many parents could each
    /// submit half of their children, and none could finish.
    pub(in crate::tasks) fn create_owned(
        &mut self,
        owner: TaskId,
        name: &str,
        part: &NewChildren,
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<JobId, Refused> {
        let job = Job { owner: Some(owner), expected: Some(part.total), ..Job::new(name.to_owned(), step.time) };
        require(part.tasks.len() as u64 <= part.total, RefusalCode::JOB_TOTAL, part.total)?;
        check_size(part.tasks.len(), MAX_BATCH)?;
        // This is a trial on a copy, with a placeholder id. It only checks that the first part is valid.
        job.clone().accept_members((JobId(0), 1), &part.tasks)?;

        // Estimate the quota for all members, in bytes. A task's weight is the part that depends on its content, and
        // `charge` adds a fixed amount for each member.
        let (count, weights) = (part.tasks.len() as u64, part.tasks.iter().map(JobTask::weight).sum::<u64>());
        let charge = job.charge(part.total, weights.checked_div(count).unwrap_or(0) * part.total);
        self.check_room(charge + job.bytes(), allowance).map_err(as_cluster_full)?;

        // The job's id is the next revision.
        let id = JobId(step.grant().0);
        self.insert(
            id,
            Arc::new(job),
            Status { reserve: if count < part.total { charge } else { 0 }, ..Status::default() },
        );
        Ok(id)
    }

    pub(in crate::tasks) fn owner(&self, id: JobId) -> Option<TaskId> {
        self.records.get(&id)?.owner
    }

    /// Returns the parent of a task that is the child of a step.
    pub(in crate::tasks) fn parent_of(&self, task: TaskId) -> Option<TaskId> {
        self.owner(self.job_of(task)?)
    }

    /// Returns the current tasks of the members of a job.
    pub(in crate::tasks) fn tasks_of(&self, id: JobId) -> impl Iterator<Item = TaskId> {
        self.members.range((id, 0)..=(id, u64::MAX)).map(|(_, member)| member.task)
    }

    pub(in crate::tasks) fn task_of(&self, member: MemberKey) -> Option<TaskId> {
        self.members.get(&member).map(|member| member.task)
    }

    /// Returns the tasks of the members that have ended and stopped without a result.
    pub(in crate::tasks) fn unsuccessful(&self, id: JobId) -> impl Iterator<Item = TaskId> {
        let in_phase = move |phase| self.by_phase.range((id, phase, 0)..=(id, phase, u64::MAX));
        let members = [MemberPhase::Failed, MemberPhase::Lost, MemberPhase::Cancelled].into_iter().flat_map(in_phase);
        members.map(move |&(.., number)| self.members[&(id, number)].task)
    }

    pub(in crate::tasks) fn counts(&self, id: JobId) -> Option<JobCounts> {
        self.statuses.get(&id).map(|status| status.counts)
    }

    pub(in crate::tasks) fn is_closed(&self, id: JobId) -> bool {
        self.statuses.get(&id).is_some_and(|status| status.is_closed)
    }

    /// Returns true if a job was stopped because its owner has finished.
    pub(in crate::tasks) fn is_cut_short(&self, id: JobId) -> bool {
        self.statuses.get(&id).is_some_and(|status| status.stop.is_some())
    }

    /// Cancels the members that have not ended.
    pub(in crate::tasks) fn stop_owned(&mut self, id: JobId) {
        if self.owner(id).is_some() {
            self.stop(id, JobStop::Cancelled);
        }
    }

    /// Returns true if this task has *leftovers*: children that it started before it restarted (see `restarts`), and
    /// that have not yet ended and stopped.
    pub(in crate::tasks) fn has_leftovers(&self, owner: TaskId) -> bool {
        !self.leftovers.is_empty()
            && self.leftovers.get_next(&(owner, JobId(0))).is_some_and(|(found, _)| *found == owner)
    }

    /// Returns the job's entry in the index `leftovers`, which lists the owned jobs that are being removed but have not
    /// finished. Returns `None` for any other job.
    pub(super) fn leftover(&self, id: JobId, status: &Status) -> Option<(TaskId, JobId)> {
        if status.is_removed && status.ended.is_none() { Some((self.owner(id)?, id)) } else { None }
    }

    /// Gives a job to another owner.
    pub(in crate::tasks) fn pass_on(&mut self, id: JobId, owner: TaskId) {
        self.redefine(id, Job { owner: Some(owner), ..Job::clone(&self.records[&id]) });
    }

    /// Begins to remove a job, unless it has passed to another owner.
    pub(in crate::tasks) fn remove_owned(&mut self, id: JobId, owner: TaskId) {
        if self.owner(id) == Some(owner) {
            self.begin_removal(id);
        }
    }
}

/// Turns a refusal for a job's quota into the refusal "the cluster is full", which a step expects.
fn as_cluster_full(refused: Refused) -> Refused {
    match &refused {
        Refused::Coded(refusal) if matches!(refusal.code, RefusalCode::JOB_QUOTA | RefusalCode::JOB_BUSY) => full(),
        _ => refused,
    }
}
