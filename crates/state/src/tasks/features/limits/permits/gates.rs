//! The gate between a job and the queues of the limits: a job's members get permits only if the job lets them start.
//!
//! A task is *ready* when it may take its permits, and *admitted* when it has taken them (see `permits`).
//!
//! Suppose that a job runs at most 2 members at a time, and its 1,000 members name the limit `api`. The waiting members
//! must neither take permits that they cannot use, nor block other tasks in the queue of `api`.
//!
//! So the members of a job with the same limits and priority form a **group**, of which only the first is in the
//! queues. When that member is admitted, the next one of the group replaces it there. With the job above:
//!
//! 1. Members 1 and 2 are admitted and start, so the job is full.
//! 2. Member 3 becomes ready. It is **parked**: it leaves the queues, and no other member replaces it, so the whole
//!    group is out of the way of other tasks. It keeps its position for its return. If it has a `one_per` key, which
//!    lets only one task with that key run at a time, it also stays in the queue for that key.
//! 3. Member 1 ends, so the job may start one more. Member 3 returns to the queues.
//!
//! `Gates` has the indexes, and the methods of `Permits` below it make the decisions. A waiting task arrives in
//! `set_at_gate`, `set_room` receives the job's capacity, and `park_or_unpark` moves groups out and back in.
//!
//! # Invariants
//!
//! * Every index is derived from the tasks, and from the number of members that each job may still start.
//! * A parked member returns only while no other task is ready to take its permits. So if a job may start one more
//!   member, its groups return one at a time, and only until one of them has used that slot.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::queue_order::QueuePosition;
use super::queues::first;
use super::recall::set_membership;
use super::{LimitedTask, PermitStage, Permits};
use crate::types::{JobId, TaskId};

/// The members of jobs that name limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Gates {
    /// The number of further members that may start, for the jobs that limit it. Admitted members have not started, so
    /// `free_slots` subtracts them.
    room: OrdMap<JobId, i64>,
    /// The waiting members, by group. This need not be all of them: of several members that need the same workers, only
    /// the first arrives at the gate, and the module `lanes` holds the others back.
    groups: OrdSet<(GateKey, QueuePosition)>,
    /// The members that have been admitted and wait for a worker. This includes members on *standby*, which have found
    /// no worker and leave their permits to other tasks meanwhile. No set is empty.
    admitted: OrdMap<JobId, OrdSet<QueuePosition>>,
    /// The parked members, by job.
    parked: OrdSet<(JobId, QueuePosition)>,
    /// The jobs that have more admitted members than they may start.
    over_limit: OrdSet<JobId>,
    /// The jobs that have a parked member, and may start it.
    may_unpark: OrdSet<JobId>,
}

/// The key of a group: a job, the names of limits, and a priority.
type GateKey = (JobId, Vec<Arc<str>>, Reverse<i32>);

impl Gates {
    /// Returns true if a member must lose its permits, or may return to the queues.
    pub(super) fn has_work(&self) -> bool {
        !self.over_limit.is_empty() || !self.may_unpark.is_empty()
    }

    /// Returns the last admitted member of a job that cannot start all of them. The caller takes its permits back.
    pub(super) fn surplus_member(&self) -> Option<TaskId> {
        Some(self.admitted.get(self.over_limit.get_min()?)?.get_max()?.task)
    }

    /// Adds a member to the index of its stage if `is_present` is true, and removes it otherwise.
    pub(super) fn set_indexed(&mut self, id: TaskId, task: &LimitedTask, stage: PermitStage, is_present: bool) {
        let Some(job) = task.job else { return };
        match stage {
            PermitStage::Parked => set_membership(&mut self.parked, &(job, task.position(id)), is_present),
            PermitStage::Admitted | PermitStage::Standby => {
                let admitted = self.admitted.entry(job).or_default();
                set_membership(admitted, &task.position(id), is_present);
                if admitted.is_empty() {
                    self.admitted.remove(&job);
                }
            }
            _ => return,
        }
        self.update_job_indexes(job);
    }

    /// Updates the indexes `over_limit` and `may_unpark` for one job.
    fn update_job_indexes(&mut self, job: JobId) {
        let is_over_limit = self.free_slots(job) < 0 && self.admitted.contains_key(&job);
        let may_unpark_member = self.free_slots(job) > 0 && self.first_parked(job).is_some();
        set_membership(&mut self.over_limit, &job, is_over_limit);
        set_membership(&mut self.may_unpark, &job, may_unpark_member);
    }

    /// Returns the number of further members that may take their permits.
    fn free_slots(&self, job: JobId) -> i64 {
        let admitted = self.admitted.get(&job).map_or(0, OrdSet::len);
        self.room.get(&job).map_or(i64::MAX, |room| room - admitted as i64)
    }

    fn first_parked(&self, job: JobId) -> Option<QueuePosition> {
        first(&self.parked, &job)
    }

    fn first_of(&self, group: &GateKey) -> Option<QueuePosition> {
        first(&self.groups, group)
    }
}

impl Permits {
    /// Records how many further members of a job may start, if that is limited.
    pub(in crate::tasks) fn set_room(&mut self, job: JobId, room: Option<i64>) {
        match room {
            Some(room) => self.gates.room.insert(job, room),
            None => self.gates.room.remove(&job),
        };
        self.gates.update_job_indexes(job);
    }

    /// Adds a task to its group or removes it, and keeps the first task of the group in the queues of its limits. A
    /// task without a job enters or leaves the queues directly.
    pub(super) fn set_at_gate(&mut self, position: QueuePosition, is_waiting: bool) {
        let Some(group) = self.group_of(position) else {
            return if is_waiting { self.join_queues(position) } else { self.leave_queues(position) };
        };
        // If the group gets another first task, that task replaces the previous one in the queues.
        let before = self.gates.first_of(&group);
        set_membership(&mut self.gates.groups, &(group.clone(), position), is_waiting);
        let after = self.gates.first_of(&group);
        if before != after {
            before.into_iter().for_each(|position| self.leave_queues(position));
            after.into_iter().for_each(|position| self.join_queues(position));
        }
    }

    /// Parks the next ready task if its job is full. If no task is ready, moves a parked task back into the queues.
    /// Returns false if it does neither. `Permits::advance` calls this, and each call makes at most one change.
    pub(super) fn park_or_unpark(&mut self) -> bool {
        let Some(&position) = self.ready.get_min() else { return self.unpark_next() };
        let is_full = self.tasks[&position.task].job.is_some_and(|job| self.gates.free_slots(job) <= 0);
        if is_full {
            self.set_stage(position.task, PermitStage::Parked);
            self.leave_queues(position);
        }
        is_full
    }

    /// Ends the parking of one member whose job may start it. Returns false if there is none.
    fn unpark_next(&mut self) -> bool {
        let Some(position) = self.gates.may_unpark.get_min().and_then(|job| self.gates.first_parked(*job)) else {
            return false;
        };
        self.set_stage(position.task, PermitStage::InLine);
        // Another task may have become the first of the group meanwhile.
        if self.group_of(position).and_then(|group| self.gates.first_of(&group)) == Some(position) {
            self.join_queues(position);
        }
        true
    }

    fn group_of(&self, position: QueuePosition) -> Option<GateKey> {
        let task = self.tasks.get(&position.task)?;
        Some((task.job?, task.names.clone(), position.priority))
    }
}
