//! The files of tasks: each node runs a [`FileReplica`] on a simulated disk, beside a simulated store.
//!
//! Some attempts write an output or a log, and report their outcome when the machine allows it. The machine reads the
//! records of tasks, the drains and the erasures through the node's real client, so it meets every fault of the
//! cluster. Uploads have their records in a table of the simulator; `bare_state::uploads` checks the real ones.

mod faults;
mod laws;
mod requests;
mod script;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::effects::{Event, Part, Role};
use tenure_protocol::files::{
    CallId, Effect, Environment, FileCaller, FileId, FileKind, FileRef, FileReplica, Input, Intent, LARGE_FILE,
    MaintenancePass, OutputDir, PeerProcess, Request, RequestId, Response, StoreStatus,
};
use tenure_protocol::{Attempt, Fence, Incarnation, NodeId, TaskId};
use tenure_state::Outcome;
use tenure_state::dice::Dice;

use self::laws::WatchedPass;
use crate::options::{MS, Options, SECOND};
use crate::travel::place;
use crate::world::{Happening, World};

/// The settings of a run with files. Rates are in parts per thousand, for each node and each [`HOUSEKEEPING`].
#[derive(Clone, Copy, Debug, Default)]
pub struct FileLoad {
    /// True if the nodes share a store.
    pub has_store: bool,
    /// The store fails, or works again.
    pub store_outages: u64,
    /// True if the store of the first node is a local directory that the others do not see.
    pub has_unmounted_store: bool,
    /// The free space of the disk changes.
    pub full_disks: u64,
    /// A file on the disk is damaged.
    pub damage: u64,
    /// An operator drains the node, or resumes it.
    pub drains: u64,
}

/// The state of the files that belongs to no node.
#[derive(Default)]
pub struct FileWorld {
    /// The output that each attempt has written, if any, and its node.
    outputs: BTreeMap<Fence, Option<(NodeId, FileRef)>>,
    /// All files that were ever written.
    all: BTreeMap<FileId, FileRef>,
    /// The uploads that have a record.
    uploads: BTreeMap<TaskId, FileRef>,
    /// The tasks whose `keep` period counts as ended. These runs have no archive, which would say so.
    past_keep: BTreeSet<TaskId>,
    store: BTreeSet<FileId>,
    is_store_down: bool,
    /// True if lookups in the store time out, although no node has recorded a fault yet.
    is_store_hanging: bool,
    /// The calls to the cluster that have not ended. A call that a machine has made is stored with its request.
    cluster_calls: BTreeMap<u64, Option<(RequestId, Request)>>,
    /// The number of calls of any kind.
    calls: u64,
    /// The length of the outputs in a script.
    scripted_bytes: u64,
    /// The transfers that a script holds back, if it does.
    held_transfers: Option<Vec<Happening>>,
    laws: laws::Evidence,
}

/// The files on one disk.
#[derive(Default)]
pub struct FileDisk {
    files: BTreeMap<FileId, DiskCopy>,
    space: DiskSpace,
    /// The objects in the directory of the store, if that is not mounted.
    unmounted_store: Option<BTreeSet<FileId>>,
}

#[derive(Clone, Copy)]
struct DiskCopy {
    dir: OutputDir,
    written: u64,
    is_durable: bool,
    is_intact: bool,
    /// True if the node has fetched it only for its own commands, and has promised it to no other node.
    is_cached: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DiskSpace {
    #[default]
    Ample,
    /// Spare files are evicted, and only a leaving node may send files.
    Tight,
    /// No file is written.
    Full,
}

/// The state machine of a process, and the state of its driver.
pub struct FileProcess {
    machine: FileReplica,
    /// The time of its next step.
    due: u64,
    part: Part,
    is_removed: bool,
    /// The processes that gossip shows as up, by their hosts.
    gossip: BTreeMap<usize, PeerProcess>,
    /// The last time at which each node has failed to respond.
    failures: BTreeMap<NodeId, u64>,
    /// The other voters, as the machine has last read them.
    voters: Vec<NodeId>,
    /// The requests to other nodes that have no response yet.
    in_flight: BTreeSet<RequestId>,
    calls: BTreeMap<CallId, Waiter>,
    passes: Vec<WatchedPass>,
    /// The tasks whose erasure this process has confirmed.
    erased: BTreeSet<TaskId>,
}

/// The party that waits for the reply to a call.
enum Waiter {
    Attempt(Fence, Outcome),
    Peer(Origin, Vec<FileRef>, Intent),
    Shutdown(WatchedPass),
}

/// A request of a machine, as another node sees it.
#[derive(Clone, Copy)]
pub struct Origin {
    at: usize,
    caller: FileCaller,
    request: RequestId,
}

/// An event for the files of a process.
pub enum ToFiles {
    /// The deadline of the machine passes.
    Wake(u64),
    /// Gossip spreads, a short disk evicts files, and faults begin.
    Housekeeping,
    /// A request takes effect.
    Perform(RequestId, Request),
    /// An input reaches the machine.
    Input(Input),
    /// The deletion of a copy takes effect.
    DeleteCopy(FileId),
    /// Another node asks which files this one has.
    Have(Origin, Vec<FileRef>, Intent),
    /// Another node sends a file, which may be damaged.
    Put { origin: Origin, file: FileRef, intent: Intent, is_intact: bool },
    /// The disk has written a file that was admitted.
    Write { origin: Origin, file: FileRef, intent: Intent, is_intact: bool },
    /// The response of this node arrives. `None` if the time for it has expired.
    Response(NodeId, RequestId, Option<Response>),
}

/// The environment of a machine during one step.
struct Surroundings {
    processes: BTreeSet<PeerProcess>,
    failed: BTreeSet<NodeId>,
    part: Part,
    is_master: bool,
    is_removed: bool,
    store: StoreStatus,
}

impl Options {
    /// Draws the settings of `seed` for a cluster with files, whose disks and voters change often.
    pub fn draw_with_files(seed: u64) -> Self {
        let mut dice = Dice(seed ^ 0xf11e_5f11_e5f1_1e50);
        let has_store = dice.happens(400);
        let files = FileLoad {
            has_store,
            store_outages: dice.pick(&[0, 10, 40]),
            has_unmounted_store: has_store && dice.happens(300),
            full_disks: dice.pick(&[0, 20, 100]),
            damage: dice.pick(&[0, 0, 20]),
            drains: dice.pick(&[0, 10, 40]),
        };
        // Reads are linearizable only while the clocks keep their bound.
        let is_suitable = |it: &Self| it.is_clock_bound_kept && !it.has_only_slow_disks && it.backlog.is_none();
        let drawn = (0..).map(|_| Self::draw(dice.any())).find(is_suitable).expect("the search has no end");
        Self {
            files: Some(files),
            speaks: tenure_protocol::version::Version::NEWEST,
            upgrade: 0,
            plans: 0,
            programs: 0,
            pace: drawn.pace.max(400 * MS),
            disk_loss: dice.pick(&[0, 2, 8]),
            replace_after: dice.pick(&[4, 15]) * SECOND,
            has_spot_node: dice.happens(500),
            ..drawn
        }
    }
}

impl World {
    /// Starts the machine of a node that has just started. The last process may have lost its unsynced files.
    pub fn start_files(&mut self, at: usize) {
        let Some(load) = self.options.files.filter(|_| self.hosts[at].is_node) else { return };
        if self.seen.is_none() && !self.is_calm {
            let has_lost_power = self.dice.happens(300);
            self.disk_mut(at).files.retain(|_, copy| copy.is_durable || !has_lost_power);
            if at == 0 && load.has_unmounted_store {
                self.disk_mut(at).unmounted_store.get_or_insert_default();
            }
        }
        let host = &mut self.hosts[at];
        let zone = host.voting.zone.map(String::from);
        let process = FileProcess {
            machine: FileReplica::new(host.id, zone, LOG_RETENTION, host.local(self.time)),
            due: u64::MAX,
            part: Part::Outside,
            is_removed: false,
            gossip: BTreeMap::new(),
            failures: BTreeMap::new(),
            voters: Vec::new(),
            in_flight: BTreeSet::new(),
            calls: BTreeMap::new(),
            passes: Vec::new(),
            erased: BTreeSet::new(),
        };
        host.machines.as_mut().expect("it has just started").files = Some(Box::new(process));
        self.tell_files(at, MS, ToFiles::Input(Input::Tick));
        self.tell_files(at, HOUSEKEEPING, ToFiles::Housekeeping);
    }

    /// Handles an event of the files of a running process.
    pub fn step_files(&mut self, at: usize, what: ToFiles) {
        match what {
            ToFiles::Wake(due) if self.process(at).due == due => {
                self.process(at).due = u64::MAX;
                self.feed_files(at, Input::Tick);
            }
            ToFiles::Wake(_) => {}
            ToFiles::Housekeeping => {
                self.tell_files(at, HOUSEKEEPING, ToFiles::Housekeeping);
                self.keep_house(at);
            }
            ToFiles::Perform(id, request) => self.perform(at, id, request),
            ToFiles::Input(input) => self.feed_files(at, input),
            ToFiles::DeleteCopy(id) => {
                if self.disk(at).files.get(&id).is_some_and(|copy| copy.dir == OutputDir::Copies) {
                    self.remove_file(at, id, "deletes");
                    self.feed_files_soon(at, Input::Deleted(id));
                }
            }
            ToFiles::Have(origin, files, intent) => {
                let call = self.begin_call(at, Waiter::Peer(origin, files.clone(), intent));
                self.feed_files(at, Input::Have { call, caller: origin.caller, files, intent });
            }
            ToFiles::Put { origin, file, intent, is_intact } => self.admit_file(at, origin, file, intent, is_intact),
            ToFiles::Write { origin, file, intent, is_intact } => self.write_file(at, origin, file, intent, is_intact),
            ToFiles::Response(node, request, response) => self.take_response(at, node, request, response),
        }
    }

    /// Follows the node's part in the log.
    pub fn note_for_files(&mut self, at: usize, event: &Event) {
        let Some(process) = self.process_if_any(at) else { return };
        match *event {
            Event::Part(part) => {
                process.part = part;
                self.feed_files_soon(at, if part == Part::Outside { Input::Tick } else { Input::JoinedLog });
            }
            Event::Removed => {
                process.is_removed = true;
                self.begin_file_shutdown(at);
            }
            _ => {}
        }
    }

    /// Lets an attempt that has just ended write its files. Returns the outcome, unless it must wait for their copies.
    pub fn await_copies(&mut self, at: usize, fence: Fence, outcome: Outcome) -> Option<Outcome> {
        let task = self.hosts[at].handlers.get(&fence).copied();
        let (Some(task), Some(_)) = (task, self.process_if_any(at)) else { return Some(outcome) };
        let is_drawn = self.seen.is_some() || (self.files.all.len() < FILES_MAX && self.dice.happens(150));
        if self.files.outputs.contains_key(&fence) || !is_drawn || self.disk(at).space == DiskSpace::Full {
            return Some(outcome);
        }
        let fences = &self.check.oracle.task(task).expect("a recorded task").fences;
        let attempt = Attempt { task, number: 1 + fences.iter().take_while(|it| **it != fence).count() as u32 };
        let is_done = matches!(outcome, Outcome::Done { .. });
        let output = is_done.then(|| self.create_file(at, FileId { attempt, kind: FileKind::Stdout }, OutputDir::Own));
        self.files.outputs.insert(fence, output.map(|file| (self.hosts[at].id, file)));
        let call = self.begin_call(at, Waiter::Attempt(fence, outcome));
        let (files, failed_log) = (Vec::from_iter(output), (!is_done).then_some(attempt));
        self.feed_files_soon(at, Input::Written { call, files, failed_log });
        None
    }

    /// Tells the machine that its node has begun to drain before a stop.
    pub fn begin_file_shutdown(&mut self, at: usize) {
        if self.process_if_any(at).is_some() {
            self.feed_files_soon(at, Input::BeginShutdown);
        }
    }

    /// Begins the last hand-over of a node that has drained. Returns the time for which the node waits for it.
    pub fn finish_file_shutdown(&mut self, at: usize) -> u64 {
        if self.process_if_any(at).is_none() {
            return 0;
        }
        let watched = self.watch_pass(at, MaintenancePass::HandOver, None);
        let call = self.begin_call(at, Waiter::Shutdown(watched));
        self.feed_files_soon(at, Input::FinishShutdown { call });
        2 * SECOND
    }

    fn feed_files(&mut self, at: usize, input: Input) {
        if self.is_told && !matches!(input, Input::Tick) {
            self.tell(at, || format!("Files <- {input:?}"));
        }
        let (now, surroundings, mut effects) = (self.hosts[at].local(self.time), self.surroundings(at), Vec::new());
        self.follow_passes(at, &surroundings);
        self.process(at).machine.step(now, &surroundings, input, &mut effects);
        self.steps += 1;
        for effect in effects {
            self.tell(at, || format!("Files -> {effect:?}"));
            let delay = self.file_delay();
            match effect {
                Effect::Request(id, request) => self.tell_files(at, delay, ToFiles::Perform(id, request)),
                Effect::Reply { call, response } => self.reply(at, call, response),
                Effect::DeleteCopy(id) => self.tell_files(at, delay, ToFiles::DeleteCopy(id)),
                Effect::PassEnded => self.judge_ended_passes(at),
                Effect::OutputsHandedOver => {}
            }
        }
        let deadline = self.process(at).machine.next_deadline();
        let due = self.hosts[at].global(deadline).max(self.time + MS / 10);
        if due < self.process(at).due {
            self.process(at).due = due;
            self.tell_files(at, due - self.time, ToFiles::Wake(due));
        }
    }

    fn reply(&mut self, at: usize, call: CallId, response: Response) {
        let run = self.hosts[at].run;
        match self.process(at).calls.remove(&call) {
            Some(Waiter::Attempt(fence, outcome)) => {
                self.check_copied_before_outcome(at, fence, response);
                self.queue.add(self.time, Happening::Handled { at, run, fence, outcome });
            }
            Some(Waiter::Peer(origin, files, intent)) => {
                self.check_confirmation(at, &files, intent, &response);
                self.respond(at, origin, response);
            }
            Some(Waiter::Shutdown(watched)) => {
                self.judge_pass(at, watched, response.into_failure());
                self.queue.add(self.time + MS, Happening::Leave { at, run });
            }
            // The client of an upload does not wait.
            None => {}
        }
    }

    fn surroundings(&mut self, at: usize) -> Surroundings {
        let nodes = (0..self.hosts.len()).filter(|peer| *peer != at && self.hosts[*peer].is_node);
        let links = nodes.filter_map(|peer| Some((peer, self.net.side(at, peer).link?)));
        let mut processes = BTreeMap::from_iter(
            links.map(|(peer, link)| (peer, PeerProcess { node: link.peer, incarnation: Incarnation(link.peer_run) })),
        );
        let is_master = self.hosts[at].replica().is_some_and(|replica| replica.consensus().role() == Role::Leader);
        let store = match self.options.files.is_some_and(|load| load.has_store) {
            false => StoreStatus::Absent,
            true if self.files.is_store_down => StoreStatus::Failing,
            true => StoreStatus::Working,
        };
        let time = self.time;
        let FileProcess { gossip, failures, part, is_removed, .. } = self.process(at);
        processes.extend(gossip.iter().map(|(peer, process)| (*peer, *process)));
        failures.retain(|_, failure| time < *failure + 10 * SECOND);
        let (processes, failed) = (processes.into_values().collect(), failures.keys().copied().collect());
        Surroundings { processes, failed, part: *part, is_master, is_removed: *is_removed, store }
    }

    /// Writes a new file durably.
    fn create_file(&mut self, at: usize, id: FileId, dir: OutputDir) -> FileRef {
        let is_large =
            if self.seen.is_some() { self.files.scripted_bytes > LARGE_FILE } else { self.dice.happens(200) };
        let bytes = if is_large && !id.is_log() { LARGE_FILE + 1 } else { 1_000 };
        let file = FileRef { id, bytes, sha256: [id.task().0 as u8; 32] };
        self.files.all.insert(id, file);
        let copy = DiskCopy { dir, written: self.time, is_durable: !id.is_log(), is_intact: true, is_cached: false };
        self.disk_mut(at).files.insert(id, copy);
        file
    }

    fn begin_call(&mut self, at: usize, waiter: Waiter) -> CallId {
        let call = CallId(self.files.next_call());
        self.process(at).calls.insert(call, waiter);
        call
    }

    fn feed_files_soon(&mut self, at: usize, input: Input) {
        let delay = self.file_delay();
        self.tell_files(at, delay, ToFiles::Input(input));
    }

    fn tell_files(&mut self, at: usize, delay: u64, what: ToFiles) {
        self.queue.add(self.time + delay, Happening::Files { at, run: self.hosts[at].run, what });
    }

    /// Draws the duration of a disk operation, or of the way of its result to the machine.
    fn file_delay(&mut self) -> u64 {
        let is_slow = !self.is_calm && self.seen.is_none() && self.dice.happens(30);
        self.dice.between(MS / 20, if is_slow { 2 * SECOND } else { MS })
    }

    fn process(&mut self, at: usize) -> &mut FileProcess {
        self.process_if_any(at).expect("the node runs, and has files")
    }

    fn process_if_any(&mut self, at: usize) -> Option<&mut FileProcess> {
        self.hosts[at].machines.as_mut()?.files.as_deref_mut()
    }

    fn machine(&self, at: usize) -> Option<&FileReplica> {
        Some(&self.hosts[at].machines.as_ref()?.files.as_ref()?.machine)
    }

    /// Returns the host of a node, if that node is running.
    fn host_of(&self, node: NodeId) -> Option<usize> {
        Some(place(node)).filter(|at| self.hosts[*at].id == node && self.machine(*at).is_some())
    }

    fn disk(&self, at: usize) -> &FileDisk {
        &self.hosts[at].disk.files
    }

    fn disk_mut(&mut self, at: usize) -> &mut FileDisk {
        &mut self.hosts[at].disk.files
    }
}

impl FileWorld {
    fn next_call(&mut self) -> u64 {
        self.calls += 1;
        FIRST_CALL + self.calls
    }
}

impl Environment for Surroundings {
    fn process(&self, node: NodeId) -> Option<PeerProcess> {
        self.processes.iter().copied().find(|process| process.node == node)
    }

    fn processes(&self) -> BTreeSet<PeerProcess> {
        self.processes.clone()
    }

    fn has_failed(&self, node: NodeId) -> bool {
        self.failed.contains(&node)
    }

    fn part(&self) -> Part {
        self.part
    }

    fn is_master(&self) -> bool {
        self.is_master
    }

    fn is_removed(&self) -> bool {
        self.is_removed
    }

    fn store(&self) -> StoreStatus {
        self.store
    }
}

/// The interval of [`ToFiles::Housekeeping`].
const HOUSEKEEPING: u64 = 500 * MS;

/// Maximum number of files in a run.
const FILES_MAX: usize = 60;

const LOG_RETENTION: Duration = Duration::from_mins(1);

/// The calls about files have numbers above this one, which no other caller uses.
const FIRST_CALL: u64 = 1 << 58;
