//! Finds the containers and TTL znodes in ZooKeeper's data files, for an import of its tree. The import reads the
//! znodes from a running server, but ZooKeeper's protocol shows these two kinds as persistent znodes.
//! ZooKeeper removes a *container* when its last child is gone, and a *TTL znode* when it has been idle for its time to
//! live. A *zxid* is the number of a transaction, and `czxid` is the zxid that created a znode.
//!
//! These znodes are collected from the newest snapshot and from the transaction logs. Each is recorded with the zxid
//! that created it, so a later znode with the same path is never mistaken for it, and removals need not be followed.
//! The server may be writing: a log ends at its first incomplete record, and an incomplete snapshot is skipped in
//! favour of the one before.
//!
//! A snapshot encodes the kind of a znode in the field that otherwise holds the session of an ephemeral znode, its
//! *owner*.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_zookeeper::wire::op;

/// A kind of znode that ZooKeeper removes automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ZnodeKind {
    Container,
    /// The time to live in milliseconds.
    Ttl(u64),
}

/// The newest such znode of each path, with the zxid that created it.
#[derive(Debug, Default)]
pub(super) struct ZnodeKinds(HashMap<String, (i64, ZnodeKind)>);

/// Reads the files in these directories, or in their subdirectories `version-2`.
pub(super) fn read(directories: &[PathBuf]) -> Result<ZnodeKinds, Diagnostic> {
    let mut kinds = ZnodeKinds::default();
    let Some(first) = directories.first() else { return Ok(kinds) };
    let (snapshots, logs) = (files(directories, "snapshot.")?, files(directories, "log.")?);
    let hint = "name ZooKeeper's dataDir, and with a second --data its dataLogDir; snapshots must not be compressed";
    // The snapshots are tried newest first, and only until one has been read to its end.
    let mut readable =
        snapshots.iter().rev().filter(|(_, file)| open(file).and_then(|from| kinds.read_snapshot(from)).is_ok());
    let Some(&(snapshot_zxid, _)) = readable.next().filter(|_| !logs.is_empty()) else {
        let why = format!("{} has no snapshot and transaction log of ZooKeeper that can be read", first.display());
        return Err(Diagnostic::new(Code::Config, why).hint(hint));
    };
    // A log is named after its first transaction, so reading begins with the last log that starts at or before the
    // snapshot.
    let first_needed_log = logs.partition_point(|(first, _)| *first <= snapshot_zxid).saturating_sub(1);
    for (_, file) in &logs[first_needed_log..] {
        match open(file).and_then(|from| kinds.read_log(from)) {
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(unreadable(file, &error)),
            _ => {}
        }
    }
    Ok(kinds)
}

impl ZnodeKinds {
    /// Returns the kind of the znode at `key` that the transaction `czxid` has created, or `None` if it is neither
    /// kind.
    pub(super) fn kind_of(&self, key: &str, czxid: i64) -> Option<ZnodeKind> {
        self.0.get(&format!("/{key}")).filter(|(created, _)| *created == czxid).map(|(_, kind)| *kind)
    }

    fn read_snapshot(&mut self, mut from: FieldReader<impl Read>) -> io::Result<()> {
        from.header(b"ZKSN")?;
        // Sessions with their timeouts, and access lists with their numbers.
        (0..from.int()?).try_for_each(|_| from.array::<12>().map(drop))?;
        (0..from.int()?).try_for_each(|_| from.long().and_then(|_| from.skip_acl()))?;
        loop {
            // The root is written as an empty path, and a slash ends the tree.
            let path = from.text()?;
            if path == "/" {
                return Ok(());
            }
            let (_data, _acl, czxid) = (from.bytes()?, from.long()?, from.long()?);
            let (_zxid_times_and_versions, owner, _pzxid) = (from.array::<36>()?, from.long()?, from.long()?);
            match owner.cast_unsigned() {
                CONTAINER => self.note(path, czxid, ZnodeKind::Container),
                owner if owner & !TTL_BITS == TTL => self.note(path, czxid, ZnodeKind::Ttl(owner & TTL_BITS)),
                _ => {}
            }
        }
    }

    fn read_log(&mut self, mut from: FieldReader<impl Read>) -> io::Result<()> {
        from.header(b"ZKLG")?;
        loop {
            let (_checksum, record, [end]) = (from.long()?, from.bytes()?, from.array()?);
            // A complete record ends with the byte `B`. After the last record, the file is filled with zeros.
            if record.is_empty() || end != b'B' {
                return Ok(());
            }
            let mut record = FieldReader(&record[..]);
            let (_session_and_xid, zxid, _time, op) =
                (record.array::<12>()?, record.long()?, record.long()?, record.int()?);
            if op != op::MULTI {
                self.read_transaction(op, zxid, record)?;
                continue;
            }
            for _ in 0..record.int()? {
                let (op, part) = (record.int()?, record.bytes()?);
                self.read_transaction(op, zxid, FieldReader(&part[..]))?;
            }
        }
    }

    fn read_transaction(&mut self, op: i32, zxid: i64, mut from: FieldReader<&[u8]>) -> io::Result<()> {
        if op == op::CREATE_CONTAINER {
            self.note(from.text()?, zxid, ZnodeKind::Container);
        } else if op == op::CREATE_TTL {
            let (path, _data, (), _parent_version) = (from.text()?, from.bytes()?, from.skip_acl()?, from.int()?);
            self.note(path, zxid, ZnodeKind::Ttl(from.long()?.cast_unsigned()));
        }
        Ok(())
    }

    fn note(&mut self, path: String, czxid: i64, kind: ZnodeKind) {
        let newest = self.0.entry(path).or_insert((czxid, kind));
        if czxid >= newest.0 {
            *newest = (czxid, kind);
        }
    }
}

/// Reads fields from a file, which can be far larger than the memory.
struct FieldReader<R>(R);

impl<R: Read> FieldReader<R> {
    fn header(&mut self, magic: &[u8; 4]) -> io::Result<()> {
        let (found, _version_and_database) = (self.array::<4>()?, self.array::<12>()?);
        if found == *magic { Ok(()) } else { Err(io::Error::other("it is not a ZooKeeper data file")) }
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact(&mut bytes).map(|()| bytes)
    }

    fn int(&mut self) -> io::Result<i32> {
        self.array().map(i32::from_be_bytes)
    }

    fn long(&mut self) -> io::Result<i64> {
        self.array().map(i64::from_be_bytes)
    }

    fn bytes(&mut self) -> io::Result<Vec<u8>> {
        let len = usize::try_from(self.int()?).unwrap_or_default();
        if len > FIELD_MAX {
            return Err(io::Error::other(format!("a field has an invalid length of {len} bytes")));
        }
        let mut bytes = vec![0; len];
        self.0.read_exact(&mut bytes).map(|()| bytes)
    }

    fn text(&mut self) -> io::Result<String> {
        String::from_utf8(self.bytes()?).map_err(io::Error::other)
    }

    fn skip_acl(&mut self) -> io::Result<()> {
        (0..self.int()?).try_for_each(|_| self.int().and_then(|_| self.bytes()).and_then(|_| self.bytes()).map(drop))
    }
}

/// Returns the files whose names are a prefix and a hexadecimal zxid, oldest first.
fn files(directories: &[PathBuf], prefix: &str) -> Result<Vec<(u64, PathBuf)>, Diagnostic> {
    let mut found = Vec::new();
    for directory in directories {
        let directory =
            Some(directory.join("version-2")).filter(|inner| inner.is_dir()).unwrap_or_else(|| directory.clone());
        for entry in fs::read_dir(&directory).map_err(|error| unreadable(&directory, &error))?.flatten() {
            let name = entry.file_name();
            let zxid = name.to_str().and_then(|name| u64::from_str_radix(name.strip_prefix(prefix)?, 16).ok());
            found.extend(zxid.map(|zxid| (zxid, entry.path())));
        }
    }
    found.sort();
    Ok(found)
}

fn open(file: &Path) -> io::Result<FieldReader<BufReader<File>>> {
    File::open(file).map(BufReader::new).map(FieldReader)
}

fn unreadable(path: &Path, error: &io::Error) -> Diagnostic {
    Diagnostic::new(Code::Config, format!("cannot read {}: {error}", path.display()))
}

/// The owner that marks a container.
const CONTAINER: u64 = 1 << 63;

/// The owner that marks a TTL znode, without the bits of its time to live.
const TTL: u64 = 0xff << 56;
const TTL_BITS: u64 = (1 << 40) - 1;

/// The greatest size of a field, in bytes: far above any `jute.maxbuffer` in use.
const FIELD_MAX: usize = 256 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// `tests/zookeeper` reads the files of a real server.
    #[test]
    fn damaged_files_end_with_an_error_or_early() {
        let text = |text: &str| [&(text.len() as i32).to_be_bytes(), text.as_bytes()].concat();
        let znode =
            [&text("/locks")[..], &[0; 12], &7i64.to_be_bytes(), &[0; 36], &CONTAINER.to_be_bytes(), &[0; 8]].concat();
        let snapshot = [&b"ZKSN"[..], &[0; 20], &znode, &text("/")].concat();
        let record =
            [&[0; 12][..], &9i64.to_be_bytes(), &[0; 8], &op::CREATE_CONTAINER.to_be_bytes(), &text("/locks")].concat();
        let log = [&b"ZKLG"[..], &[0; 20], &(record.len() as i32).to_be_bytes(), &record, b"B", &[0; 13]].concat();
        let mut kinds = ZnodeKinds::default();
        kinds.read_snapshot(FieldReader(&snapshot[..])).unwrap();
        assert_eq!([7, 9].map(|czxid| kinds.kind_of("locks", czxid)), [Some(ZnodeKind::Container), None]);
        kinds.read_log(FieldReader(&log[..])).unwrap();
        assert_eq!([7, 9].map(|czxid| kinds.kind_of("locks", czxid)), [None, Some(ZnodeKind::Container)]);

        let mut random = SmallRng::seed_from_u64(1);
        for mut file in [snapshot, log].into_iter().cycle().take(2_000) {
            let place = random.random_range(0..file.len());
            file[place] = random.random();
            file.truncate(random.random_range(place..=file.len()));
            let mut kinds = ZnodeKinds::default();
            let results = [kinds.read_snapshot(FieldReader(&file[..])), kinds.read_log(FieldReader(&file[..]))];
            assert!(results.iter().any(Result::is_err) && kinds.0.len() <= 1, "{file:?}");
        }
    }
}
