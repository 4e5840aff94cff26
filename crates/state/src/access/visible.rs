//! Filters an answer for a client whose token is restricted to a prefix.
//!
//! For example, a client with the prefix `photos/` that lists tasks sees only the kinds that begin with `photos/`.
//!
//! `Access` holds the role and the prefix of the client's token, and an `Answer` is the state's response to a request.
//! `visible` is the entry point. `covers` tests if a name begins with the prefix, and each `hide_in_…` function filters
//! the names within one type of object. A *member* is a task of a job, or a child of a step.
//!
//! `clear_inputs` is a second, independent filter, for the roles below `submitter`.
//!
//! # Invariants
//!
//! * The match that filters names has no wildcard arm. So a new variant of an answer does not compile until its names
//!   are considered.
//! * An object whose name is outside the client's prefix is left out. If one of the client's own objects refers to such
//!   a name, the name is replaced with [`HIDDEN`].
//! * A client with a role below `submitter` sees no inputs in tasks, schedules, jobs and the task history, with or
//!   without a prefix.

use std::collections::BTreeSet;

use super::{Access, ClientRole};
use crate::task_history::PastTask;
use crate::{
    Answer, Deadlock, DeadlockCause, JobAnswer, JobView, LimitWait, MemberView, StepRecord, TaskDefinition,
    TaskDetails, TaskLimits, TaskView, WorkerOffer,
};

impl Access {
    /// Returns the answer to an allowed request, without the names that the client may not use.
    #[must_use]
    pub fn visible(&self, mut answer: Answer) -> Answer {
        if self.role < ClientRole::Submitter {
            clear_inputs(&mut answer);
        }
        if self.prefix.is_empty() {
            return answer;
        }
        match &mut answer {
            Answer::Task(task) => self.hide_once_key(&mut task.once_key),
            Answer::TaskOutcome(outcome) => self.hide_once_key(&mut outcome.view.once_key),
            Answer::Tasks(tasks) => self.keep_visible_tasks(tasks),
            Answer::Found { tasks, tenants, .. } => {
                self.keep_visible_tasks(tasks);
                // Only the tenants of the remaining tasks are kept.
                *tenants = tasks.iter().filter_map(|task| tenants.remove_entry(&task.id)).collect();
            }
            Answer::Details(found) => found.iter_mut().for_each(|found| self.hide_in_details(found)),
            Answer::ScheduleDetails(found) => {
                for details in found {
                    let unfiltered = details.schedule.clone();
                    self.hide_in_task(&mut details.schedule.task);
                    details.schedule.on_failure.iter_mut().for_each(|hook| self.hide_in_task(&mut hook.task));
                    // The edition is a fingerprint of the whole schedule, so it could confirm a guess of a hidden part.
                    details.edition = details.edition.filter(|_| details.schedule == unfiltered);
                }
            }
            Answer::Stalls(stalls) => stalls.deadlocks.iter_mut().for_each(|found| self.hide_in_deadlock(found)),
            Answer::Waits(waits) => {
                waits.retain(|wait| self.covers(&wait.kind));
                waits.iter_mut().for_each(|wait| wait.hide_blockers(|kind| self.covers(kind)));
            }
            Answer::Jobs(found) => self.hide_in_jobs(found),
            Answer::Step(step) => self.hide_in_members(children_in(step)),
            Answer::Steps(page) => self.hide_in_members(page.steps.iter_mut().flat_map(children_in)),
            Answer::NewSteps(new) => self.hide_in_members(new.page.steps.iter_mut().flat_map(children_in)),
            Answer::TaskHistory(page) => {
                page.tasks.retain(|task| self.covers(&task.kind));
                page.tasks.iter_mut().for_each(|task| self.hide_in_past_task(task));
            }
            // The quota of `photos/` also applies to a client with the prefix `photos/raw/`, so it stays visible.
            Answer::PrefixQuotas(all) => all.retain(|it| self.covers(&it.prefix) || self.prefix.starts_with(&it.prefix)),
            Answer::Limits(limits) => limits.retain(|view| self.covers(&view.name)),
            Answer::Kinds(kinds) => kinds.retain(|view| self.covers(&view.kind)),
            Answer::Pauses(pauses) => pauses.kinds.retain(|kind, _| self.covers(kind)),
            Answer::Rights(rights) => rights.retain(|line| self.covers(&line.right.name)),
            Answer::Sessions(sessions) => sessions.retain(|view| self.covers(&view.about.label)),
            Answer::Nodes(nodes) => nodes.iter_mut().for_each(|view| self.hide_in_offer(&mut view.offer)),
            Answer::OutsideWorkers(page) => {
                page.workers.iter_mut().for_each(|view| self.hide_in_offer(&mut view.worker.offer));
                page.workers.retain(|view| !view.worker.offer.kinds.is_empty());
            }
            Answer::Keys(page) => page.entries.retain(|(key, _)| self.covers_key(key)),
            Answer::Changes(found) => found.changes.retain(|change| self.covers_key(&change.key)),
            // These are about the objects that the request has named, and the check of the request (`judge`) has
            // allowed those names.
            Answer::Sequenced { .. }
            | Answer::Created(_)
            | Answer::Transacted(_)
            | Answer::Value { .. }
            | Answer::Events(_)
            | Answer::Right(_)
            | Answer::Claim(_)
            | Answer::TreeChanged(_)
            | Answer::Path(_)
            | Answer::Tokens(_)
            | Answer::Runners(_)
            | Answer::Replayed(_)
            | Answer::Shards(_)
            | Answer::Actors(_)
            | Answer::Counters(_)
            | Answer::ScheduleRuns(_)
            | Answer::FailedHooks(_)
            | Answer::UndeliveredSignals(_)
            | Answer::Survey(_)
            | Answer::ResourceDemands(_)
            | Answer::LaterDemands(_)
            | Answer::Refused(_)
            // These have only ids, numbers and nodes.
            | Answer::Ok
            | Answer::Registered(_)
            | Answer::Renewed { .. }
            | Answer::Submitted(_)
            | Answer::Retired1(_)
            | Answer::Retired2(_)
            | Answer::Retired3(_)
            | Answer::Retired4(_)
            | Answer::Retired5(_)
            | Answer::Retired6(_)
            | Answer::Retired7(_)
            | Answer::Retired8(_)
            | Answer::Calendar(_)
            | Answer::Version(_)
            | Answer::OutsideAttempts(_)
            | Answer::Purged { .. }
            | Answer::Erased(_)
            | Answer::Written(_)
            | Answer::Claimed(_)
            | Answer::Ended(_)
            | Answer::Waiters(_)
            | Answer::Counted(_)
            | Answer::Count(_)
            | Answer::Summary(_)
            | Answer::Totals { .. }
            | Answer::Room(_)
            | Answer::Archive(_)
            | Answer::Capacities(_)
            | Answer::UsedResources(_)
            | Answer::Roster(_)
            | Answer::Workers(_)
            // Only clients without a prefix get these.
            | Answer::Frozen(_)
            | Answer::FrozenChunk(_)
            | Answer::ArchiveFile(_)
            | Answer::Erasures(_)
            | Answer::Uploads(_)
            | Answer::Processes(_)
            | Answer::Joined { .. }
            | Answer::Connected(_) => {}
        }
        answer
    }

    fn keep_visible_tasks(&self, tasks: &mut Vec<TaskView>) {
        tasks.retain(|task| self.covers(&task.kind));
        tasks.iter_mut().for_each(|task| self.hide_once_key(&mut task.once_key));
    }

    fn hide_once_key(&self, key: &mut Option<String>) {
        if let Some(key) = key.as_mut().filter(|key| !self.may_see_once_key(key)) {
            HIDDEN.clone_into(key);
        }
    }

    fn hide_in_details(&self, found: &mut Option<TaskDetails>) {
        found.take_if(|found| !self.covers(&found.definition.spec.kind));
        if let Some(found) = found {
            self.hide_in_task(&mut found.definition);
            found.view.iter_mut().for_each(|view| self.hide_once_key(&mut view.once_key));
            found.limit_wait.iter_mut().for_each(|wait| self.hide_in_wait(wait));
            self.hide_among(&mut found.awaited_jobs);
        }
    }

    fn hide_in_task(&self, task: &mut TaskDefinition) {
        if !self.covers(&task.spec.kind) {
            task.clear_input();
        }
        self.hide(&mut task.spec.kind);
        self.hide_once_key(&mut task.spec.once_key);
        task.options.facts.origin.iter_mut().for_each(|first| self.hide_once_key(&mut first.once_key));
        task.options.facts.resumes.iter_mut().for_each(|first| self.hide_once_key(&mut first.once_key));
        self.hide_in_limits(&mut task.plan.limits);
        // A child's tenant is inherited from its parent, or names the task type of an ancestor. So it may reveal a name
        // of another team.
        let is_child = task.options.facts.is_child;
        task.options.tenant.take_if(|tenant| is_child && !self.covers(tenant));
        if let Some(job) = task.options.facts.job.as_mut().filter(|job| !self.covers(&job.name)) {
            // A tenant with the job's name would reveal that name.
            task.options.tenant.take_if(|tenant| *tenant == job.name);
            self.hide(&mut job.name);
        }
        task.options
            .schedule
            .iter_mut()
            .chain(&mut task.options.facts.replayed_schedule)
            .for_each(|name| self.hide(name));
        task.options.on_failure.iter_mut().for_each(|hook| hook.edit(|task| self.hide_in_task(task)));
        // If the task is a hook, `hook_for` describes the failure that it reports.
        if let Some(notice) = task.options.hook_for.as_deref_mut() {
            notice.schedule.iter_mut().chain(&mut notice.job).for_each(|name| self.hide(name));
        }
    }

    fn hide_in_jobs(&self, answer: &mut JobAnswer) {
        match answer {
            JobAnswer::Job(job) => self.hide_in_job(job),
            JobAnswer::Jobs(jobs) => jobs.iter_mut().for_each(|job| self.hide_in_job(job)),
            JobAnswer::Members(job, members) => {
                self.hide_in_job(job);
                self.hide_in_members(members);
            }
            JobAnswer::Retried(_) => {}
        }
    }

    fn hide_in_members<'a>(&self, members: impl IntoIterator<Item = &'a mut MemberView>) {
        members.into_iter().filter(|it| !self.covers(&it.task.kind)).for_each(|it| it.redact(HIDDEN));
    }

    fn hide_in_job(&self, job: &mut JobView) {
        if !job.kinds.iter().all(|kind| self.covers(kind)) {
            job.description.clear();
        }
        self.hide_among(&mut job.kinds);
        self.hide_among(&mut job.waits_for);
        job.failed_dependency.iter_mut().for_each(|name| self.hide(name));
        job.settings.on_failure.iter_mut().for_each(|hook| self.hide_in_task(&mut hook.task));
    }

    fn hide_in_past_task(&self, task: &mut PastTask) {
        self.hide_once_key(&mut task.key);
        task.job.iter_mut().map(|(name, _)| name).chain(&mut task.schedule).for_each(|name| self.hide(name));
    }

    fn hide_in_wait(&self, wait: &mut LimitWait) {
        wait.limits.iter_mut().map(|view| &mut view.name).chain(&mut wait.one_per).for_each(|name| self.hide(name));
    }

    fn hide_in_deadlock(&self, deadlock: &mut Deadlock) {
        if let DeadlockCause::Limit(name) | DeadlockCause::OnePer(name) | DeadlockCause::Job(name) = &mut deadlock.cause
        {
            self.hide(name);
        }
    }

    fn hide_in_limits(&self, TaskLimits { names, one_per }: &mut TaskLimits) {
        self.hide_among(names);
        one_per.iter_mut().for_each(|name| self.hide(name));
    }

    /// Replaces all names outside the client's prefix with a single `HIDDEN`.
    fn hide_among(&self, names: &mut BTreeSet<String>) {
        if !names.iter().all(|name| self.covers(name)) {
            names.retain(|name| self.covers(name));
            names.insert(HIDDEN.to_owned());
        }
    }

    /// Removes the task types outside the client's prefix from a worker's offer, in which it declares what it runs.
    fn hide_in_offer(&self, offer: &mut WorkerOffer) {
        offer.kinds.retain(|kind| self.covers(kind));
        offer.shares.retain(|kind, _| self.covers(kind));
        offer.modules.retain(|kind, _| self.covers(kind));
        // `failing` names a task type that fails on this worker. The two fields below describe which of its tasks fail,
        // so they are removed with it.
        offer.failing.take_if(|failing| !self.covers(&failing.kind));
        offer.failing_scope.take_if(|_| offer.failing.is_none());
        offer.failing_submitter.take_if(|_| offer.failing.is_none());
        offer.failing_scope.iter_mut().filter(|scope| scope.job.is_some()).for_each(|scope| self.hide(&mut scope.name));
    }

    fn hide(&self, name: &mut String) {
        if !self.covers(name) {
            HIDDEN.clone_into(name);
        }
    }
}

/// Removes the inputs of tasks, because only clients that may submit tasks may read them.
fn clear_inputs(answer: &mut Answer) {
    match answer {
        Answer::TaskHistory(page) => page.tasks.iter_mut().for_each(|task| task.input.clear()),
        Answer::Details(found) => found.iter_mut().flatten().for_each(|task| task.input_start = None),
        Answer::ScheduleDetails(found) => {
            for details in found {
                // The edition is a fingerprint of the schedule, and would confirm a guess of the input.
                details.edition = None;
                details.schedule.task.clear_input();
                details.schedule.on_failure.iter_mut().for_each(|hook| hook.task.clear_input());
            }
        }
        Answer::Jobs(JobAnswer::Job(job)) => clear_inputs_of_job(job),
        Answer::Jobs(JobAnswer::Jobs(jobs)) => jobs.iter_mut().for_each(clear_inputs_of_job),
        Answer::Jobs(JobAnswer::Members(job, members)) => {
            clear_inputs_of_job(job);
            clear_inputs_of_members(members);
        }
        Answer::Step(step) => clear_inputs_of_members(children_in(step)),
        Answer::Steps(page) => clear_inputs_of_members(page.steps.iter_mut().flat_map(children_in)),
        Answer::NewSteps(new) => clear_inputs_of_members(new.page.steps.iter_mut().flat_map(children_in)),
        _ => {}
    }
}

fn clear_inputs_of_members<'a>(members: impl IntoIterator<Item = &'a mut MemberView>) {
    for member in members {
        (member.summary, member.summary_is_input) = (String::new(), false);
        member.input = None;
        member.headers.clear();
        member.source.iter_mut().for_each(|line| line.text.clear());
    }
}

/// Returns the children that are embedded in the record of a step.
fn children_in(step: &mut StepRecord) -> impl Iterator<Item = &mut MemberView> {
    step.only_child.as_deref_mut().into_iter().chain(&mut step.small_children)
}

fn clear_inputs_of_job(job: &mut JobView) {
    job.description.clear();
    job.settings.on_failure.iter_mut().for_each(|hook| hook.task.clear_input());
}

/// The text in the place of a name that the client may not see. For example, an administrator may put a task of the
/// client under a limit of another team.
pub const HIDDEN: &str = "(hidden)";
