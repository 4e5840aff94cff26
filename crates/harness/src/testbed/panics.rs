//! The search for panics and failed assertions in the log of a program. Either may end only a thread or a spawned task,
//! and the exit code does not tell them from an ordinary error.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::mem::take;
use std::path::Path;

use tenure_protocol::text::abridged;

use crate::chaos::LOG_MARK;

/// The position up to which a log has been searched, and the context of the next line.
#[derive(Debug, Default)]
pub(super) struct PanicSearch {
    offset: u64,
    /// True if the next line is the message of a Rust panic.
    is_after_panic: bool,
    /// True if the next unindented line names the exception of a Python traceback.
    is_in_traceback: bool,
    /// The catchers of the next Python exception and of the previous one, which may be its cause.
    catcher: Catcher,
    previous_catcher: Catcher,
}

/// A failure in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// A panic, with words such as `at src/main.rs:4:5`.
    Panic(String),
    /// An assertion that the program's own code has not caught, with its message.
    UncaughtAssertion(String),
    /// An assertion that the program has either logged, or is about to die of.
    Assertion(String),
    /// Another exception that has ended a thread.
    DeadThread(String),
}

/// The code that has printed a Python traceback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Catcher {
    /// The program, or the interpreter at the end of the main thread.
    #[default]
    Unknown,
    /// The interpreter, at the end of another thread.
    Thread,
    /// The standard library, around the handler of a request or an asyncio task.
    Library,
}

impl PanicSearch {
    /// Returns the failures that were logged since the last call, at most [`FOUND_MAX`].
    pub(super) fn find_new(&mut self, log: &Path) -> io::Result<Vec<Finding>> {
        let mut file = File::open(log)?;
        let unread = file.metadata()?.len().saturating_sub(self.offset);
        file.seek(SeekFrom::Start(self.offset))?;
        let (mut reader, mut line, mut found) = (BufReader::new(file.take(unread)), Vec::new(), Vec::new());
        // An incomplete last line is read again in the next call.
        while (&mut reader).take(LINE_MAX).read_until(b'\n', &mut line)? as u64 == LINE_MAX || line.ends_with(b"\n") {
            self.offset += line.len() as u64;
            let finding = self.judge(String::from_utf8_lossy(&line).trim_end());
            found.extend(finding.filter(|_| found.len() < FOUND_MAX));
            line.clear();
        }
        Ok(found)
    }

    fn judge(&mut self, line: &str) -> Option<Finding> {
        if line.contains(LOG_MARK) {
            return None;
        }
        let quoted = || format!("`{}`", abridged(line, QUOTED_MAX).replace(char::is_control, " "));
        let is_panic_message = take(&mut self.is_after_panic);
        if let Some((_, location)) = line.strip_prefix("thread '").and_then(|rest| rest.split_once(" panicked at ")) {
            // Rust
            self.is_after_panic = true;
            Some(Finding::Panic(format!("at {}", location.trim_end_matches(':').escape_debug())))
        } else if is_panic_message {
            line.starts_with("assertion").then(|| Finding::UncaughtAssertion(quoted()))
        } else if line.starts_with("panic: ") {
            // Go
            Some(Finding::Panic(format!("with {}", quoted())))
        } else if line.starts_with("Exception in thread \"") {
            // Java
            let is_assertion = line.contains("java.lang.AssertionError");
            Some(if is_assertion { Finding::UncaughtAssertion(quoted()) } else { Finding::DeadThread(quoted()) })
        } else {
            // Python and JavaScript
            match (self.follow_traceback(line), line.starts_with("AssertionError")) {
                (Catcher::Thread | Catcher::Library, true) => Some(Finding::UncaughtAssertion(quoted())),
                (Catcher::Unknown, true) => Some(Finding::Assertion(quoted())),
                (Catcher::Thread, false) => Some(Finding::DeadThread(quoted())),
                (Catcher::Library | Catcher::Unknown, false) => None,
            }
        }
    }

    /// Returns the catcher of the exception that this line names at the end of a Python traceback, if it is known.
    fn follow_traceback(&mut self, line: &str) -> Catcher {
        let class = line.split(':').next().unwrap_or_default();
        let is_class = class.starts_with(char::is_alphabetic)
            && class.chars().all(|letter| letter.is_alphanumeric() || "._<>".contains(letter));
        if line.starts_with("Exception in thread ") {
            self.catcher = Catcher::Thread;
        } else if LIBRARY_HEADINGS.iter().any(|heading| line.contains(heading)) {
            self.catcher = Catcher::Library;
        } else if CHAIN_HEADINGS.iter().any(|heading| line.starts_with(heading)) {
            self.catcher = self.previous_catcher;
        } else if line.starts_with("Traceback (most recent call last)") {
            self.is_in_traceback = true;
        } else if is_class && take(&mut self.is_in_traceback) {
            self.previous_catcher = take(&mut self.catcher);
            return self.previous_catcher;
        }
        Catcher::Unknown
    }
}

/// The words with which `socketserver` and `asyncio` introduce an exception that the program has not caught.
const LIBRARY_HEADINGS: [&str; 2] =
    ["Exception occurred during processing of request", "Task exception was never retrieved"];

/// The beginnings of the lines between the tracebacks of an exception's cause and of the exception itself.
const CHAIN_HEADINGS: [&str; 2] =
    ["During handling of the above exception", "The above exception was the direct cause"];

/// Maximum number of bytes that are read as one line. A longer line is searched in pieces.
const LINE_MAX: u64 = 64 << 10;

/// Maximum length of a line that a finding quotes, in bytes.
const QUOTED_MAX: usize = 200;

const FOUND_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn each_panic_is_found_once_and_a_quoted_one_is_ignored() {
        let (mut log, mut search) = (tempfile::NamedTempFile::new().unwrap(), PanicSearch::default());
        write!(log, "{}\nthread 'worker' (7) panicked at src/ma", "x".repeat(200_000)).unwrap();
        assert_eq!(search.find_new(log.path()).unwrap(), []);
        writeln!(log, "in.rs:4:5:\nno stock\nupstream said: thread 'x' panicked at src/up.rs:1:1:").unwrap();
        assert_eq!(search.find_new(log.path()).unwrap(), [Finding::Panic("at src/main.rs:4:5".into())]);
        assert_eq!(search.find_new(log.path()).unwrap(), []);
    }

    fn last_finding(log: &str) -> Option<Finding> {
        let mut search = PanicSearch::default();
        Vec::from_iter(log.lines().filter_map(|line| search.judge(line))).pop()
    }

    #[test]
    fn an_assertion_is_recognised_in_each_language() {
        let uncaught = [
            "thread 'job' panicked at src/job.rs:3:9:\nassertion failed: balanced",
            "Exception in thread \"main\" java.lang.AssertionError: no",
        ];
        for log in uncaught {
            assert_matches!(last_finding(log), Some(Finding::UncaughtAssertion(_)), "{log}");
        }
        assert_matches!(last_finding("AssertionError [ERR_ASSERTION]: no"), Some(Finding::Assertion(_)));
        assert_eq!(
            last_finding("panic: no\n\ngoroutine 1 [running]:"),
            Some(Finding::Panic("with `panic: no`".into()))
        );
    }

    #[test]
    fn a_python_exception_counts_as_uncaught_only_below_the_heading_of_a_thread_or_a_library() {
        let traceback =
            |last| format!("Traceback (most recent call last):\n  File \"a.py\", line 1\n    f()\n{last}\n");
        let (assertion, lost) = (traceback("AssertionError: no"), traceback("tenure.errors.Lost: gone"));
        let (thread, chain) = ("Exception in thread Thread-1 (lead):\n", format!("\n{}:\n\n", CHAIN_HEADINGS[0]));
        let request = "Exception occurred during processing of request from ('127.0.0.1', 1)\n";
        let text = "`AssertionError: no`".to_owned();
        for log in [
            format!("{thread}{assertion}"),
            format!("{thread}{lost}{chain}{assertion}"),
            format!("{request}127.0.0.1 - - \"GET / HTTP/1.1\" 200 -\n{assertion}"),
        ] {
            assert_eq!(last_finding(&log), Some(Finding::UncaughtAssertion(text.clone())), "{log}");
        }
        assert_eq!(last_finding(&format!("{thread}{lost}{assertion}")), Some(Finding::Assertion(text)));
        assert_eq!(
            last_finding(&format!("{thread}{lost}")),
            Some(Finding::DeadThread("`tenure.errors.Lost: gone`".into()))
        );
        assert_eq!(last_finding(&format!("{request}{lost}{lost}")), None);
    }
}
