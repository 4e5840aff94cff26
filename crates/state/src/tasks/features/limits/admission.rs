//! Connects task limits to the queues of the master.
//!
//! Suppose that the limit `db` allows two concurrent tasks, and that a third task names it:
//!
//! 1. `add_limits` puts the task into the queue of `db`, with the tasks that wait for its permits. The master
//!    does not see the task, so it takes no slot while it waits.
//! 2. One of the two running tasks finishes. In the same log entry, `admit` gives the free permit to the third task. A
//!    task that has a permit of each of its limits is *admitted*.
//! 3. `Tasks::settle`, which is called whenever a task has gained or lost its permits, puts the task into the master's
//!    queues.
//!
//! Each command admits only a limited number of tasks, and the master's later `Expire` commands admit the rest.
//!
//! The module `permits` keeps the queues, and decides which task is next. This file has the methods of `Tasks` that
//! call it, and the `restore_` methods, which rebuild the limits from a snapshot. The parameter `step` is the context
//! of the command that is being applied, with its time and the changes that it reports to the master.
//!
//! A task's `one_per` key is an implicit limit, under which only one task with that key runs at a time.

use super::permits::{KeyRank, LimitedTask, PermitStage, QueueOrder, Window};
use super::{Limit, LimitOperation, LimitView, LimitWait, TaskLimits, check_name};
use crate::bounds::{LIMIT_BYTES, MAX_EXPIRED_PER_COMMAND, MAX_KIND, MAX_TASK_LIMITS, cut, full};
use crate::tasks::Tasks;
use crate::types::{ClusterTime, NodeId, Revision, TaskId};
use crate::{ClusterChange, Operation, Refusal, RefusalCode, Refused, Requirements, Step, TaskStage, WorkerOffer};

impl Tasks {
    /// Sets or removes a limit. `room` is the number of bytes that may be added.
    pub(crate) fn change_limit(&mut self, operation: &LimitOperation, room: u64) -> Result<(), Refused> {
        match operation {
            LimitOperation::Set { name, limit } => {
                check_name(name)?;
                limit.check()?;
                if self.permits.limit(name).is_none() && LIMIT_BYTES + name.len() as u64 > room {
                    return Err(full());
                }
                self.permits.set(name, Some(*limit));
            }
            LimitOperation::Remove(name) if self.permits.limit(name).is_none() => return Err(Refused::NotFound),
            LimitOperation::Remove(name) => {
                self.permits.set(name, None);
            }
        }
        Ok(())
    }

    /// Refuses an operation that defines a task with a limit that is not set. A task with a misspelled limit would run
    /// without any.
    pub(crate) fn check_named_limits(&self, operation: &Operation) -> Result<(), Refused> {
        // A repeated submission returns its tasks, even if their limit has been removed since.
        let is_repeated = || operation.submission().is_some_and(|it| !it.tasks.iter().any(|spec| self.is_fresh(spec)));
        match operation.find_limit(|name| self.permits.limit(name).is_none()) {
            Some(name) if self.rules.refuses_unknown_limits() && !is_repeated() => {
                let limit = cut(&name, MAX_KIND).to_owned();
                Err(Refusal { limit, ..Refusal::new(RefusalCode::UNKNOWN_LIMIT) }.into())
            }
            _ => Ok(()),
        }
    }

    /// Returns a page of limits after this name, in the order of their names.
    pub(crate) fn limits(&self, after: Option<&str>, limit: u32, now: ClusterTime) -> Vec<LimitView> {
        self.permits.page(after, limit, now)
    }

    /// Returns the limit with this name, if it is set or tasks name it.
    pub fn limit(&self, name: &str, now: ClusterTime) -> Option<LimitView> {
        self.permits.view(name, now)
    }

    /// Returns the limits for which a task waits, if it waits for nothing else.
    pub(crate) fn limit_wait(&self, id: TaskId, now: ClusterTime) -> Option<LimitWait> {
        self.permits.wait_of(id, now)
    }

    /// Records whether a kind of task is paused. Tasks of a paused kind have no permits, unless a worker runs them.
    pub(crate) fn pause_kind(&mut self, kind: &str, is_paused: bool) {
        self.permits.pause(kind, is_paused);
    }

    /// Records the offer of a worker, or `None` if it gets no tasks. Tasks that no worker can run get no permits.
    pub(crate) fn set_offer(&mut self, node: NodeId, offer: Option<&WorkerOffer>) {
        self.permits.offer(node, offer);
    }

    /// Gives permits to the first tasks in the queue, and adds these tasks to the queues of the master. Takes permits
    /// back from tasks that must not keep them. Each call handles at most `tasks_max` tasks.
    pub(crate) fn admit(&mut self, tasks_max: usize, step: &mut Step<'_>) {
        let tasks_max = if self.rules.paces_admissions() {
            tasks_max.min(MAX_EXPIRED_PER_COMMAND)
        } else {
            MAX_EXPIRED_PER_COMMAND
        };
        for _ in 0..tasks_max {
            // Each round does one thing. Events that are due come first, such as the end of a rate's window. Then
            // permits are taken back (`recall_next`) or given out. Last comes a *stalled* task, which needs several
            // limits and cannot get a permit of each: `move_stalled` rearranges how it waits, so that it neither blocks
            // the other queues nor starves.
            if self.permits.advance(step.time) {
                continue;
            }
            if let Some(id) = self.permits.recall_next().or_else(|| self.permits.admit_next()) {
                step.changes.extend(self.settle(id));
            } else if !self.permits.move_stalled() {
                break;
            }
        }
    }

    /// Frees the permits of a task for other tasks, because the master has no worker for it.
    pub(crate) fn put_on_standby(&mut self, id: TaskId) {
        self.permits.put_on_standby(id);
    }

    /// Returns true if a task is *on standby*: it was admitted, but has left its permits to other tasks while it waits
    /// for a worker.
    pub(crate) fn is_on_standby(&self, id: TaskId) -> bool {
        self.permits.is_on_standby(id)
    }

    /// Takes the permits for a task on standby that is about to be granted. If they are in use, the grant is refused,
    /// and the task waits for the next free permits.
    pub(in crate::tasks) fn end_standby(&mut self, id: TaskId, step: &mut Step<'_>) -> Result<(), Refused> {
        // These tasks have to wait for permits again. They include `id` itself if it could not take its permits.
        let requeued = self.permits.end_standby(id);
        for &task in &requeued {
            self.settle(task);
            // The master may have a grant for this task in flight, which will be refused. This change tells the master
            // why, so that it does not pause the task because of that refusal.
            step.changes.push(ClusterChange::HeldBack(task));
        }
        if requeued.contains(&id) { Err(Refused::Conflict { current: Revision(0) }) } else { Ok(()) }
    }

    /// Holds a new task back until it has the permits that it needs. The caller has already added its plan.
    pub(in crate::tasks) fn add_limits(&mut self, id: TaskId, limits: &TaskLimits, priority: i32) {
        if limits.is_empty() {
            return;
        }
        // `order` is the task's position in the queues of its limits.
        let order = self.rules.orders_queues_by_tenant().then(|| QueueOrder::first(priority));
        self.add_limited(id, LimitedTask::new(limits, priority), order);
    }

    /// Adds a limit from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_limit(&mut self, name: &str, limit: Limit, window: Option<Window>) -> bool {
        let is_valid =
            self.permits.limit(name).is_none() && limit.check().is_ok() && !name.is_empty() && name.len() <= MAX_KIND;
        self.permits.restore_limit(name, limit, window);
        is_valid
    }

    /// Adds the limits of a task from a snapshot image. Returns false if they are invalid or a duplicate.
    pub(in crate::tasks) fn restore_limited(
        &mut self,
        id: TaskId,
        task: LimitedTask,
        order: Option<QueueOrder>,
    ) -> bool {
        // A task is *set aside* if it could not use permits, and so must neither have them nor wait for them. It
        // sleeps, or waits for its plan or for an operator.
        let is_set_aside = self.is_set_aside(id);
        // `task.stage` is the task's progress towards its permits, as the snapshot has recorded it. It must agree with
        // the state of the task. For example, a task whose attempt is running or stopping still uses its permits.
        let stages_agree = match (self.stage(id), task.stage) {
            (_, stage) if self.stopping.has(id) => stage == PermitStage::Running,
            // `Planned` is the stage of a task that is set aside.
            (Some(TaskStage::Pending), PermitStage::Planned) => is_set_aside,
            // In all these stages, the task competes for permits. It waits for its next attempt (`Later`), for permits
            // (`InLine`, `Collecting`), for a worker (`Admitted`, `Standby`, `Paused`), or for its job (`Parked`).
            (
                Some(TaskStage::Pending),
                PermitStage::Later(_)
                | PermitStage::InLine
                | PermitStage::Admitted
                | PermitStage::Paused
                | PermitStage::Parked
                | PermitStage::Standby
                | PermitStage::Collecting,
            ) => !is_set_aside,
            // The task waits for only one of its limits, given by an index. `queues` is empty if that index is invalid.
            (Some(TaskStage::Pending), PermitStage::Behind(_)) => !is_set_aside && !task.queues().is_empty(),
            (Some(TaskStage::Assigned), PermitStage::Running) => true,
            // The limits of a finished task are kept only for a replay, a retry of its job, or its undo tasks.
            (_, PermitStage::Dead) => self.is_repeatable(id) || self.workflows.is_closing(id),
            _ => false,
        };
        let is_valid = stages_agree && task.names.len() <= MAX_TASK_LIMITS && !self.permits.knows(id);
        if is_valid {
            self.add_limited(id, task, order);
            // A closing task reserves its `one_per` key for its undo tasks.
            if self.workflows.is_closing(id) && !self.stopping.has(id) {
                self.permits.reserve_key(id, true);
            }
        }
        is_valid
    }

    /// Hands a new or restored task to `permits`, together with the facts about it that are derived from its record.
    fn add_limited(&mut self, id: TaskId, mut task: LimitedTask, order: Option<QueueOrder>) {
        task.order = order;
        let key = task.one_per.as_deref().filter(|_| task.stage != PermitStage::Dead);
        // The rank orders the tasks that share a `one_per` key. Undo tasks come first, and then the run of a schedule
        // that has already begun its steps, so that no other task starts in the middle of either.
        task.rank = match key {
            Some(_) if self.is_undoing(id) => KeyRank::Undoing,
            Some(key) if self.belongs_to_begun_run(id, key) => KeyRank::Begun,
            _ => KeyRank::Plain,
        };
        if let Some(stored) = self.records.get(&id) {
            let record = stored.record();
            let need = record.requirements();
            // Only a task that has a position in the queues counts as waiting for its first attempt.
            let awaits_first_attempt = order.is_some() && record.attempts == 0 && task.stage != PermitStage::Dead;
            // A task without a position in the queues is from an old log, whose rules order tasks by their kind alone.
            // So its other requirements are dropped.
            let need = if order.is_some() { need } else { Requirements { kind: need.kind, ..Requirements::default() } };
            // Copy what `permits` must know in order to decide whether a worker can run the task.
            task.describe(need, record.spec(), awaits_first_attempt);
        }
        self.permits.insert(id, task);
        self.settle(id);
    }
}
