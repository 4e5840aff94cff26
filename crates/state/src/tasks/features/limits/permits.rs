//! Permits: decides which tasks may run under the limits that they name, and in which order the others wait.
//!
//! Suppose that the limit `database` allows two concurrent tasks, and five tasks name it. The first two each take a
//! *permit* and are *admitted*: the master may grant them. The other three wait in the limit's queue. When an admitted
//! task finishes, its permit goes to the first task in the queue.
//!
//! A task takes one permit of each limit that it names, all in one step. It returns them when it finishes, or when an
//! attempt ends and the task must run again, but not before the attempt has stopped. For its next attempt, it joins the
//! queues again.
//!
//! All queues have the same order: the highest priority comes first, and tenants take turns (see `queue_order`). A task
//! may take its permits when it is first in the queues of all its limits, and each limit has a free permit. The first
//! of all waiting tasks is first in each of its queues. So there is no deadlock, and no task is overtaken forever.
//!
//! This file moves tasks between their stages ([`PermitStage`]). The usual path is:
//!
//! ```text
//! Planned --line_up--> InLine --admit_next--> Admitted --on_start--> Running --on_end--> Dead
//! ```
//!
//! A task is `Planned` while something else holds it back, and `Later` while it waits for the time of its next attempt.
//! `Dead` is for any finished task whose limits are still needed, for example for a replay. Every change of stage has
//! the same three parts: `set_stage` changes the task's record, `leave_stage` takes the task out of the indexes of its
//! old stage, and `enter_stage` adds it to the new stage's indexes.
//!
//! # Tasks that cannot start
//!
//! A task that cannot start must not block the tasks behind it, or sit on permits that they could use. Each such case
//! has a child module. This file only calls their methods where a task changes its stage.
//!
//! Three modules keep a waiting task out of the queues. A task passes them in this order:
//!
//! * `keys`: of the tasks with the same `one_per` key, such as `customer-7`, only one may run at a time. So only the
//!   next one of them is in the queues.
//! * `lanes`: new tasks with the same limits and the same need for a worker form a *lane*, of which only the first task
//!   is in the queues. If it finds no worker, the others do not try.
//! * `gates`: if a job already runs as many members as it may, its next member leaves the queues, and is `Parked`.
//!
//! Four modules handle a task that has reached the front:
//!
//! * `recall`: an admitted task returns its permits, for example to a task with a higher priority. If no worker can
//!   run it at all, it is `Paused`.
//! * `standby`: an admitted task finds all its workers busy. It is on `Standby`, and other tasks use its permits
//!   meanwhile.
//! * `several`: a task is first in one queue, but another of its limits is full. It waits `Behind` only that limit, and
//!   then returns to all its queues as `Collecting`.
//! * `reservations`: a task that keeps missing its turn in the last two cases gets a *reservation*, which makes each of
//!   its limits keep a permit for it.
//!
//! # Invariants
//!
//! * Every index is derived from `tasks` and from the limits. So a restored state decides like the original.
//! * `ready` contains exactly the tasks that may take their permits. A change looks only at the first tasks of the
//!   queues that it concerns.
//! * The starts in one window of a rate, plus the permits of tasks that have not started yet, never exceed the rate. So
//!   the rate holds even if many admitted tasks wait for a worker that appears later. The only exception is a limit
//!   that has just been lowered.

mod account;
mod gates;
mod keys;
mod lanes;
mod limited_task;
mod needs;
mod obstacles;
mod queue_order;
mod queues;
mod recall;
mod reservations;
mod several;
mod standby;
mod views;

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use self::account::LimitAccount;
pub(crate) use self::account::Window;
use self::gates::Gates;
use self::lanes::Lanes;
use self::limited_task::KeyPosition;
pub(in crate::tasks) use self::limited_task::KeyRank;
pub(crate) use self::limited_task::{LimitedTask, PermitStage};
use self::needs::Needs;
pub(crate) use self::queue_order::QueueOrder;
use self::queue_order::{QueuePosition, TenantQueues};
use self::recall::Recalls;
use self::reservations::Reservations;
pub(in crate::tasks) use self::standby::Contests;
use self::standby::Standby;
use super::Limit;
use crate::bounds::LIMIT_BYTES;
use crate::digest::Sum;
use crate::image::Item;
use crate::migration::Rules;
use crate::mutants::{Bug, is_on};
use crate::prefix_quotas::{Charged, PrefixBytes};
use crate::types::{ClusterTime, TaskId};

/// All limits, and the tasks that name them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Permits {
    /// The tasks, each with its stage and the `names` of its limits.
    tasks: OrdMap<TaskId, Arc<LimitedTask>>,
    /// The setting and the counts of each limit, by name. `named` is the number of unfinished tasks that name the
    /// limit, `taken` is the number of permits in use, and `queued` is the number of those whose tasks have not started
    /// yet.
    accounts: OrdMap<Arc<str>, LimitAccount>,
    /// The queues of all limits.
    queues: OrdSet<(Arc<str>, QueuePosition)>,
    /// The waiting tasks by limit and tenant. Tenants take turns, so a new task's position depends on its tenant's last
    /// task.
    turns: TenantQueues,
    /// The waiting tasks that have a `one_per` key, by key.
    keyed: OrdSet<(Arc<str>, KeyPosition)>,
    /// The `one_per` keys that are in use, each with the task that has it.
    busy: OrdMap<Arc<str>, TaskId>,
    /// The reserved `one_per` keys, each with the lowest rank that may use it and the task that has reserved it. The
    /// ranks, from the lowest, are ordinary tasks, scheduled runs that have begun their steps, and undo tasks.
    reserved: OrdSet<(Arc<str>, Reverse<KeyRank>, TaskId)>,
    /// The tasks that may take their permits.
    ready: OrdSet<QueuePosition>,
    /// The tasks for which only some of their limits are free, and which must therefore change queues; see `several`.
    stalled: OrdSet<QueuePosition>,
    /// The tasks that wait for the time of their next attempt.
    later: OrdSet<(ClusterTime, TaskId)>,
    /// A limit's *rate* allows a number of starts in each *window* of time. These are the limits whose rate is used up
    /// or nearly so, by the end of their window.
    used_up: OrdSet<(ClusterTime, Arc<str>)>,
    /// The requirements that the tasks have of a worker, and which of them no worker meets.
    needs: Needs,
    // The next five fields are the indexes of the child modules that the comment at the top describes.
    recalls: Recalls,
    gates: Gates,
    lanes: Lanes,
    standby: Standby,
    reservations: Reservations,
    rules: Rules,
    /// The size of the unfinished tasks, in bytes.
    backlog: u64,
    /// The size of the limits and the finished tasks, in bytes.
    others: u64,
    /// Size of the limits that are set, by the prefixes of their names.
    by_prefix: PrefixBytes,
    /// The hash of all limits and tasks. Each change removes a record's old hash from it, and adds the new one.
    digest: Sum,
}

impl Charged for Permits {
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.by_prefix = prefixes.zeroed();
        for (name, _) in self.accounts.iter().filter(|(_, account)| account.limit.is_some()) {
            self.by_prefix.change(name, |sum| *sum += LIMIT_BYTES + name.len() as u64);
        }
    }

    fn taken_by(&self, index: usize) -> u64 {
        self.by_prefix.at(index)
    }
}

impl Permits {
    /// Switches to the rules of a cluster version, and rebuilds the indexes that depend on it.
    pub(in crate::tasks) fn adopt(&mut self, rules: Rules) {
        self.rules = rules;
        // The rules decide at which count of starts a rate is treated as used up.
        let window_ends =
            self.accounts.iter().filter_map(|(name, it)| Some((it.awaited_window_end(rules)?, name.clone())));
        self.used_up = window_ends.collect();
        if rules.admits_for_workers() {
            self.follow_offers();
        }
    }

    /// Returns the size of everything here, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.backlog + self.others
    }

    /// Returns the size of the records that this module keeps for unfinished tasks, in bytes.
    pub(in crate::tasks) fn backlog(&self) -> u64 {
        self.backlog
    }

    /// Returns the hash of all limits and limited tasks. It is zero if there are none, as in builds without limits.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns a cheap copy of the tasks that name limits.
    pub(in crate::tasks) fn tasks(&self) -> OrdMap<TaskId, Arc<LimitedTask>> {
        self.tasks.clone()
    }

    /// Returns true if the task names limits.
    pub(in crate::tasks) fn knows(&self, id: TaskId) -> bool {
        self.tasks.contains_key(&id)
    }

    /// Returns true if the task waits for its permits, or for the time at which it queues up for them.
    pub(in crate::tasks) fn holds_back(&self, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| {
            task.stage.is_waiting() || matches!(task.stage, PermitStage::Later(_) | PermitStage::Paused)
        })
    }

    /// Returns the next time at which a task can be admitted, must return its permits, or changes its stage.
    pub(in crate::tasks) fn next_time(&self) -> Option<ClusterTime> {
        if !self.ready.is_empty() || self.recalls.has_work() || self.gates.has_work() || self.next_stalled().is_some() {
            return Some(ClusterTime(0));
        }
        let later = self.later.get_min().map(|(time, _)| *time);
        later.into_iter().chain(self.used_up.get_min().map(|(end, _)| *end)).min()
    }

    /// Adds a task in any stage.
    pub(in crate::tasks) fn insert(&mut self, id: TaskId, mut task: LimitedTask) {
        for name in &mut task.names {
            // Many tasks have the same names, and share their memory.
            if let Some((known, _)) = self.accounts.get_key_value(&**name) {
                *name = known.clone();
            }
        }
        self.digest.add(task.digest(id));
        if task.stage != PermitStage::Dead {
            // A task's *need* is what it requires of a worker.
            task.need = self.needs.add(task.need);
        }
        let task = Arc::new(task);
        self.tasks.insert(id, task.clone());

        // A finished task only counts for the quota. Any other task also enters the indexes.
        if task.stage == PermitStage::Dead {
            self.others += task.weight();
            return;
        }
        self.backlog += task.weight();
        // `Begun` is the rank of a schedule's run that has begun its steps. It keeps its `one_per` key reserved between
        // its attempts, so that the next run cannot start in the middle of it.
        if task.rank == KeyRank::Begun {
            self.reserve(id, KeyRank::Begun, true);
        }
        // The next lines do what `set_stage` and `enter_stage` do for a change of stage.
        self.set_indexed(id, &task, task.stage, true);
        task.names.iter().for_each(|name| self.change_account(name, |account| account.named += 1));
        self.enter_stage(id, &task);
    }

    /// Puts a task in the queue for its permits. It returns any permits that it has. Returns false if it names no
    /// limits.
    fn enqueue(&mut self, id: TaskId) -> bool {
        let Some((before, task)) = self.set_stage(id, PermitStage::InLine) else { return false };
        self.leave_stage(id, &task, before);
        // The `order` is the task's stored position in the queues. A task that has already had its turn goes in front.
        let order = self.next_order(id, &task, before);
        let task = if order == task.order { task } else { self.edit(id, |task| task.order = order).unwrap_or(task) };
        self.start_waiting(id, &task);
        true
    }

    /// Removes a pending task from all queues and frees its permits, until it is put in the queue again.
    pub(in crate::tasks) fn set_aside(&mut self, id: TaskId) {
        self.move_to(id, PermitStage::Planned);
    }

    /// Puts a task that was set aside back in the queue. If it has a `next_attempt`, it joins the queue at that time.
    pub(in crate::tasks) fn end_set_aside(&mut self, id: TaskId, next_attempt: Option<ClusterTime>) {
        if self.tasks.get(&id).is_none_or(|task| task.stage != PermitStage::Planned) {
            return;
        }
        if let Some(time) = next_attempt {
            self.move_to(id, PermitStage::Later(time));
        } else {
            self.enqueue(id);
        }
    }

    /// Handles one event that is due: a window ends, a task joins the queues again, or a task leaves them because no
    /// worker can run it or its job is full. Returns false if there is none.
    pub(in crate::tasks) fn advance(&mut self, now: ClusterTime) -> bool {
        if let Some((_, name)) = self.used_up.get_min().filter(|(end, _)| *end <= now).cloned() {
            self.change_account(&name, |account| account.window = None);
            return true;
        }
        let due = self.later.get_min().filter(|(time, _)| *time <= now).map(|&(_, id)| id);
        // A task is *paused* while its kind is paused or no worker can run it, and *parked* while its job is full.
        due.is_some_and(|id| self.enqueue(id)) || self.pause_or_unpause() || self.park_or_unpark()
    }

    /// Gives the next task its permits, and returns it.
    pub(in crate::tasks) fn admit_next(&mut self) -> Option<TaskId> {
        let position @ QueuePosition { task: id, .. } = *self.ready.get_min()?;
        let (_, task) = self.set_stage(id, PermitStage::Admitted)?;
        self.take_permits(id, &task);
        self.stop_waiting(id, &task);

        // A task that could starve has a *reservation*, which makes each of its limits keep a permit for it (see
        // `reservations`). Most tasks need their reservation only to collect their permits, so it ends here. The
        // exception is a *foremost* task, one that was put ahead of all others of its priority. It may have been put
        // there because it found a worker while it had no permits, so it keeps its reservation until it starts.
        if !position.is_foremost() {
            self.set_reservation(id, false);
        }

        // Occasionally raise the priority of the oldest task that this one has overtaken, so that it cannot starve.
        self.move_up_overtaken(id, &task);
        Some(id)
    }

    /// Counts the start of an attempt.
    pub(in crate::tasks) fn on_start(&mut self, id: TaskId, now: ClusterTime) {
        if self.tasks.get(&id).is_none_or(|task| task.stage != PermitStage::Admitted) {
            return;
        }
        if let Some((_, task)) = self.set_stage(id, PermitStage::Running) {
            self.end_first_try(id);
            // The start counts against the rate of each limit.
            task.names.iter().for_each(|name| self.change_account(name, |account| account.start(now)));
            // A waiting task can take the `one_per` key from an admitted task, but not from one that has started.
            if let Some(key) = &task.one_per {
                self.review_key_priority(key);
            }
        }
    }

    /// Frees the permits of a task that has finished. If it can be replayed or retried, the names of its limits are
    /// kept.
    pub(in crate::tasks) fn on_end(&mut self, id: TaskId, is_repeatable: bool) {
        let Some((before, task)) = self.set_stage(id, PermitStage::Dead) else { return };
        self.leave_stage(id, &task, before);
        task.names.iter().for_each(|name| self.change_account(name, |account| account.named -= 1));
        if task.rank == KeyRank::Begun {
            self.reserve(id, KeyRank::Begun, false);
        }
        self.needs.remove(&task.need);

        // The record now counts as a finished task's. It stays only if a replay or a retry may need it.
        self.backlog -= task.weight();
        self.others += task.weight();
        if !is_repeatable {
            return self.forget(id);
        }
        self.end_first_try(id);
        if task.rank != KeyRank::Plain {
            self.edit(id, |task| task.rank = KeyRank::Plain);
        }
    }

    /// Records that a task does not wait for its first attempt any more, so that it joins no lane again (see `lanes`).
    fn end_first_try(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            Arc::make_mut(task).first_try = None;
        }
    }

    /// Removes a task that has ended.
    pub(in crate::tasks) fn forget(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.remove(&id) {
            self.digest.remove(task.digest(id));
            self.others -= task.weight();
        }
    }

    /// Sets or removes a limit.
    pub(in crate::tasks) fn set(&mut self, name: &str, limit: Option<Limit>) {
        // A limit counts against the quota only while it is set.
        let bytes = LIMIT_BYTES + name.len() as u64;
        let [before, after] = [self.limit(name), limit].map(|limit| if limit.is_some() { bytes } else { 0 });
        self.others = self.others - before + after;
        self.by_prefix.change(name, |sum| *sum = *sum - before + after);
        let name: Arc<str> = name.into();
        self.change_account(&name, |account| account.set(limit));
    }

    /// Adds a limit from a snapshot image.
    pub(in crate::tasks) fn restore_limit(&mut self, name: &str, limit: Limit, window: Option<Window>) {
        self.set(name, Some(limit));
        let name: Arc<str> = name.into();
        self.change_account(&name, |account| account.window = window);
    }

    /// Returns the limit with this name, if it is set.
    pub(in crate::tasks) fn limit(&self, name: &str) -> Option<Limit> {
        self.accounts.get(name).and_then(|account| account.limit)
    }

    /// Returns everything as records of a snapshot image. They come after the plans of the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let reservations = self.reservation_holders().into_iter().map(Item::PermitClaim);
        let limit = |(name, account): (Arc<str>, LimitAccount)| Some(Item::Limit(name, account.limit?, account.window));
        let tasks = self.tasks.into_iter().map(|(id, task)| match task.order {
            Some(order) => Item::SeatedTask(id, Arc::unwrap_or_clone(task), order),
            None => Item::LimitedTask(id, Arc::unwrap_or_clone(task)),
        });
        self.accounts.into_iter().filter_map(limit).chain(tasks).chain(reservations)
    }

    /// Moves a task to another stage, without changing its position in the queues.
    fn move_to(&mut self, id: TaskId, stage: PermitStage) {
        if let Some((before, task)) = self.set_stage(id, stage) {
            self.leave_stage(id, &task, before);
            self.enter_stage(id, &task);
        }
    }

    /// Records another stage for a task, and returns its previous stage and its new record. The caller updates the
    /// queues and the counts of permits.
    fn set_stage(&mut self, id: TaskId, stage: PermitStage) -> Option<(PermitStage, Arc<LimitedTask>)> {
        let before = self.tasks.get(&id)?.stage;
        let task = self.edit(id, |task| task.stage = stage)?;
        // `recall` and `gates` index the tasks by stage. Remove the task under its old stage, and add it under the new.
        self.set_indexed(id, &task, before, false);
        self.set_indexed(id, &task, stage, true);
        if !stage.may_have_reservation() {
            self.set_reservation(id, false);
        }
        Some((before, task))
    }

    /// Changes the record of a task and its hash. Returns the new record.
    fn edit(&mut self, id: TaskId, change: impl FnOnce(&mut LimitedTask)) -> Option<Arc<LimitedTask>> {
        let task = self.tasks.get_mut(&id)?;
        self.digest.remove(task.digest(id));
        change(Arc::make_mut(task));
        self.digest.add(task.digest(id));
        Some(task.clone())
    }

    /// Adds a task to the indexes and counts of its current stage.
    fn enter_stage(&mut self, id: TaskId, task: &LimitedTask) {
        match task.stage {
            PermitStage::Planned | PermitStage::Dead | PermitStage::Paused => {}
            PermitStage::Later(time) => drop(self.later.insert((time, id))),
            PermitStage::InLine | PermitStage::Parked | PermitStage::Behind(_) | PermitStage::Collecting => {
                self.start_waiting(id, task)
            }
            PermitStage::Standby => self.set_standby(id, task, true),
            PermitStage::Admitted | PermitStage::Running => self.take_permits(id, task),
        }
    }

    /// Removes a task from the indexes and counts of the stage `before`, which it has left.
    fn leave_stage(&mut self, id: TaskId, task: &LimitedTask, before: PermitStage) {
        match before {
            PermitStage::Planned | PermitStage::Dead | PermitStage::Paused => {}
            PermitStage::Later(time) => drop(self.later.remove(&(time, id))),
            PermitStage::InLine | PermitStage::Parked | PermitStage::Behind(_) | PermitStage::Collecting => {
                self.stop_waiting(id, task)
            }
            PermitStage::Standby => self.set_standby(id, task, false),
            PermitStage::Admitted | PermitStage::Running => {
                let queued = u64::from(before == PermitStage::Admitted);
                for name in &task.names {
                    self.change_account(name, |account| {
                        account.taken -= u64::from(!is_on(Bug::KeepsPermits));
                        account.queued -= queued;
                    });
                }
                self.set_busy(id, task, false);
            }
        }
    }

    /// Counts the permits of an admitted or running task as taken, and marks its `one_per` key as in use.
    fn take_permits(&mut self, id: TaskId, task: &LimitedTask) {
        self.set_busy(id, task, true);
        let queued = u64::from(task.stage == PermitStage::Admitted);
        for name in &task.names {
            self.change_account(name, |account| {
                account.taken += 1;
                account.queued += queued;
            });
        }
    }

    /// Adds a task to the waiting tasks. `set_waiting` passes it through `lanes` and `gates` into the queues. A task
    /// with a `one_per` key only joins the queue of that key, and `change_key` calls `set_waiting` for the next task
    /// there.
    fn start_waiting(&mut self, id: TaskId, task: &LimitedTask) {
        // `turns` must list the task, because the next task of its tenant queues up behind it.
        self.note_turn(id, task, true);
        let position = task.key_position(id);
        match &task.one_per {
            Some(key) => self.change_key(key, |permits| drop(permits.keyed.insert((key.clone(), position)))),
            None => self.set_waiting(task.position(id), true),
        }
    }

    /// Removes a task from the waiting tasks, which reverses `start_waiting`.
    fn stop_waiting(&mut self, id: TaskId, task: &LimitedTask) {
        self.note_turn(id, task, false);
        let position = task.key_position(id);
        match &task.one_per {
            Some(key) => self.change_key(key, |permits| drop(permits.keyed.remove(&(key.clone(), position)))),
            None => self.set_waiting(task.position(id), false),
        }
    }

    /// Changes a limit or its counts, and then checks whether the first task in its queue may take its permits.
    fn change_account(&mut self, name: &Arc<str>, change: impl FnOnce(&mut LimitAccount)) {
        // Take the account out of the map, the hash and `used_up`. Then change it, and put it back unless it is empty.
        let known = self.accounts.remove_with_key(name);
        let (name, mut account) = known.unwrap_or_else(|| (name.clone(), LimitAccount::default()));
        self.digest.remove(account.digest(&name));
        if let Some(end) = account.awaited_window_end(self.rules) {
            self.used_up.remove(&(end, name.clone()));
        }
        change(&mut account);
        self.digest.add(account.digest(&name));
        if let Some(end) = account.awaited_window_end(self.rules) {
            self.used_up.insert((end, name.clone()));
        }
        if account != LimitAccount::default() {
            self.accounts.insert(name.clone(), account);
        }
        self.review_first(&name);
    }
}
