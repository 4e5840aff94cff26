//! The sizes of the *attachments* of tasks: their steps, signals, checkpoints and undo records.
//!
//! Attachments count against the quota of the prefix of their task's kind, but their own tables do not know that kind.
//! So each task under such a quota has a row here, with its kind and the total size of its attachments.
//!
//! The row is recomputed when a request adds to the task, and when an attempt begins or ends. In between, it can be
//! larger than the real size. All replicas must agree on it, so snapshots store it instead of recomputing it.

use std::sync::Arc;

use serde::Serialize;

use crate::digest::Tag;
use crate::table::Row;
use crate::tasks::Tasks;
use crate::types::TaskId;

/// The size of the attachments of one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(in crate::tasks) struct AttachmentSize {
    kind: Arc<str>,
    pub(super) bytes: u64,
}

impl Tasks {
    /// Recomputes the size of the attachments of a task.
    pub(crate) fn weigh_attachments(&mut self, id: TaskId) {
        if !self.counts_attachments() {
            return;
        }
        let bytes = self.workflows.attached_bytes(id) + self.reports.attached_bytes(id) + self.undo.attached_bytes(id);
        match (bytes > 0).then(|| self.records.charged_kind(id)).flatten() {
            Some(kind) => _ = self.attachments.insert(&id, AttachmentSize { kind, bytes }),
            None => self.forget_attachments(id),
        }
    }

    /// Recomputes the sizes for all tasks.
    pub(crate) fn weigh_all_attachments(&mut self) {
        if self.counts_attachments() {
            // The copy is cheap, and lets the loop change `self`.
            let all = imbl::OrdMap::clone(&self.records);
            all.keys().for_each(|id| self.weigh_attachments(*id));
        }
    }

    /// Removes the row of a task that has stopped counting against the quota of a prefix.
    pub(in crate::tasks) fn forget_attachments(&mut self, id: TaskId) {
        // A removal copies a path of the map even if the key is missing.
        if self.attachments.contains_key(&id) {
            self.attachments.remove(&id);
        }
    }

    /// Adds a row from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(super) fn restore_attachments(&mut self, id: TaskId, bytes: u64) -> bool {
        let kind = self.kind_of(id).filter(|_| self.rules.charges_prefixes_fully() && u32::try_from(bytes).is_ok());
        kind.is_some_and(|kind| self.attachments.insert(&id, AttachmentSize { kind: kind.into(), bytes }).is_none())
    }

    /// Returns true if the rows must be maintained: a prefix has a quota, or rows are left from one that had.
    fn counts_attachments(&self) -> bool {
        self.rules.charges_prefixes_fully() && !(self.records.by_prefix().is_empty() && self.attachments.is_empty())
    }
}

impl Row for AttachmentSize {
    type Key = TaskId;

    const TAG: Tag = Tag::Attachments;

    fn weight(&self, _: &TaskId) -> u64 {
        self.bytes
    }

    fn name<'a>(&'a self, _: &'a TaskId) -> Option<&'a str> {
        Some(&self.kind)
    }
}
