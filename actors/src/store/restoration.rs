//! Restoration: creates the data directory of a new cluster from a backup.
//!
//! The caller reads the backup, passes each file of the archive to `add`, and then passes the state to `finish`. As in
//! a recovery (see [`super::recovery`]), the new files are written to a temporary directory and then moved into place.
//! Unlike in a recovery, no old files have to be set aside.
//!
//! # Invariants
//!
//! * A directory that contains anything else is refused, and does not change.
//! * After a crash, the directory has no log, or has all files of the new cluster. Without a log it is still empty,
//!   apart from the files in an `archive` that the operator has provided.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tenure_protocol::archive::{ArchiveDisk as _, FileName};
use tenure_protocol::replica::{RecoveredIdentity, SavedState};
use tenure_protocol::version::Version;

use super::locked_directory::{LOCK, LockedDirectory};
use super::recovery::{DRAFT, begin_anew};
use super::spare::ARCHIVE;
use super::{StoreError, create_private_directory};
use crate::archive::ArchiveDirectory;

/// The reason why a backup cannot be restored into a directory.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory contains something. Choose an empty one.
    #[error("{} is not empty: it contains {}", folder.display(), file.display())]
    NotEmpty {
        /// The directory.
        folder: PathBuf,
        /// A file in it.
        file: PathBuf,
    },
    /// The directory is in use or cannot be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A restoration that is in progress. The files of the archive are removed if it is not finished.
///
/// Until then, these files are in a temporary directory, unless the data directory has an empty `archive`, such as a
/// link to another disk.
pub struct Restoration {
    path: PathBuf,
    /// The locked data directory, from the first write on.
    directory: Option<LockedDirectory>,
    /// The directory that takes the files of the archive.
    archive: Option<ArchiveDirectory>,
    /// The files in it, until the restoration is finished.
    written: Vec<FileName>,
    /// The reason why a file was not written.
    failure: Option<RestoreError>,
}

impl Restoration {
    /// Begins a restoration into this data directory, and does not touch it yet.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), directory: None, archive: None, written: Vec::new(), failure: None }
    }

    /// Writes a file of the archive. If that fails, [`Self::finish`] returns the error.
    pub fn add(&mut self, name: FileName, content: &[u8]) {
        if self.failure.is_none() {
            self.failure = self.write(name, content).err();
        }
    }

    /// Writes the first state of the new cluster, and moves it into place together with the files that were added. The
    /// parameters are the same as for [`restore`].
    ///
    /// # Errors
    ///
    /// As [`restore`].
    pub fn finish(
        mut self,
        saved: &SavedState,
        new: RecoveredIdentity,
        name: &str,
        unix_ms: u64,
    ) -> Result<(), RestoreError> {
        self.failure.take().map_or(Ok(()), Err)?;
        self.claim()?;
        // From here on, `drop` must keep the archive's files: even after an error, there may be a log that needs them.
        self.written.clear();
        // This second call only borrows the directory again.
        let directory = self.claim()?;
        let archive = directory.file(ARCHIVE_DRAFT).join(ARCHIVE);
        // The data with which the only voter of the new cluster starts, and the cluster version of that cluster.
        let (durable, version) = (saved.succeeded_by(new, unix_ms), Version::NEWEST);
        // `begin_anew` installs the new files atomically, and returns the directory to which it has moved the old ones.
        let aside = begin_anew(directory, (durable, version), Some(&*archive).filter(|it| it.exists()), name, unix_ms)?;
        // There were no old files. An empty directory that stays does no harm.
        let _ = fs::remove_dir(aside);
        Ok(())
    }

    fn write(&mut self, name: FileName, content: &[u8]) -> Result<(), RestoreError> {
        let directory = self.claim()?;
        // Write into the `archive` that the operator has provided, or else into the temporary directory.
        let parent =
            if directory.file(ARCHIVE).exists() { directory.path().to_owned() } else { directory.file(ARCHIVE_DRAFT) };
        self.written.push(name);
        // `true` marks the file as a replacement, which skips the check that the reserve for the log stays free.
        let written = self.archive.get_or_insert_with(|| ArchiveDirectory::new(&parent)).write(name, content, true);
        Ok(written.map_err(|why| StoreError::io("restore the archive into", &self.path, io::Error::other(why)))?)
    }

    /// Checks that the data directory is empty and locks it, at the first call. Returns it.
    fn claim(&mut self) -> Result<&LockedDirectory, RestoreError> {
        if self.directory.is_none() {
            // Checked before anything is created in a directory that may belong to another program, and again under the
            // lock.
            check_empty(&self.path)?;
            let directory = LockedDirectory::claim(&self.path)?;
            check_empty(directory.path())?;
            let draft = directory.file(ARCHIVE_DRAFT);
            let _ = fs::remove_dir_all(&draft);
            create_private_directory(&draft).map_err(|cause| StoreError::io("create", &draft, cause))?;
            self.directory = Some(directory);
        }
        Ok(self.directory.as_ref().expect("it was just claimed"))
    }
}

impl Drop for Restoration {
    fn drop(&mut self) {
        if let Some(archive) = &mut self.archive {
            self.written.iter().for_each(|file| drop(archive.remove(*file)));
        }
        if let Some(directory) = &self.directory {
            let _ = fs::remove_dir_all(directory.file(ARCHIVE_DRAFT));
        }
    }
}

/// Creates the data directory of a new cluster with this name, in which `saved` is the first state. The directory must
/// be empty or missing. `new` has the ids of the new cluster and of its only node. `unix_ms` is the wall clock.
///
/// # Errors
///
/// [`RestoreError`]. If the directory was empty, it still is, or the next process that uses it completes the
/// restoration.
pub fn restore(
    path: &Path,
    saved: &SavedState,
    new: RecoveredIdentity,
    name: &str,
    unix_ms: u64,
) -> Result<(), RestoreError> {
    Restoration::new(path).finish(saved, new, name, unix_ms)
}

/// Refuses a directory that contains anything but an empty archive and the traces of a process that has ended.
fn check_empty(path: &Path) -> Result<(), RestoreError> {
    let archive = path.join(ARCHIVE);
    let empty_archive = archive.is_dir().then_some(ARCHIVE);
    let known = Vec::from_iter([LOCK, DRAFT, ARCHIVE_DRAFT, LOST_AND_FOUND].into_iter().chain(empty_archive));
    check_contains_only(path, &known)?;
    check_contains_only(&archive, &[LOST_AND_FOUND])
}

fn check_contains_only(path: &Path, names: &[&str]) -> Result<(), RestoreError> {
    let read = |cause| StoreError::io("read", path, cause);
    let entries = match fs::read_dir(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(read)?,
    };
    for entry in entries {
        let file = entry.map_err(read)?.file_name();
        if !names.iter().any(|known| file == *known) {
            return Err(RestoreError::NotEmpty { folder: path.to_path_buf(), file: file.into() });
        }
    }
    Ok(())
}

/// The directory that a new file system has at its top.
const LOST_AND_FOUND: &str = "lost+found";

/// The directory in which the files of the archive wait.
const ARCHIVE_DRAFT: &str = "archive.new";
