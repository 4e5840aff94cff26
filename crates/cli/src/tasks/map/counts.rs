//! The progress line and the final summary of `tenure map`. A *line* is one line of its input, which runs as one task.

use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::TaskState;

use super::ended::EndedLine;
use crate::shell::exit::Exit;
use crate::shell::output::Output;
use crate::shell::progress_line::ProgressLine;

/// Numbers about the lines that have ended.
#[derive(Debug, Default)]
pub(super) struct LineCounts {
    lines: u64,
    failed: u64,
    lost: u64,
    cancelled: u64,
    /// True if a line may have failed because it is not JSON.
    may_need_json: bool,
    /// True if a line has failed with the exit code for a missing program.
    lacks_program: bool,
    /// True if a line has failed because its node cannot use the working directory.
    pub(super) lacks_directory: bool,
    /// Number of lines that ran again after a failure.
    retried: u64,
    /// Number of lines that ran again because their worker died or stopped.
    interrupted: u64,
    /// Number of lines that ran again for neither reason, for example because an output was lost.
    repeated: u64,
    /// Number of outputs that are truncated, but not counted in `incomplete`. They do not change the exit code.
    truncated: u64,
    /// Number of outputs that are missing or incomplete.
    incomplete: u64,
    /// The value of `--retries`, if it is known.
    retries: Option<u32>,
    progress: ProgressLine,
}

impl LineCounts {
    pub(super) fn new(retries: Option<u32>) -> Self {
        Self { retries, ..Self::default() }
    }

    /// Counts a line that has ended. `is_cut` is true if its output was truncated.
    pub(super) fn add(&mut self, ended: &EndedLine, is_cut: bool) {
        self.lines += 1;
        match ended.state {
            TaskState::Lost => self.lost += 1,
            TaskState::Cancelled => self.cancelled += 1,
            _ => self.failed += u64::from(ended.failure.is_some()),
        }
        self.may_need_json |= ended.may_need_json;
        // A shell exits with 127 if it does not find the program.
        self.lacks_program |= ended.output.report.exit_code == Some(127) && !ended.lacks_directory;
        self.lacks_directory |= ended.lacks_directory;
        self.retried += u64::from(ended.was_retried);
        self.interrupted += u64::from(ended.was_interrupted);
        self.repeated += u64::from(ended.attempts > 1 && !ended.was_retried && !ended.was_interrupted);
        // `lack` is set if the line's output is missing or incomplete.
        self.truncated += u64::from(is_cut && ended.lack.is_none());
        self.incomplete += u64::from(ended.lack.is_some());
    }

    /// Counts a line that was cancelled before its first attempt.
    pub(super) fn add_unstarted(&mut self) {
        self.lines += 1;
        self.cancelled += 1;
    }

    /// Shows the progress, once the invocation has lasted a few seconds. `outstanding` tasks are in flight, and
    /// `waiting` results wait for an earlier line. `first` is the progress of the first task that has not ended.
    pub(super) fn progress(&mut self, outstanding: usize, waiting: usize, first: Option<&str>, output: &Output) {
        let mut text = format!("{} lines done, {} of them failed, {outstanding} in progress", self.lines, self.failed);
        if waiting > 0 {
            text.push_str(&format!(", {waiting} finished but waiting for an earlier line"));
        }
        if let Some(first) = first {
            text.push_str(&format!("; {first}"));
        }
        self.progress.show(&text, output);
    }

    /// Adds the progress of the invocation to an error.
    pub(super) fn add_to_error(self, error: Diagnostic) -> Diagnostic {
        let progress = format!("{} lines were done, and their outputs printed", self.lines);
        if error.code.is_retryable() {
            let what = "when `tenure status` shows a master, run the remaining lines again; \
                        the cluster cancels their old tasks within a minute";
            return error.cause(progress).hint(what);
        }
        error.cause(progress)
    }

    /// Prints the summary of the invocation, and returns its exit code.
    pub(super) fn finish(self, output: &Output) -> Exit {
        let flag = self.retries.map(|retries| format!(" (--retries {retries})")).unwrap_or_default();
        let retried = format!("lines were run more than once, because the command failed{flag}");
        for (count, what) in [
            (self.retried, retried.as_str()),
            (self.interrupted, "lines were run more than once, because their worker died or stopped"),
            (self.repeated, "lines were run more than once"),
            (self.truncated, "outputs are truncated"),
            (self.incomplete, "outputs are missing or incomplete"),
            (self.failed, "lines failed"),
            (self.lost, "lines were lost"),
            (self.cancelled, "lines were cancelled"),
        ] {
            if count > 0 {
                output.note(format!("{count} of {} {what}", self.lines));
            }
        }
        if self.may_need_json {
            output.note(
                "hint: a failed line is not valid JSON; if the handler takes JSON, pass the lines through `jq -R .`",
            );
        }
        if self.lacks_program {
            output.note("hint: a program was not found; if only this machine has it, send it with --send");
        }
        if self.failed + self.lost + self.cancelled + self.incomplete == 0 { Exit::OK } else { Exit::FAILED }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_cancelled_after_an_attempt_has_not_failed() {
        let mut counts = LineCounts::default();
        for state in [TaskState::Failed, TaskState::Cancelled, TaskState::Lost] {
            counts.add(
                &EndedLine { failure: Some(state.to_string()), state, attempts: 1, ..EndedLine::default() },
                false,
            );
        }
        counts.add_unstarted();
        assert_eq!((counts.failed, counts.cancelled, counts.lost), (1, 2, 1));
    }

    #[test]
    fn a_repeated_line_is_counted_for_each_of_its_causes() {
        let mut counts = LineCounts::default();
        for (was_retried, was_interrupted) in [(true, false), (true, true), (false, false)] {
            counts.add(&EndedLine { attempts: 3, was_retried, was_interrupted, ..EndedLine::default() }, false);
        }
        assert_eq!((counts.retried, counts.interrupted, counts.repeated), (2, 1, 1));
    }
}
