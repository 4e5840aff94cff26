//! A simulated cluster of consensus cores. There is one global time, and each node has its own clock, disk and links.
//!
//! # Invariants
//!
//! * Every event is in one queue, ordered by time and then by age, so a seed repeats a run exactly.
//! * A crash loses the batches that were not synced, except the first few, which may just have reached the disk.
//! * A message whose `after` names a batch is sent when that batch is synced.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use tenure_protocol::consensus::mutants::{Bug, is_on};
use tenure_protocol::consensus::{Config, Consensus, Effect, HandOverCause, Input, Message};
use tenure_protocol::durable::{Durable, Entry, Genesis, Persist, SnapMeta, Snapshot};
use tenure_protocol::effects::{MasterAuthority, Role};
use tenure_protocol::{ClusterId, Epoch, Incarnation, Index, LogId, Nanos, NodeId, Profile};
use tenure_state::dice::Dice;

use crate::queue::Queue;

/// One millisecond.
pub const MS: u64 = 1_000_000;

/// The cluster.
pub struct World {
    /// Global time in nanoseconds.
    pub time: u64,
    /// The nodes. `NodeId(n)` is at index `n - 1`.
    pub nodes: Vec<Node>,
    /// The network.
    pub net: Net,
    /// Minimum and maximum time that a master takes to stop, in nanoseconds.
    pub surrender: (u64, u64),
    /// Random numbers for everything except the cores.
    pub dice: Dice,
    /// Events for the checks, until they are taken.
    pub seen: Vec<(usize, Seen)>,
    /// Number of steps of all cores.
    pub steps: u64,
    /// Number of log entries in all messages that were sent.
    pub entries_sent: usize,
    /// If true, messages are added to `seen` and not sent, and writes are added too.
    pub is_tapped: bool,
    /// Maximum time to fetch a snapshot, in nanoseconds.
    pub fetch_delay: u64,
    /// Maximum time to write a snapshot, in nanoseconds.
    pub save_delay: u64,
    queue: Queue<Happening>,
}

/// One simulated node.
pub struct Node {
    /// The core, unless the node is down.
    pub core: Option<Consensus>,
    /// The synced data.
    pub disk: Durable,
    /// An old copy of the disk.
    pub backup: Option<Durable>,
    /// Batches that are written but not synced, each with the time at which it will be.
    pub unsynced: VecDeque<(Persist, u64)>,
    /// Messages that wait for a batch.
    pub held: Vec<(u64, usize, Message)>,
    /// Entries that were applied since the last start.
    pub applied: Vec<Entry>,
    /// The latest authority that the core has published.
    pub authority: Option<MasterAuthority>,
    /// The reason why the core stopped permanently.
    pub fatal: Option<String>,
    /// True if the node has given up its log. Its identity never starts again.
    pub is_retired: bool,
    /// Minimum and maximum duration of a sync, in nanoseconds.
    pub sync: (u64, u64),
    /// No sync ends while this is set.
    pub is_disk_stuck: bool,
    /// The node is paused until this time.
    pub paused_until: u64,
    /// Clock rate in parts per million, and the clock's value at global time zero.
    pub clock: (u64, u64),
    /// The timers. A change takes effect at the next start.
    pub profile: Profile,
    seed: u64,
    run: u64,
    wake: u64,
    synced_seq: u64,
}

/// Faults and delays of the network. Rates are per thousand messages, delays in nanoseconds.
#[derive(Clone, Debug)]
pub struct Net {
    /// Rate of lost messages.
    pub loss: u64,
    /// Rate of messages that are delivered twice.
    pub twice: u64,
    /// Minimum and maximum delay.
    pub delay: (u64, u64),
    /// Rate of messages with a long delay.
    pub slow: u64,
    /// Maximum of the long delay.
    pub slow_delay: u64,
    /// Pairs (from, to) without a connection in this direction.
    pub cut: BTreeSet<(usize, usize)>,
}

/// An event for the checks and the scripts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Seen {
    /// The core applied these entries.
    Applied(Vec<Entry>),
    /// Only while tapped: see [`Effect::Fetch`].
    Fetches(NodeId, LogId),
    /// See [`Effect::Installed`].
    Installed(LogId),
    /// See [`Effect::ReadReady`].
    ReadReady(u64, Index),
    /// See [`Effect::Accepted`].
    Accepted(u64, LogId),
    /// See [`Effect::Dropped`].
    Dropped(u64, tenure_protocol::consensus::Drop),
    /// See [`Effect::Role`].
    Role(Role, Epoch, Option<NodeId>),
    /// See [`Effect::Authority`].
    Authority(Option<MasterAuthority>),
    /// See [`Effect::Surrender`].
    Surrender(Epoch, HandOverCause),
    /// See [`Effect::Resume`].
    Resume(Epoch),
    /// The leader told this node to campaign. The second value is the end of the leader's log at that time.
    Urged(usize, LogId),
    /// The node gave up its log.
    Retired,
    /// The node begins to write a snapshot that ends here.
    Saves(LogId),
    /// See [`Effect::Fatal`].
    Fatal(String),
    /// See [`Effect::OtherHistory`].
    Refuses(NodeId, String),
    /// Only while tapped: a message, and whether it waits for the disk.
    Sent {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
        /// True if the message waits for the disk.
        waits: bool,
    },
    /// Only while tapped: a batch.
    Wrote(Box<Persist>),
}

#[derive(Clone, Debug)]
enum Happening {
    Arrival { from: usize, to: usize, message: Message },
    LinkDown { node: usize, of: usize },
    Wake { node: usize, run: u64 },
    Synced { node: usize, run: u64 },
    Staged { node: usize, run: u64, meta: Box<SnapMeta> },
    Saved { node: usize, run: u64, meta: Box<SnapMeta>, trailing: u64 },
    Surrendered { node: usize, run: u64, epoch: Epoch },
}

impl World {
    /// Creates a cluster of `count` nodes with one genesis and with good links, disks and clocks.
    pub fn new(count: usize, seed: u64) -> Self {
        Self::with(count, count, seed, |_| Profile::LAN)
    }

    /// Creates a cluster in which every node has its own profile. Only the first `voters` nodes vote in the genesis.
    /// The others hold it too, like a node that joins a cluster.
    pub fn with(count: usize, voters: usize, seed: u64, profile: impl Fn(usize) -> Profile) -> Self {
        let mut dice = Dice(seed);
        let voters: Vec<NodeId> = (1..=voters as u64).map(NodeId).collect();
        let nodes = (0..count).map(|at| Node::founded(&voters, at, profile(at), dice.any())).collect();
        let net =
            Net { loss: 0, twice: 0, delay: (MS / 5, MS / 5), slow: 0, slow_delay: 800 * MS, cut: BTreeSet::new() };
        let mut world = Self {
            time: 1,
            nodes,
            net,
            surrender: (MS / 10, MS / 10),
            dice,
            seen: Vec::new(),
            steps: 0,
            entries_sent: 0,
            is_tapped: false,
            fetch_delay: 5 * MS,
            save_delay: MS,
            queue: Queue::new(),
        };
        for at in 0..count {
            world.restart(at);
        }
        world
    }

    /// Starts a node from its disk.
    pub fn restart(&mut self, at: usize) {
        let now = self.local(at);
        let node = &mut self.nodes[at];
        node.disk.incarnation = Incarnation(node.disk.incarnation.0 + 1);
        node.run += 1;
        node.seed = node.seed.wrapping_add(1);
        let config = Config { node: node.disk.node, profile: node.profile, seed: node.seed };
        node.core = Some(Consensus::new(config, node.disk.clone(), now));
        node.applied.clear();
        (node.wake, node.synced_seq, node.paused_until) = (u64::MAX, 0, 0);
        self.arm(at);
    }

    /// Kills a node. The first `survivors` of its unsynced batches reach the disk.
    pub fn crash(&mut self, at: usize, survivors: usize) {
        let node = &mut self.nodes[at];
        node.core = None;
        node.authority = None;
        for (batch, _) in node.unsynced.drain(..).take(survivors) {
            node.disk.apply(&batch);
        }
        node.held.clear();
    }

    /// Keeps a copy of a node's disk for [`World::restore`].
    pub fn back_up(&mut self, at: usize) {
        self.nodes[at].backup = Some(self.nodes[at].disk.clone());
    }

    /// Replaces a node's disk by an old copy and starts the node, as if its machine was restored from a backup. The
    /// links of the old process end: messages in flight are lost, and the other nodes are told.
    pub fn restore(&mut self, at: usize, disk: Durable) {
        self.crash(at, 0);
        let incarnation = self.nodes[at].disk.incarnation;
        self.nodes[at].disk = Durable { incarnation, ..disk };
        let is_of_node =
            |what: &Happening| matches!(what, Happening::Arrival { from, to, .. } if *from == at || *to == at);
        self.queue.retain(|what| !is_of_node(what));
        for node in (0..self.nodes.len()).filter(|node| *node != at) {
            self.queue.add(self.time, Happening::LinkDown { node, of: at });
        }
        self.restart(at);
    }

    /// Retires a node: it gives up its log, and its identity never starts again. Otherwise it could help to elect a
    /// leader without the entries that it has acknowledged (F2). Does nothing if the node may still be needed.
    pub fn retire(&mut self, at: usize) {
        let Some(core) = &self.nodes[at].core else { return };
        let is_named = core.conf().is_some_and(|conf| crate::swarm::is_named(conf, NodeId(at as u64 + 1)));
        // A node in its own latest configuration may go only if a leader has told it that it is no member. For any
        // other node, the configuration without it must be committed.
        if core.is_member() || core.role() == Role::Halted || (!is_named && core.commit() < core.last().index) {
            return;
        }
        self.crash(at, 0);
        self.nodes[at].retire();
        self.seen.push((at, Seen::Retired));
        if is_on(Bug::RetiredVotes) {
            self.restart(at);
        }
    }

    /// Handles the next event. Returns false if there is none up to `until`.
    pub fn advance(&mut self, until: u64) -> bool {
        let Some((at, what)) = self.queue.next(until) else {
            self.time = self.time.max(until);
            return false;
        };
        self.time = self.time.max(at);
        let (Happening::Arrival { to: node, .. }
        | Happening::LinkDown { node, .. }
        | Happening::Wake { node, .. }
        | Happening::Synced { node, .. }
        | Happening::Staged { node, .. }
        | Happening::Saved { node, .. }
        | Happening::Surrendered { node, .. }) = what;
        let resumes = self.nodes[node].paused_until;
        if resumes > self.time {
            self.queue.add(resumes, what);
            return true;
        }
        match what {
            Happening::Arrival { from, to, message } => {
                self.step(to, Input::Message { from: NodeId(from as u64 + 1), message });
            }
            Happening::LinkDown { node, of } => self.step(node, Input::Unreachable { node: NodeId(of as u64 + 1) }),
            Happening::Wake { node, run } if self.nodes[node].run == run => self.wake(node),
            Happening::Staged { node, run, meta } if self.nodes[node].run == run => self.stage(node, *meta),
            Happening::Saved { node, run, meta, trailing } if self.nodes[node].run == run => {
                self.note_saved(node, *meta, trailing);
            }
            Happening::Surrendered { node, run, epoch } if self.nodes[node].run == run => {
                self.step(node, Input::Surrendered { epoch });
            }
            Happening::Synced { node, run } if self.nodes[node].run == run => self.sync(node),
            _ => {}
        }
        true
    }

    /// Lets time pass.
    pub fn run_for(&mut self, span: u64) {
        let until = self.time + span;
        while self.advance(until) {}
    }

    /// Gives every node an empty disk and the same genesis. So no node is bound by a promise from before a restart.
    pub fn found(&mut self) {
        for at in 0..self.nodes.len() {
            let now = self.local(at);
            let node = &mut self.nodes[at];
            let genesis = node.disk.genesis.take().expect("every node was made with one");
            node.disk = Durable::fresh(node.disk.node, Incarnation(1));
            let config = Config { node: node.disk.node, profile: node.profile, seed: node.seed };
            let mut core = Consensus::new(config, node.disk.clone(), now);
            let mut effects = Vec::new();
            core.adopt_genesis(now, &genesis, &mut effects);
            node.core = Some(core);
            (node.run, node.wake) = (node.run + 1, u64::MAX);
            self.carry_out(at, effects);
            self.arm(at);
        }
    }

    /// Starts an election at this node immediately.
    pub fn campaign(&mut self, at: usize) {
        let now = self.local(at);
        let mut effects = Vec::new();
        self.nodes[at].core.as_mut().expect("the node is up").campaign_now(now, &mut effects);
        self.carry_out(at, effects);
        self.arm(at);
    }

    /// Gives an input to a core. Does nothing if the node is down.
    pub fn step(&mut self, at: usize, input: Input) {
        let now = self.local(at);
        let Some(core) = self.nodes[at].core.as_mut() else { return };
        let mut effects = Vec::new();
        core.step(now, input, &mut effects);
        self.steps += 1;
        self.carry_out(at, effects);
        self.arm(at);
    }

    /// Proposes a number in the epoch that the node knows.
    pub fn propose(&mut self, at: usize, value: u64) {
        let epoch = self.core(at).epoch();
        let payload = Bytes::copy_from_slice(&value.to_be_bytes());
        self.step(at, Input::Propose { context: value, epoch, payload });
    }

    /// Returns the leader with the highest epoch.
    pub fn leader(&self) -> Option<usize> {
        let leads = |at: &usize| self.nodes[*at].core.as_ref().is_some_and(|core| core.role() == Role::Leader);
        (0..self.nodes.len()).filter(leads).max_by_key(|at| self.core(*at).epoch())
    }

    /// Returns the core of a node that is up.
    pub fn core(&self, at: usize) -> &Consensus {
        self.nodes[at].core.as_ref().expect("the node is up")
    }

    /// Returns the time on a node's clock.
    pub fn local(&self, at: usize) -> Nanos {
        let (rate, offset) = self.nodes[at].clock;
        Nanos(offset + (u128::from(self.time) * u128::from(rate) / 1_000_000) as u64)
    }

    /// Sends a message with the faults of the network.
    pub fn transmit(&mut self, from: usize, to: usize, message: Message) {
        if let Message::Append(append) = &message {
            self.entries_sent += append.entries.len();
        }
        if self.net.cut.contains(&(from, to)) || self.dice.happens(self.net.loss) {
            return;
        }
        let copies = if self.dice.happens(self.net.twice) { 2 } else { 1 };
        for _ in 0..copies {
            let (least, most) = self.net.delay;
            let most = if self.dice.happens(self.net.slow) { self.net.slow_delay.max(most) } else { most };
            let at = self.time + self.dice.between(least, most);
            self.queue.add(at, Happening::Arrival { from, to, message: message.clone() });
        }
    }

    /// Completes all syncs that are due, unless the disk is stuck.
    pub fn sync(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.is_disk_stuck || node.core.is_none() {
            return;
        }
        let due = node.unsynced.iter().take_while(|(_, due)| *due <= self.time).count();
        self.sync_first(at, due);
    }

    /// Makes the first `count` written batches durable, and sends the messages that waited for them.
    pub fn sync_first(&mut self, at: usize, count: usize) {
        let node = &mut self.nodes[at];
        let mut seq = None;
        for (batch, _) in node.unsynced.drain(..count) {
            node.disk.apply(&batch);
            seq = Some(batch.seq);
        }
        let Some(seq) = seq else { return };
        node.synced_seq = seq;
        let (ready, held) = std::mem::take(&mut node.held).into_iter().partition(|(after, ..)| *after <= seq);
        node.held = held;
        for (_, to, message) in ready {
            self.transmit(at, to, message);
        }
        self.step(at, Input::Persisted { seq });
    }

    /// Repairs a disk: everything written is synced immediately, and later writes within a millisecond.
    pub fn mend_disk(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.is_disk_stuck = false;
        node.sync = (MS / 10, MS);
        node.unsynced.iter_mut().for_each(|(_, due)| *due = self.time);
        self.sync(at);
    }

    /// Stages a snapshot. It has no content, because a core uses only the metadata.
    pub fn stage(&mut self, at: usize, meta: SnapMeta) {
        if self.nodes[at].core.as_ref().is_some_and(Consensus::is_installing) {
            return; // A replica stages no other snapshot while it installs one.
        }
        self.nodes[at].disk.staged = Some((meta.last, Vec::new()));
        self.step(at, Input::Staged { meta });
    }

    /// Writes a snapshot of the applied state immediately. Of the entries in it, only the last `trailing` stay in the
    /// log.
    pub fn save(&mut self, at: usize, trailing: u64) {
        if let Some(meta) = self.next_image(at) {
            self.note_saved(at, meta, trailing);
        }
    }

    /// Writes a snapshot like [`World::save`], but the write takes a random time.
    pub fn begin_to_save(&mut self, at: usize, trailing: u64) {
        let Some(meta) = self.next_image(at) else { return };
        self.seen.push((at, Seen::Saves(meta.last)));
        let (run, due) = (self.nodes[at].run, self.time + self.dice.between(0, self.save_delay));
        self.queue.add(due, Happening::Saved { node: at, run, meta: Box::new(meta), trailing });
    }

    /// Returns the metadata of a new snapshot, if it would be newer than the present one.
    fn next_image(&self, at: usize) -> Option<SnapMeta> {
        let core = self.nodes[at].core.as_ref().filter(|core| !core.is_installing())?;
        core.snap_meta().filter(|meta| core.snapshot().is_none_or(|held| held.index < meta.last.index))
    }

    /// Completes a snapshot, unless the node has a newer one by now. A disk writes everything in order, so the entries
    /// that the snapshot covers come first.
    fn note_saved(&mut self, at: usize, meta: SnapMeta, trailing: u64) {
        if self.nodes[at].core.as_ref().is_some_and(|core| core.durable() < meta.last.index && !core.is_installing()) {
            let run = self.nodes[at].run;
            return self.queue.add(self.time + MS, Happening::Saved { node: at, run, meta: Box::new(meta), trailing });
        }
        let held = self.nodes[at].core.as_ref().map(|core| (core.is_installing(), core.snapshot()));
        let Some((false, held)) = held else { return };
        if held.is_none_or(|held| held.index < meta.last.index) {
            self.nodes[at].disk.snapshot = Some(Snapshot { meta: meta.clone(), chunks: Vec::new() });
            self.step(at, Input::Saved { meta, trailing });
        }
    }

    fn wake(&mut self, at: usize) {
        self.nodes[at].wake = u64::MAX;
        let now = self.local(at);
        match &self.nodes[at].core {
            Some(core) if core.next_deadline() <= now => self.step(at, Input::Tick),
            Some(_) => self.arm(at),
            None => {}
        }
    }

    fn carry_out(&mut self, at: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Persist(batch) => {
                    if self.is_tapped {
                        self.seen.push((at, Seen::Wrote(Box::new(batch.clone()))));
                    }
                    self.write(at, batch);
                }
                Effect::Send { to, message, after } if self.is_tapped => {
                    let waits = after.is_some_and(|seq| seq > self.nodes[at].synced_seq);
                    self.seen.push((at, Seen::Sent { to, message, waits }));
                }
                Effect::Send { to, message, after } => {
                    let to = (to.0 - 1) as usize;
                    if matches!(message, Message::TimeoutNow { .. }) {
                        self.seen.push((at, Seen::Urged(to, self.core(at).last())));
                    }
                    match after.filter(|seq| *seq > self.nodes[at].synced_seq) {
                        Some(seq) => self.nodes[at].held.push((seq, to, message)),
                        None => self.transmit(at, to, message),
                    }
                }
                Effect::Apply { from, to } => {
                    let entries = self.core(at).entries(from..=to).to_vec();
                    self.nodes[at].applied.extend(entries.iter().cloned());
                    self.seen.push((at, Seen::Applied(entries)));
                }
                Effect::Fetch { from, meta } => {
                    if self.is_tapped {
                        self.seen.push((at, Seen::Fetches(from, meta.last)));
                        continue;
                    }
                    let (run, due) = (self.nodes[at].run, self.time + self.dice.between(MS, self.fetch_delay));
                    self.queue.add(due, Happening::Staged { node: at, run, meta: Box::new(meta) });
                }
                Effect::Installed { meta } => {
                    self.nodes[at].applied.clear();
                    self.seen.push((at, Seen::Installed(meta.last)));
                }
                Effect::ReadReady { context, index } => self.seen.push((at, Seen::ReadReady(context, index))),
                Effect::Accepted { context, id } => self.seen.push((at, Seen::Accepted(context, id))),
                Effect::Dropped { context, why } => self.seen.push((at, Seen::Dropped(context, why))),
                Effect::Role { role, epoch, leader } => self.seen.push((at, Seen::Role(role, epoch, leader))),
                Effect::Authority(authority) => {
                    self.nodes[at].authority = authority;
                    self.seen.push((at, Seen::Authority(authority)));
                }
                Effect::Surrender { epoch, why, .. } => {
                    self.seen.push((at, Seen::Surrender(epoch, why)));
                    let (least, most) = self.surrender;
                    let (run, due) = (self.nodes[at].run, self.time + self.dice.between(least, most));
                    self.queue.add(due, Happening::Surrendered { node: at, run, epoch });
                }
                Effect::Resume { epoch } => self.seen.push((at, Seen::Resume(epoch))),
                Effect::OtherHistory { node, why } => self.seen.push((at, Seen::Refuses(node, why))),
                Effect::Fatal(why) => {
                    self.nodes[at].fatal = Some(why.clone());
                    self.seen.push((at, Seen::Fatal(why)));
                }
            }
        }
    }

    fn write(&mut self, at: usize, batch: Persist) {
        let (least, most) = self.nodes[at].sync;
        let span = self.dice.between(least, most);
        let node = &mut self.nodes[at];
        let (running, gathering) = (node.unsynced.front(), node.unsynced.back());
        let due = match (running, gathering) {
            // Group commit: batches that are written during a sync are all part of the next one.
            (Some((_, running)), Some((_, gathering))) if gathering > running => *gathering,
            (Some((_, running)), _) => (*running).max(self.time) + span,
            _ => self.time + span,
        };
        node.unsynced.push_back((batch, due));
        let run = node.run;
        self.queue.add(due, Happening::Synced { node: at, run });
    }

    /// Schedules the next deadline of a core.
    fn arm(&mut self, at: usize) {
        let Some(core) = &self.nodes[at].core else { return };
        let deadline = core.next_deadline();
        if deadline == Nanos::NEVER {
            return;
        }
        let node = &self.nodes[at];
        let (rate, offset) = node.clock;
        let ahead = u128::from(deadline.0.saturating_sub(offset));
        let due = ((ahead * 1_000_000).div_ceil(u128::from(rate)) as u64).max(self.time + 1);
        if due < node.wake {
            let run = node.run;
            self.nodes[at].wake = due;
            self.queue.add(due, Happening::Wake { node: at, run });
        }
    }
}

impl Node {
    fn founded(voters: &[NodeId], at: usize, profile: Profile, seed: u64) -> Self {
        let mut disk = Durable::fresh(NodeId(at as u64 + 1), Incarnation(0));
        let genesis = Genesis { cluster: ClusterId(7), ballot: Default::default(), voters: voters.to_vec(), target: 3 };
        disk.apply(&Persist { genesis: Some(genesis), ..Persist::default() });
        Self {
            core: None,
            disk,
            backup: None,
            unsynced: VecDeque::new(),
            held: Vec::new(),
            applied: Vec::new(),
            authority: None,
            fatal: None,
            is_retired: false,
            sync: (MS / 5, MS / 5),
            is_disk_stuck: false,
            paused_until: 0,
            clock: (1_000_000, 0),
            profile,
            seed,
            run: 0,
            wake: u64::MAX,
            synced_seq: 0,
        }
    }

    /// Returns true if the node has given a vote that is not on its disk yet.
    pub fn owes_vote(&self) -> bool {
        self.unsynced.iter().any(|(batch, _)| batch.hard_state.is_some_and(|hard| hard.vote.is_some()))
    }

    /// Removes the log. The epoch and the vote stay.
    fn retire(&mut self) {
        self.is_retired = true;
        self.disk.entries.clear();
        self.disk.commit_hint = self.disk.base.index;
    }
}
