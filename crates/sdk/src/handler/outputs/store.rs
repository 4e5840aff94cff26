//! The files of a node: its outputs, the copies of other nodes' outputs, and the logs of failed attempts.
//!
//! Suppose that a command prints more than fits into its result. Its node writes the output to a file, and sends that
//! file in parts to another node, so that it survives the loss of the first one. On both nodes, the file is in the
//! `OutputStore`. That is the local disk of one node, and not the optional shared directory or bucket of the same name.
//!
//! | method | writes | into `OutputDir` |
//! |---|---|---|
//! | `create` | an output of this node | `Own` |
//! | `keep_log` | the end of the log of a failed attempt | `FailedLogs` |
//! | `receive` | a file that another node sends | `Copies`, or `FailedLogs` for a log |
//! | `cache` | a file that this node has fetched for itself | `Spare` |
//!
//! The last three write a *draft*, a temporary file that gets its name when it is complete. A copy keeps the `age` of
//! its original, which is the time since that was written.
//!
//! # Disk space
//!
//! Two checks can refuse a file: `check_space` looks at the free space of the disk, and `admit` at the size limit of
//! the directory for copies or logs. Outputs leave a *headroom* free for the task history and the replicated log. To
//! get space, `spare::make_room` evicts files up to a given `Worth`. Outputs that are spare, for example because their
//! client has received them, go first (`SpareOutput`), and then task logs (`TaskLog`).
//!
//! Both checks depend on the sender's `Intent`. With `Pair`, the usual case, the sender keeps the file. With `Leave`,
//! it is leaving the cluster, so the limits are more generous. A node's files for itself get the limits of `Pair`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tenure_actors::store::spare::{self, Worth};
use tenure_protocol::files::{FileId, FileKind, FileRef, Intent};
use tenure_protocol::{Attempt, NodeId};
use tokio::sync::Notify;

use super::bounds::{CopyBound, LogBound};
use super::dirs::{LocalFile, OutputDirs};
use super::incoming_transfers::{IncomingTransfers, invalid};
use super::{FILE_MAX, OutputDir, OutputStream, temporary};
use crate::handler::task_logs::Part;

/// The files on the disk of a node. The methods block on the disk. Any file may be evicted at any time if disk space
/// runs short.
#[derive(Debug)]
pub struct OutputStore {
    incoming: Mutex<IncomingTransfers>,
    dirs: OutputDirs,
    copies: Mutex<CopyBound>,
    logs: Mutex<LogBound>,
    /// Notified when a writer lacks disk space.
    shortage: Notify,
    /// The last time at which the working directory of a command ran out of disk space.
    scratch_shortage: Mutex<Option<Instant>>,
}

impl OutputStore {
    /// Returns the store of a node with this data directory, or of an ephemeral one. Touches no file.
    #[must_use]
    pub fn new(data: Option<PathBuf>) -> Self {
        let (incoming, dirs) = (Mutex::new(IncomingTransfers::new()), OutputDirs::new(data));
        let (copies, logs, scratch_shortage) = (Mutex::default(), Mutex::default(), Mutex::default());
        Self { incoming, dirs, copies, logs, shortage: Notify::new(), scratch_shortage }
    }

    /// Removes the temporary files that killed nodes have left on this machine.
    pub fn remove_abandoned() {
        temporary::remove_abandoned();
    }

    /// Removes all files if the node is ephemeral. This is explicit because the process may end before the last thread
    /// drops the store.
    pub fn remove_temporary(&self) {
        self.dirs.remove_temporary();
    }

    /// Lists the files, and skips the directories and entries that cannot be read.
    pub fn list(&self) -> impl Iterator<Item = LocalFile> + Send + use<> {
        self.remove_broken_transfers();
        OutputDir::ALL.map(|dir| self.dirs.list(dir)).into_iter().flatten()
    }

    /// Lists all files, or fails if a directory cannot be read.
    pub fn list_all(&self) -> io::Result<Vec<LocalFile>> {
        self.remove_broken_transfers();
        let listed = OutputDir::ALL.into_iter().map(|dir| self.dirs.list_all(dir));
        Ok(listed.collect::<io::Result<Vec<_>>>()?.concat())
    }

    /// Removes the drafts of interrupted transfers, which listings do not show.
    fn remove_broken_transfers(&self) {
        self.dirs.clear_old_drafts();
        if let Some(mut incoming) = self.incoming.try_lock() {
            incoming.expire();
        }
    }

    /// Returns a file, if this node has it.
    pub fn find(&self, id: FileId) -> Option<LocalFile> {
        self.dirs.find(id)
    }

    /// Reads at most `max` bytes, starting at `offset`. The result is empty at the end of the file.
    pub fn read(&self, id: FileId, offset: u64, max: usize) -> io::Result<Bytes> {
        let (_, file) = self.dirs.open(id)?;
        let mut part = vec![0; file.metadata()?.len().saturating_sub(offset).min(max as u64) as usize];
        file.read_exact_at(&mut part, offset)?;
        Ok(part.into())
    }

    /// Opens a file. It stays readable if it is removed afterwards.
    pub fn open(&self, id: FileId) -> io::Result<File> {
        self.dirs.open(id).map(|(_, file)| file)
    }

    /// Reads a whole file, and returns its actual length and hash.
    pub fn hash(&self, id: FileId) -> io::Result<FileRef> {
        let ((_, mut file), mut buffer) = (self.dirs.open(id)?, vec![0; 64 << 10]);
        let (mut bytes, mut hash) = (0, Sha256::new());
        while let len @ 1.. = file.read(&mut buffer)? {
            hash.update(&buffer[..len]);
            bytes += len as u64;
        }
        Ok(FileRef { id, bytes, sha256: hash.finalize().into() })
    }

    /// Moves an output to another directory. It keeps its age.
    pub fn move_to(&self, id: FileId, dir: OutputDir) -> io::Result<()> {
        let file = self.find(id).ok_or(io::ErrorKind::NotFound)?;
        fs::rename(file.path, self.dirs.create(dir)?.join(id.to_string()))
    }

    /// Removes a file, if it exists.
    pub fn delete(&self, id: FileId) -> io::Result<()> {
        OutputDir::all_for(id).iter().try_for_each(|&dir| match self.dirs.path(dir, id).and_then(fs::remove_file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        })
    }

    /// Makes files and their names durable. Fails if one is missing.
    pub fn sync(&self, ids: &[FileId]) -> io::Result<()> {
        let mut dirs_to_sync = Vec::new();
        for &id in ids {
            let (dir, file) = self.dirs.open(id)?;
            if self.dirs.is_persistent() {
                file.sync_data()?;
                dirs_to_sync.push(dir);
            }
        }
        OutputDir::ALL.into_iter().filter(|dir| dirs_to_sync.contains(dir)).try_for_each(|dir| self.dirs.sync(dir))
    }

    /// Stores the end of a failed attempt's log, without a sync. [`log_part`] decodes the file.
    pub fn keep_log(&self, attempt: Attempt, tail: &Part) -> io::Result<FileRef> {
        let content = [&tail.offset.to_le_bytes()[..], &tail.bytes[..]].concat();
        let id = FileId { attempt, kind: FileKind::Log };
        let file = FileRef { id, bytes: content.len() as u64, sha256: Sha256::digest(&content).into() };
        let mut draft = self.dirs.draft(OutputDir::FailedLogs)?;
        self.check_space(file, 0, Intent::Pair)?;
        self.admit(file, Duration::ZERO, Intent::Pair)?;
        draft.write_all(&content)?;
        draft.persist(self.dirs.path(OutputDir::FailedLogs, id)?)?;
        Ok(file)
    }

    /// Stores a part of another node's file. Returns true if the file is complete, in which case the caller still has
    /// to sync it. A duplicate part is ignored, and offset zero restarts the transfer. No file is overwritten.
    ///
    /// # Errors
    ///
    /// `WouldBlock` if the sender should retry the part later, `StorageFull` if there is no disk space for the file,
    /// and `InvalidData` if the parts do not match `file`, or if this node has other content under its name.
    pub fn receive(
        &self,
        from: NodeId,
        file: FileRef,
        age: Duration,
        intent: Intent,
        offset: u64,
        part: &[u8],
    ) -> io::Result<bool> {
        let dir = if file.id.kind == FileKind::Log { OutputDir::FailedLogs } else { OutputDir::Copies };
        Ok(self.has(file)? || self.write_part((from, dir), file, age, intent, offset, part)?)
    }

    /// Returns true if the free disk space is below the reserve for the replicated log. Outputs never use that reserve,
    /// so the log itself or another program has used it.
    pub fn is_short(&self) -> bool {
        self.dirs.root().is_ok_and(|root| spare::DiskShortage::of(&root, 0).exists())
    }

    /// Returns true if the working directory of a command has recently run out of disk space. Does not block.
    pub fn lacks_scratch_space(&self) -> bool {
        self.scratch_shortage.lock().is_some_and(|time| time.elapsed() < SCRATCH_SHORTAGE_SHOWN)
    }

    /// Records that the working directory of a command has run out of disk space.
    pub(crate) fn note_scratch_shortage(&self) {
        *self.scratch_shortage.lock() = Some(Instant::now());
    }

    /// Stores a part of a file that this node has fetched for itself, and that may be evicted. Otherwise this is like
    /// [`OutputStore::receive`].
    pub fn cache(&self, me: NodeId, file: FileRef, offset: u64, part: &[u8]) -> io::Result<bool> {
        self.write_part((me, OutputDir::Spare), file, Duration::ZERO, Intent::Pair, offset, part)
    }

    /// Waits until a writer lacks disk space.
    pub async fn shortage(&self) {
        self.shortage.notified().await;
    }

    /// Creates an empty output file. Removes the same stream of earlier attempts, because no result can name those
    /// files any more.
    pub(super) fn create(&self, id: FileId) -> io::Result<File> {
        for number in (1..id.attempt.number).rev().take(EARLIER_ATTEMPTS_MAX) {
            // If this fails, the file is deleted when the record of its task is removed.
            let _ = self.delete(FileId { attempt: Attempt { number, ..id.attempt }, ..id });
        }
        let path = self.dirs.create(OutputDir::Own)?.join(id.to_string());
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
    }

    /// Frees disk space for `adding` more bytes of an output of this node, or returns `StorageFull`. Stderr fails
    /// immediately, because it may be truncated. The loss of another stream fails the attempt, so its writer first
    /// waits for other outputs to become evictable.
    pub(super) fn make_room(&self, stream: OutputStream, adding: u64) -> io::Result<()> {
        let (begin, root) = (Instant::now(), self.dirs.root()?);
        while !spare::make_room(&root, adding + spare::headroom(&root), Worth::TaskLog) {
            self.shortage.notify_one();
            if stream == OutputStream::Stderr || begin.elapsed() >= SPACE_TIMEOUT {
                return Err(io::ErrorKind::StorageFull.into());
            }
            std::thread::sleep(SPACE_CHECK_INTERVAL);
        }
        Ok(())
    }

    /// Returns true if this node has the file, and an error if it has different content under that name.
    fn has(&self, file: FileRef) -> io::Result<bool> {
        match self.find(file.id) {
            None => Ok(false),
            Some(found) if found.bytes == file.bytes && self.hash(file.id)? == file => Ok(true),
            Some(_) => Err(invalid(file.id, "exists with other content")),
        }
    }

    /// Writes a part from the node `from` to its draft, and moves the draft into `dir` when it is complete. Returns
    /// true if the file is complete.
    fn write_part(
        &self,
        (from, dir): (NodeId, OutputDir),
        file: FileRef,
        age: Duration,
        intent: Intent,
        offset: u64,
        part: &[u8],
    ) -> io::Result<bool> {
        if file.bytes > FILE_MAX {
            return Err(invalid(file.id, "is longer than any output"));
        }
        let (requested_at, mut incoming) = (Instant::now(), self.incoming.lock());
        // Transfers pause after a sync. This sleeps, or fails with `WouldBlock` if the pause is too long.
        incoming.wait_for_throttle(requested_at)?;

        // The first part begins a transfer with a new draft. The free space is checked for every part.
        let draft = (offset == 0).then(|| self.dirs.draft(dir)).transpose()?;
        self.check_space(file, offset, intent).inspect_err(|_| incoming.abort(from, file.id))?;
        if let Some(draft) = draft {
            if dir != OutputDir::Spare {
                self.admit(file, age, intent)?;
            }
            incoming.begin(from, file.id, draft)?;
        }

        // `append` returns the draft after the last part. The file then gets its age and its name.
        let Some(draft) = incoming.append(from, file, offset, part)? else { return Ok(false) };
        draft.as_file().set_modified(SystemTime::now().checked_sub(age).unwrap_or(SystemTime::UNIX_EPOCH))?;
        match draft.persist_noclobber(self.dirs.path(dir, file.id)?).map_err(io::Error::from) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => self.has(file),
            named => named.map(|_| true),
        }
    }

    /// Returns an error unless the disk has space for the rest of a copy or of a failed attempt's log, from `offset`
    /// on. May evict less valuable files.
    fn check_space(&self, file: FileRef, offset: u64, intent: Intent) -> io::Result<()> {
        let root = self.dirs.root()?;
        let (headroom, up_to) = match (file.id.kind, intent) {
            (FileKind::Log, _) => (0, Worth::TaskLog),
            // A leaving node may hold the last copy of an output, so it gets as much space as an original.
            (_, Intent::Leave) => (spare::headroom(&root), Worth::TaskLog),
            // An ordinary copy must leave twice the headroom free, and may evict only spare outputs.
            _ => (2 * spare::headroom(&root), Worth::SpareOutput),
        };
        require_space(spare::make_room_if_enough(&root, file.bytes.saturating_sub(offset) + headroom, up_to))
    }

    /// Counts a new copy or log against the limit of its directory. The limits never refuse a file from a leaving node.
    fn admit(&self, file: FileRef, age: Duration, intent: Intent) -> io::Result<()> {
        let disk_size = spare::disk_size(&self.dirs.root()?).unwrap_or(u64::MAX);
        if file.id.kind == FileKind::Log {
            let mut logs = self.logs.lock();
            // `add` makes space by deleting the oldest logs. A log as old as those is refused, because two full nodes
            // would otherwise send it back and forth.
            require_space(intent == Intent::Leave || !logs.is_too_old(age))?;
            logs.add(&self.dirs, file.bytes, FAILED_LOGS_MAX.min(disk_size / 10));
        } else {
            let mut copies = self.copies.lock();
            require_space(intent == Intent::Leave || copies.admits(&self.dirs, file.bytes, disk_size / 4))?;
            copies.add(file.bytes);
        }
        Ok(())
    }
}

/// Returns the log in a file of [`OutputStore::keep_log`] from this position on, or `None` if the file is invalid.
///
/// The file has the position of its first byte in the log (8 bytes, little-endian), and then the rest of the log.
#[must_use]
pub fn log_part(file: Bytes, offset: u64) -> Option<Part> {
    let (start, text) = file.split_first_chunk::<8>()?;
    let start = u64::from_le_bytes(*start);
    let (offset, end) = (offset.max(start), start.checked_add(text.len() as u64)?);
    let remaining = end.saturating_sub(offset) as usize;
    Some(Part { offset, bytes: file.slice(file.len() - remaining..), is_last: true })
}

fn require_space(has_space: bool) -> io::Result<()> {
    if has_space { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
}

/// Maximum disk space for the logs of failed attempts, in bytes. They also get at most a tenth of the disk, because
/// they are among the last files to be evicted.
const FAILED_LOGS_MAX: u64 = 1 << 30;

/// Time for which a node reports that a working directory ran out of disk space.
const SCRATCH_SHORTAGE_SHOWN: Duration = Duration::from_mins(15);

/// Time for which a writer waits for disk space.
const SPACE_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which a waiting writer checks the disk space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Number of earlier attempts whose files a new attempt removes.
const EARLIER_ATTEMPTS_MAX: usize = 16;
