//! Changes of a job's settings.
//!
//! Pausing a job only sets the flag `is_paused`, and changes neither `max_running` nor any task. While the flag is set,
//! no member (a task of the job) is granted.
//!
//! A priority, however, is stored in each member and determines the member's position in many queues. Changing all
//! members of a large job in one step would block the replica for too long. So a new priority reaches a limited number
//! of members immediately, and further members with each `Expire` command that the master proposes. The job's
//! `priority_cursor` records how far the change has come.
//!
//! An `Allowance` has the quotas and tokens against which a change is checked. A `Step` collects the changes of the
//! current command for the master, and is unrelated to the steps of a workflow.

use super::records::{Job, MemberPhase};
use super::upload::Allowance;
use super::{JobSetting, JobSettings, Jobs, PORTION, require};
use crate::bounds::{MAX_KEEP, fitting_page};
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{JobId, TaskId};
use crate::{ClusterChange, RefusalCode, Refused, Step};

impl Tasks {
    /// Changes the settings of a job, all or none.
    pub(super) fn configure_job(
        &mut self,
        id: JobId,
        changes: &[JobSetting],
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        self.jobs.configure(id, changes, allowance)?;
        if changes.iter().any(|change| matches!(change, JobSetting::Priority(_))) {
            // Begin at member 1, and change the first `PORTION` members in this command.
            self.jobs.set_priority_cursor(id, Some((1, self.records.last_id())));
            self.prioritize(id, PORTION, step);
        }
        Ok(())
    }

    /// Gives the job's new priority to at most `most` further unfinished members.
    pub(super) fn prioritize(&mut self, id: JobId, most: usize, step: &mut Step<'_>) {
        let job = &self.jobs.records[&id];
        let Some((priority, (next_member, last_old_task))) = job.settings.priority.zip(job.priority_cursor) else {
            return;
        };
        // Fetch one more member number than needed. It shows where the next command must continue.
        let numbers =
            self.jobs.numbers_in_phases((id, next_member), &[MemberPhase::Pending, MemberPhase::Running], most + 1);
        let tasks = numbers.iter().take(most).map(|&number| self.jobs.members[&(id, number)].task);
        // Changing a record hashes its input again. So the total size of the inputs limits the number of tasks, too.
        let tasks = Vec::from_iter(fitting_page(tasks, |task: &TaskId| self.records[task].record().content_bytes()));
        for &task in &tasks {
            // A task that was created after the change has this priority already, or the priority that its retry has
            // chosen.
            if task <= last_old_task && !is_on(Bug::KeepsOldPriority) {
                self.set_priority(task, priority, step);
            }
        }
        self.jobs.set_priority_cursor(id, numbers.get(tasks.len()).map(|&next| (next, last_old_task)));
    }

    fn set_priority(&mut self, id: TaskId, priority: i32, step: &mut Step<'_>) {
        if self.records[&id].record().spec().priority == priority {
            return;
        }
        // Move the task in the queues for permits and in its own queue, and tell the master.
        self.permits.set_priority(id, priority);
        self.requeue(id, |record| record.set_priority(priority));
        let task = self.records[&id].record().for_master(&self.runners);
        step.changes.push(ClusterChange::Prioritized(Box::new(task)));
    }
}

impl Jobs {
    /// Records the progress of a priority change: the first member that it has not reached, and the last task id from
    /// before the change. `None` means that the change is complete.
    fn set_priority_cursor(&mut self, id: JobId, priority_cursor: Option<(u64, TaskId)>) {
        self.redefine(id, Job { priority_cursor, ..Job::clone(&self.records[&id]) });
    }

    /// Checks the changes, and stores the job's new settings. It changes no member.
    fn configure(&mut self, id: JobId, changes: &[JobSetting], allowance: Allowance<'_>) -> Result<(), Refused> {
        let old = &self.records[&id];
        // The job's hook, `on_failure`, is a task that is submitted after a failure. It may read only the tasks whose
        // types begin with `hook_prefix`. The allowance returns a new prefix only if these changes set a hook.
        let hook_prefix = allowance.hook_prefix(&old.name, changes).or_else(|| old.hook_prefix.clone());
        let mut job = Job { settings: old.settings.clone().with(changes)?, hook_prefix, ..Job::clone(old) };
        if changes.contains(&JobSetting::NoDependencies) {
            // The job stops waiting for other jobs.
            job.awaited.clear();
        }
        // Only a new hook is checked against the quota, because a full cluster must still let a user slow a job down.
        if job.settings.on_failure != old.settings.on_failure {
            self.check_room(job.bytes().saturating_sub(old.bytes()), allowance)?;
            // A failure of the previous hook is not reported any more.
            self.edit(id, |status| status.failed_hook = None);
        }
        self.redefine(id, job);
        Ok(())
    }
}

impl JobSettings {
    /// Returns these settings after some changes, or refuses an invalid value.
    pub(super) fn with(mut self, changes: &[JobSetting]) -> Result<Self, Refused> {
        for change in changes {
            match change.clone() {
                JobSetting::MaxRunning(most) => self.max_running = most,
                JobSetting::Keep(keep) => self.keep = keep,
                JobSetting::MaxFailures(most) => self.max_failures = most,
                JobSetting::OnFailure(hook) => self.on_failure = hook,
                JobSetting::Paused(is_paused) => self.is_paused = is_paused,
                JobSetting::Priority(priority) => self.priority = Some(priority),
                JobSetting::NoDependencies => {}
            }
        }
        self.on_failure.iter().try_for_each(|hook| hook.check())?;
        // `None` sorts before every `Some`, so an unset `keep` is valid.
        let is_valid = self.max_running != Some(0) && self.max_failures != Some(0) && self.keep <= Some(MAX_KEEP);
        require(is_valid, RefusalCode::JOB_SETTING, 0).map(|()| self)
    }
}
