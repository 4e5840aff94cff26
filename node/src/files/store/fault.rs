//! The faults of a store, which gossip carries as words.

use std::io::{self, ErrorKind};

/// The reason why a store protects no outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreFault {
    /// It does not exist, does not answer, or fails.
    Away,
    /// It has no room.
    Full,
    /// It refuses the keys or the user of the node.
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

    pub(super) fn of(error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => Self::Full,
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Self::Denied,
            _ => Self::Away,
        }
    }
}
