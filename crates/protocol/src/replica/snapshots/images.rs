//! Images in the replica: it saves its own state, sends chunks of it, and installs the state of another node. An
//! *image* is the encoded state, divided into chunks, and a snapshot is an image on disk.
//!
//! A node *saves* an image of its own state, so that it can shorten its log. A follower that needs entries which the
//! leader has already removed fetches an image in their place. The received chunks are *staged* on disk, and the
//! complete image is then *installed*: it replaces the follower's state.
//!
//! * **Saving:** `save` begins a snapshot once the thresholds in `compaction` are reached, and `on_saved` shortens the
//!   log when the snapshot is durable.
//! * **Sending:** `on_image` passes the requests of other nodes to `snapshot_sender`.
//! * **Receiving:** `on_image` passes the chunks to `local_snapshots`. `install` asks consensus to accept the complete
//!   image, and `installed` replaces the state once consensus has done so.
//!
//! # Invariants
//!
//! * The state and the applied index change together. The state of an image is installed in the step that makes it
//!   durable.
//! * If an image skips a part of the log, clients that wait for an entry in this part are told that the outcome is
//!   unknown.

use bytes::Bytes;

use crate::client::Denied;
use crate::durable::{Entry, SnapMeta};
use crate::effects::{Effects, Event};
use crate::replica::Replica;
use crate::replica::batch::Placed;
use crate::replica::blocking_queries::BlockingQuery;
use crate::replica::history::change_history::ChangeHistory;
use crate::replica::upgrade;
use crate::task_history::GapCause;
use crate::types::{Index, Nanos, NodeId};
use crate::{consensus, image};
use tenure_state::{ImageError, ImageRestorer, State};

impl Replica {
    /// Handles a message from another node: a request for a chunk of this node's image, or a chunk for this node.
    pub(in crate::replica) fn on_image(
        &mut self,
        now: Nanos,
        from: NodeId,
        message: image::Message,
        effects: &mut Effects,
    ) {
        // An image is identified by its `last` entry, and `place` is the number of a chunk in it.
        if let image::Message::Want { last, place } = message {
            return self.snapshot_sender.wanted(from, last, place, effects);
        }
        if let Err(why) = self.local_snapshots.chunk(now, from, message, effects) {
            self.warn(why);
        }
    }

    /// Handles the end of disk work: an image was saved, a chunk was read for another node, or a chunk was staged.
    pub(in crate::replica) fn on_image_done(&mut self, now: Nanos, done: image::ImageWorkDone, effects: &mut Effects) {
        match done {
            image::ImageWorkDone::Saved { last } => {
                if let Some(meta) = self.local_snapshots.saved(last) {
                    self.on_saved(now, meta, effects);
                }
            }
            image::ImageWorkDone::Read { to, last, place, found } => {
                self.snapshot_sender.read(now, to, (last, place), found, effects)
            }
            // `turn` is the number of the transfer to which the chunk belongs.
            image::ImageWorkDone::Staged { turn, .. } => {
                if let Err(why) = self.local_snapshots.staged(now, turn, effects) {
                    self.warn(why);
                }
            }
        }
    }

    /// Shortens the log after a snapshot has become durable. The log keeps some entries before the end of this
    /// snapshot, so that a follower that is slightly behind needs no snapshot. It also keeps all entries after the
    /// images that other nodes still fetch.
    fn on_saved(&mut self, now: Nanos, meta: SnapMeta, effects: &mut Effects) {
        // Tell the sender of chunks that there is a newer snapshot. It returns the last index of the oldest image that
        // another node still fetches.
        let oldest_fetched = self.snapshot_sender.replaced(now, self.consensus.snapshot(), effects);
        let kept_for_fetchers = oldest_fetched.map_or(0, |fetched| meta.last.index.0.saturating_sub(fetched.0));

        // When an operator has erased tasks, their data must leave the log, too. So `erasure_cut` limits the number of
        // kept entries, until `note_base` tells it that the log begins after the erasure.
        let kept_for_followers = self.trailing(meta.last.index).min(self.erasure_cut.trailing_max(meta.last.index));
        let trailing = kept_for_followers + kept_for_fetchers;
        self.step_consensus(now, consensus::Input::Saved { meta, trailing }, effects);
        self.erasure_cut.note_base(self.consensus.base().index);
    }

    /// Returns how many entries up to `last` stay in the log although a snapshot covers them. These are at most
    /// `compaction.trailing` entries, and at most half of the bytes that trigger a snapshot.
    fn trailing(&self, last: Index) -> u64 {
        let first = Index(last.0.saturating_sub(self.compaction.trailing) + 1);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.payload.command_bytes() as u64;
            bytes <= self.compaction.bytes / 2
        };
        self.consensus.entries(first..=last).iter().rev().take_while(fits).count() as u64
    }

    /// Installs a received image as soon as no snapshot of this node is being written, and no heavy entry is being
    /// applied.
    pub(in crate::replica) fn install(&mut self, now: Nanos, effects: &mut Effects) {
        let is_busy = self.consensus.is_installing() || self.consensus.is_applying_paused();
        let Some(meta) = self.local_snapshots.ready().filter(|_| !is_busy).cloned() else {
            return;
        };
        self.step_consensus(now, consensus::Input::Staged { meta }, effects);
        if self.consensus.is_installing() {
            self.local_snapshots.installing();
        } else {
            // Consensus has not accepted the image. Drop it if the committed log has overtaken it.
            self.local_snapshots.forget_up_to(self.consensus.commit());
        }
    }

    /// Writes a snapshot when enough has been applied since the last one.
    pub(in crate::replica) fn save(&mut self, now: Nanos, effects: &mut Effects) {
        // The code below only raises the thresholds. So check the plain ones first, and most steps need not compute the
        // size of the state.
        if !self.local_snapshots.should_save(self.compaction) || self.is_below_floor() {
            return;
        }
        // Snapshots are taken less often if the state is large, and while another node fetches the current one.
        let compaction = self.compaction.for_image(self.state.image_bytes());
        let compaction = if self.snapshot_sender.is_busy(now) { compaction.while_served() } else { compaction };
        if !self.local_snapshots.should_save(compaction) || self.consensus.is_installing() || self.is_broken {
            return;
        }
        if let Some(meta) = self.consensus.snap_meta() {
            self.local_snapshots.save(meta, &self.state, effects);
        }
    }

    /// Replaces the state with the state in an image. Clients that wait for an entry in the skipped part of the log are
    /// told that the outcome is unknown.
    pub(in crate::replica) fn installed(&mut self, meta: &SnapMeta, effects: &mut Effects) {
        let Some(state) = self.local_snapshots.install(meta) else {
            // This is a fatal error, after which the replica ignores all inputs.
            self.is_broken = true;
            effects
                .publish
                .push(Event::Fatal(format!("the state of the installed snapshot at {} is missing", meta.last)));
            return;
        };
        // `speaks` is the newest cluster version that this node supports.
        if state.version() > self.speaks {
            return self.stop(upgrade::too_old(state.version(), self.speaks), effects);
        }

        // Replace the state. Freeing a large one is slow, so `heavy` may leave that to the thread for heavy entries.
        self.heavy.discard(std::mem::replace(&mut self.state, state));
        self.snapshot_sender.installed();

        // Several parts follow the log entry by entry, and must learn that entries were skipped. First the watches of
        // keys, and the ZooKeeper gateway's copy of the tree.
        self.change_history = ChangeHistory::from(self.state.revision());
        self.note_tree_gap();
        // The task history.
        self.skip_endings(GapCause::Snapshot);
        // The list of the cluster's events, which also applies the erasures that it has missed.
        self.event_history.skip_to(meta.last.index.next());
        self.event_history.obey_erasures(&self.state);
        // The monitor that checks invariants.
        self.monitor.skip_to(self.state.revision(), effects);
        effects.note(format!("installed a snapshot of the state at {}", meta.last));

        // `placed` has the clients that wait for entries, by index. Those up to the snapshot's end are removed.
        let later = self.placed.split_off(&meta.last.index.next());
        let skipped = std::mem::replace(&mut self.placed, later);
        for (_, (_, waiters)) in skipped {
            for Placed { waiter, .. } in waiters {
                self.respond(waiter, Err(Denied::Unknown), effects);
            }
        }
        // The changes in the skipped entries are unknown, so every waiting query is evaluated again.
        for BlockingQuery { waiter, query, .. } in self.blocking_queries.take_all() {
            self.answer(waiter, &query, effects);
        }
    }
}

/// Restores the state from the chunks of a snapshot.
pub(in crate::replica) fn restored(chunks: &[Bytes]) -> Result<State, ImageError> {
    let mut restore = ImageRestorer::default();
    chunks.iter().try_for_each(|chunk| restore.take(chunk))?;
    restore.finish()
}
