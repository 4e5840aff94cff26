//! Recovery: the data of one node becomes a new cluster, after a majority of the voters was lost for good.
//!
//! The state is rebuilt from the snapshot and every entry after it. Then it is written as a snapshot of a log that
//! begins there.
//!
//! # Invariants
//!
//! * Every entry that the node holds counts, committed or not. So an acknowledged write that is held here stays. A
//!   write that was not acknowledged may be done. Its client does not know the outcome anyway.
//! * The cluster and the node have new identities, so old members and old copies of the folder do not match the result.
//! * Revisions, fences, sessions, claims and task numbers continue far above all that the old cluster can have used
//!   ([`State::succeed`]).
//! * The snapshot covers one entry more than the old log had. So it is after the genesis even if that log was empty,
//!   and every node that joins receives the state.
//! * Sessions stay, with all that they own, and expire. So a client that still works under a right of the old cluster
//!   stops before the right is granted again.

use crate::durable::{Ballot, ConfState, Durable, GENESIS, Genesis, HardState, Payload, SnapMeta, Snapshot};
use crate::image::{Done, Work};
use crate::state::{LEAP, State, Summary, beyond};
use crate::types::{ClusterId, Epoch, Incarnation, Index, LogId, NodeId, Revision};

use super::{batch, images};

/// The identities of a recovered cluster and of its only voter. They are random and were never used before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    /// The new cluster.
    pub cluster: ClusterId,
    /// The new node.
    pub node: NodeId,
}

/// The data that a node holds of its cluster.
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
        let mut conf = ConfState { voters: genesis.voters.clone(), ..ConfState::default() };
        let mut state = State::default();
        state.found(&genesis.voters, genesis.target);
        let mut covered = GENESIS;
        if let Some(Snapshot { meta, chunks }) = &durable.snapshot {
            let unreadable = |why| format!("the snapshot of {} cannot be read: {why}", meta.last);
            state = images::restored(chunks).map_err(|why| Unrecoverable::Unreadable(unreadable(why)))?;
            (covered, conf) = (meta.last, meta.conf.clone());
        }
        for entry in durable.entries.iter().filter(|entry| entry.id.index > covered.index) {
            let changes = &mut Vec::new();
            match &entry.payload {
                Payload::Noop => state.begin_epoch(entry.time, changes),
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
        }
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
        })
    }

    /// Returns true if the node votes by the newest configuration that it holds.
    #[must_use]
    pub fn has_vote(&self) -> bool {
        self.voters.contains(&self.node)
    }

    /// Returns true if this node is the only voter. It then continues by itself when it is started.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.voters == [self.node]
    }

    /// Returns true if this data is the result of a recovery and nothing has happened since.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        let Revision(revision) = self.state.revision();
        self.is_alone() && revision > 0 && revision.is_multiple_of(LEAP)
    }

    /// Returns counts over the state.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.state.summary()
    }

    /// Returns the data of the only voter of the new cluster.
    ///
    /// # Panics
    ///
    /// Panics if a new identity equals the old one, which is a bug of the caller.
    #[must_use]
    pub fn succeeded_by(&self, new: Successor) -> Durable {
        assert!(new.cluster != self.cluster && new.node != self.node, "a successor has identities of its own");
        let mut state = self.state.clone();
        state.succeed(new.node, beyond);
        first_data(new, state, LogId { epoch: self.epoch, index: self.last.index.next() })
    }
}

/// Returns the first data of the only voter of a new cluster. Its log begins after `last`, with a snapshot of this
/// state.
pub(super) fn first_data(new: Successor, state: State, last: LogId) -> Durable {
    let voters = vec![new.node];
    let ballot = Ballot { round: 1, node: new.node };
    let target = state.roster().target;
    let genesis = Genesis { cluster: new.cluster, ballot, voters: voters.clone(), target };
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
    let saved = durable.perform(Work::Save { meta, state: Box::new(state) });
    assert_eq!(saved, Some(Done::Saved { last }), "there was no snapshot before");
    durable
}

#[cfg(test)]
mod tests;
