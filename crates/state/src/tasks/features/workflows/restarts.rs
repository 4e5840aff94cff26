//! Restarts: a task begins a new **round** with the same id and idempotency key, but without its steps.
//!
//! For example, a subscription may restart after each month's payment, with the next month as its input. So its steps
//! do not accumulate, however long it runs. Other systems call this continue-as-new.
//!
//! `restart` checks the request, and `begin_round` performs it. The other functions manage the input of the new round,
//! which usually replaces the input in the task's record. A member of a job is the exception (see the invariants). That
//! includes the children of a workflow, because the children of each step form a job.
//!
//! The parameter `step` is the context of the command that is being applied, and not a step of the workflow. `metadata`
//! has the keys and counters that the *effects* of a restart change.
//!
//! # Invariants
//!
//! * A signal that no wait has taken yet stays available in the next round.
//! * The steps of an earlier round are never undone. Its unfinished children are cancelled, and undo themselves.
//! * A restart that is refused changes nothing, and the task pauses.
//! * The record of a child, or of another member of a job, keeps its first input, because the job recognises the member
//!   by it. Its attempts get the [`RoundInput`] instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::records::StoredStep;
use super::serial_runs::schedule_of_run;
use super::{Restart, StepPause, StepRecord};
use crate::access::EXEC;
use crate::answer::require;
use crate::bounds::PLAN_BYTES;
use crate::digest::Tag;
use crate::mutants::{Bug, is_on};
use crate::sorting::OrderBy as _;
use crate::table::Row;
use crate::tasks::Tasks;
use crate::tasks::definition::header_bytes;
use crate::tasks::features::effects::Metadata;
use crate::types::TaskId;
use crate::{LiveTask, Options, RefusalCode, Refused, Step};

/// The input and the headers of the present round of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RoundInput {
    pub(super) input: Bytes,
    headers: BTreeMap<String, String>,
}

impl Tasks {
    /// Restarts a task for its live attempt. The caller has checked the sizes, and ends the attempt.
    /// If the restart is refused, the error is the reason with which the task pauses.
    pub(super) fn restart(
        &mut self,
        id: TaskId,
        restart: &Restart,
        metadata: &mut Metadata<'_>,
        step: &mut Step<'_>,
    ) -> Result<(), StepPause> {
        // The reason for the pause is stored, so its text is a part of the rules.
        if self.check_new_input(id, &restart.input).is_err() {
            return Err(StepPause::at_restart(if self.rules.replaces_inputs_of_members() {
                "a command must keep its input"
            } else {
                "a child, a member of a job and a command must keep their input"
            }));
        }

        // A full cluster still allows a restart that does not make the task larger.
        let RoundInput { input, headers } = self.round_input(id);
        let bytes = restart.input.len() + header_bytes(restart.headers.as_ref().unwrap_or(&headers));
        if bytes > input.len() + header_bytes(&headers) && self.lacks_room_for_results(metadata) {
            return Err(StepPause::at_restart("the cluster is full, and has no room for a larger input"));
        }

        // Applying the effects is the last thing that can fail. The old round's *undo records*, the undo tasks that it
        // has stored outside of steps, are then discarded.
        metadata.perform_at_end(&restart.effects, step).map_err(|why| StepPause::at_restart(&why))?;
        self.undo.forget(id);
        self.begin_round(id, restart, /* has_begun */ true);
        Ok(())
    }

    /// Begins the next round of a task. `has_begun` is true if the task has reached a step.
    ///
    /// A schedule can run its tasks one at a time, and a run that has reached a step then keeps the next run from
    /// starting. The restart removes the steps, so the option `is_begun_run` keeps that fact. Otherwise another run of
    /// the schedule could start between two rounds.
    pub(super) fn begin_round(&mut self, id: TaskId, restart: &Restart, has_begun: bool) {
        // Remove what the old round has stored.
        self.clear_steps(id);
        if !self.has_undo_records(id) {
            // After a restore, a task's undo records may be marked as uncertain (`in_doubt`), because the lost cluster
            // may have run them. With no records left, remove that mark.
            self.in_doubt.settle_undo(id);
        }
        self.reports.forget_checkpoint(id);

        // Count the restart, and set the new input.
        self.records.edit(id, |record| {
            let mut options = record.options.unpack();
            options.facts.restarts = options.facts.restarts.saturating_add(1);
            options.facts.is_begun_run = has_begun && schedule_of_run(&record.options()).is_some();
            record.options = options.into();
        });
        self.replace_input(id, restart.input.clone(), restart.headers.clone());
        // A restart counts as progress, which gives the task all its retries again.
        self.note_step_change(id, /* is_progress */ true);
    }

    /// Returns the input and the headers that the attempts of a task get.
    pub(super) fn round_input(&self, id: TaskId) -> RoundInput {
        self.workflows.round_inputs.get(&id).cloned().unwrap_or_else(|| {
            let record = self.records[&id].record();
            RoundInput { input: record.spec().payload.clone(), headers: record.options.unpack().headers }
        })
    }

    /// Gives the later attempts of a task this input, and these headers if there are any.
    pub(super) fn replace_input(&mut self, id: TaskId, input: Bytes, headers: Option<BTreeMap<String, String>>) {
        // The record of a job's member keeps its first input, so the new one is stored separately.
        if self.rules.replaces_inputs_of_members() && self.records[&id].record().options.job().is_some() {
            let known = self.round_input(id);
            let next = RoundInput { input, headers: headers.unwrap_or_else(|| known.headers.clone()) };
            if next != known {
                self.workflows.round_inputs.insert(&id, next);
            }
            return;
        }
        self.records.edit(id, |record| {
            if let Some(headers) = headers {
                record.options = Options { headers, ..record.options.unpack() }.into();
            }
            record.set_input(input);
        });
        if self.workflows.round_inputs.contains_key(&id) {
            self.workflows.round_inputs.remove(&id);
        }
    }

    /// Refuses another input for a task that runs a shell command (the kind `EXEC`). Its input is the command, which
    /// only an operator may choose, whereas any submitter may change the input of a paused task.
    pub(super) fn check_new_input(&self, id: TaskId, input: &Bytes) -> Result<(), Refused> {
        let (record, is_same) = (self.records[&id].record(), self.round_input(id).input == *input);
        let may_change = self.rules.replaces_inputs_of_members() || record.options.job().is_none();
        // `require` refuses with the code unless its condition holds. The zero is a detail that these codes do not use.
        require(is_same || may_change, RefusalCode::MEMBER_INPUT, 0)?;
        require(is_same || record.spec().kind != EXEC, RefusalCode::UNFIT_REMEDY, 0)
    }

    /// Puts the input of its present round into a task that the master dispatches.
    pub(in crate::tasks) fn with_round_input(&self, mut task: LiveTask) -> LiveTask {
        if let Some(RoundInput { input, headers }) = self.workflows.round_inputs.get(&task.id).cloned() {
            Arc::make_mut(&mut task.spec).payload = input;
            task.options = Options { headers, ..task.options.unpack() }.into();
        }
        task
    }

    /// Lets `to`, a task that runs the job member `from` again, continue with the input of that member's last round.
    pub(super) fn pass_round_input(&mut self, from: TaskId, to: TaskId) {
        if let Some(input) = self.workflows.round_inputs.get(&from).cloned() {
            self.workflows.round_inputs.insert(&to, input);
        }
    }

    /// Removes the steps of a task, with their undo tasks and their children. A signal is stored as a step, too, and
    /// stays if no wait has taken it.
    fn clear_steps(&mut self, id: TaskId) {
        while self.workflows.pop_undo(id).is_some() {}
        let mut steps = Vec::from_iter(self.workflows.steps_after(id, "").cloned());
        steps.iter().for_each(|stored| self.discard_step(id, &stored.record));
        if is_on(Bug::RestartDropsSignals) {
            while self.workflows.inbox.discard_one(id).is_some() {}
            return;
        }
        // Put the untaken signals back, in their old order, as the first steps of the new round.
        steps.retain(|stored| stored.record.untaken_signal().is_some());
        steps.order_by_key(|stored| stored.record.number);
        for (number, signal) in (1..).zip(steps) {
            let record = StepRecord { number, reached_after: None, ..signal.record.clone() };
            self.workflows.put(id, StoredStep { record, until: None });
        }
    }
}

impl Row for RoundInput {
    type Key = TaskId;
    const TAG: Tag = Tag::RoundInput;

    fn weight(&self, _: &TaskId) -> u64 {
        PLAN_BYTES + (self.input.len() + header_bytes(&self.headers)) as u64
    }
}
