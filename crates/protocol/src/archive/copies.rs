//! The archive files that this node has: on its disk, or in memory if it cannot write them. The archiver makes all its
//! reads and writes through `LocalCopies`.
//!
//! Suppose that a client asks for the result of an archived task. `frames` reads it from the file of the task's bundle.
//! A task is stored in *frames* that have their own checksums, so a file can be damaged for this task and intact for
//! the others. The archiver then fetches another node's copy, `combine` merges the two, and `write` stores the result.
//! If the result cannot be written, `borrow` keeps it in memory, and such a copy is called *borrowed*.
//!
//! The other main methods are `list` and `rescan`, which find the files on the disk, `check`, which looks for damage,
//! `rewrite`, which drops removed tasks from a file, and `part`, which reads a file for another node or a backup.
//!
//! # Names of files
//!
//! The `Catalog` is the replicated list of the bundles that should exist, and of their tasks. A `FileName` has the
//! bundle's number, its hash, and its number of tasks. If 10 of the 100 tasks of a bundle are removed, the catalog
//! names a file with 90 tasks, while the disk has the file with 100 until `rewrite` runs. So a parameter `file` usually
//! just selects a bundle: `on_disk(file)` returns this node's copy, and `listed(file)` returns the catalog's name.
//!
//! Only the catalog says which tasks a copy must have, so a task that the catalog lists and a copy lacks is unreadable,
//! like a damaged one. This happens in two cases. A cluster that was restored from a backup may get a file from which
//! the old cluster has removed tasks since. Or the catalog is merely behind, for example while the node applies its log
//! again, and the copy counts as intact again once the catalog has caught up.
//!
//! # Invariants
//!
//! * A file is replaced only by one that has all its readable tasks, as far as the catalog lists them.
//! * A file counts as missing only after `list` has read the names of the files on the disk.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::archive_disk::{ArchiveDisk, ArchiveSpace, DiskDemand, ReadError, part_of};
use super::file::{BundleContents, FILE_MAX, FrameTable};
use super::{Bundle, Catalog, FileName, FilePart};
use crate::sorting::OrderBy as _;
use crate::types::TaskId;
use tenure_state::CHUNK_BYTES;

/// The files of one node.
pub(super) struct LocalCopies<S> {
    /// `None` on a node without a disk.
    pub(super) disk: Option<S>,
    /// The input from which the disk computes the archive's budget of space.
    pub(super) demand: DiskDemand,
    /// The latest catalog. It is empty until the first one arrives.
    pub(super) catalog: Catalog,
    /// True once `list` has found the files on the disk, or if there is no disk.
    has_scanned_disk: bool,
    /// The files on the disk, by the numbers of their bundles.
    disk_files: BTreeMap<u64, FileCopy>,
    /// Files on the disk that are replaced or not needed any more, until `collect_garbage` deletes them.
    garbage: Vec<FileName>,
    /// The last files that were fetched for a read, and could not be written.
    borrowed: VecDeque<(FileCopy, Bytes)>,
    /// The intact frames of the damaged file that was sent last, encoded as a file.
    salvaged: Option<(FileName, Bytes)>,
    /// A cache of the table of the file that was read last. The table says where the frames of each task are.
    table: Option<(FileName, FrameTable)>,
}

/// One copy of a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileCopy {
    pub(super) name: FileName,
    /// The number of the bundle's tasks that are known to be damaged or absent in this copy.
    pub(super) unreadable: u32,
}

impl<S: ArchiveDisk> LocalCopies<S> {
    pub(super) fn new(disk: Option<S>) -> Self {
        let (disk_files, garbage, borrowed, salvaged, table, demand, catalog) = Default::default();
        Self { has_scanned_disk: disk.is_none(), disk, demand, catalog, disk_files, garbage, borrowed, salvaged, table }
    }

    /// Finds the files on the disk, unless that was done before.
    pub(super) fn list(&mut self) -> Result<(), String> {
        let Some(disk) = self.disk.as_mut().filter(|_| !self.has_scanned_disk) else { return Ok(()) };
        let mut found = disk.list()?;
        // A bundle may have several files, for example after a crash in the middle of a rewrite. The one with the most
        // tasks becomes its copy, and `rescan` returns the others.
        found.order_by_key(|name| name.tasks);
        self.disk_files.extend(found.into_iter().map(|name| (name.bundle, FileCopy { name, unreadable: 0 })));
        self.has_scanned_disk = true;
        Ok(())
    }

    /// Returns true once `list` has found the files on the disk. Unlike `listed`, this does not concern the catalog.
    pub(super) fn is_listed(&self) -> bool {
        self.has_scanned_disk
    }

    pub(super) fn is_empty(&self) -> bool {
        self.disk_files.is_empty() && self.garbage.is_empty()
    }

    /// Returns true if the disk has a file of this bundle, and no damage to it is known.
    pub(super) fn has(&self, file: FileName) -> bool {
        self.on_disk(file).is_some_and(|copy| copy.unreadable == 0)
    }

    /// Returns the copy of a file on the disk. If the copy has fewer tasks than the catalog lists, the difference
    /// counts as unreadable.
    ///
    /// `has_bundle_of` compares the bundle's hash as well as its number, because a restored cluster may use the number
    /// for another bundle.
    pub(super) fn on_disk(&self, file: FileName) -> Option<FileCopy> {
        let copy = *self.disk_files.get(&file.bundle).filter(|copy| copy.name.has_bundle_of(file))?;
        let absent = self.listed(file).map_or(0, |listed| listed.tasks.saturating_sub(copy.name.tasks));
        Some(FileCopy { unreadable: copy.unreadable.max(absent), ..copy })
    }

    /// Returns the name that the catalog has for a file, if it lists the file's bundle.
    pub(super) fn listed(&self, file: FileName) -> Option<FileName> {
        self.catalog.bundle(file.bundle).and_then(Bundle::file).filter(|listed| listed.has_bundle_of(file))
    }

    /// Returns the files on the disk from this bundle on.
    pub(super) fn files_from(&self, bundle: u64) -> impl Iterator<Item = FileName> {
        self.disk_files.range(bundle..).map(|(_, copy)| copy.name)
    }

    /// Lists the disk again, and notes the files that have vanished. Returns the further files of the catalog's
    /// bundles, which an operator has added or a crash has left behind.
    pub(super) fn rescan(&mut self) -> Result<Vec<FileName>, String> {
        let mut names = self.disk.as_mut().map_or(Ok(Vec::new()), ArchiveDisk::list)?;
        names.order_by_key(|name| name.bundle);
        for copy in self.disk_files.values_mut() {
            let first = names.partition_point(|name| name.bundle < copy.name.bundle);
            let mut of_bundle = names[first..].iter().take_while(|name| name.bundle == copy.name.bundle);
            let still_exists = of_bundle.any(|name| *name == copy.name);
            if !still_exists {
                // The file has vanished, so all its tasks are unreadable. Zero would mean that it is intact.
                copy.unreadable = copy.name.tasks.max(1);
            }
        }

        // Keep only the files that are not known yet, as a bundle's copy or as garbage.
        names.retain(|name| self.on_disk(*name).is_none_or(|copy| copy.name != *name) && !self.garbage.contains(name));
        // A file whose bundle the catalog has removed becomes garbage. A file of a current bundle is returned. Any
        // other file is left alone.
        self.garbage.extend(names.iter().filter(|name| is_needless(&self.catalog, **name)));
        names.retain(|name| self.listed(*name).is_some());
        Ok(names)
    }

    /// Returns the number of files on the disk.
    pub(super) fn len(&self) -> usize {
        self.disk_files.len()
    }

    /// Reads a file that [`Self::rescan`] has found.
    pub(super) fn read_added(&mut self, name: FileName) -> Option<Bytes> {
        self.disk.as_mut()?.read(name, 0, FILE_MAX).ok()
    }

    /// Removes a file that [`Self::rescan`] has found, if the copy of its bundle on the disk makes it redundant.
    pub(super) fn remove_if_redundant(&mut self, name: FileName, content: &Bytes) -> Result<(), String> {
        let Some(own_name) = self.on_disk(name).map(|copy| copy.name).filter(|own| *own != name) else { return Ok(()) };
        let Ok(own) = self.contents_on_disk(own_name) else { return Ok(()) };
        let (FileCopy { unreadable, .. }, own) = self.fit_to_catalog(own_name, own);
        // The found file is redundant if this node's copy is intact, or if merging the two (`filled`) would make no
        // further task readable. But a found file that looks damaged may still be being copied into the directory.
        let adds_nothing = |found: BundleContents| {
            found.unreadable() == 0 && self.fit_to_catalog(name, own.filled(found)).0.unreadable == unreadable
        };
        if unreadable == 0 || BundleContents::decode(name, content).is_ok_and(adds_nothing) {
            self.garbage.push(name);
        }
        self.collect_garbage()
    }

    /// Returns the best copy of a file. A copy in memory is preferred, because it was fetched only for lack of a better
    /// copy on the disk.
    pub(super) fn best(&self, file: FileName) -> Option<FileCopy> {
        self.in_memory(file).map(|(copy, _)| *copy).or_else(|| self.on_disk(file))
    }

    /// Returns true if the best copy of a file is only in memory.
    pub(super) fn is_borrowed(&self, file: FileName) -> bool {
        self.in_memory(file).is_some()
    }

    pub(super) fn space(&mut self) -> Option<ArchiveSpace> {
        Some(self.disk.as_mut()?.space(self.demand))
    }

    /// Writes the file of a bundle. A new one must fit into the budget.
    pub(super) fn write(&mut self, copy: FileCopy, content: &[u8]) -> Result<(), String> {
        self.list()?;
        let is_replacement = self.disk_files.contains_key(&copy.name.bundle);
        let disk = self.disk.as_mut().ok_or("this node has no data directory")?;
        if !is_replacement {
            check_budget(disk.space(self.demand), content.len() as u64)?;
        }
        disk.write(copy.name, content, is_replacement)?;
        self.borrowed.retain(|(borrowed, _)| !borrowed.name.has_bundle_of(copy.name));
        self.note(copy);
        self.collect_garbage()
    }

    /// Keeps a file in memory for the reads that wait for it.
    pub(super) fn borrow(&mut self, copy: FileCopy, content: Bytes) {
        self.borrowed.retain(|(borrowed, _)| !borrowed.name.has_bundle_of(copy.name));
        self.borrowed.truncate(BORROWED_MAX - 1);
        self.borrowed.push_front((copy, content));
        (self.salvaged, self.table) = (None, None);
    }

    /// Combines a fetched file with the best copy of this node. Returns the result, unless the disk already has one
    /// that is as good.
    pub(super) fn combine(&mut self, name: FileName, content: &Bytes) -> Option<(FileCopy, Bytes)> {
        let (mut copy, mut contents) = self.fit_to_catalog(name, BundleContents::decode(name, content).ok()?);
        // If the fetched file has unreadable tasks, `filled` merges it with this node's copy, task by task.
        if let Some(own_name) = self.best(name).map(|own| own.name).filter(|_| copy.unreadable > 0) {
            match self.contents(own_name) {
                Ok(own) => {
                    let (before, own) = self.fit_to_catalog(own_name, own);
                    (copy, contents) = self.fit_to_catalog(name, own.filled(contents));
                    // The merge has gained nothing. But a copy that is only in memory is still worth writing.
                    if copy.unreadable >= before.unreadable && !self.is_borrowed(name) {
                        return None;
                    }
                }
                // Nothing of this node's copy is readable, so the fetched file is taken as it is.
                Err(ReadError::Missing | ReadError::Damaged) => {}
                Err(ReadError::Failed(_)) => return None,
            }
        }
        Some((copy, contents.encode(copy.name).into()))
    }

    /// Reads the whole file on the disk, and notes its condition. It also finds a file that an operator has put back.
    /// Returns the size of its intact frames in bytes.
    pub(super) fn check(&mut self, file: FileName) -> Result<u64, String> {
        let known = self.on_disk(file);
        let name = known.map_or(file, |copy| copy.name);
        if self.disk.is_none() || !self.has_scanned_disk {
            return Ok(0);
        }
        let (unreadable, bytes) = match self.contents_on_disk(name).map(|contents| self.fit_to_catalog(name, contents))
        {
            Ok((copy, contents)) => (copy.unreadable, contents.bytes()),
            Err(ReadError::Failed(why)) => return Err(why),
            Err(ReadError::Missing) if known.is_none() => return Ok(0),
            Err(ReadError::Missing | ReadError::Damaged) => (name.tasks.max(1), 0),
        };
        self.note(FileCopy { name, unreadable });
        // A copy in memory stays only if it is better than the copy on the disk.
        self.borrowed.retain(|(copy, _)| !copy.name.has_bundle_of(name) || copy.unreadable < unreadable);
        Ok(bytes)
    }

    /// Removes the files that the catalog no longer has. Without a catalog, removes all.
    pub(super) fn remove_needless(&mut self, catalog: Option<&Catalog>) -> Result<(), String> {
        let must_go = |name: FileName| catalog.is_none_or(|catalog| is_needless(catalog, name));
        self.borrowed.retain(|(copy, _)| !must_go(copy.name));
        let needless = self.disk_files.extract_if(.., |_, copy| must_go(copy.name));
        self.garbage.extend(needless.map(|(_, copy)| copy.name));
        self.collect_garbage()
    }

    /// Removes the files of these bundles.
    pub(super) fn remove_bundles(&mut self, bundles: impl IntoIterator<Item = u64>) -> Result<(), String> {
        self.garbage.extend(bundles.into_iter().filter_map(|bundle| Some(self.disk_files.remove(&bundle)?.name)));
        self.collect_garbage()
    }

    /// Returns true if the copy on the disk has another number of tasks than `file`, the catalog's name. Even a copy
    /// with fewer tasks may contain some that the catalog has removed.
    pub(super) fn is_outdated(&self, file: FileName) -> bool {
        self.on_disk(file).is_some_and(|copy| copy.name != file)
    }

    /// Writes a file again under the catalog's name, without the tasks that were removed from its bundle. Its other
    /// tasks stay as they are, whether they are readable or not.
    pub(super) fn rewrite(&mut self, file: FileName) -> Result<(), String> {
        let Some(old) = self.on_disk(file) else { return Ok(()) };
        let best = self.best(file).unwrap_or(old);
        let contents = match self.contents(best.name) {
            Ok(contents) => contents,
            Err(ReadError::Failed(why)) => return Err(why),
            // No task of this file is readable, so nothing can be rewritten. The file is deleted, because it may still
            // contain data of the removed tasks.
            Err(ReadError::Missing | ReadError::Damaged) => {
                self.disk_files.remove(&file.bundle);
                self.garbage.push(old.name);
                return self.collect_garbage();
            }
        };
        // The disk may already have a file under the new name, which `rescan` has not found yet.
        let contents = match self.contents_on_disk(file) {
            Ok(other) => contents.filled(other),
            Err(ReadError::Failed(why)) => return Err(why),
            Err(ReadError::Missing | ReadError::Damaged) => contents,
        };
        let (copy, contents) = self.fit_to_catalog(file, contents);
        self.write(copy, &contents.encode(copy.name))
    }

    /// Returns the frames of a task. There are none if it was removed from its bundle.
    pub(super) fn frames(&mut self, file: FileName, task: TaskId) -> Result<Vec<Bytes>, ReadError> {
        let is_in_catalog = self.listed(file).is_some();
        if is_in_catalog && !self.is_in_bundle(task, file) {
            return Ok(Vec::new());
        }
        let name = self.best(file).ok_or(ReadError::Missing)?.name;

        // Look the task up in the file's table, which is read unless it is cached. If the catalog lists the task but
        // the file lacks it, that counts as damage.
        let cached_table = self.table.take().filter(|(cached, _)| *cached == name).map(|(_, table)| table);
        let mut read = |offset, len| self.read(name, offset, len);
        let found = cached_table.map_or_else(|| FrameTable::read(name, &mut read), Ok).and_then(|table| {
            let frames = table.frames(task, &mut read)?;
            if is_in_catalog && frames.is_empty() { Err(ReadError::Damaged) } else { Ok((table, frames)) }
        });
        let (table, frames) = found.inspect_err(|error| self.note_error(file, error))?;
        self.table = Some((name, table));
        Ok(frames)
    }

    /// Returns a part of a file, for another node or for a backup. The file is checked before its first part. If it is
    /// damaged or outdated, the parts have the intact frames of the listed tasks, under the catalog's name.
    pub(super) fn part(&mut self, file: FileName, offset: u64) -> Result<FilePart, ReadError> {
        if offset == 0 && !self.is_borrowed(file) {
            self.check(file).map_err(ReadError::Failed)?;
        }
        let best = self.best(file).ok_or(ReadError::Missing)?;
        let name = self.listed(file).unwrap_or(best.name);
        // One extra byte is read, to find out if this part is the last one.
        let read = if best.unreadable == 0 && best.name == name {
            self.read(name, offset, CHUNK_BYTES + 1)
        } else {
            self.salvage(best.name).map(|content| part_of(&content, offset, CHUNK_BYTES + 1))
        };
        let bytes = read.inspect_err(|error| self.note_error(file, error))?;
        Ok(FilePart { name, offset, is_last: bytes.len() <= CHUNK_BYTES, bytes: part_of(&bytes, 0, CHUNK_BYTES) })
    }

    /// Returns the intact frames of the listed tasks, encoded as a file. The result is cached for the following parts.
    fn salvage(&mut self, name: FileName) -> Result<Bytes, ReadError> {
        let listed = self.listed(name).unwrap_or(name);
        let content = match self.salvaged.take() {
            Some((known, content)) if known == listed => content,
            _ => {
                let contents = self.contents(name)?;
                self.fit_to_catalog(name, contents).1.encode(listed).into()
            }
        };
        self.salvaged = Some((listed, content.clone()));
        Ok(content)
    }

    /// Adapts the contents of a file to the catalog, by dropping the tasks that were removed from the bundle. Also
    /// returns a `FileCopy` for the result, with the catalog's name and the number of tasks that are damaged or absent.
    /// If the catalog does not list the bundle, the name and all tasks stay.
    fn fit_to_catalog(&self, name: FileName, mut contents: BundleContents) -> (FileCopy, BundleContents) {
        let listed = self.listed(name);
        if listed.is_some() {
            contents.retain(|task| self.is_in_bundle(task, name));
        }
        let name = listed.unwrap_or(name);
        (FileCopy { name, unreadable: contents.lacking(name) }, contents)
    }

    fn is_in_bundle(&self, task: TaskId, file: FileName) -> bool {
        self.catalog.bundle_of(task).is_some_and(|bundle| bundle.number() == file.bundle)
    }

    fn contents_on_disk(&mut self, name: FileName) -> Result<BundleContents, ReadError> {
        let disk = self.disk.as_mut().ok_or(ReadError::Missing)?;
        BundleContents::read(name, &mut |offset, len| disk.read(name, offset, len))
    }

    /// Reads a whole file, from memory if it is borrowed, and otherwise from the disk.
    fn contents(&mut self, name: FileName) -> Result<BundleContents, ReadError> {
        BundleContents::read(name, &mut |offset, len| self.read(name, offset, len))
    }

    fn read(&mut self, name: FileName, offset: u64, len: usize) -> Result<Bytes, ReadError> {
        if let Some((_, content)) = self.in_memory(name) {
            return Ok(part_of(content, offset, len));
        }
        self.disk.as_mut().ok_or(ReadError::Missing)?.read(name, offset, len.min(FILE_MAX))
    }

    fn in_memory(&self, file: FileName) -> Option<&(FileCopy, Bytes)> {
        self.borrowed.iter().find(|(copy, _)| copy.name.has_bundle_of(file))
    }

    /// Records the copy that the disk has of a bundle. An earlier file of that bundle with another name becomes
    /// garbage.
    fn note(&mut self, copy: FileCopy) {
        let replaced = self.disk_files.insert(copy.name.bundle, copy);
        self.garbage.retain(|old| *old != copy.name);
        self.garbage.extend(replaced.map(|old| old.name).filter(|old| *old != copy.name));
        // Two copies with the same name have different layouts if one of them lacks a damaged task.
        (self.salvaged, self.table) = (None, None);
    }

    /// Marks the copy on the disk as damaged if a read has found it damaged or missing.
    fn note_error(&mut self, file: FileName, error: &ReadError) {
        if let (Some(copy), ReadError::Missing | ReadError::Damaged) = (self.on_disk(file), error) {
            self.disk_files.insert(file.bundle, FileCopy { unreadable: copy.unreadable.max(1), ..copy });
        }
    }

    fn collect_garbage(&mut self) -> Result<(), String> {
        while let Some((&name, disk)) = self.garbage.last().zip(self.disk.as_mut()) {
            disk.remove(name)?;
            self.garbage.pop();
        }
        Ok(())
    }
}

/// Returns true if the catalog has removed the bundle of a file, or has another bundle under its number.
fn is_needless(catalog: &Catalog, name: FileName) -> bool {
    let listed = catalog.bundle(name.bundle).and_then(Bundle::file);
    catalog.has_removed(name.bundle) || listed.is_some_and(|listed| !listed.has_bundle_of(name))
}

fn check_budget(ArchiveSpace { used, budget }: ArchiveSpace, adding: u64) -> Result<(), String> {
    match (used + adding).saturating_sub(budget).div_ceil(1 << 20) {
        0 => Ok(()),
        lacking => Err(format!(
            "the archive has used up its budget of {} MiB, because the rest of the disk is reserved for the log; the \
             next file needs {lacking} MiB more",
            budget >> 20
        )),
    }
}

/// The number of files that a node keeps in memory.
const BORROWED_MAX: usize = 4;
