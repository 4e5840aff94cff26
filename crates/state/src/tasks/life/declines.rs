//! The rule for attempts that a worker declines, because its machine lacks something that the task needs.
//!
//! For example, a command needs its working directory, and one node has not mounted it. The attempt never started, so
//! it uses no retry, and even an at-most-once task gets another one. The task fails when no other worker is left to
//! try.
//!
//! A worker may also *pass on* a task: it declines although it could run the task, because another worker may suit it
//! better. An attempt that pauses its task is recorded in the same way, because during a rolling deployment, another
//! worker may have the code that the task needs.
//!
//! # Invariants
//!
//! * A task has at most one decline per worker session, and at most [`MAX_DECLINES`] in all.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::tasks::Tasks;
use crate::tasks::features::stopping::ProcessStatus;
use crate::types::{NodeId, SessionId, TaskId};
use crate::{Assigned, HistoryEvent, Options, Outcome, ReleaseCause, State, Step};

/// The record that a worker has declined a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Decline {
    /// The worker.
    pub worker: NodeId,
    /// The worker's session. A decline does not outlast it, because a restarted machine may have been repaired.
    pub session: SessionId,
    /// True if the worker would run the task if it got the task again.
    pub could_run: bool,
}

impl Options {
    /// Returns true if the worker with this session may decline an attempt that it could run.
    #[must_use]
    pub fn may_be_passed_on(&self, session: SessionId) -> bool {
        let declines = &self.facts.declines;
        declines.len() < MAX_PASSED_ON && declines.iter().all(|decline| decline.session != session)
    }
}

impl State {
    /// Turns a decline into a failure if no other worker is left to try. Returns other outcomes unchanged.
    pub(crate) fn outcome_in_force<'a>(&self, task: TaskId, outcome: &'a Outcome) -> Cow<'a, Outcome> {
        let Outcome::Declined { message, output, could_run, cause } = outcome else { return Cow::Borrowed(outcome) };
        let Some(record) = self.tasks.records.read(task) else { return Cow::Borrowed(outcome) };
        let (declines, requirements) = (record.options.declines(), record.requirements());
        let declining = record.grant().map(|grant| grant.session);
        // A worker is still worth a try unless it is the one that declines now, or has declined because it cannot run
        // the task.
        let is_untried = |id| Some(id) != declining && declines.iter().all(|it| it.could_run || it.session != id);
        let has_untried_worker = || {
            self.nodes.sessions().iter().any(|(id, session)| {
                let worker = &session.holder;
                is_untried(id)
                    && requirements.is_met_by(&worker.offer)
                    && worker.offer.capacity() > 0
                    && !self.is_drained(worker)
            })
        };
        if declines.len() + 1 < MAX_DECLINES && (*could_run || has_untried_worker()) {
            return Cow::Borrowed(outcome);
        }
        // The undo task of a step (`is_patient`) is retried even then, because the cause may be a temporary outage,
        // such as a file server that is down (W7).
        let retry = record.options.unpack().facts.is_patient;
        Cow::Owned(Outcome::failed(*cause, message.clone(), retry, output.clone()))
    }
}

impl Tasks {
    /// Makes a task pending after its worker has declined the attempt.
    pub(super) fn decline(&mut self, id: TaskId, grant: Assigned, could_run: bool, step: &mut Step<'_>) {
        let record = self.records.open(id, None).expect("the caller has found it");
        record.note(step.time, grant.number, HistoryEvent::Released(ReleaseCause::HandedBack));
        let mut options = record.options.unpack();
        let earlier = options.facts.declines.iter().position(|decline| decline.session == grant.session);
        let pause = earlier.map_or(Duration::ZERO, |_| REPEAT_PAUSE);
        options.facts.declines.retain(|decline| decline.session != grant.session);
        // The grant of an external worker names only the node through which the worker has fetched the task.
        let worker = self.runners.worker_of(id, grant.number).unwrap_or(grant.node);
        options.facts.declines.push(Decline { worker, session: grant.session, could_run });
        self.records.set_options(id, options.into());
        self.wait(id, grant, step.time + pause, ProcessStatus::Over, step);
    }

    /// Records that a worker's attempt has paused a task, as a decline with `could_run`. The next attempt then prefers
    /// another worker, which may have the code that the task needs.
    pub(in crate::tasks) fn pass_on_after_pause(&mut self, id: TaskId, grant: Assigned) {
        if !self.rules.passes_on_paused_tasks() {
            return;
        }
        // The grant of an external worker names only the node through which the worker has fetched the task.
        let worker = self.runners.worker_of(id, grant.number).unwrap_or(grant.node);
        let mut options = self.records[&id].record().options.unpack();
        // If this worker has declined the task before, the task may have tried all workers, and avoiding them all would
        // express no preference. So the task forgets the workers that have only passed it on, as it does when the list
        // is full.
        let has_returned = options.facts.declines.iter().any(|decline| decline.worker == worker);
        if has_returned || options.facts.declines.len() >= MAX_PAUSED_ON {
            options.facts.declines.retain(|decline| !decline.could_run && decline.session != grant.session);
        }
        if options.facts.declines.len() < MAX_PAUSED_ON {
            options.facts.declines.push(Decline { worker, session: grant.session, could_run: true });
        }
        self.records.set_options(id, options.into());
    }
}

/// The number of declines at which a task fails, even if further workers exist. A mistyped directory would otherwise
/// send each line of a job to every node of a large cluster.
const MAX_DECLINES: usize = 64;

/// The number of declines up to which pauses are recorded. It leaves room for others, so that pauses fail no task.
const MAX_PAUSED_ON: usize = MAX_DECLINES / 2;

/// The number of declines after which a worker runs a task if it can.
const MAX_PASSED_ON: usize = 3;

/// The delay after the same worker has declined a task again. That happens while the master cannot reach the other
/// workers.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);
