//! Repair: a needed file without a living partner is copied again, or else counted as lacking a copy (O2 in
//! `docs/internals/rules.md`).
//!
//! Suppose that a voter dies which has the second copy of some outputs of this node. The voter was the *partner* of
//! these files, and they now need another one: a further voter, or the output store. The *ledger* lists the files that
//! this node must keep, each with its partner, or else with the time of its next *retry*.
//!
//! A `Procedure` performs no I/O. It returns what it needs as a `Next`: a request (`Ask`), another procedure (`call`),
//! or its end. `resume` then gets the response, whose variant shows how far the repair has come:
//!
//! 1. `begin` reads the voters (`Response::Voters`).
//! 2. The lost partners are dismissed, which schedules retries for their files. A routine repair relies on gossip for
//!    that, and then asks whether the disk is short (`Response::Answer`). An *ordered* repair, which another node has
//!    requested, probes the partners instead (`Response::Done`).
//! 3. `repair` collects the files whose retries are due.
//! 4. For each batch of them, `FileCheck` finds out which are still needed (`Response::Files`), and `PartnerSearch`
//!    looks for new partners.
//!
//! The search usually has the intent `Pair`, which makes the two nodes partners. A node that is short of disk space may
//! have to stop, so it uses `Leave` instead, which hands over files of any size.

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
    is_ordered: bool,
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
        let is_idle = !self.is_ordered && !cx.ledger.has_retries();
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
            // An ordered repair first asks the partners whether they stay. A routine one relies on gossip.
            Response::Voters(_) if self.is_ordered => Next::call(PartnerProbe::default()),
            // The probe has ended. No retry is more than `PAUSE_MAX` away, so this includes all of them.
            Response::Done => self.repair(PAUSE_MAX, cx),
            Response::Voters(_) => {
                cx.dismiss_lost_partners();
                if cx.ledger.has_retries() { Next::Ask(Request::IsDiskShort) } else { Next::Resume(NOT_SHORT) }
            }
            // The response to `IsDiskShort`. When a shortage begins, all retries are made immediately.
            Response::Answer(is_short) => {
                let has_become_short = !std::mem::replace(cx.was_short, is_short) && is_short;
                self.intent = if is_short { Intent::Leave } else { Intent::Pair };
                self.repair(if has_become_short { PAUSE_MAX } else { Duration::ZERO }, cx)
            }
            // The `FileCheck` of a batch has ended.
            Response::Files(kept) => {
                let batch = cx.needed_files(kept.iter().map(|file| file.id));
                self.batch = Some(batch.clone());
                Next::call(PartnerSearch::new(batch, self.intent))
            }
            failure => Next::give_up(failure),
        }
    }
}

impl Repair {
    pub(in crate::files) fn routine() -> Self {
        Self { is_ordered: false, intent: Intent::Pair, due: VecDeque::new(), batch: None }
    }

    pub(super) fn ordered() -> Self {
        Self { is_ordered: true, ..Self::routine() }
    }

    /// Begins the retries that are due within this time. There are none if neither a store nor a voter could take the
    /// files, or if the cluster version is too old to exchange files.
    fn repair(&mut self, within: Duration, cx: &StepContext<'_>) -> Next {
        let has_destination = cx.environment.store() != StoreStatus::Absent || !cx.ranked_voters(0).is_empty();
        if cx.voters.exchanges_files() && has_destination {
            self.due = cx.ledger.due(cx.now + within).into();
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
        Next::Ask(Request::Probe { nodes: self.partners.iter().map(|it| it.node).collect(), stops_at_first: false })
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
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
