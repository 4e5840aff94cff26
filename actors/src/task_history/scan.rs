//! Collects one page of a search of the task history. A scan reads each series of files from the newest task backwards,
//! and merges their tasks and gaps.
//!
//! The history numbers tasks in the order in which they finish, with *serial numbers*. A *series* is the files of one
//! class of tasks, a *segment* is one of these files, and a *gap* is a range of serial numbers whose tasks this node
//! lacks. A page lists its gaps, so that the user knows where the result may be incomplete.
//!
//! The caller passes each series to `visit`, and then calls `into_page`. The *floor* is the lowest serial number that a
//! page covers. It starts at zero, and rises whenever a series has supplied enough tasks or reached a read limit. The
//! next page continues below it. A segment or a gap covers the tasks that follow the mark `after`, up to and including
//! the mark `last`. Each mark has a serial number and a date.
//!
//! # Invariants
//!
//! * A page is complete for all tasks from its `floor`, a serial number, up to the position at which the scan began.
//! * A page reads a bounded number of bytes. So it may be empty and still be followed by another page.

use std::cmp::Reverse;
use std::io::ErrorKind;

use tenure_protocol::sorting::OrderBy as _;
use tenure_protocol::task_history::{GapCause, HistoryGap, HistoryPage, HistorySearch, PastTask};

use super::class::HistoryClass;
use super::frames;
use super::segment::{SEGMENT_MAX, Segment};
use super::series::{Gap, Series};

/// A page that is being collected.
pub(super) struct Scan<'a> {
    search: &'a HistorySearch,
    limit: usize,
    /// The lowest serial number that belongs to the page. Zero while the page reaches back to the beginning.
    floor: u64,
    tasks: Vec<PastTask>,
    gaps: Vec<Gap>,
    /// The segments that could not be read as a whole.
    pub(super) damaged: Vec<(HistoryClass, Segment)>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(search: &'a HistorySearch) -> Self {
        Self { search, limit: limit_of(search), floor: 0, tasks: Vec::new(), gaps: Vec::new(), damaged: Vec::new() }
    }

    /// Adds the tasks and gaps of a series.
    pub(super) fn visit(&mut self, series: &Series) {
        // Each series may add a whole page of tasks. `into_page` keeps the newest ones of all series.
        let (enough, gaps_before, mut bytes_read) = (self.tasks.len() + self.limit, self.gaps.len(), 0);
        for (segment, gap) in series.backwards() {
            if segment.last.serial < self.floor {
                return;
            }
            if segment.may_match(self.search) {
                bytes_read += segment.space();
                if let Err(cause) = self.read(series, segment, enough) {
                    self.add_gap(Gap { cause, after: segment.after, last: segment.last });
                    self.damaged.push((series.class, *segment));
                }
            }
            self.add_gap(gap);
            if bytes_read >= READ_MAX || self.gaps.len() >= gaps_before + GAPS_MAX {
                self.floor = self.floor.max(gap.after.serial + 1);
                return;
            }
        }
    }

    pub(super) fn into_page(self) -> HistoryPage {
        let Self { limit, floor, mut tasks, mut gaps, .. } = self;
        tasks.order_by_key(|task| Reverse(task.serial));
        // If there are too many tasks, the floor rises to the oldest one that fits.
        let floor = tasks.get(limit - 1).map_or(floor, |last| last.serial.max(floor));
        tasks.retain(|task| task.serial >= floor);
        gaps.retain(|gap| gap.last.serial >= floor);
        // The floor is the cursor of the next page. Serial numbers begin at 1, so there is no next page if the floor is
        // 0 or 1.
        HistoryPage::new(tasks, merged(gaps), Some(floor).filter(|floor| *floor > 1))
    }

    /// Adds tasks of a segment until there are `enough`. Returns the cause if a part of it cannot be read.
    fn read(&mut self, series: &Series, segment: &Segment, enough: usize) -> Result<(), GapCause> {
        let records = series.records(segment).map_err(|error| match error.kind() {
            ErrorKind::NotFound => GapCause::Removed,
            _ => GapCause::Disk,
        })?;
        // A body is one encoded task. In a damaged segment, `chains` salvages the runs of intact records.
        let (bodies, result) = match segment.whole(&records) {
            Some(bodies) => (bodies, Ok(())),
            None => (segment.chains(&records).into_iter().flat_map(|it| it.bodies).collect(), Err(GapCause::Damage)),
        };
        // A later page continues below the serial number `search.before`.
        let is_before_cursor = |body: &&[u8]| {
            let task = frames::decode::<PastTask>(body);
            self.search.before.zip(task).is_none_or(|(before, task)| task.serial < before)
        };
        for body in bodies[..bodies.partition_point(is_before_cursor)].iter().rev() {
            let task: PastTask = frames::decode(body).ok_or(GapCause::Damage)?;
            if task.serial < self.floor {
                break;
            }
            if self.search.accepts(&task) {
                // This task reaches the limit. Raising the floor ends the loop at the next task.
                if self.tasks.len() + 1 == enough {
                    self.floor = task.serial;
                }
                self.tasks.push(task);
            }
        }
        result
    }

    /// Adds a gap, unless it is empty or outside the search.
    fn add_gap(&mut self, gap @ Gap { after, last, .. }: Gap) {
        let is_relevant =
            after.serial < last.serial && self.search.before.is_none_or(|before| after.serial + 1 < before);
        // If the wall clock was set back within the gap, its tasks may have any date.
        if is_relevant && (after.date > last.date || self.search.overlaps(after.date, last.date)) {
            self.gaps.push(gap);
        }
    }
}

/// Returns the maximum number of tasks in a page of this search.
pub(super) fn limit_of(search: &HistorySearch) -> usize {
    (search.limit as usize).clamp(1, TASKS_MAX)
}

/// Joins adjacent gaps that have the same cause. Returns the newest gap first.
fn merged(mut gaps: Vec<Gap>) -> Vec<HistoryGap> {
    gaps.sort();
    gaps.dedup_by(|later, earlier| {
        let touches = later.cause == earlier.cause && later.after.serial <= earlier.last.serial;
        if touches {
            earlier.last = earlier.last.max(later.last);
        }
        touches
    });
    gaps.order_by_key(|gap| Reverse(gap.last));
    gaps.iter().map(|gap| HistoryGap::new(gap.cause, gap.after.date, gap.last.date)).collect()
}

/// The number of tasks in a page. A record has less than 4 KiB, so a page fits into a message.
const TASKS_MAX: usize = 250;

/// The number of gaps of one series after which a page ends.
const GAPS_MAX: usize = 100;

/// The number of bytes of one series after which a page ends.
const READ_MAX: u64 = SEGMENT_MAX;
