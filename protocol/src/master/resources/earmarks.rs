//! Earmarks: resources of a worker that are kept for a waiting task, so that smaller ones cannot starve it.
//!
//! A task collects its resources in one order: devices, then memory, then processors. It keeps those that it has, and
//! the free part of the first that it lacks. So a task that waits for a GPU keeps no processor idle (M4).
//!
//! An earmark is **behind parents** if waiting parents hold what it lacks. Their children must run, so it then holds up
//! only tasks of the top depth, such as further parents (M5).
//!
//! Earmarks exist only in the master's memory. The next master makes them again before it lets a task overtake.
//!
//! # Invariants
//!
//! * The earmarks of a worker are served in their order, so they never wait for each other in a cycle.
//! * An earmark ends with the grant of its task, or soon after the task could no longer start at that worker.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::master::candidates::Ground;
use crate::master::depths::DepthRoom;
use crate::master::machine::Master;
use crate::mutants::{Bug, is_on};
use crate::state::{Need, Resources, WorkerOffer};
use crate::types::{ClusterTime, NodeId, TaskId};

/// All earmarks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct Earmarks {
    /// The tasks of each worker, in the order of their earmarks.
    by_worker: BTreeMap<NodeId, Vec<WaitingTask>>,
    /// The time of each task's first earmark, and its workers.
    by_task: BTreeMap<TaskId, (ClusterTime, Vec<NodeId>)>,
}

/// A ready task that has found no room.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::master) struct WaitingTask {
    pub(in crate::master) id: TaskId,
    pub(in crate::master) priority: i32,
    pub(in crate::master) need: Need,
}

impl Earmarks {
    pub(in crate::master) fn insert(&mut self, node: NodeId, task: WaitingTask, now: ClusterTime) {
        self.by_task.entry(task.id).or_insert((now, Vec::new())).1.push(node);
        self.by_worker.entry(node).or_default().push(task);
    }

    /// Ends the earmarks of a task, and returns their workers.
    pub(in crate::master) fn remove(&mut self, task: TaskId) -> Vec<NodeId> {
        let (_, nodes) = self.by_task.remove(&task).unwrap_or_default();
        for &node in &nodes {
            let tasks = self.by_worker.entry(node).or_default();
            tasks.retain(|other| other.id != task);
            if tasks.is_empty() {
                self.by_worker.remove(&node);
            }
        }
        nodes
    }

    /// Returns true if a worker has an earmark.
    pub(in crate::master) fn has(&self, node: NodeId) -> bool {
        self.by_worker.contains_key(&node)
    }

    /// Returns the spare part of a worker's free resources, and the first task that has collected all of its own.
    pub(in crate::master) fn divide(
        &self,
        node: NodeId,
        offer: &WorkerOffer,
        used: &Resources,
    ) -> (Resources, Option<&WaitingTask>) {
        let (mut free, mut complete) = (offer.free_beside(used), None);
        for task in self.at(node).filter(|task| !offer.needs_parents_to_end(&task.need.resources)) {
            complete = complete.or(free.covers(&task.need.resources).then_some(task));
            free = spare_beside(free, &task.need.resources);
        }
        (free, complete)
    }

    /// Returns the amounts of the earmarks behind parents that hold at this time. A parent may need any task, so such an
    /// earmark is suspended in every second period.
    pub(in crate::master) fn behind_parents(
        &self,
        node: NodeId,
        offer: &WorkerOffer,
        now: ClusterTime,
    ) -> Vec<&Resources> {
        let holding = self.at(node).filter(|task| period(now.since(self.by_task[&task.id].0)).is_multiple_of(2));
        holding.map(|task| &task.need.resources).filter(|asked| offer.needs_parents_to_end(asked)).collect()
    }

    fn at(&self, node: NodeId) -> impl Iterator<Item = &WaitingTask> {
        self.by_worker.get(&node).into_iter().flatten()
    }

    /// Returns true if a task may earmark this worker. The attempts on its other workers may never end, so it gets
    /// one more in each period.
    pub(super) fn may_add(&self, task: TaskId, node: NodeId, now: ClusterTime) -> bool {
        self.by_task
            .get(&task)
            .is_none_or(|(since, nodes)| !nodes.contains(&node) && nodes.len() <= period(now.since(*since)))
    }
}

impl Ground<'_> {
    /// Returns true if such a task can start at a worker after attempts have ended there.
    pub(in crate::master) fn can_collect(&self, node: NodeId, need: &Need) -> bool {
        let offer = self.workers.offers().offer(node);
        offer.is_some_and(|offer| need.is_met_by(offer))
            && DepthRoom::of(&self.workers[&node]).is_none_or(|room| !room.closed().contains(need.depth))
    }
}

impl Master {
    /// Ends the earmarks whose tasks could not use them.
    pub(in crate::master) fn review_earmarks(&mut self, now: ClusterTime) {
        let ground = self.ground(now);
        let useless = ground.workers.earmarks().by_worker.iter().flat_map(|(&node, tasks)| {
            tasks.iter().filter(move |task| !ground.live_tasks.may_start(task) || !ground.can_collect(node, &task.need))
        });
        for task in useless.map(|task| task.id).collect::<Vec<_>>() {
            self.has_news |= self.workers.end_earmarks(task);
        }
        // A period may have ended.
        self.has_news |= !self.workers.earmarks().by_task.is_empty();
    }
}

/// Returns the resources that others may use while a task collects those that it has asked for.
pub(in crate::master) fn spare_beside(mut free: Resources, asked: &Resources) -> Resources {
    let mut kept = asked.clone();
    if !free.covers_devices(asked) && !is_on(Bug::EarmarksEverything) {
        (kept.memory, kept.cpus) = (0, 0);
    } else if free.memory < asked.memory {
        kept.cpus = 0;
    }
    free -= &kept;
    free
}

/// Returns the number of periods that a task has waited since its first earmark. Each one doubles its wait.
fn period(waited: Duration) -> usize {
    (waited.as_secs() / FIRST_PERIOD.as_secs()).checked_ilog2().map_or(0, |doublings| doublings as usize + 1)
}

const FIRST_PERIOD: Duration = Duration::from_secs(600);
