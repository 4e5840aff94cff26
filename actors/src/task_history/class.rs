//! The three classes into which the history sorts finished tasks, and the names of their files.
//!
//! The files of a class are called *segments*. Each finished task has a *serial number*, which grows in the order in
//! which tasks finish.

use serde::{Deserialize, Serialize};
use tenure_protocol::task_history::{HistorySearch, PastTask};
use tenure_state::TaskStage;

/// A class of tasks. Each has files of its own, so that a flood of tasks in one class neither evicts the other classes
/// nor slows down their search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum HistoryClass {
    /// Tasks without a schedule that are done or cancelled.
    Common,
    /// Tasks without a schedule that have failed or are lost.
    Dead,
    /// Runs of schedules.
    Scheduled,
}

impl HistoryClass {
    /// All classes in the order of their declaration, the least valuable first.
    pub(super) const ALL: [Self; 3] = [Self::Common, Self::Dead, Self::Scheduled];

    /// Returns true if tasks of this class can meet the conditions.
    pub(super) fn may_match(self, search: &HistorySearch) -> bool {
        // A run of a schedule can have any state. The other classes have no schedule, and only the states of their
        // class.
        let is_in_class = |stage: &TaskStage| stage.is_dead() == (self == Self::Dead);
        self == Self::Scheduled
            || (search.schedule.is_none() && (search.stages.is_empty() || search.stages.iter().any(is_in_class)))
    }

    pub(super) fn of(task: &PastTask) -> Self {
        match task.schedule {
            Some(_) => Self::Scheduled,
            None if task.stage.is_dead() => Self::Dead,
            None => Self::Common,
        }
    }

    /// Returns the name of the segment that begins after this serial number.
    pub(super) fn file_name(self, after: u64) -> String {
        format!("{}{after:020}", self.prefix())
    }

    /// Returns the serial number in the name of a segment of this class.
    pub(super) fn serial_in(self, name: &str) -> Option<u64> {
        name.strip_prefix(self.prefix())?.parse().ok()
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Common => "common-",
            Self::Dead => "dead-",
            Self::Scheduled => "scheduled-",
        }
    }
}

/// Returns true for the name of a segment. In the order of these names, the least valuable segment comes first.
pub(crate) fn is_segment(name: &str) -> bool {
    HistoryClass::ALL.iter().any(|class| class.serial_in(name).is_some())
}
