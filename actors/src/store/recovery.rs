//! Recovery of a data directory: creates a new cluster from the data of one node.
//!
//! Suppose that two of three voters have lost their disks, so the cluster can never have a quorum again. An operator
//! stops the surviving node and recovers its directory. The node then starts as the only voter of a new cluster, with
//! the data that it had.
//!
//! 1. The old files are copied, and the copy is read. So the directory does not change until the new files are
//!    complete.
//! 2. The new files are written in a directory inside the data directory. One rename makes them valid.
//! 3. The old and new files are exchanged one by one. After a crash, the next process that locks the directory
//!    continues. The old files stay in a directory of their own.
//!
//! An undamaged log is read as it is. If there is none, or if it is damaged or belongs to no cluster, the damaged logs
//! in the directory are read as far as possible (see [`super::salvage`]). A normal start of a node never does that.
//!
//! `Recovery::read` is step 1. `Recovery::finish` calls `begin_anew` for step 2, which works in the *draft* directory
//! `recovery.new` and renames it to `recovery`. `complete` is step 3, and finally renames that directory to
//! `before-recovery-N`. A *log* on disk is a redb database (`FILE`) together with its journal (`JOURNAL`).
//!
//! # Invariants
//!
//! * A process that locks the directory finds only old files or only new ones, never a mixture.
//! * The old files are neither changed nor removed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tenure_protocol::durable::{Durable, Persist, Snapshot};
use tenure_protocol::replica::{RecoveredIdentity, Remembered, Unrecoverable};
use tenure_protocol::version::Version;

use super::disk::{DiskStore, FILE, JOURNAL};
use super::locked_directory::{self, LockedDirectory};
use super::spare::ARCHIVE;
use super::{LogStore, NoteFile, StoreChange, StoreError, create_private_directory, salvage};

/// A data directory that can be recovered. It stays locked until this is dropped.
#[derive(Debug)]
pub struct Recovery {
    directory: LockedDirectory,
    /// The state and the last entry that were read from the node's log.
    pub remembered: Remembered,
    /// The time of the last write to the log, if the file system knows it.
    pub written: Option<SystemTime>,
    /// The redb file that was read, if it is a damaged one. Everything after its last readable entry is lost.
    pub damaged: Option<PathBuf>,
}

/// The reason why a data directory cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The directory contains no log.
    #[error("{} holds no data of a node", .0.display())]
    NoData(PathBuf),
    /// The directory contains a log, but not enough data to create a cluster.
    #[error("nothing can be recovered from {}: {why}", path.display())]
    Unrecoverable {
        /// The directory.
        path: PathBuf,
        /// The missing data.
        why: Unrecoverable,
    },
    /// The directory is in use, damaged, or cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Recovery {
    /// Reads the data in a directory that no node uses. `unix_ms` is the wall clock.
    ///
    /// # Errors
    ///
    /// [`RecoveryError`], and nothing in the directory has changed.
    pub fn read(path: &Path, unix_ms: u64) -> Result<Self, RecoveryError> {
        if salvage::databases(path).is_empty() && !path.join(EXCHANGE).exists() {
            return Err(RecoveryError::NoData(path.to_path_buf()));
        }
        let directory = LockedDirectory::claim(path)?;
        let log = match RecoveredLog::read(&directory, None, unix_ms) {
            Err(error) if error.is_damaged_or_empty_log() => RecoveredLog::salvage(&directory, unix_ms, error)?,
            read => read?,
        };
        let RecoveredLog { remembered, journal, damaged } = log;
        let written = journal.and_then(|journal| fs::metadata(journal).and_then(|journal| journal.modified()).ok());
        Ok(Self { directory, remembered, written, damaged })
    }

    /// Reads the whole archive, and returns the number of archived tasks that this directory lacks.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if a file cannot be read for another reason than its damage.
    pub fn count_missing_results(&self) -> Result<u64, StoreError> {
        let path = self.directory.path();
        crate::archive::count_missing_results(path, self.remembered.state.catalog())
            .map_err(|why| StoreError::io("check the archive in", path, std::io::Error::other(why)))
    }

    /// Returns true if the directory is the result of a recovery, and no node has used it since.
    #[must_use]
    pub fn is_done_already(&self) -> bool {
        let has_old_files = self.directory.file(&format!("{OLD_FILES_PREFIX}0")).exists();
        has_old_files && self.damaged.is_none() && self.remembered.is_unused()
    }

    /// Turns the directory into the data directory of a new cluster with this name. Returns the directory with the old
    /// files.
    ///
    /// # Errors
    ///
    /// [`StoreError`]. The next process that uses the directory finds only old files or only new ones.
    pub fn finish(&self, new: RecoveredIdentity, name: &str, unix_ms: u64) -> Result<PathBuf, StoreError> {
        let Self { directory, remembered, .. } = self;
        // The first durable state of the new cluster, and its cluster version.
        let successor = (remembered.succeeded_by(new, unix_ms), Version::NEWEST);
        begin_anew(directory, successor, None, name, unix_ms)
    }
}

/// Replaces the files in the directory by the files of a new cluster with this name. Returns the directory with the old
/// files. Without a new `archive`, the present one stays.
///
/// # Errors
///
/// [`StoreError`]. The next process that uses the directory finds only old files or only new ones.
pub(super) fn begin_anew(
    directory: &LockedDirectory,
    (new, version): (Durable, Version),
    archive: Option<&Path>,
    name: &str,
    unix_ms: u64,
) -> Result<PathBuf, StoreError> {
    let draft = new_draft(directory)?;
    let written = write_files(&draft, new, version, name, unix_ms).and_then(|()| {
        let Some(archive) = archive else { return Ok(()) };
        rename(archive, &draft.join(NEW).join(ARCHIVE)).and_then(|()| locked_directory::sync(&draft.join(NEW)))
    });
    if let Err(error) = written.and_then(|()| rename(&draft, &directory.file(EXCHANGE))) {
        // Usually the disk is full. The node that uses the directory next needs the space.
        let _ = remove(&draft);
        return Err(error);
    }
    directory.sync()?;
    let old_files = complete(directory)?;
    Ok(old_files.expect("there is an exchange to complete"))
}

/// Writes the files of a new cluster with this name, durably.
fn write_files(draft: &Path, new: Durable, version: Version, name: &str, unix_ms: u64) -> Result<(), StoreError> {
    let files = draft.join(NEW);
    write_store(&files, new, version, unix_ms)?;
    // The addresses of the old members are of no use, so the lists are empty.
    for (file, text) in [(NAME, &*format!("{name}\n")), (MEMBERS, ""), (JOIN, "{\"addresses\":[]}\n")] {
        NoteFile { path: files.join(file), text: text.to_owned() }.write()?;
    }
    locked_directory::sync(draft)
}

/// Completes the exchange of files that a recovery has begun in this directory, if there is one. Returns the directory
/// with the old files.
pub(super) fn complete(directory: &LockedDirectory) -> Result<Option<PathBuf>, StoreError> {
    // A recovery that was killed has left a draft, which may be as large as the data. It does no other harm.
    let _ = remove(&directory.file(DRAFT));
    let exchange = directory.file(EXCHANGE);
    if !exchange.exists() {
        return Ok(None);
    }
    let files = exchange.join(NEW);
    for name in [ARCHIVE, FILE, JOURNAL, NAME, MEMBERS, JOIN] {
        let (new, target) = (files.join(name), directory.file(name));
        // A missing new file has been moved already, or the recovery has none of this name. As long as the new file has
        // not been moved, the data directory has the old file under this name, or none.
        if !new.exists() {
            continue;
        }
        if target.exists() {
            rename(&target, &exchange.join(name))?;
            locked_directory::sync(&exchange)?;
            directory.sync()?;
        }
        rename(&new, &target)?;
        directory.sync()?;
        locked_directory::sync(&files)?;
    }
    remove(&files)?;
    directory.set_aside(EXCHANGE, OLD_FILES_PREFIX).map(Some)
}

/// Completes an interrupted recovery. Called before anything in the directory is read.
///
/// # Errors
///
/// [`StoreError`] if the directory is in use or cannot be changed.
pub fn complete_recovery(path: &Path) -> Result<(), StoreError> {
    if path.join(EXCHANGE).exists() { LockedDirectory::claim(path).map(drop) } else { Ok(()) }
}

/// A log that was read.
struct RecoveredLog {
    remembered: Remembered,
    /// The journal that was read with it.
    journal: Option<PathBuf>,
    /// See [`Recovery::damaged`].
    damaged: Option<PathBuf>,
}

impl RecoveredLog {
    /// Reads a copy of the directory's log, because opening a log writes to it. With `damaged`, reads a copy of that
    /// log as far as possible.
    fn read(directory: &LockedDirectory, damaged: Option<PathBuf>, unix_ms: u64) -> Result<Self, RecoveryError> {
        let draft = new_draft(directory)?;
        let database = damaged.clone().unwrap_or_else(|| directory.file(FILE));
        let read_copy = || {
            copy(&database, &draft.join(FILE))?;
            let journal = if damaged.is_some() {
                salvage::mend(&draft, directory.path())?
            } else {
                copy(&directory.file(JOURNAL), &draft.join(JOURNAL))?;
                Some(directory.file(JOURNAL))
            };
            Ok((DiskStore::open(&draft, unix_ms, PLACEHOLDER_NODE)?.load()?, journal))
        };
        let result = read_copy();
        remove(&draft)?;
        // Errors name the original file, because the operator does not know the copy.
        let (durable, journal) = result.map_err(|error| match error {
            StoreError::Corrupt { what, .. } => StoreError::Corrupt { path: database.clone(), what },
            StoreError::Retired { node, .. } => StoreError::Retired { path: database.clone(), node },
            StoreError::Format { found, known, .. } => StoreError::Format { path: database.clone(), found, known },
            other => other,
        })?;
        let unrecoverable = |why| RecoveryError::Unrecoverable { path: directory.path().to_path_buf(), why };
        Ok(Self { remembered: Remembered::of(&durable).map_err(unrecoverable)?, journal, damaged })
    }

    /// Reads the damaged logs in the directory. `error` is the reason why its own log cannot be used. The first
    /// readable log determines the cluster. Among the logs of that cluster, returns the one with the newest last entry.
    fn salvage(directory: &LockedDirectory, unix_ms: u64, mut error: RecoveryError) -> Result<Self, RecoveryError> {
        let mut newest: Option<Self> = None;
        for database in salvage::databases(directory.path()) {
            match Self::read(directory, Some(database), unix_ms) {
                Ok(log) => {
                    let is_newer = |than: &Self| {
                        let (log, than) = (&log.remembered, &than.remembered);
                        log.cluster == than.cluster && log.last > than.last
                    };
                    if newest.as_ref().is_none_or(is_newer) {
                        newest = Some(log);
                    }
                }
                Err(other) if !other.is_damaged_or_empty_log() => return Err(other),
                // The error of a damaged log is more useful than the fact that another log is empty.
                Err(other) if error.is_empty_log() => error = other,
                Err(_) => {}
            }
        }
        newest.ok_or(error)
    }
}

impl RecoveryError {
    /// Returns true if this log is damaged or empty, so that another one may hold more. A log of a later format is
    /// neither.
    fn is_damaged_or_empty_log(&self) -> bool {
        matches!(
            self,
            Self::Unrecoverable { .. } | Self::Store(StoreError::Corrupt { .. } | StoreError::Retired { .. })
        )
    }

    fn is_empty_log(&self) -> bool {
        matches!(self, Self::Unrecoverable { why: Unrecoverable::Empty | Unrecoverable::NoLog, .. })
    }
}

/// Copies a file, if it exists.
fn copy(from: &Path, to: &Path) -> Result<(), StoreError> {
    match fs::copy(from, to) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(StoreError::io("copy", from, cause)),
        _ => Ok(()),
    }
}

/// Creates a store with this data, and reads it again as a check.
fn write_store(path: &Path, new: Durable, version: Version, unix_ms: u64) -> Result<(), StoreError> {
    let mut store = DiskStore::open(path, unix_ms, new.node)?;
    let Snapshot { meta, chunks } = new.snapshot.as_ref().expect("a recovered node begins with a snapshot");
    // Each chunk of the snapshot is staged under its position. The last commit below installs the snapshot.
    let stage =
        |(place, chunk): (u32, &bytes::Bytes)| StoreChange::Stage { last: meta.last, place, chunk: chunk.clone() };
    let changes: Vec<StoreChange> = (0..).zip(chunks).map(stage).collect();
    for portion in changes.chunks(CHUNKS_PER_COMMIT) {
        store.commit(portion)?;
    }
    store.commit(&[StoreChange::Version(version)])?;
    store.commit(&[StoreChange::Batch(Persist {
        seq: 1,
        promised: Some(new.promised),
        genesis: new.genesis.clone(),
        hard_state: Some(new.hard_state),
        install: Some(Box::new(meta.clone())),
        commit_hint: Some(new.commit_hint),
        ..Persist::default()
    })])?;
    let written = store.load()?;
    assert_eq!(Durable { incarnation: new.incarnation, ..written }, new, "a store remembers what it was told");
    Ok(())
}

/// Creates the directory for the new files. Removes one that was left after a crash.
fn new_draft(directory: &LockedDirectory) -> Result<PathBuf, StoreError> {
    let draft = directory.file(DRAFT);
    remove(&draft)?;
    create_private_directory(&draft).map_err(|cause| StoreError::io("create", &draft, cause))?;
    Ok(draft)
}

/// Removes a directory, if it exists.
fn remove(path: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(path) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(StoreError::io("remove", path, cause)),
        _ => Ok(()),
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::rename(from, to).map_err(|cause| StoreError::io("move", from, cause))
}

/// The directory in which a recovery works. Its content has no effect.
pub(super) const DRAFT: &str = "recovery.new";

/// The directory of a recovery that has taken effect. The new files wait in its subdirectory [`NEW`], and the old files
/// are moved into it.
pub(super) const EXCHANGE: &str = "recovery";
const NEW: &str = "new";

/// The first part of the names of directories with old files. A number follows.
pub(super) const OLD_FILES_PREFIX: &str = "before-recovery-";

/// Files in the data directory that the crate `node` writes: the cluster's name, the addresses of its members, and the
/// join list of the last start.
pub(super) const NAME: &str = "cluster";
pub(super) const MEMBERS: &str = "members";
pub(super) const JOIN: &str = "join";

/// Number of chunks that are written in one commit. Together they have 16 MiB.
const CHUNKS_PER_COMMIT: usize = 64;

/// A placeholder for the identity that `DiskStore::open` would give to a new log. A copied log has one already.
const PLACEHOLDER_NODE: tenure_protocol::NodeId = tenure_protocol::NodeId(u64::MAX);
