//! A master and the replicated state in one process.
//!
//! The benchmark of the master's decisions uses it, so that it measures no disk and no network. It applies the master's
//! proposals directly to the state, without a log, and sends the messages that workers would send.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::effects::{Effects, LocalInput, OutgoingMessage};
use tenure_protocol::master::{Input, Mastership, ToWorker};
use tenure_protocol::message::Body;
use tenure_protocol::version::{Build, Version};
use tenure_protocol::worker::ToMaster;
use tenure_protocol::{
    ClusterTime, Epoch, Fence, Incarnation, Nanos, NodeId, Profile, Seq, SessionId, TaskId, replica,
};
use tenure_state::bounds::Quota;
use tenure_state::{Answer, Command, Operation, Outcome, State, WorkerOffer};

/// A master and the state of its cluster. Their time stands still.
pub(super) struct FrozenCluster {
    state: State,
    /// The session of the benchmark's client, and the number of its last request.
    client: (SessionId, Seq),
    master: Mastership,
    effects: Effects,
    /// The granted attempts, oldest first.
    running: VecDeque<(NodeId, TaskId, Fence)>,
}

impl FrozenCluster {
    /// Creates the state. There is no master yet.
    pub(super) fn new() -> Result<Self, Diagnostic> {
        let mut state = State::default();
        let register = Command::Register { ttl: Duration::from_hours(1) };
        let session = match state.apply(TIME, &register, &mut Vec::new()) {
            Answer::Registered(session) => session,
            other => return Err(unexpected(&other)),
        };
        while state.version() < Version::NEWEST {
            let version = state.version().next();
            state.apply(TIME, &Command::Raise { version }, &mut Vec::new());
        }
        let master = Mastership::new(MASTER_NODE, Profile::LAN);
        let client = (session, Seq(0));
        let mut cluster = Self { state, client, master, effects: Effects::new(), running: VecDeque::new() };
        cluster.write(Operation::SetQuota(Quota(QUOTA)))?;
        Ok(cluster)
    }

    pub(super) fn write(&mut self, operation: Operation) -> Result<(), Diagnostic> {
        self.client.1 = self.client.1.next();
        let (session, seq) = self.client;
        let command = Command::Client { session, seq, first_incomplete: seq, operation };
        match self.state.apply(TIME, &command, &mut Vec::new()) {
            Answer::Ok | Answer::Submitted(_) => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Starts the master and the workers, and fills their slots with tasks. Returns the number of their slots.
    pub(super) fn start_workers(&mut self, offers: impl Iterator<Item = WorkerOffer>) -> usize {
        let build = Build { speaks: Version::NEWEST, release: env!("CARGO_PKG_VERSION").to_owned() };
        let view = self.state.master_view(EPOCH);
        self.step(Input::Begin(Box::new(view)));
        let mut slots = 0;
        for (node, offer) in (MASTER_NODE.0 + 1..).map(NodeId).zip(offers) {
            slots += offer.slots as usize;
            self.step(Input::LinkUp { node, incarnation: Incarnation(1) });
            let offer = WorkerOffer { label: node.to_string(), build: Some(build.clone()), ..offer };
            self.receive(node, ToMaster::Hello { epoch: EPOCH, offer: offer.into(), held: Vec::new(), sent: NOW });
        }
        self.collect_grants();
        slots
    }

    /// Returns the number of granted attempts.
    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    /// Reports the result of the oldest attempt.
    pub(super) fn finish_oldest(&mut self) {
        if let Some((node, task, fence)) = self.running.pop_front() {
            self.receive(node, ToMaster::Finish { task, fence, outcome: Outcome::done("") });
        }
    }

    /// Handles a message from a worker, and applies what the master proposes until it proposes nothing more.
    fn receive(&mut self, from: NodeId, message: ToMaster) {
        self.step(Input::Message { from, incarnation: Incarnation(1), message });
        while !self.effects.local.is_empty() {
            let mut changes = Vec::new();
            for local in std::mem::take(&mut self.effects.local) {
                let LocalInput::Replica(replica::Input::Propose { commands, .. }) = local else { continue };
                for command in &commands {
                    self.state.apply(TIME, command, &mut changes);
                }
            }
            let waiting = self.state.waiting_tasks();
            self.step(Input::Applied { epoch: EPOCH, time: TIME, waiting: Box::new(waiting), changes });
        }
    }

    fn step(&mut self, input: Input) {
        self.master.step(NOW, input, &mut self.effects);
    }

    /// Takes the grants from the messages to the workers, and returns their number.
    pub(super) fn collect_grants(&mut self) -> usize {
        let before = self.running();
        for OutgoingMessage { to, body, .. } in self.effects.send.drain(..) {
            if let Body::ToWorker(ToWorker::Dispatch { grant, .. } | ToWorker::DispatchWith { grant, .. }) = body {
                self.running.push_back((to, grant.attempt.task, grant.fence));
            }
        }
        self.effects.publish.clear();
        self.running() - before
    }
}

fn unexpected(answer: &Answer) -> Diagnostic {
    Diagnostic::new(Code::Internal, format!("the state answered {answer:?}"))
}

const MASTER_NODE: NodeId = NodeId(1);

const EPOCH: Epoch = Epoch(1);

/// The same moment on the master's clock and in cluster time.
const NOW: Nanos = Nanos(60_000_000_000);
const TIME: ClusterTime = ClusterTime(60_000);

/// Enough for all tasks with their limits.
const QUOTA: u64 = 8 << 30;
