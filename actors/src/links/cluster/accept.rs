//! The accept loop. A connection has three seconds for its hello, and only few may be without one.
//!
//! # Invariants
//!
//! * The number of connections without a complete hello is limited, in all and per address. If there are too many, the
//!   oldest one is closed. So silent connections cannot delay a real peer, however many there are.
//! * Callers from many addresses end no handshake of a node that this process dials, too.
//! * No connection stops the loop. Handshakes and hellos happen outside of it.
//! * A client that uses another protocol is told that this is the wrong port, or that this process does not encrypt.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::hello::{self, Answer, Decision, Hello};
use super::hello_stream::HelloStream;
use super::{Shared, credentials, output, stream};
use crate::links::counts::Dropped;
use crate::links::{Refusal, Role};

/// The connections that have not finished their hello, oldest first.
#[derive(Default)]
struct PendingHandshakes(VecDeque<(IpAddr, AbortHandle)>);

/// Accepts connections until the links are shut down.
pub(super) async fn run(shared: Arc<Shared>, listener: TcpListener) {
    let mut pending = PendingHandshakes::default();
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                pending.make_room(from.ip(), &shared);
                let task =
                    tokio::spawn(shared.stop.clone().run_until_cancelled_owned(greet(shared.clone(), stream, from)));
                pending.0.push_back((from.ip(), task.abort_handle()));
            }
            Err(error) => {
                // Most likely there are no file descriptors left. Trying again at once would not help.
                tracing::warn!(%error, "a connection could not be accepted");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

impl PendingHandshakes {
    fn make_room(&mut self, from: IpAddr, shared: &Shared) {
        self.0.retain(|(_, task)| !task.is_finished());
        let is_target = |ip: IpAddr| shared.targets().keys().any(|target| target.ip() == ip.to_canonical());
        if let Some((_, task)) = self.victim(from, is_target).and_then(|at| self.0.remove(at)) {
            task.abort();
            shared.table.common.counters.count(Dropped::Stranger);
        }
    }

    /// Returns the place of the handshake that must end before there is room for one from this address.
    fn victim(&self, from: IpAddr, is_target: impl Fn(IpAddr) -> bool) -> Option<usize> {
        let of_address = self.0.iter().filter(|(ip, _)| *ip == from).count();
        let most = if from.is_loopback() { MAX_PER_LOOPBACK } else { MAX_PER_ADDRESS };
        if of_address >= most {
            return self.0.iter().position(|(ip, _)| *ip == from);
        }
        let oldest_stranger = || self.0.iter().position(|(ip, _)| !is_target(*ip));
        (self.0.len() >= MAX_PENDING).then(|| oldest_stranger().unwrap_or(0))
    }
}

/// Exchanges hellos. If both sides want a link, it gets a task of its own.
async fn greet(shared: Arc<Shared>, stream: TcpStream, from: SocketAddr) {
    let why = match timeout(hello::DEADLINE, exchange(&shared, stream, from)).await {
        Ok(Ok(Some((stream, ours, theirs)))) => {
            let _admission = shared.admission.lock().await;
            return shared.begin(stream, from, &ours, theirs, false);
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
        shared.turned_away(from, why);
    }
}

/// Answers a client that uses another protocol. Returns false if the first bytes may belong to a hello. Reads everything
/// that the client sends, because otherwise it may not receive the answer.
async fn redirect(shared: &Shared, stream: &mut TcpStream, from: SocketAddr, first: [u8; 4]) -> io::Result<bool> {
    let answer = if METHODS.contains(&&first) {
        let head =
            "HTTP/1.1 421 Misdirected Request\r\ncontent-type: application/problem+json\r\nconnection: close\r\n";
        format!("{head}content-length: {}\r\n\r\n{WRONG_PORT}", WRONG_PORT.len()).into_bytes()
    } else if first[..2] == TLS_HANDSHAKE && shared.tls.is_none() {
        shared.turned_away(from, Refusal::SecretNeeded.to_string());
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

async fn exchange(
    shared: &Shared,
    mut stream: TcpStream,
    from: SocketAddr,
) -> io::Result<Option<(HelloStream, Hello, Hello)>> {
    stream::tune(&stream)?;
    let mut first = [0; 4];
    if stream.peek(&mut first).await? == first.len() {
        match first {
            credentials::MAGIC => return credentials::serve(shared, stream, from).await.map(|()| None),
            output::MAGIC => return output::accept(shared, stream).await.map(|()| None),
            _ if redirect(shared, &mut stream, from, first).await? => return Ok(None),
            _ => {}
        }
    }
    let mut stream = HelloStream::accept(shared.tls.as_deref(), stream).await?;
    let theirs: Hello = hello::read(&mut stream).await?;
    let ours = shared.hello();
    let untrusted = stream.contradicts(&theirs).or_else(|| shared.refuse_role(&theirs));
    if let Some(why @ (Refusal::Untrusted { .. } | Refusal::Removed)) = &untrusted {
        shared.turned_away(from, why.to_string());
    }
    let mut refusal =
        untrusted.or_else(|| ours.refusal(&theirs, &shared.cookie)).or_else(|| known_as_newer(shared, &theirs));
    if refusal.is_none() {
        refusal = shared.refuse_copy(&theirs, from).await;
    }
    let is_possible = refusal.is_none() && theirs.node != ours.node;
    hello::write(&mut stream, &Answer { hello: ours.clone(), refusal }).await?;
    if !is_possible || ours.role == Role::Client {
        return Ok(None);
    }
    let decision: Decision = hello::read(&mut stream).await?;
    Ok((decision == Decision::Link).then_some((stream, ours, theirs)))
}

fn known_as_newer(shared: &Shared, theirs: &Hello) -> Option<Refusal> {
    let newer = shared.table.link(theirs.node)?.peer.incarnation;
    (newer > theirs.incarnation).then_some(Refusal::OldIncarnation { newer })
}

/// The most connections without a hello, in all.
const MAX_PENDING: usize = 64;

/// The same per address. On loopback, all nodes of a test share one address.
const MAX_PER_ADDRESS: usize = 8;
const MAX_PER_LOOPBACK: usize = 16;

/// The first bytes of the HTTP methods that a client may send.
const METHODS: [&[u8; 4]; 7] = [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"PATC", b"OPTI"];

/// The first bytes of a client that encrypts.
const TLS_HANDSHAKE: [u8; 2] = [0x16, 3];

/// The answer to an HTTP request: a problem document, as the HTTP port sends them.
const WRONG_PORT: &str = r#"{"type":"about:blank#usage","title":"Invalid request","status":421,"code":"usage","detail":"this is the port for links between Tenure nodes, not an HTTP port","hint":"use the HTTP address of the node: `--http`, by default 127.0.0.1:7480"}
"#;

/// The most bytes that are read of an HTTP request.
const REQUEST_MAX: u64 = 64 * 1024;

const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_from_many_addresses_do_not_end_the_handshake_of_a_node() {
        let node = IpAddr::from([10, 0, 0, 1]);
        let strangers = (1_u8..).map(|last| IpAddr::from([192, 0, 2, last]));
        let handshake = |from: IpAddr| (from, tokio::spawn(std::future::pending::<()>()).abort_handle());
        let mut pending = PendingHandshakes::default();
        pending.0.extend([node].into_iter().chain(strangers).take(MAX_PENDING).map(handshake));
        let (next, is_node) = (IpAddr::from([192, 0, 2, 200]), |ip: IpAddr| ip == node);
        assert_eq!(pending.victim(next, is_node), Some(1), "the oldest one of a stranger");
        assert_eq!(pending.victim(next, |_| true), Some(0));
        pending.0.pop_back();
        assert_eq!(pending.victim(next, is_node), None);
        pending.0.extend([next; MAX_PER_ADDRESS].map(handshake));
        assert_eq!(pending.victim(next, is_node), Some(MAX_PENDING - 1), "the oldest one from this address");
    }
}
