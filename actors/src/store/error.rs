//! Errors of the store, with messages that tell an operator what to do.

use std::io;
use std::path::{Path, PathBuf};

use tenure_protocol::NodeId;
use tenure_protocol::wire::WireError;

/// The reason why the store cannot be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The data directory or a file in it cannot be created, opened or written. Check owner, mode and mount.
    #[error("cannot {doing} {}: {cause}", path.display())]
    Io {
        /// The operation, as a verb.
        doing: &'static str,
        /// The directory or file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        cause: io::Error,
    },
    /// The disk is full. Free some space, then start the node again. Nothing that was acknowledged is lost.
    #[error("disk full: cannot {doing} {}: {cause}", path.display())]
    Full {
        /// The operation, as a verb.
        doing: &'static str,
        /// The directory or file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        cause: io::Error,
    },
    /// Another process uses the directory. Stop it, or choose another directory.
    #[error("data directory {} is in use by {}", path.display(), process(*pid))]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The id of the process, if it is in the lock file.
        pid: Option<u32>,
    },
    /// The directory was removed, moved or replaced while the node was running. The next start will not find what was
    /// written since then.
    #[error(
        "the data directory {} was removed, moved or replaced while this node ran: its file {file} is not there any \
         more; if the directory was moved, move it back and start the node again; if it is lost, start the node with \
         --join, and the other nodes give it a copy of the data",
        folder.display()
    )]
    Gone {
        /// The directory.
        folder: PathBuf,
        /// The name of the file that is missing or was replaced.
        file: String,
    },
    /// The file has another format version. Use the version of the program that wrote it.
    #[error("{} has format {found}, this program reads format {known}", path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// The format of the file.
        found: u32,
        /// The format that this program reads.
        known: u32,
    },
    /// The file was written by another version of the database redb. It is not changed.
    #[error("{} has format {found} of the database redb, this program reads format {known}", path.display())]
    Engine {
        /// The file.
        path: PathBuf,
        /// The format of the file.
        found: u8,
        /// The format that this program reads.
        known: u8,
    },
    /// The file is damaged: its content has changed since it was written. The node must not use its identity with this
    /// log. [`super::open_or_replace`] lets it join again with a new identity.
    #[error("{} is corrupt: {what}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The damage and its place.
        what: String,
    },
    /// The node with this identity has given up its log and never votes again. Use an empty directory.
    #[error("{} belongs to node {node}, which has given up this log and never votes again", path.display())]
    Retired {
        /// The file.
        path: PathBuf,
        /// The retired node.
        node: NodeId,
    },
    /// A record exceeds the size limit. This is a bug of the caller.
    #[error("cannot record entry: {0}")]
    Record(#[from] WireError),
    /// An earlier error has stopped the store.
    #[error("stopped by an earlier error: {first}")]
    Halted {
        /// The earlier error.
        first: String,
    },
}

impl StoreError {
    /// Returns the error for a failed system call. `doing` is a verb.
    pub(super) fn io(doing: &'static str, path: &Path, cause: io::Error) -> Self {
        let path = path.to_path_buf();
        if matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            Self::Full { doing, path, cause }
        } else {
            Self::Io { doing, path, cause }
        }
    }

    /// Returns the error for a failed operation of redb. `doing` is a verb.
    pub(super) fn engine(doing: &'static str, path: &Path, error: impl Into<redb::Error>) -> Self {
        match error.into() {
            redb::Error::DatabaseAlreadyOpen => Self::InUse { path: path.to_path_buf(), pid: None },
            redb::Error::UpgradeRequired(found) => {
                Self::Engine { path: path.to_path_buf(), found, known: ENGINE_FORMAT }
            }
            // redb reports a truncated file, or a file of another program, in this way.
            redb::Error::Io(cause)
                if matches!(cause.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
            {
                Self::corrupt(path, cause.to_string())
            }
            redb::Error::Io(cause) => Self::io(doing, path, cause),
            redb::Error::PreviousIo => Self::Halted { first: String::from("input or output failed before") },
            other => Self::corrupt(path, other.to_string()),
        }
    }

    /// Returns the error for a damaged file.
    pub(super) fn corrupt(path: &Path, what: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_path_buf(), what: what.into() }
    }
}

/// The format of redb files that our version of redb writes and reads.
pub(super) const ENGINE_FORMAT: u8 = 3;

/// Returns a description of the process that uses a directory.
fn process(pid: Option<u32>) -> String {
    pid.map_or_else(|| String::from("another process"), |pid| format!("process {pid}"))
}
