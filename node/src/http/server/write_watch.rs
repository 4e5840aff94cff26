//! A stream that watches its writes: it notes whether they have been flushed, and fails if they stall.
//!
//! When the server closes a connection gracefully, it must know whether the connection is idle or still has a response
//! to send. hyper reports both as finished, because it regards a response as sent once the response is in its private
//! buffer. But hyper flushes the stream only after it has emptied that buffer, so a flushed stream has nothing left to
//! send.
//!
//! A client that does not read keeps its response in memory. It is disconnected if others need that memory: see
//! `budget`.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::budget::Budget;

/// A stream with a flag that is true from a successful flush until the next attempt to write.
pub(super) struct WriteWatch<S> {
    stream: S,
    is_flushed: Arc<AtomicBool>,
    budget: Budget,
    /// The time limit of a write, while the client accepts no bytes.
    stall: Option<BoxFuture<'static, ()>>,
}

impl<S: Unpin> WriteWatch<S> {
    /// Returns the stream and its flag.
    pub(super) fn new(stream: S, budget: Budget) -> (Self, Arc<AtomicBool>) {
        let is_flushed = Arc::new(AtomicBool::new(true));
        (Self { stream, is_flushed: is_flushed.clone(), budget, stall: None }, is_flushed)
    }

    /// Polls a write, and turns it into an error if it has been pending for too long.
    fn watch<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.is_flushed.store(false, Ordering::Relaxed);
        let written = write(Pin::new(&mut self.stream), cx);
        if written.is_pending() {
            ready!(self.stall.get_or_insert_with(|| self.budget.clone().stall_limit().boxed()).poll_unpin(cx));
        }
        self.stall = None;
        match written {
            Poll::Pending => Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read"))),
            written => written,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteWatch<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteWatch<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.watch(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.watch(cx, |stream, cx| stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.is_flushed.store(true, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
