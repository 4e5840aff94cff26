//! Reports of a running attempt that outlast its worker: its checkpoint and its progress.
//!
//! A report is stored in a key (`encodings`), so clients can read and watch it.
//!
//! # Invariants
//!
//! * A report counts only if its fence is that of the task's live or stopping attempt. So an attempt that was replaced
//!   overwrites no report of its successor (D15).

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Tasks;
use super::encodings::{checkpoint_key, progress_key};
use crate::mutants::{Bug, is_on};
use crate::state::{Put, Refused};
use crate::types::{Fence, TaskId};

/// A report of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AttemptReport {
    /// The state with which the next attempt continues. It is stored for a week.
    Checkpoint(Bytes),
    /// The progress. It is stored for [`AttemptReport::PROGRESS_KEPT`].
    Progress(Bytes),
}

impl AttemptReport {
    /// The time for which progress is stored, if its attempt neither renews nor removes it.
    pub const PROGRESS_KEPT: Duration = Duration::from_secs(600);

    /// Returns the write that stores this report of a task.
    #[must_use]
    pub fn to_put(&self, task: TaskId) -> Put {
        let (key, value, ttl) = match self {
            Self::Checkpoint(state) => (checkpoint_key(task), state, CHECKPOINT_KEPT),
            Self::Progress(progress) => (progress_key(task), progress, Self::PROGRESS_KEPT),
        };
        Put { ttl: Some(ttl), ..Put::new(key, value.clone()) }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let (Self::Checkpoint(value) | Self::Progress(value)) = self;
        10 + value.len()
    }
}

impl Tasks {
    /// Refuses a report of an attempt that has ended.
    pub(in crate::state) fn check_report(&self, id: TaskId, fence: Fence) -> Result<(), Refused> {
        match self.running_fence(id) {
            _ if is_on(Bug::ReportsWithoutFence) => Ok(()),
            Some(running) if running == fence => Ok(()),
            running => Err(Refused::NotHeld { current: running.unwrap_or_default() }),
        }
    }
}

/// The time for which a checkpoint is stored after its last change.
const CHECKPOINT_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
