//! The slots that the waiting handlers of a worker lend.
//!
//! Suppose that a worker has four slots, and 1,000 tasks are ready, each of which submits a child and waits for it. A
//! handler that waits for another task is called a *parent*. Four parents would fill the worker, and their children
//! could never run. So a parent lends its slot while it waits.
//!
//! If any task could use the lent slot, it would only admit the next of the 1,000 parents. So at first the loan is
//! *bounded*: the slot goes only to tasks of other depths, that is, other levels of nesting.
//!
//! But a parent may also depend on a task of its own depth, for example on one that writes a key. So if a slot stays
//! idle, one parent after another becomes *overdue*, and then lends to any task until its attempt ends. `Loans` tracks
//! the loans, and decides when the next parent is overdue.
//!
//! `Stall` is a separate clock for parents that keep memory or devices while they wait (resource holders). Only slots
//! are lent, so if such parents took all the memory, their children could never start. The master therefore admits a
//! further resource holder only if it leaves a *margin* of those resources free. But a parent may be waiting for the
//! very task that this rule delays. So the worker's offer reports a long wait, and the master then relaxes the rule.
//!
//! # Invariants
//!
//! * If a slot keeps being idle, each waiting parent eventually becomes overdue, so the limits for depths cannot block
//!   work forever.
//! * The delay grows with each overdue parent, so their number grows with the square root of the time, however long the
//!   queue is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::message::Loan;
use crate::mutants::{Bug, is_on};
use crate::types::{Fence, Nanos};
use tenure_state::Depth;

/// The loans of the running attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Loans {
    /// The attempts that lend their slots.
    lent: BTreeSet<Fence>,
    /// The attempts in `lent` that wait for tasks, by depth.
    parents: BTreeSet<(Depth, Fence)>,
    /// The attempts in `parents` that are not overdue.
    bounded: BTreeSet<Fence>,
    /// The running attempts that have ever waited for tasks. The value is true if the attempt is overdue.
    ever_waited: BTreeMap<Fence, bool>,
    /// The time at which the last parent became overdue, or at which `ever_waited` got its first entry, whichever is
    /// later. `None` while `ever_waited` is empty.
    interval_start: Option<Nanos>,
    /// The time since which a slot has been idle while a bounded loan exists. This clock restarts when a deeper attempt
    /// starts, and when a parent becomes overdue.
    idle_since: Option<Nanos>,
    pub(super) stall: Stall,
}

/// The time for which the worker's resource holders have waited for tasks, since the last of them started or ended. A
/// period in which none of them waits does not count. The time is updated in each step of the worker's state machine.
/// It needs no timer, because each renewal of the worker's session causes such a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Stall {
    resource_holders: Vec<Fence>,
    waited: Duration,
    /// The time of the last step, if a resource holder waited then.
    last_step: Option<Nanos>,
}

impl Loans {
    /// Records the loan of a running attempt, which `fence` identifies. The loan is `None` while the handler works,
    /// `ToChildren` while it waits for a task, and `ToAny` if its program has not said what it waits for.
    pub(super) fn set(&mut self, fence: Fence, depth: Depth, loan: Loan) {
        let is_parent = loan == Loan::ToChildren;
        // The lookup also adds a new parent to `ever_waited`, as not yet overdue.
        let is_bounded = is_parent && !*self.ever_waited.entry(fence).or_default();
        set_member(&mut self.lent, fence, loan != Loan::None);
        set_member(&mut self.parents, (depth, fence), is_parent);
        set_member(&mut self.bounded, fence, is_bounded);
    }

    /// Records that an attempt has started that is deeper than a waiting parent.
    pub(super) fn on_child(&mut self) {
        self.idle_since = None;
    }

    /// Forgets an attempt that no longer runs.
    pub(super) fn on_end(&mut self, fence: Fence, depth: Depth) {
        self.set(fence, depth, Loan::None);
        self.ever_waited.remove(&fence);
    }

    /// Makes the oldest parent overdue if its time has come. `is_idle` is true if the worker has a free slot.
    pub(super) fn on_time(&mut self, now: Nanos, is_idle: bool) {
        self.update_clocks(now, is_idle);
        if self.next_deadline() <= now
            && let Some(oldest) = self.bounded.pop_first()
        {
            self.ever_waited.insert(oldest, true);
            (self.interval_start, self.idle_since) = (None, None);
            self.update_clocks(now, is_idle);
        }
    }

    /// Returns true if this attempt has ever waited for tasks.
    pub(super) fn is_parent(&self, fence: Fence) -> bool {
        self.ever_waited.contains_key(&fence)
    }

    /// Starts or stops the two clocks, `interval_start` and `idle_since`.
    fn update_clocks(&mut self, now: Nanos, is_idle: bool) {
        let is_slot_idle = is_idle && !self.bounded.is_empty() && !is_on(Bug::LendsOnlyToChildren);
        self.interval_start = (!self.ever_waited.is_empty()).then_some(self.interval_start.unwrap_or(now));
        self.idle_since = is_slot_idle.then_some(self.idle_since.unwrap_or(now));
    }

    /// Returns the time at which the next parent is overdue.
    ///
    /// That is when a slot has been idle for one `delay`. Short children may keep restarting that clock, so the parent
    /// is also overdue if a slot is idle `BUSY_DELAYS` times that long after `interval_start`.
    pub(super) fn next_deadline(&self) -> Nanos {
        let Some((interval_start, idle_since)) = self.interval_start.zip(self.idle_since) else { return Nanos::NEVER };
        // The delay grows with the number of overdue parents, which are the parents that are not in `bounded`.
        let delay = FIRST_DELAY * (1 + count(&self.parents) - count(&self.bounded));
        (idle_since + delay).min(interval_start + delay * BUSY_DELAYS)
    }

    /// Returns the least depth of the attempts that wait for tasks.
    pub(super) fn top_parent(&self) -> Option<Depth> {
        self.parents.first().map(|&(depth, _)| depth)
    }

    /// Returns true if this attempt lends its slot.
    pub(super) fn is_lent(&self, fence: Fence) -> bool {
        self.lent.contains(&fence)
    }

    /// Returns the number of lent slots.
    pub(super) fn lent(&self) -> u32 {
        count(&self.lent)
    }

    /// Returns the number of bounded loans: the lent slots that only tasks of other depths may use.
    pub(super) fn bounded(&self) -> u32 {
        count(&self.bounded)
    }
}

impl Stall {
    /// Updates the clock in a step of the worker. `is_waiting` is true if one of its running resource holders waits for
    /// tasks. The clock restarts if the list of resource holders has changed.
    pub(super) fn follow(&mut self, now: Nanos, resource_holders: Vec<Fence>, is_waiting: bool) {
        let passed = now.since(self.last_step.unwrap_or(now));
        let waited = if resource_holders == self.resource_holders { self.waited + passed } else { Duration::ZERO };
        *self = Self { resource_holders, waited, last_step: is_waiting.then_some(now) };
    }

    /// Returns the number of resource holders, if they have waited so long that the next one needs no margin.
    pub(super) fn count(&self) -> Option<u32> {
        (self.waited >= STALL_AFTER).then_some(self.resource_holders.len() as u32)
    }

    /// Returns true if the resource holders have waited twice that long. The next resource holder may then also take a
    /// slot that a task of its own depth has lent. This is independent of the overdue parents of `Loans`.
    pub(super) fn is_overdue(&self) -> bool {
        self.waited >= STALL_AFTER * 2
    }
}

fn set_member<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    if is_member {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}

/// Returns the number of attempts in a set, but at most `LENT_MAX`.
fn count<T>(lenders: &BTreeSet<T>) -> u32 {
    lenders.len().min(LENT_MAX as usize) as u32
}

/// The greatest number of slots that the handlers of one worker lend.
pub const LENT_MAX: u32 = 16_384;

/// The time for which a slot must be idle before the first parent is overdue. Each further parent waits this much
/// longer than the previous one.
const FIRST_DELAY: Duration = Duration::from_secs(1);

/// The time after which waiting resource holders are stalled.
const STALL_AFTER: Duration = Duration::from_mins(5);

/// The number of delays after which a parent is overdue although deeper tasks keep using the idle slot.
const BUSY_DELAYS: u32 = 60;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which three parents become overdue. `disturb` is called once a second.
    fn overdue_at(disturb: impl Fn(&mut Loans)) -> Vec<u64> {
        let mut loans = Loans::default();
        (1..=3).for_each(|fence| loans.set(Fence(fence), Depth::TOP, Loan::ToChildren));
        let has_one_more = |&second: &u64| {
            let (now, before) = (Nanos(0) + Duration::from_secs(second), loans.bounded());
            disturb(&mut loans);
            loans.on_time(now, true);
            loans.bounded() < before
        };
        (0..1_000).filter(has_one_more).collect()
    }

    #[test]
    fn parents_become_overdue_ever_more_slowly_and_also_beside_other_work() {
        assert_eq!(overdue_at(|_| {}), [1, 3, 6]);
        assert_eq!(overdue_at(Loans::on_child), [60, 180, 360]);
    }

    #[test]
    fn a_stall_begins_again_with_other_resource_holders_and_pauses_between_waits() {
        let mut stall = Stall::default();
        let overdue = (0..60_u64).find(|&minute| {
            let resource_holders = vec![Fence(1), Fence(if minute < 4 { 2 } else { 3 })];
            stall.follow(Nanos(0) + Duration::from_secs(60 * minute), resource_holders, !(6..26).contains(&minute));
            assert_eq!(stall.count(), (minute >= 29).then_some(2));
            stall.is_overdue()
        });
        assert_eq!(overdue, Some(34));
    }

    #[test]
    fn a_parent_stays_overdue_in_its_next_wait() {
        let wait_again = |loans: &mut Loans| {
            loans.set(Fence(1), Depth::TOP, Loan::None);
            loans.set(Fence(1), Depth::TOP, Loan::ToChildren);
        };
        assert_eq!(overdue_at(wait_again), [1, 3, 6]);
    }
}
