//! Earmarks: reservations of a worker's resources for a waiting task, so that smaller tasks cannot starve it.
//!
//! Suppose that a task needs 8 CPUs, and a worker with 8 CPUs is running a stream of tasks with 1 CPU each. Without an
//! earmark, the next small task would take each CPU that becomes free. With it, the large task *collects* the CPUs
//! until it has all 8.
//!
//! A task collects its resources in a fixed order: devices, then memory, then CPUs. It keeps the resources that it has
//! collected, and the free part of the first resource that it still lacks. So a task that waits for a GPU keeps no CPU
//! idle.
//!
//! The attempts on the chosen worker may never end. So a task may earmark one more worker in each *period* of its wait.
//! Period 0 is the first 10 minutes after its first earmark, period 1 lasts until minute 20, period 2 until minute 40,
//! and so on.
//!
//! `Earmarks` is the table of all earmarks. Most are added during a *placement*, the pass in which the master assigns
//! ready tasks to workers. The methods of `ClusterView` tell at which workers an earmark is useful, and
//! `review_earmarks` periodically removes the useless ones. Earmarks exist only in the master's memory. The next master
//! creates them again before it lets a task overtake.
//!
//! # Waiting parents
//!
//! Now suppose that 2 of the 8 CPUs belong to a *waiting parent*, an attempt that keeps its resources while it waits
//! for its children. The large task is then *behind parents*. If it kept the other 6 CPUs, the children could not run,
//! and the parent would never end. So its earmark is *weak*: it blocks only tasks that have no parent, such as further
//! parents.
//!
//! # Tasks under limits
//!
//! A task that names a limit normally takes its permits first, and only then waits for a worker. It can have an earmark
//! without permits in two cases:
//!
//! * It is behind parents at every worker, and has returned its permits because the children may need them. It is then
//!   in no queue and no placement sees it, so `review_earmarks` chooses a worker for it.
//! * It found a worker while other tasks had the permits, and now has a *reservation*: its limits reserve their next
//!   permits for it. Its earmark keeps the resources free until then. This earmark is weak, too.
//!
//! # Invariants
//!
//! * The earmarks of a worker are served in their order, so they never wait for each other in a cycle.
//! * An earmark ends when its task is granted, or soon after the task becomes unable to start at that worker.
//! * The waiting periods of a task count from its first earmark, even if that earmark has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::backfill::{Earmark, ResourceForecast};
use crate::master::candidates::ClusterView;
use crate::master::filter::ResourceHolders;
use crate::master::machine::Master;
use crate::master::offer_index::OfferGroup;
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, JobId, NodeId, TaskId};
use tenure_state::{Requirements, Resources};

/// All earmarks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct Earmarks {
    /// True if `spare_resources` counts the earmarked resources as usable by other tasks. A task with a time limit may
    /// borrow them while the earmark's own task still waits for the rest. So the master sets this when it sees the
    /// first task with a time limit. Until then, leaving these resources out saves useless searches.
    pub(in crate::master) are_spare: bool,
    /// The earmarks of each worker, in their order.
    by_worker: BTreeMap<NodeId, Vec<Earmark>>,
    by_task: BTreeMap<TaskId, TaskEarmarks>,
    /// The tasks in `by_task` that are members of jobs.
    by_job: BTreeSet<(JobId, TaskId)>,
}

/// A task that has made an earmark and still waits, with the workers of its earmarks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct TaskEarmarks {
    task: WaitingTask,
    /// The time of its first earmark.
    since: ClusterTime,
    /// The workers of its present earmarks.
    nodes: Vec<NodeId>,
}

/// A task that has found no worker with enough free resources.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::master) struct WaitingTask {
    pub(in crate::master) id: TaskId,
    pub(in crate::master) priority: i32,
    pub(in crate::master) requirements: Requirements,
}

impl Earmarks {
    /// Adds an earmark for a task at a worker. `kept` are the resources that it reserves from the start.
    pub(in crate::master) fn insert(&mut self, node: NodeId, task: WaitingTask, kept: Resources, now: ClusterTime) {
        let TaskEarmarks { task, nodes, .. } =
            self.by_task.entry(task.id).or_insert(TaskEarmarks { task, since: now, nodes: Vec::new() });
        nodes.push(node);
        self.by_worker.entry(node).or_default().push(Earmark::new(task.id, kept));
        self.by_job.extend(task.requirements.job.map(|job| (job, task.id)));
    }

    /// Records whether a task still waits for the permits of its limits, which makes its earmarks weak.
    pub(in crate::master) fn set_lacks_permits(&mut self, task: TaskId, lacks_permits: bool) {
        for node in self.by_task.get(&task).into_iter().flat_map(|entry| &entry.nodes) {
            let own = self.by_worker.get_mut(node).into_iter().flatten().filter(|it| it.task == task);
            own.for_each(|earmark| earmark.lacks_permits = lacks_permits);
        }
    }

    fn lacks_permits(&self, task: TaskId) -> bool {
        self.workers_of(task).iter().flat_map(|&node| self.at(node)).any(|it| it.task == task && it.lacks_permits)
    }

    /// Ends the earmark of a task at one worker.
    pub(in crate::master) fn remove_at(&mut self, node: NodeId, task: TaskId) {
        if let Some(entry) = self.by_task.get_mut(&task) {
            entry.nodes.retain(|other| *other != node);
        }
        let earmarks = self.by_worker.entry(node).or_default();
        earmarks.retain(|other| other.task != task);
        if earmarks.is_empty() {
            self.by_worker.remove(&node);
        }
    }

    /// Ends the earmarks of a task, and returns their workers.
    pub(in crate::master) fn remove(&mut self, id: TaskId) -> Vec<NodeId> {
        let Some(TaskEarmarks { task, nodes, .. }) = self.by_task.remove(&id) else { return Vec::new() };
        if let Some(job) = task.requirements.job {
            self.by_job.remove(&(job, id));
        }
        nodes.iter().for_each(|&node| self.remove_at(node, id));
        nodes
    }

    /// Returns the members of a job that have made an earmark.
    pub(super) fn of_job(&self, job: JobId) -> impl Iterator<Item = &WaitingTask> {
        self.by_job.range((job, TaskId(0))..=(job, TaskId(u64::MAX))).map(|(_, id)| &self.by_task[id].task)
    }

    /// Returns true if a worker has an earmark.
    pub(in crate::master) fn has(&self, node: NodeId) -> bool {
        self.by_worker.contains_key(&node)
    }

    /// Recomputes the earmarks of a worker after its attempts or its offer have changed. Each earmark is served from
    /// what the earlier ones leave. `forecast` has the resources in use and the times at which they become free, and
    /// `resource_holders` describes the attempts that hold them.
    pub(in crate::master) fn update(
        &mut self,
        node: NodeId,
        forecast: &ResourceForecast<'_>,
        resource_holders: &ResourceHolders<'_>,
    ) {
        let Some(earmarks) = self.by_worker.get_mut(&node) else { return };
        for index in 0..earmarks.len() {
            let (earlier, rest) = earmarks.split_at_mut(index);
            // The margin is the memory and the devices that the task must leave for the children of waiting parents.
            let wanted = resource_holders.with_margin(&self.by_task[&rest[0].task].task.requirements);
            rest[0].update(&wanted.resources, earlier, forecast);
        }
    }

    /// Returns the part of a worker's free resources that other tasks may be able to use. Unless `are_spare` is set,
    /// that excludes the amounts that the earmarks withhold.
    pub(in crate::master) fn spare_resources(&self, node: NodeId, mut free: Resources) -> Resources {
        self.at(node).filter(|_| !self.are_spare).for_each(|earmark| earmark.withhold(&mut free));
        free
    }

    /// Returns the first task that has collected its resources at a worker.
    pub(in crate::master) fn complete(&self, node: NodeId) -> Option<&WaitingTask> {
        self.at(node).find(|earmark| earmark.is_complete).map(|earmark| self.task_of(earmark))
    }

    /// Returns the earmarks that apply at this time. A weak earmark is suspended in every second period, because a
    /// waiting parent may depend on a task that the earmark blocks, and that would be a deadlock.
    pub(in crate::master) fn in_force(&self, node: NodeId, now: ClusterTime) -> impl Iterator<Item = &Earmark> {
        let period_of = move |task| period(now.since(self.by_task[&task].since));
        self.at(node).filter(move |it| !it.is_weak || period_of(it.task).is_multiple_of(2))
    }

    pub(in crate::master) fn task_of(&self, earmark: &Earmark) -> &WaitingTask {
        &self.by_task[&earmark.task].task
    }

    /// Returns the workers that keep resources for a task.
    pub(in crate::master) fn workers_of(&self, task: TaskId) -> &[NodeId] {
        self.by_task.get(&task).map_or(&[], |entry| &entry.nodes)
    }

    fn at(&self, node: NodeId) -> impl Iterator<Item = &Earmark> {
        self.by_worker.get(&node).into_iter().flatten()
    }

    /// Returns true if a task may earmark this worker. The attempts on its other workers may never end, so it gets
    /// one more in each period.
    pub(super) fn may_add(&self, task: TaskId, node: NodeId, now: ClusterTime) -> bool {
        self.by_task.get(&task).is_none_or(|TaskEarmarks { since, nodes, .. }| {
            !nodes.contains(&node) && nodes.len() <= period(now.since(*since))
        })
    }
}

impl ClusterView<'_> {
    /// Returns true if a task with these requirements can start at this worker once enough attempts have ended there.
    pub(in crate::master) fn can_collect(&self, node: NodeId, requirements: &Requirements) -> bool {
        let offer = self.workers.offers().offer(node);
        offer.is_some_and(|offer| requirements.is_met_by(offer))
            // A worker is ruled out if it has declined such a task, and another suitable worker has not.
            && !self.is_ruled_out(node, requirements)
            // A worker with waiting parents limits its tasks at each nesting depth. If it accepts no further task at
            // this depth, an earmark would only block the children of these parents.
            && self.workers[&node].has_room_at_depth(requirements)
    }

    /// Returns true if a task with these requirements can start at some worker, even if no waiting parent ends.
    pub(super) fn can_collect_anywhere(&self, requirements: &Requirements) -> bool {
        // `narrowest` is the smallest indexed group of workers that includes all suitable ones.
        let mut nodes = self.workers.offers().narrowest(requirements).into_iter().flat_map(OfferGroup::workers);
        nodes.any(|node| self.can_collect(node, requirements) && !self.is_behind_parents(node, requirements))
    }

    /// Returns true if the task cannot get its resources at this worker before a waiting parent has ended there.
    fn is_behind_parents(&self, node: NodeId, requirements: &Requirements) -> bool {
        self.workers.offers().offer(node).is_some_and(|offer| {
            let wanted = ResourceHolders::new(offer, &self.workers[&node].ledger).with_margin(requirements);
            offer.needs_parents_to_end(&wanted.resources)
        })
    }

    /// Returns new earmarks for the tasks that have given their permits back because of waiting parents.
    fn earmarks_without_permits(&self) -> Vec<(NodeId, WaitingTask)> {
        // `blocked` returns such tasks, but only the first of those with the same requirements.
        let mut blocked = self.live_tasks.blocked().filter(|_| !is_on(Bug::EarmarksOnlyWithPermits)).peekable();
        if blocked.peek().is_none() {
            return Vec::new();
        }

        // Each task gets the first worker with waiting parents at which it may collect its resources.
        let (offers, earmarks) = (self.workers.offers(), self.workers.earmarks());
        let has_parents = |node: &NodeId| offers.offer(*node).is_some_and(|offer| !offer.held_by_parents.is_empty());
        let with_parents: Vec<NodeId> = offers.all().workers().filter(has_parents).collect();
        let earmark = |task: WaitingTask| {
            let is_useful = |&node: &NodeId| {
                self.can_collect(node, &task.requirements) && earmarks.may_add(task.id, node, self.now)
            };
            Some((with_parents.iter().copied().find(is_useful)?, task))
        };
        blocked.filter_map(earmark).collect()
    }
}

impl Master {
    /// Ends the earmarks whose tasks could not use them. Also creates earmarks for the tasks that have returned their
    /// permits, which no placement sees.
    pub(in crate::master) fn review_earmarks(&mut self, now: ClusterTime) {
        let (cluster, job_room) = (self.cluster_view(now), self.live_tasks.job_room());

        // A task with a reservation keeps its earmark until it gets its permits. `priority_of_reservation` is `None`
        // for any other task.
        let has_reservation = |WaitingTask { id, requirements, .. }: &WaitingTask| {
            cluster.live_tasks.unattempted().priority_of_reservation(*id).is_some()
                && cluster.workers.earmarks().lacks_permits(*id)
                && !cluster.live_tasks.pauses().is_paused(&requirements.kind)
        };
        // `may_earmark` is true for a task that is ready or has returned its permits, unless its kind is paused. The
        // task's job, if it has one, must also be allowed to start a further member.
        let may_start = |task: &WaitingTask| {
            (cluster.live_tasks.may_earmark(task) || has_reservation(task)) && job_room.has(task.requirements.job)
        };

        // A task that may not start loses all its earmarks. Any other task loses those at which it cannot collect its
        // resources.
        let (mut cannot_start, mut unusable) = (Vec::new(), Vec::new());
        for TaskEarmarks { task, nodes, .. } in cluster.workers.earmarks().by_task.values() {
            if may_start(task) {
                unusable.extend(
                    nodes
                        .iter()
                        .filter(|&&node| !cluster.can_collect(node, &task.requirements))
                        .map(|&node| (node, task.id)),
                );
            } else {
                cannot_start.push(task.id);
            }
        }

        // Find workers for the tasks that have returned their permits.
        let mut new = cluster.earmarks_without_permits();
        new.retain(|(_, task)| may_start(task));

        // Apply the decisions. An earmark may have ended, or a weak one may be suspended for a new period. Other tasks
        // may then fit, so ask for a placement.
        self.needs_placement |= !self.workers.earmarks().by_task.is_empty();
        for task in cannot_start {
            self.workers.end_earmarks(task);
        }
        unusable.into_iter().for_each(|(node, task)| self.workers.end_earmark(node, task));
        new.into_iter().for_each(|(node, task)| self.workers.earmark(node, task, Resources::default()));
    }
}

/// Returns the number of periods that a task has waited since its first earmark. Each further period doubles the total
/// wait.
fn period(waited: Duration) -> usize {
    (waited.as_secs() / FIRST_PERIOD.as_secs()).checked_ilog2().map_or(0, |doublings| doublings as usize + 1)
}

const FIRST_PERIOD: Duration = Duration::from_mins(10);
