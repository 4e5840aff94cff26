//! The HTTP connections of a node: their number and their timeouts.
//!
//! A request that waits (`wait=`, `watch`) occupies its connection for the whole time. To keep the node reachable, some
//! connections are reserved. When all others are in use, a new connection comes from this reserve. It serves one short
//! request, and refuses requests that wait. So renewals of sessions, releases, `status` and health checks work, even if
//! very many clients wait.
//!
//! `serve` accepts connections, and gives each a `ConnectionPermit`, from the unrestricted ones or from the reserve.
//! `OpenConnections::add` spawns its task, which does the TLS handshake if there is one, and then runs `serve_stream`.
//! An `App` is the function that responds to a request. Reserved connections get a wrapper of it, `reserved_app`.
//!
//! # Invariants
//!
//! * At most [`ConnectionLimits::connections`] plus [`ConnectionLimits::reserve`] connections are open. A further one
//!   gets an error and is closed immediately.
//! * Connections take only a part of the node's file descriptors ([`open_files::for_http`]). The others are for links,
//!   disk and commands.
//! * At least a quarter of the connections is not used by streams, the responses with server-sent events.
//! * A new or idle connection is closed if the complete head of a request (its first line and its headers) does not
//!   arrive within [`ConnectionLimits::head`]. Responses have no such limit. Each route limits its streams and long
//!   waits.
//! * A *newcomer*, a connection whose client has not shown a valid token yet, has a shorter time limit with HTTPS, and
//!   each address may have only some of them: see `newcomers`.
//! * With HTTPS, a new connection first does its handshake, in its own task: see `handshakes`.
//! * Open connections do not keep the node alive. When it stops, responses in progress have [`SHUTDOWN_GRACE`] to
//!   finish.
//! * A stopping node still serves the next request of each connection, if it arrives within [`LAST_REQUEST_WAIT`]. If
//!   the node closed the connection immediately, a request in flight would be lost, and its client could not know that.
//!   After that time, it sends a refusal before it closes the connection, which a late request receives as its
//!   response.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::FutureExt as _;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use nix::errno::Errno;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::problem;
use tenure_platform::local_users::{LocalUsers, PeerUser};
use tenure_sdk::os::open_files;
use tenure_security::HttpsServer;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::app::App;
use super::budget::Budget;
use super::handshakes::TlsHandshakes;
use super::streams::{STREAMS_MAX, reconnecting};
use super::write_watch::WriteWatch;
use crate::http::access::newcomers;
use crate::http::access::newcomers::{ClientConnection, FIRST_MAX, Newcomers};

/// Limits for the connections of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionLimits {
    /// Number of connections without restrictions.
    pub(crate) connections: usize,
    /// Number of additional connections when these are in use. Each serves one short request.
    pub(crate) reserve: usize,
    /// Number of connections that may be streams.
    pub(crate) streams: usize,
    /// Time limit for the head of a request.
    pub(crate) head: Duration,
}

impl ConnectionLimits {
    /// Returns the limits for the number of file descriptors that this process has for HTTP.
    pub(crate) fn of_this_process() -> Self {
        Self::for_descriptors(usize::try_from(open_files::for_http()).unwrap_or(usize::MAX))
    }

    /// Divides this number of file descriptors. An eighth is the reserve.
    fn for_descriptors(files: usize) -> Self {
        let reserve = (files / 8).min(RESERVE_MAX);
        let connections = (files - reserve).min(CONNECTIONS_MAX);
        Self { connections, reserve, streams: (connections * 3 / 4).min(STREAMS_MAX), head: HEAD_MAX }
    }

    /// Describes the limit that is reached.
    fn in_words(&self) -> String {
        format!("all {} HTTP connections of this node are in use", self.connections)
    }

    /// Returns the cause of the limit, and the way to raise it if there is one.
    fn cause(&self) -> String {
        if self.connections < CONNECTIONS_MAX { open_files::advice() } else { "this limit cannot be raised".into() }
    }
}

/// Serves connections until `stop` is cancelled, and then lets responses in progress finish. Without `https`, it serves
/// plain HTTP. With `users`, it looks up the local user of each connection.
pub(crate) async fn serve(
    listener: std::net::TcpListener,
    https: Option<Arc<HttpsServer>>,
    users: Option<LocalUsers>,
    app: App,
    limits: ConnectionLimits,
    budget: Budget,
    stop: CancellationToken,
) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "cannot serve HTTP"),
    };
    let reserve_app = reserved_app(app.clone(), limits);
    let (unrestricted_capacity, reserve_capacity) =
        (Arc::new(Semaphore::new(limits.connections)), Arc::new(Semaphore::new(limits.reserve)));
    // Without encryption, all clients are on this machine, or the operator trusts the network.
    let newcomers_max = if https.is_some() { (limits.connections / 4).max(1) } else { usize::MAX };
    let newcomers = Newcomers::default();
    let user_of = |stream: &TcpStream| users.as_ref().map_or(PeerUser::Unknown, |users| users.caller(stream));
    let mut warnings = ThrottledWarning::default();
    let handshakes = https.map(|https| Arc::new(TlsHandshakes::new(https, limits.connections)));
    let mut open_connections = OpenConnections { connections: JoinSet::new(), handshakes, budget, stop: stop.clone() };

    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = open_connections.connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => {
                    // A newcomer is a connection that has sent no valid token yet. If its address has too many, or if
                    // all unrestricted connections are in use, it falls through to the reserve.
                    let (connection, newcomer_count) = newcomers.add(from, user_of(&stream));
                    if newcomer_count > newcomers_max {
                        let ip = from.ip();
                        warnings.log(&format!("{newcomer_count} HTTPS connections from {ip} have sent no valid token"));
                    } else if let Ok(capacity) = unrestricted_capacity.clone().try_acquire_owned() {
                        let permit = ConnectionPermit { _capacity: capacity, head: limits.head, is_short: false };
                        open_connections.add(stream, connection, &app, permit);
                        continue;
                    } else {
                        warnings.log(&format!("{}; {}", limits.in_words(), limits.cause()));
                    }

                    // A connection from the reserve serves one short request.
                    if let Ok(capacity) = reserve_capacity.clone().try_acquire_owned() {
                        let head = limits.head.min(SHORT_MAX);
                        let permit = ConnectionPermit { _capacity: capacity, head, is_short: true };
                        open_connections.add(stream, connection, &reserve_app, permit);
                    } else if open_connections.handshakes.is_none() {
                        // The reserve is full, too. Plain HTTP can be refused without reading the request, and most
                        // clients still read that response. HTTPS would need a handshake first, so such a connection is
                        // just closed.
                        let _ = stream.try_write(problem::unread(&busy(&limits)).as_bytes());
                    }
                }
                Err(error) => {
                    let errno = error.raw_os_error().map(Errno::from_raw);
                    if matches!(errno, Some(Errno::EMFILE | Errno::ENFILE)) {
                        let advice = open_files::advice();
                        warnings.log(&format!("cannot accept an HTTP connection: {error}; {advice}"));
                    } else {
                        tracing::debug!(%error, "a connection was not accepted");
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    // The kernel would reset the connections that are still queued when the listener closes, so accept them first.
    if let Ok(listener) = listener.into_std() {
        while let Ok((stream, from)) = listener.accept() {
            let stream = stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream));
            let (Ok(stream), Ok(capacity)) = (stream, unrestricted_capacity.clone().try_acquire_owned()) else { break };
            let permit = ConnectionPermit { _capacity: capacity, head: limits.head, is_short: false };
            let (connection, _) = newcomers.add(from, user_of(&stream));
            open_connections.add(stream, connection, &app, permit);
        }
    }
    finish(open_connections.connections).await;
}

/// The open connections of a listener. If this is dropped, they are closed.
struct OpenConnections {
    connections: JoinSet<()>,
    handshakes: Option<Arc<TlsHandshakes>>,
    budget: Budget,
    stop: CancellationToken,
}

impl OpenConnections {
    fn add(&mut self, stream: TcpStream, connection: ClientConnection, app: &App, permit: ConnectionPermit) {
        let (app, budget, stop, head) = (app.clone(), self.budget.clone(), self.stop.clone(), permit.head);
        match &self.handshakes {
            None => self.connections.spawn(connection.serve(head, serve_stream(stream, app, permit, budget, stop))),
            Some(handshakes) => {
                let handshakes = handshakes.clone();
                self.connections.spawn(async move {
                    match handshakes.accept(stream).await {
                        Ok(stream) => {
                            connection.serve(head.min(FIRST_MAX), serve_stream(stream, app, permit, budget, stop)).await
                        }
                        Err(error) => tracing::trace!(%error, "a TLS handshake has failed"),
                    }
                })
            }
        };
    }
}

/// Waits for the responses in progress of a stopping node, and closes the other connections.
pub(crate) async fn finish(mut connections: JoinSet<()>) {
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, async { while connections.join_next().await.is_some() {} }).await;
}

/// The permit and the settings of one connection.
pub(crate) struct ConnectionPermit {
    _capacity: OwnedSemaphorePermit,
    /// Time limit for the head of a request.
    head: Duration,
    /// True if the connection is closed after one response.
    is_short: bool,
}

impl ConnectionPermit {
    /// Returns the settings of a connection without restrictions.
    pub(crate) fn new(capacity: OwnedSemaphorePermit) -> Self {
        Self { _capacity: capacity, head: HEAD_MAX, is_short: false }
    }
}

/// Serves one connection until it is closed.
pub(crate) async fn serve_stream<S>(
    stream: S,
    app: App,
    permit: ConnectionPermit,
    budget: Budget,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(permit.head)
        .keep_alive(!permit.is_short)
        .max_buf_size(BUFFER_MAX);
    let stopping = stop.clone();
    let service = service_fn(move |request: Request<_>| {
        newcomers::on_request();
        let (answer, stop) = (app.answer(request.map(Body::new)), stopping.clone());
        Box::pin(async move { Ok::<_, !>(close_if_stopping(answer.await, &stop)) })
    });
    let (stream, is_flushed) = WriteWatch::new(stream, budget);
    let mut connection = builder.serve_connection(TokioIo::new(stream), service);
    // `None` means that the node is stopping, and the connection is still open after the wait for a last request.
    let ended = tokio::select! {
        biased;
        ended = &mut connection => Some(ended),
        () = stop.cancelled() => tokio::time::timeout(LAST_REQUEST_WAIT, &mut connection).await.ok(),
    };
    let ended = if let Some(ended) = ended {
        ended
    } else {
        Pin::new(&mut connection).graceful_shutdown();
        // Hyper reports the end immediately for an idle connection, but also if the last response is still in its
        // buffer. Only `is_flushed` tells the two apart, and only the idle connection gets the refusal.
        match poll_fn(|cx| connection.poll_without_shutdown(cx)).now_or_never() {
            Some(Ok(())) if is_flushed.load(Ordering::Relaxed) => {
                return refuse_late_request(connection.into_parts().io.into_inner()).await;
            }
            Some(Err(error)) => Err(error),
            Some(Ok(())) | None => connection.await,
        }
    };
    // An error of a connection matters only to its client, so it is not logged as a problem.
    if let Err(error) = ended {
        tracing::trace!(%error, "a connection has ended");
    }
}

/// Closes an idle connection of a stopping node, after writing a refusal to it. A client that is just sending a request
/// reads the refusal as its response, and so learns that the request was not executed.
async fn refuse_late_request(mut stream: impl AsyncWrite + Unpin) {
    let refusal = Diagnostic::new(Code::Busy, "this node is stopping").hint("use another node, or try again later");
    if stream.write_all(problem::unread(&refusal).as_bytes()).await.is_ok() {
        let _ = stream.shutdown().await;
    }
}

/// Lets a stopping node close each connection after the response, and tell the client so.
fn close_if_stopping(mut response: Response, stop: &CancellationToken) -> Response {
    if stop.is_cancelled() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Returns the request handler for reserved connections.
fn reserved_app(app: App, limits: ConnectionLimits) -> App {
    App::new(move |request| {
        let app = app.clone();
        reconnecting(Box::new(request), move |request: Box<Request>| serve_reserved(limits, *request, app))
    })
}

/// Handles a request on a reserved connection. Refuses it if it would wait.
async fn serve_reserved(limits: ConnectionLimits, request: Request, app: App) -> Response {
    let is_read = request.method().is_safe();
    let parts = request.uri().query().unwrap_or_default().split('&');
    let mut names = parts.map(|part| part.split_once('=').map_or(part, |(name, _)| name));
    if names.any(|name| name == "wait" || name == "watch") {
        return busy(&limits).into_response();
    }
    match tokio::time::timeout(SHORT_MAX, app.answer(request)).await {
        Ok(response) => response,
        Err(_) => busy(&limits).maybe_applied(!is_read).into_response(),
    }
}

fn busy(limits: &ConnectionLimits) -> Diagnostic {
    Diagnostic::new(Code::Busy, format!("{}: no more requests can wait at this node", limits.in_words()))
        .hint(format!("use another node, or try again later; {}", limits.cause()))
}

/// Logs a warning at most once per [`WARNING_INTERVAL`].
#[derive(Default)]
struct ThrottledWarning {
    last: Option<Instant>,
}

impl ThrottledWarning {
    fn log(&mut self, what: &str) {
        if self.last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            self.last = Some(Instant::now());
            tracing::warn!("{what}");
        }
    }
}

/// Maximum number of connections, even if more files may be open. Each takes 15 to 35 KiB of memory.
const CONNECTIONS_MAX: usize = 16_384;

/// The size to which the buffers of a connection may grow, in bytes. It also limits the head of a request. A connection
/// keeps its buffer after a large upload, outside the budget.
const BUFFER_MAX: usize = 128 << 10;

/// Maximum size of the reserve. A small one is enough, because its requests are short.
const RESERVE_MAX: usize = 512;

/// Time limit for the head of a request. Tenure's own clients close a connection after thirty idle seconds, so they
/// never send a request on one that the node is about to close.
const HEAD_MAX: Duration = Duration::from_mins(1);

/// Time limit on a reserved connection, for the head of the request and for the response.
const SHORT_MAX: Duration = Duration::from_secs(5);

/// Pause after a connection could not be accepted.
const PAUSE: Duration = Duration::from_millis(100);

/// Time for which a stopping node waits for the next request on an open connection.
const LAST_REQUEST_WAIT: Duration = Duration::from_millis(100);

/// Time limit for responses in progress when the node stops.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Bytes;
    use axum::routing::get;
    use futures_util::StreamExt as _;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    fn bounds(connections: usize, head: Duration) -> ConnectionLimits {
        ConnectionLimits { connections, reserve: 2, streams: 1, head }
    }

    #[test]
    fn streams_leave_connections_for_other_requests() {
        for files in [16, 128, 640, 15_000, usize::MAX] {
            let ConnectionLimits { connections, reserve, streams, .. } = ConnectionLimits::for_descriptors(files);
            assert!(reserve > 0 && connections <= files - reserve, "{files} files");
            assert!(streams > 0 && streams <= connections - connections / 4, "{files} files");
        }
        assert_eq!(ConnectionLimits::for_descriptors(usize::MAX).streams, STREAMS_MAX);
    }

    /// Starts a server that runs until the guard is dropped. It has a fast route, and a slow one that answers in two
    /// parts.
    async fn serving(bounds: ConnectionLimits) -> (std::net::SocketAddr, tokio_util::sync::DropGuard) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let app = Router::new().route("/", get(|| async { "here" })).route(
            "/slow",
            get(|| async {
                tokio::time::sleep(2 * HEAD).await;
                let parts = futures_util::stream::iter(["soon", "late"]).then(|part| async move {
                    tokio::time::sleep(2 * HEAD).await;
                    Ok::<_, !>(Bytes::from_static(part.as_bytes()))
                });
                Body::from_stream(parts)
            }),
        );
        tokio::spawn(serve(listener, None, None, app.into(), bounds, Budget::default(), stop.clone()));
        (address, stop.drop_guard())
    }

    /// Reads until the other side closes the connection.
    async fn rest(stream: &mut TcpStream) -> String {
        let mut text = String::new();
        match stream.read_to_string(&mut text).await {
            Ok(_) => text,
            // The server has closed the connection before it read the whole request.
            Err(error) => format!("{text}{error}"),
        }
    }

    async fn ask(stream: &mut TcpStream, path: &str) {
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
    }

    async fn until(stream: &mut TcpStream, word: &str) {
        let (mut text, mut buffer) = (String::new(), [0; 1024]);
        while !text.contains(word) {
            let read = stream.read(&mut buffer).await.unwrap();
            assert_ne!(read, 0, "it ended, and said no {word}: {text}");
            text.push_str(&String::from_utf8_lossy(&buffer[..read]));
        }
    }

    #[tokio::test]
    async fn a_request_that_is_too_late_for_a_stopping_node_finds_a_refusal() {
        let (address, running) = serving(bounds(4, LONG)).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        ask(&mut stream, "/").await;
        until(&mut stream, "here").await;
        drop(running);
        stream.peek(&mut [0]).await.unwrap();
        ask(&mut stream, "/").await;
        until(&mut stream, r#""maybe_applied":false"#).await;
    }

    #[tokio::test]
    async fn a_stopping_node_sends_a_slow_reader_its_whole_response_and_nothing_else() {
        let body = "x".repeat(100_000);
        let app = Router::new().route("/", get(body.clone()));
        let (mut client, server) = tokio::io::duplex(1024);
        client.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let (permit, stop) =
            (ConnectionPermit::new(Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap()), CancellationToken::new());
        stop.cancel();
        let mut serving = Box::pin(serve_stream(server, app.into(), permit, Budget::default(), stop));
        // The first poll fills the pipe and starts the wait for a last request. The second finds that wait expired.
        assert!(serving.as_mut().now_or_never().is_none());
        tokio::time::sleep(2 * LAST_REQUEST_WAIT).await;
        assert!(serving.as_mut().now_or_never().is_none());

        let mut response = String::new();
        tokio::join!(serving, client.read_to_string(&mut response)).1.unwrap();
        let (_, received) = response.split_once("\r\n\r\n").unwrap();
        assert!(received == body, "{} bytes have arrived", received.len());
    }

    const HEAD: Duration = Duration::from_secs(1);
    const LONG: Duration = Duration::from_hours(1);

    #[tokio::test]
    async fn those_who_wait_leave_room_for_short_requests() {
        let (address, _serving) = serving(bounds(50, LONG)).await;
        let connect = || async { TcpStream::connect(address).await.unwrap() };
        let mut waiting = Vec::new();
        for _ in 0..49 {
            waiting.push(connect().await);
        }
        let mut last = connect().await;
        ask(&mut last, "/").await;
        until(&mut last, "here").await;
        for _ in 0..20 {
            let mut short = connect().await;
            ask(&mut short, "/?prefix=watch").await;
            assert!(rest(&mut short).await.ends_with("here"), "it is answered, and closed");
            let mut wait = connect().await;
            ask(&mut wait, "/?after=7&wait=30s").await;
            let refused = rest(&mut wait).await;
            assert!(refused.contains("503") && refused.contains("LimitNOFILE="), "{refused}");
        }
        let mut browser = connect().await;
        let head = "GET /?watch HTTP/1.1\r\nhost: localhost\r\naccept: text/event-stream\r\n\r\n";
        browser.write_all(head.as_bytes()).await.unwrap();
        let told = rest(&mut browser).await;
        assert!(told.contains("200 OK") && told.contains("retry: "), "it tries again: {told}");
        ask(&mut last, "/?wait=30s").await;
        until(&mut last, "here").await;
        drop(waiting);
        loop {
            let mut next = connect().await;
            ask(&mut next, "/?wait=30s").await;
            let mut status = [0; 12];
            next.read_exact(&mut status).await.unwrap();
            if status.ends_with(b"200") {
                break;
            }
        }
    }

    #[tokio::test]
    async fn a_connection_beyond_the_reserve_is_told_so_and_closed() {
        let (address, _serving) = serving(bounds(1, LONG)).await;
        let mut silent = Vec::new();
        for _ in 0..3 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        let refused = rest(&mut TcpStream::connect(address).await.unwrap()).await;
        assert!(refused.contains("503") && refused.contains("all 1 HTTP connections"), "{refused}");
    }

    #[tokio::test]
    async fn a_silent_connection_is_closed_after_its_time_limit() {
        let (address, _serving) = serving(bounds(200, HEAD)).await;
        let mut silent = Vec::new();
        for _ in 0..100 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        let mut halting = TcpStream::connect(address).await.unwrap();
        halting.write_all(b"GET / HTTP/1.1\r\nhost: loc").await.unwrap();
        let mut idle = TcpStream::connect(address).await.unwrap();
        ask(&mut idle, "/").await;
        until(&mut idle, "here").await;
        silent.extend([halting, idle]);
        for mut stream in silent {
            let said = rest(&mut stream).await;
            assert!(!said.contains("200 OK"), "{said}");
        }
    }

    #[tokio::test]
    async fn a_response_may_take_longer_than_the_head_of_a_request() {
        let (address, _serving) = serving(bounds(2, HEAD)).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        ask(&mut stream, "/slow").await;
        until(&mut stream, "late").await;
    }
}
