//! Splits the input of `tenure map` into entries: lines, or strings that end with NUL.
//!
//! Users have lists in many forms: with the line ends of Windows, with a byte order mark, in UTF-16, with empty
//! lines, with names that are not UTF-8. An entry that cannot be used is passed on with the reason, and the others
//! follow.
//!
//! A single CR ends a line only if the beginning of the input has CR and no LF. Otherwise, a CR within a line is part
//! of the entry, because splitting there would run the command for two names that are not in the list.
//!
//! With `--null`, entries are taken unchanged.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Cursor, Read};
use std::iter::Fuse;
use std::path::Path;

use tenure_api::diagnostic::{Code, Diagnostic};

use crate::coordination::item::WORD_MAX;

/// One entry of the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InputLine {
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

/// Passes entry after entry to `take`, as long as it returns true. `is_null` is the flag `--null`. Calls `warn` for the
/// first line that contains a CR, because the user may have meant it as a line end.
pub(super) fn for_each(
    source: impl Read,
    is_null: bool,
    warn: impl FnOnce(&str),
    mut take: impl FnMut(InputLine) -> bool,
) -> Result<(), Diagnostic> {
    let mut warn = (!is_null).then_some(warn);
    let mut entries = InputSplitter::new(source, is_null).map_err(unreadable)?;
    if !is_null {
        entries.endings = entries.find_endings().map_err(unreadable)?;
    }
    while let Some(line) = entries.next().map_err(unreadable)? {
        if let Some(warn) = warn.take_if(|_| line.text.contains(&b'\r')) {
            warn(&format!(
                "line {} contains a carriage return (CR), which stays in the argument because lines end with LF; \
                 if it is a line end, pass the input through `tr '\\r' '\\n'`",
                line.number
            ));
        }
        if !take(line) {
            break;
        }
    }
    Ok(())
}

pub(super) fn unreadable(error: io::Error) -> Diagnostic {
    Diagnostic::new(Code::Usage, format!("the input cannot be read: {error}"))
}

/// Removes the byte order marks that joined files leave at the beginning of a line.
fn strip_marks(text: &mut Vec<u8>) {
    let marks = text.chunks(BOM_LEN).take_while(|chunk| *chunk == UTF8_MARK).count();
    text.drain(..marks * BOM_LEN);
}

/// The input, divided at NUL or at line ends. UTF-16 becomes UTF-8.
struct InputSplitter<R> {
    source: Fuse<io::Bytes<BufReader<WithFirstBytes<R>>>>,
    /// The code units (bytes, or units of UTF-16) that were read ahead to find the kind of line end.
    read_ahead: VecDeque<u16>,
    /// The characters that end an entry.
    endings: &'static [u8],
    encoding: Encoding,
    is_null: bool,
    number: u64,
}

/// The input, after its first bytes were read and put back.
type WithFirstBytes<R> = io::Chain<Cursor<Vec<u8>>, R>;

/// The encoding of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Bytes,
    /// Two bytes per unit, with the lower byte first or last.
    Utf16 {
        is_little: bool,
    },
}

impl<R: Read> InputSplitter<R> {
    /// Reads the first bytes, because a byte order mark there gives the encoding.
    fn new(mut source: R, is_null: bool) -> io::Result<Self> {
        let mut first = Vec::new();
        while first.len() < BOM_LEN && !is_null {
            // A terminal returns the bytes that it has, and the others only after the next line. So this reads byte
            // by byte.
            let mut byte = [0];
            match source.read(&mut byte) {
                Ok(0) => break,
                Ok(_) => first.push(byte[0]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            }
            if !BOMS.iter().any(|mark| mark.starts_with(&first)) {
                break;
            }
        }
        let (skipped, encoding) = match &first[..] {
            [0xef, 0xbb, 0xbf] => (3, Encoding::Bytes),
            [0xff, 0xfe, ..] => (2, Encoding::Utf16 { is_little: true }),
            [0xfe, 0xff, ..] => (2, Encoding::Utf16 { is_little: false }),
            _ => (0, Encoding::Bytes),
        };
        let source = BufReader::new(Cursor::new(first.split_off(skipped)).chain(source)).bytes().fuse();
        let endings: &[u8] = if is_null { b"\0" } else { b"\r\n" };
        Ok(Self { source, read_ahead: VecDeque::new(), endings, encoding, is_null, number: 0 })
    }

    /// Returns the characters that end a line in this input: LF, and also CR if the beginning has a CR but no LF. To
    /// decide, it reads ahead to the first LF, but no further than a line may be long.
    fn find_endings(&mut self) -> io::Result<&'static [u8]> {
        while self.read_ahead.len() < LINE_MAX + "\r\n".len()
            && let Some(unit) = self.read_unit()?
        {
            self.read_ahead.push_back(unit);
            if unit == u16::from(b'\n') {
                return Ok(b"\n");
            }
        }
        Ok(if self.read_ahead.contains(&u16::from(b'\r')) { b"\r\n" } else { b"\n" })
    }

    /// Returns the next entry with its number. Without `--null`, empty lines are counted but skipped.
    fn next(&mut self) -> io::Result<Option<InputLine>> {
        loop {
            let Some(mut text) = self.entry()? else { return Ok(None) };
            let is_whole = text.len() <= LINE_MAX;
            self.number += 1;
            if !self.is_null {
                strip_marks(&mut text);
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
            return Ok(Some(InputLine { number: self.number, text, refusal }));
        }
    }

    /// Returns the next entry. An entry longer than [`LINE_MAX`] is truncated.
    fn entry(&mut self) -> io::Result<Option<Vec<u8>>> {
        let (mut units, mut ending) = (Vec::new(), None);
        while let Some(unit) = self.next_unit()? {
            ending = u8::try_from(unit).ok().filter(|byte| self.endings.contains(byte));
            if ending.is_some() {
                break;
            }
            if units.len() <= LINE_MAX {
                units.push(unit);
            }
        }
        let text: Vec<u8> = match self.encoding {
            Encoding::Bytes => units.iter().map(|unit| unit.to_le_bytes()[0]).collect(),
            Encoding::Utf16 { .. } => String::from_utf16_lossy(&units).into_bytes(),
        };
        Ok((ending.is_some() || !text.is_empty()).then_some(text))
    }

    fn next_unit(&mut self) -> io::Result<Option<u16>> {
        self.read_ahead.pop_front().map_or_else(|| self.read_unit(), |unit| Ok(Some(unit)))
    }

    /// Reads a byte, or a unit of UTF-16.
    fn read_unit(&mut self) -> io::Result<Option<u16>> {
        let Some(first) = self.source.next().transpose()? else { return Ok(None) };
        let Encoding::Utf16 { is_little } = self.encoding else { return Ok(Some(first.into())) };
        let decode = if is_little { u16::from_le_bytes } else { u16::from_be_bytes };
        Ok(self.source.next().transpose()?.map(|second| decode([first, second])))
    }
}

const UTF8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];

/// The byte order marks of UTF-8 and UTF-16.
const BOMS: [&[u8]; 3] = [UTF8_MARK, &[0xff, 0xfe], &[0xfe, 0xff]];

/// The length of the longest mark.
const BOM_LEN: usize = 3;

/// Maximum length of an entry, because it becomes one argument of a program.
pub(super) const LINE_MAX: usize = WORD_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    fn all(input: &[u8], is_null: bool) -> Vec<InputLine> {
        let mut lines = Vec::new();
        let take = |line| {
            lines.push(line);
            true
        };
        for_each(input, is_null, |_| {}, take).expect("it can be read");
        lines
    }

    fn texts(input: &[u8], is_null: bool) -> Vec<Vec<u8>> {
        let good = all(input, is_null).into_iter().filter(|line| line.refusal.is_none());
        good.map(|line| line.text).collect()
    }

    #[test]
    fn the_last_line_needs_no_end_and_empty_ones_are_no_entries() {
        assert_eq!(texts(b"a\n\nb", false), [b"a", b"b"]);
        assert_eq!(all(b"a\n\nb\n", false)[1].number, 3, "they count");
        assert_eq!(texts("a\n\u{feff}b\n".as_bytes(), false), [b"a", b"b"], "joined lists have several marks");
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
    fn a_list_is_the_same_with_each_line_end_and_encoding() {
        let mut seed = 1_u32;
        let mut below = |limit: usize| {
            seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (seed >> 16) as usize % limit
        };
        // In UTF-16, the last two have the bytes of LF and CR.
        let letters = ['a', ' ', '\u{e9}', '\u{10a}', '\u{d0d}'];
        for _ in 0..200 {
            let names: Vec<String> =
                (0..below(9)).map(|_| (0..below(4)).map(|_| letters[below(5)]).collect()).collect();
            let filled = (1..).zip(&names).filter(|(_, name)| !name.is_empty());
            let expected: Vec<_> =
                filled.map(|(number, name)| InputLine { number, text: name.clone().into(), refusal: None }).collect();
            for ending in ["\n", "\r\n", "\r"] {
                let text = names.join(ending);
                let wide =
                    |encode: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(encode).collect();
                for input in [wide(u16::to_le_bytes), wide(u16::to_be_bytes), text.clone().into_bytes()] {
                    assert_eq!(all(&input, false), expected, "{input:?}");
                }
            }
        }
        assert_eq!(texts(&[&b"a"[..], &vec![b'\r'; 2 * LINE_MAX], b"b\n"].concat(), false), [b"a", b"b"]);
    }

    #[test]
    fn a_carriage_return_within_a_line_is_kept_and_named() {
        let (input, mut warning) = (&b"a\r\nb\rc\n"[..], String::new());
        assert_eq!(texts(input, false), [&b"a"[..], b"b\rc"]);
        for_each(input, false, |text| warning.push_str(text), |_| true).unwrap();
        assert!(warning.starts_with("line 2 contains a carriage return"), "{warning}");
    }

    #[test]
    fn names_are_bytes_and_with_null_they_may_hold_anything_else() {
        assert_eq!(texts(b"\xff\xe9\nb\n", false), [&b"\xff\xe9"[..], b"b"]);
        assert_eq!(texts(b"\xef\xbb\xbfa\nb\r\0c\0", true), [&b"\xef\xbb\xbfa\nb\r"[..], b"c"]);
    }

    #[test]
    fn an_entry_that_no_program_takes_does_not_end_the_others() {
        let mut input = vec![b'x'; LINE_MAX + 10];
        input.extend(b"\na\0b\0\nnext\n");
        let lines = all(&input, false);
        let refused: Vec<&str> = lines.iter().filter_map(|line| line.refusal.as_deref()).collect();
        assert!(refused[0].contains("longer") && refused[1].contains("--null"), "{refused:?}");
        assert_eq!((lines.len(), &lines[2].text[..], lines[2].number), (3, &b"next"[..], 3));
    }
}
