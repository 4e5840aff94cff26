//! The reports of an attempt that the cluster stores, so that they outlast its worker: its checkpoint, its progress,
//! and [`Notes`] with all other reports.
//!
//! For example, a long task saves a checkpoint every minute. If its worker dies, the next attempt reads that checkpoint
//! and continues from there. An attempt is *live* while it holds its grant, and *stopping* after it has lost the grant
//! until its handler has returned. A task with a live attempt is in the stage `Assigned`.
//!
//! `Tasks::report` checks a report and stores it in `TaskReports`. That type also keeps the size of all reports, for
//! the quota, and their hash, by which replicas compare their states. A *weight* is a size as the quota counts it.
//! `Step` is the context of the command that is being applied, and `step.grant()` takes the next revision.
//!
//! # Invariants
//!
//! * A report counts only if its fencing token belongs to the task's live or stopping attempt. So an attempt that was
//!   replaced overwrites no report of its successor (D15 in `docs/internals/rules.md`). The output of a cancelled task
//!   needs the fencing token of its last attempt.
//! * A checkpoint stays until its task is done or restarts, or its record is removed.
//! * The other reports end with the grant of their attempt, with these exceptions. A warning stays with the result that
//!   it is about. The output of a cancelled task and the cause of a task's failure stay with the task's record. The
//!   progress stays when an attempt is suspended.

use std::time::Duration;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_LINE, MAX_PAGE, MAX_SPAN, PLAN_BYTES, check_size, cut, full};
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::mutants::{Bug, is_on};
use crate::numbered::{Numbered as _, numbered};
use crate::table::{Row, Table};
use crate::tasks::Tasks;
use crate::tasks::records::record::kept_line;
use crate::types::{Attempt, Fence, Revision, TaskId};
use crate::wire::MAX_VALUE;
use crate::{Answer, FailureCause, Refused, Step, TaskStage, Value};

/// A report of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AttemptReport {
    /// The state with which the next attempt continues.
    Checkpoint(Bytes),
    /// The progress.
    Progress(Progress),
    /// The oldest of the tasks that the attempt waits for.
    Awaits(Option<TaskId>),
    /// A warning about the result that the attempt reports next.
    Warning(String),
    /// The output until the task was cancelled.
    Output(Bytes),
    /// The retry delay for the failure that the attempt reports next.
    RetryAfter(Duration),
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
pub(in crate::tasks) struct TaskReports {
    /// The checkpoints, each with the revision of its write.
    checkpoints: OrdMap<TaskId, (Revision, Bytes)>,
    progress: OrdMap<TaskId, Progress>,
    notes: Table<Notes>,
    /// The tasks whose notes name an awaited task.
    waiters: OrdSet<TaskId>,
    /// The size of checkpoints and progress.
    bytes: u64,
    /// The hash of checkpoints and progress.
    digest: Sum,
}

numbered! {
    /// The reports about one task, except for its checkpoint and its progress.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub(crate) struct Notes {} and {
        /// The task for which its live attempt waits.
        1 => pub(in crate::tasks) awaits: Option<TaskId>,
        /// The warning about its result.
        2 => pub(in crate::tasks) warning: Option<String>,
        /// Its output until it was cancelled.
        3 => pub(in crate::tasks) output: Option<Bytes>,
        /// The retry delay that its live attempt has requested, in case it fails.
        4 => pub(in crate::tasks) retry_after: Option<Duration>,
        /// True if it is a member of a job, and a client has saved its output.
        5 => pub(in crate::tasks) is_delivered: bool,
        /// The cause that its worker has given for its failure.
        6 => failure: Option<FailureCause>,
    }
}

impl AttemptReport {
    /// Returns a warning with as much of this text as the state keeps.
    #[must_use]
    pub fn warning(text: &str) -> Self {
        Self::Warning(kept_line(text))
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        20 + match self {
            Self::Checkpoint(bytes) | Self::Output(bytes) => bytes.len(),
            Self::Progress(progress) => progress.text.len(),
            Self::Awaits(_) | Self::RetryAfter(_) => 0,
            Self::Warning(text) => text.len(),
        }
    }
}

impl Progress {
    /// Creates a progress report from the fraction that is done, if it is known, and a description, which may be
    /// truncated.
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

impl TaskReports {
    /// Returns the size of the checkpoint of a task and of its output until it was cancelled, in bytes.
    pub(in crate::tasks) fn attached_bytes(&self, task: TaskId) -> u64 {
        let checkpoint = self.checkpoints.get(&task).map(|(_, state)| state);
        let output = self.notes.get(&task).and_then(|notes| notes.output.as_ref());
        checkpoint.into_iter().chain(output).map(|bytes| weight(bytes.len())).sum()
    }

    /// Removes the reports that end with an attempt or with its task. The task is in this stage afterwards.
    pub(in crate::tasks) fn end_attempt(&mut self, task: TaskId, stage: TaskStage) {
        self.forget_progress(task);
        if let Some(notes) = self.notes.get(&task).cloned() {
            self.set_notes(task, notes.kept_in(stage));
        }
        if stage == TaskStage::Done {
            self.forget_checkpoint(task);
        }
    }

    /// Removes the reports of a finished task.
    pub(in crate::tasks) fn forget(&mut self, task: TaskId) {
        self.forget_checkpoint(task);
        self.set_notes(task, Notes::new());
    }

    /// Returns the tasks whose live attempts wait for another task.
    pub(in crate::tasks) fn waiters(&self) -> impl Iterator<Item = TaskId> {
        self.waiters.iter().copied()
    }

    /// Returns the task for which the live attempt of this one waits.
    pub(in crate::tasks) fn awaited_by(&self, task: TaskId) -> Option<TaskId> {
        self.notes.get(&task)?.awaits
    }

    /// Returns the notes of a task, which may be empty.
    pub(in crate::tasks) fn notes_of(&self, task: TaskId) -> Notes {
        self.notes.get(&task).cloned().unwrap_or_default()
    }

    /// Notes that a client has saved the output of a finished task. It is not checked against the quota, because it
    /// frees disk space.
    pub(in crate::tasks) fn deliver(&mut self, task: TaskId) {
        self.set_notes(task, Notes { is_delivered: true, ..self.notes_of(task) });
    }

    /// Notes the cause of the failure that the attempt reports next. It is small, so it is not checked against the
    /// quota.
    pub(in crate::tasks) fn note_failure(&mut self, task: TaskId, cause: FailureCause) {
        self.set_notes(task, Notes { failure: Some(cause), ..self.notes_of(task) });
    }

    fn set_notes(&mut self, task: TaskId, notes: Notes) {
        if self.notes.remove(&task).is_some() {
            self.waiters.remove(&task);
        }
        if notes.awaits.is_some() {
            self.waiters.insert(task);
        }
        if notes != Notes::new() {
            self.notes.insert(&task, notes);
        }
    }

    pub(super) fn forget_checkpoint(&mut self, task: TaskId) {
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
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.bytes + self.notes.bytes()
    }

    /// Returns the hash of all reports. It is zero if there are none.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest.value().wrapping_add(self.notes.digest())
    }

    /// Returns all reports as records of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let checkpoints = self.checkpoints.into_iter().map(|(task, (at, state))| Item::Checkpoint(task, at, state));
        checkpoints
            .chain(self.progress.into_iter().map(|(task, progress)| Item::Progress(task, progress)))
            .chain(self.notes.into_rows().map(|(task, notes)| Item::Notes(task, notes)))
    }

    fn set_checkpoint(&mut self, task: TaskId, revision: Revision, state: Bytes) {
        self.forget_checkpoint(task);
        self.bytes += weight(state.len());
        self.digest.add(fingerprint(Tag::Report, &(task, revision, &state)));
        self.checkpoints.insert(task, (revision, state));
    }

    pub(super) fn set_progress(&mut self, task: TaskId, progress: Progress) {
        self.forget_progress(task);
        self.bytes += weight(progress.text.len());
        self.digest.add(fingerprint(Tag::Report, &(task, &progress)));
        self.progress.insert(task, progress);
    }
}

impl Tasks {
    /// Stores a report, unless its fencing token is stale. `room` is the number of bytes that may be added.
    pub(crate) fn report(
        &mut self,
        (id, fence): (TaskId, Fence),
        report: &AttemptReport,
        room: u64,
        step: &mut Step<'_>,
    ) -> Result<Answer, Refused> {
        let running = self.running_fence(id);
        let is_current = match report {
            // The worker may confirm that the attempt has stopped before it sends the output. The attempt is then not
            // running any more, so the token is compared with the task's last attempt.
            AttemptReport::Output(_) => self.is_cancelled_after(id, fence),
            _ => running == Some(fence),
        };
        if !is_current && !is_on(Bug::ReportsWithoutFence) {
            return Err(Refused::NotHeld { current: running.unwrap_or_default() });
        }
        let notes = self.reports.notes_of(id);
        match report {
            AttemptReport::Checkpoint(state) => {
                check_size(state.len(), MAX_VALUE)?;
                let freed = self.reports.checkpoints.get(&id).map_or(0, |(_, known)| weight(known.len()));
                if weight(state.len()) > room + freed {
                    return Err(full());
                }
                // An attempt that resumes from a new checkpoint skips the steps before it.
                if self.reports.checkpoints.get(&id).is_none_or(|(_, known)| known != state) {
                    self.workflows.waive_steps(id, |_| true);
                }
                self.reports.set_checkpoint(id, step.grant(), state.clone());
            }
            AttemptReport::Output(output) => {
                check_size(output.len(), MAX_VALUE)?;
                let notes = Notes { output: Some(output.clone()), ..notes };
                if notes.weight(&id) > room {
                    return Err(full());
                }
                self.reports.set_notes(id, notes);
            }
            // The remaining reports end with the grant, so they are ignored if the attempt is already stopping.
            _ if self.stage(id) != Some(TaskStage::Assigned) => {}
            // These are small, and each attempt has at most one of each. So they are not checked against the quota.
            AttemptReport::Progress(progress) => {
                self.reports.set_progress(id, Progress::new(progress.fraction(), &progress.text));
            }
            AttemptReport::Awaits(other) => {
                self.reports.set_notes(id, Notes { awaits: *other, ..notes });
                // The awaited tasks are nested below this one, like its children, so that they can use its lent slot.
                self.deepen_awaited(id, step);
            }
            AttemptReport::RetryAfter(pause) => {
                self.reports.set_notes(id, Notes { retry_after: Some(MAX_SPAN.min(*pause)), ..notes });
            }
            AttemptReport::Warning(text) => {
                self.reports.set_notes(id, Notes { warning: Some(kept_line(text)), ..notes })
            }
        }
        Ok(Answer::Ok)
    }

    /// Returns the cause for which a task has failed: the one that its worker has given, or else the time limit at
    /// which the master has revoked its last attempt.
    pub(crate) fn failure_of(&self, task: TaskId) -> Option<FailureCause> {
        self.stage(task).filter(|stage| *stage == TaskStage::Failed)?;
        let given = self.reports.notes.get(&task).and_then(|notes| notes.failure);
        given.or_else(|| self.records.read(task)?.has_timed_out().then_some(FailureCause::TimedOut))
    }

    /// Returns true if a task is cancelled, and its last attempt had this fencing token.
    fn is_cancelled_after(&self, id: TaskId, fence: Fence) -> bool {
        let Some(record) = self.records.get(&id).map(|stored| stored.record()) else { return false };
        // `fate` finds the attempt that had this token.
        let is_last = record.fate(fence).is_some_and(|(number, _)| number == record.attempts);
        is_last && record.state().stage() == TaskStage::Cancelled
    }

    /// Returns the checkpoint of a task, in the form of the value of a key.
    pub(crate) fn checkpoint_of(&self, id: TaskId) -> Option<Value> {
        let (revision, value) = self.reports.checkpoints.get(&id)?.clone();
        Some(Value { value, created: revision, modified: revision, owner: None, expires: None })
    }

    /// Returns the progress of each task in the list that has reported one, together with the task's last attempt.
    pub(crate) fn progress_of(&self, tasks: &[TaskId]) -> Vec<(Attempt, Progress)> {
        let known = tasks.iter().take(MAX_PAGE).filter_map(|&task| {
            let progress = self.reports.progress.get(&task)?.clone();
            Some((Attempt { task, number: self.records.get(&task)?.record().attempts }, progress))
        });
        known.collect()
    }

    /// Adds a checkpoint from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_checkpoint(&mut self, id: TaskId, revision: Revision, state: Bytes) -> bool {
        let is_sound =
            self.stage(id).is_some() && !self.reports.checkpoints.contains_key(&id) && state.len() <= MAX_VALUE;
        if is_sound {
            self.reports.set_checkpoint(id, revision, state);
        }
        is_sound
    }

    /// Adds a progress from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_progress(&mut self, id: TaskId, progress: Progress) -> bool {
        let is_new = self.stage(id).is_some_and(|stage| !stage.is_final()) && !self.reports.progress.contains_key(&id);
        let is_sound = is_new && progress.text.len() <= TEXT_MAX;
        if is_sound {
            self.reports.set_progress(id, progress);
        }
        is_sound
    }

    /// Adds notes from a snapshot image. Returns false if they are invalid or a duplicate.
    pub(in crate::tasks) fn restore_notes(&mut self, id: TaskId, notes: Notes) -> bool {
        let is_new = notes != Notes::new() && !self.reports.notes.contains_key(&id);
        // The notes are valid if the task's stage allows all of their fields.
        let is_sound = is_new && self.stage(id).is_some_and(|stage| notes.clone().kept_in(stage) == notes);
        if is_sound {
            self.reports.set_notes(id, notes);
        }
        is_sound
    }
}

impl Notes {
    /// Returns the known fields that are valid for a task in this stage.
    fn kept_in(self, stage: TaskStage) -> Self {
        let is_live = stage == TaskStage::Assigned;
        Self {
            awaits: self.awaits.filter(|_| is_live),
            retry_after: self.retry_after.filter(|pause| is_live && *pause <= MAX_SPAN),
            warning: self.warning.filter(|text| (is_live || stage == TaskStage::Done) && text.len() <= MAX_LINE),
            output: self.output.filter(|output| stage == TaskStage::Cancelled && output.len() <= MAX_VALUE),
            is_delivered: self.is_delivered && stage.is_final(),
            failure: self.failure.filter(|_| stage == TaskStage::Failed),
            ..Self::new()
        }
    }
}

impl Row for Notes {
    type Key = TaskId;

    const TAG: Tag = Tag::Notes;

    fn weight(&self, _: &TaskId) -> u64 {
        weight(self.fields_size())
    }
}

/// Returns the size that a report of this length counts for, in bytes.
fn weight(len: usize) -> u64 {
    PLAN_BYTES + len as u64
}

/// The greatest length of the description in a progress report, in bytes.
const TEXT_MAX: usize = 4 * MAX_LINE;
