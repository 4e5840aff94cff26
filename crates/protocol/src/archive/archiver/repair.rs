//! The archiver's repair of missing and damaged files: from the other nodes with the log, from a former voter that
//! offers its copy, and from files that an operator has put back.
//!
//! Each node with the log should have a copy of every archive file that the *catalog*, a part of the replicated state,
//! lists. Suppose that a node was down while a file was written, or that its disk has damaged one. The archiver
//! compares its files with the catalog from time to time (at `review_at`), and fetches the files that it lacks from
//! other nodes, one at a time. A fetched file may be damaged, too, so its intact tasks are combined with the intact
//! tasks of the local copy. In this file, a *copy* is one node's version of an archive file.
//!
//! `repair` chooses the next file, `fetch` starts its transfer, and `adopt` takes the result. Among the fields of
//! `Archiver`, `copies` has this node's files, `fetcher` runs the transfers and knows when each file is due, and
//! `health` has the counts and the last failure for reports. `view` is the replica's current catalog, with the nodes
//! that hold the log.

use std::time::Duration;

use bytes::Bytes;

use super::{Archiver, RETRY};
use crate::archive::{ArchiveDisk, Bundle, FileName, Message, ReplicaView};
use crate::effects::Effects;
use crate::types::{Nanos, NodeId};

impl<S: ArchiveDisk> Archiver<S> {
    /// Begins to fetch the next file that the disk lacks.
    pub(super) fn repair(&mut self, view: &ReplicaView, effects: &mut Effects) {
        let now = self.now;
        if !self.fetcher.is_idle() || self.has_fetch_ended || !self.may_write() {
            self.review_at = self.review_at.min(if self.health.missing > 0 { now + RETRY } else { Nanos::NEVER });
            return;
        }
        let next = self.fetcher.next_of(self.lacking(&view.catalog));
        match next {
            Some((due, name)) if due <= now => self.fetch(name, None, view, effects),
            Some((due, _)) => self.review_at = self.review_at.min(due),
            None => {}
        }
    }

    /// Begins to fetch a file, unless a second check finds the copy on the disk intact.
    pub(super) fn fetch(
        &mut self,
        name: FileName,
        offered_by: Option<NodeId>,
        view: &ReplicaView,
        effects: &mut Effects,
    ) {
        match self.copies.check(name) {
            Ok(_) if self.copies.has(name) => self.fetcher.finish(name),
            checked => {
                self.health.failure = checked.err().or(self.health.failure.take());
                self.fetcher.start(self.now, (name, offered_by), self.node, &view.holders, effects);
            }
        }
        // The fetch has already ended if the copy was intact, or if there is no node to ask.
        self.has_fetch_ended = self.fetcher.is_idle();
    }

    /// Adds the intact tasks of a fetched file to this node's copy, on disk or else in memory. Returns true if no task
    /// is missing any more.
    pub(super) fn adopt(&mut self, name: FileName, content: &Bytes) -> bool {
        let Some((copy, content)) = self.copies.combine(name, content) else { return false };
        let is_repair = self.copies.on_disk(name).is_some();
        let is_written = self.may_write() && self.try_change(|copies| copies.write(copy, &content));
        self.unwritten_because = self.health.failure.clone().filter(|_| !is_written);
        if !is_written {
            // The disk has not taken the file. It is kept in memory for the reads that wait for it, and no new archive
            // file is written until the missing ones are on the disk.
            self.fills_gaps_first = true;
            self.copies.borrow(copy, content);
            self.fetcher.on_unwritten();
        } else if is_repair {
            (self.health.repairs, self.health.last_repaired) = (self.health.repairs + 1, Some(copy.name));
        }
        copy.unreadable == 0
    }

    /// Handles the offer of a former voter, which wants to delete a file. Confirms that it may do so if the catalog
    /// does not list the file, if this node's own copy is intact, or if a fetch has already taken all that the offered
    /// copy has. Otherwise it sends no response, and the former voter offers the file again later.
    pub(super) fn on_offer(&mut self, from: NodeId, file: FileName, effects: &mut Effects) {
        let Some(view) = self.view.take() else { return };
        let is_needless = match view.catalog.bundle(file.bundle).and_then(Bundle::file) {
            // `name` is the file that the catalog lists under this bundle number.
            Some(name) if !name.has_bundle_of(file) => true,
            Some(name) if self.fetcher.has_exhausted(name, from) => true,
            Some(name) if self.fetcher.is_idle() => {
                self.fetch(name, Some(from), &view, effects);
                self.fetcher.is_idle() && self.copies.has(name)
            }
            Some(_) => false,
            None => view.catalog.has_removed(file.bundle),
        };
        if is_needless {
            effects.send(from, Message::Confirm(file));
        }
        self.view = Some(view);
    }

    /// Compares the disk with the known files, because a disk may have been swapped, and an operator may have put lost
    /// files back. A file's name includes its number of tasks, so a file from a backup or from another cluster may be
    /// found beside this node's copy. The copy takes the tasks that it lacks from that file, which is then removed.
    pub(super) fn search_disk(&mut self) {
        if self.now < self.search_at {
            return;
        }
        let files = u32::try_from(self.copies.len()).unwrap_or(u32::MAX);
        self.search_at = self.now + SEARCH_EVERY.max(SEARCH_PER_FILE * files);
        let added = self.copies.rescan().unwrap_or_else(|why| {
            self.health.failure = Some(why);
            Vec::new()
        });
        for name in added {
            let Some(content) = self.copies.read_added(name) else { continue };
            // `check` reads the copy and may find damage, so `has` is asked again afterwards.
            let is_intact = self.copies.has(name) && self.copies.check(name).is_ok() && self.copies.has(name);
            if !is_intact && self.adopt(name, &content) {
                self.fetcher.finish(name);
            }
            self.try_change(|copies| copies.remove_if_redundant(name, &content));
        }
    }
}

/// The shortest time between two searches of the disk. It grows with the number of files, so that searches stay cheap.
const SEARCH_EVERY: Duration = Duration::from_secs(2);
const SEARCH_PER_FILE: Duration = Duration::from_millis(5);
