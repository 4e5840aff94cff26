//! A limit on the warnings about refused processes, so that they cannot fill a log.
//!
//! Suppose that a process with the wrong secret keeps contacting this node. The links and gossip refuse it each time,
//! but should log that only once for each address and reason.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The warnings that were logged, each with its address and reason.
#[derive(Debug, Default)]
pub struct Warnings {
    logged: BTreeSet<(IpAddr, String)>,
    /// The time of the first warning in `logged`.
    since: Option<Instant>,
}

impl Warnings {
    /// Records a warning, and returns true if it should be logged: it is new, and the list is not full. A full list is
    /// cleared ten minutes after its first warning, so a flood from forged addresses cannot hide a real mistake for
    /// long.
    pub fn is_new(&mut self, now: Instant, from: IpAddr, why: &str) -> bool {
        if self.logged.len() >= WARNINGS_MAX {
            if self.since.is_some_and(|since| now < since + SILENCE) {
                return false;
            }
            *self = Self::default();
        }
        self.since.get_or_insert(now);
        self.logged.insert((from, why.to_owned()))
    }

    /// Returns the reasons that were logged.
    pub fn reasons(&self) -> impl Iterator<Item = &str> {
        self.logged.iter().map(|(_, why)| why.as_str())
    }
}

/// Maximum number of warnings within [`SILENCE`].
const WARNINGS_MAX: usize = 256;

/// The time after its first warning at which a full list is cleared.
const SILENCE: Duration = Duration::from_mins(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_warnings_hides_others_only_for_a_while() {
        let (mut warnings, now, from) = (Warnings::default(), Instant::now(), IpAddr::from([127, 0, 0, 1]));
        assert_eq!([(); 2].map(|()| warnings.is_new(now, from, "twice")), [true, false]);
        let logged = (0..1_000).filter(|number| warnings.is_new(now, from, &number.to_string())).count();
        assert_eq!(logged, WARNINGS_MAX - 1);
        assert!(warnings.is_new(now + SILENCE, from, "a real mistake"));
    }
}
