//! Suspensions: an attempt ends, and its task sleeps, pauses or restarts.
//!
//! Suppose that a handler waits for a signal. The attempt first stores the wait, then stops the handler, and then
//! reports the names of its waits. The signal may arrive at any time in between. So the state checks the steps again
//! when it gets the report: the task sleeps only if none of them is *ready*. A step is ready if an attempt can continue
//! at it, because it has ended or its next try may begin.
//!
//! There are three ways to suspend, and `suspend` calls one function for each:
//!
//! * The task *sleeps* until one of its steps is ready, for example until its signal has arrived (`begin_sleep`).
//!   `wake` ends the sleep.
//! * The task *pauses* because it cannot continue, for example because it cannot read a stored value (`begin_pause`).
//!   It is tried again later. With `Suspension::Hold`, it is halted instead: it waits until a client resumes it.
//! * The task *restarts*, to begin again with new steps (`restart`).
//!
//! While a task sleeps or is paused, it has a `SuspensionState`. `set_suspension_state` stores this record, and
//! `take_suspension_state` removes it.
//!
//! A parameter called `step` is the context in which the command is applied, whereas `name` and `pause.step` name steps
//! of the workflow.
//!
//! No suspension uses a retry, and a pause undoes no step. The deadline of a sleeping task still applies. A task that
//! runs at most once cannot wait, so its suspension is a failure.

use std::sync::Arc;
use std::time::Duration;

use super::bounds::{MAX_WAIT, STEP_PAUSE};
use super::records::{StoredStep, SuspensionState};
use super::{StepPause, Suspension};
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::tasks::features::effects::Metadata;
use crate::tasks::features::stopping::ProcessStatus;
use crate::types::{Attempt, ClusterTime, TaskId};
use crate::{Assigned, Step};

impl Tasks {
    /// Ends an attempt whose task continues.
    pub(in crate::tasks) fn suspend(
        &mut self,
        id: TaskId,
        grant: Assigned,
        suspension: &Suspension,
        metadata: &mut Metadata<'_>,
        step: &mut Step<'_>,
    ) {
        let (attempt, now) = (Attempt { task: id, number: grant.number }, step.time);
        // `bounded` cuts the strings to the lengths that the state stores. Each arm returns the earliest time of the
        // next attempt.
        let not_before = match suspension.bounded() {
            Suspension::Wait(name) => self.begin_sleep(id, &[name], now),
            Suspension::Any(names) => self.begin_sleep(id, &names, now),
            Suspension::Pause(pause) => {
                // Another worker may have code with which the task can continue, so the next attempt prefers one.
                self.pass_on_after_pause(id, grant);
                let is_halted = false;
                self.begin_pause(attempt, pause, is_halted, now)
            }
            Suspension::Hold(pause) => {
                let is_halted = true;
                self.begin_pause(attempt, pause, is_halted, now)
            }
            Suspension::Restart(restart) => match self.restart(id, &restart, metadata, step) {
                Ok(()) => now,
                // A restart that is refused pauses the task.
                Err(pause) => {
                    let is_halted = false;
                    self.begin_pause(attempt, pause, is_halted, now)
                }
            },
        };
        self.workflows.suspensions += 1;

        // `wait` ends the grant, and makes the task pending. The handler has returned (`Over`), so nothing has to wait
        // for it to stop. That call also clears the progress, which a suspended task keeps.
        let progress = self.progress_of(&[id]).pop().filter(|_| self.rules.keeps_progress_when_suspended());
        self.wait(id, grant, not_before, ProcessStatus::Over, step);
        if let Some((_, progress)) = progress {
            self.reports.set_progress(id, progress);
        }
    }

    /// Lets a task run again, if it sleeps until this step is ready.
    pub(super) fn wake(&mut self, id: TaskId, name: &str, step: &mut Step<'_>) {
        let index = self.workflows.awaited_names(id).iter().position(|awaited| **awaited == *name);
        // Any of the awaited steps wakes the task. Its position matters only for the deliberate bug.
        if index.is_some_and(|index| index == 0 || !is_on(Bug::WakesOnlyForFirst)) {
            // Remove the record of the sleep. `settle` then queues the task, unless something else holds it back.
            self.workflows.take_suspension_state(id);
            step.changes.extend(self.settle(id));
        }
    }

    /// Lets a task sleep until one of these steps is ready. Returns the earliest time of its next attempt.
    fn begin_sleep(&mut self, id: TaskId, names: &[String], now: ClusterTime) -> ClusterTime {
        // A signal may have ended one of these waits just now. The attempt is suspended there, so its code has not seen
        // that signal. Record this, so that the signal can return to the queue if later code abandons the wait.
        let is_suspended = true;
        names.iter().for_each(|name| self.note_unreceived(id, name, is_suspended));

        // If a step is already ready, the task does not sleep at all.
        let steps = Vec::from_iter(names.iter().filter_map(|name| self.workflows.step(id, name)));
        if steps.iter().any(|stored| stored.is_ready()) && !is_on(Bug::SleepsPastTheEnd) {
            return now;
        }
        let can_be_woken = steps.iter().any(|stored| self.becomes_ready(stored));
        if !can_be_woken || self.undo.has_records(id) {
            // The worker has broken the protocol: none of these steps can become ready, or the attempt has stored undo
            // tasks outside of steps. The task runs again after a delay, so that it neither sleeps for ever nor spins.
            return now + STEP_PAUSE;
        }

        // Record the sleep. This keeps the task from starting until `wake` removes the record, so no delay is needed.
        let names: Arc<[Arc<str>]> = steps.iter().map(|stored| stored.record.name.as_str().into()).collect();
        let suspension_state = if let [name] = &*names {
            SuspensionState::Asleep(name.clone())
        } else {
            SuspensionState::AsleepAny(names)
        };
        self.workflows.set_suspension_state(id, suspension_state);
        now
    }

    /// Pauses a task, unless the cause is an unreadable signal whose wait has timed out. With `is_halted`, the task
    /// stays paused until a client resumes it. Returns the earliest time of the next attempt.
    fn begin_pause(&mut self, attempt: Attempt, pause: StepPause, is_halted: bool, now: ClusterTime) -> ClusterTime {
        let id = attempt.task;
        // If the task pauses because it cannot read the value of a signal, the timeout of the wait for that signal
        // still applies. `note_unread` marks such a signal, and returns that time. If it has passed, the wait times
        // out as if no signal had come (`drop_unread`), and the task continues immediately.
        let timeout = self.note_unread(id, &pause.step, attempt.number).unwrap_or(ClusterTime::NEVER);
        if timeout <= now {
            self.workflows.drop_unread(id, &pause.step, now);
            return now;
        }

        let (kind, pause) = (self.records[&id].record().spec().kind.as_str().into(), Arc::new(pause));
        let (suspension_state, duration) = if is_halted {
            (SuspensionState::Halted { kind, pause }, MAX_WAIT)
        } else {
            let duration = self.duration_of_pause(attempt, &pause);
            (SuspensionState::Paused { kind, pause }, duration)
        };
        self.workflows.set_suspension_state(id, suspension_state);
        self.note_pause(id);
        timeout.min(now + duration)
    }

    /// Records that a task has paused, so that its later attempts know that a client may have replaced its input.
    pub(super) fn note_pause(&mut self, id: TaskId) {
        let mut options = self.records[&id].record().options.unpack();
        if self.rules.records_pauses() && !std::mem::replace(&mut options.facts.was_paused, true) {
            self.records.set_options(id, options.into());
        }
    }

    /// Returns the time until the next attempt of a paused task, which is normally `STEP_PAUSE`. For a task outside of
    /// workflows, it starts at one second and doubles up to that value, because such a task usually only waits for the
    /// next worker of a rolling deployment.
    fn duration_of_pause(&self, attempt: Attempt, pause: &StepPause) -> Duration {
        let record = self.records[&attempt.task].record();
        let is_in_workflow = record.options.has_steps() || record.options.is_child() || record.options.undoes_step();
        if is_in_workflow || !pause.step.is_empty() || !self.rules.backs_off_pauses() {
            return STEP_PAUSE;
        }
        STEP_PAUSE.min(Duration::from_secs(2u64.saturating_pow(attempt.number.saturating_sub(1))))
    }

    /// Returns true if a step becomes ready without a further attempt.
    fn becomes_ready(&self, stored: &StoredStep) -> bool {
        // A wait that has begun ends at the time `until` at the latest.
        let has_timer = stored.until.is_some() && stored.record.began.is_some();
        // The children of a step are stored as a job. It is *closed* once all of them are submitted, and they can then
        // finish without their parent.
        has_timer || stored.record.children.as_ref().is_some_and(|it| self.jobs.is_closed(it.job))
    }
}
