//! Takes permits back from tasks that have not started yet, when other tasks should have them.
//!
//! Suppose that a GPU task has the only permit of the limit `api`, and the last GPU worker leaves. The task is
//! *admitted*: it has its permits, and waits for a worker. Without a recall, it would keep all other tasks waiting in
//! the limit's queue for its permits, until a GPU worker returns.
//!
//! `recall_next` takes the permits from an admitted task for one of three reasons:
//!
//! 1. Its *need*, which is its kind, labels and resources, is *blocked*: the kind is paused, or no worker can run it.
//!    The task gets the stage `Paused`, and is in no queue.
//! 2. It is *overtaken*: a task with a higher priority is first in the queue for one of its permits. That task would
//!    have to wait until the admitted one has found a worker, which can take long at a low priority. The admitted task
//!    joins the queues again. The same applies to its `one_per` *key*, which only one task may have at a time.
//! 3. Its job has become full, and may start no further member. The task joins the queues again.
//!
//! `pause_or_unpause` handles the tasks without permits. It pauses a task with a blocked need when its turn comes, and
//! returns paused tasks to the queues when their need is unblocked.
//!
//! Neither function searches. They take their next task from the indexes in `Recalls`, which `set_indexed` and the
//! `review` functions update after each change.
//!
//! The methods belong to `Permits`, and use these of its other fields:
//!
//! * `tasks` has each task with its stage. `move_to` changes that stage, and `enqueue` puts a task into its queues.
//! * `queues` has the queue of each limit, and `accounts` counts the permits that are in use.
//! * `keyed` has the queue of each key, and `busy` the task that has the key.
//! * `needs` knows which needs are blocked, and `gates` knows how many further members each job may start.
//!
//! # Invariants
//!
//! * Every index is derived from the tasks, the limits and the blocked needs.
//! * Each call handles one task. So one log entry handles a limited number, however many tasks a paused kind has.
//! * A task that has lost a permit waits behind the task that needed it. So no two tasks keep taking it from each
//!   other.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdSet;

use super::keys::first_of_key;
use super::needs::Needs;
use super::queue_order::QueuePosition;
use super::queues::first;
use super::{LimitAccount, LimitedTask, PermitStage, Permits};
use crate::types::{NodeId, TaskId};
use crate::{Requirements, WorkerOffer};

/// The indexes that find the tasks whose permits must be recalled, and the tasks that may return to the queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Recalls {
    /// The tasks that are admitted or on standby, by need. A task on *standby* was admitted but found no worker, so it
    /// waits for one without its permits, and keeps its key.
    pub(super) by_need: OrdSet<(Arc<Requirements>, TaskId)>,
    /// The admitted tasks, by limit, in the order of the queues.
    pub(super) by_limit: OrdSet<(Arc<str>, QueuePosition)>,
    /// The tasks that are in no queue because their need was blocked, by need.
    paused: OrdSet<(Arc<Requirements>, TaskId)>,
    /// The needs that have a task in the wrong stage: blocked needs with tasks in `by_need`, and unblocked needs with
    /// tasks in `paused`.
    needs_to_fix: OrdSet<Arc<Requirements>>,
    /// The full limits whose first waiting task has a higher priority than one of their admitted tasks.
    overtaken: OrdSet<Arc<str>>,
    /// The keys whose first waiting task has a higher priority than the admitted task that has the key.
    overtaken_keys: OrdSet<Arc<str>>,
}

impl Recalls {
    /// Returns true if a task must lose its permits or may queue up again.
    pub(super) fn has_work(&self) -> bool {
        !self.needs_to_fix.is_empty() || !self.overtaken.is_empty() || !self.overtaken_keys.is_empty()
    }

    /// Returns a task that is in the wrong stage for its need. If `is_blocked` is true, it has permits although its
    /// need is blocked. Otherwise, it is in no queue although its need is unblocked.
    fn misplaced_task(&self, needs: &Needs, is_blocked: bool) -> Option<TaskId> {
        let need = self.needs_to_fix.get_min().filter(|need| needs.is_blocked(need) == is_blocked)?;
        first_with_need(if is_blocked { &self.by_need } else { &self.paused }, need)
    }

    /// Updates `needs_to_fix` for one need.
    fn review(&mut self, needs: &Needs, need: &Arc<Requirements>) {
        let misplaced = if needs.is_blocked(need) { &self.by_need } else { &self.paused };
        if first_with_need(misplaced, need).is_some() {
            self.needs_to_fix.insert(need.clone());
        } else {
            self.needs_to_fix.remove(need);
        }
    }
}

impl Permits {
    /// Returns the tasks that are in no queue because their need is blocked, of the kinds that begin with the prefix.
    pub(in crate::tasks) fn blocked<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Requirements, TaskId)> {
        // The index is sorted by kind first, so begin at the smallest need whose kind has this prefix.
        let later = self.recalls.paused.range((Arc::new(Requirements::first_with((prefix, None))), TaskId(0))..);
        later.map(|(need, task)| (&**need, *task)).take_while(move |(need, _)| need.kind.starts_with(prefix))
    }

    /// Returns a cheap copy of all tasks that are in no queue because their need is blocked.
    pub(in crate::tasks) fn all_blocked(&self) -> OrdSet<(Arc<Requirements>, TaskId)> {
        self.recalls.paused.clone()
    }

    /// Returns the last task that has a permit of this limit and waits for a worker.
    pub(in crate::tasks) fn last_admitted(&self, name: &str) -> Option<TaskId> {
        last_with_limit(&self.recalls.by_limit, &name.into()).map(|position| position.task)
    }

    /// Records whether this kind of task is paused.
    pub(in crate::tasks) fn pause(&mut self, kind: &str, is_paused: bool) {
        self.change_needs(|needs| needs.pause(kind, is_paused));
    }

    /// Records the offer of a worker, or that it gets no tasks.
    pub(in crate::tasks) fn offer(&mut self, node: NodeId, offer: Option<&WorkerOffer>) {
        self.change_needs(|needs| needs.offer(node, offer));
    }

    /// Starts to withhold permits from tasks that no worker can run. Until this is called, the offers of workers block
    /// no need.
    pub(super) fn follow_offers(&mut self) {
        self.change_needs(Needs::follow_offers);
    }

    /// Applies a change, which returns the needs that it has blocked or unblocked, and reviews these needs.
    fn change_needs(&mut self, change: impl FnOnce(&mut Needs) -> Vec<Arc<Requirements>>) {
        for need in change(&mut self.needs) {
            self.recalls.review(&self.needs, &need);
        }
    }

    /// Takes the permits back from one task that must not keep them, and returns it.
    pub(in crate::tasks) fn recall_next(&mut self) -> Option<TaskId> {
        let is_blocked = true;
        if let Some(id) = self.recalls.misplaced_task(&self.needs, is_blocked) {
            self.move_to(id, PermitStage::Paused);
            return Some(id);
        }
        // Otherwise take, in this order: the last admitted task of an overtaken limit, the task that has an overtaken
        // key (`busy` maps each key in use to its task), or an admitted member that its job cannot start.
        let by_limit = self.recalls.overtaken.get_min().and_then(|name| last_with_limit(&self.recalls.by_limit, name));
        let by_key = self.recalls.overtaken_keys.get_min().and_then(|key| self.busy.get(key).copied());
        let id = by_limit.map(|position| position.task).or(by_key).or_else(|| self.gates.surplus_member())?;
        self.enqueue(id);
        Some(id)
    }

    /// Handles one task, and returns false if there is none. Either it puts a task whose need has been unblocked back
    /// into its queues, or it takes a task out of its queues that could get its permits but whose need is blocked.
    pub(super) fn pause_or_unpause(&mut self) -> bool {
        let is_blocked = false;
        if let Some(id) = self.recalls.misplaced_task(&self.needs, is_blocked) {
            return self.enqueue(id);
        }
        // `ready` has the tasks that may take their permits.
        let Some(&QueuePosition { task: id, .. }) = self.ready.get_min() else { return false };
        let is_paused = self.tasks.get(&id).is_some_and(|task| self.needs.is_blocked(&task.need));
        if is_paused {
            self.move_to(id, PermitStage::Paused);
        }
        is_paused
    }

    /// Adds a task to the indexes of its stage if `is_added` is true, and otherwise removes it from them. `task.names`
    /// are the names of its limits.
    pub(super) fn set_indexed(&mut self, id: TaskId, task: &LimitedTask, stage: PermitStage, is_added: bool) {
        // `gates` has the corresponding indexes for the tasks of jobs.
        self.gates.set_indexed(id, task, stage, is_added);
        let entry = (task.need.clone(), id);
        match (stage, is_added) {
            (PermitStage::Admitted, true) => {
                self.recalls.by_need.insert(entry);
                for name in &task.names {
                    self.recalls.by_limit.insert((name.clone(), task.position(id)));
                }
            }
            (PermitStage::Admitted, false) => {
                self.recalls.by_need.remove(&entry);
                for name in &task.names {
                    self.recalls.by_limit.remove(&(name.clone(), task.position(id)));
                }
            }
            (PermitStage::Standby, _) => set_membership(&mut self.recalls.by_need, &entry, is_added),
            (PermitStage::Paused, true) => drop(self.recalls.paused.insert(entry)),
            (PermitStage::Paused, false) => drop(self.recalls.paused.remove(&entry)),
            _ => return,
        }
        self.recalls.review(&self.needs, &task.need);
    }

    /// Records whether the first task in a limit's queue has a higher priority than an admitted task whose permit it
    /// needs.
    pub(super) fn review_queue_priority(&mut self, name: &Arc<str>) {
        // While the limit has a free permit, no task needs the permit of another.
        let has_room = self.accounts.get(name).is_none_or(LimitAccount::has_room);
        let last_admitted = if has_room { None } else { last_with_limit(&self.recalls.by_limit, name) };
        let first_waiting = || first(&self.queues, name);
        // Priorities are wrapped in `Reverse`, so the smaller value is the higher priority.
        let is_overtaken =
            last_admitted.is_some_and(|last| first_waiting().is_some_and(|next| next.priority < last.priority));
        set_membership(&mut self.recalls.overtaken, name, is_overtaken);
        // The same change may make the limit *contested*: a task in its queue might find a worker although an admitted
        // task finds none. Such an admitted task is then put on standby.
        self.review_contest(name);
    }

    /// Records whether the first task that waits for a key takes precedence over the admitted task that has the key.
    pub(super) fn review_key_priority(&mut self, key: &Arc<str>) {
        let holder = self.busy.get(key).and_then(|id| self.tasks.get(id));
        let holder = holder.filter(|task| matches!(task.stage, PermitStage::Admitted | PermitStage::Standby));
        // The queue of a key (`keyed`) is ordered by rank, which puts undo tasks first, for example, and then by
        // priority. Because of `Reverse`, the smaller value goes first.
        let is_overtaken = holder.is_some_and(|holder| {
            first_of_key(&self.keyed, key).is_some_and(|next| next.0 < Reverse((holder.rank, holder.priority)))
        });
        set_membership(&mut self.recalls.overtaken_keys, key, is_overtaken);
    }
}

/// Adds an entry to an index, or removes it.
pub(super) fn set_membership<T: Clone + Ord>(index: &mut OrdSet<T>, entry: &T, is_member: bool) {
    if is_member {
        index.insert(entry.clone());
    } else {
        index.remove(entry);
    }
}

/// Returns the first of the tasks with this need.
fn first_with_need(tasks: &OrdSet<(Arc<Requirements>, TaskId)>, need: &Arc<Requirements>) -> Option<TaskId> {
    tasks.get_next(&(need.clone(), TaskId(0))).filter(|(found, _)| found == need).map(|(_, id)| *id)
}

/// Returns the task with this limit that comes last in the order of the queue, and so has the lowest priority.
fn last_with_limit(tasks: &OrdSet<(Arc<str>, QueuePosition)>, name: &Arc<str>) -> Option<QueuePosition> {
    // This position comes after all tasks, even after those with the lowest priority.
    let end = (name.clone(), QueuePosition::after(i32::MIN));
    tasks.get_prev(&end).filter(|(found, _)| found == name).map(|(_, position)| *position)
}

impl Permits {
    /// Returns the same pauses and offers without any limit or task.
    #[inline]
    pub(in crate::tasks) fn without_tasks(&self) -> Self {
        Self { needs: self.needs.without_tasks(), rules: self.rules, ..Self::default() }
    }
}
