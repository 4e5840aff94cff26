//! The bookkeeping of maintenance passes. A pass is a run over all files of this node, which repairs their copies,
//! hands them over, or removes the files of erased tasks.
//!
//! Another node orders a pass, and then polls for its result with the same request. A random number, the *round*, names
//! each order, so that a poll does not order another pass.
//!
//! # Invariants
//!
//! * An order is served by a pass that begins after its first request. So the pass covers everything that has happened
//!   before that request.
//! * A node makes one pass of each kind at a time, and all orders that wait share the next one.

use std::collections::VecDeque;

use super::{Backlog, MaintenancePass};

/// The passes of all kinds.
#[derive(Default)]
pub(super) struct Passes([PassSeries; MaintenancePass::ALL.len()]);

/// The passes of one kind. They are numbered from one.
#[derive(Default)]
pub(super) struct PassSeries {
    /// The most recent rounds, each with the number of the pass that serves it.
    rounds: VecDeque<(u64, u64)>,
    /// The number of the last pass that was ordered.
    ordered: u64,
    /// The number of the last pass that has begun.
    begun: u64,
    /// The number of the last pass that has ended.
    ended: u64,
    /// The last report of any pass.
    progress: Backlog,
    /// The result of the last pass that has ended.
    result: Backlog,
}

impl Passes {
    pub(super) fn get(&self, pass: MaintenancePass) -> &PassSeries {
        &self.0[pass as usize]
    }

    pub(super) fn get_mut(&mut self, pass: MaintenancePass) -> &mut PassSeries {
        &mut self.0[pass as usize]
    }
}

impl PassSeries {
    /// Orders a pass that has not begun yet, and returns its number.
    pub(super) fn order(&mut self) -> u64 {
        self.ordered = self.begun + 1;
        self.ordered
    }

    /// Orders a pass for a new round. A known round only moves to the front of `rounds`, so that it is forgotten last.
    pub(super) fn order_round(&mut self, round: u64) {
        let known = self.rounds.iter().position(|(known, _)| *known == round);
        let entry = known.and_then(|index| self.rounds.remove(index)).unwrap_or_else(|| (round, self.order()));
        self.rounds.push_front(entry);
        self.rounds.truncate(ROUNDS_MAX);
    }

    /// Returns true if the next pass is ordered and begins now.
    pub(super) fn begin(&mut self) -> bool {
        let begins = self.ended == self.begun && self.ordered > self.begun;
        self.begun += u64::from(begins);
        begins
    }

    /// Notes the files that the running pass still has to deal with.
    pub(super) fn report(&mut self, files: u64, bytes: u64) {
        self.progress = Backlog { files, bytes, ..Backlog::default() };
    }

    /// Ends the running pass. `obstacle` is the reason why it could not finish its work, if any.
    pub(super) fn end(&mut self, obstacle: Option<String>) {
        (self.ended, self.result) = (self.begun, Backlog { obstacle, ..self.progress });
    }

    /// Returns the result of the pass with this number or of a later one, if that pass has ended.
    pub(super) fn result(&self, number: u64) -> Option<&Backlog> {
        (self.ended >= number).then_some(&self.result)
    }

    /// Returns the result of the pass that serves a round, or the current progress if that pass has not ended.
    pub(super) fn backlog(&self, round: u64) -> Backlog {
        let number = self.rounds.iter().find(|(known, _)| *known == round).map(|(_, number)| *number);
        let result = number.and_then(|number| self.result(number)).cloned();
        result.unwrap_or(Backlog { is_working: true, obstacle: None, ..self.progress })
    }
}

/// Maximum number of rounds of one kind that a node remembers. A forgotten round orders another pass.
const ROUNDS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_that_arrive_during_a_pass_share_the_next_one() {
        let mut passes = PassSeries::default();
        passes.order_round(7);
        assert!(passes.begin());
        [8, 7, 9].into_iter().for_each(|round| passes.order_round(round));
        assert!(!passes.begin());
        passes.report(3, 30);
        passes.end(None);
        assert_eq!([7, 8, 9].map(|round| passes.backlog(round).is_working), [false, true, true]);
        assert_eq!(passes.backlog(7).files, 3);
        assert!(passes.begin());
        passes.end(None);
        assert!(!passes.backlog(8).is_working && !passes.backlog(9).is_working && !passes.begin());
    }
}
