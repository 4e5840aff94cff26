//! The progress of a command that takes long.

use std::time::{Duration, Instant};

use crate::shell::output::Output;

/// The line with the progress. Without a terminal, it is a note from time to time.
#[derive(Debug)]
pub(crate) struct ProgressLine {
    begin: Instant,
    /// The time of the last note.
    noted: Instant,
}

impl Default for ProgressLine {
    fn default() -> Self {
        Self { begin: Instant::now(), noted: Instant::now() }
    }
}

impl ProgressLine {
    pub(crate) fn show(&mut self, text: &str, output: &Output) {
        if self.begin.elapsed() >= QUIET && !output.status(text) && self.noted.elapsed() >= NOTES_EVERY {
            self.noted = Instant::now();
            output.note(text);
        }
    }
}

/// A command that ends before this time does not show its progress.
const QUIET: Duration = Duration::from_secs(2);

/// Pause between two notes about the progress, where a line cannot be replaced.
const NOTES_EVERY: Duration = Duration::from_secs(10);
