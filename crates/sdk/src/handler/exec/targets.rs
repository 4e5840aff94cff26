//! The targets of a command: files that are removed if the command is interrupted after it has changed them.
//!
//! Suppose that make runs a recipe on another machine with `tenure run`, and the user presses Ctrl-C. Make removes the
//! half-written target, because the next build would mistake it for a finished file. But the remote command may still
//! be running, and write the file again. So the file must also be removed after the command has stopped.
//!
//! Both the node and the client remove the targets, because either of them may die.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Files with their states before the command started. All methods block.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct TargetFiles(Vec<(PathBuf, Option<TargetStamp>)>);

/// The inode, the size, and the seconds and nanoseconds of the modification time of a regular file.
type TargetStamp = (u64, u64, i64, i64);

impl TargetFiles {
    /// Records the present states of these files.
    pub fn watch(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        Self(paths.into_iter().map(|path| (path.clone(), fresh_stamp(&path))).collect())
    }

    /// Makes the changes by other machines visible to the programs of this machine. Reading the stamps does that as a
    /// side effect, because it refreshes the cache of an NFS client.
    pub fn refresh(&self) {
        for (path, _) in &self.0 {
            fresh_stamp(path);
        }
    }

    /// Removes the regular files that were created or changed. Returns a message about each of them.
    pub fn remove_changed(&self) -> Vec<String> {
        let changed = self.0.iter().filter(|(path, before)| fresh_stamp(path).is_some_and(|now| Some(now) != *before));
        let remove = |(path, _): &(PathBuf, _)| {
            let name = tenure_api::escaping::line(&path.to_string_lossy()).to_string();
            match fs::remove_file(path) {
                Ok(()) => format!("removed `{name}`, because the command was interrupted"),
                Err(error) => format!("`{name}` may be incomplete, but cannot be removed: {error}"),
            }
        };
        changed.map(remove).collect()
    }
}

/// The targets of a command on its node. If this is dropped before [`Self::settle`] was called, the command was killed
/// or its start was abandoned, so the changed targets are removed.
#[derive(Debug, Default)]
pub(super) struct OpenTargets(pub(super) TargetFiles);

impl OpenTargets {
    /// Removes the changed targets if the command was interrupted. Returns a message about each of them.
    pub(super) async fn settle(&mut self, is_interrupted: bool) -> Vec<String> {
        let targets = std::mem::take(&mut self.0);
        if targets.0.is_empty() || !is_interrupted {
            return Vec::new();
        }
        tokio::task::spawn_blocking(move || targets.remove_changed()).await.unwrap_or_default()
    }
}

impl Drop for OpenTargets {
    fn drop(&mut self) {
        let targets = std::mem::take(&mut self.0);
        if !targets.0.is_empty() {
            // A file server may block the removal, and this thread supervises other commands.
            drop(std::thread::Builder::new().spawn(move || targets.remove_changed()));
        }
    }
}

/// Returns the state of a regular file on its file server, bypassing the client's cache.
///
/// An NFS client caches attributes and missing names, but asks the server whenever a file or directory is opened
/// (close-to-open consistency in nfs(5)). The directories come first, from the top, because each may be new.
fn fresh_stamp(path: &Path) -> Option<TargetStamp> {
    for directory in Vec::from_iter(path.ancestors().skip(1)).into_iter().rev() {
        drop(fs::read_dir(Path::new(".").join(directory)));
    }
    // Opening a pipe would block.
    let cached = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    let found = File::open(path).and_then(|file| file.metadata()).unwrap_or(cached);
    Some((found.ino(), found.len(), found.mtime(), found.mtime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_were_created_or_changed_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["new", "changed", "unchanged", "directory", "missing"].map(|name| folder.path().join(name));
        let [new, changed, unchanged, directory, _] = &paths;
        fs::write(changed, "a").and_then(|()| fs::write(unchanged, "a")).unwrap();
        let targets = TargetFiles::watch(paths.clone());
        fs::write(new, "").and_then(|()| fs::write(changed, "ab")).and_then(|()| fs::create_dir(directory)).unwrap();
        assert_eq!(targets.remove_changed().len(), 2);
        assert_eq!(paths.map(|path| path.exists()), [false, false, true, true, false]);
    }
}
