//! Paths of fenced files: the file behind a name, and its directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tenure_platform::files::{directory_of, sync_directory};

use super::Error;

/// Returns the path of the file behind all symbolic links. The file need not exist.
pub(super) fn target(name: &Path) -> Result<PathBuf, Error> {
    // The system follows the links first. It rejects loops, and links that other users have placed in shared
    // directories.
    match fs::metadata(name) {
        Ok(_) => fs::canonicalize(name).map_err(failed("find", name)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let follow = |link: &PathBuf| Some(directory_of(link).join(fs::read_link(link).ok()?));
            let chain = std::iter::successors(Some(name.to_owned()), follow);
            Ok(chain.take(LINKS_MAX + 1).last().expect("it begins with the name"))
        }
        Err(error) => Err(failed("find", name)(error)),
    }
}

/// Syncs the directory of a file, which makes a new file name durable.
pub(super) fn sync_parent_directory(path: &Path) -> Result<(), Error> {
    let directory = directory_of(path);
    sync_directory(directory).map_err(failed("sync", directory))
}

/// Returns a function that adds the operation and the path to an error of the system.
pub(super) fn failed(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |cause| Error::Io { what, path, cause }
}

/// The number of links that Linux follows in one path.
const LINKS_MAX: usize = 40;
