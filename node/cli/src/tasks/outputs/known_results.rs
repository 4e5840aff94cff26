//! Recognises the local files that commands have returned, as opposed to files with the user's own work.
//!
//! Suppose that a command has returned `out.csv`, and a later command returns another `out.csv`. If the local file is
//! still what the first command wrote, it may be overwritten without a backup. If the user has edited it meanwhile, it
//! must not be lost. So the client saves a *receipt* for each command, which lists the files that it has returned with
//! hashes of their content. Such an unedited returned file is called a *result* here.
//!
//! A command can also change a file that it was sent, for example to format it. What it returns then contains the
//! user's work, too. Suppose that one command has formatted the user's version A of `main.c`, and a slower command was
//! sent an older version B. The second result lacks the edits in A, so it must not simply replace the first. So a
//! result is known only together with the version of the file that its command was sent (`SentVersion`).
//!
//! `contains` decides whether a returned file may replace a local one. `is_from` serves another question: whether a
//! file that has appeared in a sent directory is a new source, or only a result of the same schedule or job.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};

use sdk::handler::tarball::SentVersion;

use super::NAMES_MAX;
use super::receipts::{Receipt, Receipts, Series};

/// The results in one directory. To save memory, each is stored only as a hash of its name, its content and its sent
/// version, which `contains` looks up. A result of a schedule or a job has a second hash for `is_from`, with that
/// schedule or job (its `Series`) in place of the sent version.
#[derive(Default)]
pub(super) struct KnownResults {
    /// The path of one of the directory's receipt files (see `receipts.rs`). The others are found from it.
    pub(super) receipts_path: Option<PathBuf>,
    /// The results in all receipts for the directory. They are read when a local file first differs.
    stored: OnceCell<HashSet<u64>>,
    /// The results that this process has written.
    own: HashSet<u64>,
    hasher: RandomState,
}

impl KnownResults {
    /// Adds the files that this process has just written. If it remembers too many, it forgets them, and reads the
    /// receipts from the disk again when they are needed.
    pub(super) fn add(&mut self, receipt: &Receipt) {
        if self.own.len() >= NAMES_MAX {
            self.own.clear();
            self.stored.take();
        }
        self.own.extend(hashes(receipt, &self.hasher));
    }

    /// Returns true if a command that was sent this version of a file has returned content with this hash.
    pub(super) fn contains(&self, name: &Path, content: u64, sent: SentVersion) -> bool {
        let hash = self.hasher.hash_one((name, content, sent));
        // Two `Unknown` versions, which release 0.10.0 has stored, may be different files. So such a result
        // counts only if this process has written it.
        self.own.contains(&hash) || (sent != SentVersion::Unknown && self.stored().contains(&hash))
    }

    /// Returns true if a command of this schedule or job has returned content with this hash.
    pub(super) fn is_from(&self, series: &Series, name: &Path, content: u64) -> bool {
        let hash = self.hasher.hash_one((series, name, content));
        self.own.contains(&hash) || self.stored().contains(&hash)
    }

    fn stored(&self) -> &HashSet<u64> {
        self.stored.get_or_init(|| {
            let mut stored = HashSet::new();
            if let Some(path) = &self.receipts_path {
                Receipts::visit_directory(path, |receipt| stored.extend(hashes(receipt, &self.hasher)));
            }
            stored
        })
    }
}

/// Returns the one or two hashes of each file in a receipt that was really written to the directory.
fn hashes(receipt: &Receipt, hasher: &RandomState) -> Vec<u64> {
    let mut all = Vec::new();
    for file in receipt.files.iter().filter(|file| file.is_written) {
        all.push(hasher.hash_one((file.name(), file.content, file.sent)));
        all.extend(receipt.series.as_ref().map(|series| hasher.hash_one((series, file.name(), file.content))));
    }
    all
}
