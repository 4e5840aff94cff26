//! The command of a run, with `{}` as the place for the line.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use sdk::handler::word::Word;

/// A command with places for a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template {
    words: Vec<Vec<u8>>,
}

impl Template {
    /// Creates a template from the arguments of a command. If none of them contains `{}`, the line becomes the last
    /// argument.
    pub(super) fn new(words: Vec<OsString>) -> Self {
        let mut words: Vec<Vec<u8>> = words.into_iter().map(OsString::into_vec).collect();
        if !words.iter().any(|word| place(word).is_some()) {
            words.push(PLACE.into());
        }
        Self { words }
    }

    /// Returns the command for this line. The line stays one argument, whatever it contains, because no shell splits
    /// it.
    pub(super) fn fill(&self, line: &[u8]) -> Vec<Word> {
        self.words.iter().map(|word| Word(OsString::from_vec(replaced(word, line)))).collect()
    }

    /// Returns the number of bytes in the arguments without a line.
    pub(super) fn size(&self) -> usize {
        self.words.iter().map(Vec::len).sum()
    }
}

fn place(word: &[u8]) -> Option<usize> {
    word.windows(PLACE.len()).position(|part| part == PLACE)
}

fn replaced(mut word: &[u8], line: &[u8]) -> Vec<u8> {
    let mut filled = Vec::with_capacity(word.len() + line.len());
    while let Some(at) = place(word) {
        filled.extend_from_slice(&word[..at]);
        filled.extend_from_slice(line);
        word = &word[at + PLACE.len()..];
    }
    filled.extend_from_slice(word);
    filled
}

const PLACE: &[u8] = b"{}";

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(words: &[&str], line: &str) -> Vec<String> {
        let filled = Template::new(words.iter().map(OsString::from).collect()).fill(line.as_bytes());
        filled.into_iter().map(|word| word.0.into_string().unwrap()).collect()
    }

    #[test]
    fn the_line_stands_where_the_braces_stood() {
        assert_eq!(fill(&["cp", "{}", "{}.bak{}"], "a b"), ["cp", "a b", "a b.baka b"]);
    }

    #[test]
    fn without_braces_the_line_goes_last() {
        assert_eq!(fill(&["echo", "-n"], "$(rm)"), ["echo", "-n", "$(rm)"]);
    }

    #[test]
    fn braces_in_a_line_are_left_alone() {
        assert_eq!(fill(&["echo", "{}", "x"], "{}"), ["echo", "{}", "x"]);
    }

    #[test]
    fn a_line_that_is_no_text_stays_as_it_is() {
        let filled = Template::new(vec!["cat".into()]).fill(b"caf\xe9");
        assert_eq!(filled[1].0.clone().into_vec(), b"caf\xe9");
    }
}
