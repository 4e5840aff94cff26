//! Stored outputs: the stdout, stderr and returned files of commands, kept on the node that ran the command.
//!
//! Suppose that a command prints more than fits into its result. The node then writes the whole stream to a file, and
//! the result names the node, the file's length and its hash. The result also contains the end of the stream and a
//! `cut` field, so a client that does not read the file sees a truncated output.
//!
//! # Invariants
//!
//! * A result names a file only after the file is complete and durable.
//! * A copy of another node's file gets its final name only after its length and hash were checked.
//! * No file is written into the disk space that the replicated log and the task history need.

mod bounds;
mod dirs;
mod incoming_transfers;
mod scratch;
mod spool;
mod store;
mod temporary;

pub use dirs::LocalFile;
pub(crate) use scratch::ScratchDirectory;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
pub(crate) use spool::OutputSpool;
pub use store::{OutputStore, log_part};
pub(crate) use temporary::TemporaryDirectory;
pub use tenure_actors::links::cluster::{OutputStream, StoredAnswer, StoredQuestion};
pub use tenure_protocol::files::OutputDir;
use tenure_protocol::files::{FileId, FileRef};
use tenure_protocol::text::{from_hex, hex};
use tenure_protocol::{Attempt, NodeId, TaskId};

/// The fields of a command's result that name its files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputFiles {
    /// The whole stdout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout_file: Option<OutputFile>,
    /// The whole stderr.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr_file: Option<OutputFile>,
    /// The archive of the files that the command has returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub returned_file: Option<OutputFile>,
}

/// A file with one whole stream of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputFile {
    /// The id of the node that has written it.
    pub node: String,
    /// The number of the attempt that has written it.
    pub attempt: u32,
    /// Its length.
    pub bytes: u64,
    /// Its hash, as `sha256sum` prints it.
    pub sha256: String,
}

impl OutputFiles {
    /// Parses the result of a command. Any other value has no files.
    #[must_use]
    pub fn parse(result: &[u8]) -> Self {
        serde_json::from_slice(result).unwrap_or_default()
    }

    /// Returns the file of a stream.
    #[must_use]
    pub fn of(&self, stream: OutputStream) -> Option<&OutputFile> {
        match stream {
            OutputStream::Stdout => self.stdout_file.as_ref(),
            OutputStream::Stderr => self.stderr_file.as_ref(),
            OutputStream::Returned => self.returned_file.as_ref(),
        }
    }

    /// Returns the valid files that this result of `task` names, each with the node that has written it.
    #[must_use]
    pub fn refs(&self, task: TaskId) -> Vec<(NodeId, FileRef)> {
        let named =
            [OutputStream::Stdout, OutputStream::Stderr, OutputStream::Returned].into_iter().filter_map(|stream| {
                let file = self.of(stream)?;
                let id = FileId { attempt: Attempt { task, number: file.attempt }, kind: stream.into() };
                Some((
                    file.holder()?,
                    FileRef { id, bytes: file.bytes, sha256: from_hex(&file.sha256)?.try_into().ok()? },
                ))
            });
        named.collect()
    }
}

impl OutputFile {
    /// Returns true if `read` is the hash of the whole file.
    #[must_use]
    pub fn matches(&self, read: &Sha256) -> bool {
        hex(&read.clone().finalize()) == self.sha256
    }

    /// Returns the node that has written the file, if its id is valid.
    #[must_use]
    pub fn holder(&self) -> Option<NodeId> {
        u64::from_str_radix(&self.node, 16).ok().map(NodeId)
    }
}

/// Maximum length of a file, in bytes.
pub(crate) const FILE_MAX: u64 = 4 << 30;

#[cfg(test)]
mod tests;
