//! The tasks that wait for their first attempt, by what they need from a worker.
//!
//! There is one queue for each distinct `Requirements`: the task type, the labels, the resources and so on. So one
//! check tells if a worker can run all tasks of a queue.
//!
//! The master places tasks from a copy of these queues. The copy shares its memory with the original, so it costs
//! nothing, and a new master can begin immediately, however many tasks wait.
//!
//! Tasks that wait for a start time or for other tasks are *held back*. They are in no queue, but the memory of their
//! future queues counts already. So their release needs no more quota than their submission did.
//!
//! The state makes the master's copy with the methods `with`, `with_jobs`, `with_plans` and `with_version`. They add
//! further facts that the master needs, in fields that stay empty in the original.
//!
//! The first methods keep the queues and their counters up to date. Most others are simple queries for the master,
//! except for `for_workers`, which finds the queues that the free workers can serve. A task's position in its queue is
//! a pair of its priority and its id.
//!
//! # Invariants
//!
//! * A queue contains exactly the pending tasks with its requirements that have had no attempt and are not held back.
//!   No queue is empty.
//! * Tasks of one queue are ordered by priority, then by age.
//! * `bytes` is the sum of [`Requirements::bytes`] over the requirements of all tasks, whether they are in a queue or
//!   held back.

mod blocked;
mod queue;
mod slot_bound;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use self::blocked::BlockedTasks;
pub use self::queue::{QueuePosition, TaskQueue};
use self::slot_bound::SlotBound;
use crate::tasks::features::limits::permits::{Contests, Permits};
use crate::tasks::features::plans::Plans;
use crate::tasks::records::record::Record;
use crate::types::{JobId, TaskId};
use crate::{Delivery, Depth, Pauses, Requirements, TaskSpec, WorkerOffer};

/// The queues of the tasks that wait for their first attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WaitingTasks {
    /// The queues by their requirements. The keys are in an `Arc` to make them cheap to clone: while the master has a
    /// copy of this map, each change clones one of its nodes.
    queues: OrdMap<Arc<Requirements>, TaskQueue>,
    /// The numbers of tasks that are held back, by requirements. No number is zero.
    held_back: OrdMap<Arc<Requirements>, u64>,
    /// The requirements of the queues of failure hooks, which are marked by the special depth `Depth::HOOK`.
    hooks: OrdSet<Arc<Requirements>>,
    /// The number of tasks in all queues.
    len: usize,
    /// The number of queues whose tasks ask for resources.
    with_resources: usize,
    /// The number of queues with a submitter or a tenant.
    with_tenant: usize,
    /// The number of tasks in the queues with resources and a time limit.
    with_time_limit: usize,
    bytes: u64,
    /// The paused kinds and drained workers. Only the master's copy has them.
    pauses: Pauses,
    /// The number of further members that may start, for each job that is limited or stopped. Only the master's copy
    /// has it.
    jobs: OrdMap<JobId, i64>,
    /// The tasks that are granted only to a worker with a free slot, and so cannot be prefetched: the at-most-once
    /// tasks (`at_most_once`), and the tasks with a deadline (`planned`) or with limits (`limited`).
    slot_bound: SlotBound,
    /// The tasks that have no permits because no worker can run them. Only the master's copy has them.
    blocked: BlockedTasks,
    /// The *contested* limits: a task has one of their permits but may find no worker, while another task that waits
    /// for the permit could start (see `permits/standby`). Only the master's copy has them.
    contests: Option<Arc<Contests>>,
}

impl WaitingTasks {
    /// Adds a task.
    pub(super) fn insert(&mut self, task: &Record) {
        let (requirements, position) = (task.requirements(), task.queue_position());
        // The memory of a queue counts once, whether its tasks are queued, held back, or both.
        let uncounted_bytes = if self.held_back.contains_key(&requirements) { 0 } else { requirements.bytes() };
        if requirements.depth == Depth::HOOK {
            self.hooks.insert(Arc::new(requirements.clone()));
        }
        let has_resources = !requirements.resources.is_empty();
        // `has_share` is true for tasks with a submitter or a tenant.
        let (has_tenant, time_limit) = (requirements.has_share(), requirements.time_limit(task.spec()));
        let queue = match self.queues.get_mut(&requirements) {
            Some(queue) => queue,
            None => self.queues.entry(Arc::new(requirements)).or_default(),
        };

        // No stored queue is empty, so an empty one was just created and must be counted.
        if queue.is_empty() {
            self.with_resources += usize::from(has_resources);
            self.bytes += uncounted_bytes;
            self.with_tenant += usize::from(has_tenant);
        }

        // Add the task, and count it unless it was in the queue already.
        let is_new = queue.insert(position, time_limit);
        self.len += usize::from(is_new);
        self.with_time_limit += usize::from(is_new && time_limit.is_some());
        if task.spec().delivery == Delivery::AtMostOnce {
            // Such a task is never prefetched. The second part of a position is the task's id.
            self.slot_bound.at_most_once.insert(position.1);
        }
    }

    /// Removes a task. Returns true if it was in its queue.
    pub(super) fn remove(&mut self, task: &Record) -> bool {
        let requirements = task.requirements();
        let Some(queue) = self.queues.get_mut(&requirements) else { return false };
        let (time_limit, was_there) = (queue.time_limit(task.queue_position()), queue.remove(task.queue_position()));
        self.with_time_limit -= usize::from(was_there && time_limit.is_some());
        self.len -= usize::from(was_there);
        if task.spec().delivery == Delivery::AtMostOnce {
            self.slot_bound.at_most_once.remove(&task.queue_position().1);
        }
        if queue.is_empty() {
            self.queues.remove(&requirements);
            if requirements.depth == Depth::HOOK {
                self.hooks.remove(&requirements);
            }
            self.with_resources -= usize::from(!requirements.resources.is_empty());
            self.with_tenant -= usize::from(requirements.has_share());
            self.bytes -= if self.held_back.contains_key(&requirements) { 0 } else { requirements.bytes() };
        }
        was_there
    }

    /// Takes a task out of its queue until it is released.
    pub(super) fn hold_back(&mut self, task: &Record) {
        // The task is counted as held back first, so that `remove` does not subtract the memory of its queue.
        *self.held_back.entry(Arc::new(task.requirements())).or_default() += 1;
        self.remove(task);
    }

    /// Adds a task that was held back to its queue.
    pub(super) fn release(&mut self, task: &Record) {
        self.insert(task);
        self.remove_held_back(task);
    }

    /// Removes a task that is held back.
    pub(super) fn remove_held_back(&mut self, task: &Record) {
        let requirements = task.requirements();
        let Some(count) = self.held_back.get_mut(&requirements) else { return };
        *count -= 1;
        if *count == 0 {
            self.held_back.remove(&requirements);
            self.bytes -= if self.queues.contains_key(&requirements) { 0 } else { requirements.bytes() };
        }
    }

    /// Returns true if a task in the queues asks for resources.
    pub fn has_resources(&self) -> bool {
        self.with_resources > 0
    }

    /// Returns true if a task in the queues has resources and a time limit.
    pub fn has_time_limits(&self) -> bool {
        self.with_time_limit > 0
    }

    /// Returns true if a task in the queues has a submitter or a tenant.
    pub fn has_tenants(&self) -> bool {
        self.with_tenant > 0
    }

    /// Returns true if a hook is in the queues.
    pub fn has_hooks(&self) -> bool {
        !self.hooks.is_empty()
    }

    /// Returns the queues of hooks.
    pub fn hooks(&self) -> impl Iterator<Item = (&Requirements, &TaskQueue)> {
        self.hooks.iter().map(|requirements| (&**requirements, &self.queues[requirements]))
    }

    /// Returns true if any task is held back.
    pub fn has_held_back(&self) -> bool {
        !self.held_back.is_empty()
    }

    /// Returns the number of tasks in all queues.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns true if no task waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the memory of all queues without their tasks, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the memory of the queues that these new tasks add, without the tasks, in bytes.
    pub(in crate::tasks) fn bytes_of_new<'a>(&self, specs: impl Iterator<Item = &'a TaskSpec>) -> u64 {
        let mut added = Vec::new();
        let mut last = None;
        for spec in specs {
            // Skip a task with the same requirements as the previous one, which is the usual case. Comparing the fields
            // from which the requirements are built is cheaper than building them.
            let parts = (&spec.kind, &spec.needs, spec.retries == 0);
            if last.replace(parts) == Some(parts) {
                continue;
            }
            let requirements = Requirements::of(spec);
            if !self.queues.contains_key(&requirements) && !self.held_back.contains_key(&requirements) {
                added.push(requirements);
            }
        }
        added.sort_unstable();
        added.dedup();
        added.iter().map(Requirements::bytes).sum()
    }

    /// Returns the ids of the tasks in all queues.
    #[inline]
    pub fn ids(&self) -> impl Iterator<Item = TaskId> {
        self.queues.values().flat_map(|queue| queue.iter()).map(|(_, task)| *task)
    }

    /// Returns the queues of the kinds that begin with the prefix.
    pub(in crate::tasks) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Requirements, &'a OrdSet<QueuePosition>)> {
        let later = self.queues.range::<_, Requirements>(Requirements::first_with((prefix, None))..);
        later
            .map(|(requirements, queue)| (&**requirements, &**queue))
            .take_while(move |(requirements, _)| requirements.kind.starts_with(prefix))
    }

    /// Returns the numbers of tasks that are held back, for the kinds that begin with the prefix.
    pub(in crate::tasks) fn held_back<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Requirements, u64)> {
        let later = self.held_back.range::<_, Requirements>(Requirements::first_with((prefix, None))..);
        later
            .map(|(requirements, count)| (&**requirements, *count))
            .take_while(move |(requirements, _)| requirements.kind.starts_with(prefix))
    }

    /// Returns the queue of the tasks with these requirements.
    #[must_use]
    pub fn queue(&self, requirements: &Requirements) -> Option<&TaskQueue> {
        self.queues.get(requirements)
    }

    /// Adds the paused kinds and drained workers, for the master.
    #[must_use]
    pub(crate) fn with(self, pauses: Pauses) -> Self {
        Self { pauses, ..self }
    }

    /// Adds the number of further members that each job may start, for the master.
    pub(in crate::tasks) fn with_jobs(self, jobs: OrdMap<JobId, i64>) -> Self {
        Self { jobs, ..self }
    }

    /// Adds the limits and the deadlines of tasks, for the master.
    pub(in crate::tasks) fn with_plans(mut self, plans: &Plans, permits: &Permits) -> Self {
        (self.slot_bound.planned, self.slot_bound.limited) = (plans.conditions(), permits.tasks());
        self.contests = permits.contests();
        self
    }

    /// Returns the ready tasks whose permits other tasks may be able to use, if there are any.
    pub fn contested(&self) -> Option<impl Iterator<Item = TaskId>> {
        self.contests.as_deref().map(Contests::tasks)
    }

    /// Returns the priority of a task if the next free permits of its limits are reserved for it (see
    /// `permits/reservations`).
    pub fn priority_of_reservation(&self, id: TaskId) -> Option<i32> {
        let (contests, task) = (self.contests.as_ref()?, self.slot_bound.limited.get(&id)?);
        contests.is_next(id, &task.names).then_some(task.priority)
    }

    /// Returns true if the grant of a task counts as its start, so that it needs a free slot and cannot be prefetched.
    pub fn is_slot_bound(&self, task: TaskId) -> bool {
        self.slot_bound.contains(task)
    }

    /// Returns the number of further members of a job that may start. It is negative if more members are running than
    /// the job allows.
    pub fn room_of(&self, job: JobId) -> i64 {
        self.jobs.get(&job).copied().unwrap_or(i64::MAX)
    }

    /// Returns true unless tasks with these requirements belong to a job that lets no further member start.
    #[must_use]
    pub fn may_start(&self, requirements: &Requirements) -> bool {
        requirements.job.is_none_or(|job| self.room_of(job) > 0)
    }

    /// Returns the paused kinds and drained workers.
    #[must_use]
    pub fn pauses(&self) -> &Pauses {
        &self.pauses
    }

    /// Returns one set of requirements for each combination of kind and first label among the queues. The master uses
    /// them to choose the workers whose offers it passes to [`Self::for_workers`]. Returns nothing if there are so few
    /// queues that all are visited, whatever the workers offer.
    pub fn searched_requirements(&self) -> impl Iterator<Item = &Requirements> {
        let seek = move |from: Requirements| {
            self.queues.range::<_, Requirements>(from..).next().map(|(requirements, _)| &**requirements)
        };
        Requirements::searched(self.queues.len(), seek)
    }

    /// Returns all queues whose tasks workers with these offers can run, and perhaps others. The queues of paused kinds
    /// are left out.
    ///
    /// If there are many queues, a queue is visited only if one of the workers runs its kind and has its *first label*,
    /// the required label whose name sorts first. So queues that no worker can serve cost nothing. If very many tenants
    /// have such queues, only a limited number of tenants is visited, starting at `tenant` (see
    /// [`Requirements::visit`]).
    #[must_use]
    pub fn for_workers<'a>(
        &'a self,
        offers: impl Iterator<Item = &'a WorkerOffer>,
        tenant: &str,
    ) -> Vec<(&'a Requirements, &'a TaskQueue)> {
        if self.queues.len() <= Requirements::VISITED_MAX {
            let mut all = Vec::with_capacity(self.queues.len());
            all.extend(self.queues.iter().map(|(requirements, queue)| (&**requirements, queue)));
            all.retain(|(requirements, _)| !self.pauses.is_paused(&requirements.kind));
            return all;
        }

        // List the *beginnings* that the workers offer: the pairs of a task type and a label. The map is sorted by task
        // type and first label, so the queues that start with one such pair are adjacent.
        let beginnings = Requirements::beginnings(offers).into_iter().filter(|(kind, _)| !self.pauses.is_paused(kind));

        // `visit` walks the queues with one beginning. It does not know this map, so it takes a function that lists the
        // queues from a given key on. For each queue, that function yields its key, and the value that `visit` should
        // return for it.
        let queues_from = move |requirements: Requirements| {
            self.queues
                .range::<_, Requirements>(requirements..)
                .map(|(requirements, queue)| (&**requirements, (&**requirements, queue)))
        };
        // Only a limited number of queues is visited, so the queues of jobs that are at their limits are skipped first.
        let startable_from = move |requirements: Requirements| {
            queues_from(requirements).filter(move |(requirements, _)| self.may_start(requirements))
        };
        beginnings.flat_map(|beginning| Requirements::visit(beginning, tenant, startable_from)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BTreeSet;

    use super::*;
    use crate::PackedOptions;
    use crate::types::{ClusterTime, Revision};

    fn record(spec: &TaskSpec, id: TaskId) -> Record {
        Record::new(id, spec, PackedOptions::default(), Revision(1), ClusterTime(1))
    }

    fn spec(kind: &str, needs: &[(&str, &str)]) -> TaskSpec {
        let needs = needs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        TaskSpec { needs, ..TaskSpec::new(kind, "") }
    }

    #[test]
    fn no_worker_needs_the_trace_of_a_task() {
        assert_eq!(
            Requirements::of(&spec("a", &[(crate::migration::TRACE_LABEL, "00-1-2-01")])),
            Requirements::of(&spec("a", &[]))
        );
    }

    #[test]
    fn among_many_queues_those_that_a_worker_can_serve_are_found() {
        let mut waiting = WaitingTasks::default();
        let mut specs: Vec<TaskSpec> = (0..1_000).map(|zone| spec("a", &[("zone", &format!("far{zone}"))])).collect();
        let fitting = [
            spec("a", &[]),
            TaskSpec { retries: 0, ..spec("a", &[]) },
            spec("b", &[("gpu", "1")]),
            spec("b", &[("gpu", "1"), ("zone", "near")]),
            spec("a", &[("name", "n1"), ("zone", "near")]),
            spec("a", &[("zone", "near")]),
        ];
        specs.extend(fitting.clone());
        specs.extend([spec("c", &[]), spec("a", &[("gpu", "1"), ("zone", "far7")]), spec("a", &[("gpu", "2")])]);
        for (place, spec) in specs.iter().enumerate() {
            waiting.insert(&record(spec, TaskId(place as u64)));
        }
        let labels = [("zone", "near"), ("gpu", "1")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let kinds = ["a", "b"].map(str::to_owned);
        let offer = WorkerOffer {
            label: "n1".into(),
            slots: 1,
            kinds: kinds.into(),
            labels: labels.into(),
            ..WorkerOffer::default()
        };
        let visited = waiting.for_workers([&offer, &offer].into_iter(), "");
        assert!(visited.len() < 10, "{} queues were visited", visited.len());
        let found: BTreeSet<Requirements> = visited
            .into_iter()
            .map(|(requirements, _)| requirements.clone())
            .filter(|requirements| requirements.is_met_by(&offer))
            .collect();
        assert_eq!(found, fitting.iter().map(Requirements::of).collect());
    }

    #[test]
    fn very_many_tenants_are_visited_in_parts_and_none_is_left_out() {
        let mut waiting = WaitingTasks::default();
        for number in 0..1_000 {
            for kind in ["a", "b"] {
                let mut spec = spec(kind, &[("gpu", "1")]);
                spec.needs.insert(crate::migration::TENANT_LABEL.into(), format!("t{number:03}"));
                waiting.insert(&record(&spec, TaskId(number)));
            }
        }
        let (kinds, labels) = (["a", "b"].map(str::to_owned), [("gpu".to_owned(), "1".to_owned())]);
        let offer = WorkerOffer { slots: 1, kinds: kinds.into(), labels: labels.into(), ..WorkerOffer::default() };
        let (mut tenant, mut seen) = (String::new(), BTreeSet::new());
        for _ in 0..2 + 1_000 / (Requirements::TENANTS_VISITED - 1) {
            let visited = waiting.for_workers([&offer].into_iter(), &tenant);
            assert_eq!(visited.len(), 2 * Requirements::TENANTS_VISITED);
            seen.extend(visited.iter().map(|(requirements, _)| (*requirements).clone()));
            tenant.clone_from(&visited[Requirements::TENANTS_VISITED - 1].0.tenant);
        }
        assert_eq!(seen.len(), 2_000);
    }

    #[test]
    fn an_empty_queue_is_removed_and_the_number_of_tasks_is_right() {
        let mut waiting = WaitingTasks::default();
        let (first, second) = (spec("a", &[]), TaskSpec { priority: 1, ..spec("a", &[]) });
        waiting.insert(&record(&first, TaskId(1)));
        waiting.insert(&record(&second, TaskId(2)));
        waiting.insert(&record(&second, TaskId(2)));
        assert_eq!(waiting.queue(&Requirements::of(&first)).unwrap().get_min(), Some(&(Reverse(1), TaskId(2))));
        waiting.remove(&record(&first, TaskId(2)));
        assert_eq!(waiting.len(), 2, "a task with another priority has another position");
        waiting.remove(&record(&first, TaskId(1)));
        waiting.remove(&record(&second, TaskId(2)));
        assert_eq!(waiting, WaitingTasks::default());
    }

    #[test]
    fn a_task_that_is_held_back_counts_like_one_in_its_queue() {
        let mut waiting = WaitingTasks::default();
        let spec = spec("a", &[("zone", "near")]);
        waiting.insert(&record(&spec, TaskId(1)));
        let bytes = waiting.bytes();
        waiting.hold_back(&record(&spec, TaskId(1)));
        assert_eq!((waiting.len(), waiting.bytes(), waiting.bytes_of_new([&spec].into_iter())), (0, bytes, 0));
        waiting.insert(&record(&spec, TaskId(2)));
        assert_eq!((waiting.len(), waiting.bytes()), (1, bytes));
        waiting.release(&record(&spec, TaskId(1)));
        assert_eq!((waiting.len(), waiting.bytes()), (2, bytes));
        waiting.hold_back(&record(&spec, TaskId(1)));
        waiting.remove(&record(&spec, TaskId(2)));
        assert_eq!(waiting.bytes(), bytes);
        waiting.remove_held_back(&record(&spec, TaskId(1)));
        assert_eq!(waiting, WaitingTasks::default());
    }
}
