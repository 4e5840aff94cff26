//! The permissions in the data directory: only the node's user may use its files.
//!
//! The data directory itself keeps the mode that the operator has given it. It may be a volume that belongs to root, or
//! hold files that are not the node's.
//!
//! # Invariants
//!
//! * Only files and directories with the names that a node gives them are changed.
//! * No permission is ever added.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use super::StoreError;
use super::disk::{FILE, JOURNAL};
use super::locked_directory::LOCK;
use super::recovery::{EXCHANGE, JOIN, MEMBERS, NAME, OLD_FILES_PREFIX};
use super::spare::{self, Worth};

/// Creates a directory that only its owner can use.
///
/// # Errors
///
/// As [`fs::create_dir`].
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Withdraws the permissions of the group and of other users from the node's files. An earlier release, a copy or the
/// mount of a volume may have granted them. Fails if a file stays readable for all users.
pub(super) fn restrict(data: &Path) -> Result<(), StoreError> {
    let unreadable = |cause| StoreError::io("read", data, cause);
    let may_all_enter = fs::metadata(data).map_err(unreadable)?.mode() & 0o001 != 0;
    for entry in fs::read_dir(data).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        if !entry.file_name().to_str().is_some_and(belongs_to_node) {
            continue;
        }
        // A symbolic link is followed, because an operator may have moved a directory to another disk.
        let path = entry.path();
        let Some(found) = fs::metadata(&path).ok().filter(|found| found.mode() & 0o077 != 0) else { continue };
        // This fails for a file of another user, which the node may be using through its group.
        if let Err(cause) = fs::set_permissions(&path, Permissions::from_mode(found.mode() & 0o700))
            && may_all_enter
            && found.is_file()
            && found.mode() & 0o004 != 0
        {
            return Err(StoreError::io("keep other users from reading", &path, cause));
        }
    }
    Ok(())
}

fn belongs_to_node(name: &str) -> bool {
    let of_tasks = [Worth::SpareOutput, Worth::TaskLog, Worth::FailedLog, Worth::History, Worth::Copy, Worth::Output];
    // The prefixes also cover drafts, and the files that were set aside as damaged.
    [FILE, JOURNAL, OLD_FILES_PREFIX].iter().any(|prefix| name.starts_with(prefix))
        || [LOCK, NAME, MEMBERS, JOIN, EXCHANGE, spare::ARCHIVE, spare::REPORTS, spare::VIOLATIONS].contains(&name)
        || of_tasks.map(Worth::folder).contains(&name)
}
