//! Writes the tasks to a snapshot image, and restores them from one.
//!
//! An image is a sequence of `Item`s. The records of all tasks come first. They are followed by the *rows* of the
//! features: the data that plans, jobs, limits and so on keep in their own tables. A row refers to its task, so the
//! task must be restored before it.
//!
//! `into_entries` writes both parts. An `ImageEntry` is an `Item`, or a *packed* task, which is kept encoded in memory
//! and is copied to the image as it is. A reader calls `restore` for each task, and `restore_row` for each row. The
//! latter only passes each row to the feature that owns it.

use std::sync::Arc;

use bytes::Bytes;

use crate::bounds::MAX_KEY;
use crate::image::{ImageEntry, Item};
use crate::tasks::{Record, StoredTask, Tasks, Totals};
use crate::{PackedOptions, TaskDefinition};

impl Tasks {
    /// Returns the counters that cannot be computed from the records, such as the last task id and the number of
    /// attempts.
    pub(crate) fn totals(&self) -> Totals {
        self.records.totals()
    }

    /// Returns all tasks as entries of a snapshot image, then the rows of all features, and the limits last.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = ImageEntry> {
        let tasks = self.records.into_stored().flat_map(StoredTask::into_entries);
        let rows = self.stopping.into_items().chain(self.workflows.into_items());
        let rows = rows.chain(self.jobs.into_items()).chain(self.plans.into_items());
        let rows = rows.chain(self.undo.into_items()).chain(self.unmet.into_items()).chain(self.runners.into_items());
        let rows = rows
            .chain(self.reports.into_items())
            .chain(self.in_doubt.into_items())
            .chain(self.acknowledged.into_items())
            .chain(self.lineages.into_items())
            .chain(self.erased.into_items())
            .chain(self.uploads.into_items())
            .chain(self.pins.into_items())
            .chain(self.attachments.into_rows().map(|(task, row)| Item::Attachments(task, row.bytes)))
            .chain(self.archive.into_items())
            .chain(self.work_hashes.into_rows().map(|(task, hash)| Item::WorkHash(task, hash)));
        tasks.chain(rows.chain(self.permits.into_items()).map(ImageEntry::Item))
    }

    /// Restores these counters from a snapshot image.
    pub(crate) fn restore_totals(&mut self, totals: Totals) {
        self.records.restore_totals(totals);
    }

    /// Adds a task from a snapshot image, with its input if that was a separate item. Returns false if it is invalid
    /// or a duplicate.
    pub(crate) fn restore(&mut self, record: Arc<Record>, options: PackedOptions, payload: Option<Bytes>) -> bool {
        let Some(record) = Record::restored(record, options, payload) else { return false };
        let id = record.id();
        let has_long_key = record.spec().once_key.as_ref().is_some_and(|key| key.len() > MAX_KEY);
        let has_bad_id = id > self.records.last_id() || self.records.contains_key(&id);
        // All tasks must precede the first plan in the image, because the effect of a plan depends on which tasks have
        // ended. `enter` adds the record and its index entries, and fails if its idempotency key is taken.
        !has_long_key && !has_bad_id && self.plans.is_empty() && self.enter(record)
    }

    /// Adds the row of a feature. Returns false if it is invalid, a duplicate or in the wrong order.
    pub(crate) fn restore_row(&mut self, item: Item) -> bool {
        match item {
            // The external worker of an attempt, and what attempts have reported.
            Item::Runner(attempt, runner) => self.restore_runner(attempt, runner),
            Item::Checkpoint(task, revision, value) => self.restore_checkpoint(task, revision, value),
            Item::Progress(task, progress) => self.restore_progress(task, progress),
            Item::Notes(task, notes) => self.restore_notes(task, notes),

            // The start conditions of a task, and the offset between the wall clock and cluster time.
            Item::Plan(task, conditions, after) => self.restore_plan(task, conditions, &after),
            Item::Date(ahead_ms) => self.restore_date(ahead_ms),

            // Undo tasks: the one that is running for a task, and the stored ones.
            Item::Undoing(task, undoing) => self.restore_undoing(task, undoing),
            // This form of an undo task has no options.
            Item::Undo(task, number, spec) => self.restore_undo(task, number, TaskDefinition::verbatim(spec).into()),
            Item::UndoRecord(task, number, undo) => self.restore_undo(task, number, undo),

            // Limits, and the tasks that name them. `order` is a task's position in the queues for permits.
            Item::Limit(name, limit, window) => self.restore_limit(&name, limit, window),
            Item::LimitedTask(task, limited) => self.restore_limited(task, limited, None),
            Item::SeatedTask(task, limited, order) => self.restore_limited(task, limited, Some(order)),
            Item::PermitClaim(task) => self.permits.restore_reservation(task),

            // The facts that decide how long a record or an idempotency key is kept.
            Item::Acknowledged(task) => self.add_acknowledged(task),
            Item::Pin(follower, task) => self.pin(follower, task),
            Item::SpentKey(task, key, end) => self.add_spent_key(task, key, end),
            Item::WorkHash(task, hash) => self.restore_work_hash(task, hash),

            // After a restore or a recovery, the mark that the lost cluster may have run this task.
            Item::Doubt(task, mark) => self.mark_in_doubt(task, mark),
            Item::Workflow(item) => self.restore_workflow(item),
            Item::Job(item) => self.restore_job(item),
            Item::Stopping(stopping) => self.restore_stopping(stopping),
            // The tasks for which a dead task still waited when it ended.
            Item::Unmet(task, unmet) => self.restore_unmet(task, unmet),
            // The task that has taken over the work of a finished one, such as its replay.
            Item::Successor(task, next) => self.add_successor(task, next),
            // A range of ids of tasks whose data was erased.
            Item::Erased(number, first, last) => self.restore_erased(number, first, last),
            Item::Upload(upload) => self.restore_upload(upload),
            // The number of task ids that uploads have taken.
            Item::UploadIds(count) => self.restore_upload_ids(count),
            Item::Archive(item) => self.restore_archive(item),
            // The size of a task's steps, signals, checkpoints and undo records, for the quota of its prefix.
            Item::Attachments(task, bytes) => self.restore_attachments(task, bytes),
            _ => false,
        }
    }
}

impl StoredTask {
    /// Returns the entries of a snapshot image for this task: its input if that is large, and then the task.
    pub(in crate::tasks) fn into_entries(self) -> impl Iterator<Item = ImageEntry> {
        let (payload, task) = match self {
            Self::Packed(task) => (None, ImageEntry::PackedTask(task)),
            Self::Whole(record) => {
                let (payload, record) = record.parts();
                let item = match record.options.clone() {
                    options if options.is_empty() => Item::Task(record),
                    options => Item::TaskWith(record, options),
                };
                (payload, ImageEntry::Item(item))
            }
        };
        payload.map(|payload| ImageEntry::Item(Item::Payload(payload))).into_iter().chain([task])
    }
}
