//! The limits on the disk space for copies of other nodes' outputs, and for the logs of failed attempts.
//!
//! Other nodes send both kinds of file to this node, so that the files survive the loss of the node that wrote them.
//! `OutputStore` consults these limits so that such files cannot fill the disk.
//!
//! Listing a directory is expensive, so each limit keeps a running total that only grows, and ignores deleted files.
//! The files in the directory are counted only at the first use, and again when the total reaches the limit.

use std::fs;
use std::time::{Duration, Instant};

use tenure_protocol::sorting::OrderBy as _;

use super::OutputDir;
use super::dirs::OutputDirs;

/// The disk space that copies use. When their directory is full, further copies are refused.
#[derive(Debug, Default)]
pub(super) struct CopyBound {
    /// The running total, in bytes.
    space: u64,
    /// The earliest time of the next count. `None` before the first one.
    next_count: Option<Instant>,
}

impl CopyBound {
    /// Returns true if the directory stays within `max` bytes after a file of `bytes` is added.
    pub(super) fn admits(&mut self, dirs: &OutputDirs, bytes: u64, max: u64) -> bool {
        let (begin, fits) = (Instant::now(), |space: u64| space + disk_space(bytes) <= max);
        // The total may include deleted files, so count again before refusing a copy, unless the last count was recent.
        if self.next_count.is_none_or(|next| next <= begin && !fits(self.space)) {
            self.space = dirs.list(OutputDir::Copies).map(|file| disk_space(file.bytes)).sum();
            self.next_count = Some(begin + begin.elapsed() * COUNT_INTERVAL_FACTOR);
        }
        fits(self.space)
    }

    pub(super) fn add(&mut self, bytes: u64) {
        self.space += disk_space(bytes);
    }
}

/// The disk space that the logs of failed attempts use. When their directory is full, the oldest logs are deleted.
#[derive(Debug, Default)]
pub(super) struct LogBound {
    /// The running totals of bytes and of files. `None` before the first count.
    totals: Option<(u64, u64)>,
    /// The time of the last deletion, and the age that the youngest deleted log had at that time.
    last_deletion: Option<(Instant, Duration)>,
}

impl LogBound {
    /// Returns true if a log of this age is at least as old as a log that was already deleted for lack of space. Such a
    /// log is refused, because otherwise two full nodes would send it back and forth forever.
    pub(super) fn is_too_old(&self, age: Duration) -> bool {
        self.last_deletion.is_some_and(|(when, youngest)| age >= youngest + when.elapsed())
    }

    /// Counts a new log, and deletes old logs if the directory would exceed `max` bytes or [`LOGS_MAX`] files.
    pub(super) fn add(&mut self, dirs: &OutputDirs, bytes: u64, max: u64) {
        let fitting = self.totals.filter(|&(space, files)| space + disk_space(bytes) <= max && files < LOGS_MAX);
        let (space, files) = fitting.unwrap_or_else(|| self.trim(dirs, max.saturating_sub(disk_space(bytes))));
        self.totals = Some((space + disk_space(bytes), files + 1));
    }

    /// Deletes the oldest logs until a 16th of each limit is free, so that the next count is not needed soon. Returns
    /// the bytes and the number of the remaining files.
    fn trim(&mut self, dirs: &OutputDirs, max: u64) -> (u64, u64) {
        let (now, mut logs) = (Instant::now(), Vec::from_iter(dirs.list(OutputDir::FailedLogs)));
        logs.order_by_key(|log| log.age);
        let mut space: u64 = logs.iter().map(|log| disk_space(log.bytes)).sum();
        while (space > max - max / 16 || logs.len() as u64 > LOGS_MAX - LOGS_MAX / 16)
            && let Some(oldest) = logs.pop()
        {
            let _ = fs::remove_file(&oldest.path);
            space -= disk_space(oldest.bytes);
            self.last_deletion = Some((now, oldest.age));
        }
        (space, logs.len() as u64)
    }
}

/// Returns the disk space of a file of this length, assuming blocks of 4 KiB.
pub(super) fn disk_space(bytes: u64) -> u64 {
    bytes.next_multiple_of(4096)
}

/// The minimum interval between two counts of the copies, as a multiple of the time that the last count took.
const COUNT_INTERVAL_FACTOR: u32 = 20;

/// Maximum number of failed logs.
const LOGS_MAX: u64 = 100_000;
