//! The passage of an attempt through its steps: their order, and the loops that its waits for signals form.
//!
//! Suppose that a handler waits for `item-1`, `item-2` and `item-3`. Waits whose names differ only in digits form a
//! *loop*. If a deployment shortens that loop, a signal that the task has already received would be dropped.
//! `steps::dropped_signals` detects this by comparing the stored steps with the path that is recorded here.

use std::collections::BTreeMap;

use protocol::state::{StepOutcome, StepRecord};

/// The steps that an attempt has reached, and the waits for signals that have returned to its handler.
#[derive(Default)]
pub(crate) struct Passage {
    /// The names of the steps, in the order in which the handler has reached them.
    pub(crate) path: Vec<String>,
    /// The greatest [`StepRecord::end_order`] of the waits.
    pub(crate) last_wait: u32,
    /// The waits, by their names without digits.
    loops: BTreeMap<String, Vec<PassedWait>>,
}

/// A wait for signals that has returned to the handler.
#[derive(Clone, Copy)]
pub(crate) struct PassedWait {
    /// The position of the wait in the order in which the cluster recorded the steps.
    pub(crate) number: u32,
    /// Its position in the order in which the steps ended, or zero if the cluster has not numbered its end.
    pub(crate) end_order: u32,
    /// False after a timeout.
    pub(crate) has_value: bool,
    /// The length of [`Passage::path`] when the wait returned.
    pub(crate) place: usize,
}

impl PassedWait {
    pub(crate) fn of(record: &StepRecord) -> Self {
        let has_value = matches!(record.outcome, Some(StepOutcome::Value(_)));
        Self { number: record.number, end_order: record.end_order, has_value, place: 0 }
    }
}

impl Passage {
    /// Notes that a wait returns to the handler.
    pub(crate) fn note_wait(&mut self, name: &str, wait: PassedWait) {
        if wait.end_order > 0 {
            self.last_wait = self.last_wait.max(wait.end_order);
            let place = self.path.len();
            self.loops.entry(without_digits(name)).or_default().push(PassedWait { place, ..wait });
        }
    }

    pub(crate) fn waits(&self) -> impl Iterator<Item = &PassedWait> {
        self.loops.values().flatten()
    }

    /// Returns the waits whose names differ from this one only in digits, in their order.
    pub(crate) fn loop_of(&self, name: &str) -> &[PassedWait] {
        self.loops.get(&without_digits(name)).map(Vec::as_slice).unwrap_or_default()
    }
}

fn without_digits(name: &str) -> String {
    name.chars().filter(|sign| !sign.is_ascii_digit()).collect()
}
