//! Undo records from version 3 to 7, which hold only a `TaskSpec`.

use std::sync::Arc;

use crate::digest::{Tag, fingerprint};
use crate::image::Item;
use crate::types::TaskId;
use crate::{Options, TaskDefinition};

/// Returns an undo record as a record of a snapshot.
pub(crate) fn undo_item(task: TaskId, number: u32, by: Arc<TaskDefinition>) -> Item {
    if is_old(&by) { Item::Undo(task, number, by.spec.clone()) } else { Item::UndoRecord(task, number, by) }
}

/// Returns the hash of an undo record.
pub(crate) fn undo_digest(task: TaskId, number: u32, by: &TaskDefinition) -> u64 {
    if is_old(by) {
        fingerprint(Tag::Undo, &(task, number, &by.spec))
    } else {
        fingerprint(Tag::Undo, &(task, number, by))
    }
}

/// Returns true if a new undo record repeats a stored one, which may be from before the version rose. Other
/// headers do not make it another record.
pub(crate) fn is_same_undo(stored: &TaskDefinition, new: &TaskDefinition) -> bool {
    let mut new = new.clone();
    new.options.headers.clone_from(&stored.options.headers);
    *stored == new || (!is_old(&new) && stored.clone().lifted() == new)
}

fn is_old(by: &TaskDefinition) -> bool {
    by.options == Options::new()
}
