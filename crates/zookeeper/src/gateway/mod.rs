//! The gateway: the ZooKeeper server of one node.
//!
//! It is a state machine without I/O. Its driver passes in the bytes that clients have sent, and carries out the
//! effects. A connection executes its requests strictly in order:
//!
//! * Writes go through the log. All writes that wait on a connection, and the reads between them, go into one *call*,
//!   a request of the gateway to the cluster.
//! * Other reads are answered from a copy of the tree. The replica keeps it up to date with *news*: a newer copy,
//!   together with the changes that led to it.
//!
//! The copy may lag. Suppose that a client reads a znode after another client's write has been acknowledged at another
//! node. The read must see that write. So each request gets a *ticket*, its number in the order of arrival, and a read
//! waits for a *proof* that the copy is new enough for its ticket (see `freshness`). Here, `query` asks the cluster for
//! its current revision, and the read is answered once the copy has reached that revision. While this node holds the
//! leader's lease, no such query is needed.
//!
//! `step` handles one input. Whatever concerns a connection goes through `with`, which changes the connection and then
//! executes its waiting requests (`advance`). At the end of the step, `flush` sends the replies, `renew` renews the
//! clients' sessions, and `query` asks for a proof. The *ensemble* is ZooKeeper's word for the cluster.
//!
//! # Invariants
//!
//! * Replies have the order of the requests. Only the replies to pings may overtake others.
//! * The events of a change are sent before any reply that shows the change, and after the reply that set the watch.
//! * A read sees the earlier writes of its connection, and none of the later ones.
//! * If the outcome of a write is unknown, or if changes were missed, the connection is closed. That is how
//!   ZooKeeper's clients learn it.
//! * A connection that has waited for the copy of the tree for a session timeout is closed at its next ping.
//! * The memory of all connections is bounded by [`Config::max_bytes`], plus the work of one step.

mod batch;
mod connection;
mod events;
mod freshness;
mod io;
mod logins;
mod requests;
mod session_renewals;
mod sessions;

pub use io::{Config, ConnectionId, Effect, EnsembleView, Input, ServerMode, Service};

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::{Nanos, SessionId, UnixTime};
use tenure_state::{Answer, Query};

use self::connection::{Arrival, ConnectionPhase, GatewayConnection};
use self::freshness::{ArrivalTicket, FreshTickets};
use crate::acl::{self, AuthIdentity};
use crate::jaas::Users;
use crate::watches::WatchTable;
use crate::wire::{Request, op, take_frame};
use crate::words::{self, ConnectionInfo, GatewayCounts, Latency, ServerStats};
use crate::znodes::Znodes;

/// The ZooKeeper server of one node.
#[derive(Debug, Default)]
pub struct Gateway {
    config: Config,
    ensemble: EnsembleView,
    users: Users,
    znodes: Znodes,
    /// The end of the lease that guarantees that the copy of the tree is current.
    current_until: Nanos,
    freshness: FreshTickets,
    watches: WatchTable,
    /// The time until which the gateway expects watches, because it has recently had watches, or reads between the
    /// writes of a batch, which may set watches.
    watched_until: Nanos,
    connections: BTreeMap<ConnectionId, GatewayConnection>,
    /// The connection of each session that is known to the cluster.
    sessions: BTreeMap<SessionId, ConnectionId>,
    /// Connections that wait for a newer copy of the tree, or for the proof that it is new enough.
    waiting: BTreeSet<ConnectionId>,
    /// Connections that have changed in this step.
    touched: BTreeSet<ConnectionId>,
    /// The next deadline of each connection. A connection's field `listed` has the deadline and the size with which it
    /// is counted here and in `bytes`, so that `flush` can replace them.
    deadlines: BTreeSet<(Nanos, ConnectionId)>,
    /// The memory of all connections, in bytes.
    bytes: usize,
    /// The calls in flight, by their numbers.
    calls: BTreeMap<u64, CallReason>,
    last_call: u64,
    /// The sessions that are due for the next renewal.
    due: BTreeSet<SessionId>,
    /// The earliest time of the next renewal of sessions. It is `NEVER` while a renewal is in flight.
    renew_at: Nanos,
    /// The earliest time of the next query that proves the copy fresh. It is `NEVER` while a query is in flight.
    query_at: Nanos,
    counts: GatewayCounts,
    latency: Latency,
    /// The time since which this node has had its service and its role.
    serves_since: Nanos,
    /// The times and the effects of the current step.
    now: Nanos,
    date: UnixTime,
    effects: Vec<Effect>,
}

/// The reason for a call.
#[derive(Debug)]
enum CallReason {
    /// A connection waits for it. It was sent after the request with this ticket had arrived.
    Connection(ConnectionId, ArrivalTicket),
    /// It proves the freshness of the copy up to this ticket.
    Query(ArrivalTicket),
    /// It renews these sessions, and was sent at this time.
    Renewal(Vec<SessionId>, Nanos),
}

/// The end of a connection, with a line for the log if it needs one.
struct HangUp(Option<String>);

impl Gateway {
    /// Creates a gateway without connections. It serves nothing before [`Input::Ensemble`] allows it.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self { config, ..Self::default() }
    }

    /// Handles one input and adds the resulting effects to `effects`. `date` is the wall clock.
    pub fn step(&mut self, now: Nanos, date: UnixTime, input: Input<'_>, effects: &mut Vec<Effect>) {
        (self.now, self.date) = (now, date);
        self.on_time();
        match input {
            Input::Opened { id, peer, password, subject } => {
                self.on_opened(id, GatewayConnection::new(peer, password, now), subject)
            }
            Input::Received(id, bytes) => {
                self.with(id, |gateway, connection| gateway.on_received(id, connection, bytes))
            }
            Input::Sent(id, bytes) => self.with(id, |_, connection| {
                connection.unsent = connection.unsent.saturating_sub(bytes);
                Ok(())
            }),
            Input::Closed(id) => self.hang_up(id, None),
            Input::News(news) => self.on_news(news),
            Input::Answered(call, answer) => self.on_answered(call, answer),
            Input::Ensemble(ensemble) => self.on_ensemble(ensemble),
            Input::Users(users) => self.users = users,
            Input::Tick => {}
        }
        // The request or the write of one connection can be the proof for the reads of others.
        if self.freshness.take_progress() {
            self.wake_waiting();
        }
        if !self.watches.is_empty() {
            self.watched_until = now + WATCH_AGAIN;
        }
        self.flush();
        self.renew();
        self.query();
        effects.append(&mut self.effects);
    }

    /// Returns the time at which [`Input::Tick`] has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        let first = self.deadlines.first().map(|(deadline, _)| *deadline);
        let renewal = (!self.due.is_empty()).then_some(self.renew_at);
        let query = self.freshness.needs_query().then_some(self.query_at);
        [first, renewal, query].into_iter().flatten().min().unwrap_or(Nanos::NEVER)
    }

    /// Returns true if the gateway needs each change of the tree immediately, because a client watches or waits.
    /// Otherwise the news can wait until the next input.
    #[must_use]
    pub fn is_eager(&self) -> bool {
        self.now < self.watched_until || !self.waiting.is_empty()
    }

    /// Returns the number of connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.connections.len()
    }

    /// Returns the memory of all connections, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Handles the connections whose deadlines have passed: closes those that have timed out, and continues the others.
    fn on_time(&mut self) {
        while let Some(&(_, id)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= self.now) {
            self.deadlines.pop_first();
            self.with(id, |gateway, connection| {
                let (indexed_deadline, _) = &mut connection.listed;
                *indexed_deadline = Nanos::NEVER;
                // `end` is the deadline of the handshake, or the time from which the session may have expired.
                if connection.end() <= gateway.now { Err(HangUp(None)) } else { Ok(()) }
            });
        }
    }

    fn on_opened(&mut self, id: ConnectionId, mut connection: GatewayConnection, subject: Option<String>) {
        let is_full = self.connections.len() >= self.config.max_connections;
        // If the client has shown a certificate, its subject becomes one of the client's identities.
        let admit =
            |subject: String| acl::admit(&mut connection.caller, AuthIdentity::X509(&subject), &self.config.supers);
        let admitted = subject.filter(|subject| !subject.is_empty()).map_or(Ok(()), admit);
        self.connections.insert(id, connection);
        self.touched.insert(id);
        if is_full {
            self.counts.rejected += 1;
            self.hang_up(id, Some(format!("this node has {} connections already", self.config.max_connections)));
        } else if admitted.is_err() {
            self.hang_up(id, Some("the subject of its certificate is too long".to_owned()));
        }
    }

    fn on_received(
        &mut self,
        id: ConnectionId,
        connection: &mut GatewayConnection,
        bytes: &[u8],
    ) -> Result<(), HangUp> {
        connection.received.extend_from_slice(bytes);
        self.counts.bytes_received += bytes.len() as u64;
        let len = connection.received.len();
        if matches!(connection.phase, ConnectionPhase::Greeting) {
            // A four-letter word, such as `ruok`, is a monitoring command in place of the first frame.
            if let Some(word) = connection.received.first_chunk().and_then(words::parse) {
                let answer = words::answer(word, &self.stats(connection));
                if word == words::RESET {
                    self.reset_stats();
                }
                connection.out.extend_from_slice(answer.as_bytes());
                return Err(HangUp(None));
            }
            let Some(frame) = take_frame(&mut connection.received, HELLO_MAX)? else { return Ok(()) };
            self.on_hello(id, connection, &frame)?;
        }

        // Queue all complete requests. Pings are only counted, because their replies may overtake others.
        while let Some(frame) = self.take_request(connection)? {
            connection.traffic.received += 1;
            self.note_sign_of_life(connection);
            match Request::header(&frame)? {
                (_, op::PING) => connection.pings += 1,
                (xid, op) => {
                    connection.requests.push(Arrival { xid, op, frame, ticket: self.freshness.issue(), at: self.now })
                }
            }
        }
        if connection.received.len() < len {
            // Copies the remaining bytes. Otherwise they would keep the whole buffer allocated, although their capacity
            // does not show that.
            connection.received = connection.received[..].into();
        }
        // Under the leader's lease, the copy is current for all requests that have arrived.
        if self.now < self.current_until {
            self.freshness.prove_all();
        }
        Ok(())
    }

    fn take_request(&mut self, connection: &mut GatewayConnection) -> Result<Option<Bytes>, HangUp> {
        take_frame(&mut connection.received, self.config.max_request).map_err(|error| {
            self.counts.too_large += 1;
            HangUp(Some(format!("{error}; --zookeeper-max-request sets it")))
        })
    }

    fn on_answered(&mut self, call: u64, answer: Option<Answer>) {
        match (self.calls.remove(&call), answer) {
            (Some(CallReason::Connection(id, ticket)), answer) => {
                self.with(id, |gateway, connection| gateway.on_outcome(connection, ticket, answer));
            }
            (Some(CallReason::Query(ticket)), Some(Answer::Summary(summary))) => {
                self.query_at = self.now;
                // The requests up to this ticket may be answered as soon as the copy has reached this revision.
                self.freshness.prove_at(summary.revision, ticket);
                self.wake_waiting();
            }
            (Some(CallReason::Query(_)), _) => {
                self.query_at = self.now + RETRY_PAUSE;
                self.freshness.ask_again();
            }
            (Some(CallReason::Renewal(sessions, sent)), answer) => self.on_renewed(&sessions, sent, answer),
            (None, _) => {}
        }
    }

    /// Changes a connection, and then executes its requests as far as possible.
    fn with(&mut self, id: ConnectionId, change: impl FnOnce(&mut Self, &mut GatewayConnection) -> Result<(), HangUp>) {
        let Some(mut connection) = self.connections.remove(&id) else { return };
        let result = change(self, &mut connection).and_then(|()| self.advance(id, &mut connection));
        self.connections.insert(id, connection);
        self.touched.insert(id);
        if let Err(HangUp(why)) = result {
            self.hang_up(id, why);
        }
    }

    /// Continues the connections that wait for the tree.
    fn wake_waiting(&mut self) {
        // Report the revision of the copy, and clear the flag for progress, because all connections are woken here.
        self.freshness.reach(self.znodes.tree.revision());
        self.freshness.take_progress();
        for id in std::mem::take(&mut self.waiting) {
            self.with(id, |_, _| Ok(()));
        }
    }

    /// Closes a connection after the replies that it has already. Its session stays.
    fn hang_up(&mut self, id: ConnectionId, why: Option<String>) {
        let Some(connection) = self.connections.remove(&id) else { return };
        self.leave_session(id, &connection);
        self.watches.forget(id);
        self.waiting.remove(&id);
        let (indexed_deadline, counted_bytes) = connection.listed;
        self.deadlines.remove(&(indexed_deadline, id));
        self.bytes -= counted_bytes;
        self.counts.past.add(connection.traffic);
        let peer = connection.peer;
        self.effects.extend(why.map(|why| Effect::Note(format!("closed the connection of {peer}: {why}"))));
        self.effects.extend((!connection.out.is_empty()).then(|| Effect::Send(id, connection.out.freeze())));
        self.effects.push(Effect::Close(id));
    }

    /// Closes the connections that meet a condition.
    fn hang_up_if(&mut self, should_close: impl Fn(&GatewayConnection) -> bool) {
        let closing = self.connections.iter().filter(|(_, connection)| should_close(connection));
        closing.map(|(id, _)| *id).collect::<Vec<_>>().into_iter().for_each(|id| self.hang_up(id, None));
    }

    /// Hands over the output of this step, and updates deadlines and sizes.
    fn flush(&mut self) {
        while let Some(id) = self.touched.pop_first() {
            let Some(connection) = self.connections.get_mut(&id) else { continue };
            if !connection.out.is_empty() {
                connection.unsent += connection.out.len();
                self.counts.bytes_sent += connection.out.len() as u64;
                self.effects.push(Effect::Send(id, std::mem::take(&mut connection.out).freeze()));
            }
            // The driver stops reading from a connection while too many of its requests wait.
            if connection.is_full() != connection.is_paused {
                connection.is_paused = !connection.is_paused;
                self.effects.push(if connection.is_paused { Effect::Pause(id) } else { Effect::Resume(id) });
            }
            connection.shrink();
            let (deadline, bytes) = (connection.next_deadline(), connection.bytes() + self.watches.bytes_of(id));
            let (old_deadline, old_bytes) = std::mem::replace(&mut connection.listed, (deadline, bytes));
            if old_deadline != deadline {
                self.deadlines.remove(&(old_deadline, id));
                self.deadlines.insert((deadline, id));
            }
            self.bytes = self.bytes - old_bytes + bytes;
        }
        while self.bytes > self.config.max_bytes {
            // Close the connection that uses the most memory, which is the second part of `listed`.
            let sizes = self.connections.iter().map(|(id, connection)| (connection.listed.1, *id));
            let Some((bytes, id)) = sizes.max() else { break };
            let limit = self.config.max_bytes;
            let why = format!("its requests, unread replies and watches take {bytes} bytes, and all may take {limit}");
            self.hang_up(id, Some(why));
        }
    }

    /// Asks for the revision of the cluster, if a read needs it. One query serves all reads that wait.
    fn query(&mut self) {
        if self.freshness.needs_query() && self.query_at <= self.now {
            self.query_at = Nanos::NEVER;
            let purpose = CallReason::Query(self.freshness.ask());
            self.call(purpose, CallWork::Read(Query::Summary, Consistency::Linearizable), TIMEOUT);
        }
    }

    /// Sends a request to the cluster. `on_answered` gets the response, and looks up its `purpose`.
    fn call(&mut self, purpose: CallReason, work: CallWork, timeout: Duration) {
        self.last_call += 1;
        self.calls.insert(self.last_call, purpose);
        self.effects.push(Effect::Call { call: self.last_call, work, timeout });
    }

    fn reset_stats(&mut self) {
        (self.counts, self.latency) = Default::default();
        self.connections.values_mut().for_each(|connection| connection.traffic = words::Traffic::default());
    }

    /// Collects the statistics for a four-letter word that the connection `asker` has sent.
    fn stats<'a>(&'a self, asker: &'a GatewayConnection) -> ServerStats<'a> {
        let client = |(id, connection): (&ConnectionId, &GatewayConnection)| ConnectionInfo {
            id: *id,
            peer: connection.peer,
            traffic: connection.traffic,
            outstanding: connection.outstanding(),
            // A read-only session has no `current` connection in the replicated state.
            is_local: connection.session.as_ref().is_some_and(|session| session.current.is_none()),
            session: connection.session.as_ref().map(|session| (session.id, session.lease.timeout())),
        };
        ServerStats {
            config: &self.config,
            ensemble: &self.ensemble,
            tree: &self.znodes.tree,
            clients: self.connections.iter().map(client).collect(),
            counts: self.counts,
            latency: self.latency,
            watches: &self.watches,
            asker: &asker.caller,
            uptime: self.now.since(self.serves_since),
        }
    }
}

impl<E: std::error::Error> From<E> for HangUp {
    fn from(error: E) -> Self {
        Self(Some(error.to_string()))
    }
}

/// The maximum size of the first frame, in bytes. A valid one has 45.
const HELLO_MAX: usize = 1024;

/// The time after which a query or a renewal is sent again.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The time in which a client is expected to set a watch again after it has fired. For this long, the node keeps asking
/// the leader to report each commit immediately, because asking again would take a round trip.
const WATCH_AGAIN: Duration = Duration::from_secs(2);

/// The pause after a query or a renewal has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
