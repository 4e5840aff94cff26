//! Reports of a running attempt that outlast its worker: its checkpoint, its progress, the task that it waits for, and a
//! warning about its result.
//!
//! # Invariants
//!
//! * A report counts only if its fence is that of the task's live or stopping attempt. So an attempt that was replaced
//!   overwrites no report of its successor (D15).
//! * A checkpoint stays until its task is done or its record is removed.
//! * The other reports end with the grant of their attempt. Only the warning about a result stays with that result.

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Tasks;
use super::record::kept_line;
use crate::mutants::{Bug, is_on};
use crate::state::bounds::{MAX_LINE, MAX_PAGE, PLAN_BYTES, check_size, cut, full};
use crate::state::digest::{Sum, Tag, fingerprint};
use crate::state::image::Item;
use crate::state::table::{Row, Table};
use crate::state::{Answer, Refused, Step, TaskStage, Value};
use crate::types::{Attempt, Fence, Revision, TaskId};
use crate::wire::MAX_VALUE;

/// A report of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AttemptReport {
    /// The state with which the next attempt continues.
    Checkpoint(Bytes),
    /// The progress.
    Progress(Progress),
    /// The oldest task for whose end the attempt waits. Since [`Version::V8`](crate::version::Version::V8).
    Awaits(Option<TaskId>),
    /// A flaw of the result that follows, in words. Since [`Version::V8`](crate::version::Version::V8).
    Warning(String),
}

/// The progress of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Progress {
    /// The part of the work that is done, as the bits of an `f64`.
    fraction: Option<u64>,
    text: String,
}

/// The reports of all tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reports {
    /// Each with the revision of its write.
    checkpoints: OrdMap<TaskId, (Revision, Bytes)>,
    progress: OrdMap<TaskId, Progress>,
    waits: Table<Awaited>,
    warnings: Table<Warning>,
    /// The size of checkpoints and progress.
    bytes: u64,
    /// The hash of checkpoints and progress.
    digest: Sum,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Awaited(TaskId);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Warning(String);

impl AttemptReport {
    /// Returns a warning with as much of this text as the state keeps.
    #[must_use]
    pub fn warning(text: &str) -> Self {
        Self::Warning(kept_line(text))
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        20 + match self {
            Self::Checkpoint(state) => state.len(),
            Self::Progress(progress) => progress.text.len(),
            Self::Awaits(_) => 0,
            Self::Warning(text) => text.len(),
        }
    }
}

impl Progress {
    /// Creates a progress from the part of the work that is done, if it is known, and from words, which may be cut.
    #[must_use]
    pub fn new(fraction: Option<f64>, text: &str) -> Self {
        Self { fraction: fraction.map(f64::to_bits), text: cut(text, TEXT_MAX).to_owned() }
    }

    /// Returns the part of the work that is done, if it is known.
    #[must_use]
    pub fn fraction(&self) -> Option<f64> {
        self.fraction.map(f64::from_bits)
    }

    /// Returns the progress in words.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }
}

impl Reports {
    /// Removes the reports that end with an attempt. Its task is in this stage afterwards.
    pub(super) fn end_attempt(&mut self, task: TaskId, stage: TaskStage) {
        self.forget_progress(task);
        self.waits.remove(&task);
        if stage == TaskStage::Done {
            self.forget_checkpoint(task);
        } else {
            self.warnings.remove(&task);
        }
    }

    /// Removes the reports of an ended task.
    pub(super) fn forget(&mut self, task: TaskId) {
        self.forget_checkpoint(task);
        self.warnings.remove(&task);
    }

    /// Returns the tasks whose live attempts wait for another task.
    pub(super) fn waiters(&self) -> impl Iterator<Item = TaskId> {
        self.waits.keys().copied()
    }

    /// Returns the task for which the live attempt of this one waits.
    pub(super) fn awaited_by(&self, task: TaskId) -> Option<TaskId> {
        self.waits.get(&task).map(|awaited| awaited.0)
    }

    /// Returns the warning about the result of a task.
    pub(super) fn warning_of(&self, task: TaskId) -> Option<&str> {
        self.warnings.get(&task).map(|warning| &*warning.0)
    }

    fn forget_checkpoint(&mut self, task: TaskId) {
        if let Some((revision, state)) = self.checkpoints.remove(&task) {
            self.bytes -= weight(state.len());
            self.digest.remove(fingerprint(Tag::Report, &(task, revision, &state)));
        }
    }

    fn forget_progress(&mut self, task: TaskId) {
        if let Some(progress) = self.progress.remove(&task) {
            self.bytes -= weight(progress.text.len());
            self.digest.remove(fingerprint(Tag::Report, &(task, &progress)));
        }
    }

    /// Returns the size of all reports, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes + self.waits.bytes() + self.warnings.bytes()
    }

    /// Returns the hash of all reports. It is zero if there are none.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value().wrapping_add(self.waits.digest()).wrapping_add(self.warnings.digest())
    }

    /// Returns all reports as records of a snapshot image. They come after the tasks.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let checkpoints = self.checkpoints.into_iter().map(|(task, (at, state))| Item::Checkpoint(task, at, state));
        checkpoints
            .chain(self.progress.into_iter().map(|(task, progress)| Item::Progress(task, progress)))
            .chain(self.waits.into_rows().map(|(task, Awaited(other))| Item::Awaits(task, other)))
            .chain(self.warnings.into_rows().map(|(task, Warning(text))| Item::Warning(task, text)))
    }

    fn set_checkpoint(&mut self, task: TaskId, revision: Revision, state: Bytes) {
        self.forget_checkpoint(task);
        self.bytes += weight(state.len());
        self.digest.add(fingerprint(Tag::Report, &(task, revision, &state)));
        self.checkpoints.insert(task, (revision, state));
    }

    fn set_progress(&mut self, task: TaskId, progress: Progress) {
        self.forget_progress(task);
        self.bytes += weight(progress.text.len());
        self.digest.add(fingerprint(Tag::Report, &(task, &progress)));
        self.progress.insert(task, progress);
    }
}

impl Tasks {
    /// Stores a report, unless its attempt has ended. `room` is the number of bytes that may be added.
    pub(in crate::state) fn report(
        &mut self,
        (id, fence): (TaskId, Fence),
        report: &AttemptReport,
        room: u64,
        step: &mut Step<'_>,
    ) -> Result<Answer, Refused> {
        let running = self.running_fence(id);
        if running != Some(fence) && !is_on(Bug::ReportsWithoutFence) {
            return Err(Refused::NotHeld { current: running.unwrap_or_default() });
        }
        match report {
            AttemptReport::Checkpoint(state) => {
                check_size(state.len(), MAX_VALUE)?;
                let freed = self.reports.checkpoints.get(&id).map_or(0, |(_, known)| weight(known.len()));
                if weight(state.len()) > room + freed {
                    return Err(full());
                }
                self.reports.set_checkpoint(id, step.grant(), state.clone());
            }
            _ if self.stage(id) != Some(TaskStage::Assigned) => {}
            // These are small, and each attempt has one at most. So they need no room.
            AttemptReport::Progress(progress) => {
                self.reports.set_progress(id, Progress::new(progress.fraction(), &progress.text));
            }
            AttemptReport::Awaits(Some(other)) => _ = self.reports.waits.insert(&id, Awaited(*other)),
            AttemptReport::Awaits(None) => _ = self.reports.waits.remove(&id),
            AttemptReport::Warning(text) => _ = self.reports.warnings.insert(&id, Warning(kept_line(text))),
        }
        Ok(Answer::Ok)
    }

    /// Returns the checkpoint of a task, in the form of the value of a key.
    pub(in crate::state) fn checkpoint_of(&self, id: TaskId) -> Option<Value> {
        let (revision, value) = self.reports.checkpoints.get(&id)?.clone();
        Some(Value { value, created: revision, modified: revision, owner: None, expires: None })
    }

    /// Returns the live attempts of these tasks that have reported a progress.
    pub(in crate::state) fn progress_of(&self, tasks: &[TaskId]) -> Vec<(Attempt, Progress)> {
        let known = tasks.iter().take(MAX_PAGE).filter_map(|&task| {
            let progress = self.reports.progress.get(&task)?.clone();
            Some((Attempt { task, number: self.records.get(&task)?.record().attempts }, progress))
        });
        known.collect()
    }

    /// Adds a checkpoint from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::state) fn restore_checkpoint(&mut self, id: TaskId, revision: Revision, state: Bytes) -> bool {
        let is_sound =
            self.stage(id).is_some() && !self.reports.checkpoints.contains_key(&id) && state.len() <= MAX_VALUE;
        if is_sound {
            self.reports.set_checkpoint(id, revision, state);
        }
        is_sound
    }

    /// Adds a progress from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::state) fn restore_progress(&mut self, id: TaskId, progress: Progress) -> bool {
        let is_new = self.stage(id) == Some(TaskStage::Assigned) && !self.reports.progress.contains_key(&id);
        let is_sound = is_new && progress.text.len() <= TEXT_MAX;
        if is_sound {
            self.reports.set_progress(id, progress);
        }
        is_sound
    }

    /// Adds a wait from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::state) fn restore_wait(&mut self, id: TaskId, other: TaskId) -> bool {
        self.stage(id) == Some(TaskStage::Assigned) && self.reports.waits.insert(&id, Awaited(other)).is_none()
    }

    /// Adds a warning from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::state) fn restore_warning(&mut self, id: TaskId, text: String) -> bool {
        matches!(self.stage(id), Some(TaskStage::Assigned | TaskStage::Done))
            && text.len() <= MAX_LINE
            && self.reports.warnings.insert(&id, Warning(text)).is_none()
    }
}

impl Row for Awaited {
    type Key = TaskId;

    const TAG: Tag = Tag::Awaited;

    fn weight(&self, _: &TaskId) -> u64 {
        weight(0)
    }
}

impl Row for Warning {
    type Key = TaskId;

    const TAG: Tag = Tag::Warning;

    fn weight(&self, _: &TaskId) -> u64 {
        weight(self.0.len())
    }
}

/// Returns the size that a report of this length counts for, in bytes.
fn weight(len: usize) -> u64 {
    PLAN_BYTES + len as u64
}

/// The greatest length of the words of a progress, in bytes.
const TEXT_MAX: usize = 4 * MAX_LINE;
