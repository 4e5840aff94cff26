//! The hand-over: a node that is drained, removed or stopped gives each needed file to a staying voter or to the store,
//! durably (O3 in `docs/internals/rules.md`).
//!
//! Suppose that node A stores the output of a task, and an operator drains A in order to switch it off. The output is
//! *needed*, which means that it must not be lost yet, so A's *ledger* lists it. The ledger also names each file's
//! *partner*: the other node, or the output store, that has a second copy. Before A leaves, every needed file must have
//! a partner whose copy is durable. `Intent::Leave` asks for such a copy, whereas an ordinary copy need not be durable
//! yet.
//!
//! A *offers* its files, that is, it asks other nodes to take them, at most twice:
//!
//! 1. A reads "the drains", the list of drained voters, and offers each file that lacks a durable partner.
//! 2. A reads the drains again. Suppose that it gave a file to B, and B was drained at about the same time and has
//!    already finished its own hand-over. Both copies would then be on nodes that leave. So A *dismisses* B, which
//!    means that it stops counting B's copies, and offers these files a second time.
//!
//! `HandOverStage` lists all stages in their order, and `resume` moves from one to the next. The hand-over is a
//! `Procedure`, which performs no I/O itself. Each stage returns a request (`Next::Ask`) or starts another procedure
//! (`Next::call`), and `resume` gets the response.

use std::collections::VecDeque;
use std::time::Duration;

use super::disk_sweep::DiskSweep;
use super::extra_copies::ExtraCopies;
use super::file_check::Occasion;
use super::partner_search::PartnerSearch;
use super::repair::PartnerProbe;
use super::{NO_VOTER, Next, Procedure, StepContext, take_front};
use crate::client::Consistency;
use crate::files::ledger::Partner;
use crate::files::{BATCH, DiskFile, Effect, FileRef, Intent, MaintenancePass, OutputDir, Request, Response};

/// Hands over the needed files and the task history, and reports the outputs that remain. Task logs are handed over
/// too, but a log that remains does not keep the node from leaving.
#[derive(Default)]
pub(super) struct FileHandOver {
    stage: HandOverStage,
    /// The files that the present stage still has to give away.
    remaining: VecDeque<FileRef>,
    /// The files that lacked a durable partner when the giving last began. Only they can remain: a file that arrives
    /// later has its sender as its partner, or is new and has a transfer of its own.
    offered: Vec<FileRef>,
    /// True after all files were offered once.
    has_offered_all: bool,
    /// The reason why the sweep has not checked all files.
    sweep_failure: Option<String>,
    /// The reason why something could not be handed over. The procedure fails with it.
    obstacle: Option<String>,
}

#[derive(Clone, Copy, Default)]
enum HandOverStage {
    #[default]
    ReadingVoters,
    /// Finds out which of the present partners are dead or are leaving, too.
    ProbingPartners,
    /// Compares the files on the disk with the records of their tasks, to bring the ledger up to date.
    Sweeping,
    /// Reads which voters are drained. They may be switched off next, so other partners are preferred.
    ReadingDrains,
    /// Finds a durable partner for each file that lacks one, batch by batch.
    Giving,
    /// Only after a failed sweep: counts the outputs on the disk that are not in the ledger.
    CountingUnchecked,
    /// Waits until a voter has fetched the task history.
    GivingHistory,
    /// Copies each needed file to a third node, to replace the copy on this one. This comes late, because a shutdown
    /// may run out of time.
    MakingExtraCopies,
    /// Gives away the evictable files. A file that remains does not keep the node from leaving.
    GivingEvictable,
}

impl Procedure for FileHandOver {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        // For a while from here on, new files get durable copies, too, because the machine may be switched off.
        cx.departure.last_hand_over = Some(cx.now);
        report_remaining(files_to_give(cx), 0, cx);
        // Without files, the voters need not be read, and `resume` is called immediately.
        if cx.ledger.is_empty() { Next::Resume(Response::Done) } else { cx.read_voters() }
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        match self.stage {
            HandOverStage::ReadingVoters => {
                self.enter(HandOverStage::ProbingPartners, Next::call(PartnerProbe::default()))
            }
            HandOverStage::ProbingPartners => {
                let sweep = Box::new(DiskSweep::new(Occasion::HandOver));
                // A stopping node may get no response from the cluster, so its sweep has a time limit. If the sweep
                // times out, all files in the ledger count as needed.
                let next = if cx.is_leaving() { Next::CallWithin(LAST_SWEEP_MAX, sweep) } else { Next::Call(sweep) };
                self.enter(HandOverStage::Sweeping, next)
            }
            HandOverStage::Sweeping => {
                self.sweep_failure = response.into_failure();
                self.read_drains(cx)
            }
            HandOverStage::ReadingDrains => {
                // Keep these drains until the end of the hand-over, so that a later stale read cannot undo them.
                cx.voters.confirm_drains();
                // This stage runs before and after the first offer of the files. After it, the files are offered once
                // more only if one of their partners turns out to be drained.
                let has_dismissed_any = dismiss_drained_partners(cx);
                if !has_dismissed_any && self.has_offered_all {
                    return self.count_remaining_files(cx);
                }
                self.offered = files_to_give(cx);
                (self.remaining, self.obstacle) = (self.offered.clone().into(), None);
                self.give_next_batch(cx)
            }
            HandOverStage::Giving => {
                // A failed batch does not end the hand-over. Only the latest failure is remembered.
                self.obstacle = response.into_failure().or(self.obstacle.take());
                self.give_next_batch(cx)
            }
            HandOverStage::CountingUnchecked => match response {
                Response::Files(listed) => self.give_history(count_unchecked(&listed, cx), cx),
                // A disk that cannot be listed may have any number of outputs.
                _ => self.give_history(1, cx),
            },
            HandOverStage::GivingHistory => {
                let failure = response.into_failure().map(|why| format!("the task history is not handed over: {why}"));
                self.obstacle = self.obstacle.take().or(failure);
                self.remaining = cx.needed_files(cx.ledger.ids()).into();
                self.copy_next_batch(cx)
            }
            HandOverStage::MakingExtraCopies => self.copy_next_batch(cx),
            HandOverStage::GivingEvictable => self.give_next_evictable_batch(cx),
        }
    }
}

impl FileHandOver {
    fn enter(&mut self, stage: HandOverStage, next: Next) -> Next {
        self.stage = stage;
        next
    }

    fn read_drains(&mut self, cx: &mut StepContext<'_>) -> Next {
        if cx.ledger.is_empty() {
            return self.count_remaining_files(cx);
        }
        // A stopping node has no time to wait for a quorum.
        let consistency = if cx.is_leaving() { Consistency::Stale } else { Consistency::Linearizable };
        self.enter(HandOverStage::ReadingDrains, Next::Ask(Request::ReadVoters(consistency)))
    }

    /// Gives the next batch away. After the last batch of the first offer, the drains are read again. After the last
    /// batch of a second offer, the remaining files are counted.
    fn give_next_batch(&mut self, cx: &mut StepContext<'_>) -> Next {
        if !self.remaining.is_empty() {
            report_remaining(self.remaining.iter().copied(), 0, cx);
            let batch = take_front(&mut self.remaining, BATCH);
            self.enter(HandOverStage::Giving, Next::call(PartnerSearch::new(batch, Intent::Leave)))
        } else if self.has_offered_all {
            self.count_remaining_files(cx)
        } else {
            self.has_offered_all = true;
            self.read_drains(cx)
        }
    }

    /// Continues after the last offer. If the sweep has failed, the ledger may lack needed files, so the disk is listed
    /// to count them.
    fn count_remaining_files(&mut self, cx: &mut StepContext<'_>) -> Next {
        match self.sweep_failure {
            Some(_) => {
                self.enter(HandOverStage::CountingUnchecked, Next::Ask(Request::List { must_be_complete: true }))
            }
            None => self.give_history(0, cx),
        }
    }

    /// Reports the outputs that could not be handed over, and then begins to hand over the history. `unchecked` is the
    /// number of outputs on the disk that a failed sweep has not checked.
    fn give_history(&mut self, unchecked: u64, cx: &mut StepContext<'_>) -> Next {
        let obstacle = self.obstacle.take().or(self.sweep_failure.take()).unwrap_or_else(|| NO_VOTER.into());
        self.offered.retain(|file| cx.ledger.lacks_partner(file.id, Intent::Leave));
        // An earlier failure matters only if some output still lacks a durable copy.
        let remaining_outputs = report_remaining(self.offered.drain(..), unchecked, cx);
        self.obstacle = (remaining_outputs > 0).then_some(obstacle);
        // This lets the node update its alarms about outputs before it stops.
        cx.effects.push(Effect::OutputsHandedOver);
        self.enter(HandOverStage::GivingHistory, Next::Ask(Request::HandOverHistory))
    }

    /// Makes extra copies of the next batch. After the last batch, it continues with the evictable files.
    fn copy_next_batch(&mut self, cx: &mut StepContext<'_>) -> Next {
        let batch = take_front(&mut self.remaining, BATCH);
        if !batch.is_empty() {
            return self.enter(HandOverStage::MakingExtraCopies, Next::call(ExtraCopies::new(batch)));
        }
        // The files without a partner come first, because a shutdown may run out of time.
        let evictable =
            cx.ledger.ids().into_iter().filter(|id| cx.ledger.is_evictable(*id) && !cx.ledger.is_stored(*id));
        let (sole, paired): (Vec<_>, Vec<_>) = evictable.partition(|id| cx.ledger.partner(*id).is_none());
        self.remaining = cx.known_files(sole.into_iter().chain(paired)).into();
        self.give_next_evictable_batch(cx)
    }

    /// Gives the next batch of evictable files away. After the last batch, it ends the hand-over.
    fn give_next_evictable_batch(&mut self, cx: &mut StepContext<'_>) -> Next {
        let batch = take_front(&mut self.remaining, BATCH);
        // No sweep confirms these copies, so even a partner from an earlier hand-over may have evicted its file.
        for file in &batch {
            if let Some(partner @ Partner::Node(_)) = cx.ledger.partner(file.id) {
                cx.ledger.unpair(file.id, partner, cx.now);
            }
        }
        if !batch.is_empty() {
            return self.enter(HandOverStage::GivingEvictable, Next::call(PartnerSearch::new(batch, Intent::Leave)));
        }
        cx.voters.release_drains();
        self.obstacle.take().map_or(Next::DONE, Next::fail)
    }
}

/// Returns the files without a durable partner, those without any partner first.
fn files_to_give(cx: &StepContext<'_>) -> Vec<FileRef> {
    let mut files = cx.needed_files(cx.ledger.ids());
    files.retain(|file| cx.ledger.lacks_partner(file.id, Intent::Leave));
    files.sort_by_cached_key(|file| cx.ledger.partner(file.id).is_some());
    files
}

/// Reports the work that remains in the hand-over: the outputs among `files`, plus `unchecked` outputs of unknown size.
/// Returns their total number.
fn report_remaining(files: impl IntoIterator<Item = FileRef>, unchecked: u64, cx: &mut StepContext<'_>) -> u64 {
    let outputs = files.into_iter().filter(|file| !file.id.is_log());
    let (count, bytes) =
        outputs.fold((unchecked, 0), |(count, bytes), file| (count + 1, file.bytes.saturating_add(bytes)));
    cx.passes.get_mut(MaintenancePass::HandOver).report(count, bytes);
    count
}

/// Counts the outputs that may be needed, but whose results this node has not seen.
fn count_unchecked(listed: &[DiskFile], cx: &StepContext<'_>) -> u64 {
    let known = cx.ledger.ids();
    let kept = listed.iter().filter(|file| matches!(file.dir, OutputDir::Own | OutputDir::Copies));
    kept.filter(|file| !known.contains(&file.id)).count() as u64
}

/// Dismisses the drained partners, unless all voters that are up are drained, too. Returns true if it has dismissed
/// any.
fn dismiss_drained_partners(cx: &mut StepContext<'_>) -> bool {
    let mut drained = cx.ledger.partner_processes();
    drained.retain(|partner| cx.voters.is_drained(partner.node));
    // `ranked_voters` returns the other voters that are up. Its argument affects only their order.
    if drained.is_empty() || cx.ranked_voters(0).iter().all(|voter| cx.voters.is_drained(voter.node)) {
        return false;
    }
    drained.into_iter().for_each(|partner| cx.ledger.dismiss(partner, cx.now));
    true
}

/// The check before the hand-over of a stopping node. It succeeds if any other voter responds and is not leaving. If
/// the whole cluster stops, a hand-over would wait for a quorum in vain.
pub(in crate::files) struct LastProbe;

impl Procedure for LastProbe {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        cx.read_voters()
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        match response {
            Response::Voters(_) => {
                let nodes = cx.ranked_voters(0).iter().map(|voter| voter.node).collect();
                Next::Ask(Request::Probe { nodes, stops_at_first: true })
            }
            Response::Staying(staying) if !staying.is_empty() => Next::DONE,
            _ => Next::fail(NO_VOTER),
        }
    }
}

/// Time limit for the sweep in a shutdown.
const LAST_SWEEP_MAX: Duration = Duration::from_secs(1);
