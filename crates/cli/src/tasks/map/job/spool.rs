//! The spool of `tenure map --job`: all input lines with the inputs (payloads) of their tasks, in a temporary file.
//!
//! Before the first line is sent, the job is opened with the size of the whole input, for which the cluster reserves
//! quota, and with its hash, by which a repeated command recognises its job. So the input is needed twice, but a pipe
//! can be read only once.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};

use sha2::{Digest as _, Sha256};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::text::hex;
use tenure_state::SourceLine;

use crate::tasks::sending::{SentPath, without_times};

/// A temporary file to which lines are appended. Each line is stored as its number, followed by its text, its payload
/// and its files, each preceded by its length.
pub(super) struct LineSpool {
    file: BufWriter<File>,
    /// The hash of all payloads so far.
    payloads: Sha256,
    /// The hash of all line numbers so far. It is separate, so that an error can say that only the numbers differ.
    numbers: Sha256,
    pub(super) lines: u64,
    /// The total size of the lines, their payloads and their lists of files.
    bytes: u64,
}

/// A line with its payload and the files that it sends.
type SpooledLine = (SourceLine, Vec<u8>, Vec<SentPath>);

impl LineSpool {
    pub(super) fn create() -> Result<Self, Diagnostic> {
        let file = BufWriter::new(tempfile::tempfile().map_err(failure)?);
        Ok(Self { file, payloads: Sha256::new(), numbers: Sha256::new(), lines: 0, bytes: 0 })
    }

    /// Appends a line. `sent` lists the files that are sent with its command.
    pub(super) fn push(&mut self, line: &SourceLine, payload: &[u8], sent: &[SentPath]) -> Result<(), Diagnostic> {
        // The hash leaves out the modification times of sent files, so that touching a file does not make another job.
        let timeless = (!sent.is_empty()).then(|| without_times(payload, sent));
        let hashed_payload = timeless.as_deref().unwrap_or(payload);
        let sent_json = serde_json::to_vec(sent).expect("paths have a JSON form");

        let (text_len, payload_len, sent_len) = (line.text.len() as u64, payload.len() as u64, sent_json.len() as u64);
        self.lines += 1;
        self.bytes += text_len + payload_len + sent_len;
        if self.lines > LINES_MAX || self.bytes > BYTES_MAX {
            let why =
                format!("a job can have at most {LINES_MAX} lines, and {} GiB with their commands", BYTES_MAX >> 30);
            return Err(Diagnostic::new(Code::TooLarge, why).hint("split the input, or run it without --job"));
        }

        self.numbers.update(line.number.to_le_bytes());
        // The length keeps `ab`, `c` apart from `a`, `bc`.
        self.payloads.update((hashed_payload.len() as u64).to_le_bytes());
        self.payloads.update(hashed_payload);

        let [number, text_len, payload_len, sent_len] =
            [line.number, text_len, payload_len, sent_len].map(u64::to_le_bytes);
        let parts =
            [&number[..], &text_len[..], &line.text[..], &payload_len[..], payload, &sent_len[..], &sent_json[..]];
        parts.into_iter().try_for_each(|part| self.file.write_all(part)).map_err(failure)
    }

    /// Returns the hash of the payloads, and the hash of their line numbers.
    pub(super) fn hashes(&self) -> [String; 2] {
        [&self.payloads, &self.numbers].map(|hash| hex(&Sha256::clone(hash).finalize()[..16]))
    }

    /// Returns the lines in their order.
    pub(super) fn read(self) -> Result<impl Iterator<Item = Result<SpooledLine, Diagnostic>>, Diagnostic> {
        let mut file = BufReader::new(self.file.into_inner().map_err(|error| failure(error.into_error()))?);
        file.rewind().map_err(failure)?;
        Ok((0..self.lines).map(move |_| read_entry(&mut file).map_err(failure)))
    }
}

fn read_entry(file: &mut BufReader<File>) -> io::Result<SpooledLine> {
    let line = SourceLine::new(read_number(file)?, read_bytes(file)?);
    Ok((line, read_bytes(file)?, serde_json::from_slice(&read_bytes(file)?)?))
}

fn read_bytes(file: &mut BufReader<File>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; read_number(file)? as usize];
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_number(file: &mut BufReader<File>) -> io::Result<u64> {
    let mut bytes = [0; 8];
    file.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

fn failure(error: io::Error) -> Diagnostic {
    Diagnostic::new(Code::Internal, format!("cannot store the input in {}: {error}", std::env::temp_dir().display()))
        .hint("set TMPDIR to a directory with enough space")
}

/// Maximum number of lines. With [`BYTES_MAX`], it keeps an endless input from filling the disk.
const LINES_MAX: u64 = 5_000_000;

const BYTES_MAX: u64 = 2 << 30;

#[cfg(test)]
mod tests {
    use super::*;

    fn spool(payloads: &[&str]) -> LineSpool {
        let mut spool = LineSpool::create().unwrap();
        payloads.iter().for_each(|payload| spool.push(&SourceLine::new(7, "text"), payload.as_bytes(), &[]).unwrap());
        spool
    }

    #[test]
    fn payloads_come_back_as_they_were_and_their_borders_count() {
        let read: Vec<_> = spool(&["a\n", "", "b"]).read().unwrap().map(Result::unwrap).collect();
        assert_eq!(
            read,
            [b"a\n".to_vec(), Vec::new(), b"b".to_vec()].map(|payload| (
                SourceLine::new(7, "text"),
                payload,
                Vec::new()
            ))
        );
        assert_ne!(spool(&["ab", "c"]).hashes(), spool(&["a", "bc"]).hashes());
    }
}
