//! The archive: all series of the history, within their bounds of age and size.
//!
//! # Invariants
//!
//! * Ages are in cluster time, which never runs faster than real time. So a wrong date removes nothing.
//! * Only the largest series loses files for lack of space. So each one can use a third of the space, whatever the
//!   others do.
//! * A short disk leaves the space of one segment for each series. The log would gain little from it, and the night in
//!   which a disk fills has failures to look up.

use std::io;
use std::path::Path;

use protocol::ClusterTime;
use protocol::task_history::{GapCause, HistoryPage, HistorySearch, Mark, PastTask};

use super::HistorySettings;
use super::feed::Position;
use super::scan::Scan;
use super::segment::{BLOCK_BYTES, SEGMENT_MAX};
use super::series::{Class, Series};

/// The files of the history.
pub(super) struct Archive {
    series: Vec<Series>,
    keep_ms: u64,
    bytes_max: u64,
    /// The length of the records at which a segment is closed, in bytes.
    segment_max: u64,
    now: ClusterTime,
}

impl Archive {
    /// Opens the files in a folder. The folder is created with the first file.
    pub(super) fn open(folder: &Path, settings: HistorySettings, position: Position) -> io::Result<Self> {
        let series = Class::ALL.into_iter().map(|class| Series::open(folder, class, position));
        let bytes_max = settings.bytes.max(PARTS * BLOCK_BYTES);
        Ok(Self {
            series: series.collect::<io::Result<_>>()?,
            keep_ms: u64::try_from(settings.keep.as_millis()).unwrap_or(u64::MAX),
            bytes_max,
            segment_max: SEGMENT_MAX.min(bytes_max / PARTS),
            now: position.time,
        })
    }

    pub(super) fn set_time(&mut self, now: ClusterTime) {
        self.now = now;
    }

    /// Adds a task, unless the archive has passed its end.
    pub(super) fn add(&mut self, task: &PastTask) {
        for series in &mut self.series {
            series.add(task, self.now);
            if series.open.len >= self.segment_max {
                series.rotate(self.now);
            }
        }
    }

    /// Leaves a gap up to this mark, unless the archive has reached it.
    pub(super) fn skip(&mut self, mark: Mark, cause: GapCause) {
        self.series.iter_mut().for_each(|series| series.skip(mark, cause, self.now));
    }

    /// Writes all that was added. An error of one series does not stop the others.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let results: Vec<_> = self.series.iter_mut().map(Series::flush).collect();
        results.into_iter().collect()
    }

    /// Removes the segments that are beyond the bounds, and as many as free `missing_bytes` of the disk.
    pub(super) fn trim(&mut self, missing_bytes: u64) -> io::Result<()> {
        self.expire()?;
        let least = (self.segment_max + BLOCK_BYTES) * Class::ALL.len() as u64;
        let allowed = self.space().saturating_sub(missing_bytes).clamp(least, self.bytes_max);
        while self.space() > allowed {
            let largest = self.series.iter_mut().max_by_key(|series| series.space()).expect("there are three");
            if !largest.remove_oldest()? {
                break;
            }
            if missing_bytes > 0 {
                tracing::warn!("the disk is short of space, so a file is removed from the task history");
            }
        }
        Ok(())
    }

    /// Returns the next page of a search.
    pub(super) fn search(&self, search: &HistorySearch) -> HistoryPage {
        let mut scan = Scan::new(search);
        self.series.iter().filter(|series| series.class.may_match(search)).for_each(|series| scan.visit(series));
        scan.into_page()
    }

    fn expire(&mut self) -> io::Result<()> {
        let Self { now, keep_ms, .. } = *self;
        let age_ms = |time: ClusterTime| now.0.saturating_sub(time.0);
        for series in &mut self.series {
            if series.open.len > 0 && age_ms(series.open.times.0) > keep_ms / PARTS {
                series.rotate(now);
            }
            while series.closed.front().is_some_and(|oldest| age_ms(oldest.times.1) > keep_ms) {
                series.remove_oldest()?;
            }
        }
        Ok(())
    }

    fn space(&self) -> u64 {
        self.series.iter().map(Series::space).sum()
    }
}

/// The number of segments into which the allowed age and size are divided at least. Only whole segments are removed.
const PARTS: u64 = 32;
