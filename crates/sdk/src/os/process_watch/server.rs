//! The node's side of the process watch: it watches the processes that connect to its local socket.
//!
//! Suppose that a client on this machine holds a lock and is killed. The client has told this node the ids of its
//! sessions. When the kernel reports that the process has ended, the node ends these sessions, so the lock is free long
//! before they would expire. The parent module describes the protocol and why it is safe.
//!
//! `serve` calls `watch` for each connection. `watch` identifies the process, verifies it with `greet`, and records its
//! messages with `listen`. `Mine` adds a session, `NotMine` removes one, and `With` names another process that must
//! end, too. When all these processes have ended, `watch` calls `end_sessions`. If a process closes its socket and
//! keeps running, its sessions are left alone.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use rustix::io::Errno;
use rustix::process::{WaitId, WaitIdOptions, waitid};
use tenure_platform::local_users::is_trusted;
use tenure_protocol::{NodeId, SessionId};
use tenure_state::{ClientEnd, Operation};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;

use super::{CONNECTIONS_MAX, GREETING, MESSAGE, NAMED_MAX, OTHERS_MAX, WatchMessage, address};
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The socket on which processes of this machine register their sessions.
pub struct WatchServer {
    listener: std::os::unix::net::UnixListener,
}

/// A process of this machine.
pub struct WatchedProcess {
    id: i32,
    handle: ProcessHandle,
}

/// The means to distinguish a process from a later one with the same id.
enum ProcessHandle {
    /// A process descriptor of the kernel.
    Descriptor(AsyncFd<OwnedFd>),
    /// The start time of the process, if the system shows it. This is for systems without process descriptors. The
    /// process is then checked periodically.
    StartTime(Option<u64>),
}

/// The sessions and processes that one process has named.
#[derive(Default)]
struct Registrations {
    /// Its sessions. They are counted in the metrics.
    sessions: BTreeSet<SessionId>,
    /// Other processes that must also have ended before the sessions are ended, such as the helper process (the
    /// *guardian*) that watches over a command.
    others: Vec<WatchedProcess>,
}

impl WatchServer {
    /// Listens for the processes of this machine.
    ///
    /// # Errors
    ///
    /// If the name is in use, or the operating system does not support such sockets.
    pub fn open(node: NodeId) -> io::Result<Self> {
        let listener = std::os::unix::net::UnixListener::bind_addr(&address(node)?)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener })
    }

    /// Watches every process that connects, while this future is polled. Reports their ends to the cluster through
    /// `client`.
    pub async fn serve(self, client: Client) {
        let listener = match UnixListener::from_std(self.listener) {
            Ok(listener) => listener,
            Err(error) => return tracing::warn!(%error, "cannot watch client processes on this machine"),
        };
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            match listener.accept().await {
                Ok((stream, _)) => {
                    let client = client.clone();
                    tokio::spawn(async move {
                        if let Err(error) = watch(stream, &client).await {
                            tracing::debug!(%error, "a process is not watched");
                        }
                        drop(permit);
                    });
                }
                // Probably too many files are open. There may be fewer later.
                Err(error) => {
                    tracing::debug!(%error, "cannot accept the connection of a process");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }
}

/// Watches one process until it has ended or has closed its socket. If it has ended, ends its sessions.
async fn watch(mut stream: UnixStream, client: &Client) -> io::Result<()> {
    let process = WatchedProcess::peer_of(&stream)?;
    tokio::time::timeout(MESSAGE_TIMEOUT, greet(&mut stream)).await??;
    let mut registered = Registrations::default();
    {
        let mut listening = pin!(listen(&mut stream, &mut registered));
        tokio::select! {
            biased;
            // The last messages of the process may still be in the socket.
            () = process.ended() => drop(tokio::time::timeout(MESSAGE_TIMEOUT, listening).await),
            // The kernel closes the sockets of a process before it reports the end. So the report may still come.
            _ = &mut listening => if tokio::time::timeout(EXIT_REPORT_TIMEOUT, process.ended()).await.is_err() {
                return Ok(());
            },
        }
    }
    for other in &registered.others {
        other.ended().await;
    }
    end_sessions(process.id, &registered.sessions, client).await;
    Ok(())
}

/// Sends a random number and waits until the process has returned it. The node has taken the process handle before, so
/// the reply proves that the handle belongs to this process, and not to a later one with the same id.
async fn greet(stream: &mut UnixStream) -> io::Result<()> {
    let greeting: [u8; GREETING] = rand::random();
    stream.write_all(&greeting).await?;
    let mut echo = [0; GREETING];
    stream.read_exact(&mut echo).await?;
    if echo == greeting { Ok(()) } else { Err(io::Error::other("the process sent an invalid handshake reply")) }
}

/// Reads messages until the process closes the socket or sends an invalid one.
async fn listen(stream: &mut UnixStream, registered: &mut Registrations) -> io::Result<()> {
    loop {
        let mut message = [0; MESSAGE];
        stream.read_exact(&mut message).await?;
        match WatchMessage::decode(message) {
            Some(WatchMessage::Mine(session)) => registered.insert(session),
            Some(WatchMessage::With(other)) => registered.add_process(other)?,
            Some(WatchMessage::NotMine(session)) => registered.remove(session),
            None => return Err(io::Error::other("invalid message")),
        }
    }
}

/// Ends the sessions of a process in the cluster.
async fn end_sessions(process: i32, sessions: &BTreeSet<SessionId>, client: &Client) {
    if sessions.is_empty() {
        return;
    }
    tracing::info!(process, sessions = sessions.len(), "a client process has ended");
    let client = &client.clone().timeout(END_SESSION_TIMEOUT);
    let sessions: Vec<SessionId> = sessions.iter().copied().collect();
    for batch in sessions.chunks(CONCURRENT_REQUESTS) {
        let ends = batch.iter().map(|&session| async move {
            match client.write(Operation::EndSession { session, cause: ClientEnd::Proven }).await {
                Ok(_) => metrics::counter!("tenure_sessions_proven_dead_total").increment(1),
                Err(Error::NoSession(_)) => {}
                // This is normal while the whole cluster stops.
                Err(Error::NoQuorum { .. }) => {
                    tracing::info!(%session, "the session will expire, because no master has ended it")
                }
                Err(error) => tracing::warn!(%session, %error, "the session was not ended; it will expire"),
            }
        });
        join_all(ends).await;
    }
}

impl WatchedProcess {
    /// Returns the process at the other end of a socket, if its user is trusted.
    fn peer_of(stream: &UnixStream) -> io::Result<Self> {
        let credentials = stream.peer_cred()?;
        if !is_trusted(credentials.uid()) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the process belongs to another user"));
        }
        // A process in another pid namespace has no id here.
        let id = credentials
            .pid()
            .filter(|&id| id > 0)
            .ok_or_else(|| io::Error::other("the process id is not visible in the node's PID namespace"))?;
        Self::numbered(id)
    }

    /// Returns the process that has this id at the moment. Must be called within a Tokio runtime.
    pub(crate) fn numbered(id: i32) -> io::Result<Self> {
        let Some(handle) = tenure_platform::system().process_descriptor(Pid::from_raw(id))? else {
            return Self::without_descriptor(id);
        };
        #[expect(
            deprecated,
            reason = "its successor is unsafe; the handle is owned by what waits for it and never lent"
        )]
        let handle = AsyncFd::with_interest(handle, Interest::READABLE)?;
        Ok(Self { id, handle: ProcessHandle::Descriptor(handle) })
    }

    /// Like [`WatchedProcess::numbered`], but without a process descriptor.
    fn without_descriptor(id: i32) -> io::Result<Self> {
        let process = Self {
            id,
            handle: ProcessHandle::StartTime(
                tenure_platform::system().process(Pid::from_raw(id)).map(|process| process.begun),
            ),
        };
        if process.is_gone() { Err(Errno::SRCH.into()) } else { Ok(process) }
    }

    /// Returns true if the id belongs to no process, or to another one.
    fn is_gone(&self) -> bool {
        let number = Pid::from_raw(self.id);
        match (&self.handle, tenure_platform::system().process(number)) {
            (ProcessHandle::StartTime(Some(begun)), Some(found)) => found.begun != *begun,
            _ => kill(number, None) == Err(nix::errno::Errno::ESRCH),
        }
    }

    fn has_ended(&self) -> bool {
        // Checks a child without blocking (`NOHANG`), and without reaping it (`NOWAIT`), so its exit code stays
        // available.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        match rustix::process::Pid::from_raw(self.id).map(|id| waitid(WaitId::Pid(id), options)) {
            // macOS may also report a child that was only stopped.
            Some(Ok(status)) => status.is_some_and(|status| !status.stopped()),
            // The process is no child of this process.
            _ => {
                self.is_gone()
                    || tenure_platform::system().process(Pid::from_raw(self.id)).is_some_and(|found| found.has_ended)
            }
        }
    }

    /// Waits until the process has ended. Cancellation safe.
    pub(crate) async fn ended(&self) {
        match &self.handle {
            // An error means that the runtime is stopping. It does not prove that the process has ended.
            ProcessHandle::Descriptor(handle) => {
                if handle.readable().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
            ProcessHandle::StartTime(_) => {
                while !self.has_ended() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
    }
}

impl Registrations {
    fn insert(&mut self, session: SessionId) {
        if self.sessions.len() < NAMED_MAX && self.sessions.insert(session) {
            metrics::gauge!("tenure_sessions_witnessed").increment(1.0);
        }
    }

    /// Adds another process that must also end before the sessions are ended. If no process has this id, the other
    /// process has ended already, and is ignored.
    fn add_process(&mut self, other: u32) -> io::Result<()> {
        if self.others.len() >= OTHERS_MAX {
            return Err(io::Error::other("the process registered too many other processes to watch"));
        }
        let id = i32::try_from(other).map_err(|_| io::Error::other("invalid process id"))?;
        match WatchedProcess::numbered(id) {
            Ok(process) => self.others.push(process),
            Err(error) if error.raw_os_error() == Some(nix::errno::Errno::ESRCH as i32) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn remove(&mut self, session: SessionId) {
        if self.sessions.remove(&session) {
            metrics::gauge!("tenure_sessions_witnessed").decrement(1.0);
        }
    }
}

impl Drop for Registrations {
    fn drop(&mut self) {
        metrics::gauge!("tenure_sessions_witnessed").decrement(self.sessions.len() as f64);
    }
}

/// Interval between two checks of a process without a descriptor.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time limit for the greeting, and for the last messages.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which the node waits for the end of a process after its socket was closed. If the socket was closed because
/// the process ended, the kernel's report follows immediately.
const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for a request to end a session.
const END_SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of sessions that are ended at the same time.
const CONCURRENT_REQUESTS: usize = 64;

/// Pause after a connection could not be accepted.
const PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn without_a_descriptor_the_end_of_a_process_is_seen_too() {
        let mut child = std::process::Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
        let process = WatchedProcess::without_descriptor(i32::try_from(child.id()).unwrap()).unwrap();
        assert!(!process.has_ended());
        drop(child.stdin.take());
        process.ended().await;
        assert!(child.wait().unwrap().success(), "its exit code is still there for its parent");
        assert!(process.has_ended() && WatchedProcess::without_descriptor(process.id).is_err());
    }
}
