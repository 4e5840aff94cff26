//! Fetches a missing file of the archive from the other nodes that store the log: one file, and one part of it, at a
//! time.
//!
//! Suppose that this node's copy of a file is damaged. The fetcher asks one node after another until it has an intact
//! copy. If it gets none, it records the failure, and the archiver tries again later.
//!
//! `start` lists the nodes, and `ask` requests one part from the current node. `on_part` collects the parts. If the
//! node lacks the file (`on_lack`) or does not respond (`tick`), `ask_next` turns to the next one. A fetch ends either
//! in `finish`, or in `record_failure` when no node is left.
//!
//! A node that has stopped being a voter keeps offering its files to this node, in case it has the only intact copy.
//! Such a *former voter* is asked last. If the file is still damaged after it has responded, its copy is *exhausted*:
//! it has nothing that this node lacks. The archiver then tells it that the file is not needed.
//!
//! # Invariants
//!
//! * A file counts as lost only after every other voter has said that it lacks the file, or has sent a damaged copy.
//!   Silence is never proof.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::file::Assembly;
use super::{ArchiveHolders, FileName, FilePart, Message};
use crate::effects::Effects;
use crate::types::{Nanos, NodeId};

/// The running fetch, and the ones that have failed.
#[derive(Debug, Default)]
pub(super) struct Fetcher {
    running: Option<FileFetch>,
    /// The last failed fetch of each file, by the number of the file's bundle.
    failures: BTreeMap<u64, FetchFailure>,
    /// The nodes that did not respond when they were last asked. They are asked last.
    silent: Vec<NodeId>,
}

#[derive(Debug)]
struct FileFetch {
    file: FileName,
    /// The nodes that remain to be asked, each with true if it is a voter. The last one is being asked now.
    nodes: Vec<(NodeId, bool)>,
    /// The parts that the current node has sent so far.
    assembly: Assembly,
    deadline: Nanos,
    /// False once a voter has not responded. It may have an intact copy, so the file must not count as lost.
    is_conclusive: bool,
    /// The former voter that has offered its copy. It is reset if that copy cannot be fetched or written, so that the
    /// copy does not count as exhausted (see `FetchFailure::exhausted`).
    offered_by: Option<NodeId>,
}

#[derive(Clone, Copy, Debug)]
struct FetchFailure {
    ended_at: Nanos,
    retry_at: Nanos,
    /// The time since which no node has had an intact copy of the file.
    lost_since: Option<Nanos>,
    /// The former voter whose copy is *exhausted*: it has no further intact task that this node lacks.
    exhausted: Option<NodeId>,
}

impl Fetcher {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none()
    }

    /// Returns the time since which no node has had this file.
    pub(super) fn lost_since(&self, file: FileName) -> Option<Nanos> {
        self.failures.get(&file.bundle)?.lost_since
    }

    /// Returns true if a fetch has taken all that this former voter has of a damaged file.
    pub(super) fn has_exhausted(&self, file: FileName, node: NodeId) -> bool {
        self.failures.get(&file.bundle).is_some_and(|failure| failure.exhausted == Some(node))
    }

    /// Notes that a fetched copy could not be written, so that an offered one is still needed.
    pub(super) fn on_unwritten(&mut self) {
        self.running.iter_mut().for_each(|fetch| fetch.offered_by = None);
    }

    /// Returns true if a fetch of this file has failed so recently that a read need not wait for another one.
    pub(super) fn has_just_failed(&self, now: Nanos, file: FileName) -> bool {
        self.failures.get(&file.bundle).is_some_and(|failure| now < failure.ended_at + PAUSE_MIN)
    }

    /// Returns the time of the next fetch of this file, if no read asks for it earlier.
    pub(super) fn retry_at(&self, file: FileName) -> Nanos {
        self.failures.get(&file.bundle).map_or(Nanos(0), |failure| failure.retry_at)
    }

    /// Returns the file to fetch next, and the time for that. It is the one that has been due the longest, so files
    /// that no node can supply do not block the rest.
    pub(super) fn next_of(&self, files: impl Iterator<Item = FileName>) -> Option<(Nanos, FileName)> {
        files.map(|file| (self.retry_at(file), file)).min()
    }

    pub(super) fn next_deadline(&self) -> Nanos {
        self.running.as_ref().map_or(Nanos::NEVER, |fetch| fetch.deadline)
    }

    /// Forgets the failures of files that are no longer wanted.
    pub(super) fn retain(&mut self, is_wanted: impl Fn(u64) -> bool) {
        self.failures.retain(|bundle, _| is_wanted(*bundle));
    }

    /// Forgets the failures of a file that is intact again, and ends its fetch.
    pub(super) fn finish(&mut self, file: FileName) {
        self.running.take_if(|fetch| fetch.file.has_bundle_of(file));
        if self.failures.remove(&file.bundle).is_some_and(|failure| failure.lost_since.is_some()) {
            // An operator who has put one lost file back has probably brought the others, too.
            self.failures
                .values_mut()
                .for_each(|other| other.retry_at = other.retry_at.min(other.ended_at + PAUSE_MIN));
        }
    }

    /// Begins to ask the other holders for a file, and finally a former voter that has offered it.
    pub(super) fn start(
        &mut self,
        now: Nanos,
        (file, offered_by): (FileName, Option<NodeId>),
        me: NodeId,
        holders: &ArchiveHolders,
        effects: &mut Effects,
    ) {
        let all = holders.learners.iter().chain(&holders.voters).filter(|node| **node != me);
        let (silent, answering): (Vec<_>, Vec<_>) =
            all.map(|node| (*node, holders.voters.contains(node))).partition(|(node, _)| self.silent.contains(node));
        // The list is asked from its end: first the nodes that respond, then the silent ones, then the former voter.
        let nodes = offered_by.map(|node| (node, false)).into_iter().chain(silent).chain(answering).collect();
        let assembly = Assembly::default();
        self.running = Some(FileFetch { file, nodes, assembly, deadline: now, is_conclusive: true, offered_by });
        self.ask(now, effects);
    }

    /// Asks the next node if the current one has not responded in time.
    pub(super) fn tick(&mut self, now: Nanos, effects: &mut Effects) {
        let Some(fetch) = self.running.as_mut().filter(|fetch| now >= fetch.deadline) else { return };
        if let Some(&(node, is_voter)) = fetch.nodes.last() {
            // Silence proves neither that the file is lost, nor that an offered copy is exhausted.
            fetch.is_conclusive &= !is_voter;
            fetch.offered_by.take_if(|former| *former == node);
            // Move the node to the front of the silent ones.
            self.silent.retain(|other| *other != node);
            self.silent.insert(0, node);
            self.silent.truncate(SILENT_MAX);
        }
        self.ask_next(now, effects);
    }

    /// Handles a part, and returns the file after its last one. The caller then calls [`Self::finish`] or
    /// [`Self::ask_next`].
    pub(super) fn on_part(
        &mut self,
        now: Nanos,
        from: NodeId,
        part: &FilePart,
        effects: &mut Effects,
    ) -> Option<Bytes> {
        let fetch = self.answered_by(from, part.name).filter(|fetch| part.offset == fetch.assembly.offset())?;
        match fetch.assembly.add(part) {
            // More parts follow.
            Ok(None) => self.ask(now, effects),
            Ok(Some(content)) => return Some(content),
            Err(_) => self.ask_next(now, effects),
        }
        None
    }

    /// Handles a node's response that it lacks the file.
    pub(super) fn on_lack(&mut self, now: Nanos, from: NodeId, file: FileName, effects: &mut Effects) {
        if self.answered_by(from, file).is_some() {
            self.ask_next(now, effects);
        }
    }

    /// Notes that a node has responded. Returns the running fetch if it is waiting for this node and this file.
    fn answered_by(&mut self, from: NodeId, file: FileName) -> Option<&mut FileFetch> {
        self.silent.retain(|node| *node != from);
        let is_asked = |fetch: &&mut FileFetch| fetch.nodes.last().is_some_and(|(node, _)| *node == from);
        self.running.as_mut().filter(is_asked).filter(|fetch| fetch.file.has_bundle_of(file))
    }

    /// Gives up the current node, and asks the next one for the file from its beginning.
    pub(super) fn ask_next(&mut self, now: Nanos, effects: &mut Effects) {
        if let Some(fetch) = &mut self.running {
            fetch.nodes.pop();
            fetch.assembly = Assembly::default();
        }
        self.ask(now, effects);
    }

    /// Asks the present node for the next part, or ends the fetch if there is no node left.
    fn ask(&mut self, now: Nanos, effects: &mut Effects) {
        let Some(fetch) = &mut self.running else { return };
        if let Some(&(node, _)) = fetch.nodes.last() {
            fetch.deadline = now + TIMEOUT;
            return effects.send(node, Message::Want { file: fetch.file, offset: fetch.assembly.offset() });
        }
        self.record_failure(now);
    }

    /// Ends the running fetch without an intact copy, and sets the time for the next one.
    fn record_failure(&mut self, now: Nanos) {
        let Some(fetch) = &self.running else { return };
        let earlier = self.failures.get(&fetch.file.bundle);
        let lost_since = earlier.and_then(|it| it.lost_since).or(fetch.is_conclusive.then_some(now));
        let exhausted = fetch.offered_by.or(earlier.and_then(|it| it.exhausted));
        // Retry soon at first, because a node may get the file a moment later. The longer it has been lost, the less
        // likely that is.
        let pause = lost_since.map_or(PAUSE_MIN, |since| (now.since(since) / 8).clamp(PAUSE_MIN, PAUSE_MAX));
        self.failures
            .insert(fetch.file.bundle, FetchFailure { ended_at: now, retry_at: now + pause, lost_since, exhausted });
        self.running = None;
    }
}

/// The time for which a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The shortest and the longest pause before a file is asked for again.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_mins(2);

/// The number of silent nodes that are remembered.
const SILENT_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_only_a_silent_voter_may_have_do_not_block_the_others() {
        let files = [1, 2, 3].map(|bundle| FileName { bundle, digest: 0, tasks: 1 });
        let holders = ArchiveHolders { voters: [NodeId(1), NodeId(2)].into(), ..ArchiveHolders::default() };
        let (mut fetcher, mut effects, mut now) = (Fetcher::default(), Effects::default(), Nanos(0));
        for expected in files.into_iter().cycle().take(6) {
            let (due, file) = fetcher.next_of(files.into_iter()).unwrap();
            assert_eq!((due <= now, file), (true, expected));
            fetcher.start(now, (file, None), NodeId(1), &holders, &mut effects);
            now = fetcher.next_deadline();
            fetcher.tick(now, &mut effects);
        }
    }
}
