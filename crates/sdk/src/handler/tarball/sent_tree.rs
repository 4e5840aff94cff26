//! The files that a command has received, as a returned archive lists them. With this list, any client can tell which
//! of its files have changed since they were sent, without comparing clocks.
//!
//! Suppose that a user sends `src` with a long command, and edits `src/main.c` while it runs. When the client fetches
//! the returned files, it can tell that they were made from an older source. A *tree* is one sent file or directory.
//! It is described by one *stamp* for each file in it, which is a hash of that file's path and state.
//!
//! The list is JSON after the end of the archive, where tar does not read.

use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{BLOCK, PackList, short_hash};
use crate::handler::word::Word;

/// A file or a directory that was sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SentTree {
    /// Its path on the client. The path of `.` is empty.
    path: Word,
    /// The sorted stamps of its files.
    stamps: Vec<Stamp>,
}

/// The state of a file. The upper 32 bits are a hash of its path. The lower 32 bits are a hash of its path, its length
/// and its modification time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Stamp(u64);

impl SentTree {
    /// Describes a tree by the name within it, the length and the modification time of each file.
    pub(super) fn new<'a>(path: Word, files: impl Iterator<Item = (&'a Path, u64, u64)>) -> Self {
        let top = Path::new(&path.0);
        let mut stamps = Vec::from_iter(files.map(|(name, bytes, time)| Stamp::new(&top.join(name), bytes, time)));
        stamps.sort_unstable();
        Self { path, stamps }
    }

    /// Returns its files whose length or modification time differs from the sent one. `root` is the client's directory.
    ///
    /// # Errors
    ///
    /// If the tree cannot be listed.
    pub fn edited_files(&self, root: &Path) -> io::Result<Vec<PathBuf>> {
        let (top, mut listing) = (Path::new(&self.path.0), PackList::new(u64::MAX));
        listing.add(&root.join(top), top)?;
        let is_edited = |stamp: Stamp| {
            let was_sent = self.stamps.binary_search_by_key(&stamp.path_hash(), |sent| sent.path_hash()).is_ok();
            was_sent && self.stamps.binary_search(&stamp).is_err()
        };
        let edited = listing.into_files().filter(|(path, bytes, time)| is_edited(Stamp::new(path, *bytes, *time)));
        Ok(edited.map(|(path, ..)| path).collect())
    }
}

impl Stamp {
    fn new(path: &Path, bytes: u64, modified_ns: u64) -> Self {
        let name = path.iter().fold(Sha256::new(), |hash, part| hash.chain_update(part.as_bytes()).chain_update(b"/"));
        let state = name.clone().chain_update(bytes.to_le_bytes()).chain_update(modified_ns.to_le_bytes());
        Self((short_hash(name.finalize().into()) << 32) | (short_hash(state.finalize().into()) >> 32))
    }

    fn path_hash(self) -> u64 {
        self.0 >> 32
    }
}

/// Returns the blocks that follow the end of an archive.
pub(super) fn trailer(trees: &[SentTree]) -> io::Result<Vec<u8>> {
    let mut blocks = if trees.is_empty() { Vec::new() } else { serde_json::to_vec(trees)? };
    blocks.resize(blocks.len().next_multiple_of(BLOCK), 0);
    Ok(blocks)
}

/// Reads the rest of an archive after its last entry. An archive that release 0.10.0 has stored lists nothing.
pub(super) fn read_trailer(rest: impl Read) -> io::Result<Vec<SentTree>> {
    let mut text = Vec::new();
    rest.take(TRAILER_MAX).read_to_end(&mut text)?;
    text.retain(|byte| *byte != 0);
    if text.is_empty() { Ok(Vec::new()) } else { Ok(serde_json::from_slice(&text)?) }
}

/// Maximum length of the list, in bytes. A file takes at most 21, so it suffices for 50 million sent files.
const TRAILER_MAX: u64 = 1 << 30;
