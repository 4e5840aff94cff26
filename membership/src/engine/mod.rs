//! The failure detector as a state machine without a socket or a clock: it takes datagrams and the time, and returns
//! datagrams and events.
//!
//! The library foca implements the core of SWIM. The engine adds rules for problems that tests of foca have shown:
//!
//! * A refuted suspicion is not passed on (`suspicion`).
//! * A node that gets no response continues to contact others, and member tables are compared from time to time
//!   (`sync`, `digest`).
//! * Changes that foca does not report are found by comparing its table with the view (`member_view`).
//! * A stall of this process does not make it suspect the other members.
//! * foca keeps only a sample of the members (`neighbours`), and the timers follow the size of the cluster (`pace`).
//! * Voters relay probes (`relay`).
//! * Absent members are forgotten and not learned again (`forgetting`).
//!
//! The names in parentheses are child modules. They add methods to `Engine` and use most of its fields, whereas this
//! file passes each input to them or to foca. The *seeds* are the addresses that a node contacts to join, and its
//! *tags* are the keys and values that it publishes about itself.
//!
//! # The path of a packet
//!
//! Suppose that a gossip packet reports that node B is suspected. Such a report about one member is a *row*.
//!
//! 1. Like every input, the packet enters through `Engine::step`, which passes it on to `on_gossip`.
//! 2. The engine's table `peers` has all members, but foca's table has only the sample. So the engine first *loads* B
//!    into foca's table, and then gives the packet to foca.
//! 3. foca updates its table, and puts the packets, timers and notifications that it wants into `outbox`.
//! 4. `process_foca_changes` copies the change into the *view*, the member list that the application sees. It *unloads*
//!    B again unless B is in the sample, and calls `flush` to carry out the outbox.
//!
//! Gossip also carries *items*, which are other facts such as a node's tags. News that do not fit into gossip spread by
//! *push-pull*, an exchange of member tables between two nodes. `on_time` starts these exchanges, and fires the timers.
//!
//! # Identities
//!
//! In SWIM, a suspected member *refutes* the suspicion by gossiping that it is alive. A member that was declared down
//! cannot do that. It must *renew* its identity, that is, join again with a higher `bump` (see `identity`).
//!
//! # Invariants
//!
//! * The same inputs at the same times with the same random seed give the same outputs.
//! * No input causes a panic, and every table and queue has a bound.
//! * After its leave message, the engine ignores everything that arrives. Otherwise foca would join the cluster again.
//! * The node renews its identity only if another node considers the old one down.

mod digest;
mod forgetting;
mod input;
mod member_view;
mod neighbours;
mod outbox;
mod pace;
mod relay;
mod self_status;
mod settings;
mod suspicion;
mod sync;
mod table;
mod timers;

#[cfg(test)]
mod foca_defects;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use foca::{Foca, OwnedNotification, Timer};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tenure_protocol::{Epoch, Incarnation, Nanos, NodeId};

use crate::broadcasts::{self, Item, SharedBroadcasts};
use crate::codec::{self, Codec};
use crate::identity::Identity;
use crate::interner::Interner;
use crate::member::{Tags, View, ViewEvent};
use crate::packet::{self, DropReason, Message, OpenedDatagram};
use crate::stats::GossipStats;
use crate::timing::GossipTiming;
pub use input::{CheckedTags, GossipEffects, Input, InternPool, Setup, TagsTooLong};
use outbox::FocaOutbox;
use settings::foca_config;
use table::{MemberRecord, MemberTable};
use timers::{DueTimer, Timers};

/// The state machine of the membership.
pub struct Engine {
    foca: Foca<Identity, Codec, SmallRng, SharedBroadcasts>,
    outbox: FocaOutbox,
    timers: Timers,
    /// The known items. foca shares them, and calls this handler for each item that it gets.
    broadcasts: SharedBroadcasts,
    /// All other members that this node knows, active or absent.
    peers: MemberTable,
    /// The sample of the active members that foca probes and gossips with.
    neighbours: Vec<NodeId>,
    /// foca's table as it was last compared with `peers`.
    compared: Vec<neighbours::FocaMember>,
    /// The member that was last active at each seed address.
    seed_members: BTreeMap<SocketAddr, NodeId>,
    /// Nodes whose tags have arrived although they are not listed, with the time of arrival.
    unlisted: BTreeMap<NodeId, Nanos>,
    /// The members that were heard last, with the time, the latest first.
    contacts: VecDeque<(NodeId, Nanos)>,
    /// Suspected members that have missed a probe of this node, and have answered none since.
    accused: BTreeSet<NodeId>,
    /// Active members that another node reported as down. Each is told about that report. The value is true if this
    /// node has heard from the member since.
    doubted: BTreeMap<NodeId, bool>,
    /// The identities that the engines of a simulation share.
    interner: Option<Arc<Interner<Identity, Identity>>>,
    /// The empty tags that stand in for a member's own until these have arrived.
    no_tags: Arc<Tags>,

    /// The hash of the cluster's name, which every datagram carries.
    cluster: u64,
    /// The addresses that the node contacts to join.
    seeds: Vec<SocketAddr>,
    timing: GossipTiming,
    is_insecure: bool,
    rng: SmallRng,

    phase: EnginePhase,
    tags: CheckedTags,
    tags_version: u64,
    /// foca's refutation counter of this node. foca shows it only in the packets that it sends.
    generation: u16,
    /// True if at least one active member knows this node under its present identity.
    is_joined: bool,
    /// The connection state that the application was told last.
    is_connected: bool,
    /// The latest direct probe: its target, number and time. The response gives the round-trip time.
    ping: Option<(Identity, u8, Nanos)>,
    /// The addresses of the copies that were reported recently, with the time.
    reported_copies: BTreeMap<SocketAddr, Nanos>,
    /// The processes that the links have refused because of their history.
    other_histories: BTreeSet<(NodeId, Incarnation)>,

    started_at: Nanos,
    /// The time of the next attempt to join.
    rejoin_at: Nanos,
    /// The time of the next push-pull, the exchange of member tables, with an active member.
    sync_at: Nanos,
    /// The current interval between these exchanges. It doubles after each one, up to a limit.
    sync_gap: Duration,
    /// The time of the next attempt to reach an absent node.
    sync_down_at: Nanos,
    /// The time of the next round of periodic cleanup.
    maintain_at: Nanos,
    /// The earliest time at which urgent news may again be gossiped outside of the regular rounds.
    urgent_at: Nanos,
    /// The time until which this node counts as slow (see `pace`).
    slow_until: Nanos,
    /// Number of entries that were sent from a large table since the last maintenance.
    sent_entries: usize,
    /// The number of probes that were answered through a relay since a worker last responded directly.
    relayed_probes: u8,

    /// The version of the view, which is the number of events so far.
    version: u64,
    is_view_stale: bool,
    stats: GossipStats,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EnginePhase {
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
            outbox: FocaOutbox::default(),
            timers: Timers::default(),
            broadcasts,
            peers: MemberTable::new(),
            neighbours: Vec::new(),
            compared: Vec::new(),
            seed_members: BTreeMap::new(),
            unlisted: BTreeMap::new(),
            contacts: VecDeque::new(),
            accused: BTreeSet::new(),
            doubted: BTreeMap::new(),
            interner: None,
            no_tags: Arc::default(),
            cluster: packet::cluster_hash(&cluster),
            seeds: usable_seeds(seeds, addr),
            timing,
            is_insecure: insecure,
            rng,
            phase: EnginePhase::Running,
            tags: tags.clone(),
            tags_version: 0,
            generation: 0,
            is_joined: false,
            is_connected: false,
            ping: None,
            reported_copies: BTreeMap::new(),
            other_histories: BTreeSet::new(),
            started_at: now,
            rejoin_at: now,
            sync_at: Nanos::NEVER,
            sync_gap: timing.sync,
            sync_down_at: now + timing.sync_down,
            maintain_at: now + timing.gossip * MAINTAIN_EVERY,
            urgent_at: now,
            slow_until: now,
            sent_entries: 0,
            relayed_probes: 0,
            version: 0,
            is_view_stale: false,
            stats: GossipStats::default(),
        };
        engine.publish_tags(tags, &mut GossipEffects::default());
        engine
    }

    /// Lets the engine share identities and tags with the other engines of a simulation. Its behaviour is the same.
    #[must_use]
    pub fn with_pool(mut self, pool: &InternPool) -> Self {
        self.interner = Some(pool.identities.clone());
        self.broadcasts.lock().interner = Some(pool.tags.clone());
        self
    }

    /// Returns the number of other members that are alive or only suspected.
    #[must_use]
    pub fn active_count(&self) -> usize {
        self.peers.active().len()
    }

    /// Handles one input and adds the results to `effects`.
    pub fn step(&mut self, now: Nanos, input: Input<'_>, effects: &mut GossipEffects) {
        match (self.phase, input) {
            (EnginePhase::Gone, _) => {}
            (EnginePhase::Leaving { left, at }, Input::Time) if at <= now => {
                self.send_leave_message(now, left, effects)
            }
            (EnginePhase::Leaving { .. }, _) => {}
            (EnginePhase::Running, Input::Datagram { from, bytes }) => self.on_datagram(now, from, bytes, effects),
            (EnginePhase::Running, Input::Time) => self.on_time(now, effects),
            (EnginePhase::Running, Input::Tags(tags)) => self.on_tags(now, tags, effects),
            (EnginePhase::Running, Input::Seeds(seeds)) => self.on_seeds(now, seeds, effects),
            (EnginePhase::Running, Input::OtherHistories(processes)) => self.other_histories = processes,
            (EnginePhase::Running, Input::Master { epoch, node }) => self.on_master(now, epoch, node, effects),
            (EnginePhase::Running, Input::Remove(node)) => self.on_remove(now, node, effects),
            (EnginePhase::Running, Input::Leave) => self.on_leave(now, effects),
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
            EnginePhase::Gone => Nanos::NEVER,
            EnginePhase::Leaving { at, .. } => at,
            EnginePhase::Running => [self.rejoin_at, self.sync_at, self.sync_down_at, self.maintain_at]
                .into_iter()
                .chain(self.timers.first())
                .min()
                .unwrap_or(Nanos::NEVER),
        }
    }

    /// Returns true if this node runs, and knows no other node and no address to contact. Its deadlines are then only
    /// for cleanup, so they may be missed.
    pub(crate) fn is_dormant(&self) -> bool {
        let has_contacts = !self.seeds.is_empty() || self.peers.all().next().is_some();
        self.phase == EnginePhase::Running && !has_contacts && self.timers.first().is_none()
    }

    /// Returns true if all leave messages are sent. The engine may then be dropped.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.phase == EnginePhase::Gone
    }

    /// Returns the counters since the start.
    #[must_use]
    pub fn stats(&self) -> GossipStats {
        let malformed_items = self.broadcasts.lock().malformed;
        GossipStats { malformed: self.stats.malformed + malformed_items, ..self.stats }
    }

    fn on_datagram(&mut self, now: Nanos, from: SocketAddr, bytes: &[u8], effects: &mut GossipEffects) {
        self.stats.received += 1;
        self.stats.received_bytes += bytes.len() as u64;
        match packet::open(self.cluster, bytes) {
            Ok(OpenedDatagram::Gossip(packet)) => self.on_gossip(now, from, packet, effects),
            Ok(OpenedDatagram::Message(message)) => self.on_message(now, from, message, effects),
            Err(DropReason::Foreign) => self.stats.foreign += 1,
            Err(DropReason::Malformed) => self.stats.malformed += 1,
        }
    }

    fn on_gossip(&mut self, now: Nanos, from: SocketAddr, packet: &[u8], effects: &mut GossipEffects) {
        let Ok((header, mut rows)) = codec::scan(packet) else {
            self.stats.malformed += 1;
            return;
        };

        // Ignore senders that must not be listed.
        self.note_copy(now, &header.src, effects);
        if !self.admit_sender(header.src, from, effects) {
            return;
        }

        // foca would drop the rows of a packet that is addressed to another identity, or whose sender is down or has
        // been replaced by a newer identity. The engine handles some rows itself, so it must apply the same rule.
        let shows_sender_down =
            |known: &MemberRecord| *known.id > header.src || (*known.id == header.src && !known.is_active());
        let accepts_reports =
            header.dst == *self.me() && !self.peers.get(header.src.node).is_some_and(shows_sender_down);
        self.load(header.src.node);
        // `admit` decides whether foca gets a report, and if so loads the member that it is about.
        rows.retain(|row| accepts_reports && self.admit(row));

        // Pass the packet to foca.
        let (me, is_congested) = (self.me().node, self.is_congested());
        // If foca's queue of reports is full, reports about other nodes are applied but not gossiped. Push-pull spreads
        // them instead.
        let (withheld_rows, rows_to_spread): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| is_congested && row.id().node != me);
        if let Ok(packet) = codec::with_members(packet, &rows_to_spread) {
            // The packet was rebuilt with only these rows. The handler of its items cannot ask foca how full the queue
            // is, so it is told in advance.
            self.broadcasts.lock().backlog = self.foca.custom_broadcast_backlog();
            let outcome = self.foca.handle_data(&packet, &mut self.outbox);
            self.count(outcome);
        }
        if !withheld_rows.is_empty() {
            let is_spread = false;
            self.apply(withheld_rows, is_spread);
            self.sync_soon(now);
        }
        self.process_foca_changes(now, effects);

        // A probe was answered through another member. This may show that the node is *confined*, which means that it
        // reaches only the voters directly (see `relay`).
        if accepts_reports && let foca::Message::ForwardedAck { origin, probe_number } = header.message {
            let was_confined = self.is_confined();
            self.on_relayed_ack(origin, probe_number);
            self.process_foca_changes(now, effects);
            if self.is_confined() && !was_confined {
                self.sync_soon(now);
            }
        }
    }

    fn on_message(&mut self, now: Nanos, from: SocketAddr, message: Message, effects: &mut GossipEffects) {
        // These messages are the engine's own, and do not pass through foca. `Sync` is a push-pull, and `Digest` and
        // `Parts` compare two member tables by their hashes.
        match message {
            Message::Sync(sync) => self.on_sync(now, from, &sync, effects),
            Message::SeenDown { name } => self.on_seen_down(now, from, name, effects),
            Message::WantTags { nodes } => self.on_want_tags(&nodes, from, effects),
            Message::Items { items } => self.on_items(now, &items, effects),
            Message::Digest { sum } => self.on_digest(from, sum, effects),
            Message::Parts { sums, wants_reply } => self.on_parts(from, &sums, wants_reply, effects),
        }
    }

    fn on_time(&mut self, now: Nanos, effects: &mut GossipEffects) {
        self.compensate_stall(now);
        while let Some(due) = self.timers.pop(now) {
            match due {
                DueTimer::Foca(timer) => self.pass_on(now, timer, effects),
                // The time in which a suspected member can refute has expired.
                DueTimer::Suspicion { timer, held } => self.on_suspicion_over(now, timer, held, effects),
                // A member that this node suspects is probed again.
                DueTimer::Recheck { name, left } => self.recheck(now, name, left, effects),
                // A member was told that another node considers it down, and should have renewed its identity by now.
                DueTimer::RenewalCheck { name, tries } => self.on_renewal_check(now, name, tries, effects),
            }
            if self.phase != EnginePhase::Running {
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

    fn on_tags(&mut self, now: Nanos, tags: CheckedTags, effects: &mut GossipEffects) {
        if tags == self.tags {
            return;
        }
        self.publish_tags(tags, effects);
        self.process_foca_changes(now, effects);
        let me = self.myself();
        self.emit(ViewEvent::TagsChanged(me), effects);
        self.gossip_now(now, effects);
    }

    /// Replaces the seeds. A node that has not joined contacts the new ones immediately.
    fn on_seeds(&mut self, now: Nanos, seeds: Vec<SocketAddr>, effects: &mut GossipEffects) {
        self.seeds = usable_seeds(seeds, self.me().addr);
        let at_seeds = self.peers.all().filter(|peer| peer.is_active() && self.seeds.contains(&peer.id.addr));
        self.seed_members = at_seeds.map(|peer| (peer.id.addr, peer.id.node)).collect();
        if !self.is_joined {
            self.rejoin(now, effects);
        }
    }

    fn on_master(&mut self, now: Nanos, epoch: Epoch, node: NodeId, effects: &mut GossipEffects) {
        self.add_item(&Item::Master { epoch, node });
        self.process_foca_changes(now, effects);
        self.gossip_now(now, effects);
    }

    /// Passes an expired timer to foca. When foca begins an indirect probe, the engine also sends it through a *relay*,
    /// a voter that may reach members which this node cannot reach.
    fn pass_on(&mut self, now: Nanos, timer: Timer<Identity>, effects: &mut GossipEffects) {
        if let Timer::SendIndirectProbe { probed_id, .. } = &timer {
            self.relay_probe(*probed_id, effects);
        }
        let outcome = self.foca.handle_timer(timer, &mut self.outbox);
        self.count(outcome);
        self.process_foca_changes(now, effects);
    }

    /// Sends news immediately, in two rounds of gossip, instead of waiting for the next regular round.
    fn gossip_now(&mut self, now: Nanos, effects: &mut GossipEffects) {
        for _ in 0..2 {
            let outcome = self.foca.gossip(&mut self.outbox);
            self.count(outcome);
        }
        self.flush(now, effects);
    }

    /// Updates the view after a call into foca, and carries out what foca asked for.
    fn process_foca_changes(&mut self, now: Nanos, effects: &mut GossipEffects) {
        // Members that have said that they leave are declared down in foca's table.
        self.apply_leave_messages();
        // `refresh` copies foca's table into the view. That must precede `flush`, so that a member is in the view
        // before it is marked as heard, and the last member fails before the application is told that none is left.
        let is_urgent = self.refresh(now, effects);
        // Reduce foca's table to the sample again, and forget the absent members that were removed from the cluster.
        self.unload();
        self.apply_removals(effects);

        // If an item was not gossiped because foca's queue was full, an early push-pull spreads it instead.
        let has_withheld = std::mem::take(&mut self.broadcasts.lock().has_withheld);
        if has_withheld {
            self.sync_soon(now);
        }
        self.flush(now, effects);

        // Spread an urgent change immediately, but at most once in each interval of gossip.
        if is_urgent && self.urgent_at <= now {
            self.urgent_at = now + self.gossip_gap(now);
            self.gossip_now(now, effects);
        }
    }

    /// Sets the timers, handles the notifications and sends the packets that foca asked for.
    fn flush(&mut self, now: Nanos, effects: &mut GossipEffects) {
        for (timer, after) in std::mem::take(&mut self.outbox.timers) {
            // foca sets this timer for a suspected member. The engine probes that member again (`accuse`), and
            // chooses the suspicion time itself.
            if let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer {
                self.accuse(now, *member_id, *incarnation);
                self.timers.set(now + self.suspicion_time(), DueTimer::Suspicion { timer, held: 0 });
            } else {
                // The engine adjusts foca's duration to the present pace (see `pace`).
                let at = now + self.stretch(now, &timer, after);
                self.timers.set(at, DueTimer::Foca(timer));
            }
        }
        for note in std::mem::take(&mut self.outbox.notes) {
            self.on_notification(now, note, effects);
        }
        for (to, packet) in std::mem::take(&mut self.outbox.sends) {
            let datagram = packet::wrap_gossip(self.cluster, &packet);
            self.send(to.addr, datagram, effects);
        }
    }

    fn on_notification(&mut self, now: Nanos, note: OwnedNotification<Identity>, effects: &mut GossipEffects) {
        match note {
            OwnedNotification::Active => self.on_joined(now, effects),
            // foca is also idle for a moment if all neighbours fail together.
            OwnedNotification::Idle if self.peers.active().is_empty() => self.on_alone(now, effects),
            OwnedNotification::Rejoin(_) => self.on_renewed(now, effects),
            OwnedNotification::DataSent(header) => self.on_sent(now, &header),
            OwnedNotification::DataReceived(header) => self.on_heard(now, &header),
            OwnedNotification::ProbeFailed(..) => self.stats.failed_probes += 1,
            _ => {}
        }
    }

    /// Delays all timers if the first one is late by more than half a probe period. This process was stalled then, so
    /// the other members did not have their full time to answer.
    fn compensate_stall(&mut self, now: Nanos) {
        let late = self.timers.first().map_or(Duration::ZERO, |first| now.since(first));
        // Even a smaller delay makes this node count as slow for a while (see `pace`).
        if late > self.timing.probe_rtt / 2 {
            self.note_slowness(now);
        }
        if late > self.timing.probe_period / 2 {
            self.timers.shift(late);
            self.stats.stalls += 1;
        }
    }

    fn publish_tags(&mut self, tags: CheckedTags, effects: &mut GossipEffects) {
        let me = *self.me();
        self.tags_version += 1;
        let (version, encoded) = (self.tags_version, tags.encoded.clone());
        self.tags = tags;
        self.announce(&Item::Tags { node: me.node, incarnation: me.incarnation, version, tags: encoded }, effects);
    }

    /// Gossips an item of this node, and also sends it directly to a relay. A node that can reach only the voters (see
    /// `relay`) might otherwise gossip it only to members that it cannot reach.
    fn announce(&mut self, item: &Item, effects: &mut GossipEffects) {
        self.add_item(item);
        if let (Some(relay), Ok(bytes)) = (self.choose_relay(self.me().node), broadcasts::item(item)) {
            self.send_message(relay.addr, &Message::Items { items: vec![bytes] }, effects);
        }
    }

    /// Gossips an item of this node, however long foca's queue is.
    fn add_item(&mut self, item: &Item) {
        let bytes = broadcasts::item(item).expect("checked tags and fixed-size facts fit an item");
        self.queue_item(&bytes, 0);
    }

    /// Stores an item of another node, and gossips it if it is new and foca's queue has capacity.
    fn add_broadcast(&mut self, item: &[u8]) {
        self.queue_item(item, self.foca.custom_broadcast_backlog());
    }

    /// Passes an item to foca as if its queue held `backlog` items. The handler in `broadcasts` reads that number, and
    /// stores the item without gossiping it if the queue is too long.
    fn queue_item(&mut self, item: &[u8], backlog: usize) {
        self.broadcasts.lock().backlog = backlog;
        let outcome = self.foca.add_broadcast(item).map(|_| ());
        self.count(outcome);
    }

    fn send_message(&mut self, to: SocketAddr, message: &Message, effects: &mut GossipEffects) {
        match packet::wrap_message(self.cluster, message) {
            Ok(datagram) => self.send(to, datagram, effects),
            Err(_) => self.stats.errors += 1,
        }
    }

    /// Sends a datagram. Addresses outside loopback are refused without `insecure`: they come from other nodes, and
    /// without encryption an attacker could make this node send to any address.
    fn send(&mut self, to: SocketAddr, datagram: Vec<u8>, effects: &mut GossipEffects) {
        if !self.is_insecure && !to.ip().is_loopback() {
            self.stats.refused += 1;
            return;
        }
        self.stats.sent += 1;
        self.stats.sent_bytes += datagram.len() as u64;
        effects.sends.push((to, datagram));
    }

    fn emit(&mut self, event: ViewEvent, effects: &mut GossipEffects) {
        self.version += 1;
        self.is_view_stale = true;
        effects.events.push(event);
    }

    /// Counts a failed call into foca in the statistics.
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

    /// Returns true if an active member has this identity.
    fn is_present(&self, name: &Identity) -> bool {
        self.peers.get(name.node).is_some_and(|peer| *peer.id == *name && peer.is_active())
    }

    /// Returns the active member at a seed address.
    fn member_at(&self, seed: SocketAddr) -> Option<&MemberRecord> {
        self.peers.get(*self.seed_members.get(&seed)?).filter(|peer| peer.is_active() && peer.id.addr == seed)
    }

    fn has_capacity_for(&self, node: NodeId) -> bool {
        self.peers.active().len() < MAX_MEMBERS || self.peers.get(node).is_some_and(MemberRecord::is_active)
    }
}

/// Returns the seeds without this node's own address, and at most [`MAX_SEEDS`].
fn usable_seeds(seeds: Vec<SocketAddr>, own: SocketAddr) -> Vec<SocketAddr> {
    seeds.into_iter().filter(|seed| *seed != own).take(MAX_SEEDS).collect()
}

/// Maximum number of active members: 4,096 that have just crashed, and their replacements.
const MAX_MEMBERS: usize = 8192;

/// Maximum number of seeds. Further ones are ignored.
const MAX_SEEDS: usize = 64;

/// Rounds of gossip between two rounds of maintenance.
const MAINTAIN_EVERY: u32 = 4;
