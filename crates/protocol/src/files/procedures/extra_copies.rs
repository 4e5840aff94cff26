//! The copies that replace those of a leaving node.
//!
//! After a leaving node has handed a file over, the file is on that node and on one other, its *partner*. Once the node
//! has left, the partner would have the only copy. So a third node gets a copy, too, if one accepts it. The file then
//! survives even if the partner is lost right after this node has left (O3 in `docs/internals/rules.md`).
//!
//! The hand-over runs `ExtraCopies` for each batch of files. It asks the voters, one at a time, which of the files they
//! have already. For each remaining file, it then starts an `ExtraCopy`, which sends the file to a voter.
//!
//! Both are a `Procedure`, which is like an `async` function that is written by hand. `begin` returns the first thing
//! to wait for, usually a request (`Next::Ask`), and `resume` gets each response and returns the next thing.
//! `Intent::Pair` marks a request as being about an ordinary copy, and not about the hand-over itself.

use std::collections::VecDeque;

use super::{Next, Procedure, StepContext, TransferOrder};
use crate::files::ledger::Partner;
use crate::files::{FileLocation, FileRef, Intent, PeerProcess, Request, Response};

/// Asks the voters which files of a batch they have, and sends those that only the partner has.
pub(super) struct ExtraCopies {
    /// The files for which no third node is known.
    lacking: Vec<FileRef>,
    /// The voters that have not been asked.
    voters: VecDeque<PeerProcess>,
    /// The voter whose response is pending, and the files that the request names.
    asked: Option<(PeerProcess, Vec<FileRef>)>,
    /// The voters that have responded, and so are not leaving themselves.
    staying: Vec<PeerProcess>,
}

impl ExtraCopies {
    pub(super) fn new(files: Vec<FileRef>) -> Self {
        Self { lacking: files, voters: VecDeque::new(), asked: None, staying: Vec::new() }
    }

    /// Asks the next voter that could take some of the files whether it has them already. After the last voter, orders
    /// a copy of each file that is still lacking.
    fn ask_next_voter(&mut self, cx: &StepContext<'_>) -> Next {
        while let Some(voter) = self.voters.pop_front() {
            let files = Vec::from_iter(self.lacking.iter().copied().filter(|file| may_take_copy(voter, *file, cx)));
            if !files.is_empty() {
                self.asked = Some((voter, files.clone()));
                return Next::Ask(Request::Have { node: voter.node, files, intent: Intent::Pair });
            }
        }
        // Each order runs one `ExtraCopy`. `Next::Transfer` resumes this procedure when all of them have ended.
        let orders = self.lacking.iter().map(|file| TransferOrder::for_extra_copy(*file, self.staying.clone()));
        Next::Transfer(orders.collect())
    }
}

impl Procedure for ExtraCopies {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        cx.read_voters()
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        match (self.asked.take(), response) {
            // The list of voters has been read. Ask the other voters that are up, the best one first. The argument only
            // breaks ties.
            (None, Response::Voters(_)) => self.voters = cx.ranked_voters(0).into(),
            // The voter has said which files it has. These need no further copy.
            (Some((voter, files)), Response::Locations(locations)) => {
                for (file, _) in files.iter().zip(locations).filter(|(_, location)| *location != FileLocation::No) {
                    self.lacking.retain(|other| other != file);
                }
                self.staying.push(voter);
            }
            // The voter has failed to respond, or is leaving, too.
            (Some(_), _) => {}
            // The transfers have ended.
            (None, _) => return Next::DONE,
        }
        self.ask_next_voter(cx)
    }
}

/// Offers one file to the voters until one takes it.
pub(super) struct ExtraCopy {
    file: FileRef,
    /// The voters that have not been offered the file.
    voters: Vec<PeerProcess>,
}

impl ExtraCopy {
    pub(super) fn new(file: FileRef, voters: Vec<PeerProcess>) -> Self {
        Self { file, voters }
    }
}

impl Procedure for ExtraCopy {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        // The ledger records the partner of each file. Only a file whose partner is a node needs an extra copy.
        let Some(Partner::Node(partner)) = cx.ledger.partner(self.file.id) else { return Next::DONE };
        self.voters.retain(|voter| may_take_copy(*voter, self.file, cx));
        // Prefer voters that are not drained, and that are in another zone than the partner.
        cx.voters.sort_beside(&mut self.voters, partner.node, cx.environment);
        // Look the file up on this node's disk first, because the request that sends it needs its age.
        if self.voters.is_empty() { Next::DONE } else { Next::Ask(Request::Find(vec![self.file.id])) }
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        match response {
            Response::Files(found) => {
                // If the file is missing from the disk, this node forgets it, and there is nothing to send.
                cx.note_vanished(&[self.file.id], &found);
                let Some(local) = found.first() else { return Next::DONE };
                let node = self.voters.remove(0).node;
                Next::Ask(Request::Put { node, file: self.file, age: local.age, intent: Intent::Pair })
            }
            // The voter has refused the file or has not responded. It was already removed from the list. Start again
            // with the remaining voters.
            Response::Failed(_) => self.begin(cx),
            _ => Next::DONE,
        }
    }
}

/// Returns true if a voter could replace this node as the holder of a file's second copy. The file's partner must be a
/// node other than that voter.
fn may_take_copy(voter: PeerProcess, file: FileRef, cx: &StepContext<'_>) -> bool {
    let is_third = matches!(cx.ledger.partner(file.id), Some(Partner::Node(partner)) if partner.node != voter.node);
    is_third && !cx.environment.has_failed(voter.node)
}
