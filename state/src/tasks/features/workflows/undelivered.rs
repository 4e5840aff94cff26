//! Signals that a task has not received when it returns its result (W25 in `docs/internals/rules.md`).
//!
//! For example, a client may add an item to a cart that is already checking out. The client was told that the signal
//! was accepted, but the task will never read it. So the cluster reports such tasks to operators as a problem.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Workflows;
use crate::bounds::MAX_PAGE;
use crate::tasks::Tasks;
use crate::types::{ClusterTime, TaskId};

/// The tasks of one task type that have finished with signals that they had not received.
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
        if workflows.has_rows(done) && workflows.undelivered_signal(done).is_some() {
            workflows.undelivered.insert(done);
        } else if workflows.undelivered.contains(&done) {
            workflows.undelivered.remove(&done);
        }
    }

    /// Returns the tasks of the last day with such signals, for the task types that begin with the prefix.
    pub(crate) fn undelivered_signals(&self, prefix: &str, now: ClusterTime) -> Vec<UndeliveredSignals> {
        let mut by_kind = BTreeMap::new();
        for &example in self.workflows.undelivered.iter().rev().take(VISITED_MAX) {
            let record = self.records[&example].record();
            let (kind, is_recent) = (&record.spec().kind, record.ended().is_some_and(|end| now < end + REPORTED_FOR));
            if is_recent && kind.starts_with(prefix) {
                let first = || {
                    let signal = self.workflows.undelivered_signal(example).unwrap_or_default().to_owned();
                    UndeliveredSignals { kind: kind.clone(), tasks: 0, example, signal }
                };
                by_kind.entry(kind.clone()).or_insert_with(first).tasks += 1;
            }
        }
        by_kind.into_values().take(MAX_PAGE).collect()
    }
}

impl Workflows {
    /// Returns the name of a signal that no wait of a task has taken. It is either in a queue, or *plain*, which means
    /// stored as a step.
    fn undelivered_signal(&self, task: TaskId) -> Option<&str> {
        let plain = || self.steps_after(task, "").find(|stored| stored.record.untaken_signal().is_some());
        self.inbox.first_name(task).or_else(|| Some(&plain()?.record.name))
    }
}

/// The time for which a task is reported, if its record stays so long.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// The number of tasks that one query visits. Each record has to be decoded.
const VISITED_MAX: usize = 4_096;
