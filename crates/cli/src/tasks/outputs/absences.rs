//! Tracks how long to wait for a node whose output files cannot be read. The node may only be restarting, so its
//! outputs count as missing only after [`ABSENCE_MAX`].
//!
//! Each member of the cluster gets its own wait. After a restore, however, a job's outputs may name hundreds of nodes
//! that the cluster does not know, and waiting for each of them in turn would take hours. So all unknown nodes share
//! one wait. That is long enough for each of them, because all had the same chance to join the cluster during that
//! time.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The nodes whose files could not be read.
#[derive(Default)]
pub(super) struct Absences {
    /// The start of the wait for each node.
    nodes: HashMap<String, Instant>,
    /// The start of the wait for unknown nodes.
    shared: Option<Instant>,
}

impl Absences {
    /// Returns the start of the wait for a node, if a read has failed before.
    pub(super) fn since(&self, node: &str) -> Option<Instant> {
        self.nodes.get(node).copied()
    }

    /// Notes a read that has failed. Returns the start of the wait for its node.
    pub(super) fn begin(&mut self, node: &str, is_unknown: bool, now: Instant) -> Instant {
        self.shared.take_if(|since| now.duration_since(*since) >= SHARED_MAX);
        *self
            .nodes
            .entry(node.to_owned())
            .or_insert_with(|| if is_unknown { *self.shared.get_or_insert(now) } else { now })
    }

    /// Notes that a file of this node was read.
    pub(super) fn end(&mut self, node: &str) {
        let was_in_shared_wait = self.nodes.remove(node) == self.shared;
        // An unknown node has joined after all, so others may follow. The next unknown node gets a full wait again.
        if was_in_shared_wait {
            self.shared = None;
        }
    }
}

/// Time for which the node of a file may be absent before its outputs count as missing.
pub(super) const ABSENCE_MAX: Duration = Duration::from_secs(15);

/// Time after which an unknown node gets a new wait, because the cluster may have restarted.
const SHARED_MAX: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_nodes_share_a_wait() {
        let (mut absences, start) = (Absences::default(), Instant::now());
        let (next, late) = (start + ABSENCE_MAX, start + SHARED_MAX);
        assert_eq!(absences.begin("a", true, start), start);
        assert_eq!(absences.begin("b", true, next), start);
        assert_eq!(absences.begin("c", false, next), next);
        assert_eq!(absences.begin("d", true, late), late);
        absences.end("d");
        assert_eq!(absences.begin("d", true, late + ABSENCE_MAX), late + ABSENCE_MAX);
    }
}
