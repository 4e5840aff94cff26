//! The search for panics in the log of a program. A panic in a thread or in a spawned task does not end its process.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::Path;

/// The position up to which a log has been searched.
#[derive(Debug, Default)]
pub(super) struct PanicSearch {
    offset: u64,
}

impl PanicSearch {
    /// Returns the source locations of the panics that were logged since the last call, at most [`FOUND_MAX`].
    pub(super) fn find_new(&mut self, log: &Path) -> io::Result<Vec<String>> {
        let mut file = File::open(log)?;
        let unread = file.metadata()?.len().saturating_sub(self.offset);
        file.seek(SeekFrom::Start(self.offset))?;
        let (mut reader, mut line, mut found) = (BufReader::new(file.take(unread)), Vec::new(), Vec::new());
        // An incomplete last line is read again in the next call.
        while (&mut reader).take(LINE_MAX).read_until(b'\n', &mut line)? as u64 == LINE_MAX || line.ends_with(b"\n") {
            self.offset += line.len() as u64;
            found.extend(location(&String::from_utf8_lossy(&line)).filter(|_| found.len() < FOUND_MAX));
            line.clear();
        }
        Ok(found)
    }
}

/// Returns the location in a line such as `thread 'main' panicked at src/main.rs:4:5:`.
fn location(line: &str) -> Option<String> {
    let (_, location) = line.strip_prefix("thread '")?.split_once(" panicked at ")?;
    Some(location.trim_end().trim_end_matches(':').escape_debug().to_string())
}

/// Maximum number of bytes that are read as one line. A longer line is searched in pieces.
const LINE_MAX: u64 = 64 << 10;

const FOUND_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn each_panic_is_found_once_and_a_quoted_one_is_ignored() {
        let (mut log, mut search) = (tempfile::NamedTempFile::new().unwrap(), PanicSearch::default());
        write!(log, "{}\nthread 'worker' (7) panicked at src/ma", "x".repeat(200_000)).unwrap();
        assert_eq!(search.find_new(log.path()).unwrap(), [""; 0]);
        writeln!(log, "in.rs:4:5:\nno stock\nupstream said: thread 'x' panicked at src/up.rs:1:1:").unwrap();
        assert_eq!(search.find_new(log.path()).unwrap(), ["src/main.rs:4:5"]);
        assert_eq!(search.find_new(log.path()).unwrap(), [""; 0]);
    }
}
