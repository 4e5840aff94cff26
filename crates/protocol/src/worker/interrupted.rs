//! Attempts that a node has lost together with its session, while its process kept running.
//!
//! When a session expires, the cluster cannot know whether the machine has crashed, so it counts a worker death against
//! each of its tasks, and a task fails after too many deaths. But the process may only have been frozen or cut off. It
//! proves that it is alive: it hands these attempts back when it has a new session, and the cluster then withdraws the
//! deaths.
//!
//! The worker calls the methods in this order:
//!
//! 1. `add`, for each attempt that it aborts because the session is lost.
//! 2. `report`, when a master has confirmed a session. It is called again for each new link or master, because the
//!    earlier messages may have been lost.
//! 3. `forget_reported`, when that master confirms the session once more, and so has received the messages.

use std::collections::BTreeMap;

use super::attempts::GONE_MAX;
use super::message::ToMaster;
use crate::types::{Fence, SessionId, TaskId};

/// The interrupted attempts that a master may not know of yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Interrupted {
    /// The task of each attempt, and the session that was lost. An attempt is identified by its fencing token.
    attempts: BTreeMap<Fence, (TaskId, SessionId)>,
    /// The session that a master has confirmed last.
    session: Option<SessionId>,
}

impl Interrupted {
    /// Records that an attempt was running when the latest session was lost. Does nothing if no session was ever
    /// confirmed.
    pub(super) fn add(&mut self, task: TaskId, fence: Fence) {
        self.attempts.extend(self.session.map(|session| (fence, (task, session))));
        // The list is bounded. The smallest fencing token belongs to the oldest attempt, which is dropped.
        if self.attempts.len() > GONE_MAX {
            self.attempts.pop_first();
        }
    }

    /// Handles the first confirmation of a session by a master on a link, and returns the messages for that master. If
    /// the session that the worker believed lost turns out to be alive, its attempts are not reported, because the
    /// master notices that the worker lacks them (F11).
    pub(super) fn report(&mut self, session: SessionId) -> Vec<ToMaster> {
        self.session = Some(session);
        let of_ended_sessions = self.attempts.iter().filter(|(_, (_, lost))| *lost != session);
        of_ended_sessions.map(|(&fence, &(task, _))| ToMaster::HandBack { task, fence, never_started: false }).collect()
    }

    /// Forgets the reported attempts. The caller has got a further confirmation on the same link, which shows that the
    /// master has received the reports.
    pub(super) fn forget_reported(&mut self) {
        // `report` has left out the attempts of the current session, so they stay.
        self.attempts.retain(|_, (_, lost)| Some(*lost) == self.session);
    }
}
