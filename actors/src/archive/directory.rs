//! The files of the archive in the data directory. Those without a guarantee are in a directory of their own, from
//! which the node deletes when its disk is short of space.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::archive::{FileName, ReadError, Shelf, Tier};

use crate::store::spare::{self, ARCHIVE, Shortage, Worth};

/// The archive of one node.
pub(crate) struct Directory {
    data: PathBuf,
}

impl Directory {
    pub(crate) fn new(data: &Path) -> Self {
        Self { data: data.to_owned() }
    }

    fn of(&self, tier: Tier) -> PathBuf {
        self.data.join(if tier == Tier::Guaranteed { ARCHIVE } else { Worth::OldResults.folder() })
    }

    fn path(&self, file: FileName, tier: Tier) -> PathBuf {
        self.of(tier).join(file.to_string())
    }

    /// Returns the directory of a tier, and creates it durably if it is missing.
    fn create(&self, tier: Tier) -> io::Result<PathBuf> {
        let directory = self.of(tier);
        if !directory.is_dir() {
            DirBuilder::new().mode(0o700).create(&directory)?;
            sync(&self.data)?;
        }
        Ok(directory)
    }

    /// Writes a file under another name first, so that every file with a proper name is whole.
    fn write_durably(&self, file: FileName, tier: Tier, content: &[u8]) -> io::Result<()> {
        let directory = self.create(tier)?;
        let path = directory.join(DRAFT);
        let mut draft = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        let written = draft.write_all(content).and_then(|()| draft.sync_data());
        written
            .and_then(|()| fs::rename(&path, self.path(file, tier)))
            .inspect_err(|_| drop(fs::remove_file(&path)))?;
        sync(&directory)
    }
}

impl Shelf for Directory {
    fn list(&mut self) -> Vec<(FileName, Tier)> {
        let mut files = Vec::new();
        for tier in [Tier::Spare, Tier::Guaranteed] {
            let _ = fs::remove_file(self.of(tier).join(DRAFT));
            let entries = fs::read_dir(self.of(tier)).into_iter().flatten().flatten();
            files.extend(entries.filter_map(|entry| Some((FileName::parse(entry.file_name().to_str()?)?, tier))));
        }
        files
    }

    fn write(&mut self, file: FileName, tier: Tier, content: &[u8], is_replacement: bool) -> Result<(), String> {
        let up_to = if tier == Tier::Guaranteed { Worth::History } else { Worth::OldResults };
        if !is_replacement && !spare::make_room(&self.data, content.len() as u64, up_to) {
            return Err(format!("the disk of {} is full, apart from the reserve for the log", self.data.display()));
        }
        self.write_durably(file, tier, content).map_err(|error| words("write", &self.path(file, tier), &error))
    }

    fn read(&mut self, file: FileName, tier: Tier, offset: u64, len: usize) -> Result<Bytes, ReadError> {
        let path = self.path(file, tier);
        let read = File::open(&path).and_then(|mut file| {
            let len = file.metadata()?.len().saturating_sub(offset).min(len as u64);
            let mut content = vec![0; len as usize];
            file.seek(SeekFrom::Start(offset))?;
            file.read_exact(&mut content).map(|()| content.into())
        });
        read.map_err(|error| read_error("read", &path, &error))
    }

    fn shift(&mut self, file: FileName, to: Tier) -> Result<(), ReadError> {
        let from = self.path(file, to.other());
        let moved = self.create(to).and_then(|_| fs::rename(&from, self.path(file, to)));
        moved.map_err(|error| read_error("move", &from, &error))
    }

    fn remove(&mut self, file: FileName, tier: Tier) -> Result<(), String> {
        let path = self.path(file, tier);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(words("remove", &path, &error)),
            _ => Ok(()),
        }
    }

    fn has_spare_room(&mut self) -> bool {
        !Shortage::of(&self.data, 3 * spare::headroom(&self.data)).exists()
    }
}

pub(crate) fn is_archive_file(name: &str) -> bool {
    FileName::parse(name).is_some()
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn read_error(doing: &str, path: &Path, error: &io::Error) -> ReadError {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => ReadError::Missing,
        // A bad sector gives this error.
        _ if error.raw_os_error() == Some(nix::errno::Errno::EIO as i32) => ReadError::Damaged,
        _ => ReadError::Failed(words(doing, path, error)),
    }
}

fn words(doing: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {doing} {}: {error}", path.display())
}

/// The name of a file that is not whole yet.
const DRAFT: &str = "draft";
