//! Detects heavy packet loss on the links of this node. Each link is sampled periodically, and a packet counts as lost
//! if TCP has retransmitted it.
//!
//! The peer's kernel acknowledges data even for a process that is busy or paused, so load does not look like loss. A
//! short outage causes many retransmissions, too. The loss therefore counts only if it appears in many samples.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use tenure_protocol::NodeId;

/// A link that loses many packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PacketLoss {
    /// The node to which the packets were sent.
    pub node: NodeId,
    /// The lost share of the packets with data, in percent.
    pub percent: u8,
}

/// The samples of the last [`WINDOW`], for each node whose link has lost a packet in that time. They are kept when the
/// link reconnects.
#[derive(Default)]
pub(super) struct PacketLosses(BTreeMap<NodeId, VecDeque<LossSample>>);

struct LossSample {
    at: Instant,
    sent: u32,
    lost: u32,
}

impl PacketLosses {
    /// Notes the numbers of packets that the link to `node` has sent and lost since its last sample.
    pub(super) fn note(&mut self, node: NodeId, sent: u32, lost: u32, now: Instant) {
        if lost > 0 || self.0.contains_key(&node) {
            let samples = self.0.entry(node).or_default();
            samples.retain(|sample| now - sample.at < WINDOW);
            samples.push_back(LossSample { at: now, sent, lost });
        }
    }

    /// Returns the heaviest loss, and forgets the links that have recovered.
    pub(super) fn heaviest(&mut self, now: Instant) -> Option<PacketLoss> {
        self.0.retain(|_, samples| {
            samples.retain(|sample| now - sample.at < WINDOW);
            samples.iter().any(|sample| sample.lost > 0)
        });
        let heavy = |(node, samples): (&NodeId, _)| Some(PacketLoss { node: *node, percent: heavy_percent(samples)? });
        self.0.iter().filter_map(heavy).max_by_key(|loss| loss.percent)
    }
}

/// Returns the percentage of lost packets, if the loss is both lasting and heavy.
fn heavy_percent(samples: &VecDeque<LossSample>) -> Option<u8> {
    let sent: u64 = samples.iter().map(|sample| u64::from(sample.sent)).sum();
    let lost: u64 = samples.iter().map(|sample| u64::from(sample.lost)).sum();
    let percent = (lost * 100).checked_div(sent)?.min(100) as u8;
    let is_lasting = samples.iter().filter(|sample| sample.lost > 0).count() >= LOSSY_SAMPLES_MIN;
    (is_lasting && lost >= LOST_MIN && percent >= HEAVY_PERCENT).then_some(percent)
}

/// The interval between two samples of a link.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// The time for which a sample counts.
const WINDOW: Duration = Duration::from_secs(20);

/// The minimum number of samples with a loss for the loss to count as lasting.
const LOSSY_SAMPLES_MIN: usize = 6;

/// The number of lost packets below which the share is not significant. An idle link sends very few packets.
const LOST_MIN: u64 = 10;

/// The share at which a loss counts as heavy. TCP itself causes about one percent when it saturates a path.
const HEAVY_PERCENT: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the reported share after each sample, given as the numbers of sent and lost packets.
    fn reported(samples: impl IntoIterator<Item = (u32, u32)>) -> Vec<Option<u8>> {
        let (mut losses, mut now) = (PacketLosses::default(), Instant::now());
        let step = |(sent, lost)| {
            now += SAMPLE_INTERVAL;
            losses.note(NodeId(2), sent, lost, now);
            losses.heaviest(now).map(|loss| loss.percent)
        };
        samples.into_iter().map(step).collect()
    }

    #[test]
    fn a_lasting_loss_is_reported_until_it_ends() {
        let found = reported([(50, 10); 10].into_iter().chain([(50, 0); 5]));
        assert_eq!(found[4..6], [None, Some(20)]);
        assert_eq!(found[13..], [Some(12), None]);
    }

    #[test]
    fn a_short_outage_a_light_loss_and_an_idle_link_are_not_reported() {
        let outage = [(50, 0), (90, 70), (90, 90), (90, 30)].into_iter().chain([(50, 0); 10]);
        for found in [reported(outage), reported([(10_000, 150); 20]), reported([(2, 1); 9])] {
            assert!(found.iter().all(Option::is_none), "{found:?}");
        }
    }
}
