//! Lines for a terminal: with the colours of this program, and without any other control character.
//!
//! A command builds a line from its own words, coloured pieces and strings from users. A coloured piece cannot contain
//! its escape sequence directly, because a user's string could contain the same one. Instead it contains a random mark,
//! and [`printable`] turns only that mark into a colour.
//!
//! # Invariants
//!
//! * Every line for people passes [`printable`] once, in the function that writes it. `crates/protocol/tests/tidy.rs` lists the
//!   files that may write in another way.

use std::sync::LazyLock;

use anstyle::{AnsiColor, Style};
use tenure_api::escaping;
use unicode_width::UnicodeWidthStr as _;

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
    /// Returns `text` between the marks that begin and end this colour.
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

/// Returns the number of terminal columns that `text` takes after [`printable`].
pub(crate) fn width(text: &str) -> usize {
    pieces(text).map(|(_, text)| escaping::line(text).width()).sum()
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
    fn escapes_have_a_width_and_colours_have_none() {
        assert_eq!(width(&Paint::Bad.around("grün\n")), 6);
    }

    #[test]
    fn a_wide_character_takes_two_columns_and_a_combining_one_none() {
        assert_eq!((width("日本"), width("u\u{308}")), (4, 1));
    }
}
