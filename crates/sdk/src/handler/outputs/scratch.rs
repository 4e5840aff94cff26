//! Directories in which commands work. They are removed even if a command has taken away their permissions.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// A directory that is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct ScratchDirectory(PathBuf);

impl ScratchDirectory {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl From<TempDir> for ScratchDirectory {
    fn from(directory: TempDir) -> Self {
        Self(directory.keep())
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

/// Removes a directory with all its files, and logs a warning if any remain.
pub(super) fn remove(directory: &Path) {
    let removed = fs::remove_dir_all(directory).or_else(|error| match error.kind() {
        ErrorKind::PermissionDenied => grant_owner_access(directory).and_then(|()| fs::remove_dir_all(directory)),
        _ => Err(error),
    });
    if let Err(error) = removed
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot remove the temporary directory {}", directory.display());
    }
}

/// Gives the owner full access to a directory and to all directories in it. Follows no symbolic link.
fn grant_owner_access(top: &Path) -> io::Result<()> {
    let mut directories = Vec::from_iter(fs::symlink_metadata(top)?.is_dir().then(|| top.to_owned()));
    while let Some(directory) = directories.pop() {
        // This fails for a directory of another user, which the second removal then reports.
        let _ = fs::set_permissions(&directory, Permissions::from_mode(0o700));
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        directories.extend(entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir())).map(|it| it.path()));
    }
    Ok(())
}
