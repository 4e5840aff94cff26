//! One queue for all timers, in the order of their deadlines: foca's timers, and the engine's own for suspected
//! members. foca is the library that implements SWIM.
//!
//! A suspected member *refutes* the suspicion by gossiping that it is alive. A member that was declared down must
//! instead *renew* its identity, that is, join again.
//!
//! # Invariants
//!
//! * Timers expire in the order of their deadlines, and equal ones in the order in which they were set. foca requires
//!   it.
//! * After a stall of this process, the engine delays all timers by the length of the stall (`shift`), so their order
//!   and distances stay the same.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::Timer;
use tenure_protocol::Nanos;

use crate::identity::Identity;

/// A timer that expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DueTimer {
    /// A timer of foca, except the one for the end of a suspicion.
    Foca(Timer<Identity>),
    /// The time in which a suspected member can refute has expired.
    Suspicion {
        /// foca's timer.
        timer: Timer<Identity>,
        /// Number of times that the engine has delayed this timer because it heard too few other members.
        held: u32,
    },
    /// A member that this node suspects is probed again.
    Recheck {
        /// Its identity.
        name: Identity,
        /// Number of probes that follow this one.
        left: u32,
    },
    /// Another node reported this identity as down, and the member was told. By now it should have renewed its
    /// identity.
    RenewalCheck {
        /// The identity.
        name: Identity,
        /// The number of this check, counted from one.
        tries: u32,
    },
}

/// The queue of timers.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// The timers by their deadline, and then by the order in which they were set.
    queue: BTreeMap<(Nanos, u64), DueTimer>,
    /// The sequence number of the next timer.
    next: u64,
}

impl Timers {
    /// Sets a timer.
    pub(crate) fn set(&mut self, at: Nanos, due: DueTimer) {
        self.queue.insert((at, self.next), due);
        self.next += 1;
    }

    /// Removes and returns the earliest timer if it has expired.
    pub(crate) fn pop(&mut self, now: Nanos) -> Option<DueTimer> {
        let first = self.queue.first_entry()?;
        if first.key().0 > now {
            return None;
        }
        Some(first.remove())
    }

    /// Delays every timer by `span`.
    pub(crate) fn shift(&mut self, span: Duration) {
        let queue = std::mem::take(&mut self.queue);
        self.queue = queue.into_iter().map(|((at, order), due)| ((at + span, order), due)).collect();
    }

    /// Removes every timer.
    pub(crate) fn clear(&mut self) {
        self.queue.clear();
    }

    /// Returns the earliest deadline.
    pub(crate) fn first(&self) -> Option<Nanos> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(token: u8) -> DueTimer {
        DueTimer::Foca(Timer::ProbeRandomMember(token))
    }

    #[test]
    fn timers_come_out_by_deadline_and_then_by_order() {
        let mut timers = Timers::default();
        timers.set(Nanos(20), probe(1));
        timers.set(Nanos(10), probe(2));
        timers.set(Nanos(20), probe(3));
        assert_eq!(timers.pop(Nanos(9)), None);
        assert_eq!(timers.pop(Nanos(30)), Some(probe(2)));
        assert_eq!(timers.pop(Nanos(30)), Some(probe(1)));
        assert_eq!(timers.pop(Nanos(30)), Some(probe(3)));
    }

    #[test]
    fn a_stall_moves_all_timers_alike() {
        let mut timers = Timers::default();
        timers.set(Nanos(10), probe(1));
        timers.set(Nanos(15), probe(2));
        timers.shift(Duration::from_nanos(100));
        assert_eq!(timers.first(), Some(Nanos(110)));
        assert_eq!(timers.pop(Nanos(112)), Some(probe(1)));
        assert_eq!(timers.pop(Nanos(112)), None);
    }
}
