//! Races: a wait ends with the first of its **sources**, which are signals, sleeps and steps with children.
//!
//! Suppose that a task waits for the signal `approve` or the timer `end`. A signal that has arrived, or a step that has
//! ended, is a **candidate** of its source, and the earliest candidate wins. The state machine looks for a winner when
//! the wait begins, and again in each log entry that creates a candidate. So every attempt sees the same winner.
//!
//! A plain wait for a signal has one source: the signal queue with the wait's own name.
//!
//! Signals are stored in two ways. A *queued signal* waits in the task's inbox, in a queue that may hold several
//! signals with its name. A *plain signal* is stored as a step with the signal's name. The field `of` of a wait lists
//! its sources, and is empty for a plain wait.
//!
//! `look_for_winner` runs when a wait begins, and `offer_to_waits` when a candidate appears. Both finish with
//! `end_with_winner`. The type `Step`, and parameters of that type, are the context of the command that is being
//! applied. Everywhere else, a step is a step of a workflow.
//!
//! # Invariants
//!
//! * An open wait has no candidate, unless its task has ended or the wait is *due*: its timeout has passed.
//! * A signal wins once. A source that loses stays as it is.

use std::sync::Arc;

use bytes::Bytes;

use super::bounds::MAX_SOURCES;
use super::records::StoredStep;
use super::steps::{TargetStep, check_name};
use super::{StepKind, StepOutcome, StepRecord, Workflows};
use crate::answer::require;
use crate::mutants::{Bug, is_on};
use crate::sorting::OrderBy as _;
use crate::tasks::Tasks;
use crate::types::{ClusterTime, TaskId};
use crate::{RefusalCode, Refused, Step};

/// A candidate: an event that can end a wait.
struct WakeEvent {
    source: String,
    time: ClusterTime,
    /// The number of a queued signal in the inbox. `None` if the candidate is a step.
    number: Option<u64>,
    /// Its value, if it is a signal.
    value: Option<Bytes>,
}

impl Tasks {
    /// Ends the waits that a new candidate of this source wins.
    pub(super) fn offer_to_waits(&mut self, task: TaskId, source: &str, step: &mut Step<'_>) {
        for wait in self.workflows.waits_with_source(task, source) {
            // An earlier wait of this loop may have used up the candidate.
            let Some(candidate) = self.workflows.candidate(task, source) else { break };

            // A candidate is too late if the wait's timeout has passed, unless it is a sleep. Timers fire in the order
            // of their times, so a sleep that fires while the wait is still open was earlier than that timeout.
            let is_sleep = self.workflows.step(task, source).is_some_and(|it| it.record.kind == StepKind::Sleep);
            // A queued signal may have the same name as the sleep. Unlike the sleep, it has a value.
            let is_in_time = !self.is_due(&wait, step.time) || (is_sleep && candidate.value.is_none());
            let can_end = is_in_time && self.stage(task).is_some_and(|stage| !stage.is_final());

            let mut wait = Arc::unwrap_or_clone(wait);
            if can_end && self.workflows.end_with_winner(task, &mut wait.record, candidate, step.time).is_ok() {
                // Store the ended wait, number it in the order in which the task's steps have ended, and let the task
                // run again if it was suspended for this wait.
                let name = wait.record.name.clone();
                self.workflows.put(task, wait);
                self.assign_end_order(task, &name);
                self.wake(task, &name, step);
            }
        }
    }

    /// Replaces the sources of an open race, because the workflow's code was changed and lists other sources. Then
    /// looks for a winner among the new sources. The timeout stays.
    pub(super) fn change_sources(
        &mut self,
        target: TargetStep<'_>,
        mut wait: StoredStep,
        of: &[String],
        now: ClusterTime,
    ) -> Result<(), Refused> {
        let is_open_race = wait.open_sources().next().is_some() && !self.is_due(&wait, now);
        if !self.rules.revises_races() || !is_open_race || of.is_empty() || wait.record.of == of {
            return Ok(());
        }
        wait.record.of = of.to_vec();
        // Refuse the change if the step would exceed a limit or the quota.
        self.workflows.admit_step(target, &wait.record)?;
        self.workflows.look_for_winner(target.task, &mut wait.record, None, now)?;
        self.workflows.put(target.task, wait);
        self.assign_end_order(target.task, target.name);
        Ok(())
    }

    /// Wakes a task that has received a new signal while it waits for another one, because newly deployed code may
    /// accept the new signal in that wait.
    pub(super) fn wake_for_signal(&mut self, task: TaskId, step: &mut Step<'_>) {
        let (wakes_plain, wakes_races) = (self.rules.forwards_plain_signals(), self.rules.revises_races());
        let wakes = |wait: &StepRecord| {
            wait.kind == StepKind::Signal && if wait.of.is_empty() { wakes_plain } else { wakes_races }
        };
        let wait = self.workflows.awaited_by(task).find(|stored| wakes(&stored.record)).cloned();
        if let Some(wait) = wait {
            self.wake(task, &wait.record.name, step);
        }
    }

    /// Returns true if a wait would take a signal with this name.
    pub(super) fn has_wait_for_signal(&self, task: TaskId, name: &str, now: ClusterTime) -> bool {
        self.workflows.waits_with_source(task, name).iter().any(|wait| !self.is_due(wait, now))
    }
}

impl Workflows {
    /// Looks for the winner of a wait that is beginning, and ends the wait if there is one. Candidates that are later
    /// than `deadline` do not count. The caller stores the wait.
    pub(super) fn look_for_winner(
        &mut self,
        task: TaskId,
        wait: &mut StepRecord,
        deadline: Option<ClusterTime>,
        now: ClusterTime,
    ) -> Result<(), Refused> {
        // A plain wait lists no sources, and takes from the queue with its own name.
        let own = self.queued_candidate(task, &wait.name).filter(|_| wait.of.is_empty());
        let all = wait.of.iter().filter_map(|source| self.candidate(task, source)).chain(own);
        let first = all.min_by_key(WakeEvent::rank).filter(|first| deadline.is_none_or(|end| first.time <= end));
        first.map_or(Ok(()), |first| self.end_with_winner(task, wait, first, now))
    }

    /// Ends a wait with this candidate. If the wait cannot store the candidate's value, the stored steps and signals
    /// stay unchanged.
    fn end_with_winner(
        &mut self,
        task: TaskId,
        wait: &mut StepRecord,
        first: WakeEvent,
        now: ClusterTime,
    ) -> Result<(), Refused> {
        wait.end(StepOutcome::Value(first.value.clone().unwrap_or_default()), now);
        // The value must fit into the task's limits before the signal is used up.
        self.check_step(task, wait)?;
        self.consume_signal(task, &first, &wait.name);
        for source in wait.of.iter().filter(|source| is_on(Bug::LoserTakesSignal) && **source != first.source) {
            self.candidate(task, source).into_iter().for_each(|loser| self.consume_signal(task, &loser, &wait.name));
        }
        // Record which queued signal the wait has taken, if any. Only a race names its winner.
        wait.queued_as = first.number;
        wait.winner = (!wait.of.is_empty()).then_some(first.source);
        Ok(())
    }

    /// Keeps a signal from winning again.
    fn consume_signal(&mut self, task: TaskId, candidate: &WakeEvent, wait: &str) {
        match candidate.number {
            // A candidate without a value is a sleep or a step with children, and is not used up.
            _ if candidate.value.is_none() || is_on(Bug::TakesSignalTwice) => {}
            Some(number) => self.inbox.take(task, number),
            None => self.edit(task, &candidate.source, |signal| signal.record.taken_by = Some(wait.to_owned())),
        }
    }

    /// Returns the first candidate of a source.
    fn candidate(&self, task: TaskId, source: &str) -> Option<WakeEvent> {
        let both = [self.step_candidate(task, source), self.queued_candidate(task, source)];
        both.into_iter().flatten().min_by_key(WakeEvent::rank)
    }

    /// Returns the step with this name as a candidate, if it is a finished sleep, a finished step with children, or a
    /// plain signal that no wait has taken.
    fn step_candidate(&self, task: TaskId, source: &str) -> Option<WakeEvent> {
        let record = &self.step(task, source)?.record;
        // `is_ended_source` is true for a finished sleep or step with children. Such a candidate has no value.
        let value = if record.is_ended_source() { None } else { Some(record.untaken_signal()?.clone()) };
        Some(WakeEvent { source: source.to_owned(), time: record.ended?, number: None, value })
    }

    fn queued_candidate(&self, task: TaskId, source: &str) -> Option<WakeEvent> {
        let (number, signal) = self.inbox.oldest(task, source)?;
        Some(WakeEvent {
            source: source.to_owned(),
            time: signal.arrived,
            number: Some(number),
            value: signal.value.clone(),
        })
    }

    /// Returns the open waits with this source, in the order of their numbers.
    fn waits_with_source(&self, task: TaskId, source: &str) -> Vec<Arc<StoredStep>> {
        let key = (task, Arc::from(source));
        // `listeners` indexes the open races by task, source and name. A plain wait is the step with the source's name,
        // and is open while it has a timer.
        let races = self.listeners.range((key.clone(), Arc::default())..).take_while(|(found, _)| *found == key);
        let is_plain = |it: &StoredStep| it.record.kind == StepKind::Signal && it.record.of.is_empty();
        let plain = self.steps.get(&key).filter(|it| is_plain(it) && it.timer().is_some());
        let mut waits: Vec<_> = races.filter_map(|(_, name)| self.step(task, name)).chain(plain).cloned().collect();
        waits.order_by_key(|wait| wait.record.number);
        waits
    }

    /// Returns the name of the plain signal that only this wait has read.
    pub(super) fn signal_taken_by(&self, task: TaskId, wait: &StepRecord) -> Option<String> {
        let signal = &self.step(task, wait.winner.as_ref()?)?.record;
        // `began` is set if an attempt has reached the signal's own step, and so has read the signal there, too.
        (signal.began.is_none() && signal.taken_by.as_ref() == Some(&wait.name)).then(|| signal.name.clone())
    }

    /// Returns true if a step is a wait that has ended with a signal.
    pub(super) fn has_signal(&self, task: TaskId, wait: &StepRecord) -> bool {
        // A race can also be won by a sleep or by children (`is_ended_source`), and then has no signal.
        let winner = wait.winner.as_ref().and_then(|name| self.step(task, name));
        let has_value = wait.began.is_some() && matches!(wait.outcome, Some(StepOutcome::Value(_)));
        wait.kind == StepKind::Signal && has_value && !winner.is_some_and(|it| it.record.is_ended_source())
    }
}

impl WakeEvent {
    /// Returns the key by which the earliest candidate is chosen. At equal times, a step comes before a queued signal.
    fn rank(&self) -> (ClusterTime, Option<u64>) {
        (self.time, self.number)
    }
}

/// Refuses sources that the wait with this name cannot have.
pub(super) fn check_sources(wait: &str, of: &[String]) -> Result<(), Refused> {
    // A source must have a valid name, differ from the wait itself, and be listed only once.
    let is_valid =
        |(place, name): (usize, &String)| name != wait && check_name(name).is_ok() && !of[..place].contains(name);
    require((1..=MAX_SOURCES).contains(&of.len()) && of.iter().enumerate().all(is_valid), RefusalCode::STEP_SOURCES, 0)
}
