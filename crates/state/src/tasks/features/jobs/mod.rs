//! Jobs: numbered sets of ordinary tasks, each with a name, settings and counts.
//!
//! A client opens a job, adds its **members** in parts, and closes it. For example, `tenure map` adds one member for
//! each line of its input. The job ends when all members have finished and their attempts have stopped. A retry gives a
//! member a new task under the same number.
//!
//! The children of a workflow's step are also stored as a job. Such a job is *owned* by the workflow's task, and
//! clients cannot change it. The *phase* of a member is the state of its task, as the job counts it.
//!
//! This file has the tables and their indexes, and `change_job`, where a client's operations enter. A job has two rows:
//! its record (`Job`), with the name and the settings, and its `Status`, with the counts. Work that no request does
//! directly, such as cancelling or removing many members or expiring the job, happens in later *maintenance steps*.
//!
//! | module | subject |
//! |---|---|
//! | `requests`, `views` | the types of requests and answers |
//! | `records`, `sizes` | the stored rows, and the sums of their sizes |
//! | `upload`, `retry`, `settings` | creating a job and adding members, retrying members, changing settings |
//! | `queries` | reading jobs and members |
//! | `members` | updating members when their tasks change |
//! | `life` | stopping, finishing and removing jobs |
//! | `dependencies` | jobs that wait for other jobs |
//! | `owned` | the jobs that hold the children of a workflow's step |
//!
//! # Invariants
//!
//! * The members of a job have the numbers from 1 to their count. Each has one task, whose record has the input and
//!   does not expire.
//! * Counts and indexes follow from the rows and the tasks, so a snapshot does not store them.
//! * No command visits more than a fixed number of members.

mod dependencies;
mod life;
mod members;
mod owned;
mod queries;
mod records;
mod requests;
mod retry;
mod settings;
mod sizes;
mod source_line;
mod upload;
mod views;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

pub(crate) use self::records::{Job, JobItem};
use self::records::{Member, MemberKey, MemberPhase, Status};
pub use self::requests::{
    JobAction, JobQuery, JobRef, JobRetry, JobSetting, JobTask, MemberFilter, MemberRange, NewJob,
};
use self::sizes::JobSizes;
pub use self::source_line::SourceLine;
pub(crate) use self::upload::Allowance;
pub use self::views::{
    JobAnswer, JobCounts, JobMembership, JobPace, JobSettings, JobStop, JobView, MemberView, Retried,
};
use crate::answer::require;
use crate::image::Item;
use crate::mutants::{Bug, is_on};
use crate::table::Table;
use crate::tasks::Tasks;
use crate::types::{ClusterTime, JobId, TaskId};
use crate::{Answer, RefusalCode, Refused, Step};

/// All jobs and their members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Jobs {
    records: Table<Arc<Job>>,
    statuses: Table<Status>,
    members: Table<Member>,
    sizes: JobSizes,
    /// The jobs of clients by name, except jobs that are being removed.
    names: OrdMap<Arc<str>, JobId>,
    /// The jobs that hold the children of workflow steps, by name, except jobs that are being removed.
    owned: OrdMap<Arc<str>, JobId>,
    /// The jobs of removed workflow steps that still have unfinished children, each with the task that owned the job.
    leftovers: OrdSet<(TaskId, JobId)>,
    /// The jobs that are awaited, each with a job that waits for it.
    dependents: OrdSet<(JobId, JobId)>,
    /// The member to which each current task belongs, and the phase of that member.
    by_task: OrdMap<TaskId, (MemberKey, MemberPhase)>,
    /// The numbers of each job's members, by phase.
    by_phase: OrdSet<(JobId, MemberPhase, u64)>,
    /// The jobs by the time of their next maintenance step.
    due: OrdSet<(ClusterTime, JobId)>,
    /// The [number of further members that may start](Status::room), for each job that is limited, paused, waiting or
    /// stopped.
    room: OrdMap<JobId, i64>,
    /// The jobs that the present command has changed. It is empty between commands.
    changed: BTreeSet<JobId>,
}

impl Tasks {
    /// Executes a client's operation on a job. `allowance` has the limits on what the job may add, and `step` is the
    /// context in which the command is applied.
    pub(crate) fn change_job(
        &mut self,
        job: &JobRef,
        action: &JobAction,
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<Answer, Refused> {
        let id = match (self.jobs.find(job), action) {
            (Err(Refused::NotFound), JobAction::Open(new)) if job.id.is_none() => {
                self.jobs.create(&job.name, new, self.rules, allowance, step)?
            }
            (found, _) => found?,
        };
        let owner = self.jobs.owner(id);
        require(owner.is_none(), RefusalCode::JOB_OWNED, owner.unwrap_or_default().0)?;
        match action {
            JobAction::Open(new) => self.jobs.check_same_job(id, new)?,
            JobAction::Configure(settings) => self.configure_job(id, settings, allowance, step)?,
            JobAction::Add { first, tasks } => self.add_members((id, *first), tasks, allowance, step)?,
            JobAction::Close { total } => self.jobs.close(id, *total)?,
            JobAction::Cancel => self.jobs.stop(id, JobStop::Cancelled),
            JobAction::CancelBecause(reason) => self.jobs.cancel_because(id, reason),
            JobAction::Deliver(tasks) => self.deliver_members(id, tasks)?,
            JobAction::Retry(retry) => {
                return self.retry_members(id, retry, allowance, step).map(JobAnswer::Retried).map(Answer::Jobs);
            }
            JobAction::Remove => {
                self.jobs.begin_removal(id);
                return Ok(Answer::Ok);
            }
        }
        // Stop or finish the changed jobs if their counts require it.
        self.settle_jobs(step);
        Ok(Answer::Jobs(JobAnswer::Job(Box::new(self.jobs.view(id)))))
    }
}

impl Jobs {
    pub(in crate::tasks) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns true if this is the current task of a member.
    pub(in crate::tasks) fn has(&self, task: TaskId) -> bool {
        self.by_task.contains_key(&task)
    }

    /// Returns the job whose member this task is.
    pub(in crate::tasks) fn job_of(&self, task: TaskId) -> Option<JobId> {
        self.by_task.get(&task).map(|((id, _), _)| *id)
    }

    /// Returns the pending tasks in the job of a task, starting at that task's member number.
    pub(in crate::tasks) fn pending_from(&self, task: TaskId) -> impl Iterator<Item = TaskId> {
        self.by_task.get(&task).into_iter().flat_map(move |&((id, first), _)| {
            let pending = self.by_phase.range((id, MemberPhase::Pending, first)..=(id, MemberPhase::Pending, u64::MAX));
            pending.map(move |&(_, _, number)| self.members[&(id, number)].task)
        })
    }

    pub(in crate::tasks) fn name(&self, id: JobId) -> &str {
        &self.records[&id].name
    }

    pub(in crate::tasks) fn max_running(&self, id: JobId) -> Option<u32> {
        self.records[&id].settings.max_running
    }

    /// Returns true if the task's job lets no further member start: it has reached its concurrency limit, is paused or
    /// stopped, or waits for another job.
    pub(in crate::tasks) fn holds_back(&self, task: TaskId) -> bool {
        self.job_of(task).and_then(|id| self.room.get(&id)).is_some_and(|room| *room <= 0)
    }

    /// Returns the concurrency limit of the task's job, if the task is pending and the job has reached that limit.
    pub(in crate::tasks) fn reached_limit(&self, task: TaskId) -> Option<u32> {
        let ((id, _), phase) = self.by_task.get(&task)?;
        let is_full = || self.holds_back(task) && !self.pauses(task) && !self.waits_for_other_job(task);
        self.max_running(*id).filter(|_| *phase == MemberPhase::Pending && is_full())
    }

    /// Returns true if the task waits, and its job is paused.
    pub(in crate::tasks) fn pauses(&self, task: TaskId) -> bool {
        self.by_task
            .get(&task)
            .is_some_and(|((id, _), phase)| *phase == MemberPhase::Pending && self.records[id].settings.is_paused)
    }

    /// Returns the number of the input line from which a member was created.
    pub(in crate::tasks) fn line_of(&self, member: &JobMembership) -> Option<u64> {
        Some(self.members.get(&member.key())?.source.as_ref()?.number)
    }

    /// Returns true if the task's job has a retention period other than the default.
    pub(in crate::tasks) fn has_chosen_keep(&self, task: TaskId) -> bool {
        self.job_of(task).is_some_and(|id| self.records[&id].settings.keep.is_some())
    }

    /// Returns the priority of the task's job, if that has one.
    pub(in crate::tasks) fn priority_for(&self, task: TaskId) -> Option<i32> {
        self.records[&self.job_of(task)?].settings.priority
    }

    /// Returns the number of further members that may start, for each job that restricts it. The copy is cheap.
    pub(in crate::tasks) fn room(&self) -> OrdMap<JobId, i64> {
        self.room.clone()
    }

    /// Returns the time of the first maintenance step.
    pub(in crate::tasks) fn next_time(&self) -> Option<ClusterTime> {
        self.due.get_min().map(|(time, _)| *time)
    }

    /// Returns the size of all rows and of the quota that jobs have reserved, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.records.bytes() + self.statuses.bytes() + self.members.bytes()
    }

    /// Returns the hash of all rows. It is zero if there are none, as in builds without jobs.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.records.digest().wrapping_add(self.statuses.digest()).wrapping_add(self.members.digest())
    }

    /// Returns the records of a snapshot image. They come after the stopping attempts.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let jobs = self.records.into_rows().zip(self.statuses.into_rows());
        let jobs = jobs.map(|((id, job), (_, status))| JobItem::Job(id, job, Box::new(status)));
        jobs.chain(self.members.into_rows().map(|(key, member)| JobItem::Member(key, member))).map(Item::Job)
    }

    fn find(&self, job: &JobRef) -> Result<JobId, Refused> {
        // A client's job and the job of a workflow's step can have the same name. The client's job is meant, unless the
        // request has the id of the other one, or no job of a client has the name.
        let owned = self.owned.get(job.name.as_str()).copied();
        let owned_with_this_id = owned.filter(|_| owned == job.id);
        let preferred = owned_with_this_id.or_else(|| self.names.get(job.name.as_str()).copied());
        let id = preferred.or(owned).ok_or(Refused::NotFound)?;
        // A request with another id means an earlier job that had this name.
        require(job.id.is_none_or(|known| known == id), RefusalCode::JOB_REPLACED, 0).map(|()| id)
    }

    /// Returns the lowest numbers of the members in these phases, from `first` on.
    fn numbers_in_phases(&self, (id, first): MemberKey, phases: &[MemberPhase], limit: usize) -> Vec<u64> {
        let of = |&phase: &MemberPhase| self.by_phase.range((id, phase, first)..=(id, phase, u64::MAX)).take(limit);
        let mut numbers: Vec<u64> = phases.iter().flat_map(of).map(|&(.., number)| number).collect();
        numbers.sort_unstable();
        numbers.truncate(limit);
        numbers
    }

    /// Returns the task of the first member in one of these phases, from `first` on.
    fn first_task(&self, (id, first): MemberKey, phases: &[MemberPhase]) -> Option<TaskId> {
        self.numbers_in_phases((id, first), phases, 1).pop().map(|number| self.members[&(id, number)].task)
    }

    fn phase(&self, key: MemberKey) -> Option<MemberPhase> {
        self.members.get(&key).map(|member| self.by_task[&member.task].1)
    }

    /// Adds a job without members.
    fn insert(&mut self, id: JobId, job: Arc<Job>, status: Status) {
        let is_owned = job.owner.is_some();
        if !status.is_removed {
            self.names_of(is_owned).insert(job.name.as_str().into(), id);
        }
        self.records.insert(&id, job);
        self.store_status(id, Status { is_owned, ..status });
    }

    /// Returns the name index for the jobs of workflow steps if `is_owned` is true, and otherwise for the jobs of
    /// clients.
    fn names_of(&mut self, is_owned: bool) -> &mut OrdMap<Arc<str>, JobId> {
        if is_owned { &mut self.owned } else { &mut self.names }
    }

    /// Removes a job that has neither a name nor members.
    fn remove(&mut self, id: JobId) {
        self.unindex(id);
        self.records.remove(&id);
        self.statuses.remove(&id);
        self.changed.remove(&id);
    }

    /// Replaces the record of a job.
    fn redefine(&mut self, id: JobId, job: Job) {
        let status = self.unindex(id);
        self.records.insert(&id, Arc::new(job));
        self.store_status(id, status);
    }

    /// Changes the status of a job.
    fn edit(&mut self, id: JobId, change: impl FnOnce(&mut Status)) {
        let mut status = self.unindex(id);
        change(&mut status);
        self.store_status(id, status);
    }

    /// Takes a job out of the indexes and sums that depend on its status, and returns the status. `store_status` is the
    /// inverse.
    fn unindex(&mut self, id: JobId) -> Status {
        let status = self.statuses[&id];
        if let Some((time, _)) = status.next_maintenance(&self.records[&id]) {
            self.due.remove(&(time, id));
        }
        // Subtract the job's size from the sums in `sizes`.
        self.count_job(id, &status, |sum, bytes| *sum -= bytes);
        self.room.remove(&id);
        for awaited in self.records[&id].awaited.keys() {
            self.dependents.remove(&(*awaited, id));
        }
        if let Some(leftover) = self.leftover(id, &status) {
            self.leftovers.remove(&leftover);
        }
        status
    }

    /// Stores the status of a job, adds the job to the indexes and sums that depend on it, and marks it as changed.
    fn store_status(&mut self, id: JobId, status: Status) {
        let job = &self.records[&id];
        if let Some((time, _)) = status.next_maintenance(job) {
            self.due.insert((time, id));
        }
        if let Some(room) = status.room(job).filter(|_| !is_on(Bug::IgnoresJobRoom)) {
            self.room.insert(id, room);
        }
        self.dependents.extend(job.awaited.keys().map(|awaited| (*awaited, id)));
        self.leftovers.extend(self.leftover(id, &status));
        self.count_job(id, &status, |sum, bytes| *sum += bytes);
        self.statuses.insert(&id, status);
        self.changed.insert(id);
    }
}

/// The number of members that one command cancels, retries, prioritizes or removes. A longer command would delay
/// heartbeats (F28 in `docs/internals/rules.md`).
const PORTION: usize = 1_024;
