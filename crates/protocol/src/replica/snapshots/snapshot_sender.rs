//! Sends this node's snapshots to peers, and decides how long an old snapshot is kept.
//!
//! A peer that has fallen far behind needs entries that this node has already removed from its log. It then *fetches*
//! the image of a snapshot, one chunk per request. An image is identified by the last log entry that it covers
//! (`last`), and `place` is the index of a chunk. `wanted` asks the store to read a requested chunk, and `read` sends
//! it.
//!
//! A fetch can take so long that this node saves a newer snapshot meanwhile. The peer still needs the rest of the old
//! image, and then the log entries after it. So the sender tracks the active fetches. `replaced` tells the replica
//! which entries to keep, and `tick` lets the store drop the old image when its last fetch has ended.
//!
//! # Invariants
//!
//! * At most twice [`WANTED_MAX`] chunks are read for one peer, for at most [`PEERS_MAX`] peers.
//! * No peer can hold up the log or the disk forever. Only the present snapshot and the one before it are kept. So once
//!   two newer snapshots exist, a fetched image and the log after it are not protected any more. While any peer
//!   fetches, [`Compaction::while_served`] decides when the next snapshot is due.
//!
//! [`Compaction::while_served`]: crate::replica::Compaction::while_served

use std::time::Duration;

use bytes::Bytes;
use litemap::LiteMap;

use crate::effects::Effects;
use crate::image::{ImageWork, Message, WANTED_MAX};
use crate::types::{Index, LogId, Nanos, NodeId};

/// The peers that fetch images of this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct SnapshotSender {
    /// The time for which a fetch counts as active after its last chunk. The peer asks for the log after the image
    /// within that time, too.
    timeout: Duration,
    /// The number of chunks that the store is reading for each peer.
    reading: LiteMap<NodeId, u32>,
    /// The image of which each peer received a chunk last, and the time.
    served: LiteMap<NodeId, (LogId, Nanos)>,
    /// The previous snapshot, which the store keeps until it is told to drop it.
    former: Option<LogId>,
}

impl SnapshotSender {
    pub(in crate::replica) fn new(timeout: Duration) -> Self {
        Self { timeout, reading: LiteMap::new_vec(), served: LiteMap::new_vec(), former: None }
    }

    /// Handles a peer's request for a chunk.
    pub(in crate::replica) fn wanted(&mut self, from: NodeId, last: LogId, place: u32, effects: &mut Effects) {
        let under_way = self.reading.get(&from).copied().unwrap_or(0);
        if under_way >= 2 * WANTED_MAX || (under_way == 0 && self.reading.len() >= PEERS_MAX) {
            return; // The peer repeats a request that gets no response.
        }
        self.reading.insert(from, under_way + 1);
        effects.images.push(ImageWork::Read { to: from, last, place });
    }

    /// Sends a chunk that the store has read. `found` is the image's number of chunks and the chunk itself, or `None`
    /// if the image is gone, which the peer is then told.
    pub(in crate::replica) fn read(
        &mut self,
        now: Nanos,
        to: NodeId,
        (last, place): (LogId, u32),
        found: Option<(u32, Bytes)>,
        effects: &mut Effects,
    ) {
        if let Some(under_way) = self.reading.get_mut(&to) {
            *under_way -= 1;
            if *under_way == 0 {
                self.reading.remove(&to);
            }
        }
        let message = match found {
            Some((count, chunk)) => {
                self.note_served(now, to, last);
                Message::Chunk { last, place, count, crc: crc32c::crc32c(&chunk), chunk }
            }
            None => Message::Gone { last },
        };
        effects.send(to, message);
    }

    fn note_served(&mut self, now: Nanos, to: NodeId, last: LogId) {
        self.forget_stale(now);
        if self.served.len() < PEERS_MAX || self.served.contains_key(&to) {
            self.served.insert(to, (last, now));
        }
    }

    /// Returns true if any peer fetches an image of this node.
    pub(in crate::replica) fn is_busy(&self, now: Nanos) -> bool {
        self.served.values().any(|(_, at)| now < *at + self.timeout)
    }

    /// Returns true if this peer fetches an image of this node.
    pub(in crate::replica) fn serves(&self, now: Nanos, peer: NodeId) -> bool {
        self.served.get(&peer).is_some_and(|(_, at)| now < *at + self.timeout)
    }

    /// Records that a new snapshot is durable and that the store keeps the previous one. Returns the last entry of the
    /// oldest image that a peer still fetches. The caller must keep the log after that entry.
    pub(in crate::replica) fn replaced(
        &mut self,
        now: Nanos,
        former: Option<LogId>,
        effects: &mut Effects,
    ) -> Option<Index> {
        self.former = former;
        // A peer that fetches an even older image will be told that it is gone.
        self.served.retain(|_, (last, _)| Some(*last) == former);
        self.tick(now, effects);
        self.served.values().map(|(last, _)| last.index).min()
    }

    /// Records that an image of another node has replaced all snapshots in the store.
    pub(in crate::replica) fn installed(&mut self) {
        self.former = None;
        self.served.clear();
    }

    /// Drops the previous snapshot when no peer fetches it any more.
    pub(in crate::replica) fn tick(&mut self, now: Nanos, effects: &mut Effects) {
        self.forget_stale(now);
        if let Some(last) = self.former.take_if(|former| !self.served.values().any(|(last, _)| last == former)) {
            effects.images.push(ImageWork::Forget { last });
        }
    }

    /// Returns the time at which [`SnapshotSender::tick`] has something to do.
    pub(in crate::replica) fn next_deadline(&self) -> Nanos {
        let Some(former) = self.former else { return Nanos::NEVER };
        let fetches = self.served.values().filter(|(last, _)| *last == former);
        // The previous snapshot is dropped when its last fetch times out, or immediately if it has none.
        fetches.map(|(_, at)| *at + self.timeout).max().unwrap_or(Nanos(0))
    }

    fn forget_stale(&mut self, now: Nanos) {
        let timeout = self.timeout;
        self.served.retain(|_, (_, at)| now < *at + timeout);
    }
}

/// The number of peers for which the store reads at the same time, and for whose fetches the log waits.
const PEERS_MAX: usize = 16;
