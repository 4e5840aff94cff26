//! The content of a file on its way to the output store, which is checked while it is read.
//!
//! The name of an object in the output store contains its hash. If the local file is damaged, the read of its last part
//! fails, so the object never appears under that name.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::PathBuf;

use sha2::{Digest as _, Sha256};
use tenure_protocol::files::FileRef;
use tokio::task::spawn_blocking;

/// A reader for content with a known length and hash. If the content differs from them, reading the last part fails.
pub(super) struct CheckedSource {
    reader: Box<dyn Read + Send>,
    remaining: u64,
    hash: Sha256,
    expected: [u8; 32],
}

impl CheckedSource {
    pub(super) async fn open(path: PathBuf, file: FileRef) -> io::Result<Self> {
        let reader = spawn_blocking(move || File::open(path)).await?.map_err(unusable)?;
        Ok(Self { reader: Box::new(reader), remaining: file.bytes, hash: Sha256::new(), expected: file.sha256 })
    }

    pub(super) fn from_bytes(content: &'static [u8]) -> Self {
        let expected = Sha256::digest(content).into();
        Self { reader: Box::new(content), remaining: content.len() as u64, hash: Sha256::new(), expected }
    }

    /// Returns the number of unread bytes.
    pub(super) fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Replaces the content of `part` with the next bytes, at most `max`. Waits for the disk.
    pub(super) fn read_part(&mut self, part: &mut Vec<u8>, max: u64) -> io::Result<()> {
        let length = self.remaining.min(max);
        part.resize(length as usize, 0);
        self.reader.read_exact(part).map_err(unusable)?;
        self.hash.update(part.as_slice());
        self.remaining -= length;
        if self.remaining == 0 && self.hash.clone().finalize()[..] != self.expected[..] {
            return Err(io::Error::new(UNUSABLE, "its content has another hash"));
        }
        Ok(())
    }
}

fn unusable(error: io::Error) -> io::Error {
    io::Error::new(UNUSABLE, error)
}

/// The error kind for local content that is missing or damaged. No error of a store has this kind.
pub(super) const UNUSABLE: ErrorKind = ErrorKind::InvalidData;
