//! The replica's knowledge of the cluster's history, and its comparison with the histories of peers.
//!
//! A node knows committed entries from its own log, and from others: each peer sends its [`History`] when a link opens,
//! and the master names its last committed entry to the nodes without the log. So a worker that keeps running notices
//! when all voters go back in time. Several voters need an election timeout before they elect a leader, in which their
//! workers connect. A sole voter needs none, so it waits for its workers explicitly.
//!
//! # Invariants
//!
//! * A peer with another history is reported to the caller, who closes the link. This node continues (F45 in
//!   `docs/internals/rules.md`).
//! * A worker that has joined with a token is compared, but not believed, so it cannot prevent an election.

use crate::consensus::{self, Consensus};
use crate::effects::{Effects, Role};
use crate::history::{History, Span};
use crate::mutants::{Bug, is_on};
use crate::profile::Profile;
use crate::replica::Replica;
use crate::types::{ClusterId, Index, Nanos, NodeId};
use crate::version::Version;

/// The facts about histories that this process has learned from its peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct Histories {
    /// The committed entries that peers have named.
    heard: History,
    /// The peers with another history that the caller has not taken yet.
    others: Vec<NodeId>,
    /// True while this node is the only voter, and postpones its election until its workers are linked.
    awaits_workers: bool,
    /// The random number with which this process begins its epochs.
    pub(in crate::replica) nonce: u64,
}

impl Histories {
    /// Creates the facts of a new process. A sole voter postpones its election, unless its cluster is new.
    pub(in crate::replica) fn new(seed: u64, profile: Profile, core: &mut Consensus, is_new: bool, now: Nanos) -> Self {
        let awaits_workers = !is_new && core.schedule_sole_election(now + profile.election_timeout * 2);
        Self { heard: History::default(), others: Vec::new(), awaits_workers, nonce: crate::split_mix::mix(seed) }
    }
}

impl Replica {
    /// Returns the history of the cluster as far as this node knows it.
    #[must_use]
    pub fn history(&self) -> History {
        let core = &self.consensus;
        if !core.is_founded() {
            return History::default();
        }
        // The state has the epochs up to the applied entry, since version 12. The log has the latest ones.
        let starts = self.state.epochs();
        let ends = starts.iter().skip(1).map(|next| Index(next.first.index.0 - 1)).chain([core.applied()]);
        let mut committed = Vec::from_iter(
            starts.iter().zip(ends).map(|(start, last)| Span { last, ..Span::of(start.first, start.nonce) }),
        );
        committed.push(Span::of(core.base(), None));
        let (mut uncommitted, mut rest) = (Vec::new(), core.entries(core.base().index..=core.last().index));
        while let Some(first) = rest.first() {
            let (of_epoch, later) = rest.split_at(rest.partition_point(|entry| entry.id.epoch == first.id.epoch));
            let last = core.commit().min(of_epoch[of_epoch.len() - 1].id.index);
            if first.id.index <= last {
                committed.push(Span { last, ..Span::of(first.id, first.payload.nonce()) });
            } else {
                uncommitted.extend(first.payload.nonce().map(|nonce| (first.id.epoch, nonce)));
            }
            rest = later;
        }
        let mut history = History::new(self.cluster(), committed, uncommitted);
        history.extend(&self.histories.heard);
        history
    }

    /// Returns the linked peers that have turned out to have another history. The caller must close their links.
    pub fn take_other_histories(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.histories.others)
    }

    /// Lets a sole voter elect itself as soon as every other node with a session is linked. One of them may have seen
    /// more than this node's disk holds (F46).
    pub(in crate::replica) fn await_workers(&mut self, now: Nanos, effects: &mut Effects) {
        // The sessions are known only when the log is applied.
        if !self.histories.awaits_workers || self.consensus.applied() < self.consensus.commit() {
            return;
        }
        let (_, sessions) = self.state.speakers(Version::V12);
        let present = self.known_nodes.links().chain([&self.node]);
        let are_all_present =
            present.filter(|node| self.state.session_incarnation(**node).is_some()).count() >= sessions;
        if self.consensus.role() != Role::Follower || self.consensus.leader().is_some() {
            self.histories.awaits_workers = false;
        } else if are_all_present || self.state.version() < Version::V12 {
            self.histories.awaits_workers = false;
            self.consensus.schedule_sole_election(now);
            self.step_consensus(now, consensus::Input::Tick, effects);
        }
    }

    /// Handles the history that a peer has sent when its link opened.
    pub(in crate::replica) fn on_peer_history(
        &mut self,
        now: Nanos,
        node: NodeId,
        theirs: &History,
        effects: &mut Effects,
    ) {
        // The links have compared the two, but this node may have committed more since.
        if !self.learn_history(node, theirs) || theirs.cluster() != self.cluster() {
            return;
        }
        if let Some(entry) = theirs.last().filter(|_| !is_on(Bug::IgnoresCommitsOfPeers)) {
            self.step_consensus(now, consensus::Input::Witnessed { by: node, entry }, effects);
        }
    }

    /// Handles the announcement of a master, with the committed entries of its epoch.
    pub(in crate::replica) fn on_leads(&mut self, now: Nanos, master: NodeId, span: Span, effects: &mut Effects) {
        self.departures.has_heard_v12 = true;
        // Before this node is in a cluster, it cannot tell to which history the span belongs.
        if self.consensus.is_founded() {
            let announced = History::new(self.cluster(), vec![span], Vec::new());
            if !is_on(Bug::ForgetsAnnouncedCommits) && !self.learn_history(master, &announced) {
                return;
            }
            self.monitor.lead(span.epoch, master, effects);
        }
        self.on_master_heard(now, master, span.epoch, effects);
    }

    /// Returns the committed entries of this master's epoch for its announcement to `node`, if that node can read them.
    pub(in crate::replica) fn span_for(&self, node: NodeId) -> Option<Span> {
        let start = self.state.epochs().last().filter(|_| self.both_speak(node, Version::V12))?;
        let span = Span { last: self.consensus.commit(), ..Span::of(start.first, start.nonce) };
        (span.epoch == self.consensus.epoch()).then_some(span)
    }

    /// Returns true if the cluster has reached this version, and the linked node speaks it.
    pub(in crate::replica) fn both_speak(&self, node: NodeId, version: Version) -> bool {
        self.state.version() >= version && self.older_peers.get(&node).is_none_or(|speaks| *speaks >= version)
    }

    /// Reports a linked peer with another history.
    pub(in crate::replica) fn refuse_history(&mut self, node: NodeId, why: &str) {
        if !self.histories.others.contains(&node) {
            self.histories.others.push(node);
            self.warn(format!("{node} is refused, because it has another history of this cluster: {why}"));
        }
    }

    /// Adds the committed entries that a peer has named. Returns false if the peer is refused or is not believed.
    fn learn_history(&mut self, node: NodeId, theirs: &History) -> bool {
        if self.history().conflicts_with(theirs) {
            self.refuse_history(node, "its committed entries contradict those that this node knows");
            return false;
        }
        if self.state.is_worker(node) {
            return false;
        }
        // A node that is in no cluster yet will probably join the one of its peer.
        let cluster = if self.consensus.is_founded() { self.cluster() } else { theirs.cluster() };
        let heard = &mut self.histories.heard;
        if heard.cluster() != cluster && cluster != ClusterId::NONE {
            *heard = History::new(cluster, Vec::new(), Vec::new());
        }
        heard.extend(theirs);
        true
    }

    /// Returns the cluster of this node, or [`ClusterId::NONE`].
    pub(in crate::replica) fn cluster(&self) -> ClusterId {
        self.founding.genesis().map_or(ClusterId::NONE, |genesis| genesis.cluster)
    }
}
