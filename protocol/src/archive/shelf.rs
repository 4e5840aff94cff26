//! The interface between a keeper and its disk.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::FileName;

/// The place where a node keeps the files of the archive. The calls may block.
pub trait Shelf {
    /// Returns all whole files.
    fn list(&mut self) -> Vec<(FileName, Tier)>;

    /// Writes a file whole or not at all, and makes it durable. A replacement for a file that goes afterwards may use
    /// space that is otherwise kept free.
    ///
    /// # Errors
    ///
    /// The cause, in words for an operator.
    fn write(&mut self, file: FileName, tier: Tier, content: &[u8], is_replacement: bool) -> Result<(), String>;

    /// Returns `len` bytes from this position on, or fewer at the end of the file.
    ///
    /// # Errors
    ///
    /// [`ReadError`].
    fn read(&mut self, file: FileName, tier: Tier, offset: u64, len: usize) -> Result<Bytes, ReadError>;

    /// Moves a file to the other tier.
    ///
    /// # Errors
    ///
    /// [`ReadError`].
    fn shift(&mut self, file: FileName, to: Tier) -> Result<(), ReadError>;

    /// Removes a file, if it exists.
    ///
    /// # Errors
    ///
    /// The cause, in words for an operator.
    fn remove(&mut self, file: FileName, tier: Tier) -> Result<(), String>;

    /// Returns true if there is plenty of space, so that files without a guarantee are worth fetching.
    fn has_spare_room(&mut self) -> bool;
}

/// The worth of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// The cluster relies on it.
    Guaranteed,
    /// The node may delete it when its disk is short of space.
    Spare,
}

/// The reason why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// It does not exist.
    Missing,
    /// Its content is not what was written.
    Damaged,
    /// The system has refused, for this reason. It may work later.
    Failed(String),
}

/// A shelf in memory, for tests and for the simulator.
#[derive(Clone, Debug, Default)]
pub struct MemoryShelf {
    /// The files.
    pub files: BTreeMap<FileName, (Tier, Bytes)>,
    /// True if new files are refused.
    pub is_full: bool,
}

impl Tier {
    /// Returns the other one.
    #[must_use]
    pub fn other(self) -> Self {
        if self == Self::Spare { Self::Guaranteed } else { Self::Spare }
    }
}

impl Shelf for MemoryShelf {
    fn list(&mut self) -> Vec<(FileName, Tier)> {
        self.files.iter().map(|(file, (tier, _))| (*file, *tier)).collect()
    }

    fn write(&mut self, file: FileName, tier: Tier, content: &[u8], is_replacement: bool) -> Result<(), String> {
        if self.is_full && !is_replacement {
            return Err("the disk is full".into());
        }
        self.files.insert(file, (tier, Bytes::copy_from_slice(content)));
        Ok(())
    }

    fn read(&mut self, file: FileName, _: Tier, offset: u64, len: usize) -> Result<Bytes, ReadError> {
        self.files.get(&file).map(|(_, content)| part_of(content, offset, len)).ok_or(ReadError::Missing)
    }

    fn shift(&mut self, file: FileName, to: Tier) -> Result<(), ReadError> {
        self.files.get_mut(&file).map(|(tier, _)| *tier = to).ok_or(ReadError::Missing)
    }

    fn remove(&mut self, file: FileName, _: Tier) -> Result<(), String> {
        self.files.remove(&file);
        Ok(())
    }

    fn has_spare_room(&mut self) -> bool {
        !self.is_full
    }
}

/// Returns `len` bytes from this position on, or fewer at the end.
pub(super) fn part_of(content: &Bytes, offset: u64, len: usize) -> Bytes {
    let begin = usize::try_from(offset).unwrap_or(usize::MAX).min(content.len());
    content.slice(begin..begin.saturating_add(len).min(content.len()))
}
