//! Reads of files, wherever they are: on this disk, at the node that the result names, in the store, or at a voter.
//!
//! For example, a client asks node A for an output that node B has written. A tries its own disk, then B, then the
//! output store, and then the other voters. B is the *named* node, because the task's result names it as the writer. A
//! file is read in *parts*, one for each request.
//!
//! A reader never requests bytes beyond the end of a file. An empty part therefore means that the file is damaged, and
//! the other locations are tried.
//!
//! There are three entry points for reads. `answer_stored` serves a client's request for an output, `failed_log` reads
//! the log of a failed attempt, and `read_here` serves another node. The first two continue with `read_elsewhere` if
//! this disk lacks the file. Separately, `copies` counts the locations of files without reading them.
//!
//! The *store* is the output store. The *machine* is this node's state machine for files, which knows the files that
//! are needed or damaged: `self.machine()` locks it for a query, and `self.step` gives it an input.
//!
//! # Invariants
//!
//! * A file is reported as lost only if all of these locations have responded.
//! * If the store could not be asked, the error of a read says so, whatever else has failed. Clients give up on a node
//!   that stays away, but they wait for the store.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tenure_actors::links::cluster::{FileAnswer, FileQuestion, StoredAnswer, StoredQuestion};
use tenure_api::types::short;
use tenure_protocol::files::{BATCH, FileId, FileKind, FileLocation, FileRef, Input, Intent, LARGE_FILE};
use tenure_protocol::{Attempt, NodeId};
use tokio::time::{Instant, timeout, timeout_at};

use super::peers::FilePeer;
use super::{CONCURRENT_NODES, Files, is_media_error, join_limited, records};

/// The number of locations that have a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Copies {
    /// No node that responds has it.
    Missing,
    /// No node that responds has it, and its lookup in the store has failed.
    Unknown,
    /// One node has it.
    One,
    /// Two nodes have it, or the store.
    Safe,
}

impl Copies {
    /// Adds the response of one more node.
    fn with(self, location: FileLocation) -> Self {
        match (self, location) {
            (_, FileLocation::Stored) | (Self::One | Self::Safe, FileLocation::Here) => Self::Safe,
            (_, FileLocation::Here) => Self::One,
            (Self::Missing, FileLocation::Unknown) => Self::Unknown,
            (_, FileLocation::No | FileLocation::Unknown) => self,
        }
    }
}

/// The result of a read at one location: a part, which is empty if the file is damaged, `None` if the file is not
/// there, or the reason for a failure.
type ReadResult = Result<Option<Bytes>, String>;

/// A location to read from. The variants are in the order in which they are tried.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReadLocation {
    Named(NodeId),
    Store,
    Voter(NodeId),
}

impl Files {
    /// Responds to a request about stored outputs. `named` is the node that the task's result names as their writer.
    pub(super) async fn answer_stored(&self, named: NodeId, question: StoredQuestion) -> StoredAnswer {
        let answer = match question {
            StoredQuestion::Part { attempt, stream, offset } => {
                let id = FileId { attempt, kind: stream.into() };
                let local_result = self.read_disk(id, offset).await;
                if has_bytes(&local_result) {
                    stored_answer(local_result)
                } else {
                    let found = self.read_elsewhere(Some(named), id, offset, local_result).await;
                    if !has_bytes(&found) && !is_store_outage(&found) {
                        // Tells the machine that no location has supplied the output.
                        self.step(Input::Missed(attempt.task));
                    }
                    stored_answer(found)
                }
            }
            StoredQuestion::Count if named == self.peers.me => {
                let count = self.on_disk(|disk| disk.list().filter(|local| local.id.kind != FileKind::Log).count());
                Ok(StoredAnswer::Count(count.await as u64))
            }
            StoredQuestion::Count => self.forward(named, question).await,
        };
        answer.unwrap_or_else(StoredAnswer::Unavailable)
    }

    /// Forwards a request to the named node.
    async fn forward(&self, named: NodeId, question: StoredQuestion) -> Result<StoredAnswer, String> {
        let FilePeer { name, link, .. } = self.named_peer(named)?;
        let exchange = self.peers.exchange.as_ref().ok_or_else(|| format!("its node {name} does not answer"))?;
        let answer = exchange.ask_stored((named, link), named, question).await;
        answer.map_err(|why| format!("its node {name} does not answer: {why}"))
    }

    fn named_peer(&self, named: NodeId) -> Result<FilePeer, String> {
        match self.peers.directory.peer(named) {
            Some(peer) if peer.is_up => Ok(peer),
            Some(peer) if peer.has_left => Err(format!("its node {} has left the cluster", peer.name)),
            Some(peer) => Err(format!("its node {} does not answer", peer.name)),
            None => Err(format!("its node {} is not in the cluster", short(named))),
        }
    }

    /// Returns the whole file with the end of a failed attempt's log, from this node or from a voter.
    pub(crate) async fn failed_log(&self, attempt: Attempt) -> Option<Bytes> {
        let id = FileId { attempt, kind: FileKind::Log };
        let local_result = self.read_disk(id, 0).await;
        let found =
            if has_bytes(&local_result) { local_result } else { self.read_elsewhere(None, id, 0, local_result).await };
        found.ok().flatten().filter(|file| !file.is_empty())
    }

    /// Reads a part for another node, from this node's disk or from its output store.
    pub(super) async fn read_here(&self, id: FileId, offset: u64) -> ReadResult {
        let local_result = self.read_disk(id, offset).await;
        if has_bytes(&local_result) {
            return local_result;
        }
        let stored = timeout(RELAYED_STORE_TIMEOUT, self.read_store(id, offset)).await;
        best_of(local_result, stored.unwrap_or_else(|_| Err(self.no_response_message(ReadLocation::Store))))
    }

    /// Tries the other locations in turn, until one returns the part. If a location is slow, the next one is tried
    /// concurrently. `local_result` is the result from this node's disk.
    pub(super) async fn read_elsewhere(
        &self,
        named: Option<NodeId>,
        id: FileId,
        offset: u64,
        local_result: ReadResult,
    ) -> ReadResult {
        let deadline = Instant::now() + READ_TIMEOUT;
        // Without the list of voters, not all locations can be asked. An error then keeps the file from counting as
        // lost.
        let voters = self.peers.known_voters().await;
        let local_result = if voters.is_some() {
            local_result
        } else {
            best_of(local_result, Err("the voters are not known yet".into()))
        };

        // Each round starts a read at the next location, if one is left, and then waits for any result.
        let mut sources = self.sources(named, voters.unwrap_or_default()).into_iter();
        let (mut pending, mut answers) = (FuturesUnordered::new(), BTreeMap::<ReadLocation, ReadResult>::new());
        loop {
            let next = sources.next();
            if let Some(source) = next {
                // A location counts as not responding until its result replaces this error.
                answers.insert(source, Err(self.no_response_message(source)));
                pending.push(async move { (source, self.read_from(source, id, offset).await) });
            }
            let until = if next.is_some() { deadline.min(Instant::now() + SLOW_AFTER) } else { deadline };
            match (timeout_at(until, pending.next()).await, next) {
                // A location has responded, with or without the part.
                (Ok(Some((_, found))), _) if has_bytes(&found) => return found,
                (Ok(Some((source, found))), _) => _ = answers.insert(source, found),
                // The location that was just asked is slow. A slow node is noted, so that later reads try it last.
                (_, Some(ReadLocation::Named(node) | ReadLocation::Voter(node))) => self.peers.note_failure(node),
                (_, Some(ReadLocation::Store)) => {}
                // All locations were asked, and either all have responded or the time is up.
                (_, None) => break,
            }
        }

        // If the store works here and lacks the file, it does not matter that a voter cannot read the same store.
        if self.store.is_some() && self.store_fault().is_none() && answers.get(&ReadLocation::Store) == Some(&Ok(None))
        {
            answers.retain(|_, found| !is_store_outage(found));
        }
        answers.into_values().fold(local_result, best_of)
    }

    /// Returns the locations other than this disk. Locations that have recently failed come last.
    fn sources(&self, named: Option<NodeId>, voters: Vec<NodeId>) -> Vec<ReadLocation> {
        let voters = voters.into_iter().filter(|voter| Some(*voter) != named).map(ReadLocation::Voter);
        let first = named.filter(|node| *node != self.peers.me).map(ReadLocation::Named);
        let mut sources = Vec::from_iter(first.into_iter().chain([ReadLocation::Store]).chain(voters));
        sources.sort_by_cached_key(|source| match *source {
            ReadLocation::Named(node) | ReadLocation::Voter(node) => self.peers.has_failed(node),
            ReadLocation::Store => self.store_fault().is_some(),
        });
        sources
    }

    /// Returns the error message for a location that does not respond.
    fn no_response_message(&self, source: ReadLocation) -> String {
        match source {
            ReadLocation::Named(node) => format!("its node {} does not answer", self.peers.name_of(node)),
            ReadLocation::Store => StoredAnswer::store_outage("it does not answer"),
            ReadLocation::Voter(node) => {
                format!("the voter {}, which may have it, does not answer", self.peers.name_of(node))
            }
        }
    }

    async fn read_from(&self, source: ReadLocation, id: FileId, offset: u64) -> ReadResult {
        let node = match source {
            ReadLocation::Named(node) => self.named_peer(node)?.node,
            ReadLocation::Store => return self.read_store(id, offset).await,
            ReadLocation::Voter(node) => node,
        };
        match self.peers.ask(node, &FileQuestion::Read { file: id, offset }).await {
            Ok(FileAnswer::Part(part)) => Ok(Some(part)),
            Ok(FileAnswer::NoFile) => Ok(None),
            Ok(FileAnswer::Refused(why)) => Err(why),
            _ => Err(self.no_response_message(source)),
        }
    }

    /// Reads a part from this disk. For the first part, it verifies the file's hash, unless the file is so large
    /// that the reader would wait too long.
    async fn read_disk(&self, id: FileId, offset: u64) -> ReadResult {
        let part = match self.on_disk(move |disk| disk.read(id, offset, PART_MAX)).await {
            Ok(part) => part,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) if is_media_error(&error) => {
                self.step(Input::Verified { file: id, is_intact: false });
                return Ok(Some(Bytes::new()));
            }
            Err(error) => return Err(format!("its node cannot read the file: {error}")),
        };
        if offset == 0
            && let Ok(Some(file)) = self.expected_file(id).await
            && file.bytes <= LARGE_FILE
        {
            // `verify` reports damage to the machine, where `is_damaged` finds it below. So its result is not needed.
            let _ = self.verify(file).await;
        }
        Ok(Some(if self.machine().is_damaged(id) { Bytes::new() } else { part }))
    }

    async fn read_store(&self, id: FileId, offset: u64) -> ReadResult {
        let Some(store) = self.store.as_ref().filter(|_| id.kind != FileKind::Log) else { return Ok(None) };
        let expected = self.expected_file(id).await.map_err(|why| StoredAnswer::store_outage(&why))?;
        let Some(file) = expected else { return Ok(None) };
        let part = Box::pin(store.read(self.cluster(), file, offset)).await;
        part.map_err(|fault| StoredAnswer::store_outage(fault.as_str()))
    }

    /// Returns the length and the hash that a file should have. They come from the machine if this node needs the
    /// file, and otherwise from the task's record in the cluster.
    async fn expected_file(&self, id: FileId) -> Result<Option<FileRef>, String> {
        let known = self.machine().needed_file(id);
        if known.is_some() || id.kind == FileKind::Log {
            return Ok(known);
        }
        let client = self.peers.client.clone().timeout(SLOW_AFTER);
        Box::pin(records::file(&client, id)).await.map_err(|error| error.to_string())
    }

    /// Counts the locations of each file. Each file is paired with the node that its task's result names.
    pub(crate) async fn copies(&self, files: &[(NodeId, FileRef)]) -> Vec<Copies> {
        // This node and the voters are asked about all files. Any other node is asked only about the files it wrote.
        let mut asked_for_all_files = self.peers.voters().await;
        asked_for_all_files.push(self.peers.me);
        let nodes =
            BTreeSet::from_iter(files.iter().map(|(named, _)| *named).chain(asked_for_all_files.iter().copied()));
        let lookups = Vec::from_iter(nodes.into_iter().map(|node| {
            let asked = files.iter().filter(|(named, _)| *named == node || asked_for_all_files.contains(&node));
            self.locate_at(node, asked.map(|(_, file)| *file).collect())
        }));

        let mut copies = BTreeMap::<FileId, Copies>::new();
        for (id, held) in join_limited(CONCURRENT_NODES, lookups).await.into_iter().flatten() {
            let count = copies.entry(id).or_insert(Copies::Missing);
            *count = count.with(held);
        }
        files.iter().map(|(_, file)| copies.get(&file.id).copied().unwrap_or(Copies::Missing)).collect()
    }

    /// Returns a node's response for each of these files. If this node has a store, only its own failures to read the
    /// store count.
    async fn locate_at(&self, node: NodeId, files: Vec<FileRef>) -> BTreeMap<FileId, FileLocation> {
        let (mut found, counts_store_failures) = (BTreeMap::new(), node == self.peers.me || self.store.is_none());
        for batch in files.chunks(BATCH) {
            // `have` asks the node which of these files it has.
            let Ok(places) = self.have(node, batch.to_vec(), Intent::Look).await else { break };
            let responses = batch.iter().map(|file| file.id).zip(places);
            found.extend(responses.filter(|(_, held)| counts_store_failures || *held != FileLocation::Unknown));
        }
        found
    }
}

fn has_bytes(found: &ReadResult) -> bool {
    matches!(found, Ok(Some(part)) if !part.is_empty())
}

fn is_store_outage(found: &ReadResult) -> bool {
    found.as_ref().is_err_and(|why| StoredAnswer::is_store_outage(why))
}

/// Returns the more useful of two results, or the first if they rank equally. From best to worst, the results are
/// a part, an outage of the store, another error (the file may still exist), a damaged file, and a missing one.
fn best_of(first: ReadResult, second: ReadResult) -> ReadResult {
    // Tuples compare from left to right, and true is greater than false.
    let rank =
        |found: &ReadResult| (has_bytes(found), is_store_outage(found), found.is_err(), matches!(found, Ok(Some(_))));
    if rank(&second) > rank(&first) { second } else { first }
}

fn stored_answer(found: ReadResult) -> Result<StoredAnswer, String> {
    Ok(found?.map_or(StoredAnswer::NoFile, StoredAnswer::Part))
}

/// Maximum number of bytes that are read at a time. The file with the end of a failed attempt's log is shorter, so one
/// read returns all of it.
const PART_MAX: usize = 512 << 10;

/// Time after which the next location is tried concurrently.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// Timeout for all locations together. The caller waits for five seconds.
const READ_TIMEOUT: Duration = Duration::from_millis(4_500);

/// Timeout for a read of the store for another node. It is shorter than [`READ_TIMEOUT`], so that the other node learns
/// that the store does not respond, and does not blame this node.
const RELAYED_STORE_TIMEOUT: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_lost_or_damaged_only_if_all_places_have_answered() {
        // This is the text with which nodes report an outage of the store.
        let outage = Err("the store cannot be read (away)".into());
        let rising: [ReadResult; 5] =
            [Ok(None), Ok(Some(Bytes::new())), Err("down".into()), outage, Ok(Some("text".into()))];
        for pair in rising.windows(2) {
            assert_eq!(best_of(pair[0].clone(), pair[1].clone()), pair[1]);
            assert_eq!(best_of(pair[1].clone(), pair[0].clone()), pair[1]);
        }
    }
}
