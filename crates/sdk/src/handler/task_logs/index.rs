//! The index of task logs: the length and the owner of each recent log, which are still known after the log was removed
//! or the node has restarted.
//!
//! With the index, a reader can distinguish a removed log from an attempt that has printed nothing. The index is a
//! sparse file with a fixed number of slots, so it needs no cleaning: a later task overwrites the entry of an earlier
//! one. It is not synced.
//!
//! An entry has the task (8 bytes), the number of the attempt (4), the length (8) and the owner (10), in little-endian.
//!
//! The *owner* of a log identifies its task type and tenant. It decides whose logs are evicted first.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::{Buf as _, BufMut as _};
use tenure_protocol::Attempt;

use super::shares::{LEVELS, LogOwner};

/// The entries of a node.
pub(super) enum LogIndex {
    File(PathBuf),
    /// The used slots, on a node without a data directory.
    Memory(BTreeMap<u64, [u8; SLOT]>),
}

/// The facts about the log of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogIndexEntry {
    /// The position after the last byte when the entry was written.
    pub(super) end: u64,
    pub(super) owner: LogOwner,
}

impl LogIndex {
    pub(super) fn new(directory: Option<&Path>) -> Self {
        directory.map_or(Self::Memory(BTreeMap::new()), |directory| Self::File(directory.join(FILE)))
    }

    /// Writes an entry, unless the disk refuses it.
    pub(super) fn set(&mut self, attempt: Attempt, LogIndexEntry { end, owner }: LogIndexEntry) {
        let (slot, mut bytes) = (self.slot(attempt), [0; SLOT]);
        let mut rest = &mut bytes[..];
        rest.put_u64_le(attempt.task.0);
        rest.put_u32_le(attempt.number);
        rest.put_u64_le(end);
        owner.0.into_iter().for_each(|word| rest.put_u16_le(word));
        match self {
            Self::File(path) => {
                let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path);
                let _ = file.and_then(|file| file.write_all_at(&bytes, slot * SLOT as u64));
            }
            Self::Memory(slots) => _ = slots.insert(slot, bytes),
        }
    }

    pub(super) fn get(&self, attempt: Attempt) -> Option<LogIndexEntry> {
        let (slot, mut bytes) = (self.slot(attempt), [0; SLOT]);
        match self {
            Self::File(path) => File::open(path).ok()?.read_exact_at(&mut bytes, slot * SLOT as u64).ok()?,
            Self::Memory(slots) => bytes = *slots.get(&slot)?,
        }
        let mut rest = &bytes[..];
        let is_same_attempt = (rest.get_u64_le(), rest.get_u32_le()) == (attempt.task.0, attempt.number);
        is_same_attempt.then(|| LogIndexEntry {
            end: rest.get_u64_le(),
            owner: LogOwner([(); LEVELS].map(|()| rest.get_u16_le())),
        })
    }

    /// Returns the slot of an attempt. A first attempt uses the id of its task, modulo the number of slots. Each retry
    /// is shifted by a 64th of all slots, so it overwrites the entry of a much older task, and not of a neighbour.
    fn slot(&self, Attempt { task, number }: Attempt) -> u64 {
        let slots = if matches!(self, Self::File(_)) { FILE_SLOTS } else { MEMORY_SLOTS };
        let retries = u64::from(number.saturating_sub(1));
        task.0.wrapping_add(retries * (slots / 64 + 1)) % slots
    }
}

/// The name of the index file, in the directory of the log files.
const FILE: &str = "index";

/// The length of a slot, in bytes.
const SLOT: usize = 32;

/// The number of slots in the file, which therefore takes at most 32 MiB.
const FILE_SLOTS: u64 = 1 << 20;

/// The number of slots in memory.
const MEMORY_SLOTS: u64 = 1 << 16;

#[cfg(test)]
mod tests {
    use tenure_protocol::TaskId;

    use super::*;

    #[test]
    fn an_entry_lasts_until_a_much_later_task_takes_its_slot() {
        let directory = tempfile::tempdir().unwrap();
        for mut index in [LogIndex::new(None), LogIndex::new(Some(directory.path()))] {
            let [first, retry, later] =
                [(7, 1), (7, 2), (7 + FILE_SLOTS, 1)].map(|(task, number)| Attempt { task: TaskId(task), number });
            let entry = |end| LogIndexEntry { end, owner: LogOwner::new("photos/resize", Some("ann")) };
            index.set(first, entry(1));
            index.set(retry, entry(2));
            assert_eq!([first, retry, later].map(|it| index.get(it)), [Some(entry(1)), Some(entry(2)), None]);
            index.set(later, entry(3));
            assert_eq!([first, later].map(|it| index.get(it)), [None, Some(entry(3))]);
        }
    }
}
