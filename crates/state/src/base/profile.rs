//! The timers of a node, with three ready-made profiles.
//!
//! The formulas use the letters of the fields of `Profile`: H is the heartbeat interval, P the follower's promise, and
//! E the election timeout. `4E + 2H` is the duration of a slow failover.
//!
//! # Invariants
//!
//! * `2H <= P <= E`: the promise lasts for at least two heartbeats and at most one election timeout.
//! * `session / (1 + rho) - grace - renewal >= 4E + 2H`, where `rho` is the largest difference between clock rates: a
//!   slow failover does not cancel the work of healthy workers. They stop their work one grace period before their
//!   session ends.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Time that a handler has to return after it was told to stop.
pub const GRACE: Duration = Duration::from_millis(100);

/// The largest difference between the clock rates of two nodes, in percent. Writes are safe without this bound. Lease
/// reads and the `until` shown to applications depend on it.
pub const CLOCK_BOUND_PERCENT: u64 = 10;

/// The timers of a node. All nodes of a cluster should use the same values, but safety does not depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Profile {
    /// H: the interval between two heartbeats of the leader to each follower.
    pub heartbeat: Duration,
    /// P: the time after a message of the leader in which a follower helps no other node to be elected. Only a
    /// leadership transfer by that leader ends it early.
    pub promise: Duration,
    /// E: the time without a message of the leader after which an election may begin. The actual timeout is drawn at
    /// random from `E..2E`.
    pub election_timeout: Duration,
    /// The lifetime of a node's session without a renewal. A cluster of more than 64 nodes multiplies this and
    /// `renewal` by up to eight.
    pub session: Duration,
    /// The interval between two renewals of a session.
    pub renewal: Duration,
}

impl Profile {
    /// For tests and experiments on one machine.
    pub const DEV: Self = Self::new(25, 50, 150, 1000, 150);
    /// The default: one data centre.
    pub const LAN: Self = Self::new(50, 100, 500, 3000, 500);
    /// Several data centres.
    pub const WAN: Self = Self::new(250, 500, 2000, 15000, 2500);

    /// Creates a profile from times in milliseconds.
    const fn new(heartbeat: u64, promise: u64, election_timeout: u64, session: u64, renewal: u64) -> Self {
        Self {
            heartbeat: Duration::from_millis(heartbeat),
            promise: Duration::from_millis(promise),
            election_timeout: Duration::from_millis(election_timeout),
            session: Duration::from_millis(session),
            renewal: Duration::from_millis(renewal),
        }
    }

    /// Returns the default lifetime of an application's session. The session is renewed after every third of it. The
    /// lifetime is long enough for a slow failover plus the time after which an unanswered request is sent again.
    #[must_use]
    pub fn application_session(&self) -> Duration {
        (self.session * 2).max(Duration::from_secs(6))
    }

    /// Returns the factor by which a node's session with this time to live was lengthened for a large cluster; see
    /// [`stretch`].
    #[doc(hidden)]
    pub fn stretch_of(&self, ttl: Duration) -> u32 {
        (2..=STRETCH_MAX).rfind(|&factor| self.session.saturating_mul(factor) <= ttl).unwrap_or(1)
    }

    /// Checks the invariants of this module.
    ///
    /// # Errors
    ///
    /// Returns a sentence for the operator that names the values in conflict.
    pub fn validate(&self) -> Result<(), String> {
        let Self { heartbeat, promise, election_timeout, session, renewal } = *self;
        if heartbeat.is_zero() || renewal.is_zero() {
            return Err("heartbeat and renewal must be longer than zero".into());
        }
        let longest = heartbeat.max(promise).max(election_timeout).max(session).max(renewal);
        if longest > Duration::from_hours(24) {
            return Err(format!("a duration in a profile may be a day at most, not {longest:?}"));
        }
        if heartbeat * 2 > promise || promise > election_timeout {
            return Err(format!(
                "the promise ({promise:?}) must lie between two heartbeats ({:?}) and the election timeout ({election_timeout:?})",
                heartbeat * 2
            ));
        }
        let slow_failover = election_timeout * 4 + heartbeat * 2;
        if shortened(session) < renewal + slow_failover + GRACE {
            return Err(format!(
                "a session of {session:?}, renewed every {renewal:?}, is too short: it must outlive a slow failover \
                 ({slow_failover:?}) by the {GRACE:?} that handlers have to return"
            ));
        }
        Ok(())
    }
}

impl Default for Profile {
    fn default() -> Self {
        Self::LAN
    }
}

/// Returns `span / (1 + rho)`. This is the shortest time that one node's clock can measure while another node's clock
/// measures `span`.
#[must_use]
pub fn shortened(span: Duration) -> Duration {
    span.saturating_mul(100) / (100 + u32::try_from(CLOCK_BOUND_PERCENT).expect("a percentage"))
}

/// Returns the factor for the sessions of nodes and for their renewals, in a cluster of this many nodes.
///
/// It grows with the square root of the number of nodes, so that the master's load and the time to detect a dead node
/// grow equally. It has only a few possible values, because each change of the factor writes all node sessions to the
/// log again.
pub fn stretch(nodes: usize) -> u32 {
    match nodes {
        0..=64 => 1,
        65..=256 => 2,
        257..=1_024 => 4,
        _ => STRETCH_MAX,
    }
}

/// The greatest [`stretch`].
const STRETCH_MAX: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shipped_profiles_are_consistent() {
        for profile in [Profile::DEV, Profile::LAN, Profile::WAN] {
            assert_eq!(profile.validate(), Ok(()), "{profile:?}");
        }
    }

    #[test]
    fn a_session_without_a_time_of_its_own_outlives_a_slow_failover() {
        let slow = Profile { election_timeout: Duration::from_secs(4), ..Profile::WAN };
        for profile in [Profile::DEV, Profile::LAN, Profile::WAN, Profile { session: Duration::from_secs(24), ..slow }]
        {
            assert_eq!(profile.validate(), Ok(()), "{profile:?}");
            let ttl = profile.application_session();
            let failover = profile.election_timeout * 4 + profile.heartbeat * 2;
            assert!(shortened(ttl) - ttl / 3 >= failover + profile.election_timeout * 2, "{profile:?}");
        }
    }

    #[test]
    fn an_endless_time_is_refused() {
        let endless = Duration::MAX;
        for profile in [Profile { heartbeat: endless, ..Profile::LAN }, Profile { session: endless, ..Profile::LAN }] {
            assert!(profile.validate().is_err_and(|why| why.contains("a day at most")));
        }
    }

    #[test]
    fn an_inconsistent_profile_is_refused_in_words() {
        let late = Profile { promise: Duration::from_millis(60), ..Profile::LAN };
        assert!(late.validate().unwrap_err().contains("promise"));
        let short = Profile { session: Duration::from_secs(1), ..Profile::LAN };
        assert!(short.validate().unwrap_err().contains("slow failover"));
    }
}
