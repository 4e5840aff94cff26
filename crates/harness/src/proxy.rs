//! A TCP proxy between one copy of a program and a service that it uses, such as its database.
//!
//! Suppose that a test wants to know what a program does if its write to the database arrives late, or if the response
//! is lost. The harness gives the program the address of this proxy in place of the address of the database (see
//! `wiring`). It injects the fault by changing the `ProxyState`, which applies to open connections, too.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use crate::{ReservedPort, reserve_ports};

/// The way in which a proxy treats its connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProxyState {
    /// Data passes unchanged.
    #[default]
    Open,
    /// Data waits in the proxy, and is delivered when the state changes, even if its sender has given up.
    Stalled,
    /// Each piece of data is delayed by this time, in each direction.
    Delayed(Duration),
    /// Connections are reset at random, mostly before a response. Every other second has few resets, so that a long
    /// transaction reaches its end. Half of the responses to an unencrypted `COMMIT` are lost.
    Resetting,
    /// Open connections are reset, and new ones are refused.
    Refusing,
}

/// A running proxy. Dropping it closes its connections.
#[derive(Debug)]
pub(crate) struct Proxy {
    /// The address or the URL that the program must use: the target, with its host and port replaced by the address of
    /// the proxy.
    pub(crate) location: String,
    listener: AbortHandle,
    is_used: Arc<AtomicBool>,
    /// Keeps the port while the proxy refuses connections.
    _port: ReservedPort,
}

impl Proxy {
    /// Starts a proxy to `HOST:PORT`, or to the host and port of a URL.
    pub(crate) fn start(target: &str, state: watch::Receiver<ProxyState>) -> io::Result<Self> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "give HOST:PORT, or a URL with a host and a port");
        let authority = host_and_port(target).ok_or_else(invalid)?;
        let port = reserve_ports(1)?.remove(0);
        let listener = std::net::TcpListener::bind(port.address)?;
        listener.set_nonblocking(true)?;
        let mut location = target.to_owned();
        location.replace_range(authority.clone(), &port.address.to_string());
        let _runtime_guard = crate::runtime().enter();
        let is_used = Arc::new(AtomicBool::new(false));
        let listener = TcpListener::from_std(listener)?;
        let serving = serve(listener, port.address, target[authority].to_owned(), state, is_used.clone());
        Ok(Self { location, listener: tokio::spawn(serving).abort_handle(), is_used, _port: port })
    }

    /// Returns true if the proxy has ever accepted a connection.
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

/// Returns the position of `HOST:PORT` in an address or a URL.
fn host_and_port(target: &str) -> Option<Range<usize>> {
    let start = target.find("://").map_or(0, |scheme| scheme + "://".len());
    let end = target[start..].find(['/', '?', '#']).map_or(target.len(), |path| start + path);
    let start = target[start..end].rfind('@').map_or(start, |user| start + user + 1);
    let (host, port) = target[start..end].rsplit_once(':')?;
    (!host.is_empty() && !host.contains(',') && port.parse::<u16>().is_ok()).then_some(start..end)
}

/// Accepts connections. While the proxy refuses them, nothing listens at its address.
async fn serve(
    mut listener: TcpListener,
    address: SocketAddr,
    target: String,
    mut state: watch::Receiver<ProxyState>,
    is_used: Arc<AtomicBool>,
) -> io::Result<()> {
    let (mut connections, proxy_started) = (JoinSet::new(), Instant::now());
    loop {
        let accepted = tokio::select! {
            biased;
            refusing = await_state(&mut state, |state| state == ProxyState::Refusing) => refusing.map(|_| None)?,
            accepted = listener.accept() => Some(accepted),
        };
        match accepted {
            Some(Ok((client, _))) => {
                is_used.store(true, Ordering::Relaxed);
                let resets = Resets { proxy_started, is_committing: AtomicBool::new(false) };
                connections.spawn(relay(client, target.clone(), state.clone(), resets));
            }
            Some(Err(_)) => tokio::time::sleep(ACCEPT_PAUSE).await,
            None => {
                drop(listener);
                await_state(&mut state, |state| state != ProxyState::Refusing).await?;
                listener = TcpListener::bind(address).await?;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn relay(mut client: TcpStream, target: String, mut state: watch::Receiver<ProxyState>, resets: Resets) {
    let Ok(mut server) = TcpStream::connect(target).await else { return reset(client) };
    let _ = client.set_nodelay(true).and(server.set_nodelay(true));
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    let requests = forward(from_client, to_server, state.clone(), &resets, Direction::Request);
    let responses = forward(from_server, to_client, state.clone(), &resets, Direction::Response);
    let is_broken = tokio::select! {
        biased;
        _ = await_state(&mut state, |state| state == ProxyState::Refusing) => true,
        forwarded = async { tokio::try_join!(requests, responses) } => forwarded.is_err(),
    };
    if is_broken {
        reset(client);
        reset(server);
    }
}

/// Waits until the proxy has a wanted state, and returns it. Fails if the test has dropped its cluster.
async fn await_state(
    state: &mut watch::Receiver<ProxyState>,
    is_wanted: fn(ProxyState) -> bool,
) -> io::Result<ProxyState> {
    state.wait_for(|state| is_wanted(*state)).await.map(|state| *state).map_err(io::Error::other)
}

/// Copies one direction of a connection until it ends. An error resets the connection.
async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut state: watch::Receiver<ProxyState>,
    resets: &Resets,
    direction: Direction,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let len = from.read(&mut buffer).await?;
        match await_state(&mut state, |state| state != ProxyState::Stalled).await? {
            _ if len == 0 => return to.shutdown().await,
            ProxyState::Delayed(delay) => tokio::time::sleep(delay).await,
            ProxyState::Resetting if resets.is_due(direction, &buffer[..len]) => {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            _ => {}
        }
        to.write_all(&buffer[..len]).await?;
    }
}

#[derive(Clone, Copy)]
enum Direction {
    Request,
    Response,
}

/// The choice of the moment at which a resetting proxy breaks one connection.
///
/// A lost response matters most if its request has taken effect. Frequent resets find that case for single statements,
/// but a transaction with ten statements would hardly ever reach its commit. So phases with frequent and with rare
/// resets alternate. A commit is then still only one request among many, so its response is lost more often.
struct Resets {
    proxy_started: Instant,
    /// True if the last request was a commit, and its response has not begun.
    is_committing: AtomicBool,
}

impl Resets {
    /// Returns true if the connection must be reset instead of delivering this piece of data.
    fn is_due(&self, direction: Direction, piece: &[u8]) -> bool {
        let phase = self.proxy_started.elapsed().as_millis() / PHASE.as_millis();
        let responses_per_reset = RESPONSES_PER_RESET[(phase % 2) as usize];
        let pieces_per_reset = match direction {
            Direction::Request => {
                self.is_committing.store(is_commit(piece), Ordering::Relaxed);
                responses_per_reset * LOST_RESPONSES_PER_LOST_REQUEST
            }
            Direction::Response if self.is_committing.swap(false, Ordering::Relaxed) => COMMITS_PER_RESET,
            Direction::Response => responses_per_reset,
        };
        rand::random_ratio(1, pieces_per_reset)
    }
}

/// Returns true if a request contains the SQL keyword `COMMIT`, which the clients of PostgreSQL and MySQL send as text.
fn is_commit(request: &[u8]) -> bool {
    let mut words = request.split(|byte| !byte.is_ascii_alphabetic() && *byte != b'_');
    words.any(|word| word.eq_ignore_ascii_case(b"commit"))
}

/// Closes a connection so that its peer gets an error instead of an orderly end.
fn reset(stream: TcpStream) {
    let _ = setsockopt(&stream, sockopt::Linger, &nix::libc::linger { l_onoff: 1, l_linger: 0 });
    drop(stream);
}

/// A resetting proxy loses one in this many responses, on average, in its even and in its odd phases.
const RESPONSES_PER_RESET: [u32; 2] = [16, 4];
const PHASE: Duration = Duration::from_secs(1);
const LOST_RESPONSES_PER_LOST_REQUEST: u32 = 4;

/// A resetting proxy loses the response to one in this many commits. If it lost all, no retry could succeed.
const COMMITS_PER_RESET: u32 = 2;

const BUFFER_BYTES: usize = 64 << 10;

/// The pause after the system has refused a connection, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use tenure_protocol::split_mix;

    use super::*;

    #[test]
    fn the_host_and_port_are_found_in_addresses_and_urls() {
        let found = |target: &'static str| host_and_port(target).map(|range| &target[range]);
        assert_eq!(found("[::1]:5432"), Some("[::1]:5432"));
        assert_eq!(found("postgres://jo:p@ss:1@db:5432/shop?user=a@b:2"), Some("db:5432"));
        for target in ["", "db", ":80", "redis://jo:1234@db/0", "mongodb://a:1,b:2/shop", "http://db:65536"] {
            assert_eq!(found(target), None, "{target}");
        }
        let pieces = ["://", ":", "/", "@", "é", "db", "80", "?"];
        for mut seed in 0..20_000 {
            let text: String = (0..6).map(|_| pieces[split_mix::next(&mut seed) as usize % pieces.len()]).collect();
            assert!(host_and_port(&text).is_none_or(|range| text[range].contains(':')), "{text}");
        }
    }

    /// Starts a proxy in this state, and returns it with both ends of a connection through it.
    async fn connected(state: ProxyState) -> (Proxy, watch::Sender<ProxyState>, TcpStream, TcpStream) {
        let (server, state) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), watch::Sender::new(state));
        let proxy = Proxy::start(&server.local_addr().unwrap().to_string(), state.subscribe()).unwrap();
        let client = TcpStream::connect(&proxy.location).await.unwrap();
        (proxy, state, client, server.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn a_stalled_request_arrives_after_its_client_has_given_up() {
        let (proxy, state, mut client, mut server) = connected(ProxyState::Stalled).await;
        assert!(proxy.is_used());
        client.write_all(b"late").await.unwrap();
        drop(client);
        assert!(tokio::time::timeout(Duration::from_millis(100), server.read_u8()).await.is_err());
        state.send_replace(ProxyState::Open);
        let mut request = String::new();
        server.read_to_string(&mut request).await.unwrap();
        assert_eq!(request, "late");
    }

    #[tokio::test]
    async fn a_refusing_proxy_resets_its_connections_and_accepts_new_ones_only_afterwards() {
        let (proxy, state, mut client, _server) = connected(ProxyState::Open).await;
        let until_connecting_gives = async |error: Option<io::ErrorKind>| {
            for _ in 0..6_000 {
                if TcpStream::connect(&proxy.location).await.err().map(|error| error.kind()) == error {
                    return;
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            panic!("no connection has ended with {error:?}");
        };
        state.send_replace(ProxyState::Refusing);
        assert_eq!(client.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        until_connecting_gives(Some(io::ErrorKind::ConnectionRefused)).await;
        state.send_replace(ProxyState::Open);
        until_connecting_gives(None).await;
    }

    #[tokio::test]
    async fn a_reset_can_lose_the_response_to_a_request_that_was_delivered() {
        for _ in 0..1_000 {
            let (_proxy, _state, mut client, mut server) = connected(ProxyState::Resetting).await;
            client.write_u8(1).await.unwrap();
            if server.read_u8().await.is_ok()
                && server.write_u8(2).await.is_ok()
                && let Err(error) = client.read_u8().await
            {
                return assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
            }
        }
        panic!("no response was lost");
    }

    #[test]
    fn a_commit_is_recognised_only_as_a_whole_word() {
        assert!(is_commit(b"Q\0\0\0\x0bCOMMIT\0") && is_commit(b"\x07\0\0\0\x03commit"));
        for request in ["BEGIN ISOLATION LEVEL READ COMMITTED", "SET autocommit=0", "SELECT commit_id", ""] {
            assert!(!is_commit(request.as_bytes()), "{request}");
        }
    }

    #[test]
    fn a_long_transaction_often_loses_the_response_to_its_commit() {
        let loses_commit = || {
            let resets = Resets { proxy_started: Instant::now(), is_committing: AtomicBool::new(false) };
            let is_delivered = |request: &str| !resets.is_due(Direction::Request, request.as_bytes());
            let is_answered = || !resets.is_due(Direction::Response, b"ok");
            (0..10).all(|_| is_delivered("UPDATE") && is_answered()) && is_delivered("COMMIT") && !is_answered()
        };
        // The expected number is 2,200. With frequent resets alone, it would be 70.
        let lost = (0..10_000).filter(|_| loses_commit()).count();
        assert!(lost > 1_500, "{lost}");
    }
}
