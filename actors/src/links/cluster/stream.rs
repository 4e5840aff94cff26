//! A guard around the socket of a link. It is the first to notice the end, can close the socket at any time, and counts
//! reads and writes.
//!
//! ractor_cluster is the library that carries the frames of a link, and a *session* is its actor for one connection.
//! The library has no deadline and no keepalive, and its writer with all its queued data outlives the session. So we
//! give it two *halves* of our own, `StreamReader` and `StreamWriter`, in place of the socket. TLS runs on top of these
//! halves, so the guard sees the raw TCP stream.
//!
//! The *monitor* (`link_monitor`) is our task that watches a link through the `StreamGuard`, and closes it if it is
//! silent or stalled. To *cut* a stream is to close it from this side. A `PartitionGate` holds back the traffic while a
//! test simulates a network partition.
//!
//! # Invariants
//!
//! * Only the first reason why a stream ended is reported.
//! * When the peer closes the stream, the guard is told and ractor_cluster is *not*. It would throw away the frames
//!   that it has read but not yet passed on. The monitor stops the session a moment later.
//! * After [`StreamGuard::cut`], the socket is released as soon as both halves have been polled.

use std::io::{self, ErrorKind, IoSlice, Read};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use socket2::{SockRef, Socket, TcpKeepalive};
use tenure_platform::partition::PartitionGate;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// The reason why a stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamEnd {
    /// The peer closed or reset it.
    ByPeer,
    /// The kernel gave up sending our data.
    Stalled,
    /// This side closed it.
    Cut,
    /// The session of ractor_cluster ended on its own, because it received invalid bytes.
    Session,
}

/// The part of a stream that its monitor holds.
pub(super) struct StreamGuard {
    stream: Mutex<Option<Arc<TcpStream>>>,
    endings: mpsc::Sender<StreamEnd>,
    /// Time without a read, in milliseconds, as counted by the monitor.
    silent_ms: AtomicU64,
    /// Counts reads, so that silence can be measured without a clock. A clock would keep running while the process is
    /// paused.
    reads: AtomicU64,
    /// Counts completed writes.
    writes: AtomicU64,
    /// True while a write waits for space in the socket.
    is_writing: AtomicBool,
    /// Counts the bytes that the kernel has taken.
    bytes_written: AtomicU64,
}

/// The counters that the monitor compares between two checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StreamCounters {
    pub reads: u64,
    pub writes: u64,
    pub is_writing: bool,
}

/// The half from which ractor_cluster reads.
pub(super) struct StreamReader {
    stream: Arc<TcpStream>,
    guard: Arc<StreamGuard>,
    gate: PartitionGate,
}

/// The half to which ractor_cluster writes.
pub(super) struct StreamWriter {
    stream: Arc<TcpStream>,
    guard: Arc<StreamGuard>,
    gate: PartitionGate,
}

impl StreamGuard {
    /// Splits a stream into the guard and two halves. The receiver gets the reason why the stream ended, once.
    pub(super) fn new(stream: TcpStream) -> (Arc<Self>, StreamReader, StreamWriter, mpsc::Receiver<StreamEnd>) {
        let (endings, ended) = mpsc::channel(1);
        let stream = Arc::new(stream);
        let guard = Arc::new(Self {
            stream: Mutex::new(Some(stream.clone())),
            endings,
            silent_ms: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            is_writing: AtomicBool::new(false),
            bytes_written: AtomicU64::new(0),
        });
        let reader = StreamReader { gate: PartitionGate::of(&stream), stream: stream.clone(), guard: guard.clone() };
        let writer = StreamWriter { gate: PartitionGate::of(&stream), stream, guard: guard.clone() };
        (guard, reader, writer, ended)
    }

    /// Notes the reason why the stream ends, unless there is one already.
    pub(super) fn end(&self, ending: StreamEnd) {
        // If the channel is full, it holds an earlier reason.
        let _ = self.endings.try_send(ending);
    }

    /// Closes the socket. With `should_reset`, data that was not sent yet is thrown away, and the peer gets a reset.
    pub(super) fn cut(&self, should_reset: bool) {
        let Some(stream) = self.stream.lock().take() else { return };
        let socket = SockRef::from(&*stream);
        if should_reset {
            let _ = socket.set_linger(Some(Duration::ZERO));
        }
        // Wakes both halves, wherever they wait.
        let _ = socket.shutdown(std::net::Shutdown::Both);
    }

    pub(super) fn progress(&self) -> StreamCounters {
        StreamCounters {
            reads: self.reads.load(Ordering::Relaxed),
            writes: self.writes.load(Ordering::Relaxed),
            is_writing: self.is_writing.load(Ordering::Relaxed),
        }
    }

    /// Returns the kernel's counters for the stream, unless it was cut.
    pub(super) fn segments(&self) -> Option<tenure_platform::Segments> {
        let stream = self.stream.lock().clone()?;
        tenure_platform::system().segments(&stream)
    }

    /// Notes the time without a read.
    pub(super) fn note_silence(&self, silence: Duration) {
        self.silent_ms.store(u64::try_from(silence.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(super) fn silent_for(&self) -> Duration {
        Duration::from_millis(self.silent_ms.load(Ordering::Relaxed))
    }

    /// Returns the position in the stream of the oldest byte that the peer's kernel has not acknowledged. Returns
    /// `None` if there is no such byte, or if the system does not tell.
    pub(super) fn first_unacknowledged(&self) -> Option<u64> {
        let stream = self.stream.lock().clone()?;
        let bytes = tenure_platform::system().unacknowledged(&stream).filter(|&bytes| bytes > 0)?;
        Some(self.bytes_written.load(Ordering::Relaxed).saturating_sub(bytes))
    }

    /// Returns `Ready` unless a test simulates a network partition for this stream. A stream that was cut always
    /// passes, so that its halves notice the end.
    fn poll_passable(&self, gate: &mut PartitionGate, cx: &mut Context<'_>) -> Poll<()> {
        let is_cut = || self.stream.lock().is_none();
        if gate.poll_open(cx).is_ready() || is_cut() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn note_failure(&self, error: &io::Error) {
        let ending = match error.kind() {
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::ConnectionAborted => StreamEnd::ByPeer,
            _ => StreamEnd::Stalled,
        };
        self.end(ending);
    }
}

impl AsyncRead for StreamReader {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, guard, gate } = self.get_mut();
        ready!(guard.poll_passable(gate, cx));
        loop {
            let result = match ready!(stream.poll_read_ready(cx)) {
                Ok(()) => read_once(stream, buf.initialize_unfilled()),
                Err(error) => Err(error),
            };
            match result {
                Ok(0) => {
                    // The reader stays pending, because ractor_cluster must not see the end (see the module's
                    // invariants).
                    guard.end(StreamEnd::ByPeer);
                    return Poll::Pending;
                }
                Ok(length) => {
                    guard.reads.fetch_add(1, Ordering::Relaxed);
                    buf.advance(length);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => {
                    guard.note_failure(&error);
                    return Poll::Pending;
                }
            }
        }
    }
}

/// Reads once. A read that does not fill the buffer has emptied the socket, so its readiness is cleared in the same
/// step. `try_read` would need another system call to learn that.
fn read_once(stream: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    let mut read = None;
    let result = stream.try_io(Interest::READABLE, || {
        let mut socket: &Socket = &SockRef::from(stream);
        let length = socket.read(buffer)?;
        read = Some(length);
        // `WouldBlock` only makes tokio clear the readiness. The caller still gets the length, through `read`.
        if length < buffer.len() { Err(ErrorKind::WouldBlock.into()) } else { Ok(length) }
    });
    read.map_or(result, Ok)
}

impl StreamWriter {
    fn poll_write_with(
        &mut self,
        cx: &mut Context<'_>,
        write: impl Fn(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        ready!(self.guard.poll_passable(&mut self.gate, cx));
        loop {
            let result = match self.stream.poll_write_ready(cx) {
                Poll::Pending => {
                    self.guard.is_writing.store(true, Ordering::Relaxed);
                    return Poll::Pending;
                }
                Poll::Ready(Ok(())) => write(&self.stream),
                Poll::Ready(Err(error)) => Err(error),
            };
            match result {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => {
                    // The error ends the writer, which would otherwise hold the socket forever. The session then
                    // reports an end as well, but the first reason counts.
                    self.guard.note_failure(&error);
                    return Poll::Ready(Err(error));
                }
                Ok(length) => {
                    self.guard.is_writing.store(false, Ordering::Relaxed);
                    self.guard.writes.fetch_add(1, Ordering::Relaxed);
                    self.guard.bytes_written.fetch_add(length as u64, Ordering::Relaxed);
                    return Poll::Ready(Ok(length));
                }
            }
        }
    }
}

impl AsyncWrite for StreamWriter {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_write_with(cx, |stream| stream.try_write(bytes))
    }

    /// Writes several TLS records with one system call.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_write_with(cx, |stream| stream.try_write_vectored(parts))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(SockRef::from(&*self.stream).shutdown(std::net::Shutdown::Write))
    }
}

/// Sets the socket options of a link. Data is sent without delay, the kernel notices a silent connection loss, and lost
/// data is retransmitted soon, so that one lost packet does not cause an election.
pub(super) fn tune(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE).with_retries(KEEPALIVE_RETRIES);
    socket.set_tcp_keepalive(&keepalive)?;
    tenure_platform::system().tune_retransmission(stream, UNACKNOWLEDGED_MAX)
}

/// Time without data after which the kernel checks whether the peer's kernel answers, and the interval between such
/// checks.
const KEEPALIVE: Duration = Duration::from_secs(1);
const KEEPALIVE_RETRIES: u32 = 4;

/// The longest time that sent data may stay unacknowledged by the peer's kernel.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);
