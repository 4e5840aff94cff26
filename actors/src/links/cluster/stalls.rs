//! Detection of stalled links, on which the peer's kernel acknowledges nothing.
//!
//! Suppose that a NAT or a firewall forgets a connection. It drops all further packets of that connection, but it would
//! let a new one through. So the dialler connects again as soon as a link stalls, and the new link replaces the old
//! one. Until then the old link stays, because it may only have lost a few packets.
//!
//! A *target* is an address to which this process keeps a link, and its *dialler* is the task that connects to it. This
//! file only marks a link as stalled and wakes the diallers.
//!
//! # Invariants
//!
//! * A peer that is merely busy or paused does not look stalled, because its kernel acknowledges data as long as it has
//!   buffer space for it.
//! * Only the links to dial targets are checked, so the cost does not grow with the size of the cluster.
//! * A replacement that stalls immediately is not replaced for a while. On a path that drops only large packets, a
//!   series of new links would let heartbeats through, and a leader that cannot replicate would never be replaced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::NodeId;
use tokio::time::sleep;

use super::SharedLinkState;
use crate::links::link::Link;

/// The recent progress of the links to one node.
#[derive(Clone, Copy, Debug, Default)]
struct LinkProgress {
    /// The generation of the current link, a number that is greater for each new link of this process.
    generation: u64,
    /// The position in the stream of the oldest unacknowledged byte, if there is one.
    unacknowledged: Option<u64>,
    /// The number of checks in a row that have found this position again.
    unchanged: u32,
    /// The number of checks for which the current link does not count as stalled, because the link that it
    /// replaced had stalled.
    exempt: u32,
}

/// Checks the links to all targets, and wakes the diallers when a link has stalled for `limit`, which is half an
/// election timeout.
pub(super) async fn run(shared: Arc<SharedLinkState>, limit: Duration) {
    let mut known: BTreeMap<NodeId, LinkProgress> = BTreeMap::new();
    loop {
        if shared.targets.lock().is_empty() {
            known.clear();
            wait_for_target(&shared).await;
        }
        sleep(limit / CHECKS).await;
        // The node of a target is the one that should be at its address, or else the one that last responded there.
        let nodes: Vec<NodeId> = shared.targets.lock().values().filter_map(|it| it.expected.or(it.found)).collect();
        let mut links: Vec<Arc<Link>> = nodes.iter().filter_map(|&node| shared.table.link(node)).collect();
        // A node may be a target under two addresses.
        links.sort_by_key(|link| link.peer.node);
        links.dedup_by_key(|link| link.peer.node);
        known.retain(|node, _| nodes.contains(node));
        for link in &links {
            let progress = known.entry(link.peer.node).or_default();
            // `mark_stalled` returns true only the first time for each position, so each stall is handled once.
            if let Some(position) = progress.check(link.peer.generation, link.first_unacknowledged())
                && link.mark_stalled(position)
            {
                // The firewall may have forgotten the other connections, too. Only unacknowledged data shows that, so
                // an empty frame is sent on each link. Then the diallers are woken.
                links.iter().for_each(|other| other.nudge());
                shared.changed();
            }
        }
    }
}

/// Waits until this process dials any address. A node that is alone has no links to check.
async fn wait_for_target(shared: &SharedLinkState) {
    let mut changes = shared.changes.subscribe();
    let has_target = || !shared.targets.lock().is_empty();
    while !has_target() && changes.changed().await.is_ok() {}
}

impl LinkProgress {
    /// Records one check of a link. Returns the position at which it is stalled, if it is.
    fn check(&mut self, generation: u64, unacknowledged: Option<u64>) -> Option<u64> {
        if generation != self.generation {
            // The link was replaced. The new one is exempt if the old one had stalled.
            let exempt = if self.unchanged >= CHECKS { EXEMPT_CHECKS } else { 0 };
            *self = Self { generation, exempt, ..Self::default() };
        }
        let is_unchanged = unacknowledged.is_some() && unacknowledged == self.unacknowledged;
        self.unacknowledged = unacknowledged;
        self.unchanged = if is_unchanged { self.unchanged.saturating_add(1) } else { 0 };
        self.exempt = self.exempt.saturating_sub(1);
        unacknowledged.filter(|_| self.unchanged >= CHECKS && self.exempt == 0)
    }
}

/// The number of checks within the limit. Checks are counted instead of time, so a pause of this process is harmless.
const CHECKS: u32 = 2;

/// The number of checks for which a replacement is exempt: three election timeouts.
const EXEMPT_CHECKS: u32 = 6 * CHECKS;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of the first check that finds the link stalled.
    fn first_stall(progress: &mut LinkProgress, generation: u64, position: impl Fn(u32) -> Option<u64>) -> Option<u32> {
        (1..100).find(|&check| progress.check(generation, position(check)).is_some())
    }

    #[test]
    fn a_link_stalls_only_if_the_same_byte_stays_unacknowledged() {
        assert_eq!(first_stall(&mut LinkProgress::default(), 1, |_| None), None);
        assert_eq!(first_stall(&mut LinkProgress::default(), 1, |check| Some(check.into())), None);
        assert_eq!(first_stall(&mut LinkProgress::default(), 1, |_| Some(7)), Some(CHECKS + 1));
    }

    #[test]
    fn a_replacement_that_stalls_immediately_stays_for_a_while() {
        let mut progress = LinkProgress::default();
        first_stall(&mut progress, 1, |_| Some(7));
        assert_eq!(first_stall(&mut progress, 2, |_| Some(7)), Some(EXEMPT_CHECKS));
        assert_eq!(first_stall(&mut progress, 3, |_| None), None);
        assert_eq!(first_stall(&mut progress, 3, |_| Some(7)), Some(CHECKS + 1));
    }
}
