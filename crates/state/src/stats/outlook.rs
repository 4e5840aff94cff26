//! The *outlook* of the state: the work that is due, and the time of the next timer. A test cluster uses it to skip
//! ahead to that timer instead of waiting for it.
//!
//! For example, if the only task sleeps for a day, nothing is due and the next timer is a day away, so the test can
//! advance its clock. While work is due, the test cluster waits, and compares successive outlooks to see whether that
//! work makes progress. This is why a `DueWork` has an attempt count or a revision, which changes with such progress.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::types::{ClusterTime, Revision, SessionId, TaskId};
use crate::{State, earliest};

/// The work that the cluster does next. Sessions are left out, because they are renewed in real time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outlook {
    /// The present cluster time.
    pub time: ClusterTime,
    /// The work that waits for no timer.
    pub due: BTreeSet<DueWork>,
    /// The time until the first timer that has not expired.
    pub next_timer: Option<Duration>,
}

/// A piece of work that waits for no timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DueWork {
    /// A task that is running or ready to run, with the number of its attempts.
    Task(TaskId, u32),
    /// The mailbox of an actor with a message to handle, identified by the revision at which it became ready.
    Mailbox(Revision),
    /// A timer that has expired at this time, and that the master has not handled yet.
    Timer(ClusterTime),
}

impl State {
    /// Returns the outlook at this time. It visits every task that has not ended.
    #[must_use]
    pub fn outlook(&self, now: ClusterTime) -> Outlook {
        // Ready mailboxes, tasks that wait for their first attempt, and running tasks are always due.
        let mut due: BTreeSet<DueWork> = self.actors.ready_stamps().map(DueWork::Mailbox).collect();
        due.extend(self.tasks.waiting().ids().map(|task| DueWork::Task(task, 0)));
        due.extend(self.tasks.assigned().iter().map(|task| DueWork::Task(task.id, task.attempts)));

        // A *returned* task waits for a further attempt. It is due once its retry delay has passed.
        let mut next_retry = None;
        for task in self.tasks.returned() {
            if task.not_before <= now {
                due.insert(DueWork::Task(task.id, task.attempts));
            } else {
                next_retry = earliest([next_retry, Some(task.not_before)]);
            }
        }

        // Take the first timer of each kind. `next_date` is the wall-clock time of the next tick of a schedule, which
        // `time_of` converts to cluster time.
        let timers = [
            next_retry,
            self.next_date().map(|date| self.calendar.time_of(date)),
            self.schedules.next_retry(),
            self.tasks.next_expiry(),
            self.keys.next_expiry(),
            self.actors.next_expiry(),
        ];
        let timers = timers.into_iter().flatten();
        due.extend(timers.clone().filter(|time| *time <= now).map(DueWork::Timer));
        let next_timer = timers.filter(|time| *time > now).min().map(|time| Duration::from_millis(time.0 - now.0));
        Outlook { time: now, due, next_timer }
    }

    /// Returns the live sessions of all clients and nodes.
    #[must_use]
    pub fn session_ids(&self) -> Vec<SessionId> {
        [self.clients.sessions().ids(), self.nodes.sessions().ids()].concat()
    }
}
