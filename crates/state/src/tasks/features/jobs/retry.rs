//! Runs finished members of a job again, by a retry of the job or by the replay of one dead task.
//!
//! For example, if member 7 has failed as task t42, a retry submits a new task t90 and makes it member 7. A large retry
//! is done in *portions*: the client repeats its request until the answer names no further member. `after` is the
//! number of the last member that the earlier requests have handled, and zero in the first request.
//!
//! `retry_members` handles one such request. A replay is handled elsewhere, and only uses `resume_for` and
//! `replace_task` to keep the job up to date.
//!
//! The parameter `allowance` carries the limits that decide what a job may add, such as the quota and the draining task
//! types. The parameter `step` is the context in which the command is applied, and is unrelated to workflows.
//!
//! A retry covers the failed and cancelled members. It covers lost or done members only on request.
//!
//! # Invariants
//!
//! * A member gets a new task only after the old one has finished and its last attempt has stopped.
//! * The new task of a retry replaces the old record, so the quota is checked only for the strings that the retry adds,
//!   such as headers.
//! * If the old record must stay, it counts as replayed by the new task. So a replay of the old task does not run the
//!   member a second time.

use std::collections::BTreeSet;

use super::records::{Member, MemberKey, MemberPhase};
use super::upload::Allowance;
use super::{JobMembership, JobRetry, Jobs, PORTION, Retried, require};
use crate::bounds::{check_size, check_spec, fitting_page};
use crate::numbered::Numbered as _;
use crate::tasks::definition::owners::OptionOwner;
use crate::tasks::{Removal, Tasks};
use crate::types::{JobId, TaskId};
use crate::{PackedOptions, RefusalCode, Refused, Step, TaskChanges, TaskDefinition, TaskFacts};

impl Tasks {
    /// Gives the next portion of the selected members new tasks, and resumes the job.
    pub(super) fn retry_members(
        &mut self,
        id: JobId,
        retry: &JobRetry,
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<Retried, Refused> {
        // Check the request itself.
        retry.check_known()?;
        let changes = retry.all_changes();
        changes.check()?;
        crate::bounds::check_size(retry.uploads.len(), crate::Upload::MAX_PER_TASK)?;
        // The client's permissions were checked for the task types in the request, so these must include all task types
        // of the job. The last argument of `require` is a number for the refusal, which is not needed here.
        require(self.jobs.records[&id].kinds.is_subset(&retry.kinds), RefusalCode::JOB_KINDS, 0)?;

        // Check that the job can run again.
        let status = self.jobs.statuses[&id];
        // The first portion resumes the job. If the job is stopped at a later portion, that stop is newer than the
        // retry, and ends it.
        if retry.after > 0 && status.stop.is_some() {
            return Ok(Retried { count: 0, next: None });
        }
        require(!status.is_cancelling(), RefusalCode::JOB_BUSY, 0)?;
        self.jobs.check_dependencies(id)?;

        // Define the new tasks. Each repeats an old task, with the options of its submission and the requested changes.
        let numbers = self.jobs.next_to_retry(id, retry)?;
        let tasks = numbers.iter().take(PORTION).map(|&number| {
            let old = self.jobs.members[&(id, number)].task;
            let mut task = self.repetition_of(old, OptionOwner::Submission, &changes);
            // These facts are copied from the old task because they add to the new task's size, which decides where
            // the portion ends. Nodes of all releases must end it at the same member.
            let TaskFacts { job, depth, has_steps, resumes, .. } = self.records[&old].record().options().facts;
            task.options.facts = TaskFacts { job, depth, has_steps, resumes, ..TaskFacts::default() };
            // The uploads of the retry come last, so that their files replace earlier ones.
            task.options.uploads.retain(|hash| !retry.uploads.contains(hash));
            task.options.uploads.extend(&retry.uploads);
            (task, self.workflows.bytes_of(old))
        });
        // The portion also ends at a size limit, for which the stored steps of the old tasks count, too.
        let tasks = fitting_page(tasks, |(task, step_bytes)| task.size() + step_bytes);
        let tasks: Vec<TaskDefinition> = tasks.map(|(task, _)| task).collect();

        // Refuse the whole portion if a task is invalid, if its type is draining, or if the quota is too small.
        tasks
            .iter()
            .try_for_each(|task| check_spec(&task.spec).and(PackedOptions::from(task.options.clone()).check()))?;
        self.check_drains(&tasks, allowance.pauses)?;
        let (portion, rest) = numbers.split_at(tasks.len());
        // A retry cannot decide about steps, so such a member needs a replay.
        let old_tasks = portion.iter().map(|&number| self.jobs.members[&(id, number)].task);
        for dead in old_tasks.filter(|&old| self.workflows.has_steps(old) && self.is_replayable(old)) {
            self.check_repeated_steps(dead, (None, &[], &[]))?;
        }
        self.check_growth(id, portion, &tasks, &changes, allowance)?;

        // All checks have passed, so change the state. A job is closed when it has all its members. An open job is
        // resumed even without members to retry, because it may get new ones.
        let has_work = !portion.is_empty() || !status.is_closed;
        // The first request of a retry resumes the job. A later one does so only if the job has finished in between.
        if has_work && (retry.after == 0 || status.ended.is_some()) {
            self.jobs.resume(id);
        }
        for (&number, task) in portion.iter().zip(tasks) {
            self.retry_member(self.jobs.members[&(id, number)].task, task, step);
        }
        Ok(Retried { count: portion.len() as u64, next: portion.last().copied().filter(|_| !rest.is_empty()) })
    }

    /// Refuses the new tasks of these members if the strings that the retry adds do not fit into the quota.
    fn check_growth(
        &self,
        id: JobId,
        numbers: &[u64],
        tasks: &[TaskDefinition],
        changes: &TaskChanges,
        allowance: Allowance<'_>,
    ) -> Result<(), Refused> {
        // Two things can make a new task larger than the old one: the names of custom resources, and the strings in
        // `changes`, which every task gets.
        let with_custom_resources = numbers.iter().zip(tasks).filter(|(_, task)| task.options.resources.bytes() > 0);
        let growth = with_custom_resources.map(|(&number, task)| {
            let old = self.record_of_member((id, number)).options.resources().unwrap_or_default();
            task.options.resources.bytes().saturating_sub(old.bytes())
        });
        match growth.sum::<u64>() + changes.text_bytes() * tasks.len() as u64 {
            0 => Ok(()),
            bytes => self.jobs.check_room(bytes, allowance),
        }
    }

    /// Submits `next` in place of the task `old`, and removes the old record unless it must stay.
    fn retry_member(&mut self, old: TaskId, mut next: TaskDefinition, step: &mut Step<'_>) {
        // If the old record stays and could be replayed, `mark_retry` keeps a replay from running the work a second
        // time. Only old logs need it.
        self.mark_retry(old, &mut next);
        self.run_again(old, next, step);
        self.remove(old, Removal::Discard);
    }
}

impl Jobs {
    /// Returns true if this is the task of a member, and has finished, but is closing or has an attempt that may still
    /// run.
    pub(in crate::tasks) fn is_stopping(&self, task: TaskId) -> bool {
        self.member_unless_removed(task).is_some_and(|(_, phase)| phase == MemberPhase::Stopping)
    }

    /// Resumes the job of a member that has finished without a result, for a replay of that member. Returns the member.
    pub(in crate::tasks) fn resume_for(&mut self, task: TaskId) -> Option<JobMembership> {
        let ((id, number), _) =
            self.member_unless_removed(task).filter(|(_, phase)| phase.is_final() && *phase != MemberPhase::Done)?;
        if !self.statuses[&id].is_cancelling() {
            self.resume(id);
        }
        Some(JobMembership { id, name: self.name(id).to_owned(), number })
    }

    /// Makes the new `task` the task of the member that had the task `old`.
    pub(in crate::tasks) fn replace_task(&mut self, old: TaskId, task: TaskId) {
        let (key, _) = self.by_task[&old];
        let member = self.remove_member(key);
        self.insert_member(key, Member { task, ..member }, MemberPhase::Pending);
    }

    /// Returns the member with this task, unless its job is being removed.
    fn member_unless_removed(&self, task: TaskId) -> Option<(MemberKey, MemberPhase)> {
        self.by_task.get(&task).copied().filter(|((id, _), _)| !self.statuses[id].is_removed)
    }

    /// Returns the numbers of the next members to retry. It returns up to one more than a portion, which shows whether
    /// more follow.
    fn next_to_retry(&self, id: JobId, retry: &JobRetry) -> Result<Vec<u64>, Refused> {
        if let Some(numbers) = &retry.numbers {
            return self.finished_among(id, numbers, retry);
        }
        let mut phases = vec![MemberPhase::Failed, MemberPhase::Cancelled];
        phases.extend(retry.with_lost.then_some(MemberPhase::Lost));
        Ok(self.numbers_in_phases((id, retry.after.saturating_add(1)), &phases, PORTION + 1))
    }

    /// Returns the finished members among `numbers` that the retry has not handled yet. Refuses a number that does not
    /// exist, and a lost member unless the retry includes lost ones.
    fn finished_among(&self, id: JobId, numbers: &BTreeSet<u64>, retry: &JobRetry) -> Result<Vec<u64>, Refused> {
        check_size(numbers.len(), PORTION)?;
        let mut ended = Vec::new();
        for &number in numbers.iter().filter(|&&number| retry.after == 0 || number > retry.after) {
            let phase = self.phase((id, number)).filter(|phase| *phase != MemberPhase::Lost || retry.with_lost);
            require(phase.is_some(), RefusalCode::JOB_RETRY, number)?;
            // If the request names tasks, a member that has got another task in the meantime is skipped.
            let has_expected_task =
                retry.tasks.as_ref().is_none_or(|tasks| tasks.contains(&self.members[&(id, number)].task));
            ended.extend((has_expected_task && phase.is_some_and(MemberPhase::is_final)).then_some(number));
        }
        Ok(ended)
    }
}
