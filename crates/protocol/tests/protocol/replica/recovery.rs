//! Tests of recovery: a cluster of three nodes is lost, except for the data of one node.

use std::assert_matches;
use std::time::Duration;

use tenure_protocol::client::{Consistency, Origin, Request, RequestBody, Response};
use tenure_protocol::durable::{
    Ballot, ConfState, Durable, Entry, GENESIS, Genesis, HardState, Payload, Persist, SnapMeta,
};
use tenure_protocol::effects::LocalInput;
use tenure_protocol::image::{CHUNK_BYTES, ImageWork};
use tenure_protocol::replica::{Config, Input, RecoveredIdentity, Remembered, Replica, Unrecoverable};
use tenure_protocol::types::{
    Attempt, ClusterId, ClusterTime, Epoch, Fence, Incarnation, LogId, Nanos, NodeId, Seq, SessionId, TaskId, UnixTime,
};
use tenure_protocol::wire;
use tenure_state::{
    Add, Answer, Claim, ClaimState, Command, Connect, Connection, CounterOperation, Delivery, LEAP, MasterCommand,
    Mode, Offer, Operation, Put, Query, Refused, RightId, RightKind, RightOperation, TaskSpec, TaskState, TokenHash,
    TreeOperation,
};

use super::{default_config, step_until_idle};

const NOW_MS: u64 = 1_800_000_000_000;
const OLD: NodeId = NodeId(1);
const NEW: RecoveredIdentity = RecoveredIdentity { cluster: ClusterId(9), node: NodeId(9) };

/// The disk of a node, and the client and the worker that fill its log.
struct Survivor {
    durable: Durable,
    client: SessionId,
    worker: SessionId,
    seq: Seq,
}

impl Survivor {
    /// Creates the data of node 1 of three, with a client and a worker on the lost node 2.
    fn new() -> Self {
        let mut durable = Durable::fresh(OLD, Incarnation(1));
        let voters = vec![NodeId(1), NodeId(2), NodeId(3)];
        let genesis = Genesis { cluster: ClusterId(7), ballot: Ballot::default(), voters, target: 3 };
        durable.apply(&Persist { genesis: Some(genesis), ..Persist::default() });
        let mut survivor = Self { durable, client: SessionId(0), worker: SessionId(0), seq: Seq(0) };
        survivor.append(Payload::Noop);
        let answer = survivor.command(Command::Register { ttl: Duration::from_mins(1) });
        let Answer::Registered(client) = answer else { panic!("no session: {answer:?}") };
        survivor.client = client;
        let offer = Offer { label: "n2".into(), slots: 4, ..Offer::default() };
        let open = MasterCommand::OpenNode {
            node: NodeId(2),
            incarnation: Incarnation(1),
            offer: offer.into(),
            ttl: Duration::from_secs(3),
        };
        let answer = survivor.command(Command::Master(open));
        let Answer::Registered(worker) = answer else { panic!("no session: {answer:?}") };
        survivor.worker = worker;
        survivor
    }

    fn append(&mut self, payload: Payload) {
        let index = self.durable.last_index().next();
        let entry = Entry { id: LogId { epoch: Epoch(4), index }, time: ClusterTime(index.0 * 10), payload };
        self.durable.apply(&Persist { append: vec![entry], ..Persist::default() });
    }

    /// Adds a command to the log. Returns the response that the replicas gave.
    fn command(&mut self, command: Command) -> Answer {
        let mut before = self.remembered().state;
        let payload = wire::encode(&vec![&command], wire::MAX_MESSAGE).unwrap();
        self.append(Payload::Commands(payload.into()));
        before.apply(self.durable.entries.last().unwrap().time, &command, &mut Vec::new())
    }

    fn write(&mut self, operation: Operation) -> Answer {
        self.seq = self.seq.next();
        self.command(Command::Client { session: self.client, seq: self.seq, first_incomplete: Seq(1), operation })
    }

    fn submit(&mut self, delivery: Delivery) -> TaskId {
        let retries = if delivery == Delivery::AtMostOnce { 0 } else { 3 };
        let spec = TaskSpec { delivery, retries, ..TaskSpec::new("work", "input") };
        let Answer::Submitted(tasks) = self.write(Operation::Submit(vec![spec])) else { panic!("not submitted") };
        let attempt = Attempt { task: tasks[0].task, number: 1 };
        self.command(Command::Master(MasterCommand::Assign { attempt, session: self.worker }));
        tasks[0].task
    }

    fn remembered(&self) -> Remembered {
        Remembered::of(&self.durable).unwrap()
    }
}

/// The node of a recovered cluster, with a disk that answers immediately.
struct Recovered {
    replica: Replica,
    now: Nanos,
}

impl Recovered {
    fn start(durable: Durable) -> Self {
        let join = vec!["old:1".into(), "old:2".into(), "old:3".into()];
        let config = Config { join, cluster: ClusterId(100), ..default_config(durable.node) };
        let mut recovered = Self { replica: Replica::new(config, durable, Nanos(1)), now: Nanos(1) };
        for _ in 0..5 {
            recovered.now = recovered.now + Duration::from_secs(1);
            recovered.step(Input::Tick);
        }
        assert!(recovered.replica.consensus().is_at_work(), "the only voter leads");
        recovered
    }

    fn step(&mut self, input: Input) -> Vec<Response> {
        step_until_idle(&mut self.replica, self.now, input, |local| match local {
            LocalInput::Replica(input) => Some(input),
            _ => None,
        })
    }

    fn read(&mut self, query: Query) -> Answer {
        let origin = Origin { node: NodeId(50), number: self.now.0, turn: 1 };
        let body = RequestBody::Read { query, consistency: Consistency::Linearizable };
        let request = Request { origin, forwarded: false, body };
        self.step(Input::Request { from: NodeId(50), request }).remove(0).result.unwrap()
    }

    fn command(&mut self, command: Command) {
        let epoch = self.replica.consensus().epoch();
        self.step(Input::Propose { epoch, commands: vec![command] });
    }
}

#[test]
fn everything_in_the_log_counts_and_numbers_go_on_far_above() {
    let mut survivor = Survivor::new();
    survivor.write(Operation::Put(Put::new("key", "value")));
    let add = Add { counter: "hits".into(), by: 5, once: None };
    survivor.write(Operation::Counter(CounterOperation::Add(add)));
    let lock = RightId::new(RightKind::Lock, "stock");
    let claim = Claim {
        right: lock.clone(),
        session: survivor.client,
        mode: Mode::Exclusive,
        value: Default::default(),
        wait: false,
    };
    survivor.write(Operation::Right(RightOperation::Claim(claim)));
    let often = survivor.submit(Delivery::AtLeastOnce);
    let before = survivor.remembered();
    assert_eq!(before.committed, GENESIS.index, "nobody said that anything is committed");

    let mut recovered = Recovered::start(before.succeeded_by(NEW, NOW_MS));
    let old = before.state.revision();
    assert!(recovered.replica.state().revision().0 >= LEAP, "{old}");
    assert_eq!(recovered.replica.founding().genesis().unwrap().cluster, NEW.cluster);
    let Answer::Value { found, .. } = recovered.read(Query::Get("key".into())) else { panic!("no value") };
    assert_eq!(found.unwrap().value, "value");
    let Answer::Counted(counted) = recovered.read(Query::Counter("hits".into())) else { panic!("no counter") };
    assert_eq!(counted.value, 5);
    let Answer::Right(view) = recovered.read(Query::Right { right: lock, after: Fence(0) }) else { panic!("no right") };
    assert_eq!(view.holders.len(), 1, "the lock is held until its session ends by time");
    let Answer::Task(task) = recovered.read(Query::Task(often)) else { panic!("no task") };
    assert_matches!(task.state, TaskState::Assigned { .. });
    let roster = recovered.replica.state().roster();
    assert_eq!((roster.target, roster.voters.iter().collect::<Vec<_>>()), (3, vec![&NEW.node]));
}

#[test]
fn clients_lose_their_sessions_at_once_and_their_rights_pass_on_only_later() {
    let mut survivor = Survivor::new();
    let (holder, ttl) = (survivor.client, Duration::from_mins(1));
    let connect = Connect { resumes: None, password: TokenHash([7; 32]), ttl, label: "zk".into(), date: UnixTime(1) };
    let answer = survivor.write(Operation::Tree(TreeOperation::Connect(connect.clone())));
    let Answer::Connected(Connection { session: waiter, .. }) = answer else { panic!("no session: {answer:?}") };
    let lock = RightId::new(RightKind::Lock, "stock");
    let claims = [holder, waiter].map(|session| {
        let claim = Claim { right: lock.clone(), session, mode: Mode::Exclusive, value: "".into(), wait: true };
        survivor.write(Operation::Put(Put { owner: Some(session), ..Put::new(format!("owned/{session}"), "") }));
        match survivor.write(Operation::Right(RightOperation::Claim(claim))) {
            Answer::Claimed(claimed) => claimed.claim,
            other => panic!("no claim: {other:?}"),
        }
    });
    let mut state = Remembered::of(&survivor.remembered().succeeded_by(NEW, NOW_MS)).unwrap().state;
    let begun = state.time();
    let mut apply = |command| state.apply(begun, &command, &mut Vec::new());

    let sessions = vec![holder, waiter];
    assert_eq!(apply(Command::Renew { sessions: sessions.clone() }), Answer::Renewed { ended: sessions });
    let Answer::Registered(session) = apply(Command::Register { ttl: ttl * 2 }) else { panic!("no session") };
    let operation = Operation::Tree(TreeOperation::Connect(Connect { resumes: Some(waiter), ..connect }));
    let resumed = apply(Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation });
    assert_eq!(resumed, Answer::Refused(Refused::NoSession(waiter)));
    for claim in claims {
        assert_eq!(state.query(&Query::Claim { right: lock.clone(), claim }), Answer::Claim(ClaimState::Gone));
    }
    assert_eq!(state.query(&Query::Waiters(lock)), Answer::Waiters(Vec::new()));

    let mut owned_after = |passed| {
        state.apply(begun + passed, &Command::Expire { before: ClusterTime::NEVER }, &mut Vec::new());
        (state.summary().rights, state.summary().keys)
    };
    assert_eq!(owned_after(ttl - Duration::from_millis(1)), (1, 2), "the holder may still work");
    assert_eq!(owned_after(ttl), (0, 0));
}

#[test]
fn tasks_of_lost_nodes_go_again_and_those_that_run_once_do_not() {
    let mut survivor = Survivor::new();
    let often = survivor.submit(Delivery::AtLeastOnce);
    let once = survivor.submit(Delivery::AtMostOnce);
    let mut recovered = Recovered::start(survivor.remembered().succeeded_by(NEW, NOW_MS));
    recovered.now = recovered.now + Duration::from_secs(10);
    recovered.command(Command::Expire { before: ClusterTime(u64::MAX) });
    recovered.command(Command::Expire { before: ClusterTime(u64::MAX) });
    let state = |task| recovered.replica.state().task_state(task).unwrap();
    assert_matches!(state(often), TaskState::Pending { .. }, "{:?}", state(often));
    assert_matches!(state(once), TaskState::Lost { .. }, "{:?}", state(once));
}

#[test]
fn a_snapshot_and_what_follows_it_are_the_same_as_the_whole_log() {
    let mut survivor = Survivor::new();
    survivor.write(Operation::Put(Put::new("large", vec![1; CHUNK_BYTES + 1])));
    let half = survivor.remembered();
    survivor.write(Operation::Put(Put::new("key", "value")));
    let whole = survivor.remembered();
    let conf = ConfState { voters: half.voters.clone(), ..ConfState::default() };
    let meta = SnapMeta { last: half.last, time: half.state.time(), conf };
    survivor.durable.perform(ImageWork::Save { meta, state: Box::new(half.state) });
    for base in [survivor.durable.base, half.last] {
        survivor.durable.apply(&Persist { compact_to: Some(base), ..Persist::default() });
        let mut found = survivor.remembered();
        assert_eq!(found.committed, half.last.index);
        found.committed = whole.committed;
        assert_eq!(found, whole);
    }
    assert!(whole.succeeded_by(NEW, NOW_MS).snapshot.unwrap().chunks.len() > 1);
}

#[test]
fn a_recovered_node_can_be_recovered_again() {
    let first = Survivor::new().remembered().succeeded_by(NEW, NOW_MS);
    let again = Remembered::of(&first).unwrap();
    assert_eq!((again.cluster, again.is_alone(), again.is_unused()), (NEW.cluster, true, true));
    assert!(first.is_new_successor());
    let used = Durable { hard_state: HardState { epoch: again.epoch.next(), vote: Some(NEW.node) }, ..first };
    assert!(!Remembered::of(&used).unwrap().is_unused(), "it has elected itself");
    assert!(!used.is_new_successor());
    let other = RecoveredIdentity { cluster: ClusterId(10), node: NodeId(10) };
    let second = Remembered::of(&again.succeeded_by(other, NOW_MS + 1)).unwrap();
    assert!(second.state.revision() > again.state.revision());
    assert!(second.last > again.last, "{}", second.last);
}

#[test]
fn the_newest_configuration_says_whether_the_node_had_a_vote() {
    let mut survivor = Survivor::new();
    assert!(survivor.remembered().has_vote());
    let voters = vec![NodeId(2), NodeId(3)];
    survivor.append(Payload::Config(ConfState { voters, learners: vec![OLD], ..ConfState::default() }));
    assert!(!survivor.remembered().has_vote());
}

#[test]
fn a_node_that_holds_nothing_cannot_be_recovered() {
    let mut durable = Durable::fresh(NodeId(4), Incarnation(1));
    assert_eq!(Remembered::of(&durable), Err(Unrecoverable::Empty));
    durable.apply(&Persist { genesis: Survivor::new().durable.genesis, ..Persist::default() });
    assert_eq!(Remembered::of(&durable), Err(Unrecoverable::NoLog), "it joined, and never listened to the log");
    let mut survivor = Survivor::new();
    survivor.append(Payload::Commands("garbage".into()));
    let found = Remembered::of(&survivor.durable);
    assert_matches!(found, Err(Unrecoverable::Unreadable(_)));
}
