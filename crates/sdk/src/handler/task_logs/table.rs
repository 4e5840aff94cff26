//! The table of task logs: the output that the attempts on a node have printed, stored within the node's limits.
//!
//! A log is a sequence of pieces. A piece is a file, or a buffer in memory on a node without a data directory. If a
//! limit is exceeded, a piece is removed as a whole. Suppose that an attempt prints 100 MiB, and the limit for one
//! attempt is 64 MiB. Its log is written in pieces of 8 MiB, and loses its oldest piece whenever it exceeds the limit.
//! A reader who asks for position 0 then gets the output from the first position that is still stored.
//!
//! For the limits of the node, each piece has an *owner*, which is a group of task types or a tenant. An owner's
//! *share* is the set of its pieces, and [shares](super::shares) chooses the owner that must give up a piece. That
//! owner loses the oldest piece of an attempt that has ended. If all its attempts are running, it loses the first piece
//! of its largest log.
//!
//! The module [`spare`] keeps disk space free for the replicated log. It ranks expendable files by their `Worth`: the
//! lowest is `SpareOutput`, an output that is safe elsewhere, and `TaskLog` comes next. `spare::make_room` deletes
//! files up to a given worth, without telling the table. So the file of a piece can be missing at any time.
//!
//! Read `append` first. It calls `make_room` for the disk, writes to the last piece or a new one, and then calls
//! `enforce_limits`. `read` and `tail` serve the readers.
//!
//! # Invariants
//!
//! * A position counts all bytes that the attempt has written, also those that were removed or could not be stored.
//! * A removed log keeps its end in the [index](super::index), so a reader finds a gap and not an empty log.
//! * An attempt without output takes no disk space.
//! * No output is written into the space that is reserved for the replicated log ([`spare`]).

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use tenure_actors::links::cluster::OutputStream;
use tenure_actors::store::spare::{self, DiskShortage, Worth};
use tenure_api::parse;
use tenure_protocol::sorting::OrderBy as _;
use tenure_protocol::{Attempt, TaskId};

use super::index::{LogIndex, LogIndexEntry};
use super::shares::{ExceededLimit, LogOwner, LogShare};

/// The limits for stored output, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLimits {
    /// The limit for one attempt, and for each stream that it stores separately. Zero means that nothing is stored.
    pub attempt: u64,
    /// The limit for all attempts of the node together.
    pub node: u64,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self { attempt: 64 << 20, node: 1 << 30 }
    }
}

impl LogLimits {
    /// Returns the limits for output that is kept in memory.
    pub(super) fn in_memory(self) -> Self {
        Self { attempt: self.attempt.min(4 << 20), node: self.node.min(64 << 20) }
    }

    /// Returns true if output is stored at all.
    pub(super) fn allow_any(self) -> bool {
        self.attempt > 0 && self.node > 0
    }

    /// Returns the length at which a piece is full. Removing one piece then costs about an eighth of the allowed
    /// output.
    fn piece_len(self) -> u64 {
        (self.attempt.min(self.node) / 8).max(1)
    }
}

/// The name of a log: all output of an attempt, or one of its streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskLogId {
    pub(super) attempt: Attempt,
    pub(super) stream: Option<OutputStream>,
}

impl TaskLogId {
    pub(super) fn whole(attempt: Attempt) -> Self {
        Self { attempt, stream: None }
    }
}

/// The output of all attempts.
pub(super) struct LogTable {
    /// `None` if the output is kept in memory.
    directory: Option<PathBuf>,
    limits: LogLimits,
    pieces: BTreeMap<TaskLogId, VecDeque<LogPiece>>,
    /// The share of all owners together. `all.bytes` is the total size, and `all.pieces` maps the serial number of each
    /// piece to its log.
    all: LogShare<TaskLogId>,
    /// The end position and the owner of each attempt's log. They outlast the pieces and a restart.
    index: LogIndex,
    is_running: Box<dyn Fn(Attempt) -> bool + Send>,
    next_serial: u64,
    /// The file that was written last.
    open: Option<(TaskLogId, File)>,
}

/// A part of a log.
struct LogPiece {
    /// The position of the piece's first byte in its log.
    start: u64,
    len: u64,
    /// The number of the piece in the order of creation, so an older piece has a lower number. It also identifies the
    /// piece.
    serial: u64,
    owner: LogOwner,
    written: SystemTime,
    /// The content, if it is kept in memory.
    bytes: Vec<u8>,
}

/// Output that was read.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LogExcerpt {
    /// The position of the first byte.
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
    /// True if there is no more after these bytes.
    pub(super) is_end: bool,
}

impl LogTable {
    /// Reads the list of the files that an earlier process of this node has left.
    pub(super) fn open(
        directory: Option<PathBuf>,
        limits: LogLimits,
        is_running: impl Fn(Attempt) -> bool + Send + 'static,
    ) -> Self {
        let limits = if directory.is_some() { limits } else { limits.in_memory() };
        let mut found: Vec<_> = directory.as_deref().map(files).unwrap_or_default();
        found.sort();
        let (pieces, all, index) = (BTreeMap::new(), LogShare::new(), LogIndex::new(directory.as_deref()));
        let is_running = Box::new(is_running);
        let mut table = Self { directory, limits, pieces, all, index, is_running, next_serial: 0, open: None };
        for (written, log, start, len) in found {
            let owner = table.index.get(log.attempt).map(|entry| entry.owner).unwrap_or_default();
            table.push(log, owner, start, len, written);
        }
        for pieces in table.pieces.values_mut() {
            pieces.make_contiguous().order_by_key(|piece| piece.start);
        }
        table
    }

    /// Stores output that begins at position `at`.
    pub(super) fn append(&mut self, log: TaskLogId, owner: LogOwner, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.make_room(bytes.len() as u64)?;
        // The last piece is continued if it is not full, the output follows it without a gap, and its file exists.
        let exists =
            |last: &LogPiece| self.directory.as_ref().is_none_or(|directory| path(directory, log, last.start).exists());
        let can_continue =
            |last: &LogPiece| last.len < self.limits.piece_len() && last.start + last.len == at && exists(last);
        if !self.pieces.get(&log).and_then(VecDeque::back).is_some_and(can_continue) {
            self.begin(log, owner, at)?;
        }

        // Write to the file of the last piece, if logs are stored in files.
        let start = self.pieces.get(&log).and_then(VecDeque::back).map_or(at, |last| last.start);
        let written = match &self.directory {
            Some(directory) => write(&mut self.open, &path(directory, log, start), log, at - start, bytes),
            None => Ok(()),
        };
        let Some(last) = self.pieces.get_mut(&log).and_then(VecDeque::back_mut) else { return Ok(()) };
        if written.is_err() {
            // A part of the bytes may be in the file. The caller leaves a gap, so the next output begins a new piece.
            self.open = None;
            if last.len == 0 {
                // Otherwise every output that finds a full disk would leave a file.
                let serial = last.serial;
                self.remove(serial);
            }
            return written;
        }

        // Update the piece and the totals. Without a directory, the piece itself holds the bytes.
        if self.directory.is_none() {
            last.bytes.extend_from_slice(bytes);
        }
        last.len += bytes.len() as u64;
        last.written = SystemTime::now();
        self.all.add(last.owner, last.serial, log, bytes.len() as u64);
        // The index is updated only at the first write of a piece, and when a log is removed.
        if at == start {
            self.record_end_in_index(log, owner, at + bytes.len() as u64);
        }
        self.enforce_limits(log);
        Ok(())
    }

    /// Evicts older output if necessary, and returns an error unless the disk then has space for `adding` more bytes.
    fn make_room(&mut self, adding: u64) -> io::Result<()> {
        let Some(data_dir) = self.directory.as_deref().and_then(Path::parent).map(Path::to_owned) else {
            return Ok(());
        };
        // There are three ways to have space: this table evicts pieces fairly by owner, `spare` deletes the files of
        // logs whatever their owner, or the logs have a disk of their own (`is_elsewhere`) and need no space here.
        let has_space = self.free_disk_space(&data_dir, adding)
            || spare::make_room(&data_dir, adding, Worth::TaskLog)
            || Worth::TaskLog.is_elsewhere(&data_dir);
        if has_space { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    /// Removes pieces until the disk of the data directory has space for `adding` more bytes. Returns true if it has.
    /// This precedes the removal by [`spare`], which knows no owners.
    pub(super) fn free_disk_space(&mut self, data_dir: &Path, adding: u64) -> bool {
        // This call deletes only files that are worth less than logs. A piece is evicted if that is not enough.
        while !spare::make_room(data_dir, adding, Worth::SpareOutput) {
            // The disk lacks either bytes or inodes. Each piece takes one inode.
            let excess =
                if DiskShortage::of(data_dir, adding).bytes > 0 { ExceededLimit::Bytes } else { ExceededLimit::Pieces };
            if Worth::TaskLog.is_elsewhere(data_dir) || !self.evict(excess) {
                return false;
            }
        }
        true
    }

    /// Returns the tasks whose last output is at least this old, in order.
    pub(super) fn tasks(&self, older_than: Duration) -> Vec<TaskId> {
        let now = SystemTime::now();
        let is_old = |piece: &LogPiece| now.duration_since(piece.written).unwrap_or_default() >= older_than;
        let mut tasks = Vec::from_iter(self.pieces.keys().map(|log| log.attempt.task));
        tasks.dedup();
        tasks.retain(|&task| self.pieces_of(task).all(is_old));
        tasks
    }

    /// Removes the output of all attempts of a task.
    pub(super) fn remove_task(&mut self, task: TaskId) {
        let serials = Vec::from_iter(self.pieces_of(task).map(|piece| piece.serial));
        serials.into_iter().for_each(|serial| self.remove(serial));
    }

    fn pieces_of(&self, task: TaskId) -> impl Iterator<Item = &LogPiece> {
        let logs = self.pieces.range(TaskLogId::whole(Attempt { task, number: 0 })..);
        logs.take_while(move |(log, _)| log.attempt.task == task).flat_map(|(_, pieces)| pieces)
    }

    /// Returns the position after the last byte of a log that is stored, or that was stored before its removal.
    pub(super) fn end(&self, log: TaskLogId) -> u64 {
        match self.pieces.get(&log).and_then(VecDeque::back) {
            Some(last) => last.start + last.len,
            None if log.stream.is_none() => self.index.get(log.attempt).map_or(0, |entry| entry.end),
            None => 0,
        }
    }

    /// Returns the last `max` bytes of a log, or fewer if there is a gap in them. `None` if nothing is stored.
    pub(super) fn tail(&self, log: TaskLogId, max: usize) -> Option<LogExcerpt> {
        let pieces = self.pieces.get(&log)?;
        let mut offset = self.end(log);
        let (first, mut bytes) = (offset.saturating_sub(max as u64), Vec::<u8>::new());
        // Walk backwards, and prepend the part of each piece that lies after `first`.
        for piece in pieces.iter().rev() {
            if piece.start + piece.len != offset {
                break;
            }
            let begin = first.max(piece.start);
            let Some(earlier) = self.content(log, piece, begin - piece.start, offset - begin) else { break };
            (offset, bytes) = (begin, [&earlier[..], &bytes[..]].concat());
        }
        (!bytes.is_empty()).then(|| LogExcerpt { offset, bytes: bytes.into(), is_end: true })
    }

    /// Returns output from this position on, or from the next one that is stored. At most `max` bytes.
    pub(super) fn read(&self, log: TaskLogId, offset: u64, max: usize) -> LogExcerpt {
        let mut next = offset;
        let pieces = self.pieces.get(&log).into_iter().flatten();
        let mut pieces = pieces.skip_while(|piece| piece.start + piece.len <= offset).peekable();
        while let Some(piece) = pieces.next() {
            let (begin, end) = (next.max(piece.start), piece.start + piece.len);
            let len = (end - begin).min(max as u64);
            if let Some(bytes) = self.content(log, piece, begin - piece.start, len) {
                return LogExcerpt { offset: begin, bytes, is_end: begin + len == end && pieces.peek().is_none() };
            }
            // The file may have been deleted, for example by `spare`, so continue with the next piece.
            next = end;
        }
        LogExcerpt { offset: next.max(self.end(log)), bytes: Bytes::new(), is_end: true }
    }

    /// Returns `len` bytes of a piece, or `None` if they cannot be read.
    fn content(&self, log: TaskLogId, piece: &LogPiece, begin: u64, len: u64) -> Option<Bytes> {
        let Some(directory) = &self.directory else {
            let begin = usize::try_from(begin).ok()?;
            return Some(piece.bytes.get(begin..begin + usize::try_from(len).ok()?)?.to_vec().into());
        };
        let mut file = File::open(path(directory, log, piece.start)).ok()?;
        file.seek(SeekFrom::Start(begin)).ok()?;
        let mut bytes = Vec::new();
        file.take(len).read_to_end(&mut bytes).ok()?;
        (bytes.len() as u64 == len).then(|| bytes.into())
    }

    /// Begins a new piece.
    fn begin(&mut self, log: TaskLogId, owner: LogOwner, start: u64) -> io::Result<()> {
        if let Some(directory) = &self.directory {
            // The data directory itself must exist. If it was removed, the node stops.
            match tenure_actors::store::create_private_directory(directory) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
            let path = path(directory, log, start);
            let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
            self.open = Some((log, file));
        }
        self.push(log, owner, start, 0, SystemTime::now());
        Ok(())
    }

    /// Adds a piece to the end of a log in the table. Its file, if it has one, exists already.
    fn push(&mut self, log: TaskLogId, owner: LogOwner, start: u64, len: u64, written: SystemTime) {
        let serial = self.next_serial;
        self.next_serial += 1;
        self.all.add(owner, serial, log, len);
        self.pieces.entry(log).or_default().push_back(LogPiece {
            start,
            len,
            serial,
            owner,
            written,
            bytes: Vec::new(),
        });
    }

    /// Stores the end and the owner of a log in the index. The logs of single streams are not indexed.
    fn record_end_in_index(&mut self, log: TaskLogId, owner: LogOwner, end: u64) {
        if log.stream.is_none() {
            self.index.set(log.attempt, LogIndexEntry { end, owner });
        }
    }

    /// Returns the number of stored bytes of a log.
    fn size(&self, log: TaskLogId) -> u64 {
        self.pieces.get(&log).into_iter().flatten().map(|piece| piece.len).sum()
    }

    /// Removes pieces until the limits are kept. `log` has just grown.
    fn enforce_limits(&mut self, log: TaskLogId) {
        while self.size(log) > self.limits.attempt
            && let Some(serial) = self.pieces.get(&log).and_then(VecDeque::front).map(|oldest| oldest.serial)
        {
            self.remove(serial);
        }
        while self.all.bytes > self.limits.node && self.evict(ExceededLimit::Bytes) {}
        while self.all.pieces.len() > PIECES_MAX && self.evict(ExceededLimit::Pieces) {}
    }

    /// Removes one piece. Returns false if there is none.
    fn evict(&mut self, excess: ExceededLimit) -> bool {
        // These are the pieces of the chosen owner, oldest first.
        let pieces = &self.all.share_to_evict_from(excess).pieces;
        let ended = pieces.iter().find(|(_, log)| !(self.is_running)(log.attempt));
        // Of equal elements, `min_by_key` returns the first, so this is the oldest piece of the largest log.
        let longest = || pieces.iter().min_by_key(|(_, log)| Reverse(self.size(**log)));
        let Some((&serial, _)) = ended.or_else(longest) else { return false };
        self.remove(serial);
        true
    }

    /// Removes a piece and its file.
    fn remove(&mut self, serial: u64) {
        if let Some(path) = self.forget(serial) {
            // A file that cannot be removed is found again after a restart.
            let _ = fs::remove_file(path);
        }
    }

    /// Takes a piece out of the table. Returns its file, if it has one.
    fn forget(&mut self, serial: u64) -> Option<PathBuf> {
        let log = *self.all.pieces.get(&serial)?;
        let pieces = self.pieces.get_mut(&log)?;
        let piece = pieces.remove(pieces.iter().position(|piece| piece.serial == serial)?)?;
        self.all.remove(piece.owner, serial, piece.len);
        if pieces.is_empty() {
            self.pieces.remove(&log);
            if piece.len > 0 {
                self.record_end_in_index(log, piece.owner, piece.start + piece.len);
            }
            // An open file would keep its space.
            self.open.take_if(|(open_log, _)| *open_log == log);
        }
        Some(path(self.directory.as_ref()?, log, piece.start))
    }
}

/// Appends to the last piece of a log, whose file is at `path` and has `len` bytes.
fn write(open: &mut Option<(TaskLogId, File)>, path: &Path, log: TaskLogId, len: u64, bytes: &[u8]) -> io::Result<()> {
    let file = match open {
        Some((open_log, file)) if *open_log == log => file,
        _ => {
            let file = OpenOptions::new().append(true).open(path)?;
            &mut open.insert((log, file)).1
        }
    };
    file.write_all(bytes)?;
    // This is true each time that the file grows past a multiple of `FLUSH_EVERY`.
    if len % FLUSH_EVERY + bytes.len() as u64 >= FLUSH_EVERY {
        tenure_platform::system().drop_cache(file);
    }
    Ok(())
}

/// Returns the files of a directory, each with its time, log, start and length. A missing directory has none.
fn files(directory: &Path) -> Vec<(SystemTime, TaskLogId, u64, u64)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let known = entries.filter_map(|entry| {
        let (log, start) = parse_file_name(entry.file_name().to_str()?)?;
        let metadata = entry.metadata().ok().filter(fs::Metadata::is_file)?;
        Some((metadata.modified().ok()?, log, start, metadata.len()))
    });
    known.collect()
}

/// Returns the file of a piece, for example `t42-1-0` or `t42-1-0.stdout`.
fn path(directory: &Path, TaskLogId { attempt, stream }: TaskLogId, start: u64) -> PathBuf {
    let extension = stream.map(|stream| format!(".{stream}")).unwrap_or_default();
    directory.join(format!("{}-{}-{start}{extension}", attempt.task, attempt.number))
}

/// Parses the file name of a piece into its log and its start.
fn parse_file_name(name: &str) -> Option<(TaskLogId, u64)> {
    let (name, stream) = match name.split_once('.') {
        Some((name, "stdout")) => (name, Some(OutputStream::Stdout)),
        Some((name, "stderr")) => (name, Some(OutputStream::Stderr)),
        _ => (name, None),
    };
    let mut parts = name.split('-');
    let (task, number, start) = (parts.next()?, parts.next()?, parts.next()?);
    let attempt = Attempt { task: parse::task(task).ok()?, number: number.parse().ok()? };
    parts.next().is_none().then_some((TaskLogId { attempt, stream }, start.parse().ok()?))
}

/// Maximum number of pieces of a node. It limits the files, because most commands print little.
const PIECES_MAX: usize = 10_000;

/// Number of bytes after which the system begins to write a file to the disk. If much data waited in memory, the next
/// commit of the replicated log could be delayed by it.
const FLUSH_EVERY: u64 = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn log(task: u64) -> TaskLogId {
        TaskLogId::whole(Attempt { task: TaskId(task), number: 1 })
    }

    fn owner() -> LogOwner {
        LogOwner::new("photos/resize", None)
    }

    /// Opens a table in which the attempts of the tasks from t100 on are running.
    fn table_in(directory: Option<PathBuf>, limits: LogLimits) -> LogTable {
        LogTable::open(directory, limits, |attempt| attempt.task.0 >= 100)
    }

    /// Returns all output from this position on, and the position at which it begins.
    fn all(table: &LogTable, log: TaskLogId, offset: u64) -> (u64, Vec<u8>) {
        let (mut begin, mut next, mut text) = (None, offset, Vec::new());
        loop {
            let found = table.read(log, next, 3);
            begin.get_or_insert(found.offset);
            next = found.offset + found.bytes.len() as u64;
            text.extend_from_slice(&found.bytes);
            if found.is_end {
                return (begin.unwrap_or_default(), text);
            }
        }
    }

    #[test]
    fn output_is_there_from_any_position_also_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        for place in [None, Some(directory.path().join("logs"))] {
            let limits = LogLimits { attempt: 80, node: 800 };
            let mut table = table_in(place.clone(), limits);
            for (at, part) in [(0, "first "), (6, "second "), (13, "third")] {
                table.append(log(1), owner(), at, part.as_bytes()).unwrap();
                table.append(log(2), owner(), at, part.as_bytes()).unwrap();
            }
            assert_eq!(all(&table, log(1), 0), (0, b"first second third".to_vec()));
            assert_eq!(all(&table, log(2), 8), (8, b"cond third".to_vec()));
            assert_eq!(all(&table, log(3), 0), (0, Vec::new()));
            if place.is_some() {
                let table = table_in(place, limits);
                assert_eq!(all(&table, log(1), 6), (6, b"second third".to_vec()));
                assert_eq!(table.all.bytes, 36);
            }
        }
    }

    #[test]
    fn streams_outlive_a_restart_and_are_removed_with_their_task() {
        let directory = tempfile::tempdir().unwrap();
        let open = || table_in(Some(directory.path().to_owned()), LogLimits::default());
        let [stdout, stderr] =
            [OutputStream::Stdout, OutputStream::Stderr].map(|stream| TaskLogId { stream: Some(stream), ..log(1) });
        for (log, text) in [(log(1), "both"), (stdout, "out"), (stderr, "err"), (log(2), "other")] {
            open().append(log, owner(), 0, text.as_bytes()).unwrap();
            assert_eq!(all(&open(), log, 0).1, text.as_bytes());
        }
        open().remove_task(TaskId(1));
        assert_eq!(open().tasks(Duration::ZERO), [TaskId(2)]);
    }

    #[test]
    fn the_oldest_output_is_removed_first() {
        let directory = tempfile::tempdir().unwrap();
        for place in [None, Some(directory.path().to_owned())] {
            let mut table = table_in(place.clone(), LogLimits { attempt: 80, node: 120 });
            for at in 0..20 {
                table.append(log(1), owner(), at * 10, &[b'a'; 10]).unwrap();
            }
            assert_eq!(all(&table, log(1), 0), (120, vec![b'a'; 80]), "an attempt keeps its end");
            for at in 0..8 {
                table.append(log(2), owner(), at * 10, &[b'b'; 10]).unwrap();
            }
            assert_eq!(all(&table, log(1), 0), (160, vec![b'a'; 40]));
            assert_eq!(all(&table, log(2), 0), (0, vec![b'b'; 80]));
            assert_eq!(table.all.bytes, 120);
            let count = place.map_or(12, |directory| files(&directory).len());
            assert_eq!(count, 12);
        }
    }

    #[test]
    fn a_flood_removes_the_logs_of_its_owner_also_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let open = || table_in(Some(directory.path().to_owned()), LogLimits { attempt: 80, node: 80 });
        open().append(log(1), LogOwner::new("billing/close", None), 0, b"checked").unwrap();
        for task in 2..20 {
            open().append(log(task), owner(), 0, &[b'x'; 10]).unwrap();
        }
        assert_eq!(all(&open(), log(1), 0), (0, b"checked".to_vec()));
        assert_eq!(all(&open(), log(19), 0), (0, vec![b'x'; 10]));
        assert_eq!(all(&open(), log(2), 0), (10, Vec::new()), "a removed log is a gap");
        assert_eq!(all(&open(), log(20), 0), (0, Vec::new()));
    }

    #[test]
    fn running_attempts_lose_their_output_last_and_the_longest_one_first() {
        let mut table = table_in(None, LogLimits { attempt: 80, node: 80 });
        table.append(log(100), owner(), 0, b"quiet").unwrap();
        table.append(log(1), owner(), 0, b"ended").unwrap();
        for at in 0..20 {
            table.append(log(101), owner(), at * 10, &[b'x'; 10]).unwrap();
        }
        assert_eq!(all(&table, log(100), 0), (0, b"quiet".to_vec()));
        assert_eq!(all(&table, log(1), 0), (5, Vec::new()));
        assert_eq!(all(&table, log(101), 0), (130, vec![b'x'; 70]));
    }

    #[test]
    fn output_goes_on_in_a_new_file_if_its_file_has_given_way() {
        let directory = tempfile::tempdir().unwrap();
        let mut table = table_in(Some(directory.path().to_owned()), LogLimits::default());
        table.append(log(1), owner(), 0, b"old").unwrap();
        fs::remove_file(path(directory.path(), log(1), 0)).unwrap();
        table.append(log(1), owner(), 3, b"new").unwrap();
        assert_eq!(all(&table, log(1), 0), (3, b"new".to_vec()));
    }

    #[test]
    fn the_tail_joins_pieces_back_to_the_last_gap() {
        let mut table = table_in(None, LogLimits { attempt: 16, node: 16 });
        [(0, b"ab"), (4, b"cd"), (6, b"ef")]
            .into_iter()
            .for_each(|(at, text)| table.append(log(1), owner(), at, text).unwrap());
        for (max, offset, text) in [(1, 7, "f"), (2, 6, "ef"), (3, 5, "def"), (9, 4, "cdef")] {
            assert_eq!(table.tail(log(1), max), Some(LogExcerpt { offset, bytes: text.into(), is_end: true }));
        }
    }

    #[test]
    fn a_gap_is_skipped_and_other_files_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["notes", "t1-1", "t1-x-0", "t1-1-0-0", "t1-1-0.old"] {
            fs::write(directory.path().join(name), "text").unwrap();
        }
        let mut table = table_in(Some(directory.path().to_owned()), LogLimits::default());
        assert_eq!(table.all.bytes, 0);
        table.append(log(1), owner(), 0, b"begin").unwrap();
        table.append(log(1), owner(), 100, b"end").unwrap();
        let found = table.read(log(1), 5, 10);
        assert_eq!(found, LogExcerpt { offset: 100, bytes: Bytes::from_static(b"end"), is_end: true });
    }

    #[test]
    fn a_full_disk_leaves_no_files() {
        let directory = tempfile::tempdir().unwrap();
        let mut table = table_in(Some(directory.path().to_owned()), LogLimits::default());
        for at in [0, 7, 14] {
            // This device takes no data, like a full disk.
            std::os::unix::fs::symlink("/dev/full", path(directory.path(), log(1), at)).unwrap();
            let error = table.append(log(1), owner(), at, b"output ").unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        }
        assert_eq!((table.all.pieces.len(), fs::read_dir(directory.path()).unwrap().count()), (0, 0));
        table.append(log(1), owner(), 21, b"end").unwrap();
        assert_eq!(all(&table, log(1), 0), (21, b"end".to_vec()));
    }

    #[test]
    fn removed_files_are_skipped_however_many_there_are() {
        let directory = tempfile::tempdir().unwrap();
        let mut table = table_in(Some(directory.path().to_owned()), LogLimits::default());
        let count = PIECES_MAX as u64;
        (0..count).for_each(|start| table.push(log(1), owner(), start, 1, SystemTime::now()));
        assert_eq!(table.read(log(1), 0, 10), LogExcerpt { offset: count, bytes: Bytes::new(), is_end: true });
    }
}
