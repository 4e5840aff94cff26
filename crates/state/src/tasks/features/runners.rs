//! The *runners* of attempts: the external workers that have run them.
//!
//! If an external worker fetches a task through node A, the task's record names only A. This table adds the worker's id
//! and name.
//!
//! # Invariants
//!
//! * An entry exists as long as the record of its task, for the last [`MAX_PAST`] attempts.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_KIND, MAX_PAST, NEED_BYTES};
use crate::digest::Tag;
use crate::image::Item;
use crate::table::{Row, Table};
use crate::tasks::Tasks;
use crate::types::{Attempt, Fence, NodeId, SessionId, TaskId};

/// The external worker that has got an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Runner {
    /// The id of the worker.
    pub worker: NodeId,
    /// Its name.
    pub name: String,
    /// The last node through which it ran the attempt.
    pub via: NodeId,
}

/// The runners of all attempts that have one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Runners {
    attempts: Table<Runner>,
}

impl Row for Runner {
    type Key = (TaskId, u32);

    const TAG: Tag = Tag::Runner;

    fn weight(&self, _: &Self::Key) -> u64 {
        NEED_BYTES + self.name.len() as u64
    }
}

impl Runners {
    /// Returns the external worker of an attempt, if it had one.
    pub(in crate::tasks) fn worker_of(&self, task: TaskId, number: u32) -> Option<NodeId> {
        self.attempts.get(&(task, number)).map(|runner| runner.worker)
    }

    /// Removes the entries of a task.
    pub(in crate::tasks) fn forget(&mut self, task: TaskId) {
        self.remove(task, 0..=u32::MAX);
    }

    /// Returns the size of all entries, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.attempts.bytes()
    }

    /// Returns the hash of all entries. It is zero if there are none.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.attempts.digest()
    }

    /// Returns all entries as records of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        self.attempts.into_rows().map(|((task, number), runner)| Item::Runner(Attempt { task, number }, runner))
    }

    fn set(&mut self, Attempt { task, number }: Attempt, runner: Runner) {
        self.attempts.insert(&(task, number), runner);
    }

    fn remove(&mut self, task: TaskId, numbers: RangeInclusive<u32>) {
        while let Some((&key, _)) = self.attempts.get_next(&(task, *numbers.start()))
            && key <= (task, *numbers.end())
        {
            self.attempts.remove(&key);
        }
    }
}

impl Tasks {
    /// Records that an external worker has got an attempt.
    pub(crate) fn set_runner(&mut self, attempt: Attempt, runner: Runner) {
        self.runners.remove(attempt.task, 0..=attempt.number.saturating_sub(MAX_PAST as u32));
        self.runners.set(attempt, runner);
    }

    /// Records the node through which the attempts of an external worker continue after it has moved.
    pub(crate) fn move_attempts(&mut self, session: SessionId, via: NodeId) {
        for (attempt, _) in self.attempts_under(session) {
            let known = self.runners.attempts.get(&(attempt.task, attempt.number));
            if let Some(runner) = known.filter(|runner| runner.via != via).cloned() {
                self.runners.set(attempt, Runner { via, ..runner });
            }
        }
    }

    /// Returns the attempts that are granted or stopping under a session.
    pub(crate) fn attempts_under(&self, session: SessionId) -> Vec<(Attempt, Fence)> {
        let granted = self.queues.granted().get(&session).into_iter().flatten().filter_map(|&task| {
            let grant = self.records.get(&task)?.record().grant()?;
            Some((Attempt { task, number: grant.number }, grant.fence))
        });
        granted.chain(self.stopping.under(session).map(|stopping| (stopping.attempt, stopping.fence))).collect()
    }

    /// Returns the external workers of a task, by the numbers of their attempts.
    pub(crate) fn runners_of(&self, task: TaskId) -> Vec<(u32, Runner)> {
        let entries = self.runners.attempts.range((task, 0)..=(task, u32::MAX));
        entries.map(|(&(_, number), runner)| (number, runner.clone())).collect()
    }

    /// Adds an entry from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_runner(&mut self, attempt: Attempt, runner: Runner) -> bool {
        let is_new = !self.runners.attempts.contains_key(&(attempt.task, attempt.number));
        let is_valid = is_new && self.stage(attempt.task).is_some() && runner.name.len() <= MAX_KIND;
        if is_valid {
            self.runners.set(attempt, runner);
        }
        is_valid
    }
}
