//! The part of an output that has already been printed or saved.
//!
//! Suppose that `tenure map` has printed half of a command's output when the node with that output is lost. The command
//! runs again, and printing continues after that half, provided that the new output begins with the same bytes.

use sha2::{Digest as _, Sha256};

/// The beginning of a stream, by its length and hash.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopiedPrefix {
    pub(crate) bytes: u64,
    pub(super) hash: Sha256,
    /// True if the last line has no newline yet.
    pub(crate) is_in_line: bool,
}

impl CopiedPrefix {
    /// Adds the next piece of the new output, and returns the part of it that was not printed before. `printed` is the
    /// prefix that was copied from the earlier output. Returns `None` if the new output turns out to begin with other
    /// bytes.
    pub(super) fn add_beyond<'a>(&mut self, printed: &Self, piece: &'a [u8]) -> Option<&'a [u8]> {
        let (repeated, new) = piece.split_at(printed.bytes.saturating_sub(self.bytes).min(piece.len() as u64) as usize);
        self.add(repeated);
        let has_caught_up = !repeated.is_empty() && self.bytes == printed.bytes;
        if has_caught_up && self.hash.clone().finalize() != printed.hash.clone().finalize() {
            return None;
        }
        self.add(new);
        Some(new)
    }

    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.hash.update(bytes);
        self.is_in_line = bytes.last().map_or(self.is_in_line, |last| *last != b'\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_run_continues_only_the_same_beginning() {
        let first = b"0123456789";
        for (printed, size) in (1..=10).flat_map(|printed| (1..=10).map(move |size| (printed, size))) {
            let mut known = CopiedPrefix::default();
            known.add(&first[..printed]);
            let rest = |second: &[u8]| {
                let mut read = CopiedPrefix::default();
                let parts: Option<Vec<_>> = second.chunks(size).map(|piece| read.add_beyond(&known, piece)).collect();
                parts.map(|parts| parts.concat())
            };
            assert_eq!(rest(first), Some(first[printed..].to_vec()));
            assert_eq!(rest(b"x123456789"), None);
        }
    }
}
