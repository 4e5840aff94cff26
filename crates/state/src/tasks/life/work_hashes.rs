//! Ties an idempotency key to one piece of work: a task type, a module and an input (D60 in `docs/internals/rules.md`).
//!
//! Suppose that `charge` was submitted with the key `order-7`. If `ship` is then submitted with the same key, returning
//! the first task would tell the client that its work is accepted, although it never runs. So the state refuses it.
//!
//! A key outlasts the input of its task, and even its record. So the state keeps a hash of the work with the key.
//!
//! # Invariants
//!
//! * A task has a hash only while it holds its key.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::answer::require;
use crate::digest::{Tag, fingerprint};
use crate::migration::replayed_task;
use crate::table::Row;
use crate::tasks::definition::once_keys::is_drawn_key;
use crate::tasks::{Record, Tasks};
use crate::types::TaskId;
use crate::{PackedOptions, RefusalCode, Refused, Submission, TaskSpec};

/// The hash of the type, the module and the input with which a task was submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WorkHash(u64);

/// The type, the module and the input of a task.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
struct Work<'a>(&'a str, Option<&'a str>, &'a Bytes);

impl<'a> Work<'a> {
    /// Returns the key of a task with its work. A random key cannot be reused by mistake, and the key of a replay names
    /// its work, so these two are not tied to any.
    fn with_key(spec: &'a TaskSpec, options: Option<&'a PackedOptions>) -> Option<(&'a str, Self)> {
        let is_tied = |key: &&str| !is_drawn_key(key, &spec.kind) && replayed_task(&spec.kind, Some(*key)).is_none();
        let key = spec.once_key.as_deref().filter(is_tied)?;
        Some((key, Self(&spec.kind, options.and_then(PackedOptions::module), &spec.payload)))
    }

    fn hash(self) -> WorkHash {
        WorkHash(fingerprint(Tag::WorkHash, &self))
    }
}

impl Tasks {
    /// Refuses a submission in which an idempotency key belongs to other work.
    pub(super) fn check_work(&self, Submission { tasks, options, .. }: Submission<'_>) -> Result<(), Refused> {
        if !self.rules.ties_keys_to_work() {
            return Ok(());
        }
        let mut in_batch = BTreeMap::new();
        for (index, spec) in (0..).zip(tasks) {
            let Some((key, work)) = Work::with_key(spec, options.get(&index)) else { continue };
            let Some(earlier) = self.earlier(spec) else {
                require(*in_batch.entry(key).or_insert(work) == work, RefusalCode::KEY_OF_OTHER_WORK, 0)?;
                continue;
            };
            // A task has no hash if a signal has started it, or if it is older than this rule. Only its type is known.
            let has_same_kind = || !self.records.contains_key(&earlier) || self.is_of_kind(earlier, &spec.kind);
            let is_same = self.work_hashes.get(&earlier).map_or_else(has_same_kind, |known| *known == work.hash());
            require(is_same, RefusalCode::KEY_OF_OTHER_WORK, earlier.0)?;
        }
        Ok(())
    }

    /// Stores the hash of a new task.
    pub(super) fn add_work_hash(&mut self, id: TaskId, spec: &TaskSpec, options: &PackedOptions) {
        if self.rules.ties_keys_to_work()
            && let Some((_, work)) = Work::with_key(spec, Some(options))
        {
            self.work_hashes.insert(&id, work.hash());
        }
    }

    /// Stores the hash of a removed record again, if its key has stayed.
    pub(in crate::tasks) fn keep_work_hash(&mut self, record: &Record, hash: Option<WorkHash>) {
        let holder = record.taken_key().and_then(|key| self.records.once_keys().get(key));
        if let Some(hash) = hash.filter(|_| holder == Some(&record.id())) {
            self.work_hashes.insert(&record.id(), hash);
        }
    }

    /// Adds a hash from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_work_hash(&mut self, task: TaskId, hash: WorkHash) -> bool {
        let has_key = self.work_hashes.len() < self.records.once_keys().len() && task <= self.records.last_id();
        has_key && self.work_hashes.insert(&task, hash).is_none()
    }
}

impl Row for WorkHash {
    type Key = TaskId;

    const TAG: Tag = Tag::WorkHash;

    /// The size that its key counts for includes the hash.
    fn weight(&self, _: &TaskId) -> u64 {
        0
    }
}
