//! Remedies: the ways in which a client ends the pause of a task.
//!
//! Suppose that a task is paused because new code cannot read the stored value of a step. With `tenure task resume`, an
//! operator can replace that value, run the step again, change the input, restart the task or give it a result.
//!
//! A paused task has no attempt, so no handler sees its steps or its input change. A refused remedy changes nothing.
//!
//! *Step* has two senses here. A `Step` is the context of the command that is being applied: its time, its revision and
//! its changes. `StoredStep` and `TargetStep` concern a step of the workflow. A *round* is the part of a workflow
//! between two restarts. A *race* is a wait for the first of several events.

mod unread;

use bytes::Bytes;

use super::records::StoredStep;
use super::steps::TargetStep;
use super::{Remedy, Restart, StepKind, StepOutcome, Workflows};
use crate::answer::require;
use crate::bounds::check_size;
use crate::prefix_quotas::Growth;
use crate::tasks::Tasks;
use crate::types::{ClusterTime, TaskId};
use crate::wire::MAX_VALUE;
use crate::{Answer, ClusterChange, Pauses, Refusal, RefusalCode, Refused, State, Step};

impl State {
    /// Executes a client's remedy.
    pub(crate) fn remedy(
        &mut self,
        task: TaskId,
        remedy: &Remedy,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        self.tasks.stage(task).ok_or(Refused::NotFound)?;
        require(self.tasks.workflows.pause_of(task).is_some(), RefusalCode::NOT_PAUSED, 0)?;

        // `target` has the task and the quota that it may still use. Its step name is empty, because only some remedies
        // concern a step. `pauses` could only refuse new tasks of a draining type, so it is left empty.
        let pauses = &Pauses::default();
        let target = TargetStep { task, name: "", allowance: self.allowance_for_steps(task, Growth::Accepted, pauses) };
        let (tasks, step) = (&mut self.tasks, &mut Step { time: self.time, revision: &mut self.revision, changes });
        match remedy {
            Remedy::Retry => {}
            Remedy::Value { step: name, value } => tasks.set_value(TargetStep { name, ..target }, value, step.time)?,
            Remedy::Rerun { step: name } => tasks.reopen_step(task, name)?,
            Remedy::Input(input) => {
                tasks.check_input(target, input)?;
                tasks.replace_input(task, input.clone(), None);
                // The record must show that the task was paused. A pause that began before an upgrade of the cluster
                // may not have recorded that.
                tasks.note_pause(task);
            }
            Remedy::Restart(input) => {
                // Without a new input, the next round gets the input of the present one.
                let input = input.clone().unwrap_or_else(|| tasks.round_input(task).input);
                tasks.check_input(target, &input)?;
                // The restart removes the steps. `has_begun` preserves the fact that there were any, because a
                // schedule's run that has begun may have to keep the next run from starting.
                tasks.begin_round(task, &Restart::new(input), tasks.has_begun(task));
            }
            // A task whose deadline has passed gets no result. The next `Expire` fails it (D10).
            Remedy::Finish(_) if tasks.plans.is_overdue(task, step.time) => return Err(Refused::Ended),
            Remedy::Finish(output) => {
                check_size(output.len(), MAX_VALUE).and(target.check_room(output.len()))?;
                tasks.end_with_result(task, output.clone(), step);
                return Ok(Answer::Ok);
            }
        }
        tasks.end_pause(task, step);
        Ok(Answer::Ok)
    }
}

impl Tasks {
    /// Lets a paused task run immediately, or as soon as its last attempt is undone.
    pub(super) fn end_pause(&mut self, id: TaskId, step: &mut Step<'_>) {
        self.workflows.take_suspension_state(id);
        let not_before = self.records[&id].record().not_before();
        // `NEVER` means that the task still waits, here for the undo tasks of its last attempt.
        if not_before == ClusterTime::NEVER {
            self.undo.set_next_attempt(id, step.time);
        } else if not_before > step.time {
            step.changes.extend(self.resume_at(id, step.time));
        }
    }

    /// Replaces the outcome of a step with a value. The step must run code, or be a wait that has received its signal.
    fn set_value(&mut self, target: TargetStep<'_>, value: &Bytes, now: ClusterTime) -> Result<(), Refused> {
        let stored = match self.workflows.step(target.task, target.name) {
            Some(wait) if self.workflows.has_signal(target.task, &wait.record) => StoredStep::clone(wait),
            // `open` returns a copy of the step or a new one, and fails for a step that does not run code. Clearing
            // `until` cancels the retry delay of a failed try.
            _ => StoredStep { until: None, ..self.workflows.open(target, StepKind::Run).map_err(|_| unfit_remedy())? },
        };
        self.workflows.overwrite(target, stored, value, now)?;
        // The step gets its number in the order in which steps have ended, and the task gets all its retries again.
        self.assign_end_order(target.task, target.name);
        self.note_step_change(target.task, /* is_progress */ true);
        Ok(())
    }

    /// Forgets the outcome of a step, with its children or its signal. The sleeps and timeouts that have lost a race to
    /// this step start again, because the race has to be decided anew.
    fn reopen_step(&mut self, task: TaskId, name: &str) -> Result<(), Refused> {
        // A step that still waits for its children cannot run again. The children of a step form a job.
        let stored = self.workflows.step(task, name).filter(|it| it.open_job().is_none()).ok_or_else(unfit_remedy)?;
        let stored = stored.clone();
        let timers = self.timers_to_restart(task, |step| step.name == name);

        // Remove the step's children, and let go of those that it had before its task was replayed.
        if let Some(children) = &stored.record.children {
            self.jobs.remove_owned(children.job, task);
        }
        self.release_former(task, stored.record.former_children);
        self.workflows.edit(task, name, |it| it.record.former_children = None);

        // Clear the outcomes of the signal that the step has taken, of the timers, and of the step itself.
        let signal = self.workflows.signal_taken_by(task, &stored.record);
        for name in signal.iter().chain(&timers).map(String::as_str).chain([name]) {
            self.workflows
                .edit(task, name, |it| *it = StoredStep { record: it.record.reopened_as(it.record.kind), until: None });
        }
        // Another outcome may lead the code past the later steps.
        self.workflows.waive_steps(task, |later| later.position() > stored.record.position());
        Ok(())
    }

    /// Refuses a new input that is too large, that the task may not get, or whose additional bytes exceed the quota.
    fn check_input(&self, target: TargetStep<'_>, input: &Bytes) -> Result<(), Refused> {
        check_size(input.len(), MAX_VALUE)?;
        self.check_new_input(target.task, input)?;
        target.check_room(input.len().saturating_sub(self.round_input(target.task).input.len()))
    }
}

impl Workflows {
    /// Stores a step with this value, whatever its outcome was. If the step is a race that has taken a signal which is
    /// stored as another step, that step gets the value, too.
    pub(super) fn overwrite(
        &mut self,
        target: TargetStep<'_>,
        mut stored: StoredStep,
        value: &Bytes,
        now: ClusterTime,
    ) -> Result<(), Refused> {
        let (task, record) = (target.task, &mut stored.record);
        let growth = value.len().saturating_sub(record.outcome_bytes());
        record.began.get_or_insert(now);
        // Clear the marks that an earlier failure or an unreadable value has left on the step.
        (record.error_detail, record.blamed_by, record.unread_by) = (None, None, None);
        record.end(StepOutcome::Value(value.clone()), now);
        // Refuse the changed step if it exceeds a limit or the quota.
        self.admit_step(TargetStep { name: &record.name, ..target }, record)?;
        if let Some(signal) = self.signal_taken_by(task, record) {
            // The value is stored twice: in the race, and in the signal's step.
            self.check_values(task, 2 * growth)?;
            self.edit(task, &signal, |signal| signal.record.end(StepOutcome::Value(value.clone()), now));
        }
        self.put(task, stored);
        Ok(())
    }
}

fn unfit_remedy() -> Refused {
    Refusal::new(RefusalCode::UNFIT_REMEDY).into()
}
