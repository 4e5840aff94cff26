//! Decides which version of a file belongs in the local directory if several commands return a file of the same name.
//!
//! Suppose that `tenure map` runs one command for each input line, and lines 3 and 7 both return `out.txt`. The
//! directory should end up with the file of line 7, whichever arrives first. So each command has a *rank*: the number
//! of its input line, or else the id of its task. The command with the greatest rank is the *owner* of the name.
//!
//! A command returns its files as one tar file, which is called an *archive* here and is unrelated to the cluster's
//! archive of tasks. The archive's *receipt* lists these files. Receipts are stored on disk, so that a later
//! `job attach` knows what an earlier process has written.
//!
//! If line 7 is retried, its new archive *supersedes* the old one, and may lack `out.txt`. The file of line 3 is then
//! the right one. A stored receipt cannot tell whether that has happened since, so it must not keep line 3 from being
//! written. That is why `Owners` keeps two tables:
//!
//! * `owned` says which version belongs in the directory. `add_returned` fills it, only from archives that this process
//!   has found in the cluster. The caller does not overwrite a file whose `owner` has a greater rank.
//! * `written` says which version was put there last. `add_written` fills it, also from stored receipts. With it, the
//!   caller tells a file that another line has written from one that the user may have edited.
//!
//! # Invariants
//!
//! * An archive that is known to be superseded owns nothing.
//! * Only an owner keeps a file of a new archive from being written. So line 3 may overwrite the file that an earlier
//!   process has written for line 7. That file is fetched again when this process reaches line 7.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;

use super::NAMES_MAX;
use super::receipts::Receipt;

/// The versions of the returned files, by the hashes of their names.
#[derive(Default)]
pub(super) struct Owners {
    /// The version with the greatest rank among the archives that this process has found in the cluster.
    owned: HashMap<u64, ReturnedVersion>,
    /// The version that was written last, by this process or according to the receipts.
    written: HashMap<u64, ReturnedVersion>,
    /// For each rank, the hash of the id of its latest archive.
    archives: HashMap<u64, u64>,
    hasher: RandomState,
}

/// One version of a returned file.
#[derive(Clone, Copy)]
pub(super) struct ReturnedVersion {
    pub(super) rank: u64,
    /// The beginning of the hash of the file's content.
    pub(super) content: u64,
    /// The hash of the id of its archive.
    archive: u64,
}

impl Owners {
    /// Returns the owner's version of a file, unless no owner is known or its archive is superseded.
    pub(super) fn owner(&self, name: &Path) -> Option<ReturnedVersion> {
        self.owned.get(&self.hasher.hash_one(name)).copied().filter(|version| self.is_current(version))
    }

    /// Returns the rank that has written a file last, unless that archive is superseded.
    pub(super) fn last_writer(&self, name: &Path) -> Option<u64> {
        let version = self.written.get(&self.hasher.hash_one(name))?;
        self.is_current(version).then_some(version.rank)
    }

    /// Returns the hash of the content that was written last under a name.
    pub(super) fn written_content(&self, name: &Path) -> Option<u64> {
        self.written.get(&self.hasher.hash_one(name)).map(|version| version.content)
    }

    /// Notes that the archive of this receipt is the present one of its rank. It becomes the owner of its names, unless
    /// an archive with a greater rank owns them.
    pub(super) fn add_returned(&mut self, rank: u64, receipt: &Receipt) {
        let archive = self.supersede(rank, receipt);
        for file in &receipt.files {
            if self.owner(file.name()).is_none_or(|owner| owner.rank <= rank) {
                let version = ReturnedVersion { rank, content: file.content, archive };
                insert_bounded(&mut self.owned, self.hasher.hash_one(file.name()), version);
            }
        }
    }

    /// Notes the files that an archive has written.
    pub(super) fn add_written(&mut self, rank: u64, receipt: &Receipt) {
        let archive = self.supersede(rank, receipt);
        for file in receipt.files.iter().filter(|file| file.is_written) {
            let version = ReturnedVersion { rank, content: file.content, archive };
            insert_bounded(&mut self.written, self.hasher.hash_one(file.name()), version);
        }
    }

    /// Forgets which files were written, but not who owns them.
    pub(super) fn forget_written(&mut self) {
        self.written.clear();
    }

    /// Replaces the earlier archive of a rank. Returns the hash of the new one.
    fn supersede(&mut self, rank: u64, receipt: &Receipt) -> u64 {
        let archive = self.hasher.hash_one(receipt.archive.as_str());
        insert_bounded(&mut self.archives, rank, archive);
        archive
    }

    /// Returns true unless the version's archive is known to be superseded.
    fn is_current(&self, version: &ReturnedVersion) -> bool {
        self.archives.get(&version.rank).is_none_or(|archive| *archive == version.archive)
    }
}

/// Inserts or replaces an entry. A full table takes no new keys, because the input of `map` may be endless. For a name
/// that does not fit, the file that arrives last wins.
fn insert_bounded<T>(table: &mut HashMap<u64, T>, key: u64, value: T) {
    if table.len() < NAMES_MAX || table.contains_key(&key) {
        table.insert(key, value);
    }
}
