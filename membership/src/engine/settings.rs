//! The settings of foca, the library that implements SWIM, derived from the timers and the size of the cluster.

use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::PeriodicParams;

use crate::packet::MAX_BODY;
use crate::timing::GossipTiming;

/// Returns foca's settings for these timers. The packet size never changes, because foca cannot take a larger one.
pub(super) fn foca_config(timing: &GossipTiming) -> foca::Config {
    let fanout = NonZeroUsize::new(timing.fanout).unwrap_or(NonZeroUsize::MIN);
    foca::Config {
        probe_period: timing.probe_period,
        probe_rtt: timing.probe_rtt,
        num_indirect_probes: NonZeroUsize::new(3).expect("three is not zero"),
        max_transmissions: NonZeroU8::new(TRANSMISSIONS).expect("sixteen is not zero"),
        suspect_to_down_after: timing.suspicion,
        // The engine forgets members itself, so that no timer waits for a day.
        remove_down_after: None,
        max_packet_size: NonZeroUsize::new(MAX_BODY).expect("a packet has a size"),
        notify_down_members: true,
        periodic_announce: Some(PeriodicParams { frequency: ANNOUNCE_EVERY, num_members: NonZeroUsize::MIN }),
        // The engine contacts down members itself, in `sync_with_absent`. Unlike foca, it also contacts seeds, and
        // continues when no member is active.
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams { frequency: timing.gossip, num_members: fanout }),
    }
}

/// Returns foca's settings for a node with `others` active members. News needs more rounds to reach a larger cluster,
/// so it is sent once more from 256 members on, twice more from 512 on, and so on.
pub(super) fn sized_config(timing: &GossipTiming, others: usize) -> foca::Config {
    let config = foca_config(timing);
    let more = u8::try_from((others / 128).max(1).ilog2()).unwrap_or(u8::MAX);
    foca::Config { max_transmissions: config.max_transmissions.saturating_add(more), ..config }
}

/// Number of times that each piece of news is sent. foca's own formula gives two for three nodes, and news gets lost.
const TRANSMISSIONS: u8 = 16;

/// Time between two requests to a random member for the members that it knows.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(30);
