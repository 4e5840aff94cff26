//! The faults of the output store. A node publishes its fault through gossip, as a single word.

use std::io::{self, ErrorKind};

/// The reason why the output store cannot hold a second copy of outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreFault {
    /// It does not exist, does not respond, or fails.
    Away,
    /// It has no free space.
    Full,
    /// It refuses the node's credentials or user.
    Denied,
    /// The voters do not see the files that the node has stored.
    Unshared,
}

impl StoreFault {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Away => "away",
            Self::Full => "full",
            Self::Denied => "denied",
            Self::Unshared => "unshared",
        }
    }

    pub(crate) fn parse(word: &str) -> Option<Self> {
        [Self::Away, Self::Full, Self::Denied, Self::Unshared].into_iter().find(|fault| fault.as_str() == word)
    }

    pub(super) fn from_error(error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => Self::Full,
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Self::Denied,
            _ => Self::Away,
        }
    }
}
