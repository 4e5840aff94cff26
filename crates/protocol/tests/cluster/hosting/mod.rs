//! Shards, a singleton and durable actors in the simulated processes. Only runs with [`Options::actors`] have them.
//!
//! Every process is a member of three sets (`members`, `work`), and sends messages to the singleton and to the accounts
//! of a bank (`callers`, `bank`). Two records follow the log and check the state (`holders`, `ledger`).
//! `pressure` runs the bank without nodes, with full mailboxes and a full quota.

mod bank;
mod callers;
mod holders;
mod ledger;
mod liveness;
mod mailbox;
mod members;
mod pressure;
mod script;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::MessageId;
use tenure_protocol::client::{CallError, CallWork};
use tenure_protocol::version::Version;
use tenure_state::dice::Dice;
use tenure_state::{ActorId, ActorOperation, Answer, Operation, Refused, SetId, SetPurpose};

pub use self::ledger::Ledger;
use self::members::{Member, MemberId};
pub use self::pressure::run_under_pressure;
use self::work::Progress;
use crate::options::{MS, Options, SECOND};
use crate::world::{Happening, Seen, World};

/// The source of the joins, drains and messages of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActorLoad {
    /// A golden script.
    Scripted,
    /// Each process draws them, with this average pause in nanoseconds.
    Random(u64),
}

/// The members and callers of all processes.
#[derive(Default)]
pub struct Hosting {
    members: BTreeMap<MemberId, Member>,
    /// The calls without a response, by number.
    requests: BTreeMap<u64, Request>,
    /// The messages that an instance of the singleton has got.
    passed: BTreeSet<MessageId>,
    /// The calls whose replies have arrived. The next message to their kind tells the cluster.
    received: BTreeMap<SetId, Vec<MessageId>>,
    /// The latest write of a host, which a script may repeat.
    last_report: Option<ActorOperation>,
    /// The number of replies that callers have checked.
    pub replies: u64,
}

/// An event of the application in one process.
pub enum ToHosting {
    /// The process draws its next actions.
    Tick,
    /// A request is sent late, or again.
    Request(Purpose, Box<CallWork>),
    /// Some work of a member has ended.
    Progress(MemberId, Box<Progress>),
}

struct Request {
    at: usize,
    purpose: Purpose,
    work: CallWork,
}

/// The receiver of a response.
pub enum Purpose {
    /// A member opens its session, changes its membership, or waits for grants and mail.
    Member(MemberId),
    /// A host writes the reports with this number.
    Report(MemberId, u64),
    /// A caller sends a message. It may do so again if the message has an idempotency key.
    Send { actor: ActorId, is_call: bool, has_once_key: bool },
    /// A caller waits for a reply.
    Reply(ActorId, MessageId),
    /// Only the records of the log check the response.
    Unheeded,
}

impl Options {
    /// Draws the settings of `seed` with shards and actors. All builds have them, and other loads are small.
    pub fn draw_with_actors(seed: u64) -> Self {
        Self {
            actors: Some(ActorLoad::Random(Dice(seed ^ 0xac70_ac70_ac70_ac70).pick(&[150, 300, 600]) * MS)),
            faults: 40 * SECOND,
            end: 75 * SECOND,
            ..Self::draw_with_small_loads(seed)
        }
    }
}

impl Hosting {
    /// Drops the members and calls of a process that has crashed.
    pub fn forget(&mut self, at: usize) {
        self.members.retain(|_, member| member.at != at);
        self.requests.retain(|_, request| request.at != at);
    }
}

impl World {
    /// Schedules the next random actions of a process, if the run has some.
    pub fn plan_hosting(&mut self, at: usize) {
        if let Some(ActorLoad::Random(pace)) = self.options.actors {
            let wait = self.dice.between(MS, 2 * pace);
            self.after(wait, at, ToHosting::Tick);
        }
    }

    /// Handles an event of a running process.
    pub fn step_hosting(&mut self, at: usize, what: ToHosting) {
        match what {
            ToHosting::Tick => {
                self.plan_hosting(at);
                if self.check.oracle.version() >= Version::FLOOR {
                    self.draw_memberships(at);
                    self.draw_messages(at);
                }
            }
            ToHosting::Request(purpose, work) => self.request(at, purpose, *work),
            ToHosting::Progress(id, progress) => self.on_progress(at, id, *progress),
        }
    }

    /// Takes the end of a call, and returns true, if a member or a caller has made it.
    pub fn complete_for_hosting(&mut self, call: u64, result: &Result<Answer, CallError>) -> bool {
        let Some(Request { at, purpose, work }) = self.hosting.requests.remove(&call) else { return false };
        let answer = match result {
            Err(_) | Ok(Answer::Refused(Refused::Busy)) => None,
            Ok(answer) => Some(answer.clone()),
        };
        if answer.clone().and_then(|answer| Vec::<bool>::try_from(answer).ok()).is_some_and(|all| all.contains(&false))
        {
            self.show(at, || "has a report refused".into());
        }
        match (purpose, answer) {
            (Purpose::Member(id) | Purpose::Report(id, _), _) if !self.hosting.members.contains_key(&id) => {}
            (Purpose::Member(id), None) if matches!(work, CallWork::Keep(_)) => self.end_member(id),
            (Purpose::Send { has_once_key: false, .. }, None) | (Purpose::Unheeded, Some(_)) => {}
            (purpose, None) => self.after(RETRY_PAUSE, at, ToHosting::Request(purpose, Box::new(work))),
            (Purpose::Member(id), Some(answer)) => self.on_answer(id, answer),
            (Purpose::Report(id, number), Some(answer)) => self.on_verdicts(id, number, answer),
            (Purpose::Send { actor, is_call, .. }, Some(answer)) => self.on_sent(at, &actor, is_call, answer),
            (Purpose::Reply(actor, id), Some(answer)) => self.on_reply(at, actor, id, answer),
        }
        true
    }

    /// Makes a call. Some have a short timeout, so that they are repeated although they were executed.
    fn request(&mut self, at: usize, purpose: Purpose, work: CallWork) {
        let (call, timeout_ms) = (self.history.number(), if self.by_chance(100) { 100 } else { 10_000 });
        self.hosting.requests.insert(call, Request { at, purpose, work: work.clone() });
        self.call(at, call, work, Duration::from_millis(timeout_ms));
    }

    fn write_unheeded(&mut self, at: usize, operation: Operation) {
        self.request(at, Purpose::Unheeded, CallWork::Write(operation));
    }

    fn after(&mut self, wait: u64, at: usize, what: ToHosting) {
        self.queue.add(self.time + wait, Happening::Hosting { at, run: self.hosts[at].run, what });
    }

    /// Returns true with this chance in a thousand, but never in a script or after the faults.
    fn by_chance(&mut self, permille: u64) -> bool {
        self.options.actors != Some(ActorLoad::Scripted) && !self.is_calm && self.dice.happens(permille)
    }

    /// Adds a line about a process to the output of a script or a replay.
    pub fn show(&mut self, at: usize, line: impl Fn() -> String) {
        self.tell(at, &line);
        if let Some(seen) = &mut self.seen {
            seen.push(Seen::Did(at, line()));
        }
    }

    fn ledger(&self) -> &Ledger {
        self.check.oracle.ledger.as_ref().expect("a run with actors has a ledger")
    }
}

/// Returns the only set with this purpose.
fn set_of(purpose: SetPurpose) -> SetId {
    let name = match purpose {
        SetPurpose::Application => "shards",
        SetPurpose::Singleton => "singleton",
        SetPurpose::Actors => "bank",
    };
    SetId::new(purpose, name)
}

/// Returns the address of the singleton. It answers each call with the message itself.
fn singleton() -> ActorId {
    ActorId::singleton(set_of(SetPurpose::Singleton).name)
}

/// The pause before a request without a response is sent again.
const RETRY_PAUSE: u64 = 50 * MS;
