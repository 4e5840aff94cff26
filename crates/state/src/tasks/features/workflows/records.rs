//! The record of a step, and the other stored rows of workflows.
//!
//! Suppose that a handler charges a card in the step `charge`, and then waits for the signal `shipped`. The state keeps
//! one `StepRecord` for each of the two. When a later attempt *reaches* `charge`, which means that its code asks for
//! the step, it gets the stored outcome instead of charging again. A client can send `shipped` early, so a step can
//! have an outcome although no attempt has reached it.
//!
//! In the comments of the fields, "it" is the step. In `numbered!`, a line such as `13 =>` gives the number of a field
//! in the encoding. The fields are in that order, so related fields can be far apart. Most steps use only the first
//! four, and the others belong to these features:
//!
//! * **Children**, the tasks that a step submits as one job: `children`, `counts`, `only_child` and `small_children`.
//! * **Retries of the step's code**, each run of which is a *try*: `tries`, `last_error` and `is_resting`.
//! * **Undo tasks**: `has_undo`, `undone_by`, `has_failed_undo`, `undo_replay` and `failed_undos_in_children`.
//! * **A race in the state**, which is one step that waits for the first of several signals or steps, its *sources*:
//!   `of` and `winner` in that step, and `taken_by` in the signal that has won.
//! * **A race in the handler**, which awaits several steps, as in `select!`, and drops the others when one returns:
//!   `losers`, `is_open_race` and `won_after`.
//! * **Withdrawals**. If the handler drops a wait or does not reach it, the wait is *withdrawn*, so that other waits
//!   can have its signal: `unreceived_at`, `first_reader`, `withdrawn_end`, `can_withdraw` and `is_unreceived`.
//! * **Replays**, which keep some steps of a dead task and run the others again: `blamed_by`, `is_patch`,
//!   `former_children`, and the other fields whose comments mention a replay.
//!
//! `StepRecord` is also the form of a step in responses. A field that is marked "only in responses" is filled in when
//! the step is read. The state wraps the record in a `StoredStep`. The `Row` implementations at the end give each
//! stored type its key, its tag in the digest, and its `weight`, which is its size for the quota.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::StepPause;
use super::child_keys::ChildKeyHash;
use super::restarts::RoundInput;
use super::retired_keys::RetiredKey;
use super::signal_queues::QueuedSignal;
use super::signal_with_start::TaskTemplate;
use crate::bounds::PLAN_BYTES;
use crate::digest::Tag;
use crate::numbered::{Numbered as _, numbered};
use crate::table::Row;
use crate::tasks::features::plans::Moment;
use crate::tasks::features::undo;
use crate::types::{ClusterTime, JobId, TaskId};
use crate::{JobCounts, MemberView, TaskDefinition};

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
        1 => pub outcome: Option<StepOutcome>,
        /// The time at which it began. `None` if a client has sent its signal or skipped it, and no attempt has reached
        /// it.
        2 => pub began: Option<ClusterTime>,
        /// The time at which it ended.
        3 => pub ended: Option<ClusterTime>,
        /// The last attempt that has changed it. Zero if there is none, as in a step that a replay has taken over.
        4 => pub attempt: u32,
        /// Its children.
        5 => pub children: Option<StepChildren>,
        /// True if it has an undo task.
        6 => pub has_undo: bool,
        /// The id of its undo task, once that is submitted.
        7 => pub undone_by: Option<TaskId>,
        /// The time at which its wait ends at the latest. Only in responses. It moves if a date is corrected.
        8 => pub until: Option<ClusterTime>,
        /// The size of its value in bytes, also if the response leaves the value out. Only in responses.
        9 => pub value_bytes: u64,
        /// The counts of its children. Only in responses.
        10 => pub counts: Option<JobCounts>,
        /// True if its undo task has ended without a result, until a replay of it is done.
        11 => pub has_failed_undo: bool,
        /// The newest replay of its undo task.
        12 => pub undo_replay: Option<TaskId>,
        /// The string from which a worker rebuilds the same error. Only in responses with values.
        13 => pub error_detail: Option<String>,
        /// The last attempt that has [blamed](super::StepAction::Blame) it for its failure.
        14 => pub blamed_by: Option<u32>,
        /// Set if a client has signalled or skipped it before an attempt reached it, so that its `number` is too low.
        /// The pair is the number of steps that the task had when an attempt reached it, and its rank among such steps.
        15 => pub reached_after: Option<(u32, u32)>,
        /// The signals and steps that compete in its [race](super::StepAction::First).
        16 => pub of: Vec<String>,
        /// The signal or step that has won its race.
        17 => pub winner: Option<String>,
        /// The wait that this signal has won.
        18 => pub taken_by: Option<String>,
        /// The last attempt that could not decode the value of its signal, provided that no later step depended on that
        /// signal.
        19 => pub unread_by: Option<u32>,
        /// The number of the tries of its code that have failed and were [retried](super::StepAction::Retry).
        20 => pub tries: u32,
        /// The error of the last failed try.
        21 => pub last_error: Option<String>,
        /// The [`key_hash`] of each key that its effects have set or removed.
        22 => pub written: Vec<u64>,
        /// True if a try of its code has failed, and the delay before the next try is not over. Only in responses.
        23 => pub is_resting: bool,
        /// Its child, if it has ended and has one small child. Only in responses with values.
        24 => pub only_child: Option<Box<MemberView>>,
        /// True if an operator has drained the worker. Only in responses to the operations of an attempt.
        25 => pub is_draining: bool,
        /// The number that its signal had in the queue, if it has taken one from there.
        26 => pub queued_as: Option<u64>,
        /// Its position in the order in which the steps of the task have ended, counted from 1. Zero unless an attempt
        /// has reached it and it has ended, and for a step of old data.
        27 => pub end_order: u32,
        /// All its children with their inputs, if it has ended and they are small. Only in
        /// [`NewSteps`](super::NewSteps).
        28 => pub small_children: Vec<MemberView>,
        /// True if it has finished or was interrupted, and was not undone, but a replay runs it again under a new key
        /// because another step was undone. Only in the response to a query about a task that has ended.
        29 => pub is_repeated_by_replay: bool,
        /// True if its value only decides which version of the code the task runs. A replay that keeps any later step
        /// keeps it, too.
        30 => pub is_patch: bool,
        /// If it has taken a signal: the position of the last step that any attempt had reached while no code had seen
        /// that signal. It helps to decide whether the signal may return to its queue (see `withdrawals`).
        31 => pub unreceived_at: Option<StepPosition>,
        /// The [`Self::end_order`] that it had when it was last [withdrawn](super::StepAction::Withdraw).
        32 => pub withdrawn_end: u32,
        /// True if it is a wait for a signal that can be withdrawn: it is open, or its signal can return to the queue.
        /// Only in responses.
        33 => pub can_withdraw: bool,
        /// True if it is a wait that is open, or whose signal no code can have acted on. An attempt that does not reach
        /// it should withdraw it. Only in the response to a query.
        34 => pub is_unreceived: bool,
        /// In a replay, until all its children are submitted: the job with the former children that they continue, and
        /// the parent of those former children.
        35 => pub former_children: Option<(JobId, TaskId)>,
        /// The paths of finished steps of its descendants that a replay runs again if it continues this step,
        /// such as `seller/payout`. A path that ends with `*` stands for further ones. Only in the response to a query.
        36 => pub repeated_in_children: Vec<String>,
        /// The paths of the finished steps that a replay keeps in the descendants that it continues, in the same form.
        37 => pub kept_in_children: Vec<String>,
        /// If it has taken a signal: the first attempt whose code can see that signal.
        38 => pub first_reader: u32,
        /// The steps of other branches that have lost when the handler received its outcome. See
        /// [`Win`](super::StepAction::Win).
        39 => pub losers: Vec<String>,
        /// True if one of these losers may still return to the handler.
        40 => pub is_open_race: bool,
        /// The greatest [`Self::end_order`] of the task when the step last got a loser, or its race became open.
        41 => pub won_after: u32,
        /// Up to 16 steps of its children and their descendants whose undo has failed, each with its
        /// [`Self::failed_undo`]. Only in the response to a query about a task that has ended without a result.
        42 => pub failed_undos_in_children: Vec<(UndoneStep, TaskId)>,
        /// If a replay has inherited it: the step after whose failure it began, provided that the replay repeats that
        /// step. Once that step succeeds, the handler may never reach this one.
        43 => pub after_failure_of: Option<String>,
        /// True if it has ended with an error, a timeout or failed children, and a replay discards that outcome even if
        /// it names no step. Only in the response to a query about a task that has ended.
        44 => pub is_discarded_failure: bool,
        /// The job of [`Self::former_children`], from which a worker can read their inputs. Its `total` counts the
        /// children that were submitted. Only in responses.
        45 => pub former_job: Option<Box<StepChildren>>,
        /// True if an attempt must reach it before that attempt begins a new step or ends the round. It is false for a
        /// patch, a withdrawn wait, a step from before a checkpoint, a step that follows one which a rerun or a replay
        /// repeats, and a step of old data.
        46, V12 => pub is_required: bool,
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
    /// Its code has failed permanently, with this message.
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

/// The position of a step in the order in which attempts reached the steps. Usually this is the step's number. For a
/// step that a client named first, it is the pair in [`StepRecord::reached_after`].
pub(super) type StepPosition = (u32, Option<u32>);

/// A task, and the name of one of its steps.
pub(super) type StepKey = (TaskId, Arc<str>);

/// A step as the state stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredStep {
    pub(super) record: StepRecord,
    /// The end of its wait, or of its retry delay after a failed try.
    pub(super) until: Option<Moment>,
}

/// The task that undoes a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepUndo {
    pub(super) step: Arc<str>,
    pub(super) by: Arc<TaskDefinition>,
}

/// The step that an undo task undoes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UndoneStep {
    /// The task that has the step.
    pub task: TaskId,
    /// The name of the step.
    pub name: String,
}

/// The state of a task that has no live attempt because of its steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SuspensionState {
    /// It is pending until the step with this name is ready.
    Asleep(Arc<str>),
    /// It is pending, because its last attempt could not continue. The task type is repeated here, so that a list of
    /// paused tasks needs to decode no record.
    Paused { kind: Arc<str>, pause: Arc<StepPause> },
    /// It has ended, but its children or its undo tasks have not.
    Closing,
    /// It is pending until one of these steps is ready.
    AsleepAny(Arc<[Arc<str>]>),
    /// It is paused, and gets no further attempt until a client resumes it with a `Remedy`.
    Halted { kind: Arc<str>, pause: Arc<StepPause> },
}

/// One row of the workflows, as it is written to the image of a snapshot. All steps come first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WorkflowItem {
    Step(TaskId, Arc<StoredStep>),
    Undo(TaskId, StepUndo),
    /// The reason why a task has no live attempt.
    Standing(TaskId, SuspensionState),
    /// The number of attempts that were suspended since the cluster was created.
    Suspensions(u64),
    /// The generation of a call in a lineage, which is part of a child's idempotency key. It grows when the child's
    /// work is undone, so that a replay repeats that work under a new key.
    Round(TaskId, ChildKeyHash, u32),
    /// An idempotency key under which work was undone. These come before the `Round` items.
    RetiredKey(ChildKeyHash, RetiredKey),
    /// A signal in the queue of a task, with its number there.
    Signal(TaskId, u64, QueuedSignal),
    /// The definition from which signal-with-start submits the next task if this one leaves signals in its queue.
    Starter(TaskId, TaskTemplate),
    /// The input and the headers with which a task has restarted itself (continue-as-new).
    RoundInput(TaskId, RoundInput),
}

impl StepRecord {
    /// Returns the newest replay of its undo task, or else that task, while the undo counts as failed.
    #[must_use]
    pub fn failed_undo(&self) -> Option<TaskId> {
        self.undo_replay.or(self.undone_by).filter(|_| self.has_failed_undo)
    }

    /// Returns the size of its value or its error, in bytes.
    pub(crate) fn outcome_bytes(&self) -> usize {
        match &self.outcome {
            Some(StepOutcome::Value(value)) => value.len(),
            Some(StepOutcome::Error(message)) => message.len() + self.error_detail.as_ref().map_or(0, String::len),
            Some(StepOutcome::Elapsed | StepOutcome::Joined { .. }) | None => 0,
        }
    }

    /// Returns an upper bound of its size in memory and in a response, in bytes.
    #[doc(hidden)]
    pub fn size(&self) -> usize {
        let job = self.children.as_ref().map_or(0, |children| children.name.len());
        // The size of each source already includes the names that the end of the race stores: `winner` in this step,
        // and `taken_by` in the source. So the end of a race adds only its value to the size.
        let sources: usize = self.of.iter().map(|name| SOURCE_BYTES + 3 * name.len() + self.name.len()).sum();
        // Here and below, the small constants allow for the numbers and lengths that accompany each item.
        let error_and_keys = self.last_error.as_ref().map_or(0, String::len) + 10 * self.written.len();
        // For a response that includes children, `fields_size` measures all numbered fields.
        let child = if self.only_child.is_some() || !self.small_children.is_empty() { self.fields_size() } else { 0 };
        let paths: usize =
            self.repeated_in_children.iter().chain(&self.kept_in_children).map(|path| 5 + path.len()).sum();
        let undos: usize = self.failed_undos_in_children.iter().map(|(step, _)| 25 + step.name.len()).sum();
        let losers: usize = self.losers.iter().map(|name| LOSER_BYTES + name.len()).sum();
        let failure = self.after_failure_of.as_ref().map_or(0, |name| 5 + name.len());
        let former = self.former_job.as_ref().map_or(0, |job| 25 + job.name.len());
        let lists = paths + undos + losers + failure + former;
        STEP_BYTES + 2 * self.name.len() + job + self.outcome_bytes() + sources + error_and_keys + child + lists
    }

    /// Returns its value, if it is a signal that no attempt has reached and no wait has taken.
    pub(super) fn untaken_signal(&self) -> Option<&Bytes> {
        let Some(StepOutcome::Value(value)) = &self.outcome else { return None };
        (self.began.is_none() && self.taken_by.is_none()).then_some(value)
    }

    /// Returns true if it can win a race without being a signal: it is a sleep or has children, and has begun and
    /// ended.
    pub(super) fn is_ended_source(&self) -> bool {
        matches!(self.kind, StepKind::Sleep | StepKind::Children) && self.began.is_some() && self.outcome.is_some()
    }

    /// Returns an open step of this kind that replaces this one, and keeps its position and its undo task.
    pub(super) fn reopened_as(&self, kind: StepKind) -> Self {
        let Self { has_undo, attempt, reached_after, withdrawn_end, former_children, .. } = *self;
        Self {
            has_undo,
            attempt,
            reached_after,
            withdrawn_end,
            former_children,
            ..Self::new(self.name.clone(), kind, self.number)
        }
    }

    /// Returns its position in the order in which attempts reached the steps. For a signal that arrived early, this is
    /// later than its number suggests.
    #[doc(hidden)]
    pub fn position(&self) -> StepPosition {
        self.reached_after.map_or((self.number, None), |(step_count, rank)| (step_count, Some(rank)))
    }

    pub(super) fn end(&mut self, outcome: StepOutcome, now: ClusterTime) {
        (self.outcome, self.ended) = (Some(outcome), Some(now));
    }
}

impl StoredStep {
    pub(super) fn has_children(&self) -> bool {
        self.record.children.as_ref().is_some_and(|children| children.total > 0)
    }

    /// Returns true if an attempt can continue at this step: it has ended, or its next try may begin.
    pub(super) fn is_ready(&self) -> bool {
        self.record.outcome.is_some() || (self.record.tries > 0 && self.until.is_none())
    }

    /// Returns true if a try of its code has failed, and the step waits for its retry delay.
    pub(super) fn is_resting(&self) -> bool {
        self.record.kind == StepKind::Run && self.timer().is_some()
    }

    /// Returns the sources of its wait, unless the step has ended.
    pub(super) fn open_sources(&self) -> impl Iterator<Item = Arc<str>> {
        self.record.of.iter().filter(|_| self.record.outcome.is_none()).map(|name| name.as_str().into())
    }

    /// Returns the end of its wait, unless the step has ended or is withdrawn.
    pub(super) fn timer(&self) -> Option<Moment> {
        self.until.filter(|_| self.record.outcome.is_none() && self.record.began.is_some())
    }

    /// Returns the job of its children, unless the step has ended.
    pub(super) fn open_job(&self) -> Option<JobId> {
        self.record.children.as_ref().filter(|_| self.record.outcome.is_none()).map(|children| children.job)
    }
}

impl SuspensionState {
    /// Returns the names of the steps that end its sleep. There are none unless it sleeps.
    pub(super) fn awaited(&self) -> &[Arc<str>] {
        match self {
            Self::Asleep(name) => std::slice::from_ref(name),
            Self::AsleepAny(names) => names,
            Self::Paused { .. } | Self::Halted { .. } | Self::Closing => &[],
        }
    }

    pub(super) fn is_asleep(&self) -> bool {
        !self.awaited().is_empty()
    }

    /// Returns the task type and the reason for the pause, if the task is paused.
    pub(super) fn pause(&self) -> Option<(&str, &StepPause)> {
        match self {
            Self::Paused { kind, pause } | Self::Halted { kind, pause } => Some((kind, pause)),
            Self::Asleep(_) | Self::AsleepAny(_) | Self::Closing => None,
        }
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

impl Row for SuspensionState {
    type Key = TaskId;
    const TAG: Tag = Tag::WorkflowStanding;

    fn weight(&self, _: &TaskId) -> u64 {
        let texts = match self {
            Self::Asleep(name) => name.len(),
            Self::AsleepAny(names) => names.iter().map(|name| SOURCE_BYTES + name.len()).sum(),
            Self::Paused { kind, pause } | Self::Halted { kind, pause } => {
                kind.len() + pause.step.len() + pause.why.len()
            }
            Self::Closing => 0,
        };
        PLAN_BYTES + texts as u64
    }
}

/// Returns the hash of a key in [`StepRecord::written`]. It is FNV-1a, which a worker in any language can compute.
#[must_use]
pub fn key_hash(key: &str) -> u64 {
    key.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Memory of an awaited name in addition to the string itself, in bytes.
const SOURCE_BYTES: usize = 96;

/// Memory of the name of a loser in addition to the string itself, in bytes.
const LOSER_BYTES: usize = 32;

/// Memory of a step and its indexes in addition to its strings, in bytes.
pub(super) const STEP_BYTES: usize = 576;
