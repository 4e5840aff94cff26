//! Restoration: creates the data folder of a new cluster from a backup.
//!
//! The files are written and exchanged like those of a recovery (see [`super::recovery`]), but there are no old ones.
//!
//! # Invariants
//!
//! * A folder that contains anything else is refused, and does not change.
//! * After a crash, the folder is still empty, or has all files of the new cluster.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use protocol::replica::{SavedState, Successor};

use super::StoreError;
use super::folder::{Folder, LOCK};
use super::recovery::{DRAFT, begin_anew};

/// The reason why a backup cannot be restored into a folder.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The folder contains something. Choose an empty one.
    #[error("{} is not empty: it contains {}", folder.display(), file.display())]
    NotEmpty {
        /// The folder.
        folder: PathBuf,
        /// A file in it.
        file: PathBuf,
    },
    /// The folder is in use or cannot be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Creates the data folder of a new cluster with this name, in which `saved` is the first state. The folder must be
/// empty or missing. `unix_ms` is the wall clock.
///
/// # Errors
///
/// [`RestoreError`]. If the folder was empty, it still is, or the next process that uses it completes the restoration.
pub fn restore(path: &Path, saved: &SavedState, new: Successor, name: &str, unix_ms: u64) -> Result<(), RestoreError> {
    // Checked before anything is created in a folder that may belong to another program, and again under the lock.
    check_empty(path)?;
    let folder = Folder::claim(path)?;
    check_empty(folder.path())?;
    let aside =
        begin_anew(&folder, saved.succeeded_by(new, unix_ms), saved.state().successor_version(), name, unix_ms)?;
    // There were no old files. An empty folder that stays does no harm.
    let _ = fs::remove_dir(aside);
    Ok(())
}

/// Refuses a folder that contains anything but the traces of a process that has ended.
fn check_empty(path: &Path) -> Result<(), RestoreError> {
    let read = |cause| StoreError::io("read", path, cause);
    let entries = match fs::read_dir(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(read)?,
    };
    for entry in entries {
        let file = entry.map_err(read)?.file_name();
        if ![LOCK, DRAFT, LOST_AND_FOUND].iter().any(|known| file == *known) {
            return Err(RestoreError::NotEmpty { folder: path.to_path_buf(), file: file.into() });
        }
    }
    Ok(())
}

/// The folder that a new file system has at its top.
const LOST_AND_FOUND: &str = "lost+found";
