//! The slots that the waiting handlers of a worker lend (D17 in `docs/internals/rules.md`).
//!
//! A handler that waits for another task is called a *parent*. It lends its slot, because otherwise a worker full of
//! parents could never run their children. The slot goes only to tasks of other *depths*, that is, other levels of
//! nesting, so that it does not just admit the next parent (D40).
//!
//! But a parent may depend on any task, for example on one that writes a key. So if a slot stays idle, one parent after
//! another becomes **overdue**, and then lends to any task until its attempt ends (D41). Until then, its loan is
//! **bounded**.
//!
//! A resource holder keeps its memory or devices while it waits, so admitting more of them risks a deadlock. That
//! therefore happens only after a long [`Stall`] (M14).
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
use crate::state::Depth;
use crate::types::{Fence, Nanos};

/// The loans of the running attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Loans {
    /// The attempts that lend their slots.
    lent: BTreeSet<Fence>,
    /// The attempts in `lent` that wait for tasks, by depth.
    parents: BTreeSet<(Depth, Fence)>,
    /// The attempts in `parents` that are not overdue.
    bounded: BTreeSet<Fence>,
    /// The attempts that have ever waited for tasks, each with true if it is overdue.
    known: BTreeMap<Fence, bool>,
    /// The time since which `known` is not empty and no further parent has become overdue.
    since: Option<Nanos>,
    /// The time since which a slot is idle beside a bounded loan, and no deeper attempt has started.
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
    /// Records the loan of a running attempt.
    pub(super) fn set(&mut self, fence: Fence, depth: Depth, loan: Loan) {
        let is_parent = loan == Loan::ToChildren;
        // The lookup also adds a new parent to `known`, as not yet overdue.
        let is_bounded = is_parent && !*self.known.entry(fence).or_default();
        set_member(&mut self.lent, fence, loan != Loan::None);
        set_member(&mut self.parents, (depth, fence), is_parent);
        set_member(&mut self.bounded, fence, is_bounded);
    }

    /// Records that an attempt has started below a waiting parent.
    pub(super) fn on_child(&mut self) {
        self.idle_since = None;
    }

    /// Forgets an attempt that no longer runs.
    pub(super) fn on_end(&mut self, fence: Fence, depth: Depth) {
        self.set(fence, depth, Loan::None);
        self.known.remove(&fence);
    }

    /// Makes the oldest parent overdue if its time has come. `is_idle` is true if the worker has a free slot.
    pub(super) fn on_time(&mut self, now: Nanos, is_idle: bool) {
        self.note(now, is_idle);
        if self.next_deadline() <= now
            && let Some(oldest) = self.bounded.pop_first()
        {
            self.known.insert(oldest, true);
            (self.since, self.idle_since) = (None, None);
            self.note(now, is_idle);
        }
    }

    /// Returns true if this attempt has ever waited for tasks.
    pub(super) fn is_parent(&self, fence: Fence) -> bool {
        self.known.contains_key(&fence)
    }

    /// Starts or stops the two clocks, `since` and `idle_since`.
    fn note(&mut self, now: Nanos, is_idle: bool) {
        let is_slot_idle = is_idle && !self.bounded.is_empty() && !is_on(Bug::LendsOnlyToChildren);
        self.since = (!self.known.is_empty()).then_some(self.since.unwrap_or(now));
        self.idle_since = is_slot_idle.then_some(self.idle_since.unwrap_or(now));
    }

    /// Returns the time at which the next parent is overdue: after one pause with an idle slot, or after `BUSY_PAUSES`
    /// pauses if children keep using that slot. The pause grows with the number of overdue parents.
    pub(super) fn next_deadline(&self) -> Nanos {
        let Some((since, idle_since)) = self.since.zip(self.idle_since) else { return Nanos::NEVER };
        let pause = PAUSE * (1 + count(&self.parents) - count(&self.bounded));
        (idle_since + pause).min(since + pause * BUSY_PAUSES)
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
    /// Follows a step of the worker. `is_waiting` is true if one of its running resource holders waits for tasks.
    pub(super) fn follow(&mut self, now: Nanos, resource_holders: Vec<Fence>, is_waiting: bool) {
        let passed = now.since(self.last_step.unwrap_or(now));
        let waited = if resource_holders == self.resource_holders { self.waited + passed } else { Duration::ZERO };
        *self = Self { resource_holders, waited, last_step: is_waiting.then_some(now) };
    }

    /// Returns the number of resource holders, if they have waited so long that a further child needs no *margin*. The
    /// margin is memory or devices that the master otherwise keeps free for the children of a resource holder.
    pub(super) fn count(&self) -> Option<u32> {
        (self.waited >= STALL_AFTER).then_some(self.resource_holders.len() as u32)
    }

    /// Returns true if they have waited so long that no task needs a margin.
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

fn count<T>(lenders: &BTreeSet<T>) -> u32 {
    lenders.len().min(LENT_MAX as usize) as u32
}

/// The greatest number of slots that the handlers of one worker lend.
pub const LENT_MAX: u32 = 16_384;

/// The time for which a slot must be idle before the first parent is overdue. Each further parent waits this much
/// longer than the previous one.
const PAUSE: Duration = Duration::from_secs(1);

/// The time after which waiting resource holders are stalled.
const STALL_AFTER: Duration = Duration::from_secs(300);

/// The number of pauses after which a parent is overdue although deeper tasks keep using the idle slot.
const BUSY_PAUSES: u32 = 60;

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
