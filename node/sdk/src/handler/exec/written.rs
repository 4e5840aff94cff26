//! The output of a command, within the limits of a result.

use std::io;

use protocol::wire::MAX_VALUE;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::{Cut, Report};
use crate::handler::task_logs::AttemptLog;

/// The output of a command so far.
#[derive(Default)]
pub(super) struct Written {
    pub(super) stdout: Tail,
    pub(super) stderr: Tail,
}

/// The end of a stream.
#[derive(Default)]
pub(super) struct Tail {
    bytes: Vec<u8>,
    /// Number of bytes that came before these and were dropped.
    dropped: usize,
}

impl Written {
    /// Returns the report of a command that has ended with this exit code or signal. If stdout is too long, or stderr does not fit
    /// beside it, the first line of the stream says so, and so does `cut`.
    pub(super) fn report(mut self, (exit_code, signal): (Option<i32>, Option<i32>), cut: &mut Cut) -> Report {
        let stdout = self.stdout.within(STDOUT_MAX, "stdout");
        let stderr = self.stderr.within(OUTPUT_MAX.saturating_sub(stdout.len()), "stderr");
        (cut.stdout_bytes, cut.stderr_bytes) = (self.stdout.dropped as u64, self.stderr.dropped as u64);
        Report { exit_code, signal, stdout, stderr }
    }
}

impl Tail {
    fn keep(&mut self, most: usize) {
        let surplus = self.bytes.len().saturating_sub(most);
        self.bytes.drain(..surplus);
        self.dropped += surplus;
    }

    /// Returns the end of the stream that fits into `room`. If that is not all, the first line says so.
    fn within(&mut self, room: usize, name: &str) -> Vec<u8> {
        if self.dropped + self.bytes.len() <= room {
            return std::mem::take(&mut self.bytes);
        }
        self.keep(room.saturating_sub(NOTE_MAX));
        // Removes a partial line at the beginning, unless the line is very long.
        let half = self.bytes.iter().take(LINE_MAX).position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        self.keep(self.bytes.len() - half);
        let (dropped, kept) = (self.dropped, self.bytes.len());
        let mut bytes =
            format!("[tenure: the first {dropped} bytes of {name} are missing here, the last {kept} follow]\n")
                .into_bytes();
        bytes.append(&mut self.bytes);
        bytes
    }
}

/// Reads a whole stream, keeps its end, and passes all of it to `log`. If the future is dropped, `tail` holds what was
/// read.
pub(super) async fn read(mut from: impl AsyncRead + Unpin, tail: &mut Tail, log: &AttemptLog) -> io::Result<()> {
    loop {
        tail.bytes.reserve(READ);
        let known = tail.bytes.len();
        if from.read_buf(&mut tail.bytes).await? == 0 {
            return Ok(());
        }
        log.write(&tail.bytes[known..]).await;
        if tail.bytes.len() > 2 * OUTPUT_MAX {
            tail.keep(OUTPUT_MAX);
        }
    }
}

/// Maximum for both streams together, in bytes. Written as base64, they fit into the largest value.
const OUTPUT_MAX: usize = MAX_VALUE / 4 * 3 - 4 * 1024;

/// Maximum for stdout, in bytes.
pub(super) const STDOUT_MAX: usize = 700 * 1024;

/// Room for the line that says how much of stderr is missing.
const NOTE_MAX: usize = 128;

/// Maximum length of a partial line that is removed, in bytes.
const LINE_MAX: usize = 4 * 1024;

/// Number of bytes that are reserved for the next read.
const READ: usize = 4 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::exec::tests::{run, shell};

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
