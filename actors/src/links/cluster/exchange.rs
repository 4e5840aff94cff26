//! Requests and responses on connections of their own, beside the links. Live logs ([`output`](super::output)),
//! [`stored`](super::stored) outputs and [`files`](super::files) travel this way.
//!
//! The connections use the port for links. So every node can be reached, also one without HTTP, and large data does not
//! delay the messages on a link.
//!
//! 1. The caller sends four magic bytes, which name the type of its requests. With a secret, a TLS handshake follows.
//! 2. Both sides send a *hello*, which names the process, its cluster and its role. Each checks the other side's hello
//!    as for a link.
//! 3. The caller sends one request after the other, and gets a response to each. Every type of [`ExchangeRequest`] has
//!    its own encoding, which never changes.
//!
//! On the calling side, `Exchange::call` takes an idle connection or opens one with `connect`. On the serving side,
//! `Exchange::accept` checks the caller with `greet`, and `ExchangeConnection::serve` passes each request to the
//! handler. `SharedLinkState` holds what all connections of this process share, such as its identity and TLS settings.
//!
//! A node may close a connection at any time. If it was a reused one, the caller repeats its request on a new
//! connection, so a request can arrive twice.
//!
//! # Invariants
//!
//! * A node serves at most [`CONNECTIONS_MAX`] connections for files, and as many for logs and stored outputs together.
//! * Every connection has a limited lifetime.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_platform::partition;
use tenure_protocol::NodeId;
use tenure_protocol::files::FileCaller;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

use super::hello::{self, Answer, Hello};
use super::hello_stream::HelloStream;
use super::pool::Pool;
use super::{FileQuestion, LogView, OutputQuestion, SharedLinkState, StoredQuestion, stream, users};
use crate::links::{LinkRole, Refusal};

/// The exchange of logs, outputs and files with other nodes.
#[derive(Clone)]
pub struct FileExchange(pub(super) Arc<SharedLinkState>);

/// A type of request: its encoding, and the callers that may send it.
pub(super) trait ExchangeRequest: Sized + Send + Sync + 'static {
    type Response: Serialize + DeserializeOwned + Send + Sync;

    /// False if each request has a connection of its own.
    const REUSES_CONNECTION: bool = true;

    /// Returns the roles that may send such requests to a process with the role `own`.
    fn callers(own: LinkRole) -> &'static [LinkRole];

    /// Returns the first bytes of a connection for this request.
    fn magic(&self) -> [u8; 4];

    /// Returns the time for which the node may hold its response back.
    fn wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the bytes that this request has on a connection.
    fn encode(&self) -> io::Result<Vec<u8>>;

    /// Reads the next request, or returns the response that refuses it.
    fn read(
        connection: &mut ExchangeConnection,
    ) -> impl Future<Output = io::Result<Result<Self, Self::Response>>> + Send;
}

/// All exchanges of one process, one for each type of request.
pub(super) struct Exchanges {
    pub logs: Exchange<(OutputQuestion, LogView)>,
    pub stored: Exchange<(NodeId, StoredQuestion)>,
    pub files: Exchange<FileQuestion>,
    /// Limits the connections that this process opens concurrently, because the other node closes connections if too
    /// many from one address are in their handshake.
    handshakes: Semaphore,
    /// Limits the requests with a large body, such as a part of a file, that this process holds in memory.
    long_requests: Arc<Semaphore>,
}

/// The sending and the serving side of one type of request.
pub(super) struct Exchange<R: ExchangeRequest> {
    /// Idle connections to other nodes, for reuse.
    pool: Pool,
    handler: OnceLock<ExchangeHandler<R>>,
    /// One permit for each connection that this process may serve.
    connections: Arc<Semaphore>,
}

type ExchangeHandler<R> =
    Arc<dyn Fn(FileCaller, R) -> Pin<Box<dyn Future<Output = <R as ExchangeRequest>::Response> + Send>> + Send + Sync>;

/// A connection, on the side that serves it.
pub(super) struct ExchangeConnection {
    pub stream: HelloStream,
    pub magic: [u8; 4],
    pub caller: FileCaller,
    long_requests: Arc<Semaphore>,
    /// The memory permit of the current request, if it has a large body (see `reserve_memory`).
    permit: Option<OwnedSemaphorePermit>,
}

impl Default for Exchanges {
    fn default() -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        let output_connections = permits(CONNECTIONS_MAX);
        Self {
            logs: Exchange::new(output_connections.clone()),
            stored: Exchange::new(output_connections),
            files: Exchange::new(permits(CONNECTIONS_MAX)),
            handshakes: Semaphore::new(HANDSHAKES_MAX),
            long_requests: permits(LONG_REQUESTS_MAX),
        }
    }
}

impl<R: ExchangeRequest> Exchange<R> {
    fn new(connections: Arc<Semaphore>) -> Self {
        Self { pool: Pool::default(), handler: OnceLock::new(), connections }
    }

    /// Sets the function that responds to requests. Only the first call counts.
    pub(super) fn serve<F>(&self, handler: impl Fn(FileCaller, R) -> F + Send + Sync + 'static)
    where
        F: Future<Output = R::Response> + Send + 'static,
    {
        drop(self.handler.set(Arc::new(move |caller, request| Box::pin(handler(caller, request)))));
    }

    /// Sends a request. Returns the response, or an error message.
    pub(super) async fn call(
        &self,
        shared: &SharedLinkState,
        (node, addr): (NodeId, SocketAddr),
        request: &R,
    ) -> Result<R::Response, String> {
        let call = async {
            let frame = request.encode()?;
            if let Some(stream) = self.pool.take(node)
                && let Ok(response) = self.call_on(node, stream, &frame).await
            {
                return Ok(response);
            }
            let stream = connect(shared, request.magic(), node, addr).await?;
            self.call_on(node, stream, &frame).await
        };
        let response = timeout(request.wait() + TIMEOUT, call).await.map_err(|_| "no answer in time".to_owned())?;
        response.map_err(|error| hello::refusal(&error).map_or_else(|| error.to_string(), |why| why.to_string()))
    }

    async fn call_on(&self, node: NodeId, mut stream: HelloStream, frame: &[u8]) -> io::Result<R::Response> {
        stream.write_all(frame).await?;
        let response = stream.read_long(MESSAGE_MAX).await?;
        if R::REUSES_CONNECTION {
            self.pool.put(node, stream);
        }
        Ok(response)
    }

    /// Exchanges hellos with a caller. Its requests are then served in an async task of their own, because they may
    /// take longer than the deadline of a hello.
    pub(super) async fn accept(&self, shared: &SharedLinkState, stream: TcpStream) -> io::Result<()> {
        let Some(connection) = greet(shared, stream, R::callers(shared.table.identity.role)).await? else {
            return Ok(());
        };
        // Without a handler, or beyond the limit of connections, the connection is dropped.
        if let (Some(handler), Ok(permit)) = (self.handler.get().cloned(), self.connections.clone().try_acquire_owned())
        {
            shared.spawn(async move {
                // An error only closes the connection.
                let _ = connection.serve::<R>(handler).await;
                drop(permit);
            });
        }
        Ok(())
    }
}

impl ExchangeConnection {
    async fn serve<R: ExchangeRequest>(mut self, handler: ExchangeHandler<R>) -> io::Result<()> {
        let end = Instant::now() + LIFETIME;
        loop {
            let response = match timeout_at(end + TIMEOUT, R::read(&mut self)).await?? {
                Ok(request) => timeout(request.wait() + LIFETIME, handler(self.caller, request)).await?,
                Err(refusal) => refusal,
            };
            self.permit = None;
            timeout(TIMEOUT, self.stream.write_long(&response, MESSAGE_MAX)).await??;
            if !R::REUSES_CONNECTION || Instant::now() >= end {
                return Ok(());
            }
        }
    }

    /// Reserves memory for a long request, until its response is ready. Returns false if none becomes free in time.
    pub(super) async fn reserve_memory(&mut self) -> bool {
        let permit = timeout(MEMORY_TIMEOUT, self.long_requests.clone().acquire_owned()).await;
        self.permit = permit.ok().and_then(Result::ok);
        self.permit.is_some()
    }
}

/// Opens a connection that begins with these magic bytes.
pub(super) async fn connect(
    shared: &SharedLinkState,
    magic: [u8; 4],
    expected: NodeId,
    addr: SocketAddr,
) -> io::Result<HelloStream> {
    let refused = |why: Refusal| io::Error::new(io::ErrorKind::PermissionDenied, why);
    if !shared.may_dial(addr) {
        return Err(refused(Refusal::NotLoopback(addr)));
    }
    let _handshake_permit = shared.exchanges.handshakes.acquire().await;
    let mut stream = partition::connect(addr).await?;
    if let Some(user) = shared.unwelcome_listener(addr) {
        return Err(refused(users::refusal(user)));
    }
    stream::tune(&stream)?;
    stream.write_all(&magic).await?;
    let mut stream = HelloStream::connect(shared.tls.as_deref(), stream).await?;
    hello::write(&mut stream, &shared.hello()).await?;
    let Answer { hello: theirs, refusal } = hello::read(&mut stream).await?;
    let wrong_node = (theirs.node != expected).then_some(Refusal::OtherNode { expected, found: theirs.node });
    // The connection fails if the hello contradicts the peer's TLS credentials, if the peer refuses this process, or if
    // another node listens at this address.
    match stream.contradicts(&theirs).or(refusal).or(wrong_node) {
        Some(why) => Err(refused(why)),
        None => Ok(stream),
    }
}

/// Exchanges hellos with a caller. Returns its connection if it belongs to the cluster and has one of these roles.
async fn greet(
    shared: &SharedLinkState,
    mut stream: TcpStream,
    roles: &[LinkRole],
) -> io::Result<Option<ExchangeConnection>> {
    let mut magic = [0; 4];
    stream.read_exact(&mut magic).await?;
    let mut stream = HelloStream::accept(shared.tls.as_deref(), stream).await?;
    let (theirs, ours): (Hello, _) = (hello::read(&mut stream).await?, shared.hello());
    let wrong_role =
        (!roles.contains(&theirs.role)).then(|| Refusal::Untrusted { why: "only members read output".into() });
    let untrusted = stream.contradicts(&theirs).or(wrong_role).or_else(|| shared.refuse_role(&theirs));
    let refusal = untrusted.or_else(|| ours.refusal(&theirs, &shared.cookie));
    let is_accepted = refusal.is_none();
    hello::write(&mut stream, &Answer { hello: ours, refusal }).await?;
    let caller =
        FileCaller { node: theirs.node, incarnation: theirs.incarnation, is_member: theirs.role == LinkRole::Node };
    let long_requests = shared.exchanges.long_requests.clone();
    Ok(is_accepted.then_some(ExchangeConnection { stream, magic, caller, long_requests, permit: None }))
}

/// The longest encoded request or response, in bytes.
pub(super) const MESSAGE_MAX: usize = 1 << 20;

/// Maximum number of connections that a node serves.
const CONNECTIONS_MAX: usize = 1_024;

/// Maximum number of connections that this process opens at the same time.
const HANDSHAKES_MAX: usize = 4;

/// Maximum number of long requests in memory. A long request is one with a large body, such as a part of a file.
pub(super) const LONG_REQUESTS_MAX: usize = 32;

/// Time for which a long request waits for memory. The rest of the caller's time is for the response.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for a response, in addition to the wait of its request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Time after which a node closes a connection, so that it does not outlive the credentials of its caller for long.
const LIFETIME: Duration = Duration::from_secs(30);
