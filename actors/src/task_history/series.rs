//! A series: the segments of one class of tasks, in the order of their ends.
//!
//! # Invariants
//!
//! * The last segment is open, and is never removed for its age or size. It tells a restart how far the series has come.
//! * A gap lies between two segments, or before the first one.
//! * Records that cannot be written stay in memory until their segment is closed.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use protocol::sorting::OrderBy as _;
use protocol::state::TaskStage;
use protocol::task_history::{GapCause, HistorySearch, Mark, PastTask};
use protocol::{ClusterId, ClusterTime};

use super::feed::Position;
use super::segment::Segment;

/// The segments of one class.
pub(super) struct Series {
    pub(super) class: Class,
    /// Oldest first.
    pub(super) closed: VecDeque<Segment>,
    pub(super) open: Segment,
    /// The part of the open segment that is in its file, and the records after that part.
    stored: Option<Segment>,
    unwritten: Vec<u8>,
    folder: PathBuf,
    cluster: ClusterId,
}

/// A class of tasks. Each has files of its own, so that a flood of one neither evicts the others nor slows their search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Tasks without a schedule that are done or cancelled.
    Common,
    /// Tasks without a schedule that have failed or are lost.
    Dead,
    /// Runs of schedules.
    Scheduled,
}

impl Series {
    /// Reads the heads of the files, and cuts a torn end off the last one.
    pub(super) fn open(folder: &Path, class: Class, Position { cluster, time, mark }: Position) -> io::Result<Self> {
        let (closed, open) =
            (read_heads(folder, class)?, Segment::new(cluster, Mark::default(), GapCause::Earlier, time));
        let mut series =
            Self { class, closed, open, stored: None, unwritten: Vec::new(), folder: folder.into(), cluster };
        // A recovery continues with greater numbers. Any other cluster uses the same numbers for other tasks.
        let is_foreign = |last: &Segment| last.cluster != cluster && last.last.serial >= mark.serial;
        if cluster != ClusterId::NONE && series.closed.back().is_some_and(is_foreign) {
            while series.remove_oldest()? {}
        }
        if let Some(last) = series.closed.pop_back() {
            series.open = last.repaired(&last.read_records(&series.path(&last))?);
            series.stored = Some(series.open);
        }
        Ok(series)
    }

    /// Moves on to the end of a task, and keeps the task if it has this class. Ignores an end that the series has passed.
    pub(super) fn add(&mut self, task: &PastTask, now: ClusterTime) {
        if task.serial <= self.open.last.serial {
            return;
        }
        self.skip(Mark { serial: task.serial - 1, date: task.ended }, GapCause::Disk, now);
        self.open.last = task.into();
        if Class::of(task) == self.class {
            self.open.add(task, now, &mut self.unwritten);
        }
    }

    /// Leaves a gap up to this mark, unless the series has reached it.
    pub(super) fn skip(&mut self, mark: Mark, cause: GapCause, now: ClusterTime) {
        if mark.serial <= self.open.last.serial {
            return;
        }
        let cause = match cause {
            GapCause::Restart | GapCause::Snapshot if self.open.last.serial == 0 => GapCause::Earlier,
            _ if self.open.cluster != self.cluster => GapCause::Recovery,
            cause => cause,
        };
        self.begin(mark, cause, now);
    }

    /// Closes the open segment, which must have records.
    pub(super) fn rotate(&mut self, now: ClusterTime) {
        // A gap appears at this place only if the closed file is removed.
        self.begin(self.open.last, GapCause::Removed, now);
    }

    /// Writes the open segment, if it has changed.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if self.stored == Some(self.open) || self.open.last.serial == 0 {
            return Ok(());
        }
        let path = self.path(&self.open);
        let is_removed = matches!(path.try_exists(), Ok(false));
        if let Some(lost) = self.stored.take_if(|_| is_removed) {
            (self.open.after, self.open.cause) = (lost.last, GapCause::Removed);
            self.open.len -= lost.len;
            return self.flush();
        }
        if is_removed && !self.folder.exists() {
            fs::create_dir(&self.folder)?;
        }
        let is_new = self.stored.is_none();
        let file = OpenOptions::new().write(true).create(is_new).truncate(is_new).mode(0o600).open(&path)?;
        if let Err(error) = self.open.write(&file, &self.unwritten) {
            // No bound counts a file without a head.
            return if is_new { fs::remove_file(path).and(Err(error)) } else { Err(error) };
        }
        self.stored = Some(self.open);
        self.unwritten.clear();
        Ok(())
    }

    /// Removes the oldest closed segment. Returns false if there is none.
    pub(super) fn remove_oldest(&mut self) -> io::Result<bool> {
        let Some(oldest) = self.closed.front() else { return Ok(false) };
        match fs::remove_file(self.path(oldest)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(self.closed.pop_front().is_some()),
        }
    }

    /// Returns all segments, oldest first.
    pub(super) fn segments(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.closed.iter().chain([&self.open])
    }

    /// Returns the records of one of its segments.
    pub(super) fn records(&self, segment: &Segment) -> io::Result<Vec<u8>> {
        let path = self.path(segment);
        if *segment != self.open {
            return segment.read_records(&path);
        }
        let mut records = self.stored.map_or(Ok(Vec::new()), |stored| stored.read_records(&path))?;
        records.extend_from_slice(&self.unwritten);
        Ok(records)
    }

    /// Returns the space of all files, in bytes.
    pub(super) fn space(&self) -> u64 {
        self.segments().map(Segment::space).sum()
    }

    fn begin(&mut self, after: Mark, cause: GapCause, now: ClusterTime) {
        // If the error lasts, the next flush reports it.
        let cause = if self.flush().is_ok() { cause } else { GapCause::Disk };
        self.closed.extend(self.stored.take());
        self.unwritten = Vec::new();
        self.open = Segment::new(self.cluster, after, cause, now);
    }

    fn path(&self, segment: &Segment) -> PathBuf {
        self.folder.join(format!("{}{:020}", self.class.prefix(), segment.after.serial))
    }
}

impl Class {
    pub(super) const ALL: [Self; 3] = [Self::Common, Self::Dead, Self::Scheduled];

    /// Returns true if tasks of this class can meet the conditions.
    pub(super) fn may_match(self, search: &HistorySearch) -> bool {
        let has = |stage: &TaskStage| stage.is_dead() == (self == Self::Dead);
        self == Self::Scheduled
            || (search.schedule.is_none() && (search.stages.is_empty() || search.stages.iter().any(has)))
    }

    fn of(task: &PastTask) -> Self {
        match task.schedule {
            Some(_) => Self::Scheduled,
            None if task.stage.is_dead() => Self::Dead,
            None => Self::Common,
        }
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Common => "common-",
            Self::Dead => "dead-",
            Self::Scheduled => "scheduled-",
        }
    }

    fn has_file(self, name: &str) -> bool {
        name.strip_prefix(self.prefix()).is_some_and(|serial| serial.parse::<u64>().is_ok())
    }
}

/// Returns true for the name of a segment. In the order of these names, the least valuable segment comes first.
pub(crate) fn is_segment(name: &str) -> bool {
    Class::ALL.iter().any(|class| class.has_file(name))
}

/// Returns the segments of a class, oldest first. Removes the files whose heads are damaged.
fn read_heads(folder: &Path, class: Class) -> io::Result<VecDeque<Segment>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(VecDeque::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let mut segments = Vec::new();
    for entry in entries.iter().filter(|entry| class.has_file(&entry.file_name().to_string_lossy())) {
        let path = entry.path();
        if let Some(segment) = Segment::read(&path)? {
            segments.push(segment);
        } else {
            tracing::warn!("{} is damaged, and is removed from the task history", path.display());
            fs::remove_file(path)?;
        }
    }
    segments.order_by_key(|segment| segment.after);
    Ok(segments.into())
}
