//! Timers of the failure detector, which is built on foca, a library that implements SWIM.
//!
//! The values were measured in a simulation of foca with packet loss and stalls. With `LAN` and five nodes, all nodes
//! know of a crash after 1.4 s on average. This costs ten packets per second and node. There is no false alarm at 10 %
//! loss or when a node stalls for one second. Halving all timers doubles the cost and halves the tolerated stall.
//!
//! # Invariants
//!
//! * A direct probe times out before the next probe begins, so that there is time for the indirect one.
//! * Every piece of news is sent at least fifteen times before it is dropped. With foca's own formula, small clusters
//!   lose news.

use std::time::Duration;

/// The timers of the failure detector. Every node of a cluster should use the same.
///
/// The values hold for up to 16 nodes. Beyond that, `suspicion`, `gossip` and `sync` grow with the logarithm of the
/// size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipTiming {
    /// Time between two probes. Each one goes to a random member.
    pub probe_period: Duration,
    /// Time limit of a direct probe. After it, other members are asked to probe too.
    pub probe_rtt: Duration,
    /// Time for a suspected member to refute the suspicion.
    pub suspicion: Duration,
    /// Time between two rounds of gossip.
    pub gossip: Duration,
    /// Number of members that get each round of gossip.
    pub fanout: usize,
    /// Time between two attempts to join, as long as no node answers.
    pub rejoin: Duration,
    /// Time between two comparisons of the whole member table with a random member.
    pub sync: Duration,
    /// Time between two attempts to reach a member that is down, or a seed (an address to join at) at which no active
    /// member is known.
    pub sync_down: Duration,
    /// Time until an absent member that stores the replicated log is forgotten.
    pub forget: Duration,
    /// Time until a member that is down is forgotten, if it does not store the log.
    pub forget_down: Duration,
    /// Time until a member that has left is forgotten, if it does not store the log.
    pub forget_left: Duration,
}

impl GossipTiming {
    /// For tests and experiments on one machine. A crash is known after 0.7 s, but a stall of one second counts as a
    /// crash.
    pub const DEV: Self = Self {
        probe_period: Duration::from_millis(100),
        probe_rtt: Duration::from_millis(33),
        suspicion: Duration::from_millis(500),
        gossip: Duration::from_millis(100),
        rejoin: Duration::from_millis(250),
        sync_down: Duration::from_millis(2500),
        ..Self::LAN
    };
    /// The default, for one data centre.
    pub const LAN: Self = Self {
        probe_period: Duration::from_millis(200),
        probe_rtt: Duration::from_millis(66),
        suspicion: Duration::from_secs(1),
        gossip: Duration::from_millis(100),
        fanout: 3,
        rejoin: Duration::from_millis(500),
        sync: Duration::from_secs(10),
        sync_down: Duration::from_secs(5),
        forget: Duration::from_hours(24),
        forget_down: Duration::from_hours(1),
        forget_left: Duration::from_mins(5),
    };
    /// For several data centres.
    pub const WAN: Self = Self {
        probe_period: Duration::from_secs(5),
        probe_rtt: Duration::from_secs(3),
        suspicion: Duration::from_secs(30),
        gossip: Duration::from_millis(500),
        fanout: 4,
        rejoin: Duration::from_secs(1),
        sync: Duration::from_secs(30),
        sync_down: Duration::from_secs(15),
        ..Self::LAN
    };

    /// Checks that the timers fit together.
    ///
    /// # Errors
    ///
    /// A message that describes the problem.
    pub fn validate(&self) -> Result<(), String> {
        let all = [self.probe_rtt, self.suspicion, self.gossip, self.rejoin, self.sync, self.sync_down, self.forget];
        if all.iter().chain(&[self.forget_down, self.forget_left]).any(Duration::is_zero) || self.fanout == 0 {
            return Err("every timer and the fanout must be greater than zero".into());
        }
        if self.probe_rtt >= self.probe_period {
            return Err(format!(
                "a direct probe of {:?} leaves no time for the indirect one in a period of {:?}",
                self.probe_rtt, self.probe_period
            ));
        }
        Ok(())
    }
}

impl Default for GossipTiming {
    fn default() -> Self {
        Self::LAN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inconsistent_timing_is_refused_in_words() {
        assert_eq!(GossipTiming::DEV.validate(), Ok(()));
        assert_eq!(GossipTiming::LAN.validate(), Ok(()));
        assert_eq!(GossipTiming::WAN.validate(), Ok(()));
        let hasty = GossipTiming { probe_rtt: Duration::from_millis(250), ..GossipTiming::LAN };
        assert!(hasty.validate().unwrap_err().contains("leaves no time"));
        let never = GossipTiming { gossip: Duration::ZERO, ..GossipTiming::LAN };
        assert!(never.validate().unwrap_err().contains("greater than zero"));
    }
}
