//! A simulated network for engines, with a virtual clock and faults. The seed determines everything that happens.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tenure_membership::engine::{Engine, GossipEffects, Input, InternPool, Setup};
use tenure_membership::{GossipTiming, LOG_TAG, MemberState, Tags, VOTER, View, ViewEvent};
use tenure_protocol::{Incarnation, Nanos, NodeId};

/// The simulated nodes and their network.
pub struct World {
    pub now: Nanos,
    pub nodes: Vec<Node>,
    /// The share of all datagrams that is lost, from 0 to 1.
    pub loss: f64,
    /// Node pairs without a connection in one direction, from the first to the second.
    pub cut: BTreeSet<(usize, usize)>,
    pub rng: SmallRng,
    /// Every event of every node, in order.
    pub history: Vec<(Nanos, usize, ViewEvent)>,
    pub bytes: u64,
    pub datagrams: u64,
    /// Number of nodes, from the first on, that start as voters.
    pub voters: usize,
    /// True if datagrams pass only from or to a voter.
    pub has_firewall: bool,
    /// The nodes that have an engine.
    started: BTreeSet<usize>,
    pool: InternPool,
    timing: GossipTiming,
    flights: BTreeMap<(Nanos, u64), Flight>,
    next: u64,
    trace: u64,
}

/// One node, running or not.
pub struct Node {
    pub incarnation: Incarnation,
    pub engine: Option<Engine>,
    pub has_left: bool,
    /// The partition of this node. Only nodes with the same number reach each other.
    pub side: usize,
    /// The process is stalled until this time.
    pub stalled: Nanos,
    /// Until this time, the node's timers run, but its datagrams wait.
    pub deaf: Nanos,
    /// The first snapshot, with all later events applied to it.
    pub replayed: Option<View>,
    inbox: VecDeque<(SocketAddr, Vec<u8>)>,
}

struct Flight {
    from: usize,
    to: SocketAddr,
    bytes: Vec<u8>,
}

impl World {
    pub fn new(seed: u64, timing: GossipTiming) -> Self {
        Self {
            now: Nanos(1_000_000_000),
            nodes: Vec::new(),
            loss: 0.0,
            cut: BTreeSet::new(),
            rng: SmallRng::seed_from_u64(seed),
            history: Vec::new(),
            bytes: 0,
            datagrams: 0,
            voters: 0,
            has_firewall: false,
            started: BTreeSet::new(),
            pool: InternPool::default(),
            timing,
            flights: BTreeMap::new(),
            next: 0,
            trace: 0xcbf2_9ce4_8422_2325,
        }
    }

    /// Returns a world with `size` nodes that all know each other.
    pub fn settled(seed: u64, timing: GossipTiming, size: usize) -> Self {
        let mut world = Self::new(seed, timing);
        for _ in 0..size {
            world.add();
        }
        world.run_until(Duration::from_secs(30), "everybody meets", Self::is_exact);
        // Gossip about the start ends within this time.
        world.run(Duration::from_secs(3));
        world
    }

    /// Adds a node that knows the first one's address.
    pub fn add(&mut self) -> usize {
        let index = self.nodes.len();
        self.nodes.push(Node {
            incarnation: Incarnation(0),
            engine: None,
            has_left: false,
            side: 0,
            stalled: Nanos(0),
            deaf: Nanos(0),
            replayed: None,
            inbox: VecDeque::new(),
        });
        self.start(index);
        index
    }

    /// Starts a node that is not running, under the next incarnation.
    pub fn start(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        assert!(node.engine.is_none());
        node.incarnation = node.incarnation.next();
        node.has_left = false;
        node.stalled = self.now;
        self.started.insert(index);
        let mut tags = Tags::from([("label".into(), format!("n{index}"))]);
        if index < self.voters {
            tags.insert(LOG_TAG.into(), VOTER.into());
        }
        let setup = Setup {
            node: id(index),
            incarnation: node.incarnation,
            cluster: "sim".into(),
            addr: addr(index),
            link: SocketAddr::from(([127, 0, 0, 1], 7)),
            seeds: vec![addr(0), addr(1)],
            timing: self.timing,
            tags: tags.try_into().expect("short"),
            insecure: false,
            seed: self.rng.random(),
        };
        let mut engine = Engine::new(setup, self.now).with_pool(&self.pool);
        let _ = engine.take_view();
        node.replayed = Some(engine.view());
        node.engine = Some(engine);
    }

    /// Kills a node. It sends no leave message.
    pub fn crash(&mut self, index: usize) {
        self.nodes[index].engine = None;
        self.started.remove(&index);
        self.nodes[index].inbox.clear();
    }

    pub fn stall(&mut self, index: usize, span: Duration) {
        self.nodes[index].stalled = self.now + span;
    }

    pub fn deafen(&mut self, index: usize, span: Duration) {
        self.nodes[index].deaf = self.now + span;
    }

    pub fn leave(&mut self, index: usize) {
        self.nodes[index].has_left = true;
        self.step(index, &Given::Leave);
    }

    /// Tells node `at` that an operator has removed node `of`.
    pub fn remove(&mut self, at: usize, of: usize) {
        self.step(at, &Given::Remove(id(of)));
    }

    pub fn set_tags(&mut self, index: usize, label: &str) {
        let tags = Tags::from([("label".into(), label.into())]);
        self.step(index, &Given::Tags(tags));
    }

    /// Runs the simulation for `span`.
    pub fn run(&mut self, span: Duration) {
        let end = self.now + span;
        while self.advance(end) {}
        self.now = end;
    }

    /// Runs until `holds` returns true, and returns the time that this took. The condition must depend only on the
    /// nodes' views.
    pub fn run_until(&mut self, limit: Duration, what: &str, holds: impl Fn(&Self) -> bool) -> Duration {
        let start = self.now;
        let mut looked_at = usize::MAX;
        // The views change only with an event.
        while looked_at == self.history.len() || !holds(self) {
            looked_at = self.history.len();
            if !self.advance(start + limit) {
                self.explain();
                panic!("{what}: not within {limit:?}");
            }
        }
        self.now.since(start)
    }

    /// Returns true if every running node has the correct state and tags of all other nodes.
    pub fn is_exact(&self) -> bool {
        (0..self.nodes.len()).filter(|index| self.runs(*index)).all(|index| self.sees_truth(index))
    }

    pub fn runs(&self, index: usize) -> bool {
        self.nodes[index].engine.is_some() && !self.nodes[index].has_left
    }

    pub fn view(&self, index: usize) -> View {
        self.nodes[index].engine.as_ref().expect("it runs").view()
    }

    pub fn state(&self, at: usize, of: usize) -> Option<MemberState> {
        self.nodes[at].engine.as_ref().expect("it runs").member(id(of)).map(|member| member.state)
    }

    /// Returns a hash of all events, to compare two runs.
    pub fn trace(&self) -> u64 {
        self.trace
    }

    /// Checks that the events of every node lead to its present view.
    pub fn check_replay(&self) {
        for (index, node) in self.nodes.iter().enumerate() {
            let (Some(engine), Some(replayed)) = (&node.engine, &node.replayed) else { continue };
            let view = engine.view();
            let brief = |view: &View| -> Vec<_> {
                let row = |m: &tenure_membership::Member| (m.node, m.incarnation, m.state, m.tags.clone(), m.addr);
                std::iter::once(row(&view.me)).chain(view.members.values().map(row)).collect()
            };
            assert_eq!(brief(&view), brief(replayed), "node {index}");
            assert_eq!(
                (view.version, view.master, view.is_connected),
                (replayed.version, replayed.master, replayed.is_connected),
                "node {index}"
            );
        }
    }

    fn sees_truth(&self, index: usize) -> bool {
        let view = self.view(index);
        (0..self.nodes.len()).filter(|other| *other != index).all(|other| {
            let node = &self.nodes[other];
            let seen = view.members.get(&id(other));
            if self.runs(other) {
                seen.is_some_and(|member| {
                    let is_current = member.state == MemberState::Alive && member.incarnation == node.incarnation;
                    is_current && node.replayed.as_ref().is_some_and(|own| member.tags == own.me.tags)
                })
            } else if node.has_left {
                seen.is_none_or(|member| member.state == MemberState::Left)
            } else {
                seen.is_none_or(|member| !member.state.is_active())
            }
        })
    }

    /// Handles the next datagram or timer. Returns false if there is none before `end`.
    fn advance(&mut self, end: Nanos) -> bool {
        let flight = self.flights.first_key_value().map(|((at, _), _)| *at);
        let wake = self.started.iter().filter_map(|&index| Some((self.wakes(index)?, index))).min();
        let at = flight.into_iter().chain(wake.map(|(at, _)| at)).min();
        let Some(at) = at.filter(|at| *at <= end) else { return false };
        self.now = at.max(self.now);
        if flight == Some(at) {
            let (_, flight) = self.flights.pop_first().expect("just seen");
            self.arrive(flight);
        } else {
            let (_, index) = wake.expect("the other one");
            self.wake(index);
        }
        true
    }

    /// Returns the time at which the node must act next.
    fn wakes(&self, index: usize) -> Option<Nanos> {
        let node = &self.nodes[index];
        let deadline = node.engine.as_ref()?.next_deadline();
        let deadline = if node.inbox.is_empty() { deadline } else { deadline.min(node.deaf.max(node.stalled)) };
        Some(deadline.max(node.stalled))
    }

    fn wake(&mut self, index: usize) {
        while self.nodes[index].deaf <= self.now {
            let Some((from, bytes)) = self.nodes[index].inbox.pop_front() else { break };
            self.step(index, &Given::Datagram { from, bytes });
        }
        self.step(index, &Given::Time);
    }

    fn arrive(&mut self, flight: Flight) {
        let to = usize::from(flight.to.port() - addr(0).port());
        let Some(node) = self.nodes.get(to) else { return };
        let is_cut = self.cut.contains(&(flight.from, to)) || (self.has_firewall && flight.from.min(to) >= self.voters);
        if node.engine.is_none() || is_cut || node.side != self.nodes[flight.from].side {
            return;
        }
        let node = &mut self.nodes[to];
        if node.stalled > self.now || node.deaf > self.now {
            if node.inbox.len() < 2000 {
                node.inbox.push_back((addr(flight.from), flight.bytes));
            }
            return;
        }
        self.step(to, &Given::Datagram { from: addr(flight.from), bytes: flight.bytes });
    }

    fn step(&mut self, index: usize, given: &Given) {
        let now = self.now;
        let Some(engine) = &mut self.nodes[index].engine else { return };
        let mut effects = GossipEffects::default();
        let input = match given {
            Given::Datagram { from, bytes } => Input::Datagram { from: *from, bytes },
            Given::Time => Input::Time,
            Given::Leave => Input::Leave,
            Given::Remove(node) => Input::Remove(*node),
            Given::Tags(tags) => Input::Tags(tags.clone().try_into().expect("short")),
        };
        engine.step(now, input, &mut effects);
        let is_gone = engine.is_gone();
        for event in effects.events {
            self.note(index, event);
        }
        for (to, bytes) in effects.sends {
            self.send(index, to, bytes);
        }
        if is_gone {
            self.crash(index);
        }
    }

    fn note(&mut self, index: usize, event: ViewEvent) {
        for byte in format!("{:?}{index}{event:?}", self.now).bytes() {
            self.trace = (self.trace ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        if let Some(replayed) = &mut self.nodes[index].replayed {
            event.apply(replayed);
        }
        self.history.push((self.now, index, event));
    }

    fn send(&mut self, from: usize, to: SocketAddr, bytes: Vec<u8>) {
        self.bytes += bytes.len() as u64;
        self.datagrams += 1;
        assert!(bytes.len() <= 1184, "a datagram of {} bytes leaves no room for its seal", bytes.len());
        if self.rng.random_bool(self.loss) {
            return;
        }
        let delay = Duration::from_micros(self.rng.random_range(100..2_000));
        self.flights.insert((self.now + delay, self.next), Flight { from, to, bytes });
        self.next += 1;
    }

    fn explain(&self) {
        let start = self.history.len().saturating_sub(60);
        for (at, index, event) in &self.history[start..] {
            eprintln!("{:>8} ms n{index} {event:?}", at.0 / 1_000_000);
        }
    }
}

enum Given {
    Datagram { from: SocketAddr, bytes: Vec<u8> },
    Time,
    Leave,
    Tags(Tags),
    Remove(NodeId),
}

pub fn id(index: usize) -> NodeId {
    NodeId(100 + index as u64)
}

pub fn addr(index: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 1000 + u16::try_from(index).expect("few nodes")))
}
