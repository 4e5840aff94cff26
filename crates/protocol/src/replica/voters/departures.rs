//! Departures: a voter that shuts down keeps the quorum alive for the other nodes that shut down.
//!
//! Suppose that all three voters are told to stop, and one of them still runs a task. The other two have nothing left
//! to do. If they exited, the third could neither record its result nor save the state of its actors.
//!
//! 1. A node that shuts down announces `Working` to the nodes with the log, and `Finished` when its tasks and actors
//!    have ended. It repeats its announcement, because messages can be lost.
//! 2. A voter that is not shutting down responds with `Staying`.
//! 3. A finished voter is *needed* while a linked node is working, unless a quorum has responded with `Staying`. The
//!    node stays while it is needed, at most until the end of its drain time.
//!
//! Only responses count, and not the absence of an announcement. Otherwise two voters that begin to shut down at the
//! same moment could each rely on the other.
//!
//! The last hosts of a kind of actor are needed in a similar way, because the other nodes may still send to that kind.
//! They keep their actors in *rounds*. Such a host announces `Serving(1)` when its tasks have ended, and waits until
//! the slowest of the other leaving nodes has come as far. It then delivers the messages that its own actors have sent
//! meanwhile, and announces the next round. So each round lets a chain of messages cross to one more node. A node
//! without the log hears no announcements, so the nodes with the log tell it the slowest progress.
//!
//! # Invariants
//!
//! * A node waits only for nodes that have made less progress. So two nodes never wait for each other.
//! * A node is not needed while it knows of no working node, so a single shutdown waits for no response.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::effects::{Effects, Part, Role};
use crate::message::Body;
use crate::mutants::{Bug, is_on};
use crate::replica::Replica;
use crate::types::{Incarnation, Nanos, NodeId};
use crate::version::Version;

/// The progress of a process in shutting down, which only grows. It is sent as a message since version 12.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Departure {
    /// The node is not shutting down. A voter sends this in response to the others.
    #[default]
    Staying,
    /// The node is shutting down, and needs the cluster to finish its tasks and to stop its actors.
    Working,
    /// The node has done its own work up to this round, and keeps its actors for the other nodes that shut down.
    Serving(u8),
    /// The node has finished its tasks and stopped its actors.
    Finished,
}

/// The departures of this node and of its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replica) struct Departures {
    own: Departure,
    /// The furthest progress that each linked process has announced.
    peers: BTreeMap<NodeId, (Incarnation, Departure)>,
    /// The slowest progress of the other leaving nodes, as a node with the log has last reported it.
    pub(in crate::replica) reported: Option<Departure>,
    /// The time at which this node repeats its announcement.
    repeat_at: Nanos,
    /// True if a master has sent a message of version 12. A node without the log learns the version only in this way.
    pub(in crate::replica) has_heard_v12: bool,
}

impl Departures {
    pub(in crate::replica) fn next_deadline(&self) -> Nanos {
        if self.own == Departure::Staying { Nanos::NEVER } else { self.repeat_at }
    }

    /// Forgets a peer whose link has ended. It may have crashed, so no voter waits for it or relies on it.
    pub(in crate::replica) fn forget(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// Forgets the announcement of an earlier process of a peer, and lets the peer hear this node's immediately.
    pub(in crate::replica) fn link_up(&mut self, node: NodeId, incarnation: Incarnation) {
        if self.peers.get(&node).is_some_and(|(announcer, _)| *announcer != incarnation) {
            self.forget(node);
        }
        self.repeat_at = Nanos(0);
    }

    /// Returns true if a peer may take the leadership over from this node. A peer that shuts down may do so only if it
    /// still works while this node has finished.
    pub(in crate::replica) fn may_succeed(&self, node: NodeId) -> bool {
        let peer = self.of(node).unwrap_or_default();
        peer == Departure::Staying || (peer < Departure::Finished && self.own == Departure::Finished)
    }

    /// Returns the least progress among the leaving peers other than `except`. Without any, all have finished.
    fn slowest_peer(&self, except: NodeId) -> Departure {
        let others = self.peers.iter().filter(|(node, _)| **node != except).map(|(_, (_, departure))| *departure);
        slowest(others)
    }

    fn of(&self, node: NodeId) -> Option<Departure> {
        self.peers.get(&node).map(|(_, departure)| *departure)
    }
}

impl Replica {
    /// Records the progress of this node's shutdown, which the present step then announces.
    pub(in crate::replica) fn depart(&mut self, departure: Departure) {
        self.departures.own = self.departures.own.max(departure);
        self.departures.repeat_at = Nanos(0);
    }

    /// Announces this node's shutdown to the nodes with the log, if that is due.
    pub(in crate::replica) fn announce_departure(&mut self, now: Nanos, effects: &mut Effects) {
        if now < self.departures.next_deadline() {
            return;
        }
        // A serving node waits for the responses to its announcements, so it repeats them more often.
        let is_serving = matches!(self.departures.own, Departure::Serving(_));
        self.departures.repeat_at = now + self.profile.election_timeout / if is_serving { 10 } else { 2 };
        if self.state.version() < Version::V12 && !self.departures.has_heard_v12 {
            return;
        }
        // A node without the log does not know the voters, but it has links only to the nodes with the log.
        let is_outside = self.part() == Part::Outside;
        let is_understood = |node| self.older_peers.get(&node).is_none_or(|speaks| *speaks >= Version::V12);
        for &node in self.known_nodes.links() {
            if (is_outside || self.consensus.has_member(node)) && is_understood(node) {
                effects.send(node, Body::Departure(self.departures.own));
            }
        }
    }

    pub(in crate::replica) fn on_departure(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        departure: Departure,
        effects: &mut Effects,
    ) {
        if self.known_nodes.linked_incarnation(from) != Some(incarnation) {
            return;
        }
        let (_, known) = self.departures.peers.entry(from).or_insert((incarnation, departure));
        *known = departure.max(*known);
        let is_staying = self.departures.own == Departure::Staying && self.can_vote();
        if is_staying && departure != Departure::Staying && self.consensus.has_member(from) {
            effects.send(from, Body::Departure(Departure::Staying));
        }
        if matches!(departure, Departure::Serving(_)) && self.part() != Part::Outside {
            let progress = slowest([self.departures.own, self.departures.slowest_peer(from)]);
            effects.send(from, Body::SlowestDeparture(progress));
        }
    }

    /// Returns the least progress among the other nodes that shut down. A node without links waits for none of them,
    /// because neither their progress nor their messages can reach it.
    pub(in crate::replica) fn slowest_departure(&self) -> Departure {
        if self.known_nodes.links().next().is_none() {
            Departure::Finished
        } else if self.part() == Part::Outside && !is_on(Bug::OverlooksLeavingNodes) {
            self.departures.reported.unwrap_or(Departure::Working)
        } else {
            self.departures.slowest_peer(self.node)
        }
    }

    /// Returns true if this node has finished, and must stay because other nodes that shut down need its vote.
    pub(in crate::replica) fn is_needed(&self) -> bool {
        let departures = &self.departures;
        let is_awaited = |departure: Departure| {
            departure != Departure::Staying && (departure != Departure::Finished || is_on(Bug::AwaitsFinishedNodes))
        };
        let stays = |voter: NodeId| match departures.of(voter) {
            None => voter != self.node && is_on(Bug::ReliesOnSilentVoters),
            Some(departure) => departure == Departure::Staying,
        };
        departures.own == Departure::Finished
            && self.can_vote()
            && departures.peers.values().any(|(_, departure)| is_awaited(*departure))
            && !self.consensus.is_quorum(stays)
    }

    /// Returns true if this node is a voter whose disk has not failed.
    fn can_vote(&self) -> bool {
        self.part() == Part::Voter && self.consensus.role() != Role::Halted && !self.is_broken
    }
}

fn slowest(departures: impl IntoIterator<Item = Departure>) -> Departure {
    departures.into_iter().filter(|departure| *departure != Departure::Staying).min().unwrap_or(Departure::Finished)
}
