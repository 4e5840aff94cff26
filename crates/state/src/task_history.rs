//! The task history: short records of finished tasks, which each node with the log keeps outside the replicated state.
//!
//! This file has only the types of its records, searches and answers. The crate `actors` writes and searches the files.
//!
//! When a task finishes, the replica emits an `EndedTask`, which `abridge` shortens to the `PastTask` that is stored. A
//! `HistorySearch` is answered with a `HistoryPage`, which has a `HistoryGap` for each period that the node has missed.
//!
//! # Invariants
//!
//! * Each finished task has a serial number, which is the same on all nodes and one greater than the number of the task
//!   that finished before it. Only a recovery or a restore skips numbers. So a node knows which tasks it has stored and
//!   which it has missed, and a search can continue at another node.

#![allow(clippy::too_many_arguments, reason = "the facts that all tasks have are cheaper as required fields")]

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::TaskStage;
use crate::numbered::numbered;
use crate::text::plain;
use crate::types::{NodeId, TaskId, UnixTime};

numbered! {
    /// A task in the history. Its dates are missing if the cluster did not know them.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct PastTask {
        /// Its serial number: its position in the order in which all tasks finished.
        pub serial: u64,
        /// The task's id.
        pub id: TaskId,
        /// Its kind.
        pub kind: String,
        /// Its outcome.
        pub stage: TaskStage,
        /// The number of its attempts.
        pub attempts: u32,
        /// The date of its submission.
        pub submitted: Option<UnixTime>,
        /// The start of the attempt with which it ended. `None` if it ended while it waited.
        pub started: Option<UnixTime>,
        /// The date of its end.
        pub ended: Option<UnixTime>,
        /// The name of the worker of that attempt, or its id if the name is unknown.
        pub worker: Option<String>,
        /// The first 256 bytes of its command or input.
        pub input: Bytes,
    } and {
        /// The schedule that has submitted it.
        1 => pub schedule: Option<String>,
        /// The name of its job, and its number there.
        2 => pub job: Option<(String, u64)>,
        /// The exit code of its command.
        3 => pub exit_code: Option<i32>,
        /// The first 256 bytes of the reason why it failed or was cancelled.
        4 => pub message: String,
        /// The last 1,024 bytes of its error: of stderr, of a traceback, or of a long message.
        5 => pub error: String,
        /// The idempotency key of the original submission, unless a client has generated it at random.
        6 => pub key: Option<String>,
        /// The node that has the log of its last attempt.
        7 => pub node: Option<NodeId>,
        /// The task of whose step it is a child.
        8 => pub parent: Option<TaskId>,
        /// True if its steps had children at its end.
        9 => pub has_children: bool,
        /// The task whose failure it reports as a hook, or whose work it undoes.
        10 => pub cause: Option<TaskId>,
        /// The task that it replays.
        11 => pub replay_of: Option<TaskId>,
        /// The number of the input line from which it was made, if its job was created from lines of input.
        15 => pub line: Option<u64>,
        /// True if a `keep` was chosen for it, for a task above it in its workflow, or for its job. The history then
        /// has neither its input nor its error, and its logs end with its record.
        16, V12 => pub has_chosen_keep: bool,
    }
}

numbered! {
    /// A search in the task history. All given conditions must hold.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct HistorySearch {
        /// The greatest number of tasks in the answer.
        pub limit: u32,
    } and {
        /// The [`HistoryPage::next`] of the previous page.
        1 => pub before: Option<u64>,
        /// Only this task.
        2 => pub task: Option<TaskId>,
        /// Only tasks of this job.
        3 => pub job: Option<String>,
        /// Only runs of this schedule.
        4 => pub schedule: Option<String>,
        /// Only tasks of this kind.
        5 => pub kind: Option<String>,
        /// Only tasks whose kind begins with this.
        6 => pub prefix: String,
        /// Only tasks with one of these outcomes; an empty list means all.
        7 => pub stages: Vec<TaskStage>,
        /// Only tasks that ended at this date or later.
        8 => pub since: Option<UnixTime>,
        /// Only tasks that ended before this date.
        9 => pub until: Option<UnixTime>,
        /// Only tasks that were submitted with this idempotency key, and their replays.
        10 => pub key: Option<String>,
        /// Only tasks whose [`PastTask::input`] contains this text.
        11 => pub command: Option<String>,
        /// Only the children of this task's steps.
        12 => pub parent: Option<TaskId>,
        /// Only tasks that are not children of steps.
        13 => pub roots: bool,
        /// Only these tasks, at most 1,000; an empty set means all.
        14 => pub tasks: BTreeSet<TaskId>,
        /// Only the children, hooks, undo tasks and replays of these tasks, at most 1,000; an empty set means all.
        15 => pub sources: BTreeSet<TaskId>,
    }
}

numbered! {
    /// A part of the task history of one node.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct HistoryPage {
        /// The tasks, the most recently finished one first.
        pub tasks: Vec<PastTask>,
        /// The periods of this page in which tasks may be missing, the last first.
        pub gaps: Vec<HistoryGap>,
        /// The value of [`HistorySearch::before`] for the next page, if there may be more.
        pub next: Option<u64>,
    } and {
        /// The node that has answered.
        1 => pub node: NodeId,
    }
}

/// A period for which a node's history lacks tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryGap {
    /// The reason.
    pub cause: GapCause,
    /// Its beginning. `None` if it includes all earlier times.
    pub from: Option<UnixTime>,
    /// Its end. `None` if it has not ended.
    pub until: Option<UnixTime>,
}

/// The reason for a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GapCause {
    /// The node keeps no history.
    Off,
    /// The node began its history later: it has joined, was upgraded, or was restored from a backup.
    Earlier,
    /// The files were removed.
    Removed,
    /// An earlier process of the node has not written the tasks, and the log no longer had them.
    Restart,
    /// The node has received a snapshot instead of the entries.
    Snapshot,
    /// The cluster was recovered from the loss of its quorum.
    Recovery,
    /// Tasks ended faster than the node could write them.
    Overload,
    /// The node could not use its files.
    Disk,
    /// A file is damaged.
    Damage,
}

/// A position in the history, which lists tasks in the order in which they finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Mark {
    /// The serial number of the last task that had finished at this position, or zero if none had.
    pub serial: u64,
    /// A date at which that task was the last one that had finished.
    pub date: Option<UnixTime>,
}

/// A task that has just ended. It shares its input and output with the state, so the replica copies neither.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EndedTask {
    /// The task, with its whole input and message, and without its error.
    pub task: PastTask,
    /// The output of the attempt with which it failed.
    pub output: Bytes,
}

impl PastTask {
    /// Returns the time of the attempt with which the task ended, in milliseconds.
    #[must_use]
    pub fn duration_ms(&self) -> Option<u64> {
        Some(self.ended?.0.saturating_sub(self.started?.0))
    }

    /// Returns the tasks of which this one is a child, a hook, an undo task or a replay. All are older than it.
    #[doc(hidden)]
    pub fn sources(&self) -> impl Iterator<Item = TaskId> + use<> {
        [self.parent, self.cause, self.replay_of].into_iter().flatten()
    }
}

impl From<&PastTask> for Mark {
    fn from(task: &PastTask) -> Self {
        Self { serial: task.serial, date: task.ended }
    }
}

impl EndedTask {
    /// Truncates the input and the messages to the lengths that the history keeps. Escape sequences are removed from
    /// the messages first.
    pub fn abridge(&mut self) -> &PastTask {
        let Self { task, output } = self;
        let tail_of =
            |text: &str| text[text.ceil_char_boundary(text.len().saturating_sub(ERROR_TAIL_MAX))..].to_owned();
        if !task.message.is_empty() {
            task.message = plain(&task.message).into_owned();
        }
        // The error is the end of the failed attempt's output. Without output, it is the end of a message that is too
        // long to be kept whole.
        if !output.is_empty() {
            let last = String::from_utf8_lossy(&output[output.len().saturating_sub(SEARCHED_OUTPUT_MAX)..]);
            task.error = tail_of(plain(&last).trim_ascii_end());
        } else if task.message.len() > KEPT_PREFIX_MAX {
            task.error = tail_of(&task.message);
        }
        task.message.truncate(task.message.floor_char_boundary(KEPT_PREFIX_MAX));
        task.input.truncate(KEPT_PREFIX_MAX);
        // An entry is never rewritten when `keep` ends, so it gets nothing that must be deleted then.
        if task.has_chosen_keep {
            (task.input, task.error) = Default::default();
        }
        task
    }
}

impl HistorySearch {
    /// Returns true if a task meets the conditions.
    #[must_use]
    pub fn accepts(&self, task: &PastTask) -> bool {
        let matches_name = |wanted: &Option<String>, name: Option<&String>| wanted.is_none() || wanted.as_ref() == name;
        self.before.is_none_or(|before| task.serial < before)
            && self.task.is_none_or(|id| id == task.id)
            && matches_name(&self.job, task.job.as_ref().map(|(name, _)| name))
            && matches_name(&self.schedule, task.schedule.as_ref())
            && matches_name(&self.key, task.key.as_ref())
            && matches_name(&self.kind, Some(&task.kind))
            && task.kind.starts_with(&self.prefix)
            && (self.stages.is_empty() || self.stages.contains(&task.stage))
            && self.overlaps(task.ended, task.ended)
            && (self.parent.is_none() || self.parent == task.parent)
            && (!self.roots || task.parent.is_none())
            && (self.tasks.is_empty() || self.tasks.contains(&task.id))
            && (self.sources.is_empty() || task.sources().any(|source| self.sources.contains(&source)))
            && self.command.as_deref().is_none_or(|text| String::from_utf8_lossy(&task.input).contains(text))
    }

    /// Returns true if the period of the search overlaps the period from `first` to `last`. An unknown date counts as
    /// earlier than all others.
    #[must_use]
    pub fn overlaps(&self, first: Option<UnixTime>, last: Option<UnixTime>) -> bool {
        // `None` sorts before every date, so a search without `since` passes the first comparison.
        self.since <= last && (self.until.is_none() || first < self.until)
    }

    /// Returns true if a task with an id from `first` to `last` may meet the conditions.
    #[doc(hidden)]
    #[must_use]
    pub fn may_accept_ids(&self, first: TaskId, last: TaskId) -> bool {
        self.task.is_none_or(|id| (first..=last).contains(&id))
            && (self.tasks.is_empty() || self.tasks.range(first..).next().is_some_and(|id| *id <= last))
            // A child, hook, undo task or replay has a greater id than its source.
            && self.sources.first().is_none_or(|oldest| *oldest < last)
    }

    /// Returns the names in the conditions, without the idempotency key.
    #[doc(hidden)]
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.job.iter().chain(&self.schedule).chain(&self.kind).chain([&self.prefix])
    }
}

impl HistoryPage {
    /// Returns the answer of a node that has no history to search.
    #[must_use]
    pub fn missing(cause: GapCause) -> Self {
        Self::new(Vec::new(), vec![HistoryGap::new(cause, None, None)], None)
    }
}

impl HistoryGap {
    /// Creates a gap.
    #[must_use]
    pub fn new(cause: GapCause, from: Option<UnixTime>, until: Option<UnixTime>) -> Self {
        Self { cause, from, until }
    }
}

/// The kept length of an input and of a message, in bytes.
const KEPT_PREFIX_MAX: usize = 256;

/// The kept length of an error, in bytes: about a dozen lines.
const ERROR_TAIL_MAX: usize = 1_024;

/// The part of an output in which its error is sought, in bytes. Colours and progress bars may take most of it.
const SEARCHED_OUTPUT_MAX: usize = 64 * ERROR_TAIL_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    fn abridged(message: &str, output: impl Into<Bytes>) -> PastTask {
        let input = vec![0; 1_000].into();
        let task = PastTask::new(1, TaskId(1), "a".into(), TaskStage::Failed, 1, None, None, None, None, input);
        EndedTask { task: PastTask { message: message.into(), ..task }, output: output.into() }.abridge().clone()
    }

    #[test]
    fn a_message_keeps_its_beginning_and_an_error_its_end() {
        let long = format!("first{}last!", "€".repeat(1_000));
        for task in [abridged(&long, ""), abridged("first", format!("{long}\n"))] {
            assert!(task.message.starts_with("first") && task.message.len() <= KEPT_PREFIX_MAX);
            assert!(task.error.starts_with('€') && task.error.ends_with("last!") && task.error.len() <= ERROR_TAIL_MAX);
            assert_eq!(task.input.len(), KEPT_PREFIX_MAX);
        }
        assert_eq!(abridged("short", "").error, "");
        assert!(abridged("binary", vec![0xff_u8; 5_000]).error.len() <= ERROR_TAIL_MAX);
    }

    #[test]
    fn colours_are_removed_before_the_cut() {
        let red = "\x1b[1;31mno\x1b[0m".repeat(100);
        let task = abridged(&red, format!("{red}\n\x1b[0m"));
        assert_eq!((task.message, task.error), ("no".repeat(100), "no".repeat(100)));
    }
}
