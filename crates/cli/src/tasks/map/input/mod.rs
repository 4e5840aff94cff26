//! The input of `map` as tasks: one for each line of a list, or for each row of a table.
//!
//! For example, `tenure map -- gzip {}` reads file names, and makes one command of each. `Input::open` opens the
//! source, `complete` adds what depends on the cluster, and `read` delivers one `InputItem` for each line. A *table* is
//! a CSV or TSV file, whose *dialect* says how its cells are separated.
//!
//! With `--kind`, the tasks are not commands, and each line or row becomes the input of a task of that type.
//!
//! The same input and flags always give the same payloads, byte for byte, apart from the times of sent files. A job
//! depends on that when it is resumed.

mod args;
mod dry_run;
mod files;
mod payloads;
mod rows;
mod table;
#[cfg(test)]
mod tests;

use std::io::Read;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

pub(crate) use args::InputArgs;
use files::{LineFiles, SharedFiles};
use payloads::PayloadFormat;
use sha2::{Digest as _, Sha256};
use table::InputTable;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::text::truncated;
use tenure_api::types::{NewTask, Schedule};
use tenure_protocol::text::hex;
use tenure_sdk::handler::exec::{self, ExecPayload};
use tokio::sync::mpsc;

use super::lines::{self, InputLine};
use super::template::{Syntax, Template, count_named};
use crate::shell::output::Output;
use crate::tasks::options::{payload_task, real_folder};
use crate::tasks::sending::{Packed, SentPath};

/// An input that is open, and has not been read.
pub(crate) struct Input {
    args: InputArgs,
    source: Box<dyn Read + Send>,
    /// The part of the payload that all commands share. `None` if the tasks are not commands, but have another type.
    exec: Option<ExecPayload>,
    /// The files that all commands receive.
    shared: SharedFiles,
    output: Output,
}

/// A line or a row, with the input of its task.
#[derive(Clone, Debug, Default)]
pub(crate) struct InputItem {
    /// The line in which the item begins, counted from 1. Empty lines and the header count, too.
    pub(crate) number: u64,
    /// The text of the item, without its line end.
    pub(crate) text: Vec<u8>,
    /// The reason why the item has no task.
    pub(crate) refusal: Option<String>,
    /// The input of the task.
    pub(crate) payload: Vec<u8>,
    /// The files that the cluster must have before the task is submitted.
    pub(crate) sent: Vec<SentPath>,
}

impl Input {
    pub(crate) fn open(args: InputArgs, output: &Output) -> Result<Self, Diagnostic> {
        let source = lines::open(args.input.as_deref())?;
        let options = &args.command_options;
        // A command runs in the user's directory, unless it sends or returns files. It then gets a workspace.
        let folder = (args.kind.is_none() && !options.files.is_used()).then(|| options.folder()).transpose()?;
        let exec = args.kind.is_none().then(|| ExecPayload { folder, env: options.env(), ..ExecPayload::default() });
        let shared = files::read_shared(&options.files)?;
        Ok(Self { args, source, exec, shared, output: output.clone() })
    }

    /// Adds the fields that depend on the settings of the tasks.
    pub(crate) fn complete(mut self, settings: &NewTask) -> Result<Self, Diagnostic> {
        self.args.command_options.files.check()?;
        if let Some(exec) = &mut self.exec {
            exec.env = self.args.command_options.env_with_exported(&settings.resources);
            exec.real_folder = exec.folder.as_ref().and_then(real_folder);
        }
        Ok(self)
    }

    /// Asks the workers to keep the results of the commands short: if stdout is stored in a file, the result has only
    /// its last lines. This saves space in the cluster's log.
    pub(crate) fn with_short_results(self) -> Self {
        Self { exec: self.exec.map(|exec| ExecPayload { short_result: true, ..exec }), ..self }
    }

    /// Returns true if the commands receive files.
    pub(crate) fn sends_files(&self) -> bool {
        !self.sent_paths().is_empty()
    }

    /// Returns the paths of `--send`, with their placeholders.
    pub(crate) fn sent_paths(&self) -> &[PathBuf] {
        &self.args.command_options.files.send
    }

    /// Returns the archives of the files that all commands receive.
    pub(crate) fn packed(&self) -> Packed {
        self.shared.packed.clone()
    }

    /// Returns the task type of all tasks.
    pub(crate) fn kind(&self) -> &str {
        self.args.kind.as_deref().unwrap_or(exec::KIND)
    }

    /// Returns the beginning of the command, or the task type.
    pub(crate) fn description(&self) -> String {
        let text = self.args.kind.clone().unwrap_or_else(|| Schedule::command_line(self.args.command.iter()));
        truncated(&text, DESCRIPTION_MAX - "...".len())
    }

    /// Returns a hash of everything that determines how cells become a task. A job stores it, so that it cannot be
    /// resumed with another command. The name and the dialect of the file are not part of it.
    pub(crate) fn signature(&self) -> String {
        // In order: the placeholder syntax, the task type, the working directory, the words of the command, the
        // environment variables, and the contents of the shared files.
        let mut hash = Sha256::new().chain_update([self.args.syntax() as u8]).chain_update(self.kind());
        for word in self.exec.iter().flat_map(|exec| &exec.folder).map(|folder| &folder.0).chain(&self.args.command) {
            hash.update(b"\0");
            hash.update(word.as_bytes());
        }
        for variable in self.args.command_options.env() {
            hash.update(serde_json::to_vec(&variable).expect("words have a JSON form"));
        }
        self.shared.paths.iter().for_each(|path| hash.update(path.content_hash()));
        hex(&hash.finalize()[..16])
    }

    /// Starts to read the items. An error is the last message.
    pub(crate) fn read(self) -> mpsc::Receiver<Result<InputItem, Diagnostic>> {
        let (items, receiver) = mpsc::channel(ITEMS_AHEAD);
        // The input has a thread of its own, because reading from a terminal or a pipe may block for ever.
        std::thread::spawn(move || {
            if let Err(error) = self.for_each(|item| items.blocking_send(Ok(item)).is_ok()) {
                drop(items.blocking_send(Err(error)));
            }
        });
        receiver
    }

    /// Passes each item to `take`, as long as it returns true.
    fn for_each(self, mut take: impl FnMut(InputItem) -> bool) -> Result<(), Diagnostic> {
        let Self { args, source, exec, shared, output } = self;
        // Without a dialect, the input is not a table, and each line is one cell.
        let Some(dialect) = args.dialect() else {
            let payloads = payloads(&args, exec, shared, &[], &output)?;
            let take_line = |line: InputLine| take(InputItem::new(std::slice::from_ref(&line.text), &line, &payloads));
            return lines::for_each(source, args.null, |text| output.warning(text), take_line);
        };

        let table =
            InputTable::read(source, dialect, |header| args.words().map(|word| count_named(word, header)).sum())?;
        if args.header && table.header().is_empty() {
            return Ok(());
        }
        let payloads = payloads(&args, exec, shared, table.header(), &output)?;
        for row in table.rows() {
            let cells = Vec::from_iter(row.cells.into_iter().map(String::into_bytes));
            let line = InputLine { number: row.line, text: row.text.into(), refusal: None };
            if !take(InputItem::new(&cells, &line, &payloads)) {
                break;
            }
        }
        Ok(())
    }
}

impl InputItem {
    fn new(cells: &[Vec<u8>], line: &InputLine, payloads: &PayloadFormat) -> Self {
        let InputLine { number, text, refusal } = line.clone();
        match refusal.map_or_else(|| payloads.for_line(number, cells), Err) {
            Ok((payload, sent)) => Self { number, text, refusal: None, payload, sent },
            Err(why) => Self { number, text, refusal: Some(why), ..Self::default() },
        }
    }

    /// Returns the task of this item. The settings name its task type.
    pub(crate) fn task(&self, settings: &NewTask) -> NewTask {
        payload_task(&self.payload, settings.clone())
    }
}

/// Returns the format by which each line or row becomes the input of a task. Prints a hint if the command seems to lack
/// a flag.
fn payloads(
    args: &InputArgs,
    exec: Option<ExecPayload>,
    shared: SharedFiles,
    header: &[String],
    output: &Output,
) -> Result<PayloadFormat, Diagnostic> {
    // The syntax says which placeholders the flags enable: only `{}` (`Line`), parts of a path such as `{.}` (`Paths`),
    // numbered columns such as `{2}` (`Numbers`), or named columns such as `{city}` (`Names`).
    match (exec, args.syntax()) {
        (Some(exec), syntax) => {
            let template = Template::parse(&args.command, syntax, args.line_numbers, header)?;
            // The files that the command of each line receives and returns.
            let files = Box::new(LineFiles::new(args, shared, header)?);
            template.hint.as_ref().or(files.hint()).into_iter().for_each(|hint| output.note(hint));
            Ok(PayloadFormat::Command { template, exec: Box::new(exec), files })
        }
        // Without a command, the task's input is the line itself, or the row as a JSON array or object.
        (None, Syntax::Line | Syntax::Paths) => Ok(PayloadFormat::Line),
        (None, Syntax::Numbers) => Ok(PayloadFormat::Array),
        (None, Syntax::Names) => PayloadFormat::objects(header),
    }
}

/// Number of items that are read in advance.
const ITEMS_AHEAD: usize = 256;

/// Maximum length of a description, in bytes.
const DESCRIPTION_MAX: usize = 200;
