//! The state machine of the client: it sends the application's requests to the cluster, and retries them.
//!
//! Suppose that the application writes a key. That *call* becomes a [`PendingCall`], which has one of four phases:
//!
//! * `Queued`: the write waits in `queue` for a sequence number in the client's session, which the code calls its
//!   *place*. The cluster stores its response under that number, so a repeated write is not applied twice. A read
//!   needs no place, and skips this phase.
//! * `Asked`: the client has sent the request to one node (`ask`). Each sending is a *try*, and `turn` numbers them.
//! * `Pausing`: the try has failed, for example because the node is not the master, and the next follows a backoff.
//! * `Stranded`: there is no link to any node, so the call waits for one.
//!
//! The call ends with an answer (`on_answer`) or at its deadline (`give_up`). A try that was sent and not refused is
//! *in doubt*: it may have been applied, and an error must tell the application so.
//!
//! Start reading at `step`. The sections after it send calls, handle responses, track links and maintain sessions.
//!
//! # Numbers and sessions
//!
//! The application gives each call an id, which is the field `call` of inputs, events and `CallPurpose`. The client
//! uses a *request number* (`number`) instead, because it also makes calls of its own, which open and renew sessions.
//!
//! The session that numbers the writes is the client's *own* session. `first_incomplete` is its first sequence number
//! that still lacks a response, and tells the cluster which stored responses it may forget. The client also renews the
//! *kept* sessions, which the application has opened, for example for its locks.
//!
//! # The choice of a node
//!
//! `target` prefers the replica of this process, then the leader, and then the other linked nodes in rotation. But
//! suppose that the leader is frozen. The other nodes name it as the leader until they notice, and each try that goes
//! there costs a timeout. So three fields of a call make `target` skip a node:
//!
//! * `avoid` applies to the next try only. It is the node that has just timed out (`on_time`), or has responded that it
//!   is not the master (`retry`).
//! * `silent` applies to all further tries, until that node responds. It is the last remote node that has let a try
//!   (`on_time`) or a probe (`probe`) time out, or the leader that the local replica has lost (`on_response`).
//! * `may_ask_silent` suspends `silent` for one try. `retry` sets it at every fourth pause, if the node that
//!   responded is not the master, because the silent node may have become the leader.
//!
//! # Invariants
//!
//! * `wakes` contains every call at exactly the time that [`PendingCall::wake`] returns.
//! * A write without a place in a session is in `queue` or in `put_off`. No other call is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use super::call::{CallPhase, CallPurpose, PendingCall};
use super::in_flight_limit::InFlightLimit;
use super::keepalive::KeepAlive;
use super::message::{CallError, CallWork, Config, Denied, Input, Origin, Request, RequestBody, Response, SessionLoss};
use super::probes::Probes;
use super::session::{ActiveSession, ClientSession};
use super::timeouts::{AWAIT_TIMEOUT, WATCH_TIMEOUT};
use crate::effects::{Effects, Event};
use crate::mutants::{Bug, is_on};
use crate::types::{Nanos, NodeId, SessionId};
use tenure_state::bounds::{WINDOW, check_operation, check_query};
use tenure_state::{Answer, ClientEnd, Operation, Query, Refused};

/// The client of one process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Client {
    config: Config,
    /// Nodes to which a link is up.
    links: BTreeSet<NodeId>,
    /// The last leader that a response named.
    leader: Option<NodeId>,
    /// The node that was last chosen in the rotation over all links.
    last_in_rotation: NodeId,
    next_number: u64,
    /// All calls by request number. They are boxed, because the map moves its values whenever one leaves.
    calls: BTreeMap<u64, Box<PendingCall>>,
    /// The request number of each call of the application, by the id that the application gave the call.
    request_numbers: BTreeMap<u64, u64>,
    /// The time at which each call next needs attention, with its request number.
    wakes: BTreeSet<(Nanos, u64)>,
    session: ClientSession,
    /// The number of writes that may be in flight in the session.
    write_limit: InFlightLimit,
    /// The sessions that the client keeps alive for the application.
    keepalive: KeepAlive,
    /// Cheap reads that check whether the nodes at which queries wait, such as watches, are still alive.
    probes: Probes,
    /// Writes that wait for a place in a session, oldest first.
    queue: BTreeSet<u64>,
    /// Writes that were refused as busy, and have given up their place. They pause before they return to `queue`.
    put_off: BTreeSet<u64>,
    /// True if the session is to be closed as soon as no write of it is in flight.
    is_closing: bool,
    /// The factor by which pauses are longer while there is no master. It exceeds 1 if so many processes lose the
    /// master together that their retries would overload the next one.
    crowd_factor: u32,
}

impl Client {
    /// Creates a client without a session.
    #[must_use]
    pub fn new(mut config: Config) -> Self {
        config.timeout = config.timeout.max(TIMEOUT_MIN);
        Self {
            next_number: config.first_number,
            write_limit: InFlightLimit::new(config.timeout),
            config,
            links: BTreeSet::new(),
            leader: None,
            last_in_rotation: NodeId(0),
            calls: BTreeMap::new(),
            request_numbers: BTreeMap::new(),
            wakes: BTreeSet::new(),
            session: ClientSession::None,
            keepalive: KeepAlive::default(),
            probes: Probes::default(),
            queue: BTreeSet::new(),
            put_off: BTreeSet::new(),
            is_closing: false,
            crowd_factor: 1,
        }
    }

    /// Handles one input and adds the resulting effects to `effects`.
    pub fn step(&mut self, now: Nanos, input: Input, effects: &mut Effects) {
        match input {
            Input::Call { call, work, timeout } => self.on_call(now, call, work, timeout, effects),
            Input::Forget { call } => {
                if let Some(&number) = self.request_numbers.get(&call) {
                    self.remove_call(number);
                }
            }
            Input::Response(response) => self.on_response(now, response, effects),
            Input::LinkUp { node } => self.on_link_up(now, node, effects),
            Input::LinkDown { node } => self.on_link_down(now, node, effects),
            Input::Crowd(factor) => self.crowd_factor = factor.max(1),
            Input::MasterAnnounced => self.ask_the_new_leader(now, None, effects),
            Input::ClusterReplaced => self.on_cluster_replaced(effects),
            Input::Close => self.is_closing = true,
            Input::Tick => {}
        }
        self.on_time(now, effects);
        self.probe(now, effects);
        self.renew_kept_sessions(now, effects);
        self.advance_session(now, effects);
    }

    /// Returns the time at which [`Input::Tick`] has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        let renew = if let ClientSession::Open(open) = &self.session { open.renew_at } else { Nanos::NEVER };
        let wake = self.wakes.first().map_or(Nanos::NEVER, |&(at, _)| at);
        wake.min(renew).min(self.keepalive.next_wake()).min(self.probes.next_round())
    }

    /// Returns the number of calls of the application that have no result yet.
    #[must_use]
    pub fn under_way(&self) -> usize {
        self.request_numbers.len()
    }

    // ---- calls ----

    fn on_call(&mut self, now: Nanos, call: u64, work: CallWork, timeout: Duration, effects: &mut Effects) {
        // An application that ends a session has given up all that the session owned, so the client stops renewing it.
        if let CallWork::Write(Operation::EndSession { session, .. }) = work {
            self.end_kept_session(session, SessionLoss::Closed, effects);
        }
        let purpose = match work {
            CallWork::Write(operation) => CallPurpose::Write { call, operation, place: None, is_kept: false },
            CallWork::Keep(opening) => {
                CallPurpose::Write { call, operation: Operation::OpenSession(opening), place: None, is_kept: true }
            }
            CallWork::KeepFor(process, opening) => {
                let operation = Operation::OpenSessionFor(process, opening);
                CallPurpose::Write { call, operation, place: None, is_kept: true }
            }
            CallWork::Renew(session) => CallPurpose::RenewOnce { call, sessions: vec![session] },
            CallWork::RenewAll(sessions) => CallPurpose::RenewOnce { call, sessions },
            CallWork::Read(query, consistency) => CallPurpose::Read { call, query, consistency },
            CallWork::HandOver { to, epoch } => CallPurpose::HandOver { call, to, epoch },
        };
        let is_write = matches!(purpose, CallPurpose::Write { .. });
        if self.calls.len() >= CALLS_MAX || self.request_numbers.contains_key(&call) {
            effects.publish.push(Event::Completed { call, result: Err(CallError::Busy) });
            return;
        }
        // A request that exceeds a limit would be lost in transit, without a response.
        let checked = match &purpose {
            CallPurpose::Write { operation, .. } => check_operation(operation),
            CallPurpose::Read { query, .. } => check_query(query),
            _ => Ok(()),
        };
        if let Err(why) = checked {
            effects.publish.push(Event::Completed { call, result: Ok(Answer::Refused(why)) });
            return;
        }
        let number = self.begin(now, purpose, timeout);
        self.request_numbers.insert(call, number);
        if is_write {
            self.queue(number);
        } else {
            self.ask(now, number, effects);
        }
    }

    /// Records a new call without sending it, and returns its request number.
    fn begin(&mut self, now: Nanos, purpose: CallPurpose, timeout: Duration) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        let call = Box::new(PendingCall::new(purpose, now, timeout));
        self.wakes.insert((call.wake(), number));
        self.calls.insert(number, call);
        number
    }

    /// Sends a call to the node that is most likely to answer. Without any link, the call waits for the next one.
    fn ask(&mut self, now: Nanos, number: u64, effects: &mut Effects) {
        let Some(call) = self.calls.get(&number) else { return };
        let silent_to_skip = call.silent.filter(|_| !call.may_ask_silent);
        let Some(to) = self.target(call.avoid, silent_to_skip) else {
            self.set_phase(number, CallPhase::Stranded);
            return;
        };
        let body = match &call.purpose {
            CallPurpose::Register => RequestBody::Register { ttl: self.config.ttl },
            CallPurpose::Renew(sessions) => {
                // A renewal of the own session also tells the cluster which responses the client has received.
                let own = sessions.iter().find_map(|session| self.own_session(*session));
                RequestBody::Renew {
                    sessions: sessions.clone(),
                    heard: own.map(|own| (own.id, own.first_incomplete())),
                }
            }
            CallPurpose::RenewOnce { sessions, .. } => RequestBody::Renew { sessions: sessions.clone(), heard: None },
            CallPurpose::Read { query, consistency, .. } => {
                RequestBody::Read { query: query.clone(), consistency: *consistency }
            }
            CallPurpose::HandOver { to, epoch, .. } => RequestBody::HandOver { to: *to, epoch: *epoch },
            CallPurpose::Write { operation, place, .. } => {
                let (session, seq) = place.expect("a write is asked only with a place in a session");
                // If the session has ended, the cluster has no stored responses for it, so any number is correct.
                let first_incomplete = self.own_session(session).map_or(seq, |open| open.first_incomplete());
                RequestBody::Write { session, seq, first_incomplete, operation: operation.clone() }
            }
        };

        // Choose the time after which this try counts as unanswered.
        let timeout = match &call.purpose {
            CallPurpose::Read { query: Query::Watch(_) | Query::Events(_), .. } => {
                self.config.timeout.max(WATCH_TIMEOUT)
            }
            CallPurpose::Read { query, .. } if query.waits() => self.config.timeout.max(AWAIT_TIMEOUT),
            // Early repetitions would add to the load of a slow master. The replica reports a change of the master.
            _ if self.crowd_factor > 1 => self.config.timeout * 2,
            // A missing response is rare, and most often means that the leader is frozen. By the end of this time,
            // another node may lead.
            _ if call.silent.is_none() => self.config.timeout / 2,
            // Do not wait long for the node that did not answer: another node may begin to lead at any moment, and only
            // the other nodes can tell.
            _ if call.silent == Some(to) => self.config.timeout / 8,
            _ => self.config.timeout,
        };

        // Send the try, and record it in the call.
        if to != self.config.node && Some(to) != self.leader {
            self.last_in_rotation = to;
        }
        let origin = self.origin(number, call.turn + 1);
        effects.send(to, Request { origin, forwarded: false, body });
        self.change(number, |call| {
            call.turn += 1;
            call.ask(to, now, timeout);
            call.avoid = None;
            call.may_ask_silent = false;
        });
        // `waits_at` returns a node only for a query that waits there for a change, such as a watch. Such a query is
        // quiet anyway, so only a probe can show that the node has failed.
        if to != self.config.node && self.calls[&number].waits_at().is_some() {
            self.probes.schedule(now + self.config.timeout);
        }
    }

    /// Returns the node to ask: the replica of this process, else the leader, else the next node in the rotation. The
    /// node to avoid is asked only if the only other one is silent. The silent node is asked only if there is no other
    /// one.
    fn target(&self, avoid: Option<NodeId>, silent: Option<NodeId>) -> Option<NodeId> {
        let local = self.config.local_replica.then_some(self.config.node);
        if local.is_some() && local != avoid && local != silent {
            return local;
        }
        let leader = self.leader.filter(|leader| self.links.contains(leader));
        let after = (Bound::Excluded(self.last_in_rotation), Bound::Unbounded);
        let in_rotation = self.links.range(after).chain(self.links.iter()).copied();
        let candidates = || local.into_iter().chain(leader).chain(in_rotation.clone());
        candidates()
            .find(|node| Some(*node) != avoid && Some(*node) != silent)
            .or_else(|| candidates().find(|node| Some(*node) != silent))
            .or_else(|| candidates().next())
    }

    /// Handles the calls whose time has come: gives up those past their deadline, and sends the others again.
    fn on_time(&mut self, now: Nanos, effects: &mut Effects) {
        while let Some(&(at, number)) = self.wakes.first()
            && at <= now
        {
            let call = &self.calls[&number];
            if call.deadline <= now {
                self.give_up(now, number, effects);
                continue;
            }
            // No write waits for a session any more, so the client stops asking for one.
            if call.purpose == CallPurpose::Register && self.queue.is_empty() {
                self.remove_call(number);
                self.session = ClientSession::None;
                continue;
            }
            // A write that was refused as busy has finished its pause, and needs a new place.
            if self.put_off.remove(&number) {
                self.queue(number);
                continue;
            }
            // Either a pause has ended, or a try has timed out. A timeout affects the choice of the next node.
            if let CallPhase::Asked(node, _) = call.phase {
                if matches!(call.purpose, CallPurpose::Write { .. }) {
                    // The cluster may be overloaded, so the limit on writes in flight must take this into account.
                    self.write_limit.on_silence();
                }
                let call = &self.calls[&number];
                // Some queries, such as the wait for a task, may take long. Their timeout is no sign that the node has
                // failed.
                let is_waiting_query = matches!(&call.purpose, CallPurpose::Read { query, .. } if query.waits());
                let is_local = node == self.config.node;
                self.change(number, |call| {
                    call.avoid = (!is_waiting_query).then_some(node);
                    // Nodes that have not noticed that a leader is frozen still name it. Do not wait for it again.
                    if !is_waiting_query && !is_local {
                        call.silent = Some(node);
                    }
                });
            }
            self.ask(now, number, effects);
        }
    }

    /// Moves waiting queries away from the nodes that have not responded to a probe, and sends the next probes.
    fn probe(&mut self, now: Nanos, effects: &mut Effects) {
        if now < self.probes.next_round() {
            return;
        }
        let silent = self.probes.end_round();
        let waits = self.calls.iter().filter_map(|(&number, call)| Some((number, call.waits_at()?)));
        let waits: Vec<(u64, NodeId)> = waits.filter(|(_, node)| *node != self.config.node).collect();
        // Each node gets one probe per round. With a single link, a query could not move, so no probe is sent.
        let mut probed = BTreeSet::new();
        for (number, node) in waits {
            self.probes.schedule(now + self.config.timeout);
            if silent.contains(&node) {
                self.change(number, |call| call.silent = Some(node));
                self.ask(now, number, effects);
            } else if self.links.len() > 1 && probed.insert(node) {
                let (origin, body) = (self.origin(self.next_number, 1), self.probes.begin(self.next_number, node));
                self.next_number += 1;
                effects.send(node, Request { origin, forwarded: false, body });
            }
        }
    }

    /// Ends a call whose deadline has passed. A renewal is scheduled again.
    fn give_up(&mut self, now: Nanos, number: u64, effects: &mut Effects) {
        let leader = self.leader;
        let Some(call) = self.remove_call(number) else { return };
        // A write that has been in the queue all the time was delayed by earlier calls of this client.
        let was_queued = call.phase == CallPhase::Queued && matches!(self.session, ClientSession::Open(_));
        // `last` is the reason why the last try failed.
        let last = if was_queued { Some(Denied::Busy) } else { call.last };
        let error = CallError::Deadline { maybe_applied: call.may_be_applied(), waited: call.timeout, leader, last };
        match call.purpose {
            CallPurpose::Write { call, .. }
            | CallPurpose::Read { call, .. }
            | CallPurpose::RenewOnce { call, .. }
            | CallPurpose::HandOver { call, .. } => {
                effects.publish.push(Event::Completed { call, result: Err(error) });
            }
            CallPurpose::Register => self.session = ClientSession::None,
            CallPurpose::Renew(sessions) => {
                // Each session is either the own session or a kept one, so only one of the two calls has an effect.
                for session in sessions {
                    self.schedule_own_renewal(session, now);
                    self.keepalive.renew_next(session, now);
                }
            }
        }
    }

    // ---- responses ----

    fn on_response(&mut self, now: Nanos, response: Response, effects: &mut Effects) {
        let number = response.origin.number;
        self.probes.on_response(number);
        let Some(call) = self.calls.get(&number).filter(|_| response.origin.node == self.config.node) else { return };
        // A refusal applies only to the try that it answers. A duplicate, or a refusal that arrives after the next try
        // was sent, says nothing about the latest try, so it is ignored.
        let is_latest = response.origin.turn == call.turn && matches!(call.phase, CallPhase::Asked(..));
        let is_refusal =
            matches!(response.result, Err(_) | Ok(Answer::Refused(Refused::SessionExpired | Refused::Busy)));
        if is_refusal && !is_latest && !is_on(Bug::RefusalSpeaksForAll) {
            return;
        }
        // The replica of this process has lost the leader, so this client probably cannot reach the leader either. A
        // query that waits would not notice that for seconds, and any other replica can serve it.
        let local = self.config.node;
        if response.result == Err(Denied::NotMaster) && response.leader.is_none() && call.waits_at() == Some(local) {
            let lost = self.leader.filter(|leader| *leader != local);
            self.change(number, |call| call.silent = call.silent.or(lost));
        }
        let is_new_leader = response.leader.is_some() && response.leader != self.leader;
        self.leader = response.leader.or(self.leader);
        match response.result {
            Ok(Answer::Refused(Refused::SessionExpired)) => self.on_expired(now, number, effects),
            Ok(Answer::Refused(Refused::Busy)) => self.retry(now, number, Denied::Busy, effects),
            Ok(answer) => self.on_answer(now, number, answer, effects),
            Err(denied) => self.retry(now, number, denied, effects),
        }
        if is_new_leader {
            self.ask_the_new_leader(now, Some(number), effects);
        }
    }

    /// Sends the calls that are waiting for a leader to the new leader immediately. The call that brought the news
    /// keeps its pause, so that two nodes that name each other are not asked in a tight loop.
    fn ask_the_new_leader(&mut self, now: Nanos, messenger: Option<u64>, effects: &mut Effects) {
        let waits = |call: &PendingCall| {
            matches!(call.phase, CallPhase::Pausing(_))
                && matches!(call.last, Some(Denied::NotMaster | Denied::Unknown))
        };
        let waiting: Vec<u64> = self.calls.iter().filter(|(_, call)| waits(call)).map(|(&number, _)| number).collect();
        for number in waiting {
            if Some(number) != messenger {
                self.ask(now, number, effects);
            }
        }
    }

    /// Completes a call with the cluster's answer.
    fn on_answer(&mut self, now: Nanos, number: u64, answer: Answer, effects: &mut Effects) {
        let Some(call) = self.remove_call(number) else { return };
        let waited = call.waited(now);
        // The cluster cannot have opened or renewed a session before the call began, so it is safe to count from there.
        let lease_start = if is_on(Bug::CountsFromAnswer) { now } else { call.begun };
        match call.purpose {
            CallPurpose::Write { call, operation, is_kept, .. } => {
                self.write_limit.on_answer(waited);
                if let Operation::OpenSession(opening) | Operation::OpenSessionFor(_, opening) = &operation
                    && let (&Answer::Registered(session), true) = (&answer, is_kept)
                {
                    let until = self.keepalive.keep(session, opening.ttl, lease_start);
                    effects.publish.push(Event::Kept { session, until });
                }
                effects.publish.push(Event::Completed { call, result: Ok(answer) });
            }
            CallPurpose::Read { call, .. }
            | CallPurpose::RenewOnce { call, .. }
            | CallPurpose::HandOver { call, .. } => {
                effects.publish.push(Event::Completed { call, result: Ok(answer) });
            }
            CallPurpose::Renew(sessions) => self.on_renewed(now, lease_start, sessions, &answer, effects),
            CallPurpose::Register => {
                self.session = match answer {
                    Answer::Registered(id) => ClientSession::Open(ActiveSession::new(id, now + self.config.ttl / 3)),
                    // The session was refused: the writes that wait for it get this response.
                    refused => {
                        self.refuse_queue(&refused, effects);
                        ClientSession::None
                    }
                };
            }
        }
    }

    /// Completes all queued writes with the refusal that the request for a session has received.
    fn refuse_queue(&mut self, answer: &Answer, effects: &mut Effects) {
        for number in std::mem::take(&mut self.queue) {
            self.end_write(number, Ok(answer.clone()), effects);
        }
    }

    fn end_write(&mut self, number: u64, result: Result<Answer, CallError>, effects: &mut Effects) {
        if let Some(CallPurpose::Write { call, .. }) = self.remove_call(number).map(|call| call.purpose) {
            effects.publish.push(Event::Completed { call, result });
        }
    }

    /// Schedules the next try after a refusal or an unknown outcome. If the node was not the leader, the next try goes
    /// to another node. The replica of this process is an exception, because it learns of a new leader no later than
    /// other nodes do. So while there is no leader, three of four tries go to this replica, which keeps the load low
    /// during an election.
    fn retry(&mut self, now: Nanos, number: u64, denied: Denied, effects: &mut Effects) {
        let (local, has_local_replica) = (self.config.node, self.config.local_replica);
        let has_leader = self.leader.is_some_and(|leader| leader != local && self.links.contains(&leader));
        let factor = if denied == Denied::Busy { 1 } else { self.crowd_factor };
        self.change(number, |call| {
            if denied != Denied::Unknown {
                // This try was certainly not applied, so it is not in doubt.
                call.refuse();
            }
            call.last = Some(denied);
            let is_fourth_pause = call.has_paused_often();
            // If the nodes that respond are not the leader, the silent one may be by now.
            call.may_ask_silent = denied == Denied::NotMaster && is_fourth_pause;
            if let CallPhase::Asked(node, _) = call.phase {
                call.silent = call.silent.filter(|silent| *silent != node);
                let stays_local = has_local_replica && node == local && !has_leader && !is_fourth_pause;
                call.avoid = (denied == Denied::NotMaster && !stays_local).then_some(node);
            }
            call.phase = CallPhase::Pausing(now + call.pause(number) * factor);
        });
        if denied == Denied::Busy {
            self.put_off(number, effects);
        }
    }

    /// Lets a write that was certainly refused as busy give up its place in the session while it pauses. Sequence
    /// numbers may run only `WINDOW` ahead of the oldest unanswered one, so a write that kept its place would soon
    /// block all later writes.
    ///
    /// At most [`PUT_OFF_MAX`] writes are put off. Beyond that, a task submission fails as busy; other writes keep
    /// their place, because the cluster may still accept them.
    fn put_off(&mut self, number: u64, effects: &mut Effects) {
        let Some(PendingCall { purpose: CallPurpose::Write { operation, .. }, .. }) =
            self.calls.get(&number).map(Box::as_ref).filter(|call| call.tries_in_doubt() == 0)
        else {
            return;
        };
        if self.put_off.len() < PUT_OFF_MAX {
            self.give_up_place(number);
            self.put_off.insert(number);
        } else if operation.submission().is_some() || matches!(operation, Operation::Replay(_)) {
            self.end_write(number, Err(CallError::Busy), effects);
        }
    }

    /// Handles the end of the session. A write goes into a new session if no other try of it may have been done.
    /// Otherwise its outcome is unknown.
    fn on_expired(&mut self, now: Nanos, number: u64, effects: &mut Effects) {
        let Some(call) = self.calls.get(&number) else { return };
        let unknown_tries = call.tries_in_doubt();
        match call.purpose {
            CallPurpose::Write { place: Some((session, _)), .. } => {
                self.forget_own_session(session);
                // The try that has just been refused is still counted, so only a second one is in doubt.
                if unknown_tries > 1 {
                    return self.end_write(number, Err(CallError::SessionExpired { maybe_applied: true }), effects);
                }
                self.give_up_place(number);
                self.queue(number);
            }
            _ => self.retry(now, number, Denied::Unknown, effects),
        }
    }

    /// Gives up all sessions, because the nodes belong to another cluster than before. Nothing is sent about these
    /// sessions, because that cluster gives their ids to other clients.
    fn on_cluster_replaced(&mut self, effects: &mut Effects) {
        for number in self.calls_in_phase(|_| true) {
            let call = &self.calls[&number];
            match call.purpose {
                // The session has ended with its cluster.
                CallPurpose::Write { operation: Operation::EndSession { cause: ClientEnd::Closed, .. }, .. } => {
                    self.end_write(number, Ok(Answer::Ok), effects);
                }
                CallPurpose::Write { place: Some(_), .. } if call.may_be_applied() => {
                    self.end_write(number, Err(CallError::SessionExpired { maybe_applied: true }), effects);
                }
                CallPurpose::Write { place: Some(_), .. } => {
                    self.give_up_place(number);
                    self.queue(number);
                }
                CallPurpose::Renew(_) => drop(self.remove_call(number)),
                _ => {}
            }
        }
        if let ClientSession::Open(open) = &self.session {
            self.forget_own_session(open.id);
        }
        for session in self.keepalive.sessions() {
            self.end_kept_session(session, SessionLoss::Gone, effects);
        }
    }

    /// Takes the place in the session from a write that was certainly not done. It will get another number.
    fn give_up_place(&mut self, number: u64) {
        let Some(call) = self.calls.get_mut(&number) else { return };
        // Reset the counts of sent and refused tries, so that none is in doubt.
        call.start_over();
        let CallPurpose::Write { place, .. } = &mut call.purpose else { return };
        if let (ClientSession::Open(open), Some((id, seq))) = (&mut self.session, place.take())
            && open.id == id
        {
            open.complete(seq);
        }
    }

    /// Lets a write wait for a place in a session.
    fn queue(&mut self, number: u64) {
        self.set_phase(number, CallPhase::Queued);
        self.queue.insert(number);
    }

    // ---- links ----

    fn on_link_up(&mut self, now: Nanos, node: NodeId, effects: &mut Effects) {
        self.links.insert(node);
        for number in self.calls_in_phase(|phase| phase == CallPhase::Stranded) {
            self.ask(now, number, effects);
        }
    }

    fn on_link_down(&mut self, now: Nanos, node: NodeId, effects: &mut Effects) {
        self.links.remove(&node);
        self.leader = self.leader.filter(|&leader| leader != node);
        for number in self.calls_in_phase(|phase| matches!(phase, CallPhase::Asked(asked, _) if asked == node)) {
            self.ask(now, number, effects);
        }
    }

    fn calls_in_phase(&self, is_wanted: impl Fn(CallPhase) -> bool) -> Vec<u64> {
        self.calls.iter().filter(|(_, call)| is_wanted(call.phase)).map(|(&number, _)| number).collect()
    }

    // ---- the session ----

    /// Opens a session if a write waits for one, gives places to writes, renews the session and closes it.
    fn advance_session(&mut self, now: Nanos, effects: &mut Effects) {
        match &self.session {
            ClientSession::None if self.queue.is_empty() => self.is_closing = false,
            ClientSession::None => {
                let number = self.begin(now, CallPurpose::Register, FOREVER);
                self.session = ClientSession::Opening(number);
                self.ask(now, number, effects);
            }
            ClientSession::Opening(_) => {}
            ClientSession::Open(_) => {
                self.assign_places(now, effects);
                self.renew_own_session(now, effects);
                self.close(effects);
            }
        }
    }

    /// Gives queued writes their sequence numbers and sends them, oldest first, as far as the limit allows.
    fn assign_places(&mut self, now: Nanos, effects: &mut Effects) {
        while let Some(&number) = self.queue.first() {
            let is_too_late = self.is_too_late(now, number);
            let ClientSession::Open(open) = &mut self.session else { return };
            if open.in_flight() >= self.write_limit.limit() {
                return;
            }
            if is_too_late {
                self.end_write(number, Err(CallError::Busy), effects);
                continue;
            }
            // `take` returns the next sequence number, unless it is too far ahead of the oldest unanswered write.
            let Some(seq) = open.take() else { return };
            let id = open.id;
            self.queue.remove(&number);
            self.change(number, |call| {
                if let CallPurpose::Write { place, .. } = &mut call.purpose {
                    *place = Some((id, seq));
                }
            });
            self.ask(now, number, effects);
        }
    }

    /// Returns true if the queue is long and a write has little time left. If it were sent at this point, it might time
    /// out with an unknown outcome. It is better to refuse it as busy, because the caller then knows that it was not
    /// done.
    fn is_too_late(&self, now: Nanos, number: u64) -> bool {
        // The queue is usually short, and this is checked before each write.
        if self.queue.len() <= self.write_limit.limit() {
            return false;
        }
        let is_late = |call: &PendingCall| call.deadline < now + self.config.timeout.min(call.timeout / 4);
        self.calls.get(&number).is_some_and(|call| !call.may_be_applied() && is_late(call))
    }

    /// Renews the client's own session if that is due. The response schedules the next renewal.
    fn renew_own_session(&mut self, now: Nanos, effects: &mut Effects) {
        let ClientSession::Open(open) = &mut self.session else { return };
        if open.renew_at > now {
            return;
        }
        open.renew_at = Nanos::NEVER;
        let sessions = vec![open.id];
        self.ask_to_renew(now, sessions, self.config.ttl, effects);
    }

    fn ask_to_renew(&mut self, now: Nanos, sessions: Vec<SessionId>, timeout: Duration, effects: &mut Effects) {
        let number = self.begin(now, CallPurpose::Renew(sessions), timeout);
        self.ask(now, number, effects);
    }

    /// Closes the session if the application wants that and no write is left. The client does not wait for a response:
    /// if the message is lost, the session expires.
    fn close(&mut self, effects: &mut Effects) {
        let ClientSession::Open(open) = &mut self.session else { return };
        if !self.is_closing || !open.is_idle() || !self.queue.is_empty() || !self.put_off.is_empty() {
            return;
        }
        let session = open.id;
        let (first_incomplete, seq) = (open.first_incomplete(), open.take().expect("an idle session has room"));
        let number = self.next_number;
        self.next_number += 1;
        if let Some(to) = self.target(None, None) {
            let body = RequestBody::Write { session, seq, first_incomplete, operation: Operation::Close };
            effects.send(to, Request { origin: self.origin(number, 1), forwarded: false, body });
        }
        self.forget_own_session(session);
        self.is_closing = false;
    }

    /// Renews the kept sessions, and reports those that have ended without a renewal.
    fn renew_kept_sessions(&mut self, now: Nanos, effects: &mut Effects) {
        if now < self.keepalive.next_wake() {
            return;
        }
        for session in self.keepalive.take_ended(now) {
            effects.publish.push(Event::Ended { session, why: SessionLoss::Silence });
        }
        loop {
            let sessions = self.keepalive.take_due(now);
            // The shortest TTL is the timeout of the renewal. There is none when no further session is due.
            let Some(timeout) = self.keepalive.shortest(&sessions) else { return };
            self.ask_to_renew(now, sessions, timeout, effects);
        }
    }

    /// Handles the response to a renewal. `lease_start` is the time from which the TTL of the sessions counts.
    fn on_renewed(
        &mut self,
        now: Nanos,
        lease_start: Nanos,
        sessions: Vec<SessionId>,
        answer: &Answer,
        effects: &mut Effects,
    ) {
        for session in sessions {
            match answer {
                Answer::Renewed { ended } if ended.contains(&session) => {
                    self.forget_own_session(session);
                    self.end_kept_session(session, SessionLoss::Gone, effects);
                }
                Answer::Renewed { .. } => {
                    self.schedule_own_renewal(session, now + self.config.ttl / 3);
                    if let Some(until) = self.keepalive.renewed(session, lease_start) {
                        effects.publish.push(Event::Kept { session, until });
                    }
                }
                // This is not a valid response to a renewal. The next try may get one.
                _ => {
                    self.schedule_own_renewal(session, now + self.config.timeout);
                    self.keepalive.renew_next(session, now + self.config.timeout);
                }
            }
        }
    }

    /// Stops renewing a session of the application, and reports its end.
    fn end_kept_session(&mut self, session: SessionId, why: SessionLoss, effects: &mut Effects) {
        if self.keepalive.forget(session) {
            effects.publish.push(Event::Ended { session, why });
        }
    }

    /// Schedules the next renewal of the client's own session, if it has this id.
    fn schedule_own_renewal(&mut self, session: SessionId, at: Nanos) {
        if let ClientSession::Open(open) = &mut self.session
            && open.id == session
        {
            open.renew_at = at;
        }
    }

    /// Forgets the client's own session, if it has this id.
    fn forget_own_session(&mut self, session: SessionId) {
        if self.own_session(session).is_some() {
            self.session = ClientSession::None;
        }
    }

    /// Returns the client's own session, if it is open and has this id.
    fn own_session(&self, session: SessionId) -> Option<&ActiveSession> {
        match &self.session {
            ClientSession::Open(open) if open.id == session => Some(open),
            _ => None,
        }
    }

    // ---- bookkeeping ----

    /// Changes a call and updates `wakes`.
    fn change(&mut self, number: u64, change: impl FnOnce(&mut PendingCall)) {
        let Some(call) = self.calls.get_mut(&number) else { return };
        let before = call.wake();
        change(call);
        let after = call.wake();
        if before != after {
            self.wakes.remove(&(before, number));
            self.wakes.insert((after, number));
        }
    }

    fn set_phase(&mut self, number: u64, phase: CallPhase) {
        self.change(number, |call| call.phase = phase);
    }

    /// Removes a call from all collections.
    fn remove_call(&mut self, number: u64) -> Option<Box<PendingCall>> {
        let call = self.calls.remove(&number)?;
        self.wakes.remove(&(call.wake(), number));
        self.queue.remove(&number);
        self.put_off.remove(&number);
        match &call.purpose {
            CallPurpose::Write { call, place, .. } => {
                self.request_numbers.remove(call);
                if let (ClientSession::Open(open), &Some((id, seq))) = (&mut self.session, place)
                    && open.id == id
                {
                    open.complete(seq);
                }
            }
            CallPurpose::Read { call, .. }
            | CallPurpose::RenewOnce { call, .. }
            | CallPurpose::HandOver { call, .. } => {
                self.request_numbers.remove(call);
            }
            CallPurpose::Register | CallPurpose::Renew(_) => {}
        }
        Some(call)
    }

    fn origin(&self, number: u64, turn: u32) -> Origin {
        Origin { node: self.config.node, number, turn }
    }
}

/// The number of writes that may be put off without a place in the session.
pub const PUT_OFF_MAX: usize = WINDOW as usize;

/// The number of calls that may be in progress, including those that wait in the queue. This is enough to wait for that
/// many tasks concurrently.
pub const CALLS_MAX: usize = 65_536;

/// The lower limit of [`Config::timeout`]. No response comes sooner.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// A timeout that is longer than any process lives.
const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);
