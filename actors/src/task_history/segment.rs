//! A segment: one file of the history. `docs/internals/storage.md` describes the format.
//!
//! # Invariants
//!
//! * A segment has all tasks of its series between the two marks in its head.
//! * Records are written before the head that counts them, and bytes behind the counted ones are ignored. So a killed
//!   process leaves a valid file. Nothing is synced: after a power failure, the checksums show what is missing.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use protocol::task_history::{GapCause, HistorySearch, Mark, PastTask};
use protocol::{ClusterId, ClusterTime, TaskId, UnixTime, wire};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The head of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    pub(super) cluster: ClusterId,
    /// The position before its first end.
    pub(super) after: Mark,
    /// Its last end, which may belong to another series.
    pub(super) last: Mark,
    /// The cause of the gap before it, if there is one.
    pub(super) cause: GapCause,
    /// The length of its records, in bytes.
    pub(super) len: u64,
    /// The times at which its first and its last record were added.
    pub(super) times: (ClusterTime, ClusterTime),
    /// The least and the greatest date of an end. After a wrong clock, these are not the first and the last one.
    dates: (Option<UnixTime>, Option<UnixTime>),
    /// The least and the greatest id.
    ids: (TaskId, TaskId),
}

impl Segment {
    pub(super) fn new(cluster: ClusterId, after: Mark, cause: GapCause, now: ClusterTime) -> Self {
        let (dates, ids) = Default::default();
        Self { cluster, after, last: after, cause, len: 0, times: (now, now), dates, ids }
    }

    /// Reads the head of a file. Returns `None` if it is damaged.
    pub(super) fn read(path: &Path) -> io::Result<Option<Self>> {
        let head = read_start(path, HEAD_BYTES)?;
        Ok(split(&head).0.first().and_then(|body| decode(body)))
    }

    /// Reads the records that this head counts, or as many bytes of them as the file has.
    pub(super) fn read_records(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut bytes = read_start(path, HEAD_BYTES + self.len.min(2 * SEGMENT_MAX))?;
        bytes.drain(..bytes.len().min(HEAD_BYTES as usize));
        Ok(bytes)
    }

    /// Writes the last of its records, and then the head.
    pub(super) fn write(&self, file: &File, records: &[u8]) -> io::Result<()> {
        file.write_all_at(records, HEAD_BYTES + self.len - records.len() as u64)?;
        let mut head = Vec::new();
        append_frame(self, &mut head);
        file.write_all_at(&head, 0)
    }

    /// Counts a task, and appends its record to a buffer.
    pub(super) fn add(&mut self, task: &PastTask, now: ClusterTime, records: &mut Vec<u8>) {
        let is_first = self.len == 0;
        widen(&mut self.times, now, is_first);
        widen(&mut self.dates, task.ended, is_first);
        widen(&mut self.ids, task.id, is_first);
        self.len += append_frame(task, records) as u64;
    }

    /// Returns the head for these records, up to the last intact one.
    pub(super) fn repaired(self, records: &[u8]) -> Self {
        let (bodies, len) = split(records);
        if len == self.len {
            return self;
        }
        match bodies.last().and_then(|body| decode::<PastTask>(body)) {
            Some(task) => Self { last: Mark::from(&task), len, ..self },
            None => Self { last: self.after, len: 0, ..self },
        }
    }

    /// Returns true if these are the bodies of all its records.
    pub(super) fn is_whole(&self, bodies: &[&[u8]]) -> bool {
        bodies.iter().map(|body| body.len() as u64 + FRAME_BYTES).sum::<u64>() == self.len
    }

    /// Returns true if a search must read the records.
    pub(super) fn may_match(&self, search: &HistorySearch) -> bool {
        self.len > 0
            && search.before.is_none_or(|before| self.after.serial + 1 < before)
            && search.task.is_none_or(|id| (self.ids.0..=self.ids.1).contains(&id))
            && search.overlaps(self.dates.0, self.dates.1)
    }

    /// Returns the space of the file on a disk, in bytes.
    pub(super) fn space(&self) -> u64 {
        (HEAD_BYTES + self.len).next_multiple_of(BLOCK_BYTES)
    }
}

/// Returns the bodies of the intact frames, and the position behind the last of them.
///
/// A damaged frame is skipped by its length. Searching for the next one could mistake the input of a task for a frame.
pub(super) fn split(bytes: &[u8]) -> (Vec<&[u8]>, u64) {
    let (mut bodies, mut end, mut rest) = (Vec::new(), 0, bytes);
    while let Some((body, sum, after)) = first_frame(rest) {
        if crc32c::crc32c(body) == sum {
            bodies.push(body);
            end = bytes.len() - after.len();
        }
        rest = after;
    }
    (bodies, end as u64)
}

pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    wire::decode(body, BODY_MAX).ok()
}

/// Returns the body and the checksum of the first frame, and the bytes after it.
fn first_frame(bytes: &[u8]) -> Option<(&[u8], u32, &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u16::from_le_bytes(*len).into())?;
    let (sum, rest) = rest.split_first_chunk()?;
    // The checksum of nothing is zero, so a hole in the file would pass for empty frames.
    (!body.is_empty()).then_some((body, u32::from_le_bytes(*sum), rest))
}

/// Appends a value with its length and its checksum. Returns the number of added bytes.
fn append_frame(value: &impl Serialize, bytes: &mut Vec<u8>) -> usize {
    let start = bytes.len();
    bytes.extend_from_slice(&[0; 2]);
    let len = wire::encode_into(value, bytes, BODY_MAX).expect("names and texts are bounded");
    bytes[start..start + 2].copy_from_slice(&(len as u16).to_le_bytes());
    let sum = crc32c::crc32c(&bytes[start + 2..]);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes.len() - start
}

fn read_start(path: &Path, len: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(len as usize);
    File::open(path)?.take(len).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn widen<T: Copy + Ord>(range: &mut (T, T), value: T, is_first: bool) {
    *range = if is_first { (value, value) } else { (range.0.min(value), range.1.max(value)) };
}

/// The length of the records at which a segment is full, in bytes. A search reads a segment as a whole.
pub(super) const SEGMENT_MAX: u64 = 4 << 20;

/// The unit in which a disk gives space to files, in bytes.
pub(super) const BLOCK_BYTES: u64 = 4_096;

/// The room for the head, in bytes. It lies within one sector, which a disk writes as a whole.
const HEAD_BYTES: u64 = 256;

/// The size of the length and the checksum of a frame, in bytes.
const FRAME_BYTES: u64 = 6;

/// The longest body of a frame, in bytes.
const BODY_MAX: usize = u16::MAX as usize;
