//! String helpers: short quotations of a client's input for errors, the removal of terminal escape sequences, and
//! hexadecimal digits.

use std::borrow::Cow;

/// The greatest length of the text of a refusal as a client sees it, in bytes.
pub const MAX_REFUSAL: usize = 2 * 1024;

/// The greatest length of an input that a message quotes, in bytes before it is escaped.
pub const MAX_QUOTE: usize = 200;

/// Shortens a string to at most `limit` bytes. A shortened string always contains the mark `…`, which has three bytes,
/// even if `limit` is smaller.
///
/// The mark replaces the middle of a longer text. A message that quotes an input thus keeps the words on both sides.
#[must_use]
pub fn abridged(text: &str, limit: usize) -> Cow<'_, str> {
    if text.len() <= limit {
        return Cow::Borrowed(text);
    }
    let half = limit.saturating_sub(MARK.len()) / 2;
    let (head, tail) = (text.floor_char_boundary(half), text.ceil_char_boundary(text.len() - half));
    Cow::Owned([&text[..head], MARK, &text[tail..]].concat())
}

/// Returns a string that was written for a terminal without its escape sequences, such as those for colours and links.
///
/// Of a line with carriage returns, only the last part remains that is not empty. All lines remain, and so do other
/// control characters. Call this before a string is cut, because the end of a sequence looks like text.
#[must_use]
pub fn plain(text: &str) -> Cow<'_, str> {
    if !text.contains([ESCAPE, '\r']) {
        return Cow::Borrowed(text);
    }
    let visible = |line: &str| line.rsplit('\r').map(without_sequences).find(|part| !part.is_empty());
    Cow::Owned(text.split('\n').map(|line| visible(line).unwrap_or_default()).collect::<Vec<_>>().join("\n"))
}

fn without_sequences(line: &str) -> String {
    let mut parts = line.split(ESCAPE);
    parts.next().into_iter().chain(parts.map(after_sequence)).collect()
}

/// Skips the sequence at the beginning of a string that follows [`ESCAPE`] and has no further one.
fn after_sequence(text: &str) -> &str {
    // A control string, such as a title, ends with a bell or with the next sequence.
    if text.starts_with([']', 'P', 'X', '^', '_']) {
        return text.split_once('\x07').map_or("", |(_, rest)| rest);
    }
    // Other sequences have parameter and intermediate bytes from these ASCII ranges, and then one final byte (ECMA-48).
    let rest = match text.strip_prefix('[') {
        Some(parameters) => parameters.trim_start_matches(|sign: char| matches!(sign, ' '..='?')),
        None => text.trim_start_matches(|sign: char| matches!(sign, ' '..='/')),
    };
    rest.strip_prefix(|last: char| last.is_ascii_graphic()).unwrap_or(rest)
}

/// Returns two hexadecimal digits for each byte, in lower case.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the bytes that [`hex`] has encoded, or `None` if the text is not pairs of hexadecimal digits.
#[must_use]
pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let value = |digit: &u8| char::from(*digit).to_digit(16);
    digits.as_bytes().chunks(2).map(|pair| u8::try_from(value(&pair[0])? * 16 + value(pair.get(1)?)?).ok()).collect()
}

const MARK: &str = "…";

const ESCAPE: char = '\x1b';

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dice::Dice;

    #[test]
    fn a_plain_line_has_its_last_part_and_no_unfinished_sequence() {
        for (text, expected) in [
            ("10 %\r100 %\r\x1b[K\nnext\r\n", "100 %\nnext\n"),
            ("cut\x1b[1;3", "cut"),
            ("\x1b]0;endless title\nerror", "\nerror"),
            ("\x1bü\t[31m\x1b", "ü\t[31m"),
        ] {
            assert_eq!(plain(text), expected, "{text:?}");
        }
    }

    #[test]
    fn the_words_between_any_sequences_remain() {
        let sequences = ["[m", "[1;31m", "[38:5:9m", "[?25l", "[2 q", "(B", "7", "]0;ü\x07", "]8;;a\x1b\\", "Pq\x1b\\"];
        let mut dice = Dice(1);
        for _ in 0..500 {
            let words = [(); 8].map(|()| pick(&mut dice, &["", "m", "[1", "ü", " ", "\n", "\\", "\x07"]));
            let text = words.map(|word| format!("{word}\x1b{}", pick(&mut dice, &sequences))).concat();
            assert_eq!(plain(&text), words.concat(), "{text:?}");
        }
    }

    #[test]
    fn any_text_becomes_plain_and_keeps_its_lines() {
        let (signs, mut dice) = (["\x1b", "\x1b[", "]", "(", "1", "m", "🦀", "\x07", "\r", "\n"], Dice(2));
        for _ in 0..2_000 {
            let text = [(); 16].map(|()| pick(&mut dice, &signs)).concat();
            let shown = plain(&text);
            assert!(!shown.contains([ESCAPE, '\r']), "{text:?}");
            assert_eq!(shown.matches('\n').count(), text.matches('\n').count(), "{text:?}");
        }
    }

    fn pick(dice: &mut Dice, texts: &[&'static str]) -> &'static str {
        texts[usize::try_from(dice.below(texts.len() as u64)).unwrap()]
    }

    #[test]
    fn only_pairs_of_hexadecimal_digits_are_decoded() {
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        assert_eq!(from_hex(&hex(&bytes)), Some(bytes));
        for invalid in ["a", "+a", "0g", "é"] {
            assert_eq!(from_hex(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_long_text_loses_its_middle() {
        assert_eq!(abridged("no key `abcdefghijkl` here", 26), "no key `abcdefghijkl` here");
        assert_eq!(abridged("no key `abcdefghijkl` here", 21), "no key `a…jkl` here");
    }

    #[test]
    fn no_character_is_split() {
        let text = "ü🦀€".repeat(9);
        for limit in 0..=text.len() {
            assert!(abridged(&text, limit).len() <= limit.max(MARK.len()), "{limit}");
        }
    }
}
