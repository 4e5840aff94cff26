//! The files of the [archive](tenure_state::archive): how each node with the log writes, reads and repairs its copy.
//!
//! Finished tasks move from memory to files, in groups called *bundles*. The replicated *catalog* lists the bundles,
//! and every node with the log keeps its own copy of their files.
//!
//! The replica passes [`ArchiveWork`] to an [`Archiver`], which runs on a thread of its own and is the only user of the
//! files. The archiver reports what it has written, and the leader logs what a quorum has reported. So a slow or full
//! disk delays no heartbeat and no write of the log.
//!
//! | module | subject |
//! |---|---|
//! | `file` | the format of a file |
//! | `archive_disk` | the interface to the disk |
//! | `copies` | the files that this node has |
//! | `archiver` | keeping those files equal to the catalog, and answering reads |
//! | `fetcher` | getting missing files from other nodes |
//! | `scrubber` | the slow check of all files |
//! | `size_limit` | the size of old results that a disk can hold |
//! | `handover` | the deletion of the files of a former voter |
//! | `backup_cursor`, `backup_check` | reading the files for a backup, and comparing them with its catalog |
//!
//! # Invariants
//!
//! * An archiver reports a file only after it is durable (A1 in `docs/internals/rules.md`).
//! * A node with the log deletes a file only after the log has removed its bundle, or has given it another content, or
//!   if another file has all its listed tasks. A disk that is too small lowers the size limit in the log instead (A4).
//! * A task that the catalog lists is read, or reported as lost. It never looks expired (A5).

mod archive_disk;
mod archiver;
mod backup_check;
mod backup_cursor;
mod copies;
mod fetcher;
mod file;
mod handover;
mod scrubber;
mod size_limit;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use std::time::Duration;

use serde::{Deserialize, Serialize};
pub use tenure_state::archive::*;

pub use self::archive_disk::{ArchiveDisk, ArchiveSpace, DiskDemand, MemoryDisk, ReadError};
pub use self::archiver::{ArchiveHealth, Archiver};
pub use self::backup_check::{BackupCheck, MissingResults};
pub use self::backup_cursor::BackupCursor;
pub use self::file::{Assembly, BundleContents, count_unreadable};
use crate::client::{Denied, Origin, Response};
use crate::effects::Effects;
use crate::types::NodeId;
use tenure_state::Answer;

/// A message about the archive. Each may be lost or repeated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// From an archiver to its replica, and from there to the leader.
    Report(Report),
    /// Asks for a part of the file of a bundle.
    Want {
        /// The file. The response may contain a version of it with more or fewer tasks.
        file: FileName,
        /// The position of the part, in bytes.
        offset: u64,
    },
    /// The response of a node that has the file.
    Part(FilePart),
    /// The response of a node that does not.
    Lacks(FileName),
    /// From an archiver to its own replica, which shows the losses in [`ArchiveStats`].
    Losses(Losses),
    /// From a node that no longer holds the log to the master: it wants to delete this file.
    Offer(FileName),
    /// The response of a master that has just read its own copy, and lacks nothing that the offered file has.
    Confirm(FileName),
}

/// The archived tasks of which no voter has an intact copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Losses {
    /// Their number.
    pub tasks: u64,
    /// The number of their files.
    pub files: u64,
    /// The first few of these files.
    pub first_files: Vec<FileName>,
}

/// The settings that a node accepts for the archive. It proposes those that are closest to the cluster's present ones,
/// so a node for which the operator has chosen no limit never causes results to be deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WantedSettings {
    /// The mode, and the lowest retention period and size.
    pub least: ArchiveSettings,
    /// The highest retention period.
    pub max_retention: Duration,
    /// The highest size, in bytes.
    pub max_bytes: u64,
}

impl WantedSettings {
    /// Returns the accepted settings that differ least from `present`.
    #[must_use]
    pub fn closest_to(self, present: ArchiveSettings) -> ArchiveSettings {
        ArchiveSettings {
            mode: self.least.mode,
            retention: present.retention.min(self.max_retention).max(self.least.retention),
            bytes: present.bytes.min(self.max_bytes).max(self.least.bytes),
        }
    }
}

impl From<ArchiveSettings> for WantedSettings {
    /// Accepts exactly these settings.
    fn from(least: ArchiveSettings) -> Self {
        Self { least, max_retention: least.retention, max_bytes: least.bytes }
    }
}

/// An archiver's report of its settings and of the files on its disk. The files are given by the serial numbers that
/// their bundles got when they were sealed, which fixed their tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    /// Among the bundles that still wait to be stored on a quorum, the node has all up to this serial number.
    pub written: u64,
    /// The node has every bundle up to this one, except for bundles that no voter has.
    pub complete: u64,
    /// The settings that it proposes. The size limit is lower if its disk cannot hold that much.
    pub settings: ArchiveSettings,
}

/// One item of work from a replica for its archiver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ArchiveWork {
    /// The catalog or the nodes have changed. It supersedes earlier items of this type.
    Follow(Box<ReplicaView>),
    /// A client reads.
    Read(Box<PendingArchiveRead>),
    /// Another archiver has sent a message.
    Message(NodeId, Message),
}

/// The facts from the replica that an archiver needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaView {
    pub(crate) catalog: Catalog,
    pub(crate) holders: ArchiveHolders,
    /// The quota, in bytes.
    pub(crate) quota: u64,
}

/// The nodes that hold the log, and so the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ArchiveHolders {
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) learners: BTreeSet<NodeId>,
    /// True if this node is no longer among them.
    pub(crate) is_dismissed: bool,
    /// The master to which a dismissed node offers its files before it deletes them.
    pub(crate) master: Option<NodeId>,
}

/// A read that waits for its response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PendingArchiveRead {
    pub(crate) read: ArchiveRead,
    pub(crate) origin: Origin,
    pub(crate) from: NodeId,
    pub(crate) leader: Option<NodeId>,
}

impl PendingArchiveRead {
    /// Tells the client to ask again later.
    pub fn refuse(&self, effects: &mut Effects) {
        self.respond(Err(Denied::Busy), effects);
    }

    fn respond(&self, result: Result<Answer, Denied>, effects: &mut Effects) {
        effects.send(self.from, Response { origin: self.origin, leader: self.leader, result });
    }
}
