//! The names and descriptions of files. Nodes send most of these types to each other.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::PeerProcess;
use crate::{Attempt, Incarnation, NodeId, TaskId};
use tenure_state::Upload;

/// The name of a file, shown as `t42-1.stdout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FileId {
    /// The attempt that has written the file. An upload has its own id in place of the task's id, and the number 0.
    pub attempt: Attempt,
    /// The kind of its content.
    pub kind: FileKind,
}

/// One of the files of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FileKind {
    /// The standard output of a command.
    Stdout,
    /// The standard error of a command.
    Stderr,
    /// The end of the log of a failed attempt.
    Log,
    /// The files that a command returns, packed into one file.
    Returned,
    /// An [`Upload`], which belongs to no attempt.
    Upload,
}

/// A file with a known content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRef {
    /// The name.
    pub id: FileId,
    /// The length.
    pub bytes: u64,
    /// The hash of the content.
    pub sha256: [u8; 32],
}

/// A file on the disk of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskFile {
    /// Its name.
    pub id: FileId,
    /// Its directory.
    pub dir: OutputDir,
    /// Its length.
    pub bytes: u64,
    /// The time since its original was written.
    pub age: Duration,
}

/// One of the directories in which a node keeps the outputs and logs of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputDir {
    /// The outputs of this node.
    Own,
    /// The outputs of other nodes, and uploads.
    Copies,
    /// The files that any writer may evict when the disk gets short.
    Spare,
    /// The ends of the logs of failed attempts, of any node.
    FailedLogs,
}

/// A file in the shared store. After a restore, the store may have two contents under one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredObject {
    /// The name of the file.
    pub id: FileId,
    /// The hash of its content.
    pub sha256: [u8; 32],
}

/// The node that has sent a request about files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileCaller {
    /// Its id.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// False for a worker that has joined with a token.
    pub is_member: bool,
}

/// The purpose for which a caller sends files, or asks about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// The caller only wants to know where the files are.
    Look,
    /// The caller keeps the files, too. The two nodes become *partners*: each copies the files again if the other is
    /// lost.
    Pair,
    /// The caller leaves. The files get as much disk space as originals, and are durable before the response.
    Leave,
}

/// The location at which a node has found a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileLocation {
    /// Nowhere.
    No,
    /// On its disk.
    Here,
    /// In its store.
    Stored,
    /// Not on its disk, and its store has failed or has not responded in time. This is a response only to
    /// [`Intent::Look`].
    Unknown,
}

/// A pass over all files of a node, which another node can order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MaintenancePass {
    /// Copies the files that are on no other node and not in the store.
    Repair,
    /// Gives all needed files to the voters that stay, or to the store.
    HandOver,
    /// Removes the files of erased tasks.
    Erase,
}

/// The part of a [`MaintenancePass`] that is not done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    /// The number of files.
    pub files: u64,
    /// Their total length.
    pub bytes: u64,
    /// True until the pass has ended.
    pub is_working: bool,
    /// The reason why something remains.
    pub obstacle: Option<String>,
}

impl FileId {
    /// Returns the file that is shown as exactly this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (attempt, extension) = name.strip_prefix('t')?.split_once('.')?;
        let (task, number) = attempt.split_once('-')?;
        let attempt = Attempt { task: TaskId(task.parse().ok()?), number: number.parse().ok()? };
        let kind = FileKind::ALL.into_iter().find(|kind| kind.extension() == extension)?;
        // A number has further spellings, such as `+7` and `07`.
        Some(Self { attempt, kind }).filter(|id| id.to_string() == name)
    }

    /// Returns the task that has written the file, or the id of its upload.
    #[must_use]
    pub fn task(self) -> TaskId {
        self.attempt.task
    }

    /// Returns true for the log of a failed attempt. A log gets a copy, but the store does not take it, it may be
    /// evicted, and it does not prevent a node from leaving.
    #[must_use]
    pub fn is_log(self) -> bool {
        self.kind == FileKind::Log
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}.{}", self.attempt.task, self.attempt.number, self.kind.extension())
    }
}

impl FileKind {
    const ALL: [Self; 5] = [Self::Stdout, Self::Stderr, Self::Log, Self::Returned, Self::Upload];

    fn extension(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
            Self::Log => "log",
            Self::Returned => "returned",
            Self::Upload => "upload",
        }
    }
}

impl From<Upload> for FileRef {
    fn from(Upload { id, hash, bytes, .. }: Upload) -> Self {
        let id = FileId { attempt: Attempt { task: id, number: 0 }, kind: FileKind::Upload };
        Self { id, bytes, sha256: hash }
    }
}

impl OutputDir {
    /// All directories.
    pub const ALL: [Self; 4] = [Self::Own, Self::Copies, Self::Spare, Self::FailedLogs];

    /// Returns the directories that can contain a file. A search in this order also finds a file that is moved to
    /// `Spare` during the search.
    #[must_use]
    pub fn all_for(id: FileId) -> &'static [Self] {
        if id.is_log() { &[Self::FailedLogs] } else { &[Self::Own, Self::Copies, Self::Spare] }
    }
}

impl FileCaller {
    /// Returns the process that has sent the request.
    #[must_use]
    pub fn process(self) -> PeerProcess {
        PeerProcess { node: self.node, incarnation: self.incarnation }
    }
}

impl MaintenancePass {
    pub(super) const ALL: [Self; 3] = [Self::Repair, Self::HandOver, Self::Erase];
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dice::Dice;

    #[test]
    fn a_file_has_exactly_one_name() {
        let mut dice = Dice(1);
        for kind in FileKind::ALL.repeat(500) {
            let id = FileId { attempt: Attempt { task: TaskId(dice.any()), number: dice.any() as u32 }, kind };
            let mut name = id.to_string();
            assert_eq!(FileId::parse(&name), Some(id));
            let stray = dice.pick(&['0', '+', '-', '.', 't', '/', 'é']);
            name.insert(dice.below(name.len() as u64 + 1) as usize, stray);
            assert_ne!(FileId::parse(&name), Some(id), "{name}");
        }
    }
}
