//! Output of the command line: tables for people, JSON for programs, and plain ids for pipes.
//!
//! Commands print through an `Output`. For stdout, it has `line`, `table`, `list` (for long lists), `json`, and `bytes`
//! (for raw values). For stderr, it has `note`, `warning`, `error`, `status` (a line that the next output overwrites),
//! and `complaints`, which relays the stderr of a program that a task has run.
//!
//! # Invariants
//!
//! * Data goes to stdout. Notes, progress and errors go to stderr.
//! * A closed pipe ends the program without a message, as it ends `grep`.
//! * Every JSON document contains `"schema": "tenure/v1"`.
//! * Colour is never the only signal, and never reaches a pipe unless the user asks for it.
//! * Control characters are escaped, also in JSON. Only [`Output::bytes`], `try_bytes` and [`Output::complaints`] pass
//!   them on, and `-o name` in a pipe.
//! * No note and no error shows a token or a secret.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{ErrorKind, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use tenure_api::diagnostic::{Code, Diagnostic, Tone};
use tenure_api::escaping;
use tenure_protocol::sorting::CollectTree as _;

use crate::shell::exit::Exit;
use crate::shell::line_queue::LineQueue;
pub use crate::shell::printable::Paint;
use crate::shell::printable::{printable, width};

/// The printer for results, notes and errors, with the settings from the flags.
#[derive(Clone, Debug)]
pub struct Output {
    format: Format,
    /// True if stdout gets colours. `color_err` says the same for stderr.
    color_out: bool,
    color_err: bool,
    has_terminal: bool,
    ascii: bool,
    quiet: bool,
    is_stale: bool,
}

/// The format of a result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// A table.
    #[default]
    Table,
    /// A table with more columns.
    Wide,
    /// One JSON document.
    Json,
    /// One JSON document per line.
    Jsonl,
    /// Only the ids, one per line.
    Name,
}

/// The use of colour in the output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Color {
    /// On a terminal, unless `NO_COLOR` is set.
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

impl Output {
    /// Creates the output from the flags and the environment.
    #[must_use]
    pub fn new(format: Format, color: Color, ascii: bool, quiet: bool) -> Self {
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let decide = |terminal: bool| match color {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => terminal && !plain,
        };
        Self {
            format,
            color_out: decide(has_terminal()),
            color_err: decide(std::io::stderr().is_terminal()),
            has_terminal: has_terminal(),
            ascii,
            quiet,
            is_stale: false,
        }
    }

    /// Sets whether every JSON document is marked with `"stale": true`, because its data may be old.
    #[must_use]
    pub fn stale(mut self, is_stale: bool) -> Self {
        self.is_stale = is_stale;
        self
    }

    /// Returns the format that the user asked for.
    #[must_use]
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns true if the format is JSON, so a program reads stdout.
    #[must_use]
    pub fn is_json(&self) -> bool {
        matches!(self.format, Format::Json | Format::Jsonl)
    }

    /// Returns true if stdout is a terminal.
    #[must_use]
    pub fn has_terminal(&self) -> bool {
        self.has_terminal
    }

    /// Returns true if stderr gets colours.
    pub fn has_color_err(&self) -> bool {
        self.color_err
    }

    /// Returns true if notes and progress are unwanted.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Returns true if only ASCII may be printed.
    #[must_use]
    pub fn is_ascii(&self) -> bool {
        self.ascii
    }

    /// Returns a symbol, or its ASCII replacement if only ASCII may be printed.
    #[must_use]
    pub fn symbol(&self, symbol: &'static str) -> &'static str {
        if !self.ascii {
            return symbol;
        }
        match symbol {
            "✓" => "ok",
            "✕" => "x",
            "●" => "o",
            "○" => ".",
            "★" => "*",
            "↻" => "~",
            "⊘" => "!",
            "█" => "#",
            "·" => "-",
            "…" => "...",
            other => other,
        }
    }

    /// Returns text for stdout in the colour of its meaning.
    #[must_use]
    pub fn paint(&self, paint: Paint, text: &str) -> String {
        painted(self.color_out, paint, text)
    }

    /// Returns text for stderr in the colour of its meaning.
    #[must_use]
    pub fn paint_err(&self, paint: Paint, text: &str) -> String {
        painted(self.color_err, paint, text)
    }

    /// Prints one line of data, with escapes for its control characters. With `-o name` in a pipe, a program reads the
    /// name and may use it, so only line breaks are escaped. They would make one name look like two.
    pub fn line(&self, text: impl AsRef<str>) {
        let (text, is_for_program) = (text.as_ref(), self.format == Format::Name && !self.has_terminal);
        self.end_line(&if is_for_program { text.replace('\n', "\\n") } else { printable(text) });
    }

    /// Prints `text` unchanged, followed by a newline.
    fn end_line(&self, text: &str) {
        // One write for the whole line, so that an interrupted process does not leave half of it.
        self.bytes(format!("{text}\n").as_bytes());
    }

    /// Prints the revision of a change: as `revision 12` on a terminal, as a plain number in a pipe.
    pub fn revision(&self, revision: u64) {
        self.line(revision_for(revision, self.has_terminal));
    }

    /// Prints bytes unchanged, for a value that the user has asked for. Ends the process if stdout is closed or cannot
    /// be written.
    pub fn bytes(&self, bytes: &[u8]) {
        if let Err(error) = self.try_bytes(bytes) {
            std::process::exit(self.unwritten(&error).0.into());
        }
    }

    /// Does the same as [`Output::bytes`] for a command that must finish its work even if stdout cannot be written.
    pub(crate) fn try_bytes(&self, bytes: &[u8]) -> std::io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        replace_status();
        let mut out = std::io::stdout().lock();
        out.write_all(bytes).and_then(|()| out.flush())
    }

    /// Reports that stdout cannot be written, and returns the exit code for that.
    pub(crate) fn unwritten(&self, error: &std::io::Error) -> Exit {
        if error.kind() == ErrorKind::BrokenPipe {
            // The reader has closed the pipe, so no one needs a message.
            return Exit::UNREAD;
        }
        // Usually the disk is full. A partial output must not pass for a complete one.
        self.error(&Diagnostic::new(Code::Internal, format!("cannot write to stdout: {error}")));
        Exit::FAILED
    }

    /// Prints the stderr of a command unchanged. It is not a note of Tenure, so `--quiet` does not hide it.
    pub(crate) fn complaints(&self, bytes: &[u8]) {
        let Some(last) = bytes.last() else { return };
        replace_status();
        // If stderr is closed, there is no place to report that.
        let _ = std::io::stderr().lock().write_all(bytes);
        HAS_UNFINISHED_LINE.store(*last != b'\n', Ordering::Relaxed);
    }

    /// Shows a line on the terminal that the next output replaces. Returns false if there is no suitable terminal, or
    /// with `--quiet`.
    pub(crate) fn status(&self, text: &str) -> bool {
        if self.quiet || !std::io::stderr().is_terminal() || std::env::var_os("TERM").is_none_or(|term| term == "dumb")
        {
            return false;
        }
        // The status must not erase a line that a task's program has not finished.
        if !HAS_UNFINISHED_LINE.load(Ordering::Relaxed) {
            let _ = write!(std::io::stderr().lock(), "{ERASE}{}", printable(text));
            HAS_STATUS.store(true, Ordering::Relaxed);
        }
        true
    }

    /// Prints one JSON document with the schema. It has one line with `-o jsonl`, and is indented otherwise.
    pub fn json(&self, value: impl Serialize) {
        if self.format == Format::Jsonl {
            return self.json_line(value);
        }
        let text = serde_json::to_string_pretty(&self.with_common_fields(value)).expect("a JSON value has a text");
        self.end_line(&escaping::json(&text));
    }

    /// Prints one JSON document on one line in every format, for events that follow each other.
    pub fn json_line(&self, value: impl Serialize) {
        self.end_line(&escaping::json(&self.with_common_fields(value).to_string()));
    }

    /// Prints one state of a watched value: as a line of JSON, or else with `print` and an empty line after it.
    pub(crate) fn watched<T: Serialize>(&self, value: &T, print: impl FnOnce(&T, &Self)) {
        if self.is_json() {
            self.json_line(value);
        } else {
            print(value, self);
            self.line("");
        }
    }

    /// Like [`Output::json`], for a document that embeds the JSON of an application. That JSON is passed on as text,
    /// because a conversion to [`Value`] would round its numbers.
    pub(crate) fn exact_json(&self, value: impl Serialize) {
        let own = json_in_a_line(&serde_json::to_string(&value).expect("documents are plain data"));
        let common = self.with_common_fields(Map::new()).to_string();
        let parse = |text| serde_json::from_str::<BTreeMap<String, &RawValue>>(text).expect("a document is an object");
        // Only the top level is parsed, to merge the two objects. The values stay raw text.
        let fields: BTreeMap<_, _> = parse(&common).into_iter().chain(parse(&own)).collect_tree();
        let write = if self.format == Format::Jsonl { serde_json::to_string } else { serde_json::to_string_pretty };
        self.end_line(&write(&fields).expect("a JSON value has a text"));
    }

    /// Adds the fields that every document has.
    fn with_common_fields(&self, value: impl Serialize) -> Value {
        let mut value = serde_json::to_value(value).expect("documents are plain data");
        if let Some(object) = value.as_object_mut() {
            object.entry("schema").or_insert_with(|| Value::from(tenure_api::types::SCHEMA));
            if self.is_stale {
                object.insert("stale".into(), true.into());
            }
        }
        value
    }

    /// Prints a table with aligned columns. Colours in a cell do not count in its width.
    pub fn table(&self, head: &[&str], rows: &[Vec<String>]) {
        self.table_lines(head, rows).iter().for_each(|line| self.line(line));
    }

    /// Returns the lines of such a table.
    pub(crate) fn table_lines(&self, head: &[&str], rows: &[Vec<String>]) -> Vec<String> {
        let widths = widths(head, rows);
        std::iter::once(self.head(head, &widths)).chain(rows.iter().map(|row| align(row, &widths))).collect()
    }

    fn head(&self, head: &[&str], widths: &[usize]) -> String {
        let heads: Vec<String> = head.iter().map(|cell| self.paint(Paint::Dim, cell)).collect();
        align(&heads, widths)
    }

    /// Begins a list that is printed page by page. `field` is the field of the JSON document that holds the rows.
    /// Without `columns`, a table is a list of the ids.
    pub fn list<'a>(&'a self, field: &'static str, columns: &'a [&'static str]) -> ListPrinter<'a> {
        ListPrinter { output: self, field, columns, widths: Vec::new(), has_rows: false }
    }

    /// Prints a note on stderr, unless `--quiet` is set.
    pub fn note(&self, text: impl AsRef<str>) {
        if !self.quiet {
            stderr_line(&printable(text.as_ref()));
        }
    }

    /// Prints a warning about the printed data on stderr. `--quiet` does not hide it.
    pub fn warning(&self, text: &str) {
        stderr_line(&format!("{}: {}", self.paint_err(Paint::Bad, "warning"), printable(text)));
    }

    /// Prints an error on stderr: as text, or as a problem document (RFC 9457) if the format is JSON.
    pub fn error(&self, diagnostic: &Diagnostic) {
        if self.is_json() {
            stderr_line(&escaping::json(&diagnostic.to_problem().to_string()));
            return;
        }
        let text = diagnostic.render(|tone, word| match tone {
            Tone::Error => self.paint_err(Paint::Bad, word),
            Tone::Hint => self.paint_err(Paint::Dim, word),
        });
        stderr_line(&text.lines().map(printable).collect::<Vec<_>>().join("\n"));
    }

    /// Prints an error as one line, for a script whose last line on stderr becomes the error of its task.
    pub fn error_in_one_line(&self, diagnostic: &Diagnostic) {
        if self.is_json() {
            self.error(diagnostic);
            return;
        }
        let parts = std::iter::once(&diagnostic.message).chain(&diagnostic.causes).chain(&diagnostic.hint);
        let parts: Vec<_> = parts.flat_map(|part| part.lines()).map(printable).collect();
        stderr_line(&format!("{} {}", self.paint_err(Paint::Bad, "error:"), parts.join("; ")));
    }
}

/// A list that is printed page by page, so that its length costs no memory.
///
/// The first page sets the widths of the columns. A longer cell of a later page moves the rest of its line. If a page
/// cannot be read, the list stays without its end, so an incomplete JSON document is not valid.
pub struct ListPrinter<'a> {
    output: &'a Output,
    field: &'static str,
    columns: &'a [&'static str],
    /// The widths of the columns, if there are rows.
    widths: Vec<usize>,
    has_rows: bool,
}

impl ListPrinter<'_> {
    /// Prints the rows of the next page. `id` returns the id of a row, and `cells` its line in a table.
    pub fn page<T: Serialize>(&mut self, rows: &[T], id: impl Fn(&T) -> &str, cells: impl Fn(&T) -> Vec<String>) {
        if rows.is_empty() {
            return;
        }
        let is_first = !std::mem::replace(&mut self.has_rows, true);
        match self.output.format {
            Format::Json => self.output.bytes(escaping::json(&json_rows(self.field, rows, is_first)).as_bytes()),
            Format::Jsonl => rows.iter().for_each(|row| self.output.json_line(row)),
            Format::Table | Format::Wide if !self.columns.is_empty() => {
                let rows: Vec<Vec<String>> = rows.iter().map(cells).collect();
                if is_first {
                    self.widths = widths(self.columns, &rows);
                    self.output.line(self.output.head(self.columns, &self.widths));
                }
                rows.iter().for_each(|row| self.output.line(align(row, &self.widths)));
            }
            Format::Table | Format::Wide | Format::Name => rows.iter().for_each(|row| self.output.line(id(row))),
        }
    }

    /// Prints the end of the list. `fields` is an object with the other fields of the JSON document.
    pub fn end(self, fields: Value) {
        match self.output.format {
            Format::Json => {
                let end = json_end(self.field, self.has_rows, &self.output.with_common_fields(fields));
                self.output.end_line(&escaping::json(&end));
            }
            Format::Table | Format::Wide if !self.has_rows && !self.columns.is_empty() => {
                self.output.table(self.columns, &[]);
            }
            _ => {}
        }
    }
}

/// Returns the next rows of an indented JSON document that begins with a list.
fn json_rows<T: Serialize>(field: &str, rows: &[T], is_first: bool) -> String {
    let begin = if is_first { format!("{{\n  \"{field}\": [") } else { ",".to_owned() };
    let rows = rows.iter().map(|row| {
        let row = serde_json::to_string_pretty(row).expect("documents are plain data");
        // Line ends within strings are escaped, so this changes only the indentation.
        format!("\n{row}").replace('\n', "\n    ")
    });
    begin + &rows.collect::<Vec<_>>().join(",")
}

/// Returns the end of this document: the end of the list, and the other fields.
fn json_end(field: &str, has_rows: bool, fields: &Value) -> String {
    let list = if has_rows { "\n  ]".to_owned() } else { format!("{{\n  \"{field}\": []") };
    let fields = serde_json::to_string_pretty(fields).expect("a JSON value has a text");
    // The document has its opening brace already.
    format!("{list},{}", fields.trim_start_matches('{'))
}

/// Returns a JSON text with the same value, on one line and without control characters.
pub(crate) fn json_in_a_line(text: &str) -> String {
    // JSON allows these characters only between its tokens.
    escaping::json(text).replace(['\n', '\r', '\t'], "")
}

/// Returns true if stdout is a terminal.
fn has_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Returns the text of a value in a table: a dash if there is none.
pub fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Returns a duration in milliseconds.
pub fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

/// Formats a revision: with the word "revision" for a person, and as a plain number for a script.
fn revision_for(revision: u64, is_person: bool) -> String {
    let word = if is_person { "revision " } else { "" };
    format!("{word}{revision}")
}

fn painted(color: bool, paint: Paint, text: &str) -> String {
    if color && !text.is_empty() { paint.around(text) } else { text.to_owned() }
}

/// True if the last line on stderr is a status line of [`Output::status`].
static HAS_STATUS: AtomicBool = AtomicBool::new(false);

/// True if the last line on stderr is from a command and has no line end.
static HAS_UNFINISHED_LINE: AtomicBool = AtomicBool::new(false);

/// Erases the status line, if one is shown, so that the next output takes its place.
fn replace_status() {
    if HAS_STATUS.swap(false, Ordering::Relaxed) {
        let _ = write!(std::io::stderr().lock(), "{ERASE}");
    }
}

fn stderr_line(text: &str) {
    replace_status();
    let begin = if HAS_UNFINISHED_LINE.swap(false, Ordering::Relaxed) { "\n" } else { "" };
    let line = format!("{begin}{}\n", tenure_security::without_secrets(text));
    match STDERR_QUEUE.get() {
        Some(Some(queue)) => queue.push(line.into_bytes()),
        // If stderr is closed, there is no place to report that.
        _ => _ = std::io::stderr().lock().write_all(line.as_bytes()),
    }
}

/// Lets a thread write all later notes, warnings and errors. A process that supervises a command needs this, because
/// the command shares its stderr and may fill it. Without a thread, the lines are still written directly.
pub(crate) fn queue_stderr() {
    let report = |count: u64| stderr_line(&format!("{count} messages were dropped, because stderr did not take them"));
    STDERR_QUEUE.get_or_init(|| LineQueue::start(std::io::stderr(), || {}, report).ok());
}

/// Waits a limited time until the queued notes, warnings and errors are written. Call this before the process exits.
pub fn flush_stderr() {
    if let Some(Some(queue)) = STDERR_QUEUE.get() {
        queue.flush(FLUSH_TIMEOUT);
    }
}

/// The queue of [`queue_stderr`]. It is `None` if its thread could not be started.
static STDERR_QUEUE: OnceLock<Option<Arc<LineQueue>>> = OnceLock::new();

/// Maximum time for which an exiting process waits for a stalled reader of stderr.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the width of each column: the width of its longest cell.
fn widths(head: &[&str], rows: &[Vec<String>]) -> Vec<usize> {
    let mut widths: Vec<usize> = head.iter().map(|cell| width(cell)).collect();
    for row in rows {
        for (column, cell) in widths.iter_mut().zip(row) {
            *column = (*column).max(width(cell));
        }
    }
    widths
}

fn align(cells: &[String], widths: &[usize]) -> String {
    let mut line = String::new();
    for (cell, column) in cells.iter().zip(widths) {
        line.push_str(cell);
        line.extend(std::iter::repeat_n(' ', column.saturating_sub(width(cell)) + 2));
    }
    line.truncate(line.trim_end_matches(' ').len());
    line
}

/// Moves the cursor to the beginning of the line and clears the line.
const ERASE: &str = "\r\x1b[K";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_person_is_told_what_the_number_is_and_a_script_has_nothing_to_cut_off() {
        assert_eq!(revision_for(12, true), "revision 12");
        assert_eq!(revision_for(12, false), "12");
    }

    #[test]
    fn colour_does_not_count_in_the_width_of_a_cell() {
        let painted = painted(true, Paint::Bad, "down");
        assert!(painted.len() > 4);
        assert_eq!(width(&painted), 4);
        assert_eq!(align(&[painted.clone(), "x".into()], &[6, 1]), format!("{painted}    x"));
    }

    #[test]
    fn the_last_column_has_no_trailing_blanks() {
        assert_eq!(align(&["a".into(), "b".into()], &[3, 9]), "a    b");
    }

    #[test]
    fn a_document_that_is_written_in_pieces_looks_like_a_whole_one() {
        let whole = |keys: &[Value]| {
            let document = json!({ "keys": keys, "schema": "tenure/v1" });
            serde_json::to_string_pretty(&document).expect("a JSON value has a text")
        };
        let keys = [json!({ "key": "a\nb" }), json!({ "key": "c" }), json!({})];
        let fields = json!({ "schema": "tenure/v1" });
        let pieces = [json_rows("keys", &keys[..2], true), json_rows("keys", &keys[2..], false)].concat();
        assert_eq!(pieces + &json_end("keys", true, &fields), whole(&keys));
        assert_eq!(json_end("keys", false, &fields), whole(&[]));
    }

    #[test]
    fn every_symbol_has_an_ascii_form() {
        let output = Output::new(Format::Table, Color::Never, true, false);
        for symbol in ["✓", "✕", "●", "○", "★", "↻", "⊘", "█", "·", "…"] {
            assert!(output.symbol(symbol).is_ascii(), "{symbol}");
        }
    }
}
