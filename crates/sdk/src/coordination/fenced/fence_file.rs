//! The file `NAME.fence`, which stores the highest fencing token (`Fence`) of `NAME`. Writers lock it.
//!
//! Suppose that `current.json` is a symbolic link to `v2.json`. The token is stored in `v2.json.fence`, so it protects
//! the file under both names. It is also stored in `current.json.fence`, which still applies after the link has been
//! changed to point to another file.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use tenure_protocol::Fence;

use super::Error;
use super::paths::{failed, sync_parent_directory};

/// A fence file that is locked until it is dropped.
pub(super) struct FenceFile {
    path: PathBuf,
    file: fs::File,
    /// `None` if the file is new.
    fence: Option<Fence>,
    /// True if the fence was written and synced under this lock.
    is_durable: bool,
}

/// Locks the fence file of a name, and then the fence file of its target, the file to which its symbolic links lead.
/// All writers lock in this order.
pub(super) fn lock(name: &Path, target: &Path) -> Result<Vec<FenceFile>, Error> {
    let (name_path, target_path) = (fence_path(name), fence_path(target));
    let target_file = open(&target_path).map_err(failed("open", &target_path))?;
    let name_file = match open(&name_path) {
        // A second lock on the same file would wait for the first one.
        Ok(file) if identity(&file, &name_path)? == identity(&target_file, &target_path)? => None,
        Ok(file) => Some(file),
        // A link in a read-only directory gets no fence file. The target's fence file still protects the file.
        Err(error) if is_read_only(&error) && !name_path.exists() => None,
        Err(error) => return Err(failed("open", &name_path)(error)),
    };
    let files = name_file.map(|file| (name_path, file)).into_iter().chain([(target_path, target_file)]);
    files.map(|(path, file)| FenceFile::lock(path, file)).collect()
}

/// Returns the fence that is stored next to this name, without a lock.
pub(super) fn read(name: &Path) -> Result<Option<Fence>, Error> {
    let path = fence_path(name);
    match fs::File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => parse(&other.map_err(failed("read", &path))?, &path),
    }
}

impl FenceFile {
    fn lock(path: PathBuf, file: fs::File) -> Result<Self, Error> {
        file.lock().map_err(failed("lock", &path))?;
        Ok(Self { fence: parse(&file, &path)?, is_durable: false, path, file })
    }

    /// Returns the stored fence, if there is one.
    pub(super) fn fence(&self) -> Option<Fence> {
        self.fence
    }

    /// Stores a fence durably, unless the stored one is as high.
    pub(super) fn raise(&mut self, fence: Fence) -> Result<(), Error> {
        if self.fence >= Some(fence) { Ok(()) } else { self.store(fence) }
    }

    /// Makes a fencing token durable that this process has only read. Its writer may have been killed before the sync.
    /// Or the sync has failed, and then the kernel keeps the data in its cache, but does not try to write it again.
    pub(super) fn confirm(&mut self) -> Result<(), Error> {
        self.fence.filter(|_| !self.is_durable).map_or(Ok(()), |fence| self.store(fence))
    }

    fn store(&mut self, fence: Fence) -> Result<(), Error> {
        // The text has a fixed length and fits into one sector. So after a crash, the file contains the old fence or
        // the new one.
        let written = self.file.write_all_at(format!("{:020}\n", fence.0).as_bytes(), 0);
        written.and_then(|()| self.file.sync_all()).map_err(failed("write", &self.path))?;
        sync_parent_directory(&self.path)?;
        (self.fence, self.is_durable) = (Some(fence), true);
        Ok(())
    }
}

/// Reads the fence from an open file. An empty file was just created and has no fence.
fn parse(file: &fs::File, path: &Path) -> Result<Option<Fence>, Error> {
    let mut text = String::new();
    match file.take(TEXT_MAX).read_to_string(&mut text) {
        Ok(0) => Ok(None),
        Ok(_) => text.trim_end().parse().map(|number| Some(Fence(number))).map_err(|_| Error::Unreadable(path.into())),
        Err(error) if error.kind() == ErrorKind::InvalidData => Err(Error::Unreadable(path.into())),
        Err(error) => Err(failed("read", path)(error)),
    }
}

fn open(path: &Path) -> io::Result<fs::File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)
}

/// Returns the device and the inode of a file.
fn identity(file: &fs::File, path: &Path) -> Result<(u64, u64), Error> {
    file.metadata().map(|found| (found.dev(), found.ino())).map_err(failed("read", path))
}

fn is_read_only(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
}

/// Returns the path of the fence file for a name.
fn fence_path(name: &Path) -> PathBuf {
    let mut path = name.as_os_str().to_owned();
    path.push(".fence");
    path.into()
}

/// Maximum length of the text. A fence has twenty digits.
const TEXT_MAX: u64 = 64;
