//! The failure detector as a state machine without a socket or a clock: it takes datagrams and the time, and returns
//! datagrams and events.
//!
//! foca implements the core of the protocol. The engine adds rules for problems that tests of foca have shown:
//!
//! * A refuted suspicion is not passed on (`suspicion`).
//! * A node without an answer continues to contact others, and whole member tables are compared from time to time
//!   (`sync`).
//! * Changes that foca does not report are found by comparing its table with the view (`member_view`).
//! * A stall of this process does not make it suspect the other members.
//!
//! # Invariants
//!
//! * The same inputs at the same times with the same seed give the same outputs.
//! * No input causes a panic, and every table and queue has a bound.
//! * After its leave message, the engine ignores everything that arrives. Otherwise foca would join the cluster again.
//! * The node renews its identity only if another node holds the old one to be down.

mod input;
mod member_view;
mod outbox;
mod self_status;
mod settings;
mod suspicion;
mod sync;
mod timers;

#[cfg(test)]
mod foca_defects;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use foca::{Foca, OwnedNotification, Timer};
use protocol::{Epoch, Nanos, NodeId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::broadcasts::{self, Item, SharedBroadcasts};
use crate::codec::{self, Codec};
use crate::identity::Identity;
use crate::member::{Event, View};
use crate::packet::{self, Message, Opened, Refused};
use crate::stats::Stats;
use crate::timing::Timing;
pub use input::{CheckedTags, Effects, Input, Setup, TagsTooLong};
use member_view::Peer;
use outbox::Outbox;
use settings::foca_config;
use timers::{Due, Timers};

/// The state machine of the membership.
pub struct Engine {
    foca: Foca<Identity, Codec, SmallRng, SharedBroadcasts>,
    outbox: Outbox,
    timers: Timers,
    broadcasts: SharedBroadcasts,
    peers: BTreeMap<NodeId, Peer>,

    cluster: u64,
    seeds: Vec<SocketAddr>,
    timing: Timing,
    is_insecure: bool,
    rng: SmallRng,

    phase: Phase,
    tags: CheckedTags,
    tags_version: u64,
    /// foca's refutation counter of this node. foca shows it only in the packets that it sends.
    generation: u16,
    /// True if at least one active member knows this node under its present identity.
    is_joined: bool,
    /// The connection state that the application was told last.
    is_connected: bool,
    /// The latest direct probe: its target, number and time. The answer gives the round-trip time.
    ping: Option<(Identity, u8, Nanos)>,
    /// Recent times at which another process with this node's identity was seen.
    doubles: VecDeque<Nanos>,
    /// True if the application was told of another process with this node's identity.
    is_doubled: bool,

    born: Nanos,
    rejoin_at: Nanos,
    sync_at: Nanos,
    sync_gap: Duration,
    sync_down_at: Nanos,
    maintain_at: Nanos,
    urgent_at: Nanos,
    /// Number of push-pull answers since the last maintenance. Only the first `FULL_ANSWERS` are complete.
    full_answers: u32,

    version: u64,
    is_view_stale: bool,
    stats: Stats,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// The leave message is sent `left` more times. The next step is due at `at`.
    Leaving {
        left: u32,
        at: Nanos,
    },
    /// The node has left and sends nothing more.
    Gone,
}

impl Engine {
    /// Creates the engine of a node that knows no other node. It contacts its seeds at the first [`Input::Time`].
    #[must_use]
    pub fn new(setup: Setup, now: Nanos) -> Self {
        let Setup { node, incarnation, cluster, addr, link, seeds, timing, tags, insecure, seed } = setup;
        let mut rng = SmallRng::seed_from_u64(seed);
        let broadcasts = SharedBroadcasts::default();
        let identity = Identity { node, incarnation, bump: 0, addr, link };
        let foca_rng = SmallRng::seed_from_u64(rng.random());
        let mut engine = Self {
            foca: Foca::with_custom_broadcast(identity, foca_config(&timing), foca_rng, Codec, broadcasts.clone()),
            outbox: Outbox::default(),
            timers: Timers::default(),
            broadcasts,
            peers: BTreeMap::new(),
            cluster: packet::cluster_hash(&cluster),
            seeds: checked(seeds, addr),
            timing,
            is_insecure: insecure,
            rng,
            phase: Phase::Running,
            tags: tags.clone(),
            tags_version: 0,
            generation: 0,
            is_joined: false,
            is_connected: false,
            ping: None,
            doubles: VecDeque::new(),
            is_doubled: false,
            born: now,
            rejoin_at: now,
            sync_at: Nanos::NEVER,
            sync_gap: timing.sync,
            sync_down_at: now + timing.sync_down,
            maintain_at: now + timing.gossip * MAINTAIN_EVERY,
            urgent_at: now,
            full_answers: 0,
            version: 0,
            is_view_stale: false,
            stats: Stats::default(),
        };
        engine.publish_tags(tags);
        engine
    }

    /// Handles one input and adds the results to `effects`.
    pub fn step(&mut self, now: Nanos, input: Input<'_>, effects: &mut Effects) {
        match (self.phase, input) {
            (Phase::Gone, _) => {}
            (Phase::Leaving { left, at }, Input::Time) if at <= now => self.say_farewell(now, left, effects),
            (Phase::Leaving { .. }, _) => {}
            (Phase::Running, Input::Datagram { from, bytes }) => self.on_datagram(now, from, bytes, effects),
            (Phase::Running, Input::Time) => self.on_time(now, effects),
            (Phase::Running, Input::Tags(tags)) => self.on_tags(now, tags, effects),
            (Phase::Running, Input::Seeds(seeds)) => self.on_seeds(now, seeds, effects),
            (Phase::Running, Input::Master { epoch, node }) => self.on_master(now, epoch, node, effects),
            (Phase::Running, Input::Leave) => self.on_leave(now, effects),
        }
    }

    /// Returns the present view if it may have changed since the last call.
    pub fn take_view(&mut self) -> Option<Arc<View>> {
        std::mem::take(&mut self.is_view_stale).then(|| Arc::new(self.view()))
    }

    /// Returns the time at which the next [`Input::Time`] is needed.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        match self.phase {
            Phase::Gone => Nanos::NEVER,
            Phase::Leaving { at, .. } => at,
            Phase::Running => [self.rejoin_at, self.sync_at, self.sync_down_at, self.maintain_at]
                .into_iter()
                .chain(self.timers.first())
                .min()
                .unwrap_or(Nanos::NEVER),
        }
    }

    /// Returns true if all leave messages are sent. The engine may then be dropped.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.phase == Phase::Gone
    }

    /// Returns the counters since the start.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let noise = self.broadcasts.lock().malformed;
        Stats { malformed: self.stats.malformed + noise, ..self.stats }
    }

    fn on_datagram(&mut self, now: Nanos, from: SocketAddr, bytes: &[u8], effects: &mut Effects) {
        self.stats.received += 1;
        self.stats.received_bytes += bytes.len() as u64;
        match packet::open(self.cluster, bytes) {
            Ok(Opened::Gossip(packet)) => self.on_gossip(now, packet, effects),
            Ok(Opened::Message(message)) => self.on_message(now, from, message, effects),
            Err(Refused::Foreign) => self.stats.foreign += 1,
            Err(Refused::Malformed) => self.stats.malformed += 1,
        }
    }

    fn on_gossip(&mut self, now: Nanos, packet: &[u8], effects: &mut Effects) {
        let Ok((header, members)) = codec::scan(packet) else {
            self.stats.malformed += 1;
            return;
        };
        let names = || std::iter::once(&header.src).chain(members.iter().map(foca::Member::id));
        if names().any(|name| self.is_double(name)) {
            self.on_double(now, effects);
        }
        if self.is_unwelcome(&header.src) {
            self.stats.refused += 1;
            return;
        }
        if members.iter().any(|member| self.is_unwelcome(member.id())) {
            let Ok(packet) = codec::retain(packet, |name| !self.is_unwelcome(name)) else { return };
            return self.take_gossip(now, &packet, effects);
        }
        if header.src.node == self.me().node || (self.is_full() && names().any(|name| !self.knows(name.node))) {
            self.stats.refused += 1;
            return;
        }
        self.take_gossip(now, packet, effects);
    }

    fn take_gossip(&mut self, now: Nanos, packet: &[u8], effects: &mut Effects) {
        let outcome = self.foca.handle_data(packet, &mut self.outbox);
        self.count(outcome);
        self.settle(now, effects);
    }

    fn on_message(&mut self, now: Nanos, from: SocketAddr, message: Message, effects: &mut Effects) {
        match message {
            Message::Sync(sync) => self.on_sync(now, from, &sync, effects),
            Message::SeenDown { name } => self.on_seen_down(now, from, name, effects),
            Message::WantTags { nodes } => self.on_want_tags(&nodes, from, effects),
            Message::Items { items } => self.on_items(now, &items, effects),
        }
    }

    fn on_time(&mut self, now: Nanos, effects: &mut Effects) {
        self.forgive_stall(now);
        while let Some(due) = self.timers.pop(now) {
            match due {
                Due::Foca(timer) => self.pass_on(now, timer, effects),
                Due::Suspicion { timer, held } => self.on_suspicion_over(now, timer, held, effects),
                Due::Doubt { name, since, tries } => self.on_doubt_over(now, name, since, tries, effects),
            }
            if self.phase != Phase::Running {
                return;
            }
        }
        if self.rejoin_at <= now {
            self.rejoin(now, effects);
        }
        if self.sync_at <= now {
            self.sync_with_active(now, effects);
        }
        if self.sync_down_at <= now {
            self.sync_with_absent(now, effects);
        }
        if self.maintain_at <= now {
            self.maintain(now, effects);
        }
    }

    fn on_tags(&mut self, now: Nanos, tags: CheckedTags, effects: &mut Effects) {
        if tags == self.tags {
            return;
        }
        self.publish_tags(tags);
        self.settle(now, effects);
        let me = self.myself();
        self.tell(Event::TagsChanged(me), effects);
        self.gossip_now(now, effects);
    }

    /// Replaces the seeds. A node that has not joined contacts the new ones at once.
    fn on_seeds(&mut self, now: Nanos, seeds: Vec<SocketAddr>, effects: &mut Effects) {
        self.seeds = checked(seeds, self.me().addr);
        if !self.is_joined {
            self.rejoin(now, effects);
        }
    }

    fn on_master(&mut self, now: Nanos, epoch: Epoch, node: NodeId, effects: &mut Effects) {
        self.add_item(&Item::Master { epoch, node });
        self.settle(now, effects);
        self.gossip_now(now, effects);
    }

    fn pass_on(&mut self, now: Nanos, timer: Timer<Identity>, effects: &mut Effects) {
        let outcome = self.foca.handle_timer(timer, &mut self.outbox);
        self.count(outcome);
        self.settle(now, effects);
    }

    /// Sends news at once instead of in the next round of gossip.
    fn gossip_now(&mut self, now: Nanos, effects: &mut Effects) {
        for _ in 0..2 {
            let outcome = self.foca.gossip(&mut self.outbox);
            self.count(outcome);
        }
        self.flush(now, effects);
    }

    /// Updates the view after a call into foca, and carries out what foca asked for.
    fn settle(&mut self, now: Nanos, effects: &mut Effects) {
        self.heed_farewells();
        // The view is updated first. So a member is in the view before it is marked as heard, and the last member fails
        // before the application is told that none is left.
        let is_urgent = self.refresh(now, effects);
        self.flush(now, effects);
        if is_urgent && self.urgent_at <= now {
            self.urgent_at = now + self.timing.gossip;
            self.gossip_now(now, effects);
        }
    }

    /// Sets the timers, handles the notifications and sends the packets that foca asked for.
    fn flush(&mut self, now: Nanos, effects: &mut Effects) {
        for (timer, after) in std::mem::take(&mut self.outbox.timers) {
            let due = match timer {
                Timer::ChangeSuspectToDown { .. } => Due::Suspicion { timer, held: 0 },
                timer => Due::Foca(timer),
            };
            self.timers.set(now + after, due);
        }
        for note in std::mem::take(&mut self.outbox.notes) {
            self.on_note(now, note, effects);
        }
        for (to, packet) in std::mem::take(&mut self.outbox.sends) {
            let datagram = packet::wrap_gossip(self.cluster, &packet);
            self.send(to.addr, datagram, effects);
        }
    }

    fn on_note(&mut self, now: Nanos, note: OwnedNotification<Identity>, effects: &mut Effects) {
        match note {
            OwnedNotification::Active => self.on_joined(now, effects),
            OwnedNotification::Idle => self.on_alone(now, effects),
            OwnedNotification::Rejoin(_) => self.on_renewed(now, effects),
            OwnedNotification::DataSent(header) => self.on_sent(now, &header),
            OwnedNotification::DataReceived(header) => self.on_heard(now, &header),
            OwnedNotification::ProbeFailed(..) => self.stats.failed_probes += 1,
            _ => {}
        }
    }

    /// Delays all timers if the first one is late by more than half a probe period. This process was stalled then, so
    /// the other members did not have their full time to answer.
    fn forgive_stall(&mut self, now: Nanos) {
        let late = self.timers.first().map_or(Duration::ZERO, |first| now.since(first));
        if late > self.timing.probe_period / 2 {
            self.timers.shift(late);
            self.stats.stalls += 1;
        }
    }

    fn publish_tags(&mut self, tags: CheckedTags) {
        let me = *self.me();
        self.tags_version += 1;
        let (version, encoded) = (self.tags_version, tags.encoded.clone());
        self.tags = tags;
        self.add_item(&Item::Tags { node: me.node, incarnation: me.incarnation, version, tags: encoded });
    }

    fn add_item(&mut self, item: &Item) {
        let bytes = broadcasts::item(item).expect("checked tags and fixed-size facts fit an item");
        self.add_broadcast(&bytes);
    }

    fn add_broadcast(&mut self, item: &[u8]) {
        let outcome = self.foca.add_broadcast(item).map(|_| ());
        self.count(outcome);
    }

    fn send_message(&mut self, to: SocketAddr, message: &Message, effects: &mut Effects) {
        match packet::wrap_message(self.cluster, message) {
            Ok(datagram) => self.send(to, datagram, effects),
            Err(_) => self.stats.errors += 1,
        }
    }

    /// Sends a datagram. Addresses outside loopback are refused without `insecure`: they come from other nodes, and
    /// without encryption an attacker could make this node send to any address.
    fn send(&mut self, to: SocketAddr, datagram: Vec<u8>, effects: &mut Effects) {
        if !self.is_insecure && !to.ip().is_loopback() {
            self.stats.refused += 1;
            return;
        }
        self.stats.sent += 1;
        self.stats.sent_bytes += datagram.len() as u64;
        effects.sends.push((to, datagram));
    }

    fn tell(&mut self, event: Event, effects: &mut Effects) {
        self.version += 1;
        self.is_view_stale = true;
        effects.events.push(event);
    }

    fn count(&mut self, outcome: Result<(), foca::Error>) {
        if outcome.is_err() {
            self.stats.errors += 1;
        }
    }

    /// Returns a random duration between half of `span` and all of it.
    fn jitter(&mut self, span: Duration) -> Duration {
        span.mul_f64(self.rng.random_range(0.5..1.0))
    }

    fn me(&self) -> &Identity {
        self.foca.identity()
    }

    fn knows(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    fn is_full(&self) -> bool {
        self.peers.len() >= MAX_MEMBERS
    }
}

/// Returns the seeds without this node's own address, and at most [`MAX_SEEDS`].
fn checked(seeds: Vec<SocketAddr>, own: SocketAddr) -> Vec<SocketAddr> {
    seeds.into_iter().filter(|seed| *seed != own).take(MAX_SEEDS).collect()
}

/// Maximum number of known members, including those that are down or have left.
const MAX_MEMBERS: usize = 4096;

/// Maximum number of seeds. Further ones are ignored.
const MAX_SEEDS: usize = 64;

/// Rounds of gossip between two rounds of maintenance.
const MAINTAIN_EVERY: u32 = 4;
