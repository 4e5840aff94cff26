//! The questions and answers about the files of tasks. Nodes send them from cluster version 9 on.

use std::time::Duration;

use bytes::Bytes;
use protocol::files::{Backlog, FileId, FileKind, FileLocation, FileRef, Intent, MaintenancePass};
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
        chore: MaintenancePass,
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
