//! The bounds for copies and for failed logs.
//!
//! Each bound keeps a running total that ignores removals. The files in its directory are counted only at the first
//! use, and when the total reaches the bound.

use std::fs;
use std::time::{Duration, Instant};

use protocol::sorting::OrderBy as _;

use super::OutputDir;
use super::dirs::OutputDirs;

/// The space of the copies. A full directory refuses further ones.
#[derive(Debug, Default)]
pub(super) struct CopyBound {
    space: u64,
    /// The earliest time of the next count. `None` before the first one.
    next_count: Option<Instant>,
}

impl CopyBound {
    /// Returns true if so many more bytes keep the directory within `max` bytes.
    pub(super) fn admits(&mut self, dirs: &OutputDirs, bytes: u64, max: u64) -> bool {
        let (begin, fits) = (Instant::now(), |space: u64| space + space_of(bytes) <= max);
        if self.next_count.is_none_or(|next| next <= begin && !fits(self.space)) {
            self.space = dirs.list(OutputDir::Copies).map(|file| space_of(file.bytes)).sum();
            self.next_count = Some(begin + begin.elapsed() * COUNT_INTERVAL);
        }
        fits(self.space)
    }

    pub(super) fn add(&mut self, bytes: u64) {
        self.space += space_of(bytes);
    }
}

/// The space of the failed logs. A full directory loses its oldest ones.
#[derive(Debug, Default)]
pub(super) struct LogBound {
    /// The bytes and the files. `None` before the first count.
    sum: Option<(u64, u64)>,
    /// The time of the last removal, and the age of the youngest log that it has removed.
    removed: Option<(Instant, Duration)>,
}

impl LogBound {
    /// Returns true if younger logs have been removed. Otherwise two full nodes would exchange a log without end.
    pub(super) fn is_too_old(&self, age: Duration) -> bool {
        self.removed.is_some_and(|(when, youngest)| age >= youngest + when.elapsed())
    }

    /// Makes room for a new log in an output directory of `max` bytes.
    pub(super) fn add(&mut self, dirs: &OutputDirs, bytes: u64, max: u64) {
        let known = self.sum.filter(|&(space, files)| space + space_of(bytes) <= max && files < LOGS_MAX);
        let (space, files) = known.unwrap_or_else(|| self.trim(dirs, max.saturating_sub(space_of(bytes))));
        self.sum = Some((space + space_of(bytes), files + 1));
    }

    /// Frees a 16th of the bounds, so that the next count is far away. Returns the bytes and the files that stay.
    fn trim(&mut self, dirs: &OutputDirs, max: u64) -> (u64, u64) {
        let (now, mut logs) = (Instant::now(), Vec::from_iter(dirs.list(OutputDir::FailedLogs)));
        logs.order_by_key(|log| log.age);
        let mut space: u64 = logs.iter().map(|log| space_of(log.bytes)).sum();
        while (space > max - max / 16 || logs.len() as u64 > LOGS_MAX - LOGS_MAX / 16)
            && let Some(oldest) = logs.pop()
        {
            let _ = fs::remove_file(&oldest.path);
            space -= space_of(oldest.bytes);
            self.removed = Some((now, oldest.age));
        }
        (space, logs.len() as u64)
    }
}

/// Returns the bytes that a file of this length takes on a usual disk.
pub(super) fn space_of(bytes: u64) -> u64 {
    bytes.next_multiple_of(4096)
}

/// The least time between two counts of the copies, in durations of a count.
const COUNT_INTERVAL: u32 = 20;

/// Maximum number of failed logs.
const LOGS_MAX: u64 = 100_000;
