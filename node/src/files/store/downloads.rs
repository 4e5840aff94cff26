//! Reading ahead: a response of the store stays open between the reads of its parts.
//!
//! Readers request one part after the other, and a bucket needs tens of milliseconds to begin a response. So the node
//! requests up to [`AHEAD_MAX`] bytes, and takes each part from that response. The server keeps sending while the
//! reader is busy, until the buffers of the connection are full.
//!
//! A *part* is what a reader gets from one read. A *chunk* is a piece of the response, of any size that the backend
//! chooses.
//!
//! # Invariants
//!
//! * At most [`OPEN_MAX`] downloads reach beyond their first part. Further readers make one request for each part.
//! * A download holds at most one chunk of its response in memory.
//! * A download is reused only for the same file, at the offset where its last part has ended.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use parking_lot::Mutex;
use tenure_protocol::files::FileRef;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::backend::{Chunks, StoreBackend, StoreFuture};

/// The downloads that wait for the next read.
pub(super) struct Downloads {
    idle: Mutex<Vec<(StoreDownload, Instant)>>,
    permits: Arc<Semaphore>,
}

/// The unread rest of a response.
pub(super) struct StoreDownload {
    file: FileRef,
    unread: Range<u64>,
    /// The rest of the last chunk, which no part has used yet.
    chunk: Bytes,
    chunks: Chunks,
    /// Present if this download reads ahead, and so counts towards `OPEN_MAX`.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Downloads {
    pub(super) fn new() -> Self {
        Self { idle: Mutex::default(), permits: Arc::new(Semaphore::new(OPEN_MAX)) }
    }

    /// Requests a file from an offset within it, and reads the first part.
    pub(super) fn open(
        &self,
        backend: &dyn StoreBackend,
        key: String,
        file: FileRef,
        offset: u64,
    ) -> StoreFuture<(Bytes, StoreDownload)> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        let length_max = if permit.is_some() { AHEAD_MAX } else { PART_MAX };
        let unread = offset..offset + length_max.min(file.bytes - offset);
        let chunks = backend.read(key, unread.clone());
        Box::pin(StoreDownload { file, unread, chunk: Bytes::new(), chunks, _permit: permit }.read_part())
    }

    /// Removes and returns a download whose next part begins at this offset.
    pub(super) fn take(&self, file: FileRef, offset: u64) -> Option<StoreDownload> {
        self.close_abandoned();
        let mut idle = self.idle.lock();
        let index = idle.iter().position(|(download, _)| download.file == file && download.unread.start == offset)?;
        Some(idle.swap_remove(index).0)
    }

    /// Keeps a download for the next read, unless it is complete.
    pub(super) fn keep(&self, download: StoreDownload) {
        if !download.unread.is_empty() {
            self.idle.lock().push((download, Instant::now()));
        }
    }

    /// Closes the downloads whose readers have stopped.
    pub(super) fn close_abandoned(&self) {
        self.idle.lock().retain(|(_, since)| since.elapsed() < IDLE_MAX);
    }
}

impl StoreDownload {
    /// Returns the next part, and the rest. The error is `UnexpectedEof` if the object is truncated.
    pub(super) async fn read_part(mut self) -> io::Result<(Bytes, Self)> {
        let length = PART_MAX.min(self.unread.end - self.unread.start) as usize;
        let mut part = Vec::with_capacity(length);
        while part.len() < length {
            if self.chunk.is_empty() {
                self.chunk = self.chunks.try_next().await?.ok_or(ErrorKind::UnexpectedEof)?;
            }
            part.extend_from_slice(&self.chunk.split_to(self.chunk.len().min(length - part.len())));
        }
        self.unread.start += length as u64;
        Ok((part.into(), self))
    }
}

/// Maximum length of a part, in bytes.
pub(super) const PART_MAX: u64 = 512 << 10;

/// Maximum number of bytes in one request. A provider may charge for all of them, even if the reader stops early.
const AHEAD_MAX: u64 = 64 << 20;

/// Maximum number of downloads that read ahead. The buffers of each take about 1 MiB in the process.
pub(super) const OPEN_MAX: usize = 16;

/// Time without a read after which a download is closed. Servers close idle connections, too.
const IDLE_MAX: Duration = Duration::from_secs(10);
