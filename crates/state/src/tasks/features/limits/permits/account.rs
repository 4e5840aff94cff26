//! The counts of one limit: the permits that are taken, and the starts in the current window of its rate.
//!
//! A task takes its permit first, and starts later, when the master has found a worker. In between it is *admitted*,
//! and counts in both `taken` and `queued`. A rate counts these tasks in addition to the starts of its window, because
//! they may start at any moment.

use serde::{Deserialize, Serialize};

use crate::digest::{Tag, fingerprint};
use crate::migration::Rules;
use crate::mutants::{Bug, is_on};
use crate::tasks::features::limits::{Limit, LimitView};
use crate::types::ClusterTime;

/// The state of one limit. It also exists for a name that tasks use although no limit is set for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LimitAccount {
    pub(super) limit: Option<Limit>,
    pub(super) window: Option<Window>,
    /// The number of unfinished tasks that name it.
    pub(super) named: u64,
    /// The number of these tasks that have a permit.
    pub(super) taken: u64,
    /// The number of tasks that have a permit and still wait for a worker.
    pub(super) queued: u64,
}

/// The current period of a rate, and the number of starts in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Window {
    end: ClusterTime,
    starts: u32,
}

impl LimitAccount {
    /// Returns true if one more task may take a permit.
    pub(super) fn has_room(&self) -> bool {
        self.has_room_for(1)
    }

    pub(super) fn has_room_for(&self, tasks: u64) -> bool {
        let at_once = self.limit.and_then(|limit| limit.at_once);
        let taken = if is_on(Bug::CountsRunningOnly) { self.taken - self.queued } else { self.taken };
        at_once.is_none_or(|max| taken + tasks <= u64::from(max)) && self.has_starts_for(tasks)
    }

    /// Returns true if the rate allows no further start in the current window.
    pub(super) fn is_used_up(&self) -> bool {
        !self.has_starts_for(1)
    }

    fn has_starts_for(&self, tasks: u64) -> bool {
        let rate = self.limit.and_then(|limit| limit.rate);
        rate.is_none_or(|rate| self.queued + self.starts() + tasks <= u64::from(rate.starts))
    }

    fn starts(&self) -> u64 {
        self.window.map_or(0, |window| window.starts.into())
    }

    /// Returns the end of the window, if tasks may be waiting for it.
    pub(super) fn awaited_window_end(&self, rules: Rules) -> Option<ClusterTime> {
        // A limit may reserve one start for a task that still waits for the permits of its other limits. So
        // other tasks may already be waiting for the next window when one start is left.
        let is_awaited = !self.has_starts_for(if rules.moves_stalled_tasks() { 2 } else { 1 });
        self.window.filter(|_| is_awaited && !is_on(Bug::WindowNeverEnds)).map(|window| window.end)
    }

    /// Counts the start of an admitted task's attempt, and begins a new window if none is open.
    pub(super) fn start(&mut self, now: ClusterTime) {
        self.queued -= 1;
        let Some(rate) = self.limit.and_then(|limit| limit.rate) else { return };
        match &mut self.window {
            Some(window) if now < window.end => window.starts = window.starts.saturating_add(1),
            window => *window = Some(Window { end: now + rate.per, starts: 1 }),
        }
    }

    /// Sets or removes the limit. The current window is dropped if the period of the rate changes.
    pub(super) fn set(&mut self, limit: Option<Limit>) {
        let per = |limit: Option<Limit>| limit.and_then(|limit| limit.rate).map(|rate| rate.per);
        if per(limit) != per(self.limit) {
            self.window = None;
        }
        self.limit = limit;
    }

    /// Returns the hash of the limit. It is zero if the limit is not set.
    pub(super) fn digest(&self, name: &str) -> u64 {
        self.limit.map_or(0, |limit| fingerprint(Tag::Limit, &(name, limit, self.window)))
    }

    /// Returns the limit and its counts as a client sees them.
    pub(super) fn view(&self, name: &str, now: ClusterTime) -> LimitView {
        // Other tasks can take the permit of an admitted task, so it counts only once the task is granted to a worker.
        let taken = self.taken - self.queued;
        let window = self.window.filter(|window| now < window.end);
        LimitView {
            name: name.to_owned(),
            limit: self.limit,
            taken,
            started: window.map_or(0, |window| u64::from(window.starts)),
            renewed: window.map(|window| window.end),
            waiting: self.named.saturating_sub(taken),
        }
    }
}
