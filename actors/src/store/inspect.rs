//! Inspection of a data directory without starting a node, as `tenure doctor` needs it. It changes nothing in the
//! directory.

use std::path::Path;

use super::StoreError;
use super::disk::{self, FILE, JOURNAL};
use super::locked_directory;

/// The log in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredLog {
    /// There is no log.
    Nothing,
    /// A log of this format, which this build reads.
    Format(u32),
    /// A log whose format is not known. Its node was killed, or the file is damaged. The next start checks it.
    Unknown,
}

/// Returns the kind of log in the data directory `path`. The directory need not exist.
///
/// The files are locked while they are read, for some milliseconds. A node that starts in this time finds them in use.
///
/// # Errors
///
/// [`StoreError::InUse`] if a process uses the directory. [`StoreError::Format`] or [`StoreError::Engine`] if a later
/// release wrote the log. Other errors if the log is missing beside its journal, or if a file cannot be read.
pub fn inspect(path: &Path) -> Result<StoredLog, StoreError> {
    locked_directory::check_unused(path)?;
    let log = path.join(FILE);
    let exists = log.try_exists().map_err(|cause| StoreError::io("open", &log, cause))?;
    disk::check_journal(&path.join(JOURNAL), &log, exists)?;
    if !exists {
        return Ok(StoredLog::Nothing);
    }
    Ok(disk::read_format(&log)?.map_or(StoredLog::Unknown, StoredLog::Format))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tenure_protocol::NodeId;
    use tenure_protocol::version::Version;

    use super::super::{DiskStore, LogStore as _, StoreChange, tables};
    use super::*;

    #[test]
    fn a_directory_tells_its_format_unless_a_node_uses_it() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("missing");
        assert_eq!(inspect(&missing).unwrap(), StoredLog::Nothing);
        assert!(!missing.exists(), "nothing was created");

        let mut store = DiskStore::open(directory.path(), 1, NodeId(7)).unwrap();
        let own = std::process::id();
        assert_matches!(inspect(directory.path()), Err(StoreError::InUse { pid: Some(pid), .. }) if pid == own);
        store.load().unwrap();
        drop(store);
        assert_eq!(inspect(directory.path()).unwrap(), StoredLog::Format(tables::FORMAT));

        let mut store = DiskStore::open(directory.path(), 1, NodeId(7)).unwrap();
        store.commit(&[StoreChange::Version(Version::NEWEST.next())]).unwrap();
        drop(store);
        let newer = tables::NEWEST_FORMAT + 1;
        assert_matches!(inspect(directory.path()), Err(StoreError::Format { found, .. }) if found == newer);
    }
}
