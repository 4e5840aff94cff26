//! The spool: the writer that stores one output of a command, such as its stdout, in a file on the node.
//!
//! Suppose that a command prints more than fits into its result. The stream then goes through a spool, and the result
//! names the file by its node, length and hash.
//!
//! The spool writes on another thread, so that a slow disk never delays a signal to the command. That thread owns the
//! `PartialFile` during a write, and returns it afterwards.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use tenure_protocol::files::FileId;
use tenure_protocol::text::hex;
use tenure_protocol::{Attempt, NodeId};
use tokio::task::{JoinHandle, spawn_blocking};

use super::{FILE_MAX, OutputFile, OutputStore, OutputStream};
use crate::client::ClientInternals as _;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// The writer of a stream that may grow too large for the result. The first write creates the file, and an error
/// removes it.
pub(crate) enum OutputSpool {
    Idle(Box<PartialFile>),
    Writing(JoinHandle<Result<Box<PartialFile>, TaskError>>),
    Failed(TaskError),
}

/// An output file that is still being written.
pub(crate) struct PartialFile {
    store: Arc<OutputStore>,
    node: NodeId,
    attempt: Attempt,
    stream: OutputStream,
    file: Option<File>,
    bytes: u64,
    hash: Sha256,
}

impl OutputSpool {
    pub(crate) fn new(store: Arc<OutputStore>, node: NodeId, attempt: Attempt, stream: OutputStream) -> Self {
        Self::Idle(Box::new(PartialFile { store, node, attempt, stream, file: None, bytes: 0, hash: Sha256::new() }))
    }

    /// Returns the spool for a stream of the attempt that runs with this context.
    pub(crate) fn of_attempt(store: &Arc<OutputStore>, cx: &TaskCx, stream: OutputStream) -> Self {
        let node = cx.client().backend().host().map_or(NodeId(0), |host| host.node);
        Self::new(store.clone(), node, cx.attempt(), stream)
    }

    /// Lets a blocking function write the whole stream of a new spool, and waits until the file is durable.
    pub(crate) async fn fill(
        self,
        write: impl FnOnce(&mut dyn io::Write) -> io::Result<()> + Send + 'static,
    ) -> Result<OutputFile, TaskError> {
        let Self::Idle(mut partial) = self else { unreachable!("a new spool is idle") };
        let filling = spawn_blocking(move || {
            let mut buffer = BufWriter::with_capacity(FILL_BYTES, &mut *partial);
            let written = write(&mut buffer).and_then(|()| buffer.flush());
            // Unlike a plain drop, this does not try to write the buffered bytes again after an error.
            drop(buffer.into_parts());
            written.map_err(|error| partial.discard(&error)).map(|()| partial)
        });
        Self::Writing(filling).finish(Vec::new()).await
    }

    /// Waits until no write is in progress. Cancellation safe.
    pub(crate) async fn settle(&mut self) {
        if let Self::Writing(write) = self {
            let written = write.await.unwrap_or_else(|error| Err(error.into()));
            *self = written.map_or_else(Self::Failed, Self::Idle);
        }
    }

    /// Starts to append bytes in the background. The caller must have awaited [`Self::settle`] since the last write.
    pub(crate) fn write(self, bytes: Vec<u8>) -> Self {
        self.start_write(bytes, false)
    }

    /// Appends the last bytes, and waits until the file is durable.
    pub(crate) async fn finish(mut self, rest: Vec<u8>) -> Result<OutputFile, TaskError> {
        self.settle().await;
        // `true` marks the last write, which also syncs the file.
        let PartialFile { node, attempt, bytes, hash, .. } = *match self.start_write(rest, true) {
            Self::Idle(partial) => partial,
            Self::Writing(write) => write.await??,
            Self::Failed(error) => return Err(error),
        };
        Ok(OutputFile { node: node.to_string(), attempt: attempt.number, bytes, sha256: hex(&hash.finalize()) })
    }

    fn start_write(self, bytes: Vec<u8>, is_last: bool) -> Self {
        assert!(!matches!(self, Self::Writing(_)), "one write is in progress at a time");
        let Self::Idle(mut partial) = self else { return self };
        Self::Writing(spawn_blocking(move || match partial.append(&bytes, is_last) {
            Ok(()) => Ok(partial),
            Err(error) => Err(partial.discard(&error)),
        }))
    }
}

impl PartialFile {
    fn id(&self) -> FileId {
        FileId { attempt: self.attempt, kind: self.stream.into() }
    }

    fn append(&mut self, bytes: &[u8], is_last: bool) -> io::Result<()> {
        let (id, old_len) = (self.id(), self.bytes);
        self.bytes += bytes.len() as u64;
        if self.bytes > FILE_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(self.store.create(id)?),
        };
        self.store.make_room(self.stream, bytes.len() as u64)?;
        file.write_all(bytes)?;
        self.hash.update(bytes);
        if is_last {
            // This also fails if the file was removed meanwhile.
            self.store.sync(&[id])?;
        } else if old_len / SYNC_EVERY < self.bytes / SYNC_EVERY {
            // The length has just passed a multiple of `SYNC_EVERY`.
            file.sync_data()?;
            tenure_platform::system().drop_cache(file);
        }
        Ok(())
    }

    /// Removes the file, and returns the failure of the attempt.
    fn discard(&self, error: &io::Error) -> TaskError {
        let stream = self.stream;
        let _ = self.store.delete(self.id());
        match error.kind() {
            _ if self.bytes > FILE_MAX => TaskError::fatal(format!(
                "{stream} exceeds the limit of {} GiB; let the command write to a file",
                FILE_MAX >> 30
            )),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => TaskError::retry(format!(
                "cannot store {stream}: the disk of the node is short of space; free some, or remove ended jobs and \
                 tasks with large outputs"
            )),
            _ => TaskError::retry(format!("cannot store {stream} on the node: {error}")),
        }
    }
}

impl io::Write for PartialFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes, false).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Number of bytes that are buffered for one write. Each write checks the free disk space.
const FILL_BYTES: usize = 256 << 10;

/// Number of bytes after which a file is synced. More unsynced data could delay a commit of the replicated log.
const SYNC_EVERY: u64 = 8 << 20;

#[cfg(test)]
mod tests {
    use tenure_protocol::TaskId;

    use super::*;

    #[tokio::test]
    async fn a_stream_beyond_the_limit_fails_permanently_and_leaves_no_file() {
        let store = Arc::new(OutputStore::new(None));
        let attempt = Attempt { task: TaskId(7), number: 1 };
        let mut spool = OutputSpool::new(store.clone(), NodeId(1), attempt, OutputStream::Stdout).write(vec![0]);
        spool.settle().await;
        let OutputSpool::Idle(partial) = &mut spool else { panic!("the write has failed") };
        partial.bytes = FILE_MAX;
        assert_eq!(store.list().count(), 1);
        let error = spool.finish(vec![0]).await.unwrap_err();
        assert!(!error.is_retryable() && error.message().contains("limit of 4 GiB"), "{error:?}");
        assert_eq!(store.list().count(), 0);
    }
}
