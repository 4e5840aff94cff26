//! Communication between hosts: messages in flight, and links that are made and broken.
//!
//! # Invariants
//!
//! * Messages between a master and a worker keep their order, are never repeated, and are lost with their link (F8).
//! * A request is never repeated. Otherwise no response could be certain about the effect of the other copy (D9).

use std::net::SocketAddr;

use tenure_protocol::durable::GENESIS;
use tenure_protocol::effects::LocalInput;
use tenure_protocol::link_plan::stall_limit;
use tenure_protocol::message::Body;
use tenure_protocol::replica::Replica;
use tenure_protocol::worker::ToMaster;
use tenure_protocol::{ClusterId, Incarnation, NodeId, replica, route};

use crate::host::{Host, Part};
use crate::options::{MS, SECOND};
use crate::world::{Happening, World};

impl World {
    /// Sends a message, if there is a link.
    pub fn transmit(&mut self, from: usize, node: NodeId, body: Body) {
        if !self.hosts[from].is_foreign {
            let verdict = self.check.a_node_votes_once(self.hosts[from].id, node, &body);
            self.judge(verdict);
        }
        let to = place(node);
        if node == self.hosts[from].id {
            let (id, run) = (self.hosts[from].id, self.hosts[from].run);
            let part = source(&body);
            return self.hand_on(from, part, route::receive(id, Incarnation(run), id, body));
        }
        // A node that has lost its disk has a new identity. Messages to the old one have no link (F8).
        if self.net.side(from, to).link.is_none_or(|link| link.peer != node) || (self.lose)(from, to, &body) {
            return;
        }
        if matches!(body, Body::Clock(_)) {
            return self.transmit_clock(from, to, body);
        }
        if self.net.side(from, to).is_forgotten {
            return self.send_in_vain(from, to, 0);
        }
        let is_result = matches!(body, Body::ToMaster(ToMaster::Finish { .. }));
        if is_result && self.options.refused_results > 0 && self.dice.happens(self.options.refused_results) {
            return self.find_no_room(from, node, &body, true);
        }
        if is_ordered(&body) {
            if self.options.busy > 0 && !self.is_calm && self.dice.happens(self.options.busy) {
                return self.find_no_room(from, node, &body, false);
            }
            if self.net.side(from, to).cut.is_some() {
                return self.net.side_mut(from, to).stuck.push_back(body);
            }
            return self.transmit_in_order(from, to, body);
        }
        if self.net.side(from, to).cut.is_some() || (!self.is_calm && self.dice.happens(self.options.loss)) {
            return;
        }
        // An append that overtakes another one is refused, and costs as much time as a lost one. That would be a second
        // fault, and real links keep the order.
        if self.options.has_only_slow_disks && matches!(body, Body::Consensus(_)) {
            return self.transmit_in_order(from, to, body);
        }
        // Links never repeat a request. Otherwise no response could be certain about the effect of the other copy (D9).
        let may_repeat = !self.is_calm && !matches!(body, Body::Request(_));
        if may_repeat && self.options.twice > 0 && self.dice.happens(self.options.twice) {
            let due = self.time + self.way_of(&body);
            self.fly(from, to, due, body.clone());
        }
        let due = self.time + self.way_of(&body);
        self.fly(from, to, due, body);
    }

    /// Drops a message because the send window is full, and tells the sender if that matters. After a while the window
    /// has room again. Unless `is_reliable` is true, the sender is not always told that.
    fn find_no_room(&mut self, from: usize, node: NodeId, body: &Body, is_reliable: bool) {
        let Some(unsent) = route::unsent(node, body) else { return };
        self.hand_on(from, source(body), unsent);
        if is_reliable || self.dice.happens(750) {
            // The sender hears of the refusal first.
            let (due, run) = (self.time + MS + self.way(), self.hosts[from].run);
            for local in route::writable(node) {
                self.queue.add(due, Happening::Input { at: from, run, local });
            }
        }
    }

    /// Lets the network drop all further messages of the link between two hosts, as a NAT does that has forgotten it.
    pub fn forget_connection(&mut self, a: usize, b: usize) {
        for (from, to) in [(a, b), (b, a)] {
            self.net.side_mut(from, to).is_forgotten = true;
            self.send_in_vain(from, to, SIGN_OF_LIFE);
        }
    }

    /// Sends data on a forgotten link after this time. Only a host that dials its peer notices the stall.
    fn send_in_vain(&mut self, from: usize, to: usize, wait: u64) {
        let holds_log = self.hosts[to].replica().is_some_and(|replica| replica.consensus().is_member());
        if let Some(link) = self.net.side(from, to).link.filter(|_| holds_log || !self.hosts[from].is_node) {
            let limit = stall_limit(&self.setup.profile).as_nanos() as u64;
            let due = self.time + wait + self.dice.between(limit, limit * 3 / 2);
            self.queue.add(due, Happening::Stalled { at: from, peer: to, generation: link.generation });
        }
    }

    /// Replaces a stalled link, and sends data on the host's other forgotten links.
    pub fn replace_link(&mut self, at: usize, peer: usize, generation: u64) {
        if self.net.side(at, peer).link.is_none_or(|link| link.generation != generation) {
            return;
        }
        self.break_side(at, peer, generation);
        self.connect(at.min(peer), at.max(peer));
        for other in 0..self.hosts.len() {
            if self.net.side(at, other).is_forgotten {
                self.send_in_vain(at, other, 0);
            }
        }
    }

    /// Sends a message so that it arrives after all earlier ones in this direction.
    pub fn transmit_in_order(&mut self, from: usize, to: usize, body: Body) {
        let arrival = self.time + self.way();
        let side = self.net.side_mut(from, to);
        side.last = side.last.max(arrival);
        let due = side.last;
        self.fly(from, to, due, body);
    }

    /// Schedules the arrival of a message at the time `due`.
    pub fn fly(&mut self, from: usize, to: usize, due: u64, body: Body) {
        let Some(link) = self.net.side(from, to).link else { return };
        let (node, from_run) = (self.hosts[from].id, self.hosts[from].run);
        let (generation, to_run) = (link.generation, link.peer_run);
        let cluster = self.hosts[from].cluster();
        self.queue.add(due, Happening::Arrival { from, node, to, generation, from_run, to_run, cluster, body });
    }

    /// Draws the delay of this message.
    fn way_of(&mut self, body: &Body) -> u64 {
        if self.options.slow_founding > 0 && !self.is_calm && matches!(body, Body::Founding(_)) {
            return self.dice.between(MS, self.options.slow_founding);
        }
        self.way()
    }

    /// Draws the delay of a message.
    pub fn way(&mut self) -> u64 {
        let (least, most) = self.options.delay;
        if self.options.slow > 0 && !self.is_calm && self.dice.happens(self.options.slow) {
            return self.dice.between(least, self.options.slow_delay.max(most));
        }
        self.dice.between(least, most)
    }

    /// Schedules an attempt to connect two hosts, unless there is one already.
    pub fn redial(&mut self, a: usize, b: usize) {
        let (a, b) = (a.min(b), a.max(b));
        let is_pair = a != b && a < self.options.nodes;
        if !is_pair || self.net.side(a, b).is_connecting {
            return;
        }
        self.net.side_mut(a, b).is_connecting = true;
        let wait = self.dice.between(MS, 150 * MS);
        self.queue.add(self.time + wait, Happening::Connect { a, b });
    }

    /// Creates a link if both hosts are up and the connection is not cut.
    pub fn connect(&mut self, a: usize, b: usize) {
        self.net.side_mut(a, b).is_connecting = false;
        let are_up = self.hosts[a].machines.is_some() && self.hosts[b].machines.is_some();
        if !are_up || self.net.is_linked(a, b) {
            return; // A host connects again when it starts.
        }
        let has_foreign = self.hosts[a].is_foreign || self.hosts[b].is_foreign;
        if !are_compatible(self.hosts[a].cluster(), self.hosts[b].cluster()) && !has_foreign {
            return;
        }
        let are_awake = self.hosts[a].paused_until <= self.time && self.hosts[b].paused_until <= self.time;
        if !are_awake || self.net.is_cut(a, b) {
            return self.redial(a, b);
        }
        for (at, peer) in [(a, b), (b, a)] {
            if let Some(link) = self.net.side(at, peer).link {
                self.break_side(at, peer, link.generation);
            }
        }
        if !self.admit(a, b) {
            return;
        }
        let [one, other] = [a, b].map(|at| (at, self.hosts[at].id, self.hosts[at].run));
        self.net.connect(one, other);
        for (at, peer) in [(a, b), (b, a)] {
            let (node, run, is_node) = (self.hosts[peer].id, self.hosts[peer].run, self.hosts[peer].is_node);
            self.tell(at, || format!("link to n{} up", peer + 1));
            let speaks = self.hosts[peer].speaks;
            if is_node && self.hosts[at].is_node && speaks < self.hosts[at].speaks {
                let older = tenure_protocol::replica::Input::OlderPeer { node, speaks };
                self.hand_on(at, Part::Gateway, tenure_protocol::effects::LocalInput::Replica(older));
            }
            for local in route::link_up(node, Incarnation(run), is_node) {
                self.hand_on(at, Part::Gateway, local);
            }
            if is_node {
                self.gossip(at, node, true);
            }
            // The join list does not matter after the first commit.
            let has_begun = |replica: &Replica| replica.consensus().commit() > GENESIS.index;
            if is_node && !self.hosts[at].replica().is_none_or(has_begun) {
                self.resolve(at, peer);
            }
        }
    }

    /// Tells a host which peer it has found at an address of its join list. A peer with the host's own address is left
    /// out.
    fn resolve(&mut self, at: usize, peer: usize) {
        let Host { id: node, home, is_at_home, .. } = self.hosts[peer];
        if is_at_home && home != self.hosts[at].home {
            let resolved = replica::Input::Resolved { place: self.hosts[at].listed(home), node };
            self.hand_on(at, Part::Gateway, LocalInput::Replica(resolved));
        }
    }

    /// Breaks a link at one end, and tells the state machines there. The other end is told too, if the connection is
    /// not cut.
    pub fn break_side(&mut self, at: usize, peer: usize, generation: u64) {
        let Some(link) = self.net.side(at, peer).link.filter(|link| link.generation == generation) else { return };
        self.net.drop_side(at, peer);
        if self.hosts[at].machines.is_none() {
            return;
        }
        self.tell(at, || format!("link to n{} down", peer + 1));
        let is_node = self.hosts[peer].is_node;
        for local in route::link_down(link.peer, Incarnation(link.peer_run), is_node) {
            self.hand_on(at, Part::Gateway, local);
        }
        // This end closes the link. The other end learns it if the connection is not cut.
        if self.net.side(at, peer).cut.is_none() {
            let wait = self.dice.between(MS / 5, 3 * MS);
            self.queue.add(self.time + wait, Happening::Broken { at: peer, peer: at, generation });
        }
        self.redial(at, peer);
    }

    /// Ends the link between two hosts, if there is one.
    pub fn break_link(&mut self, at: usize, peer: usize) {
        if let Some(link) = self.net.side(at, peer).link {
            self.break_side(at, peer, link.generation);
        }
    }

    /// Gives a node gossip about a member.
    pub fn gossip(&mut self, at: usize, node: NodeId, is_alive: bool) {
        if self.hosts[at].machines.is_some() && self.hosts[at].is_node {
            let home = self.hosts[place(node)].home;
            let address = SocketAddr::from(([127, 0, 0, 1], 7400 + home as u16));
            let member = replica::Input::Member {
                node,
                address,
                name: home as u64,
                is_alive,
                is_ephemeral: false,
                is_observer: false,
            };
            self.hand_on(at, Part::Gateway, LocalInput::Replica(member));
        }
    }

    /// Gives a host evidence that a process of a peer is dead. It may be false.
    pub fn tell_evidence(&mut self, at: usize, peer: usize, run: u64) {
        if self.hosts[at].machines.is_some() && self.hosts[at].is_node && self.hosts[peer].is_node {
            self.tell(at, || format!("evidence that n{} is dead", peer + 1));
            for local in route::evidence(self.hosts[peer].id, Incarnation(run)) {
                self.hand_on(at, Part::Gateway, local);
            }
        }
    }
}

/// Returns the index of the host with this identity, or of the one that had it; see [`identity`].
pub fn place(node: NodeId) -> usize {
    (node.0 % LIVES) as usize - 1
}

/// Returns the identity of a host. After the loss of its disk, a host has another identity at the same address.
pub fn identity(at: usize, disks_lost: u64) -> NodeId {
    NodeId(disks_lost * LIVES + at as u64 + 1)
}

/// The longest time for which a host sends nothing on an idle link.
const SIGN_OF_LIFE: u64 = 2 * SECOND;

/// More than the number of hosts, so that an identity also gives the index of its host.
const LIVES: u64 = 100;

/// Returns true if two nodes may have a link. Nodes of different clusters may not.
pub fn are_compatible(one: Option<ClusterId>, other: Option<ClusterId>) -> bool {
    one.is_none() || other.is_none() || one == other
}

/// Returns true if a message keeps its order on a link and is lost with it (F8).
pub fn is_ordered(body: &Body) -> bool {
    matches!(body, Body::ToWorker(_) | Body::ToMaster(_) | Body::ToOutside(..) | Body::FromOutside(_))
}

/// Returns the state machine that sends this kind of message.
fn source(body: &Body) -> Part {
    match body {
        Body::Consensus(_)
        | Body::Founding(_)
        | Body::Image(_)
        | Body::Archive(_)
        | Body::Response(_)
        | Body::Leads(_)
        | Body::Clock(_)
        | Body::Departure(_)
        | Body::SlowestDeparture(_) => Part::Replica,
        Body::ToWorker(_) | Body::ToOutside(..) => Part::Master,
        Body::ToMaster(_) | Body::FromOutside(_) => Part::Worker,
        Body::Request(_) => Part::Client,
    }
}
