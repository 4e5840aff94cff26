//! The hashes of files and archives.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use sha2::{Digest as _, Sha256};

/// A writer that hashes and counts the bytes that it passes on.
#[derive(Debug)]
pub struct HashingWriter<W> {
    out: W,
    hash: Sha256,
    bytes: u64,
}

impl<W> HashingWriter<W> {
    /// Wraps a writer.
    pub fn new(out: W) -> Self {
        Self { out, hash: Sha256::new(), bytes: 0 }
    }

    /// Returns the number of bytes that were written.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the SHA-256 hash of the bytes that were written.
    pub fn finish(self) -> [u8; 32] {
        self.hash.finalize().into()
    }
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.out.write(bytes)?;
        self.hash.update(&bytes[..length]);
        self.bytes += length as u64;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Returns the hash of a file's content, or `None` if it is not a regular file or cannot be read.
pub(crate) fn sha256_of(path: &Path) -> Option<[u8; 32]> {
    if !path.is_file() {
        return None;
    }
    let mut out = HashingWriter::new(io::sink());
    io::copy(&mut File::open(path).ok()?, &mut out).ok()?;
    Some(out.finish())
}

/// Returns the beginning of a hash, which suffices to tell the versions of one file apart.
#[must_use]
pub fn short_hash(sha256: [u8; 32]) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|index| sha256[index]))
}
