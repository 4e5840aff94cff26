//! Random client calls, and the checks of their responses.
//!
//! The order of the log is the reference for linearizability. Each response refers to a version of its key. The log
//! must have this version, and it must not be older than one that was seen before the call began. The responses are
//! also recorded for a check that does not use the log (`witness`).
//!
//! # Invariants
//!
//! * Every value and payload begins with the token of its call, so that each effect can be traced to one call.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::client::{CallError, CallWork, Consistency};
use tenure_protocol::{Incarnation, Revision, SessionId, TaskId};
use tenure_state::dice::Dice;
use tenure_state::{
    About, Answer, ClientEnd, Delete, Delivery, Expect, OpenSession, Operation, Purge, Put, Query, RefusalCode,
    Refused, RosterChange, TaskFilter, TaskRange, TaskSpec,
};

use crate::calls::backlog::judge_found;
use crate::calls::claims::{Asked, Claims};
use crate::calls::keys::Watcher;
use crate::checks::book::Version;
use crate::checks::check::Verdict;
use crate::checks::oracle::{Oracle, token};
use crate::checks::witness::Witness;
use crate::host::{Host, KINDS};
use crate::options::Options;
use crate::travel::identity;

/// The calls of all clients.
pub struct History {
    next: u64,
    /// Calls without a response, by number.
    pending: BTreeMap<u64, Pending>,
    /// For every key, the index of the newest version that a client has seen.
    seen: BTreeMap<String, usize>,
    /// For every key, the revision in the latest answer.
    told: BTreeMap<String, Revision>,
    /// Sessions that were opened.
    pub(crate) sessions: Vec<SessionId>,
    /// The watcher of each host.
    pub(crate) watchers: BTreeMap<usize, Watcher>,
    /// Number of changes that watches have returned.
    pub told_changes: usize,
    /// The newest revision in a linearizable answer.
    pub(crate) frontier: Revision,
    /// Tasks whose submission was acknowledged.
    pub acknowledged: Vec<TaskId>,
    /// The idempotency keys that are tied to their work, by the tokens of their tasks.
    chosen_keys: BTreeMap<u64, String>,
    /// The calls about rights.
    pub(crate) claims: Claims,
    /// The tokens of writes that were certainly not done.
    pub(crate) undone: Vec<u64>,
    /// The record that does not use the log.
    pub witness: Witness,
    /// Number of answered calls.
    pub answered: u64,
    /// Purges that have visited only a part of the tasks, and continue here.
    pub(crate) purges: Vec<Purge>,
    /// The time from which on writes of keys are timed.
    pub timed_from: u64,
    /// The longest time that such a write took, in nanoseconds.
    pub slowest: u64,
    /// Calls that were given up.
    given_up: BTreeSet<u64>,
}

/// A call without a response.
struct Pending {
    host: usize,
    begin: u64,
    kind: Kind,
}

/// The content of a call, as far as the check of its response needs it.
pub enum Kind {
    /// Tasks are submitted, given by the tokens of their payloads. With idempotency keys, the response may name earlier
    /// tasks.
    Submit { tokens: Vec<u64>, deliveries: Vec<Delivery>, is_once: bool },
    /// A task is cancelled.
    Cancel(TaskId),
    /// A key is written.
    Put { key: String, token: u64, expect: Expect, floor: usize },
    /// A key is removed.
    Delete { key: String, expect: Expect, floor: usize },
    /// A key is read.
    Get { key: String, floor: usize, is_stale: bool, after: Revision },
    /// A task is read, immediately or when it has ended.
    Look { task: TaskId, is_awaited: bool },
    /// A key is written that ends with a session or after a time, or that is named after its revision.
    Temporary { key: String, token: u64 },
    /// Several keys are read and written. Either branch has its own tokens. `after` is the newest revision that was
    /// known before.
    Transaction { tokens: [Vec<u64>; 2], after: Revision },
    /// Keys are listed.
    List { prefix: String, after: Revision },
    /// Changes of keys are watched.
    Watch { host: usize, prefix: String, after: Revision },
    /// Waiting tasks are removed.
    Purge(Purge),
    /// The quota is changed.
    Quota,
    /// An operation whose response tells nothing but that it was executed: a date, a schedule, ticks, an order of an
    /// operator, or an undo record.
    Order,
    /// The quota is read, and how much of it is taken.
    Room,
    /// Tasks are searched.
    Find(TaskFilter, TaskRange),
    /// The roster is changed.
    Roster,
    /// A session is opened.
    OpenSession {
        /// True if evidence of death may end the session.
        fast_release: bool,
    },
    /// A session is ended.
    EndSession,
    /// A call about a coordination primitive or a counter.
    Right(Asked),
}

impl History {
    /// Creates an empty history.
    pub fn new() -> Self {
        Self {
            next: 1,
            pending: BTreeMap::new(),
            seen: BTreeMap::new(),
            told: BTreeMap::new(),
            sessions: Vec::new(),
            watchers: BTreeMap::new(),
            told_changes: 0,
            frontier: Revision(0),
            acknowledged: Vec::new(),
            chosen_keys: BTreeMap::new(),
            claims: Claims::default(),
            undone: Vec::new(),
            witness: Witness::default(),
            answered: 0,
            purges: Vec::new(),
            timed_from: u64::MAX,
            slowest: 0,
            given_up: BTreeSet::new(),
        }
    }

    /// Draws the next call of the client of `host` at the time `begin`. If `is_full` is true, it submits no tasks.
    pub fn draw(
        &mut self,
        (host, begin): (usize, u64),
        options: &Options,
        dice: &mut Dice,
        is_full: bool,
    ) -> (u64, CallWork, Duration) {
        let call = self.number();
        if options.roster > 0 && dice.happens(options.roster) {
            let node = identity(dice.between(0, options.nodes as u64 - 1) as usize, dice.pick(&[0, 0, 0, 1]));
            // Fewer voters tolerate fewer lost disks, so voters are removed only in runs without such losses.
            let may_shrink =
                options.disk_loss == 0 && options.lost_at_founding.is_none() && options.replaced_at_founding.is_none();
            let fewer = dice.pick(&[RosterChange::Demote(node), RosterChange::Remove(node)]);
            let change = if may_shrink && dice.happens(650) { fewer } else { RosterChange::Promote(node) };
            self.pending.insert(call, Pending { host, begin, kind: Kind::Roster });
            return (call, CallWork::Write(Operation::Roster(change)), Duration::from_secs(2));
        }
        let drawn = match dice.between(0, 9) {
            0 => Some(self.key_work(call, options, dice)),
            1..3 => self.watch(host, dice),
            _ => None,
        };
        if let Some((kind, work)) = drawn {
            self.pending.insert(call, Pending { host, begin, kind });
            return (call, work, Duration::from_millis(dice.pick(&[300, 10_000, 10_000])));
        }
        let (kind, work) = match dice.between(0, 99) {
            0..30 if !is_full => self.submit(call, options, dice),
            30..36 if !self.acknowledged.is_empty() => {
                let task = self.recent(dice);
                (Kind::Cancel(task), CallWork::Write(Operation::Cancel { task, reason: "no use".into() }))
            }
            36..46 if !self.acknowledged.is_empty() => {
                let task = self.recent(dice);
                let is_awaited = call.is_multiple_of(2);
                let query = if is_awaited { Query::Await(task) } else { Query::Task(task) };
                (Kind::Look { task, is_awaited }, CallWork::Read(query, Consistency::Linearizable))
            }
            46..68 => self.put(call, options, dice),
            68..72 => {
                let key = key(options, dice);
                let floor = self.floor(&key);
                let expect = self.expectation(&key, dice);
                (
                    Kind::Delete { key: key.clone(), expect, floor },
                    CallWork::Write(Operation::Delete(Delete { key, expect })),
                )
            }
            _ => {
                let key = key(options, dice);
                let is_stale = dice.happens(100);
                let consistency = if is_stale { Consistency::Stale } else { Consistency::Linearizable };
                let floor = self.floor(&key);
                let after = self.frontier;
                (Kind::Get { key: key.clone(), floor, is_stale, after }, CallWork::Read(Query::Get(key), consistency))
            }
        };
        self.pending.insert(call, Pending { host, begin, kind });
        (call, work, Duration::from_millis(dice.pick(&[300, 2_000, 10_000])))
    }

    /// Draws a call about sessions. It opens one if the application has few, and otherwise ends one of any application.
    pub fn draw_session(
        &mut self,
        (at, begin): (usize, u64),
        host: &Host,
        dice: &mut Dice,
    ) -> (u64, CallWork, Duration) {
        let call = self.number();
        let timeout = Duration::from_millis(dice.pick(&[300, 2_000, 10_000]));
        let last = self.sessions.len() as u64;
        if last > 0 && (host.kept.len() >= KEPT_MAX || dice.happens(200)) {
            let session = self.sessions[dice.between(last.saturating_sub(6), last - 1) as usize];
            self.witness.locks.may_be_over(session, begin);
            self.pending.insert(call, Pending { host: at, begin, kind: Kind::EndSession });
            return (call, CallWork::Write(Operation::EndSession { session, cause: ClientEnd::Killed }), timeout);
        }
        let run = tenure_state::Host { node: host.id, incarnation: Incarnation(host.run) };
        let about = About {
            label: format!("call {call}"),
            host: host.is_node.then_some(run),
            fast_release: host.is_node && dice.happens(300),
        };
        let ttl = Duration::from_millis(dice.pick(&[800, 3_000, 12_000]));
        let kind = Kind::OpenSession { fast_release: about.fast_release };
        self.pending.insert(call, Pending { host: at, begin, kind });
        (call, CallWork::Keep(OpenSession { ttl, about }), timeout)
    }

    /// Draws a call about rights or counters.
    pub fn draw_right(
        &mut self,
        (at, begin): (usize, u64),
        host: &Host,
        oracle: &Oracle,
        dice: &mut Dice,
    ) -> (u64, CallWork, Duration) {
        let call = self.number();
        let own = host.kept.keys().copied().collect();
        let (asked, work) = self.claims.draw(call, &own, oracle, dice);
        self.pending.insert(call, Pending { host: at, begin, kind: Kind::Right(asked) });
        (call, work, Duration::from_millis(dice.pick(&[300, 2_000, 10_000])))
    }

    /// Creates a write to the key `fresh`, which only these calls use.
    pub fn fresh_write(&mut self, host: usize, begin: u64) -> (u64, CallWork, Duration) {
        let (call, key) = (self.number(), String::from("fresh"));
        let expect = Expect::Any;
        let operation = Operation::Put(Put::new(key.clone(), value(call, 0)));
        let floor = self.floor(&key);
        self.pending.insert(call, Pending { host, begin, kind: Kind::Put { key, token: call << 16, expect, floor } });
        (call, CallWork::Write(operation), Duration::from_secs(5))
    }

    /// Registers a call of a script, so that its response can be checked. Returns its number and the work.
    pub fn scripted(&mut self, host: usize, begin: u64, work: impl FnOnce(u64) -> CallWork) -> (u64, CallWork) {
        let call = self.number();
        let work = work(call);
        let kind = match &work {
            CallWork::Write(
                Operation::Submit(specs)
                | Operation::SubmitPlanned { tasks: specs, .. }
                | Operation::SubmitWith { tasks: specs, .. },
            ) => {
                let is_once = specs.iter().any(|spec| spec.once_key.is_some());
                self.chosen_keys
                    .extend(specs.iter().filter_map(|spec| Some((token(&spec.payload), spec.once_key.clone()?))));
                let tokens = specs.iter().map(|spec| token(&spec.payload)).collect();
                Kind::Submit { tokens, deliveries: specs.iter().map(|spec| spec.delivery).collect(), is_once }
            }
            CallWork::Write(Operation::Cancel { task, .. }) => Kind::Cancel(*task),
            CallWork::Write(Operation::Put(Put { key, value, expect, .. })) => {
                Kind::Put { key: key.clone(), token: token(value), expect: *expect, floor: self.floor(key) }
            }
            CallWork::Write(Operation::Delete(Delete { key, expect })) => {
                Kind::Delete { key: key.clone(), expect: *expect, floor: self.floor(key) }
            }
            CallWork::Read(Query::Get(key), consistency) => {
                let is_stale = *consistency == Consistency::Stale;
                Kind::Get { key: key.clone(), floor: self.floor(key), is_stale, after: self.frontier }
            }
            CallWork::Write(Operation::SetQuota(_)) => Kind::Quota,
            CallWork::Write(Operation::Acknowledge(_) | Operation::Erase(_) | Operation::Limit(_)) => Kind::Order,
            CallWork::Write(Operation::Job(..)) | CallWork::Read(Query::Jobs(_) | Query::Task(_), _) => Kind::Order,
            CallWork::Read(Query::Await(_), _) => Kind::Order,
            CallWork::Read(Query::Watch(watch), _) => {
                Kind::Watch { host, prefix: watch.prefix.clone(), after: watch.after }
            }
            CallWork::Write(Operation::Pause(_)) => Kind::Order,
            CallWork::Write(Operation::Roster(_)) => Kind::Roster,
            CallWork::Write(Operation::Report { .. } | Operation::DecideHeld(..) | Operation::Step { .. }) => {
                Kind::Order
            }
            CallWork::Keep(opening) => Kind::OpenSession { fast_release: opening.about.fast_release },
            CallWork::Write(Operation::EndSession { .. }) => Kind::EndSession,
            other => panic!("no script says {other:?}"),
        };
        self.pending.insert(call, Pending { host, begin, kind });
        (call, work)
    }

    /// Registers a call, so that its response can be checked.
    pub(crate) fn expect_answer(&mut self, call: u64, (host, begin): (usize, u64), kind: Kind) {
        self.pending.insert(call, Pending { host, begin, kind });
    }

    /// Returns the request about rights of a pending call.
    pub(crate) fn asked(&self, call: u64) -> Option<Asked> {
        match &self.pending.get(&call)?.kind {
            Kind::Right(asked) => Some(asked.clone()),
            _ => None,
        }
    }

    /// Returns the number of a recent call.
    pub(crate) fn recent_call(&self, dice: &mut Dice) -> u64 {
        self.next.saturating_sub(dice.between(0, 20))
    }

    /// Returns true if a call waits for its response.
    pub fn is_pending(&self, call: u64) -> bool {
        self.pending.contains_key(&call)
    }

    /// Returns the number of calls that ended without a response.
    pub fn unanswered(&self) -> u64 {
        self.given_up.len() as u64
    }

    /// Returns true if a call ended without a response.
    pub fn is_given_up(&self, call: u64) -> bool {
        self.given_up.contains(&call)
    }

    /// Records that a host has crashed. Its calls get no response.
    pub fn forget(&mut self, host: usize) {
        for (_, call) in self.pending.extract_if(.., |_, call| call.host == host) {
            self.witness.in_doubt(call.begin, &call.kind);
        }
        if let Some(watcher) = self.watchers.get_mut(&host) {
            watcher.is_asking = false;
        }
    }

    /// Checks a response that arrived at the time `end` (I3). `is_read_safe` is true if clocks keep their bound, which
    /// lease reads need.
    pub fn complete(
        &mut self,
        (call, end): (u64, u64),
        result: &Result<Answer, CallError>,
        oracle: &mut Oracle,
        is_read_safe: bool,
    ) -> Verdict {
        let Some(Pending { kind, begin, .. }) = self.pending.remove(&call) else {
            return Err(format!("I3 call {call} was answered twice"));
        };
        let answer = match result {
            Ok(answer) => answer,
            Err(error) => {
                self.given_up.insert(call);
                let is_doubtful = match error {
                    CallError::Deadline { maybe_applied, .. } | CallError::SessionExpired { maybe_applied } => {
                        *maybe_applied
                    }
                    CallError::Busy => false,
                };
                if is_doubtful {
                    self.witness.in_doubt(begin, &kind);
                } else {
                    self.is_undone(&kind);
                }
                if let Kind::Watch { host, .. } = kind {
                    self.watchers.entry(host).or_default().is_asking = false;
                }
                return Ok(());
            }
        };
        self.answered += 1;
        if begin >= self.timed_from && matches!(kind, Kind::Put { .. }) {
            self.slowest = self.slowest.max(end - begin);
        }
        if kind.is_bound(is_read_safe) {
            self.witness.answered(begin, end, &kind, answer, is_read_safe);
        }
        match (kind, answer) {
            (Kind::Submit { tokens, is_once, .. }, Answer::Submitted(tasks)) => {
                for (token, task) in tokens.iter().zip(tasks) {
                    if oracle.task(task.task).is_none() {
                        return Err(format!("I4 {} was acknowledged and is not in the log", task.task));
                    }
                    if task.fresh != (oracle.tokens.get(token) == Some(&task.task)) || (!task.fresh && !is_once) {
                        return Err(format!("I4 {} was acknowledged for another submission", task.task));
                    }
                    if !oracle.policies.may_expire(*token) {
                        self.acknowledged.push(task.task);
                    }
                }
                Ok(())
            }
            (Kind::Submit { tokens, .. }, Answer::Refused(Refused::Coded(refusal)))
                if refusal.code == RefusalCode::KEY_OF_OTHER_WORK =>
            {
                self.judge_conflict(tokens, TaskId(refusal.number), oracle)
            }
            (Kind::Look { task, is_awaited: false }, Answer::Task(view)) if view.id == task => Ok(()),
            (Kind::Cancel(task) | Kind::Look { task, .. }, Answer::Task(view)) => {
                let is_ended = oracle.task(task).is_some_and(|task| task.is_ended);
                if view.id == task && view.state.is_final() && is_ended {
                    return Ok(());
                }
                Err(format!("I4 {task} was said to have ended and has not"))
            }
            (Kind::Cancel(_), Answer::Refused(Refused::Ended)) => Ok(()),
            (Kind::Look { .. }, Answer::Refused(Refused::NotFound)) if !is_read_safe => Ok(()),
            (Kind::Cancel(task) | Kind::Look { task, .. }, Answer::Refused(Refused::NotFound))
                if oracle.task(task).is_some_and(|task| task.is_purged) =>
            {
                Ok(())
            }
            (Kind::Look { task, .. }, Answer::Refused(Refused::Coded(refusal)))
                if refusal.code == RefusalCode::RESULT_LOST && oracle.damaged.contains(&task) =>
            {
                Ok(())
            }
            (Kind::Purge(purge), &Answer::Purged { count, next }) => self.judge_purge(purge, count, next, oracle),
            (Kind::Find(filter, range), Answer::Found { tasks, .. }) => judge_found(&filter, range, tasks),
            (Kind::Room, Answer::Room(room)) if oracle.rooms.iter().rev().any(|known| known == room) => Ok(()),
            (Kind::Cancel(task) | Kind::Look { task, .. }, answer) => Err(format!("I4 {task} is lost: {answer:?}")),
            (Kind::Watch { host, prefix, after }, answer) => self.judge_watch(host, &prefix, after, answer, oracle),
            (Kind::Transaction { tokens, after }, Answer::Transacted(done)) => {
                self.judge_transaction(tokens, after, done, oracle)
            }
            (Kind::List { prefix, after }, Answer::Keys(page)) => {
                let is_bound = is_read_safe.then_some(after);
                self.judge_list(&prefix, is_bound, page, oracle)
            }
            (Kind::Temporary { key, token }, answer) => self.judge_temporary(&key, token, answer, oracle),
            (Kind::Put { key, token, floor, .. }, Answer::Written(revision)) => {
                self.frontier = self.frontier.max(*revision);
                self.note(oracle, &key, floor + 1, true, &format!("put {token}"), |version| {
                    version.revision == *revision && version.value == Some(token)
                })
            }
            (Kind::Delete { key, floor, .. }, Answer::Written(revision)) => {
                self.frontier = self.frontier.max(*revision);
                self.note(oracle, &key, floor + 1, true, "delete", |version| {
                    version.revision == *revision && version.value.is_none()
                })
            }
            (Kind::Get { key, floor, is_stale, after }, Answer::Value { found, at }) => {
                let is_bound = is_read_safe && !is_stale;
                if is_bound && *at < after {
                    return Err(format!("I3 a read at revision {at} began after {after} was told"));
                }
                self.frontier = if is_bound { self.frontier.max(*at) } else { self.frontier };
                let floor = if is_bound { floor } else { 0 };
                self.note(oracle, &key, floor, is_bound, &format!("get {found:?}"), |version| match found {
                    Some(found) => version.revision == found.modified && version.value == Some(token(&found.value)),
                    None => version.value.is_none(),
                })
            }
            (Kind::Put { token, key, floor, .. }, Answer::Refused(Refused::Conflict { current })) => {
                self.undone.push(token);
                self.note(oracle, &key, floor, true, "conflict", |version| shows(version, *current))
            }
            (Kind::Delete { key, floor, .. }, Answer::Refused(Refused::Conflict { current })) => {
                self.note(oracle, &key, floor, true, "conflict", |version| shows(version, *current))
            }
            (Kind::Delete { key, floor, .. }, Answer::Refused(Refused::NotFound)) => {
                self.note(oracle, &key, floor, true, "not found", |version| version.value.is_none())
            }
            (Kind::OpenSession { .. }, Answer::Registered(session)) => {
                self.sessions.push(*session);
                Ok(())
            }
            (Kind::Order, Answer::Purged { .. } | Answer::Erased(_) | Answer::Jobs(_) | Answer::Step(_)) => Ok(()),
            (Kind::Roster | Kind::Quota | Kind::EndSession | Kind::Order, Answer::Ok) => Ok(()),
            (Kind::Order, Answer::Submitted(_) | Answer::Count(_) | Answer::Written(_) | Answer::Task(_)) => Ok(()),
            (Kind::Right(asked), answer) => self.claims.judge(asked, answer, oracle, is_read_safe),
            (kind, Answer::Refused(_)) => {
                self.is_undone(&kind);
                Ok(())
            }
            (_, answer) => Err(format!("I3 call {call} was answered with {answer:?}")),
        }
    }

    /// Checks that a submission was refused for a chosen key that `first` has, or that occurs twice in the batch (D60).
    fn judge_conflict(&mut self, tokens: Vec<u64>, first: TaskId, oracle: &Oracle) -> Verdict {
        let keys = Vec::from_iter(tokens.iter().filter_map(|token| self.chosen_keys.get(token)));
        let has_conflict = if first == TaskId(0) {
            BTreeSet::from_iter(&keys).len() < keys.len()
        } else {
            self.chosen_keys.iter().any(|(token, key)| keys.contains(&key) && oracle.tokens.get(token) == Some(&first))
        };
        if !has_conflict {
            return Err(format!("D60 a submission with the chosen keys {keys:?} was refused because of {first}"));
        }
        self.undone.extend(tokens);
        Ok(())
    }

    /// Checks that the log has no call that was reported as certainly not done (D9, F30).
    pub fn certainly_not_done_is_not_done(&self, oracle: &Oracle) -> Verdict {
        let is_done = |token: &&u64| oracle.book.written.contains_key(token) || oracle.tokens.contains_key(token);
        match self.undone.iter().find(is_done) {
            Some(token) => Err(format!("I3 call {} was certainly not done, it was said, and is done", token >> 16)),
            None => Ok(()),
        }
    }

    fn submit(&mut self, call: u64, options: &Options, dice: &mut Dice) -> (Kind, CallWork) {
        let count = dice.between(1, options.batch);
        let is_once = dice.happens(150);
        let (mut tokens, mut deliveries) = (Vec::new(), Vec::new());
        let mut specs = Vec::new();
        for place in 0..count {
            let kind = pick_kind(options, dice);
            let mut spec = TaskSpec::new(kind, value(call, place));
            spec.backoff = Duration::from_millis(dice.pick(&[10, 300]));
            spec.retries = dice.between(0, 2) as u32;
            spec.priority = (call % 3) as i32;
            if kind == "hanging" || dice.happens(200) {
                spec.timeout = Duration::from_millis(dice.pick(&options.limits));
            }
            if dice.happens(options.at_most_once) {
                (spec.delivery, spec.retries) = (Delivery::AtMostOnce, 0);
            }
            if is_once {
                // Every task has its own input. So a chosen key ends in a conflict, and a random one in a duplicate.
                let number = dice.between(0, 30);
                let key = if number < 5 { format!("once-{number}") } else { format!("{kind}#auto-{number:032x}") };
                self.chosen_keys.extend((number < 5).then(|| (token(&spec.payload), key.clone())));
                spec.once_key = Some(key);
            }
            tokens.push(token(&spec.payload));
            deliveries.push(spec.delivery);
            specs.push(spec);
        }
        (Kind::Submit { tokens, deliveries, is_once }, CallWork::Write(Operation::Submit(specs)))
    }

    fn put(&mut self, call: u64, options: &Options, dice: &mut Dice) -> (Kind, CallWork) {
        let key = key(options, dice);
        let expect = self.expectation(&key, dice);
        let operation = Operation::Put(Put { expect, ..Put::new(key.clone(), value(call, 0)) });
        let floor = self.floor(&key);
        (Kind::Put { key, token: call << 16, expect, floor }, CallWork::Write(operation))
    }

    pub(crate) fn expectation(&self, key: &str, dice: &mut Dice) -> Expect {
        match dice.between(0, 5) {
            0 => Expect::Absent,
            1 => Expect::Present,
            2 | 3 => Expect::Revision(self.told.get(key).copied().unwrap_or_default()),
            _ => Expect::Any,
        }
    }

    /// Finds the version that a response refers to, at index `floor` or later, and records that it was seen.
    fn note(
        &mut self,
        oracle: &mut Oracle,
        key: &str,
        floor: usize,
        is_seen: bool,
        what: &str,
        is_meant: impl Fn(&Version) -> bool,
    ) -> Verdict {
        let versions = oracle.versions(key);
        let Some(place) = (floor..versions.len()).find(|place| is_meant(&versions[*place])) else {
            let last = versions.last();
            return Err(format!(
                "I3 {what} of {key} fits no version from {floor} on; of {} the last is {last:?}",
                versions.len()
            ));
        };
        self.told.insert(key.into(), versions[place].revision);
        if is_seen {
            let seen = self.seen.entry(key.into()).or_default();
            *seen = place.max(*seen);
        }
        Ok(())
    }

    fn is_undone(&mut self, kind: &Kind) {
        match kind {
            Kind::Submit { tokens, .. } => self.undone.extend(tokens),
            Kind::Put { token, .. } | Kind::Temporary { token, .. } => self.undone.push(*token),
            Kind::Transaction { tokens, .. } => self.undone.extend(tokens.iter().flatten()),
            _ => {}
        }
    }

    pub(crate) fn floor(&self, key: &str) -> usize {
        self.seen.get(key).copied().unwrap_or_default()
    }

    pub(crate) fn recent(&self, dice: &mut Dice) -> TaskId {
        let last = self.acknowledged.len();
        self.acknowledged[dice.between(last.saturating_sub(20) as u64, last as u64 - 1) as usize]
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

impl Kind {
    /// Returns true if the response must include everything that was acknowledged before. Stale reads need not, and no
    /// read if clocks break their bound.
    fn is_bound(&self, is_read_safe: bool) -> bool {
        match self {
            Self::Get { is_stale, .. } => is_read_safe && !is_stale,
            Self::Look { .. } => is_read_safe,
            _ => true,
        }
    }
}

fn shows(version: &Version, current: Revision) -> bool {
    if current == Revision(0) {
        version.value.is_none()
    } else {
        version.revision == current && version.value.is_some()
    }
}

fn pick_kind(options: &Options, dice: &mut Dice) -> &'static str {
    let [flaky, slow, hanging] = options.handlers;
    let drawn = dice.between(0, 999);
    if drawn < flaky {
        KINDS[1]
    } else if drawn < flaky + slow {
        KINDS[2]
    } else if drawn < flaky + slow + hanging {
        KINDS[3]
    } else {
        KINDS[0]
    }
}

fn key(options: &Options, dice: &mut Dice) -> String {
    format!("k{}", dice.between(1, options.keys))
}

/// Returns a value that consists of its token.
pub fn value(call: u64, place: u64) -> Bytes {
    Bytes::copy_from_slice(&(call << 16 | place).to_be_bytes())
}

/// Number of sessions that an application opens before it ends some.
const KEPT_MAX: usize = 3;
