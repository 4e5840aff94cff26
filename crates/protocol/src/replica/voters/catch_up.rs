//! Catch-up of this node: it shows whether the node holds what the cluster has committed. An operator who replaces one
//! machine after another must wait for this before the next replacement.
//!
//! The goal is the commit index in the first append that this process receives from a leader. A follower has caught up
//! when it has applied the log up to that goal, has also applied an entry of the leader's own epoch, and has all of
//! that on its disk. The second condition is necessary because a new leader may know a lower commit index than its
//! predecessor did. A leader has caught up when it may run its master.
//!
//! # Invariants
//!
//! * A node that has caught up once stays so until its process ends, even if it is some entries behind later.

use crate::consensus::Message;
use crate::effects::{Part, Role};
use crate::replica::Replica;
use crate::types::{Epoch, Index, NodeId};

/// The progress of this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replica) enum CatchUp {
    /// No leader has named its commit index yet.
    #[default]
    Unknown,
    /// The log must be applied up to this entry, and on the disk.
    Until(Index),
    /// The node has caught up.
    Done,
}

/// Returns the sender's epoch and commit index, if the message is an append.
pub(in crate::replica) fn commit_told(message: &Message) -> Option<(Epoch, Index)> {
    match message {
        Message::Append(append) => Some((append.epoch, append.commit)),
        _ => None,
    }
}

impl Replica {
    /// Records the commit index of a leader, if this node follows that leader. `told` is the result of `commit_told`
    /// for a message from the node `from`.
    pub(in crate::replica) fn note_goal(&mut self, from: NodeId, told: Option<(Epoch, Index)>) {
        if let Some((epoch, commit)) = told
            && self.consensus.leader() == Some(from)
            && self.consensus.epoch() == epoch
        {
            // This is independent of the catch-up: `freshness` tracks how old this node's copy of the state may be.
            self.freshness.note_commit(self.now, commit, self.consensus.applied());
            if self.catch_up == CatchUp::Unknown {
                self.catch_up = CatchUp::Until(commit);
            }
        }
    }

    /// Checks whether this node has caught up.
    pub(in crate::replica) fn check_catch_up(&mut self) {
        let has_all = match self.catch_up {
            CatchUp::Done => return,
            // A leader is "at work" once it has applied the first entry of its epoch, except during a transfer.
            _ if self.consensus.role() == Role::Leader => self.consensus.is_at_work(),
            // `holds` checks all the conditions for a follower that the module comment lists.
            CatchUp::Until(goal) => self.consensus.holds(goal),
            CatchUp::Unknown => false,
        };
        if has_all {
            self.catch_up = CatchUp::Done;
        }
    }

    /// Returns true if this node is a voter and has caught up.
    pub(in crate::replica) fn is_seated(&self) -> bool {
        // `part` is the role in the latest configuration, which may belong to an unfinished change of the voters. The
        // roster lists the voters of the last complete change. The node must be a voter in both.
        let votes = self.part() == Part::Voter && self.state.roster().voters.contains(&self.node);
        votes && self.catch_up == CatchUp::Done
    }
}
