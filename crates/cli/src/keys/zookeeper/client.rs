//! A small client of ZooKeeper, for import, export and benchmark. It has one connection, and never reconnects.
//!
//! In ZooKeeper's protocol, an *xid* is the number of a request, which its reply repeats, and a *zxid* is the number of
//! a change to the data. `Welcome` is the server's reply to the connect request; it has the id, password and timeout of
//! the session.
//!
//! Requests are pipelined: `send` only queues one, and `receive` returns the replies in the same order. `call` does
//! both. Its outer error means that the connection has failed, and the inner one that the server has refused the
//! request. `require` treats both as errors.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::stream::Stream;
use tenure_security::PortClient;
use tenure_zookeeper::sasl;
use tenure_zookeeper::wire::{
    self, AUTH_XID, Acl, ConnectRequest, Create, EVENT_XID, Header, PING_XID, Reply, Request, WatchNotification,
    Welcome, op,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The reply of a server to one request.
pub(crate) type ServerReply = Result<Reply, wire::Code>;

/// A session on one connection.
pub struct ZooKeeper {
    address: String,
    stream: Box<dyn Stream>,
    received: BytesMut,
    unsent: BytesMut,
    /// The number and the operation of each request without a reply.
    pending: VecDeque<(i32, i32)>,
    last_xid: i32,
    events: VecDeque<WatchNotification>,
    /// The session, with which it can be resumed.
    pub session: Welcome,
    /// The newest change that the server has reported.
    pub(crate) zxid: i64,
}

impl ZooKeeper {
    /// Opens a session with this timeout at one server.
    pub async fn open(address: &str, timeout: Duration) -> Result<Self, Diagnostic> {
        Self::open_with(address, timeout, None).await
    }

    /// Like `open`, but over TLS if `tls` is given.
    pub(crate) async fn open_with(
        address: &str,
        timeout: Duration,
        tls: Option<&PortClient>,
    ) -> Result<Self, Diagnostic> {
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        Self::handshake(address, ConnectRequest { timeout_ms, ..ConnectRequest::default() }, tls).await
    }

    /// Opens or resumes a session at one server.
    pub async fn connect(address: &str, hello: ConnectRequest) -> Result<Self, Diagnostic> {
        Self::handshake(address, hello, None).await
    }

    async fn handshake(address: &str, hello: ConnectRequest, tls: Option<&PortClient>) -> Result<Self, Diagnostic> {
        let stream = with_timeout(address, TcpStream::connect(address)).await?;
        stream.set_nodelay(true).map_err(|error| connection_error(address, error))?;
        let stream: Box<dyn Stream> = match tls {
            Some(tls) => {
                Box::new(with_timeout(address, tls.connect(tenure_api::address::host(address), stream)).await?)
            }
            None => Box::new(stream),
        };
        let mut client = Self {
            address: address.to_owned(),
            stream,
            received: BytesMut::new(),
            unsent: BytesMut::new(),
            pending: VecDeque::new(),
            last_xid: 0,
            events: VecDeque::new(),
            session: Welcome::default(),
            zxid: hello.last_zxid,
        };
        hello.encode(&mut client.unsent);
        client.session =
            Welcome::decode(&client.read_frame().await?).map_err(|error| connection_error(address, error))?;
        // ZooKeeper refuses an expired session by granting it no time.
        if client.session.timeout_ms <= 0 {
            return Err(connection_error(address, wire::Code::SESSION_EXPIRED));
        }
        Ok(client)
    }

    /// Logs in by SASL with DIGEST-MD5.
    pub(crate) async fn log_in(&mut self, user: &str, password: &str) -> Result<(), Diagnostic> {
        let refused = || {
            Diagnostic::new(Code::Unauthorized, format!("ZooKeeper does not accept the login of {user:?}"))
                .hint("compare --sasl with the section `Server` of its JAAS file")
        };
        let mut exchange = async |token: Bytes| match self.call(&Request::Sasl { token }).await? {
            Ok(Reply::Token(Some(token))) => Ok(token),
            _ => Err(refused()),
        };
        let (challenge, nonce) = (exchange(Bytes::new()).await?, format!("{:032x}", rand::random::<u128>()));
        // `expected` is the reply with which the server proves that it knows the password, too.
        let (response, expected) = sasl::SaslResponse::to(&challenge, user, password, &nonce).ok_or_else(refused)?;
        if exchange(response.into()).await? == expected { Ok(()) } else { Err(refused()) }
    }

    /// Returns the request that resumes this session.
    pub fn hello(&self) -> ConnectRequest {
        let Welcome { timeout_ms, session, password, .. } = self.session;
        ConnectRequest { last_zxid: self.zxid, timeout_ms, session, password, read_only: None }
    }

    /// Queues a request. It leaves when the client next waits for the server.
    pub fn send(&mut self, request: &Request) {
        // The xid wraps around to 1, because negative xids are reserved for pings, events and authentication.
        self.last_xid = self.last_xid % i32::MAX + 1;
        let xid = if request.op() == op::AUTH { AUTH_XID } else { self.last_xid };
        request.encode(xid, &mut self.unsent);
        self.pending.push_back((xid, request.op()));
    }

    /// Waits for the reply to the oldest request.
    pub async fn receive(&mut self) -> Result<ServerReply, Diagnostic> {
        loop {
            if let Some(reply) = self.receive_frame().await? {
                return Ok(reply);
            }
        }
    }

    /// Sends one request and waits for its reply.
    pub(crate) async fn call(&mut self, request: &Request) -> Result<ServerReply, Diagnostic> {
        self.send(request);
        self.receive().await
    }

    /// Sends one request and waits for its reply. A refusal is an error.
    pub async fn require(&mut self, request: &Request) -> Result<Reply, Diagnostic> {
        let refused = |code| Diagnostic::new(Code::Invalid, format!("operation {} was refused: {code}", request.op()));
        self.call(request).await?.map_err(refused)
    }

    /// Waits for the next event. No request may be pending.
    pub async fn event(&mut self) -> Result<WatchNotification, Diagnostic> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            self.receive_frame().await?;
        }
    }

    /// Handles one frame. Returns its reply, unless it is an event.
    async fn receive_frame(&mut self) -> Result<Option<ServerReply>, Diagnostic> {
        let frame = self.read_frame().await?;
        let malformed = |error: wire::Malformed| connection_error(&self.address, error);
        let (Header { xid, zxid, code }, body) = Header::decode(&frame).map_err(malformed)?;
        if xid == EVENT_XID {
            let event = WatchNotification::decode(body).map_err(malformed)?;
            self.events.extend((self.events.len() < EVENTS_MAX).then_some(event));
            return Ok(None);
        }
        // Replies arrive in order, so this one must belong to the oldest pending request.
        let (_, op) =
            self.pending.pop_front().filter(|(next, _)| *next == xid).ok_or(wire::Malformed).map_err(malformed)?;
        self.zxid = self.zxid.max(zxid);
        Ok(Some(if code == wire::Code::OK { Ok(Reply::decode(op, body).map_err(malformed)?) } else { Err(code) }))
    }

    /// Returns the next frame that is not a reply to a ping.
    ///
    /// A silent server gets pings, as from any other client. A follower of ZooKeeper 3.8.0 sometimes overlooks a
    /// committed write until the next request arrives.
    async fn read_frame(&mut self) -> Result<Bytes, Diagnostic> {
        let Self { address, stream, received, unsent, session, .. } = self;
        let mut silence = Duration::ZERO;
        while silence < TIMEOUT {
            match wire::take_frame(received, REPLY_MAX).map_err(|error| connection_error(address, error))? {
                Some(frame) if frame.starts_with(&PING_XID.to_be_bytes()) => continue,
                Some(frame) => return Ok(frame),
                None => {
                    with_timeout(address, async { stream.write_all_buf(unsent).await.and(stream.flush().await) })
                        .await?
                }
            }
            received.reserve(READ_BYTES);
            if let Ok(read) = tokio::time::timeout(PING_AFTER, stream.read_buf(received)).await {
                if read.map_err(|error| connection_error(address, error))? == 0 {
                    return Err(connection_error(address, "it closed the connection"));
                }
            } else {
                silence += PING_AFTER;
                // No ping is sent before the session is open.
                if session.timeout_ms > 0 {
                    Request::Ping.encode(PING_XID, unsent);
                }
            }
        }
        Err(timeout_error(address))
    }
}

/// Returns the request to create a persistent znode that is open to anyone.
pub fn create(path: String, data: Option<Bytes>) -> Create {
    Create { op: op::CREATE, path, data, acl: Acl::open(), flags: 0, ttl_ms: None }
}

async fn with_timeout<T>(address: &str, work: impl Future<Output = std::io::Result<T>>) -> Result<T, Diagnostic> {
    match tokio::time::timeout(TIMEOUT, work).await {
        Ok(result) => result.map_err(|error| connection_error(address, error)),
        Err(_) => Err(timeout_error(address)),
    }
}

fn timeout_error(address: &str) -> Diagnostic {
    connection_error(address, format!("no answer within {} s", TIMEOUT.as_secs()))
}

fn connection_error(address: &str, why: impl std::fmt::Display) -> Diagnostic {
    Diagnostic::new(Code::Unreachable, format!("cannot talk to ZooKeeper at {address}: {why}")).hint(format!(
        "check that this is ZooKeeper's client port, and that the server has a quorum: send `srvr` to {address}. For \
         a TLS port, give its certificate authority, and a client certificate if it requires one"
    ))
}

const TIMEOUT: Duration = Duration::from_secs(30);

/// The greatest size of a reply, in bytes: the names of some million children.
const REPLY_MAX: usize = 256 * 1024 * 1024;

const READ_BYTES: usize = 16 * 1024;

/// The number of events that are kept until they are taken. A server sends only those that were asked for.
const EVENTS_MAX: usize = 1024;

/// The silence after which the server gets a ping.
const PING_AFTER: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Reads one frame, and returns its first number. In a request, that is the xid.
    async fn next_xid(stream: &mut TcpStream) -> i32 {
        let mut frame = vec![0; stream.read_u32().await.unwrap() as usize];
        stream.read_exact(&mut frame).await.unwrap();
        i32::from_be_bytes(*frame.first_chunk().unwrap())
    }

    #[tokio::test]
    async fn a_server_that_overlooks_a_request_is_woken_by_a_ping() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            next_xid(&mut stream).await;
            let mut out = BytesMut::new();
            Welcome { timeout_ms: 30_000, ..Welcome::default() }.encode(&mut out);
            stream.write_all(&out).await.unwrap();
            let request = next_xid(&mut stream).await;
            assert_eq!(next_xid(&mut stream).await, PING_XID);
            for xid in [PING_XID, request] {
                // The length, the xid, a zxid in two halves, and no error.
                stream.write_all([16, xid, 0, 1, 0].map(i32::to_be_bytes).as_flattened()).await.unwrap();
            }
            stream
        };
        let client = async {
            let mut client = ZooKeeper::open(&address, TIMEOUT).await.unwrap();
            client.call(&Request::Delete { path: "/a".into(), version: -1 }).await.unwrap()
        };
        assert!(tokio::join!(server, client).1.is_ok());
    }
}
