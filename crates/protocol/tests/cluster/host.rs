//! One process of the simulated cluster, with its state machines, clock, disk and handlers.
//!
//! # Invariants
//!
//! * A crash loses the state machines, the handlers and the data that was not synced. Of the written batches, the first
//!   few may have reached the disk, each as a whole.
//! * The state machines are connected as they are in a real node: every message between two of them takes some time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tenure_protocol::durable::{Durable, Entry, Persist, SnapMeta};
use tenure_protocol::effects::{Effects, LocalInput};
use tenure_protocol::gate::DiskGate;
use tenure_protocol::image::{ImageWork, ImageWorkDone};
use tenure_protocol::master::Mastership;
use tenure_protocol::replica::{RecoveredIdentity, Remembered, Replica};
use tenure_protocol::version::{Build, Version};
use tenure_protocol::worker::{Loan, Workers};
use tenure_protocol::{
    Attempt, ClusterId, Fence, Incarnation, LogId, Nanos, NodeId, Profile, SessionId, TaskId, UnixTime, client,
    replica, worker,
};
use tenure_state::{Offer, Outcome, State, TaskEffect, WorkerOffer};

use crate::calls::backlog::PARKED;
use crate::calls::guards::Guards;
use crate::checks::progress::LiveWorker;
use crate::checks::resources::Holder;
use crate::files::{FileDisk, FileProcess};
use crate::gateway::Server;
use crate::options::MS;
use crate::travel::place;
use crate::world::archive::{ArchiverThread, SharedDisk};
use crate::world::programs::Relayed;
use crate::world::resources::offered;

/// A state machine of a host, or another source of inputs for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Consensus and state.
    Replica,
    /// The master.
    Master,
    /// The worker.
    Worker,
    /// The client.
    Client,
    /// The receiver of messages from links.
    Gateway,
    /// The thread that syncs.
    Store,
    /// Handlers and callers.
    Application,
}

/// One simulated process.
pub struct Host {
    /// Its identity.
    pub id: NodeId,
    /// True for a node, false for a client outside the cluster.
    pub is_node: bool,
    /// The index of its address in the join list.
    pub home: usize,
    /// True if connections to that address reach it. False for a replacement before its start, and for a node that was
    /// replaced.
    pub is_at_home: bool,
    /// True if it is started with the first two addresses of the join list exchanged.
    pub exchanges_list: bool,
    /// True if it is started without a join list, like the first node of a cluster.
    pub has_no_list: bool,
    /// True if it runs on another history than the real one: it is a clone, or has created a second cluster.
    pub is_foreign: bool,
    /// The number of its present or latest process, which is the incarnation.
    pub run: u64,
    /// The newest cluster version that its build speaks.
    pub speaks: Version,
    /// The settings that decide whether it gets a vote.
    pub voting: crate::checks::voters::Voting,
    /// The state machines, unless the process is down.
    pub machines: Option<Machines>,
    /// The disk.
    pub disk: Disk,
    /// Its earlier disks, each with the identity that it belonged to. Their data was acknowledged once.
    pub lost: Vec<(NodeId, Disk)>,
    /// Running handlers, each with the session of its grant.
    pub running: BTreeMap<Fence, SessionId>,
    /// Handlers that have not returned, also if they were told to stop. One that has lost its session ends immediately.
    pub handlers: BTreeMap<Fence, TaskId>,
    /// The resources of all handlers that have not returned, also of earlier sessions.
    pub holders: BTreeMap<Fence, Holder>,
    /// The attempts that it holds for external workers.
    pub relayed: BTreeMap<Fence, Relayed>,
    /// The attempts, also relayed ones, that wait for other tasks and lend their slots.
    pub lenders: BTreeMap<Fence, Loan>,
    /// True if there ever was one.
    pub has_lent: bool,
    /// The error of its wall clock in milliseconds, and the global time at which it is corrected.
    pub wrong_clock: Option<(i64, u64)>,
    /// The sessions on which its application relies, each with its end in global time.
    pub kept: BTreeMap<SessionId, u64>,
    /// The application's work under rights.
    pub guards: Guards,
    /// True if it was asked to drain.
    pub is_leaving: bool,
    /// The process is paused until this time.
    pub paused_until: u64,
    /// The time since which the whole machine sleeps, if it does. A pause alone stops only the process.
    pub asleep_since: Option<u64>,
    /// Clock rate in parts per million.
    pub rate: u64,
    /// The value of its clock at global time zero.
    pub offset: u64,
    /// A part of the host whose messages are delayed, and the delay in nanoseconds.
    pub held_up: Option<(Part, u64)>,
    /// The next wake-up of each state machine.
    pub wakes: [u64; 4],
    /// For each part and each state machine, the arrival time of the latest input from one to the other.
    hops: [[u64; 4]; 7],
}

/// The state machines of one process.
pub struct Machines {
    /// Consensus and state, on a node.
    pub replica: Option<Replica>,
    /// The master, on a node.
    pub mastership: Option<Mastership>,
    /// The worker, on a node.
    pub worker: Option<Workers>,
    /// The client.
    pub client: client::Client,
    /// Holds back messages until the data that they depend on is durable.
    pub gate: DiskGate,
    /// The ZooKeeper server, on the nodes of some runs.
    pub server: Option<Box<Server>>,
    /// The archiver, on the nodes of some runs.
    pub archiver: Option<Box<ArchiverThread>>,
    /// The machine for the files of tasks, on the nodes of some runs.
    pub files: Option<Box<FileProcess>>,
}

/// A disk with a queue. All batches that wait when a sync begins are synced together.
pub struct Disk {
    /// The synced data.
    pub durable: Durable,
    /// The files of the archive.
    pub archive: SharedDisk,
    /// The outputs, uploads and logs.
    pub files: FileDisk,
    /// Batches that were written but not synced, oldest first.
    pub waiting: VecDeque<Persist>,
    /// Number of these batches that the present sync covers.
    pub syncing: usize,
    /// Every sync is slow before this time.
    pub slow_until: u64,
    /// No sync that begins before this time ends before it.
    pub hangs_until: u64,
    /// True if the next sync fails.
    pub fails_next: bool,
    /// True if a sync has failed in this process.
    pub has_failed: bool,
    /// Pending operations on snapshots, each with the last batch that was written before it.
    pub images: VecDeque<(u64, ImageWork)>,
    /// The last batch that this process has written, and the last one that is synced.
    pub batches: (u64, u64),
    /// True if the first operation in `images` has begun.
    pub is_imaging: bool,
    /// The node's own snapshots that are not encoded yet. Most are never read, and to encode them all would take a
    /// fifth of the time of a run.
    unseen: VecDeque<(SnapMeta, Box<State>)>,
}

impl Disk {
    /// Creates the disk of a node that has never run.
    fn empty(id: NodeId) -> Self {
        Self {
            durable: Durable::fresh(id, Incarnation(0)),
            archive: SharedDisk::default(),
            files: FileDisk::default(),
            images: VecDeque::new(),
            batches: (0, 0),
            is_imaging: false,
            unseen: VecDeque::new(),
            waiting: VecDeque::new(),
            syncing: 0,
            slow_until: 0,
            hangs_until: 0,
            fails_next: false,
            has_failed: false,
        }
    }

    /// Performs an operation on a snapshot.
    pub fn perform(&mut self, work: ImageWork) -> Option<ImageWorkDone> {
        match work {
            ImageWork::Save { meta, state } => {
                let last = meta.last;
                self.unseen.push_back((meta, state));
                // Only the two newest snapshots can be requested.
                if self.unseen.len() > 2 {
                    self.unseen.pop_front();
                }
                Some(ImageWorkDone::Saved { last })
            }
            ImageWork::Forget { last } => {
                self.forget(last);
                None
            }
            ImageWork::Version(_) => None,
            ImageWork::Read { .. } | ImageWork::Stage { .. } => {
                self.look();
                self.durable.perform(work)
            }
        }
    }

    /// Removes the older snapshot, encoded or not, if it ends at `last`.
    fn forget(&mut self, last: LogId) {
        let is_meant = |meta: &SnapMeta| meta.last == last;
        match self.unseen.len() {
            0 => self.durable.forget(last),
            1 => drop(self.durable.snapshot.take_if(|held| is_meant(&held.meta))),
            _ => drop(self.unseen.pop_front_if(|(meta, _)| is_meant(meta))),
        }
    }

    /// Makes at most `count` waiting batches durable. Returns the number of the last one.
    pub fn sync(&mut self, count: usize) -> Option<u64> {
        let mut last = None;
        for _ in 0..count.min(self.waiting.len()) {
            let batch = self.waiting.pop_front().expect("so many wait");
            if batch.install.is_some() {
                self.look();
            }
            self.durable.apply(&batch);
            last = Some(batch.seq);
        }
        last
    }

    /// Returns a copy of the synced data.
    pub fn copy(&mut self) -> Durable {
        self.look();
        self.durable.clone()
    }

    /// Encodes the node's own snapshots, because one of them may be read.
    fn look(&mut self) {
        for (meta, state) in self.unseen.drain(..) {
            self.durable.keep(meta, || state.image().collect());
        }
    }

    /// Returns true if the log on the disk holds this entry, or if a snapshot has replaced it.
    pub fn holds(&self, id: LogId) -> bool {
        let Durable { base, entries, .. } = &self.durable;
        let place = id.index.0.checked_sub(base.index.0 + 1);
        match place.and_then(|place| entries.get(place as usize)) {
            Some(entry) => entry.id == id,
            None => id.index <= base.index,
        }
    }
}

/// The settings of every node in a world.
pub struct Setup {
    /// The join list.
    pub join: Vec<String>,
    /// The timers.
    pub profile: Profile,
    /// The wanted number of voters.
    pub voters: Option<u8>,
    /// Time after which a silent voter is replaced.
    pub replace_after: Duration,
    /// Number of attempts that a worker runs at the same time.
    pub slots: u32,
    /// True if workers offer resources.
    pub has_resources: bool,
    /// True if nodes run commands.
    pub has_commands: bool,
    /// The thresholds for snapshots.
    pub compaction: replica::Compaction,
    /// True if workers offer what the tasks of a large backlog need.
    pub has_backlog: bool,
    /// True if nodes run workflows.
    pub has_workflows: bool,
}

impl Host {
    /// Creates a process that has never run.
    pub fn new(id: NodeId, is_node: bool, rate: u64, offset: u64) -> Self {
        Self {
            id,
            is_node,
            home: place(id),
            is_at_home: true,
            exchanges_list: false,
            has_no_list: false,
            is_foreign: false,
            run: 0,
            speaks: Version::NEWEST,
            voting: Default::default(),
            machines: None,
            disk: Disk::empty(id),
            lost: Vec::new(),
            running: BTreeMap::new(),
            handlers: BTreeMap::new(),
            holders: BTreeMap::new(),
            relayed: BTreeMap::new(),
            lenders: BTreeMap::new(),
            has_lent: false,
            wrong_clock: None,
            kept: BTreeMap::new(),
            guards: Guards::default(),
            is_leaving: false,
            paused_until: 0,
            asleep_since: None,
            rate,
            offset,
            held_up: None,
            wakes: [u64::MAX; 4],
            hops: [[0; 4]; 7],
        }
    }

    /// Starts the process from its disk.
    pub fn start(&mut self, setup: &Setup, time: u64, seed: u64) {
        self.run += 1;
        self.disk.durable.incarnation = Incarnation(self.run);
        self.disk.look();
        self.disk.durable.former = None;
        let now = self.local(time);
        let node = self.id;
        let timeout = setup.profile.election_timeout * 2;
        let ttl = setup.profile.session * 10;
        let first_number = (self.run << 32) | (seed & 0xffff);
        let config = client::Config { node, local_replica: self.is_node, ttl, timeout, first_number, now };
        let client = client::Client::new(config);
        let mut machines = Machines {
            replica: None,
            mastership: None,
            worker: None,
            client,
            gate: DiskGate::default(),
            server: None,
            files: None,
            archiver: None,
        };
        if self.is_node {
            machines.replica = Some(Replica::new(
                replica::Config {
                    node,
                    profile: setup.profile,
                    name: "simulated".into(),
                    join: self.join(setup),
                    voters: setup.voters,
                    seed,
                    cluster: ClusterId(u128::from(seed) + 1),
                    replace_after: setup.replace_after,
                    is_ephemeral: false,
                    compaction: setup.compaction,
                    speaks: self.speaks,
                },
                self.disk.durable.clone(),
                now,
            ));
            if let Some(replica) = machines.replica.as_mut().filter(|_| self.has_no_list) {
                replica.listen_before_founding(now + setup.profile.election_timeout);
            }
            machines.mastership = Some(Mastership::new(node, setup.profile));
            let mut labels = BTreeMap::from([("at".to_owned(), format!("n{}", node.0))]);
            let mut kinds: BTreeSet<String> = KINDS.iter().map(|kind| (*kind).to_owned()).collect();
            if setup.has_backlog {
                labels.insert("zone".to_owned(), (self.home % 2).to_string());
                kinds.insert(PARKED[0].to_owned());
            }
            kinds.extend(setup.has_commands.then(|| tenure_protocol::access::EXEC.to_owned()));
            kinds.extend(setup.has_workflows.then(|| crate::workflows::KIND.to_owned()));
            let build = Build { speaks: self.speaks, release: "simulated".into() };
            labels.insert(Build::LABEL.to_owned(), build.to_label());
            let offer = Offer { label: format!("n{node}"), slots: setup.slots, kinds, labels };
            let incarnation = Incarnation(self.run);
            let offer = self.voting.start(machines.replica.as_mut().expect("made above"), offer.into());
            let (resources, gpu_ids) = offered(setup.has_resources, self.run, 0);
            let offer = WorkerOffer { resources, ..offer };
            let config = worker::Config { node, incarnation, offer, gpu_ids, profile: setup.profile };
            machines.worker = Some(Workers::new(config, now));
        }
        self.machines = Some(machines);
        self.wakes = [u64::MAX; 4];
        self.hops = [[0; 4]; 7];
        self.paused_until = 0;
        self.is_leaving = false;
    }

    /// Kills the process. The first `survivors` of its unsynced batches reach the disk.
    pub fn crash(&mut self, survivors: usize) {
        self.machines = None;
        self.is_leaving = false;
        self.running.clear();
        self.handlers.clear();
        self.holders.clear();
        self.relayed.clear();
        self.lenders.clear();
        self.kept.clear();
        self.guards = Guards::default();
        self.asleep_since = None;
        self.disk.sync(survivors);
        self.disk.waiting.clear();
        self.disk.syncing = 0;
        self.disk.images.clear();
        (self.disk.batches, self.disk.is_imaging) = ((0, 0), false);
        (self.disk.fails_next, self.disk.has_failed) = (false, false);
    }

    /// Gives the node an empty disk, and therefore another identity (F2).
    pub fn replace_disk(&mut self, id: NodeId) {
        let old = std::mem::replace(&mut self.disk, Disk::empty(id));
        self.lost.push((std::mem::replace(&mut self.id, id), old));
    }

    /// Gives the node a copy of an earlier disk of its own, so that it keeps its identity.
    pub fn swap_disk(&mut self, copy: Durable) {
        self.replace_disk(self.id);
        self.disk.durable = copy;
    }

    /// Recovers the node's data as a new node, the only voter of a new cluster. Returns the log that the old node held.
    pub fn recover(&mut self, new: RecoveredIdentity) -> Vec<Entry> {
        self.disk.look();
        self.speaks = self.speaks.max(Version::NEWEST);
        let remembered = Remembered::of(&self.disk.durable).expect("a node that voted holds a log");
        let archive = self.disk.archive.clone();
        self.replace_disk(new.node);
        self.disk.archive = archive;
        // The simulation recovers once, so every date is as good as another.
        self.disk.durable = remembered.succeeded_by(new, 1_800_000_000_000);
        self.lost.last().expect("it has just lost one").1.durable.entries.clone()
    }

    /// Returns the join list with which this node is started.
    fn join(&self, setup: &Setup) -> Vec<String> {
        let mut join = if self.has_no_list { Vec::new() } else { setup.join.clone() };
        if self.exchanges_list {
            join.swap(0, 1);
        }
        join
    }

    /// Returns the index of an address in the join list of this node.
    pub fn listed(&self, home: usize) -> usize {
        if self.exchanges_list && home < 2 { 1 - home } else { home }
    }

    /// Returns true if another node was started at its address.
    pub fn is_replaced(&self) -> bool {
        self.run > 0 && !self.is_at_home
    }

    /// Returns the cluster that its disk names.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.disk.durable.genesis.as_ref().map(|genesis| genesis.cluster)
    }

    /// Returns true if an entry is or was on the disk of this node.
    pub fn held(&self, node: NodeId, id: LogId) -> bool {
        let is_on = |(owner, disk): &(NodeId, Disk)| *owner == node && disk.holds(id);
        self.id == node && self.disk.holds(id) || self.lost.iter().any(is_on)
    }

    /// Gives an input to a state machine. Returns false if the host does not have it or is down.
    pub fn step(&mut self, time: u64, input: LocalInput, effects: &mut Effects) -> bool {
        let (now, date) = (self.local(time), self.date(time));
        let Some(machines) = &mut self.machines else { return false };
        match input {
            LocalInput::Replica(input) => machines.replica.as_mut().map(|machine| {
                machine.set_date(date);
                machine.step(now, input, effects);
            }),
            LocalInput::Master(input) => machines.mastership.as_mut().map(|machine| machine.step(now, input, effects)),
            LocalInput::Worker(input) => machines.worker.as_mut().map(|machine| machine.step(now, input, effects)),
            LocalInput::Client(input) => {
                machines.client.step(now, input, effects);
                Some(())
            }
        }
        .is_some()
    }

    /// Returns the next deadline of a state machine, on the host's clock.
    pub fn deadline(&self, part: Part) -> Nanos {
        let Some(machines) = &self.machines else { return Nanos::NEVER };
        match part {
            Part::Replica => machines.replica.as_ref().map_or(Nanos::NEVER, Replica::next_deadline),
            Part::Master => machines.mastership.as_ref().map_or(Nanos::NEVER, Mastership::next_deadline),
            Part::Worker => machines.worker.as_ref().map_or(Nanos::NEVER, Workers::next_deadline),
            _ => machines.client.next_deadline(),
        }
    }

    /// Returns the arrival time of an input from `from` to `to` with this delay. It never arrives before an earlier
    /// one.
    pub fn hop(&mut self, time: u64, from: Part, to: Part, delay: u64) -> u64 {
        let last = &mut self.hops[from as usize][to as usize];
        *last = (time + delay).max(*last);
        *last
    }

    /// Returns true if no earlier input from `from` to `to` is still in flight.
    pub fn is_hop_clear(&self, time: u64, from: Part, to: Part) -> bool {
        self.hops[from as usize][to as usize] < time
    }

    /// Returns the replica, if the host is a node that is up.
    pub fn replica(&self) -> Option<&Replica> {
        self.machines.as_ref().and_then(|machines| machines.replica.as_ref())
    }

    /// Returns the same replica for a change.
    pub fn replica_mut(&mut self) -> Option<&mut Replica> {
        self.machines.as_mut()?.replica.as_mut()
    }

    /// Returns the worker, if the host is a node that is up.
    pub fn worker(&self) -> Option<&Workers> {
        self.machines.as_ref().and_then(|machines| machines.worker.as_ref())
    }

    /// Describes a worker at this node that has these slots of its own, and these attempts.
    pub fn live_worker(&self, id: NodeId, slots: u32, attempts: impl Iterator<Item = Fence>) -> LiveWorker {
        let attempts: Vec<Fence> = attempts.collect();
        let lent = attempts.iter().filter(|fence| self.lenders.contains_key(fence)).count();
        let is_parent = |fence: &Fence| self.lenders.get(fence) == Some(&Loan::ToChildren);
        let parents: Vec<Fence> = attempts.iter().copied().filter(is_parent).collect();
        let (parents, last_parents) = (parents.len(), self.is_leaving.then_some(parents));
        LiveWorker {
            id,
            slots: slots as usize + lent,
            parents,
            last_parents,
            attempts,
            lenders: self.lenders.keys().copied().collect(),
        }
    }

    /// Returns the time on its clock at a global time.
    pub fn local(&self, time: u64) -> Nanos {
        Nanos(self.offset + time * self.rate / 1_000_000)
    }

    /// Returns the date on its wall clock at a global time, without the error of a wrong clock.
    pub fn usual_date(&self, time: u64) -> UnixTime {
        UnixTime(DATE + time / MS + 700 * self.home as u64)
    }

    fn date(&self, time: u64) -> UnixTime {
        let error_ms = self.wrong_clock.filter(|(_, until)| time < *until).map_or(0, |(by_ms, _)| by_ms);
        UnixTime(self.usual_date(time).0.saturating_add_signed(error_ms))
    }

    /// Returns the first global time at which its clock shows `local`.
    pub fn global(&self, local: Nanos) -> u64 {
        let ahead = local.0.saturating_sub(self.offset);
        // This is later than the end of any run. It also keeps the product below from overflowing.
        if ahead > u64::MAX / 2_000_000 {
            return u64::MAX;
        }
        (ahead * 1_000_000).div_ceil(self.rate)
    }
}

/// Returns the state machine that an input is for.
pub fn target(local: &LocalInput) -> Part {
    match local {
        LocalInput::Replica(_) => Part::Replica,
        LocalInput::Master(_) => Part::Master,
        LocalInput::Worker(_) => Part::Worker,
        LocalInput::Client(_) => Part::Client,
    }
}

/// Returns the duration and the outcome of a handler for this kind of task, or `None` if it never ends.
pub fn behaviour(kind: &str, attempt: Attempt, fence: Fence, random: u64) -> Option<(Duration, Outcome)> {
    let failed = |retry| Outcome::Failed { message: "it went wrong".into(), retry, output: bytes::Bytes::new() };
    let done = || result(attempt.task, fence);
    let short = Duration::from_micros(500 + random % 80_000);
    match kind {
        "quick" => Some((short, done())),
        "slow" => Some((Duration::from_millis(500 + random % 2500), done())),
        "flaky" if !random.is_multiple_of(3) => Some((short, failed(!random.is_multiple_of(7)))),
        "flaky" => Some((short, done())),
        _ => None,
    }
}

/// Returns the result of a successful attempt. The output is its fence. The effects write the fence to a key of the
/// task, delete the key of an older task, and add one to a counter.
pub fn result(task: TaskId, fence: Fence) -> Outcome {
    let token = (EFFECT | fence.0).to_be_bytes();
    let effects = vec![
        TaskEffect::Put { key: format!("result/{task}"), value: bytes::Bytes::copy_from_slice(&token) },
        TaskEffect::Delete(format!("result/{}", TaskId(task.0.saturating_sub(8)))),
        TaskEffect::Add { counter: "results".into(), by: 1 },
    ];
    Outcome::Done { output: bytes::Bytes::copy_from_slice(&fence.0.to_be_bytes()), effects }
}

/// The date at the beginning of each run.
const DATE: u64 = 1_780_000_000_000;

/// A bit that distinguishes the values that tasks write from the values that clients write.
const EFFECT: u64 = 1 << 63;

/// The kinds of task that every node runs. A task of the last kind runs until it is stopped.
pub const KINDS: [&str; 4] = ["quick", "flaky", "slow", "hanging"];
