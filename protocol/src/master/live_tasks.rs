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

mod demand;
mod search;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::demand::{Care, rank};
pub(super) use self::demand::{Demand, Rank, SETTLED, TIMEOUT, Wish, is_suspect, trial};
use super::faults::Faults;
use super::jobs::{JobRoom, MembersInFlight};
use super::resources::WaitingTask;
use super::shortcuts::Shortcut;
use crate::state::{Assigned, Depth, LiveTask, Need, Pauses, ReturnedTasks, Setbacks, WaitingTasks};
use crate::types::{ClusterTime, JobId, NodeId, TaskId};
use crate::version::Version;

/// All tasks that have not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LiveTasks {
    items: BTreeMap<TaskId, Box<Item>>,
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
        if !self.has_unread() {
            return false;
        }
        let tasks: Vec<LiveTask> = self.unread.by_ref().take(READ_MAX).collect();
        tasks.iter().for_each(|task| faults.recall(task, now));
        tasks.into_iter().for_each(|task| self.insert(task, now));
        true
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
            self.items.insert(id, Box::new(Item { task, stage: Stage::Granted(grant, DispatchState::Earlier) }));
        } else {
            self.items.insert(id, Box::new(Item { task, stage: Stage::Ready(Care::Nothing) }));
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
        self.items.insert(id, Box::new(Item { task, stage: Stage::Granted(grant, DispatchState::Never) }));
    }

    /// Removes the reason why a task without an attempt must not be placed.
    fn free(&mut self, id: TaskId) {
        if let Some(Taken::Until(time)) = self.taken.remove(&id) {
            self.waiting.remove(&(time, id));
        }
    }

    /// Records what the worker can know of a grant.
    pub(super) fn set_dispatch(&mut self, id: TaskId, dispatch: DispatchState) {
        if let Some(Item { stage: Stage::Granted(_, known), .. }) = self.items.get_mut(&id).map(Box::as_mut) {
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

    /// Takes over the new priority of a task that has had an attempt. Its stage stays.
    pub(super) fn follow_priority(&mut self, task: LiveTask, faults: &mut Faults, now: ClusterTime) {
        if self.unread.forget(task.id) {
            faults.recall(&task, now);
            return self.insert(task, now);
        }
        let Some(item) = self.items.get_mut(&task.id) else { return };
        if let Stage::Ready(care) = item.stage
            && let Some(ranks) = self.ready.get_mut(&Demand::of(&item.task, care))
        {
            let old @ (_, ran_ms, id) = rank(&item.task, care);
            ranks.remove(&old);
            ranks.insert((Reverse(task.spec.priority), ran_ms, id));
        }
        Arc::make_mut(&mut item.task.spec).priority = task.spec.priority;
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
        self.items.get(&id).map(Box::as_ref)
    }

    /// Returns the demand that a pending task has, or will have when it becomes ready.
    pub(super) fn demand_of(&self, task: &LiveTask, now: ClusterTime) -> Demand {
        let care = self.care(task.id, now).unwrap_or_else(|| Care::of(task.setbacks.as_deref(), now, now));
        Demand::of(task, care)
    }

    /// Returns the wish of a ready task with this need.
    pub(super) fn wish_of<'a>(&'a self, id: TaskId, need: &'a Need) -> Wish<'a> {
        let Some(Item { task, stage: Stage::Ready(care) }) = self.item(id) else { return Wish::plain(need) };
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
        match self.item(id)? {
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
        match self.item(id)? {
            Item { task, stage: Stage::Granted(grant, dispatch) } => Some((task, *grant, *dispatch)),
            _ => None,
        }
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

/// The number of tasks that a new master reads at a time. It takes a few milliseconds.
pub(super) const READ_MAX: usize = 1_000;

/// The number of demands from which on the setbacks of further tasks are ignored.
const QUEUES_MAX: usize = 256;
