//! The format of the file of a bundle. All numbers are little-endian.
//!
//! | part | bytes | content |
//! |---|---|---|
//! | magic | 8 | `tenurear` |
//! | count | 4 | the number of frames |
//! | checksum | 4 | CRC-32C of the name of the file and of the table |
//! | table | 16 for each frame | its task (8), its length (4) and its CRC-32C (4), in the order of the tasks |
//! | frames | the rest | their contents, in the same order |
//!
//! A lookup reads the table and the frames of one task. Damage to a frame costs only its own task.
//!
//! # Invariants
//!
//! * The same frames give the same bytes on every node.
//! * No content causes a panic, or an allocation above [`FILE_MAX`].

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::shelf::{ReadError, part_of};
use super::{FileName, FilePart, Frame};
use crate::types::TaskId;

/// The table of a file.
#[derive(Debug)]
pub(super) struct Table(Vec<Line>);

/// The position of one frame.
#[derive(Clone, Copy, Debug)]
struct Line {
    task: TaskId,
    offset: u64,
    len: u32,
    checksum: u32,
}

/// Returns the content of a file with these frames. Those of one task keep their order.
pub(super) fn encode<'a>(name: FileName, frames: impl Iterator<Item = &'a Frame>) -> Vec<u8> {
    let ordered: BTreeMap<_, _> = frames.enumerate().map(|(at, frame)| ((frame.task, at), &frame.bytes)).collect();
    let size: usize = ordered.values().map(|bytes| LINE_BYTES + bytes.len()).sum();
    let mut content = Vec::with_capacity(HEAD_BYTES + size);
    content.put_slice(&MAGIC);
    content.put_u32_le(ordered.len() as u32);
    content.put_u32_le(0);
    for ((task, _), bytes) in &ordered {
        content.put_u64_le(task.0);
        content.put_u32_le(bytes.len() as u32);
        content.put_u32_le(crc32c::crc32c(bytes));
    }
    let checksum = checksum_of(name, &content[HEAD_BYTES..]);
    content[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&checksum.to_le_bytes());
    ordered.values().for_each(|bytes| content.put_slice(bytes));
    content
}

/// Returns the frames of the undamaged tasks of a file, and true if that is all of them.
pub(super) fn decode(name: FileName, content: &Bytes) -> Result<(Vec<Frame>, bool), ReadError> {
    let mut read = |offset, len| Ok(part_of(content, offset, len));
    let table = Table::read(name, &mut read)?;
    let (mut frames, mut is_whole) = (Vec::new(), true);
    for lines in table.0.chunk_by(|line, next| line.task == next.task) {
        let task = lines[0].task;
        match table.frames(task, &mut read) {
            Ok(found) => frames.extend(found.into_iter().map(|bytes| Frame { task, bytes })),
            Err(_) => is_whole = false,
        }
    }
    Ok((frames, is_whole))
}

/// A function that returns so many bytes of a file from a position on, or fewer at its end.
type Source<'a> = &'a mut dyn FnMut(u64, usize) -> Result<Bytes, ReadError>;

impl Table {
    pub(super) fn read(name: FileName, read: Source<'_>) -> Result<Self, ReadError> {
        let head = read(0, HEAD_BYTES)?;
        let mut head = head.strip_prefix(&MAGIC[..]).filter(|rest| rest.len() == 8).ok_or(ReadError::Damaged)?;
        let (len, checksum) = ((head.get_u32_le() as usize).saturating_mul(LINE_BYTES), head.get_u32_le());
        let table = read(HEAD_BYTES as u64, len.min(FILE_MAX))?;
        if table.len() != len || checksum_of(name, &table) != checksum {
            return Err(ReadError::Damaged);
        }
        let mut end = (HEAD_BYTES + len) as u64;
        let lines = table.chunks_exact(LINE_BYTES).map(|mut line| {
            let (task, len, checksum) = (TaskId(line.get_u64_le()), line.get_u32_le(), line.get_u32_le());
            end += u64::from(len);
            Line { task, offset: end - u64::from(len), len, checksum }
        });
        let lines = lines.collect();
        if end > FILE_MAX as u64 { Err(ReadError::Damaged) } else { Ok(Self(lines)) }
    }

    /// Returns the frames of a task. There are none if the file does not have it.
    pub(super) fn frames(&self, task: TaskId, read: Source<'_>) -> Result<Vec<Bytes>, ReadError> {
        let later = &self.0[self.0.partition_point(|line| line.task < task)..];
        let lines = &later[..later.iter().take_while(|line| line.task == task).count()];
        let Some(first) = lines.first() else { return Ok(Vec::new()) };
        let all = read(first.offset, lines.iter().map(|line| line.len as usize).sum())?;
        let frame = |line: &Line| {
            let bytes = part_of(&all, line.offset - first.offset, line.len as usize);
            let is_intact = bytes.len() == line.len as usize && crc32c::crc32c(&bytes) == line.checksum;
            if is_intact { Ok(bytes) } else { Err(ReadError::Damaged) }
        };
        lines.iter().map(frame).collect()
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

    /// Adds a part, and returns the file after its last one. A first part begins a new file. If the sender has
    /// replaced the file meanwhile, the assembly begins again.
    ///
    /// # Errors
    ///
    /// [`ReadError::Damaged`] if the file is too large, or fails its checksums.
    pub fn add(&mut self, part: &FilePart) -> Result<Option<Bytes>, ReadError> {
        if part.offset == 0 || self.name != Some(part.name) {
            *self = Self { name: Some(part.name), content: Vec::new() };
        }
        if part.offset != self.offset() {
            return Ok(None);
        }
        if self.content.len() + part.bytes.len() > FILE_MAX {
            return Err(ReadError::Damaged);
        }
        self.content.extend_from_slice(&part.bytes);
        if !part.is_last {
            return Ok(None);
        }
        let content = Bytes::from(std::mem::take(self).content);
        let (_, is_whole) = decode(part.name, &content)?;
        if is_whole { Ok(Some(content)) } else { Err(ReadError::Damaged) }
    }
}

fn checksum_of(name: FileName, table: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(name.to_string().as_bytes()), table)
}

const MAGIC: [u8; 8] = *b"tenurear";
const HEAD_BYTES: usize = 16;
const LINE_BYTES: usize = 16;

/// The greatest size of a file, in bytes. A bundle is sealed at 4 MiB, and its last task may be a large workflow.
pub(super) const FILE_MAX: usize = 256 << 20;
