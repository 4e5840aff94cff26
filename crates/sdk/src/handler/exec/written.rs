//! The output of a command, divided between the task's result and files on the node.
//!
//! A result has a limited size. If a command prints more, the result keeps the end of the stream, and the node stores
//! the whole stdout in a file that the result names. The result of a job's *member*, which is one of the job's tasks,
//! is especially small.
//!
//! Suppose that a command prints 10 MiB. While it runs, a `Tail` for each stream keeps the end in memory, and spools
//! the stream to a file. Then `Written::finish` takes three steps:
//!
//! 1. It builds a `Report` with the exit status and the last 700 KiB of stdout, and notes in a `Cut` how many bytes
//!    are missing before them. A stream that is cut begins with a line that says so, of at most `NOTE_MAX` bytes.
//! 2. It replaces the report with a smaller one for a member of a job, or if stdout was cut and the command asks for a
//!    *short result*, which keeps only the last 4 KiB. Each call of `report` overwrites the counts in `cut`.
//! 3. It stores the files of the streams that were cut, and encodes the report and the file names as the JSON result.
//!
//! A command may also *return* files that it has created. `with_returned` adds the name of their archive afterwards,
//! so the result leaves space for that name.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use tenure_protocol::text::abridged;
use tenure_protocol::wire::MAX_VALUE;

use super::tail::{NOTE_MAX, OUTPUT_MAX, Tail};
use super::{Cut, ExecPayload, Report, Usage};
use crate::handler::outputs::{OutputFile, OutputFiles, OutputSpool, OutputStore, OutputStream};
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// The output of a command so far. The default value writes no files, and discards what does not fit into the result.
#[derive(Default)]
pub(super) struct Written {
    pub(super) stdout: Tail,
    pub(super) stderr: Tail,
    /// True for a member of a job, whose result must be small.
    is_member: bool,
    /// See [`ExecPayload::short_result`].
    has_short_result: bool,
    /// True if the result needs space for the name of the returned files.
    pub(super) returns_files: bool,
}

/// The output of a command that has ended.
#[derive(Debug, Default)]
pub(super) struct CapturedOutput {
    pub(super) report: Report,
    /// The result of the task.
    pub(super) result: Bytes,
    /// The message of the failure, if the exit code is not 0.
    pub(super) failure: String,
    /// The error, if stdout could not be stored in its file, or if the end of the output may be missing.
    pub(super) loss: Option<TaskError>,
}

impl Written {
    /// Prepares the output of an attempt on a node. Stderr gets a file only for a member of a job, whose result is too
    /// small for it.
    pub(super) fn stored_in(store: &Arc<OutputStore>, cx: &TaskCx, exec: &ExecPayload) -> Self {
        let spool = |stream| OutputSpool::of_attempt(store, cx, stream);
        Self {
            stdout: Tail::new(Some(spool(OutputStream::Stdout))),
            stderr: Tail::new(cx.is_member.then(|| spool(OutputStream::Stderr))),
            is_member: cx.is_member,
            has_short_result: exec.short_result,
            returns_files: !exec.returned.is_empty(),
        }
    }

    /// Completes the output of a command that has ended with this exit code or signal. Notes in `cut` what its result
    /// lacks.
    pub(super) async fn finish(self, status: CodeOrSignal, usage: Usage, cut: &mut Cut) -> CapturedOutput {
        // The message of a failure comes from the full report, even if a smaller one replaces that.
        let mut report = self.report(status, (STDOUT_MAX, OUTPUT_MAX), cut);
        let mut failure = if report.exit_code == Some(0) { String::new() } else { report.failure() };
        if self.is_member {
            report = self.small_report(status, usage, cut);
            failure = abridged(&failure, MEMBER_MESSAGE_MAX).into_owned();
        } else if self.has_short_result && cut.stdout_bytes > 0 {
            report = self.report(status, (SHORT_END_MAX, OUTPUT_MAX), cut);
        }

        // Store the streams that the report does not have in full, and name their files in the result.
        let limit = self.result_max();
        let stored_stdout = if cut.stdout_bytes > 0 { self.stdout.store().await } else { Ok(None) };
        // If its file cannot be stored, stderr is truncated. That is no reason to repeat the work.
        let stderr_file = if cut.stderr_bytes > 0 { self.stderr.store().await.unwrap_or_default() } else { None };
        let files =
            OutputFiles { stdout_file: stored_stdout.clone().unwrap_or_default(), stderr_file, returned_file: None };
        // `to_output` cuts nothing. If the streams as escaped text would exceed `limit`, it uses base64 instead.
        let result = report.to_output(*cut, usage, &files, limit);
        CapturedOutput { report, result, failure, loss: stored_stdout.err() }
    }

    /// Returns the maximum size of the result without the name of the returned files, in bytes.
    fn result_max(&self) -> usize {
        let whole = if self.is_member { MEMBER_RESULT_MAX } else { MAX_VALUE };
        whole - usize::from(self.returns_files) * FILE_FIELD_MAX
    }

    /// Returns the longest report that fits into the result of a member, beside the names of its files.
    fn small_report(&self, status: CodeOrSignal, usage: Usage, cut: &mut Cut) -> Report {
        // The pairs are limits for stdout and stderr, tried from the largest to the smallest. The first keeps short
        // streams whole. The others limit stdout to `NOTE_MAX`, which leaves only the line that says how much is
        // missing, and give stderr five, three or two times that space.
        let shortened_limits = [5, 3, 2].map(|factor| (NOTE_MAX, factor * NOTE_MAX));
        for stream_limits in [(MEMBER_RESULT_MAX, MEMBER_RESULT_MAX)].into_iter().chain(shortened_limits) {
            let report = self.report(status, stream_limits, cut);
            // Each stream that is cut gets a file, whose name needs space in the result.
            let files = usize::from(cut.stdout_bytes > 0) + usize::from(cut.stderr_bytes > 0);
            let limit = self.result_max() - files * FILE_FIELD_MAX;
            if report.to_output(*cut, usage, &OutputFiles::default(), limit).len() <= limit {
                return report;
            }
        }
        // Nothing has fitted, so keep only the last few bytes of stderr.
        self.report(status, (NOTE_MAX, NOTE_MAX + NOTE_MAX / 2), cut)
    }

    /// Returns a report with at most `stdout_max` and `stderr_max` bytes of the two streams. Together they have at
    /// most `OUTPUT_MAX` bytes, which still fit into a result as base64. Stderr gets the space that stdout leaves.
    fn report(
        &self,
        (exit_code, signal): CodeOrSignal,
        (stdout_max, stderr_max): (usize, usize),
        cut: &mut Cut,
    ) -> Report {
        // `within` returns the end of a stream, and the number of bytes that are missing before it.
        let (stdout, stdout_bytes) = self.stdout.within(stdout_max, OutputStream::Stdout);
        let (stderr, stderr_bytes) =
            self.stderr.within(stderr_max.min(OUTPUT_MAX - stdout.len()), OutputStream::Stderr);
        *cut = Cut { stdout_bytes, stderr_bytes, ..*cut };
        Report { exit_code, signal, stdout, stderr }
    }
}

/// Adds the archive of the returned files to the result of a command.
pub(super) fn with_returned(result: &[u8], file: OutputFile) -> Bytes {
    let mut fields: Map<String, Value> = serde_json::from_slice(result).expect("a result is a JSON object");
    let files = json!(OutputFiles { returned_file: Some(file), ..OutputFiles::default() });
    fields.extend(files.as_object().cloned().unwrap_or_default());
    Value::Object(fields).to_string().into()
}

impl From<Report> for CapturedOutput {
    fn from(report: Report) -> Self {
        let result = report.to_output(Cut::default(), Usage::default(), &OutputFiles::default(), MAX_VALUE);
        Self { result, failure: report.failure(), report, loss: None }
    }
}

/// The exit code of a command, or the signal that has ended it.
type CodeOrSignal = (Option<i32>, Option<i32>);

/// Maximum for stdout in a result, in bytes.
pub(super) const STDOUT_MAX: usize = 700 * 1024;

/// Maximum for the end of a stored stdout in a short result, in bytes.
const SHORT_END_MAX: usize = 4 * 1024;

/// Maximum size of the result of a member of a job, in bytes, encoded. A job keeps the results of all its members.
const MEMBER_RESULT_MAX: usize = 1024;

/// Maximum length of the message of a member's failure, in bytes.
const MEMBER_MESSAGE_MAX: usize = 256;

/// Maximum size of a field that names a file, in bytes, encoded.
const FILE_FIELD_MAX: usize = 160;

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::handler::exec::ExecHandler;
    use crate::handler::exec::tail::LINE_MAX;
    use crate::handler::exec::tests::{cx, run, shell};
    use crate::handler::task::RawHandler as _;

    #[tokio::test]
    async fn a_member_has_a_small_result_and_whole_streams_of_any_size() {
        let store = Arc::new(OutputStore::new(None));
        let handler = ExecHandler::new(false, None, None).unwrap().storing_in(store.clone());
        let mut cx = cx(CancellationToken::new());
        cx.is_member = true;
        for (out, err, count) in
            [(0, 0, 0), (600, 0, 0), (2048, 100, 1), (128, 900, 1), (900, 900, 2), (5 << 20, 2 << 20, 2)]
        {
            let script = format!("head -c {out} /dev/zero; head -c {err} /dev/zero >&2");
            let result = handler.run(&cx, shell(&script).payload()).await.unwrap();
            assert!(result.len() <= MEMBER_RESULT_MAX, "{script}: {}", result.len());
            assert_eq!(store.list().map(|file| std::fs::remove_file(file.path)).filter(Result::is_ok).count(), count);
            let (report, files) = (Report::parse(&result).unwrap(), OutputFiles::parse(&result));
            for (file, inline, len) in
                [(files.stdout_file, report.stdout, out), (files.stderr_file, report.stderr, err)]
            {
                let whole = vec![0_u8; len];
                let is_whole = file.map_or(inline == whole, |file| file.matches(&Sha256::new_with_prefix(&whole)));
                assert!(is_whole, "{script}");
            }
        }
    }

    #[tokio::test]
    async fn a_command_whose_stdout_cannot_be_stored_is_stopped_and_fails() {
        let data = tempfile::tempdir().unwrap();
        let store = Arc::new(OutputStore::new(Some(data.path().join("removed"))));
        let handler = ExecHandler::new(false, None, None).unwrap().storing_in(store);
        for script in ["yes", "seq 200000"] {
            let error = handler.run(&cx(CancellationToken::new()), shell(script).payload()).await.unwrap_err();
            assert!(error.is_retryable() && error.message().starts_with("cannot store stdout"), "{}", error.message());
        }
    }

    #[tokio::test]
    async fn a_stdout_that_is_too_long_is_cut_and_says_what_is_missing() {
        let output = run(&shell("echo trouble >&2; seq 1000000")).await.unwrap();
        let report = Report::parse(&output).unwrap();
        assert_eq!((report.exit_code, &report.stderr[..]), (Some(0), &b"trouble\n"[..]));
        let stdout = String::from_utf8(report.stdout).unwrap();
        assert!(stdout.starts_with("[tenure: the first ") && stdout.ends_with("\n999999\n1000000\n"));
        assert!(stdout.len() <= STDOUT_MAX && stdout.len() > STDOUT_MAX - LINE_MAX, "{}", stdout.len());
    }

    #[tokio::test]
    async fn a_long_stderr_is_whole_and_one_that_is_too_long_says_what_is_missing() {
        let lines = |count: usize| (1..=count).map(|number| format!("{number}\n")).collect::<String>().into_bytes();
        let complain = async |count: usize| {
            let output = run(&shell(&format!("seq {count} >&2"))).await.unwrap();
            Report::parse(&output).unwrap().stderr
        };
        assert!(complain(60_000).await == lines(60_000));
        let (cut, all) = (complain(200_000).await, lines(200_000));
        let end = cut.iter().position(|byte| *byte == b'\n').unwrap() + 1;
        let note = format!("[tenure: the first {} bytes of stderr are missing here", all.len() - (cut.len() - end));
        assert!(cut.starts_with(note.as_bytes()), "{}", String::from_utf8_lossy(&cut[..end]));
        assert!(all.ends_with(&cut[end..]) && all[all.len() - (cut.len() - end) - 1] == b'\n', "whole lines follow");
    }
}
