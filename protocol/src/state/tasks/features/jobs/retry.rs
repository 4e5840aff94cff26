//! New tasks for ended members, by a retry of the job or by the replay of one dead task (J7).
//!
//! # Invariants
//!
//! * A member gets a new task only after the old one has ended and stopped.
//! * The new task of a retry takes the place of the old record, so the quota refuses only further names of resources.
//! * If the old record must stay, the new task is its replay. So no other replay repeats the member.
//! * The new task is held if a lost cluster may have run it already (F34).

use std::collections::BTreeSet;

use super::records::{Member, MemberKey, Phase, Status};
use super::upload::Allowance;
use super::{JobMembership, JobRetry, Jobs, PORTION, Retried, require};
use crate::numbered::Numbered as _;
use crate::state::bounds::{check_size, fitting_page};
use crate::state::compat::{PackedOptions, replayed_task};
use crate::state::tasks::Tasks;
use crate::state::{Options, RefusalCode, Refused, Resources, Step, TaskDefinition, TaskSpec, replay_key};
use crate::types::{JobId, TaskId};

impl Tasks {
    /// Gives a portion of the chosen members new tasks, and lets the job go on.
    pub(super) fn retry_members(
        &mut self,
        id: JobId,
        retry: &JobRetry,
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<Retried, Refused> {
        retry.check_known()?;
        require(retry.resources.len() <= 2 * Resources::MAX_NAMES, RefusalCode::MANY_RESOURCES, 0)?;
        require(self.jobs.records[&id].kinds.is_subset(&retry.kinds), RefusalCode::JOB_KINDS, 0)?;
        let status = self.jobs.statuses[&id];
        // A stop between two portions is newer than the retry.
        if retry.after > 0 && status.stop.is_some() {
            return Ok(Retried { count: 0, next: None });
        }
        require(!status.is_cancelling(), RefusalCode::JOB_BUSY, 0)?;
        let numbers = self.jobs.chosen(id, retry)?;
        let tasks = numbers.iter().take(PORTION).map(|&number| {
            let steps = self.workflows.bytes_of(self.jobs.members[&(id, number)].task);
            (self.repetition_of((id, number), retry), steps)
        });
        let tasks = fitting_page(tasks, |(task, steps)| task.size() + steps);
        let tasks: Vec<TaskDefinition> = tasks.map(|(task, _)| task).collect();
        tasks.iter().try_for_each(|task| task.options.resources.check())?;
        self.check_drains(&tasks, allowance.pauses)?;
        let (portion, rest) = numbers.split_at(tasks.len());
        self.check_growth(id, portion, &tasks, allowance)?;

        let goes_on = !portion.is_empty() || !status.is_closed;
        if goes_on && (retry.after == 0 || status.ended.is_some()) {
            self.jobs.edit(id, Status::resume);
        }
        for (&number, task) in portion.iter().zip(tasks) {
            self.replace_task((id, number), task, step);
        }
        Ok(Retried { count: portion.len() as u64, next: portion.last().copied().filter(|_| !rest.is_empty()) })
    }

    /// Refuses the next tasks of these members if their further names of resources do not fit into the quota.
    fn check_growth(
        &self,
        id: JobId,
        numbers: &[u64],
        tasks: &[TaskDefinition],
        allowance: Allowance<'_>,
    ) -> Result<(), Refused> {
        let named = numbers.iter().zip(tasks).filter(|(_, task)| task.options.resources.bytes() > 0);
        let growth = named.map(|(&number, task)| {
            let old = self.record_of_member((id, number)).options.resources().unwrap_or_default();
            task.options.resources.bytes().saturating_sub(old.bytes())
        });
        match growth.sum() {
            0 => Ok(()),
            bytes => self.jobs.check_room(bytes, allowance),
        }
    }

    /// Refuses the replay of a member whose attempt is stopping. It could not take the member's place yet.
    pub(in crate::state::tasks) fn check_replays(&self, specs: &[TaskSpec]) -> Result<(), Refused> {
        let mut members = specs.iter().filter_map(|spec| self.replayed_member(spec));
        require(members.all(|(_, phase)| phase != Phase::Stopping), RefusalCode::JOB_BUSY, 0)
    }

    /// Returns the member that a new task replays, if there is one, and adds it to the task's options.
    pub(in crate::state::tasks) fn inherit_member(
        &self,
        spec: &TaskSpec,
        options: &mut PackedOptions,
    ) -> Option<JobMembership> {
        let (key, _) = self.replayed_member(spec).filter(|(_, phase)| phase.is_final() && *phase != Phase::Done)?;
        let member = self.record_of_member(key).options.job().cloned();
        *options = Options { job: member.clone(), ..options.unpack() }.into();
        member
    }

    /// Makes a replay that was just recorded the task of its member.
    pub(in crate::state::tasks) fn adopt_replay(&mut self, member: &JobMembership, task: TaskId) {
        if !self.jobs.statuses[&member.id].is_cancelling() {
            self.jobs.edit(member.id, Status::resume);
        }
        let old = self.release_member(member.key());
        self.jobs.insert_member(member.key(), Member { task, ..old }, Phase::Pending);
    }

    fn replayed_member(&self, spec: &TaskSpec) -> Option<(MemberKey, Phase)> {
        let &(key, phase) = self.jobs.by_task.get(&replayed_task(&spec.kind, spec.once_key.as_deref())?)?;
        // Any client can name a task, but only one that may use its kind can repeat its work.
        let is_replay = self.record_of_member(key).has_work_of(spec);
        (is_replay && !self.jobs.statuses[&key.0].is_removed).then_some((key, phase))
    }

    /// Returns the next task of a member. Like a replay, it keeps the limits and has no start time or deadline.
    fn repetition_of(&self, key: MemberKey, retry: &JobRetry) -> TaskDefinition {
        let record = self.record_of_member(key);
        let spec = TaskSpec { once_key: None, ..record.spec().clone() };
        let mut task = TaskDefinition::of_record(spec, self.permits.named_by(record.id()), &record.options);
        retry.resources.iter().for_each(|(name, amount)| task.options.resources.set(name, *amount));
        TaskDefinition { options: Options { replay_of: None, schedule: None, defaults: None, ..task.options }, ..task }
    }

    fn replace_task(&mut self, key: MemberKey, mut task: TaskDefinition, step: &mut Step<'_>) {
        let ended = self.jobs.members[&key].task;
        let doubt = self.doubt_of_replay(ended);
        let once_key = replay_key(&task.spec.kind, ended);
        if self.is_needed_outside(key) && self.is_replayable(ended) && !self.once.contains_key(once_key.as_str()) {
            // Like any replay, it takes the steps over when it is recorded.
            (task.spec.once_key, task.options.replay_of) = (Some(once_key), Some(ended));
        } else {
            task.options = self.pass_steps(ended, self.last_id.next(), task.options);
        }
        let old = self.discard_member(key);
        let task = self.record_member(key, task, old.summary, old.source, step);
        if let Some(doubt) = doubt {
            self.add_doubt(task, doubt);
        }
    }
}

impl Jobs {
    /// Returns the numbers of the next members of a retry: one more than a portion, if there are so many.
    fn chosen(&self, id: JobId, retry: &JobRetry) -> Result<Vec<u64>, Refused> {
        if let Some(numbers) = &retry.numbers {
            return self.ended_among(id, numbers, retry);
        }
        let mut phases = vec![Phase::Failed, Phase::Cancelled];
        phases.extend(retry.with_lost.then_some(Phase::Lost));
        Ok(self.numbers((id, retry.after.saturating_add(1)), &phases, PORTION + 1))
    }

    fn ended_among(&self, id: JobId, numbers: &BTreeSet<u64>, retry: &JobRetry) -> Result<Vec<u64>, Refused> {
        check_size(numbers.len(), PORTION)?;
        let mut ended = Vec::new();
        for &number in numbers.iter().filter(|&&number| retry.after == 0 || number > retry.after) {
            let phase = self.phase((id, number)).filter(|phase| *phase != Phase::Lost || retry.with_lost);
            require(phase.is_some(), RefusalCode::JOB_RETRY, number)?;
            ended.extend(phase.is_some_and(Phase::is_final).then_some(number));
        }
        Ok(ended)
    }
}
