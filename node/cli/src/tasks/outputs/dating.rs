//! Chooses the modification time of returned files, by which `make` decides whether they are up to date.
//!
//! A result is dated at its arrival, so it is newer than its sources, and newer than anything that was made from its
//! previous version. But suppose that the user edits `main.c` while the cluster compiles it. If a sent file has changed
//! in the meantime, the result is dated just before that change, as if the command had run locally before it.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Instant;

use sdk::handler::tarball::Staging;

/// The recent searches for changed files, by the path and the newest time of the sent tree.
#[derive(Default)]
pub(super) struct Dating(HashMap<(PathBuf, u64), Search>);

/// The modification time for the file that a command wrote last.
pub(super) struct Date {
    pub(super) time_ns: u64,
    /// The changed file that the results must be older than.
    pub(super) before: Option<PathBuf>,
}

/// The changed files of a sent tree. Many lines may share a large tree, so a search is reused for a while.
struct Search {
    files: Vec<(u64, PathBuf)>,
    /// A time before the search. No result that relies on the search is dated later, so no later edit is missed.
    began_ns: u64,
    expires: Instant,
}

impl Dating {
    /// Returns the date for the files of an archive. `is_result` is true for the files that earlier archives have
    /// written. Neither those nor the files of this archive count as edits.
    pub(super) fn date_for(&mut self, staging: &Staging, root: &Path, is_result: impl Fn(&Path) -> bool) -> Date {
        let now = Instant::now();
        self.0.retain(|_, search| search.expires > now);
        let own = HashSet::<&Path>::from_iter(staging.files().iter().map(|file| file.name.as_path()));
        let mut date = Date { time_ns: staging.arrival_ns(), before: None };
        for tree in staging.sent_trees() {
            let search = self.0.entry((tree.path().to_owned(), tree.newest_ns)).or_insert_with(|| {
                let began = Instant::now();
                let mut files = tree.changed_files(root);
                files.retain(|(_, path)| !is_result(path));
                Search { files, began_ns: staging.arrival_ns(), expires: began + began.elapsed() * REUSE_FACTOR }
            });
            date.time_ns = date.time_ns.min(search.began_ns);
            let is_edit = |time: u64, path: &Path| !own.contains(path) && staging.is_newer_than_sent(path, time);
            if let Some((time, path)) = search.files.iter().find(|(time, path)| is_edit(*time, path))
                && *time <= date.time_ns
            {
                date = Date { time_ns: staging.just_before(*time), before: Some(path.clone()) };
            }
        }
        date
    }
}

/// A search is reused for this multiple of its duration, which bounds the share of the time that searches take.
const REUSE_FACTOR: u32 = 20;
