//! Purges: an operator's requests to cancel or remove many tasks. Each command handles a limited number.
//!
//! | function | applies to | effect |
//! |---|---|---|
//! | `purge` | waiting tasks that match a filter | cancels them, and lets their records expire soon |
//! | `remove_ended` | done or cancelled tasks that match a filter | removes their records |
//! | `forget` | dead tasks, by id | removes their records |
//!
//! If the first two stop early, their answer has the id `next`. The client continues with that id as `after`.
//!
//! The parameter `step` is the context of the command that is being applied, with its time. It is unrelated to steps
//! of tasks. `is_on(Bug::..)` is true only in tests that inject that bug.

use std::ops::Bound;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::attempts::Ender;
use crate::bounds::{MAX_FORGOTTEN, check_size};
use crate::mutants::{Bug, is_on};
use crate::tasks::features::stopping::ProcessStatus;
use crate::tasks::records::record::kept_text;
use crate::tasks::{Removal, Tasks};
use crate::types::TaskId;
use crate::{Answer, HistoryEvent, Refused, Step, TaskFilter, TaskStage, TaskState};

/// A request to end waiting tasks and to remove their records soon.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Purge {
    /// The conditions. The stages do not matter: only pending tasks are removed.
    pub filter: TaskFilter,
    /// Only tasks with greater ids than this.
    pub after: TaskId,
    /// Only tasks with smaller ids than this.
    pub before: Option<TaskId>,
    /// The reason, which is shown with the tasks until their records expire.
    pub reason: String,
}

impl Tasks {
    /// Cancels the first pending tasks that match the filter, and lets their records expire soon. It skips held tasks,
    /// tasks with steps (which are half done), and the undo tasks of steps and their replays.
    pub(crate) fn purge(&mut self, purge: &Purge, step: &mut Step<'_>) -> Result<Answer, Refused> {
        purge.filter.check()?;
        let upper_bound = purge.before.map_or(Bound::Unbounded, Bound::Excluded);
        // No id lies between the two bounds.
        if purge.before.is_some_and(|before| before.0 <= purge.after.0.saturating_add(1)) {
            return Ok(Answer::Purged { count: 0, next: None });
        }

        // Select the tasks among a limited number of records.
        let visited = self.records.range((Bound::Excluded(purge.after), upper_bound)).take(PURGED_MAX);
        let (mut selected, mut last_visited, mut visited_count) = (Vec::new(), None, 0);
        for (&id, stored) in visited {
            last_visited = Some(id);
            visited_count += 1;
            let stage = stored.stage();
            let is_waiting = stage == TaskStage::Pending && !self.in_doubt.is_held(id);
            if is_waiting || (stage == TaskStage::Assigned && is_on(Bug::PurgesAssigned)) {
                let record = stored.record();
                // An undo task is also spared if the task that it undoes is closing.
                let undoes_steps = record.options.undoes_step()
                    || self.undo.undone_by(id).is_some_and(|task| self.workflows.is_closing(task));
                if !record.options.has_steps()
                    && !undoes_steps
                    && purge.filter.accepts(record.submitted(), &record.spec().kind)
                {
                    selected.push(id);
                }
            }
        }

        // Cancel the selected tasks.
        let reason = kept_text(&purge.reason);
        let dependencies_before = self.plans.count_needs();
        let mut purged_count = 0;
        // If the search has used its whole budget, more records may follow.
        let mut next = last_visited.filter(|_| visited_count == PURGED_MAX);
        let mut last_purged = None;
        for id in selected {
            // Ending a task removes its dependencies. After too many of them, the rest is left to the next request,
            // which continues after `next`.
            if self.plans.has_removed_many(dependencies_before) {
                next = last_purged;
                break;
            }
            // `open` unpacks the record for a change. The line in its history belongs to no attempt, hence the zero.
            let record = self.records.open(id, None)?;
            record.note(step.time, 0, HistoryEvent::Cancelled);
            record.keep_for(Duration::ZERO);
            // The task was waiting, so there is no grant to end, and no process whose end must be awaited (`Over`).
            self.end(
                id,
                None,
                TaskState::Cancelled { reason: reason.clone(), at: step.time },
                Ender::Cluster(ProcessStatus::Over),
                step,
            );
            last_purged = Some(id);
            purged_count += 1;
        }
        Ok(Answer::Purged { count: purged_count, next })
    }

    /// Removes the records of the first done or cancelled tasks that meet the conditions, with their idempotency keys.
    pub(crate) fn remove_ended(&mut self, purge: &Purge) -> Result<Answer, Refused> {
        purge.filter.check()?;

        // Visit a limited number of records. If that limit is reached, more may follow after `next`.
        let later = self.records.range((Bound::Excluded(purge.after), Bound::Unbounded));
        let visited = later.take_while(|(id, _)| purge.before.is_none_or(|before| **id < before)).take(PURGED_MAX);
        let visited: Vec<_> = visited.collect();
        let next = visited.last().filter(|_| visited.len() == PURGED_MAX).map(|(id, _)| **id);

        // `may_remove` is false if a retention reason prevents this kind of removal, an operator's `CleanUp`.
        let ended =
            visited.iter().filter(|(_, stored)| matches!(stored.stage(), TaskStage::Done | TaskStage::Cancelled));
        let selected = ended.filter(|&&(&id, stored)| {
            let record = stored.record();
            purge.filter.accepts(record.submitted(), &record.spec().kind) && self.may_remove(id, Removal::CleanUp)
        });
        let selected: Vec<TaskId> = selected.map(|&(&id, _)| id).collect();
        for &id in &selected {
            self.remove(id, Removal::CleanUp);
        }
        Ok(Answer::Purged { count: selected.len() as u64, next })
    }

    /// Removes the records of the tasks in the list that are dead, unless they are in use.
    pub(crate) fn forget(&mut self, tasks: &[TaskId]) -> Result<Answer, Refused> {
        check_size(tasks.len(), MAX_FORGOTTEN)?;
        let mut count = 0;
        for &id in tasks {
            let is_dead = self.stage(id).is_some_and(TaskStage::is_dead);
            count += u64::from(is_dead && self.remove(id, Removal::Drop).is_some());
        }
        Ok(Answer::Count(count))
    }
}

/// The number of records that one command visits to remove waiting tasks. A longer command would delay heartbeats (F28
/// in `docs/internals/rules.md`).
const PURGED_MAX: usize = 1_024;
