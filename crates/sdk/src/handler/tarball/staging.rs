//! Unpacks the files that a remote command has returned to a client. `Staging::fill` writes the tar archive into a
//! hidden *staging directory*, and `Staging::commit` then moves the files to their places.
//!
//! A file in the hidden directory is a *draft*. An entry's *note* is metadata from the node, such as its modification
//! time there.
//!
//! The goal is that the files look as if the command had run on this machine.
//!
//! **Times.** Tools such as `make` compare modification times, and the node's clock may differ from this machine's. So
//! the files that the command has written do not keep the node's times. They get times just before their *arrival*
//! here, in the order in which they were written (`new_times`).
//!
//! **Permissions.** The node's umask should have no effect. So only three facts are taken from a returned file: whether
//! it is executable, read-only or private. `file_mask` turns them into a *mask*, the most permissions that the file may
//! get. For example, 0644 becomes 0666. A new file gets the mask less the local umask. A file that replaces a local one
//! gets the local file's permissions instead, adjusted to the mask (`replacement_mode`).
//!
//! **Local edits.** The user may edit files while the command runs, and the caller deals with that. It uses
//! `has_changed_since` to find a local file that must not be lost, and `back_up` to save it.
//! With `sent_trees` it finds the inputs that have changed since they were sent.
//!
//! # Invariants
//!
//! * No file gets its name before all files of the archive are whole and durable.
//! * A file gets the permissions that it would have if the command had run on this machine. The times of the files
//!   have the order of the command's writes.
//! * A staging directory is locked while it is in use, so another process can tell an abandoned one and remove it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tempfile::TempDir;
use tenure_platform::files::{copy_access, sync_directory};

use super::entries::{self, EntryContent, TarEntry, outside_error};
use super::hashing::{HashingWriter, sha256_of, short_hash};
use super::note::EntryNote;
use super::sent_tree::{self, SentTree};
use super::{
    BACKUPS, EXECUTE_BITS, MODE_BITS, OWNER_BITS, STAGING_PREFIX, is_restricted, modified_ns, nanoseconds,
    resolution_ns, set_modified, with_path,
};

/// The content of an archive, in a hidden directory below its destination. That directory is removed when this is
/// dropped.
#[derive(Debug)]
pub struct Staging {
    /// The destination of the files.
    root: PathBuf,
    directories: BTreeMap<PathBuf, StagedDirectory>,
    files: Vec<StagedFile>,
    /// The files and directories that were sent to the command, as listed after the last entry of the archive.
    trees: Vec<SentTree>,
    /// The time at which the last file was written, by the clock of the file system.
    arrival_ns: u64,
    /// The lock file. This field precedes `directory` so that it is closed first: NFS cannot remove an open file.
    _lock: File,
    directory: TempDir,
}

/// A file in a staging directory.
#[derive(Debug)]
#[non_exhaustive]
pub struct StagedFile {
    /// Its name in the archive.
    pub name: PathBuf,
    /// The hash of its content.
    pub sha256: [u8; 32],
    bytes: u64,
    draft: PathBuf,
    /// The most permissions that it may get.
    mask: u32,
    note: Option<EntryNote>,
}

/// A directory of an archive.
#[derive(Debug)]
struct StagedDirectory {
    /// The most permissions that it may get.
    mask: u32,
    note: Option<EntryNote>,
}

/// A map from the node's time of each write of the command to the time that the file gets on this machine. Both are in
/// nanoseconds since 1970.
struct NewTimes(BTreeMap<u64, u64>);

impl Staging {
    /// Unpacks an archive into a new staging directory in `root`.
    ///
    /// # Errors
    ///
    /// If the archive is invalid, or cannot be written.
    pub fn fill(archive: impl Read, root: &Path) -> io::Result<Self> {
        // A draft may belong in a directory that is closed to other users.
        let owner_only = Permissions::from_mode(OWNER_BITS);
        let directory = tempfile::Builder::new().prefix(STAGING_PREFIX).permissions(owner_only).tempdir_in(root)?;
        let lock = File::create(directory.path().join(LOCK))?;
        // On a file system without locks, no other process gets the lock either.
        let _ = lock.lock();
        let (root, directories, files) = (root.to_owned(), BTreeMap::new(), Vec::new());
        let mut staging = Self { root, directories, files, trees: Vec::new(), arrival_ns: 0, _lock: lock, directory };
        let trailer = entries::for_each(archive, |entry| {
            match entry {
                // This entry asks to remove everything under a name, which is never done with local files.
                TarEntry::Replacement(_) => {}
                TarEntry::Directory { name, mode, note } => {
                    staging.directories.insert(name, StagedDirectory { mask: privacy_mask(mode, note), note });
                }
                TarEntry::File { name, mode, note, content } => staging.write(name, mode, note, content)?,
            }
            Ok(())
        })?;
        staging.trees = sent_tree::read_trailer(trailer)?;
        let last = staging.files.last().map_or(staging.directory.path(), |file| file.draft.as_path());
        staging.arrival_ns = modified_ns(&fs::metadata(last)?);
        Ok(staging)
    }

    /// Removes the staging directories that killed processes have left in `root`.
    pub fn remove_abandoned(root: &Path) {
        for entry in fs::read_dir(root).into_iter().flatten().flatten() {
            if entry.file_name().as_bytes().starts_with(STAGING_PREFIX.as_bytes()) && is_abandoned(&entry.path()) {
                // The next fetch tries again.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    /// Returns the files, in the order of the archive.
    #[must_use]
    pub fn files(&self) -> &[StagedFile] {
        &self.files
    }

    /// Returns the paths that the command has received.
    #[must_use]
    pub fn sent_trees(&self) -> &[SentTree] {
        &self.trees
    }

    /// Keeps the local file that a returned one is about to replace. Returns the name of the backup.
    ///
    /// # Errors
    ///
    /// If the file's name leads outside the directory, or the backup cannot be written.
    pub fn back_up(&self, file: &StagedFile) -> io::Result<PathBuf> {
        // The parent exists, so this only checks its symbolic links.
        if let Some(parent) = file.name.parent() {
            create_inside(&self.root, parent, MODE_BITS).map_err(with_path(parent))?;
        }
        // The backup is `BACKUPS/N/NAME`, with the lowest number `N` for which that path is free.
        let is_taken = |name: &PathBuf| match self.root.join(name).symlink_metadata() {
            Ok(_) => true,
            Err(error) => error.kind() == ErrorKind::NotADirectory,
        };
        let mut names = (1_u64..).map(|number| Path::new(BACKUPS).join(number.to_string()).join(&file.name));
        let name = names.find(|name| !is_taken(name)).expect("the numbers do not end");
        // The file may come from a directory that is closed to other users.
        create_inside(&self.root, Path::new(BACKUPS), OWNER_BITS)
            .and_then(|()| name.parent().map_or(Ok(()), |parent| create_inside(&self.root, parent, MODE_BITS)))
            .map_err(with_path(&name))?;
        let (local, backup) = (self.root.join(&file.name), self.root.join(&name));
        fs::hard_link(&local, &backup).or_else(|_| fs::copy(&local, &backup).map(drop)).map_err(with_path(&name))?;
        Ok(name)
    }

    /// Returns true if the local file with this name has the content of the returned one.
    #[must_use]
    pub fn has_same_content(&self, file: &StagedFile) -> bool {
        let path = self.root.join(&file.name);
        fs::metadata(&path).is_ok_and(|local| local.len() == file.bytes) && sha256_of(&path) == Some(file.sha256)
    }

    /// Returns true if a local file has this name, and may have changed since its command was submitted.
    ///
    /// A file that the command has received is compared with that version, which needs no clock. For any other file,
    /// the change time of its inode decides, because a modification time survives `mv` and `cp -p`. A symbolic link, or
    /// a file behind one, always counts as changed: the command saw a copy, so it may have meant another file.
    #[must_use]
    pub fn has_changed_since(&self, file: &StagedFile, submitted: SystemTime) -> bool {
        let path = self.root.join(&file.name);
        let change_time = || path.symlink_metadata().ok().map(|local| nanoseconds(local.ctime(), local.ctime_nsec()));
        let Some(changed_ns) = change_time() else { return false };
        if file.name.ancestors().any(|name| !name.is_empty() && self.root.join(name).is_symlink()) {
            return true;
        }
        match file.note.and_then(|note| note.sent) {
            // The file may also change while it is hashed.
            Some(sent) => sha256_of(&path).map(short_hash) != Some(sent) || change_time() != Some(changed_ns),
            None => UNIX_EPOCH + Duration::from_nanos(changed_ns.saturating_add(resolution_ns(changed_ns))) > submitted,
        }
    }

    /// Creates the directories, and moves these files to their places. Existing files and symbolic links are replaced,
    /// and existing directories keep their other files. The command's last write gets the time of the arrival.
    ///
    /// `before_rename` is called immediately before each attempt to give a file its name, so that the caller can save a
    /// local file that has just been edited.
    ///
    /// Returns the names of the files that have got fewer permissions, because their group or ACL could not be kept.
    ///
    /// # Errors
    ///
    /// If a name leads outside the directory, or cannot be written. No file is replaced then, unless the error comes
    /// from moving one, or from `before_rename`.
    pub fn commit(
        &self,
        files: &[&StagedFile],
        mut before_rename: impl FnMut(&StagedFile) -> io::Result<()>,
    ) -> io::Result<BTreeSet<PathBuf>> {
        // `restricted` collects the names that this method returns.
        let (new_times, mut restricted) = (self.new_times(), BTreeSet::new());
        // The times of the directories are computed now, before any move changes them. Fetching only some files again
        // must not make a directory look newly built.
        let is_whole_archive = files.len() == self.files.len();
        let directory_times = self.directory_times(&new_times, is_whole_archive);

        // Create the directories.
        let parents = files.iter().filter_map(|file| file.name.parent());
        // An existing directory may be a link that leads outside. That matters only if something is written there.
        let missing = self.directories.keys().map(PathBuf::as_path).filter(|name| !self.root.join(name).is_dir());
        for name in BTreeSet::from_iter(missing.chain(parents)) {
            let mode = self.directories.get(name).map_or(MODE_BITS, |directory| directory.mask);
            create_inside(&self.root, name, mode).map_err(with_path(name))?;
        }

        // Give all drafts their times and permissions, so that an error here replaces no file.
        for file in files {
            // A file without a new time, such as an unchanged input, keeps the time in its note.
            if let Some(note) = file.note {
                // Some shared file systems refuse this. The content matters more.
                let _ = set_modified(&file.draft, new_times.local_time(note).unwrap_or(note.modified_ns));
            }
            file.set_group_and_permissions(&self.root.join(&file.name), &mut restricted)
                .map_err(with_path(&file.name))?;
        }

        // Move the drafts to their places.
        for &file in files {
            file.move_to(&self.root.join(&file.name), &mut restricted, || before_rename(file))
                .map_err(with_path(&file.name))?;
        }

        // Set the times of the directories, except where a symbolic link leads outside.
        let root = self.root.canonicalize()?;
        for (path, time) in directory_times {
            if path.canonicalize().is_ok_and(|path| path.starts_with(&root)) {
                // Only the owner of a directory may do this.
                let _ = set_modified(&path, time);
            }
        }
        Ok(restricted)
    }

    /// Makes the names of the files durable, on file systems that can sync a directory.
    pub fn sync_names(&self) {
        for parent in BTreeSet::from_iter(self.files.iter().flat_map(|file| file.name.ancestors().skip(1))) {
            let _ = sync_directory(&self.root.join(parent));
        }
    }

    /// Stores the content of one file as a durable draft, whose name is its index in `files`.
    fn write(
        &mut self,
        name: PathBuf,
        node_mode: u32,
        note: Option<EntryNote>,
        content: EntryContent<'_>,
    ) -> io::Result<()> {
        let draft = self.directory.path().join(self.files.len().to_string());
        let mask = file_mask(node_mode, note);
        // The operating system applies the local umask here.
        let file = File::options().write(true).create_new(true).mode(mask).open(&draft)?;
        let mut out = HashingWriter::new(&file);
        let bytes = content.copy_to(&mut out)?;
        file.sync_data()?;
        self.files.push(StagedFile { name, sha256: out.finish(), bytes, draft, mask, note });
        Ok(())
    }

    /// Returns the local times for the writes of the command. The last write gets the time of the arrival, and each
    /// earlier write a slightly earlier time.
    fn new_times(&self) -> NewTimes {
        let notes = self.files.iter().map(|file| file.note).chain(self.directories.values().map(|it| it.note));
        // `is_new` means that the entry's modification time is not before the creation of the command's directory on
        // the node. That is how a write is recognised. A copy with an old time, as from `cp -p`, does not count.
        let order = BTreeSet::from_iter(notes.flatten().filter(|note| note.is_new).map(|note| note.modified_ns));
        // Two writes get times that differ by the resolution of the local file system.
        let step_ns = resolution_ns(self.arrival_ns);
        let times = std::iter::successors(Some(self.arrival_ns), |time| Some(time.saturating_sub(step_ns)));
        NewTimes(order.into_iter().rev().zip(times).collect())
    }

    /// Returns the times that the directories shall have after files were moved into them. An existing directory keeps
    /// its time, unless the command has changed it and the whole archive is written.
    fn directory_times(&self, new_times: &NewTimes, is_whole_archive: bool) -> Vec<(PathBuf, u64)> {
        let mut times = Vec::new();
        for (name, directory) in &self.directories {
            let Some(note) = directory.note else { continue };
            let path = self.root.join(name);
            let changed_by_command = new_times.local_time(note);
            let existing = fs::metadata(&path).ok().map(|found| modified_ns(&found));
            let time = match (existing, changed_by_command) {
                (Some(_), Some(changed)) if is_whole_archive => changed,
                (Some(existing), _) => existing,
                // The directory does not exist here yet.
                (None, Some(changed)) => changed,
                (None, None) => note.modified_ns,
            };
            times.push((path, time));
        }
        times
    }
}

impl NewTimes {
    /// Returns the local time for an entry that was modified while the command's directory existed (`is_new`). Returns
    /// `None` for an entry with an older time, such as an unchanged input or a copy of one from `cp -p`.
    fn local_time(&self, note: EntryNote) -> Option<u64> {
        self.0.get(&note.modified_ns).copied().filter(|_| note.is_new)
    }
}

impl StagedFile {
    /// Gives the draft the permissions of the file that it replaces. If the destination's directory has the setgid bit,
    /// the draft first gets that directory's group, as a file that was created there would.
    fn set_group_and_permissions(&self, destination: &Path, restricted: &mut BTreeSet<PathBuf>) -> io::Result<()> {
        if let Some(Ok(parent)) = destination.parent().map(fs::metadata)
            && parent.mode() & SETGID != 0
        {
            // This fails if the user is not in the group.
            let _ = chown(&self.draft, None, Some(parent.gid()));
        }
        match fs::symlink_metadata(destination) {
            Ok(old) if old.is_dir() => Err(ErrorKind::IsADirectory.into()),
            Ok(old) if old.is_file() => {
                self.inherit_permissions(&File::open(&self.draft)?, destination, &old, restricted)
            }
            _ => Ok(()),
        }
    }

    /// Gives `new` the permissions of the replaced file. Adds the name to `restricted` if they had to be reduced.
    fn inherit_permissions(
        &self,
        new: &File,
        destination: &Path,
        old: &Metadata,
        restricted: &mut BTreeSet<PathBuf>,
    ) -> io::Result<()> {
        let mode = replacement_mode(old.mode() & MODE_BITS, self.mask);
        let is_fully_copied = copy_access(destination, old, new, mode)?;
        if !is_fully_copied {
            restricted.insert(self.name.clone());
        }
        Ok(())
    }

    /// Renames the draft to its destination. If that is on another file system, the draft is first copied to a
    /// temporary file beside the destination, so that the replacement is still atomic.
    fn move_to(
        &self,
        destination: &Path,
        restricted: &mut BTreeSet<PathBuf>,
        mut before_rename: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        before_rename()?;
        match (fs::rename(&self.draft, destination), destination.parent()) {
            (Err(error), Some(parent)) if error.kind() == ErrorKind::CrossesDevices => {
                let mut copy = tempfile::Builder::new().prefix(STAGING_PREFIX).tempfile_in(parent)?;
                let mut draft = File::open(&self.draft)?;
                io::copy(&mut draft, copy.as_file_mut())?;
                let found = draft.metadata()?;
                match fs::symlink_metadata(destination) {
                    Ok(old) if old.is_file() => {
                        self.inherit_permissions(copy.as_file(), destination, &old, restricted)?;
                    }
                    _ => copy.as_file().set_permissions(found.permissions())?,
                }
                let _ = copy.as_file().set_modified(found.modified()?);
                copy.as_file().sync_data()?;
                before_rename()?;
                Ok(copy.into_temp_path().persist(destination)?)
            }
            (moved, _) => moved,
        }
    }
}

/// Returns the most permissions that a returned file may get, given its permissions on the node. Anyone may read it,
/// write it unless it is read-only, and execute it if it is executable. A private file is limited further.
fn file_mask(node_mode: u32, note: Option<EntryNote>) -> u32 {
    let execute = if node_mode & EXECUTE_BITS == 0 { 0 } else { EXECUTE_BITS };
    let write = if node_mode & OWNER_WRITE == 0 { 0 } else { WRITE_BITS };
    (READ_BITS | write | execute) & privacy_mask(node_mode, note)
}

/// Returns a mask that keeps a private file or directory private, and allows everything for any other. An entry is
/// *private* if the command has given other users fewer permissions than the node's umask would have.
fn privacy_mask(node_mode: u32, note: Option<EntryNote>) -> u32 {
    // Without a note, the umask of the node is unknown. A file with fewer permissions than the common umask allows is
    // then treated as private.
    let is_private = note.map_or(is_restricted(node_mode, COMMONLY_ALLOWED), |note| note.is_private);
    if is_private { node_mode | OWNER_BITS } else { MODE_BITS }
}

/// Returns the permissions of a returned file that replaces a local one. `mask` comes from `file_mask`.
///
/// | local file | returned file     | result |
/// |------------|-------------------|--------|
/// | 0640       | ordinary (0666)   | 0640   |
/// | 0640       | executable (0777) | 0750   |
/// | 0640       | read-only (0444)  | 0440   |
/// | 0440       | ordinary (0666)   | 0640   |
fn replacement_mode(local_mode: u32, mask: u32) -> u32 {
    // First add the permissions that the command may have granted: writing for the owner, and, if the file was not
    // executable, execution for all who can read it. The shift turns each read bit into the matching execute bit.
    let execute = if local_mode & EXECUTE_BITS == 0 { (local_mode & READ_BITS) >> 2 } else { 0 };
    let widened = local_mode | OWNER_WRITE | execute;
    // Then remove those that the returned file lacks. For example, the mask of a read-only file has no write bits.
    widened & mask
}

/// Creates a directory below `root` with its parents. Follows only those symbolic links that stay below `root`.
/// `mode` applies to the directory itself, if it is new.
fn create_inside(root: &Path, name: &Path, mode: u32) -> io::Result<()> {
    let (mut path, whole) = (root.to_owned(), root.join(name));
    for part in name {
        path.push(part);
        let mode = if path == whole { mode } else { MODE_BITS };
        match DirBuilder::new().mode(mode).create(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
            Ok(()) => continue,
        }
        if path.is_symlink() && !path.canonicalize()?.starts_with(root.canonicalize()?) {
            return Err(outside_error());
        }
        if !path.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
    }
    Ok(())
}

/// Returns true if the process of a staging directory has ended. A process locks its directory before it fills it, so
/// a directory without drafts may just have been created.
fn is_abandoned(directory: &Path) -> bool {
    // The first entry is the lock file, so a second one means that there is a draft.
    let has_drafts = fs::read_dir(directory).is_ok_and(|mut entries| entries.nth(1).is_some());
    let age = fs::metadata(directory).and_then(|found| found.modified()).ok().and_then(|time| time.elapsed().ok());
    let is_unlocked = || match File::options().write(true).open(directory.join(LOCK)) {
        Ok(lock) => lock.try_lock().is_ok(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    (has_drafts || age.is_some_and(|age| age >= CREATION_MAX)) && is_unlocked()
}

/// The name of the locked file in a staging directory.
const LOCK: &str = "lock";

/// Time within which a process locks its new staging directory.
const CREATION_MAX: Duration = Duration::from_mins(1);

const READ_BITS: u32 = 0o444;

const WRITE_BITS: u32 = 0o222;

const OWNER_WRITE: u32 = 0o200;

/// The permissions that the common umask 022 allows.
const COMMONLY_ALLOWED: u32 = 0o755;

const SETGID: u32 = 0o2000;
