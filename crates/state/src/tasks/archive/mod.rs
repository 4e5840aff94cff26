//! The archive: finished tasks that have moved from memory to the disks of the nodes.
//!
//! When a finished task is archived, its record and its other rows are encoded as *frames*, which are collected in a
//! **bundle**. A full bundle is sealed, and every node writes it to a file. The frames stay in the state, and so in its
//! snapshots, until the log records that a quorum has the file. After that, the state knows only which tasks the bundle
//! contains, and their outcomes.
//!
//! | module | subject |
//! |---|---|
//! | `catalog`, `bundle`, `index` | the bundles, and the bundle of each task |
//! | `eviction` | which records are archived, and when |
//! | `teams` | the archiving of records that count for the quota of a prefix |
//! | `removal` | when tasks leave the archive |
//! | `keys` | the idempotency keys of archived tasks |
//! | `reading`, `listing` | the answers to queries about archived tasks |
//! | `image` | the archive in a snapshot |
//!
//! # Invariants
//!
//! * A task has either a record or an entry in the index, never both.
//! * The frames of a bundle leave the state only through [`ArchiveCommand::Stored`], or with their tasks (A1 in
//!   `docs/internals/rules.md`).
//! * No command reads a file. The rules for archived tasks use only the index.

mod bundle;
mod catalog;
mod eviction;
mod image;
mod index;
mod keys;
mod listing;
mod reading;
mod removal;
mod teams;
mod types;

pub use self::bundle::Bundle;
pub use self::catalog::Catalog;
pub(crate) use self::eviction::Pressure;
pub(crate) use self::image::ArchiveItem;
use std::collections::BTreeSet;

use self::keys::ArchivedKeys;
pub use self::reading::{ArchiveRead, BundleFiles, Unavailable};
pub use self::types::{ArchiveCommand, ArchiveMode, ArchiveSettings, ArchiveStats, FileName, FilePart, Frame};
use crate::prefix_quotas::{Charged, PrefixBytes};
use crate::table::Table;
use crate::tasks::Tasks;
use crate::types::{ClusterTime, TaskId};
use crate::{State, TaskStage, earliest};

/// The archive, as far as the replicated state knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Archive {
    catalog: Catalog,
    keys: ArchivedKeys,
    /// The prefixes with a quota that have finished tasks which could not be archived at the last try.
    leftovers: Table<teams::Leftover>,
    /// The tasks that the current command has removed from their tables, and that are not in a bundle yet. It is empty
    /// between commands.
    leaving: Vec<bundle::Entrant>,
}

impl Archive {
    pub(in crate::tasks) fn has(&self, task: TaskId) -> bool {
        self.stage(task).is_some()
    }

    pub(in crate::tasks) fn stage(&self, task: TaskId) -> Option<TaskStage> {
        self.catalog.index.get(task).map(|location| location.stage)
    }

    /// Returns the number of archived tasks that have ended in this stage.
    pub(in crate::tasks) fn count(&self, stage: TaskStage) -> u64 {
        self.catalog.index.count(stage)
    }

    /// Returns the memory that the archive takes, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.catalog.memory_bytes() + self.keys.bytes()
    }

    /// Returns the hash of the archive. It is zero if there is none, as in builds without an archive.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.catalog.digest().wrapping_add(self.keys.digest()).wrapping_add(self.leftovers.digest())
    }

    /// Returns the next time at which a bundle or a key needs maintenance.
    pub(in crate::tasks) fn next_time(&self) -> Option<ClusterTime> {
        earliest([self.catalog.next_time(), self.keys.next_time()])
    }
}

// Counts the archive's memory against the quotas of prefixes.
impl Charged for Archive {
    /// Computes the usage of each of these prefixes, which are the ones that have a quota.
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.keys.rows.count_prefixes(prefixes);
        self.catalog.count_prefixes(prefixes);
        // Forget the leftovers of prefixes that have lost their quota. `get` returns the prefix that covers a name,
        // which may be a shorter one, so the result is compared.
        let has_quota = |prefix: &str| prefixes.get(prefix).is_some_and(|(found, _)| found == prefix);
        for prefix in Vec::from_iter(self.leftovers.keys().filter(|prefix| !has_quota(prefix)).cloned()) {
            self.leftovers.remove(&prefix);
        }
    }

    /// Returns the memory that the archive takes for the prefix at this index among the prefixes with a quota. The
    /// frames of a bundle do not count, because they soon leave memory.
    fn taken_by(&self, index: usize) -> u64 {
        self.keys.rows.taken_by(index) + self.catalog.memory_by_prefix.at(index)
    }
}

impl Tasks {
    /// Returns the stage of a task that has a record or is archived.
    pub(in crate::tasks) fn known_stage(&self, task: TaskId) -> Option<TaskStage> {
        self.stage(task).or_else(|| self.archive.stage(task))
    }

    pub(crate) fn is_archived(&self, task: TaskId) -> bool {
        self.archive.has(task)
    }

    pub(crate) fn change_archive(&mut self, command: ArchiveCommand) {
        match command {
            ArchiveCommand::Configure(settings) => self.archive.catalog.edit_head(|head| head.settings = settings),
            // A quorum has the files of the bundles up to this serial number, so their frames can leave memory.
            ArchiveCommand::Stored { through } => self.archive.catalog.release(through),
        }
    }
}

impl State {
    /// Returns the bundles of the archive. A copy is cheap.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.tasks.archive.catalog
    }

    /// Removes the tasks of a bundle that are not in `kept`, with their idempotency keys. This is only for the state in
    /// a backup: its files were read later than the state, so they may lack tasks that were removed in between. Returns
    /// the number of tasks that stay nevertheless, because other tasks depend on them.
    pub fn remove_archived_except(&mut self, bundle: u64, kept: &BTreeSet<TaskId>) -> u64 {
        // The index lists the tasks of a bundle as spans of consecutive ids.
        let listed = self.catalog().spans_of(bundle).into_iter().flat_map(index::Span::ids);
        let removed = BTreeSet::from_iter(listed.filter(|task| !kept.contains(task)));
        // `remove_unpinned` skips the tasks that others depend on, and returns the number that it has removed.
        removed.len() as u64 - self.tasks.remove_unpinned(removed)
    }

    pub(crate) fn archive_stats(&self) -> ArchiveStats {
        let dead_task_bytes = self.tasks.retained_bytes();
        ArchiveStats { memory_bytes: self.tasks.archive.bytes(), dead_task_bytes, ..self.catalog().stats(self.time) }
    }
}
