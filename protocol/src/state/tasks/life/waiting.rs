//! The tasks that wait for their first attempt, by what they need from a worker.
//!
//! The master places tasks from a copy of these queues. The copy shares its memory with the original, so it costs
//! nothing, and a new master begins at once, however many tasks wait.
//!
//! Tasks that their plan holds back are in no queue, but the memory of their queues counts already. So their release
//! takes no more room than their submission.
//!
//! # Invariants
//!
//! * A queue contains exactly the pending tasks with its need that have had no attempt and are not held back. No queue
//!   is empty.
//! * Tasks of one queue are ordered by priority, then by age.
//! * `bytes` is the sum of [`Need::bytes`] over the needs of all tasks, whether they are in a queue or held back.

mod blocked;
mod queue;
mod slot_bound;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};

use self::blocked::BlockedTasks;
pub use self::queue::{Place, Queue};
use self::slot_bound::SlotBound;
use crate::state::bounds::{LABEL_BYTES, MAX_KIND, QUEUE_BYTES};
use crate::state::compat::split_labels;
use crate::state::compat::{OWN_LABELS, PackedOptions, label_group};
use crate::state::tasks::features::limits::permits::{Contests, Permits};
use crate::state::tasks::features::plans::Plans;
use crate::state::tasks::records::record::Record;
use crate::state::{Delivery, Depth, Pauses, Resources, TaskDefinition, TaskSpec, WorkerOffer};
use crate::types::{JobId, TaskId};
use crate::version::Version;
use crate::waits::Unfit;

/// The needs of a task: a worker with the handler of its kind, labels and resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Need {
    /// The task kind.
    pub kind: String,
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The [rounded](Resources::rounded) resources.
    pub resources: Resources,
    /// True if the next failure is the last one. Such a task does not go to a worker that may be faulty.
    pub is_last_try: bool,
    /// The depth of the task. Each depth has its own queues, so that the master finds children behind many parents.
    pub depth: Depth,
    /// The tenant of the task, or an empty text. No worker needs it. It is a late field, so that the queues of all
    /// tenants are side by side.
    pub tenant: String,
    /// The job of the task. Each job has its own queues, so that the master can pass over one that is at its limit.
    /// The job of a step has no limit, and there can be very many. So its members share their queues.
    pub job: Option<JobId>,
}

/// The first part of a need: the kind and the first label, if there is one.
pub type Beginning<'a> = (&'a str, Option<(&'a str, &'a str)>);

/// The queues of the tasks that wait for their first attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WaitingTasks {
    /// The needs are shared, because each change copies a node of these maps while the master has the old one.
    queues: OrdMap<Arc<Need>, Queue>,
    /// The numbers of tasks that are held back, by need. No number is zero.
    held_back: OrdMap<Arc<Need>, u64>,
    /// The needs of the queues of hooks.
    hooks: OrdSet<Arc<Need>>,
    len: usize,
    /// The number of queues whose tasks ask for resources.
    with_resources: usize,
    /// The number of queues with a tenant.
    with_tenant: usize,
    /// The number of tasks in the queues with resources and a time limit.
    with_time_limit: usize,
    bytes: u64,
    /// The orders to start no attempts. Only the master's copy has them.
    pauses: Pauses,
    /// The room of the jobs that have a limit or a stop. Only the master's copy has it.
    jobs: OrdMap<JobId, i64>,
    /// The version of the cluster. Only the master's copy has it.
    version: Version,
    slot_bound: SlotBound,
    /// The tasks without permits whose need is blocked. Only the master's copy has them.
    blocked: BlockedTasks,
    /// The contested limits. Only the master's copy has them.
    contests: Option<Arc<Contests>>,
}

impl Need {
    /// The number of queues up to which all of them are visited, whatever their tasks need.
    pub const VISITED_MAX: usize = 64;

    /// The greatest number of tenants that are visited at a time, if there are many queues.
    pub const TENANTS_VISITED: usize = 64;

    /// Returns what a new task needs.
    #[must_use]
    pub fn of(spec: &TaskSpec) -> Self {
        let (kind, is_last_try) = (spec.kind.clone(), spec.retries == 0);
        if spec.needs.is_empty() {
            return Self { kind, is_last_try, ..Self::default() };
        }
        Self::new(kind, spec.needs.clone(), is_last_try)
    }

    /// Returns what a task with this kind and these [needs](TaskSpec::needs) needs.
    #[must_use]
    pub fn new(kind: String, needs: BTreeMap<String, String>, is_last_try: bool) -> Self {
        let (labels, tenant) = split_labels(needs);
        Self { kind, labels, is_last_try, tenant, ..Self::default() }
    }

    /// Returns the same need for this tenant, if there is one.
    #[must_use]
    pub fn for_tenant(self, tenant: Option<&str>) -> Self {
        match tenant {
            Some(tenant) => Self { tenant: tenant.to_owned(), ..self },
            None => self,
        }
    }

    /// Returns the same need for the tenant, the job, the depth and the resources in these options.
    #[must_use]
    pub fn with_options(mut self, options: &PackedOptions) -> Self {
        if options.is_empty() {
            return self;
        }
        self.resources = options.resources().unwrap_or_default();
        self.job = options.job().filter(|_| !options.is_child()).map(|job| job.id);
        self.depth = options.depth();
        self.for_tenant(options.tenant())
    }

    /// Returns the need that a task will have when it is recorded.
    pub(in crate::state::tasks) fn of_definition(TaskDefinition { spec, options, .. }: &TaskDefinition) -> Self {
        Self::of(spec).with_options(&PackedOptions::from(options.clone()))
    }

    /// Returns true if the needs differ only in the tenant and the job, if at all.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (&self.resources, &self.kind, &self.labels, self.is_last_try, self.depth)
            == (&other.resources, &other.kind, &other.labels, other.is_last_try, other.depth)
    }

    /// Returns the time limit of a task with this need, if it has resources. Only then does it affect the placement.
    pub(crate) fn time_limit(&self, spec: &TaskSpec) -> Option<Duration> {
        Some(spec.timeout).filter(|limit| !limit.is_zero() && !self.resources.is_empty())
    }

    /// Returns the memory of a queue with this need, without its tasks, in bytes.
    pub(in crate::state::tasks) fn bytes(&self) -> u64 {
        let label = |(name, value): (&String, &String)| LABEL_BYTES + (name.len() + value.len()) as u64;
        let labels = self.labels.iter().map(label).sum::<u64>();
        QUEUE_BYTES + (self.kind.len() + self.tenant.len()) as u64 + labels + self.resources.bytes()
    }

    /// Returns true if a worker with this offer may run such a task.
    #[must_use]
    pub fn is_met_by(&self, offer: &WorkerOffer) -> bool {
        self.check(offer).is_ok()
    }

    /// Refuses an offer with which a worker can never run such a task.
    pub(crate) fn check(&self, offer: &WorkerOffer) -> Result<(), Unfit> {
        Unfit::KIND.unless(offer.kinds.contains(&self.kind))?;
        Unfit::LABEL.unless(self.labels.iter().all(|(name, value)| offer.has_label(name, value)))?;
        Unfit::TOO_SMALL.unless(offer.resources.covers(&self.resources))
    }

    /// Returns the labels under which a search finds a worker with this offer. A label may occur twice.
    pub(crate) fn offered_labels(offer: &WorkerOffer) -> impl Iterator<Item = (&str, &str)> {
        offer.labels.iter().map(label_group).chain([("name", offer.label.as_str()), OWN_LABELS])
    }

    /// Returns labels that are among the [`Self::offered_labels`] of every worker that meets this need.
    pub(crate) fn searched_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter().map(label_group)
    }

    /// Returns one need for each kind and first label in a sorted list of `len` entries, or none if the list is so short
    /// that all entries are visited. `seek` returns the first need of the list from a given one on.
    pub(crate) fn searched<'a>(len: usize, seek: impl Fn(Self) -> Option<&'a Self>) -> impl Iterator<Item = &'a Self> {
        let first = if len > Self::VISITED_MAX { seek(Self::default()) } else { None };
        std::iter::successors(first, move |need| {
            let next_label = need.labels.first_key_value().map(|(name, value)| (name.clone(), format!("{value}\0")));
            seek(Self { kind: need.kind.clone(), labels: [next_label.unwrap_or_default()].into(), ..Self::default() })
        })
    }

    /// Returns the beginnings of all needs that workers with these offers can meet.
    pub fn beginnings<'a>(offers: impl Iterator<Item = &'a WorkerOffer>) -> BTreeSet<Beginning<'a>> {
        let mut beginnings = BTreeSet::new();
        for offer in offers {
            let firsts: Vec<_> = Self::offered_labels(offer).map(Some).chain([None]).collect();
            for kind in &offer.kinds {
                beginnings.extend(firsts.iter().map(|&first| (kind.as_str(), first)));
            }
        }
        beginnings
    }

    /// Returns the first need with this beginning, in their order.
    #[must_use]
    pub fn first_with((kind, label): Beginning<'_>) -> Self {
        let labels = label.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { kind: kind.to_owned(), labels, ..Self::default() }
    }

    /// Returns true if this need has this beginning.
    #[must_use]
    pub fn begins_with(&self, (kind, label): Beginning<'_>) -> bool {
        let first = self.labels.first_key_value().map(label_group);
        self.kind == kind && first == label
    }

    /// Returns the entries of a sorted list whose needs have this beginning. `list` returns the entries from a need on.
    ///
    /// Of needs that are [alike](Self::is_like), those of at most [`Self::TENANTS_VISITED`] tenants are returned. They
    /// begin with this tenant, and continue with the first one after the last. A need can have several entries.
    pub fn visit<'a, T, I: Iterator<Item = (&'a Self, T)>>(
        beginning: Beginning<'_>,
        tenant: &str,
        list: impl Fn(Self) -> I,
    ) -> Vec<T> {
        let (mut visited, mut first) = (Vec::new(), Self::first_with(beginning));
        while let Some(need) = Self::take_short_runs(list(first), beginning, &mut visited) {
            let all = Self { tenant: String::new(), job: None, ..need.clone() };
            let begin = Self { tenant: tenant.to_owned(), ..all.clone() };
            let later = list(begin.clone()).take_while(|(need, _)| need.is_like(&all));
            let earlier = list(all.clone()).take_while(|(need, _)| **need < begin);
            let (mut tenants, mut last) = (0, None);
            let is_near = |&(need, _): &(&'a Self, T)| {
                tenants += usize::from(last.replace(&need.tenant) != Some(&need.tenant));
                tenants <= Self::TENANTS_VISITED
            };
            visited.extend(later.chain(earlier).take_while(is_near).map(|(_, entry)| entry));
            // No tenant has such a long name, so this is after all of them.
            first = Self { tenant: char::MAX.to_string().repeat(MAX_KIND), ..all };
        }
        visited
    }

    /// Takes the entries with this beginning, until very many needs are alike. Returns one of these needs.
    fn take_short_runs<'a, T>(
        list: impl Iterator<Item = (&'a Self, T)>,
        beginning: Beginning<'_>,
        taken: &mut Vec<T>,
    ) -> Option<&'a Self> {
        let (mut last, mut start) = (None, 0);
        for (need, entry) in list.take_while(|(need, _)| need.begins_with(beginning)) {
            if !last.replace(need).is_some_and(|last| last.is_like(need)) {
                start = taken.len();
            }
            taken.push(entry);
            if taken.len() - start >= Self::TENANTS_VISITED {
                taken.truncate(start);
                return Some(need);
            }
        }
        None
    }
}

impl WaitingTasks {
    /// Adds a task.
    pub(super) fn insert(&mut self, task: &Record) {
        let (need, place) = (task.need(), task.place());
        let bytes = if self.held_back.contains_key(&need) { 0 } else { need.bytes() };
        if need.depth == Depth::HOOK {
            self.hooks.insert(Arc::new(need.clone()));
        }
        let has_resources = !need.resources.is_empty();
        let (has_tenant, limit) = (!need.tenant.is_empty(), need.time_limit(task.spec()));
        let queue = match self.queues.get_mut(&need) {
            Some(queue) => queue,
            None => self.queues.entry(Arc::new(need)).or_default(),
        };
        self.with_resources += usize::from(has_resources && queue.is_empty());
        self.bytes += if queue.is_empty() { bytes } else { 0 };
        self.with_tenant += usize::from(has_tenant && queue.is_empty());
        let is_new = queue.insert(place, limit);
        self.len += usize::from(is_new);
        self.with_time_limit += usize::from(is_new && limit.is_some());
        if task.spec().delivery == Delivery::AtMostOnce {
            self.slot_bound.at_most_once.insert(place.1);
        }
    }

    /// Removes a task. Returns true if it was in its queue.
    pub(super) fn remove(&mut self, task: &Record) -> bool {
        let need = task.need();
        let Some(queue) = self.queues.get_mut(&need) else { return false };
        let (limit, was_there) = (queue.time_limit(task.place()), queue.remove(task.place()));
        self.with_time_limit -= usize::from(was_there && limit.is_some());
        self.len -= usize::from(was_there);
        if task.spec().delivery == Delivery::AtMostOnce {
            self.slot_bound.at_most_once.remove(&task.place().1);
        }
        if queue.is_empty() {
            self.queues.remove(&need);
            if need.depth == Depth::HOOK {
                self.hooks.remove(&need);
            }
            self.with_resources -= usize::from(!need.resources.is_empty());
            self.with_tenant -= usize::from(!need.tenant.is_empty());
            self.bytes -= if self.held_back.contains_key(&need) { 0 } else { need.bytes() };
        }
        was_there
    }

    /// Takes a task out of its queue until it is released.
    pub(super) fn hold_back(&mut self, task: &Record) {
        *self.held_back.entry(Arc::new(task.need())).or_default() += 1;
        self.remove(task);
    }

    /// Adds a task that was held back to its queue.
    pub(super) fn release(&mut self, task: &Record) {
        self.insert(task);
        self.remove_held_back(task);
    }

    /// Removes a task that is held back.
    pub(super) fn remove_held_back(&mut self, task: &Record) {
        let need = task.need();
        let Some(count) = self.held_back.get_mut(&need) else { return };
        *count -= 1;
        if *count == 0 {
            self.held_back.remove(&need);
            self.bytes -= if self.queues.contains_key(&need) { 0 } else { need.bytes() };
        }
    }

    /// Returns true if a task in the queues asks for resources.
    pub(crate) fn has_resources(&self) -> bool {
        self.with_resources > 0
    }

    /// Returns true if a task in the queues has resources and a time limit.
    pub(crate) fn has_time_limits(&self) -> bool {
        self.with_time_limit > 0
    }

    /// Returns true if a task in the queues has a tenant.
    pub(crate) fn has_tenants(&self) -> bool {
        self.with_tenant > 0
    }

    /// Returns true if a hook is in the queues.
    pub(crate) fn has_hooks(&self) -> bool {
        !self.hooks.is_empty()
    }

    /// Returns the queues of hooks.
    pub(crate) fn hooks(&self) -> impl Iterator<Item = (&Need, &Queue)> {
        self.hooks.iter().map(|need| (&**need, &self.queues[need]))
    }

    /// Returns true if any task is held back.
    pub(crate) fn has_held_back(&self) -> bool {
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
    pub(in crate::state::tasks) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the memory of the queues that these new tasks add, without the tasks, in bytes.
    pub(in crate::state::tasks) fn bytes_of_new<'a>(&self, specs: impl Iterator<Item = &'a TaskSpec>) -> u64 {
        let mut added = Vec::new();
        let mut last = None;
        for spec in specs {
            // Most tasks of a submission need the same, and a comparison is cheaper than a copy.
            let parts = (&spec.kind, &spec.needs, spec.retries == 0);
            if last.replace(parts) == Some(parts) {
                continue;
            }
            let need = Need::of(spec);
            if !self.queues.contains_key(&need) && !self.held_back.contains_key(&need) {
                added.push(need);
            }
        }
        added.sort_unstable();
        added.dedup();
        added.iter().map(Need::bytes).sum()
    }

    /// Returns the ids of the tasks in all queues.
    #[cfg(test)]
    pub(in crate::state) fn ids(&self) -> impl Iterator<Item = TaskId> {
        self.queues.values().flat_map(|queue| queue.iter()).map(|(_, task)| *task)
    }

    /// Returns the queues of the kinds that begin with the prefix.
    pub(in crate::state::tasks) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Need, &'a OrdSet<Place>)> {
        let later = self.queues.range::<_, Need>(Need::first_with((prefix, None))..);
        later.map(|(need, queue)| (&**need, &**queue)).take_while(move |(need, _)| need.kind.starts_with(prefix))
    }

    /// Returns the numbers of tasks that are held back, for the kinds that begin with the prefix.
    pub(in crate::state::tasks) fn held_back<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Need, u64)> {
        let later = self.held_back.range::<_, Need>(Need::first_with((prefix, None))..);
        later.map(|(need, count)| (&**need, *count)).take_while(move |(need, _)| need.kind.starts_with(prefix))
    }

    /// Returns the queue of the tasks with this need.
    #[must_use]
    pub fn queue(&self, need: &Need) -> Option<&Queue> {
        self.queues.get(need)
    }

    /// Adds the orders to start no attempts, for the master.
    #[must_use]
    pub(in crate::state) fn with(self, pauses: Pauses) -> Self {
        Self { pauses, ..self }
    }

    /// Adds the room of jobs, for the master.
    pub(in crate::state::tasks) fn with_jobs(self, jobs: OrdMap<JobId, i64>) -> Self {
        Self { jobs, ..self }
    }

    /// Adds the limits and the deadlines of tasks, for the master.
    pub(in crate::state::tasks) fn with_plans(mut self, plans: &Plans, permits: &Permits) -> Self {
        (self.slot_bound.planned, self.slot_bound.limited) = (plans.conditions(), permits.tasks());
        self.contests = permits.contests();
        self
    }

    /// Returns the ready tasks whose permits other tasks may be able to use, if there are any.
    pub(crate) fn contested(&self) -> Option<impl Iterator<Item = TaskId>> {
        self.contests.as_deref().map(Contests::tasks)
    }

    /// Returns the priority of a task that has claimed the next permits that attempts return.
    pub(crate) fn priority_of_claimant(&self, id: TaskId) -> Option<i32> {
        let (contests, task) = (self.contests.as_ref()?, self.slot_bound.limited.get(&id)?);
        contests.is_next(id, &task.names).then_some(task.priority)
    }

    /// Returns true if the grant of a task counts as its start, so that it needs a free slot.
    pub(crate) fn is_slot_bound(&self, task: TaskId) -> bool {
        self.slot_bound.contains(task)
    }

    /// Adds the rules of a cluster version, for the master.
    pub(in crate::state::tasks) fn with_version(self, version: Version) -> Self {
        Self { version, ..self }
    }

    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// Returns true if children are deeper than their parents.
    #[must_use]
    pub fn has_depths(&self) -> bool {
        self.version >= Version::V8
    }

    /// Returns the number of further members of a job that may start. Below zero, so many must end first.
    pub(crate) fn room_of(&self, job: JobId) -> i64 {
        self.jobs.get(&job).copied().unwrap_or(i64::MAX)
    }

    /// Returns true unless tasks with this need belong to a job that lets no further member start.
    #[must_use]
    pub fn may_start(&self, need: &Need) -> bool {
        need.job.is_none_or(|job| self.room_of(job) > 0)
    }

    /// Returns the orders to start no attempts.
    #[must_use]
    pub fn pauses(&self) -> &Pauses {
        &self.pauses
    }

    /// Returns a need for each beginning that [`Self::for_workers`] finds only with an offer.
    pub(crate) fn searched_needs(&self) -> impl Iterator<Item = &Need> {
        let seek = move |from: Need| self.queues.range::<_, Need>(from..).next().map(|(need, _)| &**need);
        Need::searched(self.queues.len(), seek)
    }

    /// Returns all queues whose tasks workers with these offers can run, and perhaps others. Those of paused kinds are
    /// left out.
    ///
    /// If there are many queues, only those are visited whose first label one of the workers has. So queues that no
    /// worker can serve cost nothing. Of very many tenants, some are visited, from `tenant` on: see [`Need::visit`].
    #[must_use]
    pub fn for_workers<'a>(
        &'a self,
        offers: impl Iterator<Item = &'a WorkerOffer>,
        tenant: &str,
    ) -> Vec<(&'a Need, &'a Queue)> {
        if self.queues.len() <= Need::VISITED_MAX {
            let mut all = Vec::with_capacity(self.queues.len());
            all.extend(self.queues.iter().map(|(need, queue)| (&**need, queue)));
            all.retain(|(need, _)| !self.pauses.is_paused(&need.kind));
            return all;
        }
        let beginnings = Need::beginnings(offers).into_iter().filter(|(kind, _)| !self.pauses.is_paused(kind));
        let queues =
            move |need: Need| self.queues.range::<_, Need>(need..).map(|(need, queue)| (&**need, (&**need, queue)));
        // Jobs at their limits must not use up the visits.
        let queues = move |need: Need| queues(need).filter(move |(need, _)| self.may_start(need));
        beginnings.flat_map(|beginning| Need::visit(beginning, tenant, queues)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use super::*;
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
        assert_eq!(Need::of(&spec("a", &[(TaskSpec::TRACE, "00-1-2-01")])), Need::of(&spec("a", &[])));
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
        let found: BTreeSet<Need> =
            visited.into_iter().map(|(need, _)| need.clone()).filter(|need| need.is_met_by(&offer)).collect();
        assert_eq!(found, fitting.iter().map(Need::of).collect());
    }

    #[test]
    fn very_many_tenants_are_visited_in_parts_and_none_is_left_out() {
        let mut waiting = WaitingTasks::default();
        for number in 0..1_000 {
            for kind in ["a", "b"] {
                let mut spec = spec(kind, &[("gpu", "1")]);
                spec.set_tenant(format!("t{number:03}"));
                waiting.insert(&record(&spec, TaskId(number)));
            }
        }
        let (kinds, labels) = (["a", "b"].map(str::to_owned), [("gpu".to_owned(), "1".to_owned())]);
        let offer = WorkerOffer { slots: 1, kinds: kinds.into(), labels: labels.into(), ..WorkerOffer::default() };
        let (mut tenant, mut seen) = (String::new(), BTreeSet::new());
        for _ in 0..2 + 1_000 / (Need::TENANTS_VISITED - 1) {
            let visited = waiting.for_workers([&offer].into_iter(), &tenant);
            assert_eq!(visited.len(), 2 * Need::TENANTS_VISITED);
            seen.extend(visited.iter().map(|(need, _)| (*need).clone()));
            tenant.clone_from(&visited[Need::TENANTS_VISITED - 1].0.tenant);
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
        assert_eq!(waiting.queue(&Need::of(&first)).unwrap().get_min(), Some(&(Reverse(1), TaskId(2))));
        waiting.remove(&record(&first, TaskId(2)));
        assert_eq!(waiting.len(), 2, "a task with another priority has another place");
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
