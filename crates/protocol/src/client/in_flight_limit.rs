//! The number of writes that a client keeps in flight.
//!
//! A session allows at most `WINDOW` unanswered writes, which bounds the responses that the cluster must store for one
//! client. A slow cluster, for example an unoptimised build on a busy machine, needs a lower limit. Writes in flight
//! delay the leader's heartbeats, and a leader that works on them for an election timeout loses its role. So the limit
//! follows the time that responses take, as in TCP Vegas: it doubles with every round of quick responses and halves
//! with every round of slow ones.
//!
//! # Invariants
//!
//! * The limit is between [`MIN_LIMIT`] and [`WINDOW`], so that a client always makes progress.

use std::time::Duration;

use tenure_state::bounds::WINDOW;

/// The limit, and the response time on which it depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct InFlightLimit {
    /// A response that takes no longer is quick. One that takes more than twice as long is slow.
    quick: Duration,
    /// The limit in units of half a write, because each slow response lowers it by half a write.
    half_writes: u64,
}

impl InFlightLimit {
    /// Creates the limit of a new client. `timeout` is the time after which a silent node counts as lost: two election
    /// timeouts.
    pub(super) fn new(timeout: Duration) -> Self {
        Self { quick: timeout / 8, half_writes: 2 * INITIAL_LIMIT }
    }

    /// Returns the number of writes that may be in flight.
    pub(super) fn limit(&self) -> usize {
        usize::try_from(self.half_writes / 2).expect("it is at most the window")
    }

    /// Records that a write was answered after this time.
    pub(super) fn on_answer(&mut self, took: Duration) {
        if took <= self.quick {
            self.half_writes = (self.half_writes + 2).min(2 * WINDOW);
        } else if took > 2 * self.quick {
            self.half_writes = (self.half_writes - 1).max(2 * MIN_LIMIT);
        }
    }

    /// Records that a write was not answered in time.
    pub(super) fn on_silence(&mut self) {
        self.half_writes = 2 * MIN_LIMIT;
    }
}

/// The limit of a client that knows nothing of the cluster yet.
const INITIAL_LIMIT: u64 = 32;

/// The smallest limit.
const MIN_LIMIT: u64 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    #[test]
    fn a_round_of_quick_answers_doubles_the_limit_and_a_round_of_slow_ones_halves_it() {
        let mut in_flight = InFlightLimit::new(TIMEOUT);
        let round =
            |in_flight: &mut InFlightLimit, took| (0..in_flight.limit()).for_each(|_| in_flight.on_answer(took));
        round(&mut in_flight, TIMEOUT / 100);
        assert_eq!(in_flight.limit(), 2 * INITIAL_LIMIT as usize);
        round(&mut in_flight, TIMEOUT / 5);
        assert_eq!(in_flight.limit(), 2 * INITIAL_LIMIT as usize, "neither quick nor slow");
        round(&mut in_flight, TIMEOUT);
        assert_eq!(in_flight.limit(), INITIAL_LIMIT as usize);
    }

    #[test]
    fn the_limit_stays_within_its_bounds() {
        let mut in_flight = InFlightLimit::new(TIMEOUT);
        (0..10_000).for_each(|_| in_flight.on_answer(Duration::ZERO));
        assert_eq!(in_flight.limit() as u64, WINDOW);
        in_flight.on_silence();
        (0..10_000).for_each(|_| in_flight.on_answer(TIMEOUT));
        assert_eq!(in_flight.limit() as u64, MIN_LIMIT);
    }
}
