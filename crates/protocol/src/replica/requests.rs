//! Client requests: this node answers them, forwards them to the leader, or puts them into the log.
//!
//! Every request of a client arrives in `on_request`. A node with the log answers stale reads from its own state, and
//! most linearizable reads as well, once consensus has confirmed that this state is recent. Other requests go to the
//! leader, whose `on_leader_request` turns a write into a command. The command waits in `batch` until it becomes part
//! of a log entry, and its client then waits in `placed` until that entry is applied. A query that waits for a change,
//! such as the end of a task, is kept in `blocking_queries` under its *subject*, the thing that has to change.
//!
//! A request's `origin` identifies it, and `origin.turn` counts its tries. A *waiter* is a request together with the
//! node that gets the response. `is_outside` means that this node does not hold the log, and `state.is_worker` that a
//! node has joined with a token.
//!
//! `Denied` is a failure of one try, such as "not the master", which the client handles. `Refused` is the cluster's
//! answer to the request. A branch with `is_on(Bug::…)` is a deliberate bug that only tests switch on.
//!
//! # Invariants
//!
//! * Waiting requests are bounded in number and time. A client that still waits sends its request again.
//! * If leadership ends before a write does, the response is "maybe done" (F30 in `docs/internals/rules.md`).
//! * A worker that has joined with a token sends requests only under a session that it has opened itself.

use std::time::Duration;

use super::Replica;
use super::batch::{NotAdded, Placed, WaitingRequest};
use super::blocking_queries::{BlockingQuery, Subject};
use super::too_new::{self, TooNew};
use crate::client::timeouts::{HOLD, SWEEP};
use crate::client::{Consistency, Denied, Request, RequestBody, Response};
use crate::consensus::{self, ReadMode};
use crate::effects::{Effects, LocalInput, Role};
use crate::events::EventsAfter;
use crate::master;
use crate::mutants::{Bug, is_on};
use crate::types::{Nanos, NodeId, Seq, SessionId};
use tenure_state::bounds::{MAX_RENEWED, check_parts, check_query};
use tenure_state::{
    ActorAnswer, ActorQuery, Answer, ClaimState, ClientEnd, Command, JobAnswer, JobQuery, Operation, Query, Refused,
    ReplyState, ShardAnswer, ShardQuery, WorkerView,
};

/// A read that consensus has not confirmed yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct UnconfirmedRead {
    pub(super) waiter: WaitingRequest,
    pub(super) query: Query,
}

/// A request that was forwarded to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Forwarded {
    /// The time at which the request is forgotten. A client that still waits has repeated it by then.
    pub(super) until: Nanos,
    /// The receiver of the response, and the last try of the request.
    pub(super) waiter: WaitingRequest,
    /// The node to which it was forwarded.
    pub(super) to: NodeId,
}

impl Replica {
    pub(super) fn on_request(&mut self, now: Nanos, from: NodeId, request: Request, effects: &mut Effects) {
        let waiter = WaitingRequest::new(request.origin, from);
        if let RequestBody::Read { query, .. } = &request.body
            && let Err(why) = check_query(query)
        {
            return self.respond(waiter, Ok(Answer::Refused(why)), effects);
        }
        match request.body {
            RequestBody::Read { query, consistency: Consistency::Stale }
                if !self.is_outside() && self.serves_stale(&query) =>
            {
                self.answer_stale(now, waiter, &query, effects);
            }
            // Only a leader that has reached the floor can serve the request (V6).
            body if self.is_below_floor() => self.forward(waiter, request.forwarded, body, effects),
            RequestBody::Read { query, .. } if self.consensus.role() == Role::Leader && is_on(Bug::ReadsBlindly) => {
                self.answer(waiter, &query, effects);
            }
            RequestBody::Read { query, .. } if !request.forwarded && self.reads_here(&query) => {
                self.read(now, waiter, query, effects);
            }
            body if self.consensus.role() == Role::Leader => self.on_leader_request(now, waiter, body, effects),
            body => self.forward(waiter, request.forwarded, body, effects),
        }
    }

    /// Answers a stale read from this node's state.
    fn answer_stale(&mut self, now: Nanos, waiter: WaitingRequest, query: &Query, effects: &mut Effects) {
        if matches!(query, Query::Roster) && self.consensus.role() == Role::Leader {
            self.answer_roster_immediately(now, waiter, effects);
        } else {
            self.answer(waiter, query, effects);
        }
    }

    pub(super) fn on_leader_request(
        &mut self,
        now: Nanos,
        waiter: WaitingRequest,
        body: RequestBody,
        effects: &mut Effects,
    ) {
        // Turn the request into a command. A request that needs none, or is refused, returns early.
        let command = match body {
            RequestBody::Register { ttl } if self.state.is_worker(waiter.origin.node) => {
                Command::RegisterWorker { ttl, worker: waiter.origin.node }
            }
            RequestBody::Register { ttl } => Command::Register { ttl },
            RequestBody::Renew { sessions, .. } if sessions.len() > MAX_RENEWED => {
                let (len, limit) = (sessions.len() as u64, MAX_RENEWED as u64);
                return self.respond(waiter, Ok(Answer::Refused(Refused::TooLarge { len, limit })), effects);
            }
            RequestBody::Renew { sessions, heard } => {
                // With `heard`, the client confirms that it has the replies to all requests before `first_incomplete`,
                // so the state may drop its stored copies.
                if let Some((session, first_incomplete)) = heard
                    && self.may_use(waiter.origin.node, session)
                    && self.state.keeps_before(session, first_incomplete)
                {
                    // If the batch is full, the command is dropped, and the client's next renewal repeats this
                    // information.
                    let _ = self.batch.push(Command::Heard { session, first_incomplete }, None);
                }
                return self.renew_for_client(waiter, sessions, effects);
            }
            RequestBody::Write { session, .. } if !self.may_use(waiter.origin.node, session) => {
                // The id of a session is the revision that opened it. So a session with a greater id than the present
                // revision may be in an entry that this node has not applied yet.
                let is_opening_applied = session.0 <= self.state.revision().0;
                let response =
                    if is_opening_applied { Ok(Answer::Refused(Refused::SessionExpired)) } else { Err(Denied::Busy) };
                return self.respond(waiter, response, effects);
            }
            // `Proven` means that the node's process is certainly dead. The master ends the session of a node, because
            // it must take back the node's attempts in the correct order. If this message is lost, the session expires.
            RequestBody::Write {
                operation: Operation::EndSession { session: dead_session, cause: ClientEnd::Proven },
                ..
            } if self.state.is_node_session(dead_session) => {
                effects.local.push(LocalInput::Master(master::Input::Proof { session: dead_session }));
                return self.respond(waiter, Ok(Answer::Ok), effects);
            }
            RequestBody::Write { session, seq, first_incomplete, operation } => {
                if let Err(why) = check_parts(&operation) {
                    return self.respond(waiter, Ok(Answer::Refused(why)), effects);
                }
                if waiter.origin.turn > 1
                    && operation.size() > LARGE_WRITE
                    && self.attach_to_earlier_try(waiter, (session, seq))
                {
                    return;
                }
                // The backlog of tasks has no space for this operation. The state would refuse it, too, but only after
                // it has become an entry. A repeated request must still get its stored reply.
                if self.state.is_crowded(&operation) && !self.state.has_answered(session, seq) {
                    return self.respond(waiter, Err(Denied::Busy), effects);
                }
                // If this node acts as the master, it may grant the submitted tasks in the same entry.
                if let (Some(submission), Some(_)) = (operation.submission(), self.mastering) {
                    self.early_grants.note(session, seq, submission);
                }
                Command::Client { session, seq, first_incomplete, operation }
            }
            RequestBody::Read { query, .. } => return self.read(now, waiter, query, effects),
            RequestBody::HandOver { to, epoch } => return self.on_hand_over(now, waiter, to, epoch, effects),
        };
        self.add_to_batch(command, waiter, effects);
    }

    /// Adds the command of a request to the batch. If that is not possible, the client is asked to try again later, or
    /// the command is refused as too new.
    fn add_to_batch(&mut self, command: Command, waiter: WaitingRequest, effects: &mut Effects) {
        let write = match command {
            Command::Client { session, seq, first_incomplete, .. } => Some((session, seq, first_incomplete)),
            _ => None,
        };
        // `since` is the first cluster version that has this command.
        let (version, needed) = (self.state.version(), command.since());
        let added = if version < needed {
            Err(NotAdded::TooNew(TooNew::Operation { version, needed }))
        } else {
            self.batch.push(command, Some(waiter))
        };
        let Err(why) = added else { return };
        if let Some((session, seq, _)) = write {
            self.early_grants.forget(session, seq);
        }
        match (why, write) {
            (NotAdded::Full, _) => self.respond(waiter, Err(Denied::Busy), effects),
            // A new leader knows the cluster's version only when it has applied its log, and has started its master.
            (NotAdded::TooNew(_), _) if self.mastering.is_none() => {
                self.respond(waiter, Err(Denied::NotMaster), effects)
            }
            // The refusal must also hold for the other copies of this write, so it goes through the log (V5).
            (NotAdded::TooNew(reason), Some((session, seq, first_incomplete))) => {
                let placeholder = Command::Client { session, seq, first_incomplete, operation: too_new::placeholder() };
                self.add_to_batch(placeholder, WaitingRequest { too_new: Some(reason), ..waiter }, effects);
            }
            (NotAdded::TooNew(reason), None) => self.respond(waiter, Ok(Answer::Refused(reason.into())), effects),
        }
    }

    /// Attaches a repeated request to its earlier copy, if that copy has not been applied yet. A second copy in the log
    /// would only delay the first one on a slow link or disk. Returns false if there is no earlier copy.
    fn attach_to_earlier_try(&mut self, waiter: WaitingRequest, write: (SessionId, Seq)) -> bool {
        let placed = self.placed.values_mut().flat_map(|(_, waiters)| waiters);
        let appended = placed.filter(|placed| placed.write == Some(write)).map(|placed| &mut placed.waiter);
        let mut copies = self.batch.waiters_of(write).chain(appended);
        let Some(earlier) = copies.find(|earlier| earlier.origin.request() == waiter.origin.request()) else {
            return false;
        };
        if waiter.origin.turn > earlier.origin.turn {
            *earlier = WaitingRequest { too_new: earlier.too_new, ..waiter };
        }
        true
    }

    /// Returns true if this process may send requests under this session. A worker that has joined with a token may use
    /// only its own. Otherwise another client could mistake the responses to the worker's requests for its own.
    fn may_use(&self, node: NodeId, session: SessionId) -> bool {
        !self.state.is_worker(node) || self.state.worker_of(session) == Some(node)
    }

    /// Reads from the local state, as soon as consensus confirms that it is recent enough for a linearizable read.
    pub(super) fn read(&mut self, now: Nanos, waiter: WaitingRequest, query: Query, effects: &mut Effects) {
        // A new number, by which the confirmation from consensus is matched with this read.
        let context = self.context();
        self.reads.insert(context, UnconfirmedRead { waiter, query });
        self.step_consensus(now, consensus::Input::Read { context, mode: ReadMode::Lease }, effects);
    }

    /// Returns true if this node can answer the query from its own state, because it holds the log and follows a
    /// leader. The roster and the waits of tasks need facts that only the leader knows. A node with a stalled disk
    /// would wait for entries that it cannot apply.
    pub(super) fn reads_here(&self, query: &Query) -> bool {
        let follows = self.consensus.role() == Role::Follower && self.consensus.leader().is_some();
        let has_copy = self.consensus.is_member() && !self.is_outside() && !self.consensus.is_disk_stalled(self.now);
        follows && has_copy && !matches!(query, Query::Roster | Query::Waits(_))
    }

    /// Forwards a request to the leader. A request is forwarded only once.
    pub(super) fn forward(
        &mut self,
        waiter: WaitingRequest,
        was_forwarded: bool,
        body: RequestBody,
        effects: &mut Effects,
    ) {
        let leader = self.leader().filter(|&leader| leader != self.node && !was_forwarded);
        let Some(to) = leader else {
            self.respond(waiter, Err(Denied::NotMaster), effects);
            return;
        };
        if self.forwarded.len() >= FORWARDED_MAX {
            self.respond(waiter, Err(Denied::Busy), effects);
            return;
        }
        let until = self.hold();
        self.forwarded.insert(waiter.origin.request(), Forwarded { until, waiter, to });
        effects.send(to, Request { origin: waiter.origin, forwarded: true, body });
    }

    /// Passes the leader's response to a forwarded request on to the node that sent the request.
    pub(super) fn on_response(&mut self, response: Response, effects: &mut Effects) {
        let key = response.origin.request();
        let Some(forwarded) = self.forwarded.get(&key) else { return };
        // A refusal of an earlier try says nothing about the present one.
        if response.result.is_err() && response.origin.turn != forwarded.waiter.origin.turn {
            return;
        }
        effects.send(forwarded.waiter.from, response);
        self.forwarded.remove(&key);
    }

    /// Reports an unknown outcome for forwarded requests that will get no response. Their clients send them again under
    /// the same numbers.
    pub(super) fn abandon_forwarded(&mut self, is_lost: impl Fn(&Forwarded) -> bool, effects: &mut Effects) {
        let lost: Vec<WaitingRequest> =
            self.forwarded.values().filter(|forwarded| is_lost(forwarded)).map(|forwarded| forwarded.waiter).collect();
        for waiter in lost {
            self.forwarded.remove(&waiter.origin.request());
            self.respond(waiter, Err(Denied::Unknown), effects);
        }
    }

    pub(super) fn respond(&self, waiter: WaitingRequest, result: Result<Answer, Denied>, effects: &mut Effects) {
        effects.send(waiter.from, Response { origin: waiter.origin, leader: self.leader(), result });
    }

    /// Answers a query from this node's state. Some queries are passed to the part of the node that has their data,
    /// such as the archiver, and a blocking query is kept until its subject changes.
    pub(super) fn answer(&mut self, waiter: WaitingRequest, query: &Query, effects: &mut Effects) {
        match query {
            Query::Watch(watch) => return self.answer_watch(waiter, watch, effects),
            Query::Events(events) => return self.answer_events(waiter, events, effects),
            // A host of durable actors fetches messages. It will soon ask again, so until then this node wants
            // to hear of commits immediately.
            Query::Actors(ActorQuery::Mail(_)) => self.hosting_until = self.now + BETWEEN_FETCHES,
            Query::TaskHistory(search) => return self.ask_history(waiter, search, effects),
            Query::Waits(tasks) if self.mastering.is_some() => return self.ask_master(waiter, tasks, effects),
            Query::Tokens { with } => return self.respond(waiter, Ok(self.tokens(with.as_ref())), effects),
            // A frozen state is a copy of the whole state, which a client reads in chunks.
            Query::Freeze { number } => return self.frozen_states.ask(waiter, *number),
            Query::FrozenChunk { of, place } => {
                let chunk = self.frozen_states.read(self.now, *of, *place);
                return self.respond(waiter, chunk, effects);
            }
            _ => {}
        }
        let answer = match self.state.query(query) {
            Answer::Roster(view) => return self.answer_roster(waiter, *view, effects),
            Answer::Archive(stats) => Answer::Archive(self.with_losses(stats)),
            answer => answer,
        };
        if let Some(read) = self.state.archive_read(query, &answer) {
            return self.ask_archive(waiter, read, effects);
        }
        match awaited_subject(query, &answer) {
            Some(subject) => self.wait(subject, waiter, query.clone(), effects),
            None => self.respond(waiter, Ok(answer), effects),
        }
    }

    pub(super) fn wait(&mut self, subject: Subject, waiter: WaitingRequest, query: Query, effects: &mut Effects) {
        let until = self.hold();
        if !self.blocking_queries.insert(subject, BlockingQuery { waiter, query, until }) {
            self.respond(waiter, Err(Denied::Busy), effects);
        }
    }

    /// Repeats the queries that wait for this subject.
    pub(super) fn answer_waiting(&mut self, subject: &Subject, effects: &mut Effects) {
        if !self.blocking_queries.has(subject) {
            return;
        }
        for BlockingQuery { waiter, query, .. } in self.blocking_queries.take(subject) {
            self.answer(waiter, &query, effects);
        }
    }

    /// Answers all requests that waited for this node as leader. A command that never became an entry is certainly not
    /// done; one that did may be done.
    pub(super) fn stop_leading(&mut self, effects: &mut Effects) {
        for waiter in self.batch.clear() {
            self.respond(waiter, Err(Denied::NotMaster), effects);
        }
        for (_, (_, waiters)) in std::mem::take(&mut self.placed) {
            for Placed { waiter, .. } in waiters {
                let denied = if is_on(Bug::UnknownIsNo) { Denied::NotMaster } else { Denied::Unknown };
                self.respond(waiter, Err(denied), effects);
            }
        }
        for (_, UnconfirmedRead { waiter, .. }) in std::mem::take(&mut self.reads) {
            self.respond(waiter, Err(Denied::NotMaster), effects);
        }
        for BlockingQuery { waiter, .. } in self.blocking_queries.take_unless_watching() {
            self.respond(waiter, Err(Denied::NotMaster), effects);
        }
        self.abandon_renewals(effects);
        self.give_up_roll_calls(effects);
    }

    /// Returns the time until which a request that arrives at this moment is kept.
    pub(super) fn hold(&mut self) -> Nanos {
        self.sweep_at = self.sweep_at.min(self.now + HOLD);
        self.now + HOLD
    }

    /// Removes requests that were not repeated in time, because a client that stops waiting sends no message.
    pub(super) fn sweep(&mut self, effects: &mut Effects) {
        let now = self.now;
        self.forwarded.retain(|_, forwarded| forwarded.until > now);
        for blocked in self.blocking_queries.take_due(now) {
            match blocked.query {
                Query::Watch(watch) => self.report_progress(blocked.waiter, &watch, effects),
                Query::Events(events) => {
                    self.answer_events(blocked.waiter, &EventsAfter { waits: false, ..events }, effects);
                }
                _ => {}
            }
        }
        let is_empty = self.forwarded.is_empty() && self.blocking_queries.is_empty();
        self.sweep_at = if is_empty { Nanos::NEVER } else { now + SWEEP };
    }
}

/// Returns the subject to wait for, if the response does not yet contain what the query asks for.
fn awaited_subject(query: &Query, answer: &Answer) -> Option<Subject> {
    match (query, answer) {
        (Query::Await(task), Answer::Task(view)) if !view.state.is_final() => Some(Subject::Task(*task)),
        (Query::TaskOutcome { task, waits: true }, Answer::TaskOutcome(outcome)) => {
            (!outcome.view.state.is_final()).then_some(Subject::Task(*task))
        }
        (Query::AwaitClaim { claim, .. }, Answer::Claim(ClaimState::Waiting)) => Some(Subject::Claim(*claim)),
        (Query::AwaitNodes { known }, Answer::Nodes(nodes)) if WorkerView::sum(nodes) == *known => Some(Subject::Nodes),
        (Query::AwaitEnd { session, .. }, Answer::Ended(ended)) if ended.is_empty() => Some(Subject::Claims(*session)),
        (Query::AwaitRight { right, after }, Answer::Right(view)) if view.revision == *after => {
            Some(Subject::Right(right.clone()))
        }
        (
            Query::Shards(ShardQuery::Set { set, known } | ShardQuery::Grants { set, known }),
            Answer::Shards(ShardAnswer::Set(view)),
        ) => (Some(view.revision) == *known).then(|| Subject::Shards(set.clone())),
        (
            Query::Shards(ShardQuery::Holding { session, known, .. }),
            Answer::Shards(ShardAnswer::Holding(Some(held))),
        ) => (held.revision == *known).then_some(Subject::Member(*session)),
        (Query::Actors(ActorQuery::Mail(fetch)), Answer::Actors(ActorAnswer::Mail(Some(mail)))) => {
            (mail.holding.revision == fetch.known && mail.batches.is_empty()).then_some(Subject::Member(fetch.session))
        }
        (Query::Jobs(JobQuery::Await(_)), Answer::Jobs(JobAnswer::Job(job))) => {
            job.ended.is_none().then_some(Subject::Job(job.id))
        }
        (Query::Jobs(JobQuery::AwaitMembers(..)), Answer::Jobs(JobAnswer::Members(job, members))) => {
            (job.ended.is_none() && members.is_empty()).then_some(Subject::Job(job.id))
        }
        (
            Query::Actors(ActorQuery::Reply(_, id) | ActorQuery::SingletonReply(_, id)),
            Answer::Actors(ActorAnswer::Reply(ReplyState::Pending)),
        ) => Some(Subject::Reply(*id)),
        _ => None,
    }
}

/// The time within which a host of actors that has got its messages usually asks for more.
const BETWEEN_FETCHES: Duration = Duration::from_millis(50);

/// The size in bytes above which another copy of a write costs more than the search for the earlier one.
const LARGE_WRITE: usize = 16 * 1024;

/// The number of forwarded requests that may wait for the leader. Further ones are refused as `Busy`.
const FORWARDED_MAX: usize = 65_536;
