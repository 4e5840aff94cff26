//! Resubmissions: a new task with the freed once key and the kind of dead work is its successor (D45).
//!
//! A key names its work, whatever the input is. The new task inherits nothing. The link is made at the later of two
//! events, the submission and the death. A live replay gets none, because it may still succeed, and the replays of its
//! followers must then use its result.

use crate::TaskSpec;
use crate::tasks::Tasks;
use crate::types::TaskId;

impl Tasks {
    /// Returns the dead task that a new one makes needless. The key of a replay with another input names one, too.
    pub(super) fn superseded_by(&self, spec: &TaskSpec) -> Option<TaskId> {
        let key = spec.once_key.as_deref()?;
        let is_same = |old: &TaskId| self.is_replayable(*old) && self.is_of_kind(*old, &spec.kind);
        let resubmitted = || self.lineages.has_aliases().then(|| self.newest_with_key(key))?.filter(is_same);
        self.named_by_replay(&spec.kind, key).or_else(resubmitted)
    }

    /// Links a replay that has just died to the work that was submitted while it was alive.
    pub(super) fn yield_to_resubmission(&mut self, dead: TaskId) {
        if let Some(younger) = self.resubmission_of(dead) {
            self.link(dead, younger);
        }
    }

    fn resubmission_of(&self, replay: TaskId) -> Option<TaskId> {
        let record = self.records[&replay].record();
        let newest = self.newest_with_key(record.options.origin()?.once_key.as_deref()?)?;
        let first = self.lineages.back_from(newest).last()?;
        (first > replay && self.is_of_kind(first, &record.spec().kind)).then_some(first)
    }
}
