//! Claims: a limit reserves one permit for the oldest task that has missed its chance to start (M15 in
//! `docs/internals/rules.md`).
//!
//! Suppose that a task needs a GPU worker and a permit of the limit `api`. Whenever a permit is free, the worker is
//! busy, and whenever the worker is free, other tasks have all permits. The task would starve. So it *claims* its
//! limits, and each of them then keeps a permit for it.
//!
//! A task claims its limits in two cases: when it has found a worker, but its grant is refused because other tasks have
//! taken its permits meanwhile (see `standby`), and when it has tried to collect the permits of several limits and has
//! not got all of them (see `several`). These claims are unrelated to the claims on locks.
//!
//! # Invariants
//!
//! * A limit has at most one claim. An older task takes it from a younger one, so each task gets it eventually.
//! * A task has the claims of all its limits or of none. So no two tasks keep permits from each other.
//! * A task with a claim is waiting in the queue for its permits, or is *admitted*: it has them, and waits for a
//!   worker.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::{LimitedTask, Permits};
use crate::digest::{Tag, fingerprint};
use crate::types::TaskId;

/// The task that has the claim of each limit.
pub(super) type LimitClaims = OrdMap<Arc<str>, TaskId>;

impl Permits {
    /// Adds a claim from a snapshot image. Returns false if it is invalid.
    pub(in crate::tasks) fn restore_claim(&mut self, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| task.stage.may_have_claim()) && self.claim(id)
    }

    /// Gives a task the claims of its limits, unless an older task has one of them. Returns true if it gets them.
    pub(super) fn claim(&mut self, id: TaskId) -> bool {
        let names = &self.tasks[&id].names;
        let rivals: Vec<TaskId> = names.iter().filter_map(|name| self.claims.get(name)).copied().collect();
        let is_oldest = !names.is_empty() && rivals.iter().all(|rival| id < *rival);
        if is_oldest {
            rivals.into_iter().for_each(|rival| self.set_claim(rival, false));
            self.set_claim(id, true);
        }
        is_oldest
    }

    /// Gives a task the claims of all its limits, or takes them away. Each limit then checks again whether the tasks at
    /// the front of its queue may take permits.
    pub(super) fn set_claim(&mut self, id: TaskId, has_claim: bool) {
        let Some(task) = self.tasks.get(&id).filter(|it| self.has_claim(id, it) != has_claim).cloned() else { return };
        for name in &task.names {
            let hash = fingerprint(Tag::PermitClaim, &(name, id));
            if has_claim {
                self.claims.insert(name.clone(), id);
                self.digest.add(hash);
            } else {
                self.claims.remove(name);
                self.digest.remove(hash);
            }
            self.review_first(name);
        }
    }

    pub(super) fn has_claim(&self, id: TaskId, task: &LimitedTask) -> bool {
        // A task has the claims of all its limits or of none, so the first limit decides.
        task.names.first().is_some_and(|name| self.claims.get(name) == Some(&id))
    }

    pub(super) fn claimants(&self) -> OrdSet<TaskId> {
        self.claims.values().copied().collect()
    }
}
