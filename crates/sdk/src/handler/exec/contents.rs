//! The contents of a command's private directory: the files that it receives, and those that it returns.
//!
//! Suppose that a user runs a command with `--send src --return out`. The worker unpacks `src` into an empty directory,
//! and records the state of the files. When the command has ended, it compares that state to list the new and changed
//! files below `out`. An *archive* here is a tar file.
//!
//! `unpack` runs before the command, and `list_returned` after it. `first_new_name` and `first_split_link` find reasons
//! for warnings. A *name* is a path relative to the directory, and a *stamp* is the metadata that shows a write.
//!
//! # Invariants
//!
//! * A sent file that the command has not changed is not returned, because it could replace a newer version on the
//!   client.
//! * A cache directory, such as `__pycache__`, is returned only if a returned path names it, or a file in it.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_api::escaping;

use super::SentName;
use crate::handler::outputs::FILE_MAX;
use crate::handler::tarball::{self, Label, PackList, Unpacked, Unpacker};
use crate::handler::task_error::TaskError;
use crate::handler::word::Word;

/// The state of a directory at the start of its command.
pub(super) struct DirectoryContents {
    pub(super) root: PathBuf,
    /// The paths that the command must create, and that are returned to the client.
    returned: Vec<PathBuf>,
    /// The names that were sent as paths of their own, and not only as a part of a directory.
    sent_by_name: Vec<PathBuf>,
    /// The sent files below the returned paths.
    sent: HashMap<PathBuf, SentFile>,
    /// The names at the top level of the directory.
    top_level_names: BTreeSet<OsString>,
    /// The state of each name that is linked to another name on the client (see [`Unpacked::link_groups`]).
    linked: HashMap<PathBuf, Option<ContentStamp>>,
    pub(super) unpacked: Arc<Unpacked>,
}

/// The archive of an upload, and the name under which it arrives, if the task specifies one.
pub(super) type NamedUpload = (File, Option<SentName>);

/// The state of a sent file at the start of the command.
struct SentFile {
    stamp: ContentStamp,
    change: InodeChange,
    sha256: [u8; 32],
}

/// The mode of a file, its length, and the time of its last write, in seconds and nanoseconds.
type ContentStamp = (u32, u64, [i64; 2]);

/// The inode of a file, and the time of its last change, which no program can set.
type InodeChange = (u64, [i64; 2]);

impl DirectoryContents {
    /// Fills an empty directory with the files of these archives, and with the directories for the returned paths.
    pub(super) fn unpack(root: &Path, archives: Vec<NamedUpload>, returned: &[Word]) -> io::Result<Self> {
        let returned_names = returned.iter().map(checked_name).collect::<io::Result<Vec<_>>>()?;

        let names = archives.iter().filter_map(|(_, sent)| tarball::inner_name(Path::new(&sent.as_ref()?.name.0)));
        let sent_by_name = names.collect();

        // Unpack the archives, and create the directories into which the command will write the returned paths.
        let mut unpacker = Unpacker::new(root, &returned_names)?;
        for (archive, sent_name) in archives {
            unpacker.add(archive, sent_name.as_ref().map(label_of).unwrap_or_default())?;
        }
        let unpacked = Arc::new(unpacker.finish()?);
        returned.iter().zip(&returned_names).try_for_each(|(path, name)| create_parent_directory(root, path, name))?;

        // Record the state of the sent files that could be returned, which are the ones that the unpacker has hashed.
        // They are older than any write of the command, so even a coarse clock shows a change.
        let hashed = unpacked.files.iter().filter_map(|(name, file)| Some((name, file.sha256?)));
        let sent = hashed
            .map(|(name, sha256)| SentFile::read(&root.join(name), sha256).map(|file| (name.clone(), file)))
            .collect::<io::Result<_>>()?;
        // Also record the state of the names that are links to one file on the client, but separate copies here.
        let linked =
            unpacked.link_groups.iter().flatten().map(|name| (name.clone(), stamp_at(&root.join(name)))).collect();
        Ok(Self {
            root: root.to_owned(),
            sent_by_name,
            sent,
            linked,
            returned: returned_names,
            top_level_names: names_in(root).collect(),
            unpacked,
        })
    }

    pub(super) fn returns_any(&self) -> bool {
        !self.returned.is_empty()
    }

    /// Lists the returned files that the command has created or changed.
    pub(super) fn list_returned(&self) -> Result<PackList, TaskError> {
        let is_unchanged = |name: &Path, found: &Metadata| {
            self.sent.get(name).is_some_and(|sent| sent.is_unchanged(&self.root.join(name), found))
        };
        let mut listing = PackList::new(FILE_MAX).returned_from(self.unpacked.clone());
        // The returned paths may overlap.
        let listed = RefCell::new(HashSet::new());
        for path in &self.returned {
            // An earlier result that has arrived in a sent directory must not pass for a new one.
            let is_stale = fs::metadata(self.root.join(path)).is_ok_and(|found| is_unchanged(path, &found));
            if is_stale && !self.sent_by_name.contains(path) {
                let name = path.to_string_lossy();
                let name = escaping::line(&name);
                return Err(TaskError::retry(format!(
                    "the command did not write `{name}`; if the sent version may stay, send that file by its name, too"
                )));
            }
            let is_left_out = |name: &Path, found: &Metadata| {
                is_unchanged(name, found)
                    || (name != path && name.file_name().is_some_and(is_cache))
                    || !listed.borrow_mut().insert(name.to_owned())
            };
            listing.add_except(&self.root.join(path), path, &is_left_out).map_err(|error| failure(path, &error))?;
        }
        Ok(listing)
    }

    /// Finds two names that are links to the same file on the client, of which the command has changed only one.
    /// Returns the changed name and the unchanged name. They can diverge because links are sent as separate copies.
    /// Removed names do not count, because removing a link leaves its other names alone in a local run too.
    pub(super) fn first_split_link(&self) -> Option<(&Path, &Path)> {
        let is_changed = |name: &Path| self.linked[name] != stamp_at(&self.root.join(name));
        self.unpacked.link_groups.iter().find_map(|group| {
            let (changed, unchanged): (Vec<&Path>, Vec<&Path>) = group
                .iter()
                .map(PathBuf::as_path)
                .filter(|name| self.root.join(name).exists())
                .partition(|name| is_changed(name));
            changed.first().copied().zip(unchanged.first().copied())
        })
    }

    /// Returns a name that the command has added at the top level of the directory, and that will not be returned.
    /// Hidden files and caches do not count.
    pub(super) fn first_new_name(&self) -> Option<OsString> {
        let is_returned = |name: &OsString| self.returned.iter().any(|path| Path::new(name).starts_with(path));
        names_in(&self.root)
            .find(|name| !self.top_level_names.contains(name) && !is_returned(name) && !is_hidden_or_cache(name))
    }
}

impl SentFile {
    fn read(path: &Path, sha256: [u8; 32]) -> io::Result<Self> {
        let found = fs::metadata(path)?;
        Ok(Self { stamp: stamp_of(&found), change: change_of(&found), sha256 })
    }

    /// Returns true if the command has not changed this file. If only the inode's change time differs, the cause may be
    /// harmless (a new hard link, or a `chmod` to the same mode), or it may be a write that restored the modification
    /// time. The hash of the content decides in that case.
    fn is_unchanged(&self, path: &Path, found: &Metadata) -> bool {
        let has_same_content = || tarball::sha256_of(path) == Some(self.sha256);
        self.stamp == stamp_of(found) && (self.change == change_of(found) || has_same_content())
    }
}

/// Returns the facts about an upload that travel in the task instead of the archive, such as its name.
fn label_of(sent: &SentName) -> Label<'_> {
    Label { name: Some(Path::new(&sent.name.0)), source: sent.source.as_ref(), modified_ns: sent.modified_ns }
}

/// Converts a returned path to a name in the directory, and refuses a path that could lead out of it.
fn checked_name(Word(returned): &Word) -> io::Result<PathBuf> {
    tarball::inner_name(Path::new(returned)).ok_or_else(|| {
        io::Error::new(ErrorKind::InvalidData, "a returned path must be relative, and must not contain `..`")
    })
}

/// Creates the directory that contains a returned path. A path that ends with `/` is such a directory itself.
fn create_parent_directory(root: &Path, Word(path): &Word, name: &Path) -> io::Result<()> {
    let directory = if path.as_bytes().ends_with(b"/") { Some(name) } else { name.parent() };
    directory.map_or(Ok(()), |directory| fs::create_dir_all(root.join(directory)))
}

fn stamp_of(file: &Metadata) -> ContentStamp {
    (file.mode(), file.len(), [file.mtime(), file.mtime_nsec()])
}

fn stamp_at(path: &Path) -> Option<ContentStamp> {
    fs::metadata(path).ok().as_ref().map(stamp_of)
}

fn change_of(file: &Metadata) -> InodeChange {
    (file.ino(), [file.ctime(), file.ctime_nsec()])
}

fn names_in(directory: &Path) -> impl Iterator<Item = OsString> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name())
}

/// Returns true for hidden files and caches, which programs create as a side effect.
fn is_hidden_or_cache(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b".") || is_cache(name)
}

/// Returns true for the cache directories that tools recreate whenever they are missing.
fn is_cache(name: &OsStr) -> bool {
    ["__pycache__", ".pytest_cache", ".mypy_cache", ".ruff_cache"].iter().any(|cache| name == *cache)
}

/// Returns the task's error for a returned path that cannot be listed.
fn failure(name: &Path, error: &io::Error) -> TaskError {
    match error.kind() {
        ErrorKind::NotFound => {
            let name = name.to_string_lossy();
            let hint = if name.contains('*') { "; patterns are not expanded, so return a directory" } else { "" };
            TaskError::retry(format!("the command did not create `{}`{hint}", escaping::line(&name)))
        }
        ErrorKind::FileTooLarge => TaskError::fatal(format!("cannot return the files: {error}")),
        _ => TaskError::retry(format!("cannot return {error}")),
    }
}
