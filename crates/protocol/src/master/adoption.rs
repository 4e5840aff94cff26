//! Adoption: after an outage, the master keeps the grants of attempts that may survive outages until their workers have
//! had time to reconnect.
//!
//! Suppose that a long task was submitted with `survive_outage`, and the cluster loses its quorum for a minute. The
//! worker keeps running the attempt, although it cannot renew its session. The next master must not expire that session
//! before the worker has found it.
//!
//! Such an attempt keeps its session and its fencing token. When the worker reconnects, the master confirms its old
//! session with a `Welcome` message, and the attempt simply continues. So the master only has to keep that session
//! alive until then (D26 in `docs/internals/rules.md`).
//!
//! An outage ends with a new epoch, or when the only voter of a cluster resumes after a pause. That voter keeps its
//! epoch, and cluster time has advanced, so all sessions are due to expire at the same moment.
//!
//! # Invariants
//!
//! * Adoption only makes sessions end later, which is safe for every coordination primitive.
//! * Workers without such attempts are not affected.

use std::time::Duration;

use super::machine::Master;
use super::worker_state::WorkerState;
use crate::profile::Profile;
use crate::types::{Nanos, TaskId};
use tenure_state::Command;

/// The time after an outage in which workers may return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Adoption {
    /// The end of this period.
    until: Nanos,
    /// The time of the master's previous step, from which it can tell that its process was frozen.
    last_step: Nanos,
}

impl Adoption {
    /// Starts the period, because an outage may have just ended. It is longer if there are more workers to admit.
    pub(super) fn new(now: Nanos, profile: &Profile, workers: usize) -> Self {
        let admission = ADMISSION_TIME * u32::try_from(workers).unwrap_or(u32::MAX);
        Self { until: now + RETURN_TIME.max(profile.session * 2) + admission, last_step: now }
    }
}

impl Master {
    /// Restarts the period if this process was frozen. A long gap between two steps shows that, because a running
    /// master takes a step in each renewal period.
    pub(super) fn note_step(&mut self, now: Nanos) {
        if now.since(self.adoption.last_step) > self.profile.renewal + self.profile.session / 3 {
            // The new period may be shorter, because sessions have ended in an earlier freeze. Their workers are still
            // returning, so keep the later end.
            let restarted = Adoption::new(now, &self.profile, self.sessions.len());
            self.adoption.until = self.adoption.until.max(restarted.until);
        }
        self.adoption.last_step = now;
    }

    /// Renews the sessions that must survive the `Expire` command, which the caller adds next and which ends all
    /// sessions that are due.
    pub(super) fn prolong_sessions(&self, now: Nanos, commands: &mut Vec<Command>) {
        let prolonged = self.workers.expiring().filter(|worker| self.is_prolonged(now, worker));
        let sessions: Vec<_> = prolonged.filter_map(|worker| Some(worker.session.as_ref()?.session)).collect();
        if !sessions.is_empty() {
            commands.push(Command::Renew { sessions });
        }
    }

    /// Returns true if the session of a worker is due to expire, but is kept because one of its attempts may survive
    /// outages.
    pub(super) fn is_prolonged(&self, now: Nanos, worker: &WorkerState) -> bool {
        // A renewal that has arrived (`asked`) or waits for a quorum (`proposed`) counts like an outage: the worker is
        // alive, and only the cluster is late.
        let is_cluster_to_blame = now < self.adoption.until || worker.asked.is_some() || worker.proposed.is_some();
        is_cluster_to_blame
            && worker.session.as_ref().is_some_and(|session| session.deadline <= self.clock.time(now))
            && worker.ledger.grants().any(|(_, task)| self.survives(task))
    }

    /// Returns true if evidence of death must not take this task back, because the outage may have caused the evidence.
    pub(super) fn awaits_return(&self, now: Nanos, task: TaskId) -> bool {
        now < self.adoption.until && self.survives(task)
    }

    fn survives(&self, task: TaskId) -> bool {
        self.live_tasks.granted(task).is_some_and(|(record, ..)| !record.options.survive_outage().is_zero())
    }
}

/// The minimum time that a worker has to find the master again.
const RETURN_TIME: Duration = Duration::from_secs(10);

/// The additional time for each worker. A node leaves a minimum gap between the handshakes of new links. This time is
/// twice that gap, because a refused worker waits before it retries.
const ADMISSION_TIME: Duration = Duration::from_millis(4);
