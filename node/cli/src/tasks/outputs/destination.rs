//! The local directory that receives returned files. This module decides which files are written, and tells the user
//! which local files they replace.
//!
//! For example, a user attaches to a job, edits a returned file, and attaches again. A *receipt* (see `receipts`) shows
//! that the file's archive was unpacked before, so the edit is kept.
//!
//! # Invariants
//!
//! * If several lines return one name, the directory ends up with the file of the last line, in whatever order they
//!   arrive.
//! * A file of an archive that has a receipt is written again only if it is missing, or if another job has replaced
//!   it. So no edit is reverted. A file that stays although it differs is counted in a warning.
//! * A file that has changed since it was sent or fetched is replaced only after a backup of it was made.
//! * Each file whose content is replaced is counted in a message, which is printed when this is dropped.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use api::text::counted;
use sdk::handler::tarball::{StagedFile, Staging, modified_ns, sha256_of, short_hash};
use sdk::handler::word::Word;

use super::dating::Dating;
use super::receipts::{Receipt, Receipts, ReceivedFile};
use crate::shell::output::Output;
use crate::tasks::sending::shown;

/// The state of the directory, as far as returned files have changed it.
pub(super) struct Destination {
    root: PathBuf,
    output: Output,
    /// The job whose receipts are opened when its first files arrive.
    job: Option<String>,
    receipts: Option<Receipts>,
    is_prepared: bool,
    /// The line that each file came from, by the hash of its name.
    writers: HashMap<u64, DestinationWriter>,
    hasher: RandomState,
    clashes: ListedNames,
    replaced: ListedNames,
    edited: ListedNames,
    backups: ListedNames,
    /// The symbolic links that have become files.
    links: ListedNames,
    /// The files of a line's earlier run that its retry has not returned.
    leftovers: ListedNames,
    dating: Dating,
    /// The first changed file before which returned files were dated.
    dated_before: Option<PathBuf>,
    /// The hashes of the names and contents that other jobs have returned. They are read when a file differs.
    from_other_jobs: OnceCell<HashSet<u64>>,
}

/// The decision about a returned file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileAction {
    Write,
    /// The directory already has this file, or the version from a later line.
    Skip,
    /// The local file has changed since it was fetched.
    KeepEdit,
}

/// The source of some files.
#[derive(Clone)]
pub(super) struct FileOrigin {
    pub(super) line: u64,
    /// A string that distinguishes the archive from all others of its job.
    pub(super) archive: String,
}

#[derive(Clone, Copy)]
struct DestinationWriter {
    line: u64,
    /// The beginning of the hash of the file's content.
    content: u64,
}

/// The distinct file names for a message: their number, and the first few of them.
#[derive(Default)]
struct ListedNames {
    hashes: HashSet<u64>,
    first: Vec<String>,
    count: u64,
}

impl Destination {
    pub(super) fn new(root: &Path, output: &Output) -> Self {
        Self {
            root: root.to_owned(),
            output: output.clone(),
            job: None,
            receipts: None,
            is_prepared: false,
            writers: HashMap::new(),
            hasher: RandomState::new(),
            clashes: ListedNames::default(),
            replaced: ListedNames::default(),
            edited: ListedNames::default(),
            backups: ListedNames::default(),
            links: ListedNames::default(),
            leftovers: ListedNames::default(),
            dating: Dating::default(),
            dated_before: None,
            from_other_jobs: OnceCell::new(),
        }
    }

    pub(super) fn keep_receipts(&mut self, job: String) {
        self.job = Some(job);
    }

    /// Returns true if the directory has received an archive before, and needs none of its files again.
    pub(super) fn has(&mut self, origin: &FileOrigin) -> bool {
        self.prepare();
        let Some(receipt) = self.receipts.as_ref().and_then(|all| all.find(&origin.archive)) else {
            return false;
        };
        let writer = |file: &ReceivedFile| DestinationWriter { line: origin.line, content: file.content };
        let actions = Vec::from_iter(receipt.files.iter().map(|file| self.action_for(file.name(), writer(file), true)));
        if actions.contains(&FileAction::Write) {
            return false;
        }
        for (file, action) in receipt.files.iter().zip(actions) {
            self.note_clash(file.name(), writer(file));
            self.note_edit(file.name(), action);
        }
        true
    }

    /// Moves the wanted files of an archive to their places.
    pub(super) fn commit(&mut self, staging: &Staging, origin: &FileOrigin) -> io::Result<()> {
        let is_received = self.receipts.as_ref().is_some_and(|all| all.contains(&origin.archive));
        let (mut files, mut wanted) = (Vec::new(), Vec::new());
        for staged in staging.files() {
            let incoming = DestinationWriter { line: origin.line, content: short_hash(staged.sha256) };
            let action = self.action_for(&staged.name, incoming, is_received);
            let (is_clash, is_written) = (self.note_clash(&staged.name, incoming), action == FileAction::Write);
            self.note_edit(&staged.name, action);
            if is_written {
                wanted.push((staged, is_clash));
            }
            files.push(ReceivedFile { name: Word(staged.name.clone().into()), content: incoming.content, is_written });
        }
        self.write(staging, &wanted)?;
        let receipt = Receipt { archive: origin.archive.clone(), line: origin.line, files };
        self.note_leftovers(&receipt);
        self.note_written(&receipt);
        if let Some(Err(error)) = self.receipts.as_mut().map(|all| all.add(&receipt)) {
            self.receipts = None;
            self.note_no_receipts(&error);
        }
        Ok(())
    }

    /// Writes files, and notes what they replace. The flag of each file is true if another line has returned a
    /// different version of it.
    fn write(&mut self, staging: &Staging, files: &[(&StagedFile, bool)]) -> io::Result<()> {
        let is_result = |name: &Path| self.writers.contains_key(&self.hasher.hash_one(name));
        let date = self.dating.date_for(staging, &self.root, is_result);
        let (mut links, mut replaced) = (Vec::new(), Vec::new());
        for &(file, is_clash) in files {
            if self.root.join(&file.name).is_symlink() {
                links.push(file.name.as_path());
            } else if staging.would_change(file) {
                if self.has_local_change(staging, file) {
                    let backup = staging.back_up(file)?;
                    self.backups.add(self.hasher.hash_one(&backup), &backup);
                } else if !is_clash {
                    replaced.push(file.name.as_path());
                }
            }
        }
        staging.commit(&Vec::from_iter(files.iter().map(|(file, _)| *file)), date.time_ns)?;
        links.into_iter().for_each(|name| self.links.add(self.hasher.hash_one(name), name));
        replaced.into_iter().for_each(|name| self.replaced.add(self.hasher.hash_one(name), name));
        if !files.is_empty() && self.dated_before.is_none() {
            self.dated_before = date.before;
        }
        Ok(())
    }

    /// Returns true if the local file was changed after it was sent or fetched, and no job has written that version.
    fn has_local_change(&self, staging: &Staging, file: &StagedFile) -> bool {
        let (name, path) = (file.name.as_path(), self.root.join(&file.name));
        let Some(local) = path.metadata().ok().filter(|found| found.is_file()) else { return false };
        let known = [file.sent_version(), self.writers.get(&self.hasher.hash_one(name)).map(|writer| writer.content)];
        let is_known = |content: u64| known.contains(&Some(content)) || self.is_from_other_job(name, content);
        (known != [None, None] || staging.is_newer_than_sent(name, modified_ns(&local)))
            && !sha256_of(&path).map(short_hash).is_some_and(is_known)
    }

    /// Notes the files that an earlier run of a line has written, and that its new archive does not replace.
    fn note_leftovers(&mut self, new: &Receipt) {
        let Some(earlier) = self.receipts.as_ref().and_then(|all| all.last_of(new.line)) else { return };
        let returned = HashSet::<&Path>::from_iter(new.files.iter().map(ReceivedFile::name));
        for file in earlier.files.iter().filter(|file| file.is_written && !returned.contains(file.name())) {
            if sha256_of(&self.root.join(file.name())).map(short_hash) == Some(file.content) {
                self.leftovers.add(self.hasher.hash_one(file.name()), file.name());
            }
        }
    }

    /// Removes the drafts of killed processes, and reads the receipts.
    fn prepare(&mut self) {
        if std::mem::replace(&mut self.is_prepared, true) {
            return;
        }
        Staging::remove_abandoned(&self.root);
        if let Some(job) = self.job.take() {
            match Receipts::path_for(&job, &self.root)
                .and_then(|path| Receipts::open(&path, |it| self.note_written(it)))
            {
                Ok(receipts) => self.receipts = Some(receipts),
                Err(error) => self.note_no_receipts(&error),
            }
        }
    }

    /// Decides about a line's file. `is_received` is true if its archive has a receipt.
    fn action_for(&self, name: &Path, incoming: DestinationWriter, is_received: bool) -> FileAction {
        let path = self.root.join(name);
        match self.writers.get(&self.hasher.hash_one(name)) {
            _ if path.symlink_metadata().is_err() => FileAction::Write,
            Some(writer) if writer.line > incoming.line => FileAction::Skip,
            Some(writer) if writer.line < incoming.line => FileAction::Write,
            _ if !is_received => FileAction::Write,
            _ => match sha256_of(&path).map(short_hash) {
                Some(content) if content == incoming.content => FileAction::Skip,
                Some(content) if self.is_from_other_job(name, content) => FileAction::Write,
                _ => FileAction::KeepEdit,
            },
        }
    }

    /// Returns true if another job has written this content under this name.
    fn is_from_other_job(&self, name: &Path, content: u64) -> bool {
        let known = self.from_other_jobs.get_or_init(|| {
            let mut known = HashSet::new();
            if let Some(receipts) = &self.receipts {
                receipts.visit_other_jobs(|receipt| {
                    let written = receipt.files.iter().filter(|file| file.is_written);
                    known.extend(written.map(|file| self.hasher.hash_one((file.name(), file.content))));
                });
            }
            known
        });
        known.contains(&self.hasher.hash_one((name, content)))
    }

    fn note_edit(&mut self, name: &Path, action: FileAction) {
        if action == FileAction::KeepEdit {
            self.edited.add(self.hasher.hash_one(name), name);
        }
    }

    /// Notes a clash, and returns true, if another line has written this name with other content.
    fn note_clash(&mut self, name: &Path, incoming: DestinationWriter) -> bool {
        let hash = self.hasher.hash_one(name);
        let is_clash =
            self.writers.get(&hash).is_some_and(|it| it.line != incoming.line && it.content != incoming.content);
        if is_clash {
            self.clashes.add(hash, name);
        }
        is_clash
    }

    fn note_written(&mut self, receipt: &Receipt) {
        for file in receipt.files.iter().filter(|file| file.is_written) {
            let hash = self.hasher.hash_one(file.name());
            if self.writers.len() < NAMES_MAX || self.writers.contains_key(&hash) {
                self.writers.insert(hash, DestinationWriter { line: receipt.line, content: file.content });
            }
        }
    }

    fn note_no_receipts(&self, error: &io::Error) {
        self.output.note(format!("the next attach will write the returned files again, because {error}"));
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        if let Some((count, names)) = self.edited.summary("local file") {
            self.output.warning(&format!(
                "the job's version differs from {count} that changed after an earlier fetch: {names}; remove a file \
                 to get the job's version again"
            ));
        }
        if let Some((count, names)) = self.replaced.summary("local file") {
            self.output.note(format!("returned files have replaced {count}: {names}"));
        }
        if let Some((count, names)) = self.backups.summary("local file") {
            self.output.warning(&format!(
                "returned files have replaced {count} that had changed in the meantime; the local content is saved \
                 as {names}"
            ));
        }
        if let Some((count, names)) = self.links.summary("symbolic link") {
            self.output
                .warning(&format!("returned files have replaced {count}, instead of writing to the target: {names}"));
        }
        if let Some((count, names)) = self.leftovers.summary("file") {
            self.output.warning(&format!(
                "a retry has not returned {count} that an earlier run wrote, so the earlier run's version stays: {names}"
            ));
        }
        if let Some(name) = &self.dated_before {
            self.output.note(format!(
                "`{}` has changed since the files were sent, so the returned files are dated before that change",
                shown(name)
            ));
        }
        if let Some((count, names)) = self.clashes.summary("file") {
            self.output.warning(&format!(
                "several lines return different versions of {count}, and only the last line's is kept: {names}; use a \
                 placeholder such as {{/}} in the name"
            ));
        }
    }
}

impl ListedNames {
    fn add(&mut self, hash: u64, name: &Path) {
        if self.hashes.len() >= NAMES_MAX || self.hashes.insert(hash) {
            self.count += 1;
            self.first.extend((self.first.len() < SHOWN_MAX).then(|| format!("`{}`", shown(name))));
        }
    }

    /// Returns the number of names in words, and the first ones. Returns `None` if there are none.
    fn summary(&self, noun: &str) -> Option<(String, String)> {
        let more = if self.count > self.first.len() as u64 { ", ..." } else { "" };
        (self.count > 0).then(|| (counted(self.count, noun), self.first.join(", ") + more))
    }
}

/// Maximum number of names whose lines are remembered, because a run may be endless. For further names, the file that
/// arrives last wins, and counts as replacing a local one.
const NAMES_MAX: usize = 500_000;

/// Maximum number of names in a message.
const SHOWN_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use std::fs;

    use sdk::handler::tarball::PackList;

    use super::*;
    use crate::shell::output::{Color, Format};

    /// Delivers one file of a line, unless the directory has it.
    fn deliver(destination: &mut Destination, line: u64, content: &str) {
        let (origin, source) = (FileOrigin { line, archive: content.to_owned() }, tempfile::tempdir().unwrap());
        if destination.has(&origin) {
            return;
        }
        let (mut listing, mut archive) = (PackList::new(100), Vec::new());
        fs::write(source.path().join("f"), content).unwrap();
        listing.add(source.path(), Path::new("")).and_then(|()| listing.write(&mut archive)).unwrap();
        let staging = Staging::fill(&archive[..], &destination.root).unwrap();
        destination.commit(&staging, &origin).unwrap();
    }

    #[test]
    fn the_file_of_another_job_is_replaced_and_an_edit_is_reported() {
        let [root, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let attach = |job: &str| {
            let mut it = Destination::new(root.path(), &Output::new(Format::Table, Color::Never, true, true));
            let path = state.path().join(format!("directory.{job}"));
            it.receipts = Receipts::open(&path, |receipt| it.note_written(receipt)).ok();
            deliver(&mut it, 1, job);
            (fs::read_to_string(root.path().join("f")).unwrap(), it.edited.count)
        };
        for job in ["a", "b", "a", "a", "b"] {
            assert_eq!(attach(job), (job.to_owned(), 0));
        }
        fs::write(root.path().join("f"), "edited").unwrap();
        assert_eq!(attach("a"), ("edited".to_owned(), 1));
    }

    #[test]
    fn the_last_line_wins_in_any_order_and_later_runs_revert_no_edit() {
        for order in [[1, 2, 3], [3, 2, 1], [2, 3, 1], [1, 3, 2]] {
            let [root, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let run = || {
                let mut it = Destination::new(root.path(), &Output::new(Format::Table, Color::Never, true, true));
                it.receipts = Receipts::open(&state.path().join("job"), |receipt| it.note_written(receipt)).ok();
                order.into_iter().for_each(|line| deliver(&mut it, line, &line.to_string()));
                (fs::read_to_string(root.path().join("f")).unwrap(), it.clashes.count, it.replaced.count)
            };
            fs::write(root.path().join("f"), "local").unwrap();
            assert_eq!(run(), ("3".into(), 1, 1));
            fs::write(root.path().join("f"), "edited").unwrap();
            assert_eq!(run(), ("edited".into(), 1, 0));
            fs::remove_file(root.path().join("f")).unwrap();
            assert_eq!(run(), ("3".into(), 1, 0));
        }
    }
}
