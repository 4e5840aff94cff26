//! The history store: the three series of files of the task history, and their limits of age and size.
//!
//! The history sorts finished tasks into three classes (see `class`). A *series* has the files of one class, and each
//! file is called a *segment*. Each finished task has a *serial number*, and a *gap* is a range of these numbers whose
//! tasks this node lacks.
//!
//! The history's thread calls `follow` and `add` as tasks finish, `flush` to write them, and `trim` to enforce the
//! limits. New tasks go to the `open` segment of their series. When that is large or old enough, `rotate` moves it to
//! the `closed` segments and begins a new one. Only whole segments are removed, oldest first.
//!
//! # Invariants
//!
//! * Ages are in cluster time, which never runs faster than real time. So a wrong date removes nothing.
//! * If the files exceed the size limit, only the largest series loses files. So each series can use a third of the
//!   space, however fast the others grow.

mod erasing;
mod filling;

use std::io;
use std::path::Path;

use tenure_protocol::erasure::TaskSet;
use tenure_protocol::task_history::{GapCause, HistoryPage, HistorySearch, Mark, PastTask};
use tenure_protocol::{ClusterId, ClusterTime};

use super::HistorySettings;
use super::class::HistoryClass;
use super::feed::ReplicaPosition;
use super::scan::Scan;
use super::segment::{BLOCK_BYTES, SEGMENT_MAX};
use super::series::Series;

/// The files of the history.
pub(super) struct HistoryStore {
    /// One for each class, in the order of [`HistoryClass::ALL`].
    series: Vec<Series>,
    /// The retention period of a finished task.
    keep_ms: u64,
    /// The size limit for the three series together.
    bytes_max: u64,
    /// The length of the records at which a segment is closed, in bytes.
    segment_max: u64,
    /// The latest cluster time that the store was told.
    now: ClusterTime,
    /// True if the files were checked to belong to the replica's cluster (`Series::join`). That needs a replicated
    /// state, which a node without the log does not have.
    has_joined: bool,
    /// The tasks that an operator has erased, which must not be stored.
    erased: TaskSet,
    /// The segments that may still have erased tasks, each given by its class and the serial number in its name. The
    /// module `erasing` works through this list.
    unchecked: Vec<(HistoryClass, u64)>,
}

impl HistoryStore {
    /// Opens the files in a directory. The directory is created with the first file.
    pub(super) fn open(directory: &Path, settings: HistorySettings, now: ClusterTime) -> io::Result<Self> {
        let series = HistoryClass::ALL.into_iter().map(|class| Series::open(directory, class, now));
        let bytes_max = settings.bytes.max(SEGMENTS_PER_LIMIT * BLOCK_BYTES);
        Ok(Self {
            series: series.collect::<io::Result<_>>()?,
            keep_ms: u64::try_from(settings.keep.as_millis()).unwrap_or(u64::MAX),
            bytes_max,
            segment_max: SEGMENT_MAX.min(bytes_max / SEGMENTS_PER_LIMIT),
            now,
            has_joined: false,
            erased: TaskSet::default(),
            unchecked: Vec::new(),
        })
    }

    /// Takes the time from the replica, and checks once that the files belong to the replica's cluster. Call it before
    /// adding the tasks that have finished up to this position.
    pub(super) fn follow(&mut self, position: ReplicaPosition) -> io::Result<()> {
        self.set_time(position.time);
        if !self.has_joined && position.has_state() && position.cluster != ClusterId::NONE {
            self.series.iter_mut().try_for_each(|series| series.join(position))?;
            self.has_joined = true;
        }
        Ok(())
    }

    /// Advances the time. It usually comes from the replica. A node that has stopped storing the log gets it from the
    /// cluster instead, through `HistoryHandle::obey`.
    pub(super) fn set_time(&mut self, now: ClusterTime) {
        self.now = self.now.max(now);
    }

    /// Adds a finished task, unless the store has already passed its serial number.
    pub(super) fn add(&mut self, task: &PastTask) {
        // Only the series of the task's class stores it. The others advance past its serial number, so that they do not
        // mistake it for a gap.
        for series in &mut self.series {
            series.add(task, self.now, &self.erased);
            if series.open.len >= self.segment_max {
                series.rotate(self.now);
            }
        }
    }

    /// Records a gap up to `mark`, a position in the history, unless the store has reached that position.
    pub(super) fn skip(&mut self, mark: Mark, cause: GapCause) {
        self.series.iter_mut().for_each(|series| series.skip(mark, cause, self.now));
    }

    /// Writes all that was added. An error of one series does not stop the others.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let results: Vec<_> = self.series.iter_mut().map(Series::flush).collect();
        results.into_iter().collect()
    }

    /// Removes the segments that are beyond the bounds.
    pub(super) fn trim(&mut self) -> io::Result<()> {
        // Files may have been evicted for disk space, or removed by an operator. They must not count any more.
        self.series.iter_mut().for_each(Series::forget_removed);
        self.expire()?;
        while self.space() > self.bytes_max {
            let largest = self.series.iter_mut().max_by_key(|series| series.space()).expect("there are three");
            if !largest.remove_oldest()? {
                break;
            }
        }
        Ok(())
    }

    /// Returns the next page of a search, and repairs the segments in which it finds damage.
    pub(super) fn search(&mut self, search: &HistorySearch) -> HistoryPage {
        let scan = self.scan(search);
        if scan.damaged.is_empty() {
            return scan.into_page();
        }
        for (class, segment) in scan.damaged {
            // After an error, the page has the whole segment as a gap.
            let _ = self.series[class as usize].repair(segment, &self.erased);
        }
        self.scan(search).into_page()
    }

    fn scan<'a>(&self, search: &'a HistorySearch) -> Scan<'a> {
        let mut scan = Scan::new(search);
        self.series.iter().filter(|series| series.class.may_match(search)).for_each(|series| scan.visit(series));
        scan
    }

    /// Closes the open segments that have become old, and removes the segments whose retention has ended. A segment
    /// expires only with its newest task, so one that kept growing slowly would keep its first tasks for too long.
    fn expire(&mut self) -> io::Result<()> {
        let Self { now, keep_ms, .. } = *self;
        let age_ms = |time: ClusterTime| now.0.saturating_sub(time.0);
        for series in &mut self.series {
            // `times.0` is the time of a segment's first record, and `times.1` is the time of its last.
            if series.open.len > 0 && age_ms(series.open.times.0) > keep_ms / SEGMENTS_PER_LIMIT {
                series.rotate(now);
            }
            // If a segment has expired, so have all earlier ones, even if this node wrote them later.
            let expired = series.closed.iter().rposition(|segment| age_ms(segment.times.1) > keep_ms);
            for _ in 0..expired.map_or(0, |newest| newest + 1) {
                series.remove_oldest()?;
            }
        }
        Ok(())
    }

    fn space(&self) -> u64 {
        self.series.iter().map(Series::space).sum()
    }
}

/// A segment covers at most the allowed age and size divided by this number. Only whole segments are removed, so
/// smaller ones keep the history closer to its limits.
const SEGMENTS_PER_LIMIT: u64 = 32;
