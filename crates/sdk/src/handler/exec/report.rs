//! The output of an `exec` task, and its form in JSON.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_api::types::{Encoded, Encoding, coded, decoded, encoded};
use tenure_protocol::text::plain;

use super::{Cut, Usage};
use crate::handler::outputs::OutputFiles;

/// The output of an `exec` task, whether it succeeded or failed. [`Cut`] tells you whether the output is complete, and
/// [`Usage`] how much CPU time and memory the command used.
///
/// ```
/// use tenure::builtin::exec::Report;
///
/// let report = Report { exit_code: Some(0), stdout: b"2\n".to_vec(), ..Report::default() };
/// assert_eq!(report.signal, None);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The exit code, if the command exited.
    pub exit_code: Option<i32>,
    /// The signal that ended the command, if there was one.
    pub signal: Option<i32>,
    /// The command's stdout. It is whole in the result of a task handle or a job, which load up to 256 MiB, but the
    /// state of a task has only the end of a long one. [`Client::stdout`](crate::client::Client::stdout) reads any
    /// length.
    pub stdout: Vec<u8>,
    /// The command's stderr. If it was too long, the first line says so and is followed by the end of the output.
    pub stderr: Vec<u8>,
}

impl Report {
    /// Parses the output of an `exec` task. Returns `None` if the bytes are not such an output.
    ///
    /// ```
    /// # use tenure::builtin::exec::Report;
    /// let report = Report::parse(br#"{"exit_code": 1, "signal": null, "stdout": "", "stderr": "no such file"}"#);
    /// assert_eq!(report.and_then(|report| report.exit_code), Some(1));
    /// ```
    #[must_use]
    pub fn parse(output: &[u8]) -> Option<Self> {
        let report: ReportText = serde_json::from_slice(output).ok()?;
        Some(Self {
            exit_code: report.exit_code,
            signal: report.signal,
            stdout: decoded(report.stdout.as_deref(), report.stdout_encoding.as_ref())?,
            stderr: decoded(report.stderr.as_deref(), report.stderr_encoding.as_ref())?,
        })
    }

    /// Returns the result of the task, as JSON. It has stdout and stderr as text where possible. Escapes can make text
    /// longer than base64, so both are in base64 if the result would otherwise exceed `limit` bytes.
    pub(super) fn to_output(&self, cut: Cut, usage: Usage, files: &OutputFiles, limit: usize) -> Bytes {
        let output = |encode: fn(&[u8]) -> Encoded| {
            let (stderr, stderr_encoding) = encode(&self.stderr);
            let (stdout, stdout_encoding) = encode(&self.stdout);
            let (exit_code, signal) = (self.exit_code, self.signal);
            let report = ReportText { cut, exit_code, signal, stderr, stderr_encoding, stdout, stdout_encoding, usage };
            serde_json::to_vec(&WithFiles { report, files }).expect("a report is plain data")
        };
        // `encoded` keeps valid UTF-8 as text, and `coded` always uses base64.
        let text = output(encoded);
        if text.len() <= limit { text.into() } else { output(coded).into() }
    }

    /// Returns a description of the failure, with the last line of stderr as plain text.
    pub(super) fn failure(&self) -> String {
        let how = match (self.exit_code, self.signal) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("killed by signal {signal}"),
            (None, None) => "ended".to_owned(),
        };
        match plain(&String::from_utf8_lossy(&self.stderr)).trim_end().lines().last() {
            Some(line) => format!("{how}: {line}"),
            None => how,
        }
    }
}

/// A [`Report`] as JSON, which is the output of the task.
#[derive(Serialize, Deserialize)]
struct ReportText {
    #[serde(skip_deserializing, skip_serializing_if = "Cut::is_empty")]
    cut: Cut,
    exit_code: Option<i32>,
    signal: Option<i32>,
    stderr: Option<String>,
    stderr_encoding: Option<Encoding>,
    stdout: Option<String>,
    stdout_encoding: Option<Encoding>,
    #[serde(skip_deserializing, skip_serializing_if = "Usage::is_empty")]
    usage: Usage,
}

#[derive(Serialize)]
struct WithFiles<'a> {
    #[serde(flatten)]
    report: ReportText,
    #[serde(flatten)]
    files: &'a OutputFiles,
}

#[cfg(test)]
mod tests {
    use tenure_protocol::wire::MAX_VALUE;

    use super::*;
    use crate::handler::exec::tests::{run, shell};
    use crate::handler::exec::written::STDOUT_MAX;

    #[test]
    fn a_failure_has_the_last_visible_line() {
        let stderr = b"copying\n10 %\r\x1b[1;31mno space left\n\x1b[0m".to_vec();
        let report = Report { exit_code: Some(3), stderr, ..Report::default() };
        assert_eq!(report.failure(), "exit code 3: no space left");
    }

    #[tokio::test]
    async fn output_that_is_longer_as_text_than_as_base64_fits() {
        let output = run(&shell(&format!("yes 1 | head -c {STDOUT_MAX}"))).await.unwrap();
        assert!(output.len() <= MAX_VALUE, "{}", output.len());
        assert_eq!(Report::parse(&output).unwrap().stdout, b"1\n".repeat(STDOUT_MAX / 2));
    }
}
