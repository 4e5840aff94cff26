//! A CSV or TSV file, as spreadsheets save it.
//!
//! A file does not say which character separates its columns, or if it has titles above its header. So the table is
//! read whole, and each *layout* is tried: a separator with a number of title rows. A layout is *possible* if its
//! header has the columns that the command names, and all its rows are well-formed and have the same number of cells.
//! For example, `Name;Gain, dB` has the column `Name` only if semicolons separate it.
//!
//! # Invariants
//!
//! * A table delivers rows only if exactly one layout is possible. So no row of a malformed or ambiguous table runs.
//! * Only blank rows, titles and a first line such as `sep=;` are skipped.

use std::io::Read;

use encoding_rs::{Encoding, UTF_8};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::text::counted;

use super::rows::{CellSyntax, LINE_ENDS, Row, Rows, invalid, is_blank, line_ends};
use crate::tasks::map::lines::unreadable;

/// A table that was read and checked.
pub(super) struct InputTable {
    text: String,
    dialect: TableDialect,
    layout: Layout,
}

/// The properties of a table that the user has named.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TableDialect {
    pub(super) separator: Option<u8>,
    pub(super) syntax: CellSyntax,
    pub(super) encoding: Option<&'static Encoding>,
    pub(super) has_header: bool,
}

/// One way to read a table.
#[derive(Clone, Debug, Default)]
struct Layout {
    separator: u8,
    /// The number of rows above the header. Each has text only in its first cell.
    titles: usize,
    /// The line of the first row after the titles.
    line: u64,
    /// The trimmed cells of that row, or none if the row is malformed.
    names: Vec<String>,
}

impl InputTable {
    /// Reads a table. `count_named` returns the number of placeholders that name a column of a header.
    pub(super) fn read(
        source: impl Read,
        dialect: TableDialect,
        count_named: impl Fn(&[String]) -> usize,
    ) -> Result<Self, Diagnostic> {
        let text = decode(source, dialect.encoding)?;
        let (declared, text) = without_declaration(&text);
        // Some programs of Windows write Ctrl-Z after the last row.
        let text = format!("{}\n", text.trim_end_matches('\x1a'));
        let table = Self { text, dialect, layout: Layout::default() };

        let separators = dialect.separator.or(declared).map_or_else(|| b",;\t".to_vec(), |separator| vec![separator]);
        let named = |layout: &Layout| if dialect.has_header { count_named(&layout.names) } else { 0 };
        // Titles are skipped only if the command shows that the header is below them.
        let layout_for = |separator: u8| {
            let plain = table.plain_layout(separator);
            table.titled_layout(separator).filter(|titled| named(titled) > named(&plain)).unwrap_or(plain)
        };
        let mut layouts = Vec::from_iter(separators.into_iter().map(layout_for));
        let most_named = layouts.iter().map(named).max();
        layouts.retain(|layout| Some(named(layout)) == most_named);

        let layout = table.choose(layouts)?;
        // Spreadsheets fill a title row with empty cells, so it is as wide as a header.
        if let Some(Layout { line, .. }) = table.titled_layout(layout.separator).filter(|_| layout.titles == 0) {
            return Err(invalid(
                layout.line,
                "it could be the header or a title, because only its first cell has text",
            )
            .hint(format!("name the other columns, or remove the title with `tail -n +{line}`")));
        }
        Ok(Self { layout, ..table })
    }

    /// Returns the names of the columns, or none if the table has no header or is empty.
    pub(super) fn header(&self) -> &[String] {
        if self.dialect.has_header { &self.layout.names } else { &[] }
    }

    /// Returns the rows below the header.
    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        let rows = self.split(self.layout.separator).skip(self.layout.titles + usize::from(self.dialect.has_header));
        rows.map(|row| row.expect("the layout was checked"))
    }

    fn split(&self, separator: u8) -> Rows<'_> {
        Rows::new(&self.text, separator, self.dialect.syntax)
    }

    /// Returns the layout without titles.
    fn plain_layout(&self, separator: u8) -> Layout {
        let first = self.split(separator).next().and_then(Result::ok);
        first.map_or(Layout { separator, ..Layout::default() }, |row| Layout::new(separator, 0, &row))
    }

    /// Returns the layout with titles, if the table has a header and its first rows may be titles.
    fn titled_layout(&self, separator: u8) -> Option<Layout> {
        let mut rows = self.split(separator).map_while(Result::ok).take_while(|_| self.dialect.has_header).enumerate();
        let (titles, row) = rows.find(|(_, row)| !row.cells[1..].iter().all(|cell| is_blank(cell)))?;
        (titles > 0).then(|| Layout::new(separator, titles, &row))
    }

    /// Returns the only possible layout.
    fn choose(&self, mut layouts: Vec<Layout>) -> Result<Layout, Diagnostic> {
        // If none is possible, the error of the widest one is the most helpful.
        layouts.sort_by_key(|layout| std::cmp::Reverse(layout.names.len()));
        let checks = Vec::from_iter(layouts.iter().map(|layout| self.check(layout)));
        let mut possible =
            layouts.iter().zip(&checks).filter(|(layout, check)| check.is_ok() && layout.names.len() > 1);
        match (possible.next(), possible.next()) {
            (Some((one, _)), Some((other, _))) => {
                let (one, other) = (one.separator.escape_ascii(), other.separator.escape_ascii());
                Err(Diagnostic::new(Code::Usage, format!("both `{one}` and `{other}` could separate the columns"))
                    .hint(format!("add --colsep '{one}' or --colsep '{other}'")))
            }
            (Some((only, _)), None) => Ok(only.clone()),
            // The table has one column if no separator occurs in it.
            (None, _) => checks.iter().try_for_each(Result::clone).map(|()| layouts[0].clone()),
        }
    }

    /// Checks that all rows of a layout are well-formed, and as wide as the first.
    fn check(&self, layout: &Layout) -> Result<(), Diagnostic> {
        let check = |row: Result<Row<'_>, Diagnostic>| {
            let Row { line, cells, .. } = row?;
            if cells.len() == layout.names.len() {
                return Ok(());
            }
            let why =
                format!("it has {}, but line {} has {}", counted(cells.len(), "cell"), layout.line, layout.names.len());
            Err(invalid(line, &why).hint(SAME_WIDTH))
        };
        let checked = self.split(layout.separator).skip(layout.titles).try_for_each(check);
        checked
            .map_err(|error| error.cause(format!("the separator is taken to be `{}`", layout.separator.escape_ascii())))
    }
}

impl Layout {
    fn new(separator: u8, titles: usize, first: &Row<'_>) -> Self {
        let names = first.cells.iter().map(|cell| cell.trim().to_owned()).collect();
        Self { separator, titles, line: first.line, names }
    }
}

/// Reads the whole input as text: by its byte order mark, else in the given encoding, else as UTF-8.
fn decode(source: impl Read, encoding: Option<&'static Encoding>) -> Result<String, Diagnostic> {
    let mut bytes = Vec::new();
    if source.take(TABLE_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64 > TABLE_MAX {
        return Err(Diagnostic::new(Code::Usage, "the table is larger than 1 GiB").hint("split it into several runs"));
    }
    let (text, encoding, is_malformed) = encoding.unwrap_or(UTF_8).decode(&bytes);
    let line_of = |offset: usize| line_ends(&text[..offset]) + 1;
    if let Some(offset) = text.find('\0') {
        return Err(invalid(line_of(offset), "it contains a NUL byte")
            .hint("save the table as CSV, or name its encoding, for example --encoding utf-16le"));
    }
    match text.find(char::REPLACEMENT_CHARACTER).filter(|_| is_malformed) {
        Some(offset) => Err(invalid(line_of(offset), &format!("it is not {}", encoding.name()))
            .hint("name the encoding of the table, for example --encoding windows-1252")),
        None => Ok(text.into_owned()),
    }
}

/// Returns the separator of Excel's first line `sep=;`, if it is there, and the text in which that line is empty.
fn without_declaration(text: &str) -> (Option<u8>, &str) {
    let text = text.trim_start_matches('\u{feff}');
    let (first, rest) = text.split_at(text.find(LINE_ENDS).unwrap_or(0));
    match first.trim_matches('"').as_bytes() {
        &[b's', b'e', b'p', b'=', separator] if is_separator(separator) => (Some(separator), rest),
        _ => (None, text),
    }
}

/// Returns true if this character can separate columns.
pub(super) fn is_separator(byte: u8) -> bool {
    byte != b'"' && (byte.is_ascii_punctuation() || b" \t".contains(&byte))
}

const SAME_WIDTH: &str =
    "remove any title or note, and quote the cells that contain the separator; or name another separator with --colsep";

/// Maximum size of a table, in bytes.
const TABLE_MAX: u64 = 1 << 30;
