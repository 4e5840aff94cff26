//! Notices that a file has changed, for clients that run for a long time and get no signal to read it again.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// A file with the version of it that was read last.
#[derive(Debug)]
pub struct FileStamp {
    path: PathBuf,
    seen: Mutex<Option<FileVersion>>,
}

/// The inode of a file, its length, and the time of its last change in seconds and nanoseconds.
type FileVersion = (u64, u64, i64, i64);

impl FileStamp {
    /// Notes the present version of a file. The caller reads the file afterwards, so that it misses no change.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        // The process may change its directory later.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Self { seen: Mutex::new(version(&path)), path }
    }

    /// Calls `read` if the file has changed since the last call. Other callers wait until it returns. A file that is
    /// missing does not count as changed. A pipe never does either, because it can be read only once.
    pub fn if_changed(&self, read: impl FnOnce(&Path)) {
        let mut seen = self.seen.lock();
        let now = version(&self.path);
        if now.is_some() && now != *seen {
            *seen = now;
            read(&self.path);
        }
    }
}

fn version(path: &Path) -> Option<FileVersion> {
    let file = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
    Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}
