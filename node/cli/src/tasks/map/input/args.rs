//! The flags that say how the input of `map` becomes tasks.

use std::ffi::OsString;
use std::path::PathBuf;

use encoding_rs::Encoding;

use super::encodings;
use super::table::{Dialect, Quoting, is_separator};
use crate::tasks::map::template::Syntax;
use crate::tasks::options::CommandOptions;

/// Flags for the input of `map`, and its command.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("table").multiple(true)))]
pub(crate) struct InputArgs {
    /// Read the lines from this file instead of stdin
    #[arg(long, value_name = "FILE")]
    pub(super) input: Option<PathBuf>,
    /// Read lines that end with NUL instead of a newline, as `find -print0` writes them
    #[arg(short = '0', long, conflicts_with_all = ["csv", "tsv", "colsep", "no_quotes", "header", "encoding"])]
    pub(super) null: bool,
    /// Replace `{.}` by the line without its extension, `{/}` by the file name, `{//}` by the folder, and `{/.}` by
    /// the file name without its extension
    #[arg(long)]
    paths: bool,
    /// Read a table with commas, semicolons or tabs. `{2}` is its second column, and `{2/.}` a part as with --paths
    #[arg(long, group = "table")]
    csv: bool,
    /// Read a table with tabs
    #[arg(long, group = "table", conflicts_with = "colsep")]
    tsv: bool,
    /// Read a table with this character between its columns
    #[arg(long, group = "table", value_parser = separator, value_name = "CHAR")]
    colsep: Option<u8>,
    /// Take quotes as plain text, with --tsv or --colsep. Each line is then a row, and each separator ends a cell
    #[arg(long, requires = "table", conflicts_with = "csv")]
    no_quotes: bool,
    /// Take the first row of the table as the names of its columns, for placeholders such as `{city}`
    #[arg(long, requires = "table")]
    pub(super) header: bool,
    /// Convert the table to UTF-8 from this encoding, such as `windows-1252` or `shift_jis`
    #[arg(long, requires = "table", value_parser = encodings::find, value_name = "NAME")]
    encoding: Option<&'static Encoding>,
    /// Submit tasks of this kind instead of commands. The input of each is its line, or its row as JSON
    #[arg(long, conflicts_with_all = ["command", "folder", "env", "paths"])]
    pub(super) kind: Option<String>,
    /// Print the command for each line, and run nothing; needs no cluster
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) command_options: CommandOptions,
    /// Command to run. `{}` is replaced by the line; without a placeholder, the line becomes the last argument
    #[arg(last = true, required_unless_present = "kind", value_name = "CMD")]
    pub(super) command: Vec<OsString>,
}

impl InputArgs {
    /// Returns the dialect of the input, if it is a table.
    pub(super) fn dialect(&self) -> Option<Dialect> {
        let separator = self.colsep.or(self.tsv.then_some(b'\t'));
        let quoting = match (self.csv, self.no_quotes) {
            (true, _) => Quoting::Certain,
            (false, false) => Quoting::Assumed,
            (false, true) => Quoting::Off,
        };
        (self.csv || separator.is_some()).then_some(Dialect { separator, quoting, encoding: self.encoding })
    }

    pub(super) fn syntax(&self) -> Syntax {
        match self.dialect() {
            Some(_) if self.header => Syntax::Names,
            Some(_) => Syntax::Numbers,
            None if self.paths => Syntax::Paths,
            None => Syntax::Line,
        }
    }
}

/// Parses a separator. GNU parallel takes a regular expression, so its users write `\t` and `\|`.
fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        [b'\\', b't'] => Ok(b'\t'),
        [byte] | [b'\\', byte] if is_separator(*byte) => Ok(*byte),
        _ => Err("use one ASCII punctuation mark other than `\"`, a space, or `\\t`".to_owned()),
    }
}
