//! The paths that a command has received, as a returned archive lists them. With this list, any client can tell which
//! of its files have changed since they were sent.
//!
//! The list is JSON after the end of the archive, where tar and the clients of release 0.10.0 do not read.

use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{BLOCK, PackList};
use crate::handler::word::Word;

/// A file or a directory that was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SentTree {
    /// Its path on the client. The path of `.` is empty.
    pub path: Word,
    /// The newest modification time in it, in nanoseconds since 1970. A file with a later time has changed since.
    pub newest_ns: u64,
}

impl SentTree {
    /// Returns its path on the client.
    #[must_use]
    pub fn path(&self) -> &Path {
        Path::new(&self.path.0)
    }

    /// Returns the times and the paths of its files that have changed since it was sent, the earliest first. `root` is
    /// the client's directory. A tree that cannot be listed counts as changed right after it was sent.
    #[must_use]
    pub fn changed_files(&self, root: &Path) -> Vec<(u64, PathBuf)> {
        let mut listing = PackList::new(u64::MAX);
        match listing.add(&root.join(self.path()), self.path()) {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(_) => return vec![(self.newest_ns.saturating_add(1), self.path().join("."))],
        }
        let mut files = Vec::from_iter(listing.into_file_times().filter(|(time, _)| *time > self.newest_ns));
        files.sort();
        files
    }
}

/// Returns the blocks that follow the end of an archive.
pub(super) fn trailer(trees: &[SentTree]) -> io::Result<Vec<u8>> {
    let mut blocks = if trees.is_empty() { Vec::new() } else { serde_json::to_vec(trees)? };
    blocks.resize(blocks.len().next_multiple_of(BLOCK), 0);
    Ok(blocks)
}

/// Reads the rest of an archive after its last entry. An archive from a node of release 0.10.0 lists nothing.
pub(super) fn read_trailer(rest: impl Read) -> io::Result<Vec<SentTree>> {
    let mut text = Vec::new();
    rest.take(TRAILER_MAX).read_to_end(&mut text)?;
    text.retain(|byte| *byte != 0);
    if text.is_empty() { Ok(Vec::new()) } else { Ok(serde_json::from_slice(&text)?) }
}

/// Maximum length of the list, in bytes. It suffices for 256 paths of 4 KiB, even if JSON escapes each byte.
const TRAILER_MAX: u64 = 8 << 20;
