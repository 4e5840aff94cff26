//! Recovery: the data of one node becomes a new cluster, after a majority of the voters was lost permanently.
//!
//! Suppose that two of three voters have lost their disks. The survivor can never reach a quorum again, so an operator
//! runs `tenure node recover` on its data directory. `Remembered::of` rebuilds the state from the snapshot and every
//! entry after it. `Remembered::succeeded_by` then turns that state into the first snapshot of a new cluster, whose
//! only voter is this node.
//!
//! # Invariants
//!
//! * Every entry that the node holds counts, committed or not. So an acknowledged write that is held here stays. A
//!   write that was never acknowledged may take effect, too, which is allowed because its client has no outcome.
//! * The cluster and the node have new identities, so old members and old copies of the data directory do not match the
//!   result.
//! * Revisions, fences, task numbers and epochs continue above all that earlier clusters can have used (see
//!   [`super::numbering`]).
//! * The snapshot covers one entry more than the old log had. So it is after the genesis even if that log was empty,
//!   and every node that joins receives the state.
//! * Clients lose their sessions immediately, but the locks and other primitives of a session are granted again only
//!   when it would have expired.

use crate::durable::{Ballot, ConfState, Durable, GENESIS, Genesis, HardState, Payload, SnapMeta, Snapshot};
use crate::image::{ImageWork, ImageWorkDone};
use crate::types::{ClusterId, Epoch, Incarnation, Index, LogId, NodeId};
use tenure_state::{State, Summary};

use super::batch;
use super::numbering::Numbering;
use super::snapshots::images;

/// The identities of a recovered cluster and of its only voter. They are random and were never used before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveredIdentity {
    /// The new cluster.
    pub cluster: ClusterId,
    /// The new node.
    pub node: NodeId,
}

/// The data that a node holds of its cluster, rebuilt from its disk. The cluster that replaces it is its *successor*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remembered {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The last entry that it holds.
    pub last: LogId,
    /// The last entry that it knows to be committed; more may be.
    pub committed: Index,
    /// The highest epoch that it has heard of.
    pub epoch: Epoch,
    /// The voters of the newest configuration. A joint configuration counts with both halves.
    pub voters: Vec<NodeId>,
    /// The state after the last entry.
    pub state: State,
    /// True if the node has voted in its epoch, or holds entries.
    has_worked: bool,
}

/// Reason why a node's data cannot be recovered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrecoverable {
    /// The node has never been in a cluster.
    #[error("it has never been in a cluster")]
    Empty,
    /// The node is in a cluster and holds nothing of its log.
    #[error("this node had no vote and held no log")]
    NoLog,
    /// The snapshot or an entry cannot be read.
    #[error("{0}")]
    Unreadable(String),
}

impl Remembered {
    /// Rebuilds the state from all data of a node.
    ///
    /// # Errors
    ///
    /// Returns [`Unrecoverable`] if that is not possible. The data is not changed.
    pub fn of(durable: &Durable) -> Result<Self, Unrecoverable> {
        let genesis = durable.genesis.as_ref().ok_or(Unrecoverable::Empty)?;
        let last = durable.entries.last().map_or(durable.base, |entry| entry.id);
        if last == GENESIS && !genesis.voters.contains(&durable.node) {
            return Err(Unrecoverable::NoLog);
        }

        // Begin with the state at the bootstrap (`found`), or with the snapshot if there is one. `covered` is the last
        // entry that this state includes, and `conf` lists the voters at that point.
        let mut conf = ConfState { voters: genesis.voters.clone(), ..ConfState::default() };
        let mut state = State::default();
        state.found(&genesis.voters, genesis.target);
        let mut covered = GENESIS;
        if let Some(Snapshot { meta, chunks }) = &durable.snapshot {
            let unreadable = |why| format!("the snapshot of {} cannot be read: {why}", meta.last);
            state = images::restored(chunks).map_err(|why| Unrecoverable::Unreadable(unreadable(why)))?;
            (covered, conf) = (meta.last, meta.conf.clone());
        }

        // Apply the later entries, whether or not they are known to be committed.
        for entry in durable.entries.iter().filter(|entry| entry.id.index > covered.index) {
            // The state lists its changes for the master and for watches. Neither runs here, so the list is discarded.
            let changes = &mut Vec::new();
            match &entry.payload {
                Payload::Noop | Payload::Opening(_) => state.begin_epoch(entry.time, changes),
                Payload::Config(newer) => {
                    state.configure(entry.time, newer, changes);
                    conf.clone_from(newer);
                }
                Payload::Commands(bytes) => {
                    let unreadable =
                        |why| Unrecoverable::Unreadable(format!("entry {} cannot be read: {why}", entry.id));
                    for command in batch::decode(bytes).map_err(unreadable)? {
                        state.apply(entry.time, &command, changes);
                    }
                }
            }
            state.note_entry(entry.id, entry.payload.nonce());
        }

        // During a change of voters, `outgoing` has the old voters, which still count.
        let mut voters = [conf.voters, conf.outgoing].concat();
        voters.sort_unstable();
        voters.dedup();
        Ok(Self {
            cluster: genesis.cluster,
            node: durable.node,
            last,
            committed: durable.commit_hint.max(covered.index),
            epoch: durable.hard_state.epoch.max(last.epoch),
            voters,
            state,
            has_worked: durable.hard_state.vote.is_some() || !durable.entries.is_empty(),
        })
    }

    /// Returns true if the node votes by the newest configuration that it holds.
    #[must_use]
    pub fn has_vote(&self) -> bool {
        self.voters.contains(&self.node)
    }

    /// Returns true if this node is the only voter. It then continues when it is started, without a recovery.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.voters == [self.node]
    }

    /// Returns true if this data is the result of a recovery or a restoration, and nothing has happened since.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.is_alone() && self.last != GENESIS && !self.has_worked
    }

    /// Returns counts over the state.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.state.summary()
    }

    /// Returns the initial disk contents of the only voter of the new cluster. `unix_ms` is the wall clock.
    ///
    /// # Panics
    ///
    /// Panics if a new identity equals the old one, which is a bug of the caller.
    #[must_use]
    pub fn succeeded_by(&self, new: RecoveredIdentity, unix_ms: u64) -> Durable {
        assert!(new.cluster != self.cluster && new.node != self.node, "a successor has identities of its own");
        let last = LogId { epoch: self.epoch, ..self.last };
        // Unlike a backup, this data has no time at which it was saved, so it counts as saved just now.
        let saved_ms = unix_ms;
        first_data(new, self.state.clone(), last, Numbering::new(saved_ms, unix_ms))
    }
}

impl Durable {
    /// Returns true if a recovery or a restoration has made this node the only voter, and it has not voted yet.
    #[must_use]
    pub fn is_new_successor(&self) -> bool {
        let is_alone = self.snapshot.as_ref().is_some_and(|snapshot| snapshot.meta.conf.voters == [self.node]);
        let is_founder = self.genesis.as_ref().is_some_and(|genesis| genesis.voters == [self.node]);
        is_alone && is_founder && self.hard_state.vote.is_none() && self.entries.is_empty()
    }
}

/// Returns the first data of the only voter of a new cluster: a snapshot of the successor of this state. `old` has the
/// highest known epoch and index of the lost cluster.
pub(super) fn first_data(new: RecoveredIdentity, mut state: State, old: LogId, numbering: Numbering) -> Durable {
    // The new cluster's revisions, task numbers and epochs continue above all that the old one can have used.
    state.succeed(new.node, |last| numbering.number_after(last));
    let last = LogId { epoch: numbering.epoch_after(old.epoch), index: old.index.next() };

    // Make the disk look as if this node had bootstrapped the cluster alone, with its first proposal (`ballot`).
    // `target` is the wanted number of voters.
    let voters = vec![new.node];
    let ballot = Ballot { round: 1, node: new.node };
    let target = state.roster().target;
    let genesis = Genesis { cluster: new.cluster, ballot, voters: voters.clone(), target };

    // The log is empty and begins after `last` (its `base`). A snapshot at `last` holds the whole state.
    let conf = ConfState { voters, ..ConfState::default() };
    let meta = SnapMeta { last, time: state.time(), conf };
    let mut durable = Durable {
        promised: ballot,
        genesis: Some(genesis),
        hard_state: HardState { epoch: last.epoch, vote: None },
        base: last,
        commit_hint: last.index,
        ..Durable::fresh(new.node, Incarnation(0))
    };
    let saved = durable.perform(ImageWork::Save { meta, state: Box::new(state) });
    assert_eq!(saved, Some(ImageWorkDone::Saved { last }), "there was no snapshot before");
    durable
}
