//! The scrubber: a slow check of all archive files of this node, which the archiver runs in the background. A *pass*
//! checks each file once, in the order of their bundles. It finds damage early, before a read needs the file or its
//! other copies are lost, too.

use std::time::Duration;

use super::archive_disk::ArchiveDisk;
use super::copies::LocalCopies;
use crate::types::Nanos;

/// The position of the check.
#[derive(Debug)]
pub(super) struct Scrubber {
    /// The first bundle that this pass has not checked.
    next_bundle: u64,
    due_at: Nanos,
}

impl Scrubber {
    pub(super) fn new() -> Self {
        Self { next_bundle: 0, due_at: Nanos::NEVER }
    }

    pub(super) fn next_deadline(&self) -> Nanos {
        self.due_at
    }

    /// Checks one file if that is due. Returns true if it has found new damage.
    pub(super) fn step(&mut self, now: Nanos, copies: &mut LocalCopies<impl ArchiveDisk>) -> Result<bool, String> {
        // The first call at a node with a disk schedules the first pass.
        if self.due_at == Nanos::NEVER && copies.disk.is_some() {
            self.due_at = now + FIRST_PASS_AFTER;
        }
        if now < self.due_at {
            return Ok(false);
        }
        let Some(file) = copies.files_from(self.next_bundle).next() else {
            *self = Self { next_bundle: 0, due_at: now + BETWEEN_PASSES };
            return Ok(false);
        };
        *self = Self { next_bundle: file.bundle.saturating_add(1), due_at: now + BETWEEN_FILES };
        let seemed_intact = copies.has(file);
        let bytes = copies.check(file)?;
        // The pause grows with the size of the file, which limits the load on the disk.
        self.due_at = self.due_at + Duration::from_millis(bytes * 1_000 / BYTES_PER_SECOND);
        Ok(seemed_intact && !copies.has(file))
    }
}

/// The time from the start of a node to its first pass.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(10);

const BETWEEN_PASSES: Duration = Duration::from_hours(6);
const BETWEEN_FILES: Duration = Duration::from_millis(50);

/// The greatest rate at which files are read.
const BYTES_PER_SECOND: u64 = 4 << 20;
