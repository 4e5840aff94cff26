//! The view of the members that the application sees. The engine updates it by comparing it with foca's table.
//!
//! foca reports members that come and go. It does not report suspicions and refutations, nor whether a member crashed
//! or left. A comparison after every call finds all changes in one place and cannot miss one. It walks over all members
//! for each packet, a few dozen times per second.
//!
//! # Invariants
//!
//! * The events and the view agree (`Event::apply`).
//! * `Restarted` is reported only if the incarnation has grown. A renewed identity of the same process is no restart.
//! * A member whose leave message has arrived is `Left`, even if it was declared down first.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use foca::{Header, Message as FocaMessage, State};
use protocol::{Nanos, NodeId};

use super::{Effects, Engine, Identity, MAINTAIN_EVERY};
use crate::member::{Event, Member, MemberState, Tags, View};
use crate::packet::Message;

/// A member, with the data that the engine keeps about it.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    /// Its present identity.
    pub(super) id: Identity,
    /// Its state.
    pub(super) state: MemberState,
    /// The time of the last change of `state`.
    pub(super) since: Nanos,
    /// The time of the last message that came from the member itself.
    pub(super) heard: Option<Nanos>,
    /// Round-trip time of the last direct probe that it answered.
    pub(super) rtt: Option<Duration>,
    /// Its tags, as the application was told them.
    tags: Arc<Tags>,
    /// The time of the last attempt to contact it while it was down.
    pub(super) tried: Option<Nanos>,
    /// True if another node reported its present identity as down, and the member was told.
    pub(super) is_doubted: bool,
    /// The time of the last request to it for its tags.
    asked: Option<Nanos>,
}

impl Peer {
    fn new(id: Identity, state: MemberState, tags: Arc<Tags>, now: Nanos) -> Self {
        Self { id, state, since: now, heard: None, rtt: None, tags, tried: None, is_doubted: false, asked: None }
    }

    fn member(&self) -> Member {
        let Identity { node, incarnation, addr, link, .. } = self.id;
        let (state, since, tags, rtt) = (self.state, self.since, self.tags.clone(), self.rtt);
        Member { node, incarnation, addr, link, state, since, tags, rtt }
    }

    pub(super) fn is_active(&self) -> bool {
        self.state.is_active()
    }

    /// Returns true if the member was heard within the last `span`.
    pub(super) fn is_heard(&self, now: Nanos, span: Duration) -> bool {
        self.heard.is_some_and(|at| now.since(at) <= span)
    }
}

impl Engine {
    /// Returns the present view.
    #[must_use]
    pub fn view(&self) -> View {
        View {
            version: self.version,
            me: self.myself(),
            members: self.peers.iter().map(|(node, peer)| (*node, peer.member())).collect(),
            master: self.broadcasts.lock().master,
            is_connected: self.is_connected,
            is_duplicate: self.is_doubled,
        }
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
            since: self.born,
            tags: self.tags.tags.clone(),
            rtt: None,
        }
    }

    /// Updates the view from foca's table and reports the changes. Returns true if a change should be spread at once.
    pub(super) fn refresh(&mut self, now: Nanos, effects: &mut Effects) -> bool {
        let me = self.me().node;
        let table: Vec<(Identity, State)> =
            self.foca.iter_membership_state().map(|member| (*member.id(), member.state())).collect();
        let mut is_urgent = false;
        for (id, state) in table.into_iter().filter(|(id, _)| id.node != me) {
            let state = self.seen_as(&id, state);
            if let Some(event) = self.update(id, state, now) {
                is_urgent |= matches!(event, Event::Failed(_) | Event::Left(_));
                self.tell(event, effects);
            }
        }
        self.tell_news(effects);
        is_urgent
    }

    /// Records that a member was heard, and the round-trip time if it answered the latest probe.
    pub(super) fn on_heard(&mut self, now: Nanos, header: &Header<Identity>) {
        self.mark_heard(now, &header.src);
        let Some((pinged, number, at)) = self.ping else { return };
        if header.message == FocaMessage::Ack(number) && header.src == pinged {
            self.ping = None;
            if let Some(peer) = self.peers.get_mut(&pinged.node) {
                peer.rtt = Some(now.since(at));
            }
        }
    }

    /// Records the latest probe, and the refutation counter, which foca shows only in the packets that it sends.
    pub(super) fn on_sent(&mut self, now: Nanos, header: &Header<Identity>) {
        self.generation = header.src_incarnation;
        if let FocaMessage::Ping(number) = header.message {
            self.ping = Some((header.dst, number, now));
        }
    }

    /// Records that the member with this identity was heard.
    pub(super) fn mark_heard(&mut self, now: Nanos, name: &Identity) {
        if let Some(peer) = self.peers.get_mut(&name.node).filter(|peer| peer.id == *name) {
            peer.heard = Some(now);
        }
    }

    /// Declares members down in foca's table as soon as their leave message has arrived.
    pub(super) fn heed_farewells(&mut self) {
        let farewells = std::mem::take(&mut self.broadcasts.lock().farewells);
        for node in farewells {
            let Some(peer) = self.peers.get(&node).filter(|peer| peer.is_active()) else { continue };
            let name = peer.id;
            // The leave message of another process does not count for this one. It may come from a copy of the data
            // folder.
            if self.broadcasts.lock().has_left(node, name.incarnation) {
                let down = std::iter::once(foca::Member::down(name));
                let outcome = self.foca.apply_many(down, true, &mut self.outbox);
                self.count(outcome);
            }
        }
    }

    /// Does the work that is not urgent: forgets members that were absent for long, asks for missing tags, and
    /// publishes the round-trip times.
    pub(super) fn maintain(&mut self, now: Nanos, effects: &mut Effects) {
        self.maintain_at = now + self.timing.gossip * MAINTAIN_EVERY;
        self.full_answers = 0;
        self.is_view_stale = true;
        self.forget(now, effects);
        self.ask_for_tags(now, effects);
    }

    fn seen_as(&self, id: &Identity, state: State) -> MemberState {
        match state {
            State::Alive => MemberState::Alive,
            State::Suspect => MemberState::Suspect,
            State::Down if self.broadcasts.lock().is_leaving(id.node, id.incarnation) => MemberState::Left,
            State::Down => MemberState::Unreachable,
        }
    }

    /// Updates the view from one row of foca's table. Returns the event if there is one.
    fn update(&mut self, id: Identity, state: MemberState, now: Nanos) -> Option<Event> {
        let old = self.peers.get(&id.node).cloned();
        if old.as_ref().is_some_and(|peer| peer.id == id && peer.state == state) {
            return None;
        }
        let tags = self.broadcasts.lock().tags(id.node, id.incarnation).unwrap_or_default();
        let mut peer = Peer::new(id, state, tags, now);
        if let Some(old) = old.as_ref().filter(|old| old.id.incarnation == id.incarnation) {
            // The process is the same, so the data about it is still valid.
            peer.heard = old.heard;
            peer.rtt = old.rtt;
            if old.is_active() || !state.is_active() {
                // Changed tags of an active member have their own event. Those of an absent member are reported when it
                // returns.
                peer.tags = old.tags.clone();
            }
            peer.asked = old.asked;
            peer.is_doubted = old.is_doubted && old.id == id;
            peer.since = if old.state == state { old.since } else { now };
        }
        let member = peer.member();
        self.peers.insert(id.node, peer);
        match old {
            None => Some(first_event(member)),
            Some(old) => next_event(&old, member),
        }
    }

    /// Reports new tags and a new master from the broadcasts.
    fn tell_news(&mut self, effects: &mut Effects) {
        let (changed, master) = {
            let mut broadcasts = self.broadcasts.lock();
            let is_news = std::mem::take(&mut broadcasts.is_master_news);
            (std::mem::take(&mut broadcasts.changed), broadcasts.master.filter(|_| is_news))
        };
        for node in changed {
            let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.is_active()) else { continue };
            // Tags of a process that is not in the table yet stay in the broadcasts until it is.
            let tags = self.broadcasts.lock().tags(node, peer.id.incarnation);
            if let Some(tags) = tags.filter(|tags| *tags != peer.tags) {
                peer.tags = tags;
                let member = peer.member();
                self.tell(Event::TagsChanged(member), effects);
            }
        }
        if let Some((epoch, node)) = master {
            self.tell(Event::Master { epoch, node }, effects);
        }
    }

    /// Forgets members that were absent for long, and the longest absent ones if there are too many.
    fn forget(&mut self, now: Nanos, effects: &mut Effects) {
        let mut absent: Vec<(Nanos, NodeId)> =
            self.peers.iter().filter(|(_, peer)| !peer.is_active()).map(|(node, peer)| (peer.since, *node)).collect();
        absent.sort_unstable();
        let surplus = absent.len().saturating_sub(MAX_ABSENT);
        for (at, (since, node)) in absent.into_iter().enumerate() {
            if at >= surplus && now.since(since) < self.timing.forget {
                break;
            }
            self.remove(node, effects);
        }
        let known: std::collections::BTreeSet<NodeId> = self.peers.keys().copied().collect();
        let me = self.me().node;
        self.broadcasts.lock().retain(|node| node == me || known.contains(&node));
    }

    fn remove(&mut self, node: NodeId, effects: &mut Effects) {
        let Some(peer) = self.peers.remove(&node) else { return };
        let outcome = self.foca.handle_timer(foca::Timer::RemoveDown(peer.id), &mut self.outbox);
        self.count(outcome);
        self.broadcasts.lock().remove(node);
        self.tell(Event::Forgotten(node), effects);
    }

    /// Asks a few members for tags that gossip should have brought by now.
    fn ask_for_tags(&mut self, now: Nanos, effects: &mut Effects) {
        let pause = self.timing.gossip * MAINTAIN_EVERY;
        let missing: Vec<(NodeId, SocketAddr)> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.is_active() && now.since(peer.since) >= self.timing.gossip * 2)
            .filter(|(_, peer)| peer.asked.is_none_or(|at| now.since(at) >= pause))
            .filter(|(node, peer)| self.broadcasts.lock().tags_version(**node, peer.id.incarnation) == 0)
            .map(|(node, peer)| (*node, peer.id.addr))
            .take(ASK_AT_ONCE)
            .collect();
        for (node, addr) in missing {
            self.send_message(addr, &Message::WantTags { nodes: vec![node] }, effects);
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.asked = Some(now);
            }
        }
    }
}

fn first_event(member: Member) -> Event {
    match member.state {
        MemberState::Alive | MemberState::Suspect => Event::Joined(member),
        MemberState::Unreachable => Event::Failed(member),
        MemberState::Left => Event::Left(member),
    }
}

fn next_event(old: &Peer, member: Member) -> Option<Event> {
    use MemberState::{Alive, Left, Suspect, Unreachable};
    let is_restart = member.incarnation > old.id.incarnation;
    Some(match (old.state, member.state) {
        (_, Alive | Suspect) if is_restart => Event::Restarted { old: old.id.incarnation, new: member },
        (Left | Unreachable, Alive | Suspect) => Event::Rejoined(member),
        (Alive, Suspect) => Event::Suspected(member.node),
        (Suspect, Alive) => Event::Refuted(member.node),
        (Alive | Suspect | Left, Unreachable) => Event::Failed(member),
        (Alive | Suspect | Unreachable, Left) => Event::Left(member),
        // A later process has ended before this node saw it active. The application must learn its incarnation.
        (Unreachable, Unreachable) if is_restart => Event::Failed(member),
        (Left, Left) if is_restart => Event::Left(member),
        (Alive, Alive) if (member.addr, member.link) != (old.id.addr, old.id.link) => Event::Rejoined(member),
        (Alive, Alive) | (Suspect, Suspect) | (Unreachable, Unreachable) | (Left, Left) => return None,
    })
}

/// Maximum number of absent members that are kept.
const MAX_ABSENT: usize = 1024;

/// Maximum number of members that are asked for their tags in one round.
const ASK_AT_ONCE: usize = 8;
