//! The simulated cluster. It runs in rounds, and a packet takes one round.
//!
//! # Invariants
//!
//! * The nodes of a round do not see each other, so a seed gives the same run on any number of threads.
//! * A run fails as soon as gossip declares a running node dead, or a worker has to stop an attempt.

use std::collections::BTreeSet;
use std::mem::take;
use std::num::NonZeroUsize;
use std::thread;
use std::time::Duration;

use tenure_membership::engine::InternPool;
use tenure_protocol::effects::{LocalInput, Role};
use tenure_protocol::{Epoch, Nanos, NodeId, TaskId, client};
use tenure_state::{Operation, Query, TaskSpec, WorkerView};

use crate::machines::kind;
use crate::network::{Packet, id_of, index_of};
use crate::node::{Node, may_vote};

pub struct Fleet {
    pub now: Nanos,
    /// The nodes by index, with `None` for those that have stopped.
    nodes: Vec<Option<Box<Node>>>,
    pool: InternPool,
    seed: u64,
    threads: usize,
}

impl Fleet {
    pub fn new(seed: u64) -> Self {
        let threads = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self { now: START, nodes: Vec::new(), pool: InternPool::default(), seed, threads }
    }

    pub fn start(&mut self, count: usize) {
        for _ in 0..count {
            let id = id_of(self.nodes.len());
            self.nodes.push(Some(Box::new(Node::new(id, self.seed ^ id.0, &self.pool, self.now))));
        }
    }

    /// Ends a process. Its machine closes the links.
    pub fn kill(&mut self, node: NodeId) {
        for peer in take(&mut self.node_mut(node).links) {
            self.deliver(node, peer, Packet::Reset);
        }
        self.switch_off(node);
    }

    /// Ends a machine, of which no peer is told.
    pub fn switch_off(&mut self, node: NodeId) {
        self.nodes[index_of(node)] = None;
    }

    /// Lets this many workers submit one task each.
    pub fn submit(&mut self, count: usize) {
        for (number, node) in self.workers().into_iter().take(count).enumerate() {
            let work = client::CallWork::Write(Operation::Submit(vec![TaskSpec::new(kind(number), "")]));
            self.node_mut(node).tell(LocalInput::Client(client::Input::Call { call: 1, work, timeout: WAIT_MAX }));
        }
    }

    pub fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.run_round();
        }
    }

    pub fn run_until(&mut self, goal: &str, is_reached: impl Fn(&Self) -> bool) {
        let end = self.now + WAIT_MAX;
        while !is_reached(self) {
            assert!(self.now < end, "not within {WAIT_MAX:?}: {goal}");
            self.run_for(ROUND * 25);
        }
        // A phase of a large run takes minutes.
        eprintln!("at {:.1?}: {goal}", self.now.since(START));
    }

    /// Waits until the master and the gossip of every node count exactly the running nodes.
    pub fn settle(&mut self) {
        self.run_until("exactly the running nodes have sessions", |fleet| {
            fleet.nodes_with_sessions() == fleet.nodes().map(|node| node.id).collect()
        });
        let others = self.nodes().count() - 1;
        self.run_until("gossip agrees", |fleet| fleet.nodes().all(|node| node.gossip.active_count() == others));
    }

    /// Waits for a second in which gossip has no news, so that nearly all its datagrams are bare probes.
    pub fn run_until_quiet(&mut self) {
        let sent = |fleet: &Self| fleet.nodes().map(|node| node.gossip.stats().sent_bytes).sum::<u64>();
        for _ in 0..WAIT_MAX.as_secs() {
            let before = sent(self);
            self.run_for(Duration::from_secs(1));
            if sent(self) - before <= QUIET_BYTES * self.nodes().count() as u64 {
                return;
            }
        }
        panic!("gossip does not come to rest within {WAIT_MAX:?}");
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter_map(Option::as_deref)
    }

    pub fn nodes_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.iter_mut().filter_map(Option::as_deref_mut)
    }

    pub fn node_mut(&mut self, node: NodeId) -> &mut Node {
        self.nodes[index_of(node)].as_mut().expect("the node runs")
    }

    pub fn workers(&self) -> Vec<NodeId> {
        self.nodes().map(|node| node.id).filter(|node| !may_vote(*node)).collect()
    }

    pub fn leader(&self) -> Option<&Node> {
        self.nodes().find(|node| node.machines.replica.consensus().role() == Role::Leader)
    }

    pub fn epoch(&self) -> Option<Epoch> {
        self.leader().map(|leader| leader.machines.replica.consensus().epoch())
    }

    /// Returns the number of tasks that run, and checks that none runs twice.
    pub fn running_tasks(&self) -> usize {
        let mut tasks: BTreeSet<TaskId> = BTreeSet::new();
        for task in self.nodes().flat_map(|node| node.running.values()) {
            assert!(tasks.insert(*task), "{task} runs twice");
        }
        tasks.len()
    }

    fn nodes_with_sessions(&self) -> BTreeSet<NodeId> {
        let Some(leader) = self.leader() else { return BTreeSet::new() };
        let views: Vec<WorkerView> = leader.machines.replica.state().query(&Query::Nodes).try_into().unwrap();
        views.iter().map(|view| view.node).collect()
    }

    fn run_round(&mut self) {
        self.now = self.now + ROUND;
        self.run_nodes();
        for index in 0..self.nodes.len() {
            let Some(node) = &mut self.nodes[index] else { continue };
            let (from, has_left) = (node.id, node.gossip.is_gone());
            let (outbox, declared_dead) = (take(&mut node.outbox), take(&mut node.declared_dead));
            for dead in declared_dead.into_iter().map(index_of) {
                let is_true = self.nodes[dead].as_ref().is_none_or(|node| node.is_leaving);
                assert!(is_true, "node {index} declares the running node {dead} dead at {:?}", self.now);
            }
            outbox.into_iter().for_each(|(to, packet)| self.deliver(from, to, packet));
            if has_left {
                self.kill(from);
            }
        }
    }

    fn run_nodes(&mut self) {
        let (now, threads) = (self.now, self.threads);
        let mut nodes: Vec<&mut Node> = self.nodes_mut().collect();
        let share = nodes.len().div_ceil(threads).max(NODES_PER_THREAD_MIN);
        let run = move |nodes: &mut [&mut Node]| nodes.iter_mut().for_each(|node| node.run_round(now));
        let mut shares = nodes.chunks_mut(share);
        let own = shares.next().unwrap_or_default();
        thread::scope(|scope| {
            for share in shares {
                scope.spawn(move || run(share));
            }
            run(own);
        });
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, packet: Packet) {
        if let Some(Some(node)) = self.nodes.get_mut(index_of(to)) {
            node.inbox.push((from, packet));
        }
    }
}

const START: Nanos = Nanos(1_000_000_000);

const ROUND: Duration = Duration::from_millis(10);

const WAIT_MAX: Duration = Duration::from_mins(3);

/// The most bytes of gossip that a node at rest sends per second: five probes and five answers. Large clusters probe
/// less often, so their last news counts against the next phase.
const QUIET_BYTES: u64 = 1_000;

/// Fewer nodes are not worth a thread.
const NODES_PER_THREAD_MIN: usize = 256;
