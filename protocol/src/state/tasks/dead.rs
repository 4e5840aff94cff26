//! Dead tasks: tasks that failed for good, or were lost.
//!
//! A dead task can be **replayed**: a new task gets the same description. The once key of the new task names the
//! dead one ([`replay_key`]), so each dead task is replayed once. The record of the dead task stays until it expires or
//! an operator removes it.
//!
//! # Invariants
//!
//! * The record of a replay expires after that of the dead task, so its once key lasts as long as it is needed. Only a
//!   replay that an operator removes may end earlier.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Tasks;
use super::encodings::{replay_key, replayed_task};
use super::record::Record;
use crate::state::bounds::{MAX_FORGOTTEN, MAX_PAGE, MAX_PAGE_BYTES, check_size};
use crate::state::{Answer, Refused, TaskLimits, TaskSpec, TaskStage};
use crate::types::TaskId;

/// The description of a task, and how many of its attempts went wrong.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Description {
    /// The task's id.
    pub task: TaskId,
    /// The state of the task, without its details.
    pub stage: TaskStage,
    /// The task as its submitter described it. The input is empty if the query did not ask for it, or if the task is
    /// done.
    pub spec: TaskSpec,
    /// Attempts that failed or timed out. They count as used retries.
    pub failures: u32,
    /// Attempts whose worker died. They do not count as used retries. At
    /// [`MAX_DEATHS`](crate::state::bounds::MAX_DEATHS) the task fails.
    pub deaths: u32,
    /// The task that replays this one, if there is one.
    pub replay: Option<TaskId>,
    /// The limits that the task names. They are empty if it has ended and is not dead.
    pub limits: TaskLimits,
}

impl TaskStage {
    /// Returns true if the task has failed for good or was lost.
    #[must_use]
    pub fn is_dead(self) -> bool {
        matches!(self, Self::Failed | Self::Lost)
    }
}

impl Tasks {
    /// Returns the descriptions of the first of these tasks, as many as fit into one answer, but at least one.
    pub(in crate::state) fn describe(&self, tasks: &[TaskId], with_input: bool) -> Answer {
        let (mut found, mut bytes) = (Vec::new(), 0);
        for id in tasks.iter().take(MAX_PAGE) {
            let description = self.records.get(id).map(|stored| self.description(&stored.record(), with_input));
            let size = |description: &Description| description.spec.size() + description.limits.size();
            bytes += description.as_ref().map_or(0, size);
            if bytes > MAX_PAGE_BYTES && !found.is_empty() {
                break;
            }
            found.push(description);
        }
        Answer::Descriptions(found)
    }

    /// Removes the records of those of these tasks that are dead, unless an attempt is still stopping.
    pub(in crate::state) fn forget(&mut self, tasks: &[TaskId]) -> Result<Answer, Refused> {
        check_size(tasks.len(), MAX_FORGOTTEN)?;
        let mut count = 0;
        for &id in tasks {
            let dead = self.records.get(&id).filter(|stored| stored.stage().is_dead());
            let Some(stored) = dead.filter(|_| !self.stopping.has(id)) else { continue };
            let end = stored.record().end().expect("a dead task has ended");
            self.ended.remove(&(end, id));
            self.erase(id);
            count += 1;
        }
        Ok(Answer::Count(count))
    }

    /// Returns true if the once key of this record is the only sign that a stored dead task was replayed.
    pub(super) fn marks_replay(&self, record: &Record) -> bool {
        let spec = record.spec();
        let origin = record.options.replay_of().or_else(|| replayed_task(&spec.kind, spec.once_key.as_deref()));
        origin.is_some_and(|origin| origin < record.id() && self.records.contains_key(&origin))
    }

    fn description(&self, record: &Record, with_input: bool) -> Description {
        let mut spec = record.spec().clone();
        // Released programs read the tenant there.
        spec.set_tenant(record.tenant().unwrap_or_default());
        if !with_input {
            spec.payload = Bytes::new();
        }
        let replay = self.once.get(replay_key(&spec.kind, record.id()).as_str()).copied();
        Description {
            task: record.id(),
            stage: record.state().stage(),
            spec,
            failures: record.failures,
            deaths: record.deaths,
            replay,
            limits: self.permits.named_by(record.id()),
        }
    }
}
