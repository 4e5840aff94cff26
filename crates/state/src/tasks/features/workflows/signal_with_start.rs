//! Signal-with-start: one request queues a signal in the unfinished task of a key, or starts that task.
//!
//! Suppose that a task with the key `digest-ada` collects events and mails them, and that an event arrives while it
//! sends the mail. That event must not be lost. So the task has a **template**: the task definition from the last
//! request. If the task returns its result while signals are queued, the state starts the next task from the template,
//! and moves the signals there.
//!
//! All tasks of `digest-ada` must be found by that key. But if the key were their idempotency key (`spec.once_key`),
//! their steps would all send the same step keys, and the mail service would mistake the second digest for a repetition
//! of the first. So a started task has no idempotency key. The key is stored in its option `origin` instead, where a
//! replay also stores the key of its original. `key_of_work` returns a task's key from either place, and
//! `newest_with_key` finds the newest task of a key, however it was created.
//!
//! Read `signal_with_start` first, which handles the request, and then `pass_on_signals`, which handles the end of a
//! task. Both create tasks with `start`. The lookups from `rival_of` to `later_task_of_key` serve submissions, searches
//! and replays, which would not find a started task in the ordinary index of idempotency keys.
//!
//! `inbox` holds the signal queues of all tasks. An `Allowance` has the limits that new data must fit into: the
//! cluster's quota, and the quotas of prefixes (`ceilings`). A `Step` is the context of the command that is being
//! applied, and is unrelated to the steps of a task.
//!
//! # Invariants
//!
//! * A request starts a task only if the newest task of its key has finished.
//! * A queued signal belongs to one task that can still receive it, or to one that an operator is told about: a dead
//!   task keeps its signals for its replay, and the signals of dead and done tasks are [reported](super::undelivered).
//! * A task is followed by another one only if it has taken a signal or got a new one, so a chain of tasks ends.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Resumed;
use super::bounds::MAX_QUEUED_SIGNALS;
use super::signal_queues::QueuedSignal;
use super::steps::TargetStep;
use crate::answer::require;
use crate::bounds::full;
use crate::digest::Tag;
use crate::mutants::{Bug, is_on};
use crate::prefix_quotas::Growth;
use crate::table::Row;
use crate::tasks::Tasks;
use crate::tasks::definition::owners::OptionOwner;
use crate::tasks::features::jobs::Allowance;
use crate::tasks::features::undo;
use crate::types::TaskId;
use crate::{
    Answer, ClusterChange, Delivery, Options, Pauses, Refusal, RefusalCode, Refused, State, Step, Submitted,
    TaskDefinition, TaskSpec, TaskStage,
};

/// A signal for the unfinished task with a key, and the task to start if there is none.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SignalWithStart {
    /// The task. It has an idempotency key, and waits for no other task.
    pub task: TaskDefinition,
    /// The name of the signal.
    pub name: String,
    /// The id by which a duplicate is recognised, of 1 to 128 bytes.
    pub id: String,
    /// The value.
    pub value: Bytes,
}

/// The definition of the task to start if the task that has this template, its *owner*, finishes with queued signals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Starter")]
pub(crate) struct TaskTemplate {
    next: Arc<TaskDefinition>,
    /// A signal queue has a counter, `next_number`, that grows whenever a signal arrives or is taken. This is its value
    /// when the state started the owner, so a greater value shows that either has happened since. It is zero, which
    /// skips that check, if a later request has replaced the template, or if the owner is a replay.
    first_number: u64,
}

impl SignalWithStart {
    /// Returns the request.
    #[must_use]
    pub fn new(task: TaskDefinition, name: String, id: String, value: Bytes) -> Self {
        Self { task, name, id, value }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        30 + self.task.size() + self.name.len() + self.id.len() + self.value.len()
    }
}

impl State {
    /// Executes a client's signal-with-start.
    pub(crate) fn signal_with_start(
        &mut self,
        request: &SignalWithStart,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        let (SignalWithStart { name, id, value, .. }, key) = (request, check_startable(&request.task)?);
        let signal = QueuedSignal::new(name, id, value, self.time)?;
        // `lifted` moves the tenant and the trace from the task's labels into its options.
        let template = TaskTemplate::new(request.task.clone().lifted());

        // Find the newest task of the key.
        let newest = self.tasks.newest_with_key(key).and_then(|task| Some((task, self.tasks.stage(task)?)));
        let has_requested_kind = |task| self.tasks.is_of_kind(task, &request.task.spec.kind);
        // A cancelled task of another task type is ignored. Otherwise, one request with a misspelt task type would
        // block the key for as long as its record is kept.
        let newest = newest.filter(|&(task, stage)| stage != TaskStage::Cancelled || has_requested_kind(task));

        // That task answers the request if it knows the signal already, or can still receive it.
        if let Some((task, stage)) = newest {
            require(has_requested_kind(task), RefusalCode::KEY_OF_OTHER_KIND, task.0)?;
            let existing_task_answer = Answer::Submitted(vec![Submitted { task, fresh: false }]);
            if self.tasks.workflows.inbox.is_duplicate(task, &signal) {
                return Ok(existing_task_answer);
            }
            if !stage.is_final() {
                // The signal adds to work that the cluster has accepted already, so it may use the margin above the
                // quota, and no pause of the task type applies.
                let pauses = &Pauses::default();
                let allowance = self.allowance_for_steps(task, Growth::Accepted, pauses);
                let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
                return self
                    .tasks
                    .send_with_template(TargetStep { task, name, allowance }, request, template, step)
                    .map(|()| existing_task_answer);
            }
        }

        // The key has no unfinished task, so a new one is started. It must fit into the cluster's quota, into the share
        // of that quota that tasks may take, and into the quota of its prefix (`ceilings`).
        let other_usage = self.usage_beside(&self.tasks);
        let ceilings = other_usage.ceilings();
        let allowance =
            Allowance { ceilings, ..Allowance::new(self.quota, self.bytes(), self.share_of_tasks(), &self.pauses) };
        let previous = newest.map(|(task, _)| task);
        self.tasks.check_start(&template, previous, &signal, allowance)?;
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        let task = self.tasks.start(template, previous, Some(signal), step);
        Ok(Answer::Submitted(vec![Submitted { task, fresh: true }]))
    }
}

impl Tasks {
    /// Starts the next task of a key, if this one has just returned its result and has signals for it.
    pub(in crate::tasks) fn pass_on_signals(&mut self, done: TaskId, step: &mut Step<'_>) {
        let (workflows, template) = (&self.workflows, self.workflows.templates.get(&done).cloned());
        let needs_next_task = |template: &TaskTemplate| {
            // If another task of the key is unfinished, no further one may start.
            let has_rival = self.rival_of(done).is_some();
            // Without this check, a task that never takes its signals would be started again forever.
            let has_queue_changed = || workflows.inbox.next_number(done) > template.first_number;
            workflows.inbox.queued(done) > 0 && has_queue_changed() && !has_rival
        };
        if let Some(template) = template.filter(|template| needs_next_task(template) && !is_on(Bug::EndDropsSignals)) {
            self.start(template, Some(done), None, step);
        }
        // Remove the template of the done task, and report the task if it is left with signals that it has not
        // received.
        self.workflows.forget_inputs(done);
        self.review_undelivered(done);
    }

    /// Returns the *rival* of an ended task: the unfinished task that has its key without being its replay, provided
    /// that one of the two has a template. For example, a task has failed, and a later signal has started a new one.
    /// The failed task cannot be replayed meanwhile, because the key would then have two unfinished tasks.
    pub(in crate::tasks) fn rival_of(&self, ended: TaskId) -> Option<TaskId> {
        // If no task has a template, the lookup is skipped.
        let templates = Some(&self.workflows.templates).filter(|templates| !templates.is_empty())?;
        let newest = self.newest_with_key(self.records.get(&ended)?.record().key_of_work()?)?;
        // `on_from` yields the ended task and its replays.
        let is_rival = self.is_unfinished(newest) && self.lineages.on_from(ended).all(|task| task != newest);
        (is_rival && (templates.contains_key(&ended) || templates.contains_key(&newest))).then_some(newest)
    }

    /// Returns the unfinished task that a signal has started for this key. A submission with the key gets this task.
    pub(in crate::tasks) fn started_with_key(&self, key: &str) -> Option<TaskId> {
        let templates = Some(&self.workflows.templates).filter(|templates| !templates.is_empty())?;
        self.newest_with_key(key).filter(|task| templates.contains_key(task) && self.is_unfinished(*task))
    }

    /// Returns the newest task of this key, if a signal has started it.
    pub(in crate::tasks) fn last_started(&self, key: &str) -> Option<TaskId> {
        // A task's *origin* is the first task of its work. `start` makes each task its own origin, whereas the origin
        // of a replay is an earlier task.
        let is_own_origin = |task: &TaskId| {
            let origin = self.records.get(task).and_then(|stored| stored.record().options().facts.origin);
            origin.is_some_and(|origin| origin.task == *task)
        };
        self.newest_with_key(key).filter(is_own_origin)
    }

    /// Returns the newest task of a dead task's key, if signals have started other tasks for that key since. For
    /// example, `t1` has failed, and a later request has started `t2`. If a client then repeats that request, a replay
    /// of `t1` must recognise the signal as a duplicate, so it needs the signal ids of `t2`.
    pub(super) fn later_task_of_key(&self, dead: TaskId) -> Option<TaskId> {
        let record = self.records[&dead].record();
        let key = record.key_of_work()?;
        let newest = self.newest_with_key(key).filter(|task| *task != dead)?;
        let has_template = [dead, newest].iter().any(|task| self.workflows.templates.contains_key(task));
        // A done task has lost its template, so `last_started` covers that case.
        let is_started = has_template || self.last_started(key).is_some();
        (is_started && self.is_of_kind(newest, &record.spec().kind)).then_some(newest)
    }

    /// Gives a replay the template of its original.
    pub(super) fn pass_template(&mut self, from: TaskId, to: TaskId) {
        if let Some(template) = self.workflows.templates.get(&from).cloned() {
            self.workflows.templates.insert(&to, TaskTemplate { first_number: 0, ..template });
        }
    }

    fn is_unfinished(&self, task: TaskId) -> bool {
        self.stage(task).is_some_and(|stage| !stage.is_final())
    }

    /// Queues the signal in an unfinished task, and replaces that task's template.
    fn send_with_template(
        &mut self,
        target: TargetStep<'_>,
        request: &SignalWithStart,
        template: TaskTemplate,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let old_bytes = self.workflows.templates.get(&target.task).map_or(0, |old| old.weight(&target.task));
        target.check_room(template.weight(&target.task).saturating_sub(old_bytes) as usize)?;
        self.send(target, &request.id, &request.value, step)?;
        self.workflows.templates.insert(&target.task, template);
        Ok(())
    }

    /// Refuses a task that a submission could not record, or whose signals would exceed a limit or the quota.
    fn check_start(
        &self,
        template: &TaskTemplate,
        previous: Option<TaskId>,
        signal: &QueuedSignal,
        allowance: Allowance<'_>,
    ) -> Result<(), Refused> {
        // The new task gets the queued signals of a done predecessor, and the new signal.
        let moved_signals =
            previous.filter(|task| self.is_done(*task)).map_or(0, |task| self.workflows.inbox.queued(task));
        require((moved_signals as usize) < MAX_QUEUED_SIGNALS, RefusalCode::MANY_SIGNALS, 0)?;

        // Check the task like an ordinary submission, with the room that its template and the signal leave.
        let task = TaskDefinition { spec: template.spec_without_key(), ..TaskDefinition::clone(&template.next) };
        let added_bytes = template.weight(&TaskId(0)) + signal.size() as u64;
        let room = allowance.quota.left(allowance.taken).checked_sub(added_bytes).ok_or_else(full)?;
        // First the quota of the task's prefix, and then pauses, the cluster's quota and the share of tasks.
        self.check_ceiling(&task, allowance.ceilings)?;
        self.check_one(task, allowance.pauses, room, allowance.share.with(added_bytes))
    }

    /// Records the task of a template, with the signals that a done predecessor has left.
    fn start(
        &mut self,
        template: TaskTemplate,
        previous: Option<TaskId>,
        signal: Option<QueuedSignal>,
        step: &mut Step<'_>,
    ) -> TaskId {
        let TaskDefinition { spec, plan, options } = &*template.next;
        // The new task is its own origin: that fact has the id that `create` is about to assign, and the key. So the
        // task can be found by the key, although it has no idempotency key.
        let origin = Resumed { task: self.records.last_id().next(), once_key: spec.once_key.clone() };
        let mut options = options.clone();
        options.facts.origin = Some(Box::new(origin));
        let id = self.create(&template.spec_without_key(), Some(plan), options.into(), step);
        // A done predecessor hands over its queued signals. Any other keeps them, and passes on only the ids by which
        // duplicates are recognised.
        match previous.map(|task| (task, self.stage(task))) {
            Some((done, Some(TaskStage::Done))) => {
                self.workflows.inbox.pass_on(done, id);
                self.review_undelivered(done);
            }
            Some((dead, _)) => self.workflows.inbox.copy_ids(dead, id),
            None => {}
        }
        signal.into_iter().for_each(|signal| self.workflows.inbox.push(id, signal));
        let first_number = self.workflows.inbox.next_number(id);
        self.workflows.templates.insert(&id, TaskTemplate { first_number, ..template });
        id
    }
}

impl TaskTemplate {
    /// Keeps only the options that describe the work, and the trace, because the task outlives the session and the
    /// attempt that have sent the request.
    fn new(mut next: TaskDefinition) -> Self {
        let (trace, trace_state) = (next.options.trace.take(), next.options.trace_state.take());
        next.options = Options { trace, trace_state, ..next.options.up_to(OptionOwner::Work) };
        Self { next: Arc::new(next), first_number: 0 }
    }

    pub(super) fn is_valid(&self) -> bool {
        check_startable(&self.next).is_ok()
    }

    fn spec_without_key(&self) -> TaskSpec {
        TaskSpec { once_key: None, ..self.next.spec.clone() }
    }
}

impl Row for TaskTemplate {
    type Key = TaskId;
    const TAG: Tag = Tag::Starter;

    /// A template uses as much quota as its task, so the state can start that task without checking the quota.
    fn weight(&self, _: &TaskId) -> u64 {
        // An undo record also stores a task for later, so the same formula applies.
        undo::weight(&self.next)
    }
}

/// Returns the key of a task that a signal can start, or refuses the task.
fn check_startable(task: &TaskDefinition) -> Result<&str, Refused> {
    task.check()?;
    require(task.spec.delivery != Delivery::AtMostOnce, RefusalCode::WAITING_ONCE, 0)?;
    let key = task.spec.once_key.as_deref().filter(|_| task.plan.after.is_empty());
    key.ok_or_else(|| Refusal::new(RefusalCode::UNSTARTABLE).into())
}
