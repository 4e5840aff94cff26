//! Neighbours: the members that foca probes and gossips with.
//!
//! foca, the library that implements SWIM, walks its table for every packet and every update. So it keeps only a
//! random sample of the active members, and the engine's own table, `peers`, lists all of them.
//!
//! A member is *listed* if it is in `peers`, and *active* if it is neither declared down nor has left. To *load* a
//! member is to copy its row from `peers` into foca's table. If a report arrives about a member that is not a
//! neighbour, the engine loads that member for the one call that concerns it, and `unload` removes it afterwards.
//!
//! Each node draws its own sample, so each member is probed as often as if foca knew all of them.
//!
//! # Invariants
//!
//! * Between two steps, the other members in foca's table are exactly the neighbours.
//! * There are [`NEIGHBOURS`] neighbours, or all active members are neighbours.
//! * foca gets a report about a listed member only after the member is loaded.

use foca::{State, Timer};
use rand::RngExt;
use rand::seq::IndexedRandom;
use tenure_protocol::NodeId;

use super::table::MemberRecord;
use super::{Engine, Identity};
use crate::member::MemberState;

/// A row of foca's table, or a report about a member.
pub(super) type FocaMember = foca::Member<Identity>;

impl Engine {
    /// Decides whether a report about a member, which another node has gossiped, is passed to foca. If so, it loads
    /// that member into foca's table and returns true.
    pub(super) fn admit(&mut self, row: &FocaMember) -> bool {
        let name = row.id();
        if name.node == self.me().node {
            return !self.is_duplicate_identity(name);
        }
        let is_news = match self.peers.get(name.node) {
            Some(peer) => supersedes(row, peer),
            None => self.admit_unknown(row),
        };
        // `is_unwelcome` detects a process that must not replace the listed one, such as a copy of its data directory.
        let is_admitted = is_news && !self.is_unwelcome(name) && self.has_capacity_for(name.node);
        if is_admitted {
            self.load(name.node);
        }
        is_admitted
    }

    /// Copies a listed member into foca's table, unless foca has a newer row.
    pub(super) fn load(&mut self, node: NodeId) {
        if !self.neighbours.contains(&node)
            && let Some(row) = self.peers.get(node).map(MemberRecord::row)
        {
            self.apply([row], false);
        }
    }

    /// Passes rows to foca, which gossips the new ones if `is_spread`. A failure is only counted in the statistics.
    pub(super) fn apply(&mut self, rows: impl IntoIterator<Item = FocaMember>, is_spread: bool) {
        let outcome = self.foca.apply_many(rows.into_iter(), is_spread, &mut self.outbox);
        self.count(outcome);
    }

    /// Declares a member down in foca's table.
    pub(super) fn declare_down(&mut self, name: Identity) {
        self.load(name.node);
        self.apply([FocaMember::down(name)], !self.is_congested());
    }

    /// Gives a member that has become active the same chance to be a neighbour as all others (reservoir sampling).
    pub(super) fn draw_neighbour(&mut self, node: NodeId) {
        if self.neighbours.len() < NEIGHBOURS {
            return self.neighbours.push(node);
        }
        let slot = self.rng.random_range(0..self.peers.active().len());
        if let Some(neighbour) = self.neighbours.get_mut(slot) {
            *neighbour = node;
        }
    }

    /// Replaces the neighbours that became absent, and removes all other members from foca's table.
    pub(super) fn unload(&mut self) {
        while self.neighbours.len() < self.peers.active().len().min(NEIGHBOURS) {
            let node = *self.peers.active().choose(&mut self.rng).expect("a member is active");
            if !self.neighbours.contains(&node) {
                self.load(node);
                self.neighbours.push(node);
            }
        }
        let me = self.me().node;
        let is_temporary = |row: &&FocaMember| row.id().node != me && !self.neighbours.contains(&row.id().node);
        let loaded: Vec<FocaMember> = self.foca.iter_membership_state().filter(is_temporary).cloned().collect();
        for row in loaded {
            // foca removes only members that are down. This change is neither gossiped nor copied to the view.
            if row.state() != State::Down {
                self.apply([FocaMember::down(*row.id())], false);
            }
            let outcome = self.foca.handle_timer(Timer::RemoveDown(*row.id()), &mut self.outbox);
            self.count(outcome);
        }
    }

    pub(super) fn neighbour_peers(&self) -> impl Iterator<Item = &MemberRecord> {
        self.neighbours.iter().filter_map(|node| self.peers.get(*node))
    }
}

/// Returns true if the report is newer than the listed member, in the order of SWIM.
fn supersedes(row: &FocaMember, peer: &MemberRecord) -> bool {
    if *row.id() != *peer.id {
        return *row.id() > *peer.id;
    }
    // foca's `incarnation` is the member's refutation counter, which the engine calls `generation`.
    match (peer.state, row.state()) {
        (MemberState::Unreachable | MemberState::Left, _) => false,
        (_, State::Down) => true,
        (MemberState::Alive, State::Suspect) => row.incarnation() >= peer.generation,
        _ => row.incarnation() > peer.generation,
    }
}

/// Maximum number of neighbours. The chance that no node has a given member as a neighbour is about e^-32.
pub(super) const NEIGHBOURS: usize = 32;
