//! A segment: one file of the task history. `docs/internals/storage.md` describes the format.
//!
//! The history keeps a separate *series* of files for each class of tasks, such as the dead tasks. A file begins with a
//! *head*, the type `Segment`, which summarises the file so that a search can skip it. One record for each task
//! follows.
//!
//! All finished tasks are numbered in the order in which they finish, and a `Mark` is a position in that order, with
//! the number in `serial`. For example, a segment of dead tasks with the marks 100 and 200 has the dead ones among the
//! tasks 101 to 200. The first mark is also in the file's name. If it is later than the end of the previous segment,
//! the history has a *gap* there.
//!
//! The module `frames` stores the head and each record with a checksum, and a *body* is a record without that framing.
//! A `Chain` is a run of consecutive intact records, and its `place` is its range of bytes. So a file with damage in
//! the middle has several chains. `repaired` handles damaged records, and `rebuild` handles a damaged head.
//!
//! # Invariants
//!
//! * A segment has all tasks of its series between the two marks in its head.
//! * Records are written before the head that counts them, and bytes after the counted ones are ignored. So a killed
//!   process leaves a valid file. Appends are not synced: after a power failure, the checksums show what is missing.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tenure_protocol::task_history::{GapCause, HistorySearch, Mark, PastTask};
use tenure_protocol::{ClusterId, ClusterTime, TaskId, UnixTime};

use super::frames::{self, Chain};

/// The head of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    /// The cluster of its tasks. [`ClusterId::NONE`] if that is unknown.
    pub(super) cluster: ClusterId,
    /// The position before the first task that it covers.
    pub(super) after: Mark,
    /// The last task that it covers, which may belong to another series.
    pub(super) last: Mark,
    /// The cause of the gap before it, if there is one.
    pub(super) cause: GapCause,
    /// The length of its records, in bytes.
    pub(super) len: u64,
    /// The times at which its first and its last record were added.
    pub(super) times: (ClusterTime, ClusterTime),
    /// The earliest and the latest date at which one of its tasks finished. If the clock was wrong, these need not
    /// belong to the first and the last task.
    pub(super) dates: (Option<UnixTime>, Option<UnixTime>),
    /// The lowest and the highest task id.
    pub(super) ids: (TaskId, TaskId),
}

impl Segment {
    pub(super) fn new(cluster: ClusterId, after: Mark, cause: GapCause, now: ClusterTime) -> Self {
        let (dates, ids) = Default::default();
        Self { cluster, after, last: after, cause, len: 0, times: (now, now), dates, ids }
    }

    /// Reads the head of a file. Returns `None` if it is damaged.
    pub(super) fn read(path: &Path) -> io::Result<Option<Self>> {
        match read_start(path, HEAD_BYTES) {
            Err(error) if is_bad_sector(&error) => Ok(None),
            head => Ok(frames::bodies(&head?).next().and_then(frames::decode)),
        }
    }

    /// Derives a new head from the intact records of a file whose head is damaged. `after` is the serial number in the
    /// file's name. The age of the segment restarts at zero.
    pub(super) fn rebuild(path: &Path, after: u64, now: ClusterTime) -> io::Result<Option<Self>> {
        let mut head = Self::new(ClusterId::NONE, Mark::default(), GapCause::Damage, now);
        // The length and the last serial number are unknown, so `u64::MAX` stands for both.
        let records = Self { len: u64::MAX, ..head }.read_records(path)?;
        let chains = frames::chains(&records, after, u64::MAX);
        let (Some(first), Some(last)) = (chains.first(), chains.last()) else { return Ok(None) };
        // Adding the tasks restores the ranges of dates and ids. The encoded records are not needed.
        for task in frames::tasks(chains.iter().flat_map(|chain| chain.bodies.iter().copied())) {
            head.add(&task, now, &mut Vec::new());
        }

        // The serial number in the file's name is valid only if the first record is intact. Otherwise the segment
        // begins just before its first intact task, at `first.after`.
        let after = if first.place.start == 0 { Mark { serial: after, ..first.after } } else { first.after };
        Ok(Some(Self { after, last: last.last, len: last.place.end as u64, ..head }))
    }

    /// Reads the records that this head counts, or as many bytes of them as the file has.
    pub(super) fn read_records(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut bytes = read_start(path, HEAD_BYTES + self.len.min(2 * SEGMENT_MAX))?;
        bytes.drain(..bytes.len().min(HEAD_BYTES as usize));
        Ok(bytes)
    }

    /// Writes `records`, which are the end of the segment's records and are counted in `len`, and then the head.
    pub(super) fn write(&self, file: &File, records: &[u8]) -> io::Result<()> {
        file.write_all_at(records, HEAD_BYTES + self.len - records.len() as u64)?;
        let mut head = Vec::new();
        frames::append(self, &mut head);
        file.write_all_at(&head, 0)?;
        // Cuts off records that a killed process has written and not counted. If a user later erased the data of these
        // tasks, the uncounted records would be overlooked and stay on the disk.
        file.set_len(HEAD_BYTES + self.len)
    }

    /// Counts a task, and appends its record to a buffer.
    pub(super) fn add(&mut self, task: &PastTask, now: ClusterTime, records: &mut Vec<u8>) {
        let is_first = self.len == 0;
        widen(&mut self.times, now, is_first);
        widen(&mut self.dates, task.ended, is_first);
        widen(&mut self.ids, task.id, is_first);
        self.len += frames::append(task, records) as u64;
    }

    /// Returns the final head of a segment that takes no more records from `now` on. If it has no records, its age
    /// counts from `now`.
    pub(super) fn closed_at(self, now: ClusterTime) -> Self {
        if self.len == 0 { Self { times: (now, now), ..self } } else { self }
    }

    /// Returns this head, shortened so that the segment ends with its last intact record.
    pub(super) fn repaired(self, records: &[u8]) -> Self {
        if self.whole(records).is_some() {
            return self;
        }
        match self.chains(records).last() {
            // The damage is in the middle and the last record is intact, so nothing is cut off.
            Some(chain) if chain.place.end as u64 == self.len => self,
            Some(chain) => Self { last: chain.last, len: chain.place.end as u64, ..self },
            None => Self { last: self.after, len: 0, ..self },
        }
    }

    /// Returns the bodies of its records, if all are intact.
    pub(super) fn whole<'a>(&self, records: &'a [u8]) -> Option<Vec<&'a [u8]>> {
        let bodies: Vec<_> = frames::bodies(records).collect();
        (frames::len(&bodies) as u64 == self.len).then_some(bodies)
    }

    /// Returns the intact parts of its records.
    pub(super) fn chains<'a>(&self, records: &'a [u8]) -> Vec<Chain<'a>> {
        frames::chains(records, self.after.serial, self.last.serial)
    }

    /// Returns true if a search must read the records.
    pub(super) fn may_match(&self, search: &HistorySearch) -> bool {
        // `before` is the serial number at which the previous page of the search has ended, and `after.serial + 1` is
        // the lowest one that this segment can have.
        self.len > 0
            && search.before.is_none_or(|before| self.after.serial + 1 < before)
            && search.may_accept_ids(self.ids.0, self.ids.1)
            && search.overlaps(self.dates.0, self.dates.1)
    }

    /// Returns the space of the file on a disk, in bytes.
    pub(super) fn space(&self) -> u64 {
        (HEAD_BYTES + self.len).next_multiple_of(BLOCK_BYTES)
    }
}

/// Reads at most `len` bytes of a file. A block that the disk cannot read is returned as zeros, but it is an error if
/// no block can be read.
fn read_start(path: &Path, len: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = vec![0; len.min(file.metadata()?.len()) as usize];
    match file.read_exact_at(&mut bytes, 0) {
        Err(error) if is_bad_sector(&error) => {
            let blocks = bytes.chunks_mut(BLOCK_BYTES as usize).zip(0_u64..);
            let results = blocks.map(|(block, index)| file.read_exact_at(block, index * BLOCK_BYTES));
            if results.filter(Result::is_ok).count() > 0 { Ok(bytes) } else { Err(error) }
        }
        result => result.map(|()| bytes),
    }
}

fn is_bad_sector(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

/// Extends a range to include a value. The first value replaces the range.
fn widen<T: Copy + Ord>(range: &mut (T, T), value: T, is_first: bool) {
    *range = if is_first { (value, value) } else { (range.0.min(value), range.1.max(value)) };
}

/// The length of the records at which a segment is full, in bytes. A search reads a segment as a whole.
pub(super) const SEGMENT_MAX: u64 = 4 << 20;

/// The unit in which a disk gives space to files, in bytes.
pub(super) const BLOCK_BYTES: u64 = 4_096;

/// The space reserved for the head, in bytes. It lies within one sector, which a disk writes as a whole.
const HEAD_BYTES: u64 = 256;
