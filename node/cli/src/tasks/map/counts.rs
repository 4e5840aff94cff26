//! The output of a run: each line that has ended, the progress, and the summary.

use std::time::{Duration, Instant};

use api::diagnostic::Diagnostic;
use api::types::{Encoding, encoded};
use sdk::handler::exec::{Cut, Report};
use serde::Serialize;

use super::work::{Ended, Task};
use crate::shell::exit::Exit;
use crate::shell::output::{Format, Output, Paint};
use crate::tasks::cut;

/// Numbers about the lines that have ended.
#[derive(Debug)]
pub(super) struct Counts {
    lines: u64,
    failed: u64,
    /// Number of lines for which the command was run more than once.
    repeated: u64,
    /// Number of outputs that are not whole.
    cut: u64,
    retries: u32,
    begin: Instant,
    /// The time of the last note about the progress. Such notes are printed where there is no terminal.
    noted: Instant,
}

impl Counts {
    pub(super) fn new(retries: u32) -> Self {
        let now = Instant::now();
        Self { lines: 0, failed: 0, repeated: 0, cut: 0, retries, begin: now, noted: now }
    }

    pub(super) fn show(&mut self, ended: &Ended, output: &Output) {
        self.lines += 1;
        self.repeated += u64::from(ended.attempts > 1);
        let report = ended.output.as_deref().and_then(Report::parse).unwrap_or_default();
        let cut = ended.output.as_deref().and_then(Cut::parse);
        match output.format() {
            Format::Json | Format::Jsonl => output.json(Row::new(ended, &report, cut)),
            Format::Name if ended.task.id.is_empty() => {}
            Format::Name => output.line(ended.task.id.as_str()),
            Format::Table | Format::Wide => output.bytes(&report.stdout),
        }
        if !output.is_json() {
            output.complaints(&report.stderr);
        }
        if let Some(cut) = cut {
            self.cut += 1;
            cut::warn(&format!("line {} ({})", ended.task.line.number, ended.task.id), cut, output);
        }
        if let Some(why) = &ended.failure {
            self.failed += 1;
            let Task { line, id, .. } = &ended.task;
            let id = if id.is_empty() { String::new() } else { format!("{id} ") };
            let line = format!("line {} `{}`: {id}{why}", line.number, shortened(&line.text));
            output.note(format!("{} {line}", output.paint_err(Paint::Bad, output.symbol("✕"))));
        }
    }

    /// Shows the progress of a run that takes longer. `open` tasks are in flight, and `waiting` results wait for an
    /// earlier line. `first` is the progress of the first task that has not ended.
    pub(super) fn progress(&mut self, open: usize, waiting: usize, first: Option<&str>, output: &Output) {
        if self.begin.elapsed() < QUIET {
            return;
        }
        let mut text = format!("{} lines done, {} of them failed, {open} in progress", self.lines, self.failed);
        if waiting > 0 {
            text.push_str(&format!(", {waiting} ended but waiting for an earlier line"));
        }
        if let Some(first) = first {
            text.push_str(&format!("; {first}"));
        }
        if output.status(&text) || self.noted.elapsed() < NOTES_EVERY {
            return;
        }
        self.noted = Instant::now();
        output.note(text);
    }

    /// Adds the progress of the run to an error.
    pub(super) fn broken_off(self, error: Diagnostic) -> Diagnostic {
        let far = format!("{} lines were done, and their outputs printed", self.lines);
        if error.code.is_retryable() {
            let what = "when `tenure status` shows a master, run the remaining lines again; \
                        the cluster cancels their old tasks within a minute";
            return error.cause(far).hint(what);
        }
        error.cause(far)
    }

    pub(super) fn finish(self, output: &Output) -> Exit {
        if self.repeated > 0 {
            output.note(format!(
                "{} of {} lines were run more than once, because the command failed (--retries {}) or the node died",
                self.repeated, self.lines, self.retries
            ));
        }
        if self.cut > 0 {
            output.note(format!("{} of {} outputs are not whole", self.cut, self.lines));
        }
        if self.failed == 0 {
            return Exit::OK;
        }
        output.note(format!("{} of {} lines failed", self.failed, self.lines));
        Exit::FAILED
    }
}

/// A line that has ended, as `-o json` prints it.
#[derive(Serialize)]
struct Row<'a> {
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

impl<'a> Row<'a> {
    fn new(ended: &'a Ended, report: &Report, cut: Option<Cut>) -> Self {
        let Task { line, id, .. } = &ended.task;
        let (input, input_encoding) = encoded(&line.text);
        let (stdout, stdout_encoding) = encoded(&report.stdout);
        let (stderr, stderr_encoding) = encoded(&report.stderr);
        Self {
            line: line.number,
            task: Some(id.as_str()).filter(|id| !id.is_empty()),
            ok: ended.failure.is_none(),
            attempts: ended.attempts,
            exit_code: report.exit_code,
            signal: report.signal,
            error: ended.failure.as_deref(),
            input,
            input_encoding,
            stdout,
            stdout_encoding,
            stderr,
            stderr_encoding,
            cut,
        }
    }
}

fn shortened(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let short: String = text.chars().take(60).map(|char| if char.is_control() { '?' } else { char }).collect();
    if short.len() < text.len() { short + "…" } else { short }
}

/// A run that ends before this time does not show its progress.
const QUIET: Duration = Duration::from_secs(2);

/// Pause between two notes about the progress, where a line cannot be replaced.
const NOTES_EVERY: Duration = Duration::from_secs(10);
