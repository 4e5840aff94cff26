//! The local directory into which the files of `--return` are written. This module decides which files are written, and
//! which local files need a backup first.
//!
//! Suppose that `tenure map --job` runs a command for each input line, and each command returns files. They arrive in
//! any order, and arrive again if the user attaches to the job a second time. Meanwhile, the user may have edited some
//! of them. For each command, `returned.rs` asks `Destination::has` whether its files are still needed, and if so,
//! downloads them and calls `Destination::commit`. That function works in four steps:
//!
//! 1. It decides for each file whether to write it (`action_for`).
//! 2. It makes backups of the local files that would otherwise be lost, and writes the new files.
//! 3. It stores a *receipt*, the record of the files that this command has brought here (see `receipts.rs`).
//! 4. It updates the modification times of the *sources*, the sent files, if the user has edited them while the command
//!    ran. Otherwise `make` would overlook those edits (see `source_toucher.rs`).
//!
//! Read `commit` and `action_for` first. Most functions whose names begin with `note_` only collect warnings for the
//! user.
//!
//! # An example
//!
//! Lines 3 and 7 are both sent `main.c`, and both return `main.c` and `out.txt`. Each command returns its files as one
//! tar file, which is called an *archive* here and is unrelated to the cluster's archive of tasks. A returned file is a
//! *result*, and its *sent version* is the content that the command received under the same name, if any.
//!
//! * Line 7 arrives first. The local `main.c` still has the sent version, so it is replaced without a backup.
//! * Line 3 arrives. Its files are skipped, because the later line *owns* these names. If their content differs from
//!   line 7's, the user is told that the lines *clash*.
//! * The user edits `out.txt`, and attaches again. The receipts show that both archives were here before, so the edit
//!   stays.
//!
//! Tasks that are fetched without a job follow the same rules. The code therefore compares a *rank*, which is the line
//! or else the id of the task.
//!
//! # Invariants
//!
//! * If several lines return one name, the last line *owns* it, and the directory ends up with that line's file in
//!   whatever order they arrive (see `owners.rs`).
//! * A local file gets a backup before it is replaced, unless it is **disposable**. It is disposable if it still has
//!   the content that the command was sent. It is also disposable if an earlier command has produced it from the same
//!   sent version (or if neither command was sent that file), and the user has not edited it since.
//! * A file behind a symbolic link to a directory is never disposable, because the command did not see the link.
//! * Fetching an archive a second time reverts no edit. It writes a file only if that file is missing, or is the
//!   unedited result of another command with the same sent version.
//! * An archive is fetched again if the process was killed before step 4.
//! * Each file that is replaced, or that stays although it differs, is counted in the [`FetchReport`].

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use sdk::handler::tarball::{ChangedFile, SentVersion, StagedFile, Staging, modified_ns, sha256_of, short_hash};
use sdk::handler::word::Word;

use super::fetch_report::FetchReport;
use super::known_results::KnownResults;
use super::owners::Owners;
use super::receipts::{Receipt, Receipts, ReceivedFile, Series};
use super::source_toucher::SourceToucher;
use crate::shell::output::Output;

/// The state of the directory, as far as returned files have changed it.
pub(super) struct Destination {
    root: PathBuf,
    output: Output,
    /// The messages for the user, which are printed when the `Destination` is dropped.
    report: FetchReport,
    /// The job whose receipts are opened when its first files arrive. Without a job, `receipts` stays `None`.
    job: Option<String>,
    receipts: Option<Receipts>,
    /// The schedule or job whose files have arrived last. A *series* is either of the two.
    series: Option<Series>,
    /// True once `prepare` has run.
    is_prepared: bool,
    /// For each name, two ranks. The *owner* is the greatest rank that this process has seen return the name. The *last
    /// writer* is the rank whose file was written here last, possibly by an earlier process, according to its receipts.
    owners: Owners,
    /// The results that earlier commands have written here, according to their receipts.
    results: KnownResults,
    /// The files of a line's earlier run that its retry has not returned, with their content.
    leftovers: BTreeMap<PathBuf, u64>,
    /// Performs step 4. Its search for changed sources is slow, so it may be postponed and then cover several archives.
    toucher: SourceToucher,
    /// The receipts of the archives that have arrived since the last search for changed sources, in their order.
    awaiting_search: Vec<Receipt>,
}

/// The decision about a returned file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileAction {
    Write,
    /// The directory already has this file, or the version that a later line has returned.
    Skip,
    /// The local file has changed since it was fetched.
    KeepEdit,
}

/// The line and the archive from which returned files come.
#[derive(Clone)]
pub(super) struct FileOrigin {
    /// The input line, counted from 1, or 0 for a task that is fetched alone.
    pub(super) line: u64,
    /// The line, or else the id of the task. Of several versions of a file, the one with the greatest rank is kept.
    pub(super) rank: u64,
    /// A string that distinguishes the archive from all others of its job.
    pub(super) archive: String,
    pub(super) series: Option<Series>,
}

/// The inode, the length and the modification time of a regular file. They show that it was written or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LocalVersion(u64, u64, u64);

/// A local file that a returned one may replace, as long as it has this version.
struct ReplaceableFile {
    version: LocalVersion,
    /// True if its content differs from the returned one, and has no backup because it is disposable.
    is_discarded: bool,
}

/// The local files that an archive is about to replace, by name.
type ReplaceableFiles = HashMap<PathBuf, ReplaceableFile>;

impl Destination {
    pub(super) fn new(root: &Path, output: &Output) -> Self {
        Self {
            root: root.to_owned(),
            output: output.clone(),
            report: FetchReport::default(),
            job: None,
            receipts: None,
            series: None,
            is_prepared: false,
            owners: Owners::default(),
            results: KnownResults::default(),
            leftovers: BTreeMap::new(),
            toucher: SourceToucher::default(),
            awaiting_search: Vec::new(),
        }
    }

    /// Names the job whose files will arrive, so that its receipts tell which of them are already here.
    pub(super) fn keep_receipts(&mut self, job: String) {
        self.job = Some(job);
    }

    /// Returns true if the directory has received an archive before, and needs none of its files again. If so, notes
    /// the edits and clashes of these files.
    pub(super) fn has(&mut self, origin: &FileOrigin) -> bool {
        let Some((receipt, actions)) = self.present_files(origin) else { return false };
        for (file, action) in receipt.files.iter().zip(actions) {
            self.note_clash(file, origin);
            self.note_edit(file.name(), action);
        }
        // The line still owns its names, so that earlier lines do not overwrite its files.
        self.owners.add_returned(origin.rank, &receipt);
        true
    }

    /// Returns the same as `has`, but notes nothing.
    pub(super) fn is_complete(&mut self, origin: &FileOrigin) -> bool {
        self.present_files(origin).is_some()
    }

    /// Returns the receipt of an archive, and for each file the reason why it need not be written. Returns `None` if
    /// the archive has no receipt, still awaits a search for changed sources, or has a file that is needed.
    fn present_files(&mut self, origin: &FileOrigin) -> Option<(Receipt, Vec<FileAction>)> {
        self.prepare();
        let receipt = self.receipts.as_ref()?.find(&origin.archive).filter(|receipt| !receipt.awaits_search)?;
        let decide = |file: &ReceivedFile| {
            let was_fetched_before = true;
            let action = self.action_for(file, origin.rank, was_fetched_before);
            (action != FileAction::Write).then_some(action)
        };
        let actions = receipt.files.iter().map(decide).collect::<Option<Vec<_>>>()?;
        Some((receipt, actions))
    }

    /// Moves the wanted files of an archive to their places. `staging` is the temporary directory that holds them.
    pub(super) fn commit(&mut self, staging: &Staging, origin: &FileOrigin) -> io::Result<()> {
        self.switch_to(origin);
        let earlier = self.receipts.as_ref().and_then(|all| all.find(&origin.archive));
        let was_fetched_before = earlier.is_some();
        // True if an earlier fetch has written the files, but has not completed step 4.
        let was_awaiting_search = earlier.is_some_and(|receipt| receipt.awaits_search);

        // Step 1: decide. `files` lists all files for the receipt, and `wanted` has the ones to write.
        let (mut files, mut wanted) = (Vec::new(), Vec::new());
        for staged in staging.files() {
            let (name, content) = (Word(staged.name.clone().into()), short_hash(staged.sha256));
            let mut file = ReceivedFile { name, content, sent: staged.sent_version(), is_written: false };
            let action = self.action_for(&file, origin.rank, was_fetched_before);
            let is_clash = self.note_clash(&file, origin);
            self.note_edit(&staged.name, action);
            file.is_written = action == FileAction::Write;
            if file.is_written {
                wanted.push((staged, is_clash));
            }
            files.push(file);
        }

        // Step 2: make the backups, and write the files.
        let replaceable = self.save_local_files(staging, &wanted)?;
        self.write(staging, &wanted, replaceable)?;

        // Step 3: record what has arrived, in memory and on disk. After step 4, the receipt is stored again without
        // `awaits_search`.
        let receipt = Receipt {
            archive: origin.archive.clone(),
            line: origin.line,
            files,
            series: origin.series.clone(),
            awaits_search: true,
        };
        self.note_leftovers(&receipt);
        self.owners.add_returned(origin.rank, &receipt);
        self.owners.add_written(origin.rank, &receipt);
        self.results.add(&receipt);
        self.store(&receipt);
        self.awaiting_search.push(receipt);

        // Step 4: touch the edited sources. If the search is postponed, use the findings of the previous one.
        if !wanted.is_empty() || was_awaiting_search {
            self.toucher.note_results(staging, &self.root, wanted.iter().map(|(file, _)| *file));
        }
        if self.toucher.is_search_due() {
            self.touch_changed_sources();
        } else {
            let outcomes = self.toucher.touch_known_sources(&self.root);
            self.note_touches(outcomes);
        }
        Ok(())
    }

    /// Runs the search for changed sources that was postponed, if its pause has ended.
    pub(super) fn search_if_due(&mut self) {
        if !self.awaiting_search.is_empty() && self.toucher.is_search_due() {
            self.touch_changed_sources();
        }
    }

    /// Starts afresh for a task that is fetched alone (line 0), unless it belongs to the same schedule or job as the
    /// previous one.
    ///
    /// For example, `task wait --fetch` names a task that generates `parser.c`, and then one that compiles it. For the
    /// second task, that file is a source. If it still counted as a result that this process has written, step 4 would
    /// ignore that it has changed.
    fn switch_to(&mut self, origin: &FileOrigin) {
        if origin.line == 0 && (origin.series.is_none() || origin.series != self.series) {
            self.touch_changed_sources();
            self.toucher = SourceToucher::default();
            self.owners.forget_written();
        }
        self.series.clone_from(&origin.series);
    }

    /// Makes the backups that these files need, before any of them is written.
    fn save_local_files(&mut self, staging: &Staging, files: &[(&StagedFile, bool)]) -> io::Result<ReplaceableFiles> {
        let mut replaceable = ReplaceableFiles::new();
        for &(file, _) in files {
            self.save_local_file(staging, file, &mut replaceable)?;
        }
        Ok(replaceable)
    }

    /// Makes a backup of the local file with the name of `file`, unless its present version needs none or has one.
    fn save_local_file(
        &mut self,
        staging: &Staging,
        file: &StagedFile,
        replaceable: &mut ReplaceableFiles,
    ) -> io::Result<()> {
        let name = file.name.as_path();
        // Comparing a large file takes long, and the file may change again meanwhile.
        for _ in 0..COMPARISONS_MAX {
            let found = LocalVersion::of(&self.root.join(name));
            let last_compared = replaceable.get(name).map(|local| local.version);
            // Stop if the name is not a regular file, or if the file has not changed since the last comparison.
            let Some(version) = found.filter(|_| found != last_compared) else { break };
            // Local content that differs from the returned file is about to be lost, unless it gets a backup.
            let mut is_discarded = staging.would_change(file);
            if is_discarded && (self.linked_parent(name).is_some() || !self.is_disposable(name, file.sent_version())) {
                let backup = staging.back_up(file)?;
                self.report.backups.add(&backup);
                is_discarded = false;
            }
            replaceable.insert(name.to_owned(), ReplaceableFile { version, is_discarded });
        }
        Ok(())
    }

    /// Writes files, and notes what they replace. The flag beside each file is true if it clashes with another line's.
    fn write(
        &mut self,
        staging: &Staging,
        files: &[(&StagedFile, bool)],
        mut replaceable: ReplaceableFiles,
    ) -> io::Result<()> {
        // Collect four lists of names for the report, while the old files are still there:
        // * `links`: symbolic links that become files.
        // * `followed`: symbolic links to directories through which a file is written.
        // * `replaced`: files that lose their content without a backup, except clashes, which have their own message.
        // * `restored`: sent files that are missing locally, and come back.
        let (mut links, mut followed, mut replaced, mut restored) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for &(file, is_clash) in files {
            let (name, path) = (file.name.as_path(), self.root.join(&file.name));
            followed.extend(self.linked_parent(name));
            if path.is_symlink() {
                links.push(name);
            } else if !path.is_file() {
                restored.extend(matches!(file.sent_version(), SentVersion::Content(_)).then_some(name));
            } else if !is_clash && replaceable.get(name).is_some_and(|local| local.is_discarded) {
                replaced.push(name);
            }
        }

        // Move the files into place. The closure runs just before each move, and makes another backup if the user has
        // edited the local file meanwhile. The `restricted` files have got fewer permissions than before.
        let files = Vec::from_iter(files.iter().map(|(file, _)| *file));
        let restricted = staging.commit(&files, |file| self.save_local_file(staging, file, &mut replaceable))?;

        restricted.iter().for_each(|name| self.report.restricted.add(name));
        for (names, listed) in [
            (links, &mut self.report.links),
            (followed, &mut self.report.followed_links),
            (replaced, &mut self.report.replaced),
            (restored, &mut self.report.restored),
        ] {
            names.into_iter().for_each(|name| listed.add(name));
        }
        Ok(())
    }

    /// Returns a parent of a name that is a symbolic link.
    fn linked_parent<'a>(&self, name: &'a Path) -> Option<&'a Path> {
        name.ancestors().skip(1).find(|parent| !parent.as_os_str().is_empty() && self.root.join(parent).is_symlink())
    }

    /// Returns true if a local file needs no backup: it still is the version that the command was `sent`, or it is the
    /// unedited result of an earlier command that was sent the same version.
    fn is_disposable(&self, name: &Path, sent: SentVersion) -> bool {
        self.content_of(name)
            .is_some_and(|content| sent == SentVersion::Content(content) || self.results.contains(name, content, sent))
    }

    /// Returns the hash of a local file. Everywhere in this module, a `content` is such a hash.
    fn content_of(&self, name: &Path) -> Option<u64> {
        sha256_of(&self.root.join(name)).map(short_hash)
    }

    /// Makes the sources that have changed since the sending newer than the results that have arrived.
    fn touch_changed_sources(&mut self) {
        // The toucher is moved out for the call, because the closure borrows `self`.
        let mut toucher = std::mem::take(&mut self.toucher);
        let outcomes = toucher.search_and_touch(&self.root, |file| self.is_unedited_result(file));
        self.toucher = toucher;
        self.note_touches(outcomes);
        for receipt in std::mem::take(&mut self.awaiting_search) {
            // Step 4 is complete for this archive. Only a job needs to record that, because single tasks are fetched
            // again in any case.
            if self.receipts.is_some() {
                self.store(&Receipt { awaits_search: false, ..receipt });
            }
        }
    }

    /// Reports the sources that were touched, or could not be. If they belong to a schedule, the user is also told that
    /// its sent files are out of date.
    fn note_touches(&mut self, outcomes: Vec<(PathBuf, io::Result<()>)>) {
        if let Some(Series::Schedule(name)) = &self.series
            && outcomes.iter().any(|(_, outcome)| outcome.is_ok())
        {
            self.report.outdated_schedule = Some(name.clone());
        }
        for (name, outcome) in outcomes {
            let listed = if outcome.is_ok() { &mut self.report.touched } else { &mut self.report.untouched };
            listed.add(&name);
        }
    }

    /// Returns true if a file that has changed since the sending is only a result, and not an edited source, so that
    /// step 4 must leave it alone. The result of an unrelated command does not count, because it may be a source.
    fn is_unedited_result(&self, file: &ChangedFile) -> bool {
        // The file is a result if it has the content that this job wrote under its name.
        let written = self.owners.written_content(&file.path);
        // A file that is new in a sent directory (`added_to`) is also a result if an earlier command of the same
        // schedule or job has returned its content.
        let series = self.series.as_ref().filter(|_| file.added_to.is_some());
        // The file is read only if one of these two cases is possible.
        (written.is_some() || series.is_some())
            && self.content_of(&file.path).is_some_and(|content| {
                written == Some(content)
                    || series.is_some_and(|series| self.results.is_from(series, &file.path, content))
            })
    }

    /// Writes a receipt to disk. Without a job, it only tells later fetches that these files are disposable.
    fn store(&mut self, receipt: &Receipt) {
        if let Some(receipts) = &mut self.receipts {
            if let Err(error) = receipts.add(receipt) {
                self.receipts = None;
                self.note_no_receipts(&error);
            }
        } else if let Some(path) = &self.results.receipts_path {
            // The lack of this receipt costs only a needless backup.
            let _ = Receipts::append(path, receipt);
        }
    }

    /// Notes the *leftovers* of a line that was retried: the unedited files that its earlier run has returned, and that
    /// its new archive lacks. They stay in the directory, so the user could mistake them for current results.
    fn note_leftovers(&mut self, new: &Receipt) {
        let Some(earlier) = self.receipts.as_ref().and_then(|all| all.last_of(new.line)) else { return };
        let returned = HashSet::<&Path>::from_iter(new.files.iter().map(ReceivedFile::name));
        for file in earlier.files.iter().filter(|file| !returned.contains(file.name())) {
            if self.content_of(file.name()) == Some(file.content) {
                self.leftovers.insert(file.name().to_owned(), file.content);
            }
        }
    }

    /// Reports the leftovers that are still in the directory, and that are not the version of their present owner.
    fn report_leftovers(&mut self) {
        for (name, content) in std::mem::take(&mut self.leftovers) {
            let owned = self.owners.owner(&name).map(|owner| owner.content);
            if owned != Some(content) && self.content_of(&name) == Some(content) {
                let report = &mut self.report;
                let listed =
                    if owned.is_some() { &mut report.outdated_leftovers } else { &mut report.unowned_leftovers };
                listed.add(&name);
            }
        }
    }

    /// Removes the staging directories that killed processes have left, and reads the receipts. Only the first call
    /// does anything.
    fn prepare(&mut self) {
        if std::mem::replace(&mut self.is_prepared, true) {
            return;
        }
        Staging::remove_abandoned(&self.root);
        let path = Receipts::path_for(self.job.as_deref(), &self.root);
        if self.job.is_none() {
            self.results.receipts_path = path.ok();
        } else if let Err(error) = path.and_then(|path| self.open_receipts(path)) {
            self.note_no_receipts(&error);
        }
    }

    fn open_receipts(&mut self, path: PathBuf) -> io::Result<()> {
        self.receipts = Some(Receipts::open(&path, |receipt| self.owners.add_written(receipt.line, receipt))?);
        self.results.receipts_path = Some(path);
        Ok(())
    }

    /// Decides whether to write a file of the archive with this rank. `was_fetched_before` is true if the archive has a
    /// receipt.
    fn action_for(&self, file: &ReceivedFile, rank: u64, was_fetched_before: bool) -> FileAction {
        let name = file.name();
        // A missing file is always written. An existing one stays if a later line owns its name.
        if self.root.join(name).symlink_metadata().is_err() {
            return FileAction::Write;
        }
        if self.owners.owner(name).is_some_and(|owner| owner.rank > rank) {
            return FileAction::Skip;
        }
        if !was_fetched_before {
            return FileAction::Write;
        }
        // The archive was received before. It replaces the file of an earlier line. If the file was last written for
        // this line, or no writer is known, other content may be an edit, which must not be reverted.
        match self.owners.last_writer(name) {
            Some(writer) if writer > rank => FileAction::Skip,
            Some(writer) if writer < rank => FileAction::Write,
            _ => match self.content_of(name) {
                Some(content) if content == file.content => FileAction::Skip,
                // The result of another job or task has replaced the file, and the user has not edited that result.
                Some(content) if self.results.contains(name, content, file.sent) => FileAction::Write,
                _ => FileAction::KeepEdit,
            },
        }
    }

    fn note_edit(&mut self, name: &Path, action: FileAction) {
        if action == FileAction::KeepEdit {
            self.report.edited.add(name);
        }
    }

    /// Notes a clash, and returns true, if another line or task returns this name with other content.
    fn note_clash(&mut self, file: &ReceivedFile, origin: &FileOrigin) -> bool {
        let owner = self.owners.owner(file.name());
        let is_clash = owner.is_some_and(|owner| owner.rank != origin.rank && owner.content != file.content);
        if is_clash {
            self.report.are_clashes_between_lines = origin.line != 0;
            self.report.clashes.add(file.name());
        }
        is_clash
    }

    fn note_no_receipts(&self, error: &io::Error) {
        self.output.note(format!("the next attach will write the returned files again, because {error}"));
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        self.touch_changed_sources();
        self.report_leftovers();
        self.report.print(&self.output);
    }
}

impl LocalVersion {
    /// Returns `None` unless the path names a regular file.
    fn of(path: &Path) -> Option<Self> {
        let found = path.symlink_metadata().ok().filter(|found| found.is_file())?;
        Some(Self(found.ino(), found.len(), modified_ns(&found)))
    }
}

/// Maximum number of times in a row that a changing file is compared and saved. A log file may never stop changing.
const COMPARISONS_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use parking_lot::Mutex;
    use sdk::handler::tarball::PackList;

    use super::super::search_timer::SearchTimer;
    use super::*;
    use crate::shell::output::{Color, Format};

    /// Returns the destination of a job whose receipts have this path.
    fn destination_of(root: &Path, receipts: PathBuf) -> Destination {
        let mut it = Destination::new(root, &Output::new(Format::Table, Color::Never, true, true));
        it.is_prepared = true;
        it.open_receipts(receipts).unwrap();
        it
    }

    /// Stages files, each given by its name and its content.
    fn stage(root: &Path, files: &[(&str, &str)]) -> Staging {
        let source = tempfile::tempdir().unwrap();
        let (mut listing, mut archive) = (PackList::new(100).with_times(), Vec::new());
        files.iter().for_each(|(name, content)| fs::write(source.path().join(name), content).unwrap());
        listing.add(source.path(), Path::new("")).and_then(|()| listing.write(&mut archive)).unwrap();
        Staging::fill(&archive[..], root).unwrap()
    }

    /// Delivers the file `f` of a line, unless the directory has it.
    fn deliver(destination: &mut Destination, line: u64, content: &str) {
        deliver_as(destination, line, "f", content);
    }

    /// Delivers one file of a line, unless the directory has it. Returns true if it had to be downloaded.
    fn deliver_as(destination: &mut Destination, line: u64, name: &str, content: &str) -> bool {
        let origin = FileOrigin { line, rank: line, archive: format!("{name}/{content}"), series: None };
        let is_needed = !destination.has(&origin);
        if is_needed {
            let staging = stage(&destination.root, &[(name, content)]);
            destination.commit(&staging, &origin).unwrap();
        }
        is_needed
    }

    /// Attaches to a job whose lines each return one name, with the line's number as the content. Returns the numbers
    /// of downloads, of clashes, of leftovers that no line returns, and of those that another line returns.
    fn attach_to(root: &Path, state: &Path, lines: &[(u64, &str)]) -> [u64; 4] {
        let (mut it, mut downloads) = (destination_of(root, state.join("job")), 0);
        for &(line, name) in lines {
            downloads += u64::from(deliver_as(&mut it, line, name, &line.to_string()));
        }
        it.report_leftovers();
        [downloads, it.report.clashes.count, it.report.unowned_leftovers.count, it.report.outdated_leftovers.count]
    }

    #[test]
    fn the_file_of_another_job_is_replaced_and_an_edit_is_reported() {
        let [root, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let attach = |job: &str| {
            let mut it = destination_of(root.path(), state.path().join(format!("directory.{job}")));
            deliver(&mut it, 1, job);
            (fs::read_to_string(root.path().join("f")).unwrap(), it.report.edited.count + it.report.backups.count)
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
                let mut it = destination_of(root.path(), state.path().join("job"));
                order.into_iter().for_each(|line| deliver(&mut it, line, &line.to_string()));
                (fs::read_to_string(root.path().join("f")).unwrap(), it.report.clashes.count, it.report.backups.count)
            };
            fs::write(root.path().join("f"), "local").unwrap();
            assert_eq!(run(), ("3".into(), 1, 1));
            fs::write(root.path().join("f"), "edited").unwrap();
            assert_eq!(run(), ("edited".into(), 1, 0));
            fs::remove_file(root.path().join("f")).unwrap();
            assert_eq!(run(), ("3".into(), 1, 0));
        }
    }

    #[test]
    fn a_file_that_is_saved_after_the_comparison_gets_a_backup() {
        let [root, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut it = destination_of(root.path(), state.path().join("job"));
        deliver(&mut it, 1, "old");
        let staging = stage(root.path(), &[("f", "new"), ("g", "new")]);
        let wanted = Vec::from_iter(staging.files().iter().map(|file| (file, false)));
        let replaceable = it.save_local_files(&staging, &wanted).unwrap();
        assert_eq!(it.report.backups.count, 0);
        ["f", "g"].iter().for_each(|name| fs::write(root.path().join(name), "edited").unwrap());
        it.write(&staging, &wanted, replaceable).unwrap();
        let names = ["f", "g", ".tenure-replaced/1/f", ".tenure-replaced/1/g"];
        let contents = names.map(|name| fs::read_to_string(root.path().join(name)).unwrap());
        assert_eq!(contents, ["new", "new", "edited", "edited"]);
    }

    #[test]
    fn retried_lines_may_swap_their_names() {
        for retried in [[(1, "a"), (2, "b")], [(2, "b"), (1, "a")]] {
            let [root, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            attach_to(root.path(), state.path(), &[(1, "b"), (2, "a")]);
            for downloads in [2, 0] {
                assert_eq!(attach_to(root.path(), state.path(), &retried), [downloads, 0, 0, 0]);
                assert_eq!(["a", "b"].map(|name| fs::read_to_string(root.path().join(name)).unwrap()), ["1", "2"]);
            }
        }
    }

    #[test]
    fn a_name_belongs_to_the_last_line_that_still_returns_it() {
        let [root, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let attach = |names: [&str; 2]| {
            let counts = attach_to(root.path(), state.path(), &[(1, names[0]), (2, names[1])]);
            (counts, fs::read_to_string(root.path().join("f")).unwrap())
        };
        attach(["e", "f"]);
        assert_eq!(attach(["f", "f"]), ([2, 1, 1, 0], "2".to_owned()));
        assert_eq!(attach(["f", "f"]), ([0, 1, 0, 0], "2".to_owned()));
        assert_eq!(attach(["f", "g"]), ([1, 0, 0, 1], "2".to_owned()));
        assert_eq!(attach(["f", "g"]), ([1, 0, 0, 0], "1".to_owned()));
    }

    #[test]
    fn the_newest_of_several_tasks_wins_in_any_order() {
        for order in [[1, 2, 3], [3, 2, 1], [2, 3, 1]] {
            let root = tempfile::tempdir().unwrap();
            let mut it = Destination::new(root.path(), &Output::new(Format::Table, Color::Never, true, true));
            for rank in order {
                let origin = FileOrigin { line: 0, rank, archive: format!("t{rank}"), series: None };
                it.commit(&stage(root.path(), &[("f", origin.archive.as_str())]), &origin).unwrap();
            }
            assert_eq!(fs::read_to_string(root.path().join("f")).unwrap(), "t3");
            assert_eq!((it.report.clashes.count, it.report.backups.count), (1, 0));
        }
    }

    #[test]
    fn an_archive_is_fetched_again_until_the_postponed_search_has_run() {
        let [root, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let origin = FileOrigin { line: 1, rank: 1, archive: "f/1".to_owned(), series: None };
        let is_complete = || destination_of(root.path(), state.path().join("job")).is_complete(&origin);
        let mut it = destination_of(root.path(), state.path().join("job"));
        it.toucher.pause_until(Some(Instant::now() + Duration::from_hours(1)));
        deliver(&mut it, 1, "1");
        it.search_if_due();
        assert!(!is_complete());

        it.toucher.pause_until(None);
        let (_timer, begin) = (SearchTimer::start(Arc::new(Mutex::new(it))), Instant::now());
        while !is_complete() {
            assert!(begin.elapsed() < Duration::from_secs(60), "the timer has not started the search");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
