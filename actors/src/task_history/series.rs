//! A series: the segments (files) of one class of tasks, in the order in which the tasks finished.
//!
//! The task history has one series for each of three *classes*: runs of schedules, other dead tasks, and all remaining
//! tasks. Every finished task has a serial number, its position in the order in which all tasks of the cluster
//! finished. A `Mark` is such a position, with a date.
//!
//! ```text
//! closed: after 0, last 100 | gap | closed: after 150, last 300 | open: after 300, last 320
//! ```
//!
//! Here the series knows the tasks of its class among the numbers 1 to 100 and 151 to 320. It has a *gap* from 101 to
//! 150, for example because the node received a snapshot instead of those log entries. The type `Segment` is only the
//! *head* of a file: a summary with the range from `after` to `last`. A file is named after the number in `after`.
//!
//! Every head has a `cause`, which explains the gap before its segment. A segment without such a gap has the cause
//! `Removed` in advance, because a gap can appear there only if the previous file is removed.
//!
//! Read the usual path first: `add` appends a task to the open segment, `flush` writes it, and `rotate` closes a full
//! segment. `skip` leaves a gap. `insert` fills a gap with another node's records, and `repair` rewrites a file without
//! its damaged records and without the tasks that were erased. Both store an `Excerpt`, which is a range of records
//! with a head of its own. A file can also vanish at any time, because the node evicts it to free disk space.
//!
//! # Invariants
//!
//! * The last segment is open, and is never removed for its age or size. It tells a restarted node where the series
//!   ends.
//! * A gap lies between two segments, or before the first one. The segment after it records its cause.
//! * Records that cannot be written stay in memory until their segment is closed.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::path::Path;

use tenure_protocol::erasure::TaskSet;
use tenure_protocol::task_history::{GapCause, Mark, PastTask};
use tenure_protocol::{ClusterId, ClusterTime};

use super::class::HistoryClass;
use super::class_directory::ClassDirectory;
use super::excerpt::Excerpt;
use super::feed::ReplicaPosition;
use super::frames;
use super::segment::Segment;

/// The segments of one class.
pub(super) struct Series {
    pub(super) class: HistoryClass,
    /// Oldest first.
    pub(super) closed: VecDeque<Segment>,
    pub(super) open: Segment,
    /// The last task that this process has removed because of the limits of age or size. No gap before it is filled.
    pub(super) floor: Mark,
    /// The head of the open segment as it is in its file, or `None` if there is no file yet.
    open_on_disk: Option<Segment>,
    /// The records of the open segment that are not in its file yet.
    unwritten: Vec<u8>,
    directory: ClassDirectory,
    /// The cluster that new segments name. After a recovery, the open segment may still name the old one.
    cluster: ClusterId,
}

/// A range of finished tasks that the series lacks: those after one mark, up to another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Gap {
    pub(super) cause: GapCause,
    pub(super) after: Mark,
    pub(super) last: Mark,
}

impl Series {
    /// Reads the heads of the files, and truncates the last file after a torn write.
    pub(super) fn open(directory: &Path, class: HistoryClass, now: ClusterTime) -> io::Result<Self> {
        let directory = ClassDirectory::new(directory, class);
        let mut closed = VecDeque::from(directory.read_heads(now)?);
        // The newest file continues as the open segment.
        let open_on_disk = match closed.pop_back() {
            Some(last) => Some(last.repaired(&last.read_records(&directory.path(&last))?)),
            None => None,
        };
        let open = open_on_disk.unwrap_or(Segment::new(ClusterId::NONE, Mark::default(), GapCause::Earlier, now));
        let (floor, unwritten) = Default::default();
        Ok(Self { class, closed, open, floor, open_on_disk, unwritten, directory, cluster: open.cluster })
    }

    /// Makes this the series of the replica's cluster, and removes the files of a foreign one.
    pub(super) fn join(&mut self, ReplicaPosition { cluster, time, mark }: ReplicaPosition) -> io::Result<()> {
        if self.open.cluster == ClusterId::NONE {
            self.open.cluster = cluster;
        }
        // The files may be from a cluster with another id. If the replica is past their last serial number, they stay,
        // because a recovered cluster has a new id and continues with greater numbers. Otherwise the replica's cluster
        // would use the same numbers for other tasks, so the files are removed.
        if self.open.cluster != cluster && self.open.last.serial >= mark.serial {
            self.segments().try_for_each(|segment| self.directory.remove(segment))?;
            (self.closed, self.floor, self.open_on_disk, self.unwritten) = Default::default();
            self.open = Segment::new(cluster, Mark::default(), GapCause::Earlier, time);
        }
        self.cluster = cluster;
        Ok(())
    }

    /// Advances the series to a finished task, and stores the task if it has this class. Ignores a task that the series
    /// has already passed.
    pub(super) fn add(&mut self, task: &PastTask, now: ClusterTime, erased: &TaskSet) {
        if task.serial <= self.open.last.serial {
            return;
        }
        // This leaves a gap if tasks are missing before this one.
        self.skip(Mark { serial: task.serial - 1, date: task.ended }, GapCause::Disk, now);
        // The range also covers the tasks of other classes, so that they do not look like a gap.
        self.open.last = task.into();
        if HistoryClass::of(task) == self.class && !erased.contains(task.id) {
            self.open.add(task, now, &mut self.unwritten);
        }
    }

    /// Leaves a gap up to this mark, unless the series has reached it.
    pub(super) fn skip(&mut self, mark: Mark, cause: GapCause, now: ClusterTime) {
        if mark.serial <= self.open.last.serial {
            return;
        }
        // If the series has seen no task yet, a restart or a snapshot is not the cause of the gap: the missing tasks
        // finished before this node's history began.
        let cause = match cause {
            GapCause::Restart | GapCause::Snapshot if self.open.last.serial == 0 => GapCause::Earlier,
            _ if self.open.cluster != self.cluster => GapCause::Recovery,
            cause => cause,
        };
        self.begin_segment(mark, cause, now);
    }

    /// Closes the open segment, which must have records.
    pub(super) fn rotate(&mut self, now: ClusterTime) {
        // This leaves no gap, so the cause is the one for a later removal.
        self.begin_segment(self.open.last, GapCause::Removed, now);
    }

    /// Writes the open segment, if it has changed.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if self.open_on_disk == Some(self.open) || self.open.last.serial == 0 {
            return Ok(());
        }
        // The file was evicted or removed. A new file gets only the unwritten records, after a gap.
        if let Some(lost) = self.open_on_disk.take_if(|stored| self.directory.lacks(stored)) {
            (self.open.after, self.open.cause) = (lost.last, GapCause::Removed);
            self.open.len -= lost.len;
        }
        match self.open_on_disk {
            Some(_) => self.directory.append(&self.open, &self.unwritten)?,
            None => self.directory.create(&self.open, &self.unwritten)?,
        }
        self.open_on_disk = Some(self.open);
        self.unwritten.clear();
        Ok(())
    }

    /// Removes the oldest closed segment. Returns false if there is none.
    pub(super) fn remove_oldest(&mut self) -> io::Result<bool> {
        let Some(oldest) = self.closed.front() else { return Ok(false) };
        self.directory.remove(oldest)?;
        self.floor = self.floor.max(oldest.last);
        Ok(self.closed.pop_front().is_some())
    }

    /// Forgets the oldest segments, if their files were evicted or removed by an operator.
    pub(super) fn forget_removed(&mut self) {
        while self.closed.front().is_some_and(|oldest| self.directory.lacks(oldest)) {
            self.closed.pop_front();
        }
        // The open segment is checked only if it has nothing to write. Otherwise `flush` notices that its file is gone.
        if self.open_on_disk == Some(self.open) && self.directory.lacks(&self.open) {
            self.forget(self.open);
        }
    }

    /// Stores an excerpt that lies within a gap.
    pub(super) fn insert(&mut self, gap: Gap, mut excerpt: Excerpt) -> io::Result<()> {
        // Choose the cause for the gap before the new segment.
        let cause = match self.starting_after(excerpt.head.after.serial) {
            // An empty segment begins at the same mark, and so has the same file name. The new one replaces it.
            Some(replaced) => replaced.cause,
            // The first part of the gap remains.
            None if excerpt.head.after.serial > gap.after.serial => gap.cause,
            // No gap remains before the new segment.
            None => GapCause::Removed,
        };
        let head = Segment { cluster: self.cluster, cause, ..excerpt.head };
        excerpt.head = head;
        self.directory.publish(&[excerpt])?;
        self.put_closed_segment(head);
        // If the excerpt reaches the next segment, no gap remains before that one either.
        self.set_cause(head.last, GapCause::Removed)
    }

    /// Rewrites a segment that has damaged or erased records. Damage leaves a gap, and an erasure leaves none.
    pub(super) fn repair(&mut self, segment: Segment, erased: &TaskSet) -> io::Result<()> {
        let records = match self.records(&segment) {
            Err(error) if error.kind() == ErrorKind::NotFound => return self.remove(segment),
            records => records?,
        };
        // `whole` returns `None` for a damaged segment. An intact segment is rewritten only if it has an erased task.
        let has_erased_task =
            segment.whole(&records).map(|bodies| frames::tasks(bodies).any(|task| erased.contains(task.id)));
        match has_erased_task {
            Some(false) => return Ok(()),
            Some(true) => {}
            None => {
                let path = self.directory.path(&segment);
                tracing::warn!("{} is damaged; the task history keeps its intact records", path.display());
            }
        }

        // Divide the segment into the ranges that are intact, without the erased tasks. Each becomes a file.
        let mut excerpts = Excerpt::salvage(segment, &records, erased);
        // Damage at the end leaves an excerpt with an empty range. If the next segment begins at the same mark, both
        // would have the same file name. The excerpt is then dropped, and the next segment records the damage.
        let has_name_of_next =
            |last: &mut Excerpt| self.starting_after(last.head.after.serial).is_some_and(|it| it != segment);
        if excerpts.pop_if(has_name_of_next).is_some() {
            self.set_cause(segment.last, GapCause::Damage)?;
        }
        self.directory.publish(&excerpts)?;
        // If the open segment was repaired, its last excerpt becomes the open segment. All others are closed.
        if let Some(last) = excerpts.pop_if(|_| segment == self.open) {
            (self.open, self.open_on_disk, self.unwritten) = (last.head, Some(last.head), Vec::new());
        }
        excerpts.iter().for_each(|excerpt| self.put_closed_segment(excerpt.head));
        Ok(())
    }

    /// Removes any segment, which leaves a gap.
    pub(super) fn remove(&mut self, segment: Segment) -> io::Result<()> {
        self.directory.remove(&segment)?;
        self.forget(segment);
        Ok(())
    }

    /// Sets the cause of a gap that ends at this mark.
    pub(super) fn set_cause(&mut self, last: Mark, cause: GapCause) -> io::Result<()> {
        if self.open.after.serial == last.serial {
            self.open.cause = cause;
            return self.flush();
        }
        let Some(next) = self.closed.iter_mut().find(|next| next.after.serial == last.serial) else { return Ok(()) };
        next.cause = cause;
        // Appending no records rewrites only the head.
        if self.directory.lacks(next) { Ok(()) } else { self.directory.append(next, &[]) }
    }

    /// Returns the segment whose range begins just after this serial number.
    pub(super) fn starting_after(&self, serial: u64) -> Option<Segment> {
        self.segments().find(|segment| segment.after.serial == serial).copied()
    }

    /// Returns all segments, newest first, each with the gap before it. Most of these gaps are empty.
    pub(super) fn backwards(&self) -> impl Iterator<Item = (&Segment, Gap)> {
        let earlier = self.closed.iter().rev().map(Some).chain([None]);
        self.segments().rev().zip(earlier).map(|(segment, earlier)| {
            let (after, cause) = match (earlier, segment.cause) {
                (Some(earlier), cause) => (earlier.last, cause),
                // Before the oldest segment, any other cause is outdated: the older segments were removed.
                (None, cause @ (GapCause::Earlier | GapCause::Disk)) => (Mark::default(), cause),
                (None, _) => (Mark::default(), GapCause::Removed),
            };
            (segment, Gap { cause, after, last: segment.after })
        })
    }

    /// Returns the gaps, newest first.
    pub(super) fn gaps(&self) -> impl Iterator<Item = Gap> {
        self.backwards().map(|(_, gap)| gap).filter(|gap| gap.after.serial < gap.last.serial)
    }

    /// Returns all segments, oldest first.
    pub(super) fn segments(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.closed.iter().chain([&self.open])
    }

    /// Returns the records of one of its segments.
    pub(super) fn records(&self, segment: &Segment) -> io::Result<Vec<u8>> {
        let path = self.directory.path(segment);
        if *segment != self.open {
            return segment.read_records(&path);
        }
        let mut records = self.open_on_disk.map_or(Ok(Vec::new()), |stored| stored.read_records(&path))?;
        // A truncated file is padded with zeros, which count as damage. Otherwise the unwritten records could follow
        // the cut directly, and hide the loss.
        records.resize(segment.len as usize - self.unwritten.len(), 0);
        records.extend_from_slice(&self.unwritten);
        Ok(records)
    }

    /// Returns the space of all files, in bytes.
    pub(super) fn space(&self) -> u64 {
        self.segments().map(Segment::space).sum()
    }

    /// Closes the open segment, and opens a new one after this mark. `cause` explains the gap between them, if any.
    fn begin_segment(&mut self, after: Mark, cause: GapCause, now: ClusterTime) {
        self.open = self.open.closed_at(now);
        // If the error lasts, the next flush reports it.
        let cause = if self.flush().is_ok() { cause } else { GapCause::Disk };
        self.closed.extend(self.open_on_disk.take());
        self.unwritten = Vec::new();
        self.open = Segment::new(self.cluster, after, cause, now);
    }

    /// Adds a closed segment, or replaces the one with its name.
    fn put_closed_segment(&mut self, segment: Segment) {
        match self.closed.binary_search_by_key(&segment.after.serial, |closed| closed.after.serial) {
            Ok(index) => self.closed[index] = segment,
            Err(index) => self.closed.insert(index, segment),
        }
    }

    /// Forgets a segment whose file is gone. The open one is replaced by an empty segment at its end.
    fn forget(&mut self, segment: Segment) {
        self.closed.retain(|closed| *closed != segment);
        if segment == self.open {
            let (_, last_added_at) = segment.times;
            self.open = Segment::new(segment.cluster, segment.last, GapCause::Removed, last_added_at);
            (self.open_on_disk, self.unwritten) = (None, Vec::new());
        }
    }
}
