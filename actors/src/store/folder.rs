//! The data folder. One process at a time can use it.
//!
//! # Invariants
//!
//! * While a [`Folder`] exists, no other process has one for the same path. The kernel releases the lock when a process
//!   ends, for any reason. So a free lock proves that the earlier process has ended.
//! * After [`Folder::sync`], the names in the folder are durable, and so is the folder itself.
//! * The path is absolute, so it stays valid if the process changes its working directory.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::{StoreError, recovery, spare};

/// A data folder that this process has locked.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// The files that must not be moved or replaced, with device and inode.
    watched: Vec<(PathBuf, (u64, u64))>,
    /// Holds the lock while it is open. It is closed on exec, so child processes do not inherit the lock.
    _lock: File,
}

impl Folder {
    /// Locks the folder, and creates it if it does not exist. Frees the space that the log needs, and completes an
    /// interrupted recovery.
    pub(super) fn claim(path: &Path) -> Result<Self, StoreError> {
        let path = &std::path::absolute(path).map_err(|cause| StoreError::io("find", path, cause))?;
        create(path)?;
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path.join(LOCK))
            .map_err(|cause| StoreError::io("create the lock file in", path, cause))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(StoreError::InUse { path: path.to_path_buf(), pid: owner(&mut lock) });
            }
            Err(TryLockError::Error(cause)) => return Err(StoreError::io("lock", path, cause)),
        }
        // On a full disk, even the next line needs their space.
        spare::clear(path);
        sign(&mut lock).map_err(|cause| StoreError::io("write the lock file in", path, cause))?;
        let folder = Self { path: path.to_path_buf(), watched: Vec::new(), _lock: lock };
        recovery::complete(&folder)?;
        Ok(folder)
    }

    /// Makes the names in the folder durable.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        sync(&self.path)
    }

    /// Notes the device and inode of these files, for [`Folder::check`].
    pub(super) fn watch(&mut self, names: [&str; 2]) -> Result<(), StoreError> {
        for path in names.map(|name| self.file(name)) {
            let file = identity(&path).map_err(|cause| StoreError::io("look at", &path, cause))?;
            self.watched.push((path, file));
        }
        Ok(())
    }

    /// Returns an error if the next start would not find the watched files, because the folder or a file was removed,
    /// moved or replaced. Writing to the open files gives no error in these cases.
    pub(super) fn check(&self) -> Result<(), StoreError> {
        for (path, file) in &self.watched {
            let is_gone = match identity(path) {
                Ok(found) => found != *file,
                // Other errors prove nothing. For example, the process may have lost the permission to read a folder
                // above.
                Err(cause) => matches!(cause.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
            };
            if is_gone {
                let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                return Err(StoreError::Gone { folder: self.path.clone(), file });
            }
        }
        Ok(())
    }

    /// Makes the names of all parent folders durable. An operator may have created them a moment ago.
    pub(super) fn sync_ancestors(&self) -> Result<(), StoreError> {
        self.path.ancestors().skip(1).try_for_each(sync_foreign)
    }

    /// Renames a file to `name` and a free number, durably. Returns the new path.
    pub(super) fn set_aside(&self, file: &str, name: &str) -> Result<PathBuf, StoreError> {
        let from = self.file(file);
        // Only this process uses the folder, so the name stays free until the rename.
        let free = (0..).map(|n| self.file(&format!("{name}{n}"))).find(|path| !path.exists());
        let aside = free.expect("a folder has fewer files than there are numbers");
        fs::rename(&from, &aside).map_err(|cause| StoreError::io("move", &from, cause))?;
        self.sync()?;
        Ok(aside)
    }

    /// Returns the path of the folder.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of a file in the folder.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

/// Returns the device and the inode of a file.
fn identity(path: &Path) -> io::Result<(u64, u64)> {
    platform::system().stat(path).map(|file| file.identity)
}

/// Creates `path` and its missing parents. Each is durable before the next one is created in it.
fn create(path: &Path) -> Result<(), StoreError> {
    let parent = match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return Ok(()),
    };
    match DirBuilder::new().mode(0o700).create(path) {
        Ok(()) => sync(parent),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {
            // The process that created it may have ended before it could sync.
            sync_foreign(parent)
        }
        // Some file systems return "not found" although the parent exists. Without this check, the function would call
        // itself forever.
        Err(error) if error.kind() == io::ErrorKind::NotFound && !parent.exists() => {
            create(parent)?;
            create(path)
        }
        Err(cause) => Err(StoreError::io("create data folder", path, cause)),
    }
}

/// Makes the names in the folder `path` durable.
pub(super) fn sync(path: &Path) -> Result<(), StoreError> {
    File::open(path).and_then(|folder| folder.sync_all()).map_err(|cause| StoreError::io("sync", path, cause))
}

/// Makes the names in a folder durable that may belong to another user. If this process cannot read or sync the folder,
/// it has not created anything in it.
fn sync_foreign(path: &Path) -> Result<(), StoreError> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    match sync(path) {
        Err(StoreError::Io { cause, .. })
            if matches!(cause.kind(), PermissionDenied | InvalidInput | ReadOnlyFilesystem) =>
        {
            Ok(())
        }
        other => other,
    }
}

/// Returns an error if a process uses the folder. Changes nothing.
pub(super) fn check_unused(path: &Path) -> Result<(), StoreError> {
    let mut lock = match File::open(path.join(LOCK)) {
        Ok(lock) => lock,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(cause) => return Err(StoreError::io("open the lock file in", path, cause)),
    };
    match lock.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse { path: path.to_path_buf(), pid: owner(&mut lock) }),
        // If the file system has no locks, [`Folder::claim`] reports that.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
    }
}

/// Writes the process id into the lock file. The next process shows it in its error.
fn sign(lock: &mut File) -> io::Result<()> {
    lock.set_len(0)?;
    writeln!(lock, "{}", std::process::id())
}

/// Reads the process id from the lock file. It may not be there yet.
fn owner(lock: &mut File) -> Option<u32> {
    let mut text = String::new();
    lock.take(32).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

/// The lock file's name.
pub(super) const LOCK: &str = "tenure.lock";
