//! The questions and answers about the files of tasks. Nodes send them from cluster version 9 on.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use protocol::state::Upload;
use protocol::{Attempt, TaskId};
use serde::{Deserialize, Serialize};

use super::stored::Stream;
use crate::task_history::{HistoryReply, HistoryRequest};

/// A question of one node to another. It may arrive twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileQuestion {
    /// Sends a part of a file. The answer is `Taken`, or `FileLocation` as soon as the node has the whole file.
    Put {
        /// The file.
        file: FileRef,
        /// The time since the file was written.
        age: Duration,
        /// The purpose of the copy.
        intent: Intent,
        /// The position of the part, in bytes.
        offset: u64,
        /// At most [`PUT_MAX`] bytes.
        part: Bytes,
    },
    /// Asks which of these files the node has. The answer is `FileLocation`.
    Have {
        /// At most 100 files.
        files: Vec<FileRef>,
        /// The purpose of the question.
        intent: Intent,
    },
    /// Asks for a part of a file from the disk or the store of the node. The answer is `Part` or `NoFile`.
    Read {
        /// The file.
        file: FileId,
        /// The position of the part, in bytes.
        offset: u64,
    },
    /// Starts a pass over the files of the node, or polls it. The answer is `Backlog`.
    Tend {
        /// The work of the pass.
        chore: Chore,
        /// A random number. One that the node does not know starts a pass.
        round: u64,
    },
    /// Asks the history of the node. The answer is `History`.
    History(HistoryRequest),
}

/// The answer to a [`FileQuestion`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileAnswer {
    /// The node has the part, and waits for the next one.
    Taken,
    /// The place of each file of the question.
    Held(Vec<FileLocation>),
    /// A part of a file. It is empty at the end.
    Part(Bytes),
    /// The node has no such file.
    NoFile,
    /// The rest of a pass.
    Backlog(Backlog),
    /// The reply of the history.
    History(HistoryReply),
    /// The node has too much to do. The caller may retry.
    Busy,
    /// The node refuses, for this reason.
    Refused(String),
}

/// The name of a file, shown as `t42-1.stdout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FileId {
    /// The attempt that has written the file.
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
    /// The archive of the files that a command returns. Since cluster version 10.
    Returned,
    /// An [upload](protocol::state::Upload), which belongs to no attempt. Since cluster version 10.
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

/// The purpose for which a caller sends files, or asks about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// The caller only counts copies.
    Look,
    /// The caller has the files, too, so each of the two nodes is the partner of the other.
    Pair,
    /// The caller leaves. The files may have any size, and are durable before the answer.
    Leave,
}

/// The place at which a node has found a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileLocation {
    /// Nowhere.
    No,
    /// On its disk.
    Here,
    /// In its store.
    Stored,
}

/// The work of a pass over all files of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Chore {
    /// Copies the files that have no second place.
    Repair,
    /// Gives all needed files to the voters that stay, or to the store.
    HandOver,
    /// Removes the files of erased tasks.
    Erase,
}

/// The part of a [`Chore`] that is not done.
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
}

impl From<Upload> for FileRef {
    fn from(Upload { id, hash, bytes, .. }: Upload) -> Self {
        let id = FileId { attempt: Attempt { task: id, number: 0 }, kind: FileKind::Upload };
        Self { id, bytes, sha256: hash }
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

impl From<Stream> for FileKind {
    fn from(stream: Stream) -> Self {
        match stream {
            Stream::Stdout => Self::Stdout,
            Stream::Stderr => Self::Stderr,
            Stream::Returned => Self::Returned,
        }
    }
}

/// The longest part of a [`FileQuestion::Put`], in bytes.
pub const PUT_MAX: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_file_has_exactly_one_name() {
        let mut rng = StdRng::seed_from_u64(1);
        for kind in FileKind::ALL.repeat(500) {
            let id = FileId { attempt: Attempt { task: TaskId(rng.random()), number: rng.random() }, kind };
            let mut name = id.to_string();
            assert_eq!(FileId::parse(&name), Some(id));
            let stray = ['0', '+', '-', '.', 't', '/', 'é'][rng.random_range(0..7_usize)];
            name.insert(rng.random_range(0..=name.len()), stray);
            assert_ne!(FileId::parse(&name), Some(id), "{name}");
        }
    }
}
