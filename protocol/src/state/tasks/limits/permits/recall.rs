//! Permits that are taken back from tasks that still wait for a worker.
//!
//! There are two reasons:
//!
//! * The kind of the task is **paused**. With its permits, it would hold up other kinds until an operator resumes it.
//!   A task that is ready in line leaves it, too. Both line up again when the kind is resumed.
//! * A task with a higher **priority** is first in line for one of the permits. It would wait until a worker has room
//!   for the other task, which can take long, because that one has a low priority. The other task lines up again.
//!
//! # Invariants
//!
//! * Every index follows from the tasks, the limits and the paused kinds.
//! * Each call handles one task. So one log entry handles a limited number, however many tasks a paused kind has.
//! * A task that has lost a permit stands behind the one that needs it. So no two tasks take it from each other.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdSet;

use super::{Account, LimitedTask, Permits, Stage, first};
use crate::state::Place;
use crate::types::TaskId;

/// The paused kinds, and the tasks that pauses and priorities concern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Recalls {
    paused_kinds: OrdSet<Arc<str>>,
    /// The admitted tasks, by kind.
    by_kind: OrdSet<(Arc<str>, TaskId)>,
    /// The admitted tasks, by limit, in the order of the lines.
    by_limit: OrdSet<(Arc<str>, Place)>,
    /// The tasks that are in no line because of a pause, by kind.
    paused: OrdSet<(Arc<str>, TaskId)>,
    /// The paused kinds with admitted tasks, and the other kinds with tasks in `paused`.
    unsettled: OrdSet<Arc<str>>,
    /// The limits without room of which an admitted task has a permit, and the first one in line a higher priority.
    overtaken: OrdSet<Arc<str>>,
    /// The keys of which an admitted task is the present one, and the first one in line has a higher priority.
    overtaken_keys: OrdSet<Arc<str>>,
}

impl Recalls {
    /// Returns true if a task must lose its permits or may line up again.
    pub(super) fn has_work(&self) -> bool {
        !self.unsettled.is_empty() || !self.overtaken.is_empty() || !self.overtaken_keys.is_empty()
    }

    /// Returns a task of a paused kind that has its permits, or a task of a resumed kind that is in no line.
    fn unsettled(&self, is_paused: bool) -> Option<TaskId> {
        let kind = self.unsettled.get_min().filter(|kind| self.paused_kinds.contains(*kind) == is_paused)?;
        first_of(if is_paused { &self.by_kind } else { &self.paused }, kind)
    }

    fn review_kind(&mut self, kind: &Arc<str>) {
        let wrong = if self.paused_kinds.contains(kind) { &self.by_kind } else { &self.paused };
        if first_of(wrong, kind).is_some() {
            self.unsettled.insert(kind.clone());
        } else {
            self.unsettled.remove(kind);
        }
    }
}

impl Permits {
    /// Records whether this kind of task is paused.
    pub(in crate::state::tasks) fn pause(&mut self, kind: &str, is_paused: bool) {
        let kind: Arc<str> = kind.into();
        if is_paused {
            self.recalls.paused_kinds.insert(kind.clone());
        } else {
            self.recalls.paused_kinds.remove(&kind);
        }
        self.recalls.review_kind(&kind);
    }

    /// Takes the permits back from one task that must not keep them, and returns it.
    pub(in crate::state::tasks) fn recall_next(&mut self) -> Option<TaskId> {
        if let Some(id) = self.recalls.unsettled(true) {
            self.leave_for_pause(id);
            return Some(id);
        }
        let by_limit = self.recalls.overtaken.get_min().and_then(|name| last(&self.recalls.by_limit, name));
        let by_key = self.recalls.overtaken_keys.get_min().and_then(|key| self.busy.get(key).copied());
        let id = by_limit.map(|(_, id)| id).or(by_key)?;
        self.line_up(id);
        Some(id)
    }

    /// Lets one task of a resumed kind line up, or takes a ready one of a paused kind out of its lines. Returns false
    /// if there is none.
    pub(super) fn follow_pauses(&mut self) -> bool {
        if let Some(id) = self.recalls.unsettled(false) {
            return self.line_up(id);
        }
        let Some(&(_, id)) = self.ready.get_min() else { return false };
        let is_paused = self.tasks.get(&id).is_some_and(|task| self.recalls.paused_kinds.contains(&task.kind));
        if is_paused {
            self.leave_for_pause(id);
        }
        is_paused
    }

    /// Adds a task to the indexes of its stage, or removes it.
    pub(super) fn index(&mut self, id: TaskId, task: &LimitedTask, stage: Stage, is_new: bool) {
        let entry = (task.kind.clone(), id);
        match (stage, is_new) {
            (Stage::Admitted, true) => {
                self.recalls.by_kind.insert(entry);
                for name in &task.names {
                    self.recalls.by_limit.insert((name.clone(), task.place(id)));
                }
            }
            (Stage::Admitted, false) => {
                self.recalls.by_kind.remove(&entry);
                for name in &task.names {
                    self.recalls.by_limit.remove(&(name.clone(), task.place(id)));
                }
            }
            (Stage::Paused, true) => drop(self.recalls.paused.insert(entry)),
            (Stage::Paused, false) => drop(self.recalls.paused.remove(&entry)),
            _ => return,
        }
        self.recalls.review_kind(&task.kind);
    }

    /// Finds out if the first task in line has a higher priority than an admitted task whose permit it needs.
    pub(super) fn compare_line(&mut self, name: &Arc<str>) {
        let has_room = self.accounts.get(name).is_none_or(Account::has_room);
        let last = if has_room { None } else { last(&self.recalls.by_limit, name) };
        let is_overtaken = last.is_some_and(|last| first(&self.lines, name).is_some_and(|next| next.0 < last.0));
        set(&mut self.recalls.overtaken, name, is_overtaken);
    }

    /// Does the same for the tasks with this key.
    pub(super) fn compare_key(&mut self, key: &Arc<str>) {
        let holder = self.busy.get(key).and_then(|id| self.tasks.get(id)).filter(|task| task.stage == Stage::Admitted);
        let is_overtaken =
            holder.is_some_and(|holder| first(&self.keyed, key).is_some_and(|next| next.0 < Reverse(holder.priority)));
        set(&mut self.recalls.overtaken_keys, key, is_overtaken);
    }

    fn leave_for_pause(&mut self, id: TaskId) {
        if let Some((before, task)) = self.set_stage(id, Stage::Paused) {
            self.leave(id, &task, before);
        }
    }
}

fn set(names: &mut OrdSet<Arc<str>>, name: &Arc<str>, is_member: bool) {
    if is_member {
        names.insert(name.clone());
    } else {
        names.remove(name);
    }
}

/// Returns the first of the tasks with this kind.
fn first_of(tasks: &OrdSet<(Arc<str>, TaskId)>, kind: &Arc<str>) -> Option<TaskId> {
    tasks.get_next(&(kind.clone(), TaskId(0))).filter(|(found, _)| found == kind).map(|(_, id)| *id)
}

/// Returns the last of the tasks with this limit.
fn last(tasks: &OrdSet<(Arc<str>, Place)>, name: &Arc<str>) -> Option<Place> {
    let end = (name.clone(), (Reverse(i32::MIN), TaskId(u64::MAX)));
    tasks.get_prev(&end).filter(|(found, _)| found == name).map(|(_, place)| *place)
}

#[cfg(test)]
impl Permits {
    /// Returns the paused kinds.
    pub(in crate::state::tasks) fn paused_kinds(&self) -> impl Iterator<Item = &Arc<str>> {
        self.recalls.paused_kinds.iter()
    }
}
