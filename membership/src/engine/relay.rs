//! Probes through a voter, for workers with a firewall between them.
//!
//! Gossip uses the library foca for SWIM, and the `Engine` is our state machine around it. Suppose that workers can
//! reach the voters, but not each other. When a direct probe fails, foca asks random members to probe indirectly. Most
//! of those are workers, too, so healthy workers would be declared down.
//!
//! The engine therefore also asks one voter, the *relay*, in `relay_probe`, and handles the response in
//! `on_relayed_ack`. It uses foca's own messages for this, which every release relays.
//!
//! A node whose probes of workers succeed only through a relay is *confined*. Little gossip reaches it, so other parts
//! of the engine check `is_confined`, and compare its member table with the voters' tables.

use foca::{Header, Message};
use rand::seq::IndexedRandom;
use tenure_protocol::NodeId;

use super::neighbours::FocaMember;
use super::table::MemberRecord;
use super::{Engine, GossipEffects, Identity};
use crate::member::{LOG_TAG, VOTER};
use crate::{codec, packet};

impl Engine {
    /// Returns the active voters. Before any is known, the members at the seed addresses take their place.
    pub(super) fn relays(&self) -> Vec<Identity> {
        let is_voter =
            |peer: &&MemberRecord| peer.is_active() && peer.tags.get(LOG_TAG).is_some_and(|part| part == VOTER);
        // `holders` are the members that store the log, which includes learners.
        let voters: Vec<Identity> = self.peers.holders().filter(is_voter).map(|peer| *peer.id).collect();
        if !voters.is_empty() {
            return voters;
        }
        self.seeds.iter().filter_map(|seed| self.member_at(*seed)).map(|peer| *peer.id).collect()
    }

    /// Returns a random relay other than `except`.
    pub(super) fn choose_relay(&mut self, except: NodeId) -> Option<Identity> {
        let mut relays = self.relays();
        relays.retain(|relay| relay.node != except);
        relays.choose(&mut self.rng).copied()
    }

    /// Asks a relay to probe `target` if the direct probe is still without a response.
    pub(super) fn relay_probe(&mut self, target: Identity, effects: &mut GossipEffects) {
        // `ping` has the target, the number and the time of the latest direct probe.
        let Some((_, probe_number, _)) = self.ping.filter(|(pinged, ..)| *pinged == target) else { return };
        // The target must still be an active member. The `accused` members are suspected and have missed a probe of
        // this node, and `recheck` already probes them through the relays.
        if self.is_present(&target)
            && !self.accused.contains(&target.node)
            && let Some(relay) = self.choose_relay(target.node)
        {
            self.send_packet(relay, Message::PingReq { target, probe_number }, &[], effects);
        }
    }

    /// Handles a relayed response. foca ignores relays that it has not chosen, so it gets the response as a direct one.
    pub(super) fn on_relayed_ack(&mut self, origin: Identity, number: u8) {
        if !self.is_present(&origin) {
            return;
        }
        // Any response shows that the member is alive, but foca only needs the response to the latest probe.
        self.accused.remove(&origin.node);
        if self.ping.take_if(|ping| ping.0 == origin && ping.1 == number).is_none() {
            return;
        }
        self.relayed_probes = self.relayed_probes.saturating_add(1);
        // Copies the member into foca's table, so that foca knows the sender of the response.
        self.load(origin.node);
        let header = Header { src: origin, src_incarnation: 0, dst: *self.me(), message: Message::Ack(number) };
        if let Ok(ack) = codec::compose(&header, &[]) {
            let outcome = self.foca.handle_data(&ack, &mut self.outbox);
            self.count(outcome);
        }
    }

    pub(super) fn is_confined(&self) -> bool {
        self.relayed_probes >= CONFINED_AFTER
    }

    /// Sends a packet in foca's format. `rows` are updates about members that travel with the message.
    pub(super) fn send_packet(
        &mut self,
        dst: Identity,
        message: Message<Identity>,
        rows: &[FocaMember],
        effects: &mut GossipEffects,
    ) {
        let header = Header { src: *self.me(), src_incarnation: self.generation, dst, message };
        match codec::compose(&header, rows) {
            Ok(bytes) => self.send(dst.addr, packet::wrap_gossip(self.cluster, &bytes), effects),
            Err(_) => self.stats.errors += 1,
        }
    }
}

/// The number of relayed responses, without a direct one from a worker, after which a node counts as confined.
const CONFINED_AFTER: u8 = 4;
