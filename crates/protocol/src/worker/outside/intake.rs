//! The readiness of an external program for further attempts, which decides when a queued attempt goes back to the
//! master.
//!
//! The *program* is an external worker. It fetches attempts from its node with long HTTP requests, its *polls*, and the
//! node queues an attempt until then.
//!
//! Suppose that an attempt is queued for a program that has stopped polling. If the program has hung up, or if another
//! program is polling, the attempt goes back after [`PollFacts::FETCH_TIMEOUT`]. The program then counts as *away*, and
//! its slots are not offered until it polls again.
//!
//! A *waiting parent* is an attempt of the program that waits for its child tasks. A program that is ending still takes
//! attempts while it has such parents, because they cannot finish until their children have run.
//!
//! # Invariants
//!
//! * An attempt does not wait long for a program that has stopped fetching, while another one could run it.

use std::time::Duration;

use crate::types::Fence;

/// The facts that a node has from the polls of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PollFacts {
    /// The number of attempts that the program runs at the same time. Zero if it takes no more.
    pub slots: u32,
    /// True if it is ending, and takes attempts only for its waiting parents.
    pub is_closed: bool,
    /// True if its last poll has named waiting parents.
    pub has_parents: bool,
    /// True if it gets no attempts until it polls again.
    is_away: bool,
    /// The highest fence that was *recalled*: the attempts up to it have waited too long for a slot, and go back to the
    /// master. This also applies to an attempt that is queued later.
    recalled: Fence,
    /// The number of polls that wait at the node.
    open_polls: usize,
    /// True if the program has closed the connection of its last poll before the response.
    has_hung_up: bool,
}

impl PollFacts {
    /// The time after which a queued attempt is [overdue](Self::on_overdue).
    pub const FETCH_TIMEOUT: Duration = Duration::from_millis(250);

    /// Creates the facts for a new program. If it is away, its slots are offered from its first poll on.
    #[must_use]
    pub fn new(slots: u32, is_away: bool) -> Self {
        Self {
            slots,
            is_closed: false,
            has_parents: false,
            is_away,
            recalled: Fence(0),
            open_polls: 0,
            has_hung_up: false,
        }
    }

    /// Notes that a poll waits. Returns true if the program was away, so that its slots must be offered again.
    pub fn open_poll(&mut self) -> bool {
        self.open_polls += 1;
        std::mem::take(&mut self.is_away)
    }

    /// Notes the end of a poll. `is_answered` is false if the program has hung up instead.
    pub fn close_poll(&mut self, is_answered: bool) {
        self.open_polls = self.open_polls.saturating_sub(1);
        self.has_hung_up = !is_answered;
    }

    /// Prevents the program from fetching the attempts up to this fence.
    pub fn recall(&mut self, through: Fence) {
        self.recalled = self.recalled.max(through);
    }

    /// Handles an attempt that was not fetched in time. Returns true if it goes back, and the slots must be withdrawn.
    pub fn on_overdue(&mut self, is_another_polling: bool) -> bool {
        let goes_back = !self.is_polling() && (self.has_hung_up || is_another_polling);
        self.is_away |= goes_back;
        goes_back
    }

    /// Returns true if the program may still fetch the attempt with this fence. Otherwise the attempt goes back.
    #[must_use]
    pub fn takes(&self, fence: Fence) -> bool {
        self.slots > 0 && (!self.is_closed || self.has_parents) && fence > self.recalled
    }

    /// Returns true if a poll waits.
    #[must_use]
    pub fn is_polling(&self) -> bool {
        self.open_polls > 0
    }

    /// Returns the number of slots that the node offers for the program.
    #[must_use]
    pub fn offered_slots(&self) -> u32 {
        if self.is_away { 0 } else { self.slots }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overdue_attempt_goes_back_if_its_program_has_hung_up_or_another_one_polls() {
        for (is_answered, is_another_polling, goes_back) in
            [(true, false, false), (true, true, true), (false, false, true)]
        {
            let mut intake = PollFacts::new(2, false);
            intake.open_poll();
            assert!(!intake.on_overdue(true), "its own poll waits");
            intake.close_poll(is_answered);
            assert_eq!(intake.on_overdue(is_another_polling), goes_back);
            assert_eq!(intake.offered_slots() == 0, goes_back);
            assert_eq!((intake.open_poll(), intake.offered_slots()), (goes_back, 2));
        }
    }
}
