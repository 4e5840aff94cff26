//! The order in which the files of tasks are evicted from a nearly full disk (O6 in `docs/internals/rules.md`).
//!
//! The files of tasks share a disk with the replicated log, and a failed write of that log stops the node. So when
//! space is short, the module `spare` removes files, beginning with the ones whose loss matters least.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use tenure_protocol::sorting::OrderBy as _;

use super::{BLOCK, DRAFT_PREFIX, DiskShortage, HISTORY, TASK_LOGS, named, open};
use crate::task_history::is_segment;
use tenure_protocol::files::FileId;

/// The worth of a file, from the least to the most valuable. The files of each worth have a directory of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Worth {
    /// An output that its client has received, or that the output store has.
    SpareOutput,
    /// A piece of a task log, which is what an attempt has printed.
    TaskLog,
    /// The end of the task log of a failed attempt.
    FailedLog,
    /// A segment of the task history.
    History,
    /// A copy of another node's output, which is stored here in case that node is lost. It is never evicted.
    Copy,
    /// An output of this node. It is never evicted.
    Output,
}

/// The reason for an eviction. It decides whether the newest segments of the task history may be evicted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// The free space is below the reserve. The newest segment of each series is kept.
    Short,
    /// A write of the replicated log has found the disk full. Any segment may be evicted.
    Full,
}

/// A file that may be removed.
struct RemovableFile {
    path: PathBuf,
    written: SystemTime,
    space: u64,
}

impl Worth {
    /// Returns the name of the subdirectory of the data directory that holds the files of this worth.
    #[must_use]
    pub fn folder(self) -> &'static str {
        match self {
            Self::SpareOutput => "spare-outputs",
            Self::TaskLog => TASK_LOGS,
            Self::FailedLog => "failed-logs",
            Self::History => HISTORY,
            Self::Copy => "copies",
            Self::Output => "outputs",
        }
    }

    /// Returns true if the directory has a disk of its own, so that its files take no space from the replicated log.
    #[must_use]
    pub fn is_elsewhere(self, data: &Path) -> bool {
        let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev());
        matches!((device(data), device(&data.join(self.folder()))), (Ok(own), Ok(other)) if own != other)
    }

    /// Returns the worths up to this one whose files may be evicted, the least valuable first.
    pub(super) fn evictable_up_to(self) -> impl Iterator<Item = Self> {
        let all = [Self::SpareOutput, Self::TaskLog, Self::FailedLog, Self::History];
        all.into_iter().filter(move |worth| *worth <= self)
    }

    /// Removes files of this worth until the shortage has ended. Returns true if it has removed any.
    pub(super) fn evict(self, data: &Path, shortage: &mut DiskShortage, urgency: Urgency) -> bool {
        if !shortage.exists() || self.is_elsewhere(data) {
            return false;
        }
        let directory = data.join(self.folder());
        let files = self.candidates(&directory, urgency);
        // Spare outputs and task logs are removed in batches, even if the shortage ends earlier.
        let min_count = if self < Self::History { files.len() / BATCH_DIVISOR } else { 0 };
        let mut count = 0;
        for file in files {
            if (shortage.exists() || count < min_count) && file.remove() {
                shortage.bytes = shortage.bytes.saturating_sub(file.space);
                shortage.files = shortage.files.saturating_sub(1);
                count += 1;
            }
        }
        if count > 0 {
            self.report(&directory, count);
        }
        count > 0
    }

    /// Returns the bytes that the files of this worth can free when space is short.
    pub(super) fn space(self, data: &Path) -> u64 {
        if self.is_elsewhere(data) {
            return 0;
        }
        self.candidates(&data.join(self.folder()), Urgency::Short).iter().map(|file| file.space).sum()
    }

    /// Returns the files in the order of their removal.
    fn candidates(self, directory: &Path, urgency: Urgency) -> Vec<RemovableFile> {
        let paths = match self {
            Self::TaskLog => named(directory, is_piece),
            Self::History => named(directory, is_segment),
            _ => named(directory, |name| FileId::parse(name).is_some() || name.starts_with(DRAFT_PREFIX)),
        };
        let mut files: Vec<_> = paths.filter_map(RemovableFile::at).collect();
        if self != Self::History {
            files.order_by_key(|file| file.written);
            return files;
        }
        files.order_by(|left, right| left.path.cmp(&right.path));
        if urgency == Urgency::Short {
            // The history's segments form several *series*, such as `common-1`, `common-2` and `dead-0`. The newest
            // segment of each series is kept, because it tells a restarted node where the series ends. A segment is
            // closed if the next file belongs to the same series.
            let is_closed = Vec::from_iter(files.windows(2).map(|pair| pair[0].series() == pair[1].series()));
            let mut is_closed = is_closed.into_iter();
            files.retain(|_| is_closed.next() == Some(true));
        }
        files
    }

    fn report(self, directory: &Path, count: usize) {
        // On a small disk, task logs are evicted all the time, so only their first eviction is logged.
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);
        if self > Self::TaskLog || (self == Self::TaskLog && !HAS_WARNED.swap(true, Ordering::Relaxed)) {
            tracing::warn!(count, "the disk is short of space, so files are removed from {}", directory.display());
        }
    }
}

impl RemovableFile {
    fn at(path: PathBuf) -> Option<Self> {
        let metadata = fs::symlink_metadata(&path).ok()?;
        Some(Self { path, written: metadata.modified().ok()?, space: metadata.blocks() * BLOCK })
    }

    /// Returns the path of a segment without its number.
    fn series(&self) -> String {
        self.path.to_string_lossy().trim_end_matches(char::is_numeric).to_owned()
    }

    /// Returns true if the file is removed, also by another thread that has met the same shortage.
    fn remove(&self) -> bool {
        let file = open(&self.path);
        if fs::remove_file(&self.path).is_err() {
            return !self.path.exists();
        }
        // A removed file would keep its space while its writer has it open.
        let _ = file.and_then(|file| file.set_len(0));
        true
    }
}

/// Returns true for the name of a piece of an attempt's log, such as `t42-1-0`.
fn is_piece(name: &str) -> bool {
    let is_number = |part: &str| part.parse::<u64>().is_ok();
    name.strip_prefix('t').is_some_and(|rest| rest.split('-').map(is_number).eq([true; 3]))
}

/// An eviction of spare outputs or task logs removes at least the number of files in their directory divided by this.
/// So the directory need not be listed again for each write to a nearly full disk.
const BATCH_DIVISOR: usize = 16;
