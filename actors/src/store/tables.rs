//! The tables in the redb file of a [`super::DiskStore`], which holds a node's log and votes.
//!
//! * `meta` has one row for each single value, such as the node's id. The constants at the end of this file list them.
//! * `log` has one row per entry, with its index as the key. Its last row is the *extent*, which says where the log
//!   begins and ends. The extent is stored there because a commit rewrites the page of the newest entry anyway, so an
//!   append changes one page of one table.
//! * Snapshots have a table of their own, see [`super::snapshots`].
//!
//! `TableReader` reads one committed state of the file. To change the file, the store calls `transaction`, and passes
//! the batches of changes from consensus (`Persist`) to `TableWriter::change_log`.
//!
//! The changes since the last commit of this file are in a separate file, the *journal*. Each time that the journal
//! starts anew, it gets the next *round* number.
//!
//! # Invariants
//!
//! * Every row of `meta` except [`CLOSED`] exists from the first commit on. If one is missing, the file is damaged.
//! * The extent is written with every change of the log. So missing entries at the end are detected as damage too.
//! * The *base* is the entry before the start of the log. Entries up to the base do not count. The base moves
//!   immediately, and later commits remove these entries in parts, so that no commit takes long.

use std::path::Path;

use redb::{
    Database, Durability, Key, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition,
    WriteTransaction,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use tenure_protocol::durable::{ConfState, Durable, Entry, GENESIS, Genesis, Payload, Persist, SnapMeta};
use tenure_protocol::version::Version;
use tenure_protocol::{Index, LogId};

use super::StoreError;
use super::record::{self, RowTable};
use super::snapshots::{SNAPSHOT, SnapshotRow};

/// The extent of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Extent {
    /// The entry before the first one in the log.
    pub(super) base: LogId,
    /// The index of the last entry, or of the base if there is none.
    pub(super) last: Index,
    /// The last entry known to be committed. More entries may be committed.
    pub(super) commit_hint: Index,
}

/// A reader for one state of the file.
pub(super) struct TableReader<'a> {
    pub(super) txn: ReadTransaction,
    meta: ReadOnlyTable<&'static str, &'static [u8]>,
    path: &'a Path,
}

impl<'a> TableReader<'a> {
    /// Opens the state after the last commit. `path` is for errors.
    pub(super) fn new(db: &impl ReadableDatabase, path: &'a Path) -> Result<Self, StoreError> {
        let txn = db.begin_read().map_err(|error| StoreError::engine("read", path, error))?;
        let meta = txn.open_table(META).map_err(|error| StoreError::engine("read", path, error))?;
        Ok(Self { txn, meta, path })
    }

    /// Returns an error if the file has another format.
    pub(super) fn check_format(&self) -> Result<(), StoreError> {
        match self.row(FORMAT_ROW)? {
            FORMAT..=NEWEST_FORMAT => Ok(()),
            found => Err(StoreError::Format { path: self.path.to_path_buf(), found, known: NEWEST_FORMAT }),
        }
    }

    /// Reads a row of `meta`. A missing row is an error.
    pub(super) fn row<T: DeserializeOwned>(&self, name: &'static str) -> Result<T, StoreError> {
        self.row_if_any(name)?.ok_or_else(|| self.corrupt(format!("row {name} is missing")))
    }

    /// Reads a row of `meta` that files of earlier versions do not have.
    pub(super) fn row_if_any<T: DeserializeOwned>(&self, name: &'static str) -> Result<Option<T>, StoreError> {
        let row = self.meta.get(name).map_err(|error| self.engine(error))?;
        let row = row.map(|row| record::read::<&str, _>(&name, row.value())).transpose();
        row.map_err(|what| self.corrupt(format!("row {name}: {what}")))
    }

    /// Reads the extent of the log.
    pub(super) fn extent(&self) -> Result<Extent, StoreError> {
        let log = self.txn.open_table(LOG).map_err(|error| self.engine(error))?;
        let row = log.get(END).map_err(|error| self.engine(error))?;
        let row = row.ok_or_else(|| self.corrupt("the end of the log is missing"))?;
        record::read::<u64, _>(&END, row.value()).map_err(|what| self.corrupt(format!("the end of the log: {what}")))
    }

    /// Reads the log. It must have no gaps, and end where its extent says.
    pub(super) fn log(&self, extent: Extent) -> Result<Vec<Entry>, StoreError> {
        let log = self.txn.open_table(LOG).map_err(|error| self.engine(error))?;
        let mut entries = Vec::new();
        let mut last = extent.base.index;
        for row in log.range(last.next().0..END).map_err(|error| self.engine(error))? {
            let (key, row) = row.map_err(|error| self.engine(error))?;
            let entry = next_entry(last, key.value(), row.value())
                .map_err(|what| self.corrupt(format!("entry {} of {}: {what}", key.value(), extent.last)))?;
            last = entry.id.index;
            entries.push(entry);
        }
        if last != extent.last {
            return Err(self.corrupt(format!("the log ends at {last}, not at {}", extent.last)));
        }
        Ok(entries)
    }

    /// Returns the newest configuration that can be read, from the log, the snapshot or the genesis. Rows that cannot
    /// be read are skipped.
    pub(super) fn last_readable_conf(&self) -> Result<Option<ConfState>, StoreError> {
        let log = self.txn.open_table(LOG).map_err(|error| self.engine(error))?;
        let rows = log.range(0..END).map_err(|error| self.engine(error))?.rev().map_while(Result::ok);
        let entries = rows.filter_map(|(key, row)| record::read::<u64, Entry>(&key.value(), row.value()).ok());
        // The rows are read backwards, so the first configuration among them is the newest.
        let log_confs = entries.filter_map(|entry| match entry.payload {
            Payload::Config(conf) => Some((entry.id.index, conf)),
            Payload::Noop | Payload::Opening(_) | Payload::Commands(_) => None,
        });
        let snapshot = self.row::<Option<SnapshotRow>>(SNAPSHOT).ok().flatten();
        let snapshot = snapshot.map(|snapshot| (snapshot.meta.last.index, snapshot.meta.conf));
        let genesis = self.row::<Option<Genesis>>(GENESIS_ROW).ok().flatten();
        let first_conf =
            genesis.map(|genesis| (GENESIS.index, ConfState { voters: genesis.voters, ..ConfState::default() }));
        let candidates =
            log_confs.take(1).chain(snapshot).chain(first_conf).filter(|(_, conf)| !conf.voters.is_empty());
        Ok(candidates.max_by_key(|(index, _)| *index).map(|(_, conf)| conf))
    }

    /// Turns an error of redb into one with the path.
    pub(super) fn engine(&self, error: impl Into<redb::Error>) -> StoreError {
        StoreError::engine("read", self.path, error)
    }

    /// Returns an error for damage in this file.
    pub(super) fn corrupt(&self, what: impl Into<String>) -> StoreError {
        StoreError::corrupt(self.path, what)
    }
}

/// A writer for one transaction.
pub(super) struct TableWriter<'a> {
    pub(super) txn: &'a WriteTransaction,
    path: &'a Path,
}

impl TableWriter<'_> {
    /// Initialises ("founds") a new file: writes all its rows, with the values of `blank`.
    pub(super) fn found(&self, blank: &Durable) -> Result<(), StoreError> {
        self.put(FORMAT_ROW, &FORMAT)?;
        self.put(NODE, &blank.node)?;
        self.put(RETIRED, &false)?;
        self.put(INCARNATION, &blank.incarnation)?;
        self.put(PROMISED, &blank.promised)?;
        self.put(GENESIS_ROW, &blank.genesis)?;
        self.put(HARD_STATE, &blank.hard_state)?;
        self.put(ROUND, &FIRST_ROUND)?;
        self.found_snapshots()?;
        self.put_extent(&mut self.log()?, Extent::default())
    }

    /// Removes the whole log and marks the identity as retired, so that it never votes again.
    pub(super) fn retire(&self, extent: Extent) -> Result<(), StoreError> {
        let mut log = self.log()?;
        self.truncate(&mut log, Index(0))?;
        self.put_extent(&mut log, Extent { last: extent.base.index, ..extent })?;
        self.put(RETIRED, &true)
    }

    /// Writes a row of `meta`.
    pub(super) fn put<T: Serialize>(&self, name: &'static str, value: &T) -> Result<(), StoreError> {
        let body = record::encode(value)?;
        let mut meta = self.txn.open_table(META).map_err(|error| self.engine(error))?;
        record::put(&mut meta, name, &body).map_err(|error| self.engine(error))
    }

    /// Writes a row of `meta` if there is a new value.
    pub(super) fn put_some<T: Serialize>(&self, name: &'static str, value: Option<&T>) -> Result<(), StoreError> {
        value.map_or(Ok(()), |value| self.put(name, value))
    }

    /// Applies the log changes of all batches. Returns the new extent.
    pub(super) fn change_log<'b>(
        &self,
        batches: impl Iterator<Item = &'b Persist>,
        before: Extent,
    ) -> Result<Extent, StoreError> {
        let mut log = self.log()?;
        let mut extent = before;
        for batch in batches {
            extent = self.apply_batch(&mut log, batch, extent)?;
        }
        if extent != before {
            self.put_extent(&mut log, extent)?;
        }
        Ok(extent)
    }

    /// Removes some of the entries up to the base. The limit is greater than the number that this commit has
    /// `appended`, so that the removal keeps up with the log. Returns true if none are left.
    pub(super) fn sweep_log(&self, base: LogId, appended: usize) -> Result<bool, StoreError> {
        self.sweep(&mut self.log()?, 0..=base.index.0, SWEEP_ROWS + 2 * appended)
    }

    fn apply_batch(&self, log: &mut RowTable<'_, u64>, batch: &Persist, before: Extent) -> Result<Extent, StoreError> {
        let mut extent = before;
        // A bootstrap starts the log anew.
        if batch.genesis.is_some() {
            self.truncate(log, Index(0))?;
            extent = Extent { base: GENESIS, last: GENESIS.index, ..extent };
        }
        // The entries from an index on are discarded.
        if let Some(from) = batch.truncate_from.filter(|from| *from <= extent.last) {
            self.truncate(log, from)?;
            extent.last = extent.base.index.max(Index(from.0.saturating_sub(1)));
        }
        // A received snapshot replaces the beginning of the log, or all of it.
        if let Some(meta) = &batch.install {
            extent = self.install(log, meta, extent)?;
        }
        // A compaction only moves the base. `sweep_log` removes the rows later.
        if let Some(base) = batch.compact_to.filter(|base| *base > extent.base) {
            extent = Extent { base, last: extent.last.max(base.index), ..extent };
        }
        for entry in &batch.append {
            assert_eq!(entry.id.index, extent.last.next(), "the log has no gaps");
            let body = record::encode(entry)?;
            record::put(log, entry.id.index.0, &body).map_err(|error| self.engine(error))?;
            extent.last = entry.id.index;
        }
        extent.commit_hint = batch.commit_hint.unwrap_or(extent.commit_hint);
        Ok(extent)
    }

    /// Replaces the log up to the snapshot's last entry. Later entries stay if the log holds exactly this entry.
    fn install(&self, log: &mut RowTable<'_, u64>, meta: &SnapMeta, before: Extent) -> Result<Extent, StoreError> {
        let base = meta.last;
        if self.holds(log, base, before)? {
            return Ok(Extent { base, ..before });
        }
        self.truncate(log, base.index.next())?;
        Ok(Extent { base, last: base.index, ..before })
    }

    /// Returns true if the log holds exactly this entry.
    fn holds(&self, log: &RowTable<'_, u64>, id: LogId, extent: Extent) -> Result<bool, StoreError> {
        let index = id.index;
        if index <= extent.base.index || index > extent.last {
            return Ok(false);
        }
        let row = log.get(index.0).map_err(|error| self.engine(error))?;
        let bad = |what: String| StoreError::corrupt(self.path, format!("entry {index}: {what}"));
        let row = row.ok_or_else(|| bad(String::from("missing")))?;
        let entry: Entry = record::read::<u64, _>(&index.0, row.value()).map_err(bad)?;
        Ok(entry.id == id)
    }

    /// Removes at most `limit` rows of a range, and fewer if they are large. Returns true if none are left.
    pub(super) fn sweep<K: Key + 'static>(
        &self,
        rows: &mut RowTable<'_, K>,
        range: RangeInclusive<K::SelfType<'static>>,
        limit: usize,
    ) -> Result<bool, StoreError>
    where
        K::SelfType<'static>: std::borrow::Borrow<K::SelfType<'static>>,
    {
        let mut bytes = 0;
        let extracted = rows.extract_if(range, |_, _| true).map_err(|error| self.engine(error))?;
        for (count, row) in extracted.enumerate() {
            let (_, row) = row.map_err(|error| self.engine(error))?;
            bytes += row.value().len();
            if count + 1 >= limit || bytes >= SWEEP_BYTES {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Removes this entry and all that follow.
    fn truncate(&self, log: &mut RowTable<'_, u64>, from: Index) -> Result<(), StoreError> {
        log.retain_in(from.0..END, |_, _| false).map_err(|error| self.engine(error))
    }

    /// Writes the row with the extent.
    fn put_extent(&self, log: &mut RowTable<'_, u64>, extent: Extent) -> Result<(), StoreError> {
        let body = record::encode(&extent)?;
        record::put(log, END, &body).map_err(|error| self.engine(error))
    }

    fn log(&self) -> Result<RowTable<'_, u64>, StoreError> {
        self.txn.open_table(LOG).map_err(|error| self.engine(error))
    }

    /// Turns an error of redb into one with the path.
    pub(super) fn engine(&self, error: impl Into<redb::Error>) -> StoreError {
        StoreError::engine("write", self.path, error)
    }
}

/// Runs `run` in one durable transaction with one fsync. `path` is for errors.
pub(super) fn transaction<T>(
    db: &Database,
    path: &Path,
    run: impl FnOnce(&TableWriter<'_>) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let mut txn = db.begin_write().map_err(|error| StoreError::engine("write", path, error))?;
    txn.set_durability(Durability::Immediate).map_err(|error| StoreError::engine("write", path, error))?;
    let result = run(&TableWriter { txn: &txn, path })?;
    // Simulates a slow disk, if a test has asked for that.
    tenure_platform::conditions::delay_log_sync();
    txn.commit().map_err(|error| StoreError::engine("write", path, error))?;
    Ok(result)
}

/// Reads the entry in a row. It must follow `last`.
fn next_entry(last: Index, index: u64, row: &[u8]) -> Result<Entry, String> {
    if Index(index) != last.next() {
        return Err(format!("the entry before it is {last}"));
    }
    let entry: Entry = record::read::<u64, _>(&index, row)?;
    if entry.id.index != Index(index) {
        return Err(format!("its row holds entry {}", entry.id));
    }
    Ok(entry)
}

/// The format version of the tables, of their rows and commands, and of the journal. Format 2 added snapshots, 3 the
/// journal, 4 the effects of tasks, 5 the rounds in the journal's records. Format 6 added the responses that a client
/// has received, and leave messages that name the attempts that had begun.
///
/// A new file has this format. It grows with the version of the cluster, see [`of_version`].
pub(super) const FORMAT: u32 = 6;

/// The newest format that this build reads.
pub(super) const NEWEST_FORMAT: u32 = of_version(Version::NEWEST);

/// Returns the format of the data of a node whose cluster has this version.
pub(super) const fn of_version(version: Version) -> u32 {
    FORMAT + version.0 as u32 - 1
}

const META: TableDefinition<'_, &'static str, &'static [u8]> = TableDefinition::new("meta");
pub(super) const LOG: TableDefinition<'_, u64, &'static [u8]> = TableDefinition::new("log");

/// The key of the extent in `log`. It is greater than the index of any entry.
const END: u64 = u64::MAX;

/// One commit removes at most this many entries up to the base, plus two for each entry that it appends.
const SWEEP_ROWS: usize = if cfg!(test) { 4 } else { 512 };

/// Bytes of unneeded rows after which one commit removes no more of them.
const SWEEP_BYTES: usize = 2 * 1024 * 1024;

/// Row of `meta`: the format version, a `u32`.
pub(super) const FORMAT_ROW: &str = "format";
/// Row of `meta`: the node id.
pub(super) const NODE: &str = "node";
/// Row of `meta`: true if the node has given up its log.
pub(super) const RETIRED: &str = "retired";
/// Row of `meta`: the incarnation of the last process.
pub(super) const INCARNATION: &str = "incarnation";
/// Row of `meta`: the promise that the node has made during bootstrap.
pub(super) const PROMISED: &str = "promised";
/// Row of `meta`: the accepted genesis, if there is one.
pub(super) const GENESIS_ROW: &str = "genesis";
/// Row of `meta`: epoch and vote.
pub(super) const HARD_STATE: &str = "hard_state";
/// Row of `meta`: the round of the journal that follows this state, a `u64`.
pub(super) const ROUND: &str = "round";

/// Row of `meta`: the incarnation of the last process that emptied the journal at its end. If it equals
/// [`INCARNATION`], the journal is empty. Earlier versions do not write this row.
pub(super) const CLOSED: &str = "closed";

/// The first round. The journal of a new node is empty.
const FIRST_ROUND: u64 = 1;
