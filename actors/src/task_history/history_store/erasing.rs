//! The removal of erased tasks from the files, one segment at a time (D48 in `docs/internals/rules.md`).
//!
//! An operator can erase tasks, for example because they contain personal data. The replicated state records only the
//! ids of the erased tasks, so each node has to remove these tasks from its own task history. A *segment* is one file
//! of that history. The history thread gets the new set with `set_erased`, and then `erase_next` is called until every
//! affected segment is rewritten.

use std::io::{self, ErrorKind};

use tenure_protocol::TaskId;
use tenure_protocol::erasure::TaskSet;

use super::HistoryStore;

impl HistoryStore {
    /// Replaces the set of erased tasks, and notes the segments that may contain newly erased ones.
    pub(in crate::task_history) fn set_erased(&mut self, erased: TaskSet) {
        if erased == self.erased {
            return;
        }
        for series in &self.series {
            for segment in series.segments().filter(|it| it.len > 0 && has_grown(&self.erased, &erased, it.ids)) {
                let name = (series.class, segment.after.serial);
                if !self.unchecked.contains(&name) {
                    self.unchecked.push(name);
                }
            }
        }
        self.erased = erased;
    }

    /// Removes the erased tasks from one of the noted segments. Returns false if there is none.
    pub(in crate::task_history) fn erase_next(&mut self) -> io::Result<bool> {
        let Some((class, after)) = self.unchecked.pop() else { return Ok(false) };
        let series = &mut self.series[class as usize];
        let Some(segment) = series.starting_after(after) else { return Ok(true) };
        // If the disk has no space for the rewritten segment, the whole segment is removed.
        let result = series.repair(segment, &self.erased).or_else(|error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => series.remove(segment),
            _ => Err(error),
        });
        // A file that fails is tried last the next time, so that it does not keep the others from being rewritten.
        result.map(|()| true).inspect_err(|_| self.unchecked.insert(0, (class, after)))
    }
}

/// Returns true if a range has an id that only the new set has. Without this test, each erasure would read the files of
/// all earlier erasures again. A set can only tell whether it has any id in a range. So if both sets have one, the
/// range is halved, and each half is tested in the same way.
fn has_grown(old: &TaskSet, new: &TaskSet, (first, last): (TaskId, TaskId)) -> bool {
    let middle = first.0.midpoint(last.0);
    let halves = || [(first, TaskId(middle)), (TaskId(middle + 1), last)].into_iter();
    new.overlaps(first, last)
        && (!old.overlaps(first, last) || (first < last && halves().any(|half| has_grown(old, new, half))))
}
