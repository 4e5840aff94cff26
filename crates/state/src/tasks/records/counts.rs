//! Numbers of tasks, results and attempts.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::types::TaskId;
use crate::{TaskStage, TaskState};

/// Numbers of tasks, results and attempts. The fields that are named after a state count the existing records. The
/// others are totals, which only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(in crate::tasks) struct Counts {
    pub(in crate::tasks) pending: u64,
    pub(in crate::tasks) assigned: u64,
    pub(in crate::tasks) done: u64,
    /// Tasks that ended without a result. Cancelled tasks are included.
    pub(in crate::tasks) failed: u64,
    pub(in crate::tasks) results_recorded: u64,
    pub(in crate::tasks) results_refused: u64,
    pub(in crate::tasks) attempts: u64,
    /// Excluded from the hash, because nodes of the first release do not have this count.
    #[serde(skip)]
    pub(in crate::tasks) cancelled: u64,
}

/// Numbers that cannot be computed from the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(super) last_id: TaskId,
    pub(super) results_recorded: u64,
    pub(super) results_refused: u64,
    pub(super) attempts: u64,
}

impl Totals {
    /// Returns true if no number is greater than `most`.
    pub(crate) fn is_sound(&self, most: u64) -> bool {
        let Self { last_id, results_recorded, results_refused, attempts } = *self;
        last_id.0.max(results_recorded).max(results_refused).max(attempts) <= most
    }
}

impl Counts {
    /// Applies `change` to every count that includes a record in this state.
    pub(super) fn change(&mut self, state: &TaskState, change: fn(&mut u64)) {
        change(self.count_mut(state));
        if matches!(state, TaskState::Cancelled { .. }) {
            change(&mut self.cancelled);
        }
    }

    /// Returns the count of the records in this state.
    fn count_mut(&mut self, state: &TaskState) -> &mut u64 {
        match state {
            TaskState::Pending { .. } => &mut self.pending,
            TaskState::Assigned { .. } => &mut self.assigned,
            TaskState::Done { .. } => &mut self.done,
            TaskState::Failed { .. } | TaskState::Cancelled { .. } | TaskState::Lost { .. } => &mut self.failed,
        }
    }
}

/// The numbers of tasks that have not ended, by kind. A kind without such tasks has no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KindCounts(pub(super) OrdMap<Arc<str>, LiveCounts>);

/// The numbers of the unfinished tasks of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct LiveCounts {
    pub(in crate::tasks) pending: u64,
    pub(in crate::tasks) assigned: u64,
}

impl LiveCounts {
    /// Returns the count of the tasks in this stage. Ended tasks are not counted.
    fn count_mut(&mut self, stage: TaskStage) -> Option<&mut u64> {
        match stage {
            TaskStage::Pending => Some(&mut self.pending),
            TaskStage::Assigned => Some(&mut self.assigned),
            TaskStage::Done | TaskStage::Failed | TaskStage::Cancelled | TaskStage::Lost => None,
        }
    }
}

impl KindCounts {
    /// Counts a task in its new stage. `before` is the earlier one, unless the task is new.
    pub(super) fn change(&mut self, kind: &str, before: Option<TaskStage>, after: TaskStage) {
        let known = self.0.get_mut(kind);
        let mut counts = known.as_deref().copied().unwrap_or_default();
        if let Some(count) = before.and_then(|before| counts.count_mut(before)) {
            *count -= 1;
        }
        if let Some(count) = counts.count_mut(after) {
            *count += 1;
        }
        if counts == LiveCounts::default() {
            self.0.remove(kind);
        } else if let Some(known) = known {
            *known = counts;
        } else {
            self.0.insert(kind.into(), counts);
        }
    }
}
