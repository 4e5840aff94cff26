//! Reservations: a limit reserves one permit for the oldest task that has missed its chance to start.
//!
//! Suppose that a task needs a GPU worker and a permit of the limit `api`. Whenever a permit is free, the worker is
//! busy, and whenever the worker is free, other tasks have all permits. The task would starve. So it *reserves* its
//! limits, and each of them then keeps a permit for it.
//!
//! A task reserves its limits in two cases: when it has found a worker, but its grant is refused because other tasks
//! have taken its permits meanwhile (see `standby`), and when it has tried to collect the permits of several limits and
//! has not got all of them (see `several`).
//!
//! # Invariants
//!
//! * A limit has at most one reservation. An older task takes it from a younger one, so each task gets it eventually.
//! * A task has the reservations of all its limits or of none. So no two tasks keep permits from each other.
//! * A task with a reservation is waiting in the queue for its permits, or is *admitted*: it has them, and waits for a
//!   worker.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::{LimitedTask, Permits};
use crate::digest::{Tag, fingerprint};
use crate::types::TaskId;

/// The task that has the reservation of each limit.
pub(super) type Reservations = OrdMap<Arc<str>, TaskId>;

impl Permits {
    /// Adds a reservation from a snapshot image. Returns false if it is invalid.
    pub(in crate::tasks) fn restore_reservation(&mut self, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| task.stage.may_have_reservation()) && self.reserve_permits(id)
    }

    /// Gives a task the reservations of its limits, unless an older task has one of them. Returns true if it gets them.
    pub(super) fn reserve_permits(&mut self, id: TaskId) -> bool {
        let names = &self.tasks[&id].names;
        let rivals: Vec<TaskId> = names.iter().filter_map(|name| self.reservations.get(name)).copied().collect();
        let is_oldest = !names.is_empty() && rivals.iter().all(|rival| id < *rival);
        if is_oldest {
            rivals.into_iter().for_each(|rival| self.set_reservation(rival, false));
            self.set_reservation(id, true);
        }
        is_oldest
    }

    /// Gives a task the reservations of all its limits, or takes them away. Each limit then checks again whether the
    /// tasks at the front of its queue may take permits.
    pub(super) fn set_reservation(&mut self, id: TaskId, has_reservation: bool) {
        let Some(task) = self.tasks.get(&id).filter(|it| self.has_reservation(id, it) != has_reservation).cloned()
        else {
            return;
        };
        for name in &task.names {
            let hash = fingerprint(Tag::PermitClaim, &(name, id));
            if has_reservation {
                self.reservations.insert(name.clone(), id);
                self.digest.add(hash);
            } else {
                self.reservations.remove(name);
                self.digest.remove(hash);
            }
            self.review_first(name);
        }
    }

    pub(super) fn has_reservation(&self, id: TaskId, task: &LimitedTask) -> bool {
        // A task has the reservations of all its limits or of none, so the first limit decides.
        task.names.first().is_some_and(|name| self.reservations.get(name) == Some(&id))
    }

    pub(super) fn reservation_holders(&self) -> OrdSet<TaskId> {
        self.reservations.values().copied().collect()
    }
}
