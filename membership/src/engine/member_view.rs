//! The view of the members that the application sees. The engine updates it by comparing it with foca's table.
//!
//! Suppose that a member misses a probe. foca, the library that implements SWIM, marks it as suspected in its table.
//! But foca reports only members that come and go. It does not report suspicions and refutations, nor whether a member
//! crashed or left. So the engine finds the change itself:
//!
//! 1. After every call into foca, `refresh` compares foca's table with its copy from the last time, `compared`.
//! 2. It passes each changed row to `update`, which changes the engine's own table, `peers`, and returns the event,
//!    here `Suspected`.
//! 3. `update_view` later applies the events to the application's `View`.
//!
//! The comparison is cheap in a cluster of any size, because foca's table has rows only for the *neighbours*, the
//! sample of members that this node probes (see `neighbours`). `peers` has all members, and a member in it is *listed*.
//! A member is *active* if it is alive or suspected, and *absent* otherwise. The other facts that gossip carries are in
//! `broadcasts`: tags, leave messages and the current master.
//!
//! Three things change in the life of a member, from the rarest to the most frequent:
//!
//! * Its *incarnation* grows when the node restarts.
//! * Its `Identity`, by which foca knows it, consists of the node, the incarnation, the addresses and a counter. A
//!   process that was wrongly declared down *renews* its identity: it increments that counter and joins again.
//! * Its `generation` grows when it refutes a suspicion. Note that foca calls this number the "incarnation", as in
//!   `row.incarnation()` and `header.src_incarnation`.
//!
//! # Invariants
//!
//! * The events and the view agree (`ViewEvent::apply`).
//! * `Restarted` is reported only if the incarnation has grown. A renewed identity of the same process is no restart.
//! * A member whose leave message has arrived is `Left`, even if it was declared down first.

use std::net::SocketAddr;
use std::sync::Arc;

use foca::{Header, Message as FocaMessage, State};
use tenure_protocol::{Nanos, NodeId};

use super::neighbours::FocaMember;
use super::settings::sized_config;
use super::table::MemberRecord;
use super::{Engine, GossipEffects, Identity, MAINTAIN_EVERY};
use crate::interner::intern;
use crate::member::{Member, MemberState, View, ViewEvent};
use crate::packet::Message;

impl Engine {
    /// Returns the present view, which is a copy of all members.
    #[must_use]
    pub fn view(&self) -> View {
        View {
            version: self.version,
            me: self.myself(),
            members: self.peers.all().map(|peer| (peer.id.node, peer.member())).collect(),
            master: self.broadcasts.lock().master,
            is_connected: self.is_connected,
        }
    }

    /// Returns another member if it is listed.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<Member> {
        self.peers.get(node).map(MemberRecord::member)
    }

    /// Updates a view in place. `events` are all events since the view was last up to date.
    pub(crate) fn update_view(&mut self, view: &mut Arc<View>, events: &[ViewEvent]) {
        if !std::mem::take(&mut self.is_view_stale) {
            return;
        }
        let view = Arc::make_mut(view);
        for event in events {
            event.apply(view);
            // These events lack the time of the change.
            if let ViewEvent::Suspected(node) | ViewEvent::Refuted(node) = event {
                view.members.extend(self.member(*node).map(|member| (*node, member)));
            }
        }
        // Round-trip times have no event.
        view.members.extend(self.neighbour_peers().map(|peer| (peer.id.node, peer.member())));
    }

    /// Returns this node as a member.
    pub(super) fn myself(&self) -> Member {
        let me = self.me();
        Member {
            node: me.node,
            incarnation: me.incarnation,
            addr: me.addr,
            link: me.link,
            state: MemberState::Alive,
            since: self.started_at,
            tags: self.tags.tags.clone(),
            rtt: None,
        }
    }

    /// Updates the view from foca's table and reports the changes. Returns true if a change should be spread
    /// immediately.
    pub(super) fn refresh(&mut self, now: Nanos, effects: &mut GossipEffects) -> bool {
        let me = self.me().node;
        let mut compared = std::mem::take(&mut self.compared);
        // A row that is down always counts as changed: without any change to the row, the member's leave message may
        // have arrived, or the member may have been forgotten.
        let has_changed =
            |(index, row): &(usize, &FocaMember)| row.state() == State::Down || compared.get(*index) != Some(row);
        let rows = self.foca.iter_membership_state().enumerate();
        let changed: Vec<FocaMember> = rows.filter(has_changed).map(|(_, row)| row.clone()).collect();
        compared.clear();
        compared.extend(self.foca.iter_membership_state().cloned());
        self.compared = compared;
        let mut is_urgent = false;
        for row in changed.iter().filter(|row| row.id().node != me) {
            if let Some(event) = self.update(row, now) {
                is_urgent |= matches!(event, ViewEvent::Failed(_) | ViewEvent::Left(_));
                self.emit(event, effects);
            }
        }
        self.emit_broadcast_changes(now, effects);
        is_urgent
    }

    /// Handles the header of a received packet. Records that its sender was heard, and the round-trip time if the
    /// packet responds to the latest probe.
    pub(super) fn on_heard(&mut self, now: Nanos, header: &Header<Identity>) {
        self.mark_heard(now, &header.src);
        // `is_present` is true if an active member has exactly this identity.
        if matches!(header.message, FocaMessage::Ack(_)) && self.is_present(&header.src) {
            // `accused` has the suspected members that have missed a probe of this node.
            self.accused.remove(&header.src.node);
        }
        let Some((pinged, probe_number, sent_at)) = self.ping else { return };
        if header.message == FocaMessage::Ack(probe_number) && header.src == pinged {
            self.ping = None;
            self.peers.set_rtt(pinged.node, now.since(sent_at));
            // If probes have lately succeeded only through a voter (a relay), a firewall may separate this node from
            // the other workers. A direct response from a member that is no relay disproves that.
            if self.relayed_probes > 0 && !self.relays().contains(&pinged) {
                self.relayed_probes = 0;
            }
        }
    }

    /// Records the latest probe, and the refutation counter, which foca shows only in the packets that it sends.
    pub(super) fn on_sent(&mut self, now: Nanos, header: &Header<Identity>) {
        // The counter has grown, so this node had to refute a suspicion. That is a sign that it is slow itself.
        if header.src_incarnation > self.generation {
            self.note_slowness(now);
        }
        self.generation = header.src_incarnation;
        if let FocaMessage::Ping(number) = header.message {
            self.ping = Some((header.dst, number, now));
        }
    }

    /// Declares members down in foca's table as soon as their leave message has arrived.
    pub(super) fn apply_leave_messages(&mut self) {
        let new_leave_messages = std::mem::take(&mut self.broadcasts.lock().new_leave_messages);
        let me = self.me().node;
        for node in new_leave_messages.into_iter().filter(|node| *node != me) {
            // Copies the member from `peers` into foca's table, in case it is not a neighbour.
            self.load(node);
            let identity = self.foca.iter_membership_state().map(|row| *row.id()).find(|id| id.node == node);
            let Some(identity) = identity else {
                // Only the leave message of this node is known. Forget the node, and keep a tombstone: a note that it
                // has left.
                self.broadcasts.lock().bury_left(node);
                continue;
            };
            // The leave message of another process does not count for this one. It may come from a copy of the data
            // directory.
            if self.broadcasts.lock().has_left(node, identity.incarnation) {
                self.declare_down(identity);
            }
        }
    }

    /// Does the work that is not urgent: forgets members that were absent for long, asks for missing tags, and
    /// publishes the round-trip times.
    pub(super) fn maintain(&mut self, now: Nanos, effects: &mut GossipEffects) {
        self.maintain_at = now + self.timing.gossip * MAINTAIN_EVERY;
        // Restart the count of the table entries that were sent since the last maintenance.
        self.sent_entries = 0;
        self.is_view_stale = true;
        self.forget_expired(now, effects);
        // In a large cluster, push-pull fetches many tags with one request.
        if !self.is_large() {
            self.ask_for_tags(now, effects);
        }
        // Adapt foca's settings to the size of the cluster. `count` notes a failure in the statistics.
        let outcome = self.foca.set_config(sized_config(&self.timing, self.peers.active().len()));
        self.count(outcome);
    }

    /// Converts foca's state of a member. A member that is down has left if its leave message has arrived.
    fn seen_as(&self, id: &Identity, state: State) -> MemberState {
        match state {
            State::Alive => MemberState::Alive,
            State::Suspect => MemberState::Suspect,
            State::Down if self.broadcasts.lock().is_leaving(id.node, id.incarnation) => MemberState::Left,
            State::Down => MemberState::Unreachable,
        }
    }

    /// Updates the view from one row of foca's table. Returns the event if there is one.
    fn update(&mut self, row: &FocaMember, now: Nanos) -> Option<ViewEvent> {
        let (id, generation) = (*row.id(), row.incarnation());
        let state = self.seen_as(&id, row.state());
        let old = self.peers.get(id.node);
        if old.is_some_and(|peer| *peer.id == id && peer.generation == generation && peer.state == state) {
            return None;
        }
        let old = old.cloned();

        // Build the member's new record. `intern` puts the identity into an `Arc`, and reuses an equal one if it can.
        let tags = self.broadcasts.lock().tags(id.node, id.incarnation).unwrap_or_else(|| self.no_tags.clone());
        let mut peer = MemberRecord::new(intern(self.interner.as_deref(), id, id), generation, state, tags, now);
        if let Some(old) = old.as_ref().filter(|old| old.id.incarnation == id.incarnation) {
            // The process is the same, so the data about it is still valid.
            peer.rtt_us = old.rtt_us;
            peer.was_active |= old.was_active;
            if old.is_active() || !state.is_active() {
                // Changed tags of an active member have their own event. The tags of an absent member are reported when
                // it returns.
                peer.tags = old.tags.clone();
            }
            peer.since = if old.state == state { old.since } else { now };
        }

        // Store the record, and derive the event from the old and the new state.
        let member = peer.member();
        self.store(peer);
        self.track(id, state.is_active(), old.as_ref());
        match old {
            None => Some(first_event(member)),
            Some(old) => next_event(&old, member),
        }
    }

    /// Writes a record to `peers`, together with the version of the member's tags that gossip has brought.
    fn store(&mut self, peer: MemberRecord) {
        let version = self.broadcasts.lock().tags_version(peer.id.node, peer.id.incarnation);
        self.peers.insert(peer, version);
    }

    /// Updates the collections beside `peers` after a member has changed.
    fn track(&mut self, id: Identity, is_active: bool, old: Option<&MemberRecord>) {
        // Clear the notes that the change makes obsolete: that the member has missed a probe of this node (`accused`),
        // and that its tags have arrived before it was listed (`unlisted`).
        self.accused.remove(&id.node);
        self.unlisted.remove(&id.node);
        // Another node's report that the member is down (`doubted`) concerns only an active member's present identity.
        if !is_active || old.is_some_and(|old| *old.id != id) {
            self.doubted.remove(&id.node);
        }

        // Remember which member is at each seed, an address through which this node joins the cluster.
        if is_active && self.seeds.contains(&id.addr) {
            self.seed_members.insert(id.addr, id.node);
        }

        if !is_active {
            self.neighbours.retain(|node| *node != id.node);
        } else if !old.is_some_and(MemberRecord::is_active) {
            // The member has become active, so it gets the same random chance to be a neighbour as all others.
            self.draw_neighbour(id.node);
        }

        // A tombstone stands in for a forgotten member, so a listed one needs none. If an operator has removed the
        // member and it is absent, queue it in `removals`, so that the engine forgets it.
        let mut broadcasts = self.broadcasts.lock();
        broadcasts.tombstones.remove(id.node);
        if !is_active && broadcasts.is_removed(&id) {
            broadcasts.removals.push(id);
        }
    }

    /// Reports new tags and a new master from the broadcasts.
    fn emit_broadcast_changes(&mut self, now: Nanos, effects: &mut GossipEffects) {
        let (changed, master) = {
            let mut broadcasts = self.broadcasts.lock();
            let is_news = std::mem::take(&mut broadcasts.is_master_news);
            (std::mem::take(&mut broadcasts.changed), broadcasts.master.filter(|_| is_news))
        };
        for node in changed {
            if self.peers.get(node).is_none() && node != self.me().node {
                // The tags have arrived before the member itself.
                self.unlisted.insert(node, now);
            }
            let Some(mut peer) = self.peers.get(node).filter(|peer| peer.is_active()).cloned() else { continue };
            // Tags of a process that is not in `peers` yet stay in the broadcasts until it is.
            let tags = self.broadcasts.lock().tags(node, peer.id.incarnation);
            if let Some(tags) = tags.filter(|tags| *tags != peer.tags) {
                peer.tags = tags;
                let member = peer.member();
                self.emit(ViewEvent::TagsChanged(member), effects);
            }
            self.store(peer);
        }
        if let Some((epoch, node)) = master {
            self.emit(ViewEvent::Master { epoch, node }, effects);
        }
    }

    /// Asks a few neighbours for tags that gossip should have brought by now. Version 0 means that none have arrived.
    fn ask_for_tags(&mut self, now: Nanos, effects: &mut GossipEffects) {
        let missing: Vec<(NodeId, SocketAddr)> = self
            .neighbour_peers()
            .filter(|peer| now.since(peer.since) >= self.timing.gossip * 2)
            .filter(|peer| self.broadcasts.lock().tags_version(peer.id.node, peer.id.incarnation) == 0)
            .map(|peer| (peer.id.node, peer.id.addr))
            .take(TAG_REQUESTS_PER_ROUND)
            .collect();
        for (node, addr) in missing {
            self.send_message(addr, &Message::WantTags { nodes: vec![node] }, effects);
        }
    }
}

/// Returns the event for a member that was not listed before.
fn first_event(member: Member) -> ViewEvent {
    match member.state {
        MemberState::Alive | MemberState::Suspect => ViewEvent::Joined(member),
        MemberState::Unreachable => ViewEvent::Failed(member),
        MemberState::Left => ViewEvent::Left(member),
    }
}

/// Returns the event for the change of a listed member, if the application must learn of it.
fn next_event(old: &MemberRecord, member: Member) -> Option<ViewEvent> {
    use MemberState::{Alive, Left, Suspect, Unreachable};
    let is_restart = member.incarnation > old.id.incarnation;
    Some(match (old.state, member.state) {
        (_, Alive | Suspect) if is_restart => ViewEvent::Restarted { old: old.id.incarnation, new: member },
        (Left | Unreachable, Alive | Suspect) => ViewEvent::Rejoined(member),
        (Alive, Suspect) => ViewEvent::Suspected(member.node),
        (Suspect, Alive) => ViewEvent::Refuted(member.node),
        (Alive | Suspect | Left, Unreachable) => ViewEvent::Failed(member),
        (Alive | Suspect | Unreachable, Left) => ViewEvent::Left(member),
        // A later process has ended before this node saw it active. The application must learn its incarnation.
        (Unreachable, Unreachable) if is_restart => ViewEvent::Failed(member),
        (Left, Left) if is_restart => ViewEvent::Left(member),
        (Alive, Alive) if (member.addr, member.link) != (old.id.addr, old.id.link) => ViewEvent::Rejoined(member),
        (Alive, Alive) | (Suspect, Suspect) | (Unreachable, Unreachable) | (Left, Left) => return None,
    })
}

/// Maximum number of members that are asked for their tags in one round.
const TAG_REQUESTS_PER_ROUND: usize = 8;
