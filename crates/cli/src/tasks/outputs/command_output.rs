//! The output of a finished command: the part that is in the task's result, and references to the files with the rest.
//!
//! A result has a size limit, so it contains only the end of a long stdout or stderr. A `Cut` says how many bytes of
//! each stream it lacks. The node that ran the command usually has the whole stream in a file, which `OutputFetcher`
//! can download. So `cut_in_report` returns what is missing from the result, and `cut` only what is missing from the
//! files, too.

use std::time::{Duration, SystemTime};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{Task, TaskState};
use tenure_sdk::handler::exec::{self, Cut, Report};
use tenure_sdk::handler::outputs::{OutputFiles, OutputStream};
use tenure_sdk::migration::cuts;

use super::OutputError;

/// The result of a command, with the files that have the rest of its output.
#[derive(Debug, Default)]
pub(crate) struct CommandOutput {
    pub(super) task: String,
    /// The time at which the task was submitted, by the cluster's clock.
    pub(super) submitted: Option<SystemTime>,
    /// The command's report, which is the task's result: its exit code, and its stdout and stderr or their ends.
    pub(crate) report: Report,
    /// The parts that `report` lacks.
    cut: Cut,
    pub(super) files: OutputFiles,
}

impl CommandOutput {
    /// Returns the output of a task of any type.
    pub(crate) fn of(task: &Task) -> Self {
        let result = task.output().unwrap_or_default();
        // `tenure worker exec` reports a failure in the same form, for any task type.
        let may_be_report = task.kind == exec::KIND || task.state == TaskState::Failed;
        let parsed = may_be_report.then(|| Self::parse(&task.id, &result)).flatten();
        let date = task.submitted_at.as_deref().and_then(|date| tenure_api::parse::date(date).ok());
        let submitted = date.map(|date| SystemTime::UNIX_EPOCH + Duration::from_millis(date.0));
        Self { submitted, ..parsed.unwrap_or_else(|| Self::plain(result)) }
    }

    /// Parses the result of a command. Returns `None` if it is something else.
    pub(crate) fn parse(task: &str, result: &[u8]) -> Option<Self> {
        let report = Report::parse(result)?;
        let cut = cuts::infer_cut(result, &report);
        Some(Self { task: task.to_owned(), submitted: None, report, cut, files: OutputFiles::parse(result) })
    }

    /// Treats the result of another task type as stdout.
    pub(crate) fn plain(stdout: Vec<u8>) -> Self {
        Self { report: Report { stdout, ..Report::default() }, ..Self::default() }
    }

    /// Returns true if a part of the output is on a node, which removes it with the record of the task.
    pub(crate) fn has_files(&self) -> bool {
        self.files != OutputFiles::default()
    }

    /// Returns true if the command has returned files.
    pub(crate) fn has_returned_files(&self) -> bool {
        self.files.returned_file.is_some()
    }

    /// Notes that the returned files have been fetched, so that nothing waits for them.
    pub(crate) fn forget_returned_files(&mut self) {
        self.files.returned_file = None;
    }

    /// Returns the parts that neither the report nor a file has.
    pub(crate) fn cut(&self) -> Option<Cut> {
        let mut cut = self.cut;
        if self.files.stdout_file.is_some() {
            cut.stdout_bytes = 0;
        }
        if self.files.stderr_file.is_some() {
            cut.stderr_bytes = 0;
        }
        (cut != Cut::default()).then_some(cut)
    }

    /// Returns the parts that the report lacks.
    pub(crate) fn cut_in_report(&self) -> Option<Cut> {
        (self.cut != Cut::default()).then_some(self.cut)
    }

    /// Returns the end of stderr that the report has, with its offset in the whole stream. If the beginning was cut,
    /// the report's first line is a note about that, which is left out.
    pub(crate) fn stderr_end(&self) -> (u64, &[u8]) {
        let stderr = self.report.stderr.as_slice();
        match self.cut.stderr_bytes {
            0 => (0, stderr),
            offset => (offset, stderr.splitn(2, |byte| *byte == b'\n').nth(1).unwrap_or_default()),
        }
    }

    /// Returns an error if the worker has dropped the beginning of stdout.
    pub(crate) fn check_whole(&self) -> Result<(), OutputError> {
        if self.cut().is_none_or(|cut| cut.stdout_bytes == 0) {
            return Ok(());
        }
        let hint = "a node whose disk is full and `tenure worker exec` keep only the end \
                    of a large output; `tenure task logs` may have the rest";
        Err(self.incomplete("its worker has kept only the end", hint))
    }

    pub(super) fn incomplete(&self, why: &str, hint: &str) -> OutputError {
        OutputError::Incomplete(self.diagnostic(why, hint))
    }

    /// Returns the report that a file differs from its length or its hash.
    pub(super) fn damage(&self) -> Diagnostic {
        self.diagnostic("its file is damaged", "run the task again")
    }

    fn diagnostic(&self, why: &str, hint: &str) -> Diagnostic {
        Diagnostic::new(Code::TaskFailed, format!("the output of {} is incomplete: {why}", self.task)).hint(hint)
    }

    /// Returns the part of a stream that the report has.
    pub(super) fn inline(&self, stream: OutputStream) -> &[u8] {
        match stream {
            OutputStream::Stdout => &self.report.stdout,
            OutputStream::Stderr => &self.report.stderr,
            OutputStream::Returned => &[],
        }
    }

    /// Replaces the file of a stream by its content.
    pub(super) fn complete(&mut self, stream: OutputStream, whole: Vec<u8>) {
        let Self { report, cut, files, .. } = self;
        match stream {
            OutputStream::Stdout => (report.stdout, cut.stdout_bytes, files.stdout_file) = (whole, 0, None),
            OutputStream::Stderr => (report.stderr, cut.stderr_bytes, files.stderr_file) = (whole, 0, None),
            OutputStream::Returned => {}
        }
    }
}
