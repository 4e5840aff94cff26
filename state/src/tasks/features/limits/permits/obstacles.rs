//! Describes what a task in the lines of limits waits for, as edges of the wait-for graph in which `deadlocks` searches
//! for cycles.
//!
//! A *line* is the queue of the tasks that wait for one limit, and a *key* is a `one_per` key, which only one task has
//! at a time.

use super::keys::first_of_key;
use super::lines::first;
use super::{KeyRank, Permits};
use crate::tasks::views::survey::deadlocks::Vertex;
use crate::types::TaskId;
use crate::version::Version;

impl Permits {
    /// Returns the things that may keep a task in line: its key, its limits, and the first tasks of their lines.
    pub(in crate::tasks) fn obstacles(&self, id: TaskId) -> Vec<Vertex<'_>> {
        let Some(task) = self.tasks.get(&id).filter(|task| task.stage.is_waiting()) else { return Vec::new() };
        let key = task.one_per.as_deref().filter(|key| self.turn_of_key(key) != Some(id));
        let blocking_heads = task.names.iter().filter_map(|name| {
            let head = first(&self.lines, name).filter(|head| *head < task.position(id))?;
            if self.version < Version::V9 {
                return Some(Vertex::Task(head.task));
            }
            // From version 9 on, a first task that cannot start leaves the line. It blocks this task only if it is
            // collecting the permits of several limits and has claimed this one (see `several`).
            let has_claimed = self.is_collector(head) && self.claims.get(name) == Some(&head.task);
            has_claimed.then_some(Vertex::Claimed(name, head.task))
        });
        key.map(Vertex::Key).into_iter().chain(self.names_of(id).map(Vertex::Limit)).chain(blocking_heads).collect()
    }

    /// Returns the tasks that name a limit or a key.
    pub(in crate::tasks) fn limited_tasks(&self) -> impl Iterator<Item = TaskId> {
        self.tasks.keys().copied()
    }

    /// Returns the task that has a key, or else the one that gets it next.
    pub(in crate::tasks) fn turn_of_key(&self, key: &str) -> Option<TaskId> {
        self.busy.get(key).copied().or_else(|| {
            let (_, next) = first_of_key(&self.keyed, &key.into())?;
            // The run of a schedule may have reserved the key. It then comes before the first waiting task.
            let reserving_run = self.reserved_by(&self.tasks[&next]).filter(|id| self.tasks[id].rank == KeyRank::Begun);
            Some(reserving_run.unwrap_or(next))
        })
    }

    /// Returns the names of the limits of a task.
    pub(in crate::tasks) fn names_of(&self, id: TaskId) -> impl Iterator<Item = &str> {
        self.tasks.get(&id).into_iter().flat_map(|task| &task.names).map(|name| &**name)
    }
}
