//! The races between branches of a handler, which keep their winners.
//!
//! Suppose that the step `quote` beats the sleep `limit`, and the handler drops that sleep. Only the worker sees this
//! decision. It stores the names of the **losers** in the step of the winner, so that a later attempt can keep the
//! decision even if its code has changed. A loser need not be a stored step.
//!
//! If a replay or a rerun repeats `quote`, the race is decided again. The sleep `limit` may have elapsed in the
//! meantime, and would then win immediately. So the timers that have lost to a repeated step start again. A loser that
//! has finished work or has received a signal keeps its outcome.
//!
//! `record_win` stores the losers, and `timers_to_restart` selects the timers for a replay or a rerun.
//!
//! Two fields of a step matter here. `end_order`, its *end number*, is its position in the order in which the task's
//! steps have ended. It is zero until an attempt has reached the step and the step has an outcome. `is_open_race` is
//! true if a loser may still return its outcome to the handler; the race is then called *open*.
//!
//! # Invariants
//!
//! * Only a step with an [end number](super::order) has losers, and the list only grows.
//! * Only a race with losers is open, and it then stays open.
//! * A win does not invalidate a worker's cache of steps. The worker only reads the step of the winner again.

use std::collections::BTreeSet;

use super::bounds::MAX_LOSERS;
use super::records::StoredStep;
use super::steps::{TargetStep, check_name};
use super::{StepKind, StepOutcome, StepRecord};
use crate::Refused;
use crate::digest::{Tag, fingerprint};
use crate::tasks::Tasks;
use crate::types::{Fence, TaskId};

impl Tasks {
    /// Adds losers to the race that a step has won. Does nothing if the step has no end number. `is_open` is true if
    /// one of the losers may still return to the handler.
    pub(super) fn record_win(
        &mut self,
        target: TargetStep<'_>,
        fence: Fence,
        (losers, is_open): (&[String], bool),
    ) -> Result<(), Refused> {
        // Only the attempt that holds the task's grant may change its steps.
        self.attempt_for_steps(target.task, fence)?;
        losers.iter().try_for_each(|name| check_name(name))?;

        // Change a copy of the winner's step, so that a refusal leaves the state as it is.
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

        // Workers cache the steps up to an end number. `won_after` is the task's greatest end number so far. A worker
        // whose cache ends at or before that number may lack this change, so its next query returns the step again.
        record.won_after = self.workflows.last_end(target.task);
        // The step may have grown, so check it against the size limits and the quota before it is stored.
        self.workflows.admit_step(target, &stored.record)?;
        self.workflows.put(target.task, stored);
        Ok(())
    }

    /// Returns the names of the timers that must start again, because they have lost a race to a step that a replay or
    /// a rerun repeats. `is_repeated` selects these steps. A *timer* is a sleep, or a wait that has received no signal.
    pub(super) fn timers_to_restart(
        &self,
        task: TaskId,
        is_repeated: impl Fn(&StepRecord) -> bool,
    ) -> BTreeSet<String> {
        if !self.rules.replays_decide_races_again() {
            return BTreeSet::new();
        }

        // Divide the finished steps into those that run again and those that keep their outcome. Every name sorts after
        // the empty string, so `steps_after` lists all steps of the task.
        let steps = self.workflows.steps_after(task, "").map(|stored| &stored.record);
        let (repeated, kept): (Vec<&StepRecord>, Vec<&StepRecord>) =
            steps.filter(|step| step.outcome.is_some()).partition(|step| is_repeated(step));
        let find = |name: &String| self.workflows.step(task, name).map(|stored| &stored.record);
        let mut names = BTreeSet::<String>::new();
        for step in repeated {
            // A step can also be an explicit wait for the first of several signals and steps, its *sources*. It lists
            // them in `of`, and names the first one in `winner`. The sleeps among the other sources have lost, too. The
            // remaining sources are signals or steps with children, so they are not timers of this wait.
            let sources = step.of.iter().filter(|name| step.winner.as_ref() != Some(*name));
            let sleeps = sources.filter_map(find).filter(|source| source.kind == StepKind::Sleep);
            let losers = step.losers.iter().filter_map(find).chain(sleeps);
            names.extend(losers.filter(|loser| loser.is_timer()).map(|loser| loser.name.clone()));
        }

        // A sleep does not start again if it has won another explicit wait, and that wait keeps its outcome.
        for winner in kept.iter().filter_map(|wait| wait.winner.as_ref()) {
            names.remove(winner);
        }
        names
    }
}

impl StepRecord {
    /// Returns true if this step is a sleep or a wait for a signal, and has either no outcome yet or has elapsed.
    ///
    /// A client can skip a step before any attempt has reached it. Such a step has no start time (`began`), and does
    /// not count as elapsed.
    fn is_timer(&self) -> bool {
        let has_elapsed = self.began.is_some() && matches!(self.outcome, Some(StepOutcome::Elapsed));
        matches!(self.kind, StepKind::Sleep | StepKind::Signal) && (self.outcome.is_none() || has_elapsed)
    }
}

impl StoredStep {
    /// Returns the hash of the step without the fields about its losers. A worker sends a hash of its cached steps with
    /// each query, to show that its cache is still valid. A win must not change that hash.
    pub(super) fn hash_without_race(&self) -> u64 {
        if self.record.losers.is_empty() {
            return fingerprint(Tag::Step, self);
        }
        let mut plain = self.clone();
        (plain.record.losers, plain.record.is_open_race, plain.record.won_after) = (Vec::new(), false, 0);
        fingerprint(Tag::Step, &plain)
    }
}
