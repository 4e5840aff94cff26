//! The first copy of new files: the files of an attempt that has just ended, or of a completed upload. Each file is
//! entered in the *ledger*, the list of files that this node must keep. It is then sent to a second location, its
//! *partner*, which is a voter or the output store.
//!
//! `NewFiles` is a `Procedure`, a hand-written coroutine: each call returns the next thing to wait for, and `resume`
//! receives its result. It has three phases:
//!
//! 1. It reads the voters, which are the candidates for partners.
//! 2. If the attempt has failed, it has the end of the attempt's log (what it has printed) written to a further file.
//! 3. It transfers all files, and ends with the result of these transfers.
//!
//! # Invariants
//!
//! * The outcome of an attempt is reported after its files have a second location, or after the search for one has
//!   failed. A failed search does not change the outcome (O1 in `docs/internals/rules.md`).

use super::{Next, Procedure, StepContext, TransferOrder};
use crate::Attempt;
use crate::files::{FileRef, Request, Response};
use crate::mutants::{self, Bug};

/// Gives each new file a partner.
pub(in crate::files) struct NewFiles {
    files: Vec<FileRef>,
    /// The failed attempt whose log is still to be written to a file.
    failed_log: Option<Attempt>,
    /// True in the last phase, in which the next response is the result of the transfers.
    is_transferring: bool,
}

impl NewFiles {
    pub(in crate::files) fn new(files: Vec<FileRef>, failed_log: Option<Attempt>, cx: &mut StepContext<'_>) -> Self {
        files.iter().for_each(|file| enter(*file, cx));
        Self { files, failed_log, is_transferring: false }
    }

    fn transfer(&mut self, cx: &StepContext<'_>) -> Next {
        self.is_transferring = true;
        Next::Transfer(self.files.iter().map(|file| TransferOrder::for_partner(*file, cx.intent())).collect())
    }
}

impl Procedure for NewFiles {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        if mutants::is_on(Bug::ReportsBeforeCopying) { Next::DONE } else { cx.read_voters() }
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        match response {
            _ if self.is_transferring => Next::End(response),
            Response::Voters(_) => match self.failed_log.take() {
                Some(attempt) => Next::Ask(Request::KeepLog(attempt)),
                None => self.transfer(cx),
            },
            // The response to `KeepLog`: the file that holds the log, with its length and hash.
            Response::Hashes(log) => {
                log.iter().for_each(|file| enter(*file, cx));
                self.files.extend(log);
                self.transfer(cx)
            }
            // The outputs are copied even if the log could not be kept.
            _ => self.transfer(cx),
        }
    }
}

/// Enters a file in the ledger, and replaces any entry with the same name. After a restore, an attempt can have the
/// number of an earlier one whose file is still in the ledger.
fn enter(file: FileRef, cx: &mut StepContext<'_>) {
    cx.ledger.forget(file.id);
    cx.ledger.enter(file, cx.now);
}
