//! The files that a command has received, as a returned archive lists them. With this list, any client can tell which
//! of its files have changed since they were sent, without comparing clocks.
//!
//! Suppose that a user sends `src` with a long command, and edits `src/main.c` while it runs. When the client fetches
//! the returned files, it can tell that they were made from an older source. A *tree* is one sent file or directory.
//! It is described by one *stamp* for each file and directory in it, which is a hash of that entry's path and state.
//!
//! The list is JSON after the end of the archive, where tar does not read.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read};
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
    /// The sorted stamps of its files and directories.
    stamps: Vec<Stamp>,
}

/// A local file that was edited or added after its tree was sent, or a directory that has lost an entry since then.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ChangedFile {
    /// Its modification time, in nanoseconds since 1970.
    pub modified_ns: u64,
    /// Its path on the client.
    pub path: PathBuf,
    /// The closest directory above it that was sent, if the tree was sent without a file of this name.
    pub added_to: Option<PathBuf>,
}

/// The state of a file. The upper 32 bits are a hash of its path. The lower 32 bits are a hash of its path, its length
/// and its modification time. For a directory, they are a hash of its path and the number of its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Stamp(u64);

impl SentTree {
    /// Describes a tree by the name within it, the length and the modification time of each file, and by the name of
    /// each directory.
    pub(super) fn new<'a>(
        path: Word,
        files: impl Iterator<Item = (&'a Path, u64, u64)>,
        directories: impl Iterator<Item = &'a Path>,
    ) -> Self {
        let (top, files, directories) = (Path::new(&path.0), Vec::from_iter(files), Vec::from_iter(directories));
        let counts = count_by_parent(files.iter().map(|file| file.0).chain(directories.iter().copied()));
        let mut stamps =
            Vec::from_iter(files.into_iter().map(|(name, bytes, time)| Stamp::new(&top.join(name), bytes, time)));
        for name in directories {
            stamps.push(Stamp::of_directory(&top.join(name), counts.get(name).copied().unwrap_or_default()));
        }
        stamps.sort_unstable();
        Self { path, stamps }
    }

    /// Returns its path on the client. The path comes from a node, and may lead outside the client's directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        Path::new(&self.path.0)
    }

    /// Returns its files that have been edited or added since it was sent, and its directories that have lost an entry.
    /// `root` is the client's directory.
    ///
    /// Additions and removals count only if another file is unchanged. Otherwise this may be an unrelated directory, as
    /// when the results of `--send .` are fetched somewhere else.
    ///
    /// # Errors
    ///
    /// If the tree exists, and cannot be listed.
    pub fn changed_files(&self, root: &Path) -> io::Result<Vec<ChangedFile>> {
        let mut listing = PackList::new(u64::MAX);
        match listing.add(&root.join(self.path()), self.path()) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            listed => listed?,
        }
        let entries = Vec::from_iter(listing.into_entries());
        let counts = count_by_parent(entries.iter().map(|entry| entry.0.as_path()).filter(|path| self.has_name(path)));
        let (mut edited, mut added_or_shrunk, mut is_same_tree) = (Vec::new(), Vec::new(), false);
        // `bytes` is `None` for a directory. An entry is unchanged if its stamp was sent, changed if only its path was
        // sent, and added otherwise.
        for (path, bytes, modified_ns) in &entries {
            let stamp = match bytes {
                Some(bytes) => Stamp::new(path, *bytes, *modified_ns),
                None => Stamp::of_directory(path, counts.get(path.as_path()).copied().unwrap_or_default()),
            };
            let changed = |added_to| ChangedFile { modified_ns: *modified_ns, path: path.clone(), added_to };
            if self.stamps.binary_search(&stamp).is_ok() {
                is_same_tree |= bytes.is_some();
            } else if self.has_name(path) {
                let list = if bytes.is_some() { &mut edited } else { &mut added_or_shrunk };
                list.push(changed(None));
            } else if bytes.is_some() {
                let directory = path.ancestors().find(|above| self.has_name(above)).unwrap_or(self.path());
                added_or_shrunk.push(changed(Some(directory.to_owned())));
            }
        }
        Ok(if is_same_tree { [added_or_shrunk, edited].concat() } else { edited })
    }

    /// Returns true if this tree was sent with a file or a directory that has this path on the client.
    fn has_name(&self, path: &Path) -> bool {
        self.stamps.binary_search_by_key(&Stamp::new(path, 0, 0).path_hash(), |sent| sent.path_hash()).is_ok()
    }
}

impl Stamp {
    fn new(path: &Path, bytes: u64, modified_ns: u64) -> Self {
        let name = path.iter().fold(Sha256::new(), |hash, part| hash.chain_update(part.as_bytes()).chain_update(b"/"));
        let state = name.clone().chain_update(bytes.to_le_bytes()).chain_update(modified_ns.to_le_bytes());
        Self((short_hash(name.finalize().into()) << 32) | (short_hash(state.finalize().into()) >> 32))
    }

    fn of_directory(path: &Path, entries: u64) -> Self {
        Self::new(path, entries, u64::MAX)
    }

    fn path_hash(self) -> u64 {
        self.0 >> 32
    }
}

/// Returns the number of these paths that each directory contains directly.
fn count_by_parent<'a>(paths: impl Iterator<Item = &'a Path>) -> HashMap<&'a Path, u64> {
    let mut counts = HashMap::<&Path, u64>::new();
    for parent in paths.filter_map(Path::parent) {
        *counts.entry(parent).or_default() += 1;
    }
    counts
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
