//! The format of the file of a bundle, a group of archived tasks. Each task is stored as one or more *frames*, which
//! are pieces of its encoded data with a checksum each. All numbers are little-endian.
//!
//! | part | bytes | content |
//! |---|---|---|
//! | magic | 8 | `tenurear` |
//! | count | 4 | the number of frames |
//! | checksum | 4 | CRC-32C of the name of the file and of the table |
//! | table | 16 for each frame | its task (8), its length (4) and its CRC-32C (4), in the order of the tasks |
//! | frames | the rest | their contents, in the same order |
//!
//! A lookup reads the table and the frames of one task. Damage to a frame costs only its own task. When a damaged file
//! is written again, each such task keeps one row in the table, with no content and a wrong checksum, so the damage
//! stays visible. A task is also unreadable if it has no row at all: the table then has fewer tasks than the name of
//! the file says.
//!
//! `FrameTable` serves such a lookup, `BundleContents` holds a whole file in memory to write or repair it, and
//! `Assembly` collects the bytes of a file that arrives in parts.
//!
//! # Invariants
//!
//! * The same frames give the same bytes on every node.
//! * No content causes a panic, or an allocation above [`FILE_MAX`].

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::archive_disk::{ReadError, part_of};
use super::{FileName, FilePart, Frame};
use crate::types::TaskId;

/// The table of a file.
#[derive(Debug)]
pub(super) struct FrameTable(Vec<FramePosition>);

/// The position of one frame.
#[derive(Clone, Copy, Debug)]
struct FramePosition {
    task: TaskId,
    offset: u64,
    len: u32,
    checksum: u32,
}

/// The tasks of a file, each with its frames. A task whose frames are damaged has `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BundleContents(BTreeMap<TaskId, Option<Vec<Bytes>>>);

impl<'a> FromIterator<&'a Frame> for BundleContents {
    /// The frames of one task keep their order.
    fn from_iter<I: IntoIterator<Item = &'a Frame>>(frames: I) -> Self {
        let mut tasks = BTreeMap::<TaskId, Option<Vec<Bytes>>>::new();
        for frame in frames {
            tasks.entry(frame.task).or_default().get_or_insert_default().push(frame.bytes.clone());
        }
        Self(tasks)
    }
}

impl BundleContents {
    /// Decodes a file.
    ///
    /// # Errors
    ///
    /// [`ReadError::Damaged`] if its table is damaged, so that no task can be found.
    pub fn decode(name: FileName, content: &Bytes) -> Result<Self, ReadError> {
        Self::read_by_task(name, &mut |offset, len| Ok(part_of(content, offset, len)))
    }

    /// Reads a file. A bad sector costs only the tasks whose frames are in it.
    ///
    /// # Errors
    ///
    /// [`ReadError`] if no task can be found.
    pub fn read(name: FileName, read: ReadAt<'_>) -> Result<Self, ReadError> {
        match read(0, FILE_MAX) {
            Ok(content) => Self::decode(name, &content),
            // A bad sector has failed the read of the whole file. Smaller reads can avoid it.
            Err(ReadError::Damaged) => Self::read_by_task(name, read),
            Err(error) => Err(error),
        }
    }

    /// Returns all tasks, including the damaged ones.
    pub fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.0.keys().copied()
    }

    /// Returns the tasks whose frames are damaged.
    pub fn damaged_tasks(&self) -> impl Iterator<Item = TaskId> {
        self.0.iter().filter(|(_, frames)| frames.is_none()).map(|(task, _)| *task)
    }

    /// Returns the tasks whose frames are intact.
    pub fn intact_tasks(&self) -> impl Iterator<Item = TaskId> {
        self.0.iter().filter(|(_, frames)| frames.is_some()).map(|(task, _)| *task)
    }

    /// Returns the number of tasks that are damaged or absent, in a file with this name.
    pub(super) fn lacking(&self, name: FileName) -> u32 {
        name.tasks.saturating_sub(self.intact_tasks().count() as u32)
    }

    /// Returns the number of damaged tasks.
    #[must_use]
    pub fn unreadable(&self) -> u32 {
        self.damaged_tasks().count() as u32
    }

    /// Returns the content of a file with these tasks.
    #[must_use]
    pub fn encode(&self, name: FileName) -> Vec<u8> {
        let mut table = Vec::with_capacity(ROW_BYTES * self.0.len());
        let mut add_row = |task: TaskId, len: usize, checksum| {
            table.put_u64_le(task.0);
            table.put_u32_le(len as u32);
            table.put_u32_le(checksum);
        };
        for (&task, frames) in &self.0 {
            match frames {
                Some(frames) => frames.iter().for_each(|bytes| add_row(task, bytes.len(), crc32c::crc32c(bytes))),
                // A damaged task gets an empty frame with an inverted checksum, so it reads as damaged again.
                None => add_row(task, 0, !crc32c::crc32c(&[])),
            }
        }
        let mut content = Vec::with_capacity(HEAD_BYTES + table.len() + self.bytes() as usize);
        content.put_slice(&MAGIC);
        content.put_u32_le((table.len() / ROW_BYTES) as u32);
        content.put_u32_le(checksum_of(name, &table));
        content.put_slice(&table);
        self.frames().for_each(|bytes| content.put_slice(bytes));
        content
    }

    /// Returns the size of the intact frames, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.frames().map(|bytes| bytes.len() as u64).sum()
    }

    /// Takes the damaged and the absent tasks from another copy of the file, as far as it has them.
    pub(super) fn filled(mut self, other: Self) -> Self {
        for (task, frames) in other.0 {
            let own = self.0.entry(task).or_default();
            *own = own.take().or(frames);
        }
        self
    }

    /// Removes the tasks for which the predicate is false.
    pub fn retain(&mut self, is_kept: impl Fn(TaskId) -> bool) {
        self.0.retain(|task, _| is_kept(*task));
    }

    fn frames(&self) -> impl Iterator<Item = &Bytes> {
        self.0.values().flatten().flatten()
    }

    /// Reads the table, and then the frames of each task separately, so that damage affects only that task.
    fn read_by_task(name: FileName, read: ReadAt<'_>) -> Result<Self, ReadError> {
        let table = FrameTable::read(name, read)?;
        let tasks = table.0.chunk_by(|row, next| row.task == next.task).map(|rows| rows[0].task);
        let frames_of = |task| match table.frames(task, read) {
            Ok(frames) => Ok((task, Some(frames))),
            Err(ReadError::Damaged) => Ok((task, None)),
            Err(error) => Err(error),
        };
        tasks.map(frames_of).collect::<Result<_, _>>().map(Self)
    }
}

/// Returns the number of tasks that cannot be read from this content of a file. If the table is damaged, that is all
/// tasks, whose number is part of the name of the file.
#[must_use]
pub fn count_unreadable(name: FileName, content: &Bytes) -> u32 {
    BundleContents::decode(name, content).map_or(name.tasks, |contents| contents.lacking(name))
}

/// A function that returns the given number of bytes of a file from a position on, or fewer at its end.
type ReadAt<'a> = &'a mut dyn FnMut(u64, usize) -> Result<Bytes, ReadError>;

impl FrameTable {
    pub(super) fn read(name: FileName, read: ReadAt<'_>) -> Result<Self, ReadError> {
        let head = read(0, HEAD_BYTES)?;
        // After the magic, the head has 8 bytes: the number of frames and the checksum.
        let mut head = head.strip_prefix(&MAGIC[..]).filter(|rest| rest.len() == 8).ok_or(ReadError::Damaged)?;
        let (len, checksum) = ((head.get_u32_le() as usize).saturating_mul(ROW_BYTES), head.get_u32_le());
        let table = read(HEAD_BYTES as u64, len.min(FILE_MAX))?;
        if table.len() != len || checksum_of(name, &table) != checksum {
            return Err(ReadError::Damaged);
        }
        // The table stores only lengths. The frames follow it without gaps, so their offsets are a running sum.
        let mut end = (HEAD_BYTES + len) as u64;
        let rows = table.as_chunks::<ROW_BYTES>().0.iter().map(|row| {
            let mut row = row.as_slice();
            let (task, len, checksum) = (TaskId(row.get_u64_le()), row.get_u32_le(), row.get_u32_le());
            end += u64::from(len);
            FramePosition { task, offset: end - u64::from(len), len, checksum }
        });
        let rows = rows.collect();
        if end > FILE_MAX as u64 { Err(ReadError::Damaged) } else { Ok(Self(rows)) }
    }

    /// Returns the frames of a task. There are none if the file does not have it.
    pub(super) fn frames(&self, task: TaskId, read: ReadAt<'_>) -> Result<Vec<Bytes>, ReadError> {
        let later = &self.0[self.0.partition_point(|row| row.task < task)..];
        let rows = &later[..later.iter().take_while(|row| row.task == task).count()];
        let Some(first) = rows.first() else { return Ok(Vec::new()) };
        let all = read(first.offset, rows.iter().map(|row| row.len as usize).sum())?;
        let frame = |row: &FramePosition| {
            let bytes = part_of(&all, row.offset - first.offset, row.len as usize);
            let is_intact = bytes.len() == row.len as usize && crc32c::crc32c(&bytes) == row.checksum;
            if is_intact { Ok(bytes) } else { Err(ReadError::Damaged) }
        };
        rows.iter().map(frame).collect()
    }
}

/// Puts a file together from its parts, which come from another node or from a backup.
#[derive(Debug, Default)]
pub struct Assembly {
    name: Option<FileName>,
    content: Vec<u8>,
}

impl Assembly {
    /// Returns the position of the part that must come next.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.content.len() as u64
    }

    /// Adds a part, and returns the unchecked file after its last one. A first part begins a new file. If the sender
    /// has replaced the file meanwhile, the assembly begins again.
    ///
    /// # Errors
    ///
    /// [`ReadError::Damaged`] if the file is too large.
    pub fn add(&mut self, part: &FilePart) -> Result<Option<Bytes>, ReadError> {
        if part.offset == 0 || self.name != Some(part.name) {
            *self = Self { name: Some(part.name), content: Vec::new() };
        }
        // A part that is repeated or out of order is ignored.
        if part.offset != self.offset() {
            return Ok(None);
        }
        if self.content.len() + part.bytes.len() > FILE_MAX {
            return Err(ReadError::Damaged);
        }
        self.content.extend_from_slice(&part.bytes);
        Ok(part.is_last.then(|| std::mem::take(self).content.into()))
    }
}

fn checksum_of(name: FileName, table: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(name.to_string().as_bytes()), table)
}

const MAGIC: [u8; 8] = *b"tenurear";
const HEAD_BYTES: usize = 16;
const ROW_BYTES: usize = 16;

/// The greatest size of a file, in bytes. A bundle is sealed at 4 MiB, and its last task may be a large workflow.
pub(super) const FILE_MAX: usize = 256 << 20;
