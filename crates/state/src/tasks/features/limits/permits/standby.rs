//! Standby: a task that has its permits but finds no worker leaves them to other tasks.
//!
//! A task that names limits first waits in the queue of each limit. It is then *admitted*:
//! it has its permits, and waits for a worker. Suppose that an admitted GPU task has the only permit of the limit
//! `api`, but all GPUs are busy. A CPU task in the queue could start immediately, and should get the permit meanwhile:
//!
//! 1. `review_contest` marks `api` as **contested**: it has no spare permit, and its admitted and waiting tasks do not
//!    all need the same workers. The master reads the contested limits from `Contests`.
//! 2. The master finds no worker for the GPU task, and passes over it. `put_on_standby` puts it on **standby**: it
//!    keeps its concurrency key (`one_per`), its position in the master's queue and its reserved resources, but no
//!    permit.
//! 3. When a GPU is free, the master grants the task. In `end_standby`, it takes free permits, or else the permits of
//!    the last admitted tasks, unless those have a higher priority. These tasks are *recalled* to the queues.
//! 4. If it gets no permits, the grant is refused, and the task goes to the front of its queues. It also tries to
//!    *reserve* its limits, so that each keeps a permit for it (see `reservations`). With these reservations, it is not
//!    passed over again. The master reserves the resources for it, so that it can use its next permits immediately.
//!
//! A task's `names` are the names of its limits, and its `need` says which workers can run it. Similar tasks, with the
//! same limits and the same need, form a *lane*. While a task is on standby, its lane is *closed*: the other tasks of
//! the lane stay out of the queues, because they would find no worker either.
//!
//! A `QueuePosition` identifies a task, and sorts in the order of the queues. Most indexes are
//! sorted sets of pairs of a limit's name and a position. In such an index, `queue` returns the tasks of one limit, and
//! `first` the first of them. `recalls.by_limit` has the admitted tasks in this form. `recalls.by_need` has the
//! admitted tasks and the tasks on standby, by need and id.
//!
//! # Invariants
//!
//! * Every index is derived from the tasks, the limits and the reservations.

use std::sync::Arc;

use imbl::OrdSet;

use super::queue_order::QueuePosition;
use super::queues::{first, queue};
use super::recall::set_membership;
use super::reservations::Reservations;
use super::{LimitAccount, LimitedTask, PermitStage, Permits};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, TaskId};

/// The tasks on standby, and the limits at which further tasks may be put on standby.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Standby {
    /// The tasks on standby, by limit.
    pub(super) by_limit: OrdSet<(Arc<str>, QueuePosition)>,
    /// The names of the contested limits.
    contested: OrdSet<Arc<str>>,
}

/// The master's view of the contested and the reserved limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::tasks) struct Contests {
    /// The contested limits.
    limits: OrdSet<Arc<str>>,
    /// The admitted tasks, by limit.
    admitted: OrdSet<(Arc<str>, QueuePosition)>,
    /// For each reserved limit, the task that has the reservation.
    reservations: Reservations,
    /// The tasks that wait for permits, by limit.
    queues: OrdSet<(Arc<str>, QueuePosition)>,
    /// The limits whose rate is used up or nearly so, by the end of their window.
    used_up: OrdSet<(ClusterTime, Arc<str>)>,
}

impl Contests {
    /// Returns the tasks that the master passes over if it has no worker for them. A task may occur several times.
    pub(in crate::tasks) fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.limits
            .iter()
            .flat_map(|name| without_reservation(&self.admitted, &self.reservations, name))
            .map(|position| position.task)
    }

    /// Returns true if a task gets the next free permits, so that the master should keep resources for it. It must have
    /// a reservation and be first in that queue. It must not wait for a rate limit, because that wait can last a day.
    pub(in crate::tasks) fn is_next(&self, id: TaskId, names: &[Arc<str>]) -> bool {
        let is_first_in_queue = |name: &Arc<str>| first(&self.queues, name).is_some_and(|head| head.task == id);
        names.iter().any(|name| self.reservations.get(name) == Some(&id) && is_first_in_queue(name))
            && !self.used_up.iter().any(|(_, name)| names.contains(name))
    }
}

impl Permits {
    /// Returns a cheap copy of the contested and the reserved limits, if there are any.
    pub(in crate::tasks) fn contests(&self) -> Option<Arc<Contests>> {
        let (contested, reservations) = (&self.standby.contested, &self.reservations);
        let has_any = !contested.is_empty() || !reservations.is_empty();
        has_any.then(|| {
            let (admitted, queues, used_up) =
                (self.recalls.by_limit.clone(), self.queues.clone(), self.used_up.clone());
            Arc::new(Contests {
                limits: contested.clone(),
                admitted,
                reservations: reservations.clone(),
                queues,
                used_up,
            })
        })
    }

    pub(in crate::tasks) fn is_on_standby(&self, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| task.stage == PermitStage::Standby)
    }

    /// Puts a task on standby, if it is admitted and has no reservation.
    pub(in crate::tasks) fn put_on_standby(&mut self, id: TaskId) {
        if self
            .tasks
            .get(&id)
            .is_some_and(|task| task.stage == PermitStage::Admitted && !self.has_reservation(id, task))
        {
            self.move_to(id, PermitStage::Standby);
        }
    }

    /// Admits a task on standby that has found a worker. Returns the tasks that join the queues again: the tasks that
    /// lose their permits to it or, if it gets no permits, the task itself and some similar ones.
    pub(in crate::tasks) fn end_standby(&mut self, id: TaskId) -> Vec<TaskId> {
        let task = self.tasks[&id].clone();
        let position = task.position(id);
        let may_start = task.names.iter().all(|name| self.is_available(name, position));
        if !may_start && !is_on(Bug::StandbyNeedsNoPermit) {
            // Step 4: `enqueue` puts the task back into its queues. It returns alone if it can reserve its limits.
            // Otherwise, similar tasks return with it.
            let refused = if self.reserve_permits(id) { vec![id] } else { self.with_similar_tasks(id, &task) };
            for &id in &refused {
                self.enqueue(id);
            }
            return refused;
        }

        // Step 3: at each limit without a spare permit, an admitted task returns its permits and joins the queue again.
        let mut recalled = Vec::new();
        for name in &task.names {
            if let Some(other) = self.task_to_displace(name, position) {
                self.enqueue(other);
                recalled.push(other);
            }
        }
        self.move_to(id, PermitStage::Admitted);
        recalled
    }

    /// Returns a task on standby, and similar younger tasks that would get the same worker next. Each of them would
    /// cost another refused grant.
    fn with_similar_tasks(&self, id: TaskId, task: &LimitedTask) -> Vec<TaskId> {
        let is_alike = |it: &LimitedTask| {
            it.stage == PermitStage::Standby && (&it.names, it.priority) == (&task.names, task.priority)
        };
        let same_need = self.recalls.by_need.range((task.need.clone(), id)..=(task.need.clone(), TaskId(u64::MAX)));
        same_need.take(REFUSED_MAX).map(|(_, id)| *id).filter(|id| is_alike(&self.tasks[id])).collect()
    }

    /// Adds a task to the indexes of the tasks on standby, or removes it.
    pub(super) fn set_standby(&mut self, id: TaskId, task: &LimitedTask, is_on_standby: bool) {
        let position = task.position(id);
        // While the task is on standby, it keeps its `one_per` key in use, and its lane is closed.
        self.set_busy(id, task, is_on_standby);
        self.set_lane_standby(position, is_on_standby);
        for name in &task.names {
            set_membership(&mut self.standby.by_limit, &(name.clone(), position), is_on_standby);
        }
    }

    /// Records whether a limit is contested.
    pub(super) fn review_contest(&mut self, name: &Arc<str>) {
        // `queued` counts the tasks that have a permit and still wait for a worker.
        let has_admitted = self.accounts.get(name).is_some_and(|account| account.queued > 0);
        let is_contested = has_admitted && !self.has_spare(name) && self.has_rivals(name);
        set_membership(&mut self.standby.contested, name, is_contested);
    }

    /// Returns true if a task in the queue of a limit may find a worker although an admitted task finds none. That is
    /// so if they belong to different lanes. It is enough to look at the first and the last admitted task, because the
    /// others take their places as they start.
    fn has_rivals(&self, name: &Arc<str>) -> bool {
        // There are no rivals unless one task can be passed over and another one waits in the queue.
        let Some((first_admitted, _)) = self.admitted_without_reservation(name).next().zip(first(&self.queues, name))
        else {
            return false;
        };
        let lane = self.lane_of(first_admitted);
        // `heads` has one waiting task of each lane that is not closed. If there are two, one differs from `lane`.
        let mut others = self.lanes.heads(name).take(2).chain(self.admitted_without_reservation(name).next_back());
        // Some tasks have no lane, such as a retry, which may avoid certain workers. Any task is a rival of these.
        lane.is_none() || others.any(|other| self.lane_of(other) != lane)
    }

    /// Returns true if a limit has a permit for a task on standby, at least after a recall.
    fn is_available(&self, name: &Arc<str>, standby: QueuePosition) -> bool {
        // Compute the limit's counts as they would be after the recall, which frees one permit or none.
        let (account, freed) = (self.accounts[name], u64::from(self.task_to_displace(name, standby).is_some()));
        let after_recall = LimitAccount { taken: account.taken - freed, queued: account.queued - freed, ..account };
        // If the first task in the queue is gathering the permits of several limits (a collector), the limit keeps one
        // permit for it. The task on standby needs one in addition.
        after_recall.has_room_for(self.kept_for_collector(name) + 1)
    }

    /// Returns the admitted task that must give its permit to a task on standby, if the limit has no spare one. That is
    /// the last admitted task without a reservation, unless its priority is higher.
    fn task_to_displace(&self, name: &Arc<str>, standby: QueuePosition) -> Option<TaskId> {
        let last = self.admitted_without_reservation(name).next_back()?;
        // `priority` is wrapped in `Reverse`, so `.0` is the plain priority.
        (last.priority.0 <= standby.priority.0 && !self.has_spare(name)).then_some(last.task)
    }

    fn admitted_without_reservation(&self, name: &Arc<str>) -> impl DoubleEndedIterator<Item = QueuePosition> {
        without_reservation(&self.recalls.by_limit, &self.reservations, name)
    }
}

/// Returns the admitted tasks of a limit that have no reservation, in the order of its queue.
fn without_reservation(
    admitted: &OrdSet<(Arc<str>, QueuePosition)>,
    reservations: &Reservations,
    name: &Arc<str>,
) -> impl DoubleEndedIterator<Item = QueuePosition> {
    let reserved_for = reservations.get(name).copied();
    queue(admitted, name).filter(move |position| Some(position.task) != reserved_for)
}

/// The number of tasks that one refused grant sends back to the queues, at most.
const REFUSED_MAX: usize = 64;
