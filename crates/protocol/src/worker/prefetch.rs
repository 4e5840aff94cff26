//! Prefetching: attempts that wait at the node until a fast external worker has a free slot.
//!
//! A short task takes less time than the commit that refills its slot. Suppose that a worker with 4 slots finishes 40
//! tasks in one [`WINDOW`]. That number is its *pace*. Its node then asks the master for 32 attempts beyond the slots,
//! so that the next attempt is ready when a slot becomes free. This number is the *size* of the prefetch: the pace,
//! rounded down to a power of two.
//!
//! Before it prefetches, a worker spends most of its time waiting for commits, and slow disks would keep its pace too
//! low for ever. So the first window counts only the time in which the worker has attempts. A whole [`WINDOW`] without
//! any attempt ends it, because no tasks seem to be queued.
//!
//! These attempts stay at the node, which therefore knows that they have not begun. An attempt that gets no slot soon
//! is *recalled*: it goes back to the master, so that another worker can run it.
//!
//! `on_result` raises the size as soon as the current window has enough results, and `on_time` lowers it at the end of
//! a slow window. `queue` and `take_recall` time the recalls. An attempt is identified by its fencing token (`Fence`).
//!
//! # Invariants
//!
//! * An attempt beyond the slots is recalled after [`PREFETCH_WAIT`], or when a handler begins to wait for another task
//!   and lends its slot, which pauses the prefetching.
//! * The size is zero or a power of two, and falls only when the pace has halved. The size is part of the worker's
//!   offer to the master, so the worker rarely has to announce a new offer.

use std::collections::VecDeque;
use std::time::Duration;

use crate::mutants::{Bug, is_on};
use crate::types::{Fence, Nanos};

/// The pace of a worker (its number of results in one `WINDOW`), and its attempts beyond its slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Prefetch {
    /// The time from which results count towards the pace. A pause moves it into the future. `None` unless the external
    /// worker has allowed prefetching.
    counts_from: Option<Nanos>,
    /// The period in which the pace is being measured, if there is one.
    window: Option<PaceWindow>,
    /// The number of attempts that the worker asks for beyond its slots.
    size: u32,
    /// The time until which the master may still send attempts beyond the slots, because it may not know yet that the
    /// size has fallen to zero.
    expected_until: Option<Nanos>,
    /// The attempts that came without a free slot and have not ended, each with the time of its recall.
    queued: VecDeque<(Nanos, Fence)>,
}

/// One `WINDOW` in which results are counted. The first one begins with a result while all slots are taken, and others
/// follow for as long as the size is above zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct PaceWindow {
    end: Nanos,
    results: u32,
    /// The time that remains of the first window, while it is suspended because the worker has no attempt. `end` is
    /// then the end of that wait.
    suspended: Option<Duration>,
}

impl Prefetch {
    /// Notes that the external worker has allowed prefetching.
    pub(super) fn allow(&mut self, now: Nanos) {
        self.counts_from.get_or_insert(now);
    }

    pub(super) fn size(&self) -> u32 {
        self.size
    }

    /// Returns true if the master may send attempts beyond the slots.
    pub(super) fn is_expected(&self) -> bool {
        self.expected_until.is_some()
    }

    /// Counts a successful attempt, and raises the size if the pace allows it. `running` is the number of the worker's
    /// attempts, including this one.
    pub(super) fn on_result(&mut self, now: Nanos, running: usize, slots: u32) {
        // Prefetching helps only a worker whose slots are all taken, so only such a worker begins to measure its pace.
        if running >= slots as usize && self.counts_from.is_some_and(|from| from <= now) {
            self.window.get_or_insert(PaceWindow::new(now));
        }
        if let Some(window) = &mut self.window {
            window.results += 1;
            self.size = self.size.max(window.size(slots));
            if self.size == 0 && running == 1 {
                (window.suspended, window.end) = (Some(window.end.since(now)), now + WINDOW);
            }
        }
    }

    /// Continues a suspended window, because an attempt has arrived.
    pub(super) fn on_attempt(&mut self, now: Nanos) {
        if let Some(window) = &mut self.window
            && let Some(left) = window.suspended.take()
        {
            window.end = now + left;
        }
    }

    /// Ends the window if its time has come, and asks for less if the worker has slowed down.
    pub(super) fn on_time(&mut self, now: Nanos, slots: u32) {
        // The master learns of a new size with a delay. So prefetched attempts are still expected for one `PAUSE` after
        // the size has fallen to zero.
        let unexpired = self.expected_until.filter(|&until| now < until);
        self.expected_until = if self.size > 0 { Some(now + PAUSE) } else { unexpired };

        let Some(ended) = self.window.take_if(|window| window.end <= now) else { return };
        if ended.results <= self.size / 2 {
            self.size = ended.size(slots);
        }
        self.window = (self.size > 0).then_some(PaceWindow::new(now));
    }

    /// Stops prefetching for [`PAUSE`], because the present tasks do not suit it.
    pub(super) fn pause(&mut self, now: Nanos) {
        // `None` stays, so that the end of a pause does not enable prefetching for a worker that has not allowed it.
        self.counts_from = self.counts_from.and(Some(now + PAUSE));
        (self.size, self.window) = (0, None);
    }

    /// Handles the *loan* of a slot by a handler that waits for another task: pauses, and makes all recalls due. A lent
    /// slot is meant for children, so it must not go to a prefetched attempt, which may be another parent.
    pub(super) fn on_loan(&mut self, now: Nanos) {
        if self.size > 0 {
            self.queued.iter_mut().for_each(|(due, _)| *due = now);
        }
        self.pause(now);
    }

    /// Records an attempt that has found no free slot.
    pub(super) fn queue(&mut self, now: Nanos, fence: Fence) {
        if !is_on(Bug::KeepsPrefetched) {
            self.queued.push_back((now + PREFETCH_WAIT, fence));
        }
    }

    /// Forgets an attempt whose handler has returned.
    pub(super) fn on_end(&mut self, fence: Fence) {
        self.queued.retain(|&(_, queued)| queued != fence);
    }

    /// Removes the attempts whose recall is due, and returns the highest of their fencing tokens. One token is enough,
    /// because the caller recalls all attempts up to it that the external worker has not fetched.
    pub(super) fn take_recall(&mut self, now: Nanos) -> Option<Fence> {
        std::iter::from_fn(|| self.queued.pop_front_if(|(due, _)| *due <= now)).map(|(_, fence)| fence).max()
    }

    /// Returns the time of the next recall, or at which the size may fall.
    pub(super) fn next_deadline(&self) -> Nanos {
        let end = self.window.filter(|_| self.size > 0).map_or(Nanos::NEVER, |window| window.end);
        self.queued.front().map_or(end, |&(due, _)| due.min(end))
    }
}

impl PaceWindow {
    fn new(now: Nanos) -> Self {
        Self { end: now + WINDOW, results: 0, suspended: None }
    }

    /// Returns the size for this pace. It is zero unless there were at least `PREFETCH_MIN` results, and two per slot.
    fn size(self, slots: u32) -> u32 {
        let is_fast = self.results >= PREFETCH_MIN.max(slots.saturating_mul(2));
        if is_fast { PREFETCH_MAX.min(1 << self.results.ilog2()) } else { 0 }
    }
}

/// The greatest number of attempts that a worker asks for beyond its slots.
pub const PREFETCH_MAX: u32 = 64;

/// The smallest number that it asks for. A slower worker hardly waits for commits.
const PREFETCH_MIN: u32 = 16;

/// The longest time for which an attempt waits for a slot at the node.
pub const PREFETCH_WAIT: Duration = Duration::from_millis(200);

/// The time over which the pace is measured. At half that pace, an attempt still starts before its recall.
const WINDOW: Duration = Duration::from_millis(80);

/// The time without prefetching after the worker has returned an attempt unstarted, or a handler has lent its slot.
const PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the size after each of some windows with so many results, at a worker with this load and these slots.
    fn sizes(mut prefetch: Prefetch, running: usize, slots: u32, results: &[u32]) -> Vec<u32> {
        let mut now = Nanos(0);
        let window = |&results: &u32| {
            (0..results).for_each(|_| prefetch.on_result(now, running, slots));
            now = now + WINDOW;
            prefetch.on_time(now, slots);
            prefetch.size()
        };
        results.iter().map(window).collect()
    }

    fn allowed() -> Prefetch {
        Prefetch { counts_from: Some(Nanos(0)), ..Prefetch::default() }
    }

    #[test]
    fn the_size_follows_the_pace_without_flapping() {
        assert_eq!(sizes(allowed(), 8, 8, &[15, 16, 15, 500, 33, 32, 0]), [0, 16, 16, 64, 64, 32, 0]);
    }

    #[test]
    fn only_a_busy_worker_with_short_tasks_prefetches_and_only_if_it_may() {
        assert_eq!(sizes(allowed(), 7, 8, &[500]), [0]);
        assert_eq!(sizes(allowed(), 400, 400, &[500]), [0]);
        assert_eq!(sizes(Prefetch::default(), 8, 8, &[500]), [0]);
    }

    /// Returns the size after 8 rounds in which 2 slots each run a task, and then wait for the next one.
    fn size_after_rounds(run_ms: u64, wait_ms: u64) -> u32 {
        let (mut prefetch, mut now) = (allowed(), Nanos(0));
        for _ in 0..8 {
            now = now + Duration::from_millis(wait_ms);
            prefetch.on_time(now, 2);
            prefetch.on_attempt(now);
            now = now + Duration::from_millis(run_ms);
            prefetch.on_time(now, 2);
            prefetch.on_result(now, 2, 2);
            prefetch.on_result(now, 1, 2);
        }
        prefetch.size()
    }

    #[test]
    fn slow_commits_do_not_hide_that_tasks_are_short() {
        assert_eq!(size_after_rounds(1, 50), 16);
        assert_eq!(size_after_rounds(20, 1), 0, "the tasks are long");
        assert_eq!(size_after_rounds(1, 80), 0, "no tasks are queued");
    }

    #[test]
    fn a_pause_ends() {
        let mut prefetch = allowed();
        prefetch.pause(Nanos(0));
        assert_eq!(sizes(prefetch, 8, 8, &[64; 64])[62..], [0, 64]);
    }
}
