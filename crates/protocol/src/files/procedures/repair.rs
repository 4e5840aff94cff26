//! Repair: makes a new second copy of each file that has lost its second copy (O2 in `docs/internals/rules.md`).
//!
//! Suppose that a voter dies which has the second copy of some outputs of this node. The voter was the *partner* of
//! these files, and they now need another one: a further voter, or the output store. The *ledger* lists the files that
//! this node must keep, each with its partner. For a file without a partner, it has the time of the next *retry*, the
//! next try to find one. Until a retry succeeds, the file is counted as lacking a copy.
//!
//! A *routine* repair runs on a timer. A *requested* repair (`Repair::ordered`) runs because another node has asked for
//! it, and that node waits for the result. Both have these phases:
//!
//! 1. Read the list of voters.
//! 2. *Dismiss* the lost partners: the ledger stops counting on them, and schedules retries for their files. A routine
//!    repair learns from gossip which partners are lost. A requested repair also asks each one (`PartnerProbe`).
//! 3. Collect the files whose retries are due (`start_retries`).
//! 4. For each batch of these files, `FileCheck` finds out which are still needed, and `PartnerSearch` copies them to
//!    new partners.
//!
//! `Repair` is a `Procedure`, so it performs no I/O. It returns a request (`Next::Ask`) or another procedure to run
//! (`Next::call`), and `resume` gets the result. The variant of that result shows which phase has just ended.

use std::collections::VecDeque;
use std::time::Duration;

use super::file_check::{FileCheck, Occasion};
use super::partner_search::PartnerSearch;
use super::{Next, Procedure, StepContext, take_front};
use crate::files::ledger::PAUSE_MAX;
use crate::files::step_context::VOTERS_AGE_MAX;
use crate::files::{BATCH, FileId, FileRef, Intent, PeerProcess, Request, Response, StoreStatus};

/// Makes the retries that are due. Stops after a batch in which no file has found a partner, because the disks of the
/// voters may be full.
pub(in crate::files) struct Repair {
    /// True if another node has requested this repair and waits for it. It then makes all scheduled retries, whether
    /// they are due or not.
    is_requested: bool,
    /// The way in which files are sent. `Pair` makes an ordinary copy. A node that is short of disk space may have to
    /// stop, so it uses `Leave`, for which the voters give up more of their disk space.
    intent: Intent,
    /// The files whose retries are due, and that have not been in a batch yet.
    due: VecDeque<FileId>,
    /// The files for which partners are being sought.
    batch: Option<Vec<FileRef>>,
}

impl Procedure for Repair {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        if cx.ledger.is_empty() {
            return Next::DONE;
        }
        let is_idle = !self.is_requested && !cx.ledger.has_retries();
        cx.read_voters_if_older(if is_idle { IDLE_VOTERS_AGE_MAX } else { VOTERS_AGE_MAX })
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        // The `PartnerSearch` of a batch has ended.
        if let Some(batch) = self.batch.take() {
            let none_has_partner = batch.iter().all(|file| cx.ledger.lacks_partner(file.id, Intent::Pair));
            return if none_has_partner && !response.is_success() {
                Next::End(response)
            } else {
                self.check_next_batch()
            };
        }
        match response {
            // A requested repair has read the voters, and now probes the partners.
            Response::Voters(_) if self.is_requested => Next::call(PartnerProbe::default()),
            // The probe has ended. No retry is scheduled more than `PAUSE_MAX` ahead, so this starts all of them.
            Response::Done => self.start_retries(PAUSE_MAX, cx),

            // A routine repair has read the voters. The state of the disk matters only if there are files to send.
            // Without any, `Next::Resume` continues directly in the next arm.
            Response::Voters(_) => {
                cx.dismiss_lost_partners();
                if cx.ledger.has_retries() { Next::Ask(Request::IsDiskShort) } else { Next::Resume(NOT_SHORT) }
            }
            // The response to `IsDiskShort`. When a shortage begins, all retries are made immediately.
            Response::Answer(is_short) => {
                let has_become_short = !std::mem::replace(cx.was_short, is_short) && is_short;
                self.intent = if is_short { Intent::Leave } else { Intent::Pair };
                self.start_retries(if has_become_short { PAUSE_MAX } else { Duration::ZERO }, cx)
            }

            // In both kinds of repair, the `FileCheck` of a batch has ended with the files that stay on the disk.
            Response::Files(kept) => {
                let batch = cx.known_files(kept.iter().map(|file| file.id));
                self.batch = Some(batch.clone());
                Next::call(PartnerSearch::new(batch, self.intent))
            }
            failure => Next::give_up(failure),
        }
    }
}

impl Repair {
    pub(in crate::files) fn routine() -> Self {
        Self { is_requested: false, intent: Intent::Pair, due: VecDeque::new(), batch: None }
    }

    /// Returns a repair that another node has requested.
    pub(super) fn ordered() -> Self {
        Self { is_requested: true, ..Self::routine() }
    }

    /// Begins the retries that are due within this time. There are none if neither a store nor a voter could take the
    /// files.
    fn start_retries(&mut self, within: Duration, cx: &StepContext<'_>) -> Next {
        // `ranked_voters` lists the other voters that are up. Its argument only affects their order.
        let has_destination = cx.environment.store() != StoreStatus::Absent || !cx.ranked_voters(0).is_empty();
        if has_destination {
            // There may be the evictable files of days. One batch in each run does not hold up the needed files of the
            // next. A short disk is about to evict them, and a node that has requested a repair does not wait for them.
            let evictable_max = if self.is_requested || self.intent == Intent::Leave { 0 } else { BATCH };
            self.due = cx.ledger.due(cx.now + within, evictable_max).into();
        }
        self.check_next_batch()
    }

    /// Checks which files of the next batch are still needed. The periodic sweep of the disk is slow, so the ledger may
    /// have files that are not needed any more. Unlike that sweep, an `Urgent` check does not pause between pages.
    fn check_next_batch(&mut self) -> Next {
        let batch = take_front(&mut self.due, BATCH);
        if batch.is_empty() { Next::DONE } else { Next::call(FileCheck::new(batch, Occasion::Urgent)) }
    }
}

/// Dismisses the lost partners, and also those that are leaving or whose death gossip has not noticed yet.
#[derive(Default)]
pub(super) struct PartnerProbe {
    partners: Vec<PeerProcess>,
}

impl Procedure for PartnerProbe {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        cx.dismiss_lost_partners();
        self.partners = cx.ledger.partner_processes();
        // Ask all partners whether they stay in the cluster.
        Next::Ask(Request::Probe { nodes: self.partners.iter().map(|it| it.node).collect(), stops_at_first: false })
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        // Only the partners that have confirmed that they stay escape the dismissal.
        if let Response::Staying(staying) = response {
            self.partners.retain(|partner| !staying.contains(&partner.node));
        }
        self.partners.iter().for_each(|partner| cx.ledger.dismiss(*partner, cx.now));
        Next::DONE
    }
}

/// Stands in for the response to `IsDiskShort` when no retry is scheduled, so that the disk need not be asked.
const NOT_SHORT: Response = Response::Answer(false);

/// Time after which a node whose files all have partners reads the voters again. Thousands of workers may do that.
const IDLE_VOTERS_AGE_MAX: Duration = Duration::from_secs(3);
