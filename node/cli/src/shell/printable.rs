//! Lines for a terminal: with the colours of this program, and without any other control character.
//!
//! A verb builds a line from its own words, painted pieces and texts of users. So a painted piece cannot hold the escape
//! sequence of its colour: a user could write the same one. It holds a random mark, and [`printable`] turns only that into
//! a colour.
//!
//! # Invariants
//!
//! * Every line for people passes [`printable`] once, in the function that writes it. `protocol/tests/tidy.rs` lists the
//!   files that may write in another way.

use std::path::Path;
use std::sync::LazyLock;

use anstyle::{AnsiColor, Style};
use api::escaping;

/// The meaning of a piece of text, which decides its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Paint {
    /// All is well.
    Good,
    /// Something is wrong.
    Bad,
    /// Something is unusual.
    Odd,
    /// Less important.
    Dim,
    /// A heading.
    Head,
}

impl Paint {
    /// Returns a text between the marks that begin and end this colour.
    pub(crate) fn around(self, text: &str) -> String {
        format!("{mark}{}{text}{mark}{RESET}", self as u8, mark = *MARK)
    }

    fn style(self) -> Style {
        match self {
            Self::Good => Style::new().fg_color(Some(AnsiColor::Green.into())),
            Self::Bad => Style::new().fg_color(Some(AnsiColor::Red.into())).bold(),
            Self::Odd => Style::new().fg_color(Some(AnsiColor::Yellow.into())),
            Self::Dim => Style::new().dimmed(),
            Self::Head => Style::new().bold(),
        }
    }
}

/// Returns a line with its colours, and with escapes in place of its control characters.
pub(crate) fn printable(line: &str) -> String {
    let mut printable = String::with_capacity(line.len());
    for (code, text) in pieces(line) {
        printable.extend(code.map(sequence));
        printable.push_str(&escaping::line(text));
    }
    printable
}

/// Returns the number of characters that [`printable`] shows of a text.
pub(crate) fn width(text: &str) -> usize {
    pieces(text).map(|(_, text)| escaping::line(text).chars().count()).sum()
}

/// Returns a text without its tokens and secrets. An error may quote one that the user has put in the wrong place.
pub fn without_secrets(text: &str) -> String {
    let is_code = |char: char| char.is_ascii_alphanumeric() || "-_".contains(char);
    let hide = |piece: &str| {
        let word = piece.trim_end_matches(|char| !is_code(char));
        let secret = word.match_indices("tenure-").find(|(at, _)| security::is_secret_text(Path::new(&word[*at..])));
        secret.map_or_else(|| piece.to_owned(), |(at, _)| format!("{}(hidden){}", &word[..at], &piece[word.len()..]))
    };
    text.split_inclusive(|char| !is_code(char)).map(hide).collect()
}

/// Splits a line at its marks. Each piece but the first comes with the character after its mark.
fn pieces(line: &str) -> impl Iterator<Item = (Option<char>, &str)> {
    line.split(MARK.as_str()).enumerate().map(|(place, piece)| {
        let mut chars = piece.chars();
        (if place == 0 { None } else { chars.next() }, chars.as_str())
    })
}

/// Returns the escape sequence for the character after a mark.
fn sequence(code: char) -> String {
    let paint = PAINTS.into_iter().find(|paint| code.to_digit(10) == Some(*paint as u32));
    paint.map_or_else(|| anstyle::Reset.to_string(), |paint| paint.style().to_string())
}

const PAINTS: [Paint; 5] = [Paint::Good, Paint::Bad, Paint::Odd, Paint::Dim, Paint::Head];

/// The mark of a colour. The number of a [`Paint`] or [`RESET`] follows it. It is never printed, so no user knows it.
static MARK: LazyLock<String> = LazyLock::new(|| format!("\x1b{:032x}", rand::random::<u128>()));

const RESET: char = '.';

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_colours_of_this_program_reach_the_terminal() {
        let line = format!("\x1b[32ma {}\n", Paint::Good.around("b\x1b[0m"));
        assert_eq!(printable(&line), "\\u{1b}[32ma \x1b[32mb\\u{1b}[0m\x1b[0m\\n");
        for paint in PAINTS {
            assert_eq!(printable(&paint.around("a")), format!("{}a\x1b[0m", paint.style()));
        }
    }

    #[test]
    fn tokens_and_secrets_are_hidden_and_names_stay() {
        let (token, secret) = (security::Token::generate(), security::Secret::generate().to_text());
        let text = format!("ü `https://a:{}@b` --x={} tenure-token-ci.txt", token.as_str(), *secret);
        assert_eq!(without_secrets(&text), "ü `https://a:(hidden)@b` --x=(hidden) tenure-token-ci.txt");
    }

    #[test]
    fn escapes_have_a_width_and_colours_have_none() {
        assert_eq!(width(&Paint::Bad.around("grün\n")), 6);
    }
}
