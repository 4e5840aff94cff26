//! The order of the tasks that wait for permits: tenants take turns, and old tasks move up.
//!
//! Each limit has a queue of the tasks that wait for its permits. A task waits in the queues of all its
//! limits, whose names are `task.names`, until it is *admitted*, which means that it gets its permits. All queues must
//! have the same order, or two tasks could wait for each other. So a task gets one position for all its queues when it
//! joins them. This is its [`QueueOrder`], which consists of a priority and a number called its *turn*.
//!
//! # Tenants take turns (`next_order`)
//!
//! Suppose that tenant A has 1,000 tasks in a queue, with the turns 7 to 1,006, and tenant B adds its first task. That
//! task should not wait for all of A's. So a new task's turn is one more than the turn of the first task in the queue,
//! or of its own tenant's last task if that is greater. B's task gets turn 8, and A's next task gets turn 1,007.
//!
//! # Old tasks move up (`move_up_overtaken`)
//!
//! A steady stream of tasks with a high priority would starve the others. So in one of [`AGED_EVERY`] admissions, on
//! average, the oldest task that the admitted one has overtaken gets the admitted task's priority, and turn 0.
//!
//! # The indexes
//!
//! Both functions search sorted sets in `Permits`. `queues` has the queues of all limits, as pairs of a limit's name
//! and a position. `turns` has the waiting tasks by limit, tenant and position. `get_next` and `get_prev` return the
//! nearest element of a whole set, which may belong to another limit or priority, so each search checks its result.
//!
//! # Invariants
//!
//! * The position of a task does not change while the task is in a queue.
//! * A task from before `Rules::orders_queues_by_tenant` has no [`QueueOrder`]. It comes before the other tasks of its
//!   priority, oldest first.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::{LimitedTask, PermitStage, Permits};
use crate::bounds::{AGED_EVERY, PRIORITIES_MAX};
use crate::digest::{Tag, fingerprint};
use crate::types::TaskId;

/// The position of a task in the queues of its limits: its priority and its turn. The stored name for this is `Seat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename = "Seat")]
pub(crate) struct QueueOrder {
    /// The priority of the task, or a higher one if the task is old.
    priority: i32,
    turn: u64,
}

/// The key by which a task is sorted in all queues: the highest priority first, then the lowest turn, then the oldest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct QueuePosition {
    pub(super) priority: Reverse<i32>,
    turn: u64,
    pub(super) task: TaskId,
}

/// The type of the index `turns`: the waiting tasks by limit, tenant and position. This includes the tasks that must
/// first wait for another task with the same `one_per` key, which lets only one of its tasks run at a time.
pub(super) type TenantQueues = OrdSet<(Arc<str>, Arc<str>, QueuePosition)>;

impl QueueOrder {
    /// Returns the foremost position, which comes before all turns of this priority.
    pub(in crate::tasks) fn first(priority: i32) -> Self {
        Self { priority, turn: 0 }
    }
}

impl QueuePosition {
    /// Returns the position before all tasks with this priority.
    pub(super) fn before(priority: i32) -> Self {
        Self { priority: Reverse(priority), turn: 0, task: TaskId(0) }
    }

    /// Returns the position after all tasks with this priority.
    pub(super) fn after(priority: i32) -> Self {
        Self { priority: Reverse(priority), turn: u64::MAX, task: TaskId(u64::MAX) }
    }

    /// Returns true if the position comes before all turns. A task gets this position when it moves up for its age
    /// (`move_up_overtaken`), or when its limits reserve a permit for it (the *reservation* in `next_order`).
    pub(super) fn is_foremost(self) -> bool {
        self.turn == 0
    }
}

impl LimitedTask {
    pub(super) fn position(&self, task: TaskId) -> QueuePosition {
        let QueueOrder { priority, turn } = self.order.unwrap_or(QueueOrder::first(self.priority));
        QueuePosition { priority: Reverse(priority), turn, task }
    }
}

impl Permits {
    /// Returns the position for a task that joins the queues. A task that has waited in the queues before does not wait
    /// behind its tenant's other tasks again.
    pub(super) fn next_order(&self, id: TaskId, task: &LimitedTask, previous_stage: PermitStage) -> Option<QueueOrder> {
        // Every task gets a provisional `QueueOrder` when it is submitted, except in old logs. A task from that version
        // never gets one.
        task.order?;
        let priority = task.priority;
        // A task that has missed its chance to start, for example because its permits were gone when it found a worker,
        // has a *reservation*: its limits reserve a permit for it. It takes the foremost position.
        if self.has_reservation(id, task) {
            return Some(QueueOrder::first(priority));
        }

        // Turn 0 is the foremost position. The search begins at turn 1, so that a task does not derive its turn from a
        // task in that special position.
        let lowest_turn = u64::from(self.rules.moves_stalled_tasks());
        let begin = QueuePosition { turn: lowest_turn, ..QueuePosition::before(priority) };

        // Find the first task with this priority, the *front*, at each of the task's limits.
        //
        // The tasks on *standby* are searched, too. Such a task was admitted, found no worker, and has left its permits
        // to others. Until it finds one, the tasks with the same limits and workers are kept out of `queues`, but keep
        // their turns. If only `queues` were searched, it could look empty, and new tasks would start again at turn 1
        // and overtake all of those tasks.
        let fronts_in = |index| task.names.iter().filter_map(move |name| first_from(index, name, begin));
        let fronts = fronts_in(&self.queues).chain(fronts_in(&self.standby.by_limit));

        // The last task of the same tenant and priority at each limit.
        let last_of_tenant = task.names.iter().filter_map(|name| {
            let end = (name.clone(), task.tenant.clone(), QueuePosition::after(priority));
            let (limit, tenant, last) = self.turns.get_prev(&end)?;
            Some(*last).filter(|last| limit == name && *tenant == task.tenant && last.priority.0 == priority)
        });

        let turn = match previous_stage {
            // The task has had its turn before. It returns for its next attempt (`Later`), or was admitted but has not
            // started. It joins the earliest front.
            PermitStage::Later(_) | PermitStage::Admitted | PermitStage::Standby => {
                fronts.map(|front| front.turn).min().unwrap_or(lowest_turn)
            }
            // In all other stages, the task is new, was set aside or paused, or changes its priority while it waits or
            // runs. It goes behind all fronts, and behind its tenant's last tasks.
            _ => fronts.chain(last_of_tenant).map(|other| other.turn).max().unwrap_or(0).saturating_add(1),
        };
        Some(QueueOrder { priority, turn })
    }

    /// Gives a task another priority, and a position among the tasks with that priority. It keeps its stage and its
    /// permits.
    pub(in crate::tasks) fn set_priority(&mut self, id: TaskId, priority: i32) {
        let Some(old) = self.tasks.get(&id).cloned() else { return };
        // Take the task out of all indexes under its old position, and add it again under the new one. It can be in any
        // stage, so leaving the queues is not enough. `leave_stage` and `enter_stage` update the queues or the permit
        // counts, depending on the stage. `set_indexed` removes (`false`) or adds (`true`) its entries in the indexes
        // of admitted and paused tasks, and of jobs.
        self.set_indexed(id, &old, old.stage, false);
        self.leave_stage(id, &old, old.stage);
        let order = self.next_order(id, &LimitedTask { priority, ..LimitedTask::clone(&old) }, old.stage);
        if let Some(task) = self.edit(id, |task| (task.priority, task.order) = (priority, order)) {
            self.set_indexed(id, &task, task.stage, true);
            self.enter_stage(id, &task);
        }
    }

    /// Adds a waiting task to `turns`, once for each of its limits, or removes it.
    pub(super) fn note_turn(&mut self, id: TaskId, task: &LimitedTask, is_queued: bool) {
        for name in task.names.iter().filter(|_| task.order.is_some()) {
            let entry = (name.clone(), task.tenant.clone(), task.position(id));
            if is_queued {
                self.turns.insert(entry);
            } else {
                self.turns.remove(&entry);
            }
        }
    }

    /// For some admissions, moves up the oldest task that the admitted task has overtaken because of its priority.
    pub(super) fn move_up_overtaken(&mut self, id: TaskId, admitted: &LimitedTask) {
        // The hash of the id selects the admissions. Unlike a counter, it needs no field in the state, and unlike the
        // id itself, it has no pattern that a workload could miss every time.
        if admitted.order.is_none() || !fingerprint(Tag::Aging, &id).is_multiple_of(u64::from(AGED_EVERY)) {
            return;
        }

        // Find the oldest among the first tasks of the lower priorities. It was overtaken only if it is older than the
        // admitted task, which means that its id is smaller.
        let priority = admitted.priority;
        let fronts = admitted.names.iter().flat_map(|name| self.fronts_below(name, priority));
        let Some(oldest) = fronts.map(|front| front.task).min().filter(|oldest| *oldest < id) else { return };
        let Some(task) = self.tasks.get(&oldest).filter(|task| task.order.is_some()).cloned() else { return };

        // A position must not change within a queue, so the task leaves its queues and joins them again. It was found
        // in a queue, so unlike in `set_priority`, no other stage needs to be handled.
        self.stop_waiting(oldest, &task);
        if let Some(task) = self.edit(oldest, |task| task.order = Some(QueueOrder::first(priority))) {
            self.start_waiting(oldest, &task);
        }
    }

    /// Returns the first task of each priority below `priority` in the queue of a limit, beginning with the lowest
    /// priority. It visits at most `PRIORITIES_MAX` of them.
    fn fronts_below<'a>(&'a self, name: &'a Arc<str>, priority: i32) -> impl Iterator<Item = QueuePosition> + 'a {
        // The queue has the highest priority first, so this walks backwards from its end, one priority at a time. The
        // closure returns the priority of the last task before `end`, as long as that is below `priority`.
        let priority_before = move |end: QueuePosition| {
            let (queue, last) = self.queues.get_prev(&(name.clone(), end))?;
            Some(last.priority.0).filter(|found| queue == name && *found < priority)
        };
        let lowest = priority_before(QueuePosition::after(i32::MIN));
        let priorities = std::iter::successors(lowest, move |&lower| priority_before(QueuePosition::before(lower)));
        priorities
            .take(PRIORITIES_MAX)
            .filter_map(move |lower| first_from(&self.queues, name, QueuePosition::before(lower)))
    }
}

/// Returns the first task of a queue from this position on, if it has the same priority.
fn first_from(
    queues: &OrdSet<(Arc<str>, QueuePosition)>,
    name: &Arc<str>,
    begin: QueuePosition,
) -> Option<QueuePosition> {
    let (queue, first) = queues.get_next(&(name.clone(), begin))?;
    Some(*first).filter(|first| queue == name && first.priority == begin.priority)
}
