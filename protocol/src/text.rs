//! Texts made from data: short quotations of a client's input for errors, and hexadecimal digits.

use std::borrow::Cow;

/// The greatest length of the text of a refusal as a client sees it, in bytes.
pub const MAX_REFUSAL: usize = 2 * 1024;

/// The greatest length of an input that a message quotes, in bytes before it is escaped.
pub const MAX_QUOTE: usize = 200;

/// Returns the text with at most `limit` bytes, but at least the three of the mark `…`.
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

#[cfg(test)]
mod tests {
    use super::*;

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
