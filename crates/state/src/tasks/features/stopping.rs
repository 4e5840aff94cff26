//! Attempts that have lost their grant, and whose process may still run.
//!
//! A cancellation, a deadline or a time limit ends an attempt in the log immediately, but its handler needs time to
//! return. The attempt is **stopping** until its worker confirms the end, or until the worker's session has ended. By
//! then the worker has stopped the attempt by its own clock (F26 in `docs/internals/rules.md`), unless the task
//! survives outages (D26).
//!
//! Evidence of a worker's death, such as a refused connection, is not proof. So an attempt that is revoked on evidence
//! is stopping, too, if it has permits, resources or undo records, or if one of its own or its ancestors' steps has an
//! undo task. Other tasks run again immediately (D5).
//!
//! `process_after` decides whether a revoked attempt may still run, and `begin_stop` records it. `confirm_stop` and
//! `end_stops` both lead to `end_stop`, which lets the task continue. `Step` is the context in which a command is
//! applied. A task with a `one_per` key does not run at the same time as another task with that key.
//!
//! # Invariants
//!
//! * A stopping attempt keeps the permits, the resources and the `one_per` key of its task (D14).
//! * The task's next attempt, its undo tasks and the tasks that wait for its end start only after the stop.
//! * The record of the task is not removed before the stop.
//! * A task has at most one stopping attempt, and no live one beside it.

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{Attempt, ClusterTime, Fence, NodeId, SessionId, TaskId};
use crate::{Assigned, ClusterChange, ReleaseCause, Step};

/// An attempt that must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StoppingAttempt {
    /// The task and the number of the attempt.
    pub attempt: Attempt,
    /// The fencing token of its grant.
    pub fence: Fence,
    /// The node of the worker.
    pub node: NodeId,
    /// The session of the worker.
    pub session: SessionId,
    /// The earliest time of the next attempt. Until the stop, the task is pending until [`ClusterTime::NEVER`].
    not_before: ClusterTime,
}

/// All stopping attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct StoppingAttempts {
    attempts: OrdMap<TaskId, StoppingAttempt>,
    by_session: OrdSet<(SessionId, TaskId)>,
    digest: Sum,
}

/// The state's knowledge about the process of an attempt whose grant ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tasks) enum ProcessStatus {
    /// The process has ended, or nothing has to wait for its end.
    Over,
    /// It may still run.
    MayRun,
}

impl StoppingAttempts {
    /// Returns true if an attempt of this task is stopping.
    pub(in crate::tasks) fn has(&self, task: TaskId) -> bool {
        self.attempts.contains_key(&task)
    }

    /// Returns the attempts of a session.
    pub(in crate::tasks) fn under(&self, session: SessionId) -> impl Iterator<Item = &StoppingAttempt> {
        let tasks = self.by_session.range((session, TaskId(0))..=(session, TaskId(u64::MAX)));
        tasks.filter_map(|(_, task)| self.attempts.get(task))
    }

    /// Returns the hash of all attempts. It is zero if there are none.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all attempts as records of a snapshot image. They come after the tasks, and before their plans.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        self.attempts.into_iter().map(|(_, stopping)| Item::Stopping(stopping))
    }

    fn insert(&mut self, stopping: StoppingAttempt) {
        self.digest.add(fingerprint(Tag::Stopping, &stopping));
        self.by_session.insert((stopping.session, stopping.attempt.task));
        self.attempts.insert(stopping.attempt.task, stopping);
    }

    fn remove(&mut self, task: TaskId) -> Option<StoppingAttempt> {
        let stopping = self.attempts.remove(&task)?;
        self.digest.remove(fingerprint(Tag::Stopping, &stopping));
        self.by_session.remove(&(stopping.session, task));
        Some(stopping)
    }
}

impl Tasks {
    /// Returns all stopping attempts.
    pub fn all_stopping(&self) -> Vec<StoppingAttempt> {
        self.stopping.attempts.values().copied().collect()
    }

    /// Returns the stopping attempt of a task, if it has one.
    pub(crate) fn stopping_of(&self, id: TaskId) -> Option<StoppingAttempt> {
        self.stopping.attempts.get(&id).copied()
    }

    /// Returns the fencing token of the attempt of a task that may run: the live one, or the stopping one.
    pub fn running_fence(&self, id: TaskId) -> Option<Fence> {
        let live = self.records.get(&id).and_then(|stored| stored.record().grant()).map(|grant| grant.fence);
        live.or_else(|| self.stopping_of(id).map(|stopping| stopping.fence))
    }

    /// Returns what is known of the process of an attempt that the master takes back.
    pub(in crate::tasks) fn process_after(&self, id: TaskId, cause: ReleaseCause) -> ProcessStatus {
        // After a timeout, the handler is expected to be running still. After evidence of death, or if the worker does
        // not hold the attempt or has left (`NotHeld`), it has probably ended. The task then waits for the stop only if
        // a mistake would do harm: it has resources or limits, or an undo task could run beside the attempt.
        let involves_undo = self.undo.concerns(id) || self.precedes_undo(id);
        let must_await_stop = (self.resources_of(id).is_some() || self.permits.knows(id) || involves_undo)
            && !is_on(Bug::EvidenceFreesPermits);
        match cause {
            ReleaseCause::TimedOut => ProcessStatus::MayRun,
            ReleaseCause::Evidence | ReleaseCause::NotHeld if must_await_stop => ProcessStatus::MayRun,
            _ => ProcessStatus::Over,
        }
    }

    /// Records that an attempt is stopping, if its process may still run, and returns true in that case. The caller
    /// then ends its grant.
    pub(in crate::tasks) fn begin_stop(
        &mut self,
        (id, grant): (TaskId, Assigned),
        process: ProcessStatus,
        not_before: ClusterTime,
        step: &mut Step<'_>,
    ) -> bool {
        if process == ProcessStatus::Over || !self.rules.awaits_stops() || is_on(Bug::FreesBeforeTheStop) {
            return false;
        }
        let Assigned { number, fence, node, session, .. } = grant;
        let stopping = StoppingAttempt { attempt: Attempt { task: id, number }, fence, node, session, not_before };
        self.stopping.insert(stopping);
        step.changes.push(ClusterChange::Stopping(stopping));
        true
    }

    /// Handles a worker's confirmation that an attempt has stopped. A repetition changes nothing in the state, but is
    /// also reported as `Stopped`.
    pub(crate) fn confirm_stop(&mut self, id: TaskId, fence: Fence, step: &mut Step<'_>) {
        if self.stopping_of(id).is_some_and(|stopping| stopping.fence == fence) {
            self.end_stop(id, step);
        } else {
            step.changes.push(ClusterChange::Stopped { task: id, fence });
        }
    }

    /// Ends the stopping attempts of a session that has just ended.
    pub(in crate::tasks) fn end_stops(&mut self, session: SessionId, step: &mut Step<'_>) {
        while let Some(&(found, id)) = self.stopping.by_session.get_next(&(session, TaskId(0)))
            && found == session
        {
            self.end_stop(id, step);
        }
    }

    /// Adds a stopping attempt from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_stopping(&mut self, stopping: StoppingAttempt) -> bool {
        let id = stopping.attempt.task;
        let Some(record) = self.records.get(&id).map(|stored| stored.record()) else { return false };
        // Only the record of a finished task has an expiry.
        let has_finished = record.expires_at().is_some();
        let waits_for_stop = record.not_before() == ClusterTime::NEVER && record.attempts > 0;
        // The task has ended or waits for the stop. An image has the stopping attempts before all plans, so no plan may
        // exist yet.
        let is_sound = (has_finished || waits_for_stop) && !self.stopping.has(id) && self.plans.is_empty();
        if is_sound {
            self.stopping.insert(stopping);
            // The stop keeps the record from expiring, so the task's place in the queues is reviewed.
            self.settle(id);
        }
        is_sound
    }

    /// Ends the stop of an attempt, and resumes everything that has waited for it.
    fn end_stop(&mut self, id: TaskId, step: &mut Step<'_>) {
        let StoppingAttempt { fence, not_before, .. } = self.stopping.remove(id).expect("the caller has found it");
        step.changes.push(ClusterChange::Stopped { task: id, fence });
        let record = self.records.get(&id).expect("the record stays until the stop").record();

        // Only the record of a finished task expires. Such a task now does the work that the stop has delayed.
        if let Some(end) = record.expires_at() {
            let is_replayable = record.is_replayable(self.rules);
            // Update the counts of its job, and free its permits.
            self.follow_member(id);
            self.close(id, end, is_replayable);
            // Submit its next undo task, if it has one: for a step of a workflow, or else for an undo record. No
            // further attempt follows, hence `NEVER`, and the undo task starts without a delay.
            if self.workflows.is_closing(id) {
                self.continue_closing(id, step);
            } else {
                self.undo_next(id, ClusterTime::NEVER, std::time::Duration::ZERO, step);
            }
            // If it is itself an undo task, the task that it undoes can continue.
            return self.follow_undo(id, step);
        }

        // An unfinished task may run again, after the side effects of the stopped attempt are undone. The master is
        // told that the task is pending, or else that a hold, such as a limit, keeps it out of the queue.
        let not_before = self.undo_before_retry(id, not_before.max(step.time), step);
        step.changes.push(self.resume_at(id, not_before).unwrap_or(ClusterChange::HeldBack(id)));
    }
}
