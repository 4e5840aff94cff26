//! The keys that Tenure generates for replays and for the runs of schedules.
//!
//! An idempotency key, which released names call `once_key`, prevents duplicates. For example, every replay of the task
//! t42 of the kind `resize` has the key `resize/replay/t42`, so replaying it twice creates one task. A `one_per` key
//! prevents the runs of a schedule from overlapping.
//!
//! # Invariants
//!
//! * These formats are stored, and other releases generate them too, so they never change.

use super::TaskDefinition;
use crate::migration::{attached_to, replayed_task, schedule_of};
use crate::types::{TaskId, UnixTime};

impl TaskDefinition {
    /// Returns the idempotency key of the original submission. For a replay or a retry, this is the key of the first
    /// task.
    #[must_use]
    pub fn key_of_work(&self) -> Option<&str> {
        self.options.facts.origin.as_ref().map_or(&self.spec.once_key, |first| &first.once_key).as_deref()
    }

    /// Returns the idempotency key of the original submission, unless Tenure has generated that key.
    #[must_use]
    pub fn chosen_key(&self) -> Option<&str> {
        let Self { spec, options, .. } = self;
        let key = self.key_of_work()?;
        // Tenure generates the keys of children and undo tasks, the random keys of clients, and the keys that name a
        // session, a schedule or a replayed task.
        let is_generated = options.facts.is_child
            || options.facts.undoes_step
            || is_drawn_key(key, &spec.kind)
            || attached_to(key).is_some()
            || schedule_of(key).is_some()
            || replayed_task(&spec.kind, Some(key)).is_some();
        (!is_generated).then_some(key)
    }
}

/// Returns the idempotency key of the task that replays a dead task. It begins with the kind, so a client whose names
/// are limited to a prefix may use it.
#[must_use]
pub fn replay_key(kind: &str, dead: TaskId) -> String {
    format!("{kind}{REPLAY}{dead}")
}

/// Returns the idempotency key of the task that a schedule submits at a scheduled time.
pub(crate) fn schedule_key(name: &str, date: UnixTime) -> String {
    format!("{SCHEDULE}{name}/{}", date.0)
}

/// Returns the `one_per` key that keeps the tasks of a schedule from running concurrently. The key begins with the
/// schedule's name, so that a token that is limited to the prefix of that name may replay these tasks.
pub(crate) fn overlap_key(schedule: &str) -> String {
    format!("{schedule}{OVERLAP}")
}

/// Returns true for a random key that the command line or the Python package has generated, so that it can retry its
/// request.
pub(crate) fn is_drawn_key(key: &str, kind: &str) -> bool {
    let number = key.strip_prefix(kind).and_then(|rest| rest.strip_prefix("#auto-"));
    number.is_some_and(|number| number.len() == 32 && number.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// The part of an idempotency key between the kind and the id of the dead task.
pub(crate) const REPLAY: &str = "/replay/";

/// The end of a schedule's `one_per` key, after the name of the schedule.
pub(crate) const OVERLAP: &str = "/schedule";

/// The beginning of the idempotency key of a schedule's run.
pub(crate) const SCHEDULE: &str = "schedule/";
