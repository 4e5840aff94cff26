//! The watched process's side of the process watch.
//!
//! Suppose that a process that holds a lock is killed. A node on the same machine learns that from the kernel, and can
//! end the process's sessions without waiting for their time to live. For that, the process sends the ids of its
//! sessions to every linked node on its machine. The process may be a client, or a node with its own clients.
//!
//! The address of a link does not show if the node runs on this machine, because a node may listen on any address. So
//! the process tries to connect to the watch socket of each node. The name of the socket exists only in this
//! machine's kernel. For a node on another machine, the attempt costs one system call.
//!
//! There are two ways to be watched. A `WatchClient` has a thread (`keep_nodes_informed`) that sends all sessions of
//! the process to all such nodes, and retries failed connections. `be_watched` registers a single session at a single
//! node, without a thread.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::Thread;
use std::time::{Duration, Instant};

use nix::unistd::Pid;
use parking_lot::Mutex;
use tenure_platform::local_users::is_trusted;
use tenure_protocol::backoff::Backoff;
use tenure_protocol::client::Validity;
use tenure_protocol::{ClusterId, NodeId, SessionId};
use tokio::sync::watch;

use super::{GREETING, WatchMessage, address};

/// The sessions of this process, and the thread that sends them to nodes. The thread begins with the first session and
/// ends with the client or node.
pub struct WatchClient {
    shared: Arc<SharedProcessWatch>,
}

/// The current state of the client or node. The thread works in rounds, and reads this state before each of them.
pub struct Look {
    /// The cluster of the client, if it can change. Another cluster gives the same session ids to other clients.
    pub cluster: Option<ClusterId>,
    /// The linked nodes of that cluster.
    pub peers: BTreeSet<NodeId>,
    /// The session under which this process runs attempts, if it contains a node.
    pub own: Option<SessionId>,
}

/// Each session with the cluster that has opened it.
type WatchedSessions = BTreeMap<SessionId, (Option<ClusterId>, watch::Receiver<Validity>)>;

type ReadState = Box<dyn Fn() -> Option<Look> + Send + Sync>;

struct SharedProcessWatch {
    /// Reads the current state. Returns `None` when the client has been dropped.
    look: ReadState,
    sessions: Mutex<WatchedSessions>,
    thread: OnceLock<Option<Thread>>,
}

/// The last failed attempt to connect to a node.
struct FailedConnect {
    retry_at: Instant,
    pause: Duration,
}

/// The socket to one node.
struct NodeSocket {
    stream: UnixStream,
    /// The sessions that the node has been asked to watch.
    watched_sessions: BTreeSet<SessionId>,
}

/// A session of this process that one node watches. The node stops watching when this is dropped.
pub struct WatchedSession {
    connection: NodeSocket,
}

/// Asks one node to watch a session.
///
/// # Errors
///
/// If there is no such node on this machine, or if it does not respond.
pub fn be_watched(node: NodeId, session: SessionId) -> io::Result<WatchedSession> {
    let mut connection = NodeSocket::connect(node)?;
    connection.tell(&BTreeSet::from([session]))?;
    Ok(WatchedSession { connection })
}

impl WatchedSession {
    /// Tells the node to end the session only when both this process and the process with this id have ended.
    ///
    /// # Errors
    ///
    /// If the node has closed the socket.
    pub fn together_with(&mut self, process: u32) -> io::Result<()> {
        self.connection.stream.write_all(&WatchMessage::With(process).encode())
    }
}

impl WatchClient {
    /// Creates a client that calls `look` to learn the nodes that may watch this process.
    pub fn new(look: impl Fn() -> Option<Look> + Send + Sync + 'static) -> Self {
        let (sessions, thread) = (Mutex::default(), OnceLock::new());
        Self { shared: Arc::new(SharedProcessWatch { look: Box::new(look), sessions, thread }) }
    }

    /// Asks all nodes on this machine to watch a session until it ends. If no node watches it, the session ends by its
    /// time to live.
    pub fn name(&self, session: SessionId, validity: watch::Receiver<Validity>) {
        let cluster = (self.shared.look)().and_then(|look| look.cluster);
        self.shared.sessions.lock().insert(session, (cluster, validity));
        self.begin();
    }

    /// Starts the thread if necessary, and begins a round immediately.
    pub fn begin(&self) {
        let thread = self.shared.thread.get_or_init(|| {
            let shared = Arc::downgrade(&self.shared);
            let begun =
                std::thread::Builder::new().name("tenure-witness".into()).spawn(move || keep_nodes_informed(&shared));
            begun.ok().map(|thread| thread.thread().clone())
        });
        if let Some(thread) = thread {
            thread.unpark();
        }
    }
}

impl SharedProcessWatch {
    /// Returns the sessions of this cluster that have not ended.
    fn live_sessions(&self, cluster: Option<ClusterId>) -> BTreeSet<SessionId> {
        let mut sessions = self.sessions.lock();
        // Only a session that has not ended has the validity `Until`.
        sessions.retain(|_, (_, validity)| matches!(*validity.borrow(), Validity::Until(_)));
        sessions.iter().filter(|(_, (opened_in, _))| *opened_in == cluster).map(|(session, _)| *session).collect()
    }
}

/// The body of the thread. In each round, it sends the changes of this process's sessions to every linked node that it
/// can reach on this machine.
fn keep_nodes_informed(shared: &Weak<SharedProcessWatch>) {
    let mut connections: BTreeMap<NodeId, NodeSocket> = BTreeMap::new();
    let mut failed_connects: BTreeMap<NodeId, FailedConnect> = BTreeMap::new();
    while let Some(shared) = shared.upgrade() {
        let Some(Look { cluster, peers, own }) = (shared.look)() else { return };
        let mut sessions = shared.live_sessions(cluster);
        sessions.extend(own);
        connections.retain(|node, connection| peers.contains(node) && connection.is_open());
        failed_connects.retain(|node, _| peers.contains(node));
        for node in peers {
            if failed_connects.get(&node).is_some_and(|failed| failed.retry_at > Instant::now()) {
                continue;
            }
            match tell(&mut connections, node, &sessions) {
                Ok(()) => drop(failed_connects.remove(&node)),
                Err(error) => {
                    tracing::debug!(%node, %error, "the node does not watch this process");
                    connections.remove(&node);
                    FailedConnect::schedule_retry(&mut failed_connects, node);
                }
            }
        }
        drop(shared);
        std::thread::park_timeout(ROUND_INTERVAL);
    }
}

/// Sends the sessions to one node. Connects first if necessary, unless there is no session to watch.
fn tell(
    connections: &mut BTreeMap<NodeId, NodeSocket>,
    node: NodeId,
    sessions: &BTreeSet<SessionId>,
) -> io::Result<()> {
    match connections.entry(node) {
        Entry::Occupied(mut connection) => connection.get_mut().tell(sessions),
        Entry::Vacant(_) if sessions.is_empty() => Ok(()),
        Entry::Vacant(place) => place.insert(NodeSocket::connect(node)?).tell(sessions),
    }
}

impl FailedConnect {
    /// Plans the next attempt to connect. The first pauses are short, because a linked node may be about to open its
    /// socket. They become longer, because a node on another machine never will.
    fn schedule_retry(failed_connects: &mut BTreeMap<NodeId, Self>, node: NodeId) {
        let pause = failed_connects
            .get(&node)
            .map_or(ROUND_INTERVAL, |last| Backoff::new(ROUND_INTERVAL, RETRY_DELAY_MAX).after(last.pause));
        failed_connects.insert(node, Self { retry_at: Instant::now() + pause, pause });
    }
}

impl NodeSocket {
    /// Connects to the watch socket of a node, checks its owner, and echoes its greeting.
    fn connect(node: NodeId) -> io::Result<Self> {
        let mut stream = UnixStream::connect_addr(&address(node)?)?;
        let owner = tenure_platform::system().peer(&stream)?;
        if !is_trusted(owner.user) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the node belongs to another user"));
        }
        if owner.id == Pid::this() {
            return Err(io::Error::other("the node runs in this process, and ends with it"));
        }
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut greeting = [0; GREETING];
        stream.read_exact(&mut greeting)?;
        stream.write_all(&greeting)?;
        Ok(Self { stream, watched_sessions: BTreeSet::new() })
    }

    /// Sends the differences between these sessions and the sessions that the node already watches.
    fn tell(&mut self, sessions: &BTreeSet<SessionId>) -> io::Result<()> {
        let added = sessions.difference(&self.watched_sessions).map(|&session| WatchMessage::Mine(session));
        let removed = self.watched_sessions.difference(sessions).map(|&session| WatchMessage::NotMine(session));
        let messages: Vec<u8> = removed.chain(added).flat_map(WatchMessage::encode).collect();
        if !messages.is_empty() {
            self.stream.write_all(&messages)?;
            self.watched_sessions.clone_from(sessions);
        }
        Ok(())
    }

    /// Returns true if the node has not closed the socket. It sends nothing after the greeting.
    fn is_open(&mut self) -> bool {
        let mut byte = [0];
        let read = self.stream.set_nonblocking(true).and_then(|()| self.stream.read(&mut byte));
        matches!(read, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
            && self.stream.set_nonblocking(false).is_ok()
    }
}

/// Time limit for a response from a node, which may be frozen.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum pause between two attempts to connect to a node that is probably on another machine.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// Interval between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
