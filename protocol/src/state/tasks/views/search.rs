//! Search for tasks by conditions, and the removal of waiting tasks.
//!
//! # Invariants
//!
//! * One answer visits a limited number of records, however many there are. It names the last one, and the next search
//!   continues there.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::mutants::{Bug, is_on};
use crate::state::bounds::{MAX_KIND, MAX_PAGE_BYTES, check_size, page_len};
use crate::state::tasks::Tasks;
use crate::state::tasks::features::stopping::Process;
use crate::state::tasks::life::attempts::Ender;
use crate::state::tasks::records::record::kept_text;
use crate::state::tasks::records::stored_task::StoredTask;
use crate::state::{Answer, HistoryEvent, Refused, Step, TaskStage, TaskState, TaskView};
use crate::types::{ClusterTime, TaskId};

/// Conditions for tasks. An empty filter accepts all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskFilter {
    /// Only tasks in one of these stages; an empty list means all.
    pub stages: Vec<TaskStage>,
    /// Only tasks of this kind.
    pub kind: Option<String>,
    /// Only tasks that were submitted at this time or later.
    pub since: Option<ClusterTime>,
}

/// The tasks among which a search looks, and its direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TaskRange {
    /// Tasks with greater ids than this, oldest first.
    After(TaskId),
    /// Tasks with smaller ids than this, newest first. `None` begins with the newest task.
    Before(Option<TaskId>),
}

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

impl TaskFilter {
    pub(in crate::state::tasks) fn check(&self) -> Result<(), Refused> {
        check_size(self.stages.len(), TaskStage::ALL.len())?;
        check_size(self.kind.as_ref().map_or(0, String::len), MAX_KIND)
    }

    /// Returns the first of these tasks that meet the conditions, in the direction of the range.
    pub(in crate::state::tasks) fn search<'a>(
        &self,
        mut records: impl DoubleEndedIterator<Item = (TaskId, &'a StoredTask)>,
        range: TaskRange,
        limit: u32,
    ) -> Answer {
        let (mut tasks, mut next, mut bytes) = (Vec::<TaskView>::new(), None, 0);
        let mut tenants = BTreeMap::new();
        for _ in 0..VISITED_MAX {
            let record = if matches!(range, TaskRange::After(_)) { records.next() } else { records.next_back() };
            let Some((id, stored)) = record else { return Answer::Found { tasks, tenants, next: None } };
            if !self.stages.is_empty() && !self.stages.contains(&stored.stage()) {
                next = Some(id);
                continue;
            }
            let record = stored.record();
            if self.since.is_some_and(|since| record.submitted() < since) && matches!(range, TaskRange::Before(_)) {
                // All remaining tasks are older.
                return Answer::Found { tasks, tenants, next: None };
            }
            if self.accepts(record.submitted(), &record.spec().kind) {
                bytes += record.shown_bytes();
                if tasks.len() >= page_len(limit) || (!tasks.is_empty() && bytes > MAX_PAGE_BYTES) {
                    break;
                }
                tasks.push(record.view());
                tenants.extend(record.tenant().map(|tenant| (id, tenant.to_owned())));
            }
            next = Some(id);
        }
        Answer::Found { tasks, tenants, next }
    }

    fn accepts(&self, submitted: ClusterTime, kind: &str) -> bool {
        self.since.is_none_or(|since| submitted >= since) && self.kind.as_ref().is_none_or(|wanted| wanted == kind)
    }
}

impl Tasks {
    /// Returns the first tasks of a range that meet the conditions. `next` is the last task that was visited if there
    /// may be more.
    pub(in crate::state) fn find(&self, filter: &TaskFilter, range: TaskRange, limit: u32) -> Answer {
        if let Err(refused) = filter.check() {
            return Answer::Refused(refused);
        }
        let bounds = match range {
            TaskRange::After(after) => (Bound::Excluded(after), Bound::Unbounded),
            TaskRange::Before(before) => (Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded)),
        };
        filter.search(self.visited(filter, bounds), range, limit)
    }

    /// Returns the task with this once key. A key that has outlived its record finds none.
    pub(in crate::state) fn find_by_key(&self, key: &str) -> Answer {
        let found = self.once.get(key).and_then(|&id| Some((id, self.records.get(&id)?)));
        TaskFilter::default().search(found.into_iter(), TaskRange::Before(None), 1)
    }

    /// Returns the tasks that a search has to visit. Assigned tasks are known by their workers, so that no search for them
    /// passes a long backlog.
    fn visited(
        &self,
        filter: &TaskFilter,
        bounds: (Bound<TaskId>, Bound<TaskId>),
    ) -> Box<dyn DoubleEndedIterator<Item = (TaskId, &StoredTask)> + '_> {
        if filter.stages != [TaskStage::Assigned] || self.counts.assigned > VISITED_MAX as u64 {
            return Box::new(self.records.range(bounds).map(|(&id, stored)| (id, stored)));
        }
        let mut held: Vec<TaskId> = self.held.values().flatten().copied().filter(|id| bounds.contains(id)).collect();
        held.sort_unstable();
        Box::new(held.into_iter().filter_map(|id| Some((id, self.records.get(&id)?))))
    }

    /// Cancels the first waiting tasks that meet the conditions, except for held ones, those with steps, which are
    /// half done, and the undo tasks of steps with their replays. Their records expire soon.
    pub(in crate::state) fn purge(&mut self, purge: &Purge, step: &mut Step<'_>) -> Result<Answer, Refused> {
        purge.filter.check()?;
        let end = purge.before.map_or(Bound::Unbounded, Bound::Excluded);
        if purge.before.is_some_and(|before| before.0 <= purge.after.0.saturating_add(1)) {
            return Ok(Answer::Purged { count: 0, next: None });
        }
        let visited = self.records.range((Bound::Excluded(purge.after), end)).take(PURGED_MAX);
        let (mut meant, mut last, mut count) = (Vec::new(), None, 0);
        for (&id, stored) in visited {
            last = Some(id);
            count += 1;
            let stage = stored.stage();
            let is_waiting = stage == TaskStage::Pending && !self.doubts.holds_back(id);
            if is_waiting || (stage == TaskStage::Assigned && is_on(Bug::PurgesAssigned)) {
                let record = stored.record();
                let undoes_steps = record.options.undoes_step()
                    || self.undo.undone_by(id).is_some_and(|task| self.workflows.is_closing(task));
                if !record.options.has_steps()
                    && !undoes_steps
                    && purge.filter.accepts(record.submitted(), &record.spec().kind)
                {
                    meant.push(id);
                }
            }
        }
        let reason = kept_text(&purge.reason);
        let (needs, mut purged, mut next) = (self.plans.count_needs(), 0, last.filter(|_| count == PURGED_MAX));
        let mut previous = None;
        for id in meant {
            if self.plans.has_removed_many(needs) {
                next = previous;
                break;
            }
            let record = self.live_record_mut(id)?;
            record.note(step.time, 0, HistoryEvent::Cancelled);
            record.keep_for(Duration::ZERO);
            self.end(
                id,
                None,
                TaskState::Cancelled { reason: reason.clone(), at: step.time },
                Ender::Cluster(Process::Over),
                step,
            );
            previous = Some(id);
            purged += 1;
        }
        Ok(Answer::Purged { count: purged, next })
    }

    /// Removes the records of the first done or cancelled tasks that meet the conditions, with their once keys.
    pub(in crate::state) fn remove_ended(&mut self, purge: &Purge) -> Result<Answer, Refused> {
        purge.filter.check()?;
        let later = self.records.range((Bound::Excluded(purge.after), Bound::Unbounded));
        let visited = later.take_while(|(id, _)| purge.before.is_none_or(|before| **id < before)).take(PURGED_MAX);
        let visited: Vec<_> = visited.collect();
        let next = visited.last().filter(|_| visited.len() == PURGED_MAX).map(|(id, _)| **id);
        let ended =
            visited.iter().filter(|(_, stored)| matches!(stored.stage(), TaskStage::Done | TaskStage::Cancelled));
        let meant = ended.filter_map(|&(&id, stored)| {
            let record = stored.record();
            let spec = record.spec();
            let is_needed = self.is_kept(id)
                || self.plans.has_followers(id)
                || self.marks_replay(&record)
                || self.workflows.is_failed_undo(id);
            Some((record.end()?, id)).filter(|_| !is_needed && purge.filter.accepts(record.submitted(), &spec.kind))
        });
        let meant: Vec<_> = meant.collect();
        for entry in &meant {
            self.ended.remove(entry);
            self.erase(entry.1);
        }
        Ok(Answer::Purged { count: meant.len() as u64, next })
    }
}

/// The number of records that one search visits. Those in another stage cost some nanoseconds each.
const VISITED_MAX: usize = 32_768;

/// The number of records that one command visits to remove waiting tasks. A longer step would delay heartbeats (F28).
const PURGED_MAX: usize = 1_024;
