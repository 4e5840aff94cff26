//! The flags that say how the input of `map` becomes tasks.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use encoding_rs::Encoding;

use super::rows::{CellSyntax, Quoting};
use super::table::{TableDialect, is_separator};
use crate::tasks::map::template::Syntax;
use crate::tasks::options::{CommandOptions, headings};

/// Flags for the input of `map`, and its command.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("table").multiple(true)))]
pub(crate) struct InputArgs {
    /// Read the lines from this file instead of stdin
    #[arg(long, value_name = "FILE", help_heading = headings::INPUT)]
    pub(super) input: Option<PathBuf>,
    /// Read lines that end with NUL instead of a newline, as `find -print0` writes them
    #[arg(short = '0', long, conflicts_with_all = ["csv", "tsv", "colsep", "no_quotes", "header", "encoding"])]
    #[arg(help_heading = headings::INPUT)]
    pub(super) null: bool,
    /// Treat each line as a path: replace `{.}` with the path without its extension, `{/}` with the file name, `{//}`
    /// with the directory, and `{/.}` with the file name without its extension
    #[arg(long, help_heading = headings::INPUT)]
    paths: bool,
    /// Replace `{#}` with the number of the line, as reports and --results count it
    #[arg(long, conflicts_with = "kind", help_heading = headings::INPUT)]
    pub(super) line_numbers: bool,
    /// Read a table whose columns are separated by commas, semicolons or tabs. In the command, `{2}` is the second
    /// column, and `{2/.}` is a part of that column, as with --paths
    #[arg(long, group = "table", help_heading = headings::INPUT)]
    csv: bool,
    /// Read a table whose columns are separated by tabs
    #[arg(long, group = "table", conflicts_with = "colsep", help_heading = headings::INPUT)]
    tsv: bool,
    /// Read a table whose columns are separated by this character
    #[arg(long, group = "table", value_parser = separator, value_name = "CHAR", help_heading = headings::INPUT)]
    colsep: Option<u8>,
    /// With --tsv or --colsep, treat quotes as ordinary characters. Each line is then a row, and each separator ends a
    /// cell
    #[arg(long, requires = "table", conflicts_with = "csv", help_heading = headings::INPUT)]
    no_quotes: bool,
    /// Remove spaces and tabs around the cells of the table, as in `a, b, c`. Text within quotes stays unchanged
    #[arg(long, requires = "table", help_heading = headings::INPUT)]
    trim: bool,
    /// Use the first row of the table as column names, for placeholders such as `{city}`
    #[arg(long, requires = "table", help_heading = headings::INPUT)]
    pub(super) header: bool,
    /// Encoding of a table without a byte order mark, such as `windows-1252` or `shift_jis` [default: utf-8]
    #[arg(long, requires = "table", value_parser = encoding, value_name = "NAME")]
    #[arg(help_heading = headings::INPUT)]
    encoding: Option<&'static Encoding>,
    /// Submit tasks of this type instead of running a command. The input of each task is its line, or its table row as
    /// JSON
    #[arg(long, conflicts_with_all = ["command", "folder", "env", "send", "returned", "paths"], visible_alias = "type")]
    pub(super) kind: Option<String>,
    /// Print the command for each line without running it; this needs no cluster
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) command_options: CommandOptions,
    /// Command to run. `{}` is replaced with the line; without a placeholder, the line is appended as the last argument
    #[arg(last = true, required_unless_present = "kind", value_name = "CMD")]
    pub(super) command: Vec<OsString>,
}

impl InputArgs {
    /// Returns the dialect of the input, if it is a table.
    pub(super) fn dialect(&self) -> Option<TableDialect> {
        let separator = self.colsep.or(self.tsv.then_some(b'\t'));
        // In CSV, quotes certainly enclose cells. In other tables that is only assumed, so a quoted cell that looks
        // like several rows is an error.
        let quoting = match (self.csv, self.no_quotes) {
            (true, _) => Quoting::Certain,
            (false, false) => Quoting::Assumed,
            (false, true) => Quoting::Off,
        };
        (self.csv || separator.is_some()).then_some(TableDialect {
            separator,
            syntax: CellSyntax { quoting, trims: self.trim },
            encoding: self.encoding,
            has_header: self.header,
        })
    }

    /// Returns the words that may contain placeholders.
    pub(super) fn words(&self) -> impl Iterator<Item = &OsStr> {
        let files = &self.command_options.files;
        let paths = files.send.iter().chain(&files.returned).map(|path| path.as_os_str());
        self.command.iter().map(OsString::as_os_str).chain(paths)
    }

    /// Returns the placeholders that the command may use: `{city}`, `{2}`, parts of a path, or only `{}`.
    pub(super) fn syntax(&self) -> Syntax {
        match self.dialect() {
            Some(_) if self.header => Syntax::Names,
            Some(_) => Syntax::Numbers,
            None if self.paths => Syntax::Paths,
            None => Syntax::Line,
        }
    }
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("use a name such as windows-1252, latin1, macintosh, utf-16le, shift_jis or gbk")
}

/// Parses a separator. GNU parallel takes a regular expression, so its users write `\t` and `\|`.
fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        [b'\\', b't'] => Ok(b'\t'),
        [byte] | [b'\\', byte] if is_separator(*byte) => Ok(*byte),
        _ => Err("use one ASCII punctuation mark other than `\"`, a space, or `\\t`".to_owned()),
    }
}
