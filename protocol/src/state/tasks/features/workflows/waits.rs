//! Sleeps and signals, and the suspension of a task until a wait has ended (W3, W4, W5).
//!
//! An attempt first stores its wait, then stops its handler, and then reports [`Suspension::Wait`]. The wait may end at
//! any time in between. So the report looks at the step: the task sleeps only if the step has not ended.

use std::sync::Arc;

use bytes::Bytes;

use super::bounds::{MAX_WAIT, STEP_PAUSE};
use super::records::{Standing, StepKey, StoredStep};
use super::steps::Target;
use super::{StepKind, StepOutcome, Suspension};
use crate::mutants::{Bug, is_on};
use crate::state::answer::require;
use crate::state::bounds::MAX_EXPIRED_AT_ONCE;
use crate::state::tasks::Tasks;
use crate::state::tasks::features::plans::Moment;
use crate::state::tasks::features::stopping::Process;
use crate::state::{Assigned, Delivery, RefusalCode, Refused, Step, TaskStage, When, earliest};
use crate::types::{ClusterTime, Fence, TaskId, UnixTime};

impl Tasks {
    /// Begins a sleep or the wait for a signal. The first request fixes its end.
    pub(super) fn begin_wait(
        &mut self,
        target: Target<'_>,
        fence: Fence,
        kind: StepKind,
        until: When,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let attempt = self.attempt_for_steps(target.task, fence)?;
        self.check_may_wait(target.task)?;
        // A client that skips a wait before it has begun does not know its kind.
        let skipped = self.workflows.step(target.task, target.name).map(|stored| &stored.record);
        let is_skipped = skipped.is_some_and(|record| record.kind == StepKind::Sleep && record.began.is_none());
        let mut stored = self.reach(target, if is_skipped { StepKind::Sleep } else { kind })?;
        if stored.record.began.is_some() && !(stored.timer().is_some() && is_on(Bug::WaitsMoveTheirTime)) {
            return Ok(());
        }
        let until = Moment::of(until, step.time);
        let end = self.plans.cluster_time(until);
        require(end.is_none_or(|end| end <= step.time + MAX_WAIT), RefusalCode::LONG_WAIT, 0)?;
        if is_on(Bug::MissesEarlySignals) {
            stored.record.outcome = None;
        }
        (stored.record.kind, stored.record.attempt, stored.record.began) = (kind, attempt, Some(step.time));
        stored.until = Some(until);
        if self.is_due(&stored, step.time) {
            stored.record.end(StepOutcome::Elapsed, step.time);
        }
        self.workflows.admit(target, &stored.record)?;
        self.workflows.put(target.task, stored);
        self.note_steps(target.task, true);
        Ok(())
    }

    /// Refuses the wait of a task that cannot have a further attempt.
    pub(super) fn check_may_wait(&self, id: TaskId) -> Result<(), Refused> {
        require(self.records[&id].record().spec().delivery != Delivery::AtMostOnce, RefusalCode::WAITING_ONCE, 0)
    }

    pub(super) fn signal(&mut self, target: Target<'_>, value: &Bytes, step: &mut Step<'_>) -> Result<(), Refused> {
        let stage = self.stage(target.task).ok_or(Refused::NotFound)?;
        let stored = self.workflows.open(target, StepKind::Signal)?;
        let outcome = StepOutcome::Value(value.clone());
        match &stored.record.outcome {
            Some(known) if *known == outcome => return Ok(()),
            Some(_) if is_on(Bug::OverwritesSignals) => {}
            known => {
                require(!matches!(known, Some(StepOutcome::Value(_))), RefusalCode::SIGNAL_DIFFERS, 0)?;
                require(known.is_none() && !self.is_due(&stored, step.time), RefusalCode::SIGNAL_LATE, 0)?;
            }
        }
        self.end_wait_for_client(target, stage, stored, outcome, step)
    }

    pub(super) fn skip(&mut self, target: Target<'_>, step: &mut Step<'_>) -> Result<(), Refused> {
        let stage = self.stage(target.task).ok_or(Refused::NotFound)?;
        let stored = self.workflows.open(target, StepKind::Signal);
        let stored = match stored {
            Ok(stored) if stored.record.began.is_some() || stored.record.outcome.is_some() => stored,
            _ => self.workflows.open(target, StepKind::Sleep)?,
        };
        if stored.record.outcome.is_some() {
            return Ok(());
        }
        self.end_wait_for_client(target, stage, stored, StepOutcome::Elapsed, step)
    }

    fn end_wait_for_client(
        &mut self,
        target: Target<'_>,
        stage: TaskStage,
        mut stored: StoredStep,
        outcome: StepOutcome,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        if stage.is_final() {
            return Err(Refused::Ended);
        }
        self.check_may_wait(target.task)?;
        stored.record.end(outcome, step.time);
        self.workflows.admit(target, &stored.record)?;
        self.workflows.put(target.task, stored);
        self.wake(target.task, target.name, step);
        Ok(())
    }

    /// Ends a limited number of the waits whose time has come.
    pub(in crate::state) fn follow_waits(&mut self, now: ClusterTime, step: &mut Step<'_>) {
        for _ in 0..MAX_EXPIRED_AT_ONCE {
            let Some((_, (task, name))) = self.first_timer().filter(|(time, _)| *time <= now) else { break };
            if self.stage(task).is_none_or(TaskStage::is_final) {
                self.workflows.edit(task, &name, |stored| stored.until = None);
            } else {
                self.workflows.edit(task, &name, |stored| stored.record.end(StepOutcome::Elapsed, step.time));
                self.wake(task, &name, step);
            }
        }
    }

    /// Returns the time at which an `Expire` has a wait to end, or rows to remove.
    pub(in crate::state::tasks) fn next_time_of_steps(&self) -> Option<ClusterTime> {
        if self.workflows.discarded.is_empty() && self.workflows.lines.discarded.is_empty() {
            earliest([self.first_timer().map(|(time, _)| time), self.workflows.lines.retired.next_expiry()])
        } else {
            Some(ClusterTime(0))
        }
    }

    /// Ends an attempt whose handler has stopped to wait.
    pub(in crate::state::tasks) fn suspend(
        &mut self,
        id: TaskId,
        grant: Assigned,
        suspension: &Suspension,
        step: &mut Step<'_>,
    ) {
        let not_before = match suspension.bounded() {
            Suspension::Wait(name) => match self.workflows.step(id, &name) {
                Some(stored) if stored.record.outcome.is_some() && !is_on(Bug::SleepsPastTheEnd) => step.time,
                Some(stored) if self.will_end(stored) && !self.undo.has_records(id) => {
                    self.workflows.set_standing(id, Standing::Asleep(name.into()));
                    step.time
                }
                // The worker has broken the protocol. The task must neither sleep for ever nor spin.
                _ => step.time + STEP_PAUSE,
            },
            Suspension::Pause(pause) => {
                let kind = self.records[&id].record().spec().kind.as_str().into();
                self.workflows.set_standing(id, Standing::Paused { kind, pause: Arc::new(pause) });
                step.time + STEP_PAUSE
            }
        };
        self.workflows.suspensions += 1;
        self.wait(id, grant, not_before, Process::Over, step);
    }

    /// Lets a task run again, if it sleeps until the end of this step.
    pub(super) fn wake(&mut self, id: TaskId, name: &str, step: &mut Step<'_>) {
        if matches!(self.workflows.standings.get(&id), Some(Standing::Asleep(awaited)) if **awaited == *name) {
            self.workflows.take_standing(id);
            step.changes.extend(self.settle(id));
        }
    }

    /// Returns true if a step ends without a further attempt.
    fn will_end(&self, stored: &StoredStep) -> bool {
        stored.until.is_some() || stored.record.children.as_ref().is_some_and(|it| self.jobs.is_closed(it.job))
    }

    fn is_due(&self, stored: &StoredStep, now: ClusterTime) -> bool {
        stored.timer().and_then(|until| self.plans.cluster_time(until)).is_some_and(|end| end <= now)
    }

    /// Returns the wait that ends first, by the cluster's clock.
    fn first_timer(&self) -> Option<(ClusterTime, StepKey)> {
        let timers = &self.workflows.timers;
        let first = timers.get_min()?;
        // The times of the cluster's clock come before all dates.
        let has_dates = matches!(timers.get_max(), Some((Moment::Date(_), _)));
        let first_date = has_dates.then(|| timers.get_next(&(Moment::Date(UnixTime(0)), (TaskId(0), Arc::default()))));
        let heads = std::iter::once(first).chain(first_date.flatten());
        heads.filter_map(|(moment, key)| Some((self.plans.cluster_time(*moment)?, key.clone()))).min()
    }
}
