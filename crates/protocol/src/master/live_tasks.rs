//! The master's index of all unfinished tasks, from which it chooses when it assigns work to workers.
//!
//! Follow a task whose first attempt fails:
//!
//! 1. The task is submitted. Until its first attempt, it is *unattempted*. There may be very many unattempted tasks, so
//!    they stay in the queues of the replicated state. The field `unattempted` is a copy of these queues that shares
//!    their memory, so replacing it after each entry costs nothing.
//! 2. The master *places* the task: it chooses a worker, and proposes a grant (`reserve`). The task stays in
//!    `unattempted` until that entry is applied, so `taken` notes that it must not be placed again.
//! 3. The grant is applied (`grant`). From here on, the task is in `attempted`, where it has a `LiveStage`.
//! 4. The attempt fails (`queue`). The task is `Waiting` during its retry delay, and then `Ready` (`wake`), which means
//!    that it only needs a worker. Its next grant makes it `Reserved`, and then `Granted`.
//! 5. The task finishes (`remove`).
//!
//! A new master finds pending tasks that had an attempt under its predecessors. It keeps them in `unread`, and adds
//! them in batches (`read`), so that it can start to work immediately, however many there are.
//!
//! A task with resources is *blocked* if no worker can run it at present, and it has therefore returned the permits of
//! its limits, so that other tasks can use them. It is not ready, but workers may set resources aside for it.
//!
//! # Retries avoid workers
//!
//! A task's *failure history* lists the workers at which its attempts have failed. Its `Avoidance` says how strictly it
//! avoids them: not at all (`Off`), if another worker is free (`Preferred`), or until a certain time (`Required`). A
//! *suspect* is a task under which so many workers have died that it may be the cause. While it is `Isolated`, it waits
//! for a worker on which nothing else begins.
//!
//! Ready tasks that have equal requirements and avoid the same workers form a *task class*, so that the master need not
//! search a worker for each task separately. A *placement* is one pass that assigns ready tasks to workers.
//!
//! # Invariants
//!
//! * A task is in `attempted` from its first grant until it finishes. Before that, it is in `unattempted`. If an
//!   earlier master granted it, it may be in `unread` first.
//! * `ready` contains exactly the ready tasks, by task class. `waiting` contains exactly the waiting tasks.
//! * Tasks of one class are taken by priority, then by age.
//! * At most [`TASK_CLASSES_MAX`] classes differ only in the failure history of their tasks, so a placement never
//!   visits all tasks. The workers that cannot run a task are part of its requirements, and are never ignored.

mod search;
mod task_class;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::task_class::{Avoidance, rank};
pub(super) use self::task_class::{SETTLED, TIMEOUT, TaskClass, TaskClassRef, TaskRank, is_suspect, trial};
use super::faults::Faults;
use super::jobs::{JobRoom, MembersInFlight};
use super::resources::WaitingTask;
use super::shortcuts;
use crate::types::{ClusterTime, JobId, NodeId, TaskId};
use tenure_state::{Assigned, Depth, FailureHistory, LiveTask, Pauses, Requirements, ReturnedTasks, WaitingTasks};

/// All tasks that have not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LiveTasks {
    /// The tasks that have had an attempt.
    attempted: BTreeMap<TaskId, Box<AttemptedTask>>,
    /// The ready tasks of `attempted` by class, each class in the order in which its tasks are placed.
    ready: BTreeMap<TaskClass, BTreeSet<TaskRank>>,
    /// The classes in `ready` whose tasks are hooks, which the cluster submits after a failure.
    hooks: BTreeSet<TaskClass>,
    /// The tasks that must not be placed before a certain time, by that time.
    waiting: BTreeSet<(ClusterTime, TaskId)>,
    /// Ready tasks that wait for a preferred worker, by the time at which that wait ends.
    avoidance_ends: BTreeSet<(ClusterTime, TaskId)>,
    /// All tasks for which [`is_suspect`] returns true.
    suspects: BTreeSet<TaskId>,
    /// Tasks without an attempt.
    unattempted: WaitingTasks,
    /// The tasks in `unattempted` that must not be placed now.
    taken: BTreeMap<TaskId, UnplaceableReason>,
    /// Pending tasks that have had an attempt under an earlier master, and that this one has not read.
    unread: ReturnedTasks,
    /// The time for which a task waits after the loss of an attempt.
    pub(super) loss_pause: Duration,
    /// The tasks of jobs whose grant or result is proposed, but not applied yet. `job_room` takes them into account.
    pub(super) members: MembersInFlight,
    /// True if a task with resources has ever been in `ready`. This flag and the next two are never cleared. While they
    /// are false, the work for these features can be skipped.
    had_resources: bool,
    /// True if a task with resources and a time limit has ever been in `ready`.
    had_time_limits: bool,
    /// True if a task with a submitter or a tenant has ever been in `ready`.
    had_tenants: bool,
}

/// The reason why a task without an attempt must not be placed now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum UnplaceableReason {
    /// A grant to this node is in flight through the log.
    For(NodeId),
    /// The log has refused a grant. The next one is made at this time or later.
    Until(ClusterTime),
}

/// A task that has had an attempt and has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct AttemptedTask {
    pub(super) task: LiveTask,
    pub(super) stage: LiveStage,
}

/// The stage of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum LiveStage {
    /// Pending, but not before this time.
    Waiting(ClusterTime),
    /// Pending. Any suitable worker may get the task.
    Ready(Avoidance),
    /// A grant to this node is in flight through the log.
    Reserved(NodeId),
    /// Granted.
    Granted(Assigned, DispatchState),
}

/// The worker's knowledge of a grant. The master *dispatches* a grant by sending the attempt to the worker, and the
/// worker lists its attempts in regular *reports*. If two reports lack a dispatched attempt, its state goes from
/// `OnThisLink` through `Missing` to `Again`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum DispatchState {
    /// The worker certainly has not heard of it: this master made the grant and has not sent it.
    Never,
    /// The worker may have heard of it, from an earlier master or on an earlier link.
    Earlier,
    /// The grant was dispatched on the present link, or the worker reports that it holds the attempt.
    OnThisLink,
    /// The grant was dispatched, but one report did not name it. The two messages may have crossed. A dispatch that did
    /// not fit on a congested link has this state, too.
    Missing,
    /// The grant was dispatched again, because the reports do not name it.
    Again,
    /// The worker has reported the result, and the log has accepted or rejected it.
    Judged,
}

impl LiveTasks {
    /// Replaces the queues of the tasks without an attempt by the queues after the last entry. The caller handles the
    /// changes of that entry afterwards. Returns true if an operator has paused or resumed something.
    pub(super) fn renew_unattempted(&mut self, unattempted: WaitingTasks) -> bool {
        let has_changed = self.unattempted.pauses() != unattempted.pauses();
        self.unattempted = unattempted;
        has_changed
    }

    /// Returns the queues of the tasks without an attempt.
    pub(super) fn unattempted(&self) -> &WaitingTasks {
        &self.unattempted
    }

    /// Returns true if a ready task may be granted before its worker has a free slot. Only a first attempt may.
    pub(super) fn may_prefetch(&self, id: TaskId) -> bool {
        let is_first_attempt = !self.attempted.contains_key(&id);
        shortcuts::may_prefetch(id, is_first_attempt, &self.unattempted)
    }

    /// Returns true if a ready task may ask for resources.
    pub(super) fn has_resources(&self) -> bool {
        self.had_resources || self.unattempted.has_resources()
    }

    /// Returns true if a ready task may have resources and a time limit.
    pub(super) fn has_time_limits(&self) -> bool {
        self.had_time_limits || self.unattempted.has_time_limits()
    }

    /// Returns true if a ready task may have a submitter or a tenant.
    pub(super) fn has_tenants(&self) -> bool {
        self.had_tenants || self.unattempted.has_tenants()
    }

    /// Returns the [time limit](Requirements::time_limit) of a ready task.
    pub(super) fn time_limit(&self, id: TaskId, priority: i32, requirements: &Requirements) -> Option<Duration> {
        if !self.has_time_limits() {
            return None;
        }
        match self.attempted.get(&id) {
            Some(item) => requirements.time_limit(&item.task.spec),
            None => self.unattempted.queue(requirements)?.time_limit((Reverse(priority), id)),
        }
    }

    /// Returns true if a task is still ready, is not blocked, and its task type is not paused.
    pub(super) fn is_ready(&self, task: &WaitingTask) -> bool {
        self.is_queued(task)
            && !self.unattempted.is_blocked(task.id)
            && !self.pauses().is_paused(&task.requirements.kind)
    }

    /// Returns true if resources may be set aside for a task: it is ready, or it is blocked.
    pub(super) fn may_earmark(&self, task: &WaitingTask) -> bool {
        (self.is_queued(task) || self.unattempted.is_blocked(task.id))
            && !self.pauses().is_paused(&task.requirements.kind)
    }

    /// Returns true if a task is in `ready`, or in a queue of `unattempted`. The queues are keyed by priority and id.
    fn is_queued(&self, &WaitingTask { id, priority, ref requirements }: &WaitingTask) -> bool {
        match self.attempted.get(&id) {
            Some(item) => matches!(item.stage, LiveStage::Ready(_)),
            None => self.unattempted.queue(requirements).is_some_and(|queue| queue.contains(&(Reverse(priority), id))),
        }
    }

    /// Returns the first blocked task for each set of requirements.
    pub(super) fn blocked(&self) -> impl Iterator<Item = WaitingTask> {
        self.unattempted.blocked().map(|((Reverse(priority), id), requirements)| WaitingTask {
            id,
            priority,
            requirements,
        })
    }

    /// Returns the operators' pauses and drains.
    pub(super) fn pauses(&self) -> &Pauses {
        self.unattempted.pauses()
    }

    /// Returns true if a job has a concurrency limit, or has been stopped.
    pub(super) fn is_limited(&self, job: JobId) -> bool {
        // `room_of` is the number of further tasks that the job may start, and `i64::MAX` stands for no limit.
        self.unattempted.room_of(job) < i64::MAX
    }

    /// Returns how many further members each job may start, counting the decisions in flight.
    pub(super) fn job_room(&self) -> JobRoom<'_> {
        JobRoom::new(&self.unattempted, &self.members)
    }

    /// Stores the pending tasks that had an attempt under an earlier master. [`LiveTasks::read`] adds them in batches.
    pub(super) fn take_over(&mut self, returned: ReturnedTasks) {
        self.unread = returned;
    }

    /// Adds up to [`READ_MAX`] of the tasks that were taken over. Returns true if there were any.
    pub(super) fn read(&mut self, faults: &mut Faults, now: ClusterTime) -> bool {
        if !self.has_unread() {
            return false;
        }
        let tasks: Vec<LiveTask> = self.unread.by_ref().take(READ_MAX).collect();
        // `faults` counts recent failures by worker. It learns here of those that happened under an earlier master.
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
        if task.failure_history.as_deref().is_some_and(is_suspect) {
            self.suspects.insert(id);
        }
        if let Some(grant) = task.assigned {
            self.attempted
                .insert(id, Box::new(AttemptedTask { task, stage: LiveStage::Granted(grant, DispatchState::Earlier) }));
        } else {
            // This stage is a placeholder, which `queue` replaces.
            self.attempted.insert(id, Box::new(AttemptedTask { task, stage: LiveStage::Ready(Avoidance::Off) }));
            self.queue(id, not_before, now);
        }
    }

    /// Removes a task.
    pub(super) fn remove(&mut self, id: TaskId) {
        self.unread.forget(id);
        self.make_placeable(id);
        self.unqueue(id);
        self.suspects.remove(&id);
        self.attempted.remove(&id);
    }

    /// Records that a grant to this node is in flight.
    pub(super) fn reserve(&mut self, id: TaskId, node: NodeId) {
        if self.attempted.contains_key(&id) {
            self.move_to(id, LiveStage::Reserved(node));
        } else {
            self.taken.insert(id, UnplaceableReason::For(node));
        }
    }

    /// Returns the node to which a grant of this task is in flight.
    pub(super) fn reserved_for(&self, id: TaskId) -> Option<NodeId> {
        match (self.attempted.get(&id).map(|item| item.stage), self.taken.get(&id).copied()) {
            (Some(LiveStage::Reserved(node)), _) | (None, Some(UnplaceableReason::For(node))) => Some(node),
            _ => None,
        }
    }

    /// Makes a task ready again after its grant in flight was cancelled, but not before this time.
    pub(super) fn put_back(&mut self, id: TaskId, not_before: ClusterTime, now: ClusterTime) {
        if self.attempted.contains_key(&id) {
            return self.queue(id, not_before, now);
        }
        // An unattempted task has never left its queue, so only its mark in `taken` changes.
        self.make_placeable(id);
        if not_before > now {
            self.taken.insert(id, UnplaceableReason::Until(not_before));
            self.waiting.insert((not_before, id));
        }
    }

    /// Records that a task was granted.
    pub(super) fn grant(&mut self, task: LiveTask, grant: Assigned) {
        let id = task.id;
        self.unread.forget(id);
        self.make_placeable(id);
        self.unqueue(id);
        self.attempted
            .insert(id, Box::new(AttemptedTask { task, stage: LiveStage::Granted(grant, DispatchState::Never) }));
    }

    /// Removes the reason why a task without an attempt must not be placed.
    fn make_placeable(&mut self, id: TaskId) {
        if let Some(UnplaceableReason::Until(time)) = self.taken.remove(&id) {
            self.waiting.remove(&(time, id));
        }
    }

    /// Records what the worker can know of a grant.
    pub(super) fn set_dispatch(&mut self, id: TaskId, dispatch: DispatchState) {
        if let Some(AttemptedTask { stage: LiveStage::Granted(_, known), .. }) =
            self.attempted.get_mut(&id).map(Box::as_mut)
        {
            *known = dispatch;
        }
    }

    /// Makes a task of `attempted` ready, or lets it wait until `not_before`. If its last attempt was lost, it also
    /// waits until `loss_pause` has passed since that loss.
    pub(super) fn queue(&mut self, id: TaskId, not_before: ClusterTime, now: ClusterTime) {
        self.unqueue(id);
        let Some(item) = self.attempted.get_mut(&id) else { return };
        let lost_at = item.task.failure_history.as_ref().and_then(|failure_history| failure_history.lost_at);
        let not_before = lost_at.map_or(not_before, |lost_at| not_before.max(lost_at + self.loss_pause));
        item.task.not_before = not_before;
        // Drop this copy of the input. The task's record in the replicated state has it, and the next grant brings it.
        if !item.task.spec.payload.is_empty() {
            Arc::make_mut(&mut item.task.spec).payload = Bytes::new();
        }
        if not_before > now {
            item.stage = LiveStage::Waiting(not_before);
            self.waiting.insert((not_before, id));
            return;
        }

        // The task is ready. Find its class.
        let mut avoidance = Avoidance::of(item.task.failure_history.as_deref(), not_before, now);
        let mut class = TaskClass::of(&item.task, avoidance);
        // With too many classes, the task gets no new class for its failure history, and avoids no worker.
        if avoidance != Avoidance::Off && self.ready.len() >= TASK_CLASSES_MAX && !self.ready.contains_key(&class) {
            avoidance = Avoidance::Off;
            class = TaskClass::of(&item.task, avoidance);
        }

        // Enter the task into the indexes of ready tasks.
        if let Avoidance::Required(until) | Avoidance::Isolated(until) = avoidance {
            self.avoidance_ends.insert((until, id));
        }
        item.stage = LiveStage::Ready(avoidance);
        self.had_resources |= !class.requirements.resources.is_empty();
        self.had_time_limits |= class.requirements.time_limit(&item.task.spec).is_some();
        // A task with a submitter or a tenant has its own fair share of the cluster.
        self.had_tenants |= class.requirements.has_share();
        // A failure hook is recognised by a special nesting depth.
        if class.requirements.depth == Depth::HOOK {
            self.hooks.insert(class.clone());
        }
        self.ready.entry(class).or_default().insert(rank(&item.task, avoidance));
    }

    /// Applies the new priority of a task that has had an attempt. Its stage does not change.
    pub(super) fn follow_priority(&mut self, task: LiveTask, faults: &mut Faults, now: ClusterTime) {
        // A task that was still unread is added here, with its new priority, as `read` would add it.
        // `forget` removes it from `unread`, and returns true if it was there.
        if self.unread.forget(task.id) {
            faults.recall(&task, now);
            return self.insert(task, now);
        }
        let Some(item) = self.attempted.get_mut(&task.id) else { return };
        if let LiveStage::Ready(avoidance) = item.stage
            && let Some(ranks) = self.ready.get_mut(&TaskClass::of(&item.task, avoidance))
        {
            // A rank is the sort key within a class: the priority, how long a suspect ran before its worker died, and
            // the id. Only the priority changes.
            let old @ (_, ran_ms, id) = rank(&item.task, avoidance);
            ranks.remove(&old);
            ranks.insert((Reverse(task.spec.priority), ran_ms, id));
        }
        Arc::make_mut(&mut item.task.spec).priority = task.spec.priority;
    }

    /// Applies the corrected failure history of a task that has had an attempt. Its stage does not change.
    pub(super) fn follow_failure_history(&mut self, task: LiveTask, faults: &mut Faults, now: ClusterTime) {
        // As in `follow_priority`, a task that was still unread is simply added.
        if self.unread.forget(task.id) {
            faults.recall(&task, now);
            return self.insert(task, now);
        }
        let ready = self.item(task.id).filter(|item| matches!(item.stage, LiveStage::Ready(_)));
        let Some(since) = ready.map(|item| item.task.not_before) else {
            return self.note_failure_history(task.id, task.failure_history);
        };
        // The class of a ready task depends on its failure history. So the task leaves its old class before the history
        // changes, and is then queued again, with the time since which it has been ready.
        self.move_to(task.id, LiveStage::Waiting(since));
        self.note_failure_history(task.id, task.failure_history);
        self.queue(task.id, since, now);
    }

    /// Records the failure history of a task that is not ready.
    pub(super) fn note_failure_history(&mut self, id: TaskId, failure_history: Option<Box<FailureHistory>>) {
        if let Some(item) = self.attempted.get_mut(&id).filter(|item| !matches!(item.stage, LiveStage::Ready(_))) {
            if failure_history.as_deref().is_some_and(is_suspect) {
                self.suspects.insert(id);
            } else {
                self.suspects.remove(&id);
            }
            item.task.failure_history = failure_history;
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
            // This removes the entry from `waiting`, because its time has come.
            self.put_back(id, time, now);
            has_woken = true;
        }
        while let Some(&(until, id)) = self.avoidance_ends.first()
            && until <= now
        {
            // Queueing the task again computes its avoidance anew, which is weaker after the time that it has waited.
            let since = self.attempted.get(&id).map_or(until, |item| item.task.not_before);
            self.queue(id, since, now);
            has_woken = true;
        }
        has_woken
    }

    /// Returns the time at which [`LiveTasks::wake`] has something to do.
    pub(super) fn next_wake(&self) -> ClusterTime {
        let first =
            |times: &BTreeSet<(ClusterTime, TaskId)>| times.first().map_or(ClusterTime::NEVER, |&(time, _)| time);
        first(&self.waiting).min(first(&self.avoidance_ends))
    }

    /// Returns a task, if it has had an attempt and has not ended.
    pub(super) fn item(&self, id: TaskId) -> Option<&AttemptedTask> {
        self.attempted.get(&id).map(Box::as_ref)
    }

    /// Returns the task class that a pending task has, or will have when it becomes ready.
    pub(super) fn class_of(&self, task: &LiveTask, now: ClusterTime) -> TaskClass {
        let avoidance =
            self.avoidance(task.id, now).unwrap_or_else(|| Avoidance::of(task.failure_history.as_deref(), now, now));
        TaskClass::of(task, avoidance)
    }

    /// Returns the task class of a ready task with these requirements, borrowed from `ready`. A task that is not there,
    /// such as an unattempted one, gets the `plain` class, which avoids no worker.
    pub(super) fn class_ref_of<'a>(&'a self, id: TaskId, requirements: &'a Requirements) -> TaskClassRef<'a> {
        let Some(AttemptedTask { task, stage: LiveStage::Ready(avoidance) }) = self.item(id) else {
            return TaskClassRef::plain(requirements);
        };
        self.ready
            .get_key_value(&TaskClass::of(task, *avoidance))
            .map_or(TaskClassRef::plain(requirements), |(class, _)| class.to_ref())
    }

    /// Returns the time until which a task waits for a better worker, if that is known.
    pub(super) fn avoidance_end(&self, id: TaskId, now: ClusterTime) -> Option<ClusterTime> {
        match self.avoidance(id, now)? {
            Avoidance::Required(until) | Avoidance::Isolated(until) => Some(until),
            Avoidance::Off | Avoidance::Preferred => None,
        }
    }

    /// Returns the avoidance that a ready task has, or that a waiting task will have when its time comes.
    fn avoidance(&self, id: TaskId, now: ClusterTime) -> Option<Avoidance> {
        match self.item(id)? {
            AttemptedTask { stage: LiveStage::Ready(avoidance), .. } => Some(*avoidance),
            AttemptedTask { task, .. } => {
                self.due_at(id).map(|due| Avoidance::of(task.failure_history.as_deref(), due, due.max(now)))
            }
        }
    }

    /// Returns the time at which a waiting task becomes ready, if it has one.
    pub(super) fn due_at(&self, id: TaskId) -> Option<ClusterTime> {
        match (self.attempted.get(&id).map(|item| item.stage), self.taken.get(&id).copied()) {
            (Some(LiveStage::Waiting(time)), _) | (None, Some(UnplaceableReason::Until(time)))
                if time != ClusterTime::NEVER =>
            {
                Some(time)
            }
            _ => None,
        }
    }

    /// Returns a task and its grant, if it has one.
    pub(super) fn granted(&self, id: TaskId) -> Option<(&LiveTask, Assigned, DispatchState)> {
        match self.item(id)? {
            AttemptedTask { task, stage: LiveStage::Granted(grant, dispatch) } => Some((task, *grant, *dispatch)),
            _ => None,
        }
    }

    fn move_to(&mut self, id: TaskId, stage: LiveStage) {
        self.unqueue(id);
        if let Some(item) = self.attempted.get_mut(&id) {
            item.stage = stage;
        }
    }

    /// Removes a task from the index of its present stage. The caller then gives it another stage, or removes it.
    fn unqueue(&mut self, id: TaskId) {
        let Some(item) = self.attempted.get(&id) else { return };
        match item.stage {
            LiveStage::Waiting(time) => {
                self.waiting.remove(&(time, id));
            }
            LiveStage::Ready(avoidance) => {
                if let Avoidance::Required(until) | Avoidance::Isolated(until) = avoidance {
                    self.avoidance_ends.remove(&(until, id));
                }
                let class = TaskClass::of(&item.task, avoidance);
                if let Some(ranks) = self.ready.get_mut(&class) {
                    ranks.remove(&rank(&item.task, avoidance));
                    if ranks.is_empty() {
                        self.ready.remove(&class);
                        self.hooks.remove(&class);
                    }
                }
            }
            LiveStage::Reserved(_) | LiveStage::Granted(..) => {}
        }
    }
}

/// The number of tasks that a new master reads at a time. It takes a few milliseconds.
pub(super) const READ_MAX: usize = 1_000;

/// The number of task classes at which the master begins to ignore the failure history of further tasks.
const TASK_CLASSES_MAX: usize = 256;
