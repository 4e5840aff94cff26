//! The gateway's state for the connection of one ZooKeeper client: its buffers, its session, and the requests that
//! wait.
//!
//! A *zxid* is ZooKeeper's name for a revision, an *xid* is the client's number for a request, and a *call* is a
//! request of the gateway to the cluster.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sha2::{Digest as _, Sha256};
use tenure_protocol::text::hex;
use tenure_protocol::{Nanos, Revision, SessionId};
use tenure_state::Caller;

use super::batch::RequestBatch;
use super::freshness::ArrivalTicket;
use super::session_renewals::SessionRenewals;
use crate::acl::AuthIdentity;
use crate::wire::{Code, ConnectRequest, Password, Reply, Request, WatchNotification};
use crate::words::Traffic;

/// A connection of a client.
#[derive(Debug)]
pub(super) struct GatewayConnection {
    pub(super) peer: SocketAddr,
    /// The identities against which access lists are checked: the client's address, and the users it has proven to be.
    pub(super) caller: Caller,
    pub(super) login: Login,
    /// The password of its session, or of the one that it may open.
    pub(super) password: Password,
    pub(super) phase: ConnectionPhase,
    pub(super) session: Option<GatewaySession>,
    /// Received bytes that are not a complete frame yet.
    pub(super) received: BytesMut,
    pub(super) requests: Requests,
    /// The requests that are sent to the cluster together, in the current call.
    pub(super) batch: RequestBatch,
    /// The number of pings without a reply. They do not wait behind other requests.
    pub(super) pings: usize,
    /// Replies and events of the current step.
    pub(super) out: BytesMut,
    /// The number of bytes that the gateway has emitted as `Effect::Send`, and that have not left the process.
    pub(super) unsent: usize,
    /// The newest zxid in a reply.
    pub(super) zxid: i64,
    /// The numbers of received and sent frames.
    pub(super) traffic: Traffic,
    /// True if reading from the client is paused, because enough of its requests wait.
    pub(super) is_paused: bool,
    /// The time by which the client must have a session.
    pub(super) greeting_ends: Nanos,
    /// The time since which the connection has waited for the gateway's copy of the tree to catch up.
    pub(super) waits_since: Option<Nanos>,
    /// The time until which no request is executed, because the last one has visited many znodes.
    pub(super) rests_until: Option<Nanos>,
    /// The deadline and the memory (in bytes) that the gateway has last recorded for this connection, in its index of
    /// deadlines and in its total. It needs the old values to update these.
    pub(super) listed: (Nanos, usize),
}

/// The session of a connection.
#[derive(Debug)]
pub(super) struct GatewaySession {
    pub(super) id: SessionId,
    /// The connection as the cluster knows it. `None` if the client only reads old data, in which case the cluster does
    /// not know the connection.
    pub(super) current: Option<tenure_state::Connection>,
    /// The time for which the gateway knows that the session is alive.
    pub(super) lease: SessionRenewals,
    /// True if the client has asked for less than linearizable reads.
    pub(super) accepts_old_data: bool,
}

/// The progress of a login by SASL. Until the login is done, the state holds the nonce for this connection's challenge.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Login {
    Possible(String),
    Challenged(String),
    Done,
}

/// Requests in the order of their arrival. They stay encoded until it is their turn, so that their memory is simply the
/// length of their frames.
#[derive(Debug, Default)]
pub(super) struct Requests {
    waiting: VecDeque<Arrival>,
    bytes: usize,
    writes: usize,
}

/// A request that has not been executed.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) xid: i32,
    /// ZooKeeper's code for the operation.
    pub(super) op: i32,
    pub(super) frame: Bytes,
    /// The position of the request in the order of arrival, over all connections.
    pub(super) ticket: ArrivalTicket,
    pub(super) at: Nanos,
}

/// The event that a connection waits for. A connection has one call at a time, because the cluster could apply two
/// concurrent calls out of order.
#[derive(Debug)]
pub(super) enum ConnectionPhase {
    /// The first frame.
    Greeting,
    /// A request.
    Ready,
    /// The response of the cluster.
    Calling(ClusterCall),
    /// The gateway's copy of the tree must reach this revision, because the events of a write must come before its
    /// reply.
    Settling(Revision, ClusterCallOutcome),
}

/// A call of a connection.
#[derive(Debug)]
pub(super) enum ClusterCall {
    /// Opens or resumes the session. It has the client's request, the session timeout, and the time of the call.
    Connect(ConnectRequest, Duration, Nanos),
    /// Executes the batch.
    Write,
    /// Ends the session, for the request with this number.
    Close(i32),
}

/// The response to a [`ClusterCall`].
#[derive(Debug)]
pub(super) enum ClusterCallOutcome {
    Connected(ConnectRequest, SessionRenewals, tenure_state::Connection),
    Written,
    Closed(i32),
}

impl Requests {
    pub(super) fn push(&mut self, arrival: Arrival) {
        self.bytes += arrival.bytes();
        self.writes += usize::from(Request::is_write(arrival.op));
        self.waiting.push_back(arrival);
    }

    /// Returns the requests, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arrival> {
        self.waiting.iter()
    }

    /// Removes the oldest request.
    pub(super) fn pop(&mut self) -> Option<Arrival> {
        let arrival = self.waiting.pop_front()?;
        self.bytes -= arrival.bytes();
        self.writes -= usize::from(Request::is_write(arrival.op));
        Some(arrival)
    }

    pub(super) fn has_writes(&self) -> bool {
        self.writes > 0
    }
}

impl Arrival {
    /// Returns the approximate memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        ARRIVAL_BYTES + self.frame.len()
    }
}

impl GatewayConnection {
    pub(super) fn new(peer: SocketAddr, password: Password, now: Nanos) -> Self {
        // The nonce is sent in the clear, and must not show the password.
        let nonce = hex(&Sha256::digest([b"nonce", &password[..]].concat()));
        Self {
            peer,
            login: Login::Possible(nonce),
            caller: Caller::at(peer.ip()),
            password,
            phase: ConnectionPhase::Greeting,
            session: None,
            received: BytesMut::new(),
            requests: Requests::default(),
            batch: RequestBatch::default(),
            pings: 0,
            out: BytesMut::new(),
            unsent: 0,
            zxid: 0,
            traffic: Traffic::default(),
            is_paused: false,
            greeting_ends: now + GREETING_TIMEOUT,
            waits_since: None,
            rests_until: None,
            listed: (Nanos::NEVER, 0),
        }
    }

    /// Returns the oldest request.
    pub(super) fn next(&self) -> Option<&Arrival> {
        self.requests.waiting.front()
    }

    /// Returns the users that the client has proven to be.
    pub(super) fn identities(&self) -> impl Iterator<Item = AuthIdentity<'_>> {
        self.caller.digests.iter().map(|stored| AuthIdentity::of(stored))
    }

    /// Appends an event. Returns the size of the buffer that has taken it, in bytes.
    pub(super) fn notify(&mut self, event: &WatchNotification) -> usize {
        // The batch holds the event back if it must follow the reply to a read that has not been sent yet.
        let out = self.batch.held_events().unwrap_or(&mut self.out);
        event.encode(out);
        self.traffic.sent += 1;
        out.len()
    }

    /// Appends a reply. Its zxid never goes back, because the client names the last one when it reconnects.
    pub(super) fn reply(&mut self, xid: i32, revision: Revision, result: &Result<Reply, Code>) {
        self.zxid = self.zxid.max(revision.0.cast_signed());
        Reply::encode(result.as_ref().map_err(|code| *code), xid, self.zxid, &mut self.out);
        self.traffic.sent += 1;
    }

    /// Returns true if a reply may be sent. The client takes a reply as a sign that its session is alive, so the
    /// session's lease must allow it. A connection that the cluster does not know has no lease to check.
    pub(super) fn may_reply(&mut self, now: Nanos) -> bool {
        self.session.as_mut().is_none_or(|session| session.current.is_none() || session.lease.allows_reply(now))
    }

    /// Returns true if the client must read its replies before further requests are executed.
    pub(super) fn is_congested(&self) -> bool {
        self.unsent + self.out.len() > BUFFER_MAX
    }

    /// Returns true if so many requests wait that the gateway should stop reading from the client.
    pub(super) fn is_full(&self) -> bool {
        self.requests.bytes + self.pings * ARRIVAL_BYTES > BUFFER_MAX
    }

    /// Returns the number of requests without a reply.
    pub(super) fn outstanding(&self) -> usize {
        self.requests.waiting.len() + self.batch.outstanding()
    }

    /// Returns the approximate memory, without watches, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.received.capacity()
            + self.requests.bytes
            + self.batch.bytes()
            + self.unsent
            + self.out.len()
            + self.caller.size()
    }

    /// Returns the time from which the connection is closed.
    pub(super) fn end(&self) -> Nanos {
        self.session.as_ref().map_or(self.greeting_ends, |session| session.lease.end())
    }

    pub(super) fn next_deadline(&self) -> Nanos {
        let session = self.session.as_ref().map_or(self.greeting_ends, |session| session.lease.next_deadline());
        session.min(self.rests_until.unwrap_or(Nanos::NEVER))
    }

    /// Frees the capacity that a burst of requests has left in the queue, once that is empty.
    pub(super) fn shrink(&mut self) {
        if self.requests.waiting.is_empty() {
            self.requests.waiting.shrink_to(4);
        }
    }
}

/// The time in which a new connection must get a session. ZooKeeper allows as much.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of the waiting requests, or of the unsent replies, above which a connection is slowed down, in bytes.
const BUFFER_MAX: usize = 1024 * 1024;

/// The memory of a waiting request in addition to its frame, in bytes.
const ARRIVAL_BYTES: usize = 128;
