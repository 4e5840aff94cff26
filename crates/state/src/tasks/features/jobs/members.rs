//! Updates the members of jobs when their tasks change.
//!
//! A member is a numbered position in a job, such as line 7 of `tenure map --job`. It points to its current task, which
//! a retry replaces by a new one. When the member's *phase* changes, the job's counts change with it. The phase is the
//! state of the task, with two exceptions:
//!
//! * A finished task counts as stopping while its last attempt may still run, or while it is closing.
//! * A pending task counts as running while its last attempt is stopping.
//!
//! The methods of `Tasks` connect a member with its task. They call the methods of `Jobs` at the end of the file, which
//! keep the members, their indexes and the counts consistent.
//!
//! A `MemberKey` is the id of the job and the number of the member. `Tasks::settle` moves a task to the queue in which
//! it belongs, for example so that its record can expire.

use std::borrow::Cow;

use super::records::{JobItem, Member, MemberKey, MemberPhase, Status};
use super::{JobCounts, JobMembership, Jobs};
use crate::bounds::{MAX_FORGOTTEN, MAX_LINE, QUOTAS, check_size};
use crate::mutants::{Bug, is_on};
use crate::numbered::Numbered as _;
use crate::tasks::archive::Pressure;
use crate::tasks::{Record, Tasks};
use crate::types::{JobId, TaskId};
use crate::{Refused, TaskStage};

impl Tasks {
    /// Updates the counts of a task's job, after the task has changed its state or its attempt has stopped.
    pub(in crate::tasks) fn follow_member(&mut self, task: TaskId) {
        if let Some(&(key, before)) = self.jobs.by_task.get(&task)
            && let Some(after) = self.phase_of(task).filter(|after| *after != before)
        {
            self.jobs.move_member(task, key, before, after);
        }
    }

    /// Returns true if the task has ended, and a replay or a retry of its job could run it again.
    pub(in crate::tasks) fn is_repeatable(&self, task: TaskId) -> bool {
        let ended = self.records.get(&task).filter(|stored| stored.stage().is_final());
        ended.map(|stored| stored.record()).is_some_and(|it| it.is_replayable(self.rules) || it.options.job().is_some())
    }

    /// Marks the tasks in the list as delivered, which means that a client has saved their outputs. Ignores tasks that
    /// are not finished members of the job.
    pub(super) fn deliver_members(&mut self, id: JobId, tasks: &[TaskId]) -> Result<(), Refused> {
        check_size(tasks.len(), MAX_FORGOTTEN)?;
        for task in tasks {
            if self.jobs.by_task.get(task).is_some_and(|&((job, _), phase)| job == id && phase.is_final()) {
                self.reports.deliver(*task);
            }
        }
        Ok(())
    }

    /// Adds a job or a member from a snapshot image. Returns false if it is invalid, a duplicate or in the wrong order.
    pub(in crate::tasks) fn restore_job(&mut self, item: JobItem) -> bool {
        let is_sound = match item {
            JobItem::Job(id, job, status) => {
                // The name must be free, unless the job was removed. The jobs of workflow steps, which have an owner,
                // have their own index of names.
                let has_own_name =
                    status.is_removed || !self.jobs.names_of(job.owner.is_some()).contains_key(job.name.as_str());
                // `check_known` refuses the fields of a later release.
                let is_known = job.check_known().and(job.settings.check_known()).is_ok();
                // The bytes that are set aside for future members cannot exceed the largest possible quota.
                let has_valid_reserve = status.reserve <= *QUOTAS.end();
                let is_sound = has_own_name && is_known && has_valid_reserve && !self.jobs.records.contains_key(&id);
                if is_sound {
                    // The counts start at zero, because each member is counted again when it is restored.
                    self.jobs.insert(id, job, Status { counts: JobCounts::default(), stopping: 0, ..*status });
                }
                is_sound
            }
            JobItem::Member(key, member) => self.restore_member(key, member),
        };

        // `changed` lists the jobs that were edited. A command of the log would process and clear it, but none runs
        // while a snapshot is loaded. Of that processing, only one part is needed here: the task limits must learn how
        // many members of each job may start.
        std::mem::take(&mut self.jobs.changed).into_iter().for_each(|id| self.share_room_with_limits(id));
        is_sound
    }

    /// Adds a member from a snapshot image, after its job and its task. The members of a job must come in the order of
    /// their numbers, and a finished job must have only finished members. Returns false otherwise.
    fn restore_member(&mut self, key: MemberKey, member: Member) -> bool {
        let (job, number) = key;
        let (Some(status), Some(phase)) = (self.jobs.statuses.get(&job), self.phase_of(member.task)) else {
            return false;
        };
        let record = self.records[&member.task].record();
        let is_sound = number == status.counts.total() + 1
            && record.options.job().map(JobMembership::key) == Some(key)
            && (status.ended.is_none() || phase.is_final())
            && member.summary.len() <= MAX_LINE
            && member.source.as_ref().is_none_or(|line| line.check().is_ok());
        if is_sound {
            let task = member.task;
            self.jobs.insert_member(key, member, phase);
            self.settle(task);
        }
        is_sound
    }

    /// Returns the record of the task of a member that exists.
    pub(super) fn record_of_member(&self, key: MemberKey) -> Cow<'_, Record> {
        self.records[&self.jobs.members[&key].task].record()
    }

    /// Takes a finished member out of its job, and removes the record of its task unless another task needs it.
    /// `pressure` has the facts on which eviction depends.
    pub(super) fn discard_member(&mut self, key: MemberKey, pressure: Pressure) {
        let task = self.jobs.remove_member(key).task;
        // The member is gone. Now remove the task's record, with the method of `Tasks` that has the same name. If the
        // workflow that owns the job is archived, the record moves to the archive, too. If the record must stay,
        // `settle` lets it expire later.
        if !self.remove_member(task, self.jobs.owner(key.0), pressure) {
            self.settle(task);
        }
    }

    /// Returns the phase that a member with this task has, or `None` if the task has no record.
    fn phase_of(&self, task: TaskId) -> Option<MemberPhase> {
        let is_stopping =
            (self.stopping.has(task) || self.workflows.is_closing(task)) && !is_on(Bug::JobOverlooksStops);
        Some(match (self.stage(task)?, is_stopping) {
            (TaskStage::Pending, false) => MemberPhase::Pending,
            (TaskStage::Pending | TaskStage::Assigned, _) => MemberPhase::Running,
            (_, true) => MemberPhase::Stopping,
            (TaskStage::Done, _) => MemberPhase::Done,
            (TaskStage::Failed, _) => MemberPhase::Failed,
            (TaskStage::Cancelled, _) => MemberPhase::Cancelled,
            (TaskStage::Lost, _) => MemberPhase::Lost,
        })
    }
}

impl Jobs {
    /// Adds a member to its job, to the indexes, and to the bytes that count against the quota of the job's prefix
    /// (`count_member`).
    pub(super) fn insert_member(&mut self, key @ (id, number): MemberKey, member: Member, phase: MemberPhase) {
        self.by_task.insert(member.task, (key, phase));
        self.by_phase.insert((id, phase, number));
        self.count_member(key, &member, |sum, bytes| *sum += bytes);
        self.members.insert(&key, member);
        self.edit(id, |status| status.count(phase, |count| *count += 1));
    }

    /// Reverses `insert_member`, and returns the member. The record of its task stays.
    pub(super) fn remove_member(&mut self, key @ (id, number): MemberKey) -> Member {
        let member = self.members.remove(&key).expect("the caller has found it");
        self.count_member(key, &member, |sum, bytes| *sum -= bytes);
        let (_, phase) = self.by_task.remove(&member.task).expect("each member is in the index");
        self.by_phase.remove(&(id, phase, number));
        self.edit(id, |status| status.count(phase, |count| *count -= 1));
        member
    }

    /// Moves a member to another phase, and updates its job's counts, speed and failures.
    fn move_member(&mut self, task: TaskId, key @ (id, number): MemberKey, before: MemberPhase, after: MemberPhase) {
        self.by_task.insert(task, (key, after));
        self.by_phase.remove(&(id, before, number));
        self.by_phase.insert((id, after, number));
        let has_died = MemberPhase::DEAD.contains(&after);
        // Only members that have run count for the job's speed.
        let has_finished = before != MemberPhase::Pending && (has_died || after == MemberPhase::Done);
        self.edit(id, |status| {
            status.count(before, |count| *count -= 1);
            status.count(after, |count| *count += 1);
            status.pace.finished += u64::from(has_finished);
            status.failures += u64::from(has_died);
            status.has_new_failure |= has_died;
        });
    }
}

impl JobMembership {
    pub(super) fn key(&self) -> MemberKey {
        (self.id, self.number)
    }
}
