//! The simulated nodes, the links between them, and one log. A seed determines everything that happens.
//!
//! # Invariants
//!
//! * Messages on one link keep their order. When the link breaks, those in flight are lost, and a few are lost before.
//!   No message is repeated.
//! * Inputs of one state machine keep their order, and every message between state machines takes time.

mod faults;
mod log;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::client::{
    self, CallError, CallWork, Client, Consistency, Denied, Origin, Request, RequestBody, Response,
};
use tenure_protocol::effects::{Effects, Event, LocalInput, OutgoingMessage};
use tenure_protocol::master::{self, Mastership};
use tenure_protocol::message::Body;
use tenure_protocol::version::{Build, Version};
use tenure_protocol::worker::{self, Worker};
use tenure_protocol::{
    Attempt, ClusterTime, Epoch, Fence, Incarnation, Nanos, NodeId, Profile, Seq, SessionId, TaskId,
};
use tenure_protocol::{replica, route};
use tenure_state::dice::Dice;
use tenure_state::{
    Answer, ClusterChange, Command, Delivery, Operation, Outcome, Put, Query, State, Submitted, TaskSpec, TaskState,
    Ticket, WorkerOffer,
};

use crate::queue::Queue;

/// The state of the simulation.
pub struct World {
    dice: Dice,
    now: Nanos,
    queue: Queue<Happening>,
    nodes: BTreeMap<NodeId, Node>,
    /// Links that exist at both ends, each with its number.
    links: BTreeMap<(NodeId, NodeId), u64>,
    /// The number of the newest link.
    last_link: u64,
    /// Arrival time of the last message from one node to another.
    busy: BTreeMap<(NodeId, NodeId), Nanos>,
    log: Log,
    /// Handlers that run.
    handlers: BTreeSet<(NodeId, Incarnation, Fence)>,
    started: BTreeMap<TaskId, u32>,
    /// Tasks that have run and kill their workers, and tasks that have run and are at-most-once.
    killers: BTreeSet<TaskId>,
    once: BTreeSet<TaskId>,
    fences: BTreeSet<(NodeId, Incarnation, Fence)>,
    calls: BTreeMap<(NodeId, u64), Call>,
    last_call: u64,
    counts: Counts,
    /// The only fault, if there are no random ones.
    culprit: Option<Culprit>,
    /// One message in `loss` is lost although the link works.
    loss: u64,
    trace: bool,
}

/// The only fault in a world without random faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Culprit {
    /// Every task fails quickly on this node.
    Node(NodeId),
    /// Some tasks kill the worker that runs them.
    Tasks,
}

/// Counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    steps: u64,
    epochs: u64,
    crashes: u64,
    cuts: u64,
    pauses: u64,
    calls: u64,
    unanswered: u64,
    starts: u64,
    aborts: u64,
    late: u64,
    lost: u64,
}

struct Node {
    incarnation: Incarnation,
    is_up: bool,
    /// The node is paused until this time.
    paused_until: Nanos,
    mastership: Mastership,
    worker: Worker,
    client: Client,
    /// Arrival time of the last input, by state machine.
    busy: BTreeMap<u8, Nanos>,
    ticks: BTreeMap<u8, Nanos>,
}

/// The log and its leader.
struct Log {
    state: State,
    leader: Option<NodeId>,
    epoch: Epoch,
    /// Cluster time at the leader's election, and the simulated time of that election.
    base: (ClusterTime, Nanos),
    batch: Vec<(Command, Option<Origin>)>,
    is_committing: bool,
    awaiting: BTreeSet<(TaskId, Origin)>,
}

#[derive(Clone, Debug)]
enum Call {
    Put(String),
    Submit(Vec<TaskSpec>),
    Other,
}

#[derive(Debug)]
enum Happening {
    Deliver { from: NodeId, incarnation: Incarnation, to: NodeId, link: u64, body: Body },
    Local { node: NodeId, incarnation: Incarnation, local: LocalInput },
    Tick { node: NodeId, incarnation: Incarnation, machine: u8 },
    Handled { node: NodeId, incarnation: Incarnation, fence: Fence, outcome: Outcome },
    Commit,
    LinkDown { a: NodeId, b: NodeId, link: u64 },
    LinkUp { a: NodeId, b: NodeId },
    Evidence { node: NodeId, incarnation: Incarnation },
    Elect,
    Restart(NodeId),
    Kill { node: NodeId, incarnation: Incarnation },
    Fault,
    Work,
}

/// The payload of a task that kills its worker.
const KILL: &[u8] = b"kill";
const MASTER: u8 = 0;
const WORKER: u8 = 1;
const CLIENT: u8 = 2;
const MS: Duration = Duration::from_millis(1);
const FAULTS_UNTIL: Duration = Duration::from_secs(30);
const WORK_UNTIL: Duration = Duration::from_secs(32);
const END: Duration = Duration::from_secs(200);
const START: Nanos = Nanos(1_000_000_000);

impl World {
    pub fn new(seed: u64) -> Self {
        let mut dice = Dice(seed);
        let count = dice.below(3) + 2;
        let loss = [20, 100, 1_000_000][usize::try_from(dice.below(3)).expect("small")];
        let mut state = State::default();
        for version in (2..=Version::NEWEST.0).map(Version) {
            state.raise(version).expect("it is the next version");
        }
        let mut world = Self {
            dice,
            now: START,
            queue: Queue::new(),
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            last_link: 0,
            busy: BTreeMap::new(),
            log: Log {
                state,
                leader: None,
                epoch: Epoch(0),
                base: (ClusterTime(0), START),
                batch: Vec::new(),
                is_committing: false,
                awaiting: BTreeSet::new(),
            },
            handlers: BTreeSet::new(),
            started: BTreeMap::new(),
            killers: BTreeSet::new(),
            once: BTreeSet::new(),
            fences: BTreeSet::new(),
            calls: BTreeMap::new(),
            last_call: 0,
            counts: Counts::default(),
            culprit: None,
            loss,
            trace: std::env::var("TENURE_TRACE").is_ok(),
        };
        let names: Vec<NodeId> = (1..=count).map(NodeId).collect();
        for &name in &names {
            let node = world.machines(name, Incarnation(1));
            world.nodes.insert(name, node);
        }
        for (place, &a) in names.iter().enumerate() {
            for &b in &names[place + 1..] {
                world.at(MS, Happening::LinkUp { a, b });
            }
        }
        world.at(10 * MS, Happening::Elect);
        world.at(500 * MS, Happening::Fault);
        world.at(20 * MS, Happening::Work);
        world
    }

    /// Returns a world with at least three nodes, in which `culprit` is the only fault.
    pub fn with_culprit(seed: u64, culprit: Culprit) -> Self {
        let seeds = (0..).map(|more| Self::new(seed + 1_000 * more));
        let mut world = seeds.into_iter().find(|world| world.nodes.len() > 2).expect("some seed has three nodes");
        world.culprit = Some(culprit);
        world
    }

    /// Runs the simulation to its end.
    pub fn run(&mut self) {
        while let Some((at, happening)) = self.queue.next((START + END).0) {
            self.now = Nanos(at);
            self.counts.steps += 1;
            if self.trace && !matches!(happening, Happening::Tick { .. }) {
                println!("{:>9.3} {happening:?}", self.now.since(START).as_secs_f64() * 1e3);
            }
            self.happen(happening);
        }
    }

    /// Checks that no task, call or handler is left, long after the faults have ended.
    pub fn check_end(&self) {
        let view = self.log.state.master_view(Epoch(0));
        let tasks: Vec<_> = view.tasks.into_iter().chain(view.returned).collect();
        assert!(tasks.is_empty(), "tasks that never ended: {tasks:?}");
        assert!(self.calls.is_empty(), "calls that were never answered: {:?}", self.calls);
        assert!(self.handlers.is_empty(), "handlers still at work: {:?}", self.handlers);
        for (name, node) in &self.nodes {
            assert_eq!(node.worker.running(), 0, "{name} still runs something");
            assert_eq!(node.client.under_way(), 0, "{name} still asks something");
        }
    }

    /// Checks that only the culprit has an effect: every other task that may run again is done, unless a client
    /// cancelled it. Returns the number of failed tasks that kill their workers.
    pub fn check_innocents(&self) -> usize {
        let mut failed = 0;
        for task in (1..).map(TaskId) {
            let Answer::Task(view) = self.log.state.query(&Query::Task(task)) else { return failed };
            let is_killer = self.killers.contains(&task);
            match view.state {
                TaskState::Done { .. } => assert!(!is_killer, "{task} kills its worker and is done"),
                TaskState::Failed { .. } if is_killer => failed += 1,
                TaskState::Failed { .. } => {
                    // An at-most-once task fails if its only attempt is lost.
                    assert!(self.once.contains(&task), "{task} failed and is innocent: {:?}", view.history);
                }
                _ => {}
            }
        }
        unreachable!("there are fewer tasks than numbers")
    }

    pub fn summary(&self) -> String {
        format!("{:?} revision {} digest {:x}", self.counts, self.log.state.revision(), self.log.state.digest())
    }

    fn machines(&mut self, name: NodeId, incarnation: Incarnation) -> Node {
        let slots = u32::try_from(1 + self.dice.below(4)).expect("small");
        let build = Some(Build { speaks: Version::NEWEST, release: "simulated".into() });
        let offer = WorkerOffer { slots, build, kinds: ["echo".to_owned()].into(), ..WorkerOffer::default() };
        let profile = Profile::LAN;
        let settings = client::Config {
            node: name,
            local_replica: true,
            ttl: Duration::from_secs(3),
            timeout: 300 * MS,
            first_number: incarnation.0 << 32,
            now: self.now,
        };
        Node {
            incarnation,
            is_up: true,
            paused_until: Nanos(0),
            mastership: Mastership::new(name, profile),
            worker: Worker::new(
                worker::Config { node: name, incarnation, offer, gpu_ids: Vec::new(), profile },
                self.now,
            ),
            client: Client::new(settings),
            busy: BTreeMap::new(),
            ticks: BTreeMap::new(),
        }
    }

    fn at(&mut self, span: Duration, happening: Happening) {
        self.at_time(self.now + span, happening);
    }

    fn at_time(&mut self, at: Nanos, happening: Happening) {
        self.queue.add(at.0, happening);
    }

    fn has_faults(&self) -> bool {
        self.culprit.is_none() && self.now < START + FAULTS_UNTIL
    }

    /// Returns the end of the pause if the event belongs to a paused node. The event then waits, in order.
    fn paused_until(&self, happening: &Happening) -> Option<Nanos> {
        let node = match *happening {
            Happening::Local { node, .. } | Happening::Tick { node, .. } | Happening::Handled { node, .. } => node,
            _ => return None,
        };
        Some(self.nodes[&node].paused_until).filter(|&until| until > self.now)
    }

    fn happen(&mut self, happening: Happening) {
        if let Some(until) = self.paused_until(&happening) {
            if let Happening::Tick { node, machine, .. } = happening {
                self.nodes.get_mut(&node).expect("known").ticks.insert(machine, until);
            }
            return self.at_time(until, happening);
        }
        match happening {
            Happening::Deliver { from, incarnation, to, link, body } => {
                if from == to || self.links.get(&pair(from, to)) == Some(&link) {
                    self.hand_over(to, route::receive(from, incarnation, to, body));
                }
            }
            Happening::Local { node, incarnation, local } => {
                if self.is_running(node, incarnation) {
                    self.step(node, local);
                }
            }
            Happening::Tick { node, incarnation, machine } => self.tick(node, incarnation, machine),
            Happening::Handled { node, incarnation, fence, outcome } => {
                if self.handlers.remove(&(node, incarnation, fence)) && self.is_running(node, incarnation) {
                    self.step(node, LocalInput::Worker(worker::Input::Finished { fence, outcome }));
                }
            }
            Happening::Commit => self.commit(),
            Happening::LinkDown { a, b, link } => {
                if self.links.get(&pair(a, b)) == Some(&link) {
                    self.break_link(a, b);
                }
            }
            Happening::LinkUp { a, b } => self.make_link(a, b),
            Happening::Evidence { node, incarnation } => {
                for witness in self.others(node) {
                    self.hand_over_all(witness, route::evidence(node, incarnation));
                }
            }
            Happening::Elect => self.elect(),
            Happening::Restart(node) => self.restart(node),
            Happening::Kill { node, incarnation } => {
                if self.is_running(node, incarnation) {
                    self.crash(node);
                }
            }
            Happening::Fault => self.fault(),
            Happening::Work => self.work(),
        }
    }

    // ---- machines ----

    fn is_running(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.nodes[&node].is_up && self.nodes[&node].incarnation == incarnation
    }

    fn tick(&mut self, name: NodeId, incarnation: Incarnation, machine: u8) {
        if !self.is_running(name, incarnation) {
            return;
        }
        let now = self.now;
        let node = self.nodes.get_mut(&name).expect("known");
        if node.ticks.get(&machine) != Some(&now) {
            return; // Another deadline was set in the meantime.
        }
        node.ticks.remove(&machine);
        let local = match machine {
            MASTER => LocalInput::Master(master::Input::Tick),
            WORKER => LocalInput::Worker(worker::Input::Tick),
            _ => LocalInput::Client(client::Input::Tick),
        };
        self.step(name, local);
    }

    fn step(&mut self, name: NodeId, local: LocalInput) {
        let mut effects = Effects::new();
        let now = self.now;
        let node = self.nodes.get_mut(&name).expect("known");
        let incarnation = node.incarnation;
        let (machine, deadline) = match local {
            LocalInput::Master(input) => {
                node.mastership.step(now, input, &mut effects);
                (MASTER, node.mastership.next_deadline())
            }
            LocalInput::Worker(input) => {
                node.worker.step(now, input, &mut effects);
                (WORKER, node.worker.next_deadline())
            }
            LocalInput::Client(input) => {
                node.client.step(now, input, &mut effects);
                (CLIENT, node.client.next_deadline())
            }
            LocalInput::Replica(input) => return self.replica(name, input),
        };
        assert!(deadline > now || machine == MASTER, "machine {machine} of {name} never rests");
        let at = deadline.max(now + Duration::from_nanos(1));
        if deadline != Nanos::NEVER && node.ticks.get(&machine) != Some(&at) {
            node.ticks.insert(machine, at);
            self.at_time(at, Happening::Tick { node: name, incarnation, machine });
        }
        self.carry_out(name, effects);
    }

    fn carry_out(&mut self, name: NodeId, effects: Effects) {
        for OutgoingMessage { to, body, .. } in effects.send {
            self.send(name, to, body);
        }
        for local in effects.local {
            self.hand_over(name, local);
        }
        for event in effects.publish {
            self.publish(name, event);
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, body: Body) {
        // A full send window may drop a message. The state machines send it again.
        if self.has_faults() && self.dice.one_in(self.loss) {
            return;
        }
        let incarnation = self.nodes[&from].incarnation;
        let link = if from == to { 0 } else { self.links.get(&pair(from, to)).copied().unwrap_or(u64::MAX) };
        let slow = if self.dice.one_in(50) { 200 } else { 2 };
        let delay = Duration::from_micros(20 + self.dice.below(slow * 1000));
        let last = self.busy.get(&(from, to)).copied().unwrap_or(self.now);
        let at = last.max(self.now + delay);
        self.busy.insert((from, to), at);
        self.at_time(at, Happening::Deliver { from, incarnation, to, link, body });
    }

    /// Passes an input to a state machine of the same node, after a short time and in order.
    fn hand_over(&mut self, name: NodeId, local: LocalInput) {
        let slow = if self.dice.one_in(100) { 100 } else { 1 };
        let delay = Duration::from_micros(self.dice.below(slow * 200));
        let machine = match local {
            LocalInput::Master(_) => MASTER,
            LocalInput::Worker(_) => WORKER,
            LocalInput::Client(_) => CLIENT,
            LocalInput::Replica(_) => 3,
        };
        let now = self.now;
        let node = self.nodes.get_mut(&name).expect("known");
        if !node.is_up {
            return;
        }
        let incarnation = node.incarnation;
        let last = node.busy.get(&machine).copied().unwrap_or(now);
        let at = last.max(now + delay);
        node.busy.insert(machine, at);
        self.at_time(at, Happening::Local { node: name, incarnation, local });
    }

    fn hand_over_all(&mut self, name: NodeId, locals: Vec<LocalInput>) {
        for local in locals {
            self.hand_over(name, local);
        }
    }

    fn publish(&mut self, name: NodeId, event: Event) {
        match event {
            Event::Start(run) => self.start(name, &run),
            Event::Abort { attempt, fence, .. } => self.abort(name, attempt, fence),
            Event::Completed { call, result } => self.completed(name, call, result),
            Event::Note(line) if self.trace => println!("{name}: {line}"),
            _ => {}
        }
    }

    fn start(&mut self, name: NodeId, run: &worker::RunOrder) {
        self.counts.starts += 1;
        let grant = &run.grant;
        let incarnation = self.nodes[&name].incarnation;
        assert!(self.fences.insert((name, incarnation, grant.fence)), "{} starts twice on one worker", grant.attempt);
        let starts = self.started.entry(grant.attempt.task).or_default();
        *starts += 1;
        assert!(*starts == 1 || grant.delivery == Delivery::AtLeastOnce, "{} runs twice", grant.attempt);
        self.handlers.insert((name, incarnation, grant.fence));
        if let Some(culprit) = self.culprit {
            return self.start_beside(culprit, name, grant);
        }
        let span = Duration::from_millis(if self.dice.one_in(40) { 2500 } else { 1 + self.dice.below(150) });
        let outcome = if self.dice.one_in(10) {
            Outcome::Failed { message: "chance".into(), retry: true, output: Bytes::new() }
        } else {
            Outcome::done(Bytes::from_static(b"done"))
        };
        self.at(span, Happening::Handled { node: name, incarnation, fence: grant.fence, outcome });
    }

    fn start_beside(&mut self, culprit: Culprit, name: NodeId, grant: &master::Grant) {
        let (task, fence, incarnation) = (grant.attempt.task, grant.fence, self.nodes[&name].incarnation);
        if grant.delivery == Delivery::AtMostOnce {
            self.once.insert(task);
        }
        let soon = Duration::from_millis(self.dice.below(100));
        if culprit == Culprit::Tasks && &grant.payload[..] == KILL {
            self.killers.insert(task);
            return self.at(soon, Happening::Kill { node: name, incarnation });
        }
        let (span, outcome) = if culprit == Culprit::Node(name) {
            (soon / 20, Outcome::Failed { message: "no such file".into(), retry: true, output: Bytes::new() })
        } else {
            (Duration::from_millis(self.dice.below(600)), Outcome::done(Bytes::from_static(b"done")))
        };
        self.at(span, Happening::Handled { node: name, incarnation, fence, outcome });
    }

    /// Stops a handler. Some have a result before they notice the request.
    fn abort(&mut self, name: NodeId, attempt: Attempt, fence: Fence) {
        self.counts.aborts += 1;
        let incarnation = self.nodes[&name].incarnation;
        if !self.handlers.contains(&(name, incarnation, fence)) {
            return;
        }
        if self.dice.one_in(3) {
            self.counts.late += 1;
            let outcome = Outcome::done(Bytes::from(format!("late {attempt}")));
            self.at(MS, Happening::Handled { node: name, incarnation, fence, outcome });
        } else {
            let outcome = Outcome::Failed { message: "stopped".into(), retry: true, output: Bytes::new() };
            self.at(MS, Happening::Handled { node: name, incarnation, fence, outcome });
        }
    }
}

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}
