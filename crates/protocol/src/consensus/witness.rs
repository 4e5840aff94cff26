//! Committed entries that other nodes have seen, and peers whose logs contradict this node's committed entries.
//!
//! Suppose that two of three voters are restored from old disks. By Raft's rules they can elect one of themselves, and
//! the writes since are lost. But when a link opens, each side names its last committed entry. This node keeps the
//! newest one in `witnessed`, and from then on supports only logs that can contain it (E13 in
//! `docs/internals/rules.md`). So the intact voter is elected, or no node is.
//!
//! # Invariants
//!
//! * While no disk goes back in time, these rules refuse no candidate that could win, and no leader that could commit.
//! * No message of a peer stops this node.

use crate::effects::Role;
use crate::types::{LogId, Nanos, NodeId};
use tenure_state::MAX_VOTERS;

use super::quorum::{self, VoteTally};
use super::{Append, Consensus, Effect};

/// The newest committed entry that a peer has named when its link opened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Witnessed {
    /// The entry. Zero if no peer has named one.
    pub(super) entry: LogId,
    /// The first peers that have named it. A restored voter among them only passes on what it has heard.
    by: Vec<NodeId>,
    /// The voters that have since asked for a pre-vote with a log that cannot contain the entry. Cleared by a leader.
    pub(super) behind: Vec<NodeId>,
}

impl Consensus {
    /// Notes that a peer knows `entry` to be committed. A leader or candidate that lacks the entry gives up.
    pub(super) fn on_witnessed(&mut self, by: NodeId, entry: LogId, effects: &mut Vec<Effect>) {
        let known = &mut self.witnessed;
        if entry == known.entry && !known.by.contains(&by) && known.by.len() <= MAX_VOTERS {
            known.by.push(by);
        }
        if entry.index <= known.entry.index {
            return;
        }
        self.witnessed = Witnessed { entry, by: vec![by], behind: Vec::new() };
        if self.lacks_witnessed() && matches!(self.role, Role::Leader | Role::Candidate) {
            self.follow(self.hard.epoch, None, effects);
        }
    }

    /// Sets the time at which this node elects itself, if it is the only voter. Returns false if it is not.
    pub(crate) fn schedule_sole_election(&mut self, at: Nanos) -> bool {
        let is_alone = self.is_alone();
        if is_alone {
            self.deadline = at;
        }
        is_alone
    }

    /// Returns true if a log that ends with `last` can contain the witnessed entry.
    pub(super) fn may_hold_witnessed(&self, last: LogId) -> bool {
        let entry = self.witnessed.entry;
        // A log that ends like this node's log is equal to it.
        last.epoch >= entry.epoch && last.index >= entry.index && !(last == self.log.last() && self.lacks_witnessed())
    }

    /// Returns true if the witnessed entry is not in this node's log.
    pub(super) fn lacks_witnessed(&self) -> bool {
        let entry = self.witnessed.entry;
        entry.index > self.commit.index && self.log.id_at(entry.index) != Some(entry)
    }

    /// Returns true if an append comes from a log without the witnessed entry.
    pub(super) fn is_against_witnessed(&self, append: &Append) -> bool {
        let mut ids = append.entries.iter().map(|entry| entry.id).chain([append.prev]);
        self.witnessed.entry.index > self.commit.index && ids.any(|id| self.excludes_witnessed(id))
    }

    /// Returns true if no log can contain both `id` and the witnessed entry, because epochs never fall along a log.
    pub(super) fn excludes_witnessed(&self, id: LogId) -> bool {
        let entry = self.witnessed.entry;
        let is_too_new = id.index <= entry.index && id.epoch > entry.epoch;
        let is_too_old = id.index >= entry.index && id.epoch < entry.epoch;
        entry.index > self.commit.index && (is_too_new || is_too_old)
    }

    /// Notes the end of a voter's log, from its request for a pre-vote.
    pub(super) fn note_log_of(&mut self, voter: NodeId, last: LogId) {
        if !self.lacks_witnessed() || !self.conf().is_some_and(|conf| quorum::votes(conf, voter)) {
            return;
        }
        self.witnessed.behind.retain(|node| *node != voter);
        if !self.may_hold_witnessed(last) {
            self.witnessed.behind.push(voter);
        }
    }

    /// Returns the peer that has seen a committed entry which a quorum of the voters lacks, this node among them. The
    /// entry was once on the disks of a quorum, so disks have gone back in time.
    pub(crate) fn gone_back(&self) -> Option<NodeId> {
        let conf = self.conf().filter(|_| self.lacks_witnessed())?;
        let is_behind = |voter: NodeId| Some(voter == self.node || self.witnessed.behind.contains(&voter));
        let Witnessed { by, behind, .. } = &self.witnessed;
        let witness = by.iter().find(|peer| !behind.contains(peer)).or(by.first());
        witness.copied().filter(|_| quorum::tally(conf, is_behind) == VoteTally::Won)
    }

    /// Refuses a peer whose message shows that it has another history, and stops following it (F45).
    pub(super) fn refuse(&mut self, node: NodeId, why: String, effects: &mut Vec<Effect>) {
        self.leader = self.leader.filter(|leader| *leader != node);
        effects.push(Effect::OtherHistory { node, why });
    }
}
