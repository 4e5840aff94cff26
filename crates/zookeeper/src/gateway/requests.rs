//! Requests: a connection executes them in order, reads from the copy of the tree and writes through the log.
//!
//! This is the part of `Gateway` that works through the requests of one ZooKeeper client. Begin with `advance`, which
//! repeats `do_next_work` until the connection has to wait. That function and its helpers return true if they have made
//! progress, and false if the connection has to wait. The error `HangUp` closes the connection, and may carry a line
//! for the node's log.
//!
//! # Writes
//!
//! A write takes the connection through these phases:
//!
//! 1. `Ready`: `execute_next` sends the write to the cluster, in a *call*.
//! 2. `Calling`: the connection waits until `on_outcome` brings the response.
//! 3. `Settling`: the gateway's copy of the tree may have to catch up, because the watch events of a write must reach
//!    the client before its reply. `reply_to_call` then sends the reply, and the connection is `Ready` again.
//!
//! # Reads
//!
//! Suppose that another client's write was just acknowledged, and this node's copy of the tree still lacks it. A read
//! must then wait. So each request gets a *ticket*, its number in the order of arrival, and `self.freshness` tracks up
//! to which ticket the copy is *proven* to be new enough. For example, if a call that was sent after the read arrived
//! returns revision 70, the read's ticket is proven as soon as the copy has reached revision 70.
//!
//! Consecutive requests of a connection go to the log as one *batch*. If a client sends a write, a read and another
//! write, the read must see only the first write. So it is answered from a *read point*, a copy of the tree between the
//! two writes, which this node's replica delivers.
//!
//! # Replies
//!
//! A reply carries an *xid*, the client's number for the request, and a *zxid*, which is ZooKeeper's name for a
//! revision. The client takes each reply as a sign that its session is alive. So `may_reply` holds replies back unless
//! the session's *lease*, the time for which the gateway knows that the session is alive, allows them.

use std::time::Duration;

use tenure_protocol::text::{MAX_QUOTE, abridged};
use tenure_protocol::wire::MAX_TREE_COMMAND;
use tenure_protocol::{Revision, SessionId};
use tenure_state::{Answer, Refused, TreeBatch, TreeOperation, TreeResult};

use super::batch::{BatchLimits, NextSend, PendingWrite, RequestBatch};
use super::connection::{Arrival, ClusterCall, ClusterCallOutcome, ConnectionPhase, GatewayConnection};
use super::freshness::ArrivalTicket;
use super::session_renewals::SessionRenewals;
use super::{ConnectionId, Effect, Gateway, HangUp, WATCH_AGAIN, sessions};
use crate::wire::{Code, PING_XID, Reply, Request, op};
use crate::writes::has_no_error_code;
use crate::znodes::{ReadContext, Znodes};

impl Gateway {
    /// Executes the requests of a connection until one has to wait.
    pub(super) fn advance(&mut self, id: ConnectionId, connection: &mut GatewayConnection) -> Result<(), HangUp> {
        // A connection rests after an expensive read, so that it does not starve the others (see `read`). It is
        // congested while too many of its replies are unsent.
        connection.rests_until.take_if(|until| *until <= self.now);
        while !connection.is_congested() && connection.rests_until.is_none() && self.do_next_work(id, connection)? {}
        // Include the session in the next renewal, if one is due.
        if let Some(session) = &mut connection.session
            && session.lease.take_due(self.now)
        {
            self.due.insert(session.id);
        }
        Ok(())
    }

    /// Records the response to the call of a connection, which moves it from `Calling` to `Settling`. `answer` is
    /// `None` if no response has come in time.
    pub(super) fn on_outcome(
        &mut self,
        connection: &mut GatewayConnection,
        ticket: ArrivalTicket,
        answer: Option<Answer>,
    ) -> Result<(), HangUp> {
        let ConnectionPhase::Calling(call) = std::mem::replace(&mut connection.phase, ConnectionPhase::Ready) else {
            return Err(HangUp(None));
        };
        // Find the revision at which the call took effect. `hello` is the client's request to open or resume a session.
        let (revision, outcome) = match (call, answer) {
            (ClusterCall::Connect(hello, timeout, called_at), Some(Answer::Connected(recorded))) => {
                let lease = SessionRenewals::new(timeout, called_at);
                (recorded.since, ClusterCallOutcome::Connected(hello, lease, recorded))
            }
            (ClusterCall::Connect(hello, ..), Some(Answer::Refused(Refused::NoSession(_)))) => {
                return Err(sessions::expired(connection, hello));
            }
            (ClusterCall::Write, Some(Answer::TreeChanged(done))) => {
                if !connection.batch.finish(done.results) {
                    return Err(HangUp(Some("the cluster has answered other writes".into())));
                }
                (done.revision, ClusterCallOutcome::Written)
            }
            (ClusterCall::Close(xid), Some(Answer::Written(revision))) => (revision, ClusterCallOutcome::Closed(xid)),
            // The session has ended or moved.
            (_, Some(Answer::Refused(Refused::NoSession(_)))) => return Err(HangUp(None)),
            (_, Some(Answer::Refused(why))) => return Err(why.into()),
            (_, _) => return Err(HangUp(Some("the cluster did not answer in time".into()))),
        };
        // The call was sent after the request with this ticket had arrived. So its revision proves the ticket as soon
        // as the copy has reached that revision, which may be the case already.
        self.freshness.prove_at(revision, ticket);
        self.freshness.reach(self.znodes.tree.revision());
        connection.phase = ConnectionPhase::Settling(revision, outcome);
        Ok(())
    }

    /// Does the next piece of work for a connection: answers a ping, sends a reply, or starts a call to the cluster.
    /// Returns false if the connection has to wait.
    fn do_next_work(&mut self, id: ConnectionId, connection: &mut GatewayConnection) -> Result<bool, HangUp> {
        let newest = self.znodes.tree.revision();

        // Pings are answered ahead of the other requests.
        if connection.pings > 0 && connection.session.is_some() && connection.may_reply(self.now) {
            connection.pings -= 1;
            // The client takes the zxid of a reply to mean that it has all events up to that revision. That is not
            // certain while a request is queued (`next`), or while a batch holds events back.
            let has_all_events = connection.next().is_none() && connection.batch.held_events().is_none();
            let revision = if has_all_events { newest } else { NO_NEW_ZXID };
            connection.reply(PING_XID, revision, &Ok(Reply::Empty));
            return Ok(true);
        }

        let has_progressed = match connection.phase {
            // The client has not asked for a session yet, or the cluster has not responded yet.
            ConnectionPhase::Greeting | ConnectionPhase::Calling(_) => false,
            // The replica has not delivered the read points for the reads in the batch yet.
            ConnectionPhase::Settling(..) if connection.batch.lacks_read_points() => self.wait(id, connection)?,
            // The connection has no watches, as they take zero bytes. So no event can belong before the replies, and
            // they need not wait for the copy.
            ConnectionPhase::Settling(revision, ClusterCallOutcome::Written) if self.watches.bytes_of(id) == 0 => {
                self.reply_to_call(id, connection, revision)?
            }
            // Otherwise the copy must first reach the call's revision, which produces the events.
            ConnectionPhase::Settling(revision, _) if revision > newest => self.wait_for_commit(id, connection)?,
            ConnectionPhase::Settling(revision, _) => self.reply_to_call(id, connection, revision)?,
            ConnectionPhase::Ready => self.execute_next(id, connection)?,
        };
        // Progress ends the wait whose length `wait` limits.
        connection.waits_since.take_if(|_| has_progressed);
        Ok(has_progressed)
    }

    /// Like `wait`, for a connection that needs a commit of which this node has not heard yet. The leader tells a node
    /// with watches about each commit immediately, so only a node without watches has to ask.
    fn wait_for_commit(&mut self, id: ConnectionId, connection: &mut GatewayConnection) -> Result<bool, HangUp> {
        if connection.waits_since.is_none() && self.watches.is_empty() {
            // Ask for a query to the leader, whose response brings the commit index.
            self.freshness.hurry();
        }
        self.wait(id, connection)
    }

    /// Adds a connection to `self.waiting`, whose members advance again when the copy of the tree or a proof has made
    /// progress. Returns false. After a session timeout of waiting, the connection is closed, because a client whose
    /// pings are answered would never try another node.
    fn wait(&mut self, id: ConnectionId, connection: &mut GatewayConnection) -> Result<bool, HangUp> {
        let waited = self.now.since(*connection.waits_since.get_or_insert(self.now));
        if connection.session.as_ref().is_some_and(|session| waited >= session.lease.timeout()) {
            return Err(HangUp(Some(format!("this node has been behind the cluster for {waited:.1?}"))));
        }
        self.waiting.insert(id);
        Ok(false)
    }

    /// Sends the replies for a call that was answered with this revision.
    fn reply_to_call(
        &mut self,
        id: ConnectionId,
        connection: &mut GatewayConnection,
        revision: Revision,
    ) -> Result<bool, HangUp> {
        if !connection.batch.is_empty() {
            return Ok(self.reply_in_batch(connection, revision));
        }
        let ConnectionPhase::Settling(_, outcome) = std::mem::replace(&mut connection.phase, ConnectionPhase::Ready)
        else {
            return Ok(false);
        };
        // No reply of a batch is left, so the call is complete.
        match outcome {
            ClusterCallOutcome::Connected(hello, lease, recorded) => {
                self.on_connected((id, connection), hello, lease, recorded)?
            }
            ClusterCallOutcome::Written => connection.batch = RequestBatch::default(),
            ClusterCallOutcome::Closed(xid) => {
                connection.reply(xid, revision, &Ok(Reply::Empty));
                return Err(HangUp(None));
            }
        }
        Ok(true)
    }

    /// Sends the next reply of a batch that was answered with this revision. Returns false if it has to wait.
    fn reply_in_batch(&mut self, connection: &mut GatewayConnection, revision: Revision) -> bool {
        if !connection.may_reply(self.now) {
            return false;
        }
        match connection.batch.next() {
            Some(NextSend::Write(PendingWrite { xid, at, write }, result, before)) => {
                if let TreeResult::Refused { why, .. } = result
                    && has_no_error_code(why)
                {
                    self.effects.push(Effect::Note(format!("refused a write of {}: {why}", connection.peer)));
                }
                // `before` is the revision of the next read point, if one follows. The client must not see a newer
                // revision before the replies to those reads.
                connection.reply(xid, before.unwrap_or(revision), &write.reply(result, &self.znodes));
                self.latency.record(self.now.since(at));
            }
            Some(NextSend::Read(Arrival { xid, at, frame, .. }, znodes)) => {
                let read = Request::decode(&frame).map_err(|_| Code::MARSHALLING);
                let result = read.and_then(|read| self.read(connection, Some(&znodes), &read));
                connection.reply(xid, znodes.tree.revision(), &result);
                self.latency.record(self.now.since(at));
            }
            Some(NextSend::Events(events)) => connection.out.extend_from_slice(&events),
            None => return false,
        }
        true
    }

    /// Sends the requests at the front of the queue to the log, if a write is among them. Returns false if it is not.
    fn call_with_batch(
        &mut self,
        id: ConnectionId,
        connection: &mut GatewayConnection,
        recorded: tenure_state::Connection,
    ) -> bool {
        // The size limit for the first write: a whole command of the log, less the space for the caller's identities.
        let first_write = MAX_TREE_COMMAND - IDENTITIES_RESERVE;
        // Read points save time but cost memory. They are used only while memory is plentiful, so that they never cause
        // a connection to be closed.
        let read_points = if self.bytes < self.config.max_bytes / 4 { READ_POINTS_MAX } else { 0 };
        let (sender, limits) = ((&connection.caller, recorded.session), BatchLimits { first_write, read_points });
        let Some((batch, transactions)) = RequestBatch::gather(&mut connection.requests, sender, limits) else {
            return false;
        };
        if batch.lacks_read_points() {
            // The reads in the batch may set watches. So the gateway acts for a while as if it had watches, and gets
            // each change of the tree immediately.
            self.watched_until = self.now + WATCH_AGAIN;
        }
        (connection.batch, connection.phase) = (batch, ConnectionPhase::Calling(ClusterCall::Write));
        let batch =
            TreeBatch { caller: connection.caller.clone(), connection: Some(recorded), date: self.date, transactions };
        self.call_for(id, TreeOperation::Change(batch), call_timeout(connection));
        true
    }

    /// Executes the oldest request of a connection. Returns false if there is none, or if the connection has to wait.
    ///
    /// A write, or the end of the session, goes to the log. A read waits until the copy of the tree is new enough. All
    /// else is answered on this node, as soon as the lease allows a reply.
    fn execute_next(&mut self, id: ConnectionId, connection: &mut GatewayConnection) -> Result<bool, HangUp> {
        let (Some(&Arrival { xid, op, ticket, at, .. }), Some(session)) = (connection.next(), &connection.session)
        else {
            return Ok(false);
        };
        let (recorded, accepts_old_data) = (session.current, session.accepts_old_data);
        if self.lacks_login(connection, op) {
            connection.reply(xid, NO_NEW_ZXID, &Err(Code::NEEDS_SASL));
            return Err(Code::NEEDS_SASL.into());
        }

        // `recorded` is the cluster's record of this connection, which each call names. A read-only client has none,
        // and none of its requests go to the log.
        if let Some(recorded) = recorded {
            if op == op::CLOSE_SESSION {
                self.watches.forget(id);
                connection.phase = ConnectionPhase::Calling(ClusterCall::Close(xid));
                self.call_for(id, TreeOperation::Close(recorded), call_timeout(connection));
                return Ok(false);
            }
            let needs_proof = op == op::SYNC || (reads_znodes(op) && !accepts_old_data);
            let lacks_proof = needs_proof && !self.freshness.has_proven(ticket);
            // The client has already seen a newer revision than the copy has, for example at another node.
            let is_behind = reads_znodes(op) && connection.zxid > self.znodes.tree.revision().0.cast_signed();
            // A write starts a batch. So does a read that has to wait, if a write is queued behind it: the read point
            // in front of that write is new enough for it, so it needs no other proof.
            if (Request::is_write(op) || lacks_proof || is_behind) && self.call_with_batch(id, connection, recorded) {
                return Ok(false);
            }
            if lacks_proof {
                // Make the gateway ask the cluster for a proof.
                self.freshness.want(ticket);
                return self.wait(id, connection);
            }
            if is_behind {
                return self.wait_for_commit(id, connection);
            }
        }

        // Answer the request on this node. `request` is `None` if it cannot be decoded.
        if !connection.may_reply(self.now) {
            return Ok(false);
        }
        let request = connection.requests.pop().and_then(|arrival| Request::decode(&arrival.frame).ok());
        let result = match request {
            None if op == op::MULTI => {
                let why = "it is malformed, or does not fit into one entry of the log";
                self.effects.push(Effect::Note(format!("refused a write of {}: {why}", connection.peer)));
                Err(Code::MARSHALLING)
            }
            None => Err(Code::MARSHALLING),
            Some(_) if recorded.is_none() && (Request::is_write(op) || op == op::SYNC) => Err(Code::NOT_READ_ONLY),
            Some(request) => self.answer_here((id, connection), request),
        };
        connection.reply(
            xid,
            if op == op::AUTH || op == op::SASL { NO_NEW_ZXID } else { self.znodes.tree.revision() },
            &result,
        );
        self.latency.record(self.now.since(at));

        // Some replies are the last ones of their connection.
        match result {
            Err(code @ (Code::UNIMPLEMENTED | Code::AUTH_FAILED)) => {
                self.counts.failed_logins += u64::from(code == Code::AUTH_FAILED);
                // A refused login has its own line in the log.
                Err(HangUp((op != op::SASL).then(|| format!("operation {op}: {code}"))))
            }
            _ if op == op::CLOSE_SESSION => Err(HangUp(None)),
            _ => Ok(true),
        }
    }

    /// Answers a request that needs no entry in the log.
    fn answer_here(
        &mut self,
        (id, connection): (ConnectionId, &mut GatewayConnection),
        request: Request,
    ) -> Result<Reply, Code> {
        match request {
            Request::SetWatches(watches) => self.restore_watches((id, connection), &watches),
            Request::AddWatch { path, mode } => self.add_watch(id, &path, mode),
            Request::RemoveWatches { path, kind, only_checks } => self.remove_watches(id, &path, kind, only_checks),
            Request::Auth { scheme, secret } => self.authenticate(connection, &scheme, &secret),
            Request::Sasl { token } => self.log_in(connection, &token),
            Request::WhoAmI => {
                let users = connection.identities().map(|identity| (identity.scheme().into(), identity.user().into()));
                let address = ("ip".into(), connection.peer.ip().to_canonical().to_string());
                Ok(Reply::Identities([address].into_iter().chain(users).collect()))
            }
            Request::Ping | Request::CloseSession => Ok(Reply::Empty),
            Request::Other(op::RECONFIG) => Err(Code::RECONFIG_DISABLED),
            Request::Multi(parts) if parts.is_empty() => Ok(Reply::Multi(Vec::new())),
            Request::Other(_) => Err(Code::UNIMPLEMENTED),
            // A write arrives here only if it was too large for the log.
            write if Request::is_write(write.op()) => {
                let peer = connection.peer;
                self.effects.push(Effect::Note(format!(
                    "refused a write of {peer}: it does not fit into one entry of the log"
                )));
                Err(Code::MARSHALLING)
            }
            read => {
                let result = self.read(connection, None, &read);
                self.watch_after(id, &read, result.as_ref().map_err(|code| *code));
                result
            }
        }
    }

    /// Answers a read from the znodes of a read point, or else from the newest ones.
    fn read(&mut self, connection: &mut GatewayConnection, at: Option<&Znodes>, read: &Request) -> Result<Reply, Code> {
        let znodes = at.unwrap_or(&self.znodes);
        // A `multiRead` has its own limit, because a few bytes of it can ask for the same long list many times.
        let operation_limit = if matches!(read, Request::MultiRead(_)) { MULTI_READ_MAX } else { usize::MAX };
        let (limit, session) = (
            self.config.max_reply.min(operation_limit),
            connection.session.as_ref().map_or(SessionId(0), |own| own.id),
        );
        let result = znodes.read(read, &mut ReadContext { caller: &connection.caller, session, room: limit });
        if result == Err(Code::MARSHALLING) {
            let (peer, what) = (connection.peer, describe(read));
            let remedy =
                if limit < operation_limit { "raise --zookeeper-max-reply" } else { "it has to ask for fewer" };
            self.effects.push(Effect::Note(format!(
                "{peer} asked for {what}, and the reply would exceed {limit} bytes; {remedy}"
            )));
        }
        if znodes.take_visits() > VISITS_MAX {
            connection.rests_until = Some(self.now + REST_AFTER_LONG_READ);
        }
        result
    }
}

/// Returns the time after which the client of a connection would give up a call.
fn call_timeout(connection: &GatewayConnection) -> Duration {
    connection.session.as_ref().map_or(Duration::ZERO, |session| session.lease.timeout() * 2 / 3)
}

/// Returns true if the reply to an operation depends on the tree, or begins to watch it.
fn reads_znodes(op: i32) -> bool {
    !Request::is_write(op) && ![op::AUTH, op::SASL, op::WHO_AM_I, op::CHECK_WATCHES, op::REMOVE_WATCHES].contains(&op)
}

/// Returns a description of a read, for the log.
fn describe(read: &Request) -> String {
    match read {
        Request::GetChildren { path, .. } => format!("the children of {:?}", abridged(path, MAX_QUOTE)),
        Request::GetData { path, .. } => format!("the data of {:?}", abridged(path, MAX_QUOTE)),
        Request::GetEphemerals { .. } => "its ephemeral znodes".to_owned(),
        _ => "several znodes at once".to_owned(),
    }
}

/// The revision for a reply that must not advance the client's zxid (ZooKeeper's name for a revision). The connection
/// then repeats its last zxid. This is for replies that may come before `setWatches` is executed: the C client takes
/// the zxid of every frame, and would skip the missed changes if its connection broke in between.
const NO_NEW_ZXID: Revision = Revision(0);

/// The part of a command that is for the identities of the caller, in bytes.
const IDENTITIES_RESERVE: usize = 32 * 1024;

/// The maximum number of read points in one call.
const READ_POINTS_MAX: usize = 512;

/// The maximum size of the reply to a `multiRead`, in bytes.
const MULTI_READ_MAX: usize = 64 * 1024 * 1024;

/// The number of znodes that a read may visit before its connection has to let the others go first. A short reply can
/// need a long search, and a thousand such requests fit into one packet.
const VISITS_MAX: usize = 1_000;

/// The pause after such a read. It is tiny, because it only has to end the connection's work in the recorded step.
const REST_AFTER_LONG_READ: Duration = Duration::from_micros(1);
