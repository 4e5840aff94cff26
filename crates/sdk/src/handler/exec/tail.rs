//! One output stream of a command while it is being read. Its end is kept in memory. Earlier bytes are written to a
//! file (the *spool*), or are discarded if the stream has none.
//!
//! A command may print gigabytes, but a task's result has room only for `OUTPUT_MAX` bytes of stdout and stderr
//! together. So the handler of commands reads each of the two pipes into a `Tail`. When the command has ended,
//! `Tail::within` returns the part that goes into the result, and `Tail::store` completes the file with the whole
//! stream.

use std::io;

use tenure_protocol::wire::MAX_VALUE;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio_util::sync::CancellationToken;

use super::leader::GroupLeader;
use crate::handler::outputs::{OutputFile, OutputSpool, OutputStream};
use crate::handler::task_error::TaskError;
use crate::handler::task_logs::AttemptLog;

/// The end of a stream.
#[derive(Default)]
pub(super) struct Tail {
    bytes: Vec<u8>,
    /// Number of bytes of the stream that came before `bytes`.
    earlier: u64,
    /// The receiver of the earlier bytes. Without one, they are dropped.
    spool: Option<OutputSpool>,
    /// Cancelled when the spool has failed, so that the whole stream cannot be stored any more.
    pub(super) is_lost: CancellationToken,
}

impl Tail {
    pub(super) fn new(spool: Option<OutputSpool>) -> Self {
        Self { spool, ..Self::default() }
    }

    /// Reads a whole stream, and also passes it to `log`. `leader` is the command's main process. If the future is
    /// dropped, no byte that was read is lost.
    pub(super) async fn read(
        &mut self,
        mut from: impl AsyncRead + Unpin,
        log: &AttemptLog,
        leader: &GroupLeader,
    ) -> io::Result<()> {
        loop {
            self.bytes.reserve(READ_BYTES);
            let known = self.bytes.len();
            if from.read_buf(&mut self.bytes).await? == 0 {
                return Ok(());
            }
            log.write(&self.bytes[known..]).await;
            if self.bytes.len() > 2 * OUTPUT_MAX {
                // After the command has ended, its pipe is read only for a short time. So the buffer then grows instead
                // of waiting for a slow disk.
                let may_grow = self.bytes.len() < BUFFER_MAX;
                tokio::select! {
                    biased;
                    () = self.shorten() => {}
                    () = leader.ended(), if may_grow => {}
                }
            }
        }
    }

    /// Moves the bytes that do not fit into a result to the spool, or discards them. Cancellation safe.
    async fn shorten(&mut self) {
        if let Some(spool) = &mut self.spool {
            spool.settle().await;
        }
        if matches!(self.spool, Some(OutputSpool::Failed(_))) {
            self.is_lost.cancel();
        }
        let surplus = self.bytes.len() - OUTPUT_MAX;
        self.spool = self.spool.take().map(|spool| spool.write(self.bytes[..surplus].to_vec()));
        self.bytes.drain(..surplus);
        self.earlier += surplus as u64;
    }

    /// Returns the end of the stream that fits into `size_max` bytes, and the number of bytes before it. If any are
    /// missing, the first line says so.
    pub(super) fn within(&self, size_max: usize, stream: OutputStream) -> (Vec<u8>, u64) {
        if self.earlier == 0 && self.bytes.len() <= size_max {
            return (self.bytes.clone(), 0);
        }
        let end = &self.bytes[self.bytes.len().saturating_sub(size_max.saturating_sub(NOTE_MAX))..];
        // Removes a partial line at the beginning, unless the line is very long.
        let partial = end.iter().take(LINE_MAX.min(end.len() / 2)).position(|byte| *byte == b'\n');
        let end = &end[partial.map_or(0, |last| last + 1)..];
        let (missing, kept) = (self.earlier + (self.bytes.len() - end.len()) as u64, end.len());
        let note =
            format!("[tenure: the first {missing} bytes of {stream} are missing here, the last {kept} follow]\n");
        ([note.as_bytes(), end].concat(), missing)
    }

    /// Completes the file with the whole stream. Returns `None` if the stream has no spool.
    pub(super) async fn store(self) -> Result<Option<OutputFile>, TaskError> {
        let Some(spool) = self.spool else { return Ok(None) };
        spool.finish(self.bytes).await.map(Some)
    }
}

/// Maximum for both streams together in a result, in bytes. Written as base64, they fit into the largest value.
pub(super) const OUTPUT_MAX: usize = MAX_VALUE / 4 * 3 - 4 * 1024;

/// Bytes that are reserved for the line that says how much of a stream is missing.
pub(super) const NOTE_MAX: usize = 128;

/// Maximum length of a partial line that is removed, in bytes.
pub(super) const LINE_MAX: usize = 4 * 1024;

/// Maximum number of bytes that wait for the disk after the command has ended. A pipe holds at most 1 MiB.
const BUFFER_MAX: usize = 8 << 20;

/// Number of bytes that are reserved for the next read.
const READ_BYTES: usize = 4 * 1024;
