//! Adjusts the modification times of source files, so that `make` notices edits that were made while a command ran.
//!
//! A *source* is a local file that was sent with `--send`, and a *result* is a file that the command has returned. A
//! result gets the time of its arrival, so it is newer than anything that was made from its previous version. That also
//! makes it newer than a source that was edited while the command ran. `make` would then consider the result up to
//! date, although it was built from the old source. So such sources are touched after the results have arrived. They
//! keep their order among themselves.
//!
//! # Invariants
//!
//! * No file outside the destination is touched, because the paths of the sources come from a node.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use sdk::handler::tarball::{ChangedFile, SentTree, StagedFile, Staging, modified_ns, touch_after};

use super::NAMES_MAX;

/// The sent trees whose results have arrived since the last search for changed files.
#[derive(Default)]
pub(super) struct Dating {
    trees: HashSet<SentTree>,
    /// The time of the newest result, in nanoseconds since 1970.
    newest_ns: u64,
    /// The files that this process has written. They are recognized under any name, and without being read.
    written: HashSet<FileVersion>,
    /// The time before which no further search begins. Many input lines of `tenure map` may share a large directory
    /// tree, and searching it after each result would take too long.
    paused_until: Option<Instant>,
}

/// The device, the inode and the modification time of a file.
type FileVersion = (u64, u64, u64);

impl Dating {
    /// Notes that these files of an archive have been written.
    pub(super) fn add<'a>(&mut self, staging: &Staging, root: &Path, files: impl Iterator<Item = &'a StagedFile>) {
        self.trees.extend(staging.sent_trees().iter().cloned());
        self.newest_ns = self.newest_ns.max(staging.arrival_ns());
        if self.written.len() >= NAMES_MAX {
            self.written.clear();
        }
        self.written.extend(files.filter_map(|file| version_of(&root.join(&file.name))));
    }

    /// Returns true if the pause after the last search for changed files has ended.
    pub(super) fn is_due(&self) -> bool {
        self.paused_until.is_none_or(|time| time <= Instant::now())
    }

    /// Makes the changed files newer than the results, except for those that are results themselves. Returns the
    /// outcome for each file, and for each tree that cannot be listed. A file outside `root` gets an error.
    pub(super) fn touch_changed(
        &mut self,
        root: &Path,
        is_result: impl Fn(&ChangedFile) -> bool,
    ) -> Vec<(PathBuf, io::Result<()>)> {
        let (began, mut changed, mut outcomes) = (Instant::now(), BTreeSet::<ChangedFile>::new(), Vec::new());
        for tree in self.trees.drain() {
            match tree.changed_files(root) {
                Ok(files) => changed.extend(files),
                Err(error) => outcomes.push((tree.path().join("."), Err(error))),
            }
        }
        let mut time_ns = self.newest_ns;
        for file in changed.into_iter().filter(|file| file.modified_ns <= self.newest_ns) {
            let path = root.join(&file.path);
            if version_of(&path).is_some_and(|version| !self.written.contains(&version)) && !is_result(&file) {
                let touched = resolve_inside(root, &path).and_then(|path| touch_after(&path, time_ns));
                outcomes.push((file.path, touched.map(|new_ns| time_ns = new_ns)));
            }
        }
        self.paused_until = Some(Instant::now() + began.elapsed() * PAUSE_FACTOR);
        outcomes
    }
}

/// Resolves the symbolic links and the `..` in a path. Fails if the result is not below `root`.
fn resolve_inside(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let resolved = path.canonicalize()?;
    if resolved.starts_with(root.canonicalize()?) { Ok(resolved) } else { Err(io::ErrorKind::PermissionDenied.into()) }
}

fn version_of(path: &Path) -> Option<FileVersion> {
    path.metadata().ok().map(|found| (found.dev(), found.ino(), modified_ns(&found)))
}

/// The pause after a search is this multiple of its duration, which bounds the share of the time that searches take.
const PAUSE_FACTOR: u32 = 20;
