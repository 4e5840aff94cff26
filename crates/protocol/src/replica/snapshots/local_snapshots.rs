//! Images that this node saves as its own snapshot or receives from a leader. [`super::snapshot_sender`] handles the
//! images that it sends. An *image* is the encoded state, divided into chunks.
//!
//! A follower that lacks entries which the leader has already removed must fetch the leader's snapshot. The replica
//! then calls these methods, most of which are named after the event that they handle:
//!
//! 1. `named`: the leader has announced (*named*) a snapshot. The follower begins to ask for a few chunks at a time.
//! 2. `chunk`: a chunk has arrived, and goes to a decoder and to the store. Its `place` is its index in the image.
//! 3. `staged`: the store has written (*staged*) a chunk to disk. After the last one, the decoded state is ready.
//! 4. `installing`: consensus has accepted the image, and has asked the store to make the installation durable.
//! 5. `install`: the store has done so, and the replica takes the state.
//!
//! `tick` requests lost chunks again. While chunks arrive, the follower continues with the image that it has begun,
//! even if the leader names newer ones. Otherwise, it might never complete one.
//!
//! `SnapMeta` describes a snapshot, and its `last` is the last log entry that the snapshot includes.
//!
//! # Invariants
//!
//! * One image is received at a time, from one source. Chunks of two images are never mixed.
//! * At most [`WANTED_MAX`] chunks are requested and not staged.
//! * This node begins no snapshot of its own while it receives an image, and installs no image while it writes a
//!   snapshot.

use std::time::Duration;

use bytes::Bytes;
use litemap::LiteMap;

use crate::durable::SnapMeta;
use crate::effects::Effects;
use crate::image::{ImageWork, Message, WANTED_MAX};
use crate::types::{Index, LogId, Nanos, NodeId};
use tenure_state::{ImageRestorer, State};

use crate::replica::{Compaction, Fetching};

/// The node's own snapshot, and the image that it receives.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct LocalSnapshots {
    /// The time to wait for a response.
    timeout: Duration,
    fetch: Option<IncomingImage>,
    /// The number of fetches so far.
    fetch_count: u64,
    /// A complete and readable image that waits for its installation.
    ready: Option<(SnapMeta, Box<State>)>,
    /// An image that consensus is installing. It becomes the state when the store has made that batch of writes
    /// durable.
    installing: Option<(SnapMeta, Box<State>)>,
    /// The node's own snapshot that the store is writing.
    saving: Option<SnapMeta>,
    applied_since_snapshot: AppliedAmount,
    /// True if the next snapshot does not wait for the thresholds.
    is_urgent: bool,
}

/// An amount of applied log entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct AppliedAmount {
    entries: u64,
    bytes: u64,
}

/// An image that is being received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct IncomingImage {
    from: NodeId,
    meta: SnapMeta,
    /// A newer snapshot that the same source has named since.
    newer: Option<SnapMeta>,
    /// The number of this fetch. It distinguishes the chunks in the store from the chunks of the previous fetch.
    number: u64,
    /// The number of chunks, known from the first one.
    count: Option<u32>,
    /// The number of chunks that were requested. It is set back to `given_to_store` to request the missing ones again.
    requested: u32,
    /// The number of chunks that were given to the store.
    given_to_store: u32,
    /// The number of chunks that are staged.
    staged: u32,
    /// Chunks that arrived out of order.
    out_of_order: LiteMap<u32, Bytes>,
    /// The decoder, which builds the state from the chunks.
    restore: ImageRestorer,
    /// The time at which missing chunks are requested again.
    ask_at: Nanos,
    /// The number of times in a row that no chunk arrived in time.
    timeouts_in_a_row: u32,
}

impl LocalSnapshots {
    pub(in crate::replica) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            fetch: None,
            fetch_count: 0,
            ready: None,
            installing: None,
            saving: None,
            applied_since_snapshot: AppliedAmount::default(),
            is_urgent: false,
        }
    }

    // ---- the node's own snapshot ----

    /// Counts an entry that was applied.
    pub(in crate::replica) fn note_applied(&mut self, bytes: usize) {
        self.applied_since_snapshot.entries += 1;
        self.applied_since_snapshot.bytes += bytes as u64;
    }

    /// Makes a snapshot due, as soon as it would differ from the last one.
    pub(in crate::replica) fn request_snapshot(&mut self) {
        self.is_urgent = true;
    }

    /// Returns true if a snapshot should be written now.
    pub(in crate::replica) fn should_save(&self, compaction: Compaction) -> bool {
        let entries = if self.is_urgent { 1 } else { compaction.entries };
        let is_due =
            self.applied_since_snapshot.entries >= entries || self.applied_since_snapshot.bytes >= compaction.bytes;
        is_due && self.saving.is_none() && self.fetch.is_none() && self.ready.is_none()
    }

    /// Records that consensus has put the received image into a batch. It becomes the state when that batch is durable.
    pub(in crate::replica) fn installing(&mut self) {
        self.installing = self.ready.take();
    }

    /// Gives a frozen copy of the state to the store, which writes it as a snapshot.
    pub(in crate::replica) fn save(&mut self, meta: SnapMeta, state: &State, effects: &mut Effects) {
        self.applied_since_snapshot = AppliedAmount::default();
        self.is_urgent = false;
        self.saving = Some(meta.clone());
        effects.images.push(ImageWork::Save { meta, state: Box::new(state.clone()) });
    }

    /// Returns the description of the snapshot that the store has written.
    pub(in crate::replica) fn saved(&mut self, last: LogId) -> Option<SnapMeta> {
        self.saving.take_if(|meta| meta.last == last)
    }

    // ---- the received image ----

    /// Asks for a snapshot that a leader has named. If an image from this leader is arriving, it only remembers the
    /// newer one. If a complete image waits for its installation, it does nothing.
    pub(in crate::replica) fn named(&mut self, now: Nanos, from: NodeId, meta: SnapMeta, effects: &mut Effects) {
        if self.ready.is_some() || self.installing.is_some() {
            return; // The leader names its snapshot again if this node still needs it after the installation.
        }
        if let Some(fetch) = self.fetch.as_mut().filter(|fetch| fetch.from == from) {
            if meta.last.index <= fetch.meta.last.index {
                return;
            }
            // While chunks arrive, the current image is completed first. A stalled fetch is replaced below.
            if fetch.timeouts_in_a_row == 0 {
                fetch.newer = Some(meta);
                return;
            }
        }
        self.begin(now, from, meta, effects);
    }

    fn begin(&mut self, now: Nanos, from: NodeId, meta: SnapMeta, effects: &mut Effects) {
        self.fetch_count += 1;
        self.fetch = Some(IncomingImage::new(from, meta, self.fetch_count, now));
        self.ask(now, effects);
    }

    /// Handles a message from the source of the image. Returns an error message if the image cannot be used.
    pub(in crate::replica) fn chunk(
        &mut self,
        now: Nanos,
        from: NodeId,
        message: Message,
        effects: &mut Effects,
    ) -> Result<(), String> {
        let Some(fetch) = self.fetch.as_mut().filter(|fetch| fetch.from == from) else { return Ok(()) };
        match message {
            // The source has discarded this image. Continue with the newer one that it has named, if there is one.
            Message::Gone { last } if last == fetch.meta.last => {
                if let Some(newer) = self.fetch.take().and_then(|fetch| fetch.newer) {
                    self.begin(now, from, newer, effects);
                }
            }
            Message::Chunk { last, place, count, crc, chunk } if last == fetch.meta.last => {
                let is_wanted = place >= fetch.given_to_store && place < fetch.requested;
                let is_intact = crc32c::crc32c(&chunk) == crc && place < count;
                if !is_wanted || !is_intact || fetch.count.is_some_and(|known| known != count) {
                    return Ok(()); // It is asked for again if it is still wanted.
                }
                fetch.count = Some(count);
                fetch.out_of_order.insert(place, chunk);
                fetch.ask_at = now + self.timeout;
                fetch.timeouts_in_a_row = 0;
                if let Err(why) = fetch.pass_on_chunks(effects) {
                    self.fetch = None;
                    return Err(format!("the snapshot at {last} from {from} cannot be used: {why}"));
                }
                self.ask(now, effects);
            }
            _ => {}
        }
        Ok(())
    }

    /// Records that the store has staged a chunk. `turn` is the number of the fetch to which the chunk belongs. Chunks
    /// of an earlier fetch are ignored, even if they belong to the same image. The store has dropped them, or does so
    /// with the first chunk of this fetch.
    pub(in crate::replica) fn staged(&mut self, now: Nanos, turn: u64, effects: &mut Effects) -> Result<(), String> {
        let Some(fetch) = self.fetch.as_mut().filter(|fetch| fetch.number == turn) else { return Ok(()) };
        fetch.staged += 1;
        assert!(fetch.staged <= fetch.given_to_store, "staged what was not taken");
        if fetch.count != Some(fetch.staged) {
            self.ask(now, effects);
            return Ok(());
        }
        let IncomingImage { meta, restore, from, .. } = self.fetch.take().expect("seen above");
        let unusable = |why| format!("the snapshot at {} from {from} cannot be used: {why}", meta.last);
        let state = restore.finish().map_err(unusable)?;
        self.ready = Some((meta, Box::new(state)));
        Ok(())
    }

    /// Returns the description of the image that may be installed now, if there is one.
    pub(in crate::replica) fn ready(&self) -> Option<&SnapMeta> {
        self.ready.as_ref().filter(|_| self.saving.is_none()).map(|(meta, _)| meta)
    }

    /// Returns the state of the image that was installed.
    pub(in crate::replica) fn install(&mut self, meta: &SnapMeta) -> Option<State> {
        self.applied_since_snapshot = AppliedAmount::default();
        self.installing.take().filter(|(held, _)| held == meta).map(|(_, state)| *state)
    }

    /// Drops images that end at or before this entry, because the log is committed up to there.
    pub(in crate::replica) fn forget_up_to(&mut self, commit: Index) {
        self.fetch.take_if(|fetch| fetch.meta.last.index <= commit);
        self.ready.take_if(|(meta, _)| meta.last.index <= commit);
    }

    /// Repeats the requests that were lost with the previous link.
    pub(in crate::replica) fn link_up(&mut self, now: Nanos, node: NodeId, effects: &mut Effects) {
        if let Some(fetch) = self.fetch.as_mut().filter(|fetch| fetch.from == node) {
            fetch.requested = fetch.given_to_store;
            self.ask(now, effects);
        }
    }

    /// Requests missing chunks again, and gives up a source that has not answered for long.
    pub(in crate::replica) fn tick(&mut self, now: Nanos, effects: &mut Effects) {
        let Some(fetch) = self.fetch.as_mut().filter(|fetch| now >= fetch.ask_at) else { return };
        if fetch.requested == fetch.given_to_store {
            fetch.ask_at = now + self.timeout;
            return; // The source has sent all that was requested. The disk of this node is slow.
        }
        fetch.timeouts_in_a_row += 1;
        if fetch.timeouts_in_a_row > TIMEOUTS_MAX {
            self.fetch = None;
            return;
        }
        fetch.requested = fetch.given_to_store;
        self.ask(now, effects);
    }

    /// Returns the progress of the image that is being received.
    pub(in crate::replica) fn fetching(&self) -> Option<Fetching> {
        let IncomingImage { from, meta, staged, count, .. } = self.fetch.as_ref()?;
        Some(Fetching { from: *from, last: meta.last.index.0, staged: *staged, count: count.unwrap_or(0) })
    }

    /// Returns the time at which [`LocalSnapshots::tick`] has something to do.
    pub(in crate::replica) fn next_deadline(&self) -> Nanos {
        self.fetch.as_ref().map_or(Nanos::NEVER, |fetch| fetch.ask_at)
    }

    /// Requests the next chunks, as far as `WANTED_MAX` allows, and restarts the timeout.
    fn ask(&mut self, now: Nanos, effects: &mut Effects) {
        let Some(fetch) = &mut self.fetch else { return };
        // Only the first chunk is requested until it has revealed the number of chunks.
        let end = fetch.count.map_or(1, |count| count.min(fetch.staged + WANTED_MAX));
        for place in fetch.requested..end {
            if !fetch.out_of_order.contains_key(&place) {
                effects.send(fetch.from, Message::Want { last: fetch.meta.last, place });
            }
        }
        fetch.requested = fetch.requested.max(end);
        fetch.ask_at = now + self.timeout;
    }
}

impl IncomingImage {
    fn new(from: NodeId, meta: SnapMeta, number: u64, now: Nanos) -> Self {
        Self {
            from,
            meta,
            newer: None,
            number,
            count: None,
            requested: 0,
            given_to_store: 0,
            staged: 0,
            out_of_order: LiteMap::new_vec(),
            restore: ImageRestorer::default(),
            ask_at: now,
            timeouts_in_a_row: 0,
        }
    }

    /// Gives the chunks in their order to the decoder and to the store.
    fn pass_on_chunks(&mut self, effects: &mut Effects) -> Result<(), tenure_state::ImageError> {
        while let Some(chunk) = self.out_of_order.remove(&self.given_to_store) {
            self.restore.take(&chunk)?;
            effects.images.push(ImageWork::Stage {
                last: self.meta.last,
                turn: self.number,
                place: self.given_to_store,
                chunk,
            });
            self.given_to_store += 1;
        }
        Ok(())
    }
}

/// The number of times in a row that a source may not answer before its image is given up. The leader names it again if
/// it is still needed.
const TIMEOUTS_MAX: u32 = 10;
