//! Sessions: a connection opens or resumes one, the gateway renews it, and the cluster ends it.
//!
//! A ZooKeeper client begins each connection with a *hello* (`ConnectRequest`). The gateway records the session through
//! the log, and responds with a *welcome*. After that, each request of the client is a *sign of life*, for which the
//! gateway renews the session. The `lease` of a connection is the time for which the gateway knows that the session is
//! alive (see `session_renewals`).
//!
//! A session can outlive its connection, because the client may resume it at another node. So the cluster records which
//! connection a session has at present, and the field `current` is that record. While the cluster has no master, a
//! client that accepts old data gets a read-only connection. The cluster does not know such a connection, so its
//! `current` is `None`, and nothing is renewed for it.
//!
//! `Err(HangUp(..))` closes the connection, and may contain a line for the log.
//!
//! A handshake passes through `on_hello` and `on_connected`, or through `admit_reader` if it is read-only. For
//! renewals, `lease.want()` notes that a renewal is needed, `renew` sends one call for the sessions in `self.due`, and
//! `on_renewed` confirms their leases. `self.sessions` maps each session to its connection, and `self.znodes.tree` is
//! the gateway's copy of the tree.

use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tenure_protocol::client::CallWork;
use tenure_protocol::version::Version;
use tenure_protocol::{Nanos, SessionId};
use tenure_state::bounds::MAX_RENEWED;
use tenure_state::{Answer, ClientProcess, Connect, Operation, TokenHash, TreeOperation};

use super::connection::{ClusterCall, ConnectionPhase, GatewayConnection, GatewaySession};
use super::session_renewals::SessionRenewals;
use super::{CallReason, ConnectionId, Gateway, HangUp, RETRY_PAUSE, Service, TIMEOUT};
use crate::wire::{ConnectRequest, Password, Welcome};

impl Gateway {
    /// Handles the first frame. A client whose connection is closed without a reply tries another server.
    pub(super) fn on_hello(
        &mut self,
        id: ConnectionId,
        connection: &mut GatewayConnection,
        frame: &[u8],
    ) -> Result<(), HangUp> {
        let hello = ConnectRequest::decode(frame)?;
        let wanted = Duration::from_millis(hello.timeout_ms.max(0).cast_unsigned().into());
        let timeout = wanted.min(self.config.max_timeout).max(self.config.min_timeout);
        let resumes = (hello.session != 0).then(|| SessionId(hello.session.cast_unsigned()));
        // Each connection is opened with a password for the session that it may create. A client that resumes a session
        // presents that session's password instead.
        if resumes.is_some() {
            connection.password = hello.password;
        }

        // The service that this node can offer depends on whether the cluster has a master.
        match self.ensemble.service {
            Service::Full => {}
            Service::ReadOnly if hello.read_only == Some(true) => {
                return self.admit_reader(id, connection, hello, timeout);
            }
            Service::ReadOnly | Service::None => return Err(HangUp(None)),
        }
        // A client that resumes a session is not checked here, so that its request reaches the cluster. It may come
        // from another cluster with greater zxids (revisions), and must then learn that its session has expired, or it
        // would try forever.
        if resumes.is_none() {
            self.refuse_if_client_is_ahead(&hello)?;
        }

        // Open or resume the session in the cluster. The handshake continues in `on_connected`. The time limit of
        // the call is two thirds of the session's timeout.
        let label = format!("zookeeper {}", connection.peer);
        let connect = Connect { resumes, password: hash(&connection.password), ttl: timeout, label, date: self.date };
        connection.phase = ConnectionPhase::Calling(ClusterCall::Connect(hello, timeout, self.now));
        let operation = if self.ensemble.version >= Version::V12 {
            let host = connection.peer.ip().to_canonical().to_string();
            TreeOperation::ConnectFor(Box::new(ClientProcess { host, pid: None }), connect)
        } else {
            TreeOperation::Connect(connect)
        };
        self.call_for(id, operation, timeout * 2 / 3);
        Ok(())
    }

    /// Completes the handshake of a client, once the gateway's copy of the tree contains its new or resumed session.
    pub(super) fn on_connected(
        &mut self,
        (id, connection): (ConnectionId, &mut GatewayConnection),
        hello: ConnectRequest,
        mut lease: SessionRenewals,
        current: tenure_state::Connection,
    ) -> Result<(), HangUp> {
        self.refuse_if_client_is_ahead(&hello)?;
        // The session may have ended, or may have been resumed by another connection, in the meantime. Or the call has
        // taken so long that too little of the lease is left for a reply.
        if self.znodes.tree.connection(current.session) != Some(current) || !lease.allows_reply(self.now) {
            return Err(HangUp(None));
        }
        self.sessions.insert(current.session, id);
        let accepts_old_data = hello.read_only == Some(true);
        welcome(
            connection,
            hello,
            GatewaySession { id: current.session, current: Some(current), lease, accepts_old_data },
        );
        Ok(())
    }

    /// Records that a client has sent a request.
    pub(super) fn note_sign_of_life(&self, connection: &mut GatewayConnection) {
        match &mut connection.session {
            Some(GatewaySession { current: Some(_), lease, .. }) => lease.want(),
            // A read-only connection needs no confirmation from the cluster.
            Some(GatewaySession { current: None, lease, .. }) => lease.confirm(self.now),
            None => {}
        }
    }

    /// Passes on the last sign of life of a connection that ends, so that its client has the whole timeout to return.
    pub(super) fn leave_session(&mut self, id: ConnectionId, connection: &GatewayConnection) {
        let Some(session) = &connection.session else { return };
        if self.sessions.get(&session.id) == Some(&id) {
            self.sessions.remove(&session.id);
            self.due.extend(session.lease.is_wanted().then_some(session.id));
        }
    }

    /// Renews the sessions that are due, in one call.
    pub(super) fn renew(&mut self) {
        if self.due.is_empty() || self.renew_at > self.now {
            return;
        }
        // Only one renewal is in flight at a time. `on_renewed` allows the next one.
        self.renew_at = Nanos::NEVER;
        let sessions: Vec<_> = std::iter::from_fn(|| self.due.pop_first()).take(MAX_RENEWED).collect();
        self.call(CallReason::Renewal(sessions.clone(), self.now), CallWork::RenewAll(sessions), TIMEOUT);
    }

    /// Handles the outcome of the renewal that was sent at the time `sent`. If it has failed, the sessions that still
    /// have a connection are renewed again after a pause.
    pub(super) fn on_renewed(&mut self, sessions: &[SessionId], sent: Nanos, answer: Option<Answer>) {
        let Some(Answer::Renewed { ended }) = answer else {
            self.renew_at = self.now + RETRY_PAUSE;
            return self.due.extend(sessions.iter().filter(|session| self.sessions.contains_key(session)));
        };
        self.renew_at = self.now;
        for session in sessions {
            let Some(&id) = self.sessions.get(session) else { continue };
            // `with` changes the connection, and then continues with its waiting requests.
            self.with(id, |_, connection| {
                // The connection of an ended session is closed when the replica reports that change.
                if let Some(live) = connection.session.as_mut().filter(|_| !ended.contains(session)) {
                    live.lease.confirm(sent);
                }
                Ok(())
            });
        }
    }

    /// Sends a write to the cluster for a connection.
    ///
    /// The write also serves the reads that have arrived before it: once the gateway's copy of the tree has reached the
    /// write's revision, the copy is new enough for them. So the call carries `freshness.last()`, which identifies the
    /// last request that has arrived so far.
    pub(super) fn call_for(&mut self, id: ConnectionId, operation: TreeOperation, timeout: Duration) {
        self.call(
            CallReason::Connection(id, self.freshness.last()),
            CallWork::Write(Operation::Tree(operation)),
            timeout,
        );
    }

    /// Completes the handshake of a client that accepts old data while there is no master. The cluster never learns of
    /// the connection.
    fn admit_reader(
        &self,
        id: ConnectionId,
        connection: &mut GatewayConnection,
        hello: ConnectRequest,
        timeout: Duration,
    ) -> Result<(), HangUp> {
        self.refuse_if_client_is_ahead(&hello)?;
        let session =
            SessionId(if hello.session == 0 { LOCAL_SESSION_BIT | id.0 } else { hello.session.cast_unsigned() });
        // An unknown session may just be missing from this node's old copy. So the connection is closed without telling
        // the client that the session has expired.
        if session.0 & LOCAL_SESSION_BIT == 0 && !self.znodes.tree.has_password(session, &hash(&hello.password)) {
            return Err(HangUp(None));
        }
        let lease = SessionRenewals::new(timeout, self.now);
        welcome(connection, hello, GatewaySession { id: session, current: None, lease, accepts_old_data: true });
        Ok(())
    }

    /// Refuses a client that has seen a newer tree than this node has. A *zxid* is ZooKeeper's name for a revision.
    fn refuse_if_client_is_ahead(&self, hello: &ConnectRequest) -> Result<(), HangUp> {
        let (seen, ours) = (hello.last_zxid, self.znodes.tree.revision().0.cast_signed());
        if seen <= ours {
            Ok(())
        } else {
            Err(HangUp(Some(format!("the client has seen zxid {seen:#x}, and this node only {ours:#x}"))))
        }
    }
}

/// Tells a client that its session has expired, or that its password is wrong.
pub(super) fn expired(connection: &mut GatewayConnection, hello: ConnectRequest) -> HangUp {
    // The default has a timeout of zero, which is how ZooKeeper reports an expired session.
    Welcome { read_only: hello.read_only.map(|_| false), ..Welcome::default() }.encode(&mut connection.out);
    HangUp(None)
}

/// Sends the response that ends the handshake, and makes the connection ready for requests.
fn welcome(connection: &mut GatewayConnection, hello: ConnectRequest, session: GatewaySession) {
    let welcome = Welcome {
        timeout_ms: i32::try_from(session.lease.timeout().as_millis()).unwrap_or(i32::MAX),
        session: session.id.0.cast_signed(),
        password: connection.password,
        // Old clients leave this field out of their hello, and the welcome then leaves it out, too.
        read_only: hello.read_only.map(|_| session.current.is_none()),
    };
    welcome.encode(&mut connection.out);
    (connection.phase, connection.session, connection.zxid) =
        (ConnectionPhase::Ready, Some(session), hello.last_zxid.max(0));
}

fn hash(password: &Password) -> TokenHash {
    TokenHash(Sha256::digest(password).into())
}

/// The bit in the ids of sessions that only this node knows. The ids of the cluster's sessions are revisions, which
/// never get this large.
const LOCAL_SESSION_BIT: u64 = 1 << 62;
