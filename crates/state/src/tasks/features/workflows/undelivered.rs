//! Signals that a task has not received when it finishes.
//!
//! For example, a client may add an item to a cart that is already checking out. The client was told that the signal
//! was accepted, but the task will never read it. So the cluster reports such tasks to operators as a problem.
//!
//! A dead task keeps its queued signals for its replay. Their senders do not know of the failure, and a
//! signal-with-start starts another task. So a dead task with such signals is reported until it is replayed or removed.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Workflows;
use crate::bounds::MAX_PAGE;
use crate::tasks::{TaskStage, Tasks};
use crate::types::{ClusterTime, TaskId};

/// The tasks of one task type that have finished with signals that they had not received. The dead tasks that can still
/// be replayed are counted separately from the others.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UndeliveredSignals {
    /// The task type.
    pub kind: String,
    /// The number of tasks, among the newest 4,096 with such signals.
    pub tasks: u64,
    /// The newest of them.
    pub example: TaskId,
    /// The name of one of its signals.
    pub signal: String,
}

impl Tasks {
    /// Adds a done task to the index `undelivered` if it has a signal that it has not received, and removes it
    /// otherwise.
    pub(super) fn review_undelivered(&mut self, done: TaskId) {
        let workflows = &mut self.workflows;
        // `has_rows` is a quick test for the usual case: a task with neither steps nor queued signals.
        if workflows.has_rows(done) && workflows.undelivered_signal(done).is_some() {
            workflows.undelivered.insert(done);
        } else if workflows.undelivered.contains(&done) {
            workflows.undelivered.remove(&done);
        }
    }

    /// Returns the tasks with such signals, for the task types that begin with the prefix: the done tasks of the last
    /// day, and the dead tasks whose queued signals no replay has taken over.
    pub(crate) fn undelivered_signals(&self, prefix: &str, now: ClusterTime) -> Vec<UndeliveredSignals> {
        // Both kinds of candidates are visited newest first.
        let done = self.workflows.undelivered.iter().rev().take(VISITED_MAX).copied();
        let with_queued = self.workflows.inbox.tasks_with_queued();
        let dead = with_queued.take(QUEUES_MAX).filter(|task| self.stage(*task).is_some_and(TaskStage::is_dead));
        let dead_with_signals = dead.take(VISITED_MAX).filter(|task| self.strands_signals(*task));

        // Count the tasks by their type, and by whether they still await a replay. The first task of each group becomes
        // its example.
        let mut by_kind = BTreeMap::new();
        for task in done.chain(dead_with_signals) {
            let (record, is_dead) = (self.records[&task].record(), !self.is_done(task));
            let (kind, is_recent) = (&record.spec().kind, record.ended().is_some_and(|end| now < end + REPORTED_FOR));
            if (is_recent || is_dead) && kind.starts_with(prefix) {
                let new_group = || {
                    let signal = self.workflows.undelivered_signal(task).unwrap_or_default().to_owned();
                    UndeliveredSignals { kind: kind.clone(), tasks: 0, example: task, signal }
                };
                let awaits_replay = is_dead && self.lineages.successor(task).is_none();
                by_kind.entry((kind.clone(), awaits_replay)).or_insert_with(new_group).tasks += 1;
            }
        }
        by_kind.into_values().take(MAX_PAGE).collect()
    }

    /// Returns true if the queued signals of a dead task are stranded: no other task has taken them over. Returns false
    /// for a dead child, because its parent handles its failure.
    fn strands_signals(&self, dead: TaskId) -> bool {
        // A *successor* is the task that follows the dead one, such as its replay. A new submission with the same
        // idempotency key is a successor, too, but it inherits nothing. Unlike a replay, it has no `origin`.
        let is_new =
            |next: TaskId| self.records.get(&next).is_some_and(|it| it.record().options().facts.origin.is_none());
        self.lineages.successor(dead).is_none_or(is_new) && self.parent_of_dead(dead).is_none()
    }
}

impl Workflows {
    /// Returns the name of a signal that no wait of a task has taken. It is either in a queue, or *plain*, which means
    /// stored as a step.
    pub(in crate::tasks) fn undelivered_signal(&self, task: TaskId) -> Option<&str> {
        let plain = || self.steps_after(task, "").find(|stored| stored.record.untaken_signal().is_some());
        self.inbox.first_name(task).or_else(|| Some(&plain()?.record.name))
    }
}

/// The time for which a done task is reported, if its record stays so long.
const REPORTED_FOR: Duration = Duration::from_hours(24);

/// The number of done tasks, and of dead ones, that one query visits. Each record has to be decoded.
const VISITED_MAX: usize = 4_096;

/// The number of the newest tasks with queued signals among which one query looks for dead ones.
const QUEUES_MAX: usize = 20_000;
