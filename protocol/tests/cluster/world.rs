//! A simulated cluster of whole nodes, and the clients outside it.
//!
//! A node has the same state machines as a real process, and the same function routes the messages between them. Every
//! message takes some time. Only time, disk, network and handlers are simulated, with random behaviour.
//!
//! # Invariants
//!
//! * Every event is in one queue, and all random numbers come from one seed, so a seed replays exactly.
//! * Effects are carried out in the same order as by the actors: persist, send, deliver locally, publish.
//! * Every check runs after every step that can affect it. The first violation ends the run.

mod application;
pub mod archive;
mod backups;
mod crowds;
mod endings;
mod errands;
mod handouts;
mod inside;
mod offers;
pub(crate) mod order;
mod prefetch;
pub mod programs;
pub mod resources;

use std::collections::BTreeMap;

use protocol::effects::{Effects, Event, LocalInput, MasterAuthority, Role};
use protocol::message::Body;
use protocol::state::dice::Dice;
use protocol::state::{Outcome, RightId};
use protocol::{
    Attempt, ClaimId, ClusterId, Epoch, Fence, Incarnation, Nanos, NodeId, Profile, TaskId, client, master, replica,
    route, worker,
};

use self::programs::{Program, ToProgram};
use crate::beginning;
use crate::calls::work::History;
use crate::checks::check::{Checker, Verdict, mix};
use crate::checks::oracle::Decided;
use crate::checks::progress::Stalls;
use crate::files::{FileWorld, ToFiles};
use crate::gateway::{Clients, ToClient, ToServer, TreeRecord};
use crate::host::{Host, Part, Setup, behaviour, result, target};
use crate::hosting::{Hosting, Ledger, ToHosting};
use crate::net::Net;
use crate::options::{MS, Options, SECOND};
use crate::queue::Queue;
use crate::travel::{are_compatible, identity, is_ordered, place};
use crate::workflows::{self, Laws, ToWorkflows, Workflows};

/// The cluster.
pub struct World {
    /// Global time in nanoseconds.
    pub time: u64,
    /// The settings that the seed has drawn.
    pub options: Options,
    /// Nodes first, then outside clients.
    pub hosts: Vec<Host>,
    /// The links.
    pub net: Net,
    /// The checks and the data that they keep.
    pub check: Checker,
    /// The work that could proceed, since the faults have ended.
    pub stalls: Stalls,
    /// The calls of the clients.
    pub history: History,
    /// For each coordination primitive, the greatest fence that was shown to an external system.
    pub sinks: BTreeMap<RightId, Fence>,
    /// The clients of the ZooKeeper gateways.
    pub zookeeper: Clients,
    /// The members of sets of shards, and the callers of actors.
    pub hosting: Hosting,
    /// The handlers and the callers of workflows.
    pub workflows: Workflows,
    /// The store, and the facts about the files of tasks.
    pub files: FileWorld,
    /// The external workers.
    pub programs: Vec<Program>,
    /// Number of steps of work under locks and other primitives.
    pub worked: u64,
    /// Random numbers.
    pub dice: Dice,
    /// Number of steps of all state machines.
    pub steps: u64,
    /// A hash of everything that happened.
    pub trace: u64,
    /// True if events are printed.
    pub is_told: bool,
    /// True after the faults have ended.
    pub is_calm: bool,
    /// True after an operator has filled the cluster with tasks.
    pub is_filled: bool,
    /// If true, clients begin no new calls.
    pub is_idle: bool,
    /// Events for the output of a script, until they are taken.
    pub seen: Option<Vec<Seen>>,
    /// Returns true for a message that is lost on purpose. Its arguments are the sender, the receiver and the message.
    pub lose: fn(usize, usize, &Body) -> bool,
    /// The duration of the next heavy entry on some hosts, as a script has set it.
    pub next_errands: BTreeMap<usize, u64>,
    /// The ends of tasks, as the replicas have told them.
    pub endings: endings::Endings,
    archive_laws: archive::ArchiveLaws,
    backups: backups::Backups,
    pub(crate) setup: Setup,
    pub(crate) queue: Queue<Happening>,
    /// For each host, the events that wait for the end of its pause, oldest first.
    pub(crate) asleep: Vec<Vec<Happening>>,
    pub(crate) spare: Effects,
    /// The first violation.
    pub(crate) verdict: Verdict,
}

/// An event that a script may show.
pub enum Seen {
    /// An event that the application of a host receives.
    Said(usize, Event),
    /// A decision of the log.
    Decided(Decided),
    /// An external worker begins an attempt, which it has fetched from this host.
    Fetched(Attempt, usize),
    /// A line about a client of a ZooKeeper gateway, or about an external worker.
    Line(String),
    /// An action of a member or a caller in this host.
    Did(usize, String),
}

/// An event of the simulation.
pub(crate) enum Happening {
    /// A message arrives at the host `to`.
    Arrival {
        from: usize,
        node: NodeId,
        to: usize,
        generation: u64,
        from_run: u64,
        to_run: u64,
        cluster: Option<ClusterId>,
        body: Body,
    },
    /// An input arrives at a state machine.
    Input { at: usize, run: u64, local: LocalInput },
    /// The deadline of a state machine passes.
    Wake { at: usize, run: u64, part: Part, due: u64 },
    /// A sync ends.
    Synced { at: usize, run: u64 },
    /// A sync fails, which is final for this process.
    DiskFails { at: usize, run: u64 },
    /// A host loses its disk.
    DiskIsLost { at: usize },
    /// Another node is started at the address of an existing one.
    Replaced,
    /// The operator restarts the nodes that had another join list.
    Corrected,
    /// An operation on a snapshot ends.
    Imaged { at: usize, run: u64 },
    /// The archiver takes a step.
    Keep { at: usize, run: u64, due: u64 },
    /// A handler ends.
    Handled { at: usize, run: u64, fence: Fence, outcome: Outcome },
    /// Work under a lock or another primitive wakes up.
    Work { at: usize, run: u64, claim: ClaimId, due: u64 },
    /// One side notices that its link is gone.
    Broken { at: usize, peer: usize, generation: u64 },
    /// One side has heard nothing for too long. This counts only if the connection is still cut since that time.
    Silence { at: usize, peer: usize, generation: u64, cut: u64 },
    /// One side notices that nothing is acknowledged on its link.
    Stalled { at: usize, peer: usize, generation: u64 },
    /// A new connection to a peer is refused after the old one has closed, if the peer is still down.
    Refused { at: usize, peer: usize, run: u64 },
    /// Gossip reports that a member is down, if it still is.
    Gone { at: usize, node: NodeId },
    /// Two processes try to connect.
    Connect { a: usize, b: usize },
    /// A host starts again.
    Start { at: usize },
    /// A drained node stops.
    Leave { at: usize, run: u64 },
    /// A pause may have ended.
    Resume { at: usize },
    /// A starved node loses the CPU for a while.
    Starve { at: usize },
    /// Random faults begin.
    Strike,
    /// The law of progress is checked.
    Progress,
    /// A client makes a call.
    Idea { at: usize, run: u64 },
    /// An event of the ZooKeeper gateway of a node.
    Server { at: usize, run: u64, what: ToServer },
    /// An event of one of ZooKeeper's clients.
    Client { client: usize, what: ToClient },
    /// An event of an external worker.
    Program { program: usize, what: ToProgram },
    /// An event of a member of a set of shards, or of a caller of actors.
    Hosting { at: usize, run: u64, what: ToHosting },
    /// An event of the files of a node.
    Files { at: usize, run: u64, what: ToFiles },
    /// An event of a handler or a caller of workflows.
    Workflows { at: usize, run: u64, what: ToWorkflows },
}

impl World {
    /// Creates a world in which no host has started yet.
    pub fn new(seed: u64, options: Options, profile: Profile) -> Self {
        let mut dice = Dice(seed);
        let spare = usize::from(options.replaced_at_founding.is_some());
        let count = options.nodes + options.outside + spare;
        let (least, most) = options.rates;
        let mut hosts: Vec<Host> = (0..count)
            .map(|at| {
                // Half of the clocks run at the lowest or highest allowed rate, because errors appear at the bound.
                let is_at_edge = least < most && dice.happens(500);
                let rate = if is_at_edge { dice.pick(&[least, most]) } else { dice.between(least, most) };
                let offset = dice.between(SECOND, 3600 * SECOND);
                let mut host = Host::new(identity(at, 0), at < options.nodes, rate, offset);
                host.speaks = options.speaks;
                host
            })
            .collect();
        beginning::prepare(&mut hosts, &options);
        crate::checks::voters::prepare(&mut hosts, &options);
        let join = (1..=options.nodes).map(|at| format!("n{at}:7400")).collect();
        let mut check = Checker::new(count, options.is_clock_bound_kept, profile);
        check.oracle.tree = options.zookeeper.map(|_| TreeRecord::new());
        check.oracle.ledger = options.actors.map(|_| Ledger::default());
        check.oracle.workflows = options.workflows.map(|_| Laws::default());
        Self {
            time: 0,
            net: Net::new(count),
            check,
            stalls: Stalls::new(),
            history: History::new(),
            sinks: BTreeMap::new(),
            zookeeper: Clients::default(),
            hosting: Hosting::default(),
            workflows: Workflows::default(),
            files: FileWorld::default(),
            programs: Vec::new(),
            worked: 0,
            dice,
            steps: 0,
            trace: 0,
            is_told: false,
            is_calm: false,
            is_filled: false,
            is_idle: false,
            seen: None,
            lose: |_, _, _| false,
            next_errands: BTreeMap::new(),
            endings: endings::Endings::default(),
            archive_laws: archive::ArchiveLaws::default(),
            backups: backups::Backups::default(),
            setup: Setup {
                join,
                profile,
                voters: options.voters,
                replace_after: std::time::Duration::from_nanos(options.replace_after),
                slots: options.slots,
                compaction: options.compaction,
                has_backlog: options.backlog.is_some(),
                has_resources: options.has_resources,
                has_commands: options.has_commands,
                has_workflows: options.workflows.is_some(),
            },
            queue: Queue::new(),
            asleep: (0..count).map(|_| Vec::new()).collect(),
            spare: Effects::new(),
            verdict: Ok(()),
            hosts,
            options,
        }
    }

    /// Starts every host.
    pub fn start_all(&mut self) {
        for at in 0..self.hosts.len() {
            let wait = self.dice.between(0, 200 * MS);
            if self.hosts[at].is_at_home {
                self.queue.add(self.time + wait, Happening::Start { at });
            }
        }
        self.queue.add(self.time + self.options.strike, Happening::Strike);
        if let Some((at, wait)) = self.options.lost_at_founding {
            self.queue.add(self.time + wait, Happening::DiskIsLost { at });
        }
        self.plan_beginning();
        self.plan_loads();
        self.start_zookeeper_clients();
        (0..self.options.programs).for_each(|at| self.start_program(at));
    }

    /// Runs the simulation until this time.
    pub fn run_until(&mut self, until: u64) -> Verdict {
        while let Some((at, what)) = self.queue.next(until) {
            self.time = self.time.max(at);
            self.happen(what);
            std::mem::replace(&mut self.verdict, Ok(()))?;
        }
        self.time = until;
        Ok(())
    }

    /// Runs the simulation until `is_reached` returns true, at most until this time. Returns true if it did.
    pub fn run_while(&mut self, until: u64, is_reached: impl Fn(&Self) -> bool) -> Result<bool, String> {
        while !is_reached(self) {
            let Some((at, what)) = self.queue.next(until) else {
                self.time = until;
                return Ok(false);
            };
            self.time = self.time.max(at);
            self.happen(what);
            std::mem::replace(&mut self.verdict, Ok(()))?;
        }
        Ok(true)
    }

    // ---- what happens ----

    pub(crate) fn happen(&mut self, what: Happening) {
        if let Some(at) = what.host()
            && (self.hosts[at].paused_until > self.time || !self.asleep[at].is_empty())
        {
            return self.asleep[at].push(what);
        }
        match what {
            Happening::Arrival { from, node, to, generation, from_run, to_run, cluster, body } => {
                if self.hosts[to].run != to_run {
                    return;
                }
                if !are_compatible(cluster, self.hosts[to].cluster()) {
                    return self.break_side(to, from, generation);
                }
                self.arrive((from, node, from_run), to, generation, body);
            }
            Happening::Input { at, run, local } => {
                if self.hosts[at].run == run {
                    self.step(at, local);
                }
            }
            Happening::Wake { at, run, part, due } => {
                // Only the latest wake-up counts. An earlier one may still be in the queue.
                if self.hosts[at].run == run && self.hosts[at].wakes[part as usize] == due {
                    self.wake(at, part);
                }
            }
            Happening::Synced { at, run } => {
                if self.hosts[at].run == run {
                    self.synced(at);
                }
            }
            Happening::DiskFails { at, run } => {
                // A process that has ended does not see the result of its last sync. The next process begins its own
                // sync.
                if self.hosts[at].run == run && self.hosts[at].machines.is_some() {
                    self.hosts[at].disk.has_failed = true;
                    let why = String::from("the disk answers with an error");
                    self.hand_on(at, Part::Store, LocalInput::Replica(replica::Input::StorageFailed { why }));
                }
            }
            Happening::DiskIsLost { at } => self.lose_disk(at),
            Happening::Replaced => self.replace(),
            Happening::Corrected => self.correct_lists(),
            Happening::Imaged { at, run } => {
                if self.hosts[at].run == run {
                    self.imaged(at);
                }
            }
            Happening::Keep { at, run, due } => {
                if self.hosts[at].run == run {
                    self.step_archiver(at, due);
                }
            }
            Happening::Handled { at, run, fence, outcome } => {
                if self.hosts[at].run == run
                    && let Some(outcome) = self.await_copies(at, fence, outcome)
                {
                    self.hosts[at].running.remove(&fence);
                    self.hosts[at].handlers.remove(&fence);
                    self.hosts[at].holders.remove(&fence);
                    self.hand_on(at, Part::Application, LocalInput::Worker(worker::Input::Finished { fence, outcome }));
                }
            }
            Happening::Work { at, run, claim, due } => {
                if self.hosts[at].run == run {
                    self.work(at, claim, due);
                }
            }
            Happening::Broken { at, peer, generation } => self.break_side(at, peer, generation),
            Happening::Stalled { at, peer, generation } => self.replace_link(at, peer, generation),
            Happening::Silence { at, peer, generation, cut } => {
                if self.net.side(peer, at).cut == Some(cut) {
                    self.break_side(at, peer, generation);
                }
            }
            Happening::Refused { at, peer, run } => {
                let is_down = self.hosts[peer].machines.is_none() && self.hosts[peer].run == run;
                if is_down && !self.net.is_cut(at, peer) {
                    self.tell_evidence(at, peer, run);
                }
            }
            Happening::Gone { at, node } => {
                let host = &self.hosts[place(node)];
                if host.id != node || host.machines.is_none() {
                    self.gossip(at, node, false);
                }
            }
            Happening::Connect { a, b } => self.connect(a, b),
            Happening::Start { at } => self.start(at),
            Happening::Leave { at, run } => {
                if self.hosts[at].run == run {
                    self.crash_for_a_while(at);
                }
            }
            Happening::Resume { at } => self.wake_up(at),
            Happening::Starve { at } => self.starve(at),
            Happening::Strike => self.strike(),
            Happening::Progress => self.check_progress(),
            Happening::Idea { at, run } => {
                if self.hosts[at].run == run {
                    self.idea(at);
                }
            }
            Happening::Server { at, run, what } => {
                if self.hosts[at].run == run {
                    self.serve(at, what);
                }
            }
            Happening::Client { client, what } => self.step_zookeeper_client(client, what),
            Happening::Program { program, what } => self.step_program(program, what),
            Happening::Hosting { at, run, what } => {
                if self.hosts[at].run == run && self.hosts[at].machines.is_some() {
                    self.step_hosting(at, what);
                }
            }
            Happening::Files { at, run, what } => {
                if self.hosts[at].run == run && self.hosts[at].machines.is_some() {
                    self.step_files(at, what);
                }
            }
            Happening::Workflows { at, run, what } => {
                if self.hosts[at].run == run && self.hosts[at].machines.is_some() {
                    self.step_workflows(at, what);
                }
            }
        }
    }

    fn arrive(&mut self, (from, node, run): (usize, NodeId, u64), to: usize, generation: u64, body: Body) {
        let is_newest = self.net.side(to, from).link.is_some_and(|link| link.generation == generation);
        if is_ordered(&body) && !is_newest {
            return;
        }
        let local = route::receive(node, Incarnation(run), self.hosts[to].id, body);
        let slow = self.slow_hop(to, Part::Gateway);
        if slow.is_none() && self.hosts[to].is_hop_clear(self.time, Part::Gateway, target(&local)) {
            // A short delay inside the host is part of the message's delay, so it needs no event of its own.
            return self.step(to, local);
        }
        self.hop(to, Part::Gateway, slow.unwrap_or(1_000), local);
    }

    fn wake(&mut self, at: usize, part: Part) {
        self.hosts[at].wakes[part as usize] = u64::MAX;
        if self.hosts[at].deadline(part) > self.hosts[at].local(self.time) {
            return self.arm(at, part);
        }
        self.step(at, tick(part));
    }

    fn start(&mut self, at: usize) {
        if self.hosts[at].machines.is_some() || (self.is_calm && !self.hosts[at].is_at_home) {
            return;
        }
        let seed = self.dice.any();
        if self.options.reboot > 0 && self.dice.happens(self.options.reboot) {
            self.hosts[at].offset = self.dice.between(SECOND, 3600 * SECOND);
        }
        self.hosts[at].start(&self.setup, self.time, seed);
        self.tell(at, || "starts".into());
        self.use_errands(at);
        self.start_archiver(at);
        if let Some(replica) = self.hosts[at].replica_mut() {
            self.endings.start(at, replica);
        }
        self.start_files(at);
        self.start_gateway(at);
        self.plan_hosting(at);
        self.plan_workflows(at);
        let run = self.hosts[at].run;
        if self.hosts[at].is_node {
            let host = &self.hosts[at];
            let resolved = replica::Input::Resolved { place: host.listed(host.home), node: host.id };
            self.hand_on(at, Part::Gateway, LocalInput::Replica(resolved));
            for part in [Part::Replica, Part::Master, Part::Worker] {
                self.hand_on(at, Part::Application, tick(part));
            }
        }
        self.hand_on(at, Part::Application, tick(Part::Client));
        for peer in 0..self.hosts.len() {
            self.redial(at, peer);
        }
        let wait = self.dice.between(0, self.options.pace * 2);
        self.queue.add(self.time + wait, Happening::Idea { at, run });
    }

    /// Gives an input to a state machine and carries out the effects.
    pub fn step(&mut self, at: usize, local: LocalInput) {
        let part = target(&local);
        if self.steps > STEPS_MAX {
            return self.judge(Err("I10 this run has no end".into()));
        }
        self.draw_lending(at, &local);
        let now = self.hosts[at].local(self.time);
        let mut effects = std::mem::take(&mut self.spare);
        if let LocalInput::Replica(replica::Input::Persisted { seq }) = local
            && let Some(machines) = &mut self.hosts[at].machines
        {
            for outgoing in machines.gate.open(seq) {
                self.transmit(at, outgoing.to, outgoing.body);
            }
        }
        if let LocalInput::Replica(replica::Input::Consensus { from, message }) = &local {
            self.check.note_contact(at, now, *from, message);
        }
        let is_for_core = matches!(
            local,
            LocalInput::Replica(
                replica::Input::Tick
                    | replica::Input::Consensus { .. }
                    | replica::Input::Persisted { .. }
                    | replica::Input::Evidence { .. }
            )
        );
        if self.is_told && self.is_worth_telling(&local) {
            println!("{} n{} {part:?} <- {local:?}", stamp(self.time), at + 1);
        }
        if self.hosts[at].step(self.time, local, &mut effects) {
            self.steps += 1;
            let counts = effects.persist.len() << 24 | effects.send.len() << 16 | effects.local.len() << 8;
            self.trace = mix(mix(self.trace, self.time), (counts | effects.publish.len() | at << 40) as u64);
            if part == Part::Replica {
                self.feed_gateway(at, now);
                self.run_errands(at);
                self.feed_archiver(at);
            }
            self.carry_out(at, part, &mut effects);
            if part == Part::Replica {
                let verdict = self.check_replica(at, now, is_for_core);
                self.judge(verdict);
                let verdict = self.hosts[at].replica_mut().map_or(Ok(()), |replica| self.endings.check(at, replica));
                self.judge(verdict);
            }
            self.arm(at, part);
        }
        self.spare = effects;
    }

    fn carry_out(&mut self, at: usize, part: Part, effects: &mut Effects) {
        for batch in effects.persist.drain(..) {
            if let Some(replica) = self.hosts[at].replica() {
                let verdict = self.check.logs_match(replica.consensus(), &batch);
                self.judge(verdict);
            }
            self.hosts[at].disk.batches.0 = batch.seq;
            self.hosts[at].disk.waiting.push_back(batch);
            self.begin_sync(at);
        }
        for work in effects.images.drain(..) {
            let behind = self.hosts[at].disk.batches.0;
            self.hosts[at].disk.images.push_back((behind, work));
            self.begin_image(at);
        }
        for outgoing in effects.send.drain(..) {
            let Some(machines) = &mut self.hosts[at].machines else { continue };
            if let Some(outgoing) = machines.gate.pass(outgoing) {
                self.transmit(at, outgoing.to, outgoing.body);
            }
        }
        for local in effects.local.drain(..) {
            self.hand_on(at, part, local);
        }
        for event in effects.publish.drain(..) {
            self.publish(at, event);
        }
    }

    fn check_replica(&mut self, at: usize, now: Nanos, is_for_core: bool) -> Verdict {
        let Self { hosts, check, time, options, .. } = self;
        let host = &hosts[at];
        let Some(replica) = host.replica() else { return Ok(()) };
        let core = replica.consensus();
        let before = check.committed.len();
        check.one_cluster(replica)?;
        crate::checks::voters::barred_nodes_have_no_vote(hosts, core.conf())?;
        check.commits_are_durable_and_agree(at, core, |node, id| hosts.iter().any(|host| host.held(node, id)))?;
        check.one_complete_leader_per_epoch(at, host.id, now, core)?;
        if is_for_core {
            check.a_leader_alone_steps_down(at, host.id, now, core)?;
        }
        if options.has_only_slow_disks && options.slow_disks.is_some_and(|disks| disks.during.0 <= *time) {
            check.slow_disks_lead_to_no_new_epoch(host.id, core)?;
        }
        check.equal_state_at_equal_index(at, replica)?;
        let lease = core.lease_until(now).map(|until| (core.epoch(), host.global(until)));
        check.one_valid_lease(at, *time, lease)?;
        if let (Some(seen), Some(decided)) = (&mut self.seen, &mut check.oracle.decided) {
            seen.extend(decided.drain(..).map(Seen::Decided));
        }
        if check.committed.len() > before {
            self.trace = mix(self.trace, self.check.oracle.state.digest());
            self.archived_tasks_are_on_disks()?;
            self.sessions_end_with_a_reason()?;
            self.survivors_stop_in_time()?;
            return self.no_attempt_outlives_its_session();
        }
        Ok(())
    }

    /// Checks that a worker has stopped the attempts under its session before this session expires in the log, by its
    /// own clock (D5). A worker may be late because of a pause or a slow message. It then checks its clock before it
    /// obeys or reports anything.
    fn no_attempt_outlives_its_session(&self) -> Verdict {
        if !self.options.is_clock_bound_kept {
            return Ok(());
        }
        for &session in &self.check.oracle.expired {
            for host in &self.hosts {
                if let Some(worker) = host.worker()
                    && host
                        .running
                        .iter()
                        .any(|(&fence, &under)| under == session && self.survival_of(host, fence).is_zero())
                    && host.paused_until <= self.time
                    && worker.next_deadline() > host.local(self.time)
                {
                    return Err(format!("I6 {} still works under {session}, which has expired", host.id));
                }
            }
        }
        Ok(())
    }

    // ---- books ----

    /// Returns the leader with the highest epoch.
    pub fn leader(&self) -> Option<usize> {
        self.leaders().max_by_key(|(_, epoch)| *epoch).map(|(at, _)| at)
    }

    /// Returns all nodes that consider themselves leader, with their epochs.
    pub fn leaders(&self) -> impl Iterator<Item = (usize, Epoch)> + '_ {
        self.hosts.iter().enumerate().filter_map(|(at, host)| {
            let core = host.replica()?.consensus();
            (core.role() == Role::Leader).then(|| (at, core.epoch()))
        })
    }

    pub(crate) fn judge(&mut self, verdict: Verdict) {
        if self.verdict.is_ok() {
            self.verdict = verdict;
        }
    }

    pub(crate) fn tell(&self, at: usize, line: impl Fn() -> String) {
        if self.is_told {
            println!("{} n{} {}", stamp(self.time), at + 1, line());
        }
    }

    /// Returns true if an input is printed. Heartbeats, syncs and deadlines are printed only with `TENURE_TRACE`.
    fn is_worth_telling(&self, local: &LocalInput) -> bool {
        !matches!(
            local,
            LocalInput::Replica(
                replica::Input::Tick | replica::Input::Persisted { .. } | replica::Input::Consensus { .. }
            ) | LocalInput::Replica(replica::Input::Applied(_))
                | LocalInput::Master(master::Input::Tick)
                | LocalInput::Worker(worker::Input::Tick)
                | LocalInput::Client(client::Input::Tick)
        ) || std::env::var_os("TENURE_TRACE").is_some()
    }
}

impl Happening {
    /// Returns the host whose process handles the event, if there is one.
    fn host(&self) -> Option<usize> {
        match self {
            Self::Arrival { to: at, .. }
            | Self::Input { at, .. }
            | Self::Wake { at, .. }
            | Self::Synced { at, .. }
            | Self::DiskFails { at, .. }
            | Self::Imaged { at, .. }
            | Self::Keep { at, .. }
            | Self::Handled { at, .. }
            | Self::Work { at, .. }
            | Self::Broken { at, .. }
            | Self::Silence { at, .. }
            | Self::Stalled { at, .. }
            | Self::Refused { at, .. }
            | Self::Gone { at, .. }
            | Self::Leave { at, .. }
            | Self::Server { at, .. }
            | Self::Hosting { at, .. }
            | Self::Files { at, .. }
            | Self::Workflows { at, .. }
            | Self::Idea { at, .. } => Some(*at),
            Self::Connect { .. }
            | Self::Start { .. }
            | Self::Resume { .. }
            | Self::DiskIsLost { .. }
            | Self::Replaced
            | Self::Corrected
            | Self::Starve { .. }
            | Self::Client { .. }
            | Self::Program { .. }
            | Self::Progress
            | Self::Strike => None,
        }
    }
}

/// Formats a time for the output.
fn stamp(time: u64) -> String {
    format!("{:>10.4}", time as f64 / SECOND as f64)
}

fn tick(part: Part) -> LocalInput {
    match part {
        Part::Replica => LocalInput::Replica(replica::Input::Tick),
        Part::Master => LocalInput::Master(master::Input::Tick),
        Part::Worker => LocalInput::Worker(worker::Input::Tick),
        _ => LocalInput::Client(client::Input::Tick),
    }
}

/// Maximum number of steps. Only a run with an endless loop has more.
const STEPS_MAX: u64 = 1_000_000;
