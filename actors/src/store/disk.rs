//! The store on disk: a redb file with a journal in front of it.
//!
//! The store keeps the node's identity, its votes, its log and its snapshots. redb is an embedded key-value database,
//! which the code also calls the *engine*. A *commit* here is one durable write to the store, not a commit of Raft.
//!
//! A commit of the log is written only to the journal, with one write and one fsync. In redb, the same commit would
//! rewrite seven pages. The store also keeps it in memory, and later writes many commits to the redb file in one
//! transaction. This happens when the journal is full, when the disk is idle, when a change does not fit into the
//! journal (snapshots, large batches), and when the store closes. When it opens, the store also copies the commits that
//! an earlier process left in the journal, so that the redb file alone holds everything. After each such copy, the
//! journal begins a new numbered *round*, which overwrites the commits of the previous one.
//!
//! All data is in one redb file, so that a vote, a truncation and an append can be one transaction. redb commits in one
//! phase here: it writes pages and header, then syncs once. After a crash it takes the newer of two headers whose whole
//! tree has correct checksums. So a commit in flight exists as a whole or not at all.
//!
//! This has a price. If a page of the very last commit before a crash is damaged later, it looks like an unfinished
//! commit, and that commit is undone. Commits in two phases would show the difference, but cost a second fsync each. If
//! the undone transaction had copied the journal, its commits are either still in the journal and are copied again, or
//! the journal's next round has overwritten them. The journal is then newer than the redb file, which is reported as
//! damage.
//!
//! A commit consists of `StoreChange`s. The usual change is a *batch* (`Persist`), with which consensus stores a vote
//! or changes the log. `commit` first tries `append_to_journal`, and otherwise calls `write_to_redb`. Reads from redb
//! run inside `guarded`, which turns a panic into an error. Writes run inside `unless_failed`, which refuses all
//! further writes after the first error.
//!
//! # Invariants
//!
//! * The identity is durable before [`DiskStore::open`] returns it, and so is an incarnation greater than all before.
//! * The transaction that copies the journal into the redb file also ends the journal's round, so no commit is copied
//!   twice.
//! * No content of the disk causes a panic here. If redb panics, the file is reported as damaged.
//! * A commit is acknowledged only if both files are still in the data directory after the sync.
//! * A file of a newer format is refused before anything is written to it, and is never treated as damaged.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::mem;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::thread;

use bytes::Bytes;
use redb::backends::FileBackend;
use redb::{Builder, Database, DatabaseError, ReadOnlyDatabase, StorageBackend};
use tenure_platform::files::PRIVATE;
use tenure_protocol::durable::{Durable, GENESIS, HardState, Persist};
use tenure_protocol::{Incarnation, LogId, NodeId};

use super::error::ENGINE_FORMAT;
use super::journal::{self, Journal};
use super::journal_file::JournalFile;
use super::locked_directory::LockedDirectory;
use super::snapshots::Snapshots;
use super::tables::{self, Extent, TableReader, TableWriter};
use super::yielding::Yielding;
use super::{LogStore, StoreChange, StoreError};

/// The store that uses two files of the data directory.
#[derive(Debug)]
pub struct DiskStore {
    /// Must come before `directory`: closing the redb file writes to it, and that needs the directory's lock.
    engine: RedbFile,
    path: PathBuf,
    node: NodeId,
    incarnation: Incarnation,
    /// The beginning (`base`) and the end of the log in the redb file.
    extent: Extent,
    /// True if the rows of all entries up to the base, the entry before the start of the log, have been removed. To
    /// *sweep* is to remove such unneeded rows, a few in each commit.
    is_swept: bool,
    snapshots: Snapshots,
    journal: Journal,
    /// The commits that are in the journal but not yet in the redb file.
    journal_only: Vec<Persist>,
    /// The first error. After it, every operation fails.
    failed: Option<String>,
    /// `None` in tests that provide a disk.
    directory: Option<LockedDirectory>,
}

impl DiskStore {
    /// Opens the store in `directory`, and creates both if they do not exist. `unix_ms` is the wall clock. It makes the
    /// incarnation grow even if the directory was restored from a backup. `fresh` is a random identity for a new store.
    ///
    /// # Errors
    ///
    /// [`StoreError`] with the path and the cause.
    pub fn open(directory: &Path, unix_ms: u64, fresh: NodeId) -> Result<Self, StoreError> {
        // Lock the directory, and open or create the redb file.
        let mut directory = LockedDirectory::claim(directory)?;
        let path = directory.file(FILE);
        let exists = path.try_exists().map_err(|cause| StoreError::io("open", &path, cause))?;
        check_journal(&directory.file(JOURNAL), &path, exists)?;
        let engine = guarded(&path, || if exists { reopen(&path) } else { create(&directory, &path, fresh) })?;
        let initial = read_initial_data(&engine, &path, unix_ms)?;

        // Open the journal. After a clean stop it held nothing, so it can be created again if it is missing or
        // truncated.
        if initial.is_closed {
            replace_empty_journal(&directory, initial.node)?;
        }
        let (file, name) = (reopen_journal(&directory.file(JOURNAL))?, directory.file(JOURNAL));
        // The journal, with the commits that an earlier process has left in it. A new journal has none.
        let journal = if exists {
            initial.journal(file, name)?
        } else {
            (Journal::unread(file, name, initial.node, initial.round), Vec::new())
        };

        // Remember the inodes of both files, so that each commit can check that they are still in the directory.
        directory.watch([FILE, JOURNAL])?;
        Self::begin_incarnation(engine, path, initial, journal, Some(directory))
    }

    /// Renames the files of a damaged log, so that no node opens them, and marks their identity as retired if the file
    /// can still be written. Removes nothing. Returns the new path, and the node if it can be read.
    pub(super) fn set_aside(directory: &Path) -> Result<(PathBuf, Option<NodeId>), StoreError> {
        let directory = LockedDirectory::claim(directory)?;
        if !directory.file(FILE).exists() {
            return Ok((directory.set_aside(JOURNAL, JOURNAL_DAMAGED)?, None));
        }
        // The journal is moved first. The redb file cannot be opened without it, so after a crash in between, the next
        // start comes here again.
        if directory.file(JOURNAL).exists() {
            directory.set_aside(JOURNAL, JOURNAL_DAMAGED)?;
        }
        // The file is moved before it is marked. From then on no node uses this identity, even if the mark fails.
        let path = directory.set_aside(FILE, DAMAGED)?;
        let node = guarded(&path, || {
            let engine = reopen(&path)?;
            let node = TableReader::new(engine.db(), &path)?.row(tables::NODE)?;
            let marked = tables::transaction(engine.db(), &path, |rows| rows.put(tables::RETIRED, &true));
            if let Err(error) = marked {
                tracing::debug!(%error, "the damaged log could not be marked as retired");
            }
            Ok(node)
        });
        Ok((path, node.ok()))
    }

    /// Returns the node of the file in `directory`, and the voters of the newest configuration that can be read, even
    /// if other parts are damaged. Returns `None` if they cannot be read.
    ///
    /// The journal is not read. It is ahead of the redb file only after a crash, and then a damaged redb file cannot be
    /// opened at all.
    pub(super) fn last_voters(directory: &Path) -> Result<Option<(NodeId, BTreeSet<NodeId>)>, StoreError> {
        let directory = LockedDirectory::claim(directory)?;
        let path = directory.file(FILE);
        let readable = guarded(&path, || {
            let engine = reopen(&path)?;
            let rows = TableReader::new(engine.db(), &path)?;
            Ok((rows.row(tables::NODE)?, rows.last_readable_conf()?))
        });
        let Ok((node, Some(conf))) = readable else { return Ok(None) };
        Ok(Some((node, conf.voters.into_iter().chain(conf.outgoing).collect())))
    }

    /// Opens the store on a simulated disk that a test provides. `fresh` is set if the disk is empty.
    #[cfg(test)]
    pub(super) fn on_simulated_disk(
        disk: &super::tests::platter::Platter,
        unix_ms: u64,
        fresh: Option<NodeId>,
    ) -> Result<Self, StoreError> {
        let (path, journal) = (PathBuf::from("test.redb"), PathBuf::from("test.journal"));
        let engine = guarded(&path, || {
            fresh.map_or(Ok(()), |fresh| Journal::create(&disk.journal(), &journal, fresh))?;
            let engine = RedbFile::new(builder().create_with_backend(disk.engine()), "open", &path)?;
            fresh.map_or(Ok(()), |fresh| write_first_rows(&engine, &path, fresh))?;
            Ok(engine)
        })?;
        let initial = read_initial_data(&engine, &path, unix_ms)?;
        let journal = initial.journal(Box::new(disk.journal()), journal)?;
        Self::begin_incarnation(engine, path, initial, journal, None)
    }

    /// Writes the commits that an earlier process left in the journal to the redb file, and makes the new incarnation
    /// durable, in one step.
    fn begin_incarnation(
        engine: RedbFile,
        path: PathBuf,
        initial: InitialData,
        (journal, journal_only): (Journal, Vec<Persist>),
        directory: Option<LockedDirectory>,
    ) -> Result<Self, StoreError> {
        let InitialData { node, incarnation, extent, snapshots, .. } = initial;
        let mut store = Self {
            engine,
            path,
            node,
            incarnation,
            extent,
            is_swept: false,
            snapshots,
            journal,
            journal_only,
            failed: None,
            directory,
        };
        if !store.journal_only.is_empty() {
            // redb may abort the process if it has to change a damaged page. Reading everything first finds such a
            // page.
            store.read_all()?;
        }
        let path = store.path.clone();
        // Every transaction stores the incarnation, so this needs no further changes.
        guarded(&path, || store.write_to_redb(&[], NO_SWEEP))?;
        Ok(store)
    }

    /// Deletes the log and retires the identity: it never votes again, and the directory cannot be opened any more.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if that cannot be made durable.
    pub fn retire(mut self) -> Result<(), StoreError> {
        self.flush_journal()?;
        let extent = self.extent;
        self.write(|rows| rows.retire(extent))
    }

    /// Returns the number of rows that are not needed: entries up to the base, and chunks of neither the current
    /// snapshot nor the one before.
    #[cfg(test)]
    pub(super) fn garbage(&self) -> usize {
        let rows = TableReader::new(self.engine.db(), &self.path).expect("the disk of a test");
        rows.garbage(self.extent, &self.snapshots).expect("the disk of a test")
    }

    /// Reads everything in the redb file.
    fn read_all(&self) -> Result<Durable, StoreError> {
        guarded(&self.path, || {
            let rows = TableReader::new(self.engine.db(), &self.path)?;
            let snapshot = self.snapshots.current.clone().map(|row| rows.snapshot(row)).transpose()?;
            let covered = snapshot.as_ref().map_or(GENESIS, |snapshot| snapshot.meta.last);
            if self.extent.base > covered {
                return Err(
                    rows.corrupt(format!("the log begins after {}, the snapshot ends at {covered}", self.extent.base))
                );
            }
            Ok(Durable {
                node: self.node,
                incarnation: self.incarnation,
                promised: rows.row(tables::PROMISED)?,
                genesis: rows.row(tables::GENESIS_ROW)?,
                hard_state: rows.row(tables::HARD_STATE)?,
                snapshot,
                // The previous snapshot is kept only for nodes that are reading it, and not across a restart.
                former: None,
                base: self.extent.base,
                entries: rows.log(self.extent)?,
                commit_hint: self.extent.commit_hint,
                // Only the process that began to receive a snapshot can continue with it. After a restart its chunks
                // are removed, like the chunks of an old snapshot.
                staged: None,
            })
        })
    }

    /// Makes a commit durable in the journal. Returns false if the journal is full, or does not accept such changes.
    fn append_to_journal(&mut self, changes: &[StoreChange]) -> Result<bool, StoreError> {
        // The journal accepts a commit only if it consists of batches, and none of them installs a snapshot.
        let batches: Vec<_> =
            changes.iter().map_while(|change| change.batch().filter(|b| b.install.is_none())).collect();
        if batches.is_empty() || batches.len() < changes.len() {
            return Ok(false);
        }
        let is_appended = self.unless_failed(|store| store.journal.append(&batches))?;
        if is_appended {
            self.journal_only.extend(batches.into_iter().cloned());
        }
        Ok(is_appended)
    }

    /// Writes the commits of the journal to the redb file.
    fn flush_journal(&mut self) -> Result<(), StoreError> {
        if self.journal_only.is_empty() { Ok(()) } else { self.write_to_redb(&[], NO_SWEEP) }
    }

    /// Writes the commits of the journal and then `changes` to the redb file, in one transaction, and begins a new
    /// round of the journal. If `should_sweep`, also removes a part of the unneeded rows.
    fn write_to_redb(&mut self, changes: &[StoreChange], should_sweep: bool) -> Result<(), StoreError> {
        // The transaction borrows `self`, so its inputs are taken out first. It changes a copy of `snapshots`, which is
        // stored only after a success.
        let journal_only = mem::take(&mut self.journal_only);
        let batches = || journal_only.iter().chain(changes.iter().filter_map(StoreChange::batch));
        let (before, was_swept, mut snapshots) = (self.extent, self.is_swept, self.snapshots.clone());
        let (incarnation, round) = (self.incarnation, self.journal.next_round());
        // A change may name a cluster version, which determines the data format that is recorded in the file.
        let format = changes.iter().filter_map(StoreChange::version).max().map(tables::of_version);
        // Of all batches, only the last vote, genesis and promise (the ballot promised during bootstrap) need to be
        // written.
        let mut latest = Persist::default();
        batches().for_each(|batch| merge_votes_into(batch, &mut latest));

        (self.extent, self.is_swept) = self.write(|rows| {
            rows.put(tables::INCARNATION, &incarnation)?;
            rows.put(tables::ROUND, &round)?;
            rows.put_some(tables::FORMAT_ROW, format.as_ref())?;
            rows.put_some(tables::PROMISED, latest.promised.as_ref())?;
            rows.put_some(tables::GENESIS_ROW, latest.genesis.is_some().then_some(&latest.genesis))?;
            rows.put_some(tables::HARD_STATE, latest.hard_state.as_ref())?;
            rows.change_snapshots(changes, &mut snapshots)?;
            let extent = rows.change_log(batches(), before)?;
            if !should_sweep {
                return Ok((extent, false));
            }

            rows.sweep_snapshots(&mut snapshots)?;
            let appended = batches().map(|batch| batch.append.len()).sum();
            // The log needs no sweep if it was swept before and its base has not moved.
            let is_still_swept = was_swept && extent.base == before.base;
            let is_swept = is_still_swept || rows.sweep_log(extent.base, appended)?;
            Ok((extent, is_swept))
        })?;
        self.snapshots = snapshots;
        self.journal.begin_round();
        Ok(())
    }

    /// Writes to the redb file with `run`, in one durable transaction.
    fn write<T>(&mut self, run: impl FnOnce(&TableWriter<'_>) -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.unless_failed(|store| tables::transaction(store.engine.db(), &store.path, run))
    }

    /// Runs a step that may fail, unless an earlier one has failed. The first error is kept.
    fn unless_failed<T>(&mut self, run: impl FnOnce(&mut Self) -> Result<T, StoreError>) -> Result<T, StoreError> {
        if let Some(first) = &self.failed {
            return Err(StoreError::Halted { first: first.clone() });
        }
        let result = run(self);
        if let Err(error) = &result {
            self.failed = Some(error.to_string());
        }
        result
    }
}

impl LogStore for DiskStore {
    fn load(&mut self) -> Result<Durable, StoreError> {
        self.flush_journal()?;
        self.read_all()
    }

    fn commit(&mut self, changes: &[StoreChange]) -> Result<bool, StoreError> {
        if !self.append_to_journal(changes)? {
            self.write_to_redb(changes, SWEEP)?;
        }
        // Checked after the sync, so that the next start finds everything that is acknowledged.
        self.unless_failed(|store| store.directory.as_ref().map_or(Ok(()), LockedDirectory::check))?;
        // True asks for another commit when the disk is idle, to sweep or to empty the journal.
        Ok(!self.is_swept || !self.snapshots.is_swept() || self.journal.is_half_full())
    }

    fn read(&mut self, last: LogId, place: u32) -> Result<Option<(u32, Bytes)>, StoreError> {
        // Finds chunk number `place` of the snapshot that ends at `last`. Returns it with that snapshot's chunk count.
        let mut held = self.snapshots.current.iter().chain(&self.snapshots.former);
        let Some(snapshot) = held.find(|snapshot| snapshot.meta.last == last && place < snapshot.count) else {
            return Ok(None);
        };
        guarded(&self.path, || {
            let chunk = TableReader::new(self.engine.db(), &self.path)?.chunk(snapshot, place)?;
            Ok(Some((snapshot.count, chunk)))
        })
    }
}

impl Drop for DiskStore {
    /// Empties the journal and notes that it is empty. The next start can then replace a lost journal, and does not
    /// take later damage for an unfinished write.
    fn drop(&mut self) {
        let (path, incarnation) = (self.path.clone(), self.incarnation);
        if self.failed.is_some() {
            return;
        }
        let closed = guarded(&path, || {
            self.flush_journal()?;
            self.write(|rows| rows.put(tables::CLOSED, &incarnation))
        });
        match closed {
            Ok(()) => self.directory.iter_mut().for_each(LockedDirectory::close),
            Err(error) => tracing::warn!(%error, "the journal could not be emptied: the next start reads it"),
        }
    }
}

/// Adds the promise, vote and genesis of `batch` to `latest`, as [`Durable::apply`] would.
fn merge_votes_into(batch: &Persist, latest: &mut Persist) {
    latest.promised = batch.promised.or(latest.promised);
    if batch.genesis.is_some() {
        latest.genesis.clone_from(&batch.genesis);
        // Accepting a genesis begins a new cluster, in its first epoch and without a vote.
        latest.hard_state = Some(HardState { epoch: GENESIS.epoch, vote: None });
    }
    latest.hard_state = batch.hard_state.or(latest.hard_state);
}

/// Checks that the file can be used, and reads the data that a process needs first.
fn read_initial_data(engine: &RedbFile, path: &Path, unix_ms: u64) -> Result<InitialData, StoreError> {
    guarded(path, || {
        let rows = TableReader::new(engine.db(), path)?;
        rows.check_format()?;
        let node = rows.row(tables::NODE)?;
        if rows.row(tables::RETIRED)? {
            return Err(StoreError::Retired { path: path.to_path_buf(), node });
        }
        let last = rows.row::<Incarnation>(tables::INCARNATION)?;
        let incarnation = last.next().max(Incarnation(unix_ms));
        // A process that stops cleanly writes its incarnation into this row.
        let is_closed = rows.row_if_any(tables::CLOSED)? == Some(last);
        let (round, extent, snapshots) = (rows.row(tables::ROUND)?, rows.extent()?, Snapshots::open(&rows)?);
        Ok(InitialData { node, incarnation, is_closed, round, extent, snapshots })
    })
}

/// The data that is read when a file is opened.
struct InitialData {
    node: NodeId,
    incarnation: Incarnation,
    /// True if the last process left nothing in the journal.
    is_closed: bool,
    /// The round of the journal that follows the content of the redb file.
    round: u64,
    extent: Extent,
    snapshots: Snapshots,
}

impl InitialData {
    /// Opens the journal that belongs to the redb file. Also returns its commits, which that file lacks.
    fn journal(&self, file: Box<dyn StorageBackend>, path: PathBuf) -> Result<(Journal, Vec<Persist>), StoreError> {
        Journal::open(file, path, self.node, self.round)
    }
}

/// Opens an existing redb file. An empty file is refused: it has lost its content, or it is not ours.
pub(super) fn reopen(path: &Path) -> Result<RedbFile, StoreError> {
    read_format(path)?;
    let file = OpenOptions::new().read(true).write(true).open(path);
    let opened = file.map_err(DatabaseError::from).and_then(|file| {
        if file.metadata()?.len() == 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is empty").into());
        }
        database(file, path)
    });
    RedbFile::new(opened, "open", path)
}

/// Opens the database in a file, or creates one if the file is empty.
fn database(file: File, path: &Path) -> Result<Database, DatabaseError> {
    builder().create_with_backend(Yielding::new(FileBackend::new(file), path))
}

/// Reads the format of a file without changing it. Returns `None` if only opening the file can tell it. Refuses a newer
/// version of redb's file format, which redb itself would report as damage, and a newer version of our data format.
/// Opening the file finds all other errors.
pub(super) fn read_format(path: &Path) -> Result<Option<u32>, StoreError> {
    let mut head = [0; REDB_HEADER_BYTES];
    let is_read = File::open(path).and_then(|file| file.read_exact_at(&mut head, 0)).is_ok();
    if !is_read || !head.starts_with(&REDB_MAGIC) {
        return Ok(None);
    }
    let found = REDB_FORMAT_OFFSETS.map(|at| head[at]).into_iter().max().unwrap_or_default();
    if found > ENGINE_FORMAT {
        return Err(StoreError::Engine { path: path.to_path_buf(), found, known: ENGINE_FORMAT });
    }
    // After a crash, redb must repair the file first, and it cannot be read like this.
    let format = guarded(path, || {
        let db = ReadOnlyDatabase::open(path).map_err(|error| StoreError::engine("open", path, error))?;
        TableReader::new(&db, path)?.row(tables::FORMAT_ROW)
    });
    match format {
        Ok(found) if found > tables::NEWEST_FORMAT => {
            Err(StoreError::Format { path: path.to_path_buf(), found, known: tables::NEWEST_FORMAT })
        }
        other => Ok(other.ok()),
    }
}

/// Refuses a journal of a newer format. Also refuses a used journal whose redb file is missing: otherwise an empty log
/// would silently replace a lost one.
pub(super) fn check_journal(journal: &Path, path: &Path, has_log: bool) -> Result<(), StoreError> {
    let file = match File::open(journal) {
        Ok(file) => JournalFile(file),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(cause) => return Err(StoreError::io("open", journal, cause)),
    };
    Journal::check_form(&file, journal)?;
    if has_log || Journal::is_unused(&file) {
        return Ok(());
    }
    Err(StoreError::corrupt(path, "missing, but the journal beside it was in use"))
}

/// Opens the journal of an earlier process.
fn reopen_journal(path: &Path) -> Result<Box<dyn StorageBackend>, StoreError> {
    let file = OpenOptions::new().read(true).write(true).open(path);
    match file {
        Ok(file) => Ok(Box::new(Yielding::new(JournalFile(file), path))),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Err(StoreError::corrupt(path, "missing")),
        Err(cause) => Err(StoreError::io("open", path, cause)),
    }
}

/// Replaces a journal that is missing or truncated. The caller must know that it was empty.
fn replace_empty_journal(directory: &LockedDirectory, node: NodeId) -> Result<(), StoreError> {
    let path = directory.file(JOURNAL);
    match fs::metadata(&path) {
        Ok(found) if found.len() == journal::LEN as u64 => return Ok(()),
        Ok(_) => drop(directory.set_aside(JOURNAL, JOURNAL_CUT)?),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
        Err(cause) => return Err(StoreError::io("look at", &path, cause)),
    }
    // A full-length file whose content did not reach the disk would look damaged.
    let draft = directory.file(JOURNAL_DRAFT);
    Journal::create(&JournalFile(create_file(&draft)?), &draft, node)?;
    fs::rename(&draft, &path).map_err(|cause| StoreError::io("create", &path, cause))?;
    directory.sync()?;
    tracing::warn!(
        "{} was missing or incomplete and was created again: it was empty when the node stopped",
        path.display()
    );
    Ok(())
}

/// Creates the journal and the redb file. The redb file has another name until both are complete, because a crash could
/// otherwise leave a file that looks damaged. An unused journal without a redb file is simply created again.
fn create(directory: &LockedDirectory, path: &Path, fresh: NodeId) -> Result<RedbFile, StoreError> {
    let (journal, draft) = (directory.file(JOURNAL), directory.file(DRAFT));
    let create_journal = || {
        let file = JournalFile(create_file(&journal)?);
        Journal::create(&file, &journal, fresh)?;
        file.drop_cache();
        directory.sync()?;
        directory.sync_ancestors()
    };
    // Creating either file waits for the disk five times or more, so both are created concurrently.
    let engine = thread::scope(|scope| {
        let other = thread::Builder::new().spawn_scoped(scope, create_journal);
        let other = other.map_err(|cause| StoreError::io("start a thread to create", &journal, cause))?;
        let engine = RedbFile::new(database(create_file(&draft)?, &draft), "create", &draft)?;
        write_first_rows(&engine, &draft, fresh)?;
        other.join().unwrap_or_else(|panic| resume_unwind(panic)).map(|()| engine)
    })?;
    fs::rename(&draft, path).map_err(|cause| StoreError::io("create", path, cause))?;
    directory.sync()?;
    Ok(engine)
}

/// Creates an empty file, or empties the existing one.
fn create_file(path: &Path) -> Result<File, StoreError> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(PRIVATE).open(path);
    file.map_err(|cause| StoreError::io("create", path, cause))
}

/// Writes every row of a new file.
fn write_first_rows(engine: &RedbFile, path: &Path, fresh: NodeId) -> Result<(), StoreError> {
    assert_ne!(fresh, NodeId(0), "zero is nobody's identity");
    // `found` initialises the tables, here with the data of a node that has no log yet.
    tables::transaction(engine.db(), path, |rows| rows.found(&Durable::fresh(fresh, Incarnation(0))))
}

/// An open redb file. Closing it never panics, even after redb has panicked.
#[derive(Debug)]
pub(super) struct RedbFile(Option<Database>);

impl RedbFile {
    fn new(opened: Result<Database, DatabaseError>, doing: &'static str, path: &Path) -> Result<Self, StoreError> {
        opened.map(|db| Self(Some(db))).map_err(|error| StoreError::engine(doing, path, error))
    }

    pub(super) fn db(&self) -> &Database {
        self.0.as_ref().expect("it is open until it is dropped")
    }
}

impl Drop for RedbFile {
    fn drop(&mut self) {
        let db = self.0.take();
        if catch_unwind(AssertUnwindSafe(|| drop(db))).is_err() {
            tracing::warn!("the log could not be closed cleanly");
        }
    }
}

/// Returns the settings with which redb files are opened.
fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder.set_repair_callback(|repair| {
        tracing::debug!(progress = repair.progress(), "the last process did not close the log: checking it");
    });
    builder
}

/// Calls `run`, and turns a panic of redb into an error that reports the file as damaged.
pub(super) fn guarded<T>(path: &Path, run: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(run))
        .unwrap_or_else(|panic| Err(StoreError::corrupt(path, super::thread::reason(panic.as_ref()))))
}

/// The values of `should_sweep` in `write_to_redb`.
const SWEEP: bool = true;
const NO_SWEEP: bool = false;

/// The name of the redb file in the data directory, and its name until it is complete.
pub(super) const FILE: &str = "tenure.redb";
const DRAFT: &str = "tenure.redb.new";

/// The name of the journal, and the name of its replacement until that is complete.
pub(super) const JOURNAL: &str = "tenure.journal";
const JOURNAL_DRAFT: &str = "tenure.journal.new";

/// The first bytes of a redb file, the offsets of the format byte in its two headers, and the length of both headers
/// together with those first bytes.
const REDB_MAGIC: [u8; 9] = *b"redb\x1a\x0a\xa9\x0d\x0a";
const REDB_FORMAT_OFFSETS: [usize; 2] = [64, 192];
const REDB_HEADER_BYTES: usize = 320;

/// The first part of the names of damaged files. A number follows.
pub(super) const DAMAGED: &str = "tenure.redb.damaged-";
pub(super) const JOURNAL_DAMAGED: &str = "tenure.journal.damaged-";

/// The first part of the names of journals that were replaced without a loss. A number follows.
const JOURNAL_CUT: &str = "tenure.journal.cut-";

/// Cache size of redb, in bytes. The log is read once, at the start. After that, only a few pages are used again.
const CACHE_BYTES: usize = 4 * 1024 * 1024;
