//! Adjusts the modification times of source files, so that `make` notices edits that were made while a command ran.
//!
//! A *source* is a local file that was sent with `--send`, and a *result* is a file that the command has returned. A
//! result gets the time of its arrival, so it is newer than anything that was made from its previous version. That also
//! makes it newer than a source that was edited while the command ran. `make` would then consider the result up to
//! date, although it was built from the old source. So such sources are touched after the results have arrived. They
//! keep their order among themselves. A rule of a makefile may also depend on a directory, so a directory that has
//! gained or lost an entry is touched too.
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
    /// The files that this process has written, and their directories. They are recognized under any name, and without
    /// being read.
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
        // `written` mainly saves reading: `touch_changed` also recognizes a result by its content, with `is_result`. A
        // result that both have forgotten is touched like a source. No file's content depends on this.
        if self.written.len() >= NAMES_MAX {
            self.written.clear();
        }
        let names = HashSet::<&Path>::from_iter(files.flat_map(|file| file.name.ancestors()));
        self.written.extend(names.into_iter().filter_map(|name| version_of(&root.join(name))));
    }

    /// Returns true if the pause after the last search for changed files has ended.
    pub(super) fn is_due(&self) -> bool {
        self.paused_until.is_none_or(|time| time <= Instant::now())
    }

    /// Makes the changed files and directories newer than the results, except for the results themselves. Returns the
    /// outcome for each path, and for each tree that cannot be listed. A path outside `root` gets an error.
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
        let sources = self.sources_to_touch(root, &changed, is_result);
        let mut time_ns = self.newest_ns;
        for (_, name) in sources {
            let touched = resolve_inside(root, &root.join(&name)).and_then(|path| touch_after(&path, time_ns));
            outcomes.push((name, touched.map(|new_ns| time_ns = new_ns)));
        }
        self.paused_until = Some(Instant::now() + began.elapsed() * PAUSE_FACTOR);
        outcomes
    }

    /// Returns the sources among the changed files, and the directories to which they were added, each with its rank.
    fn sources_to_touch(
        &self,
        root: &Path,
        changed: &BTreeSet<ChangedFile>,
        is_result: impl Fn(&ChangedFile) -> bool,
    ) -> BTreeSet<(u64, PathBuf)> {
        let is_source = |file: &ChangedFile| {
            let path = root.join(&file.path);
            path.is_dir() || (self.is_written_by_others(&path) && !is_result(file))
        };
        let mut sources = BTreeSet::new();
        for file in changed.iter().filter(|file| file.modified_ns <= self.newest_ns && is_source(file)) {
            // The time of `root` needs no change, because every fetch writes to that directory.
            let directory = file.added_to.as_ref().filter(|name| !name.as_os_str().is_empty());
            for name in [&file.path].into_iter().chain(directory) {
                sources.extend(self.rank_of(&root.join(name)).map(|rank| (rank, name.clone())));
            }
        }
        sources
    }

    /// Returns true if a file exists, and this process does not remember writing its present version.
    fn is_written_by_others(&self, path: &Path) -> bool {
        version_of(path).is_some_and(|version| !self.written.contains(&version))
    }

    /// Returns the number by which a source is sorted for touching, which is usually its modification time. Returns
    /// `None` if the source is missing, or is already newer than the results.
    ///
    /// A directory that has received results has lost its own time. It comes first, because `make` may build it from
    /// the other sources, and must then find it older than they are.
    fn rank_of(&self, path: &Path) -> Option<u64> {
        let version @ (_, _, time_ns) = version_of(path)?;
        (time_ns <= self.newest_ns).then(|| if self.written.contains(&version) { 0 } else { time_ns })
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
