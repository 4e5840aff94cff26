//! The journal: the commits since the redb file was last written. It is one small file, and each commit is one write
//! and one fsync.
//!
//! The *redb file* is the database that holds the log and the votes. The store makes a small commit durable here first,
//! and later moves many commits to the redb file together. After a crash, it replays the journal.
//!
//! A commit consists of *batches* (`Persist`), each with writes that consensus has requested.
//!
//! A *round* is the series of commits between two writes of the redb file. The *head* is a record at offset zero that
//! identifies the node.
//!
//! ```text
//! journal = head, records of this round, whatever is left of earlier rounds
//! record  = tag u32, length u32, checksum u32, round u64, body, zeros up to a multiple of eight bytes
//! ```
//!
//! Each write is padded with zeros to the end of its page. The next record still begins directly after the previous
//! one, and overwrites that padding. So a write never changes a part of a page that is not in memory, which the kernel
//! would have to read first.
//!
//! The file has a fixed length and is filled with zeros when it is created. So a commit changes no metadata of the file
//! system. A new round begins at the front again and overwrites the old records. The tag and the checksum depend on the
//! node, the round and the offset. So remains of another round, node or offset never count as records.
//!
//! The `is_on(Bug::…)` conditions are deliberate bugs, which tests switch on to check that they are detected.
//!
//! # Invariants
//!
//! * A record is one commit, and counts as a whole or not at all.
//! * Only the last record of a round can be incomplete, because each is durable before the next is written. A valid
//!   record after an invalid one therefore means that the file is damaged.
//! * The first record of each round has the same offset. If its round is later than the redb file expects, the redb
//!   file is an older copy that does not belong to this journal.
//! * A process never reads again what it has written.
//! * The head record has an empty body in this format. A later format stores its format number there, as a `u32`, and
//!   this build refuses a number above [`FORMAT`].

use std::path::{Path, PathBuf};

use redb::{BackendError, StorageBackend};
use serde::Serialize;
use tenure_protocol::NodeId;
use tenure_protocol::durable::{Entry, Persist};
use tenure_protocol::wire::{self, WireError};

use super::mutants::{Bug, is_on};
use super::tables::FORMAT;
use super::{StoreError, payload_bytes};

/// The journal of a node, open for writing.
#[derive(Debug)]
pub(super) struct Journal {
    file: Box<dyn StorageBackend>,
    path: PathBuf,
    seal: RecordSeal,
    /// The offset of the next record.
    end: usize,
}

impl Journal {
    /// Fills a new file, durably. `path` is for errors.
    pub(super) fn create(file: &dyn StorageBackend, path: &Path, node: NodeId) -> Result<(), StoreError> {
        file.set_len(LEN as u64)
            .and_then(|()| file.write(0, &Self::image(node, &[])))
            .and_then(|()| file.sync_data())
            .map_err(|cause| StoreError::io("create", path, cause.into()))
    }

    /// Returns true if the journal has no record after the head, or if the file is incomplete.
    pub(super) fn is_unused(file: &dyn StorageBackend) -> bool {
        let mut first = [0; HEADER];
        // A shorter file was not filled completely when it was created.
        file.len().is_ok_and(|len| len < LEN as u64)
            || file.read(FRONT as u64, &mut first).is_ok_and(|()| first == [0; HEADER])
    }

    /// Refuses a journal of a later format. Opening the file finds all other errors.
    pub(super) fn check_form(file: &dyn StorageBackend, path: &Path) -> Result<(), StoreError> {
        let mut head = [0; HEADER + FORMAT_LEN];
        if file.read(0, &mut head).is_err() {
            return Ok(());
        }
        // The words at the offsets 0, 4 and 8 are the record's tag, length and checksum. The body follows the header.
        let word = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let names_a_format = word(4) as usize == FORMAT_LEN && word(8) == checksum(word(0), &head[HEADER..]);
        match word(HEADER) {
            found if names_a_format && found > FORMAT => {
                Err(StoreError::Format { path: path.to_path_buf(), found, known: FORMAT })
            }
            _ => Ok(()),
        }
    }

    /// Opens the journal and reads the commits of `round`, in order. The caller must begin the next round before it
    /// appends anything.
    pub(super) fn open(
        file: Box<dyn StorageBackend>,
        path: PathBuf,
        node: NodeId,
        round: u64,
    ) -> Result<(Self, Vec<Persist>), StoreError> {
        let batches = read(&*file, &path, RecordSeal { node, round })?;
        Ok((Self::unread(file, path, node, round), batches))
    }

    /// Opens a journal without reading it, because this process has just created it.
    pub(super) fn unread(file: Box<dyn StorageBackend>, path: PathBuf, node: NodeId, round: u64) -> Self {
        Self { file, path, seal: RecordSeal { node, round }, end: FRONT }
    }

    /// Returns the records of `round` in the content of a damaged journal, up to the first one that cannot be read.
    pub(super) fn readable(image: &[u8], node: NodeId, round: u64) -> &[u8] {
        let (seal, image) = (RecordSeal { node, round }, &image[..image.len().min(LEN)]);
        let mut end = FRONT;
        while let Some(body) = seal.body(image, end).filter(|body| decode(body, &mut Vec::new()).is_ok()) {
            end += padded(HEADER + body.len());
        }
        image.get(FRONT..end.min(image.len())).unwrap_or_default()
    }

    /// Returns the *image*, the whole content, of a new journal with these records, which come from
    /// [`Journal::readable`].
    pub(super) fn image(node: NodeId, records: &[u8]) -> Vec<u8> {
        let head = RecordSeal { node, round: HEAD_ROUND }.record(0, Vec::new());
        // Zeros that come from the allocator take no memory.
        let mut image = vec![0; LEN];
        image[..head.len()].copy_from_slice(&head);
        image[FRONT..FRONT + records.len()].copy_from_slice(records);
        image
    }

    /// Makes a commit durable. Returns false if it does not fit, or if it is so large that it should not be written
    /// twice.
    pub(super) fn append(&mut self, batches: &[&Persist]) -> Result<bool, StoreError> {
        if batches.iter().map(|batch| payload_bytes(batch)).sum::<usize>() > RECORD_MAX {
            return Ok(false);
        }
        let mut record = self.seal.record(self.end, encode(batches)?);
        let next = self.end + record.len();
        if next > LEN {
            return Ok(false);
        }
        record.resize(next.next_multiple_of(PAGE) - self.end, 0);
        self.file
            .write(self.end as u64, &record)
            .and_then(|()| if is_on(Bug::SkipsSync) { Ok(()) } else { self.file.sync_data() })
            .map_err(|cause| StoreError::io("write", &self.path, cause.into()))?;
        self.end = next;
        Ok(true)
    }

    /// Begins a new round at the front. The redb file must already hold all commits of this round and the number of the
    /// next.
    pub(super) fn begin_round(&mut self) {
        self.seal.round = self.next_round();
        self.end = FRONT;
    }

    /// Returns the number of the next round.
    pub(super) fn next_round(&self) -> u64 {
        self.seal.round + u64::from(!is_on(Bug::NeverEndsRound))
    }

    /// Returns true if a new round should begin as soon as the disk is idle.
    pub(super) fn is_half_full(&self) -> bool {
        self.end > LEN / 2
    }
}

/// Writes the head of a journal as a later format would.
#[cfg(test)]
pub(super) fn create_as(file: &dyn StorageBackend, node: NodeId, form: u32) {
    let head = RecordSeal { node, round: HEAD_ROUND }.record(0, form.to_le_bytes().to_vec());
    file.write(0, &head).expect("the disk of a test");
}

/// The values that show that a record belongs to this node and round.
#[derive(Clone, Copy, Debug)]
struct RecordSeal {
    node: NodeId,
    round: u64,
}

impl RecordSeal {
    /// Returns the record of `body` for this offset.
    fn record(self, at: usize, body: Vec<u8>) -> Vec<u8> {
        let tag = self.tag(at);
        // The writer fills the rest of the page.
        let mut record = Vec::with_capacity((at + HEADER + body.len()).next_multiple_of(PAGE) - at);
        let len = u32::try_from(body.len()).expect("a record is shorter than a journal");
        for word in [tag, len, checksum(tag, &body)] {
            record.extend_from_slice(&word.to_le_bytes());
        }
        record.extend_from_slice(&self.round.to_le_bytes());
        record.extend_from_slice(&body);
        record.resize(padded(record.len()), 0);
        record
    }

    /// Returns the body of the record at this offset, if it is valid.
    fn body(self, image: &[u8], at: usize) -> Option<&[u8]> {
        let (header, rest) = image.get(at..)?.split_first_chunk::<HEADER>()?;
        // The words at the offsets 0, 4 and 8 are the record's tag, length and checksum.
        let word = |n: usize| u32::from_le_bytes([header[n], header[n + 1], header[n + 2], header[n + 3]]);
        // The round is compared first, because the tag is a checksum, which costs more, and recovery tries every offset
        // of the file.
        if header[ROUND_AT..] != self.round.to_le_bytes() {
            return None;
        }
        let tag = Some(self.tag(at)).filter(|tag| *tag == word(0))?;
        let body = rest.get(..word(4) as usize)?;
        (word(8) == checksum(tag, body) || is_on(Bug::IgnoresChecksum)).then_some(body)
    }

    /// Returns the round in the first record, if that record is valid.
    fn newest_round(self, image: &[u8]) -> Option<u64> {
        let round = image.get(FRONT..)?.get(ROUND_AT..)?.first_chunk().map(|round| u64::from_le_bytes(*round))?;
        RecordSeal { round, ..self }.body(image, FRONT).map(|_| round)
    }

    fn tag(self, at: usize) -> u32 {
        let words = [self.node.0, self.round, at as u64].map(u64::to_le_bytes);
        crc32c::crc32c(words.as_flattened())
    }
}

/// Reads all records of a round.
fn read(file: &dyn StorageBackend, path: &Path, seal: RecordSeal) -> Result<Vec<Persist>, StoreError> {
    let corrupt = |what: String| StoreError::corrupt(path, what);
    let failed = |cause: BackendError| StoreError::io("read", path, cause.into());
    let len = file.len().map_err(failed)?;
    if len != LEN as u64 {
        return Err(corrupt(format!("{len} bytes long, not {LEN}")));
    }
    let mut image = vec![0; LEN];
    file.read(0, &mut image).map_err(failed)?;
    if (RecordSeal { round: HEAD_ROUND, ..seal }).body(&image, 0).is_none() {
        return Err(corrupt(format!("not a journal of node {}", seal.node)));
    }
    if let Some(round) = seal.newest_round(&image).filter(|round| *round > seal.round) {
        return Err(corrupt(format!("newer than the log file: round {round}, not {}", seal.round)));
    }
    let mut batches = Vec::new();
    let mut at = FRONT;
    while let Some(body) = seal.body(&image, at) {
        decode(body, &mut batches).map_err(|error| corrupt(format!("record at {at}: {error}")))?;
        at += padded(HEADER + body.len());
    }
    if is_on(Bug::LosesLast) {
        batches.pop();
    }
    // A valid record after the first invalid position means damage, and not an interrupted write.
    match (at..LEN).step_by(ALIGN).find(|&at| seal.body(&image, at).is_some()) {
        None => Ok(batches),
        Some(next) => Err(corrupt(format!("no record at {at}, but one at {next}"))),
    }
}

/// A batch without its entries, and the number of entries that follow it.
type BatchHeader = (Persist, u32);

/// Encodes the batches of a commit. Each is a `BatchHeader` and its entries, and each of these parts begins with its
/// length.
fn encode(batches: &[&Persist]) -> Result<Vec<u8>, WireError> {
    let mut body = Vec::with_capacity(batches.iter().map(|batch| payload_bytes(batch) + BATCH_BYTES).sum());
    for batch in batches {
        let count = u32::try_from(batch.append.len()).expect("a batch has fewer entries than that");
        let (genesis, install) = (batch.genesis.clone(), batch.install.clone());
        let head: BatchHeader = (Persist { genesis, install, append: Vec::new(), ..**batch }, count);
        put(&head, &mut body)?;
        for entry in &batch.append {
            put(entry, &mut body)?;
        }
    }
    Ok(body)
}

/// Appends a part with its length.
fn put(part: &impl Serialize, body: &mut Vec<u8>) -> Result<(), WireError> {
    let at = body.len();
    body.extend_from_slice(&[0; 4]);
    let len = u32::try_from(wire::encode_into(part, body, wire::MAX_ENCODED)?).expect("no longer than a message");
    body[at..at + 4].copy_from_slice(&len.to_le_bytes());
    Ok(())
}

/// Decodes the body that [`encode`] made.
fn decode(mut body: &[u8], batches: &mut Vec<Persist>) -> Result<(), WireError> {
    while !body.is_empty() {
        let (mut batch, count): BatchHeader = wire::decode(take_part(&mut body)?, wire::MAX_ENCODED)?;
        for _ in 0..count {
            batch.append.push(wire::decode::<Entry>(take_part(&mut body)?, wire::MAX_ENCODED)?);
        }
        batches.push(batch);
    }
    Ok(())
}

/// Takes the next part off the front.
fn take_part<'body>(body: &mut &'body [u8]) -> Result<&'body [u8], WireError> {
    let split =
        body.split_first_chunk().and_then(|(len, rest)| rest.split_at_checked(u32::from_le_bytes(*len) as usize));
    let (piece, rest) = split.ok_or_else(|| WireError::Malformed(String::from("a piece is cut off")))?;
    *body = rest;
    Ok(piece)
}

fn checksum(tag: u32, body: &[u8]) -> u32 {
    crc32c::crc32c_append(tag, body)
}

/// Returns the length rounded up to an offset at which the next record may begin.
fn padded(len: usize) -> usize {
    len.next_multiple_of(ALIGN)
}

/// Length of the file, in bytes. At the end of a round, the whole content of the journal is written to the redb file in
/// one commit, and all other commits wait for it. That takes one or two milliseconds for each thousand small entries.
pub(super) const LEN: usize = if cfg!(test) { 32 * 1024 } else { 1024 * 1024 };

/// The offset of the first record of each round. It is after the first page, so the head is never written again.
const FRONT: usize = PAGE;

/// The smallest unit in which the kernel reads and writes, in bytes. The length of the file is a multiple of it.
const PAGE: usize = 4096;

/// The round of the head record. It comes before the first real round.
const HEAD_ROUND: u64 = 0;

/// The largest commit that is written to the journal, in bytes.
const RECORD_MAX: usize = LEN / 4;

/// The usual size of a batch without its commands, in bytes, rounded up.
const BATCH_BYTES: usize = 128;

/// Records begin at multiples of this, in bytes.
const ALIGN: usize = 8;

/// Length of tag, length, checksum and round, in bytes.
const HEADER: usize = ROUND_AT + 8;

/// Length of the number of a later format, in bytes.
const FORMAT_LEN: usize = 4;

/// The offset of the round in a record.
const ROUND_AT: usize = 12;
