//! Bytes that a user gives to a command: an argument, a file, or standard input.

use std::ffi::OsStr;
use std::io::Read;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::escaping;
pub use tenure_api::text::quoted;
use tenure_api::types::{Encoded, Encoding, coded, encoded};
use tenure_protocol::wire::MAX_VALUE;

use crate::shell::output::or_dash;

/// The source of the bytes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ByteSource {
    /// Bytes from the command line.
    Word(Vec<u8>),
    /// Standard input.
    Stdin,
    /// A file.
    File(PathBuf),
}

/// The short forms that an argument may have: `-` for standard input, and `@FILE` for a file, which only payloads
/// allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShortForms {
    /// `-` alone.
    Stdin,
    /// `-` and `@FILE`.
    StdinAndFile,
    /// None: the argument is taken literally.
    None,
}

impl ByteSource {
    /// Returns the source that `--file` names, or else the source that the argument `word` stands for.
    pub(crate) fn of(word: Option<&OsStr>, file: Option<&Path>, short: ShortForms) -> Option<Self> {
        if let Some(file) = file {
            return Some(if file == "-" { Self::Stdin } else { Self::File(file.to_owned()) });
        }
        let word = word?;
        let file = word.as_bytes().strip_prefix(b"@").map(OsStr::from_bytes);
        Some(match (short, file) {
            (ShortForms::Stdin | ShortForms::StdinAndFile, _) if word == "-" => Self::Stdin,
            (ShortForms::StdinAndFile, Some(file)) => Self::File(file.into()),
            _ => Self::Word(word.as_bytes().to_vec()),
        })
    }

    /// Reads all bytes. A file or standard input may have at most [`MAX_VALUE`] bytes, the limit for a value or a
    /// payload.
    pub(crate) fn read(self) -> Result<Vec<u8>, Diagnostic> {
        self.read_within(MAX_VALUE)
    }

    /// Reads all bytes. A file or standard input may have at most `limit`.
    pub(crate) fn read_within(self, limit: usize) -> Result<Vec<u8>, Diagnostic> {
        match self {
            Self::Word(word) => Ok(word),
            Self::Stdin => read(&mut std::io::stdin().lock(), "stdin", limit),
            Self::File(path) => {
                let name = path.display().to_string();
                let mut file = std::fs::File::open(&path)
                    .map_err(|error| Diagnostic::new(Code::Usage, format!("cannot read {name}: {error}")))?;
                read(&mut file, &name, limit)
            }
        }
    }
}

/// Encodes bytes for a request. They are sent as base64 if they are not UTF-8, or if JSON would make the text much
/// longer.
pub(crate) fn shown(bytes: &[u8]) -> Encoded {
    // JSON needs six bytes for a control character, except for common ones such as tabs and line ends.
    let needs_long_escape = |byte: &&u8| byte.is_ascii_control() && !b"\t\r\n".contains(byte);
    let is_plain = bytes.iter().filter(needs_long_escape).count() <= bytes.len() / 8;
    // `encoded` uses base64 only for bytes that are not UTF-8, whereas `coded` always uses it.
    if is_plain { encoded(bytes) } else { coded(bytes) }
}

/// Returns an encoded value on one line, for people. Control characters are escaped, and base64 is marked.
pub fn cell(value: Option<&str>, encoding: Option<&Encoding>) -> String {
    or_dash(value.map(|text| match encoding {
        Some(Encoding::Base64) => format!("base64:{text}"),
        _ => escaping::line(text).into_owned(),
    }))
}

/// Reads all bytes, or fails if there are more than `limit`. To notice that, it reads one byte more.
fn read(source: &mut dyn Read, name: &str, limit: usize) -> Result<Vec<u8>, Diagnostic> {
    let mut bytes = Vec::new();
    source
        .take(limit as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| Diagnostic::new(Code::Usage, format!("cannot read {name}: {error}")))?;
    if bytes.len() > limit {
        let why = format!("{name} is larger than {limit} bytes");
        return Err(Diagnostic::new(Code::TooLarge, why).hint("store it elsewhere and pass a reference"));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_forms_mean_themselves_behind_dashes() {
        let of = |word: &str, short| ByteSource::of(Some(OsStr::new(word)), None, short).unwrap();
        let word = |word: &str| ByteSource::Word(word.into());
        assert_eq!(of("-", ShortForms::Stdin), ByteSource::Stdin);
        assert_eq!(of("@a", ShortForms::StdinAndFile), ByteSource::File("a".into()));
        assert_eq!((of("@a", ShortForms::Stdin), of("-5", ShortForms::Stdin)), (word("@a"), word("-5")));
        assert_eq!((of("@a", ShortForms::None), of("-", ShortForms::None)), (word("@a"), word("-")));
        assert_eq!(ByteSource::of(None, Some(Path::new("-")), ShortForms::None), Some(ByteSource::Stdin));
        assert_eq!(ByteSource::of(None, None, ShortForms::None), None);
    }

    #[test]
    fn a_payload_larger_than_allowed_is_refused_before_it_is_sent() {
        let error = read(&mut std::io::repeat(b'x'), "stdin", MAX_VALUE).unwrap_err();
        assert_eq!((error.code, error.code.exit()), (Code::TooLarge, 2));
        assert_eq!(
            read(&mut std::io::repeat(b'x').take(MAX_VALUE as u64), "stdin", MAX_VALUE).unwrap().len(),
            MAX_VALUE
        );
    }

    #[test]
    fn bytes_are_sent_in_a_form_that_keeps_them() {
        let (text, base64) = (Some(Encoding::Utf8), Some(Encoding::Base64));
        assert_eq!(shown(b"\x07").1, base64);
        assert_eq!(shown("{\"ü\": 1}\r\n".as_bytes()), (Some("{\"ü\": 1}\r\n".into()), text));
        assert_eq!(shown(&[0xff]), (Some("/w==".into()), base64));
    }
}
