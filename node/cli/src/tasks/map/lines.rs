//! The entries of the input, read one after the other.
//!
//! Users have lists in many forms: with the line ends of Windows, with a byte order mark, in UTF-16, with empty
//! lines, with names that are not UTF-8. An entry that cannot be used is passed on with the reason, and the others
//! follow.
//!
//! With `--null`, entries are taken unchanged.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use api::diagnostic::{Code, Diagnostic};
use tokio::sync::mpsc;

use crate::coordination::item::WORD_MAX;

/// One entry of the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// The number of the entry, counted from 1.
    pub(super) number: u64,
    /// The entry without its line end. If the entry is too long, only its beginning.
    pub(super) text: Vec<u8>,
    /// The reason why no command can take this entry.
    pub(super) refusal: Option<String>,
}

/// Opens the file, or stdin.
pub(super) fn open(path: Option<&Path>) -> Result<Box<dyn Read + Send>, Diagnostic> {
    let Some(path) = path.filter(|path| *path != Path::new("-")) else { return Ok(Box::new(io::stdin())) };
    match File::open(path) {
        Ok(file) => Ok(Box::new(file)),
        Err(error) => Err(Diagnostic::new(Code::Usage, format!("cannot read {}: {error}", path.display()))),
    }
}

/// Sends entry after entry, until the input ends, cannot be read, or the receiver is closed.
pub(super) fn read(source: impl Read, is_null: bool, lines: &mpsc::Sender<Result<Line, Diagnostic>>) {
    let failed = |error| Diagnostic::new(Code::Usage, format!("the input cannot be read: {error}"));
    let mut entries = match Entries::new(source, is_null) {
        Ok(entries) => entries,
        Err(error) => return drop(lines.blocking_send(Err(failed(error)))),
    };
    while let Some(line) = entries.next().map_err(failed).transpose() {
        let is_last = line.is_err();
        if lines.blocking_send(line).is_err() || is_last {
            return;
        }
    }
}

struct Entries<R> {
    source: BufReader<io::Chain<Cursor<Vec<u8>>, R>>,
    encoding: Encoding,
    is_null: bool,
    number: u64,
}

/// The encoding of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Bytes,
    /// Two bytes per unit, with the lower byte first or last.
    Utf16 {
        is_little: bool,
    },
}

impl<R: Read> Entries<R> {
    /// Reads the first bytes, because a byte order mark there gives the encoding.
    fn new(mut source: R, is_null: bool) -> io::Result<Self> {
        let mut first = Vec::new();
        while first.len() < MARK && !is_null {
            // A terminal returns the bytes that it has, and the others only after the next line. So this reads byte
            // by byte.
            let mut byte = [0];
            match source.read(&mut byte) {
                Ok(0) => break,
                Ok(_) => first.push(byte[0]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            }
            if !MARKS.iter().any(|mark| mark.starts_with(&first)) {
                break;
            }
        }
        let (skipped, encoding) = match &first[..] {
            [0xef, 0xbb, 0xbf] => (3, Encoding::Bytes),
            [0xff, 0xfe, ..] => (2, Encoding::Utf16 { is_little: true }),
            [0xfe, 0xff, ..] => (2, Encoding::Utf16 { is_little: false }),
            _ => (0, Encoding::Bytes),
        };
        let source = BufReader::new(Cursor::new(first.split_off(skipped)).chain(source));
        Ok(Self { source, encoding, is_null, number: 0 })
    }

    fn next(&mut self) -> io::Result<Option<Line>> {
        loop {
            let Some((mut text, is_whole)) = self.entry()? else { return Ok(None) };
            self.number += 1;
            if !self.is_null {
                if is_whole && text.last() == Some(&b'\r') {
                    text.pop();
                }
                if text.is_empty() {
                    continue;
                }
            }
            let refusal = match () {
                () if !is_whole => Some(format!("it is longer than {LINE_MAX} bytes, the maximum for an argument")),
                () if text.contains(&0) => {
                    Some("it contains a NUL byte; use --null for the output of `find -print0`".to_owned())
                }
                () => None,
            };
            return Ok(Some(Line { number: self.number, text, refusal }));
        }
    }

    /// Returns the next entry, and true if it is complete. The rest of an entry that is too long is skipped.
    fn entry(&mut self) -> io::Result<Option<(Vec<u8>, bool)>> {
        match self.encoding {
            Encoding::Bytes => {
                let ending = if self.is_null { 0 } else { b'\n' };
                let mut text = Vec::new();
                if self.source.by_ref().take(LINE_MAX + 1).read_until(ending, &mut text)? == 0 {
                    return Ok(None);
                }
                let has_end = text.last() == Some(&ending);
                if has_end {
                    text.pop();
                } else if text.len() as u64 > LINE_MAX {
                    self.source.skip_until(ending)?;
                    return Ok(Some((text, false)));
                }
                Ok(Some((text, true)))
            }
            Encoding::Utf16 { is_little } => {
                let (mut units, mut has_begun) = (Vec::new(), false);
                let mut pair = [0; 2];
                while read_pair(&mut self.source, &mut pair)? {
                    has_begun = true;
                    let unit = if is_little { u16::from_le_bytes(pair) } else { u16::from_be_bytes(pair) };
                    if unit == u16::from(b'\n') {
                        break;
                    }
                    if units.len() as u64 <= LINE_MAX {
                        units.push(unit);
                    }
                }
                let text = String::from_utf16_lossy(&units).into_bytes();
                let is_whole = text.len() as u64 <= LINE_MAX;
                Ok(has_begun.then_some((text, is_whole)))
            }
        }
    }
}

/// Reads two bytes. Returns false if the input ends before.
fn read_pair(source: &mut impl Read, pair: &mut [u8; 2]) -> io::Result<bool> {
    match source.read_exact(pair) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

/// The byte order marks of UTF-8 and UTF-16.
const MARKS: [&[u8]; 3] = [&[0xef, 0xbb, 0xbf], &[0xff, 0xfe], &[0xfe, 0xff]];

/// The length of the longest mark.
const MARK: usize = 3;

/// Maximum length of an entry, because it becomes one argument of a program.
const LINE_MAX: u64 = WORD_MAX as u64;

#[cfg(test)]
mod tests {
    use super::*;

    fn all(input: &[u8], is_null: bool) -> Vec<Line> {
        let (sender, mut receiver) = mpsc::channel(16);
        read(input, is_null, &sender);
        drop(sender);
        std::iter::from_fn(|| receiver.try_recv().ok()).map(|line| line.expect("it can be read")).collect()
    }

    fn texts(input: &[u8], is_null: bool) -> Vec<Vec<u8>> {
        let good = all(input, is_null).into_iter().filter(|line| line.refusal.is_none());
        good.map(|line| line.text).collect()
    }

    #[test]
    fn the_last_line_needs_no_end_and_empty_ones_are_no_entries() {
        assert_eq!(texts(b"a\n\nb", false), [b"a", b"b"]);
        assert_eq!(all(b"a\n\nb\n", false)[1].number, 3, "they count");
        assert!(texts(b"", false).is_empty() && texts(b"\r\n\n", false).is_empty());
    }

    #[test]
    fn lists_from_windows_are_lists() {
        let expected = ["a b".as_bytes(), "caf\u{e9}.txt".as_bytes()];
        assert_eq!(texts("\u{feff}a b\r\ncaf\u{e9}.txt\r\n".as_bytes(), false), expected);
        let units: Vec<u16> = "\u{feff}a b\r\ncaf\u{e9}.txt\r\n\r\n".encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        assert_eq!(texts(&little, false), expected);
        assert_eq!(texts(&big, false), expected);
    }

    #[test]
    fn names_are_bytes_and_with_null_they_may_hold_anything_else() {
        assert_eq!(texts(b"\xff\xe9\nb\n", false), [&b"\xff\xe9"[..], b"b"]);
        assert_eq!(texts(b"\xef\xbb\xbfa\nb\r\0c\0", true), [&b"\xef\xbb\xbfa\nb\r"[..], b"c"]);
    }

    #[test]
    fn an_entry_that_no_program_takes_does_not_end_the_others() {
        let mut input = vec![b'x'; LINE_MAX as usize + 10];
        input.extend(b"\na\0b\0\nnext\n");
        let lines = all(&input, false);
        let refused: Vec<&str> = lines.iter().filter_map(|line| line.refusal.as_deref()).collect();
        assert!(refused[0].contains("longer") && refused[1].contains("--null"), "{refused:?}");
        assert_eq!((lines.len(), &lines[2].text[..], lines[2].number), (3, &b"next"[..], 3));
    }
}
