//! Detects the rows at which another file begins, in a table that was concatenated with `cat *.csv`.
//!
//! A repeated header must not run as a row. But data may equal a header such as `word` or `x,y`. So a row counts as a
//! header only after a byte order mark, or if the header has at least two *words*: names with more than one letter.

use std::collections::BTreeSet;

use api::diagnostic::Diagnostic;

use super::table::{InputRow, ONE_BY_ONE, invalid};
use crate::tasks::map::lines::UTF8_MARK;

/// The detector for the rows of one table.
pub(super) struct JoinedFileDetector {
    header: Vec<String>,
    /// The names of the header that have several letters.
    words: BTreeSet<String>,
    /// The number of cells in the previous row.
    width: Option<usize>,
}

/// A sign that files were joined at a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum JoinedFileSign {
    /// The row is a header, and does not run.
    Header,
    /// The row resembles the header, but runs because it may be data.
    PossibleHeader,
    /// The row follows a byte order mark, and has another number of cells than the previous row.
    OtherWidth,
    /// The row contains a byte order mark, so the previous file may have lacked its final newline.
    WithinRow,
}

impl JoinedFileDetector {
    pub(super) fn new(header: &[String]) -> Self {
        let header = names(header.iter().map(String::as_bytes));
        let words = header.iter().filter(|name| name.matches(char::is_alphabetic).count() > 1).cloned().collect();
        Self { header, words, width: None }
    }

    /// Examines the next row. `is_new_file` is true if it follows a byte order mark. A header with other columns is an
    /// error, because later cells would get the wrong names.
    pub(super) fn find(&mut self, row: &InputRow, is_new_file: bool) -> Result<Option<JoinedFileSign>, Diagnostic> {
        let cells = names(row.cells.iter().map(Vec::as_slice));
        let has_other_width = self.width.replace(row.cells.len()).is_some_and(|width| width != row.cells.len());
        let is_in_row = |word: &String| cells.contains(word);
        let has_all_words = self.words.len() > 1 && self.words.iter().all(is_in_row);
        if !self.header.is_empty() && cells == self.header {
            return Ok(Some(if is_new_file || has_all_words {
                JoinedFileSign::Header
            } else {
                JoinedFileSign::PossibleHeader
            }));
        }

        // Another file may have another separator, too. So `parts` are the cells, split at every usual separator.
        let parts = names(row.cells.iter().flat_map(|cell| cell.split(|byte| b",;\t".contains(byte))));
        let words_found = self.words.iter().filter(|word| parts.contains(word) || is_in_row(word)).count();
        // The row differs from the header, but each of three signs shows that it is a header too.
        let begins_file_with_word = is_new_file && words_found > 0;
        let has_only_words = words_found > 1 && words_found == parts.len();
        if has_all_words || begins_file_with_word || has_only_words {
            return Err(invalid(row.line.number, "it is a header that differs from the first").hint(ONE_BY_ONE));
        }

        // The remaining signs only cause a warning.
        if row.line.text.windows(UTF8_MARK.len()).any(|bytes| bytes == UTF8_MARK) {
            return Ok(Some(JoinedFileSign::WithinRow));
        }
        // At least half of the row's parts are words of the header.
        if words_found > 0 && 2 * words_found >= parts.len() {
            return Ok(Some(JoinedFileSign::PossibleHeader));
        }
        Ok((is_new_file && has_other_width).then_some(JoinedFileSign::OtherWidth))
    }
}

impl JoinedFileSign {
    pub(super) fn warning(self, line: u64) -> String {
        let what = match self {
            Self::Header => "repeats the header; all such lines are skipped",
            Self::PossibleHeader => "looks like a header, but runs because it may be data",
            Self::OtherWidth => "begins a file with another number of columns, or with another separator",
            Self::WithinRow => "contains a byte order mark; if files were joined, one of them lacks its final newline",
        };
        format!("line {line} {what}")
    }
}

/// Returns cells as names to compare: trimmed, in lower case, and without empty ones at the end.
fn names<'a>(cells: impl Iterator<Item = &'a [u8]>) -> Vec<String> {
    let mut names: Vec<String> = cells.map(|cell| String::from_utf8_lossy(cell).trim().to_lowercase()).collect();
    names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
    names
}
