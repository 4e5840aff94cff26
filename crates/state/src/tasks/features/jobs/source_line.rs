//! The input line from which a member of a job was created. With it, a client that does not have the input file can
//! still show which line a member belongs to.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Refused;
use crate::bounds::check_size;

/// A line of the input of a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SourceLine {
    /// Its number, counted from 1. Lines without a task count, too.
    pub number: u64,
    /// Its text.
    pub text: Bytes,
}

impl SourceLine {
    /// The greatest length of a line, in bytes. Any path fits.
    pub const TEXT_MAX: usize = 4096;

    /// Creates a line from its number and its text.
    #[must_use]
    pub fn new(number: u64, text: impl Into<Bytes>) -> Self {
        Self { number, text: text.into() }
    }

    /// Returns an upper bound of the size in the log, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        14 + self.text.len()
    }

    /// Returns the quota that it needs, in bytes.
    #[must_use]
    pub fn weight(&self) -> u64 {
        LINE_BYTES + self.text.len() as u64
    }

    pub(super) fn check(&self) -> Result<(), Refused> {
        check_size(self.text.len(), Self::TEXT_MAX)
    }
}

/// Memory of a line in addition to its text, in bytes.
const LINE_BYTES: u64 = 96;
