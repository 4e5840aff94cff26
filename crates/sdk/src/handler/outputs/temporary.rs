//! A directory for the files of a node without a data directory, or for the working directories of commands.
//!
//! Several machines may share the parent directory, and their file locks may not be visible to each other. The name of
//! the directory therefore identifies the machine and the process that own it.

use std::fs::{self, DirEntry, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::{env, io};

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use sha2::{Digest as _, Sha256};
use tenure_protocol::text::hex;

use super::scratch::{self, ScratchDirectory};

/// A directory that is removed on drop. If its process is killed, the next node that starts on the machine removes it.
#[derive(Debug)]
pub(crate) struct TemporaryDirectory {
    directory: ScratchDirectory,
    owner: u32,
    _lock: File,
}

impl TemporaryDirectory {
    pub(crate) fn new() -> io::Result<Self> {
        let (parent, fallback) = parents();
        Self::new_in(&parent).or_else(|error| Self::new_in(&fallback.ok_or(error)?))
    }

    /// Logs a warning if the directory takes memory instead of disk space.
    pub(super) fn warn_if_in_memory(&self) {
        let Ok(path) = self.path().canonicalize() else { return };
        if matches!(tenure_platform::system().file_system(&path).as_deref(), Some("tmpfs" | "ramfs")) {
            tracing::warn!("task outputs in {} are kept in memory; set TMPDIR to a directory on disk", path.display());
        }
    }

    fn new_in(parent: &Path) -> io::Result<Self> {
        remove_abandoned_in(parent);
        let prefix = format!("{}{}-", machine_prefix(), Pid::this());
        let directory =
            tempfile::Builder::new().prefix(&prefix).permissions(Permissions::from_mode(0o700)).tempdir_in(parent)?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        Ok(Self { directory: directory.into(), owner: lock.metadata()?.uid(), _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns true if the directory was removed, for example by a cleaner of temporary files. Another user may have
    /// created a directory with the same name since.
    pub(crate) fn is_removed(&self) -> bool {
        match fs::symlink_metadata(self.path()) {
            Ok(metadata) => metadata.uid() != self.owner,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }
}

/// Removes the directories that killed nodes of this machine have left.
pub(super) fn remove_abandoned() {
    let (parent, fallback) = parents();
    [parent].iter().chain(&fallback).for_each(|parent| remove_abandoned_in(parent));
}

fn remove_abandoned_in(parent: &Path) {
    let prefix = machine_prefix();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten().filter(|entry| is_abandoned(entry, &prefix)) {
        scratch::remove(&entry.path());
    }
}

/// Returns the parent directory to use, and its fallback. `/tmp` comes last, because it is often in memory.
fn parents() -> (PathBuf, Option<PathBuf>) {
    match env::var_os("TMPDIR").filter(|parent| !parent.is_empty()) {
        Some(parent) => (parent.into(), None),
        None => ("/var/tmp".into(), Some("/tmp".into())),
    }
}

/// Returns the name prefix of this machine's directories.
fn machine_prefix() -> String {
    let mut hash = Sha256::new_with_prefix(tenure_platform::host_name().unwrap_or_default());
    hash.update(fs::read("/etc/machine-id").unwrap_or_default());
    format!("tenure-outputs-{}-", &hex(&hash.finalize())[..16])
}

/// Returns true for a directory of this machine and user whose process has ended. A process locks its directory before
/// it fills it, so an empty directory may be new, and does not count.
fn is_abandoned(entry: &DirEntry, prefix: &str) -> bool {
    let name = entry.file_name();
    let pid = name.to_str().and_then(|name| name.strip_prefix(prefix)?.split_once('-')?.0.parse().ok());
    // Our own id may belong to a killed process, because in a container a restarted node gets the same process id. The
    // lock tells the two apart.
    pid.map(Pid::from_raw).is_some_and(|pid| pid == Pid::this() || kill(pid, None) == Err(Errno::ESRCH))
        && entry
            .metadata()
            .is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw())
        && fs::read_dir(entry.path()).is_ok_and(|mut entries| entries.next().is_some())
        && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directory_of_an_ended_process_of_this_machine_is_replaced() {
        let parent = tempfile::tempdir().unwrap();
        let locked = TemporaryDirectory::new_in(parent.path()).unwrap();
        let (own, ended) = (machine_prefix(), Pid::from_raw(i32::MAX));
        let named = |prefix: &str, pid: Pid| parent.path().join(format!("{prefix}{pid}-a"));
        let directories = [
            locked.path().to_owned(),
            named("tenure-outputs-0123456789abcdef-", ended),
            named(&own, Pid::parent()),
            named(&own, ended),
            named(&own, Pid::this()),
        ];
        directories.iter().for_each(|directory| fs::create_dir_all(directory.join("outputs")).unwrap());
        TemporaryDirectory::new_in(parent.path()).unwrap();
        assert_eq!(directories.map(|directory| directory.exists()), [true, true, true, false, false]);
    }
}
