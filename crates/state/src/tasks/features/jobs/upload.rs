//! Creates jobs, and adds their members. A client sends the members in parts, which is called the *upload* here.
//!
//! A client that announces 100,000 members should not be refused after half of them. So the job *reserves* quota for
//! them when it is created, and each part uses up some of that reserve.
//!
//! The *members* are the tasks of the job, numbered from one. `Jobs::create` begins an upload, `Tasks::add_members`
//! adds each part, and `Jobs::close` ends it. A client that resumes an upload must send the same *signature*, a string
//! that identifies the job's work (`check_same_job`).
//!
//! A *ceiling* is the quota of one prefix, with its use. `require(condition, code, number)` refuses the request unless
//! the condition holds, and `number` is a detail for the message, or zero. `Step` is the context of the log entry that
//! is being applied, and `step.grant()` takes the next revision.
//!
//! Opening an existing job is refused if the signature or the number of members differs, and adding a member again is
//! refused if its kind or input differs. A job can be closed only with exactly the members that it expects.
//!
//! # Invariants
//!
//! * A refused or repeated request changes nothing. So a client resumes an upload by repeating it.
//! * Members need no free quota as long as the reserve of their job covers them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::records::{Job, MEMBER_BYTES, Member, MemberKey, MemberPhase, RESULT_BYTES, Status};
use super::{JobMembership, JobSetting, JobSettings, JobTask, Jobs, NewJob, SourceLine, require};
use crate::bounds::{MAX_BATCH, MAX_KIND, MAX_LINE, QUEUE_BYTES, QUEUED_BYTES, Quota, QuotaShare, check_size, cut};
use crate::migration::Rules;
use crate::mutants::{Bug, is_on};
use crate::numbered::Numbered as _;
use crate::prefix_quotas::{Ceiling, Ceilings};
use crate::sorting::CollectTree as _;
use crate::tasks::Tasks;
use crate::tokens::Tokens;
use crate::types::JobId;
use crate::{ChildKey, Pauses, Refusal, RefusalCode, Refused, Requirements, Step, TaskDefinition};

/// The limits from the rest of the state that decide how much a job may add.
#[derive(Clone, Copy)]
pub(crate) struct Allowance<'a> {
    pub(crate) quota: Quota,
    /// The size of all data, in bytes.
    pub(crate) taken: u64,
    /// The part of the quota that tasks may take.
    pub(crate) share: QuotaShare,
    pub(crate) pauses: &'a Pauses,
    /// The tokens, if the request can set a hook that reads tasks.
    pub(crate) tokens: Option<&'a Tokens>,
    /// The quotas of all prefixes that have one.
    pub(crate) ceilings: Ceilings<'a>,
    /// The quota of the prefix of the job's name, and its use.
    pub(crate) of_job: Option<Ceiling<'a>>,
}

impl<'a> Allowance<'a> {
    /// Returns an allowance without tokens and without quotas of prefixes.
    pub(crate) fn new(quota: Quota, taken: u64, share: QuotaShare, pauses: &'a Pauses) -> Self {
        Self { quota, taken, share, pauses, tokens: None, ceilings: Ceilings::NONE, of_job: None }
    }

    /// Returns the bytes that the cluster has left for tasks.
    fn free(self) -> u64 {
        self.share.left().min(self.quota.left(self.taken))
    }

    /// If these changes set a hook, returns the longest prefix of any token that could have set it. The hook may read
    /// only tasks with that prefix.
    pub(super) fn hook_prefix(self, job: &str, changes: &[JobSetting]) -> Option<String> {
        let hook = changes.iter().rev().find_map(JobSetting::hook)?;
        Some(self.tokens?.longest_prefix_for(&[job, &hook.task.spec.kind]).to_owned())
    }
}

impl Jobs {
    /// Creates a job, with a reserve for the members that it expects.
    pub(super) fn create(
        &mut self,
        name: &str,
        new: &NewJob,
        rules: Rules,
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<JobId, Refused> {
        new.check_known()?;
        check_size(name.len().max(new.signature.len()), MAX_KIND)?;
        check_size(new.submitter.as_ref().map_or(0, String::len), MAX_KIND)?;
        require(!name.is_empty() && !name.contains(char::is_control), RefusalCode::JOB_NAME, 0)?;
        let job = Job {
            signature: new.signature.clone(),
            description: cut(&new.description, MAX_LINE).to_owned(),
            settings: JobSettings::new().with(&new.settings)?,
            expected: new.tasks,
            submitter: new.submitter.clone(),
            after: new.after.clone(),
            any_end: new.any_end,
            awaited: self.awaited_by(new)?,
            hook_prefix: allowance.hook_prefix(name, &new.settings),
            ..Job::new(name.to_owned(), step.time)
        };

        // The job is refused unless all the members that it announces would fit.
        let mut reserve = new.tasks.map_or(0, |tasks| job.charge(tasks, new.bytes).saturating_add(QUEUES_BYTES));
        self.check_room(reserve.saturating_add(job.bytes()), allowance)?;
        if rules.halves_job_reserves() && !is_on(Bug::ReservesAllRoom) {
            // The members may never be sent, so a job reserves at most half of what would stay free after subtracting
            // the other reserves.
            reserve = reserve.min(allowance.free().saturating_sub(job.bytes() + self.sizes.reserved) / 2);
        }
        let id = JobId(step.grant().0);
        self.insert(id, Arc::new(job), Status { reserve, ..Status::default() });
        Ok(id)
    }

    /// Refuses to resume a job with another signature, other dependencies or another number of members.
    pub(super) fn check_same_job(&self, id: JobId, new: &NewJob) -> Result<(), Refused> {
        let (job, total) = (&self.records[&id], self.statuses[&id].counts.total());
        require(job.signature == new.signature, RefusalCode::JOB_SIGNATURE, 0)?;
        let has_same_dependencies = new.after.is_empty() || (new.after == job.after && new.any_end == job.any_end);
        require(has_same_dependencies, RefusalCode::OTHER_JOB_DEPENDENCIES, 0)?;
        let Some(tasks) = new.tasks else { return Ok(()) };
        let expected = job.expected.unwrap_or(tasks.max(total));
        require(tasks == expected, RefusalCode::JOB_TOTAL, expected)
    }

    /// Closes a job: its client has sent all `total` members, so the rest of the reserve is freed. Refuses a `total`
    /// that differs from the announced or the received number of members.
    pub(super) fn close(&mut self, id: JobId, total: u64) -> Result<(), Refused> {
        let (job, status) = (Job::clone(&self.records[&id]), self.statuses[&id]);
        for known in job.expected.into_iter().chain([status.counts.total()]) {
            require(total == known, RefusalCode::JOB_TOTAL, known)?;
        }
        if !status.is_closed {
            self.redefine(id, Job { expected: Some(total), ..job });
            self.edit(id, |status| (status.is_closed, status.reserve) = (true, 0));
        }
        Ok(())
    }

    /// Refuses to add `bytes` if they do not fit. The refusal names the quota with which they would fit.
    pub(super) fn check_room(&self, bytes: u64, allowance: Allowance<'_>) -> Result<(), Refused> {
        let of_prefix = allowance.of_job.map_or(Ok(()), |ceiling| ceiling.check(bytes));
        if of_prefix.is_ok() && bytes <= allowance.free() {
            return Ok(());
        }
        // `names` and `owned` together list all jobs except those that are being removed. Such a job will free its
        // space soon, so if there is one, the client is told to try again.
        let is_removing = self.names.len() + self.owned.len() < self.records.len();
        require(!is_removing, RefusalCode::JOB_BUSY, 0)?;
        of_prefix?;
        // Suggest a quota, in whole MiB, under which the bytes fit into both the tasks' share and the total.
        let needed = allowance.share.with(bytes).quota_for_tasks().max(allowance.taken.saturating_add(bytes));
        let quota = needed.checked_next_multiple_of(1 << 20).unwrap_or(u64::MAX);
        Err(Refusal { quota, ..Refusal::new(RefusalCode::JOB_QUOTA) }.into())
    }
}

impl Tasks {
    /// Adds the members that the job does not have yet, all or none. `first` is the member number of the first task.
    pub(super) fn add_members(
        &mut self,
        (id, first): MemberKey,
        tasks: &[JobTask],
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        // Skip the members that the client has sent before, and check that the job accepts the rest.
        let fresh = self.skip_known((id, first), tasks)?;
        if fresh.is_empty() {
            return Ok(());
        }
        let (mut job, status) = (Job::clone(&self.jobs.records[&id]), self.jobs.statuses[&id]);
        let (total, count, max_total) = (status.counts.total(), fresh.len() as u64, job.expected.unwrap_or(u64::MAX));
        require(total + count <= max_total, RefusalCode::JOB_TOTAL, max_total)?;
        require(!status.is_cancelled(), RefusalCode::JOB_CANCELLED, 0)?;

        // Validate the tasks, and turn them into members. This changes only the local copy of the job.
        fresh.iter().filter_map(|task| task.source.as_ref()).try_for_each(SourceLine::check)?;
        let mut members = job.accept_members((id, total + 1), fresh)?;
        // If a workflow's step owns the job, the members are its children, and each gets a key that identifies it.
        self.give_child_keys((id, total + 1), &mut members);
        self.check_drains(&members, allowance.pauses)?;

        // Check the quota for the part that the job's reserve does not cover.
        let charge = job.charge(count, fresh.iter().map(JobTask::weight).sum()) + self.bytes_of_queues(&members);
        self.jobs.check_room(charge.saturating_sub(status.reserve), allowance)?;
        // A task counts against the quota of its kind's prefix. The job's prefix was checked above, so this checks the
        // kinds with another prefix.
        let growth = fresh.iter().map(|task| (task.definition.spec.kind.as_str(), job.charge(1, task.weight())));
        let is_foreign = |kind: &str| allowance.of_job.is_none_or(|ceiling| !ceiling.covers(kind));
        allowance.ceilings.check(&*self, growth.filter(|&(kind, _)| is_foreign(kind)))?;

        // All checks have passed, so record the members. `former` is set if the job belongs to a workflow's step that
        // ran before. A member may then take over the result of the earlier child, and finish immediately.
        let (bytes_before, former) = (self.bytes(), self.former_job(id));
        self.jobs.redefine(id, job);
        for ((number, task), JobTask { summary, source, .. }) in (total + 1..).zip(members).zip(fresh) {
            let (task, result) = self.record_member(former, number, task, step);
            let member = Member { task, summary: cut(summary, MAX_LINE).into(), source: source.clone().map(Arc::new) };
            self.jobs.insert_member((id, number), member, MemberPhase::Pending);
            if let Some(result) = result {
                self.end_with_result(task, result, step);
            }
        }

        // The space that the members have taken comes out of the reserve.
        let used = self.bytes().saturating_sub(bytes_before);
        self.jobs.edit(id, |status| status.reserve = status.reserve.saturating_sub(used));
        Ok(())
    }

    /// Refuses tasks of a draining kind.
    pub(super) fn check_drains(&self, tasks: &[TaskDefinition], pauses: &Pauses) -> Result<(), Refused> {
        tasks.iter().try_for_each(|task| pauses.check_submission(std::slice::from_ref(&task.spec), self))
    }

    /// Checks that the tasks whose members exist already are unchanged, and returns the remaining tasks.
    fn skip_known<'a>(&self, (id, first): MemberKey, tasks: &'a [JobTask]) -> Result<&'a [JobTask], Refused> {
        check_size(tasks.len(), MAX_BATCH)?;
        let next = self.jobs.statuses[&id].counts.total() + 1;
        require((1..=next).contains(&first), RefusalCode::JOB_GAP, next)?;
        let (known, fresh) = tasks.split_at(tasks.len().min((next - first) as usize));
        for (number, task) in (first..).zip(known) {
            let is_same = self.record_of_member((id, number)).has_work_of(&task.definition.spec);
            require(is_same, RefusalCode::JOB_MEMBER_DIFFERS, number)?;
        }
        Ok(fresh)
    }

    /// Returns the memory of the queues that these members add, in bytes.
    fn bytes_of_queues(&self, members: &[TaskDefinition]) -> u64 {
        let needs: BTreeSet<Requirements> = members.iter().map(Requirements::of_definition).collect_tree();
        needs.iter().filter(|need| self.queues.waiting().queue(need).is_none()).map(Requirements::bytes).sum()
    }
}

impl Job {
    /// Records the kinds of these tasks and of their hooks in the job, and returns the tasks as members, numbered from
    /// `first`.
    pub(super) fn accept_members(
        &mut self,
        (id, first): MemberKey,
        tasks: &[JobTask],
    ) -> Result<Vec<TaskDefinition>, Refused> {
        let members = (first..).zip(tasks).map(|(number, task)| self.member((id, number), &task.definition));
        let members = members.collect::<Result<Vec<_>, _>>()?;
        self.kinds.extend(members.iter().map(|task| task.spec.kind.clone()));
        let hooks = members.iter().filter_map(|task| task.options.on_failure.as_ref()?.unpack());
        self.kinds.extend(hooks.map(|hook| hook.task.spec.kind));
        require(self.kinds.len() <= KINDS_MAX, RefusalCode::JOB_KINDS, 0).map(|()| members)
    }

    /// Returns a task as a member of this job, or refuses one that a retry could not repeat.
    fn member(&self, (id, number): MemberKey, task: &TaskDefinition) -> Result<TaskDefinition, Refused> {
        task.check()?;
        // `lifted` moves a tenant and a trace that are stored among the labels into the options.
        let TaskDefinition { mut spec, plan, mut options } = task.clone().lifted();
        // A member must not belong to a session, a schedule or a replay.
        let belongs_elsewhere =
            options.attached_to.is_some() || options.schedule.is_some() || options.replay_of.is_some();
        require(!belongs_elsewhere && spec.once_key.is_none() && plan.after.is_empty(), RefusalCode::JOB_TASK, number)?;
        spec.priority = self.settings.priority.unwrap_or(spec.priority);
        // The job has an owner if a workflow's step has created it. Its members are then children of that workflow.
        options.facts.is_child = self.owner.is_some();
        options.submitter = options.submitter.or_else(|| self.submitter.clone());
        if !options.facts.is_child {
            // The job's name is the default tenant. Tenants take turns, so a large job blocks no other work.
            options.tenant.get_or_insert_with(|| self.name.clone());
        }
        options.facts.job = Some(JobMembership { id, name: self.name.clone(), number });
        Ok(TaskDefinition { spec, plan, options })
    }

    /// Returns the quota that `members` members need, if `weights` is the sum of their [weights](JobTask::weight).
    pub(super) fn charge(&self, members: u64, weights: u64) -> u64 {
        let key = if self.owner.is_some() { ChildKey::BYTES } else { 0 };
        // Each task record has the job's name twice: as its job and as its tenant.
        let names = 2 * self.name.len() + self.submitter.as_ref().map_or(0, String::len);
        members.saturating_mul(MEMBER_CHARGE + key + names as u64).saturating_add(weights)
    }
}

/// The greatest number of task kinds in one job.
const KINDS_MAX: usize = 16;

/// An upper bound of the encoded record of a new member without its strings, in bytes.
const ENCODED_BYTES: u64 = 224;

/// The quota that every member needs, in bytes.
const MEMBER_CHARGE: u64 = QUEUED_BYTES + ENCODED_BYTES + MEMBER_BYTES + RESULT_BYTES;

/// The part of a reserve that is for the queues of the members, in bytes.
const QUEUES_BYTES: u64 = KINDS_MAX as u64 * QUEUE_BYTES;
