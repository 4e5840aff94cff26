//! The bank at its limits: deployments, removals and replays, while a mailbox or the quota is full.
//!
//! The smallest quota is too large to be filled at each simulated node. So these hosts work on one state without nodes
//! around it. Their orders are carried out in any order, and the [`Ledger`] checks each command.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::hosting::{ActorHost, BatchRun, HostInput, HostOrder};
use tenure_protocol::{Seq, SessionId, TaskId};
use tenure_state::bounds::{MAX_BATCH_MESSAGES, Quota};
use tenure_state::dice::Dice;
use tenure_state::{
    ActorAction, ActorOperation, ActorQuery, Answer, ClientEnd, Command, Mail, NewMessage, Operation, Put, Query,
    Refused, Sent, SetPurpose, ShardAction, ShardOperation, State,
};

use super::bank::{self, ACCOUNTS, NEW_CODE, OLD_CODE, SPARE};
use super::ledger::dead_letters;
use super::{Ledger, set_of};
use crate::bare_state::{BareState, restored};
use crate::naive_tree::Applied;

/// Runs these seeds, and checks that they have reached the limits.
pub fn run_under_pressure(seeds: Range<u64>) {
    let (mut bare, ballast) = (BareState::new(), Bytes::from(vec![0; 1 << 19]));
    for number in 0..2 * BALLAST_MIB {
        assert_matches!(
            bare.execute(Operation::Put(Put::new(number.to_string(), ballast.clone()))),
            Answer::Written(_)
        );
    }
    let reached: BTreeSet<_> = seeds.flat_map(|seed| Bank::new(seed, bare.state.clone()).run()).collect();
    assert_eq!(reached, BTreeSet::from(["full mailbox", "full quota"]));
}

struct Bank {
    seed: u64,
    dice: Dice,
    state: State,
    ledger: Ledger,
    /// The hosts with the versions of their code.
    hosts: BTreeMap<SessionId, (ActorHost, u32)>,
    orders: Vec<(SessionId, HostOrder)>,
    /// The session of all requests.
    client: SessionId,
    /// The last number of a request, and of a message.
    requests: u64,
    messages: u64,
    reached: BTreeSet<&'static str>,
}

impl Bank {
    fn new(seed: u64, state: State) -> Self {
        let (ledger, hosts, orders, reached) = Default::default();
        Self {
            seed,
            dice: Dice(seed),
            state,
            ledger,
            hosts,
            orders,
            client: SessionId(0),
            requests: 0,
            messages: 0,
            reached,
        }
    }

    fn run(mut self) -> BTreeSet<&'static str> {
        self.client = self.register();
        (0..STEPS).for_each(|_| self.draw());
        assert!(restored(self.state.image()) == self.state, "seed {}: a snapshot differs", self.seed);
        self.write(Operation::SetQuota(Quota::default()));
        self.join(NEW_CODE);
        for _ in 0..10 * STEPS {
            if self.ledger.busy_actor().is_none() {
                return self.reached;
            }
            self.work();
            self.advance(Duration::from_millis(5));
        }
        panic!("seed {}: I13 {:?} makes no progress", self.seed, self.ledger.busy_actor());
    }

    fn draw(&mut self) {
        let sessions = Vec::from_iter(self.hosts.keys().copied().chain([SessionId(0)]));
        let (session, version) = (self.dice.pick(&sessions), self.dice.pick(&[OLD_CODE, OLD_CODE, NEW_CODE]));
        let quota = Quota(self.dice.pick(&[64, BALLAST_MIB, BALLAST_MIB + 1, 512, 512, 512, 512]) << 20);
        let task = TaskId(self.dice.between(1, 20));
        match self.dice.between(0, 999) {
            0..25 if self.hosts.len() < 3 => self.join(version),
            25..45 => drop(self.change(session, ShardAction::Drain)),
            45..50 => self.end(session),
            50..60 => drop(self.write(Operation::SetQuota(quota))),
            60..62 if !self.reached.contains("full mailbox") => self.flood(),
            62..70 => drop(self.act(ActorAction::Remove(SPARE.into()))),
            70..90 => self.repair(),
            90..100 => drop(self.write(Operation::Cancel { task, reason: String::new() })),
            100..200 => self.advance(Duration::from_millis(100)),
            200..280 => self.send(),
            _ => self.work(),
        }
    }

    fn send(&mut self) {
        let draw = |_| {
            let (key, line) = (self.dice.pick(&["a", "b", "d", SPARE]), self.dice.pick(&LINES));
            let once = self.dice.happens(300).then(|| self.dice.between(0, 8).to_string().into());
            (key.into(), NewMessage { is_call: self.dice.happens(400), once, ..self.message(line) })
        };
        let messages = (0..2).map(draw).collect();
        self.act(ActorAction::SendEach { messages, received: Vec::new() });
        self.fill(ACCOUNTS[3], 1);
    }

    /// Sends messages to one account until they are refused.
    fn flood(&mut self) {
        let key = self.dice.pick(&["a", SPARE]);
        for count in [MAX_BATCH_MESSAGES, 16, 1] {
            while self.fill(key, count) {}
        }
    }

    fn fill(&mut self, key: &str, count: usize) -> bool {
        let messages = (0..count).map(|_| self.message("filler")).collect();
        let answer = self.act(ActorAction::Send { key: key.into(), messages, received: Vec::new() });
        self.reached.extend(matches!(answer, Answer::Refused(Refused::Quota(_))).then_some("full quota"));
        let sent = Sent::try_from(answer);
        self.reached.extend((sent == Ok(Sent::MailboxFull)).then_some("full mailbox"));
        matches!(sent, Ok(Sent::Accepted(_)))
    }

    fn message(&mut self, line: &str) -> NewMessage {
        self.messages += 1;
        NewMessage {
            body: format!("{} {line}", self.messages).into(),
            is_call: false,
            once: None,
            keep: Duration::from_secs(2),
        }
    }

    fn repair(&mut self) {
        let ids = dead_letters(&self.state).iter().filter(|_| self.dice.happens(300)).map(|it| it.id).collect();
        let action = if self.dice.happens(600) { ActorAction::RetryDead(ids) } else { ActorAction::RemoveDead(ids) };
        self.act(action);
    }

    /// Carries out one order of a host. The order of a host that has ended comes too late.
    fn work(&mut self) {
        let Some(last) = self.orders.len().checked_sub(1) else { return };
        let (session, order) = self.orders.swap_remove(self.dice.between(0, last as u64) as usize);
        let input = match order {
            HostOrder::Fetch(fetch) => {
                let mail: Option<Mail> =
                    self.state.query(&Query::Actors(ActorQuery::Mail(fetch))).try_into().expect("mail");
                mail.map_or(HostInput::Left, HostInput::Mail)
            }
            HostOrder::Run(batch) => {
                let Some(&(_, version)) = self.hosts.get(&session) else { return };
                let (fence, stamp) = (batch.fence, batch.stamp);
                let mut run = BatchRun::new(batch, version, bank::retry_of(version));
                while run.message().is_some() {
                    bank::take_turn(&mut run);
                }
                HostInput::Ran { fence, stamp, turns: Some(run.finish()) }
            }
            HostOrder::Report(number, ActorOperation { action, .. }) => {
                HostInput::ReportVerdicts(number, self.act(action).try_into().expect("verdicts"))
            }
            HostOrder::Release(operation) => return drop(self.change(session, operation.action)),
            HostOrder::Start(_) | HostOrder::Stop(_) => unreachable!("the bank is no singleton"),
        };
        self.step(session, input);
    }

    fn step(&mut self, session: SessionId, input: HostInput) {
        let Some((host, _)) = self.hosts.get_mut(&session) else { return };
        host.step(input);
        self.orders.extend(host.take_orders().map(|order| (session, order)));
        if host.has_ended() {
            self.end(session);
        }
    }

    fn join(&mut self, version: u32) {
        let session = self.register();
        if self.change(session, ShardAction::Join { count: 64, value: "".into(), version }) == Answer::Ok {
            let mut host = ActorHost::new(set_of(SetPurpose::Actors), session, version);
            self.orders.extend(host.take_orders().map(|order| (session, order)));
            self.hosts.insert(session, (host, version));
        }
    }

    fn end(&mut self, session: SessionId) {
        self.hosts.remove(&session);
        self.write(Operation::EndSession { session, cause: ClientEnd::Closed });
    }

    fn change(&mut self, session: SessionId, action: ShardAction) -> Answer {
        self.write(Operation::Shards(ShardOperation { set: set_of(SetPurpose::Actors), session, action }))
    }

    fn act(&mut self, action: ActorAction) -> Answer {
        self.write(Operation::Actors(ActorOperation { kind: set_of(SetPurpose::Actors), action }))
    }

    fn register(&mut self) -> SessionId {
        self.apply(Duration::ZERO, &Command::Register { ttl: Duration::from_mins(10) }).try_into().expect("a session")
    }

    fn advance(&mut self, time: Duration) {
        self.apply(time, &Command::Expire { before: self.state.time() + time });
    }

    fn write(&mut self, operation: Operation) -> Answer {
        self.requests += 1;
        let seq = Seq(self.requests);
        self.apply(Duration::ZERO, &Command::Client { session: self.client, seq, first_incomplete: seq, operation })
    }

    fn apply(&mut self, after: Duration, command: &Command) -> Answer {
        let (before, mut changes) = (self.state.revision(), Vec::new());
        let answer = self.state.apply(self.state.time() + after, command, &mut changes);
        let applied = Applied { command, before, answer: &answer, changes: &changes, state: &self.state };
        self.ledger.follow(&applied).unwrap_or_else(|why| panic!("seed {}: {why}", self.seed));
        answer
    }
}

const LINES: [&str; 10] = [
    "origin",
    "transfer a 60",
    "transfer b 60",
    "remind 300",
    "fail",
    "misdirect",
    "await",
    "ask a origin",
    "ask spare fail",
    "ask b transfer d 60",
];

/// The size of the keys beside the bank. It exceeds the smallest quota by more than an eighth.
const BALLAST_MIB: u64 = 73;

const STEPS: usize = 4_000;
