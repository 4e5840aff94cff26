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
mod happening;
mod inside;
mod offers;
pub(crate) mod order;
mod prefetch;
pub mod programs;
pub mod resources;
mod shutdowns;
mod stepping;

use std::collections::BTreeMap;

use tenure_protocol::effects::{Effects, Event, LocalInput, MasterAuthority, Role};
use tenure_protocol::message::Body;
use tenure_protocol::{
    Attempt, ClaimId, ClusterId, Epoch, Fence, Incarnation, Nanos, NodeId, Profile, TaskId, client, master, replica,
    route, worker,
};
use tenure_state::dice::Dice;
use tenure_state::{Outcome, RightId};

pub(crate) use self::happening::Happening;
use self::programs::{Program, ToProgram};
use crate::beginning;
use crate::calls::work::History;
use crate::checks::check::{Checker, Verdict, mix};
use crate::checks::oracle::Decided;
use crate::checks::progress::Stalls;
use crate::files::{FileWorld, ToFiles};
use crate::gateway::{Clients, ToClient, ToServer, TreeRecord};
use crate::histories::Histories;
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
    /// The copies of disks, for restores and clones.
    pub histories: Histories,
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
    /// The latest graceful shutdown of each host that has had one.
    shutdowns: BTreeMap<usize, shutdowns::Shutdown>,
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
        crate::old_log::prepare(&mut hosts, &options);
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
            histories: Histories::new(seed),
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
            shutdowns: BTreeMap::new(),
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
}

/// Formats a time for the output.
fn stamp(time: u64) -> String {
    format!("{:>10.4}", time as f64 / SECOND as f64)
}
