//! The entry point for all operations on the steps of a workflow, and the rules for steps that run code (W1, W7 in
//! `docs/internals/rules.md`).
//!
//! Suppose that a handler runs the step `charge`. Before the step's code runs, the attempt may send the action `Undo`,
//! which records the task that would refund the charge. Afterwards it sends `Store` with the value, or `Fail` with the
//! error. The first outcome stays, so later attempts find it and skip the code.
//!
//! `State::change_step` dispatches each action. Sleeps, signals and children are handled in the neighbouring files. The
//! actions in this file work on a copy of the step: `reach_step` returns the copy, `admit_step` checks the limits and
//! the quota, and `Workflows::put` stores it. A step is *reached* once an attempt has come to it, which sets `began`.
//! It can exist earlier, because a client may send a signal ahead of the wait. From then on the step is *required*: a
//! worker pauses the task if changed code leaves the step out (W29). `waive_steps` lifts that requirement.
//!
//! The steps of accepted tasks may exceed the quota by a margin, as their results may. Otherwise parents could fill the
//! cluster, and leave no capacity for the children that they need in order to finish. The children of a task without a
//! parent begin a new tree of tasks, and may use only half of that margin. The rest remains for the existing trees.
//!
//! In this file, the parameter `step` is the context of the current command (its time, its revision and its changes).
//! The step of the workflow is `target` or `stored`. `require(condition, code, number)` refuses the request unless the
//! condition holds, and `number` is a detail for the message, or zero.

use std::sync::Arc;
use std::time::Duration;

use super::bounds::{MAX_ERROR_DETAIL, MAX_STEP_NAME, MAX_STEP_VALUE, MAX_STEP_VALUES, MAX_TASK_STEPS};
use super::first::check_sources;
use super::records::{StepUndo, StoredStep};
use super::{StepAction, StepKind, StepOutcome, StepRecord, Workflows, key_hash};
use crate::answer::require;
use crate::bounds::{MAX_UNDO, Quota, QuotaShares, check_size, full};
use crate::mutants::{Bug, is_on};
use crate::numbered::Numbered as _;
use crate::prefix_quotas::Growth;
use crate::tasks::Tasks;
use crate::tasks::features::effects::{Metadata, check_result};
use crate::tasks::features::jobs::Allowance;
use crate::tasks::features::undo;
use crate::tasks::records::record::kept_text;
use crate::types::{ClusterTime, Fence, TaskId};
use crate::{Answer, ClusterChange, Options, Pauses, RefusalCode, Refused, State, Step, TaskDefinition, TaskEffect};

/// The step that an operation changes, and the quota that it may use.
#[derive(Clone, Copy)]
pub(super) struct TargetStep<'a> {
    pub(super) task: TaskId,
    pub(super) name: &'a str,
    pub(super) allowance: Allowance<'a>,
}

/// The end of a step's code, as an attempt reports it.
struct ReportedEnd {
    outcome: StepOutcome,
    error_detail: Option<String>,
    /// True if the value only records whether the task takes the old or the new branch of code that a deployment has
    /// changed.
    is_patch: bool,
}

impl From<StepOutcome> for ReportedEnd {
    fn from(outcome: StepOutcome) -> Self {
        Self { outcome, error_detail: None, is_patch: false }
    }
}

impl TargetStep<'_> {
    /// Refuses a growth by this number of bytes if it exceeds the allowance.
    pub(super) fn check_room(&self, bytes: usize) -> Result<(), Refused> {
        if self.allowance.share.has_room(bytes as u64) { Ok(()) } else { Err(full()) }
    }
}

impl State {
    /// Executes a client's operation on a step.
    pub(crate) fn change_step(
        &mut self,
        (task, name): (TaskId, &str),
        action: &StepAction,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        check_name(name)?;
        // There are two ways to send a signal. `Send` appends it to a queue, whereas a *plain* `Signal` is stored as
        // the step with its name. If the task has been replayed, a plain signal may go to its last replay instead.
        let task =
            if let StepAction::Signal(value) = action { self.tasks.receiver_of_plain(task, name, value) } else { task };

        // Determine the quota that the action may use.
        let begins_tree = matches!(action, StepAction::Children { .. }) && self.tasks.jobs.parent_of(task).is_none();
        let growth = if begins_tree { Growth::NewTree } else { Growth::Accepted };
        // No drain applies to children. A drain waits for the existing tasks to finish, and a parent cannot finish
        // without its children.
        let pauses = &Pauses::default();
        let target = TargetStep { task, name, allowance: self.allowance_for_steps(task, growth, pauses) };

        // Read what the response needs from the state before the action. It tells an attempt if its worker is drained.
        // `Signal` and `Skip` come from other clients, which have no use for that.
        let is_draining = !matches!(action, StepAction::Signal(_) | StepAction::Skip) && self.is_draining(task);
        // If the handler could not read a queued signal, the action may replace that signal's value (see `remedies`). A
        // queued signal has no step of its own, so the response then shows the wait that took it.
        let unread_wait_name = self.tasks.unread_wait(task, name).map(|wait| wait.record.name);

        // Perform the action. `metadata` has the keys and counters that the effects of a step may write.
        let (tasks, mut metadata, mut step) = self.for_effects(changes);
        let step = &mut step;
        match action {
            // The actions of a step that runs code.
            StepAction::Undo { fence, by } => tasks.begin_undoable(target, *fence, by, step.time),
            StepAction::Store { fence, value, effects, took } => {
                let outcome = StepOutcome::Value(value.clone());
                tasks.store_step(target, (*fence, *took), outcome.into(), (effects, &mut metadata), step)
            }
            StepAction::Patch { fence, value } => {
                let reported_end = ReportedEnd { is_patch: true, ..StepOutcome::Value(value.clone()).into() };
                tasks.store_step(target, (*fence, Duration::ZERO), reported_end, (&[], &mut metadata), step)
            }
            StepAction::Fail { fence, message, took } => {
                let outcome = StepOutcome::Error(kept_text(message));
                tasks.store_step(target, (*fence, *took), outcome.into(), (&[], &mut metadata), step)
            }
            StepAction::FailWithDetail { fence, message, detail, took } => {
                check_size(detail.len(), MAX_ERROR_DETAIL)?;
                let reported_end =
                    ReportedEnd { error_detail: Some(detail.clone()), ..StepOutcome::Error(kept_text(message)).into() };
                tasks.store_step(target, (*fence, *took), reported_end, (&[], &mut metadata), step)
            }
            StepAction::Blame { fence } => tasks.blame(target, *fence, step.time),
            // The waits: for a time, for a signal, or for the first of the several things that `of` names.
            &StepAction::Sleep { fence, until } => tasks.begin_wait(target, fence, (StepKind::Sleep, &[]), until, step),
            &StepAction::AwaitSignal { fence, until } => {
                tasks.begin_wait(target, fence, (StepKind::Signal, &[]), until, step)
            }
            StepAction::First { fence, of, until } => {
                check_sources(name, of)?;
                tasks.begin_wait(target, *fence, (StepKind::Signal, of), *until, step)
            }
            // The step's code has failed, and runs again after `pause`.
            StepAction::Retry { fence, tries, message, pause } => {
                tasks.record_failed_try(target, *fence, (*tries, message), *pause, step.time)
            }
            // A client queues one of many signals with this name.
            StepAction::Send { id, value } => return tasks.send(target, id, value, step).map(|()| Answer::Ok),
            // The attempt submits a part of the step's children.
            StepAction::Children { fence, part } => tasks.add_children(target, *fence, part, step),
            // A client sends the one signal with this name.
            StepAction::Signal(value) => tasks.signal(target, value, step),
            // The attempt takes back a wait that its code has cancelled or no longer reaches.
            StepAction::Withdraw { fence, is_cancelled, requeued_as } => {
                tasks.withdraw(target, *fence, (*is_cancelled, requeued_as.as_deref()), step)
            }
            // The step has won a race between concurrent branches of the handler.
            StepAction::Win { fence, losers, is_open } => tasks.record_win(target, *fence, (losers, *is_open)),
            // A client ends a sleep, or lets a wait for a signal time out.
            StepAction::Skip => tasks.skip(target, step),
        }?;

        // Respond with the step as the action has left it.
        let stored = tasks.workflows.step(task, name).or_else(|| tasks.workflows.step(task, &unread_wait_name?));
        let view = tasks.view_of_step(task, stored.ok_or(Refused::NotFound)?, /* with_value */ true);
        Ok(Answer::Step(Box::new(StepRecord { is_draining, ..view })))
    }

    /// Returns the quota that the steps of a task may use. `Growth::NewTree` stands for the children of a task without
    /// a parent, which get only half of the margin.
    pub(super) fn allowance_for_steps<'a>(&self, task: TaskId, growth: Growth, pauses: &'a Pauses) -> Allowance<'a> {
        // With the whole margin, tasks may take twice the quota. With half of it, they may take 1.5 times the quota.
        let quota = Quota(if growth == Growth::NewTree { self.quota.0 / 2 * 3 } else { self.quota.with_results() });
        let taken = self.tasks.bytes();
        // `share` is the part of that raised quota that tasks may use. The quota of a prefix can leave less `room`.
        let share = QuotaShares::of(quota, self.rules(), taken, 0).tasks;
        let room = self.room_for_task(task, growth, share.left());
        Allowance::new(quota, taken, share.narrowed(room.bytes), pauses)
    }

    /// Returns true if an operator has drained the worker that runs a task.
    fn is_draining(&self, task: TaskId) -> bool {
        let grant = self.tasks.records.get(&task).and_then(|stored| stored.record().grant());
        let session = grant.and_then(|grant| self.nodes.sessions().get(grant.session));
        self.rules().replies_with_draining() && session.is_some_and(|session| self.is_drained(&session.holder))
    }
}

impl Tasks {
    /// Records the undo task `by` for a step whose code is about to run.
    fn begin_undoable(
        &mut self,
        target: TargetStep<'_>,
        fence: Fence,
        by: &TaskDefinition,
        now: ClusterTime,
    ) -> Result<(), Refused> {
        let attempt = self.attempt_for_steps(target.task, fence)?;
        let mut stored = self.reach_step(target, StepKind::Run)?;
        if stored.record.has_undo || stored.record.outcome.is_some() {
            return Ok(());
        }
        let is_progress = self.is_progress_to_begin(&stored);
        (stored.record.attempt, stored.record.began) = (attempt, Some(now));
        self.check_step_undo(target, by)?;
        self.workflows.admit_step(target, &stored.record)?;
        self.workflows.put_with_undo(target.task, stored, Some(by));
        self.note_step_change(target.task, is_progress);
        Ok(())
    }

    /// Stores the outcome of a step's code, unless it has one.
    fn store_step(
        &mut self,
        target: TargetStep<'_>,
        (fence, took): (Fence, Duration),
        ReportedEnd { outcome, error_detail, is_patch }: ReportedEnd,
        (effects, metadata): (&[TaskEffect], &mut Metadata<'_>),
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let attempt = self.attempt_for_steps(target.task, fence)?;
        let mut stored = self.reach_step(target, StepKind::Run)?;
        // The first outcome stays. Only the deliberate bugs overwrite it.
        let may_overwrite =
            matches!(stored.record.outcome, Some(StepOutcome::Error(_))) && is_on(Bug::ForgetsStepErrors);
        if stored.record.outcome.is_some() && !may_overwrite && !is_on(Bug::StoresStepsTwice) {
            return Ok(());
        }

        // Complete the copy of the step.
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        // The state may hear of a step only when it ends, so its beginning is derived from its duration.
        stored.record.began.get_or_insert(ClusterTime(step.time.0.saturating_sub(took_ms)));
        (stored.record.attempt, stored.record.error_detail, stored.record.blamed_by) = (attempt, error_detail, None);
        stored.record.end(outcome, step.time);
        // The step has ended, so any delay before a further try is cleared.
        (stored.until, stored.record.is_patch) = (None, is_patch);
        // The code may drop a patch once no task takes its old branch.
        stored.record.is_required &= !is_patch;
        if self.rules.records_written_keys() {
            // The step remembers the hashes of the keys that its effects set or remove.
            stored.record.written = effects.iter().filter_map(TaskEffect::key).map(key_hash).collect();
        }

        // Check the step and its effects.
        self.workflows.admit_step(target, &stored.record)?;
        check_result(&[], effects).map_err(Refused::Invalid)?;
        if self.rules.charges_effects_of_steps() {
            target.check_room(effects.iter().map(TaskEffect::size).sum())?;
        }

        // Apply the effects, which may still be refused, and then store the step.
        metadata.perform(effects, step)?;
        self.workflows.put(target.task, stored);
        // Numbers the step in the order in which the steps end, so that later attempts see the same order.
        self.assign_end_order(target.task, target.name);
        self.note_step_change(target.task, /* is_progress */ true);
        Ok(())
    }

    /// Records the step that is to blame if the live attempt fails. A replay runs that step again.
    fn blame(&mut self, target: TargetStep<'_>, fence: Fence, now: ClusterTime) -> Result<(), Refused> {
        let attempt = self.attempt_for_steps(target.task, fence)?;
        let reached = self.workflows.step(target.task, target.name).filter(|stored| stored.record.began.is_some());
        let mut stored = self.reach_step(target, reached.map_or(StepKind::Run, |stored| stored.record.kind))?;
        let is_progress = self.is_progress_to_begin(&stored);
        if stored.record.began.is_none() {
            (stored.record.attempt, stored.record.began) = (attempt, Some(now));
        }
        stored.record.blamed_by = Some(attempt);
        self.workflows.admit_step(target, &stored.record)?;
        self.workflows.put(target.task, stored);
        self.note_step_change(target.task, is_progress);
        Ok(())
    }

    /// Returns true if the step is new. Errors between steps may have used up the task's retries, and corrected code
    /// must not fail permanently at the first error of its next step.
    fn is_progress_to_begin(&self, stored: &StoredStep) -> bool {
        stored.record.began.is_none() && self.rules.begins_steps_with_all_retries()
    }

    /// Returns a copy of the step that an attempt has just reached, or a new step. A signal or skip that a client has
    /// sent earlier is discarded if the step with its name turns out to be of another kind.
    pub(super) fn reach_step(&self, target: TargetStep<'_>, kind: StepKind) -> Result<StoredStep, Refused> {
        let unreached = self.workflows.step(target.task, target.name).filter(|stored| stored.record.began.is_none());
        let mut record = match unreached.map(|stored| &stored.record) {
            None => {
                let mut stored = self.workflows.open(target, kind)?;
                stored.record.is_required |= stored.record.began.is_none() && self.rules.requires_steps();
                return Ok(stored);
            }
            Some(unreached) if unreached.kind == kind => unreached.clone(),
            Some(unreached) => unreached.reopened_as(kind),
        };
        record.is_required = self.rules.requires_steps();
        if self.rules.orders_early_signals() {
            // The step got its number when the client's request created it, which is too early. `reached_after` records
            // where it belongs: after the steps that exist at this moment. For example, a signal that was stored as
            // step 2 and is reached when the task has five steps gets (5, 0). The second part orders such steps among
            // themselves, so the next one gets the rank 1.
            let last = self.workflows.steps_after(target.task, "").filter_map(|it| it.record.reached_after).max();
            let rank = last.map_or(0, |(_, rank)| rank.saturating_add(1));
            record.reached_after = Some((self.workflows.size(target.task).steps, rank));
        }
        // A wait for a signal that an attempt has withdrawn also counts as not reached. It keeps its timeout.
        Ok(StoredStep { record, until: unreached.and_then(|stored| stored.until).filter(|_| kind == StepKind::Signal) })
    }

    /// Returns the number of the attempt with this fencing token, if it may change steps.
    pub(super) fn attempt_for_steps(&self, id: TaskId, fence: Fence) -> Result<u32, Refused> {
        let grant = self.records.get(&id).and_then(|stored| stored.record().grant());
        let Some(grant) = grant.filter(|grant| grant.fence == fence || is_on(Bug::StepsWithoutFence)) else {
            return Err(Refused::NotHeld { current: grant.map_or(Fence(0), |grant| grant.fence) });
        };
        // An attempt can also store undo tasks outside of steps, as *undo records*, and may then change no more steps.
        // The end of the attempt may run these tasks, and could undo a side effect whose step stays stored.
        require(!self.undo.has_records(id), RefusalCode::STEP_AFTER_UNDO, 0)?;
        Ok(grant.number)
    }

    /// Refuses a further undo task for a step.
    pub(super) fn check_step_undo(&self, target: TargetStep<'_>, by: &TaskDefinition) -> Result<(), Refused> {
        undo::check(by)?;
        self.check_undo_of(target.task, by)?;
        let count = self.workflows.undos_of(target.task).count();
        require(count < MAX_UNDO as usize, RefusalCode::MANY_STEP_UNDOS, 0)?;
        target.check_room(undo::weight(by) as usize)
    }

    /// Records that the live attempt has changed a step. Progress gives the task all its retries again.
    ///
    /// The task is also detached from the session of its submitter, because it may wait for a year.
    pub(super) fn note_step_change(&mut self, id: TaskId, is_progress: bool) {
        // If the task belongs to a run of a schedule whose runs must not overlap, the next run has to wait for it even
        // while it sleeps.
        self.keep_key_of_schedule(id);
        let record = self.records[&id].record();
        let resets_retries =
            is_progress && (record.failures, record.deaths) != (0, 0) && !is_on(Bug::StepsKeepFailures);
        // After the first change of a step, the record needs an edit only to reset the retries.
        if record.options.has_steps() && !resets_retries {
            return;
        }
        self.records.edit(id, |record| {
            if resets_retries {
                (record.failures, record.deaths) = (0, 0);
            }
            let is_attached = record.options().attached_to.is_some();
            let mut options = record.options.unpack();
            options.facts.has_steps = true;
            let is_detached = options.is_detached || is_attached;
            record.options = Options { attached_to: None, is_detached, ..options }.into();
        });
    }
}

impl Workflows {
    /// Returns a copy of a step of this kind, or a new one.
    pub(super) fn open(
        &self,
        TargetStep { task, name, .. }: TargetStep<'_>,
        kind: StepKind,
    ) -> Result<StoredStep, Refused> {
        let Some(stored) = self.step(task, name) else {
            let record = StepRecord::new(name.to_owned(), kind, self.size(task).steps + 1);
            return Ok(StoredStep { record, until: None });
        };
        require(stored.record.kind == kind, RefusalCode::STEP_KIND, 0).map(|()| StoredStep::clone(stored))
    }

    /// Refuses a new or changed step that exceeds a limit or the quota.
    pub(super) fn admit_step(&self, target: TargetStep<'_>, record: &StepRecord) -> Result<(), Refused> {
        self.check_step(target.task, record)?;
        let old_size = self.step(target.task, target.name).map_or(0, |stored| stored.record.size());
        target.check_room(record.size().saturating_sub(old_size))
    }

    /// Refuses a new or changed step that exceeds a limit.
    pub(super) fn check_step(&self, task: TaskId, record: &StepRecord) -> Result<(), Refused> {
        record.check_known()?;
        check_name(&record.name)?;
        let (size, bytes) = (self.size(task), record.outcome_bytes());
        let old_bytes = self.step(task, &record.name).map(|stored| stored.record.outcome_bytes());
        require(old_bytes.is_some() || size.steps < MAX_TASK_STEPS, RefusalCode::MANY_STEPS, 0)?;
        require(bytes <= MAX_STEP_VALUE, RefusalCode::LARGE_STEP, bytes as u64)?;
        self.check_values(task, bytes.saturating_sub(old_bytes.unwrap_or(0)))
    }

    /// Refuses `added` further bytes of values, if the values of a task's steps would then exceed their limit.
    pub(super) fn check_values(&self, task: TaskId, added: usize) -> Result<(), Refused> {
        let all = self.size(task).bytes + added;
        require(all <= MAX_STEP_VALUES, RefusalCode::LARGE_STEPS, all as u64)
    }

    /// Lets later attempts skip the stored steps of a task that `may_skip` selects (W29).
    pub(in crate::tasks) fn waive_steps(&mut self, task: TaskId, may_skip: impl Fn(&StepRecord) -> bool) {
        let steps = self.steps_after(task, "").filter(|it| it.record.is_required && may_skip(&it.record));
        for stored in Vec::from_iter(steps.cloned()) {
            self.edit(task, &stored.record.name, |it| it.record.is_required = false);
        }
    }

    /// Stores a step, together with its undo task if one is given.
    pub(super) fn put_with_undo(&mut self, task: TaskId, mut stored: StoredStep, undo: Option<&TaskDefinition>) {
        if let Some(by) = undo {
            let undo = StepUndo { step: stored.record.name.as_str().into(), by: Arc::new(by.clone()) };
            self.undos.insert(&(task, stored.record.number), undo);
            stored.record.has_undo = true;
        }
        self.put(task, stored);
    }
}

pub(super) fn check_name(name: &str) -> Result<(), Refused> {
    let is_valid = (1..=MAX_STEP_NAME).contains(&name.len()) && !name.contains(char::is_control);
    require(is_valid, RefusalCode::STEP_NAME, 0)
}
