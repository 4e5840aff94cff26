//! The order in which a backup reads the files of the archive, part by part, while the cluster changes them.
//!
//! A backup repeats [`BackupCursor::query`] and [`BackupCursor::advance`] until no query is left. It reads the files in
//! the order of their bundle numbers.

use super::{FileName, FilePart};
use tenure_state::Query;

/// The position of a backup in the files of the archive.
#[derive(Clone, Copy, Debug)]
pub struct BackupCursor {
    bundle: u64,
    offset: u64,
    /// The number of the first bundle that is younger than the state in the backup.
    end: u64,
    /// The file of the last part. An erasure may replace it while it is being read.
    file: Option<FileName>,
}

impl BackupCursor {
    /// Creates a cursor over the bundles with numbers below `end`.
    #[must_use]
    pub fn new(end: u64) -> Self {
        Self { bundle: 0, offset: 0, end, file: None }
    }

    /// Returns the query for the next part, or `None` after the last one. The read must be linearizable, because a
    /// replica that is behind may not know yet that a bundle has left the state.
    #[must_use]
    pub fn query(&self) -> Option<Query> {
        (self.bundle < self.end).then_some(Query::ArchiveFile { bundle: self.bundle, offset: self.offset })
    }

    /// Takes the response to [`Self::query`], and returns the part if it belongs in the backup. A file that was
    /// replaced meanwhile is read again from its start.
    pub fn advance(&mut self, answer: Option<FilePart>) -> Option<FilePart> {
        let Some(part) = answer.filter(|part| part.name.bundle < self.end) else {
            self.bundle = self.end;
            return None;
        };
        let is_replaced = part.offset > 0 && self.file != Some(part.name);
        self.file = Some(part.name);
        // Continue at the start of the same file, at the start of the next file, or behind this part.
        (self.bundle, self.offset) = match (is_replaced, part.is_last) {
            (true, _) => (part.name.bundle, 0),
            (false, true) => (part.name.bundle + 1, 0),
            (false, false) => (part.name.bundle, part.offset + part.bytes.len() as u64),
        };
        (!is_replaced).then_some(part)
    }
}
