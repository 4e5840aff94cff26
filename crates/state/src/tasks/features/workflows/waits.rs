//! Sleeps and signals, and the timers that end them.
//!
//! Suppose that a workflow waits up to a day for the signal `approved`. Its attempt calls `begin_wait`, which stores
//! the wait as a step with that name and a timer. The wait then ends in one of three ways:
//!
//! * A client sends the signal (`signal`). The value becomes the outcome of the step. Such a signal is called *plain*,
//!   unlike a signal that is added to a queue (see `signal_queues`).
//! * A client skips the wait (`skip`), which then ends as if it had timed out.
//! * The timer expires (`follow_waits`). A sleep is a wait that expects no signal, and normally ends in this way.
//!
//! A signal or a skip may arrive before the attempt has reached the wait. It then creates the step, whose `began` stays
//! `None` until `begin_wait` finds it.
//!
//! A wait may also be a *race*, which ends with the first of several signals or steps (see `first`). Their names are
//! the *sources* of the race, and are stored in its field `of`.
//!
//! In this file, `target` names the step of the workflow, and `stored` is its record together with `until`, the cluster
//! time or wall-clock date at which it times out. The parameter `step` is not a step of the workflow: it is the context
//! of the command that is being applied, with its time.
//!
//! The first request for a wait fixes its end, and the wait ends only once. Repeating a plain signal changes nothing. A
//! different value is refused, and so is a first value after the timeout or after the task has finished.

use std::sync::Arc;

use bytes::Bytes;

use super::bounds::MAX_WAIT;
use super::records::{StepKey, StoredStep};
use super::steps::TargetStep;
use super::{StepKind, StepOutcome, StepRecord};
use crate::answer::require;
use crate::bounds::MAX_EXPIRED_PER_COMMAND;
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::tasks::features::plans::Moment;
use crate::types::{ClusterTime, Fence, TaskId, UnixTime};
use crate::{Delivery, RefusalCode, Refused, Step, TaskStage, When, earliest};

impl Tasks {
    /// Begins a sleep, a wait for a signal, or a race between the sources in `of`. The first request fixes the time at
    /// which the wait ends, and repeated requests do not move it.
    pub(super) fn begin_wait(
        &mut self,
        target: TargetStep<'_>,
        fence: Fence,
        (kind, of): (StepKind, &[String]),
        until: When,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        // The fencing token must belong to the current attempt.
        let attempt = self.attempt_for_steps(target.task, fence)?;
        self.check_may_wait(target.task)?;

        // A client that skips a wait before it has begun does not know its kind, so the skip was stored as a sleep.
        let existing = self.workflows.step(target.task, target.name).map(|stored| &stored.record);
        let is_skipped = existing.is_some_and(|record| record.kind == StepKind::Sleep && record.began.is_none());
        // Work on a copy of the stored step, or on a new step. Nothing changes until it is written back. `reach_step`
        // discards an early outcome if the kinds differ, so a skipped wait is looked up as a sleep.
        let mut stored = self.reach_step(target, if is_skipped { StepKind::Sleep } else { kind })?;
        // The wait has begun before, so this request is a repetition, for example by a later attempt. Only the sources
        // of a race may change.
        if stored.record.began.is_some() && !(stored.timer().is_some() && is_on(Bug::WaitsMoveTheirTime)) {
            return self.change_sources(target, stored, of, step.time);
        }

        // A wait that has a timeout without having begun was withdrawn: the handler stopped awaiting it (see
        // `withdrawals`). When it begins again, it keeps its original timeout.
        let earlier_timeout = stored.until.filter(|_| stored.record.began.is_none());
        let until = earlier_timeout.unwrap_or_else(|| Moment::of(until, step.time));
        let end_time = self.plans.cluster_time(until);
        require(end_time.is_none_or(|time| time <= step.time + MAX_WAIT), RefusalCode::LONG_WAIT, 0)?;

        // Fill in the record. A race (`of` is not empty) has no signal of its own, so it discards an early signal with
        // its name.
        if (!of.is_empty() && !is_skipped) || is_on(Bug::MissesEarlySignals) {
            (stored.record.outcome, stored.record.ended, stored.record.taken_by) = (None, None, None);
        }
        (stored.record.kind, stored.record.attempt, stored.record.began) = (kind, attempt, Some(step.time));
        (stored.until, stored.record.of) = (Some(until), of.to_vec());
        // Refuse the wait if it exceeds a limit or the quota.
        self.workflows.admit_step(target, &stored.record)?;

        // A signal or a source that has arrived already may end the wait immediately. If the wait was withdrawn,
        // only those that arrived within its original timeout count.
        if kind == StepKind::Signal && stored.record.outcome.is_none() {
            let deadline = end_time.filter(|_| earlier_timeout.is_some());
            self.workflows.look_for_winner(target.task, &mut stored.record, deadline, step.time)?;
        }
        if self.is_due(&stored, step.time) {
            stored.record.end(StepOutcome::Elapsed, step.time);
        }

        // Store the wait. If it has ended already, it may win races of the task.
        self.workflows.put(target.task, stored);
        self.assign_end_order(target.task, target.name);
        // Only a new wait counts as progress, which gives the task all its retries again.
        let is_progress = earlier_timeout.is_none();
        self.note_step_change(target.task, is_progress);
        self.offer_to_waits(target.task, target.name, step);
        Ok(())
    }

    /// Refuses the wait of an at-most-once task. A wait may suspend the attempt, and such a task gets no second one.
    pub(super) fn check_may_wait(&self, id: TaskId) -> Result<(), Refused> {
        require(self.records[&id].record().spec().delivery != Delivery::AtMostOnce, RefusalCode::WAITING_ONCE, 0)
    }

    /// Refuses a new signal or a skip that no attempt would ever see.
    pub(super) fn check_may_receive(&self, id: TaskId) -> Result<(), Refused> {
        if self.stage(id).ok_or(Refused::NotFound)?.is_final() { Err(Refused::Ended) } else { self.check_may_wait(id) }
    }

    /// Returns the task that gets a plain signal: the last replay of `task`, unless `task` has this signal already.
    pub(super) fn receiver_of_plain(&self, task: TaskId, name: &str, value: &Bytes) -> TaskId {
        let is_same = |step: &StepRecord| matches!(&step.outcome, Some(StepOutcome::Value(known)) if known == value);
        let is_known = self.workflows.step(task, name).is_some_and(|stored| is_same(&stored.record));
        if is_known || !self.rules.forwards_plain_signals() { task } else { self.receiver_for(task) }
    }

    /// Stores a client's plain signal, which ends the wait with its name. A repetition with the same value changes
    /// nothing.
    pub(super) fn signal(&mut self, target: TargetStep<'_>, value: &Bytes, step: &mut Step<'_>) -> Result<(), Refused> {
        self.stage(target.task).ok_or(Refused::NotFound)?;
        // If the task is paused because its handler could not decode this signal, a new value replaces the old one.
        if let Some(wait) = self.unread_wait(target.task, target.name) {
            return self.replace_unread(target, wait, value, step);
        }

        // `open` returns a copy of the step, or a new one. The name of a race is not the name of a signal.
        let stored = self.workflows.open(target, StepKind::Signal)?;
        require(stored.record.of.is_empty(), RefusalCode::STEP_KIND, 0)?;
        let outcome = StepOutcome::Value(value.clone());
        match &stored.record.outcome {
            Some(known) if *known == outcome => return Ok(()),
            Some(_) if is_on(Bug::OverwritesSignals) => {}
            known => {
                // Refuse a second, different value.
                require(!matches!(known, Some(StepOutcome::Value(_))), RefusalCode::SIGNAL_DIFFERS, 0)?;
                // Refuse a signal after the timeout. The time is checked, too, because a wait that the handler has
                // stopped awaiting has no timer that would end it.
                let end = stored.until.and_then(|until| self.plans.cluster_time(until));
                require(known.is_none() && end.is_none_or(|end| step.time < end), RefusalCode::SIGNAL_LATE, 0)?;
            }
        }

        self.end_wait_for_client(target, stored, outcome, step)?;
        // Also wake a task that waits for another signal, because newly deployed code may accept this one there.
        self.wake_for_signal(target.task, step);
        Ok(())
    }

    /// Ends a sleep or a retry delay early, or lets a wait for a signal time out.
    pub(super) fn skip(&mut self, target: TargetStep<'_>, step: &mut Step<'_>) -> Result<(), Refused> {
        let stage = self.stage(target.task).ok_or(Refused::NotFound)?;
        // If the task is paused because its handler could not decode this signal, the wait times out instead.
        if let Some(wait) = self.unread_wait(target.task, target.name) {
            self.workflows.drop_unread(target.task, &wait.record.name, step.time);
            self.end_pause(target.task, step);
            return Ok(());
        }

        // A step is *resting* if its code has failed, and it waits for the retry delay before its next try.
        let stored = match self.workflows.step(target.task, target.name) {
            Some(stored) if stored.is_resting() && stage.is_final() => return Err(Refused::Ended),
            Some(stored) if stored.is_resting() => {
                self.end_retry_delay(target.task, target.name, step);
                return Ok(());
            }
            // The retry delay is already over, so this may be a repeated request.
            Some(stored) if stored.record.tries > 0 => return Ok(()),
            Some(stored) if stored.record.kind == StepKind::Signal => StoredStep::clone(stored),
            _ => self.workflows.open(target, StepKind::Sleep)?,
        };
        if stored.record.outcome.is_some() {
            return Ok(());
        }
        self.end_wait_for_client(target, stored, StepOutcome::Elapsed, step)
    }

    /// Ends a wait with the outcome that a client's signal or skip gives it, unless that exceeds a limit or the quota.
    fn end_wait_for_client(
        &mut self,
        target: TargetStep<'_>,
        mut stored: StoredStep,
        outcome: StepOutcome,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        self.check_may_receive(target.task)?;
        stored.record.end(outcome, step.time);
        self.workflows.admit_step(target, &stored.record)?;
        if let Some(value) = stored.record.untaken_signal()
            && self.has_wait_for_signal(target.task, target.name, step.time)
        {
            // A race will take the signal and store a copy of its value, so the value counts twice.
            self.workflows.check_values(target.task, 2 * value.len())?;
        }
        self.workflows.put(target.task, stored);
        self.on_wait_ended(target.task, target.name, step);
        Ok(())
    }

    /// Handles the end of a wait: records its position in the order in which the task's steps have ended, ends the
    /// races that it wins, and resumes the task if it sleeps on this wait.
    pub(super) fn on_wait_ended(&mut self, task: TaskId, name: &str, step: &mut Step<'_>) {
        self.assign_end_order(task, name);
        self.offer_to_waits(task, name, step);
        self.wake(task, name, step);
    }

    /// Ends a limited number of the waits and retry delays whose time has come.
    pub(crate) fn follow_waits(&mut self, now: ClusterTime, step: &mut Step<'_>) {
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            let Some((due, (task, name))) = self.first_timer().filter(|(time, _)| *time <= now) else { break };
            if self.stage(task).is_none_or(TaskStage::is_final) {
                // The task has finished or was removed, so only the timer is dropped.
                self.workflows.edit(task, &name, |stored| stored.until = None);
            } else if self.workflows.step(task, &name).is_some_and(|stored| stored.is_resting()) {
                self.end_retry_delay(task, &name, step);
            } else {
                // The wait has timed out.
                let ends_when_due = self.rules.ends_sleeps_when_due();
                self.workflows.edit(task, &name, |StoredStep { record, .. }| {
                    // A race compares the ends of sleeps. So a sleep ends at its due time, and not at the time of this
                    // entry, which may be delayed.
                    let sleep_began = record.began.filter(|_| ends_when_due && record.kind == StepKind::Sleep);
                    let ended_at = sleep_began.map_or(step.time, |began| due.max(began));
                    record.end(StepOutcome::Elapsed, ended_at);
                });
                self.on_wait_ended(task, &name, step);
            }
        }
    }

    /// Returns the time at which the master should next propose the command `Expire` on behalf of workflows. That
    /// command ends waits, and also cleans up.
    pub(in crate::tasks) fn next_time_of_steps(&self) -> Option<ClusterTime> {
        // The data of removed tasks is listed in `discarded` until `Expire` has deleted it, which is due immediately.
        let has_nothing_to_delete = self.workflows.discarded.is_empty() && self.workflows.lineages.discarded.is_empty();
        if has_nothing_to_delete {
            earliest([self.first_timer().map(|(time, _)| time), self.workflows.lineages.retired.next_expiry()])
        } else {
            Some(ClusterTime(0))
        }
    }

    /// Returns true if the timer of a wait has run out. A wait has a timer only between its beginning and its outcome.
    pub(super) fn is_due(&self, stored: &StoredStep, now: ClusterTime) -> bool {
        stored.timer().and_then(|until| self.plans.cluster_time(until)).is_some_and(|end| end <= now)
    }

    /// Returns the wait that ends first, by the cluster's clock.
    fn first_timer(&self) -> Option<(ClusterTime, StepKey)> {
        let timers = &self.workflows.timers;
        let first = timers.get_min()?;
        // A timer ends either at a cluster time or at a wall-clock date, and all cluster times sort before all dates.
        // So the earliest timer of each kind is converted to cluster time, and the two are compared.
        let has_dates = matches!(timers.get_max(), Some((Moment::Date(_), _)));
        // The search starts at the smallest possible key with a date.
        let first_date = has_dates.then(|| timers.get_next(&(Moment::Date(UnixTime(0)), (TaskId(0), Arc::default()))));
        let heads = std::iter::once(first).chain(first_date.flatten());
        heads.filter_map(|(moment, key)| Some((self.plans.cluster_time(*moment)?, key.clone()))).min()
    }
}
