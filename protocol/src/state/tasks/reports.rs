//! Reports of a running attempt that outlast its worker: its checkpoint and its progress.
//!
//! # Invariants
//!
//! * A report counts only if its fence is that of the task's live or stopping attempt. So an attempt that was replaced
//!   overwrites no report of its successor (D15).
//! * A checkpoint stays until its task is done or its record is removed. A progress ends with the grant of its attempt.

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Tasks;
use crate::mutants::{Bug, is_on};
use crate::state::bounds::{MAX_LINE, MAX_PAGE, PLAN_BYTES, check_size, cut, full};
use crate::state::digest::{Sum, Tag, fingerprint};
use crate::state::image::Item;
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
    bytes: u64,
    digest: Sum,
}

impl AttemptReport {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        20 + match self {
            Self::Checkpoint(state) => state.len(),
            Self::Progress(progress) => progress.text.len(),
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
    /// Removes the checkpoint of a task, if it has one.
    pub(super) fn forget_checkpoint(&mut self, task: TaskId) {
        if let Some((revision, state)) = self.checkpoints.remove(&task) {
            self.bytes -= weight(state.len());
            self.digest.remove(fingerprint(Tag::Report, &(task, revision, &state)));
        }
    }

    /// Removes the progress of a task, if it has one.
    pub(super) fn forget_progress(&mut self, task: TaskId) {
        if let Some(progress) = self.progress.remove(&task) {
            self.bytes -= weight(progress.text.len());
            self.digest.remove(fingerprint(Tag::Report, &(task, &progress)));
        }
    }

    /// Returns the size of all reports, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the hash of all reports. It is zero if there are none.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all reports as records of a snapshot image. They come after the tasks.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let checkpoints = self.checkpoints.into_iter().map(|(task, (at, state))| Item::Checkpoint(task, at, state));
        checkpoints.chain(self.progress.into_iter().map(|(task, progress)| Item::Progress(task, progress)))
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
            // Its size is small, and the slots of the workers limit its number.
            AttemptReport::Progress(progress) if self.stage(id) == Some(TaskStage::Assigned) => {
                self.reports.set_progress(id, Progress::new(progress.fraction(), &progress.text));
            }
            AttemptReport::Progress(_) => {}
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
}

/// Returns the size that a report of this length counts for, in bytes.
fn weight(len: usize) -> u64 {
    PLAN_BYTES + len as u64
}

/// The greatest length of the words of a progress, in bytes.
const TEXT_MAX: usize = 4 * MAX_LINE;
