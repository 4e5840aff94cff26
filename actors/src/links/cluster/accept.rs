//! The loop that accepts connections at the port for links. A connection has three seconds to complete its [`hello`].
//!
//! `run` starts `greet` for each connection, and `greet` calls `exchange`. The caller sends its hello, this side
//! responds with its own hello and perhaps a refusal, and the caller sends the `Decision` whether the connection
//! becomes a link. The same port also serves requests for credentials, files and logs. A *stranger* is a connection
//! that is dropped without a valid hello, and a *turn* is a connection's permission from `Handshakes` to begin its
//! handshake.
//!
//! # Invariants
//!
//! * [`Handshakes`] limits and paces the connections without a complete hello. A connection that sends nothing does not
//!   enter its queues.
//! * No connection stops the loop. Handshakes and hellos happen outside of it.
//! * A client that uses another protocol is told that this is the wrong port, or that this process does not encrypt.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_platform::local_users::PeerUser;
use tenure_protocol::history::History;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::copies::histories;
use super::handshakes::{HandshakeTurn, Handshakes};
use super::hello::{self, Answer, Decision, Hello};
use super::hello_stream::HelloStream;
use super::{SharedLinkState, credentials, files, output, stored, stream, users};
use crate::links::counts::Dropped;
use crate::links::{LinkEvent, LinkRole, Refusal};

/// Accepts connections until the links are shut down.
pub(super) async fn run(shared: Arc<SharedLinkState>, listener: TcpListener) {
    let mut handshakes = Handshakes::new();
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let ip = from.ip().to_canonical();
                // A target is an address that this process dials. Callers from such a machine have priority.
                let is_target = shared.targets.lock().keys().any(|target| target.ip() == ip);
                let spawn = |turn| {
                    let greeting = greet(shared.clone(), stream, from, turn);
                    tokio::spawn(shared.stop.clone().run_until_cancelled_owned(greeting)).abort_handle()
                };
                // `add` returns true if it has aborted a pending connection, because there are too many.
                if handshakes.add(ip, is_target, spawn) {
                    shared.table.common.counters.count(Dropped::Stranger);
                    // The aborted task closes its socket only when it runs.
                    tokio::task::yield_now().await;
                }
            }
            Err(error) => {
                // Most likely there are no file descriptors left. Trying again immediately would not help.
                tracing::warn!(%error, "a connection could not be accepted");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves one accepted connection. If both sides want a link, the link gets an async task of its own. A connection
/// whose hello is invalid or late is counted as a stranger.
async fn greet(shared: Arc<SharedLinkState>, stream: TcpStream, from: SocketAddr, turn: HandshakeTurn) {
    let why = match timeout(hello::DEADLINE, exchange(&shared, stream, from, turn)).await {
        Ok(Ok(Some((stream, ours, theirs, history)))) => {
            let _admission = shared.admission.lock().await;
            let has_dialled = false;
            return shared.begin(stream, from, &ours, theirs, history, has_dialled);
        }
        Ok(Ok(None)) => return,
        Ok(Err(error)) => match hello::refusal(&error) {
            Some(why) => why.to_string(),
            // A connection that only tested the port, or a peer that died meanwhile.
            None => return,
        },
        Err(_) => "it did not identify itself in time".to_owned(),
    };
    shared.table.common.counters.count(Dropped::Stranger);
    if shared.tls.is_some() {
        shared.log_refusal(from, why);
    }
}

/// Responds to a client that uses another protocol. Returns false if the first bytes may belong to a hello. Reads
/// everything that the client sends, because otherwise it may not receive the response.
async fn redirect(
    shared: &SharedLinkState,
    stream: &mut TcpStream,
    from: SocketAddr,
    first: [u8; 4],
) -> io::Result<bool> {
    let answer = if METHODS.contains(&&first) {
        let head =
            "HTTP/1.1 421 Misdirected Request\r\ncontent-type: application/problem+json\r\nconnection: close\r\n";
        format!("{head}content-length: {}\r\n\r\n{WRONG_PORT}", WRONG_PORT.len()).into_bytes()
    } else if first[..2] == TLS_HANDSHAKE && shared.tls.is_none() {
        shared.log_refusal(from, Refusal::SecretNeeded.to_string());
        // The beginning of an unencrypted hello tells the other side that this one does not encrypt.
        [&hello::MAGIC[..], &[0, 0]].concat()
    } else {
        return Ok(false);
    };
    stream.write_all(&answer).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(REQUEST_MAX), &mut tokio::io::sink()).await?;
    Ok(true)
}

/// Responds to the hello of a user who may not connect.
async fn turn_away(shared: &SharedLinkState, stream: TcpStream, from: SocketAddr, user: PeerUser) -> io::Result<()> {
    let (mut stream, refusal) = (HelloStream::Plain(stream), users::refusal(user));
    let _: Hello = hello::read(&mut stream).await?;
    // A caller that has given up and closed its socket has no known user either, and is not worth a warning.
    if user != PeerUser::Unknown {
        shared.log_refusal(from, refusal.to_string());
    }
    hello::write(&mut stream, &Answer { hello: shared.hello(), refusal: Some(refusal) }).await
}

/// Serves a new connection. Its first four bytes tell whether it carries a request for credentials, files or outputs,
/// another protocol, or a hello. For a hello, returns the stream, our hello, and the peer's hello and history if both
/// sides want a link.
async fn exchange(
    shared: &SharedLinkState,
    mut stream: TcpStream,
    from: SocketAddr,
    turn: HandshakeTurn,
) -> io::Result<Option<(HelloStream, Hello, Hello, Option<History>)>> {
    stream::tune(&stream)?;
    let mut first_bytes = [0; 4];
    let peeked_len = stream.peek(&mut first_bytes).await?;
    if peeked_len == 0 {
        return Ok(None);
    }
    if !turn.wait().await {
        shared.table.common.counters.count(Dropped::Stranger);
        return Ok(None);
    }

    // Serve everything that is not a hello.
    let is_whole = peeked_len == first_bytes.len();
    if is_whole && redirect(shared, &mut stream, from, first_bytes).await? {
        return Ok(None);
    }
    if let Some(user) = shared.unwelcome_caller(&stream) {
        return turn_away(shared, stream, from, user).await.map(|()| None);
    }
    if is_whole {
        let exchanges = &shared.exchanges;
        match first_bytes {
            credentials::MAGIC => return credentials::serve(shared, stream, from).await.map(|()| None),
            files::MAGIC => return exchanges.files.accept(shared, stream).await.map(|()| None),
            output::MAGIC | output::VIEW_MAGIC => return exchanges.logs.accept(shared, stream).await.map(|()| None),
            stored::MAGIC => return exchanges.stored.accept(shared, stream).await.map(|()| None),
            _ => {}
        }
    }

    // Read the caller's hello.
    let mut stream = HelloStream::accept(shared.tls.as_deref(), stream).await?;
    let theirs: Hello = hello::read(&mut stream).await?;
    let ours = shared.hello();

    // The checks, in order: the certificate matches the hello, the two roles may have a link, the two hellos are
    // compatible, no later incarnation of that node is linked, and the caller is no copy of a running node.
    let trust_refusal = stream.contradicts(&theirs).or_else(|| shared.refuse_role(&theirs));
    if let Some(why @ (Refusal::Untrusted { .. } | Refusal::Removed)) = &trust_refusal {
        shared.log_refusal(from, why.to_string());
    }
    let mut refusal =
        trust_refusal.or_else(|| ours.refusal(&theirs, &shared.cookie)).or_else(|| known_as_newer(shared, &theirs));
    if refusal.is_none() {
        refusal = shared.refuse_copy(&theirs, from).await;
    }

    // Respond, and let the caller decide whether the connection becomes a link.
    let may_link = refusal.is_none() && theirs.node != ours.node;
    let may_claim = matches!(refusal, Some(Refusal::OtherCluster { .. })) && theirs.role == LinkRole::Node;
    let answer = Answer { hello: ours.clone(), refusal };
    hello::write(&mut stream, &answer).await?;
    let mut history = None;
    if histories::are_exchanged(&theirs, &answer) {
        let Ok(compatible) = shared.compare(&mut stream, &theirs, theirs.address(from)).await? else { return Ok(None) };
        history = Some(compatible);
    }
    if may_claim && hello::read::<Decision>(&mut stream).await? == Decision::Claim {
        shared.table.report(LinkEvent::Claimed { cluster: theirs.cluster });
    }
    // A process that has dialled itself gets the response, but no link.
    if !may_link || ours.role == LinkRole::Client {
        return Ok(None);
    }
    let decision: Decision = hello::read(&mut stream).await?;
    Ok((decision == Decision::Link).then_some((stream, ours, theirs, history)))
}

/// Returns a refusal if this process has a link to a later incarnation of the same node.
fn known_as_newer(shared: &SharedLinkState, theirs: &Hello) -> Option<Refusal> {
    let newer = shared.table.link(theirs.node)?.peer.incarnation;
    (newer > theirs.incarnation).then_some(Refusal::OldIncarnation { newer })
}

/// The first bytes of the HTTP methods that a client may send.
const METHODS: [&[u8; 4]; 7] = [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"PATC", b"OPTI"];

/// The first bytes of a client that encrypts.
const TLS_HANDSHAKE: [u8; 2] = [0x16, 3];

/// The response to an HTTP request: a problem document, as the HTTP port sends them.
const WRONG_PORT: &str = r#"{"type":"about:blank#usage","title":"Invalid request","status":421,"code":"usage","reason":"link-port","detail":"this is the port for links between Tenure nodes, not an HTTP port","hint":"use the HTTP address of the node: `--http`, by default 127.0.0.1:7480"}
"#;

/// The maximum number of bytes that are read from an HTTP request.
const REQUEST_MAX: u64 = 64 * 1024;

const ACCEPT_PAUSE: Duration = Duration::from_millis(10);
