//! The commands, settings and answers of the archive.
//!
//! The archive holds finished tasks on disk instead of in memory. Tasks are collected in a *bundle*, which is *sealed*
//! when it is full, and then becomes one file on each node.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::numbered::numbered;
use crate::types::{ClusterTime, TaskId};

/// A decision of the leader about the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ArchiveCommand {
    /// Adopts the settings that a majority of the voters has.
    Configure(ArchiveSettings),
    /// A quorum has the bundles up to this serial number on disk, so they leave memory.
    Stored {
        /// The serial number of the last of these bundles.
        through: u64,
    },
}

/// The settings of the archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ArchiveSettings {
    /// The occasions on which tasks are archived.
    pub mode: ArchiveMode,
    /// The time after its end for which a task with the default retention period stays readable.
    pub retention: Duration,
    /// The maximum total size of the tasks that stay readable although their own retention period has passed, in bytes.
    pub bytes: u64,
}

/// The occasions on which tasks are archived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ArchiveMode {
    /// Never, because the nodes have no disks.
    #[default]
    Off,
    /// When finished tasks exceed their share of the quota, and when the default retention period of a task ends.
    On,
    /// As soon as a task has finished. Tests use this, so that every read uses the archive.
    Eager,
}

/// One encoded part of an archived task: its record, one of its steps, or another row that belongs to it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Frame {
    /// The task.
    pub task: TaskId,
    /// The part, encoded as in a snapshot.
    pub bytes: Bytes,
}

/// The identity of the file of a bundle. Intact files with the same name have the same content on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FileName {
    /// The number of the bundle.
    pub bundle: u64,
    /// The hash of the bundle when it was sealed. It distinguishes the bundles of a restored cluster from the old
    /// cluster's.
    pub digest: u64,
    /// The number of its tasks. The file is written again whenever tasks are removed.
    pub tasks: u32,
}

/// A part of the file of a bundle, which is sent to another node or copied into a backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FilePart {
    /// The file.
    pub name: FileName,
    /// The position of this part in the file, in bytes.
    pub offset: u64,
    /// The content.
    pub bytes: Bytes,
    /// True if the file ends with this part.
    pub is_last: bool,
}

numbered! {
    /// The size and the condition of the archive.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct ArchiveStats {} and {
        /// True if finished tasks move to disk.
        1 => pub is_on: bool,
        /// The number of archived tasks.
        2 => pub tasks: u64,
        /// Their size on the disk of each voter, in bytes.
        3 => pub bytes: u64,
        /// The part of that size that belongs to tasks whose retention period has passed, in bytes.
        4 => pub retained_bytes: u64,
        /// The limit of `retained_bytes`.
        5 => pub retained_limit: u64,
        /// The time after its end for which a task with the default retention period stays readable.
        6 => pub retention: Duration,
        /// The memory that the archive takes, in bytes: its index, the idempotency keys of its tasks, and the tasks
        /// that are not on disk yet. It counts against the quota.
        7 => pub memory_bytes: u64,
        /// The time for which tasks have waited for a quorum to store them, if that is more than ten seconds.
        8 => pub stalled_for: Option<Duration>,
        /// The time at which the last task finished that the size limit has removed early, before `retention` had
        /// passed.
        9 => pub trimmed_until: Option<ClusterTime>,
        /// The number that the next bundle gets.
        10 => pub next_bundle: u64,
        /// The number of archived tasks of which no voter has an intact copy, as far as the answering node knows.
        11 => pub lost_tasks: u64,
        /// The number of their files.
        12 => pub lost_files: u64,
        /// The first few of these files.
        13 => pub first_lost_files: Vec<FileName>,
        /// The memory of the dead tasks that are kept for a replay instead of being archived, in bytes. It counts
        /// against no quota, because these tasks are evicted for other data.
        14 => pub dead_task_bytes: u64,
    }
}

impl FileName {
    /// Returns true if both files belong to the same bundle, although one of them may lack removed tasks.
    #[must_use]
    pub fn has_bundle_of(self, other: Self) -> bool {
        (self.bundle, self.digest) == (other.bundle, other.digest)
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:010}-{:016x}-{}", self.bundle, self.digest, self.tasks)
    }
}

impl FileName {
    /// Parses a name in the exact format that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (bundle, rest) = text.split_once('-')?;
        let (digest, tasks) = rest.split_once('-')?;
        let digest = u64::from_str_radix(digest, 16).ok()?;
        Some(Self { bundle: bundle.parse().ok()?, digest, tasks: tasks.parse().ok()? })
            .filter(|it| it.to_string() == text)
    }
}
