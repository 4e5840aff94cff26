//! Early grants: a submitted task can be granted in the same log entry that records it.
//!
//! Normally, one entry records a task, and a later entry grants it to a worker. An early grant saves the task the time
//! of that second commit. Only the master chooses workers, and it is another actor than the replica. So just before the
//! replica proposes an entry, it asks the master about all tasks that the entry will record. The entry waits for the
//! response, usually for a few microseconds, and never longer than [`TIMEOUT`].
//!
//! # Invariants
//!
//! * No guarantee depends on the response. A task without an early grant is recorded all the same, and granted later.
//! * The time limit of a wait does not grow with further requests.

use std::cmp::Reverse;
use std::time::Duration;

use crate::master;
use crate::types::{Nanos, Seq, SessionId};
use tenure_state::{PackedOptions, Requirements, Submission, Ticket};

/// Submitted tasks that may get an early grant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct EarlyGrants {
    /// Tasks about which the master was not asked yet.
    tasks: Vec<master::IncomingTask>,
    /// The number of requests to the master that have no response yet.
    unanswered: usize,
    /// The time at which the wait for these responses ends.
    until: Nanos,
}

impl EarlyGrants {
    /// Adds the tasks of a submission that has joined the batch of commands for the next entry. They have no ids yet,
    /// so each is identified by a *ticket*: its client, its request, and its position in that request. If there are too
    /// many, those with the highest priority are taken.
    pub(super) fn note(
        &mut self,
        client: SessionId,
        seq: Seq,
        Submission { tasks, options, plans, .. }: Submission<'_>,
    ) {
        let room = TASKS_MAX.saturating_sub(self.tasks.len());
        let mut tasks: Vec<_> = tasks.iter().zip(0..).collect();
        let has_plans = !plans.is_empty();
        tasks.retain(|(_, place)| master::may_grant_early(options.get(place), has_plans));
        tasks.sort_by_key(|(task, _)| Reverse(task.priority));
        self.tasks.extend(tasks.into_iter().take(room).map(|(task, place)| master::IncomingTask {
            ticket: Ticket { client, seq, place },
            requirements: Requirements::of(task).with_options(options.get(&place).unwrap_or(&PackedOptions::default())),
            priority: task.priority,
        }));
    }

    /// Removes the tasks of a submission that did not fit into the batch.
    pub(super) fn forget(&mut self, client: SessionId, seq: Seq) {
        self.tasks.retain(|task| (task.ticket.client, task.ticket.seq) != (client, seq));
    }

    /// Returns the tasks of the next request to the master, if there are any.
    pub(super) fn ask(&mut self, now: Nanos) -> Option<Vec<master::IncomingTask>> {
        if self.tasks.is_empty() {
            return None;
        }
        if self.unanswered == 0 {
            self.until = now + TIMEOUT;
        }
        self.unanswered += 1;
        Some(std::mem::take(&mut self.tasks))
    }

    /// Records that a request was answered.
    pub(super) fn on_answer(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }

    /// Ends the wait if its time has passed. A late response is still used.
    pub(super) fn expire(&mut self, now: Nanos) {
        if now >= self.until {
            self.unanswered = 0;
        }
    }

    /// Returns true if the next entry should wait.
    pub(super) fn is_waiting(&self) -> bool {
        self.unanswered > 0
    }

    /// Returns the time at which a wait ends without a response.
    pub(super) fn deadline(&self) -> Nanos {
        if self.unanswered > 0 { self.until } else { Nanos::NEVER }
    }

    /// Clears everything at the end of leadership, because no response will come.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The approximate number of tasks in one request. Usually, workers have fewer free slots.
const TASKS_MAX: usize = 512;

/// The longest wait of an entry for a response. Between two actors on one thread, a response takes microseconds.
const TIMEOUT: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn noted(early_grants: &mut EarlyGrants, count: usize) {
        let tasks = &vec![tenure_state::TaskSpec::new("job", ""); count];
        early_grants.note(SessionId(1), Seq(1), Submission { tasks, ..Submission::NONE });
    }

    #[test]
    fn an_entry_waits_for_every_answer_but_not_for_ever() {
        let mut early_grants = EarlyGrants::default();
        let now = Nanos(1_000);
        assert_eq!(early_grants.ask(now), None);
        assert!(!early_grants.is_waiting());
        noted(&mut early_grants, 2);
        assert_eq!(early_grants.ask(now).map(|tasks| tasks.len()), Some(2));
        noted(&mut early_grants, 1);
        assert!(early_grants.ask(now + TIMEOUT / 2).is_some());
        early_grants.on_answer();
        early_grants.expire(now + TIMEOUT / 2);
        assert!(early_grants.is_waiting());
        early_grants.expire(now + TIMEOUT);
        assert!(!early_grants.is_waiting(), "the second question gives no more time");
        assert_eq!(early_grants.deadline(), Nanos::NEVER);
        early_grants.on_answer();
        assert!(!early_grants.is_waiting());
    }

    #[test]
    fn the_question_is_bounded() {
        let mut early_grants = EarlyGrants::default();
        noted(&mut early_grants, 2 * TASKS_MAX);
        assert_eq!(early_grants.ask(Nanos(1)).map(|tasks| tasks.len()), Some(TASKS_MAX));
    }
}
