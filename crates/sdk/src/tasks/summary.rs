//! The summary of a task: one line that distinguishes it from other tasks of its type.
//!
//! Lists of tasks show it. The details of a task contain only the beginning of its input, so the JSON array with the
//! words of a command may be cut anywhere, even within a character. This module reads as much of it as is complete.

use std::ffi::OsString;

use serde::de::{DeserializeOwned, IgnoredAny};
use tenure_api::escaping::is_control;
use tenure_api::text::truncated;
use tenure_api::types::Schedule;
use tenure_protocol::access::EXEC;
use tenure_state::TaskDetails;

use crate::handler::word::Word;

/// Returns the beginning of a task's command or input, if the details have it.
#[must_use]
pub fn summarize(task: &TaskDetails) -> Option<String> {
    let start = task.input_start.as_deref()?;
    let text = if task.definition.spec.kind == EXEC {
        command_line(start)?
    } else {
        truncated(&String::from_utf8_lossy(arguments_in(start)), SUMMARY_MAX)
    };
    Some(text.replace(is_control, " "))
}

/// Returns the named arguments in the beginning of a call from Python, or else the whole input. All such calls begin
/// with the same words, which would fill a narrow column.
pub(super) fn arguments_in(input: &[u8]) -> &[u8] {
    let Some(rest) = input.strip_prefix(br#"{"$tenure": "call", "kwargs": "#) else { return input };
    // Further fields of the call may follow the arguments, unless these are cut.
    let mut json = CutJson(rest);
    if json.take::<IgnoredAny>().is_some() { &rest[..rest.len() - json.0.len()] } else { rest }
}

/// Returns the command in the beginning of a JSON array of words, followed by `...` if it is cut.
fn command_line(array: &[u8]) -> Option<String> {
    let mut json = CutJson(array);
    json.skip(b'[')?;
    let mut words = Vec::new();
    while let Some(Word(word)) = json.take::<Word>() {
        words.push(word);
        if json.skip(b',').is_none() {
            break;
        }
    }
    if json.skip(b']').is_some() {
        return Some(Schedule::command_line(words.iter()));
    }
    words.extend(json.open_string().map(OsString::from));
    Some(Schedule::command_line(words.iter()) + "...")
}

/// The unread part of a JSON text that may end anywhere.
struct CutJson<'a>(&'a [u8]);

impl CutJson<'_> {
    /// Reads this punctuation, if it comes next.
    fn skip(&mut self, mark: u8) -> Option<()> {
        self.0 = self.0.trim_ascii_start().strip_prefix(&[mark])?;
        Some(())
    }

    /// Reads the next value, if it is complete.
    fn take<T: DeserializeOwned>(&mut self) -> Option<T> {
        let rest = self.0;
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<T>();
        let value = values.next()?.ok()?;
        self.0 = &rest[values.byte_offset()..];
        Some(value)
    }

    /// Returns the beginning of the string within which the text was cut. It appends the closing quote, and drops up to
    /// one incomplete character until the string parses.
    fn open_string(&self) -> Option<String> {
        let closed_at =
            |end: usize| serde_json::from_slice::<String>(&[&self.0[..end], b"\"".as_slice()].concat()).ok();
        (0..=self.0.len()).rev().take(CHARACTER_MAX).find_map(closed_at).filter(|text| !text.is_empty())
    }
}

/// The longest summary, in bytes. With the mark of a cut, it is within the 256 bytes that the cluster stores.
pub(super) const SUMMARY_MAX: usize = 250;

/// The longest form of one character in JSON, in bytes: an escaped surrogate pair.
const CHARACTER_MAX: usize = 12;

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;

    use super::*;

    #[test]
    fn a_call_from_python_shows_only_its_arguments() {
        for (input, shown) in [
            (r#"{"$tenure": "call", "kwargs": {"n": 7}}"#, r#"{"n": 7}"#),
            (r#"{"$tenure": "call", "kwargs": {"n": 7"#, r#"{"n": 7"#),
            (r#"{"$tenure": "call", "kwargs": {"n": 7}, "declared": ["n"]}"#, r#"{"n": 7}"#),
            (r#"{"$tenure": "call", "kwargs": {"n": 7}, "decl"#, r#"{"n": 7}"#),
            (r#"{"$tenure": "call", "kwargs": {"n": {"m": 7}"#, r#"{"n": {"m": 7}"#),
            (r#"{"n": 7}"#, r#"{"n": 7}"#),
        ] {
            assert_eq!(arguments_in(input.as_bytes()), shown.as_bytes(), "{input}");
        }
    }

    #[test]
    fn a_cut_word_keeps_its_whole_characters() {
        for (array, line) in [
            (r#"["sh","-c","echo hi"]"#, Some("sh -c 'echo hi'")),
            (r#"["sh","-c","echo h\ud83e\udd8"#, Some("sh -c 'echo h'...")),
            (r#"["sh",""#, Some("sh...")),
            (r#"{"env":{"command":["a"]},"#, None),
        ] {
            assert_eq!(command_line(array.as_bytes()).as_deref(), line, "{array}");
        }
    }

    #[test]
    fn any_beginning_of_an_array_shows_a_beginning_of_its_command() {
        let words = [r#""ls""#, r#" "a b" "#, r#""\"],""#, r#""ü\\""#, r#""\ud83e\udd80""#, r#"{"base64":"/w=="}"#];
        let mut random = StdRng::seed_from_u64(1);
        let mut draw = |parts: &[&'static str]| *parts.choose(&mut random).unwrap();
        for _ in 0..100 {
            let command = [draw(&words), draw(&words), draw(&words)].join(",");
            let text = format!("[{command}]");
            let all: Vec<Word> = serde_json::from_str(&text).unwrap();
            let whole = Schedule::command_line(all.iter().map(|word| &word.0));
            assert_eq!(command_line(text.as_bytes()).as_ref(), Some(&whole));
            for line in (0..text.len()).filter_map(|end| command_line(&text.as_bytes()[..end])) {
                let is_start = |start: &str| whole.replace('\'', "").starts_with(&start.replace('\'', ""));
                assert!(line == whole || line.strip_suffix("...").is_some_and(is_start), "{line} of {text}");
            }
        }
    }
}
