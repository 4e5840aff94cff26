//! The steps that a handler awaits side by side.

use std::collections::BTreeMap;
use std::task::Waker;

use protocol::state::StepRecord;

/// The steps that have begun in an attempt and have not returned.
#[derive(Default)]
pub(crate) struct OpenSteps {
    steps: BTreeMap<Ticket, OpenStep>,
    newest: Ticket,
    /// The newest ticket at the time when a step last returned.
    overtaken: Ticket,
}

/// The position of a step in the order in which the steps of an attempt began, counted from 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

struct OpenStep {
    name: String,
    phase: Phase,
    waker: Waker,
    /// The record that has ended its wait.
    ready: Option<Box<StepRecord>>,
    /// The number of roll calls since the handler last polled it.
    missed_calls: u8,
}

/// The state of an open step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Its code or a request runs.
    Active,
    /// It waits until its record is ready.
    Parked,
    /// It waits in the same way, but can continue only in the next attempt.
    Deferred,
    /// The attempt has a halt, and need not wait for this step.
    Halted,
}

impl OpenSteps {
    pub(crate) fn enter(&mut self, name: &str) -> Ticket {
        self.newest.0 += 1;
        let (name, waker) = (name.to_owned(), Waker::noop().clone());
        self.steps.insert(self.newest, OpenStep { name, phase: Phase::Active, waker, ready: None, missed_calls: 0 });
        self.newest
    }

    /// Removes a step that returns to the handler.
    pub(crate) fn leave(&mut self, ticket: Ticket) {
        self.remove(ticket);
        self.overtaken = self.newest;
    }

    pub(crate) fn remove(&mut self, ticket: Ticket) {
        self.steps.remove(&ticket);
    }

    pub(crate) fn newest(&self) -> Ticket {
        self.newest
    }

    /// Returns true if another step has returned since this one began.
    pub(crate) fn is_overtaken(&self, ticket: Ticket) -> bool {
        ticket <= self.overtaken
    }

    pub(crate) fn name(&self, ticket: Ticket) -> String {
        self.steps.get(&ticket).map(|step| step.name.clone()).unwrap_or_default()
    }

    /// Returns the name of another open step.
    pub(crate) fn sibling_of(&self, ticket: Ticket) -> Option<String> {
        self.steps.iter().find(|(other, _)| **other != ticket).map(|(_, step)| step.name.clone())
    }

    pub(crate) fn phase(&self, ticket: Ticket) -> Option<Phase> {
        self.steps.get(&ticket).map(|step| step.phase)
    }

    pub(crate) fn set_phase(&mut self, ticket: Ticket, phase: Phase) {
        self.steps.entry(ticket).and_modify(|step| step.phase = phase);
    }

    pub(crate) fn note_poll(&mut self, ticket: Ticket, waker: &Waker) {
        if let Some(step) = self.steps.get_mut(&ticket) {
            step.waker.clone_from(waker);
            step.missed_calls = 0;
        }
    }

    /// Wakes all steps, to find those that the handler holds without polling them, as in a buffered stream.
    pub(crate) fn call_roll(&mut self) {
        for step in self.steps.values_mut() {
            step.missed_calls = step.missed_calls.saturating_add(1);
            step.waker.wake_by_ref();
        }
    }

    /// Returns true if a step is active, and the handler polls it.
    pub(crate) fn has_active(&self) -> bool {
        self.steps.values().any(|step| step.phase == Phase::Active && step.missed_calls < MISSED_CALLS_MAX)
    }

    pub(crate) fn has_parked(&self) -> bool {
        self.steps.values().any(|step| step.phase == Phase::Parked)
    }

    /// Returns the names of the steps that wait.
    pub(crate) fn awaited(&self) -> Vec<String> {
        let waiting = self.steps.values().filter(|step| matches!(step.phase, Phase::Parked | Phase::Deferred));
        waiting.map(|step| step.name.clone()).collect()
    }

    /// Returns the numbers of the steps that hold a clone of this waker, and of those that hold another one.
    pub(crate) fn holders_of(&self, waker: &Waker) -> (usize, usize) {
        let holders = self.steps.values().filter(|step| step.waker.data() == waker.data()).count();
        (holders, self.steps.len() - holders)
    }

    /// Wakes the parked steps whose records are ready.
    pub(crate) fn release(&mut self, records: &[StepRecord]) {
        let ready = records.iter().filter(|record| is_ready(record));
        let ready: BTreeMap<&str, &StepRecord> = ready.map(|record| (record.name.as_str(), record)).collect();
        for step in self.steps.values_mut().filter(|step| step.phase == Phase::Parked) {
            if let Some(&record) = ready.get(step.name.as_str()) {
                (step.phase, step.ready) = (Phase::Active, Some(Box::new(record.clone())));
                step.waker.wake_by_ref();
            }
        }
    }

    pub(crate) fn take_ready(&mut self, ticket: Ticket) -> Option<StepRecord> {
        self.steps.get_mut(&ticket)?.ready.take().map(|record| *record)
    }
}

/// Returns true if a step has ended, or its next try is due (W16 in `docs/internals/rules.md`).
fn is_ready(record: &StepRecord) -> bool {
    record.began.is_some() && (record.outcome.is_some() || (record.tries > 0 && !record.is_resting))
}

/// A step that has missed so many roll calls would keep its attempt from ever ending.
const MISSED_CALLS_MAX: u8 = 3;
