//! Standby: an admitted task that finds no worker leaves its permits to other tasks (M15).
//!
//! 1. A limit is **contested** if it is full, and its admitted and waiting tasks are not all of one lane.
//! 2. The master passes over the admitted tasks of such a limit for which it has no worker. They are then on **standby**:
//!    they keep their key, their place in the master's queue and their earmarks, but no permit.
//! 3. The grant of such a task takes free permits, or those of admitted tasks, whose turn came later.
//! 4. If there are none, the log refuses the grant. The task goes to the front of its lines with a **claim**: it is not
//!    passed over again. Otherwise, a worker and a permit might never be free at the same time.
//!
//! # Invariants
//!
//! * A limit has at most one claim. An older task takes it from a younger one, so each task gets it in the end.
//! * A task with a claim stands in line or is admitted.
//! * Every index follows from the tasks, the limits and the claims.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::lines::{first, line};
use super::recall::set;
use super::turns::Position;
use super::{Account, LimitedTask, Permits, Stage};
use crate::mutants::{Bug, is_on};
use crate::state::digest::{Tag, fingerprint};
use crate::types::TaskId;
use crate::version::Version;

/// The tasks on standby, and the facts that decide about further ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Standby {
    pub(super) by_limit: OrdSet<(Arc<str>, Position)>,
    contested: OrdSet<Arc<str>>,
    claims: Claims,
}

/// The task that has the claim of each limit. It has that of all its limits.
type Claims = OrdMap<Arc<str>, TaskId>;

/// The master's view of the contested limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::state::tasks) struct Contests {
    limits: OrdSet<Arc<str>>,
    admitted: OrdSet<(Arc<str>, Position)>,
    claims: Claims,
}

impl Contests {
    /// Returns the tasks that the master passes over if it has no worker for them. A task may occur several times.
    pub(in crate::state::tasks) fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.limits.iter().flat_map(|name| without_claim(&self.admitted, &self.claims, name)).map(|place| place.task)
    }
}

impl Standby {
    pub(super) fn claimants(&self) -> OrdSet<TaskId> {
        self.claims.values().copied().collect()
    }
}

impl Permits {
    /// Returns a cheap copy of the contested limits, if there are any.
    pub(in crate::state::tasks) fn contests(&self) -> Option<Arc<Contests>> {
        let Standby { contested, claims, .. } = &self.standby;
        (!contested.is_empty() && self.version >= Version::V9).then(|| {
            let admitted = self.recalls.by_limit.clone();
            Arc::new(Contests { limits: contested.clone(), admitted, claims: claims.clone() })
        })
    }

    pub(in crate::state::tasks) fn is_on_standby(&self, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| task.stage == Stage::Standby)
    }

    /// Puts a task on standby, if it is admitted and has no claim.
    pub(in crate::state::tasks) fn put_on_standby(&mut self, id: TaskId) {
        if self.tasks.get(&id).is_some_and(|task| task.stage == Stage::Admitted && !self.has_claim(id, task)) {
            self.move_to(id, Stage::Standby);
        }
    }

    /// Admits a task on standby that has found a worker, and returns the tasks that lose their permits to it. Returns
    /// `None` if it lines up instead.
    pub(in crate::state::tasks) fn end_standby(&mut self, id: TaskId) -> Option<Vec<TaskId>> {
        let task = self.tasks[&id].clone();
        let place = task.position(id);
        let is_available = |name| self.accounts[name].has_room() || self.yielder(name, place).is_some();
        let may_start = task.names.iter().all(is_available) && !self.is_behind_claim(&task, place);
        if !may_start && !is_on(Bug::StandbyNeedsNoPermit) {
            self.line_up(id);
            self.claim(id);
            return None;
        }
        let mut recalled = Vec::new();
        for name in &task.names {
            if let Some(other) = self.yielder(name, place) {
                self.line_up(other);
                recalled.push(other);
            }
        }
        self.move_to(id, Stage::Admitted);
        Some(recalled)
    }

    /// Gives a task the claims of its limits, unless an older task has one of them. Returns true if it gets them.
    pub(in crate::state::tasks) fn claim(&mut self, id: TaskId) -> bool {
        let Some(task) = self.tasks.get(&id).filter(|task| task.stage.may_have_claim()) else { return false };
        let others: Vec<TaskId> = task.names.iter().filter_map(|name| self.standby.claims.get(name)).copied().collect();
        let is_oldest = !task.names.is_empty() && others.iter().all(|other| id < *other);
        if is_oldest {
            others.into_iter().for_each(|other| self.set_claim(other, false));
            self.set_claim(id, true);
        }
        is_oldest
    }

    pub(super) fn set_claim(&mut self, id: TaskId, has_claim: bool) {
        let Some(task) = self.tasks.get(&id).filter(|it| self.has_claim(id, it) != has_claim).cloned() else { return };
        for name in &task.names {
            let hash = fingerprint(Tag::PermitClaim, &(name, id));
            if has_claim {
                self.standby.claims.insert(name.clone(), id);
                self.digest.add(hash);
            } else {
                self.standby.claims.remove(name);
                self.digest.remove(hash);
            }
            self.review_contest(name);
        }
    }

    /// Adds a task to the indexes of the tasks on standby, or removes it.
    pub(super) fn set_standby(&mut self, id: TaskId, task: &LimitedTask, is_on_standby: bool) {
        let place = task.position(id);
        self.set_busy(id, task, is_on_standby);
        let lanes = i32::from(self.close_lane(place, is_on_standby));
        for name in &task.names {
            set(&mut self.standby.by_limit, &(name.clone(), place), is_on_standby);
            self.change(name, |account| account.closed_lanes += if is_on_standby { lanes } else { -lanes });
        }
    }

    /// Finds out if a limit is contested.
    pub(super) fn review_contest(&mut self, name: &Arc<str>) {
        let may_be = |account: &Account| account.queued > 0 && !account.has_room() && account.closed_lanes < CLOSED_MAX;
        let is_contested = self.accounts.get(name).is_some_and(may_be) && self.has_rivals(name);
        set(&mut self.standby.contested, name, is_contested);
    }

    /// Returns true if a task in line may find a worker although an admitted one finds none. Admitted tasks that start
    /// uncover the others, so a look at the first and the last one is enough.
    fn has_rivals(&self, name: &Arc<str>) -> bool {
        let Some((admitted, _)) = self.unclaimed(name).next().zip(first(&self.lines, name)) else { return false };
        let lane = self.lane_of(admitted);
        let mut others = self.lanes.heads(name).take(2).chain(self.unclaimed(name).next_back());
        lane.is_none() || others.any(|other| self.lane_of(other) != lane)
    }

    /// Returns the admitted task that must give its permit of a full limit to a task on standby, if that is enough.
    fn yielder(&self, name: &Arc<str>, standby: Position) -> Option<TaskId> {
        let account = self.accounts.get(name).filter(|account| !account.has_room())?;
        let last = self.unclaimed(name).next_back().filter(|last| last.priority.0 <= standby.priority.0)?;
        Account { taken: account.taken - 1, queued: account.queued - 1, ..*account }.has_room().then_some(last.task)
    }

    /// Returns true if a task of the same lane has a claim. It would keep its permits while this one has its worker.
    fn is_behind_claim(&self, task: &LimitedTask, place: Position) -> bool {
        let claimant = task.names.first().and_then(|name| self.standby.claims.get(name));
        let lane = claimant.and_then(|id| self.lane_of(self.tasks[id].position(*id)));
        lane.is_some() && lane == task.lane(place)
    }

    fn has_claim(&self, id: TaskId, task: &LimitedTask) -> bool {
        task.names.first().is_some_and(|name| self.standby.claims.get(name) == Some(&id))
    }

    fn unclaimed(&self, name: &Arc<str>) -> impl DoubleEndedIterator<Item = Position> {
        without_claim(&self.recalls.by_limit, &self.standby.claims, name)
    }
}

/// Returns the admitted tasks of a limit that have no claim, in the order of its line.
fn without_claim(
    admitted: &OrdSet<(Arc<str>, Position)>,
    claims: &Claims,
    name: &Arc<str>,
) -> impl DoubleEndedIterator<Item = Position> {
    let claimant = claims.get(name).copied();
    line(admitted, name).filter(move |place| Some(place.task) != claimant)
}

/// The number of closed lanes from which on a limit is not contested. Each of them can cost a refused grant when a
/// worker becomes free.
const CLOSED_MAX: i32 = 64;
