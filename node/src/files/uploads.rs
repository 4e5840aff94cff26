//! Uploads on a node: it receives them from clients, and fetches them for the commands that it runs.
//!
//! Suppose that a user sends a directory with a command. The client uploads it to one node, which copies it to a second
//! location like an output, whatever its size. The node that later runs the command fetches the upload, and keeps it as
//! a *cached* copy among its spare files. A cached copy does not count as the second copy, and may be evicted.
//!
//! `take_upload` is the receiving side. `open_upload` is the side of a command: it looks for a checked copy on this
//! disk, and otherwise calls `find_upload` and `fetch`. `self.machine()` is the state machine in `crates/protocol/src/files`,
//! which decides where files are copied, and `self.call` gives it an input and waits for its response. `on_disk` runs
//! an operation on this node's files. The *store* is the output store.
//!
//! # Invariants
//!
//! * A client is told that an upload is complete only when it is durable on this node.
//! * A node fetches an upload once, however many attempts wait for it. They get it only after its hash was checked.
//! * An attempt is declined, and so uses no retry, if a location that may have its upload cannot be asked.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::sync::Weak;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_actors::links::cluster::StoredAnswer;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::UploadProgress;
use tenure_protocol::NodeId;
use tenure_protocol::files::{FileId, FileRef, Input, Intent};
use tenure_sdk::handler::task_error::TaskError;
use tenure_state::{UploadHash, UploadKey};
use tokio::time::{sleep, timeout};

use super::{Files, STOPPED, delegate, records};

/// The uploads on this disk whose hashes this process has checked.
#[derive(Default)]
pub(super) struct CheckedUploads(Mutex<HashMap<UploadHash, FileId>>);

/// Opens an upload for a command, and fetches it first if this node lacks it. Dropping the future stops no transfer.
pub(crate) async fn open_upload(files: Weak<Files>, hash: UploadHash) -> Result<File, TaskError> {
    // `delegate` runs the work as a task on the runtime of `Files`, and returns `None` if the node has stopped.
    let opened = delegate(files, move |files| async move { Box::pin(files.open_upload(hash)).await });
    opened.await.unwrap_or_else(|| Err(TaskError::retry(STOPPED)))
}

impl Files {
    /// Receives a part of an upload from a client. The last part starts the copy to a second location. `transfer`
    /// distinguishes concurrent transfers of the same file.
    ///
    /// # Errors
    ///
    /// The same as for [`OutputStore::receive`](tenure_sdk::handler::outputs::OutputStore::receive).
    pub(crate) async fn take_upload(
        &self,
        file: FileRef,
        transfer: u64,
        offset: u64,
        part: Bytes,
    ) -> io::Result<UploadProgress> {
        if self.is_leaving() {
            return Err(ErrorKind::WouldBlock.into());
        }
        // The cluster may know this upload already, because an earlier command has sent the same files.
        let is_needed = self.machine().needed_file(file.id) == Some(file);
        let is_already_here = is_needed && self.on_disk(move |disk| disk.find(file.id)).await.is_some();
        let mut progress = UploadProgress::default();
        progress.is_complete = is_already_here || self.write_upload(file, NodeId(transfer), offset, part).await?;
        if !progress.is_complete {
            return Ok(progress);
        }
        // Wait briefly for the copy to a second location, and tell the client if it is still in progress.
        progress.is_copying = if is_already_here {
            !self.wait_until(COPY_WAIT, |machine| !machine.is_transferring(file.id)).await
        } else {
            // The state machine responds to `Written` once the file has a second copy, or none could be made.
            let copy = self.call(|call| Input::Written { call, files: vec![file], failed_log: None });
            timeout(COPY_WAIT, copy).await.is_err()
        };
        // The partner of a file is the location of its second copy.
        let lacks_partner = self.machine().lacks_partner(file.id);
        progress.lacks_copy = !progress.is_copying && lacks_partner && !self.peers.voters().await.is_empty();
        Ok(progress)
    }

    /// Writes a part, and returns true if the file is then complete and durable. `sender` is no real node: it only
    /// distinguishes concurrent transfers of the same file.
    async fn write_upload(&self, file: FileRef, sender: NodeId, offset: u64, part: Bytes) -> io::Result<bool> {
        self.delete_if_damaged(file.id).await?;
        let began = Instant::now();
        loop {
            // `Intent::Leave` is meant for the files that a leaving node hands over. It is used here because it lets
            // the file exceed the share of the disk that copies may take.
            let part = part.clone();
            match self
                .on_disk(move |disk| disk.receive(sender, file, Duration::ZERO, Intent::Leave, offset, &part))
                .await
            {
                Err(error) if error.kind() == ErrorKind::WouldBlock && began.elapsed() < DISK_WAIT => {
                    sleep(PAUSE).await;
                }
                Ok(true) => return self.on_disk(move |disk| disk.sync(&[file.id])).await.map(|()| true),
                written => return written,
            }
        }
    }

    /// Opens the upload on this disk after checking its hash. If it is missing or damaged, fetches it first.
    async fn open_upload(&self, hash: UploadHash) -> Result<File, TaskError> {
        if let Some(opened) = self.open_checked(hash).await {
            return Ok(opened);
        }
        let file = self.find_upload(hash).await?;
        // Waits until no other attempt is fetching this upload. That attempt may have succeeded, so check again.
        let began = Instant::now();
        let _fetch_lock = self.fetches.claim(file.id).await;
        if let Some(opened) = self.open_checked(hash).await {
            return Ok(opened);
        }
        let unreadable = |error| TaskError::retry(format!("cannot read the files of the command: {error}"));
        // `verify` is true if this disk has the file with the correct hash.
        if !self.verify(file).await.map_err(unreadable)? {
            self.fetch(file, began).await?;
        }
        self.checked_uploads.insert(hash, file.id);
        // If the file is missing again, it was probably evicted, so the error reports a full disk.
        self.open_checked(hash).await.ok_or_else(|| write_error(ErrorKind::StorageFull.into()))
    }

    /// Returns true if the working directory of a command has recently run out of disk space.
    pub(crate) fn lacks_scratch_space(&self) -> bool {
        self.outputs.lacks_scratch_space()
    }

    /// Opens an upload if this process has already verified its hash, and the file still exists.
    async fn open_checked(&self, hash: UploadHash) -> Option<File> {
        let id = self.checked_uploads.0.lock().get(&hash).copied()?;
        self.on_disk(move |disk| disk.open(id).ok()).await
    }

    /// Looks up the upload with this hash in the cluster.
    async fn find_upload(&self, hash: UploadHash) -> Result<FileRef, TaskError> {
        let found = records::uploads(&self.peers.client, &[UploadKey::Hash(hash)]).await;
        let found = found.map_err(|error| {
            let why = format!("cannot find the files of the command: {error}");
            if Diagnostic::from(error).is_retryable() { TaskError::postponed(why) } else { TaskError::retry(why) }
        })?;
        found.into_iter().flatten().next().ok_or_else(|| TaskError::fatal(EXPIRED))
    }

    /// Copies an upload into the cache, from the store or from the voters. The attempt has been waiting for the upload
    /// since `began`, so attempts that queue for one upload wait for an outage together, and not one after the other.
    async fn fetch(&self, file: FileRef, began: Instant) -> Result<(), TaskError> {
        let message = |why: &str| format!("cannot fetch the files of the command: {why}");
        self.delete_if_damaged(file.id).await.map_err(write_error)?;
        let (me, mut offset, mut last_progress) = (self.peers.me, 0, began);
        loop {
            // Ask the other locations for the next part. `None` names no particular node, and `Ok(None)` says that this
            // disk lacks the file. A part that is stored continues the loop or ends the fetch.
            //
            // Only an obstacle that may pass gets beyond the match. `obstacle` is the error that the attempt gets if
            // there is no progress for `stall_max`.
            let (obstacle, stall_max) = match self.read_elsewhere(None, file.id, offset, Ok(None)).await {
                Ok(Some(part)) if !part.is_empty() => {
                    let end = offset + part.len() as u64;
                    match self.on_disk(move |disk| disk.cache(me, file, offset, &part)).await {
                        // This was the last part.
                        Ok(true) => return Ok(()),
                        Ok(false) => {
                            (offset, last_progress) = (end, Instant::now());
                            continue;
                        }
                        Err(error) if error.kind() == ErrorKind::WouldBlock => (write_error(error), STALL_MAX),
                        Err(error) => return Err(write_error(error)),
                    }
                }
                // No location has the file.
                Ok(_) => return Err(TaskError::retry(message(LOST))),
                // A location cannot be asked. The error `postponed` declines the attempt, which uses no retry.
                Err(why) => {
                    // A new attempt would start from the first byte, so a fetch that has advanced waits longer.
                    let gives_up_early = offset == 0 && StoredAnswer::is_store_outage(&why);
                    (TaskError::postponed(message(&why)), if gives_up_early { STORE_STALL_MAX } else { STALL_MAX })
                }
            };
            if last_progress.elapsed() >= stall_max {
                return Err(obstacle);
            }
            sleep(PAUSE).await;
        }
    }
}

/// Returns the attempt's error for an upload that cannot be written to this node's disk.
fn write_error(error: io::Error) -> TaskError {
    TaskError::unstored("cannot store the files of the command in the node's data directory", &error)
}

impl CheckedUploads {
    fn insert(&self, hash: UploadHash, id: FileId) {
        let mut checked = self.0.lock();
        if checked.len() >= CHECKED_MAX {
            checked.clear();
        }
        checked.insert(hash, id);
    }
}

const EXPIRED: &str = "the cluster does not have the files of the command; submit it again with --send";

const LOST: &str = "all their copies are lost or damaged; any command that sends the same files restores them";

/// Time for which a client's request waits for the copy.
const COPY_WAIT: Duration = Duration::from_secs(2);

/// Time for which a client's part waits for the disk.
const DISK_WAIT: Duration = Duration::from_secs(3);

/// Time without progress after which a fetch ends. A node that restarts returns within it.
const STALL_MAX: Duration = Duration::from_secs(45);

/// Time for which an attempt holds its slot while the store cannot be read. It also limits how often a task is declined
/// during an outage.
const STORE_STALL_MAX: Duration = Duration::from_secs(5);

/// Pause before a part is tried again.
const PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of checked uploads that a node remembers. It checks a forgotten one again.
const CHECKED_MAX: usize = 10_000;
