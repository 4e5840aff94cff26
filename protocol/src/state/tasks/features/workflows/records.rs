//! The record of a step, and the other stored rows of workflows.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::StepPause;
use super::child_keys::Place;
use super::retired_keys::RetiredKey;
use crate::numbered::numbered;
use crate::state::bounds::PLAN_BYTES;
use crate::state::digest::Tag;
use crate::state::table::Row;
use crate::state::tasks::features::plans::Moment;
use crate::state::tasks::features::undo;
use crate::state::{JobCounts, TaskDefinition};
use crate::types::{ClusterTime, JobId, TaskId};

numbered! {
    /// One step of a task.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct StepRecord {
        /// Its name, which no other step of the task has.
        pub name: String,
        /// Its kind.
        pub kind: StepKind,
        /// Its position among the steps of the task, counted from 1.
        pub number: u32,
    } and {
        /// Its outcome, if it has ended.
        1, V8 => pub outcome: Option<StepOutcome>,
        /// The time at which it began. `None` if a client has sent its signal or skipped it, and no attempt has come to it.
        2, V8 => pub began: Option<ClusterTime>,
        /// The time at which it ended.
        3, V8 => pub ended: Option<ClusterTime>,
        /// The last attempt that has changed it. Zero if there is none, as in a step that a replay has taken over.
        4, V8 => pub attempt: u32,
        /// Its children.
        5, V8 => pub children: Option<StepChildren>,
        /// True if it has an undo task.
        6, V8 => pub has_undo: bool,
        /// That undo task, once it is submitted.
        7, V8 => pub undone_by: Option<TaskId>,
        /// The time at which its wait ends at the latest. Only in answers. It moves if a date is corrected.
        8, V8 => pub until: Option<ClusterTime>,
        /// The size of its value in bytes, also if the answer leaves the value out. Only in answers.
        9, V8 => pub value_bytes: u64,
        /// The numbers of its children. Only in answers.
        10, V8 => pub counts: Option<JobCounts>,
        /// True if its undo task has ended without a result, until a replay of it is done.
        11, V8 => pub has_failed_undo: bool,
        /// The newest replay of its undo task.
        12, V8 => pub undo_replay: Option<TaskId>,
        /// The text from which a worker makes the same error again. Only in answers with values.
        13, V9 => pub error_detail: Option<String>,
        /// The last attempt that has [blamed](super::StepAction::Blame) it for its failure.
        14, V9 => pub blamed_by: Option<u32>,
        /// The numbers of all steps and of those that had begun, when an attempt came to it after a client had named it.
        15, V9 => pub reached_after: Option<(u32, u32)>,
    }
}

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StepKind {
    /// Code of the handler. It ends with a value or an error.
    Run,
    /// A wait for a time. It ends as [`StepOutcome::Elapsed`].
    Sleep,
    /// A wait for a value from a client. It ends with that value, or as [`StepOutcome::Elapsed`].
    Signal,
    /// A wait for children. It ends as [`StepOutcome::Joined`].
    Children,
}

/// The way in which a step has ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StepOutcome {
    /// Its code has returned this value, or a client has sent it.
    Value(Bytes),
    /// Its code has failed for good, with this message.
    Error(String),
    /// Its time has come.
    Elapsed,
    /// All its children have ended and stopped. Their job has their outcomes.
    Joined {
        /// The number of those without a result.
        failed: u64,
    },
}

/// The job with the children of a step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepChildren {
    /// Its id.
    pub job: JobId,
    /// Its name. It begins with the kind of the parent.
    pub name: String,
    /// The number of its members when all are submitted.
    pub total: u64,
}

/// A task, and the name of one of its steps.
pub(super) type StepKey = (TaskId, Arc<str>);

/// A step as the state stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct StoredStep {
    pub(super) record: StepRecord,
    /// The end of its wait.
    pub(super) until: Option<Moment>,
}

/// The task that undoes a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct StepUndo {
    pub(super) step: Arc<str>,
    pub(super) by: Arc<TaskDefinition>,
}

/// The condition of a task that has no live attempt because of its steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) enum Standing {
    /// It is pending until the step with this name has ended.
    Asleep(Arc<str>),
    /// It is pending, because its last attempt could not go on. Its kind spares a survey the decoding of its record.
    Paused { kind: Arc<str>, pause: Arc<StepPause> },
    /// It has ended, but its children or its undo tasks have not.
    Closing,
}

/// A record of a snapshot image. All steps come first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) enum WorkflowItem {
    Step(TaskId, Arc<StoredStep>),
    Undo(TaskId, StepUndo),
    Standing(TaskId, Standing),
    Suspensions(u64),
    Round(TaskId, Place, u32),
    /// These come before the rounds.
    RetiredKey(Place, RetiredKey),
}

impl StepRecord {
    /// Returns the newest replay of its undo task, or else that task, while the undo counts as failed.
    #[must_use]
    pub fn failed_undo(&self) -> Option<TaskId> {
        self.undo_replay.or(self.undone_by).filter(|_| self.has_failed_undo)
    }

    /// Returns the size of its value or its error, in bytes.
    pub(in crate::state) fn outcome_bytes(&self) -> usize {
        match &self.outcome {
            Some(StepOutcome::Value(value)) => value.len(),
            Some(StepOutcome::Error(message)) => message.len() + self.error_detail.as_ref().map_or(0, String::len),
            Some(StepOutcome::Elapsed | StepOutcome::Joined { .. }) | None => 0,
        }
    }

    /// Returns an upper bound of its size in memory and in an answer, in bytes.
    pub(in crate::state) fn size(&self) -> usize {
        let job = self.children.as_ref().map_or(0, |children| children.name.len());
        STEP_BYTES + 2 * self.name.len() + job + self.outcome_bytes()
    }

    /// Returns its place in the order in which attempts came to the steps. An early signal has a lower number than that.
    pub(super) fn position(&self) -> (u32, Option<u32>) {
        self.reached_after.map_or((self.number, None), |(all, begun)| (all, Some(begun)))
    }

    pub(super) fn end(&mut self, outcome: StepOutcome, now: ClusterTime) {
        (self.outcome, self.ended) = (Some(outcome), Some(now));
    }
}

impl StoredStep {
    /// Returns the end of its wait, unless the step has ended.
    pub(super) fn timer(&self) -> Option<Moment> {
        self.until.filter(|_| self.record.outcome.is_none())
    }

    /// Returns the job of its children, unless the step has ended.
    pub(super) fn open_job(&self) -> Option<JobId> {
        self.record.children.as_ref().filter(|_| self.record.outcome.is_none()).map(|children| children.job)
    }
}

impl Row for Arc<StoredStep> {
    type Key = StepKey;
    const TAG: Tag = Tag::Step;

    fn weight(&self, _: &StepKey) -> u64 {
        self.record.size() as u64
    }
}

impl Row for StepUndo {
    type Key = (TaskId, u32);
    const TAG: Tag = Tag::StepUndo;

    fn weight(&self, _: &Self::Key) -> u64 {
        undo::weight(&self.by) + self.step.len() as u64
    }
}

impl Row for Standing {
    type Key = TaskId;
    const TAG: Tag = Tag::WorkflowStanding;

    fn weight(&self, _: &TaskId) -> u64 {
        let texts = match self {
            Self::Asleep(name) => name.len(),
            Self::Paused { kind, pause } => kind.len() + pause.step.len() + pause.why.len(),
            Self::Closing => 0,
        };
        PLAN_BYTES + texts as u64
    }
}

/// Memory of a step and its indexes in addition to its texts, in bytes.
pub(super) const STEP_BYTES: usize = 576;
