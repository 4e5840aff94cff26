//! Counts of the messages and connections that the links dropped, by reason.

use std::sync::atomic::{AtomicU64, Ordering};

/// The numbers of dropped messages and connections since the start, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DropCounts {
    /// Control messages that were dropped because the window was full.
    pub control_full: u64,
    /// Messages of a link that was replaced by a newer one.
    pub stale: u64,
    /// Envelopes for another receiver, from another sender than the peer of their link, or from another cluster.
    pub foreign: u64,
    /// Frames that are not a valid envelope, or exceed the window.
    pub malformed: u64,
    /// Connections closed before they became a link, because they were silent, invalid or too many.
    pub strangers: u64,
}

/// The reason why a message or connection was dropped.
#[derive(Clone, Copy, Debug)]
pub(super) enum Dropped {
    ControlFull,
    Stale,
    Foreign,
    Malformed,
    Stranger,
}

/// The atomic counters behind [`DropCounts`].
#[derive(Debug, Default)]
pub(super) struct DropCounters {
    control_full: AtomicU64,
    stale: AtomicU64,
    foreign: AtomicU64,
    malformed: AtomicU64,
    strangers: AtomicU64,
}

impl DropCounters {
    pub(super) fn count(&self, why: Dropped) {
        let (counter, label) = match why {
            Dropped::ControlFull => (&self.control_full, "control_full"),
            Dropped::Stale => (&self.stale, "stale"),
            Dropped::Foreign => (&self.foreign, "foreign"),
            Dropped::Malformed => (&self.malformed, "malformed"),
            Dropped::Stranger => (&self.strangers, "stranger"),
        };
        counter.fetch_add(1, Ordering::Relaxed);
        metrics::counter!("tenure_links_dropped_total", "why" => label).increment(1);
    }

    pub(super) fn read(&self) -> DropCounts {
        DropCounts {
            control_full: self.control_full.load(Ordering::Relaxed),
            stale: self.stale.load(Ordering::Relaxed),
            foreign: self.foreign.load(Ordering::Relaxed),
            malformed: self.malformed.load(Ordering::Relaxed),
            strangers: self.strangers.load(Ordering::Relaxed),
        }
    }
}
