//! The files that this node has: on its shelf, or in memory if it cannot write them.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::file::{self, FILE_MAX, Table};
use super::shelf::{ReadError, Shelf, Tier, part_of};
use super::{Bundle, Catalog, FileName, FilePart};
use crate::sorting::OrderBy as _;
use crate::state::CHUNK_BYTES;
use crate::types::TaskId;

/// The files of one node.
pub(super) struct Copies<S> {
    /// `None` on a node without a disk.
    pub(super) shelf: Option<S>,
    /// The files on the shelf, by their bundles.
    held: BTreeMap<u64, Held>,
    /// Files on the shelf that others have replaced.
    garbage: Vec<(FileName, Tier)>,
    /// The last files that were fetched for a read, and could not be written.
    borrowed: VecDeque<(FileName, Bytes)>,
    /// The table of the file that was read last.
    table: Option<(FileName, Table)>,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    name: FileName,
    tier: Tier,
    is_damaged: bool,
}

impl<S: Shelf> Copies<S> {
    pub(super) fn new(mut shelf: Option<S>) -> Self {
        let mut found = shelf.as_mut().map(Shelf::list).unwrap_or_default();
        let mut copies =
            Self { shelf, held: BTreeMap::new(), garbage: Vec::new(), borrowed: VecDeque::new(), table: None };
        // After a crash in the middle of a rewrite, the file with fewer tasks is the newer one.
        found.order_by_key(|(name, _)| std::cmp::Reverse(name.tasks));
        found.into_iter().for_each(|(name, tier)| copies.note(name, tier));
        copies
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.garbage.is_empty()
    }

    /// Returns true if the shelf has an undamaged file of this bundle.
    pub(super) fn has(&self, file: FileName) -> bool {
        self.held(file).is_some_and(|held| !held.is_damaged)
    }

    /// Writes the file of a bundle.
    pub(super) fn write(&mut self, name: FileName, tier: Tier, content: &[u8]) -> Result<(), String> {
        let is_replacement = self.held.contains_key(&name.bundle);
        self.shelf.as_mut().ok_or("this node has no data directory")?.write(name, tier, content, is_replacement)?;
        self.note(name, tier);
        self.collect_garbage()
    }

    /// Keeps a file in memory for the reads that wait for it.
    pub(super) fn borrow(&mut self, name: FileName, content: Bytes) {
        self.borrowed.truncate(BORROWED_MAX - 1);
        self.borrowed.push_front((name, content));
    }

    /// Removes the files that the catalog no longer has. Without a catalog, removes all.
    pub(super) fn remove_needless(&mut self, catalog: Option<&Catalog>) -> Result<(), String> {
        let is_needless = |name: FileName| {
            let Some(catalog) = catalog else { return true };
            let listed = catalog.bundle(name.bundle).and_then(Bundle::file);
            catalog.has_removed(name.bundle) || listed.is_some_and(|listed| !listed.has_bundle_of(name))
        };
        self.borrowed.retain(|(name, _)| !is_needless(*name));
        let needless = self.held.extract_if(.., |_, held| is_needless(held.name));
        self.garbage.extend(needless.map(|(_, held)| (held.name, held.tier)));
        self.collect_garbage()
    }

    /// Moves a file to the tier of its bundle.
    pub(super) fn classify(&mut self, file: FileName, tier: Tier) -> Result<(), String> {
        let (Some(held), Some(shelf)) = (self.held(file), self.shelf.as_mut()) else { return Ok(()) };
        if held.tier == tier {
            return Ok(());
        }
        match shelf.shift(held.name, tier) {
            Ok(()) => drop(self.held.insert(file.bundle, Held { tier, ..held })),
            Err(ReadError::Failed(why)) => return Err(why),
            Err(error) => self.note_error(file, &error),
        }
        Ok(())
    }

    /// Returns true if the file on the shelf has tasks that were removed from its bundle.
    pub(super) fn has_removed_tasks(&self, file: FileName) -> bool {
        self.held(file).is_some_and(|held| held.name.tasks > file.tasks)
    }

    /// Writes a file again, without the tasks that were removed from its bundle.
    pub(super) fn rewrite(&mut self, file: FileName, catalog: &Catalog) -> Result<(), String> {
        let Some(held) = self.held(file) else { return Ok(()) };
        let content = self.read(held.name, 0, FILE_MAX);
        let frames = match content.and_then(|content| file::decode(held.name, &content)) {
            Ok((frames, true)) => frames,
            Err(ReadError::Failed(why)) => return Err(why),
            // The removed tasks must go in any case. The others come from another node.
            Ok((_, false)) | Err(ReadError::Missing | ReadError::Damaged) => {
                self.held.remove(&file.bundle);
                self.garbage.push((held.name, held.tier));
                return self.collect_garbage();
            }
        };
        let is_listed = |task| catalog.bundle_of(task).is_some_and(|bundle| bundle.number() == file.bundle);
        self.write(file, held.tier, &file::encode(file, frames.iter().filter(|frame| is_listed(frame.task))))
    }

    /// Returns the frames of a task.
    pub(super) fn frames(&mut self, file: FileName, task: TaskId) -> Result<Vec<Bytes>, ReadError> {
        let name = self.name_of(file).ok_or(ReadError::Missing)?;
        let known = self.table.take().filter(|(known, _)| *known == name).map(|(_, table)| table);
        let mut read = |offset, len| self.read(name, offset, len);
        let found = known.map_or_else(|| Table::read(name, &mut read), Ok).and_then(|table| {
            let frames = table.frames(task, &mut read)?;
            Ok((table, frames))
        });
        let (table, frames) = found.inspect_err(|error| self.note_error(file, error))?;
        self.table = Some((name, table));
        Ok(frames)
    }

    /// Returns a part of a file, for another node or for a backup. The first one is given only if the file is intact.
    pub(super) fn part(&mut self, file: FileName, offset: u64) -> Result<FilePart, ReadError> {
        let name = self.name_of(file).ok_or(ReadError::Missing)?;
        let read = if offset == 0 { self.read_checked(name) } else { self.read(name, offset, CHUNK_BYTES + 1) };
        let bytes = read.inspect_err(|error| self.note_error(file, error))?;
        Ok(FilePart { name, offset, is_last: bytes.len() <= CHUNK_BYTES, bytes: part_of(&bytes, 0, CHUNK_BYTES) })
    }

    fn read_checked(&mut self, name: FileName) -> Result<Bytes, ReadError> {
        let content = self.read(name, 0, FILE_MAX)?;
        if file::decode(name, &content)?.1 { Ok(content) } else { Err(ReadError::Damaged) }
    }

    fn read(&mut self, name: FileName, offset: u64, len: usize) -> Result<Bytes, ReadError> {
        if let Some((_, content)) = self.borrowed.iter().find(|(borrowed, _)| *borrowed == name) {
            return Ok(part_of(content, offset, len));
        }
        let tier = self.held(name).ok_or(ReadError::Missing)?.tier;
        self.shelf.as_mut().ok_or(ReadError::Missing)?.read(name, tier, offset, len)
    }

    /// Returns the name of the best copy of a file.
    fn name_of(&self, file: FileName) -> Option<FileName> {
        let borrowed = self.borrowed.iter().map(|(name, _)| *name).find(|name| name.has_bundle_of(file));
        let held = self.held(file);
        held.filter(|held| !held.is_damaged || borrowed.is_none()).map(|held| held.name).or(borrowed)
    }

    fn held(&self, file: FileName) -> Option<Held> {
        self.held.get(&file.bundle).copied().filter(|held| held.name.has_bundle_of(file))
    }

    fn note(&mut self, name: FileName, tier: Tier) {
        let replaced = self.held.insert(name.bundle, Held { name, tier, is_damaged: false });
        self.garbage.retain(|old| *old != (name, tier));
        self.garbage.extend(replaced.map(|old| (old.name, old.tier)).filter(|old| *old != (name, tier)));
    }

    /// A damaged file stays until another node has sent a better one, because most of its tasks are still readable.
    fn note_error(&mut self, file: FileName, error: &ReadError) {
        match (self.held(file), error) {
            (Some(_), ReadError::Missing) => drop(self.held.remove(&file.bundle)),
            (Some(held), ReadError::Damaged) => drop(self.held.insert(file.bundle, Held { is_damaged: true, ..held })),
            (None, _) | (_, ReadError::Failed(_)) => {}
        }
    }

    fn collect_garbage(&mut self) -> Result<(), String> {
        while let Some((&(name, tier), shelf)) = self.garbage.last().zip(self.shelf.as_mut()) {
            shelf.remove(name, tier)?;
            self.garbage.pop();
        }
        Ok(())
    }
}

/// The number of files that a node keeps in memory.
const BORROWED_MAX: usize = 4;
