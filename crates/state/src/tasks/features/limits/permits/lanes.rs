//! Lanes: groups of tasks that wait for their first attempt, name the same limits, and can use the same workers.
//!
//! Suppose that 10,000 GPU tasks and one CPU task wait for the limit `api`, and all GPUs are busy. The first GPU task
//! gets a permit, finds no worker, and is put on `standby`, which means that it returns the permit while it waits. The
//! other GPU tasks would fare no better, so their lane is *closed*, and the CPU task is next.
//!
//! A lane is therefore a second queue in front of the limit's own queue for permits. In the example, the queue of `api`
//! has two tasks at first: the CPU task, and the first GPU task, which is the *head* of its lane. The other 9,999 wait
//! in the lane. A closed lane has no task in the queue. So one step removes any number of tasks without a worker from
//! the queues, and one step brings them back.
//!
//! The parent module reports each task with `set_waiting` and `set_lane_standby`. Both call `change_lane`, which
//! replaces the lane's head if necessary. A `position` is a task's sort key in the queues, and contains its id. Each
//! index here is a sorted set of pairs, in which `first` finds the first position of one lane, and `queue` all
//! positions of a limit.
//!
//! # Invariants
//!
//! * Every index is derived from the tasks.
//! * An open lane does not change the order in which tasks get their permits. All its tasks have the same priority and
//!   job, so whatever holds back its head, such as a job that is at its concurrency limit, would hold back the others,
//!   too.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdSet;

use super::queue_order::QueuePosition;
use super::queues::{first, queue};
use super::recall::set_membership;
use super::{LimitedTask, Permits};
use crate::types::{JobId, TaskId};
use crate::{Depth, Requirements};

/// The tasks of all lanes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lanes {
    /// The tasks that wait for permits, and not for their `one_per` key.
    waiting: OrdSet<(Arc<PermitLane>, QueuePosition)>,
    /// The tasks that have returned their permits to wait for a worker. Each of them closes its lane.
    on_standby: OrdSet<(Arc<PermitLane>, QueuePosition)>,
    /// The first tasks of the open lanes, and the waiting tasks without a lane, by limit.
    heads: OrdSet<(Arc<str>, QueuePosition)>,
}

/// The facts that the tasks of a lane share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PermitLane {
    /// The names of their limits.
    names: Vec<Arc<str>>,
    job: Option<JobId>,
    priority: i32,
    first_try: FirstTry,
    /// Their requirements for a worker.
    need: Arc<Requirements>,
    /// The submitter and the tenant matter, because each tenant of each submitter avoids the workers on which its own
    /// tasks fail.
    submitter: Arc<str>,
    tenant: Arc<str>,
}

/// The further facts by which the master chooses a worker for a first attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FirstTry {
    /// The task's nesting level: a child is one level deeper than its parent.
    pub(super) depth: Depth,
    /// True if the task has no retries, so that it avoids workers that may be faulty.
    pub(super) is_last_try: bool,
    pub(super) time_limit: Option<Duration>,
}

impl LimitedTask {
    /// Returns the task's lane. A task has none after an attempt, because it may then avoid certain workers. It also
    /// has none in the foremost position, which a task gets when it is moved ahead of all tasks of its priority.
    pub(super) fn lane(&self, position: QueuePosition) -> Option<Arc<PermitLane>> {
        let Self { job, priority, .. } = *self;
        let first_try = self.first_try.filter(|_| !self.names.is_empty() && !position.is_foremost())?;
        let (names, need, tenant) = (self.names.clone(), self.need.clone(), self.tenant.clone());
        Some(Arc::new(PermitLane { names, job, priority, first_try, need, submitter: self.submitter.clone(), tenant }))
    }
}

impl Lanes {
    pub(super) fn is_closed(&self, lane: &Arc<PermitLane>) -> bool {
        first(&self.on_standby, lane).is_some()
    }

    /// Returns one task of each open lane that waits for a limit.
    pub(super) fn heads(&self, name: &Arc<str>) -> impl Iterator<Item = QueuePosition> {
        queue(&self.heads, name)
    }

    fn head(&self, lane: &Arc<PermitLane>) -> Option<QueuePosition> {
        first(&self.waiting, lane).filter(|_| !self.is_closed(lane))
    }

    /// Returns an equal lane that is already stored, if there is one, so that the waiting tasks share its memory.
    fn shared(&self, lane: &Arc<PermitLane>) -> Arc<PermitLane> {
        // No position comes before the highest priority, so this finds the lane's first entry, if it has one.
        let next = self.waiting.get_next(&(lane.clone(), QueuePosition::before(i32::MAX)));
        next.map(|(known, _)| known).filter(|known| *known == lane).unwrap_or(lane).clone()
    }
}

impl Permits {
    /// Records the new depth of a task that waits for its first attempt.
    pub(in crate::tasks) fn set_depth(&mut self, id: TaskId, depth: Depth) {
        let Some(task) = self.tasks.get(&id).cloned() else { return };
        // The depth is part of the lane, so take the task out of the indexes, change it, and add it again.
        self.leave_stage(id, &task, task.stage);
        if let Some(task) = self.edit(id, |task| task.first_try.iter_mut().for_each(|it| it.depth = depth)) {
            self.enter_stage(id, &task);
        }
    }

    /// Records whether a task waits for the permits of its limits.
    pub(super) fn set_waiting(&mut self, position: QueuePosition, is_waiting: bool) {
        // A task without a lane stands in the queues for itself.
        let Some(lane) = self.lane_of(position) else { return self.set_head(position, is_waiting) };
        let entry = (self.lanes.shared(&lane), position);
        self.change_lane(&lane, |lanes| set_membership(&mut lanes.waiting, &entry, is_waiting));
    }

    /// Records whether a task is on standby. A lane is closed while any of its tasks is.
    pub(super) fn set_lane_standby(&mut self, position: QueuePosition, is_on_standby: bool) {
        let Some(lane) = self.lane_of(position) else { return };
        self.change_lane(&lane, |lanes| {
            set_membership(&mut lanes.on_standby, &(lane.clone(), position), is_on_standby)
        });
    }

    pub(super) fn lane_of(&self, position: QueuePosition) -> Option<Arc<PermitLane>> {
        self.tasks.get(&position.task)?.lane(position)
    }

    /// Applies a change to a lane, and then updates which of its tasks represents it in the queues.
    fn change_lane(&mut self, lane: &Arc<PermitLane>, change: impl FnOnce(&mut Lanes)) {
        let before = self.lanes.head(lane);
        change(&mut self.lanes);
        let after = self.lanes.head(lane);
        if before != after {
            before.into_iter().for_each(|position| self.set_head(position, false));
            after.into_iter().for_each(|position| self.set_head(position, true));
        }
    }

    /// Puts a task into the queues of its limits or takes it out, and updates the index `heads`. On its way into the
    /// queues, it passes `set_at_gate`, which holds it back while its job is at its concurrency limit.
    fn set_head(&mut self, position: QueuePosition, is_head: bool) {
        self.set_at_gate(position, is_head);
        let Some(task) = self.tasks.get(&position.task).cloned() else { return };
        for name in &task.names {
            set_membership(&mut self.lanes.heads, &(name.clone(), position), is_head);
            // The heads decide whether the limit is *contested*: whether a task from another lane could use a permit
            // whose holder finds no worker.
            self.review_contest(name);
        }
    }
}
