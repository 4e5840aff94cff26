//! The *owner* of a returned name: the command whose version of the file belongs in the directory.
//!
//! Of several commands that return one name, the one with the greatest *rank* owns it. The rank is the number of the
//! command's input line, or else the id of its task.
//!
//! A retry gives a line a new archive, which may have other names. A receipt of an earlier process cannot tell whether
//! that has happened since. So a line owns a name only after this process has met its archive in the cluster.
//!
//! # Invariants
//!
//! * An archive that is known to be superseded owns nothing.
//! * Only an owner keeps a new archive from being written. If the new archive replaces the file of a later line,
//!   that file is fetched again when its line's turn comes.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;

use super::NAMES_MAX;
use super::receipts::Receipt;

/// The versions of the returned files, by the hashes of their names.
#[derive(Default)]
pub(super) struct Owners {
    /// The version with the greatest rank among the archives that this process has met.
    owned: HashMap<u64, ReturnedVersion>,
    /// The version that was written last, by this process or according to the receipts.
    written: HashMap<u64, ReturnedVersion>,
    /// The hash of the latest archive of each rank.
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
    /// Returns the version of a file with the greatest rank that this process has met.
    pub(super) fn owner(&self, name: &Path) -> Option<ReturnedVersion> {
        self.owned.get(&self.hasher.hash_one(name)).copied().filter(|version| self.is_current(version))
    }

    /// Returns the rank that has written a file last, unless that archive is superseded.
    pub(super) fn last_writer(&self, name: &Path) -> Option<u64> {
        let version = self.written.get(&self.hasher.hash_one(name))?;
        self.is_current(version).then_some(version.rank)
    }

    /// Returns the content that was written last under a name.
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

    fn is_current(&self, version: &ReturnedVersion) -> bool {
        self.archives.get(&version.rank).is_none_or(|archive| *archive == version.archive)
    }
}

fn insert_bounded<T>(table: &mut HashMap<u64, T>, key: u64, value: T) {
    if table.len() < NAMES_MAX || table.contains_key(&key) {
        table.insert(key, value);
    }
}
