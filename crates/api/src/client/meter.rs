//! A TCP connection that counts the bytes that have crossed it.
//!
//! A large request on a slow network can take longer than the client waits for one node. The count lets the client tell
//! such a transfer, which still makes progress, from a node that does not respond.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A TCP stream that counts the bytes that are read from it and written to it.
pub(super) struct MeteredStream(Arc<Mutex<CountedStream>>);

/// The counter of a connection. It does not keep the connection open.
#[derive(Clone, Default)]
pub(super) struct TrafficMeter(Weak<Mutex<CountedStream>>);

struct CountedStream {
    stream: TcpStream,
    /// Bytes that were read or written.
    bytes: u64,
}

impl TrafficMeter {
    /// Returns the bytes that have arrived at either end, or `None` if the connection is closed.
    pub(super) fn bytes(&self) -> Option<u64> {
        let counted = self.0.upgrade()?;
        let counted = counted.lock();
        // The kernel accepts megabytes before it has sent them, so bytes that the peer has not acknowledged do not
        // count.
        Some(counted.bytes.saturating_sub(tenure_platform::system().unacknowledged(&counted.stream).unwrap_or(0)))
    }

    /// Returns true if the connection is known to hold bytes that the peer has not acknowledged.
    pub(super) fn has_unacknowledged(&self) -> bool {
        let Some(counted) = self.0.upgrade() else { return false };
        let counted = counted.lock();
        tenure_platform::system().unacknowledged(&counted.stream).is_some_and(|bytes| bytes > 0)
    }
}

impl MeteredStream {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self(Arc::new(Mutex::new(CountedStream { stream, bytes: 0 })))
    }

    pub(super) fn meter(&self) -> TrafficMeter {
        TrafficMeter(Arc::downgrade(&self.0))
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (mut counted, before) = (self.0.lock(), buffer.filled().len());
        ready!(Pin::new(&mut counted.stream).poll_read(context, buffer))?;
        counted.bytes += (buffer.filled().len() - before) as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut counted = self.0.lock();
        let written = ready!(Pin::new(&mut counted.stream).poll_write_vectored(context, parts))?;
        counted.bytes += written as u64;
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_shutdown(context)
    }
}
