//! The directories in which a node keeps the stored outputs of commands, and the ends of the logs of failed attempts.
//! The names of the files are their only index.
//!
//! There is one directory for each `OutputDir`: the node's own outputs, its copies of other nodes' outputs and of
//! uploads, spare files, and the logs of failed attempts.
//!
//! A *spare* file may be evicted when disk space is short. A *draft* is a file that is still being written, under a
//! temporary name. `OutputDir::all_for` returns the directories in which a given file can be.

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::PathBuf;
use std::sync::Once;
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::NamedTempFile;
use tenure_actors::store::spare::{DRAFT_PREFIX, Worth};
use tenure_platform::files::sync_directory;
use tenure_protocol::files::{FileId, OutputDir};

use super::temporary::TemporaryDirectory;

/// A file on the disk of this node.
#[derive(Clone, Debug)]
pub struct LocalFile {
    /// Its name.
    pub id: FileId,
    /// Its directory.
    pub dir: OutputDir,
    /// Its length.
    pub bytes: u64,
    /// The time since the file was written. For a copy, it counts from the writing of the original on the other node.
    pub age: Duration,
    /// Its path.
    pub path: PathBuf,
}

/// All output directories of a node. Each is created with its first file.
#[derive(Debug)]
pub(super) struct OutputDirs {
    data: Option<PathBuf>,
    /// The temporary directory that a node without a data directory uses instead.
    temporary: Mutex<Option<TemporaryDirectory>>,
    /// The output directories whose entries in the parent directory this process has synced.
    durable: Mutex<Vec<OutputDir>>,
    /// Ensures that the drafts of earlier processes are removed only once.
    old_drafts_cleared: Once,
}

impl OutputDirs {
    pub(super) fn new(data: Option<PathBuf>) -> Self {
        Self { data, temporary: Mutex::default(), durable: Mutex::default(), old_drafts_cleared: Once::new() }
    }

    /// Returns the parent of the output directories.
    pub(super) fn root(&self) -> io::Result<PathBuf> {
        let temporary = || self.temporary.lock().as_ref().map(|directory| directory.path().to_owned());
        self.data.clone().or_else(temporary).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn path(&self, dir: OutputDir, id: FileId) -> io::Result<PathBuf> {
        Ok(self.dir_path(dir)?.join(id.to_string()))
    }

    /// Lists the files of a directory, and skips the entries that cannot be read.
    pub(super) fn list(&self, dir: OutputDir) -> impl Iterator<Item = LocalFile> + Send + use<> {
        self.entries(dir).filter_map(move |entry| LocalFile::from_entry(&entry, dir))
    }

    /// Lists all files of a directory, or fails. A missing directory has no files.
    pub(super) fn list_all(&self, dir: OutputDir) -> io::Result<Vec<LocalFile>> {
        match self.dir_path(dir).and_then(fs::read_dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => {
                entries?.filter_map(|entry| entry.map(|it| LocalFile::from_entry(&it, dir)).transpose()).collect()
            }
        }
    }

    pub(super) fn find(&self, id: FileId) -> Option<LocalFile> {
        OutputDir::all_for(id).iter().find_map(|&dir| LocalFile::at(self.path(dir, id).ok()?, dir, id))
    }

    /// Opens a file for reading, in whichever directory has it.
    pub(super) fn open(&self, id: FileId) -> io::Result<(OutputDir, File)> {
        for &dir in OutputDir::all_for(id) {
            match File::open(self.path(dir, id)?) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                opened => return Ok((dir, opened?)),
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    /// Creates an output directory unless it exists, and returns its path.
    pub(super) fn create(&self, dir: OutputDir) -> io::Result<PathBuf> {
        // A data directory is not created again. If it was removed, the node stops.
        if self.data.is_none() {
            let mut temporary = self.temporary.lock();
            if temporary.as_ref().is_none_or(TemporaryDirectory::is_removed) {
                temporary.insert(TemporaryDirectory::new()?).warn_if_in_memory();
            }
        }
        let directory = self.dir_path(dir)?;
        match tenure_actors::store::create_private_directory(&directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => Ok(directory),
        }
    }

    /// Creates a draft: a temporary file that listings skip, and that is removed on drop unless it is persisted.
    pub(super) fn draft(&self, dir: OutputDir) -> io::Result<NamedTempFile> {
        self.clear_old_drafts();
        NamedTempFile::with_prefix_in(DRAFT_PREFIX, self.create(dir)?)
    }

    /// Removes the drafts of earlier processes.
    pub(super) fn clear_old_drafts(&self) {
        self.old_drafts_cleared.call_once(|| {
            let entries = OutputDir::ALL.into_iter().flat_map(|dir| self.entries(dir));
            for draft in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX)) {
                let _ = fs::remove_file(draft.path());
            }
        });
    }

    pub(super) fn remove_temporary(&self) {
        *self.temporary.lock() = None;
    }

    /// Returns true if the files outlive the process. Otherwise there is no need to sync them.
    pub(super) fn is_persistent(&self) -> bool {
        self.data.is_some()
    }

    /// Syncs an output directory, so that the names of its files are durable.
    pub(super) fn sync(&self, dir: OutputDir) -> io::Result<()> {
        sync_directory(&self.dir_path(dir)?)?;
        // The directory itself may be new, so its parent is synced, too, but only the first time.
        if !self.durable.lock().contains(&dir) {
            sync_directory(&self.root()?)?;
            self.durable.lock().push(dir);
        }
        Ok(())
    }

    fn entries(&self, dir: OutputDir) -> impl Iterator<Item = DirEntry> + Send + use<> {
        self.dir_path(dir).and_then(fs::read_dir).into_iter().flatten().flatten()
    }

    fn dir_path(&self, dir: OutputDir) -> io::Result<PathBuf> {
        Ok(self.root()?.join(eviction_class(dir).folder()))
    }
}

/// Returns the eviction class of a directory, which also determines the directory's name.
fn eviction_class(dir: OutputDir) -> Worth {
    match dir {
        OutputDir::Own => Worth::Output,
        OutputDir::Copies => Worth::Copy,
        OutputDir::Spare => Worth::SpareOutput,
        OutputDir::FailedLogs => Worth::FailedLog,
    }
}

impl LocalFile {
    fn from_entry(entry: &DirEntry, dir: OutputDir) -> Option<Self> {
        let id = FileId::parse(entry.file_name().to_str()?).filter(|id| OutputDir::all_for(*id).contains(&dir))?;
        Self::at(entry.path(), dir, id)
    }

    fn at(path: PathBuf, dir: OutputDir, id: FileId) -> Option<Self> {
        let metadata = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        Some(Self {
            id,
            dir,
            bytes: metadata.len(),
            age: metadata.modified().ok()?.elapsed().unwrap_or_default(),
            path,
        })
    }
}
