//! The messages at the end of a fetch, which tell the user what the returned files have done to the local directory.
//!
//! A job may return thousands of files. So `destination.rs` only collects their names here, and each kind of event gets
//! one message with a count and the first few names.
//!
//! A *line* is one input line of a `map`, and the command that runs for it. If several lines return the same file, the
//! last line's version is kept. A *leftover* is a local file that a line returned in an earlier run, but not in its
//! retry.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;

use api::text::counted;

use super::NAMES_MAX;
use crate::shell::output::Output;
use crate::tasks::sending::shown;

/// The files that the messages report, by kind of event.
#[derive(Default)]
pub(super) struct FetchReport {
    /// The files that the user has changed since they were fetched, and that were therefore kept.
    pub(super) edited: ListedNames,
    /// The files that were replaced, and needed no backup.
    pub(super) replaced: ListedNames,
    /// The backups that were made of replaced files.
    pub(super) backups: ListedNames,
    /// The replaced files that have got fewer permissions, because their group or ACL could not be kept.
    pub(super) restricted: ListedNames,
    /// The sent files that were missing locally, and have come back.
    pub(super) restored: ListedNames,
    /// The symbolic links to directories through which files were written.
    pub(super) followed_links: ListedNames,
    /// The symbolic links that have become files.
    pub(super) links: ListedNames,
    /// The leftovers of which another line has a version. Suppose that lines 1 and 2 both return `out`, so the fetch
    /// keeps the version of line 2. Line 2 is then retried, and returns no `out`. The local file should now be the
    /// version of line 1, but the fetch has skipped that version.
    pub(super) outdated_leftovers: ListedNames,
    /// The leftovers that no line returns any more. For example, only line 2 had returned `out`, and its retry does
    /// not. The local file from the first run stays.
    pub(super) unowned_leftovers: ListedNames,
    /// The sent files and directories that changed while the command ran. They were made newer than its results, so
    /// that `make` treats the results as out of date.
    pub(super) touched: ListedNames,
    /// The sent paths that may have changed, and could not be made newer or are outside the directory.
    pub(super) untouched: ListedNames,
    /// The schedule whose sent files were found to have changed.
    pub(super) outdated_schedule: Option<String>,
    /// The names that several commands have returned with different content.
    pub(super) clashes: ListedNames,
    /// True if those commands are the input lines of a `map`, and false if they are single tasks.
    pub(super) are_clashes_between_lines: bool,
}

/// The file names that one message reports: the number of distinct names, and the first few of them.
#[derive(Debug, Default)]
pub(super) struct ListedNames {
    pub(super) count: u64,
    first: Vec<String>,
    hashes: HashSet<u64>,
    hasher: RandomState,
}

impl FetchReport {
    pub(super) fn print(&self, output: &Output) {
        if let Some((count, names)) = self.edited.summary("local file") {
            output.warning(&format!(
                "the job's version differs from {count} that changed after an earlier fetch: {names}; remove a file \
                 to get the job's version again"
            ));
        }
        if let Some((count, names)) = self.replaced.summary("local file") {
            output.note(format!("returned files have replaced {count}: {names}"));
        }
        if let Some((count, names)) = self.backups.summary("local file") {
            output.warning(&format!(
                "returned files have replaced {count} whose content may exist nowhere else; it is saved as {names}"
            ));
        }
        if let Some(warning) = self.restricted.access_warning() {
            output.warning(&warning);
        }
        if let Some((count, names)) = self.restored.summary("sent file") {
            output.note(format!("the results include {count} that this directory did not have any more: {names}"));
        }
        if let Some((count, names)) = self.followed_links.summary("symbolic link") {
            output.warning(&format!(
                "returned files were written through {count}, so they have changed the directory that it points to, \
                 and not the link: {names}"
            ));
        }
        if let Some((count, names)) = self.links.summary("symbolic link") {
            output.warning(&format!("returned files have replaced {count}, instead of writing to the target: {names}"));
        }
        if let Some((count, names)) = self.outdated_leftovers.summary("file") {
            output.warning(&format!(
                "a retry has not returned {count} that an earlier run wrote, and another line's version was not \
                 fetched: {names}; attach to the job again to get that version"
            ));
        }
        if let Some((count, names)) = self.unowned_leftovers.summary("file") {
            output.warning(&format!(
                "a retry has not returned {count} that an earlier run wrote, so the earlier run's version stays: \
                 {names}"
            ));
        }
        if let Some((count, names)) = self.touched.summary("path") {
            output.note(format!(
                "touched {count} that changed after the sending, so that make treats the results as out of date: \
                 {names}"
            ));
        }
        if let Some(name) = &self.outdated_schedule {
            output.note(format!(
                "the schedule `{name}` runs with its files as they were last sent; to send your changes, use \
                 `tenure schedule set {name} --send PATH`"
            ));
        }
        if let Some((count, names)) = self.untouched.summary("sent path") {
            output.warning(&format!(
                "cannot check or touch {count}, so make may miss the changes made after the sending: {names}"
            ));
        }
        if let Some((count, names)) = self.clashes.summary("file") {
            let (sources, winner, hint) = if self.are_clashes_between_lines {
                ("lines", "last line", "use a placeholder such as {/} in the name")
            } else {
                ("tasks", "newest task", "fetch each task into its own directory")
            };
            output.warning(&format!(
                "several {sources} return different versions of {count}, and only the {winner}'s is kept: \
                 {names}; {hint}"
            ));
        }
    }
}

impl ListedNames {
    pub(super) fn add(&mut self, name: &Path) {
        if self.hashes.len() >= NAMES_MAX || self.hashes.insert(self.hasher.hash_one(name)) {
            self.count += 1;
            self.first.extend((self.first.len() < SHOWN_MAX).then(|| format!("`{}`", shown(name))));
        }
    }

    /// Returns the warning that these files have lost their group or ACL, unless there are none.
    pub(super) fn access_warning(&self) -> Option<String> {
        let (count, names) = self.summary("replaced file")?;
        Some(format!("cannot keep the group or the ACL of {count}, so other users may have lost access: {names}"))
    }

    /// Returns the number of names in words, and the first ones. Returns `None` if there are none.
    fn summary(&self, noun: &str) -> Option<(String, String)> {
        let more = if self.count > self.first.len() as u64 { ", ..." } else { "" };
        (self.count > 0).then(|| (counted(self.count, noun), self.first.join(", ") + more))
    }
}

/// Maximum number of names in a message.
const SHOWN_MAX: usize = 5;
