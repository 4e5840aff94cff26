//! Tests of the master. The name of each test states one rule. The log is a real [`State`] to which proposals are
//! applied when the test says so.

mod adoption;
mod declines;
mod explanation;
mod failure_history;
mod flapping;
mod fleet;
mod hooks;
mod jobs;
mod loss;
mod offers;
mod order;
mod placement;
mod reconciliation;
mod resources;
mod results;
mod sessions;
mod steps;

use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::effects::{Effects, LocalInput, OutgoingMessage};
use tenure_protocol::master::inspection::UNDER_WAY_MAX;
use tenure_protocol::master::*;
use tenure_protocol::master::{Lease, WorkerRenewal};
use tenure_protocol::message::Body;
use tenure_protocol::profile::Profile;
use tenure_protocol::replica;
use tenure_protocol::types::{Attempt, ClusterTime, Epoch, Fence, Incarnation, Nanos, NodeId, Seq, SessionId, TaskId};
use tenure_protocol::version::{Build, Version};
use tenure_protocol::worker::{HeldGrant, LAST_WORDS, ToMaster};
use tenure_state::{
    Answer, Begun, ClusterChange, Command, Delivery, Host, MasterCommand, Offer, Operation, Outcome, PauseOperation,
    Put, Refused, ReleaseCause, State, TaskSpec, TaskState, Ticket,
};

const OWN: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const D: NodeId = NodeId(4);
const LAN: Profile = Profile::LAN;
const MS: Duration = Duration::from_millis(1);

/// A master, the log to which it proposes, and its messages since the test last read them.
struct Bench {
    mastership: Mastership,
    state: State,
    now: Nanos,
    epoch: Epoch,
    effects: Effects,
    client: (SessionId, Seq),
    /// The renewals that the master has requested, until a commit confirms them.
    renewals: Vec<WorkerRenewal>,
}

impl Bench {
    /// Creates a master in epoch 1 with links to B and C. No worker has sent a message.
    fn new() -> Self {
        let mut state = State::default();
        let now = Nanos(60_000_000_000);
        for version in (2..=Version::NEWEST.0).map(Version) {
            state.apply(time(now), &Command::Raise { version }, &mut Vec::new());
        }
        let register = Command::Register { ttl: Duration::from_secs(3000) };
        let Answer::Registered(session) = state.apply(time(now), &register, &mut Vec::new()) else {
            panic!("no session")
        };
        let mut bench = Self {
            mastership: Mastership::new(OWN, LAN),
            state,
            now,
            epoch: Epoch(1),
            effects: Effects::new(),
            client: (session, Seq(0)),
            renewals: Vec::new(),
        };
        bench.link_up(B);
        bench.link_up(C);
        bench.begin(1);
        bench
    }

    /// Creates a master with workers on these nodes, each with this number of slots.
    fn with_workers(workers: &[(NodeId, u32)]) -> Self {
        let mut bench = Self::new();
        for &(node, slots) in workers {
            bench.hello(node, slots, &[]);
        }
        bench.settle();
        bench.said();
        bench
    }

    fn begin(&mut self, epoch: u64) {
        self.epoch = Epoch(epoch);
        let mut view = self.state.master_view(self.epoch);
        view.time = time(self.now);
        self.step(Input::Begin(Box::new(view)));
    }

    fn step(&mut self, input: Input) {
        self.mastership.step(self.now, input, &mut self.effects);
    }

    fn wait(&mut self, span: Duration) {
        self.now = self.now + span;
        self.step(Input::Tick);
    }

    fn link_up(&mut self, node: NodeId) {
        self.step(Input::LinkUp { node, incarnation: Incarnation(1) });
    }

    fn link_down(&mut self, node: NodeId) {
        self.step(Input::LinkDown { node, incarnation: Incarnation(1) });
    }

    fn evidence(&mut self, node: NodeId) {
        self.step(Input::Evidence { node, incarnation: Incarnation(1) });
    }

    fn hear(&mut self, from: NodeId, message: ToMaster) {
        self.step(Input::Message { from, incarnation: Incarnation(1), message });
    }

    fn hello(&mut self, from: NodeId, slots: u32, held: &[HeldGrant]) {
        self.hello_offering(from, Offer { slots, ..offer() }, held);
    }

    fn hello_offering(&mut self, from: NodeId, mut offer: Offer, held: &[HeldGrant]) {
        offer.labels.entry(Build::LABEL.into()).or_insert_with(|| build(Version::NEWEST));
        let (epoch, sent) = (self.epoch, self.now);
        self.hear(from, ToMaster::Hello { epoch, offer: offer.into(), held: held.to_vec(), sent });
    }

    fn renew(&mut self, from: NodeId, held: &[HeldGrant], seen: u64) {
        let session = self.session(from);
        let (epoch, sent) = (self.epoch, self.now);
        self.hear(from, ToMaster::Renew { epoch, session, held: held.to_vec(), seen: Fence(seen), sent });
    }

    /// Returns the commands that were proposed since the last call, and those that record the requested renewals.
    fn proposed(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.effects.local)
            .into_iter()
            .flat_map(|local| match local {
                LocalInput::Replica(
                    replica::Input::Propose { epoch, commands } | replica::Input::Placed { epoch, commands },
                ) => {
                    assert_eq!(epoch, self.epoch);
                    commands
                }
                LocalInput::Replica(replica::Input::Renew { renewals, .. }) => {
                    self.renewals.extend(&renewals);
                    vec![Command::Renew { sessions: renewals.iter().map(|renewal| renewal.session).collect() }]
                }
                other => panic!("a master tells the replica alone: {other:?}"),
            })
            .collect()
    }

    /// Commits these commands and tells the master.
    fn commit(&mut self, commands: &[Command]) -> Vec<Answer> {
        let mut changes = Vec::new();
        let answers = commands.iter().map(|command| self.state.apply(time(self.now), command, &mut changes)).collect();
        let (time, waiting) = (time(self.now), self.state.waiting_tasks());
        self.step(Input::Applied { epoch: self.epoch, time, waiting: Box::new(waiting), changes });
        if commands.iter().any(|command| matches!(command, Command::Renew { .. })) {
            self.confirm_renewals();
        }
        answers
    }

    /// Confirms the requested renewals, as the replica does when a quorum has acknowledged it.
    fn confirm_renewals(&mut self) {
        let lease = |(ttl, _)| Lease { ttl, deadline: time(self.now) + ttl };
        let leases = self.renewals.iter().map(|&it| (it, self.state.session_lifetime(it.session).map(lease))).collect();
        self.renewals.clear();
        self.step(Input::Renewed { epoch: self.epoch, leases });
    }

    /// Commits all proposals until there are no more.
    fn settle(&mut self) {
        for _ in 0..100 {
            let commands = self.proposed();
            if commands.is_empty() {
                return;
            }
            self.commit(&commands);
        }
        panic!("the master never rests");
    }

    fn operate(&mut self, operation: Operation) -> Answer {
        self.client.1 = self.client.1.next();
        let (session, seq) = self.client;
        self.commit(&[Command::Client { session, seq, first_incomplete: seq, operation }]).remove(0)
    }

    /// Executes an operator's order to start no attempts, or to start them again.
    fn pause(&mut self, operation: PauseOperation) {
        assert_eq!(self.operate(Operation::Pause(operation)), Answer::Ok);
    }

    fn submit(&mut self, spec: TaskSpec) -> TaskId {
        self.submit_all(vec![spec])[0]
    }

    fn submit_all(&mut self, specs: Vec<TaskSpec>) -> Vec<TaskId> {
        match self.operate(Operation::Submit(specs)) {
            Answer::Submitted(tasks) => tasks.into_iter().map(|submitted| submitted.task).collect(),
            other => panic!("{other:?}"),
        }
    }

    fn said(&mut self) -> Vec<(NodeId, ToWorker)> {
        std::mem::take(&mut self.effects.send)
            .into_iter()
            .map(|OutgoingMessage { to, body, .. }| match body {
                Body::ToWorker(message) => (to, message),
                other => panic!("a master speaks to workers alone: {other:?}"),
            })
            .collect()
    }

    /// Returns the nodes that were told to run a task, with the tasks.
    fn dispatched(&mut self) -> Vec<(NodeId, TaskId)> {
        self.said()
            .into_iter()
            .filter_map(|(to, message)| match message {
                ToWorker::Dispatch { grant, .. } | ToWorker::DispatchWith { grant, .. } => {
                    Some((to, grant.attempt.task))
                }
                _ => None,
            })
            .collect()
    }

    /// Returns the nodes that were told to stop an attempt, with the fences.
    fn cancelled(&mut self) -> Vec<(NodeId, Fence)> {
        self.said()
            .into_iter()
            .filter_map(|(to, message)| match message {
                ToWorker::Cancel { fence, .. } => Some((to, fence)),
                _ => None,
            })
            .collect()
    }

    fn session(&self, node: NodeId) -> SessionId {
        let view = self.state.master_view(self.epoch);
        view.nodes.iter().find(|session| session.node == node).expect("the node has a session").session
    }

    /// Returns the worker and the grant of a task.
    fn grant(&self, task: TaskId) -> (NodeId, HeldGrant) {
        match self.state.task_state(task) {
            Some(TaskState::Assigned { number, fence, node, .. }) => {
                (node, HeldGrant { attempt: Attempt { task, number }, fence })
            }
            other => panic!("{task} has no grant: {other:?}"),
        }
    }

    fn is_granted(&self, task: TaskId) -> bool {
        matches!(self.state.task_state(task), Some(TaskState::Assigned { .. }))
    }
}

fn time(now: Nanos) -> ClusterTime {
    ClusterTime(now.0 / 1_000_000)
}

fn offer() -> Offer {
    let labels = [(Build::LABEL.into(), build(Version::NEWEST))].into();
    Offer { slots: 1, kinds: ["echo".to_owned()].into(), labels, ..Offer::default() }
}

/// Returns the label of a build that speaks this version.
fn build(speaks: Version) -> String {
    Build { speaks, release: "1".into() }.to_label()
}

fn echo() -> TaskSpec {
    TaskSpec::new("echo", Bytes::new())
}

fn once() -> TaskSpec {
    TaskSpec { delivery: Delivery::AtMostOnce, retries: 0, ..echo() }
}

fn done() -> Outcome {
    Outcome::done(Bytes::from_static(b"x"))
}

fn heres(said: &[(NodeId, ToWorker)]) -> Vec<NodeId> {
    said.iter().filter(|(_, message)| matches!(message, ToWorker::Here { .. })).map(|&(to, _)| to).collect()
}

fn releases(commands: &[Command]) -> Vec<(TaskId, ReleaseCause)> {
    commands
        .iter()
        .filter_map(|command| match command {
            Command::Master(MasterCommand::Release { task, cause, .. }) => Some((*task, *cause)),
            _ => None,
        })
        .collect()
}
