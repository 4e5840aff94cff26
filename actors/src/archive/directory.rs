//! The files of the archive in the data directory.
//!
//! The archiver, a state machine, decides which files to write, read and remove. This is the disk on which it does so.
//!
//! The directory has a lock of its own, because it may be a symbolic link to another disk, which a copy of the data
//! directory shares with the original.
//!
//! Each file holds one *bundle*, a group of archived tasks. Its `FileName` has the bundle's number, a digest and the
//! number of tasks. The `Catalog`, a part of the replicated state, lists the files that should exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tenure_platform::files::{Draft, PRIVATE, sync_directory};
use tenure_protocol::archive::{ArchiveDisk, ArchiveSpace, BundleContents, Catalog, DiskDemand, FileName, ReadError};

use super::budget::{DiskBudget, has_own_disk};
use crate::store::create_private_directory;
use crate::store::spare::ARCHIVE;

/// The archive of one node.
pub(crate) struct ArchiveDirectory {
    /// The node's data directory. The archive is its subdirectory `ARCHIVE`.
    data: PathBuf,
    /// The size of each file, in bytes.
    sizes: BTreeMap<FileName, u64>,
    /// Computes how much disk space the archive may take.
    budget: DiskBudget,
    /// The open directory, which holds the lock.
    lock: Option<File>,
}

impl ArchiveDirectory {
    pub(crate) fn new(data: &Path) -> Self {
        Self { data: data.to_owned(), sizes: BTreeMap::new(), budget: DiskBudget::default(), lock: None }
    }

    fn path(&self, file: FileName) -> PathBuf {
        self.data.join(ARCHIVE).join(file.to_string())
    }

    /// Returns the locked directory, and creates it durably if it is missing.
    fn create(&mut self) -> io::Result<PathBuf> {
        let directory = self.data.join(ARCHIVE);
        if !directory.is_dir() {
            create_private_directory(&directory)?;
            sync_directory(&self.data)?;
            self.lock = None;
        }
        self.lock().map(|()| directory)
    }

    /// Locks the directory, if it exists.
    fn lock(&mut self) -> io::Result<()> {
        let path = self.data.join(ARCHIVE);
        if self.lock.is_none() && path.is_dir() {
            let directory = File::open(path)?;
            // Other errors come from network file systems that cannot lock a directory.
            if matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) {
                return Err(io::Error::other("another node uses this directory"));
            }
            self.lock = Some(directory);
        }
        Ok(())
    }

    /// Writes a file under a temporary name and then renames it, so that every file with a final name is complete.
    fn write_durably(&mut self, file: FileName, content: &[u8]) -> io::Result<()> {
        let mut draft = Draft::at(self.create()?.join(DRAFT), PRIVATE)?;
        draft.write_all(content)?;
        draft.replace_durably(&self.path(file))
    }

    /// Moves the files from the directory [`OLD_RESULTS`] into the archive. Release 0.10.0 put files there when their
    /// retention periods had passed.
    fn merge_old_results(&mut self) -> io::Result<()> {
        let old = self.data.join(OLD_RESULTS);
        let files = files_in(&old)?;
        for (file, path) in &files {
            self.create()?;
            match fs::rename(path, self.path(*file)) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    self.write_durably(*file, &fs::read(path)?).and_then(|()| fs::remove_file(path))?;
                }
                moved => moved?,
            }
        }
        if !files.is_empty() {
            sync_directory(&self.data.join(ARCHIVE))?;
        }
        // The directory stays if it contains files of another program.
        let _ = fs::remove_file(old.join(DRAFT));
        let _ = fs::remove_dir(old);
        Ok(())
    }
}

impl ArchiveDisk for ArchiveDirectory {
    fn list(&mut self) -> Result<Vec<FileName>, String> {
        let directory = self.data.join(ARCHIVE);
        self.lock().map_err(|error| error_message("open", &directory, &error))?;
        let _ = fs::remove_file(directory.join(DRAFT));
        self.merge_old_results()
            .map_err(|error| error_message("move the files of", &self.data.join(OLD_RESULTS), &error))?;
        let files = files_in(&directory).map_err(|error| error_message("list", &directory, &error))?;
        let size = |path| fs::metadata(path).map_or(0, |about| about.len());
        self.sizes = files.into_iter().map(|(file, path)| (file, size(path))).collect();
        Ok(self.sizes.keys().copied().collect())
    }

    fn write(&mut self, file: FileName, content: &[u8], is_replacement: bool) -> Result<(), String> {
        let len = content.len() as u64;
        // Part of the disk is reserved for the replicated log, and a new file must leave that reserve free. The check
        // is skipped for a file that replaces another one, and for an archive on a separate disk.
        if !is_replacement && !has_own_disk(&self.data) && !self.budget.make_room(&self.data, len) {
            return Err(format!("the disk of {} is full, apart from the reserve for the log", self.data.display()));
        }
        self.write_durably(file, content).map_err(|error| error_message("write", &self.path(file), &error))?;
        self.sizes.insert(file, len);
        Ok(())
    }

    fn read(&mut self, file: FileName, offset: u64, len: usize) -> Result<Bytes, ReadError> {
        read(&self.path(file), offset, len)
    }

    fn remove(&mut self, file: FileName) -> Result<(), String> {
        let path = self.path(file);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(error_message("remove", &path, &error));
            }
            _ => self.sizes.remove(&file),
        };
        Ok(())
    }

    fn space(&mut self, demand: DiskDemand) -> ArchiveSpace {
        let used = self.sizes.values().sum();
        ArchiveSpace { used, budget: self.budget.measure(&self.data, used, demand) }
    }
}

/// Reads all files of the archive in a data directory, and returns the number of the catalog's tasks that they lack.
/// Changes nothing.
pub(crate) fn count_missing_results(data: &Path, catalog: &Catalog) -> Result<u64, String> {
    let mut paths = BTreeMap::new();
    for directory in [ARCHIVE, OLD_RESULTS].map(|name| data.join(name)) {
        paths.extend(files_in(&directory).map_err(|error| error_message("list", &directory, &error))?);
    }
    let mut missing = 0;
    for listed in catalog.stored_files() {
        let mut found = BTreeSet::new();
        // A node combines all files with the same bundle and digest, whatever numbers of tasks their names have.
        for (name, path) in paths.range(FileName { tasks: 0, ..listed }..=FileName { tasks: u32::MAX, ..listed }) {
            match BundleContents::read(*name, &mut |offset, len| read(path, offset, len)) {
                Ok(contents) => found.extend(contents.intact_tasks()),
                Err(ReadError::Failed(why)) => return Err(why),
                Err(ReadError::Missing | ReadError::Damaged) => {}
            }
        }
        found.retain(|task| catalog.bundle_of(*task).is_some_and(|bundle| bundle.number() == listed.bundle));
        missing += u64::from(listed.tasks).saturating_sub(found.len() as u64);
    }
    Ok(missing)
}

/// Returns the files of the archive in a directory. Only a directory that does not exist counts as empty.
fn files_in(directory: &Path) -> io::Result<Vec<(FileName, PathBuf)>> {
    let entries = match fs::read_dir(directory) {
        // A symbolic link whose target is missing means that another disk is not mounted.
        Err(error) if error.kind() == io::ErrorKind::NotFound && !directory.is_symlink() => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let named = |entry: &fs::DirEntry| Some((FileName::parse(entry.file_name().to_str()?)?, entry.path()));
    Ok(entries.iter().filter_map(named).collect())
}

fn read(path: &Path, offset: u64, len: usize) -> Result<Bytes, ReadError> {
    let read = File::open(path).and_then(|mut file| {
        let len = file.metadata()?.len().saturating_sub(offset).min(len as u64);
        let mut content = vec![0; len as usize];
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(&mut content).map(|()| content.into())
    });
    read.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => ReadError::Missing,
        // A bad sector gives this error.
        _ if error.raw_os_error() == Some(nix::errno::Errno::EIO as i32) => ReadError::Damaged,
        _ => ReadError::Failed(error_message("read", path, &error)),
    })
}

fn error_message(doing: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {doing} {}: {error}", path.display())
}

/// The temporary name of a file that is still being written.
const DRAFT: &str = "draft";

/// The second directory of release 0.10.0.
const OLD_RESULTS: &str = "old-results";

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: FileName = FileName { bundle: 7, digest: 0xfeed, tasks: 3 };

    #[test]
    fn the_old_results_of_the_previous_release_join_the_archive() {
        let data = tempfile::tempdir().unwrap();
        let old = data.path().join(OLD_RESULTS);
        fs::create_dir(&old).and_then(|()| fs::write(old.join(FILE.to_string()), "content")).unwrap();
        let mut directory = ArchiveDirectory::new(data.path());
        assert_eq!(directory.list(), Ok(vec![FILE]));
        assert_eq!(directory.read(FILE, 0, 100), Ok("content".into()));
        assert_eq!(directory.space(DiskDemand::default()).used, 7);
        assert!(!old.exists());
    }

    #[test]
    fn a_copy_of_a_data_directory_cannot_use_the_archive_of_the_running_original() {
        let [original, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut running = ArchiveDirectory::new(original.path());
        running.write(FILE, b"content", true).unwrap();
        std::os::unix::fs::symlink(original.path().join(ARCHIVE), copy.path().join(ARCHIVE)).unwrap();
        assert!(ArchiveDirectory::new(copy.path()).list().unwrap_err().ends_with("another node uses this directory"));
    }

    #[test]
    fn a_directory_that_cannot_be_listed_is_not_empty() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(ArchiveDirectory::new(data.path()).list(), Ok(Vec::new()));
        std::os::unix::fs::symlink("unmounted", data.path().join(ARCHIVE)).unwrap();
        assert!(ArchiveDirectory::new(data.path()).list().unwrap_err().starts_with("cannot list"));
    }
}
