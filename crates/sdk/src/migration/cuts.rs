//! Results of workers before release 0.8.0, which have no `cut`. Only the first line of a stream says what it lacks.

use crate::handler::exec::{Cut, Report};

/// Returns what the report in this result lacks, whichever release has written it.
#[must_use]
pub fn infer_cut(result: &[u8], report: &Report) -> Cut {
    Cut::parse(result).unwrap_or_else(|| Cut {
        stdout_bytes: missing(&report.stdout).unwrap_or_default(),
        stderr_bytes: missing(&report.stderr).unwrap_or_default(),
        ..Cut::default()
    })
}

/// Returns the number of missing bytes that the first line names, if that line also has the true length of the rest.
fn missing(stream: &[u8]) -> Option<u64> {
    let mut parts = stream.strip_prefix(b"[tenure: the first ")?.splitn(2, |byte| *byte == b'\n');
    let (note, rest) = (str::from_utf8(parts.next()?).ok()?, parts.next()?);
    let note = note.strip_suffix(&format!(" are missing here, the last {} follow]", rest.len()))?;
    note.split_once(" bytes of ")?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_note_that_fits_its_stream_counts() {
        let stream = b"[tenure: the first 12 bytes of stdout are missing here, the last 4 follow]\na\nb\n";
        assert_eq!(missing(stream), Some(12));
        assert!((0..stream.len()).all(|len| missing(&stream[..len]).is_none()));
    }
}
