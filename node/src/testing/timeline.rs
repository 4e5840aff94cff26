//! The faults of a test in their order, for the report of a failure.

use std::fmt::{Display, Write as _};
use std::sync::Mutex;
use std::time::Instant;

use sdk::mutex::lock;

/// The faults that a test cluster has injected.
pub(super) struct Timeline {
    began: Instant,
    lines: Mutex<String>,
    /// The seed of the last schedule.
    seed: Mutex<Option<u64>>,
}

impl Timeline {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), lines: Mutex::default(), seed: Mutex::default() }
    }

    pub(super) fn note(&self, event: impl Display) {
        let _ = writeln!(lock(&self.lines), "{:>8.2} s  {event}", self.began.elapsed().as_secs_f64());
    }

    /// Notes the start of a schedule. The seed is also printed now, because the test may hang and be interrupted.
    pub(super) fn note_seed(&self, seed: u64) {
        eprintln!("chaos schedule with seed {seed}");
        self.note(format_args!("chaos begins, seed {seed}"));
        *lock(&self.seed) = Some(seed);
    }

    /// Prints the timeline. The test harness shows it only if the test fails, by a panic or by returning an error.
    pub(super) fn print(&self) {
        let lines = lock(&self.lines);
        if !lines.is_empty() {
            eprint!("fault timeline:\n{lines}");
        }
        if let Some(seed) = *lock(&self.seed) {
            eprintln!("to repeat this schedule, set TENURE_SEED={seed}");
        }
    }
}
