//! Checks that a file has the same content on the disk as in Linux's page cache, and repairs it otherwise. The store
//! does this for the redb file and the journal when it opens a data directory after an unclean shutdown or a recovery.
//!
//! After a failed fsync, Linux keeps the unwritten pages in its cache and marks them as clean. It reports the error
//! once, possibly to a process that is killed before it can react. The next process reads data that the disk lacks, and
//! its own fsync succeeds. A reboot then destroys all that it has built on this data.
//!
//! So the file is synced, and then read both through the cache and past it, directly from the disk. If the two differ,
//! a new file with the cached content replaces it. That content is safe to use: a crash could have left it, too. The
//! old file is of no use, because ext4 may fail each read of the unwritten range from the disk until the next mount.
//!
//! # Invariants
//!
//! * After [`reconcile`], a read of the file returns only durable data.
//! * A copy gets the name of the file only when it is complete and durable.
//! * A file that agrees with the disk is not written, and needs no free space.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;

use super::spare::retry_after_eviction;
use super::{StoreError, locked_directory};

/// Makes the readable content of a file in the directory `data` durable, if the file exists. The caller has locked the
/// directory.
pub(super) fn reconcile(data: &Path, name: &str) -> Result<(), StoreError> {
    // The name may be a link to another disk. The store reports a file that it cannot use.
    let Some(path) = fs::canonicalize(data.join(name)).ok().filter(|path| path.is_file()) else { return Ok(()) };
    // A process that was killed here has left its copy.
    let _ = fs::remove_file(draft_of(&path));
    let mut file = File::open(&path).map_err(|cause| StoreError::io("open", &path, cause))?;
    if let Err(why) = file.sync_all().and_then(|()| compare(&file, &path)) {
        file = replace(data, &file, &path)?;
        tracing::warn!(%why, "{} was written again, because an error of the disk had left it incomplete", path.display());
    }
    // Some file systems cannot read past the cache, and not all of them say so. With the cache dropped, later reads
    // come from the disk in that case, too.
    tenure_platform::system().drop_cache(&file);
    Ok(())
}

/// Returns an error if a read past the cache fails, or gives other bytes than `file` has. If the system does not
/// support such reads, the check passes.
fn compare(file: &File, path: &Path) -> io::Result<()> {
    match open_uncached(path).and_then(|disk| is_equal(file, &disk)) {
        Ok(true) => Ok(()),
        Ok(false) => Err(io::Error::other("the disk differs from the page cache")),
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Opens a file for reads past the cache. macOS lacks the flag.
fn open_uncached(path: &Path) -> io::Result<File> {
    let flag = OFlag::from_name("O_DIRECT").ok_or(io::ErrorKind::Unsupported)?;
    OpenOptions::new().read(true).custom_flags(flag.bits()).open(path)
}

/// Returns true if `disk` has the content of `file`. All reads of `disk` are aligned.
fn is_equal(file: &File, disk: &File) -> io::Result<bool> {
    let (mut cached, mut buffer) = (vec![0; CHUNK], vec![0; CHUNK + ALIGN]);
    let start = buffer.as_ptr().align_offset(ALIGN);
    let stored = &mut buffer[start..start + CHUNK];
    for (at, len) in chunks(file.metadata()?.len()) {
        file.read_exact_at(&mut cached[..len], at)?;
        if disk.read_at(stored, at)? != len || stored[..len] != cached[..len] {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Replaces the open file at `path` by a copy, durably, and returns the copy.
fn replace(data: &Path, file: &File, path: &Path) -> Result<File, StoreError> {
    let draft = draft_of(path);
    let replaced = copy(data, file, &draft).and_then(|new| fs::rename(&draft, path).map(|()| new));
    let new = replaced.map_err(|cause| {
        // The disk may be full, so the incomplete copy must not stay.
        let _ = fs::remove_file(&draft);
        StoreError::io("make a durable copy of", path, cause)
    })?;
    locked_directory::sync(path.parent().unwrap_or(data))?;
    Ok(new)
}

/// Writes a durable copy with the same owner, mode and date. [`fs::copy`] could share the blocks of the original.
fn copy(data: &Path, file: &File, draft: &Path) -> io::Result<File> {
    let metadata = file.metadata()?;
    let new = OpenOptions::new().write(true).create_new(true).mode(0o600).open(draft)?;
    // If root has opened a service's data directory, the copy must still belong to the service's user. Other users
    // cannot change the owner, so an error is ignored.
    let _ = fchown(&new, Some(metadata.uid()), Some(metadata.gid()));
    new.set_permissions(metadata.permissions())?;
    new.set_len(metadata.len())?;
    let mut buffer = vec![0; CHUNK];
    for (at, len) in chunks(metadata.len()) {
        let chunk = &mut buffer[..len];
        file.read_exact_at(chunk, at)?;
        // The unused end of a redb file takes no space.
        if chunk.iter().any(|byte| *byte != 0) {
            retry_after_eviction(data, || new.write_all_at(chunk, at))?;
        }
    }
    new.set_modified(metadata.modified()?)?;
    new.sync_all()?;
    Ok(new)
}

/// Returns the offset and the length of each chunk of a file with `len` bytes.
fn chunks(len: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..len).step_by(CHUNK).map(move |at| (at, (len - at).min(CHUNK as u64) as usize))
}

fn draft_of(path: &Path) -> PathBuf {
    path.with_added_extension("rewriting")
}

/// The bytes of one read. `copy` skips chunks of zeros, which leaves holes. The journal is a single chunk, so its copy
/// has no holes.
const CHUNK: usize = 1 << 20;

/// The alignment of memory for a read past the cache, in bytes: the largest usual size of a block.
const ALIGN: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_sound_file_of_any_length_stays_and_an_old_copy_goes() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("log");
        for len in [0, 1, 4097, CHUNK, CHUNK + 1] {
            fs::write(&path, vec![7; len]).unwrap();
            fs::write(draft_of(&path), "half").unwrap();
            let file = File::open(&path).unwrap();
            reconcile(data.path(), "log").unwrap();
            assert_eq!((file.metadata().unwrap().nlink(), draft_of(&path).exists()), (1, false), "{len}");
        }
    }

    #[test]
    fn a_copy_equals_its_original_until_one_byte_changes() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("log");
        fs::write(&path, [vec![0; CHUNK], vec![7; CHUNK], vec![0; 5]].concat()).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let old = File::open(&path).unwrap();
        let new = replace(data.path(), &old, &path).unwrap();
        let facts = |file: &File| file.metadata().map(|about| (about.mode(), about.modified().ok())).unwrap();
        assert_eq!(facts(&new), facts(&old));
        let read = File::open(&path).unwrap();
        assert!(is_equal(&old, &read).unwrap());
        new.write_all_at(&[1], 2 * CHUNK as u64 + 4).unwrap();
        assert!(!is_equal(&old, &read).unwrap());
    }
}
