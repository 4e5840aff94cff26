//! Requests: a connection executes them in order, reads from the copy of the tree and writes through the log.

use std::time::Duration;

use protocol::state::{Answer, Refused, TreeBatch, TreeOperation, TreeResult, TreeStep};
use protocol::text::{MAX_QUOTE, abridged};
use protocol::wire::MAX_COMMAND;
use protocol::{Revision, SessionId};

use super::connection::{Arrival, Call, Connection, Outcome, Pending, Phase};
use super::freshness::Ticket;
use super::lease::Lease;
use super::{ConnectionId, Effect, Gateway, HangUp, sessions};
use crate::acl;
use crate::wire::{Code, PING_XID, Reply, Request, op};
use crate::writes::{Write, is_unheard_of};
use crate::znodes::Reading;

impl Gateway {
    /// Executes the requests of a connection until one has to wait.
    pub(super) fn advance(&mut self, id: ConnectionId, connection: &mut Connection) -> Result<(), HangUp> {
        connection.rests_until.take_if(|until| *until <= self.now);
        while !connection.is_congested() && connection.rests_until.is_none() && self.take_turn(id, connection)? {}
        if let Some(session) = &mut connection.session
            && session.lease.take_due(self.now)
        {
            self.due.insert(session.id);
        }
        Ok(())
    }

    /// Records the answer to the call of a connection. Its replies may have to wait for the copy of the tree.
    pub(super) fn on_outcome(
        &mut self,
        connection: &mut Connection,
        ticket: Ticket,
        answer: Option<Answer>,
    ) -> Result<(), HangUp> {
        let Phase::Calling(call) = std::mem::replace(&mut connection.phase, Phase::Ready) else {
            return Err(HangUp(None));
        };
        let (revision, outcome) = match (call, answer) {
            (Call::Connect(hello, timeout, asked), Some(Answer::Connected(current))) => {
                (current.since, Outcome::Connected(hello, Lease::new(timeout, asked), current))
            }
            (Call::Connect(hello, ..), Some(Answer::Refused(Refused::NoSession(_)))) => {
                return Err(sessions::expired(connection, hello));
            }
            (Call::Write(writes), Some(Answer::TreeChanged(done))) if done.results.len() == writes.len() => {
                (done.revision, Outcome::Written(writes.into_iter().zip(done.results).collect()))
            }
            (Call::Close(xid), Some(Answer::Written(revision))) => (revision, Outcome::Closed(xid)),
            // The session has ended or moved.
            (_, Some(Answer::Refused(Refused::NoSession(_)))) => return Err(HangUp(None)),
            (_, Some(Answer::Refused(why))) => return Err(why.into()),
            (_, _) => return Err(HangUp(Some("the cluster did not answer in time".into()))),
        };
        self.freshness.prove_at(revision, ticket);
        self.freshness.reach(self.znodes.tree.revision());
        connection.phase = Phase::Settling(revision, outcome);
        Ok(())
    }

    /// Sends one kind of reply, or starts one call. Returns false if the connection has to wait.
    fn take_turn(&mut self, id: ConnectionId, connection: &mut Connection) -> Result<bool, HangUp> {
        let newest = self.znodes.tree.revision();
        if connection.pings > 0 && connection.session.is_some() && connection.may_reply(self.now) {
            connection.pings -= 1;
            let revision = if connection.next().is_none() { newest } else { NOTHING_NEW };
            connection.reply(PING_XID, revision, &Ok(Reply::Empty));
            return Ok(true);
        }
        let has_moved = match connection.phase {
            Phase::Greeting | Phase::Calling(_) => false,
            // Without watches, no event can belong before the replies.
            Phase::Settling(revision, Outcome::Written(_)) if self.watches.bytes_of(id) == 0 => {
                self.settle(id, connection, revision)?
            }
            Phase::Settling(revision, _) if revision > newest => self.wait_for_commit(id, connection)?,
            Phase::Settling(revision, _) => self.settle(id, connection, revision)?,
            Phase::Ready => self.execute_next(id, connection)?,
        };
        connection.waits_since.take_if(|_| has_moved);
        Ok(has_moved)
    }

    /// Lets a connection wait for a commit that this node has not heard of. A node with watches hears of each at once.
    fn wait_for_commit(&mut self, id: ConnectionId, connection: &mut Connection) -> Result<bool, HangUp> {
        if connection.waits_since.is_none() && self.watches.is_empty() {
            self.freshness.hurry();
        }
        self.wait(id, connection)
    }

    /// Lets a connection wait for the copy of the tree, and returns false. The wait is bounded, because a client whose
    /// pings are answered never tries another node.
    fn wait(&mut self, id: ConnectionId, connection: &mut Connection) -> Result<bool, HangUp> {
        let waited = self.now.since(*connection.waits_since.get_or_insert(self.now));
        if connection.session.as_ref().is_some_and(|session| waited >= session.lease.timeout()) {
            return Err(HangUp(Some(format!("this node has been behind the cluster for {waited:.1?}"))));
        }
        self.waiting.insert(id);
        Ok(false)
    }

    /// Sends the replies for a call that was answered with this revision.
    fn settle(&mut self, id: ConnectionId, connection: &mut Connection, revision: Revision) -> Result<bool, HangUp> {
        if matches!(connection.phase, Phase::Settling(_, Outcome::Written(_))) && !connection.may_reply(self.now) {
            return Ok(false);
        }
        let Phase::Settling(_, outcome) = std::mem::replace(&mut connection.phase, Phase::Ready) else {
            return Ok(false);
        };
        match outcome {
            Outcome::Connected(hello, lease, current) => self.on_connected((id, connection), hello, lease, current)?,
            Outcome::Written(writes) => {
                for (Pending { xid, at, write, .. }, result) in writes {
                    if let TreeResult::Refused { why, .. } = result
                        && is_unheard_of(why)
                    {
                        self.effects.push(Effect::Note(format!("refused a write of {}: {why}", connection.peer)));
                    }
                    connection.reply(xid, revision, &write.reply(result, &self.znodes));
                    self.latency.record(self.now.since(at));
                }
            }
            Outcome::Closed(xid) => {
                connection.reply(xid, revision, &Ok(Reply::Empty));
                return Err(HangUp(None));
            }
        }
        Ok(true)
    }

    fn execute_next(&mut self, id: ConnectionId, connection: &mut Connection) -> Result<bool, HangUp> {
        let (Some(&Arrival { xid, op, ticket, at, .. }), Some(session)) = (connection.next(), &connection.session)
        else {
            return Ok(false);
        };
        let (session, current, timeout, accepts_old_data) =
            (session.id, session.current, session.lease.timeout() * 2 / 3, session.accepts_old_data);
        if let Some(current) = current {
            if op == op::CLOSE_SESSION {
                self.watches.forget(id);
                connection.phase = Phase::Calling(Call::Close(xid));
                self.call_for(id, TreeOperation::Close(current), timeout);
                return Ok(false);
            }
            let (writes, transactions) = gather_writes(connection, session);
            if !writes.is_empty() {
                let (caller, date) = (connection.caller.clone(), self.date);
                let batch = TreeBatch { caller, connection: Some(current), date, transactions };
                connection.phase = Phase::Calling(Call::Write(writes));
                self.call_for(id, TreeOperation::Change(batch), timeout);
                return Ok(false);
            }
            if (op == op::SYNC || (reads_znodes(op) && !accepts_old_data)) && !self.freshness.covers(ticket) {
                return self.wait(id, connection);
            }
            if reads_znodes(op) && connection.zxid > self.znodes.tree.revision().0.cast_signed() {
                return self.wait_for_commit(id, connection);
            }
        }
        if !connection.may_reply(self.now) {
            return Ok(false);
        }
        let request = connection.pop().and_then(|arrival| Request::decode(&arrival.frame).ok());
        let result = match request {
            None if op == op::MULTI => {
                let why = "it is malformed, or does not fit into one entry of the log";
                self.effects.push(Effect::Note(format!("refused a write of {}: {why}", connection.peer)));
                Err(Code::MARSHALLING)
            }
            None => Err(Code::MARSHALLING),
            Some(_) if current.is_none() && (Request::is_write(op) || op == op::SYNC) => Err(Code::NOT_READ_ONLY),
            Some(request) => self.answer_here((id, connection), session, request),
        };
        connection.reply(xid, if op == op::AUTH { NOTHING_NEW } else { self.znodes.tree.revision() }, &result);
        self.latency.record(self.now.since(at));
        match result {
            Err(code @ (Code::UNIMPLEMENTED | Code::AUTH_FAILED)) => {
                Err(HangUp(Some(format!("operation {op}: {code}"))))
            }
            _ if op == op::CLOSE_SESSION => Err(HangUp(None)),
            _ => Ok(true),
        }
    }

    /// Answers a request that needs no entry in the log.
    fn answer_here(
        &mut self,
        (id, connection): (ConnectionId, &mut Connection),
        session: SessionId,
        request: Request,
    ) -> Result<Reply, Code> {
        match request {
            Request::Sync { path } => Ok(Reply::Path(path, None)),
            Request::SetWatches(watches) => self.restore_watches((id, connection), &watches),
            Request::AddWatch { path, mode } => self.add_watch(id, &path, mode),
            Request::RemoveWatches { path, kind, only_checks } => self.remove_watches(id, &path, kind, only_checks),
            Request::Auth { scheme, secret } => {
                acl::authenticate(&mut connection.caller, &scheme, &secret).map(|()| Reply::Empty)
            }
            Request::WhoAmI => {
                let users =
                    connection.caller.digests.iter().map(|digest| ("digest".into(), acl::user_of(digest).into()));
                let address = ("ip".into(), connection.peer.ip().to_canonical().to_string());
                Ok(Reply::Identities([address].into_iter().chain(users).collect()))
            }
            Request::Ping | Request::CloseSession => Ok(Reply::Empty),
            Request::Other(op::RECONFIG) => Err(Code::RECONFIG_DISABLED),
            Request::Other(op::SASL) => Err(Code::AUTH_FAILED),
            Request::Other(_) => Err(Code::UNIMPLEMENTED),
            // All other writes have gone to the log.
            write if Request::is_write(write.op()) => {
                let peer = connection.peer;
                self.effects.push(Effect::Note(format!(
                    "refused a write of {peer}: it does not fit into one entry of the log"
                )));
                Err(Code::MARSHALLING)
            }
            read => self.read((id, connection), session, &read),
        }
    }

    fn read(
        &mut self,
        (id, connection): (ConnectionId, &mut Connection),
        session: SessionId,
        read: &Request,
    ) -> Result<Reply, Code> {
        let limit = self.config.max_reply;
        let result = self.znodes.read(read, &mut Reading { caller: &connection.caller, session, room: limit });
        if result == Err(Code::MARSHALLING) {
            let (peer, what) = (connection.peer, describe(read));
            let remedy = "raise --zookeeper-max-reply, and jute.maxbuffer in Java clients";
            self.effects.push(Effect::Note(format!(
                "{peer} asked for {what}, and the reply would exceed {limit} bytes; {remedy}"
            )));
        }
        if self.znodes.take_visits() > VISITS_MAX {
            connection.rests_until = Some(self.now + REST);
        }
        self.watch_after(id, read, result.as_ref().map_err(|code| *code));
        result
    }
}

/// Removes the writes at the front of the queue, as many as fit into one call.
fn gather_writes(connection: &mut Connection, session: SessionId) -> (Vec<Pending>, Vec<Vec<TreeStep>>) {
    let (mut writes, mut transactions, mut total) = (Vec::new(), Vec::new(), 0);
    while let Some(arrival) = connection.next().filter(|next| Request::is_write(next.op)) {
        let Ok(request) = Request::decode(&arrival.frame) else { break };
        let room = if writes.is_empty() { WRITE_MAX } else { BATCH_MAX }.saturating_sub(total);
        let Some((write, steps, size)) = Write::plan(request, &connection.caller, session, room) else { break };
        total += size;
        // The parts after an invalid one have no step, but a place in the reply.
        let bytes = size.max(arrival.frame.len());
        writes.push(Pending { xid: arrival.xid, at: arrival.at, bytes, write });
        transactions.push(steps);
        connection.pop();
    }
    (writes, transactions)
}

/// Returns true if the reply to an operation depends on the tree, or begins to watch it.
fn reads_znodes(op: i32) -> bool {
    !Request::is_write(op) && ![op::AUTH, op::WHO_AM_I, op::CHECK_WATCHES, op::REMOVE_WATCHES].contains(&op)
}

/// Returns a read in words, for the log.
fn describe(read: &Request) -> String {
    match read {
        Request::GetChildren { path, .. } => format!("the children of {:?}", abridged(path, MAX_QUOTE)),
        Request::GetData { path, .. } => format!("the data of {:?}", abridged(path, MAX_QUOTE)),
        Request::GetEphemerals { .. } => "its ephemeral znodes".to_owned(),
        _ => "several znodes at once".to_owned(),
    }
}

/// The revision for a reply that may come before `setWatches` is executed: the connection repeats its last zxid. The C
/// client takes the zxid of every frame, and would skip the missed changes if its connection broke in between.
const NOTHING_NEW: Revision = Revision(0);

/// The greatest size of one write in the log, in bytes. The rest of a command is for the identities of the caller.
const WRITE_MAX: usize = MAX_COMMAND - 32 * 1024;

/// The size up to which further writes join a call, in bytes. A larger call would delay the other clients.
const BATCH_MAX: usize = 256 * 1024;

/// The number of znodes that a read may visit before its connection has to let the others go first. A short reply can
/// need a long search, and a thousand such requests fit into one packet.
const VISITS_MAX: usize = 1_000;

/// The pause after such a read. It ends the present step.
const REST: Duration = Duration::from_micros(1);
