//! The races between branches of a handler, which keep their winners (W28 in `docs/internals/rules.md`).
//!
//! Suppose that the step `quote` beats the sleep `limit`, and the handler drops that sleep. Only the worker sees this
//! decision. It stores the names of the **losers** in the step of the winner, so that a later attempt can keep the
//! decision even if its code has changed. The cluster does not interpret these names, and a loser need not be a stored
//! step.
//!
//! # Invariants
//!
//! * Only a step with an [end number](super::order) has losers, and the list only grows.
//! * Only a race with losers is open, and it then stays open.
//! * A win does not invalidate a worker's cache of steps. The worker only reads the step of the winner again.

use super::bounds::MAX_LOSERS;
use super::records::StoredStep;
use super::steps::{TargetStep, check_name};
use crate::Refused;
use crate::digest::{Tag, fingerprint};
use crate::tasks::Tasks;
use crate::types::Fence;

impl Tasks {
    /// Adds losers to the race that a step has won. Does nothing if the step has no end number. `is_open` is true if
    /// one of the losers may still return to the handler.
    pub(super) fn record_win(
        &mut self,
        target: TargetStep<'_>,
        fence: Fence,
        (losers, is_open): (&[String], bool),
    ) -> Result<(), Refused> {
        self.attempt_for_steps(target.task, fence)?;
        losers.iter().try_for_each(|name| check_name(name))?;
        let mut stored = StoredStep::clone(self.workflows.step(target.task, target.name).ok_or(Refused::NotFound)?);
        let (record, mut has_grown) = (&mut stored.record, false);
        for loser in losers {
            if record.losers.len() < MAX_LOSERS && !record.losers.contains(loser) {
                record.losers.push(loser.clone());
                has_grown = true;
            }
        }
        let becomes_open = is_open && !record.is_open_race && !record.losers.is_empty();
        if !(has_grown || becomes_open) || record.end_order == 0 {
            return Ok(());
        }
        record.is_open_race |= is_open;
        // A worker whose cache ends at or before this end number may lack this change, and gets the step again.
        record.won_after = self.workflows.last_end(target.task);
        self.workflows.admit_step(target, &stored.record)?;
        self.workflows.put(target.task, stored);
        Ok(())
    }
}

impl StoredStep {
    /// Returns the hash of the step for a cursor, with which a worker shows which steps it has cached (see `order`).
    /// The hash leaves out the step's race, so that a win keeps cursors valid.
    pub(super) fn hash_without_race(&self) -> u64 {
        if self.record.losers.is_empty() {
            return fingerprint(Tag::Step, self);
        }
        let mut plain = self.clone();
        (plain.record.losers, plain.record.is_open_race, plain.record.won_after) = (Vec::new(), false, 0);
        fingerprint(Tag::Step, &plain)
    }
}
