//! The local time of a tick, by which nodes with different time zone data agree on the ticks that have run.
//!
//! Suppose that a country has moved its clocks, and only some voters know it. For `0 8,9 * * *`, one voter plans the
//! run of 08:00 for the moment at which the next leader's clocks show 07:00 or 09:00. That moment alone does not say
//! which run it is. So the node that plans a tick stores its local time, too, and every leader continues with the
//! first local time after it. The tick itself runs at the moment that was planned.
//!
//! A tick has no local time if its schedule follows elapsed time, if it was planned before cluster version 12 or by a
//! client of that age, or if the schedule has just returned after a wrong clock (see `returns`). The leader then
//! continues from its moment.
//!
//! # Invariants
//!
//! * While the timing is unchanged, no client moves a schedule back to an earlier local time.

use serde::{Deserialize, Serialize};

use crate::types::UnixTime;

/// A time on the clocks of a schedule's time zone, in milliseconds since they showed the beginning of 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LocalTime(pub u64);

/// A tick, as one node has computed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PlannedTick {
    /// The moment at which it is due.
    pub at: UnixTime,
    /// The time that the cron expression names. The clocks may skip that time.
    pub local_time: Option<LocalTime>,
}

/// A function that returns the next tick of a cron expression in a time zone. It follows the given tick in its moment,
/// and in its local time if it has one.
pub type NextDate = fn(&str, &str, PlannedTick) -> Option<PlannedTick>;

impl From<UnixTime> for PlannedTick {
    fn from(at: UnixTime) -> Self {
        Self { at, local_time: None }
    }
}

impl PlannedTick {
    /// Returns the tick that replaces this stored one if a client defines the same timing again, and has computed
    /// `first`. A tick that is due is not lost, and an interval does not begin again.
    pub(super) fn redefined(self, first: Self) -> Self {
        if self.local_time.is_some() || self.at < first.at { self } else { first }
    }

    /// Returns the tick that replaces this stored one if a client resumes the schedule, and has computed `first`.
    pub(super) fn resumed(self, first: Self) -> Self {
        let may_have_run = match (first.local_time, self.local_time) {
            (_, None) => false,
            (Some(first), Some(stored)) => first < stored,
            (None, Some(_)) => first.at <= self.at,
        };
        if may_have_run { Self { at: self.at.max(first.at), ..self } } else { first }
    }
}
