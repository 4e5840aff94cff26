//! The folder for the stored outputs of a node without a data folder.

use std::fs::{self, DirEntry, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use actors::store::spare::stored::FOLDER;
use tempfile::TempDir;

/// A folder that is removed when this is dropped. If its process is killed, the next such folder replaces it.
#[derive(Debug)]
pub(super) struct TemporaryFolder {
    folder: TempDir,
    _lock: File,
}

impl TemporaryFolder {
    pub(super) fn new_in(parent: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten().filter(is_abandoned) {
            let _ = fs::remove_dir_all(entry.path());
        }
        let folder =
            tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir_in(parent)?;
        let lock = File::open(folder.path())?;
        lock.lock()?;
        Ok(Self { folder, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }
}

/// Returns true for a folder of this user whose process has ended. A process locks its folder before it fills it.
fn is_abandoned(entry: &DirEntry) -> bool {
    entry.file_name().to_string_lossy().starts_with(PREFIX)
        && entry.metadata().is_ok_and(|about| about.is_dir() && about.uid() == rustix::process::geteuid().as_raw())
        && entry.path().join(FOLDER).exists()
        && File::open(entry.path()).is_ok_and(|folder| folder.try_lock().is_ok())
}

const PREFIX: &str = "tenure-ephemeral-outputs-";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_folder_of_an_ended_process_is_replaced() {
        let parent = tempfile::tempdir().unwrap();
        let live = TemporaryFolder::new_in(parent.path()).unwrap();
        let folders = [live.path().to_owned(), parent.path().join("other"), parent.path().join(format!("{PREFIX}a"))];
        folders.iter().for_each(|folder| fs::create_dir_all(folder.join(FOLDER)).unwrap());
        TemporaryFolder::new_in(parent.path()).unwrap();
        assert_eq!(folders.map(|folder| folder.exists()), [true, true, false]);
    }
}
