//! The data that a node keeps over a restart, and the batches that change it.
//!
//! The state machines perform no I/O. When a node starts, its store reads everything into a `Durable`. From then on, a
//! change such as a vote or new log entries reaches the store as a `Persist` batch. `Durable::apply` defines what a
//! batch means, and `Durable::perform` does the same for the slower work on snapshots.
//!
//! The log's *base* is the entry before the first one that the node still has. For example, after the entries up to 100
//! were compacted, the base is entry 100, and `entries` begins with 101.
//!
//! The *image* of a snapshot is the encoded state, divided into chunks. A snapshot is identified by `last`, the last
//! entry that it covers, and `place` is the index of a chunk. An image that arrives from another node is *staged* chunk
//! by chunk, and installed when it is complete. A *founder* is a node that tries to bootstrap the cluster.
//!
//! # Invariants
//!
//! * One [`Persist`] becomes durable as a whole or not at all. Batches become durable in the order of their `seq`.
//! * Log entries of a [`NodeId`] are removed in two cases only: an uncommitted suffix is truncated, or a snapshot
//!   covers a prefix.
//! * `hard_state` only grows in `(epoch, vote)`, also over restarts.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
pub use tenure_state::configuration::{ConfState, SnapMeta};

use crate::image::{ImageWork, ImageWorkDone};
use crate::types::{ClusterId, ClusterTime, Epoch, Incarnation, Index, LogId, NodeId};

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The position of the entry, and the epoch of the leader that wrote it.
    pub id: LogId,
    /// Cluster time, stamped by the leader; never decreasing along the log.
    pub time: ClusterTime,
    /// The content.
    pub payload: Payload,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Payload {
    /// The first entry of an epoch below version 12.
    Noop,
    /// A configuration. It is in force as soon as it is appended.
    Config(ConfState),
    /// Encoded commands of the state machine; opaque to `consensus`.
    Commands(Bytes),
    /// The first entry of an epoch since version 12, with a random number of its leader. After disks were restored or
    /// cloned, two leaders can have the same epoch, and only this *nonce* tells their entries apart.
    Opening(u64),
}

impl Payload {
    /// Returns the size of the commands in bytes, or zero if there are none.
    #[must_use]
    pub fn command_bytes(&self) -> usize {
        match self {
            Self::Commands(bytes) => bytes.len(),
            Self::Noop | Self::Opening(_) | Self::Config(_) => 0,
        }
    }

    /// Returns the random number of the leader, if this entry has it.
    #[must_use]
    pub fn nonce(&self) -> Option<u64> {
        if let Self::Opening(nonce) = self { Some(*nonce) } else { None }
    }
}

/// The epoch and vote of a node. They must be durable before a vote or an acknowledgement is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HardState {
    /// The highest epoch that the node has seen.
    pub epoch: Epoch,
    /// The node that received this node's vote in that epoch.
    pub vote: Option<NodeId>,
}

/// A snapshot as it is stored: the image of the state in chunks. [`crate::image`] explains how they are used.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Snapshot {
    /// The description of the snapshot.
    pub meta: SnapMeta,
    /// The chunks of the image.
    pub chunks: Vec<Bytes>,
}

/// The ballot of a node that wants to create the cluster. A higher ballot wins, as in Paxos. Ballots are ordered by
/// round, then by node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The round. It grows with every attempt of the founder.
    pub round: u64,
    /// The founder that uses this ballot.
    pub node: NodeId,
}

/// The initial state of a cluster. Every initial voter accepts it once. A founder that finds an accepted genesis passes
/// on that one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Genesis {
    /// The new cluster's identity.
    pub cluster: ClusterId,
    /// The ballot under which the genesis is proposed.
    pub ballot: Ballot,
    /// All initial voters, sorted.
    pub voters: Vec<NodeId>,
    /// The number of voters that the cluster should have.
    pub target: u8,
}

/// One batch of changes, durable as a whole or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Persist {
    /// The number of the batch. It grows by one with every batch. `Persisted { seq }` confirms this batch and all
    /// earlier ones.
    pub seq: u64,
    /// The bootstrap promise: from now on the node accepts no genesis with a smaller ballot.
    pub promised: Option<Ballot>,
    /// The accepted genesis. It sets the cluster identity, the configuration, `HardState { epoch: 1 }` and the log's
    /// base `LogId { epoch: 1, index: 1 }`.
    pub genesis: Option<Genesis>,
    /// The new epoch and vote.
    pub hard_state: Option<HardState>,
    /// Removes this entry and all later ones, before `append`.
    pub truncate_from: Option<Index>,
    /// Installs the staged image as the snapshot, before `append`. Removes the log entries up to `last`, if the log
    /// holds the entry `last` with the same epoch, and otherwise the whole log. `last` becomes the base (S3 in
    /// `docs/internals/rules.md`).
    pub install: Option<Box<SnapMeta>>,
    /// Removes the entries up to this one, which becomes the base. A stored snapshot covers them.
    pub compact_to: Option<LogId>,
    /// Entries to add at the end. Their indexes follow the last one of the log without a gap.
    pub append: Vec<Entry>,
    /// An index that is known to be committed. It only makes the next start faster, so it may be lost.
    pub commit_hint: Option<Index>,
}

/// All durable data of a node, read once when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Durable {
    /// The identity of the node.
    pub node: NodeId,
    /// The incarnation of this process. It is durable before it is used.
    pub incarnation: Incarnation,
    /// The bootstrap promise.
    pub promised: Ballot,
    /// The accepted genesis, if there is one.
    pub genesis: Option<Genesis>,
    /// Epoch and vote.
    pub hard_state: HardState,
    /// The newest snapshot. `base <= snapshot.last` (F16).
    pub snapshot: Option<Snapshot>,
    /// The previous snapshot, while other nodes may still read it. A store may drop it.
    pub former: Option<Snapshot>,
    /// The entry before the first one held.
    pub base: LogId,
    /// The log after `base`.
    pub entries: Vec<Entry>,
    /// An index that was committed when it was written. More entries may be committed by now.
    pub commit_hint: Index,
    /// The chunks of an image that the node is receiving, and the last entry of that snapshot. A store may drop them.
    pub staged: Option<(LogId, Vec<Bytes>)>,
}

impl Durable {
    /// Returns the data of a node that starts for the first time.
    #[must_use]
    pub fn fresh(node: NodeId, incarnation: Incarnation) -> Self {
        Self {
            node,
            incarnation,
            promised: Ballot::default(),
            genesis: None,
            hard_state: HardState::default(),
            snapshot: None,
            former: None,
            base: LogId::default(),
            entries: Vec::new(),
            commit_hint: Index(0),
            staged: None,
        }
    }

    /// Applies one batch. Every store must do exactly the same. The in-memory store and the simulated disk call this
    /// function.
    ///
    /// # Panics
    ///
    /// Panics if the batch leaves a gap in the log or installs an image that is not staged. Both are bugs of the
    /// caller.
    pub fn apply(&mut self, batch: &Persist) {
        if let Some(ballot) = batch.promised {
            self.promised = ballot;
        }
        if let Some(genesis) = &batch.genesis {
            self.genesis = Some(genesis.clone());
            self.hard_state = HardState { epoch: GENESIS.epoch, vote: None };
            self.base = GENESIS;
            self.entries.clear();
        }
        if let Some(hard_state) = batch.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(index) = batch.truncate_from {
            self.entries.retain(|entry| entry.id.index < index);
        }
        if let Some(meta) = &batch.install {
            let staged = self.staged.take().filter(|(last, _)| *last == meta.last);
            let (_, chunks) = staged.expect("an image is staged before it is installed");
            self.snapshot = Some(Snapshot { meta: (**meta).clone(), chunks });
            self.former = None;
            // The entries after the snapshot are valid only if this log agrees with the snapshot's last entry.
            let agrees = self.entries.iter().any(|entry| entry.id == meta.last);
            self.entries.retain(|entry| agrees && entry.id.index > meta.last.index);
            self.base = meta.last;
        }
        if let Some(base) = batch.compact_to.filter(|base| *base > self.base) {
            self.entries.retain(|entry| entry.id.index > base.index);
            self.base = base;
        }
        for entry in &batch.append {
            assert_eq!(entry.id.index, self.last_index().next(), "the log has no gaps");
            self.entries.push(entry.clone());
        }
        if let Some(index) = batch.commit_hint {
            self.commit_hint = index;
        }
    }

    /// Carries out one piece of work on images and returns the response. A real store does the same in small steps.
    ///
    /// # Panics
    ///
    /// Panics if a chunk is staged without the one before it. That is a bug of the caller.
    pub fn perform(&mut self, work: ImageWork) -> Option<ImageWorkDone> {
        match work {
            ImageWork::Save { meta, state } => {
                let last = meta.last;
                self.keep(meta, || state.image().collect());
                Some(ImageWorkDone::Saved { last })
            }
            ImageWork::Forget { last } => {
                self.forget(last);
                None
            }
            // A store on disk notes the cluster version, so that an older build refuses its data. Memory needs no note.
            ImageWork::Version(_) => None,
            ImageWork::Read { to, last, place } => {
                Some(ImageWorkDone::Read { to, last, place, found: self.chunk(last, place) })
            }
            // `turn` numbers the transfer of the image, and is only repeated in the response.
            ImageWork::Stage { last, turn, place, chunk } => {
                self.stage(last, place, chunk);
                Some(ImageWorkDone::Staged { turn, place })
            }
        }
    }

    /// Stores a snapshot that this node has made. The previous one is kept as `former`.
    pub fn keep(&mut self, meta: SnapMeta, chunks: impl FnOnce() -> Vec<Bytes>) {
        // A snapshot that was installed in the meantime is newer, and the log may begin after the end of this one.
        if meta.is_newer_than(self.snapshot.as_ref().map(|held| &held.meta)) {
            self.former = self.snapshot.replace(Snapshot { meta, chunks: chunks() });
        }
    }

    /// Drops the previous snapshot, if `last` is its last entry.
    pub fn forget(&mut self, last: LogId) {
        self.former.take_if(|former| former.meta.last == last);
    }

    /// Returns the number of chunks and the chunk with the index `place`, from the current or the previous snapshot,
    /// whichever ends with the entry `last`.
    #[must_use]
    pub fn chunk(&self, last: LogId, place: u32) -> Option<(u32, Bytes)> {
        let held = self.snapshot.iter().chain(&self.former).find(|held| held.meta.last == last)?;
        let count = u32::try_from(held.chunks.len()).expect("an image has fewer chunks than that");
        held.chunks.get(place as usize).map(|chunk| (count, chunk.clone()))
    }

    /// Stages a chunk of an image that the node is receiving.
    ///
    /// # Panics
    ///
    /// Panics if the chunk before it is not staged. That is a bug of the caller.
    pub fn stage(&mut self, last: LogId, place: u32, chunk: Bytes) {
        if place == 0 {
            self.staged = Some((last, Vec::new()));
        }
        let staged = self.staged.as_mut().filter(|(staged, _)| *staged == last);
        let (_, chunks) = staged.expect("a chunk is staged behind those of the same image");
        assert_eq!(place as usize, chunks.len(), "chunks are staged without gaps");
        chunks.push(chunk);
    }

    /// Returns the index of the last entry, or of the base if the log is empty.
    #[must_use]
    pub fn last_index(&self) -> Index {
        self.entries.last().map_or(self.base.index, |entry| entry.id.index)
    }

    /// Returns the cluster of this node, or [`ClusterId::NONE`].
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.genesis.as_ref().map_or(ClusterId::NONE, |genesis| genesis.cluster)
    }
}

/// The position of the genesis in the log of every initial voter.
pub const GENESIS: LogId = LogId { epoch: Epoch(1), index: Index(1) };
