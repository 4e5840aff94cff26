//! The tar archives in which files travel to a command and back.
//!
//! A user can send files with a command (`--send`), and get back files that it has written (`--return`). A [`PackList`]
//! packs an archive for either direction. A node unpacks the sent archives into a private directory (`unpack`), and a
//! client moves the returned files into the user's directory through a [`Staging`] directory.
//!
//! # Invariants
//!
//! * An archive has only regular files and directories. Symbolic links are followed when it is packed, and refused when
//!   it is unpacked.
//! * A **plain** archive has no modification times. The same names, modes and content always give the same plain
//!   archive, so its hash identifies them. Other archives keep the times in an unused field of each entry's header (see
//!   `note`).
//! * Unpacking writes nothing outside its directory, whatever names and links the archive or the directory contains.

mod entries;
mod hashing;
mod note;
mod pack;
mod sent_tree;
mod staging;
#[cfg(test)]
mod tests;
mod unpack;

use std::fs::{File, FileTimes, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

pub(crate) use self::hashing::sha256_of;
pub use self::hashing::{HashingWriter, short_hash};
pub use self::pack::{ListedEntry, PackList};
pub use self::sent_tree::SentTree;
pub use self::staging::{StagedFile, Staging};
pub(crate) use self::unpack::{Label, Unpacked, Unpacker};

/// Returns a path without `.` components, or `None` if it is absolute or contains `..`.
#[must_use]
pub fn inner_name(path: &Path) -> Option<PathBuf> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    parts.map(|part| matches!(part, Component::Normal(_)).then_some(part)).collect()
}

/// Returns a function that adds a path to the message of an error.
fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        io::Error::new(error.kind(), format!("`{}`: {error}", tenure_api::escaping::line(&path.to_string_lossy())))
    }
}

/// Returns the modification time of a file, in nanoseconds since 1970. An earlier time becomes zero.
fn modified_ns(file: &Metadata) -> u64 {
    nanoseconds(file.mtime(), file.mtime_nsec())
}

fn nanoseconds(seconds: i64, fraction: i64) -> u64 {
    u64::try_from(seconds).map_or(0, |seconds| seconds.saturating_mul(SECOND_NS).saturating_add(fraction as u64))
}

/// Sets the modification time of a file, which need not be readable.
fn set_modified(path: &Path, time_ns: u64) -> io::Result<()> {
    std::fs::set_times(path, FileTimes::new().set_modified(UNIX_EPOCH + Duration::from_nanos(time_ns)))
}

/// Returns a time difference that a file system can represent, in nanoseconds. It is estimated from one of its
/// timestamps: whole seconds indicate a coarse resolution.
fn resolution_ns(sample_ns: u64) -> u64 {
    if sample_ns.is_multiple_of(SECOND_NS) { 2 * SECOND_NS } else { 1000 }
}

/// Returns true if `mode` withholds a permission from the group or from other users that the umask would grant.
/// `allowed` has the bits that the umask permits.
fn is_restricted(mode: u32, allowed: u32) -> bool {
    let usual = if mode & EXECUTE_BITS == 0 { allowed & !EXECUTE_BITS } else { allowed };
    usual & SHARED_BITS & !mode != 0
}

/// Closes a file, and waits until no other process has it open for writing.
///
/// A process that another thread is starting holds a copy of each descriptor for a moment. Meanwhile, running the file
/// would fail with "Text file busy". A file lock lasts until all copies are closed, so this locks the file before
/// closing it, and then waits for that lock to end.
fn close_everywhere(file: File, path: &Path) -> io::Result<()> {
    let is_locked = file.try_lock().is_ok();
    drop(file);
    if is_locked { File::open(path)?.lock_shared() } else { Ok(()) }
}

/// Maximum number of files and directories in an archive.
const ENTRIES_MAX: usize = 200_000;

/// The bits of a mode that an archive keeps. They exclude setuid, setgid and the sticky bit.
const MODE_BITS: u32 = 0o777;

const EXECUTE_BITS: u32 = 0o111;

/// The permissions that a directory needs, so that its files can be written and removed.
const OWNER_BITS: u32 = 0o700;

/// The permissions of the group and of other users.
const SHARED_BITS: u32 = 0o077;

/// The beginning of the name of a [`Staging`] directory.
const STAGING_PREFIX: &str = ".tenure-staging-";

/// The name of the directory that keeps the local versions of replaced files.
const BACKUPS: &str = ".tenure-replaced";

/// The unit of an archive, in bytes.
const BLOCK: usize = 512;

const SECOND_NS: u64 = 1_000_000_000;
