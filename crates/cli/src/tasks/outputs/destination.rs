//! The local directory into which the files of `--return` are written.
//!
//! # Invariants
//!
//! * A returned file replaces a local one that is unchanged since its command was submitted. Any other local file is
//!   backed up first, or left alone if it has the same content.
//! * No other file is touched. The inputs that have changed since they were sent are only named, at the end.
//! * Two commands do not write different contents under one name. The later one is told of the *clash* instead.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tenure_sdk::handler::tarball::{SentTree, StagedFile, Staging, short_hash};

use super::listed_names::ListedNames;
use crate::shell::output::Output;

/// The directory, and the files that this process has fetched into it. The warnings are printed when it is dropped.
pub(super) struct Destination {
    root: PathBuf,
    output: Output,
    /// The command that has returned each name, with the short hash of the content, by the hash of the name.
    returned: HashMap<u64, (FileOrigin, u64)>,
    hasher: RandomState,
    /// The paths that those commands have received.
    sent: HashSet<SentTree>,
    backups: ListedNames,
    /// The replaced files that have got fewer permissions, because their group or ACL could not be kept.
    restricted: ListedNames,
}

/// The command that has returned a file. All runs of a line count as one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileOrigin {
    Line(u64),
    Task(tenure_protocol::TaskId),
}

/// The names that a command has returned, and that other commands have already returned with different content.
pub(super) struct Clash {
    pub(super) names: ListedNames,
    /// The other command of the first name.
    pub(super) other: FileOrigin,
}

impl Destination {
    pub(super) fn new(root: &Path, output: &Output) -> Self {
        Self {
            root: root.to_owned(),
            output: output.clone(),
            returned: HashMap::new(),
            hasher: RandomState::new(),
            sent: HashSet::new(),
            backups: ListedNames::default(),
            restricted: ListedNames::default(),
        }
    }

    /// Moves the files of a command that was submitted at this time to their places, except those that clash.
    pub(super) fn commit(
        &mut self,
        staging: &Staging,
        origin: FileOrigin,
        submitted: SystemTime,
    ) -> io::Result<Option<Clash>> {
        if self.returned.is_empty() {
            Staging::remove_abandoned(&self.root);
        }
        let (mut wanted, mut clash) = (Vec::new(), None);
        for file in staging.files() {
            if let Some(other) = self.claim(file, origin) {
                clash.get_or_insert_with(|| Clash { names: ListedNames::default(), other }).names.add(&file.name);
            } else if !staging.has_same_content(file) || !staging.has_changed_since(file, submitted) {
                wanted.push(file);
            }
        }

        // The user may save a file at any moment, so each one is examined immediately before it is replaced.
        let mut saved = HashSet::new();
        let restricted = staging.commit(&wanted, |file| {
            if staging.has_changed_since(file, submitted) && saved.insert(file.name.clone()) {
                self.backups.add(&staging.back_up(file)?);
            }
            Ok(())
        })?;
        restricted.iter().for_each(|name| self.restricted.add(name));
        if self.sent.len() < NAMES_MAX {
            self.sent.extend(staging.sent_trees().iter().cloned());
        }
        Ok(clash)
    }

    /// Notes that a command returns a file. Returns the other command, if one has returned that name with different
    /// content.
    fn claim(&mut self, file: &StagedFile, origin: FileOrigin) -> Option<FileOrigin> {
        let (name, content) = (self.hasher.hash_one(&file.name), short_hash(file.sha256));
        match self.returned.get(&name).copied() {
            Some((other, other_content)) if other != origin => return (other_content != content).then_some(other),
            None if self.returned.len() >= NAMES_MAX => {}
            _ => _ = self.returned.insert(name, (origin, content)),
        }
        None
    }

    /// Returns the sent files that have changed since, other than by this fetch.
    fn changed_inputs(&self) -> BTreeSet<PathBuf> {
        // The results are complete even if a sent directory cannot be read any more.
        let edited = self.sent.iter().flat_map(|tree| tree.edited_files(&self.root).unwrap_or_default());
        edited.filter(|name| !self.returned.contains_key(&self.hasher.hash_one(name))).collect()
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        if let Some((count, names)) = self.backups.summary("local file") {
            self.output.warning(&format!(
                "returned files have replaced {count} that changed after the submission, which you find as {names}"
            ));
        }
        if let Some((count, names)) = self.restricted.summary("replaced file") {
            self.output.warning(&format!(
                "cannot keep the group or the ACL of {count}, so other users may have lost access: {names}"
            ));
        }
        let mut changed = ListedNames::default();
        self.changed_inputs().iter().for_each(|name| changed.add(name));
        if let Some((count, names)) = changed.summary("input") {
            self.output
                .warning(&format!("{count} changed after being sent, so the results may be out of date: {names}"));
        }
    }
}

/// Maximum number of returned names that are remembered, because a `tenure map` may be endless. A clash of a further
/// name goes unnoticed, but the earlier version is backed up.
const NAMES_MAX: usize = 1_000_000;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use tenure_sdk::handler::tarball::PackList;

    use super::*;
    use crate::shell::output::{Color, Format};

    fn destination(root: &Path) -> Destination {
        Destination::new(root, &Output::new(Format::Table, Color::Never, true, true))
    }

    /// Stages files, each given by its name and its content.
    fn stage(root: &Path, files: &[(&str, &str)]) -> Staging {
        let source = tempfile::tempdir().unwrap();
        let (mut listing, mut archive) = (PackList::new(100).with_times(), Vec::new());
        files.iter().for_each(|(name, content)| fs::write(source.path().join(name), content).unwrap());
        listing.add(source.path(), Path::new("")).and_then(|()| listing.write(&mut archive)).unwrap();
        Staging::fill(&archive[..], root).unwrap()
    }

    #[test]
    fn only_a_different_file_that_has_changed_since_the_submission_is_backed_up() {
        let (earlier, later) = (SystemTime::UNIX_EPOCH, SystemTime::now() + Duration::from_hours(1));
        for (local, submitted, has_backup) in [("old", later, false), ("old", earlier, true), ("new", earlier, false)] {
            let root = tempfile::tempdir().unwrap();
            let read = |name: &str| fs::read_to_string(root.path().join(name)).ok();
            fs::write(root.path().join("f"), local).unwrap();
            let staging = stage(root.path(), &[("f", "new")]);
            assert!(destination(root.path()).commit(&staging, FileOrigin::Line(1), submitted).unwrap().is_none());
            assert_eq!(read("f").as_deref(), Some("new"));
            assert_eq!(read(".tenure-replaced/1/f").as_deref(), has_backup.then_some(local));
        }
    }

    #[test]
    fn different_contents_under_one_name_clash_unless_they_come_from_one_line() {
        let root = tempfile::tempdir().unwrap();
        let mut it = destination(root.path());
        let mut fetch = |line: u64, content: &str| {
            let staging = stage(root.path(), &[("f", content), (&line.to_string(), "")]);
            let clash = it.commit(&staging, FileOrigin::Line(line), SystemTime::UNIX_EPOCH).unwrap();
            assert!(root.path().join(line.to_string()).exists());
            (clash.map(|clash| clash.other), fs::read_to_string(root.path().join("f")).unwrap())
        };
        assert_eq!(fetch(1, "a"), (None, "a".to_owned()));
        assert_eq!(fetch(2, "a"), (None, "a".to_owned()));
        assert_eq!(fetch(3, "b"), (Some(FileOrigin::Line(1)), "a".to_owned()));
        assert_eq!(fetch(1, "c"), (None, "c".to_owned()));
    }
}
