//! Atomic replacement of a file.
//!
//! The new content is written to a [`Draft`] in the same directory, which is then renamed. A reader sees the old file
//! or the new one, and never a part.
//!
//! That also holds after a power failure only with [`Draft::replace_durably`]. It syncs the draft before the rename, so
//! the name never leads to content that the disk lacks. It then syncs the directory, so the old file cannot come back.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

/// A new file that is going to replace another one. It is removed if it is dropped before that.
#[derive(Debug)]
pub struct Draft {
    file: File,
    path: PathBuf,
    is_renamed: bool,
}

impl Draft {
    /// Creates a draft with a unique name that begins with `.tenure-new-`, in the directory of `target`. The umask
    /// applies to `mode`. A crash leaves the draft behind.
    pub fn beside(target: &Path, mode: u32) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder.prefix(".tenure-new-").permissions(Permissions::from_mode(mode));
        let (file, path) = builder.tempfile_in(directory_of(target))?.keep()?;
        Ok(Self { file, path, is_renamed: false })
    }

    /// Creates a draft at `path`, or empties the one that a crash has left there. The umask applies to `mode`. The
    /// caller must be the only writer of that path.
    pub fn at(path: PathBuf, mode: u32) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&path)?;
        Ok(Self { file, path, is_renamed: false })
    }

    /// Returns the open file.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Returns the temporary path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the draft to `target`, without a sync.
    pub fn replace(mut self, target: &Path) -> io::Result<()> {
        fs::rename(&self.path, target)?;
        self.is_renamed = true;
        Ok(())
    }

    /// Renames the draft to `target`, and makes its content and its name durable. After an error, `target` has its old
    /// content or the new one.
    pub fn replace_durably(self, target: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        self.replace(target)?;
        sync_directory(directory_of(target))
    }
}

impl Write for Draft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Gives a new file the owner, the group and the ACL of the file that it replaces, as far as this process may, and then
/// gives it `mode`. `old` is the metadata of `old_path`.
///
/// The same mode would admit other users under another group, or without the ACL, whose mask is in the group's bits. If
/// one of the two cannot be kept, the mode is therefore reduced. Returns false in that case.
pub fn copy_access(old_path: &Path, old: &Metadata, new: &File, mode: u32) -> io::Result<bool> {
    let created = new.metadata()?;
    let has_owner = old.uid() == created.uid() || fchown(new, Some(old.uid()), None).is_ok();
    let has_group = old.gid() == created.gid() || fchown(new, None, Some(old.gid())).is_ok();
    let has_acl = crate::system().copy_acl(old_path, new).is_ok();
    // Without the same owner or group, the setuid and setgid bits are removed.
    let wanted = if has_owner && has_group { mode } else { mode & 0o777 };
    let allowed = match (has_acl, has_group) {
        (true, true) => wanted,
        (true, false) => {
            // Users move between the group and the others, so both classes get only what both had.
            let common = (wanted >> 3) & wanted & 0o007;
            (wanted & 0o700) | (common << 3) | common
        }
        (false, _) => wanted & 0o700,
    };
    // A file system with one fixed mode may refuse the call.
    if new.metadata()?.mode() & 0o7777 != allowed {
        new.set_permissions(Permissions::from_mode(allowed))?;
    }
    Ok(has_acl && allowed == wanted)
}

/// Makes the names in a directory durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Returns the directory that contains a file. For a bare file name, that is `.`.
#[must_use]
pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.is_empty()).unwrap_or(Path::new("."))
}

/// The mode of a file that only its owner can read and write.
pub const PRIVATE: u32 = 0o600;

/// The mode of a file whose permissions are left to the umask.
pub const USUAL: u32 = 0o666;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_keeps_its_content_until_the_draft_replaces_it() {
        let directory = tempfile::tempdir().unwrap();
        let (target, leftover) = (directory.path().join("file"), directory.path().join("file.new"));
        fs::write(&leftover, "the longer draft of a process that has crashed").unwrap();
        for draft in [Draft::at(leftover, USUAL), Draft::beside(&target, PRIVATE)] {
            let mut draft = draft.unwrap();
            fs::write(&target, "old").unwrap();
            draft.write_all(b"new").unwrap();
            assert_eq!(fs::read(&target).unwrap(), b"old");
            draft.replace_durably(&target).unwrap();
            assert_eq!(fs::read(&target).unwrap(), b"new");
        }
        assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, PRIVATE);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_draft_that_replaces_nothing_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("missing/file");
        drop(Draft::at(directory.path().join("dropped"), USUAL).unwrap());
        Draft::at(directory.path().join("failed"), USUAL).unwrap().replace(&target).unwrap_err();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
