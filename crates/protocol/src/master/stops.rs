//! The master's part in stopping attempts: it asks their workers to confirm that they have ended, and records the
//! confirmations.
//!
//! Suppose that a running task is cancelled. Its grant ends immediately, but its handler may need time to return. Until
//! the log records that it has, the attempt is *stopping* and still holds its resources.
//!
//! 1. `on_stopping` adds the attempt to the master's field `stopping`, and to `stopping_at`, its index by worker. It
//!    asks the worker to stop the attempt, and `repeat_stops` repeats that request.
//! 2. `on_confirmed` adds the worker's confirmation to the field `stops`. The master proposes the entries of that field
//!    for the log, together with its other decisions.
//! 3. `on_stopped` runs when the log has recorded the stop. It removes the attempt from these fields, and from the
//!    worker's *ledger*, the master's account of what occupies that worker.
//!
//! # Invariants
//!
//! * The master proposes a stop only after the attempt's own worker has confirmed it. A report that merely omits the
//!   attempt is not a confirmation, because the dispatch may still be in flight.

use super::ledger::{LedgerEntry, LedgerKey, LedgerStage};
use super::machine::Master;
use super::message::ToWorker;
use crate::effects::Effects;
use crate::types::{ClusterTime, Fence, NodeId, TaskId};
use tenure_state::{Requirements, Resources, StoppingAttempt};

impl Master {
    /// Handles an attempt that has lost its grant and may still run.
    pub(super) fn on_stopping(&mut self, mut stopping: StoppingAttempt, effects: &mut Effects) {
        // For an external worker, the state names only the node at which it is registered. The session identifies the
        // worker itself.
        stopping.node = self.sessions.get(&stopping.session).copied().unwrap_or(stopping.node);
        self.stopping.insert(stopping.fence, stopping);
        self.stopping_at.insert((stopping.node, stopping.fence));
        self.ask_to_stop(&stopping, effects);
    }

    /// Adds an attempt that began to stop under an earlier master to its worker's ledger, so that its resources count
    /// as taken.
    pub(super) fn hold_stopping(&mut self, fence: Fence, resources: Resources, now: ClusterTime) {
        if let Some(stopping) = self.stopping.get(&fence)
            && let Some(worker) = self.workers.get_mut(&stopping.node)
        {
            let (task, requirements) = (stopping.attempt.task, Requirements { resources, ..Requirements::default() });
            worker.ledger.insert(
                LedgerKey::Attempt(fence),
                LedgerEntry::new(LedgerStage::Stopping, Some(task), requirements, now),
            );
        }
    }

    /// Repeats the stop requests to a worker that has just reported, because a request or its response may have been
    /// lost.
    pub(super) fn repeat_stops(&self, node: NodeId, effects: &mut Effects) {
        let fences = self.stopping_at.range((node, Fence(0))..=(node, Fence(u64::MAX)));
        let at_node = fences.filter_map(|(_, fence)| self.stopping.get(fence));
        let unconfirmed = at_node.filter(|stopping| self.stops.get(&(stopping.attempt.task, stopping.fence)).is_none());
        unconfirmed.for_each(|stopping| self.ask_to_stop(stopping, effects));
    }

    /// Handles a worker's confirmation.
    pub(super) fn on_confirmed(&mut self, node: NodeId, task: TaskId, fence: Fence) {
        if self.stopping.get(&fence).is_some_and(|stopping| (stopping.node, stopping.attempt.task) == (node, task)) {
            self.stops.insert((task, fence), ());
        }
    }

    /// Handles a stop that the log has recorded.
    pub(super) fn on_stopped(&mut self, task: TaskId, fence: Fence) {
        if let Some(stopping) = self.stopping.remove(&fence) {
            self.stopping_at.remove(&(stopping.node, fence));
            if let Some(worker) = self.workers.get_mut(&stopping.node)
                && worker.ledger.stage(fence) == Some(LedgerStage::Stopping)
            {
                // If this frees resources, a waiting task may fit, so the master must try to place tasks again.
                self.needs_placement |=
                    worker.ledger.remove(LedgerKey::Attempt(fence)).is_some_and(|it| it.has_resources());
            }
        }
        self.stops.remove(&(task, fence));
    }

    fn ask_to_stop(&self, &StoppingAttempt { attempt, fence, node, .. }: &StoppingAttempt, effects: &mut Effects) {
        self.send_if_linked(node, ToWorker::Stop { epoch: self.epoch, attempt, fence }, effects);
    }
}
