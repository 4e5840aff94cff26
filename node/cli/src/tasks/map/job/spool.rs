//! The payloads of all lines, in a temporary file.
//!
//! A pipe can be read only once. But the size and the hash of an input must be known before its first line is sent.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};

use api::diagnostic::{Code, Diagnostic};
use protocol::text::hex;
use sha2::{Digest as _, Sha256};

/// A file that takes payloads. Each is stored after its length.
pub(super) struct Spool {
    file: BufWriter<File>,
    hash: Sha256,
    pub(super) lines: u64,
    bytes: u64,
}

impl Spool {
    pub(super) fn create() -> Result<Self, Diagnostic> {
        let file = BufWriter::new(tempfile::tempfile().map_err(failure)?);
        Ok(Self { file, hash: Sha256::new(), lines: 0, bytes: 0 })
    }

    pub(super) fn push(&mut self, payload: &[u8]) -> Result<(), Diagnostic> {
        let len = payload.len() as u64;
        (self.lines, self.bytes) = (self.lines + 1, self.bytes + len);
        if self.lines > LINES_MAX || self.bytes > BYTES_MAX {
            let why = format!("a job can have at most {LINES_MAX} lines, and {} GiB of commands", BYTES_MAX >> 30);
            return Err(Diagnostic::new(Code::TooLarge, why).hint("split the input, or run it without --job"));
        }
        for part in [&len.to_le_bytes()[..], payload] {
            self.hash.update(part);
            self.file.write_all(part).map_err(failure)?;
        }
        Ok(())
    }

    /// Returns the hash of the payloads.
    pub(super) fn hash(&self) -> String {
        hex(&self.hash.clone().finalize()[..16])
    }

    /// Returns the payloads in their order.
    pub(super) fn read(self) -> Result<impl Iterator<Item = Result<Vec<u8>, Diagnostic>>, Diagnostic> {
        let mut file = BufReader::new(self.file.into_inner().map_err(|error| failure(error.into_error()))?);
        file.rewind().map_err(failure)?;
        Ok((0..self.lines).map(move |_| read_payload(&mut file).map_err(failure)))
    }
}

fn read_payload(file: &mut BufReader<File>) -> io::Result<Vec<u8>> {
    let mut len = [0; 8];
    file.read_exact(&mut len)?;
    let mut payload = vec![0; u64::from_le_bytes(len) as usize];
    file.read_exact(&mut payload)?;
    Ok(payload)
}

fn failure(error: io::Error) -> Diagnostic {
    Diagnostic::new(Code::Internal, format!("cannot store the input in {}: {error}", std::env::temp_dir().display()))
        .hint("set TMPDIR to a folder with enough space")
}

/// Maximum number of lines. With [`BYTES_MAX`], it keeps an endless input from filling the disk.
const LINES_MAX: u64 = 5_000_000;

const BYTES_MAX: u64 = 2 << 30;

#[cfg(test)]
mod tests {
    use super::*;

    fn spool(payloads: &[&str]) -> Spool {
        let mut spool = Spool::create().unwrap();
        payloads.iter().for_each(|payload| spool.push(payload.as_bytes()).unwrap());
        spool
    }

    #[test]
    fn payloads_come_back_as_they_were_and_their_borders_count() {
        let read: Vec<_> = spool(&["a\n", "", "b"]).read().unwrap().map(Result::unwrap).collect();
        assert_eq!(read, [b"a\n".to_vec(), Vec::new(), b"b".to_vec()]);
        assert_ne!(spool(&["ab", "c"]).hash(), spool(&["a", "bc"]).hash());
    }
}
