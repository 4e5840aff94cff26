//! A sweep: the [check](super::file_check) of all files of a node, page by page.
//!
//! The check compares files with the records of their tasks. It deletes the needless ones, and enters the needed ones
//! into the *ledger*, the node's list of the files that it must keep. The ledger also has each file's *partner*, the
//! location of its second copy.
//!
//! The sweep lists the disk. For each page of files, it reads the voters and runs the check. The periodic sweep
//! (`Occasion::Routine`) then asks the partners if they still have their copies, and pauses before the next page. On
//! other occasions, some work waits for the sweep, so it skips both.
//!
//! The sweep is a `Procedure`, which performs no I/O itself. Each step returns what it waits for. `resume` then gets
//! the response to a request or the result of the check, and `begin` runs at the start and after each pause.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::file_check::{FileCheck, Occasion};
use super::{Next, PAGE, PAUSE_PER_KEPT, Procedure, StepContext, take_front};
use crate::files::ledger::Partner;
use crate::files::{BATCH, DiskFile, FileId, FileLocation, FileRef, Intent, PeerProcess, Request, Response};

/// Checks each file that is on the disk or in the ledger once. Fails if the cluster does not respond.
pub(in crate::files) struct DiskSweep {
    occasion: Occasion,
    /// The files that are still to be checked. `None` before the disk is listed.
    remaining: Option<VecDeque<FileId>>,
    /// The partners that are still to confirm files of the last page, each with a batch of files.
    unconfirmed: VecDeque<(PeerProcess, Vec<FileRef>)>,
    /// The pause before the next page. It grows with the number of files that the check has kept.
    pause: Duration,
}

impl Procedure for DiskSweep {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        match &self.remaining {
            // Before the node leaves, it hands its files over to other nodes, and must not miss any.
            None => Next::Ask(Request::List { must_be_complete: self.occasion == Occasion::HandOver }),
            Some(remaining) if remaining.is_empty() => Next::DONE,
            Some(_) => cx.read_voters(),
        }
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        // While `unconfirmed` has entries, the response is from the partner in its first entry.
        if let Some((partner, files)) = self.unconfirmed.pop_front() {
            match response {
                Response::Locations(locations) => note_confirmations(partner, &files, locations, cx),
                // The partner has not responded, so its other batches are skipped. It stays the partner unless gossip
                // reports it as lost.
                _ => self.unconfirmed.retain(|(other, _)| *other != partner),
            }
            return self.ask_next_partner();
        }
        match (&mut self.remaining, response) {
            (None, Response::Files(listed)) => {
                let mut ids = cx.ledger.ids();
                ids.extend(listed.iter().map(|file| file.id));
                self.remaining = Some(ids.into_iter().collect());
                self.begin(cx)
            }
            (Some(remaining), Response::Voters(_)) => {
                Next::call(FileCheck::new(take_front(remaining, PAGE), self.occasion))
            }
            // The check of a page has ended, with the files that stay.
            (Some(_), Response::Files(kept)) if self.occasion == Occasion::Routine => {
                (self.unconfirmed, self.pause) = (batches_by_partner(&kept, cx), PAUSE_PER_KEPT * kept.len() as u32);
                self.ask_next_partner()
            }
            (Some(_), Response::Files(_)) => self.begin(cx),
            (_, failure) => Next::give_up(failure),
        }
    }
}

impl DiskSweep {
    pub(in crate::files) fn new(occasion: Occasion) -> Self {
        Self { occasion, remaining: None, unconfirmed: VecDeque::new(), pause: Duration::ZERO }
    }

    fn ask_next_partner(&self) -> Next {
        match self.unconfirmed.front() {
            Some((partner, files)) => {
                Next::Ask(Request::Have { node: partner.node, files: files.clone(), intent: Intent::Pair })
            }
            None => Next::Sleep(self.pause),
        }
    }
}

/// Groups the needed files by the node that has their second copy, in batches that fit into one request.
///
/// An evictable file is left out. A partner that lacks it has evicted it, and two short disks would otherwise send
/// their oldest files back and forth. The ledger does not outlast a process, so a restart of either node replaces such
/// a copy once.
fn batches_by_partner(files: &[DiskFile], cx: &StepContext<'_>) -> VecDeque<(PeerProcess, Vec<FileRef>)> {
    let mut groups = BTreeMap::<PeerProcess, Vec<FileRef>>::new();
    for file in cx.needed_files(files.iter().map(|file| file.id)) {
        if let Some(Partner::Node(partner)) = cx.ledger.partner(file.id) {
            groups.entry(partner).or_default().push(file);
        }
    }
    groups.iter().flat_map(|(partner, files)| files.chunks(BATCH).map(|batch| (*partner, batch.to_vec()))).collect()
}

/// Notes which files a partner still has, and schedules those that belong in the store.
fn note_confirmations(partner: PeerProcess, files: &[FileRef], locations: Vec<FileLocation>, cx: &mut StepContext<'_>) {
    for (file, location) in files.iter().zip(locations) {
        match location {
            // The partner has lost its copy, so the file must be copied again.
            FileLocation::No => cx.ledger.unpair(file.id, Partner::Node(partner), cx.now),
            // A file counts as stored only if another voter has seen it in the output store.
            FileLocation::Stored if cx.voters.contains(partner.node) => cx.note_stored(file.id),
            // The file should be in the output store, but is not known to be there. Schedule its copy without a delay.
            _ if cx.belongs_in_store(file.id) => cx.ledger.schedule(file.id, cx.now, Duration::ZERO),
            _ => {}
        }
    }
}
