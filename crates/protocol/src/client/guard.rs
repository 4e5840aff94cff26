//! Guards for work under a lock or another coordination primitive: they decide whether the next step of the work may
//! begin.
//!
//! A *step* is any short piece of the holder's work that cannot be interrupted, such as one poll of a future. It is
//! unrelated to the steps of workflows.
//!
//! A lock ends with its session, and the holder computes that end by its own clock (F10 in `docs/internals/rules.md`).
//! The lock ends earlier if another client releases the holder's claim while the session stays alive. The cluster then
//! tells the holder. A timer is not enough to detect the end: it may be late, and it stands still while the machine
//! sleeps. So the clock is read before each step of the work.
//!
//! # Invariants
//!
//! * A step that takes no longer than the margin ends before the lock does.
//! * A lock that was reported as ended allows no further step, whatever the clock shows.

use std::time::Duration;

use super::message::SessionLoss;
use crate::mutants::{Bug, is_on};
use crate::types::Nanos;

/// The validity of a session of this process, or of a claim under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Validity {
    /// Valid at least until this time, by the holder's clock.
    Until(Nanos),
    /// Ended for this reason.
    Ended(SessionLoss),
}

impl Validity {
    /// Returns the validity of a claim under a session with this validity. `has_ended` is true if the cluster has
    /// reported the end of the claim.
    #[must_use]
    pub fn of_claim(self, has_ended: bool) -> Self {
        match self {
            Self::Until(_) if has_ended && !is_on(Bug::HeedsSessionsOnly) => Self::Ended(SessionLoss::Gone),
            validity => validity,
        }
    }

    /// Returns the time for which the session or claim is certainly still valid.
    #[must_use]
    pub fn left(self, now: Nanos) -> Duration {
        match self {
            Self::Until(until) => until.since(now),
            Self::Ended(_) => Duration::ZERO,
        }
    }
}

/// The safety margin before the end of a lock or another primitive, and the interval of checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuardPolicy {
    /// The time before the end of the lock at which the work stops. It covers one step and a late scheduler.
    pub margin: Duration,
    /// The longest time between two checks of the clock.
    pub look: Duration,
}

impl GuardPolicy {
    /// For something that ends exactly with its session.
    pub const SESSION: Self = Self { margin: Duration::ZERO, look: Duration::from_millis(100) };
    /// For work within this process, which stops between two steps.
    pub const WORK: Self = Self { margin: Duration::from_millis(20), look: Duration::from_millis(100) };
    /// For a command in a process of its own, which is killed.
    pub const COMMAND: Self = Self { margin: Duration::from_millis(100), look: Duration::from_millis(50) };

    /// Returns the time of the next check if a step may begin at `now`. The caller also checks before each further
    /// step.
    ///
    /// # Errors
    ///
    /// Returns the reason why no step may begin any more.
    pub fn step(self, validity: Validity, now: Nanos) -> Result<Nanos, SessionLoss> {
        let end = match validity {
            Validity::Until(until) if is_on(Bug::MarginBehindTheEnd) => until + self.margin,
            Validity::Until(until) => until - self.margin,
            Validity::Ended(why) => return Err(why),
        };
        if end <= now && !is_on(Bug::WorksUntilTold) {
            return Err(SessionLoss::Silence);
        }
        Ok(end.min(now + self.look))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Returns the result of a step for times in milliseconds.
    fn may_step(until: u64, now: u64) -> Result<u64, SessionLoss> {
        let validity = Validity::Until(Nanos(until * MS));
        GuardPolicy::WORK.step(validity, Nanos(now * MS)).map(|look| look.0 / MS)
    }

    #[test]
    fn work_goes_on_until_a_margin_before_the_end_and_asks_again_then() {
        assert_eq!(may_step(1_000, 0), Ok(100));
        assert_eq!(may_step(1_000, 900), Ok(980));
        assert_eq!(may_step(1_000, 979), Ok(980));
        assert_eq!(may_step(1_000, 980), Err(SessionLoss::Silence));
        assert_eq!(may_step(1_000, 5_000), Err(SessionLoss::Silence), "also after a sleep");
        assert_eq!(
            may_step(10, 0),
            Err(SessionLoss::Silence),
            "a right that lasts no longer than the margin allows nothing"
        );
    }

    #[test]
    fn a_claim_that_has_ended_allows_nothing_though_its_session_lives() {
        let session = Validity::Until(Nanos(1_000 * MS));
        assert_eq!(session.of_claim(false), session);
        let claim = session.of_claim(true);
        assert_eq!(GuardPolicy::WORK.step(claim, Nanos(0)), Err(SessionLoss::Gone));
        assert_eq!((claim.left(Nanos(0)), session.left(Nanos(MS))), (Duration::ZERO, Duration::from_millis(999)));
    }

    #[test]
    fn the_end_of_the_session_says_why_whatever_became_of_the_claim() {
        let ended = Validity::Ended(SessionLoss::Closed);
        assert_eq!(GuardPolicy::SESSION.step(ended.of_claim(true), Nanos(0)), Err(SessionLoss::Closed));
    }
}
