//! Splits the text of a table into rows and cells, with a known separator.
//!
//! A *line* is a line of the file, and a *row* spans several lines if a quoted cell contains line breaks.
//!
//! The parser of `csv_core` accepts any input: it drops misplaced quotes, and an open quote takes all later rows into
//! its cell. So each cell is compared with its text. For example, the parser reads `"a"b` as the cell `ab`. That cell
//! would be written as `"ab"`, which differs from the text, so it is an error.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use tenure_api::diagnostic::{Code, Diagnostic};

use crate::tasks::map::lines::LINE_MAX;

/// The way in which a table writes its cells.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CellSyntax {
    pub(super) quoting: Quoting,
    /// True if blanks around cells are removed.
    pub(super) trims: bool,
}

/// The use of quotes to enclose cells. Spreadsheets write them with every separator, but `cut` and most databases do
/// not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Quoting {
    /// Quotes enclose cells, as the user has said with `--csv`.
    #[default]
    Certain,
    /// Quotes probably enclose cells. If they are plain text, two of them could merge several rows into one cell, so a
    /// cell that looks like several rows is an error.
    Assumed,
    /// Quotes are ordinary characters.
    Off,
}

/// A row of a table.
#[derive(Debug)]
pub(super) struct Row<'a> {
    /// The line in which the row begins, counted from 1.
    pub(super) line: u64,
    /// The text of the row, without its line end.
    pub(super) text: &'a str,
    pub(super) cells: Vec<String>,
}

/// The rows of a table that have a cell with more than blanks. An error is the last item.
pub(super) struct Rows<'a> {
    /// The unread text. It ends with a line end.
    rest: &'a str,
    /// The line in which `rest` begins.
    line: u64,
    separator: char,
    syntax: CellSyntax,
    parser: Reader,
    /// The parser's output, which is the content of one cell.
    buffer: Vec<u8>,
}

impl<'a> Rows<'a> {
    /// Begins to read a table that ends with a line end.
    pub(super) fn new(text: &'a str, separator: u8, syntax: CellSyntax) -> Self {
        let parser = ReaderBuilder::new().delimiter(separator).quoting(syntax.quoting != Quoting::Off).build();
        Self { rest: text, line: 1, separator: separator.into(), syntax, parser, buffer: vec![0; LINE_MAX + 1] }
    }

    /// Reads one row and its line end.
    fn read_row(&mut self) -> Result<Row<'a>, Diagnostic> {
        let (start, line, mut cells) = (self.rest, self.line, Vec::new());
        // The parser would skip a blank line and continue with the next one.
        let mut has_ended = start.trim_start_matches([' ', '\t']).starts_with(LINE_ENDS);
        if has_ended {
            self.rest = &start.trim_start_matches([' ', '\t'])[1..];
        }
        while !has_ended {
            let (cell, is_last) = self.read_cell()?;
            cells.push(cell);
            has_ended = is_last;
        }

        let (text, ending) = start.split_at(start.len() - self.rest.len() - 1);
        if ending.starts_with("\r\n") {
            self.rest = &self.rest[1..];
        }
        self.line += line_ends(text) + 1;
        match () {
            () if text.len() > LINE_MAX => Err(invalid(line, &format!("it is longer than {LINE_MAX} bytes"))),
            () if text.starts_with('\u{feff}') => {
                Err(invalid(line, "it begins with a byte order mark").hint("run joined files separately"))
            }
            () => Ok(Row { line, text, cells }),
        }
    }

    /// Reads one cell and the character after it. Also returns true if that character ends the row.
    fn read_cell(&mut self) -> Result<(String, bool), Diagnostic> {
        let Self { line, separator, syntax: CellSyntax { quoting, trims }, .. } = *self;
        let is_padding = |c: char| trims && c != separator && (c == ' ' || c == '\t');
        let input = self.rest.trim_start_matches(is_padding);
        let (result, read, written) = self.parser.read_field(input.as_bytes(), &mut self.buffer);
        let ReadFieldResult::Field { record_end } = result else {
            return Err(invalid(line, &format!("a quote is not closed, or a cell is longer than {LINE_MAX} bytes"))
                .hint(QUOTING));
        };
        self.rest = &input[read..];

        // The parser counts the blanks after a closing quote as content.
        let text = input[..read - 1].trim_end_matches(is_padding);
        let padding = read - 1 - text.len();
        let cell = String::from_utf8_lossy(&self.buffer[..written - padding]).into_owned();
        let is_quoted = quoting != Quoting::Off && text.trim_ascii_start().starts_with('"');
        if is_quoted && text != format!("\"{}\"", cell.replace('"', "\"\"")) {
            let hint =
                if text.trim_ascii().len() < text.len() { "--trim removes the spaces around cells" } else { QUOTING };
            return Err(invalid(line, "a cell has text outside its quotes, or a quote is not closed").hint(hint));
        }
        if quoting == Quoting::Assumed && cell.contains(LINE_ENDS) && cell.contains(separator) {
            return Err(invalid(line, "its quotes enclose what may be several rows")
                .hint("add --no-quotes if quotes are plain text, or --csv if this is one cell"));
        }
        Ok((cell, record_end))
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Result<Row<'a>, Diagnostic>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
            match self.read_row() {
                Ok(row) if row.cells.iter().all(|cell| is_blank(cell)) => {}
                Ok(row) => return Some(Ok(row)),
                Err(error) => {
                    self.rest = "";
                    return Some(Err(error));
                }
            }
        }
        None
    }
}

/// Returns the number of line ends in a string, each of which is an LF, a CRLF or a CR.
pub(super) fn line_ends(text: &str) -> u64 {
    (text.matches(LINE_ENDS).count() - text.matches("\r\n").count()) as u64
}

pub(super) fn is_blank(cell: &str) -> bool {
    cell.trim_ascii().is_empty()
}

pub(super) fn invalid(line: u64, why: &str) -> Diagnostic {
    Diagnostic::new(Code::Usage, format!("cannot read line {line}: {why}"))
}

pub(super) const LINE_ENDS: [char; 2] = ['\r', '\n'];

const QUOTING: &str = "quote the whole cell and double the quotes within it, or use --no-quotes with --tsv or --colsep";
