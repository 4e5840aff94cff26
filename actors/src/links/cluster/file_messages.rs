//! The requests and responses that nodes exchange about the files of tasks.
//!
//! The types call a request a "question" and a response an "answer". A file travels in parts: for example, a node
//! copies an output of 600 KiB to a voter with three `Put` requests, which get `Taken`, `Taken` and `Held`.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::files::{Backlog, FileId, FileKind, FileLocation, FileRef, Intent, MaintenancePass};

use super::stored::OutputStream;
use crate::task_history::{HistoryReply, HistoryRequest};

/// A request from one node to another. It may arrive twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileQuestion {
    /// Sends a part of a file. The response is `Taken`, or `Held` as soon as the node has the whole file.
    Put {
        /// The file.
        file: FileRef,
        /// The time since the file was written.
        age: Duration,
        /// The purpose of the copy: both nodes keep the file, or the sender hands it over because it leaves.
        intent: Intent,
        /// The position of the part, in bytes.
        offset: u64,
        /// At most [`PUT_MAX`] bytes.
        part: Bytes,
    },
    /// Asks which of these files the node has. The response is `Held`.
    Have {
        /// At most 100 files.
        files: Vec<FileRef>,
        /// The purpose of the request.
        intent: Intent,
    },
    /// Requests a part of a file from the node's disk or output store. The response is `Part` or `NoFile`.
    Read {
        /// The file.
        file: FileId,
        /// The position of the part, in bytes.
        offset: u64,
    },
    /// Starts a maintenance pass over the files of the node, or polls its progress. The response is `Backlog`.
    Tend {
        /// The kind of pass, such as a repair or a hand-over.
        chore: MaintenancePass,
        /// A random id. An id that the node does not know starts a new pass, and a known id polls that pass.
        round: u64,
    },
    /// Sends a request to the node's task history. The response is `History`.
    History(HistoryRequest),
}

/// The response to a [`FileQuestion`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileAnswer {
    /// The node has the part, and waits for the next one.
    Taken,
    /// The location of each file that the request named, in the same order.
    Held(Vec<FileLocation>),
    /// A part of a file. It is empty at the end.
    Part(Bytes),
    /// The node has no such file.
    NoFile,
    /// The work that remains in a maintenance pass.
    Backlog(Backlog),
    /// The response from the task history.
    History(HistoryReply),
    /// The node is overloaded. The caller may retry.
    Busy,
    /// The node refuses, for this reason.
    Refused(String),
}

impl From<OutputStream> for FileKind {
    fn from(stream: OutputStream) -> Self {
        match stream {
            OutputStream::Stdout => Self::Stdout,
            OutputStream::Stderr => Self::Stderr,
            OutputStream::Returned => Self::Returned,
        }
    }
}

/// The longest part of a [`FileQuestion::Put`], in bytes.
pub const PUT_MAX: usize = 256 << 10;
