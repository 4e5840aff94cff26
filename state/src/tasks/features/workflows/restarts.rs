//! Restarts: a task begins a new round under its id and key, without its steps (W19).
//!
//! # Invariants
//!
//! * A restart loses no signal that a wait has not taken.
//! * The steps of an earlier round are never undone. Its unfinished children are cancelled, and undo themselves.
//! * A restart that is refused changes nothing, and the task pauses.

use bytes::Bytes;

use super::records::StoredStep;
use super::serial_runs::schedule_of_run;
use super::{Restart, StepPause, StepRecord};
use crate::access::EXEC;
use crate::answer::require;
use crate::mutants::{Bug, is_on};
use crate::sorting::OrderBy as _;
use crate::tasks::definition::header_bytes;
use crate::tasks::features::effects::Metadata;
use crate::tasks::{Record, Tasks};
use crate::types::TaskId;
use crate::{RefusalCode, Refused, Step};

impl Tasks {
    /// Restarts a task for its live attempt. The caller has checked the sizes, and ends the attempt.
    pub(super) fn restart(
        &mut self,
        id: TaskId,
        restart: &Restart,
        metadata: &mut Metadata<'_>,
        step: &mut Step<'_>,
    ) -> Result<(), StepPause> {
        let record = self.records[&id].record();
        if record.check_new_input(&restart.input).is_err() {
            return Err(StepPause::at_restart("a child, a member of a job and a command must keep their input"));
        }
        let headers = header_bytes(&record.options.unpack().headers);
        let bytes = restart.input.len() + restart.headers.as_ref().map_or(headers, header_bytes);
        if bytes > record.spec().payload.len() + headers && self.records.sizes().charged > metadata.quota.with_results()
        {
            return Err(StepPause::at_restart("the cluster is full, and has no room for a larger input"));
        }
        metadata.perform_at_end(&restart.effects, step).map_err(|why| StepPause::at_restart(&why))?;
        self.undo.forget(id);
        self.begin_round(id, restart, true);
        Ok(())
    }

    /// Begins the next round of a task. If it `has_begun` as the run of a schedule, it keeps the key of that (W13).
    pub(super) fn begin_round(&mut self, id: TaskId, restart: &Restart, has_begun: bool) {
        self.clear_steps(id);
        if !self.has_undo_records(id) {
            self.doubts.settle_undo(id);
        }
        self.reports.forget_checkpoint(id);
        self.records.edit(id, |record| {
            let mut options = record.options.unpack();
            options.restarts = options.restarts.saturating_add(1);
            options.is_begun_run = has_begun && schedule_of_run(&record.options()).is_some();
            options.headers = restart.headers.clone().unwrap_or(options.headers);
            record.options = options.into();
            record.set_input(restart.input.clone());
        });
        self.note_steps(id, true);
    }

    /// Removes the steps of a task with their undo tasks and their jobs, except for the untaken signals.
    fn clear_steps(&mut self, id: TaskId) {
        while self.workflows.pop_undo(id).is_some() {}
        let mut steps = Vec::from_iter(self.workflows.steps_after(id, "").cloned());
        steps.iter().for_each(|stored| self.discard_step(id, &stored.record));
        if is_on(Bug::RestartDropsSignals) {
            while self.workflows.inbox.discard_one(id).is_some() {}
            return;
        }
        steps.retain(|stored| stored.record.untaken_signal().is_some());
        steps.order_by_key(|stored| stored.record.number);
        for (number, signal) in (1..).zip(steps) {
            let record = StepRecord { number, reached_after: None, ..signal.record.clone() };
            self.workflows.put(id, StoredStep { record, until: None });
        }
    }
}

impl Record {
    /// Refuses another input for a member, which its job recognises by its input. Also refuses one for a command,
    /// because only an operator may choose a command, and any submitter may send a remedy.
    pub(super) fn check_new_input(&self, input: &Bytes) -> Result<(), Refused> {
        let is_same = self.spec().payload == *input;
        require(is_same || self.options.job().is_none(), RefusalCode::MEMBER_INPUT, 0)?;
        require(is_same || self.spec().kind != EXEC, RefusalCode::UNFIT_REMEDY, 0)
    }
}
