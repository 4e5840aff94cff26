//! The transfer of one file to a second location, its *partner*: the output store if that works, or else a voter.
//!
//! Suppose that a command has left a large output on this node, which must survive the loss of the node. If the file
//! belongs in the output store, the node uploads it, and looks for a *witness*: another voter that sees the file there.
//! Otherwise, or without a witness, it sends the file to the voters, one after the other, until one takes it.
//!
//! The transfer is a `Procedure`, an `async` function that is written by hand. Each step returns a request
//! (`Next::Ask`), and `resume` gets the response. `cx.ledger` is this node's table of its files and their partners. The
//! `Intent` says if this node keeps the file too, or hands it over because it leaves.
//!
//! # Invariants
//!
//! * A file counts as stored only when another voter, if there is one, has seen it in the store. The upload alone
//!   proves nothing: if the shared directory is not mounted, the write succeeds on the local disk (O4 in
//!   `docs/internals/rules.md`).

use std::collections::VecDeque;
use std::time::Duration;

use super::extra_copies::ExtraCopy;
use super::{NO_VOTER, Next, Procedure, StepContext};
use crate::files::{FileLocation, FileRef, Intent, PeerProcess, Request, Response};
use crate::mutants::{self, Bug};

/// A transfer that waits for its turn.
pub(in crate::files) struct TransferOrder {
    pub(in crate::files) file: FileRef,
    procedure: Box<dyn Procedure>,
}

impl TransferOrder {
    pub(super) fn for_partner(file: FileRef, intent: Intent) -> Self {
        let (stage, obstacle) = (TransferStage::Preparing, NO_VOTER.to_owned());
        let transfer = PartnerTransfer { file, intent, age: Duration::ZERO, stage, voters: VecDeque::new(), obstacle };
        Self { file, procedure: Box::new(transfer) }
    }

    /// Returns the transfer of a further copy to one of these voters, which replaces the copy of a leaving node.
    pub(super) fn for_extra_copy(file: FileRef, voters: Vec<PeerProcess>) -> Self {
        Self { file, procedure: Box::new(ExtraCopy::new(file, voters)) }
    }

    pub(in crate::files) fn into_procedure(self) -> Box<dyn Procedure> {
        self.procedure
    }
}

/// Finds a partner for one file, or fails with the last obstacle.
pub(super) struct PartnerTransfer {
    file: FileRef,
    intent: Intent,
    /// The time since the original of the file was written.
    age: Duration,
    stage: TransferStage,
    /// The voters that have not been asked in this stage.
    voters: VecDeque<PeerProcess>,
    /// The reason why the file has no partner yet.
    obstacle: String,
}

#[derive(Clone, Copy)]
enum TransferStage {
    /// Reads the voters, and checks that the file is still on the disk.
    Preparing,
    Uploading,
    /// The voters are asked, one after the other, if they see the file in the store.
    SeekingWitness,
    /// The file is being sent to this voter.
    Sending(PeerProcess),
}

impl Procedure for PartnerTransfer {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        cx.read_voters()
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        let id = self.file.id;
        match (self.stage, response) {
            (TransferStage::Preparing, Response::Voters(_)) => Next::Ask(Request::Find(vec![id])),
            (TransferStage::Preparing, Response::Files(found)) => {
                // If the file is not on the disk, the ledger forgets it, and it needs no partner.
                cx.note_vanished(&[id], &found);
                self.age = found.first().map_or(Duration::ZERO, |file| file.age);
                if cx.ledger.file(id).is_some() && cx.belongs_in_store(id) && !cx.ledger.is_stored(id) {
                    self.stage = TransferStage::Uploading;
                    return Next::Ask(Request::Upload(self.file));
                }
                self.begin_sending(cx)
            }
            (TransferStage::Uploading, Response::Done) => {
                // A cluster without other voters has no witness.
                if cx.voters.others().is_some_and(<[_]>::is_empty) || mutants::is_on(Bug::TrustsOwnStore) {
                    return self.confirm_stored(cx);
                }
                (self.stage, self.voters) = (TransferStage::SeekingWitness, cx.ranked_voters(id.task().0).into());
                self.ask_next_witness(cx)
            }
            // A request has failed, for example the upload. A voter may still take the file.
            (TransferStage::Preparing | TransferStage::Uploading, _) => self.begin_sending(cx),
            (TransferStage::SeekingWitness, Response::Locations(found)) if found == [FileLocation::Stored] => {
                self.confirm_stored(cx)
            }
            (TransferStage::SeekingWitness, Response::Locations(found))
                if matches!(found[..], [FileLocation::No | FileLocation::Unknown]) =>
            {
                // The voter does not see the file. If no file is confirmed for long after this time, the nodes probably
                // do not share the store.
                cx.unseen_since.get_or_insert(cx.now);
                self.ask_next_witness(cx)
            }
            (TransferStage::SeekingWitness, _) => self.ask_next_witness(cx),
            (TransferStage::Sending(voter), Response::Locations(found)) => {
                // If the voter now has the file, or sees it in the store, this records the partner.
                found.into_iter().for_each(|location| cx.note_location(id, voter, location, self.intent));
                self.send_to_next_voter(cx)
            }
            (TransferStage::Sending(_), failure) => {
                self.obstacle = failure.into_failure().expect("a voter names a location, or the request fails");
                self.send_to_next_voter(cx)
            }
        }
    }
}

impl PartnerTransfer {
    fn ask_next_witness(&mut self, cx: &mut StepContext<'_>) -> Next {
        match self.voters.pop_front() {
            Some(voter) => Next::Ask(Request::Have { node: voter.node, files: vec![self.file], intent: Intent::Look }),
            None => self.begin_sending(cx),
        }
    }

    fn confirm_stored(&mut self, cx: &mut StepContext<'_>) -> Next {
        *cx.unseen_since = None;
        cx.note_stored(self.file.id);
        self.begin_sending(cx)
    }

    /// Begins to offer the file to the voters. This ends the transfer immediately if the file already has a partner,
    /// such as the store.
    fn begin_sending(&mut self, cx: &mut StepContext<'_>) -> Next {
        // The task's number breaks ties between equally good voters, so that the files spread over them.
        self.voters = cx.ranked_voters(self.file.id.task().0).into();
        self.send_to_next_voter(cx)
    }

    fn send_to_next_voter(&mut self, cx: &mut StepContext<'_>) -> Next {
        let Self { file, age, intent, .. } = *self;
        let lacks_partner = cx.ledger.lacks_partner(file.id, intent);
        if lacks_partner && let Some(voter) = self.voters.pop_front() {
            self.stage = TransferStage::Sending(voter);
            return Next::Ask(Request::Put { node: voter.node, file, age, intent });
        }
        // If this transfer was a retry and has found no partner, this schedules the next one.
        cx.ledger.end_retry(file.id, cx.now);
        if lacks_partner { Next::fail(&self.obstacle) } else { Next::DONE }
    }
}
