//! Tells the search for deadlocks what a task is waiting for, if it waits for limits or for a key.
//!
//! Suppose that a parent holds the only permit of the limit `api`, and waits for a child that needs `api`, too. The
//! module `deadlocks` finds this cycle in a wait-for graph, whose vertices are tasks, limits and keys. It calls
//! `obstacles` for the edges that leave the child, and gets `Vertex::Limit("api")`.
//!
//! A task can wait for three kinds of things:
//!
//! * its `one_per` *key*, which only one task has at a time;
//! * a permit of each of its limits, which are in its field `names`;
//! * the task at the *head* of a limit's queue.

use super::keys::first_of_key;
use super::queues::first;
use super::{KeyRank, Permits};
use crate::tasks::views::survey::deadlocks::Vertex;
use crate::types::TaskId;

impl Permits {
    /// Returns the things that may keep a task in the queue: its key, its limits, and the first tasks of their queues.
    pub(in crate::tasks) fn obstacles(&self, id: TaskId) -> Vec<Vertex<'_>> {
        let Some(task) = self.tasks.get(&id).filter(|task| task.stage.is_waiting()) else { return Vec::new() };
        // The key is an obstacle only if it is the turn of another task.
        let key = task.one_per.as_deref().filter(|key| self.turn_of_key(key) != Some(id));
        let blocking_heads = task.names.iter().filter_map(|name| {
            // The head of the queue matters only if it is ahead of this task.
            let head = first(&self.queues, name).filter(|head| *head < task.position(id))?;
            if !self.rules.moves_stalled_tasks() {
                return Some(Vertex::Task(head.task));
            }
            // A head that cannot start leaves the queue, and so blocks no other task. The exception
            // is a *collector*: a task that needs several limits, say `api` and `db`, and would starve if they were
            // never free together. It stays at the head, and may *reserve* `api` while it waits for `db`. The limit
            // then keeps one permit for it, which this task cannot get.
            let has_reserved = self.is_collector(head) && self.reservations.get(name) == Some(&head.task);
            has_reserved.then_some(Vertex::Reserved(name, head.task))
        });
        key.map(Vertex::Key).into_iter().chain(self.names_of(id).map(Vertex::Limit)).chain(blocking_heads).collect()
    }

    /// Returns the tasks that name a limit or a key.
    pub(in crate::tasks) fn limited_tasks(&self) -> impl Iterator<Item = TaskId> {
        self.tasks.keys().copied()
    }

    /// Returns the task that has a key, or else the one that gets it next.
    pub(in crate::tasks) fn turn_of_key(&self, key: &str) -> Option<TaskId> {
        // `busy` has the keys that are in use, and `keyed` has the tasks that wait for each key, in their order.
        self.busy.get(key).copied().or_else(|| {
            let (_, next) = first_of_key(&self.keyed, &key.into())?;
            // Suppose that the runs of a schedule share a key, and one run is a workflow that sleeps between two steps.
            // It is not using the key, but must continue before the next run starts. So a run reserves the key once it
            // has reached a step, which gives it the rank `Begun`, and it then comes before the first waiting task.
            let reserving_run = self.reserved_by(&self.tasks[&next]).filter(|id| self.tasks[id].rank == KeyRank::Begun);
            Some(reserving_run.unwrap_or(next))
        })
    }

    /// Returns the names of the limits of a task.
    pub(in crate::tasks) fn names_of(&self, id: TaskId) -> impl Iterator<Item = &str> {
        self.tasks.get(&id).into_iter().flat_map(|task| &task.names).map(|name| &**name)
    }
}
