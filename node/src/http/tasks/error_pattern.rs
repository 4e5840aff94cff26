//! Patterns of errors: the words that tasks share if they fail for the same reason with different inputs.
//!
//! For example, `no file '/a/1.jpg'` and `no file '/a/2.jpg'` both have the pattern `no file …`. The lists of dead
//! tasks and of the members of a job group failures by their pattern, so that an operator sees one reason with a count,
//! and not a thousand messages.

use tenure_protocol::text::plain;

/// Returns an error as plain text, with `…` in the place of its quoted strings, paths, addresses, numbers and ids.
///
/// A number that tells the reason stays, as in `exit code 2` or `HTTP 503`.
pub(super) fn pattern_of(error: &str) -> String {
    let unquoted = without_quoted(&plain(error));
    let mut previous = "";
    let words = unquoted.split_whitespace().map(|word| {
        let bare_word = word.trim_matches(|character: char| "()[]{}<>,:;.!?".contains(character));
        let is_kept = is_code(std::mem::replace(&mut previous, bare_word), bare_word) || !is_variable(bare_word);
        if is_kept { word.to_owned() } else { word.replacen(bare_word, ELLIPSIS, 1) }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns the text with `…` in the place of each quoted string, including its quotes.
fn without_quoted(mut rest: &str) -> String {
    let mut text = String::new();
    while let Some(character) = rest.chars().next() {
        rest = &rest[character.len_utf8()..];
        // An apostrophe within a word begins no quotation.
        let quotes = QUOTES.iter().find(|(opening, _)| *opening == character && !text.ends_with(char::is_alphanumeric));
        match quotes.and_then(|(_, closing)| rest.split_once(*closing)) {
            Some((_, after)) => {
                text.push_str(ELLIPSIS);
                rest = after;
            }
            None => text.push(character),
        }
    }
    text
}

/// Returns true if `word` is a small number that follows a word such as `code` or `HTTP`.
fn is_code(previous: &str, word: &str) -> bool {
    let is_small_number = word.len() <= 3 && word.bytes().all(|byte| byte.is_ascii_digit());
    is_small_number && BEFORE_CODES.iter().any(|known| previous.to_ascii_lowercase().ends_with(known))
}

/// Returns true if a word probably differs between tasks, like a number, a path or an address. The name of an
/// exception's type does not, although it may contain dots and digits.
fn is_variable(word: &str) -> bool {
    let is_type = word.ends_with("Error") || word.ends_with("Exception");
    !is_type && word.contains(|character: char| character.is_ascii_digit() || "/\\@.".contains(character))
}

const ELLIPSIS: &str = "…";

const QUOTES: [(char, char); 5] = [('\'', '\''), ('"', '"'), ('`', '`'), ('‘', '’'), ('“', '”')];

/// The endings of the words that precede a code.
const BEFORE_CODES: [&str; 6] = ["code", "errno", "error", "http", "signal", "status"];

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn the_input_goes_and_the_reason_stays() {
        for (error, pattern) in [
            ("exit code 1: gzip: cat.png: No such file", "exit code 1: gzip: …: No such file"),
            ("OSError: [Errno 2] can't open 'my cat'", "OSError: [Errno 2] can't open …"),
            ("urllib3.HTTPError: 503 for https://shop.test/a", "urllib3.HTTPError: 503 for …"),
            ("row 17 of order 9f3a-77 is empty.", "row … of order … is empty."),
            ("no mail to ada@shop (\"full\")", "no mail to … (…)"),
            ("\x1b[1;31mno space left\x1b[0m", "no space left"),
            ("a lone ' stays", "a lone ' stays"),
        ] {
            assert_eq!(pattern_of(error), pattern);
        }
    }

    #[test]
    fn the_pattern_of_any_text_is_no_longer_and_has_no_path() {
        let (characters, mut random) = (Vec::from_iter("aä7 \n/.:('\"‘’…".chars()), StdRng::seed_from_u64(1));
        for _ in 0..2_000 {
            let error: String = (0..20).map(|_| characters[random.random_range(..characters.len())]).collect();
            let pattern = pattern_of(&error);
            assert!(pattern.chars().count() <= 20 && !pattern.contains(['/', '7']), "{error:?}: {pattern:?}");
        }
    }
}
