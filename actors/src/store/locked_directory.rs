//! The data directory. One process at a time can use it.
//!
//! The store claims the directory before it opens the log. If the previous process has crashed, the kernel's page cache
//! may hold writes that never reached the disk. The new process would read them and take them for durable. So `claim`
//! makes them durable first, unless the lock file records a clean shutdown. The *names* in a directory are its entries,
//! which need an fsync of the directory itself.
//!
//! The log consists of two files, the redb database `FILE` and its `JOURNAL`. The *lock file* carries the lock. Its
//! first line is the id of the owning process, and a clean shutdown adds a second line.
//!
//! # Invariants
//!
//! * While a [`LockedDirectory`] exists, no other process has one for the same path. The kernel releases the lock when
//!   a process ends, for any reason. So a free lock proves that the earlier process has ended.
//! * After [`LockedDirectory::sync`], the names in the directory are durable, and so is the directory itself.
//! * After [`LockedDirectory::claim`], the log and the names in the directory are durable in the state in which this
//!   process reads them.
//! * The lock file says [`SYNCED`] only if the last process has closed the log, and no write of the log has failed.
//! * The path is absolute, so it stays valid if the process changes its working directory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tenure_platform::files::{PRIVATE, sync_directory};

use super::disk::{FILE, JOURNAL};
use super::{StoreError, create_private_directory, page_cache, privacy, recovery, spare};

/// A data directory that this process has locked.
#[derive(Debug)]
pub(super) struct LockedDirectory {
    path: PathBuf,
    /// The files that must not be moved or replaced.
    watched: Vec<WatchedFile>,
    /// True if the store has made its last commit, and has met no error.
    is_closed: bool,
    /// Holds the lock while it is open. It is closed on exec, so child processes do not inherit the lock.
    lock: File,
}

/// A file of the log.
#[derive(Debug)]
struct WatchedFile {
    path: PathBuf,
    /// The device and the inode.
    identity: (u64, u64),
    /// Linux reports a failed write to each open file. So this handle receives the errors that redb ignores as it
    /// closes.
    file: File,
}

impl LockedDirectory {
    /// Locks the directory, and creates it if it does not exist. Makes its files private, frees the space that the log
    /// needs, completes an interrupted recovery, and makes durable what earlier processes have left.
    pub(super) fn claim(path: &Path) -> Result<Self, StoreError> {
        let path = &std::path::absolute(path).map_err(|cause| StoreError::io("find", path, cause))?;
        create(path)?;
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(PRIVATE)
            .open(path.join(LOCK))
            .map_err(|cause| StoreError::io("create the lock file in", path, cause))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(StoreError::InUse { path: path.to_path_buf(), pid: owner(&mut lock) });
            }
            Err(TryLockError::Error(cause)) => return Err(StoreError::io("lock", path, cause)),
        }
        privacy::restrict(path)?;
        let is_synced = read_lock(&mut lock).lines().nth(1) == Some(SYNCED);
        // Evicts files of tasks if the disk is short of space. On a full disk, even writing the process id needs that.
        spare::clear(path);
        write_pid(&mut lock).map_err(|cause| StoreError::io("write the lock file in", path, cause))?;
        let directory = Self { path: path.to_path_buf(), watched: Vec::new(), is_closed: false, lock };
        if !is_synced {
            // An earlier process may have ended between a rename and its sync.
            directory.sync()?;
        }
        // After an unclean shutdown or a recovery, the page cache may have data that the disk lacks.
        if recovery::complete(&directory)?.is_some() || !is_synced {
            [FILE, JOURNAL].into_iter().try_for_each(|name| page_cache::reconcile(path, name))?;
        }
        Ok(directory)
    }

    /// Notes that the store has made its last commit, and has met no error.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Makes the names in the directory durable.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        sync(&self.path)
    }

    /// Notes the device and inode of these files, for [`LockedDirectory::check`].
    pub(super) fn watch(&mut self, names: [&str; 2]) -> Result<(), StoreError> {
        for path in names.map(|name| self.file(name)) {
            let identity = identity(&path).map_err(|cause| StoreError::io("look at", &path, cause))?;
            let file = File::open(&path).map_err(|cause| StoreError::io("open", &path, cause))?;
            self.watched.push(WatchedFile { path, identity, file });
        }
        Ok(())
    }

    /// Returns an error if the next start would not find the watched files, because the directory or a file was
    /// removed, moved or replaced. Writing to the open files gives no error in these cases.
    pub(super) fn check(&self) -> Result<(), StoreError> {
        for WatchedFile { path, identity: expected, .. } in &self.watched {
            let is_gone = match identity(path) {
                Ok(found) => found != *expected,
                // Other errors prove nothing. For example, the process may have lost the permission to read a directory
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

    /// Makes the names of all parent directories durable. An operator may have created them a moment ago.
    pub(super) fn sync_ancestors(&self) -> Result<(), StoreError> {
        self.path.ancestors().skip(1).try_for_each(sync_foreign)
    }

    /// Renames a file to `name` followed by the first unused number, durably. Returns the new path.
    pub(super) fn set_aside(&self, file: &str, name: &str) -> Result<PathBuf, StoreError> {
        let from = self.file(file);
        // Only this process uses the directory, so the name stays free until the rename.
        let free = (0..).map(|n| self.file(&format!("{name}{n}"))).find(|path| !path.exists());
        let aside = free.expect("a folder has fewer files than there are numbers");
        fs::rename(&from, &aside).map_err(|cause| StoreError::io("move", &from, cause))?;
        self.sync()?;
        Ok(aside)
    }

    /// Returns the path of the directory.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of a file in the directory.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

impl Drop for LockedDirectory {
    /// Records a clean shutdown if everything is durable, so that the next process need not compare the page cache with
    /// the disk.
    fn drop(&mut self) {
        if self.is_closed && self.watched.iter().all(|log| log.file.sync_all().is_ok()) && self.sync().is_ok() {
            // The marker `SYNCED` says that the page cache agrees with the disk, which is true after every reboot. So
            // neither the marker nor its removal needs to survive a reboot.
            let _ = writeln!(self.lock, "{SYNCED}");
        }
        // Closing is not enough: a child that another thread is starting has a copy of the file until its exec.
        let _ = self.lock.unlock();
    }
}

/// Returns the device and the inode of a file.
fn identity(path: &Path) -> io::Result<(u64, u64)> {
    tenure_platform::system().stat(path).map(|file| file.identity)
}

/// Creates `path` and its missing parents. Each is durable before the next one is created in it.
fn create(path: &Path) -> Result<(), StoreError> {
    let parent = match path.parent() {
        Some(parent) if parent.is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return Ok(()),
    };
    match create_private_directory(path) {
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
        Err(cause) => Err(StoreError::io("create data directory", path, cause)),
    }
}

/// Makes the names in the directory `path` durable.
pub(super) fn sync(path: &Path) -> Result<(), StoreError> {
    sync_directory(path).map_err(|cause| StoreError::io("sync", path, cause))
}

/// Makes the names in a directory durable that may belong to another user. If this process cannot read or sync the
/// directory, it has not created anything in it.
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

/// Returns an error if a process uses the directory. Changes nothing.
pub(super) fn check_unused(path: &Path) -> Result<(), StoreError> {
    let mut lock = match File::open(path.join(LOCK)) {
        Ok(lock) => lock,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(cause) => return Err(StoreError::io("open the lock file in", path, cause)),
    };
    match lock.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse { path: path.to_path_buf(), pid: owner(&mut lock) }),
        Ok(()) => lock.unlock().map_err(|cause| StoreError::io("unlock", path, cause)),
        // If the file system has no locks, [`LockedDirectory::claim`] reports that.
        Err(TryLockError::Error(_)) => Ok(()),
    }
}

/// Writes the process id into the lock file. The next process shows it in its error.
fn write_pid(lock: &mut File) -> io::Result<()> {
    lock.set_len(0)?;
    lock.rewind()?;
    writeln!(lock, "{}", std::process::id())
}

/// Reads the process id from the lock file. It may not be there yet.
fn owner(lock: &mut File) -> Option<u32> {
    read_lock(lock).lines().next()?.parse().ok()
}

/// Returns the text of the lock file. It is empty if the file cannot be read.
fn read_lock(lock: &mut File) -> String {
    io::read_to_string(lock.take(32)).unwrap_or_default()
}

/// The second line of the lock file after a clean shutdown.
const SYNCED: &str = "synced";

/// The lock file's name.
pub(super) const LOCK: &str = "tenure.lock";

#[cfg(test)]
mod tests {
    use tenure_protocol::NodeId;

    use super::super::{DiskStore, LogStore as _};
    use super::*;

    #[test]
    fn a_copy_of_the_lock_file_in_a_starting_child_does_not_keep_the_directory() {
        let data = tempfile::tempdir().unwrap();
        let _copy = LockedDirectory::claim(data.path()).unwrap().lock.try_clone().unwrap();
        LockedDirectory::claim(data.path()).unwrap();
    }

    #[test]
    fn only_a_store_that_closes_without_an_error_says_that_all_is_synced() {
        let data = tempfile::tempdir().unwrap();
        let open = || DiskStore::open(data.path(), 1, NodeId(7)).unwrap();
        let is_synced = || fs::read_to_string(data.path().join(LOCK)).unwrap().contains(SYNCED);
        drop(open());
        assert!(is_synced());
        let mut store = open();
        assert!(!is_synced(), "the process could be killed");
        fs::remove_file(data.path().join(JOURNAL)).unwrap();
        store.commit(&[]).unwrap_err();
        drop(store);
        assert!(!is_synced());
    }
}
