//! Adjusts the modification times of source files, so that `make` notices edits that were made while a command ran.
//!
//! A *source* is a local file that was sent with `--send`, and a *result* is a file that the command has returned. A
//! result gets the time of its arrival, so it is newer than anything that was made from its previous version. But that
//! can hide an edit:
//!
//! ```text
//! 10:00  main.c is sent, and the command starts
//! 10:01  the user edits main.c
//! 10:02  main.o arrives; it was built from the old main.c, but `make` would consider it up to date
//! ```
//!
//! So the changed sources are touched after the results have arrived. They keep their order among themselves. A rule of
//! a makefile may also depend on a directory, so a directory that has gained or lost an entry is touched too.
//!
//! The results of a command arrive as one tar file. It also describes the *sent trees*, the files and directories that
//! the command had received, so that they can be searched for changes. The caller is `Destination`, which unpacks the
//! results into the directory `root`.
//!
//! Many input lines of `tenure map` may share a large directory tree, and searching it for changes after each result
//! would take too long. So a pause follows each search, and `Destination` makes these calls:
//!
//! 1. It calls `note_results` when it has written the files of a tar file.
//! 2. If `is_search_due`, it calls `search_and_touch`. Otherwise it calls `touch_known_sources`, which only touches the
//!    sources that the last search has found.
//! 3. It makes up for a postponed search when the pause has ended (see `search_timer.rs`), or when it is dropped.
//!
//! # Invariants
//!
//! * No file outside the destination is touched. The paths of the sources come from a node and could lead anywhere, so
//!   `resolve_inside` checks each path first.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use sdk::handler::tarball::{ChangedFile, SentTree, StagedFile, Staging, modified_ns, touch_after};

use super::NAMES_MAX;

/// Finds the sources that have changed since they were sent, and makes them newer than the results.
#[derive(Default)]
pub(super) struct SourceToucher {
    /// The sent trees whose results have arrived since the last search for changed files.
    trees: HashSet<SentTree>,
    /// The time of the newest result, in nanoseconds since 1970.
    newest_ns: u64,
    /// The results that this process has written, and the directories above them, each with its path below `root`. They
    /// may lie inside a sent tree, and a search must not take them for edited sources. The key identifies such a file
    /// under any of its names, and stops matching as soon as the user edits it.
    written: HashMap<FileVersion, PathBuf>,
    /// The number of entries of `written` that were left after the outdated ones were last removed.
    written_after_pruning: usize,
    /// The changed sources that the last search has found, unless they are too many to touch after each result.
    sources: BTreeSet<PathBuf>,
    /// The time before which no further search begins.
    paused_until: Option<Instant>,
}

/// The device, the inode and the modification time of a file.
type FileVersion = (u64, u64, u64);

impl SourceToucher {
    /// Notes that these results have been written below `root`. `staging` is the unpacked tar file that they came in.
    pub(super) fn note_results<'a>(
        &mut self,
        staging: &Staging,
        root: &Path,
        files: impl Iterator<Item = &'a StagedFile>,
    ) {
        self.trees.extend(staging.sent_trees().iter().cloned());
        self.newest_ns = self.newest_ns.max(staging.arrival_ns());
        // The results are remembered only for the search in sent trees.
        if staging.sent_trees().is_empty() {
            return;
        }
        for name in HashSet::<&Path>::from_iter(files.flat_map(|file| file.name.ancestors())) {
            self.written.extend(version_of(&root.join(name)).map(|version| (version, name.to_owned())));
        }
        // A run may be endless, so the versions that no longer exist are forgotten when the table is large. It must
        // also have doubled since the last time, or every result could cause a scan of all files.
        if self.written.len() >= NAMES_MAX.max(2 * self.written_after_pruning) {
            self.prune(root);
        }
    }

    fn prune(&mut self, root: &Path) {
        self.written.retain(|version, name| version_of(&root.join(name)) == Some(*version));
        self.written_after_pruning = self.written.len();
    }

    /// Returns true if the pause after the last search for changed files has ended.
    pub(super) fn is_search_due(&self) -> bool {
        self.paused_until.is_none_or(|time| time <= Instant::now())
    }

    /// Replaces the end of the pause, so that a test does not depend on the duration of a search.
    #[cfg(test)]
    pub(super) fn pause_until(&mut self, time: Option<Instant>) {
        self.paused_until = time;
    }

    /// Makes the changed files and directories newer than the results, except for the results themselves. Returns the
    /// outcome for each path, and for each tree that cannot be listed. A path outside `root` gets an error.
    pub(super) fn search_and_touch(
        &mut self,
        root: &Path,
        is_result: impl Fn(&ChangedFile) -> bool,
    ) -> Vec<(PathBuf, io::Result<()>)> {
        let (began, mut changed, mut outcomes) = (Instant::now(), BTreeSet::<ChangedFile>::new(), Vec::new());
        // Collect the files that differ from the trees as they were sent.
        for tree in self.trees.drain() {
            match tree.changed_files(root) {
                Ok(files) => changed.extend(files),
                Err(error) => outcomes.push((tree.path().join("."), Err(error))),
            }
        }

        // Touch the sources among them, and remember these for the results that arrive during the pause.
        self.sources = self.sources_among(root, &changed, is_result);
        outcomes.extend(self.touch_known_sources(root));
        if self.sources.len() > RETOUCHED_MAX {
            self.sources.clear();
        }
        self.paused_until = Some(Instant::now() + began.elapsed() * PAUSE_FACTOR);
        outcomes
    }

    /// Makes the sources that the last search has found newer than the results, and returns the outcome for each path.
    pub(super) fn touch_known_sources(&self, root: &Path) -> Vec<(PathBuf, io::Result<()>)> {
        // Sort the sources that need touching, the oldest first.
        let mut ranked = BTreeSet::new();
        for name in &self.sources {
            let path = root.join(name);
            // A result may have replaced the source since the search.
            if path.is_dir() || self.is_written_by_others(&path) {
                ranked.extend(self.rank_of(&path).map(|rank| (rank, name.clone())));
            }
        }

        let (mut time_ns, mut outcomes) = (self.newest_ns, Vec::new());
        for (_, name) in ranked {
            let touched = resolve_inside(root, &root.join(&name)).and_then(|path| touch_after(&path, time_ns));
            // Each source gets a later time than the previous one, so they keep their order.
            outcomes.push((name, touched.map(|new_ns| time_ns = new_ns)));
        }
        outcomes
    }

    /// Returns the sources among the changed files, and the directories to which they were added.
    fn sources_among(
        &self,
        root: &Path,
        changed: &BTreeSet<ChangedFile>,
        is_result: impl Fn(&ChangedFile) -> bool,
    ) -> BTreeSet<PathBuf> {
        let is_source = |file: &ChangedFile| {
            let path = root.join(&file.path);
            path.is_dir() || (self.is_written_by_others(&path) && !is_result(file))
        };
        let mut sources = BTreeSet::new();
        for file in changed.iter().filter(|file| is_source(file)) {
            sources.insert(file.path.clone());
            // For a new file, `added_to` is the closest directory above it that was sent. An empty name means `root`,
            // whose time needs no change, because every fetch writes to that directory.
            sources.extend(file.added_to.clone().filter(|name| !name.as_os_str().is_empty()));
        }
        sources
    }

    /// Returns true if a file exists, and this process has not written its present version.
    fn is_written_by_others(&self, path: &Path) -> bool {
        version_of(path).is_some_and(|version| !self.written.contains_key(&version))
    }

    /// Returns the number by which a source is sorted for touching, which is usually its modification time. Returns
    /// `None` if the source is missing, or is already newer than the results.
    ///
    /// Writing a result into a directory overwrites the directory's modification time, so its order among the sources
    /// is unknown. It comes first, because `make` may build it from the other sources, and must then find it older than
    /// they are.
    fn rank_of(&self, path: &Path) -> Option<u64> {
        let version @ (_, _, time_ns) = version_of(path)?;
        let has_time_from_result = self.written.contains_key(&version);
        (time_ns <= self.newest_ns).then_some(if has_time_from_result { 0 } else { time_ns })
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

/// Maximum number of sources that are touched after each result. More sources are touched only after each search.
const RETOUCHED_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn toucher_of(root: &Path, results: &[&str]) -> SourceToucher {
        let mut toucher = SourceToucher::default();
        for name in results {
            fs::write(root.join(name), "").unwrap();
            toucher.written.insert(version_of(&root.join(name)).unwrap(), PathBuf::from(name));
        }
        toucher
    }

    #[test]
    fn a_known_source_is_touched_after_each_result_unless_a_result_has_replaced_it() {
        let root = tempfile::tempdir().unwrap();
        let mut toucher = toucher_of(root.path(), &["replaced"]);
        fs::write(root.path().join("source"), "").unwrap();
        toucher.sources = BTreeSet::from(["replaced", "source"].map(PathBuf::from));
        let time_of = |name: &str| version_of(&root.path().join(name)).unwrap().2;
        for _ in 0..2 {
            toucher.newest_ns = time_of("source") + 10_000_000_000;
            assert_eq!(toucher.touch_known_sources(root.path()).len(), 1);
            assert!(time_of("source") > toucher.newest_ns);
        }
    }

    #[test]
    fn only_the_results_that_no_longer_exist_are_forgotten() {
        let root = tempfile::tempdir().unwrap();
        let mut toucher = toucher_of(root.path(), &["kept", "removed"]);
        fs::remove_file(root.path().join("removed")).unwrap();
        toucher.prune(root.path());
        assert_eq!(toucher.written.len(), 1);
        assert!(!toucher.is_written_by_others(&root.path().join("kept")));
    }
}
