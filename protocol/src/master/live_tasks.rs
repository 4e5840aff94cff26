//! All tasks that have not ended, with their stages: waiting, ready, reserved for a worker, or granted to one.
//!
//! Most of them can be tasks that wait for their first attempt. These stay in the queues of the replicated state, of
//! which this module has a copy. The copy is replaced after each entry, which costs nothing.
//!
//! A new master reads the pending tasks that have had an attempt piece by piece. So it works at once, however many
//! there are.
//!
//! # Invariants
//!
//! * A task is in `items` when it is granted for the first time, until it ends. Before that, it is in `fresh`. If an
//!   earlier master granted it, it may be in `unread` first.
//! * `ready` contains exactly the ready tasks, by demand. `waiting` contains exactly the waiting tasks.
//! * Tasks of one demand are taken by priority, then by age.
//! * There are at most [`QUEUES_MAX`] demands that differ only in the setbacks of their tasks, so a placement never
//!   visits all tasks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::faults::Faults;
use super::jobs::{JobRoom, MembersInFlight};
use super::order::ReadyTasks;
use super::resources::WaitingTask;
use super::shortcuts::Shortcut;
use crate::mutants::{Bug, is_on};
use crate::state::bounds::MAX_DEATHS;
use crate::state::{Assigned, Depth, LiveTask, Need, Pauses, ReturnedTasks, Setbacks, Site, WaitingTasks, WorkerOffer};
use crate::types::{ClusterTime, JobId, NodeId, TaskId};
use crate::version::Version;
use bytes::Bytes;

/// All tasks that have not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LiveTasks {
    items: BTreeMap<TaskId, Item>,
    ready: BTreeMap<Demand, BTreeSet<Rank>>,
    /// The demands of the ready hooks.
    hooks: BTreeSet<Demand>,
    waiting: BTreeSet<(ClusterTime, TaskId)>,
    /// Ready tasks that wait for a preferred worker, by the time at which that wait ends.
    choosy: BTreeSet<(ClusterTime, TaskId)>,
    /// All tasks for which [`is_suspect`] returns true.
    suspects: BTreeSet<TaskId>,
    /// Tasks without an attempt.
    fresh: WaitingTasks,
    /// Those of them that must not be placed now.
    taken: BTreeMap<TaskId, Taken>,
    /// Pending tasks that have had an attempt under an earlier master, and that this one has not read.
    unread: ReturnedTasks,
    /// The time for which a task waits after the loss of an attempt.
    pub(super) loss_pause: Duration,
    pub(super) members: MembersInFlight,
    /// True if a task with resources has ever been in `ready`.
    had_resources: bool,
    /// The same for a task that also has a time limit, and for one with a tenant.
    had_time_limits: bool,
    had_tenants: bool,
}

/// The reason why a task without an attempt must not be placed now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Taken {
    /// A grant to this node is in flight through the log.
    For(NodeId),
    /// The log has refused a grant. The next one is made at this time or later.
    Until(ClusterTime),
}

/// A task that has had an attempt and has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Item {
    pub(super) task: LiveTask,
    pub(super) stage: Stage,
}

/// The stage of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    /// Pending, but not before this time.
    Waiting(ClusterTime),
    /// Pending. Any suitable worker may get the task.
    Ready(Care),
    /// A grant to this node is in flight through the log.
    Reserved(NodeId),
    /// Granted.
    Granted(Assigned, DispatchState),
}

/// The effect of a task's setbacks on the choice of its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Care {
    /// No effect: there are no setbacks, or too many different ones.
    Nothing,
    /// Until this time, the task waits for a worker that it does not avoid.
    Choosy(ClusterTime),
    /// Until this time, a suspect waits for any worker on which nothing else begins.
    Alone(ClusterTime),
    /// The task prefers a worker that it does not avoid, but does not wait for it.
    Hasty,
}

/// The worker's knowledge of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum DispatchState {
    /// The worker certainly has not heard of it: this master made the grant and has not sent it.
    Never,
    /// The worker may have heard of it, from an earlier master or on an earlier link.
    Earlier,
    /// The grant was dispatched on the present link, or the worker reports that it holds the attempt.
    OnThisLink,
    /// The grant was dispatched, but one report did not name it. The two messages may have crossed.
    Missing,
    /// The grant was dispatched again, because the reports do not name it.
    Again,
    /// The worker has reported the result, and the log has judged it.
    Judged,
}

/// The needs of a task, and the sites that it avoids.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Demand {
    /// True for a suspect that waits for a worker on which nothing else begins. It is the first field, so that these
    /// demands come last.
    pub(super) is_isolated: bool,
    need: Need,
    /// Sites at which the task has failed, and workers that were lost while it ran there.
    avoids: Vec<Site>,
    /// True if the task waits for a worker that it does not avoid.
    is_choosy: bool,
}

/// A demand that is only looked at.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wish<'a> {
    pub(super) need: &'a Need,
    /// The [time limit](Need::time_limit) of the task that asks. Those of one demand can differ.
    pub(super) time_limit: Option<Duration>,
    pub(super) avoids: &'a [Site],
    pub(super) is_choosy: bool,
    pub(super) is_isolated: bool,
}

impl<'a> Wish<'a> {
    /// Returns the wish of a task without setbacks.
    pub(super) fn plain(need: &'a Need) -> Self {
        Self { need, time_limit: None, avoids: &[], is_choosy: false, is_isolated: false }
    }

    /// Returns true if both have the same job and the same choice of workers. Their needs are [alike](Need::is_like).
    pub(super) fn has_choice_of(&self, other: Wish<'_>, faults: &Faults) -> bool {
        self.need.job == other.need.job
            && (self.avoids, self.is_choosy, self.is_isolated) == (other.avoids, other.is_choosy, other.is_isolated)
            && faults.blamed(self.need) == faults.blamed(other.need)
    }
}

/// The order of the ready tasks with one demand: highest priority first, then oldest first. Isolated tasks are ordered
/// by the time in milliseconds that they ran before their worker died. A task that kills its worker mostly does so
/// soon.
pub(super) type Rank = (Reverse<i32>, u64, TaskId);

impl LiveTasks {
    /// Takes the tasks without an attempt from the state after the last entry. The changes by that entry follow.
    /// Returns true if an operator has paused or resumed something.
    pub(super) fn renew_fresh(&mut self, fresh: WaitingTasks) -> bool {
        let has_changed = self.fresh.pauses() != fresh.pauses();
        self.fresh = fresh;
        has_changed
    }

    /// Returns the queues of the tasks without an attempt.
    pub(super) fn fresh(&self) -> &WaitingTasks {
        &self.fresh
    }

    /// Returns true if a ready task may be granted before its worker has a free slot. That happens only once.
    pub(super) fn may_prefetch(&self, id: TaskId) -> bool {
        Shortcut::Prefetch { task: id, is_first_attempt: !self.items.contains_key(&id), waiting: &self.fresh }
            .is_allowed()
    }

    /// Returns true if a ready task may ask for resources.
    pub(super) fn has_resources(&self) -> bool {
        self.had_resources || self.fresh.has_resources()
    }

    /// Returns true if a ready task may have resources and a time limit.
    pub(super) fn has_time_limits(&self) -> bool {
        self.had_time_limits || self.fresh.has_time_limits()
    }

    /// Returns true if a ready task may have a tenant.
    pub(super) fn has_tenants(&self) -> bool {
        self.had_tenants || self.fresh.has_tenants()
    }

    /// Returns the [time limit](Need::time_limit) of a ready task.
    pub(super) fn time_limit(&self, id: TaskId, priority: i32, need: &Need) -> Option<Duration> {
        if !self.has_time_limits() {
            return None;
        }
        match self.items.get(&id) {
            Some(item) => need.time_limit(&item.task.spec),
            None => self.fresh.queue(need)?.time_limit((Reverse(priority), id)),
        }
    }

    /// Returns true if a task is still ready, and its kind is not paused.
    pub(super) fn is_ready(&self, task: &WaitingTask) -> bool {
        self.is_queued(task) && !self.fresh.is_blocked(task.id) && !self.pauses().is_paused(&task.need.kind)
    }

    /// Returns true if a task is ready, or lacks its permits only because no worker can run it now.
    pub(super) fn may_earmark(&self, task: &WaitingTask) -> bool {
        (self.is_queued(task) || self.fresh.is_blocked(task.id)) && !self.pauses().is_paused(&task.need.kind)
    }

    fn is_queued(&self, &WaitingTask { id, priority, ref need }: &WaitingTask) -> bool {
        match self.items.get(&id) {
            Some(item) => matches!(item.stage, Stage::Ready(_)),
            None => self.fresh.queue(need).is_some_and(|queue| queue.contains(&(Reverse(priority), id))),
        }
    }

    /// Returns the first task of each need with resources that lacks its permits because no worker can run it now.
    pub(super) fn blocked(&self) -> impl Iterator<Item = WaitingTask> {
        self.fresh.blocked().map(|((Reverse(priority), id), need)| WaitingTask { id, priority, need })
    }

    /// Returns the orders to start no attempts.
    pub(super) fn pauses(&self) -> &Pauses {
        self.fresh.pauses()
    }

    /// Returns true if children are deeper than their parents.
    pub(super) fn has_depths(&self) -> bool {
        self.fresh.has_depths()
    }

    pub(super) fn version(&self) -> Version {
        self.fresh.version()
    }

    /// Returns true if a job has a limit or a stop.
    pub(super) fn is_limited(&self, job: JobId) -> bool {
        self.fresh.room_of(job) < i64::MAX
    }

    /// Returns the room that jobs have after the decisions in flight.
    pub(super) fn job_room(&self) -> JobRoom<'_> {
        JobRoom::new(&self.fresh, &self.members)
    }

    /// Takes over the pending tasks that have had an attempt. [`LiveTasks::read`] adds them.
    pub(super) fn take_over(&mut self, returned: ReturnedTasks) {
        self.unread = returned;
    }

    /// Adds up to [`READ_MAX`] of the tasks that were taken over. Returns true if there were any.
    pub(super) fn read(&mut self, faults: &mut Faults, now: ClusterTime) -> bool {
        let tasks: Vec<LiveTask> = self.unread.by_ref().take(READ_MAX).collect();
        let has_read = !tasks.is_empty();
        tasks.iter().for_each(|task| faults.recall(task, now));
        tasks.into_iter().for_each(|task| self.insert(task, now));
        has_read
    }

    /// Returns true if [`LiveTasks::read`] has something to do.
    pub(super) fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Adds a task in the stage that its record shows.
    pub(super) fn insert(&mut self, task: LiveTask, now: ClusterTime) {
        let (id, not_before) = (task.id, task.not_before);
        if task.setbacks.as_deref().is_some_and(is_suspect) {
            self.suspects.insert(id);
        }
        if let Some(grant) = task.assigned {
            self.items.insert(id, Item { task, stage: Stage::Granted(grant, DispatchState::Earlier) });
        } else {
            self.items.insert(id, Item { task, stage: Stage::Ready(Care::Nothing) });
            self.queue(id, not_before, now);
        }
    }

    /// Removes a task.
    pub(super) fn remove(&mut self, id: TaskId) {
        self.unread.forget(id);
        self.free(id);
        self.unqueue(id);
        self.suspects.remove(&id);
        self.items.remove(&id);
    }

    /// Records that a grant to this node is in flight.
    pub(super) fn reserve(&mut self, id: TaskId, node: NodeId) {
        if self.items.contains_key(&id) {
            self.move_to(id, Stage::Reserved(node));
        } else {
            self.taken.insert(id, Taken::For(node));
        }
    }

    /// Returns the node to which a grant of this task is in flight.
    pub(super) fn reserved_for(&self, id: TaskId) -> Option<NodeId> {
        match (self.items.get(&id).map(|item| item.stage), self.taken.get(&id).copied()) {
            (Some(Stage::Reserved(node)), _) | (None, Some(Taken::For(node))) => Some(node),
            _ => None,
        }
    }

    /// Makes a task ready again after its reservation was cancelled, but not before this time.
    pub(super) fn put_back(&mut self, id: TaskId, not_before: ClusterTime, now: ClusterTime) {
        if self.items.contains_key(&id) {
            return self.queue(id, not_before, now);
        }
        self.free(id);
        if not_before > now {
            self.taken.insert(id, Taken::Until(not_before));
            self.waiting.insert((not_before, id));
        }
    }

    /// Records that a task was granted.
    pub(super) fn grant(&mut self, task: LiveTask, grant: Assigned) {
        let id = task.id;
        self.unread.forget(id);
        self.free(id);
        self.unqueue(id);
        self.items.insert(id, Item { task, stage: Stage::Granted(grant, DispatchState::Never) });
    }

    /// Removes the reason why a task without an attempt must not be placed.
    fn free(&mut self, id: TaskId) {
        if let Some(Taken::Until(time)) = self.taken.remove(&id) {
            self.waiting.remove(&(time, id));
        }
    }

    /// Records what the worker can know of a grant.
    pub(super) fn set_dispatch(&mut self, id: TaskId, dispatch: DispatchState) {
        if let Some(Item { stage: Stage::Granted(_, known), .. }) = self.items.get_mut(&id) {
            *known = dispatch;
        }
    }

    /// Makes a task pending, but not before this time, nor during the pause after a loss (D27).
    pub(super) fn queue(&mut self, id: TaskId, not_before: ClusterTime, now: ClusterTime) {
        self.unqueue(id);
        let Some(item) = self.items.get_mut(&id) else { return };
        let lost_at = item.task.setbacks.as_ref().and_then(|setbacks| setbacks.lost_at);
        let not_before = lost_at.map_or(not_before, |lost_at| not_before.max(lost_at + self.loss_pause));
        item.task.not_before = not_before;
        // The next grant brings the input again. Until then, only the record needs it.
        if !item.task.spec.payload.is_empty() {
            Arc::make_mut(&mut item.task.spec).payload = Bytes::new();
        }
        if not_before > now {
            item.stage = Stage::Waiting(not_before);
            self.waiting.insert((not_before, id));
            return;
        }
        let mut care = Care::of(item.task.setbacks.as_deref(), not_before, now);
        let mut demand = Demand::of(&item.task, care);
        if care != Care::Nothing && self.ready.len() >= QUEUES_MAX && !self.ready.contains_key(&demand) {
            care = Care::Nothing;
            demand = Demand::of(&item.task, care);
        }
        if let Care::Choosy(until) | Care::Alone(until) = care {
            self.choosy.insert((until, id));
        }
        item.stage = Stage::Ready(care);
        self.had_resources |= !demand.need.resources.is_empty();
        self.had_time_limits |= demand.need.time_limit(&item.task.spec).is_some();
        self.had_tenants |= !demand.need.tenant.is_empty();
        if demand.need.depth == Depth::HOOK {
            self.hooks.insert(demand.clone());
        }
        self.ready.entry(demand).or_default().insert(rank(&item.task, care));
    }

    /// Records the setbacks of a task.
    pub(super) fn note_setbacks(&mut self, id: TaskId, setbacks: Option<Box<Setbacks>>) {
        if let Some(item) = self.items.get_mut(&id).filter(|item| !matches!(item.stage, Stage::Ready(_))) {
            if setbacks.as_deref().is_some_and(is_suspect) {
                self.suspects.insert(id);
            } else {
                self.suspects.remove(&id);
            }
            item.task.setbacks = setbacks;
        }
    }

    /// Returns all tasks that may have killed several workers.
    pub(super) fn suspects(&self) -> &BTreeSet<TaskId> {
        &self.suspects
    }

    /// Makes the tasks ready whose time has come, and lets tasks that have waited long enough accept more workers.
    /// Returns true if there were any.
    pub(super) fn wake(&mut self, now: ClusterTime) -> bool {
        let mut has_woken = false;
        while let Some(&(time, id)) = self.waiting.first()
            && time <= now
        {
            self.put_back(id, time, now);
            has_woken = true;
        }
        while let Some(&(until, id)) = self.choosy.first()
            && until <= now
        {
            let since = self.items.get(&id).map_or(until, |item| item.task.not_before);
            self.queue(id, since, now);
            has_woken = true;
        }
        has_woken
    }

    /// Returns the time at which [`LiveTasks::wake`] has something to do.
    pub(super) fn next_wake(&self) -> ClusterTime {
        let first =
            |times: &BTreeSet<(ClusterTime, TaskId)>| times.first().map_or(ClusterTime::NEVER, |&(time, _)| time);
        first(&self.waiting).min(first(&self.choosy))
    }

    /// Returns a task, if it has had an attempt and has not ended.
    pub(super) fn item(&self, id: TaskId) -> Option<&Item> {
        self.items.get(&id)
    }

    /// Returns the demand that a pending task has, or will have when it becomes ready.
    pub(super) fn demand_of(&self, task: &LiveTask, now: ClusterTime) -> Demand {
        let care = self.care(task.id, now).unwrap_or_else(|| Care::of(task.setbacks.as_deref(), now, now));
        Demand::of(task, care)
    }

    /// Returns the wish of a ready task with this need.
    pub(super) fn wish_of<'a>(&'a self, id: TaskId, need: &'a Need) -> Wish<'a> {
        let Some(Item { task, stage: Stage::Ready(care) }) = self.items.get(&id) else { return Wish::plain(need) };
        self.ready.get_key_value(&Demand::of(task, *care)).map_or(Wish::plain(need), |(demand, _)| demand.wish())
    }

    /// Returns the time until which a task waits for a better worker, if that is known.
    pub(super) fn patient_until(&self, id: TaskId, now: ClusterTime) -> Option<ClusterTime> {
        match self.care(id, now)? {
            Care::Choosy(until) | Care::Alone(until) => Some(until),
            Care::Nothing | Care::Hasty => None,
        }
    }

    fn care(&self, id: TaskId, now: ClusterTime) -> Option<Care> {
        match self.items.get(&id)? {
            Item { stage: Stage::Ready(care), .. } => Some(*care),
            Item { task, .. } => self.due_at(id).map(|due| Care::of(task.setbacks.as_deref(), due, due.max(now))),
        }
    }

    /// Returns the time at which a waiting task becomes ready, if it has one.
    pub(super) fn due_at(&self, id: TaskId) -> Option<ClusterTime> {
        match (self.items.get(&id).map(|item| item.stage), self.taken.get(&id).copied()) {
            (Some(Stage::Waiting(time)), _) | (None, Some(Taken::Until(time))) if time != ClusterTime::NEVER => {
                Some(time)
            }
            _ => None,
        }
    }

    /// Returns a task and its grant, if it has one.
    pub(super) fn granted(&self, id: TaskId) -> Option<(&LiveTask, Assigned, DispatchState)> {
        match self.items.get(&id)? {
            Item { task, stage: Stage::Granted(grant, dispatch) } => Some((task, *grant, *dispatch)),
            _ => None,
        }
    }

    /// Returns the ready tasks by demand. Isolated ones and those of paused kinds are not included, and neither are
    /// most of those that no worker with one of these offers can run. If there are very many tenants, some of them are
    /// included, from `tenant` on.
    pub(super) fn ready<'a>(
        &'a self,
        offers: &[&'a WorkerOffer],
        tenant: &str,
    ) -> impl Iterator<Item = (Wish<'a>, ReadyTasks<'a>)> + use<'a> {
        let offers = offers.iter().copied();
        let fresh = self
            .fresh
            .for_workers(offers.clone(), tenant)
            .into_iter()
            .map(|(need, queue)| (Wish::plain(need), ReadyTasks::Fresh(queue, &self.taken)));
        let others = self.ready_again(offers, tenant).into_iter();
        fresh.chain(others.map(|(demand, ranks)| (demand.wish(), ReadyTasks::Returned(ranks))))
    }

    /// Returns true if a hook may be ready.
    pub(super) fn has_hooks(&self) -> bool {
        self.fresh.has_hooks() || !self.hooks.is_empty()
    }

    /// Returns the ready hooks like [`LiveTasks::ready`], for a limited number of demands.
    pub(super) fn ready_hooks(&self) -> impl Iterator<Item = (Wish<'_>, ReadyTasks<'_>)> {
        let fresh = self.fresh.hooks().map(|(need, queue)| (Wish::plain(need), ReadyTasks::Fresh(queue, &self.taken)));
        let others = self.hooks.iter().map(|demand| (demand.wish(), ReadyTasks::Returned(&self.ready[demand])));
        let visited = fresh.take(Need::VISITED_MAX).chain(others.take(Need::VISITED_MAX));
        visited.filter(|(wish, _)| !wish.is_isolated && !self.pauses().is_paused(&wish.need.kind))
    }

    /// Returns a need for each beginning that [`LiveTasks::ready`] finds only with an offer.
    pub(super) fn searched_needs(&self) -> impl Iterator<Item = &Need> {
        let seek = move |need: Need| {
            let begin = Demand { is_isolated: false, need, avoids: Vec::new(), is_choosy: false };
            self.ready.range(begin..).next().filter(|(demand, _)| !demand.is_isolated).map(|(demand, _)| &demand.need)
        };
        self.fresh.searched_needs().chain(Need::searched(self.ready.len(), seek))
    }

    /// Returns the ready tasks that have had an attempt, like [`LiveTasks::ready`].
    fn ready_again<'a>(
        &'a self,
        offers: impl Iterator<Item = &'a WorkerOffer>,
        tenant: &str,
    ) -> Vec<(&'a Demand, &'a BTreeSet<Rank>)> {
        if self.ready.len() <= Need::VISITED_MAX {
            let others = self.ready.iter().take_while(|(demand, _)| !demand.is_isolated);
            return others.filter(|(demand, _)| !self.is_paused(demand)).collect();
        }
        let beginnings = Need::beginnings(offers).into_iter().filter(|(kind, _)| !self.pauses().is_paused(kind));
        let demands = move |need: Need| {
            let begin = Demand { is_isolated: false, need, avoids: Vec::new(), is_choosy: false };
            let others = self.ready.range(begin..).take_while(|(demand, _)| !demand.is_isolated);
            others.map(|entry| (&entry.0.need, entry)).filter(move |(need, _)| self.fresh.may_start(need))
        };
        beginnings.flat_map(|beginning| Need::visit(beginning, tenant, demands)).collect()
    }

    /// Returns the ready suspects that wait for a worker on which nothing else begins, by demand.
    pub(super) fn isolated(&self) -> impl Iterator<Item = (&Demand, &BTreeSet<Rank>)> {
        let isolated = self.ready.iter().rev().take_while(|(demand, _)| demand.is_isolated);
        isolated.filter(move |(demand, _)| !self.is_paused(demand))
    }

    fn is_paused(&self, demand: &Demand) -> bool {
        self.pauses().is_paused(&demand.need.kind)
    }

    /// Returns true if any task is ready and was not placed.
    pub(super) fn has_any_ready(&self) -> bool {
        !self.ready.is_empty() || self.fresh.len() > self.taken.len()
    }

    /// Returns true if tasks with this need are ready and were not placed. Their remaining retries do not matter.
    pub(super) fn has_ready(&self, need: &Need) -> bool {
        [false, true].into_iter().any(|is_last_try| {
            let need = Need { is_last_try, ..need.clone() };
            let fresh = self.fresh.queue(&need).map(|queue| ReadyTasks::Fresh(queue, &self.taken));
            let is_fresh = fresh.is_some_and(|tasks| tasks.ranks().next().is_some());
            is_fresh || self.ready.contains_key(&Demand { is_isolated: false, need, avoids: vec![], is_choosy: false })
        })
    }

    fn move_to(&mut self, id: TaskId, stage: Stage) {
        self.unqueue(id);
        if let Some(item) = self.items.get_mut(&id) {
            item.stage = stage;
        }
    }

    fn unqueue(&mut self, id: TaskId) {
        let Some(item) = self.items.get(&id) else { return };
        match item.stage {
            Stage::Waiting(time) => {
                self.waiting.remove(&(time, id));
            }
            Stage::Ready(care) => {
                if let Care::Choosy(until) | Care::Alone(until) = care {
                    self.choosy.remove(&(until, id));
                }
                let demand = Demand::of(&item.task, care);
                if let Some(ranks) = self.ready.get_mut(&demand) {
                    ranks.remove(&rank(&item.task, care));
                    if ranks.is_empty() {
                        self.ready.remove(&demand);
                        self.hooks.remove(&demand);
                    }
                }
            }
            Stage::Reserved(_) | Stage::Granted(..) => {}
        }
    }
}

impl Care {
    /// Returns the care for a task that has been ready since `since`.
    fn of(setbacks: Option<&Setbacks>, since: ClusterTime, now: ClusterTime) -> Self {
        let Some(setbacks) = setbacks else { return Self::Nothing };
        let span = TIMEOUT + trial(Some(setbacks));
        if is_suspect(setbacks) {
            return match since + span {
                until if now < until => Self::Choosy(until),
                until if now < until + span => Self::Alone(until + span),
                _ => Self::Hasty,
            };
        }
        // A single death of a worker says little, and the restarted node has room. So such a task does not wait for
        // another worker. Nor does one that has had its wait, and has failed twice at one site.
        let has_returned = setbacks.failures as usize > setbacks.failed_on.len();
        let until = if setbacks.failed_on.is_empty() || has_returned { since } else { since + TIMEOUT };
        if now < until { Self::Choosy(until) } else { Self::Hasty }
    }
}

impl Care {
    fn is_patient(self) -> bool {
        matches!(self, Self::Choosy(_) | Self::Alone(_))
    }
}

/// Returns true if so many workers have died under a task that one more could be its end. It may be the cause, or have run beside the cause.
pub(super) fn is_suspect(setbacks: &Setbacks) -> bool {
    setbacks.deaths + 1 >= MAX_DEATHS && !is_on(Bug::SuspectsRunTogether)
}

/// The time after which an attempt is hardly the cause if its worker dies: it has run for longer than the attempts before it.
pub(super) fn trial(setbacks: Option<&Setbacks>) -> Duration {
    SETTLED + setbacks.map_or(Duration::ZERO, |setbacks| 2 * setbacks.longest)
}

fn rank(task: &LiveTask, care: Care) -> Rank {
    let isolated = task.setbacks.as_ref().filter(|setbacks| care.is_patient() && is_suspect(setbacks));
    let ran_ms = isolated.map_or(0, |setbacks| u64::try_from(setbacks.longest.as_millis()).unwrap_or(u64::MAX));
    (Reverse(task.spec.priority), ran_ms, task.id)
}

impl Demand {
    fn of(task: &LiveTask, care: Care) -> Self {
        let (setbacks, spec) = (task.setbacks.as_deref(), &task.spec);
        let known = setbacks.filter(|_| care != Care::Nothing);
        let sites =
            |it: &Setbacks| it.lost_on.iter().map(|&worker| worker.into()).chain(it.failed_on.clone()).collect();
        let mut avoids: Vec<Site> = known.map_or_else(Vec::new, sites);
        avoids.sort_unstable();
        avoids.dedup();
        let is_last_try = setbacks.map_or(0, |setbacks| setbacks.failures) >= spec.retries;
        Self {
            is_isolated: care.is_patient() && known.is_some_and(is_suspect),
            need: Need { is_last_try, ..Need::of(spec).with_options(&task.options) },
            avoids,
            is_choosy: matches!(care, Care::Choosy(_)),
        }
    }

    /// Returns the same demand without a copy.
    pub(super) fn wish(&self) -> Wish<'_> {
        let Self { is_isolated, need, avoids, is_choosy } = self;
        Wish { need, time_limit: None, avoids, is_choosy: *is_choosy, is_isolated: *is_isolated }
    }
}

/// The time that a task waits for a worker on which it has not failed, or which it has for itself, while another one
/// has room.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// The time after which an attempt that never lost a worker is hardly the cause of its worker's death.
pub(super) const SETTLED: Duration = Duration::from_secs(1);

/// The number of tasks that a new master reads at a time. It takes a few milliseconds.
pub(super) const READ_MAX: usize = 1_000;

/// The number of demands from which on the setbacks of further tasks are ignored.
const QUEUES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::TaskSpec;

    #[test]
    fn among_many_tasks_to_retry_those_that_a_worker_can_run_are_found() {
        let mut live_tasks = LiveTasks::default();
        let mut add = |id: u64, zone: &str| {
            let needs = [("zone".to_owned(), zone.to_owned())].into();
            let spec = Arc::new(TaskSpec { needs, ..TaskSpec::new("a", "") });
            let not_before = ClusterTime(1);
            let task = LiveTask {
                id: TaskId(id),
                spec,
                options: Default::default(),
                attempts: 1,
                not_before,
                assigned: None,
                setbacks: None,
            };
            live_tasks.insert(task, not_before);
        };
        (1..1_000).for_each(|id| add(id, &format!("far{id}")));
        add(1_000, "near");
        let labels = [("zone".to_owned(), "near".to_owned())].into();
        let offer = WorkerOffer {
            label: "n1".into(),
            slots: 1,
            kinds: ["a".to_owned()].into(),
            labels,
            ..WorkerOffer::default()
        };
        let ready = live_tasks.ready(&[&offer], "").flat_map(|(_, tasks)| tasks.ranks());
        assert_eq!(ready.map(|(.., task)| task).collect::<Vec<_>>(), [TaskId(1_000)]);
    }

    #[test]
    fn tasks_with_one_need_are_all_found_wherever_they_have_failed() {
        let (mut live_tasks, now) = (LiveTasks::default(), ClusterTime(1_000_000));
        for id in 1..=200 {
            let spec = Arc::new(TaskSpec::new("a", ""));
            let setbacks =
                Some(Box::new(Setbacks { failures: 1, failed_on: vec![NodeId(id).into()], ..Setbacks::default() }));
            let not_before = ClusterTime(1);
            live_tasks.insert(
                LiveTask {
                    id: TaskId(id),
                    spec,
                    options: Default::default(),
                    attempts: 1,
                    not_before,
                    assigned: None,
                    setbacks,
                },
                now,
            );
        }
        let offer = WorkerOffer { slots: 1, kinds: ["a".to_owned()].into(), ..WorkerOffer::default() };
        let ready = live_tasks.ready(&[&offer], "").flat_map(|(_, tasks)| tasks.ranks());
        assert_eq!(ready.count(), 200);
    }
}
