//! A file or a directory of this machine, with the name under which it arrives and the hash of its archive.
//!
//! `--send PATH` packs the path into a tar file, the *archive*, which is uploaded and then unpacked in the directory of
//! the command on its worker. An `UnreadPath` only has the name. Its `pack` reads the files, and returns a `SentPath`.
//!
//! A relative path such as `data/a.csv` arrives under the same name. A path outside the current directory, such as
//! `/tmp/a.csv`, is *renamed* to its last part, `a.csv`. Two paths may therefore collide, which `check_apart` detects.
//!
//! This archive is unrelated to the archive of finished tasks. A `Word` is an `OsString` that can be written as JSON.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::text::hex;
use tenure_sdk::handler::exec::SentName;
use tenure_sdk::handler::tarball::{self, HashingWriter, ListedEntry, PackList};
use tenure_sdk::handler::word::Word;
use tenure_state::{Upload, UploadHash};

use super::{shown, usage};

/// A path for `--send` that has not been read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnreadPath {
    path: Word,
    /// The name under which it arrives, unless that is the path itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    other_name: Option<Word>,
    /// True if its archive replaces, as a whole, the file or directory that was sent under this name before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) replaces: bool,
}

/// A path for `--send` that has been read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SentPath {
    pub(super) source: UnreadPath,
    pub(super) sha256: UploadHash,
    /// The length of the archive.
    pub(super) bytes: u64,
    times: Times,
    /// The files as they were listed, if they have to be read again for the upload.
    listed: Option<Vec<ListedEntry>>,
}

/// Where the modification times are stored. For a single file, the time is outside the archive, so the file keeps its
/// hash when it is only touched or copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Times {
    /// The time of a single file, for the input of the command.
    Input(u64),
    /// The times are in the archive, and this is the hash that it would have without them.
    Archive(UploadHash),
}

impl UnreadPath {
    /// Names a path. A path that is absolute or contains `..` keeps only its last part.
    pub(crate) fn new(path: &Path) -> Result<Self, Diagnostic> {
        let source = Self { path: Word(path.into()), other_name: None, replaces: false };
        if tarball::inner_name(path).is_some() {
            return Ok(source);
        }
        let last = |path: &Path| path.file_name().map(PathBuf::from);
        let real = path.canonicalize().map_err(|error| unreadable(path, &error))?;
        let name = last(path).or(last(&real)).ok_or_else(|| unreadable(path, &io::Error::other("it has no name")))?;
        Ok(source.named(name))
    }

    /// Lets the path arrive under another name.
    pub(crate) fn named(self, name: PathBuf) -> Self {
        Self { other_name: Some(Word(name.into())), ..self }
    }

    pub(crate) fn path(&self) -> &Path {
        Path::new(&self.path.0)
    }

    /// Returns the name under which the path arrives. The name of `.` is empty.
    pub(crate) fn name(&self) -> PathBuf {
        tarball::inner_name(Path::new(&self.other_name.as_ref().unwrap_or(&self.path).0)).unwrap_or_default()
    }

    /// Returns an error if this path and another one bring different files under one name.
    pub(crate) fn check_apart(&self, other: &Self) -> Result<(), Diagnostic> {
        for (renamed, competitor) in [(self, other), (other, self)] {
            if renamed.other_name.is_none() {
                continue;
            }
            let name = renamed.name();
            let Some(competing_path) = competitor.origin_of(&name) else { continue };
            // The other path brings a file under this name, and it is not the same file.
            if device_and_inode(&competing_path).is_some_and(|file| Some(file) != device_and_inode(renamed.path())) {
                let (first, second, name) = (shown(&competing_path), shown(renamed.path()), shown(name));
                return Err(usage(format!("`{first}` and `{second}` would both arrive as `{name}`")).hint(
                    "a path outside the current directory keeps only its last part; send a link with another name",
                ));
            }
        }
        Ok(())
    }

    /// Returns the local path from which this source would fill `name` on the worker, or `None` if it brings nothing
    /// there.
    fn origin_of(&self, name: &Path) -> Option<PathBuf> {
        let own = self.name();
        // Without a renaming, the name on the worker is also the local path. The two overlap if one of them contains
        // the other, like `data` and `data/a.csv`.
        if self.other_name.is_none() {
            return (own.starts_with(name) || name.starts_with(&own)).then(|| name.to_owned());
        }
        // If `/tmp/data` arrives as `data`, then `data/a.csv` comes from `/tmp/data/a.csv`.
        let below = name.strip_prefix(own).ok()?;
        Some(self.path().iter().chain(below).collect())
    }

    /// Lists the files, without reading them.
    pub(crate) fn list(&self) -> Result<PackList, Diagnostic> {
        let (mut listing, name) = (PackList::new(Upload::MAX_BYTES), self.name());
        listing.add(self.path(), &name).map_err(|error| unreadable(self.path(), &error))?;
        let listing = if self.time_for_input(&listing).is_some() { listing } else { listing.with_times() };
        Ok(if self.replaces { listing.replacing(&name) } else { listing })
    }

    /// Reads the listed files, and writes their archive.
    pub(crate) fn pack(self, listing: &PackList, out: &mut dyn Write) -> Result<SentPath, Diagnostic> {
        let (mut archive, mut without_times) = (HashingWriter::new(out), HashingWriter::new(io::sink()));
        let times = match self.time_for_input(listing) {
            Some(time) => listing.write(&mut archive).map(|()| Times::Input(time)),
            None => {
                listing.write_both(&mut archive, &mut without_times).map(|()| Times::Archive(without_times.finish()))
            }
        };
        let times = times.map_err(|error| unreadable(self.path(), &error))?;
        if archive.bytes() > Upload::MAX_BYTES {
            let why = "the size of its archive exceeds the limit of 1GiB";
            return Err(unreadable(self.path(), &io::Error::new(ErrorKind::FileTooLarge, why)));
        }
        Ok(SentPath { source: self, bytes: archive.bytes(), sha256: archive.finish(), times, listed: None })
    }

    /// Returns the modification time of a single file, which goes into the command's input instead of the archive. A
    /// file that `replaces` an earlier version keeps its time in the archive, because a retry with new files does not
    /// update the times in the input.
    fn time_for_input(&self, listing: &PackList) -> Option<u64> {
        listing.time_of_sole_file().filter(|_| !self.replaces)
    }
}

impl SentPath {
    /// Returns the hash by which a command names the archive.
    pub(crate) fn hash(&self) -> String {
        hex(&self.sha256)
    }

    /// Returns a hash of the names, the modes and the content, without the times. All releases agree on it.
    pub(crate) fn content_hash(&self) -> String {
        if let Times::Archive(without_times) = &self.times { hex(without_times) } else { self.hash() }
    }

    /// Remembers the list from which the archive was packed, so that a log may grow until it is uploaded.
    pub(crate) fn as_listed(&self, listing: &PackList) -> Self {
        Self { listed: Some(listing.listed()), ..self.clone() }
    }

    /// Lists the files for a second reading.
    pub(super) fn list_again(&self) -> Result<PackList, Diagnostic> {
        let mut listing = self.source.list()?;
        self.listed.iter().for_each(|listed| listing.restore(listed));
        Ok(listing)
    }

    pub(crate) fn source(&self) -> &UnreadPath {
        &self.source
    }

    /// Returns the description of this path that goes into the command's input.
    pub(super) fn sent_name(&self) -> SentName {
        let name = Some(self.source.name()).filter(|name| !name.is_empty());
        let modified_ns = if let Times::Input(time) = self.times { Some(time) } else { None };
        let source = self.source.other_name.is_some().then(|| self.source.path.clone());
        SentName::new(Word(name.map_or_else(|| ".".into(), Into::into)), modified_ns, source)
    }
}

/// Returns the device and the inode of a file.
fn device_and_inode(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> Diagnostic {
    // Most errors begin with the name of a file, which may be this path.
    let (path, why) = (format!("`{}`", shown(path)), error.to_string());
    let why = why.strip_prefix(&format!("{path}: ")).unwrap_or(&why);
    let message = format!("cannot send {path}: {why}");
    if error.kind() == ErrorKind::FileTooLarge {
        Diagnostic::new(Code::TooLarge, message).hint("keep large data on storage that the nodes can read")
    } else {
        usage(message)
    }
}
