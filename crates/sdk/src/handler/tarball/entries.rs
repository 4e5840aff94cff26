//! Reads the entries of an untrusted archive, and checks their names, types and sizes.
//!
//! The archive is a tar file with the files that were sent to a command, or that a command has returned. Another
//! machine has packed it, so it may contain a name such as `../../.bashrc`, a symbolic link, or a header of any length.
//! The modules `unpack` and `staging` both read it through `for_each`, which refuses such entries.

use std::cell::Cell;
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use tar::{Archive, EntryType};

use super::note::{self, EntryNote};
use super::{ENTRIES_MAX, MODE_BITS, inner_name, with_path};

/// An entry of an archive. Its name is relative, and has no `..`. Its *note* has the metadata for which tar has no
/// field, such as the exact modification time.
pub(super) enum TarEntry<'a> {
    /// An instruction to remove everything under this name before the following entries are unpacked.
    Replacement(PathBuf),
    Directory {
        name: PathBuf,
        mode: u32,
        note: Option<EntryNote>,
    },
    File {
        name: PathBuf,
        mode: u32,
        note: Option<EntryNote>,
        content: EntryContent<'a>,
    },
}

/// The content of a file in an archive.
pub(super) struct EntryContent<'a> {
    reader: &'a mut dyn Read,
    bytes: u64,
}

/// Passes each entry to `visit`, and adds the name of the entry to any error. Returns the reader, positioned behind the
/// last entry.
pub(super) fn for_each<R: Read>(
    archive: R,
    mut visit: impl FnMut(TarEntry<'_>) -> io::Result<()>,
) -> io::Result<BufReader<R>> {
    // `allowance` is the number of bytes that the tar reader may still read. It is reset for each entry.
    let (allowance, mut visited_entries) = (Cell::new(HEADERS_MAX), 0);
    let mut archive =
        Archive::new(LimitedReader { inner: BufReader::with_capacity(READ_BYTES, archive), remaining: &allowance });
    for (number, entry) in archive.entries()?.enumerate() {
        let mut entry = entry?;
        let (path, kind, bytes) = (entry.path()?.into_owned(), entry.header().entry_type(), entry.size());
        // A global header at the very beginning may name a path that this archive replaces.
        if kind == EntryType::XGlobalHeader && number == 0 {
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            // Other global headers, such as the commit that `git archive` notes, mean nothing here.
            if let Some(replaced) = note::replaced_name(&content) {
                visit(TarEntry::Replacement(checked_name(&replaced)?)).map_err(with_path(&replaced))?;
            }
        } else {
            let (name, mode, note) =
                (checked_name(&path)?, entry.header().mode()? & MODE_BITS, EntryNote::parse(entry.header()));
            allowance.set(bytes.saturating_add(HEADERS_MAX));
            visited_entries += 1;
            // The crate `tar` does not expand a sparse file of the pax format, so its name and content would be wrong.
            let is_sparse = kind == EntryType::Regular
                && entry
                    .pax_extensions()?
                    .is_some_and(|records| records.flatten().any(|it| it.key_bytes().starts_with(b"GNU.sparse.")));
            let visited = match kind {
                _ if is_sparse => Err(invalid("it is a sparse file; pack the files without `tar --sparse`")),
                _ if visited_entries > ENTRIES_MAX => Err(invalid("the archive has too many files")),
                EntryType::Directory => visit(TarEntry::Directory { name, mode, note }),
                EntryType::Regular if name.is_empty() => Err(invalid("a file needs a name")),
                EntryType::Regular => {
                    visit(TarEntry::File { name, mode, note, content: EntryContent { reader: &mut entry, bytes } })
                }
                EntryType::Link => Err(invalid("it is a hard link; pack the files with `tar --hard-dereference`")),
                _ => Err(invalid("it is neither a file nor a directory")),
            };
            visited.map_err(with_path(&path))?;
        }
        allowance.set(HEADERS_MAX);
    }
    Ok(archive.into_inner().inner)
}

impl EntryContent<'_> {
    /// Writes the whole content, and returns its length.
    pub(super) fn copy_to(self, out: &mut dyn io::Write) -> io::Result<u64> {
        if io::copy(self.reader, out)? == self.bytes {
            Ok(self.bytes)
        } else {
            Err(invalid("the archive ends within it"))
        }
    }
}

fn checked_name(path: &Path) -> io::Result<PathBuf> {
    inner_name(path).ok_or_else(|| with_path(path)(outside_error()))
}

pub(super) fn outside_error() -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, "it would be written outside the directory")
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// A reader that fails after a given number of bytes. Without it, the crate `tar` would read a name of any length into
/// memory.
struct LimitedReader<'a, R> {
    inner: R,
    remaining: &'a Cell<u64>,
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(buffer)?;
        let remaining = self.remaining.get().checked_sub(length as u64);
        self.remaining.set(remaining.ok_or_else(|| invalid("a header of the archive is too long"))?);
        Ok(length)
    }
}

/// Maximum size of the headers of one entry, in bytes. A path has at most 4 KiB.
const HEADERS_MAX: u64 = 64 << 10;

const READ_BYTES: usize = 64 << 10;
