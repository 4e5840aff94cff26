//! The interface between an archiver and its disk.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::FileName;

/// The place where a node keeps the files of the archive. The calls may block.
pub trait ArchiveDisk {
    /// Returns all files that were completely written.
    ///
    /// # Errors
    ///
    /// The cause, in words for an operator.
    fn list(&mut self) -> Result<Vec<FileName>, String>;

    /// Writes a file whole or not at all, and makes it durable. If the file replaces one that is removed afterwards, it
    /// may use disk space that is otherwise kept free.
    ///
    /// # Errors
    ///
    /// The cause, in words for an operator.
    fn write(&mut self, file: FileName, content: &[u8], is_replacement: bool) -> Result<(), String>;

    /// Returns `len` bytes from this position on, or fewer at the end of the file.
    ///
    /// # Errors
    ///
    /// [`ReadError`].
    fn read(&mut self, file: FileName, offset: u64, len: usize) -> Result<Bytes, ReadError>;

    /// Removes a file, if it exists.
    ///
    /// # Errors
    ///
    /// The cause, in words for an operator.
    fn remove(&mut self, file: FileName) -> Result<(), String>;

    /// Measures the space of the archive.
    fn space(&mut self, demand: DiskDemand) -> ArchiveSpace;
}

/// The sizes for which the cluster needs disk space, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskDemand {
    /// The cluster's quota. It determines how large the log can become.
    pub quota: u64,
    /// The size of the archive if the disk did not limit it. If the archive's budget (`ArchiveSpace::budget`) is larger
    /// than this, the disk need not measure it exactly.
    pub archive: u64,
}

/// The space of the archive on one disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveSpace {
    /// The size of its files.
    pub used: u64,
    /// The size up to which its files leave enough disk space for the log at its largest.
    pub budget: u64,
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

/// A disk in memory, for tests and for the simulator.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk {
    /// The files.
    pub files: BTreeMap<FileName, Bytes>,
    /// True if new files are refused, whatever the budget.
    pub is_full: bool,
    /// True if the files can be neither listed nor read.
    pub is_unreadable: bool,
    /// The budget in bytes, if there is one.
    pub budget: Option<u64>,
}

impl MemoryDisk {
    fn check_readable(&self) -> Result<(), String> {
        if self.is_unreadable { Err("the disk cannot be read".into()) } else { Ok(()) }
    }
}

impl ArchiveDisk for MemoryDisk {
    fn list(&mut self) -> Result<Vec<FileName>, String> {
        self.check_readable().map(|()| self.files.keys().copied().collect())
    }

    fn write(&mut self, file: FileName, content: &[u8], is_replacement: bool) -> Result<(), String> {
        if self.is_full && !is_replacement {
            return Err("the disk is full".into());
        }
        self.files.insert(file, Bytes::copy_from_slice(content));
        Ok(())
    }

    fn read(&mut self, file: FileName, offset: u64, len: usize) -> Result<Bytes, ReadError> {
        self.check_readable().map_err(ReadError::Failed)?;
        self.files.get(&file).map(|content| part_of(content, offset, len)).ok_or(ReadError::Missing)
    }

    fn remove(&mut self, file: FileName) -> Result<(), String> {
        self.files.remove(&file);
        Ok(())
    }

    fn space(&mut self, _: DiskDemand) -> ArchiveSpace {
        let used = self.files.values().map(|content| content.len() as u64).sum();
        ArchiveSpace { used, budget: self.budget.unwrap_or(u64::MAX) }
    }
}

/// Returns `len` bytes from this position on, or fewer at the end.
pub(super) fn part_of(content: &Bytes, offset: u64, len: usize) -> Bytes {
    let begin = usize::try_from(offset).unwrap_or(usize::MAX).min(content.len());
    content.slice(begin..begin.saturating_add(len).min(content.len()))
}
