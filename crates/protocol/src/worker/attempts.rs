//! The attempts that a worker knows.
//!
//! An attempt is *running* until its handler returns. It is then *ended* until the log has *judged* its result, that
//! is, recorded or rejected it. After that it is *gone*, like an attempt that was stopped or handed back. The worker
//! remembers gone attempts, so that a repeated dispatch does not start one again. Each attempt is identified by its
//! fence, the fencing token of its grant.
//!
//! A stopped attempt is gone immediately, but its handler may take a while to return. Until then, it is also listed in
//! `stopping`.
//!
//! # Invariants
//!
//! * A fence is in at most one of `running`, `ended` and `gone`. Attempts in the first two are *held*: the worker
//!   lists them in its reports to the master.
//! * `deadlines` contains exactly the running attempts that have a deadline.
//! * At most [`GONE_MAX`] gone attempts are remembered, those with the highest fences. An attempt with a lower fence
//!   may have started here; nothing else is known of it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::loans::Loans;
use super::message::{HeldGrant, Loan};
use crate::sorting::CollectTree as _;
use crate::types::{Attempt, Fence, Nanos};
use tenure_state::{Begun, Depth, Outcome};

/// All attempts that this process has heard of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Attempts {
    running: BTreeMap<Fence, Running>,
    deadlines: BTreeSet<(Nanos, Fence)>,
    /// The slots that running attempts lend while they wait for other tasks.
    pub(super) loans: Loans,
    ended: BTreeMap<Fence, UnjudgedResult>,
    /// Sorted by fence. Most attempts are added at the end, or near it.
    gone: VecDeque<(Fence, Gone)>,
    /// Handlers that were told to stop and have not returned.
    stopping: BTreeMap<Fence, Stopping>,
    /// The highest fence that was dropped from `gone` to limit its size.
    forgotten: Fence,
}

/// An attempt whose handler is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Running {
    pub(super) attempt: Attempt,
    /// The time at which it must stop.
    pub(super) deadline: Nanos,
    /// True if its handler was told to stop because of that time.
    pub(super) is_late: bool,
    /// The time for which it continues after its session has ended by this worker's clock.
    pub(super) survive_outage: Duration,
    /// The nesting level of its task: a child is one level deeper than its parent.
    pub(super) depth: Depth,
}

/// An attempt whose handler was told to stop and has not returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Stopping {
    pub(super) attempt: Attempt,
    /// True if the master waits for the confirmation of its end.
    pub(super) is_awaited: bool,
}

/// The result of an attempt that the log has not judged yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct UnjudgedResult {
    pub(super) attempt: Attempt,
    pub(super) outcome: Outcome,
}

/// An attempt that is neither running nor waiting for the log to judge its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Gone {
    attempt: Attempt,
    end: LocalEnd,
}

/// The way in which an attempt ended here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LocalEnd {
    /// The handler was told to stop. It may have had a result before it noticed.
    Stopped,
    /// The attempt never started here, and never will.
    Declined,
    /// The attempt has ended; nothing else is known.
    Over,
}

impl Attempts {
    /// Records that the handler of an attempt starts.
    pub(super) fn start(&mut self, fence: Fence, running: Running) {
        // If this attempt is nested more deeply than a waiting parent, it may be the child that the parent waits for.
        if self.loans.top_parent().is_some_and(|depth| depth < running.depth) {
            self.loans.on_child();
        }
        let old = self.running.insert(fence, running).map_or(Nanos::NEVER, |replaced| replaced.deadline);
        self.move_deadline(fence, old, running.deadline);
    }

    /// Records the result of an attempt. The attempt may have ended without running.
    pub(super) fn end(&mut self, fence: Fence, ended: UnjudgedResult) {
        self.remove_running(fence);
        if let Ok(index) = self.search_gone(fence) {
            self.gone.remove(index);
        }
        self.ended.insert(fence, ended);
    }

    /// Records that a handler is told to stop. A result that it had ready before may still be reported.
    pub(super) fn stop(&mut self, fence: Fence) -> Option<Running> {
        let running = self.remove_running(fence)?;
        self.remember_gone(fence, Gone { attempt: running.attempt, end: LocalEnd::Stopped });
        self.stopping.insert(fence, Stopping { attempt: running.attempt, is_awaited: false });
        Some(running)
    }

    /// Records that an attempt will not start after all, although it is listed in `running`: its handler exists, but is
    /// still waiting to begin.
    pub(super) fn cancel_unstarted(&mut self, fence: Fence) -> Option<Running> {
        let running = self.remove_running(fence)?;
        self.decline(fence, running.attempt);
        self.stopping.insert(fence, Stopping { attempt: running.attempt, is_awaited: false });
        Some(running)
    }

    /// Sets the time at which a running attempt must stop.
    pub(super) fn limit(&mut self, fence: Fence, deadline: Nanos) {
        if let Some(running) = self.running.get_mut(&fence).filter(|running| !running.is_late) {
            let old = std::mem::replace(&mut running.deadline, deadline);
            self.move_deadline(fence, old, deadline);
        }
    }

    /// Records whether an attempt lends its slot while it waits. Does nothing unless the attempt is running.
    pub(super) fn lend(&mut self, fence: Fence, loan: Loan) {
        if let Some(running) = self.running.get(&fence) {
            self.loans.set(fence, running.depth, loan);
        }
    }

    /// Records that all attempts up to this fence may have started, although nothing else is known of them.
    pub(super) fn forget_through(&mut self, fence: Fence) {
        self.forgotten = self.forgotten.max(fence);
    }

    /// Records that a running attempt has exceeded its time limit. It stays held until its handler has returned.
    pub(super) fn time_out(&mut self, fence: Fence) -> Option<Attempt> {
        let running = self.running.get_mut(&fence)?;
        self.deadlines.remove(&(running.deadline, fence));
        (running.deadline, running.is_late) = (Nanos::NEVER, true);
        Some(running.attempt)
    }

    /// Returns the earliest time at which a running attempt must stop.
    pub(super) fn next_deadline(&self) -> Nanos {
        self.deadlines.first().map_or(Nanos::NEVER, |&(deadline, _)| deadline)
    }

    /// Returns the running attempts whose deadlines have come.
    pub(super) fn late(&self, now: Nanos) -> BTreeSet<Fence> {
        self.deadlines.range(..=(now, Fence(u64::MAX))).map(|&(_, fence)| fence).collect_tree()
    }

    /// Records that the master waits for the end of a handler. Returns false if no such handler is stopping.
    pub(super) fn await_stop(&mut self, fence: Fence) -> bool {
        self.stopping.get_mut(&fence).map(|stopping| stopping.is_awaited = true).is_some()
    }

    /// Records that a handler has returned. Returns its attempt if it was told to stop.
    pub(super) fn on_returned(&mut self, fence: Fence) -> Option<Stopping> {
        self.stopping.remove(&fence)
    }

    /// Returns the handlers that were told to stop and have not returned.
    pub(super) fn stopping(&self) -> &BTreeMap<Fence, Stopping> {
        &self.stopping
    }

    /// Records that an attempt was judged or cancelled.
    pub(super) fn forget(&mut self, fence: Fence, attempt: Attempt) {
        self.ended.remove(&fence);
        if !self.running.contains_key(&fence) {
            self.remember_gone(fence, Gone { attempt, end: LocalEnd::Over });
        }
    }

    /// Records that an attempt neither runs nor has a result, and will not start here. Returns true if it certainly
    /// never started.
    pub(super) fn decline(&mut self, fence: Fence, attempt: Attempt) -> bool {
        self.remember_gone(fence, Gone { attempt, end: LocalEnd::Declined });
        self.gone(fence).is_some_and(|gone| gone.end == LocalEnd::Declined)
    }

    /// Returns the attempt whose handler may still report under this fence, and true if that handler was told to stop.
    pub(super) fn reporting_attempt(&self, fence: Fence) -> Option<(Attempt, bool)> {
        let running = self.running.get(&fence).map(|running| (running.attempt, false));
        running
            .or_else(|| self.gone(fence).filter(|gone| gone.end == LocalEnd::Stopped).map(|gone| (gone.attempt, true)))
    }

    /// Returns the running attempts.
    pub(super) fn running(&self) -> &BTreeMap<Fence, Running> {
        &self.running
    }

    /// Returns the results that the log has not judged yet.
    pub(super) fn ended(&self) -> &BTreeMap<Fence, UnjudgedResult> {
        &self.ended
    }

    /// Returns true if this fence was seen before, or may have been.
    pub(super) fn is_known(&self, fence: Fence) -> bool {
        self.running.contains_key(&fence)
            || self.ended.contains_key(&fence)
            || self.gone(fence).is_some()
            || fence <= self.forgotten
    }

    /// Returns the held attempts: running, or ended and not yet judged.
    pub(super) fn held(&self) -> Vec<HeldGrant> {
        let running = self.running.iter().map(|(&fence, running)| HeldGrant { attempt: running.attempt, fence });
        let ended = self.ended.iter().map(|(&fence, ended)| HeldGrant { attempt: ended.attempt, fence });
        running.chain(ended).collect()
    }

    /// Returns true if nothing is held and every handler has returned.
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.ended.is_empty() && self.stopping.is_empty()
    }

    /// Returns the attempts that may have started here and were not judged.
    pub(super) fn begun(&self) -> Begun {
        let stopped = self.gone.iter().filter(|(_, gone)| gone.end == LocalEnd::Stopped).map(|(fence, _)| fence);
        let fences = self.running.keys().chain(self.ended.keys()).chain(stopped).copied().collect();
        Begun { through: self.forgotten, fences }
    }

    fn remove_running(&mut self, fence: Fence) -> Option<Running> {
        let running = self.running.remove(&fence)?;
        self.move_deadline(fence, running.deadline, Nanos::NEVER);
        self.loans.on_end(fence, running.depth);
        Some(running)
    }

    fn move_deadline(&mut self, fence: Fence, old: Nanos, new: Nanos) {
        if old != Nanos::NEVER {
            self.deadlines.remove(&(old, fence));
        }
        if new != Nanos::NEVER {
            self.deadlines.insert((new, fence));
        }
    }

    fn gone(&self, fence: Fence) -> Option<Gone> {
        self.search_gone(fence).ok().map(|index| self.gone[index].1)
    }

    /// Returns the index of a gone attempt, or else the index at which it belongs.
    fn search_gone(&self, fence: Fence) -> Result<usize, usize> {
        match self.gone.back() {
            Some(&(last, _)) if fence <= last => self.gone.binary_search_by_key(&fence, |&(other, _)| other),
            _ => Err(self.gone.len()),
        }
    }

    fn remember_gone(&mut self, fence: Fence, gone: Gone) {
        if fence > self.forgotten
            && let Err(index) = self.search_gone(fence)
        {
            self.gone.insert(index, (fence, gone));
        }
        if self.gone.len() > GONE_MAX
            && let Some((lowest, _)) = self.gone.pop_front()
        {
            self.forgotten = lowest;
        }
    }
}

/// The number of gone attempts that are remembered.
pub const GONE_MAX: usize = 4096;
