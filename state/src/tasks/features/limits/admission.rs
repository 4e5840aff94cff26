//! Connects task limits to the queues of the master.
//!
//! A task that names limits is hidden from the master until it is *admitted*, which means that it has a permit of each
//! limit. So it takes no slot while it waits. When a permit becomes free, the same log entry admits the next task. Each
//! command admits only a limited number of tasks, and later `Expire` commands admit the rest.
//!
//! Each limit has a *line*, the queue of the tasks that wait for its permits. The module `permits` keeps these lines,
//! and decides which task is next. This file has the methods of `Tasks` that call it.
//!
//! After a task has gained or lost its permits, `Tasks::settle` puts it into the master's queues or takes it out of
//! them. The parameter `step` is the context of the command that is being applied, with its time and the changes that
//! it reports to the master. A task's `one_per` key is an implicit limit, under which only one task with that key runs
//! at a time. The `restore_` methods rebuild the limits from a snapshot.

use super::permits::{KeyRank, LimitedTask, PermitSeat, PermitStage, Window};
use super::{Limit, LimitOperation, LimitView, LimitWait, TaskLimits, check_name};
use crate::bounds::{LIMIT_BYTES, MAX_EXPIRED_PER_COMMAND, MAX_KIND, MAX_TASK_LIMITS, full};
use crate::tasks::Tasks;
use crate::types::{ClusterTime, NodeId, Revision, TaskId};
use crate::version::Version;
use crate::{ClusterChange, Refused, Requirements, Step, TaskStage, WorkerOffer};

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

    /// Gives permits to the first tasks in line, and adds these tasks to the queues of the master. Takes permits back
    /// from tasks that must not keep them. Each call handles at most `tasks_max` tasks.
    pub(crate) fn admit(&mut self, tasks_max: usize, step: &mut Step<'_>) {
        let tasks_max =
            if self.version < Version::V4 { MAX_EXPIRED_PER_COMMAND } else { tasks_max.min(MAX_EXPIRED_PER_COMMAND) };
        for _ in 0..tasks_max {
            // Each round does one thing. Events that are due come first, such as the end of a rate's window. Then
            // permits are taken back or given out. Last, a task that needs several limits and is stalled moves on.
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
        let back_in_line = self.permits.end_standby(id);
        for &task in &back_in_line {
            self.settle(task);
            // The master may have a grant for this task in flight, which will be refused. This change tells the master
            // why, so that it does not pause the task because of that refusal.
            step.changes.push(ClusterChange::HeldBack(task));
        }
        if back_in_line.contains(&id) { Err(Refused::Conflict { current: Revision(0) }) } else { Ok(()) }
    }

    /// Holds a new task back until it has the permits that it needs. Its plan was added before.
    pub(in crate::tasks) fn add_limits(&mut self, id: TaskId, limits: &TaskLimits, priority: i32) {
        if limits.is_empty() {
            return;
        }
        // `seat` is the task's position in the lines of its limits. Tasks of earlier cluster versions have none.
        let seat = (self.version >= Version::V4).then(|| PermitSeat::first(priority));
        self.add_limited(id, LimitedTask::new(limits, priority), seat);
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
        seat: Option<PermitSeat>,
    ) -> bool {
        // A task is *set aside* if it must neither have permits nor wait for them, because it could not use them.
        let is_set_aside = self.is_set_aside(id);
        // `task.stage` is the task's progress towards its permits, as the snapshot has recorded it. It must agree with
        // the state of the task. For example, a task whose attempt is running or stopping still uses its permits.
        let stages_agree = match (self.stage(id), task.stage) {
            (_, stage) if self.stopping.has(id) => stage == PermitStage::Running,
            (Some(TaskStage::Pending), PermitStage::Planned) => is_set_aside,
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
            (Some(TaskStage::Pending), PermitStage::Behind(_)) => !is_set_aside && !task.lines().is_empty(),
            (Some(TaskStage::Assigned), PermitStage::Running) => true,
            (_, PermitStage::Dead) => self.is_repeatable(id) || self.workflows.is_closing(id),
            _ => false,
        };
        let is_valid = stages_agree && task.names.len() <= MAX_TASK_LIMITS && !self.permits.knows(id);
        if is_valid {
            self.add_limited(id, task, seat);
            if self.workflows.is_closing(id) && !self.stopping.has(id) {
                self.permits.reserve_key(id, true);
            }
        }
        is_valid
    }

    /// Hands a new or restored task to `permits`, together with the facts about it that are derived from its record.
    fn add_limited(&mut self, id: TaskId, mut task: LimitedTask, seat: Option<PermitSeat>) {
        task.seat = seat;
        let key = task.one_per.as_deref().filter(|_| task.stage != PermitStage::Dead);
        // The rank orders the tasks that share a `one_per` key (see `permits::keys`).
        task.rank = match key {
            Some(_) if self.is_undoing(id) => KeyRank::Undoing,
            Some(key) if self.belongs_to_begun_run(id, key) => KeyRank::Begun,
            _ => KeyRank::Plain,
        };
        if let Some(stored) = self.records.get(&id) {
            let record = stored.record();
            // Only a task that has a position in the lines counts as waiting for its first attempt.
            let (need, awaits_first_attempt) =
                (record.requirements(), seat.is_some() && record.attempts == 0 && task.stage != PermitStage::Dead);
            // A task without a position in the lines was submitted in cluster version 3 or earlier. Nodes of that
            // version order tasks by their kind alone, and all replicas must use the same order, so its other
            // requirements are dropped.
            let need = if seat.is_some() { need } else { Requirements { kind: need.kind, ..Requirements::default() } };
            task.describe(need, record.spec(), awaits_first_attempt);
        }
        self.permits.insert(id, task);
        self.settle(id);
    }
}
