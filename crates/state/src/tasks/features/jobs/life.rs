//! Stops, finishes and removes jobs.
//!
//! Suppose that a client cancels a job with a million tasks, which are called its *members*. The command only changes
//! the job's status, after which no member is granted. The master then proposes `Expire` commands, as it does whenever
//! work in the state is due, and each of them cancels a limited number of members in `maintain_jobs`. After the last
//! member has ended, `settle_job` finishes the job. A removal stops the job in the same way, and also frees its name.
//! `Expire` removes the members once the job has finished.
//!
//! A job can stop in two ways. If it is cancelled, or abandoned by its client, all its members are cancelled. If too
//! many members or a job that it depends on have failed, the members that are running may finish. A job that is not
//! cancelled finishes only if it is *closed*, which means that no further members may be added.
//!
//! The children of a workflow's step form a job, too. The workflow's task is the *owner* of that job.
//!
//! A pair `(id, n)` is the member with the number `n`, which counts from 1.
//!
//! No member is granted after `max_failures` members have failed or were lost since the job's last retry. A job submits
//! its failure hook once, in the command in which it finishes with a new dead member or is abandoned. A job that a
//! client cancels or removes submits no hook.

use super::records::{Job, MaintenanceStep, MemberPhase, Status};
use super::{JobStop, Jobs, PORTION};
use crate::bounds::{MAX_LINE, cut};
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::tasks::archive::Pressure;
use crate::types::{ClusterTime, JobId, TaskId};
use crate::{ClusterChange, FailureNotice, Step};

impl Tasks {
    /// Reviews each job that the current command has changed: stops or finishes it if its counts require that, and
    /// reports the change.
    pub(crate) fn settle_jobs(&mut self, step: &mut Step<'_>) {
        while let Some(&id) = self.jobs.changed.first() {
            self.settle_job(id, step);
            self.jobs.changed.remove(&id);
            step.changes.push(ClusterChange::Job(id));
        }
    }

    /// Does a limited amount of the maintenance that is due at `time`. `pressure` has the quota and the size of the
    /// other data, and is only passed on to the removal of members.
    pub(crate) fn maintain_jobs(&mut self, time: ClusterTime, pressure: Pressure, step: &mut Step<'_>) {
        // A member that has just ended must count as a change, or its job would seem idle.
        self.settle_jobs(step);
        // `left` is the number of members that this command may still handle.
        for left in (1..=PORTION).rev() {
            let Some(&(_, id)) = self.jobs.due.get_min().filter(|(due, _)| *due <= time) else { break };
            let status = self.jobs.statuses[&id];
            let (_, maintenance) = status.next_maintenance(&self.jobs.records[&id]).expect("it is in the index");
            match maintenance {
                MaintenanceStep::Cancel(phase) => {
                    let task = self.jobs.first_task((id, 1), &[phase]).expect("the counts agree with the index");
                    let reason = reason_for_members(&self.jobs.records[&id], &status);
                    self.cancel(task, &reason, step).expect("the member has not ended");
                }
                // The job has a new priority. Passing it on to the members uses the rest of this command's budget.
                MaintenanceStep::Prioritize => return self.prioritize(id, left, step),
                // The job was never closed, and its client has not returned.
                MaintenanceStep::Abandon => self.jobs.stop(id, JobStop::Abandoned),
                // The retention period of the finished job has ended.
                MaintenanceStep::Expire => self.jobs.begin_removal(id),
                // The members are removed from the last to the first, and then the job.
                MaintenanceStep::Remove if status.counts.total() > 0 => {
                    self.discard_member((id, status.counts.total()), pressure)
                }
                MaintenanceStep::Remove => self.jobs.remove(id),
            }
        }
    }

    /// Reviews the dependencies of a job, stops it if too many members have failed, and finishes it if it is closed or
    /// cancelled and has no unfinished members. A job that finishes submits its hook if it has failed, and notifies its
    /// owner and the jobs that wait for it.
    fn settle_job(&mut self, id: JobId, step: &mut Step<'_>) {
        // Drop the dependencies that are met, and stop the job if one has failed.
        self.jobs.review_dependencies(id);
        let mut status = self.jobs.statuses[&id];
        // Record the time of this change, from which the job's speed is measured.
        status.advance(step.time);

        // A job without members must not finish while it waits for other jobs. Otherwise, a third job that waits for
        // this one would start too early.
        let is_deferred =
            status.counts.total() == 0 && status.stop.is_none() && !self.jobs.records[&id].awaited.is_empty();
        let is_finished =
            (status.is_closed || status.is_cancelled()) && status.counts.unfinished() == 0 && !is_deferred;
        if !is_finished && self.jobs.records[&id].settings.max_failures.is_some_and(|most| status.failures >= most) {
            status.stop.get_or_insert(JobStop::Failures);
        }

        let finishes_now = is_finished && status.ended.is_none();
        if finishes_now {
            status.ended = Some(step.time);
            status.hook_task = self.report_failure(id, step).or(status.hook_task);
            status.has_new_failure = false;
            self.jobs.notify_dependents(id);
        }
        self.jobs.edit(id, |stored| *stored = status);
        self.share_room_with_limits(id);
        if let Some(parent) = self.jobs.owner(id).filter(|_| finishes_now) {
            self.on_children_ended(parent, id, step);
        }
    }

    /// Tells the task limits how many further members of a job may start.
    pub(super) fn share_room_with_limits(&mut self, id: JobId) {
        let room = self.jobs.room.get(&id).filter(|_| self.jobs.statuses[&id].ended.is_none());
        self.permits.set_room(id, room.copied());
    }

    /// Submits the hook of a job that is finishing, if the job has failed. Returns the hook's task.
    fn report_failure(&mut self, id: JobId, step: &mut Step<'_>) -> Option<TaskId> {
        let (job, status) = (self.jobs.records[&id].clone(), self.jobs.statuses[&id]);
        let hook = job.settings.on_failure.as_deref()?;
        // A job that a client has cancelled has not failed. If members have died, the notice describes the first of
        // them.
        let cause = match status.stop {
            Some(JobStop::Cancelled) if !is_on(Bug::CancelFiresJobHook) => return None,
            Some(JobStop::Abandoned) => FailureNotice { error: ABANDONED.into(), ..FailureNotice::new() },
            _ if job.failed_dependency.is_some() => {
                FailureNotice { error: FAILED_DEPENDENCY.into(), ..FailureNotice::new() }
            }
            _ if status.has_new_failure => self.notice_of(self.jobs.first_task((id, 1), &MemberPhase::DEAD)?),
            _ => return None,
        };
        let (failed, total) = (status.counts.dead(), status.counts.total());
        let kind = cause.task.and_then(|task| self.kind_of(task));
        // The hook may read the failed task only if that task's kind begins with `hook_prefix`, which was determined
        // when the hook was set.
        let may_read = kind.zip(job.hook_prefix.as_ref()).is_some_and(|(kind, prefix)| kind.starts_with(prefix));
        Some(self.fire(hook, FailureNotice { job: Some(job.name.clone()), failed, total, may_read, ..cause }, step))
    }
}

impl Jobs {
    /// Records the outcome of a hook task of the job with this name, or of a replay of that task. If the task is dead,
    /// the job's status names it as `failed_hook`, until a later task of the hook is done.
    pub(in crate::tasks) fn follow_hook(&mut self, name: &str, task: TaskId, is_dead: bool) {
        let Some(&id) = self.names.get(name) else { return };
        // A task that is older than the job's last hook task is ignored. It may belong to a removed job with this name.
        if self.statuses[&id].hook_task.is_some_and(|last| last <= task) {
            let has_failed = is_dead && self.records[&id].settings.on_failure.is_some();
            self.edit(id, |status| status.failed_hook = has_failed.then_some(task));
        }
    }

    /// Stops a job for this reason, unless it has ended. The quota that was reserved for future members becomes free.
    pub(super) fn stop(&mut self, id: JobId, why: JobStop) {
        if self.statuses[&id].ended.is_none() {
            self.edit(id, |status| (status.stop, status.reserve) = (Some(why), 0));
        }
    }

    /// Cancels a job with a reason, unless it has ended.
    pub(super) fn cancel_because(&mut self, id: JobId, reason: &str) {
        if self.statuses[&id].ended.is_none() {
            let cancel_reason = cut(reason, MAX_LINE).to_owned();
            self.redefine(id, Job { cancel_reason, ..Job::clone(&self.records[&id]) });
            self.stop(id, JobStop::Cancelled);
        }
    }

    /// Makes a stopped or finished job active again, and clears the reasons for its stop.
    pub(super) fn resume(&mut self, id: JobId) {
        let job = Job { failed_dependency: None, cancel_reason: String::new(), ..Job::clone(&self.records[&id]) };
        self.redefine(id, job);
        self.edit(id, Status::resume);
    }

    /// Cancels a job and frees its name. Later maintenance steps remove its members and its record.
    pub(super) fn begin_removal(&mut self, id: JobId) {
        self.stop(id, JobStop::Cancelled);
        let job = self.records[&id].clone();
        // Jobs with an owner have a separate index of names.
        self.names_of(job.owner.is_some()).remove(job.name.as_str());
        self.edit(id, |status| status.is_removed = true);
    }
}

/// Returns the reason with which a stopped job cancels its members.
fn reason_for_members(job: &Job, status: &Status) -> String {
    match status.is_cancelled() {
        // The *parent* is the job's owner. A parent that has ended keeps its jobs until their members have stopped. So
        // if the job of a workflow's step is removed while it has unfinished members, the parent must have restarted.
        true if status.is_owned && status.is_removed => PARENT_RESTARTED.into(),
        true if status.is_owned => PARENT_ENDED.into(),
        true if job.cancel_reason.is_empty() => CANCELLED.into(),
        true => format!("{CANCELLED}: {}", job.cancel_reason),
        false if job.failed_dependency.is_some() => FAILED_DEPENDENCY.into(),
        false => TOO_MANY_FAILURES.into(),
    }
}

// The state stores these messages, so they never change.
const CANCELLED: &str = "its job was cancelled";
const PARENT_ENDED: &str = "its parent has ended";
const PARENT_RESTARTED: &str = "its parent has restarted";
const TOO_MANY_FAILURES: &str = "its job has stopped after too many failures";
const ABANDONED: &str = "the job was never closed, and has had no work for a day";
const FAILED_DEPENDENCY: &str = "a job that had to succeed first has not succeeded";
