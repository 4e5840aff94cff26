//! The driver of the ZooKeeper gateway. It passes received bytes, changes of the tree, the cluster's responses and the
//! time to the gateway's state machine, and carries out its effects.
//!
//! A "task" in this file is a Tokio task. There is one for each connection, one for the timer, and one for the *feed*,
//! through which the replica passes the changes of the tree. All tasks run on one thread and share the gateway. The
//! task that has an input also writes the replies, so a request passes no queue.
//!
//! `accept` starts `serve` for each client that `PortAdmission` lets in, and `poll_socket` then moves its bytes. Every
//! input ends up in `step_in`, which runs the state machine and passes each effect to `carry_out`.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tenure_actors::{ClientHandle, TreeFeed};
use tenure_api::stream::Stream;
use tenure_protocol::{Nanos, UnixTime};
use tenure_sdk::os::service_thread::vital;
use tenure_zookeeper::{Config, ConnectionId, Effect, Gateway, Input};
use tokio::io::{AsyncRead as _, AsyncWrite as _, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};

use super::door::PortAdmission;

/// The gateway with its sockets. Cheap to clone.
#[derive(Clone)]
pub(super) struct ZooKeeperServer(Arc<SharedGatewayServer>);

struct SharedGatewayServer {
    state: Mutex<GatewayServerState>,
    feed: TreeFeed,
    client: ClientHandle,
    /// Signals that the gateway has an earlier deadline than the timer.
    deadline_moved_up: Notify,
    /// One permit for each socket, also for one that is being closed.
    socket_permits: Arc<Semaphore>,
    /// One permit for each byte that closed connections may still send.
    closing_bytes: Semaphore,
}

struct GatewayServerState {
    gateway: Gateway,
    sockets: HashMap<ConnectionId, ClientSocket>,
    /// The deadline that the timer waits for.
    timer: Nanos,
    /// The buffer for all reads.
    buffer: Vec<u8>,
    /// The start of the current second, and the number of log lines that clients have caused in it.
    log_budget: (Instant, u32),
}

struct ClientSocket {
    stream: Box<dyn Stream>,
    unsent: VecDeque<Bytes>,
    /// True if the gateway has asked not to read from the socket.
    is_paused: bool,
    is_closed: bool,
    /// Wakes the Tokio task that serves the socket.
    task: Waker,
}

impl ZooKeeperServer {
    /// Creates the gateway, and starts the tasks that bring it the changes of the tree and the time. Must be called on
    /// a tokio runtime.
    pub(super) fn start(config: Config, feed: TreeFeed, client: ClientHandle) -> Self {
        // The extra permit lets a client beyond the limit reach the gateway, which closes its connection and says why.
        let socket_permits = Arc::new(Semaphore::new(config.max_connections + 1));
        let state = GatewayServerState {
            gateway: Gateway::new(config),
            sockets: HashMap::new(),
            timer: Nanos::NEVER,
            buffer: vec![0; READ_BYTES],
            log_budget: (Instant::now(), 0),
        };
        let (deadline_moved_up, closing_bytes) = (Notify::new(), Semaphore::new(CLOSING_BYTES_MAX));
        let server = Self(Arc::new(SharedGatewayServer {
            state: Mutex::new(state),
            feed,
            client,
            deadline_moved_up,
            socket_permits,
            closing_bytes,
        }));
        spawn(server.clone().follow_tree());
        spawn(server.clone().keep_time());
        server
    }

    /// Serves the clients that connect.
    pub(super) async fn accept(self, listener: TcpListener, admission: Arc<PortAdmission>) {
        for id in (1..).map(ConnectionId) {
            let permit = self.0.socket_permits.clone().acquire_owned().await.expect("the semaphore is never closed");
            let (stream, peer) = match listener.accept().await {
                Ok((_, peer)) if !admission.allows(peer.ip()) => {
                    self.0.state.lock().note(&format!("refused {peer}: it is in no network of --zookeeper-allow"));
                    continue;
                }
                Ok(accepted) => accepted,
                Err(error) => {
                    self.0.state.lock().note(&format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let (server, admission) = (self.clone(), admission.clone());
            spawn(async move {
                server.serve(id, (stream, peer), &admission).await;
                drop(permit);
            });
        }
    }

    /// Passes one input to the gateway.
    pub(super) fn step(&self, input: Input<'_>) {
        self.step_in(&mut self.0.state.lock(), input);
    }

    /// Steps the gateway when the feed has changes that cannot wait for the next input, for example because a client
    /// watches the tree. A `Tick` is enough, because `step_in` fetches the changes before any input.
    async fn follow_tree(self) {
        loop {
            self.0.feed.urgent().await;
            self.step(Input::Tick);
        }
    }

    /// Steps the gateway at each of its deadlines.
    async fn keep_time(self) {
        loop {
            let wait = {
                let mut state = self.0.state.lock();
                state.timer = state.gateway.next_deadline();
                state.timer.since(tenure_actors::now()).min(TIMER_MAX)
            };
            if tokio::time::timeout(wait, self.0.deadline_moved_up.notified()).await.is_err() {
                self.step(Input::Tick);
            }
        }
    }

    /// Serves one connection from its TLS handshake, if it has one, until its last replies have been sent.
    async fn serve(&self, id: ConnectionId, (stream, peer): (TcpStream, SocketAddr), admission: &PortAdmission) {
        // `subject` is the identity in the client's certificate, if it has one.
        let (stream, subject) = match admission.open(stream).await {
            Ok(Some(opened)) => opened,
            Ok(None) => return,
            Err(error) => return self.0.state.lock().note(&format!("refused {peer}: {error}")),
        };

        // Exchange bytes until one side closes. The gateway has no source of randomness, so it is given the password
        // for a session that the client may open.
        let socket = ClientSocket {
            stream,
            unsent: VecDeque::new(),
            is_paused: false,
            is_closed: false,
            task: Waker::noop().clone(),
        };
        self.0.state.lock().sockets.insert(id, socket);
        self.step(Input::Opened { id, peer, password: rand::random(), subject });
        let is_broken = std::future::poll_fn(|cx| self.poll_socket(id, cx)).await.is_err();
        let socket = self.0.state.lock().sockets.remove(&id);
        self.step(Input::Closed(id));

        // Send the remaining replies, unless closed connections already hold too much memory.
        let Some(socket) = socket.filter(|_| !is_broken) else { return };
        let unsent = u32::try_from(socket.unsent.iter().map(Bytes::len).sum::<usize>()).unwrap_or(u32::MAX);
        if let Ok(_permit) = self.0.closing_bytes.try_acquire_many(unsent) {
            // The client gets `LINGER`, and as much again for each MiB, to read the rest. After that, it is discarded.
            let _ = tokio::time::timeout(LINGER * (1 + (unsent >> 20)), socket.close()).await;
        }
    }

    /// Moves bytes in both directions, until the gateway or the client closes the connection.
    fn poll_socket(&self, id: ConnectionId, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.state.lock();
        loop {
            let Some(socket) = state.sockets.get_mut(&id).filter(|socket| !socket.is_closed) else {
                return Poll::Ready(Ok(()));
            };
            socket.task.clone_from(cx.waker());
            let sent = socket.write()?;
            if sent > 0 {
                self.step_in(state, Input::Sent(id, sent));
                continue;
            }
            if socket.is_paused {
                return Poll::Pending;
            }
            let mut read = ReadBuf::new(&mut state.buffer);
            ready!(Pin::new(&mut socket.stream).poll_read(cx, &mut read))?;
            let len = read.filled().len();
            if len == 0 {
                return Poll::Ready(Ok(()));
            }
            // The buffer is taken out for a moment, because `step_in` borrows the whole state.
            let buffer = std::mem::take(&mut state.buffer);
            self.step_in(state, Input::Received(id, &buffer[..len]));
            state.buffer = buffer;
            // A client that never stops sending must not keep the thread.
            if len == READ_BYTES {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
    }

    /// Passes the changes of the tree and then one input to the gateway, and carries out the effects.
    fn step_in(&self, state: &mut GatewayServerState, input: Input<'_>) {
        let mut inputs: VecDeque<_> = self.0.feed.take().map(Input::News).into_iter().chain([input]).collect();
        let mut effects = Vec::new();
        while let Some(input) = inputs.pop_front() {
            state.gateway.step(tenure_actors::now(), UnixTime(tenure_actors::unix_ms()), input, &mut effects);
            inputs.extend(effects.drain(..).filter_map(|effect| self.carry_out(state, effect)));
        }
        // While a client watches or waits, the gateway is *eager*: the feed must wake `follow_tree` for every change.
        self.0.feed.set_eager(state.gateway.is_eager());
        let deadline = state.gateway.next_deadline();
        if deadline < state.timer {
            state.timer = deadline;
            self.0.deadline_moved_up.notify_one();
        }
    }

    /// Carries out an effect. Returns the input that immediately results from it, if any.
    fn carry_out(&self, state: &mut GatewayServerState, effect: Effect) -> Option<Input<'static>> {
        match effect {
            Effect::Send(id, bytes) => {
                return state.sockets.get_mut(&id)?.send(bytes).map(|sent| Input::Sent(id, sent));
            }
            Effect::Pause(id) => state.sockets.get_mut(&id)?.is_paused = true,
            Effect::Resume(id) => state.sockets.get_mut(&id)?.wake().is_paused = false,
            Effect::Close(id) => state.sockets.get_mut(&id)?.wake().is_closed = true,
            Effect::Call { call, work, timeout } => {
                let server = self.clone();
                spawn(async move {
                    let answer = server.0.client.call(work, timeout).await.ok();
                    server.step(Input::Answered(call, answer));
                });
            }
            Effect::Note(line) => state.note(&line),
        }
        None
    }
}

/// Starts a task of the port. All of them are *vital*: the node does not survive a panic in one, because that
/// leaves the shared gateway in an unknown state.
pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(vital("the port for ZooKeeper's clients", task));
}

impl GatewayServerState {
    /// Writes a line to the log, unless clients have caused too many in this second.
    fn note(&mut self, line: &str) {
        if self.log_budget.0.elapsed() >= Duration::from_secs(1) {
            self.log_budget = (Instant::now(), 0);
        }
        self.log_budget.1 = self.log_budget.1.saturating_add(1);
        if self.log_budget.1 <= NOTES_PER_SECOND {
            tracing::warn!(target: "tenure::zookeeper", "{line}");
        }
    }
}

impl ClientSocket {
    /// Sends as much as the system accepts without blocking, and returns that number of bytes. The task of the socket
    /// sends the rest. After an error, that task is woken, and meets the same error at its own write.
    fn send(&mut self, bytes: Bytes) -> Option<usize> {
        self.unsent.push_back(bytes);
        let sent = self.write();
        if sent.is_err() {
            self.wake();
        }
        sent.ok().filter(|sent| *sent > 0)
    }

    /// Writes until the system takes no more, which then wakes the task of the socket.
    fn write(&mut self) -> io::Result<usize> {
        let (cx, mut total) = (&mut Context::from_waker(&self.task), 0);
        while let Some(first) = self.unsent.front_mut() {
            let Poll::Ready(sent) = Pin::new(&mut self.stream).poll_write(cx, first)? else { break };
            if sent == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            first.advance(sent);
            total += sent;
            self.unsent.pop_front_if(|first| first.is_empty());
        }
        // TLS has a buffer of its own.
        let _ = Pin::new(&mut self.stream).poll_flush(cx)?;
        Ok(total)
    }

    fn wake(&mut self) -> &mut Self {
        self.task.wake_by_ref();
        self
    }

    /// Sends the last replies, and waits until the client closes, too. Unread requests
    /// would make the system reset the connection, and the client could miss that its session has expired.
    async fn close(self) -> io::Result<()> {
        let Self { mut stream, unsent, .. } = self;
        for bytes in unsent {
            stream.write_all(&bytes).await?;
        }
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
    }
}

/// The greatest number of bytes that one connection may deliver before it yields to the others.
const READ_BYTES: usize = 64 * 1024;

/// The greatest number of bytes that all closed connections still send: enough for several long responses to
/// ZooKeeper's admin command `dump`.
const CLOSING_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The time that a client has to take the last bytes of a closed connection, and again for each MiB of them.
const LINGER: Duration = Duration::from_secs(1);

/// The pause after the system has refused a connection, usually for lack of files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The longest wait of the timer. The clock of the gateway also runs while the machine sleeps, and Tokio's clock does
/// not.
const TIMER_MAX: Duration = Duration::from_secs(1);

const NOTES_PER_SECOND: u32 = 10;
