//! The delivery of ended lines: to stdout, as JSON, or into the directory of `--results`.
//!
//! `tenure map` runs one task for each *line* of its input, and a line has *ended* when its task has finished. The
//! task's result, in the field `output.report`, contains a small output in full. Of a large output it contains only the
//! end, and the whole output is in a file on a node. A *cut* says how much of an output is missing.
//!
//! An ended line can have two kinds of problem: `failure` says why its task has failed, and `lack` says why its output
//! cannot be delivered whole. A line that could not be submitted has no task, so its task id is empty.
//!
//! A line takes two steps, with or without `--job`. [`LinePrinter::fetch`] runs for many lines concurrently, and
//! [`LinePrinter::deliver`] follows in the order of the lines. If the output turns out to be missing in either step,
//! the caller *remakes* it: it runs the line again as another task.

use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{Encoding, encoded};
use tenure_sdk::handler::exec::Cut;
use tokio::sync::Semaphore;

use super::counts::LineCounts;
use super::ended::EndedLine;
use super::work::SubmittedLine;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint};
use crate::tasks::cut;
use crate::tasks::outputs::{CopiedPrefix, OutputError, OutputFetcher, ResultsDirectory};

/// The flag for the destination of outputs.
#[derive(Debug, clap::Args)]
pub(super) struct ResultsArgs {
    /// Save the outputs in this directory instead of printing them. The stdout of line N goes to N.out, or to N.failed
    /// if the line fails, and its stderr goes to N.err. The file .index.jsonl lists the input of each output. The
    /// directory must not have the results of another job or run
    #[arg(long, value_name = "DIR")]
    results: Option<PathBuf>,
}

/// The destination of the lines of an invocation.
pub(super) struct LinePrinter {
    pub(super) outputs: OutputFetcher,
    /// The directory of `--results`.
    pub(super) folder: Option<ResultsDirectory>,
    output: Output,
    /// The limit on concurrent fetches of output files.
    fetches: Semaphore,
}

/// The step that follows a transfer of a line's output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// The output has arrived, or the line is reported without it.
    Continue,
    /// The output is missing or damaged, and the line has to run again.
    Remake,
}

impl LinePrinter {
    /// Creates a printer that waits for an unreachable cluster for `outage_max`, or without a limit.
    pub(super) fn new(
        args: &ResultsArgs,
        frame: &CommandFrame,
        outage_max: Option<Duration>,
    ) -> Result<Self, Diagnostic> {
        Ok(Self {
            outputs: OutputFetcher::new(frame.cluster()?, &frame.output, outage_max),
            folder: args.results.as_deref().map(ResultsDirectory::create).transpose()?,
            output: frame.output.clone(),
            fetches: Semaphore::new(FETCHES_MAX),
        })
    }

    /// Takes the results directory, if there is one, for the job or the invocation with this identity.
    pub(super) fn claim_directory(&self, owner: String) -> Result<(), Diagnostic> {
        self.folder.as_ref().map_or(Ok(()), |folder| folder.claim(owner))
    }

    /// Fetches the returned files, and saves the output in the results directory. Without that directory, it loads a
    /// small output into memory.
    pub(super) async fn fetch(&self, ended: &mut EndedLine) -> Result<(), OutputError> {
        let _fetch_permit = if ended.output.has_files() { self.fetches.acquire().await.ok() } else { None };
        let (line, is_done) = (ended.task.line.number, ended.failure.is_none());

        // Fetch the *returned* files, which the command has produced for the current directory.
        self.outputs.fetch_returned(&ended.output, line).await?;
        // They have arrived, so they do not count as files to fetch any more.
        ended.output.forget_returned_files();

        // With `--results`, save the output there. A JSON line shows it, too, so small files are read back.
        if let Some(folder) = &self.folder {
            folder.save(&self.outputs, (line, &ended.task.line.text), is_done, &ended.output).await?;
            if self.output.is_json() {
                folder.load(line, is_done, &mut ended.output);
            }
            return Ok(());
        }

        // Otherwise load small output files now. `print` copies large ones from their node to stdout.
        if self.is_streaming() || self.output.is_json() {
            self.outputs.load(&mut ended.output).await?;
        }
        // Where the output is not streamed, check here that it is whole: the worker may have kept only the end of
        // stdout, or stdout may be too large to be loaded for JSON.
        if !self.is_streaming() {
            ended.output.check_whole()?;
        }
        if self.output.is_json() && ended.output.cut_in_report().is_some_and(|cut| cut.stdout_bytes > 0) {
            let why = format!("the output of {} is too large for JSON; --results saves it whole", ended.task.id);
            return Err(OutputError::Incomplete(Diagnostic::new(Code::TooLarge, why)));
        }
        Ok(())
    }

    /// Returns the files of a fetched line in the results directory.
    pub(super) fn files_of(&self, ended: &EndedLine) -> Vec<PathBuf> {
        let Some(folder) = &self.folder else { return Vec::new() };
        folder.files_of(ended.task.line.number)
    }

    /// Returns true if [`LinePrinter::deliver`] still has to read the output from its node. The cluster must keep the
    /// task's record until then, because it removes the output with the record.
    pub(super) fn needs_record(&self, ended: &EndedLine) -> bool {
        self.is_streaming() && ended.output.has_files()
    }

    /// Prints and counts a fetched line, unless it has to run again. `copied` is the part of its output that an earlier
    /// call has printed.
    pub(super) async fn deliver(
        &self,
        ended: &mut EndedLine,
        copied: &mut CopiedPrefix,
        may_remake: bool,
        counts: &mut LineCounts,
    ) -> Result<NextStep, Diagnostic> {
        let printed = self.print(ended, copied).await;
        let next_step = self.settle(ended, printed, may_remake)?;
        if next_step == NextStep::Continue {
            *copied = CopiedPrefix::default();
            self.report(ended, counts);
        }
        Ok(next_step)
    }

    /// Decides what follows the fetching or printing of an output. An error concerns the whole invocation.
    pub(super) fn settle(
        &self,
        ended: &mut EndedLine,
        transfer: Result<(), OutputError>,
        may_remake: bool,
    ) -> Result<NextStep, Diagnostic> {
        match transfer {
            Err(OutputError::Missing(why) | OutputError::Damaged(why)) if may_remake => {
                self.output.note(format!("line {} runs again: {}", ended.task.line.number, why.message));
                Ok(NextStep::Remake)
            }
            transfer => ended.note(transfer).map(|()| NextStep::Continue),
        }
    }

    async fn print(&self, ended: &EndedLine, copied: &mut CopiedPrefix) -> Result<(), OutputError> {
        match self.output.format() {
            Format::Json | Format::Jsonl => self.output.json(JsonLine::new(ended)),
            Format::Name if ended.task.id.is_empty() => {}
            Format::Name => {
                self.output.line(&ended.task.id);
                // `complaints` writes to the stderr of this process.
                self.output.complaints(&ended.output.report.stderr);
            }
            // The output is in the results directory, or cannot be delivered.
            Format::Table | Format::Wide if self.folder.is_some() || ended.lack.is_some() => {}
            Format::Table | Format::Wide => {
                self.outputs.print(&ended.output, copied).await?;
                // The result of a task that is not a command is printed with a final newline.
                if ended.is_value && !ended.output.report.stdout.ends_with(b"\n") {
                    self.output.bytes(b"\n");
                }
            }
        }
        Ok(())
    }

    /// Counts a printed line, and tells the user what went wrong with it.
    fn report(&self, ended: &EndedLine, counts: &mut LineCounts) {
        let SubmittedLine { line, id } = &ended.task;
        let output = &self.output;
        // With JSON and no results directory, the user gets only the part of the output that is in the JSON object.
        let is_only_in_json = output.is_json() && self.folder.is_none();
        let cut = if is_only_in_json { ended.output.cut_in_report() } else { ended.output.cut() };
        // All lines have the same working directory. If a node cannot use it, one message about that is enough.
        let is_repeated = ended.lacks_directory && counts.lacks_directory;
        counts.add(ended, cut.is_some());

        // Warn of a cut output, repeat any warning of the worker, and report a missing output and a failure.
        if let Some(cut) = cut {
            cut::warn(&format!("line {} ({id})", line.number), cut, output);
        }
        if let Some(warning) = &ended.warning {
            cut::pass_on(id, warning, output);
        }
        if let Some(why) = &ended.lack {
            output.warning(&format!("line {} `{}`: {why}", line.number, shortened(&line.text)));
        }
        if let Some(why) = ended.failure.as_ref().filter(|_| !is_repeated) {
            let id = if id.is_empty() { String::new() } else { format!("{id} ") };
            let line = format!("line {} `{}`: {id}{why}", line.number, shortened(&line.text));
            output.note(format!("{} {line}", output.paint_err(Paint::Bad, output.symbol("✕"))));
        }
    }

    /// Returns true if the outputs go to stdout as they are.
    fn is_streaming(&self) -> bool {
        self.folder.is_none() && matches!(self.output.format(), Format::Table | Format::Wide)
    }
}

/// A line that has ended, as `-o json` prints it.
#[derive(Serialize)]
struct JsonLine<'a> {
    line: u64,
    task: Option<&'a str>,
    ok: bool,
    attempts: u32,
    exit_code: Option<i32>,
    signal: Option<i32>,
    error: Option<&'a str>,
    input: Option<String>,
    input_encoding: Option<Encoding>,
    stdout: Option<String>,
    stdout_encoding: Option<Encoding>,
    stderr: Option<String>,
    stderr_encoding: Option<Encoding>,
    cut: Option<Cut>,
}

impl<'a> JsonLine<'a> {
    fn new(ended: &'a EndedLine) -> Self {
        let report = &ended.output.report;
        let SubmittedLine { line, id, .. } = &ended.task;
        let (input, input_encoding) = encoded(&line.text);
        let (stdout, stdout_encoding) = encoded(&report.stdout);
        let (stderr, stderr_encoding) = encoded(&report.stderr);
        Self {
            line: line.number,
            task: Some(id.as_str()).filter(|id| !id.is_empty()),
            ok: ended.failure.is_none() && ended.lack.is_none(),
            attempts: ended.attempts,
            exit_code: report.exit_code,
            signal: report.signal,
            error: ended.failure.as_deref().or(ended.lack.as_deref()),
            input,
            input_encoding,
            stdout,
            stdout_encoding,
            stderr,
            stderr_encoding,
            cut: ended.output.cut_in_report(),
        }
    }
}

/// Returns the first 60 characters of an input line for a message, with `?` in place of control characters.
fn shortened(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let short: String = text.chars().take(60).map(|char| if char.is_control() { '?' } else { char }).collect();
    if short.len() < text.len() { short + "…" } else { short }
}

/// Maximum number of outputs that are fetched at a time.
pub(super) const FETCHES_MAX: usize = 16;
