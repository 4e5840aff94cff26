//! Unpacking on a node: the sent archives of a command are written into its private directory, one after the other.
//!
//! Suppose that a user sends the whole directory `.` with a command, and also a path that arrives as `data`. Each is
//! one tar archive. The caller creates an `Unpacker`, calls `add` for each archive, and then `finish`, which sets the
//! modification times.
//!
//! If the job is retried with a new version of a sent path, a further archive *replaces* that name, and the earlier
//! version is removed first. If it replaces `.`, which is written as the empty name, `data` must survive, because it
//! was not a part of `.`. So the unpacker remembers which *top names* were sent separately. A top name is the first
//! component of a path, such as `data` for `data/a.csv`.
//!
//! An entry of an archive may have a *note*, with metadata for which tar has no field: its exact modification time,
//! and a number that it shares with the other names of the same file on the client.
//!
//! # Invariants
//!
//! * The directory has no symbolic link, because only this module writes to it before the command starts.
//! * Every file is older than anything that the command writes, even if the sender's clock is ahead. The files keep
//!   their times as far as that allows, and always keep their order.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::entries::{self, EntryContent, TarEntry};
use super::hashing::HashingWriter;
use super::note::EntryNote;
use super::{
    EXECUTE_BITS, MODE_BITS, OWNER_BITS, SentTree, close_everywhere, inner_name, modified_ns, resolution_ns,
    set_modified, with_path,
};
use crate::handler::word::Word;

/// A directory that is being filled.
pub(crate) struct Unpacker<'a> {
    root: &'a Path,
    /// The names at or below which files are hashed.
    hashed: &'a [PathBuf],
    unpacked: Unpacked,
    /// The top names that were sent as separate paths, and not as a part of `.`. They stay when `.` is replaced by a
    /// version without them.
    separately_sent: BTreeSet<OsString>,
    /// The directories that were sent with a modification time.
    directories: BTreeMap<PathBuf, u64>,
    /// The client's path for each name at which an archive with modification times has arrived. A `Word` is an
    /// `OsString` that can be encoded as JSON.
    client_paths: BTreeMap<PathBuf, Word>,
}

/// The description of an archive that comes with the command, outside the archive itself.
#[derive(Clone, Copy, Default)]
pub(crate) struct Label<'a> {
    /// The name under which the sent path arrives.
    pub(crate) name: Option<&'a Path>,
    /// The path on the client, if it differs from the name.
    pub(crate) source: Option<&'a Word>,
    /// The time of the files that have no note, in nanoseconds since 1970.
    pub(crate) modified_ns: Option<u64>,
}

/// The result of unpacking all archives into a directory.
#[derive(Debug, Default)]
pub(crate) struct Unpacked {
    pub(crate) files: BTreeMap<PathBuf, UnpackedFile>,
    /// The names that an archive was meant to replace, but that did not exist.
    pub(crate) unmatched_replacements: Vec<PathBuf>,
    /// Groups of names that are one file or directory on the client, and separate copies here.
    pub(crate) link_groups: Vec<Vec<PathBuf>>,
    /// A summary of each sent path with its files, from which the client can tell which ones it has changed since.
    pub(super) trees: Vec<SentTree>,
    /// The time at which the directory was created, by the clock of its file system.
    pub(super) created_ns: u64,
    /// The permissions that the umask of this process allows.
    pub(super) allowed: u32,
}

/// A file as it was sent.
#[derive(Debug)]
pub(crate) struct UnpackedFile {
    bytes: u64,
    modified_ns: u64,
    /// The hash of its content, if that was asked for.
    pub(crate) sha256: Option<[u8; 32]>,
}

impl<'a> Unpacker<'a> {
    /// Begins to fill a directory that was just created, with all permissions that the umask allows. Hashes the
    /// files at or below the names in `hashed`.
    pub(crate) fn new(root: &'a Path, hashed: &'a [PathBuf]) -> io::Result<Self> {
        let found = fs::metadata(root)?;
        let (created_ns, allowed) = (modified_ns(&found), found.mode() & MODE_BITS);
        let unpacked = Unpacked { created_ns, allowed, ..Unpacked::default() };
        Ok(Self {
            root,
            hashed,
            unpacked,
            separately_sent: BTreeSet::new(),
            directories: BTreeMap::new(),
            client_paths: BTreeMap::new(),
        })
    }

    /// Adds the files of an archive.
    pub(crate) fn add(&mut self, archive: impl Read, label: Label<'_>) -> io::Result<()> {
        // The name that this archive replaces, if any, and the top names of its entries so far.
        let (mut replaced_name, mut top_level_names) = (None::<PathBuf>, BTreeSet::new());
        let (mut has_times, mut link_groups) = (false, BTreeMap::<u64, Vec<PathBuf>>::new());
        let time_of = |note: Option<EntryNote>| note.map(|note| note.modified_ns).or(label.modified_ns);

        // Write the entries, and collect the facts about the archive.
        entries::for_each(archive, |entry| {
            if let TarEntry::Directory { name, note, .. } | TarEntry::File { name, note, .. } = &entry {
                has_times |= time_of(*note).is_some();
                if let Some(group) = note.and_then(|note| note.link_group) {
                    link_groups.entry(group).or_default().push(name.clone());
                }
                // An archive that replaces `.` also replaces each separately sent name that it contains. That name is
                // removed at its first entry.
                let replaces_root = || replaced_name.as_ref().is_some_and(|replaced| replaced.is_empty());
                if let Some(top) = name.iter().next()
                    && top_level_names.insert(top.to_owned())
                    && replaces_root()
                {
                    self.remove(Path::new(top))?;
                }
            }
            match entry {
                TarEntry::Replacement(name) => self.remove_earlier_version(replaced_name.insert(name)),
                TarEntry::Directory { name, mode, note } => {
                    self.create_directory(&name, mode)?;
                    self.directories.extend(note.map(|note| (name, note.modified_ns)));
                    Ok(())
                }
                TarEntry::File { name, mode, note, content } => self.write(name, mode, time_of(note), content),
            }
        })?;

        // An archive of a named path, as opposed to `.`, counts as sent separately. If the label has no name, an
        // archive with a single top name is taken for such a path.
        let is_named_path = label.name.map_or(top_level_names.len() == 1, |name| name != Path::new("."));
        if replaced_name.is_none() && is_named_path {
            self.separately_sent.extend(top_level_names);
        }
        self.unpacked.link_groups.extend(link_groups.into_values());

        // If the archive has brought modification times, remember the client's path for the name at which it arrives.
        // `inner_name` drops `.` components, and returns `None` for a path that could lead out of the directory.
        let arrival_name = replaced_name.or_else(|| inner_name(label.name?));
        if let Some(name) = arrival_name.filter(|_| has_times) {
            let client_path = label.source.cloned().unwrap_or_else(|| Word(name.clone().into()));
            self.client_paths.entry(name).or_insert(client_path);
        }
        Ok(())
    }

    /// Gives the files and directories their times.
    pub(crate) fn finish(self) -> io::Result<Unpacked> {
        let Unpacked { files, created_ns, .. } = &self.unpacked;
        let (resolution, mut next_later_time) = (resolution_ns(*created_ns), *created_ns);
        let sent_times = files.iter().map(|(name, file)| (name, &file.modified_ns)).chain(&self.directories);

        // `times` maps each sent time to the time to set, which is the same at first. The loop goes from the newest to
        // the oldest, and moves a time back if that is needed to keep it before the next later one. The newest time is
        // always put before the creation of the directory, by at least the resolution of the file system. So if the
        // directory was created at 100 and the resolution is 1, the times 50, 120 and 130 become 50, 98 and 99.
        let mut times = BTreeMap::from_iter(sent_times.clone().map(|(_, &time)| (time, time)));
        for time in times.values_mut().rev() {
            let is_newest = next_later_time == *created_ns;
            if *time >= next_later_time || is_newest {
                *time = (*time).min(next_later_time.saturating_sub(resolution));
            }
            next_later_time = *time;
        }

        for (name, time) in sent_times {
            set_modified(&self.root.join(name), times[time]).map_err(with_path(name))?;
        }
        let trees = self.client_paths.iter().map(|(name, path)| self.sent_tree(name, path)).collect();
        Ok(Unpacked { trees, ..self.unpacked })
    }

    /// Describes the files at or below a name, which has this path on the client.
    fn sent_tree(&self, top: &Path, path: &Word) -> SentTree {
        let below = self.unpacked.files.range(top.to_owned()..);
        let files = below.map_while(|(name, file)| Some((name.strip_prefix(top).ok()?, file.bytes, file.modified_ns)));
        SentTree::new(path.clone(), files)
    }

    /// Removes the earlier version of a name. The empty name stands for `.`.
    fn remove_earlier_version(&mut self, name: &Path) -> io::Result<()> {
        let Some(top) = name.iter().next() else {
            // `.` is replaced, so everything is removed except for the names that were sent separately.
            let names = fs::read_dir(self.root)?.map(|entry| Ok(entry?.file_name()));
            let mut names = names.collect::<io::Result<Vec<_>>>()?;
            names.retain(|name| !self.separately_sent.contains(name));
            return names.iter().try_for_each(|name| self.remove(Path::new(name)).map(drop));
        };
        // If no earlier archive has brought this top name, it counts as sent separately.
        if !self.has(top) {
            self.separately_sent.insert(top.to_owned());
        }
        if !self.remove(name)? {
            self.unpacked.unmatched_replacements.push(name.to_owned());
        }
        Ok(())
    }

    fn has(&self, name: &OsStr) -> bool {
        self.root.join(name).exists()
    }

    /// Removes a file or a directory. Returns false if it does not exist.
    fn remove(&mut self, name: &Path) -> io::Result<bool> {
        let path = self.root.join(name);
        match fs::metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(error),
            Ok(found) if found.is_dir() => {
                fs::remove_dir_all(path)?;
                self.directories.retain(|directory, _| !directory.starts_with(name));
            }
            Ok(_) => fs::remove_file(path)?,
        }
        let below = self.unpacked.files.range(name.to_owned()..).map(|(file, _)| file);
        for file in Vec::from_iter(below.take_while(|file| file.starts_with(name)).cloned()) {
            self.unpacked.files.remove(&file);
        }
        Ok(true)
    }

    fn create_directory(&self, name: &Path, mode: u32) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(mode | OWNER_BITS).create(self.root.join(name))
    }

    fn write(&mut self, name: PathBuf, mode: u32, time_ns: Option<u64>, content: EntryContent<'_>) -> io::Result<()> {
        let path = self.root.join(&name);
        // If an earlier file is in the way or the parent directory is missing, correct that and try once more.
        let mut file = File::create_new(&path).or_else(|error| {
            match (error.kind(), name.parent()) {
                (ErrorKind::AlreadyExists, _) => fs::remove_file(&path)?,
                (ErrorKind::NotFound, Some(parent)) => self.create_directory(parent, MODE_BITS)?,
                _ => return Err(error),
            }
            File::create_new(&path)
        })?;
        let (bytes, sha256) = if self.hashed.iter().any(|hashed| name.starts_with(hashed)) {
            let mut out = HashingWriter::new(&mut file);
            (content.copy_to(&mut out)?, Some(out.finish()))
        } else {
            (content.copy_to(&mut file)?, None)
        };
        let time_ns = time_ns.map_or_else(|| file.metadata().map(|found| modified_ns(&found)), Ok)?;
        // A program cannot be started while any process still has it open for writing.
        if mode & EXECUTE_BITS != 0 {
            close_everywhere(file, &path)?;
        }
        self.unpacked.files.insert(name, UnpackedFile { bytes, modified_ns: time_ns, sha256 });
        fs::set_permissions(path, Permissions::from_mode(mode))
    }
}
