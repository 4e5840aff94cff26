//! Packs files into a tar archive: the files that a client sends with `--send`, or that a command returns with
//! `--return`. All files are listed first, so that too many or too large files are refused before any is read.
//!
//! A *note* is metadata of an entry for which a tar header has no field, such as its exact modification time. With
//! notes, merely touching a file changes the archive's hash. So `write_both` also produces the *plain* archive, without
//! notes, whose hash depends only on the names, modes and content of the files.
//!
//! The caller creates a `PackList`, selects the notes with `with_times` or `returned_from`, lists the files with `add`,
//! and calls `write`. Symbolic links are followed, so the archive has only files and directories. `Unpacked` describes
//! the directory in which a command ran, as it was after the sent files had been unpacked there.

use std::collections::HashMap;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, ErrorKind, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tar::{Builder, EntryType, Header};

use super::note::{self, EntryNote};
use super::{
    BACKUPS, BLOCK, ENTRIES_MAX, MODE_BITS, STAGING_PREFIX, Unpacked, is_restricted, modified_ns, nanoseconds,
    sent_tree, short_hash, with_path,
};

/// The files and directories of an archive, in their order.
#[derive(Debug)]
pub struct PackList {
    entries: Vec<PackEntry>,
    /// The total length of the files.
    bytes: u64,
    bytes_max: u64,
    notes: EntryNotes,
    /// The name whose earlier version is removed before the archive is unpacked.
    replaced: Option<PathBuf>,
}

/// The kind of notes that the entries get: none, the notes of sent files, or the notes of returned files.
#[derive(Debug)]
enum EntryNotes {
    None,
    Sent,
    Returned(Arc<Unpacked>),
}

#[derive(Debug, Hash)]
struct PackEntry {
    source: PathBuf,
    name: PathBuf,
    /// The device and the inode.
    identity: (u64, u64),
    mode: u32,
    /// The length of a file. `None` for a directory.
    bytes: Option<u64>,
    modified_ns: u64,
    /// The time of the last change to the content or to the inode, which no program can set.
    changed_ns: u64,
}

/// The hash of an entry's name, with the length and the modification time that the entry had when it was listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedEntry(u64, Option<u64>, u64);

/// A writer that passes all bytes to two others.
struct TeeWriter<'a>(&'a mut dyn Write, &'a mut dyn Write);

/// A test of a file or a directory, given its name in the archive.
type PathFilter<'a> = &'a dyn Fn(&Path, &fs::Metadata) -> bool;

impl PackList {
    /// Returns an empty list whose files may have at most `bytes_max` bytes in total.
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        Self { entries: Vec::new(), bytes: 0, bytes_max, notes: EntryNotes::None, replaced: None }
    }

    /// Lets the archive keep the modification times of its files and directories.
    #[must_use]
    pub fn with_times(self) -> Self {
        Self { notes: EntryNotes::Sent, ..self }
    }

    /// Makes the archive replace `name` as a whole: whatever an earlier archive has put there is removed before this
    /// one is unpacked.
    #[must_use]
    pub fn replacing(self, name: &Path) -> Self {
        Self { replaced: Some(name.to_owned()), ..self }
    }

    /// Marks the archive as returned by a command that ran in `directory`. The archive then tells the client what was
    /// sent there, which files are new, and which are private.
    pub(crate) fn returned_from(self, directory: Arc<Unpacked>) -> Self {
        Self { notes: EntryNotes::Returned(directory), ..self }
    }

    /// Adds a file or a whole directory under a name. A directory may have an empty name, which stands for the top.
    ///
    /// # Errors
    ///
    /// `FileTooLarge` beyond the limits, or the reason why a file cannot be listed.
    pub fn add(&mut self, source: &Path, name: &Path) -> io::Result<()> {
        self.add_except(source, name, &|_, _| false)
    }

    /// Returns true if it has a regular file.
    pub(crate) fn has_files(&self) -> bool {
        self.entries.iter().any(|entry| entry.bytes.is_some())
    }

    /// Returns the name, the length and the modification time of each file.
    pub(super) fn into_files(self) -> impl Iterator<Item = (PathBuf, u64, u64)> {
        self.entries.into_iter().filter_map(|entry| Some((entry.name, entry.bytes?, entry.modified_ns)))
    }

    /// Returns the facts with which [`PackList::restore`] can repeat this list in the same process.
    #[must_use]
    pub fn listed(&self) -> Vec<ListedEntry> {
        self.entries.iter().map(|entry| ListedEntry(entry.name_hash(), entry.bytes, entry.modified_ns)).collect()
    }

    /// Goes back to the entries, lengths and times of an earlier list of the same path. The archive is then the same as
    /// before, even if files have been added or have grown.
    pub fn restore(&mut self, listed: &[ListedEntry]) {
        let listed = HashMap::<_, _>::from_iter(listed.iter().map(|entry| (entry.0, entry)));
        self.entries.retain_mut(|entry| {
            let Some(&&ListedEntry(_, bytes, modified_ns)) = listed.get(&entry.name_hash()) else { return false };
            (entry.bytes, entry.modified_ns) = (bytes, modified_ns);
            true
        });
    }

    /// Returns the modification time of its only entry, in nanoseconds since 1970, if that is a file.
    #[must_use]
    pub fn time_of_sole_file(&self) -> Option<u64> {
        match &self.entries[..] {
            [PackEntry { bytes: Some(_), modified_ns, .. }] => Some(*modified_ns),
            _ => None,
        }
    }

    /// Returns a number that changes whenever a listed file does. Returns `None` if a file was changed so shortly
    /// before `now` that the coarse clock of its file system could hide another change.
    #[must_use]
    pub fn fingerprint(&self, now: SystemTime) -> Option<u64> {
        let settled = now.duration_since(SystemTime::UNIX_EPOCH).ok()?.checked_sub(CLOCK_TICK_MAX)?;
        let mut hasher = DefaultHasher::new();
        self.entries.hash(&mut hasher);
        self.entries.iter().all(|entry| Duration::from_nanos(entry.changed_ns) < settled).then(|| hasher.finish())
    }

    /// Does the same as [`PackList::add`], but leaves out some files and directories.
    pub(crate) fn add_except(&mut self, source: &Path, name: &Path, is_left_out: PathFilter<'_>) -> io::Result<()> {
        let metadata = fs::metadata(source).map_err(with_path(name_or(source, name)))?;
        if !metadata.is_file() && !metadata.is_dir() {
            return Err(with_path(name_or(source, name))(io::Error::other("it is neither a file nor a directory")));
        }
        self.visit(source, name, &metadata, is_left_out, &mut Vec::new())
    }

    /// Writes the archive. A file that has grown is packed at the length that it had when it was listed.
    ///
    /// # Errors
    ///
    /// If a file has shrunk or cannot be read, or the error of `out`.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_both(out, &mut io::sink())
    }

    /// Writes the archive to `out`, and the plain archive of the same files to `plain`. Reads each file once.
    ///
    /// # Errors
    ///
    /// See [`PackList::write`].
    pub fn write_both(&self, out: &mut dyn Write, plain: &mut dyn Write) -> io::Result<()> {
        if let Some(name) = &self.replaced {
            let record = note::replacement(name);
            out.write_all(&extension(EntryType::XGlobalHeader, "pax_global_header", record.as_bytes())?)?;
        }
        let link_groups = self.link_groups();
        for entry in &self.entries {
            let note = entry.note(&self.notes, link_groups.get(&entry.identity).copied());
            let plain_headers = entry.headers(None).map_err(with_path(&entry.name))?;
            plain.write_all(&plain_headers)?;
            // The two archives differ in their headers only if the entry has a note.
            out.write_all(&note.map_or(Ok(plain_headers), |note| entry.headers(Some(note)))?)?;
            entry.write_content(&mut TeeWriter(out, plain))?;
        }
        // Two empty blocks end a tar archive. Returned files are followed by a description of the sent directories.
        TeeWriter(out, plain).write_all(&[0; 2 * BLOCK])?;
        if let EntryNotes::Returned(directory) = &self.notes {
            out.write_all(&sent_tree::trailer(&directory.trees)?)?;
        }
        TeeWriter(out, plain).flush()
    }

    /// Finds the entries that links make the same file or directory. Maps each shared device and inode to the position
    /// of its first entry.
    fn link_groups(&self) -> HashMap<(u64, u64), u64> {
        let (mut firsts, mut groups) = (HashMap::new(), HashMap::new());
        for (position, entry) in (0_u64..).zip(&self.entries) {
            let first = *firsts.entry(entry.identity).or_insert(position);
            // Only a file that occurs more than once forms a group.
            groups.extend((first != position).then_some((entry.identity, first)));
        }
        groups
    }

    /// Adds a file, or a directory recursively. `ancestors` has the device and the inode of each directory above,
    /// because a link may lead back to one of them.
    fn visit(
        &mut self,
        source: &Path,
        name: &Path,
        metadata: &fs::Metadata,
        is_left_out: PathFilter<'_>,
        ancestors: &mut Vec<(u64, u64)>,
    ) -> io::Result<()> {
        let identity = (metadata.dev(), metadata.ino());
        if ancestors.contains(&identity) {
            return Err(with_path(name)(io::Error::other("it is a link to a directory that contains it")));
        }
        if is_left_out(name, metadata) {
            return Ok(());
        }
        if !name.is_empty() {
            self.push(PackEntry::new(source, name, metadata))?;
        }
        if metadata.is_file() {
            return Ok(());
        }
        ancestors.push(identity);
        for child in children(source).map_err(with_path(name_or(source, name)))? {
            let (source, name) = (source.join(&child), name.join(&child));
            match fs::metadata(&source) {
                Ok(metadata) if metadata.is_file() || metadata.is_dir() => {
                    self.visit(&source, &name, &metadata, is_left_out, ancestors)?
                }
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(with_path(&name)(error)),
                // Sockets, pipes and dangling links, such as the locks of editors, mean nothing on another machine.
                _ => {}
            }
        }
        ancestors.pop();
        Ok(())
    }

    fn push(&mut self, entry: PackEntry) -> io::Result<()> {
        self.bytes = self.bytes.saturating_add(entry.bytes.unwrap_or_default());
        self.entries.push(entry);
        let excess = if self.bytes > self.bytes_max {
            format!("the size exceeds the limit of {}", tenure_api::parse::memory_text(self.bytes_max))
        } else if self.entries.len() > ENTRIES_MAX {
            format!("there are more than {ENTRIES_MAX} files")
        } else {
            return Ok(());
        };
        Err(io::Error::new(ErrorKind::FileTooLarge, excess))
    }
}

impl PackEntry {
    fn new(source: &Path, name: &Path, metadata: &fs::Metadata) -> Self {
        Self {
            source: source.to_owned(),
            name: name.to_owned(),
            identity: (metadata.dev(), metadata.ino()),
            mode: metadata.mode() & MODE_BITS,
            bytes: metadata.is_file().then_some(metadata.len()),
            modified_ns: modified_ns(metadata),
            changed_ns: nanoseconds(metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    fn name_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.name.hash(&mut hasher);
        hasher.finish()
    }

    /// Returns the note of this entry. `link_group` is shared by the entries that are the same file on this machine.
    fn note(&self, notes: &EntryNotes, link_group: Option<u64>) -> Option<EntryNote> {
        let note = EntryNote { modified_ns: self.modified_ns, ..EntryNote::default() };
        match notes {
            EntryNotes::None => None,
            EntryNotes::Sent => Some(EntryNote { link_group, ..note }),
            EntryNotes::Returned(directory) => Some(EntryNote {
                // The command has written the file, if that happened after its directory was created.
                is_new: self.modified_ns >= directory.created_ns,
                // The command has given other users fewer permissions than the node's umask allows.
                is_private: is_restricted(self.mode, directory.allowed),
                // The hash of the version that the client has sent under this name, if it is known.
                sent: directory.files.get(&self.name).and_then(|file| file.sha256).map(short_hash),
                ..note
            }),
        }
    }

    /// Returns the blocks before the content.
    fn headers(&self, note: Option<EntryNote>) -> io::Result<Vec<u8>> {
        let kind = if self.bytes.is_some() { EntryType::Regular } else { EntryType::Directory };
        let mut header = new_header(kind, self.bytes.unwrap_or_default(), self.mode);
        note.map_or(Ok(()), |note| note.add_to(&mut header))?;
        // The crate `tar` refuses a long name that does not begin with valid UTF-8. In that case, GNU's entry for a
        // long name is written here, followed by a header with a placeholder name.
        blocks(header.clone(), &self.name, &[]).or_else(|_| {
            let name = [self.name.as_os_str().as_bytes(), b"\0"].concat();
            Ok([extension(EntryType::GNULongName, "@LongLink", &name)?, blocks(header, "long-name", &[])?].concat())
        })
    }

    fn write_content(&self, out: &mut dyn Write) -> io::Result<()> {
        let Some(bytes) = self.bytes else { return Ok(()) };
        let mut content = File::open(&self.source).map_err(with_path(&self.name))?.take(bytes);
        io::copy(&mut content, out)?;
        // `limit` is the number of expected bytes that could not be read.
        if content.limit() > 0 {
            return Err(with_path(&self.name)(io::Error::other("it has shrunk while it was read")));
        }
        // The content is padded with zeros to whole blocks.
        out.write_all(&[0; BLOCK][..(bytes.next_multiple_of(BLOCK as u64) - bytes) as usize])
    }
}

fn new_header(kind: EntryType, bytes: u64, mode: u32) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(bytes);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(FIXED_MTIME);
    header
}

/// Returns the blocks of an entry that describes other entries.
fn extension(kind: EntryType, name: &str, content: &[u8]) -> io::Result<Vec<u8>> {
    blocks(new_header(kind, content.len() as u64, 0o644), name, content)
}

/// Returns a header with its name and some content as blocks, without the end of an archive.
fn blocks(mut header: Header, name: impl AsRef<Path>, content: &[u8]) -> io::Result<Vec<u8>> {
    let mut builder = Builder::new(Vec::new());
    builder.append_data(&mut header, name, content)?;
    Ok(std::mem::take(builder.get_mut()))
}

impl Write for TeeWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_all(bytes).and_then(|()| self.1.write_all(bytes)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().and_then(|()| self.1.flush())
    }
}

/// Returns the sorted names in a directory. It leaves out Tenure's own directories, in which unpacking stages new files
/// and keeps replaced ones. It reads at most one name more than the limit, which is enough for [`PackList::push`] to
/// refuse the directory.
fn children(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let names = fs::read_dir(directory)?.take(ENTRIES_MAX + 1).map(|entry| Ok(entry?.file_name().into()));
    let mut names = names.collect::<io::Result<Vec<PathBuf>>>()?;
    names.retain(|name| {
        !name.as_os_str().as_bytes().starts_with(STAGING_PREFIX.as_bytes()) && name.as_os_str() != BACKUPS
    });
    names.sort();
    Ok(names)
}

/// Returns the path by which messages refer to an entry.
fn name_or<'a>(source: &'a Path, name: &'a Path) -> &'a Path {
    if name.is_empty() { source } else { name }
}

/// The coarsest resolution of the times of files.
const CLOCK_TICK_MAX: Duration = Duration::from_secs(2);

/// The modification time in all headers, 2000-01-01, in seconds. GNU tar warns of zero.
const FIXED_MTIME: u64 = 946_684_800;
