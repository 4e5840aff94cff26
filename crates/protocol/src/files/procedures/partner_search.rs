//! The search for partners for a batch of files. It first asks the voters which files they have, and sends only the
//! rest.
//!
//! A file's *partner* is the other node, or the output store, that has a second copy of it. The intent is `Pair` for an
//! ordinary copy, and `Leave` if this node hands its files over and needs a durable copy.
//!
//! For example, this node has ten outputs without a known partner, and a voter already has seven of them. That voter
//! becomes their partner, and only three files are sent.
//!
//! The search is a `Procedure`, which performs no I/O itself. Each step returns what it waits for, and `resume` gets
//! the response: first the list of voters, then the answer of each voter, and finally the result of the transfers.
//! `cx.ledger` is this node's list of needed files with their partners.

use std::collections::VecDeque;

use super::{Next, Procedure, StepContext, TransferOrder};
use crate::files::{FileRef, Intent, PeerProcess, Request, Response};

/// Finds a partner for each file of a batch, or fails with the last obstacle.
pub(super) struct PartnerSearch {
    files: Vec<FileRef>,
    intent: Intent,
    /// The voters that have not been asked.
    voters: VecDeque<PeerProcess>,
    /// The voter whose response is pending, and the files that the request names.
    asked: Option<(PeerProcess, Vec<FileRef>)>,
    /// The last refusal of a voter.
    refusal: Option<String>,
    /// True if some voter may still take a file: one that has responded, or a drained one that `choose_voters` has left
    /// out. If this stays false and a voter has refused, the search fails without trying a transfer.
    has_candidate: bool,
}

impl PartnerSearch {
    pub(super) fn new(files: Vec<FileRef>, intent: Intent) -> Self {
        Self { files, intent, voters: VecDeque::new(), asked: None, refusal: None, has_candidate: false }
    }

    /// Lists the voters to ask.
    ///
    /// A drained voter may soon leave, too, so a hand-over prefers the others. It does not even ask the drained ones:
    /// if one of them had a copy already, it would become the partner before the file was offered to a voter that
    /// stays. If all voters are drained, there is no better choice, and all are asked.
    fn choose_voters(&mut self, cx: &StepContext<'_>) {
        // These are the other voters that are up, the best partner first. The argument only breaks ties.
        self.voters = cx.ranked_voters(0).into();
        let drained = self.voters.iter().filter(|voter| cx.voters.is_drained(voter.node)).count();
        let is_partly_drained = (1..self.voters.len()).contains(&drained);
        if self.intent == Intent::Leave && is_partly_drained {
            self.voters.retain(|voter| !cx.voters.is_drained(voter.node));
            self.has_candidate = true;
        }
    }

    /// Asks the next voter about the files that still lack a partner. After the last voter, starts the transfers.
    fn ask_next_voter(&mut self, cx: &mut StepContext<'_>) -> Next {
        let intent = self.intent;
        let files = Vec::from_iter(self.files.iter().copied().filter(|file| cx.ledger.lacks_partner(file.id, intent)));
        if !files.is_empty()
            && let Some(voter) = self.voters.pop_front()
        {
            self.asked = Some((voter, files.clone()));
            return Next::Ask(Request::Have { node: voter.node, files, intent });
        }
        match self.refusal.take().filter(|_| !self.has_candidate) {
            Some(refusal) => {
                // The ledger schedules another try for each file that still has no partner.
                self.files.iter().for_each(|file| cx.ledger.end_retry(file.id, cx.now));
                Next::fail(refusal)
            }
            // All files get a transfer, even those that have just found a partner, because they may still have to be
            // uploaded to the store. A transfer does nothing if neither is needed.
            None => Next::Transfer(self.files.iter().map(|file| TransferOrder::for_partner(*file, intent)).collect()),
        }
    }
}

impl Procedure for PartnerSearch {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        cx.read_voters()
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        match (self.asked.take(), response) {
            // The response to `begin`.
            (None, Response::Voters(_)) => self.choose_voters(cx),
            // A voter says where it has each file. If it is at that voter or in the store, it has a partner.
            (Some((voter, files)), Response::Locations(locations)) => {
                self.has_candidate = true;
                for (file, location) in files.iter().zip(locations) {
                    cx.note_location(file.id, voter, location, self.intent);
                }
            }
            (Some(_), failure) => self.refusal = failure.into_failure(),
            (None, result_of_transfers) => return Next::End(result_of_transfers),
        }
        self.ask_next_voter(cx)
    }
}
