//! The rows of a CSV or TSV file, as spreadsheets save it.
//!
//! `tenure map --csv` runs one task for each row. A *line* is a line of the file, and a *row* spans several lines if a
//! quoted cell contains line breaks. A malformed row gets a *refusal*, the reason why it must not run, and reading
//! continues. The input may be several files that were concatenated, so a byte order mark or a *declaration* such as
//! `sep=;` can also occur in the middle.
//!
//! The parser of `csv_core` accepts any input: it drops misplaced quotes, and an open quote takes all later rows into
//! its cell. So it gets one line at a time, and each row is compared with its text. For example, the parser reads
//! `"a"b` as the cell `ab`. That cell would be written as `"ab"`, which differs from the text, so the row is refused.
//!
//! There are two layers. `DecodedLines` splits the input into lines and converts them to UTF-8. `InputTable::next_row`
//! joins lines into a row (`read_row`), and then checks the row (`refusal`).
//!
//! # Invariants
//!
//! * The cells of a row without a refusal, quoted as in the file, give the text of the row. With `--trim`, that
//!   text lacks the blanks around the cells, too.
//! * A row has the number of the line in which it begins.
//! * If it is uncertain where a row ends, the table ends with an error.

use std::collections::{BTreeSet, VecDeque};
use std::io::Read;

use api::diagnostic::{Code, Diagnostic};
use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use encoding_rs::Encoding;

use crate::tasks::map::lines::{InputLine, InputSplitter, LINE_MAX, UTF8_MARK, strip_marks, unreadable};

/// A table that is read row by row.
pub(super) struct InputTable<R> {
    lines: DecodedLines<R>,
    parser: Reader,
    separator: u8,
    /// The separator in a first line such as `sep=;`.
    declared: Option<u8>,
    quoting: Quoting,
    trims: bool,
    /// The names of the columns, if they were read.
    pub(super) header: Vec<String>,
}

/// The properties of a table that the user has named.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TableDialect {
    pub(super) separator: Option<u8>,
    pub(super) quoting: Quoting,
    /// True if blanks around cells are removed.
    pub(super) trims: bool,
    pub(super) encoding: Option<&'static Encoding>,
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

/// A row with its text.
#[derive(Debug)]
pub(super) struct InputRow {
    /// The text of the whole row, the number of its first line, and its refusal, if it has one.
    pub(super) line: InputLine,
    pub(super) cells: Vec<Vec<u8>>,
}

impl<R: Read> InputTable<R> {
    /// Reads as much as is needed to know the separator.
    pub(super) fn open(source: R, dialect: TableDialect) -> Result<Self, Diagnostic> {
        let mut lines = DecodedLines::new(source, dialect.encoding)?;
        let declared = lines.read_declaration()?;
        let separator = dialect.separator.or(declared).map_or_else(|| lines.find_separator(), Ok)?;
        let parser = ReaderBuilder::new().delimiter(separator).quoting(dialect.quoting != Quoting::Off).build();
        let TableDialect { quoting, trims, .. } = dialect;
        Ok(Self { lines, parser, separator, declared, quoting, trims, header: Vec::new() })
    }

    /// Takes the next row as the header. Returns false if there is none.
    pub(super) fn read_header(&mut self) -> Result<bool, Diagnostic> {
        let Some(InputRow { line, cells }) = self.next_row()? else { return Ok(false) };
        if let Some(why) = line.refusal {
            return Err(invalid(line.number, &why));
        }
        for cell in &cells {
            let name = str::from_utf8(cell).map_err(|_| invalid(line.number, NOT_UTF8))?;
            self.header.push(name.trim().to_owned());
        }
        Ok(true)
    }

    /// Returns the next row that is not blank.
    pub(super) fn next_row(&mut self) -> Result<Option<InputRow>, Diagnostic> {
        self.lines.is_after_bom = false;
        while let Some(first) = self.lines.next_non_blank()? {
            // A later declaration counts only if the table began with one, or if a new file begins here. Otherwise it
            // is an ordinary row.
            let may_be_declaration = self.declared.is_some() || self.is_at_new_file();
            match declaration(&first.text).filter(|_| may_be_declaration) {
                Some(separator) if separator == self.declared.unwrap_or(self.separator) => continue,
                Some(_) => return Err(invalid(first.number, "it declares another separator").hint(ONE_BY_ONE)),
                None => {}
            }
            let mut row = self.read_row(first)?;
            row.line.refusal = self.refusal(&row)?;
            if !row.cells.iter().all(|cell| is_blank(cell)) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Returns true if the latest row follows a byte order mark within the input.
    pub(super) fn is_at_new_file(&self) -> bool {
        self.lines.is_after_bom
    }

    /// Returns true if a cell of a row has blanks around it, outside of quotes.
    pub(super) fn has_padding(&self, row: &InputRow) -> bool {
        self.without_padding(&row.line.text, false).len() < row.line.text.len()
    }

    /// Removes the blanks around cells from a part of a row, if the user has asked for that.
    fn trimmed(&self, text: Vec<u8>, is_quoted: bool) -> Vec<u8> {
        if self.trims { self.without_padding(&text, is_quoted) } else { text }
    }

    /// Returns a part of a row without the blanks around its cells. `is_quoted` is true if it begins within quotes.
    ///
    /// For example, ` a , " b " ` becomes `a," b "`. Blanks within quotes stay, so the loop tracks the quotes.
    fn without_padding(&self, text: &[u8], mut is_quoted: bool) -> Vec<u8> {
        // The bytes from `content_end` on are blanks, which are removed if the cell ends after them.
        let (mut kept, mut content_end) = (Vec::with_capacity(text.len()), 0);
        // `is_at_cell_start`: the cell has had only blanks so far.
        // `quote_may_open`: a quote would open quotes here, because it begins the cell or is the second half of a
        // doubled quote.
        let (mut is_at_cell_start, mut quote_may_open) = (!is_quoted, !is_quoted);
        for &byte in text {
            let ends_cell = !is_quoted && (byte == self.separator || has_line_end(&[byte]));
            let is_padding = !is_quoted && !ends_cell && b" \t".contains(&byte);
            if is_padding && is_at_cell_start {
                continue;
            }
            if ends_cell {
                kept.truncate(content_end);
            }
            kept.push(byte);
            if !is_padding {
                content_end = kept.len();
            }

            // Update the flags for the next byte. A quote in the middle of an unquoted cell is an ordinary character.
            let is_quote = byte == b'"' && self.quoting != Quoting::Off && (is_quoted || quote_may_open);
            is_quoted ^= is_quote;
            (is_at_cell_start, quote_may_open) = (ends_cell, is_quote || ends_cell);
        }
        kept.truncate(content_end);
        kept
    }

    /// Parses the row that begins with `line`. It reads further lines while a quoted cell is open.
    fn read_row(&mut self, mut line: InputLine) -> Result<InputRow, Diagnostic> {
        line.text = self.trimmed(line.text, false);
        // `parsed` is the number of bytes of the row that the parser has received.
        let (mut cells, mut parsed) = (vec![Vec::new()], 0);
        while !self.parse(&line.text[parsed..], &mut cells) {
            parsed = line.text.len();
            match self.lines.next_line()? {
                Some(next) if parsed + next.text.len() <= LINE_MAX + 1 => {
                    line.text.extend(self.trimmed(next.text, true))
                }
                Some(_) => return Err(unclosed(line.number).cause(format!("a row has at most {LINE_MAX} bytes"))),
                None => return Err(unclosed(line.number)),
            }
        }
        // Remove the line end.
        line.text.pop();
        Ok(InputRow { line, cells })
    }

    /// Adds a line to the cells. Returns true if it ends the row.
    fn parse(&mut self, mut text: &[u8], cells: &mut Vec<Vec<u8>>) -> bool {
        let mut buffer = vec![0; text.len()];
        while !text.is_empty() {
            let (result, read, written) = self.parser.read_field(text, &mut buffer);
            cells.last_mut().expect("a row begins with a cell").extend_from_slice(&buffer[..written]);
            text = &text[read..];
            match result {
                ReadFieldResult::Field { record_end: true } => return true,
                ReadFieldResult::Field { record_end: false } => cells.push(Vec::new()),
                _ => {}
            }
        }
        false
    }

    /// Returns the reason why a row must not run, or `None` for a good row. Returns an error, which ends the table, if
    /// it is uncertain where the row ends.
    fn refusal(&self, row: &InputRow) -> Result<Option<String>, Diagnostic> {
        let (cells, columns) = (row.cells.len(), self.header.len());
        let has_extra_cells = columns > 0 && !row.cells.iter().skip(columns).all(|cell| is_blank(cell));
        let may_be_rows = |cell: &Vec<u8>| has_line_end(cell) && cell.contains(&self.separator);
        if self.quoting == Quoting::Assumed && row.cells.iter().any(may_be_rows) {
            return Err(invalid(row.line.number, "its quotes enclose what may be several rows")
                .hint("add --no-quotes if quotes are plain text, or --csv if this is one cell"));
        }
        match first_misquoted_cell(row).filter(|_| self.quoting != Quoting::Off) {
            // A quote of a later row has probably closed the cell.
            Some(_) if has_line_end(&row.line.text) => Err(unclosed(row.line.number)),
            Some(index) => Ok(Some(format!("cell {} has text outside its quotes; {QUOTING}", index + 1))),
            None => Ok(has_extra_cells.then(|| format!("it has {cells} cells, but the header has {columns}"))),
        }
    }
}

/// The decoded lines of a table, each with a CR or an LF at its end. The LF of a CRLF comes as a line of its own.
struct DecodedLines<R> {
    /// Splits the input at each CR or LF. An *entry* is the bytes of one line, with the byte that has ended it.
    entries: InputSplitter<R>,
    encoding: Option<&'static Encoding>,
    /// Lines that were read and put back.
    ahead: VecDeque<InputLine>,
    /// The number of the last line that was read from the input. The LF of a CRLF does not count.
    number: u64,
    is_after_cr: bool,
    /// True if a byte order mark was skipped since the previous row.
    is_after_bom: bool,
    /// True after a byte order mark. From there on, a line that is valid UTF-8 is taken unchanged, and `encoding`
    /// applies only to the other lines.
    has_utf8: bool,
}

impl<R: Read> DecodedLines<R> {
    fn new(source: R, encoding: Option<&'static Encoding>) -> Result<Self, Diagnostic> {
        let splits_at_nul = false;
        let entries = InputSplitter::new(source, splits_at_nul).map_err(unreadable)?;
        // After a byte order mark, the splitter returns UTF-8, even for UTF-16 input. So if the user has named UTF-16,
        // which is not ASCII-compatible, nothing is left to decode. Without a mark, UTF-16 cannot be split into lines.
        let has_utf8 = entries.has_mark;
        let encoding = encoding.filter(|encoding| !has_utf8 || encoding.is_ascii_compatible());
        if encoding.is_some_and(|encoding| !encoding.is_ascii_compatible()) {
            return Err(invalid(1, "UTF-16 needs a byte order mark").hint("convert the table to UTF-8 with `iconv`"));
        }
        Ok(Self {
            entries,
            encoding,
            ahead: VecDeque::new(),
            number: 0,
            is_after_cr: false,
            is_after_bom: false,
            has_utf8,
        })
    }

    /// Reads Excel's first line `sep=;`, if it is there, and returns its separator.
    fn read_declaration(&mut self) -> Result<Option<u8>, Diagnostic> {
        let Some(first) = self.next_non_blank()? else { return Ok(None) };
        let declared = declaration(&first.text);
        if declared.is_none() {
            self.ahead.push_back(first);
        }
        Ok(declared)
    }

    /// Detects the separator: the comma, semicolon or tab that the first row has outside quotes. It does not look at
    /// later rows, because the program that writes the input may not have produced them yet.
    fn find_separator(&mut self) -> Result<u8, Diagnostic> {
        let (mut found, mut row, mut size) = (BTreeSet::new(), VecDeque::new(), 0);
        let (mut is_quoted, mut quote_may_open) = (false, true);
        // Read the lines of the first row, tracking the quotes as `without_padding` does.
        while let Some(line) = self.next_line()? {
            for &byte in &line.text {
                let is_quote = byte == b'"' && (is_quoted || quote_may_open);
                let separates = !is_quoted && b",;\t".contains(&byte);
                is_quoted ^= is_quote;
                quote_may_open = is_quote || separates;
                found.extend(separates.then_some(byte));
            }
            size += line.text.len();
            row.push_back(line);
            if !is_quoted || size > LINE_MAX {
                break;
            }
        }
        // Put the lines back, so that the row is read again.
        self.ahead = row;
        // Two different candidates are ambiguous. Without any, the table has one column, and the comma is assumed.
        match (found.pop_first(), found.pop_first()) {
            (Some(one), Some(other)) => {
                let (one, other) = (one.escape_ascii(), other.escape_ascii());
                Err(invalid(self.ahead[0].number, &format!("both `{one}` and `{other}` could separate its columns"))
                    .hint(format!("add --colsep '{one}' or --colsep '{other}'")))
            }
            (only, _) => Ok(only.unwrap_or(b',')),
        }
    }

    /// Returns the next line that is not blank, without its byte order marks. The next row begins in it.
    fn next_non_blank(&mut self) -> Result<Option<InputLine>, Diagnostic> {
        while let Some(mut line) = self.next_line()? {
            self.is_after_bom |= strip_marks(&mut line.text);
            if !is_blank(&line.text) {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    fn next_line(&mut self) -> Result<Option<InputLine>, Diagnostic> {
        if let Some(line) = self.ahead.pop_front() {
            return Ok(Some(line));
        }
        let Some((text, ending)) = self.entries.entry().map_err(unreadable)? else { return Ok(None) };
        let ends_crlf = self.is_after_cr && text.is_empty() && ending == Some(b'\n');
        self.number += u64::from(!ends_crlf);
        self.is_after_cr = ending == Some(b'\r');
        self.has_utf8 |= text.starts_with(UTF8_MARK);
        let mut text = self.decode(text)?;
        text.push(ending.unwrap_or(b'\n'));
        Ok(Some(InputLine { number: self.number, text, refusal: None }))
    }

    fn decode(&self, text: Vec<u8>) -> Result<Vec<u8>, Diagnostic> {
        if text.contains(&0) {
            return Err(invalid(self.number, "it contains a NUL byte").hint("save the table as CSV in UTF-8"));
        }
        if text.len() > LINE_MAX {
            return Err(invalid(self.number, &format!("it is longer than {LINE_MAX} bytes")));
        }
        let is_utf8 = self.has_utf8 && str::from_utf8(&text).is_ok();
        let Some(encoding) = self.encoding.filter(|_| !is_utf8) else { return Ok(text) };
        match encoding.decode_without_bom_handling_and_without_replacement(&text) {
            Some(decoded) => Ok(decoded.into_owned().into_bytes()),
            None => Err(invalid(self.number, &format!("it is not {}", encoding.name())).hint("check --encoding")),
        }
    }
}

/// Returns the separator of a line such as `sep=;`.
fn declaration(line: &[u8]) -> Option<u8> {
    let bare: Vec<u8> = line.iter().filter(|byte| **byte != b'"').map(u8::to_ascii_lowercase).collect();
    // Exactly two bytes must follow: the separator and the line end.
    let &[separator, _] = bare.strip_prefix(b"sep=")? else { return None };
    is_separator(separator).then_some(separator)
}

/// Returns the index of the first cell that has text after its closing quote, or blanks before its opening one.
fn first_misquoted_cell(row: &InputRow) -> Option<usize> {
    let mut rest = row.line.text.as_slice();
    row.cells.iter().position(|cell| {
        let has_quotes = rest.starts_with(b"\"") || cell.trim_ascii_start().starts_with(b"\"");
        let written = if has_quotes { in_quotes(cell) } else { cell.clone() };
        let differs = !rest.starts_with(&written);
        // Skip the cell and the separator after it.
        rest = rest.get(written.len() + 1..).unwrap_or_default();
        differs
    })
}

/// Returns a cell as CSV writes it in quotes: `a"b` becomes `"a""b"`.
fn in_quotes(cell: &[u8]) -> Vec<u8> {
    // Each part between quotes is enclosed in quotes, so two neighbouring parts get a doubled quote between them.
    cell.split(|byte| *byte == b'"').flat_map(|part| [&b"\""[..], part, &b"\""[..]].concat()).collect()
}

/// Returns true if this character can separate columns.
pub(super) fn is_separator(byte: u8) -> bool {
    byte != b'"' && (byte.is_ascii_punctuation() || b" \t".contains(&byte))
}

fn has_line_end(text: &[u8]) -> bool {
    text.iter().any(|byte| b"\r\n".contains(byte))
}

fn is_blank(text: &[u8]) -> bool {
    text.iter().all(|byte| byte.is_ascii_whitespace() || *byte == END_OF_FILE)
}

pub(super) fn invalid(number: u64, why: &str) -> Diagnostic {
    Diagnostic::new(Code::Usage, format!("cannot read line {number}: {why}"))
}

fn unclosed(number: u64) -> Diagnostic {
    invalid(number, "a quote is not closed at the end of its cell").hint(QUOTING)
}

pub(super) const NOT_UTF8: &str = "it is not UTF-8; name its encoding, for example --encoding windows-1252";

pub(super) const ONE_BY_ONE: &str =
    "if files were joined, give them the same columns and separator, or run them separately";

const QUOTING: &str = "quote the whole cell and double the quotes within it, or use --no-quotes with --tsv or --colsep";

/// Ctrl-Z, which some programs of Windows write after the last row.
const END_OF_FILE: u8 = 0x1a;
