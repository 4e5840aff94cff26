//! Standby: an admitted task that finds no worker leaves its permits to other tasks (M15 in `docs/internals/rules.md`).
//!
//! Suppose that a GPU task has the only permit of the limit `api`, but all GPUs are busy. A CPU task behind it could
//! start immediately, and should get the permit meanwhile. The GPU task is *admitted*: it has its permits and waits for
//! a worker. The CPU task is in the limit's *line*, the queue of the tasks that wait for its permits.
//!
//! 1. A limit is **contested** if it has no spare permit, and its admitted and waiting tasks do not all need the same
//!    workers. Waiting tasks with the same limits and the same workers form a *lane* (see `lanes`).
//! 2. If the master has no worker for an admitted task of such a limit, it *passes over* the task. The task is then on
//!    **standby**: it keeps its `one_per` key, its position in the master's queue and its reserved resources, but no
//!    permit.
//! 3. When the master grants such a task, it takes free permits, or else the permits of the last admitted tasks, unless
//!    those have a higher priority.
//! 4. If there are none, the grant is refused, and the task goes to the front of its lines. It also tries to *claim*
//!    its limits, so that each keeps a permit for it (see `claims`). With these claims, it is not passed over again.
//!    The master reserves the resources for it, so that it can use its next permits immediately.
//!
//! The `names` of a task are the names of its limits, and its `need` says which workers can run it. To *recall* an
//! admitted task is to take its permits back, and a *collector* is a task that gathers the permits of several limits.
//!
//! # Invariants
//!
//! * Every index is derived from the tasks, the limits and the claims.

use std::sync::Arc;

use imbl::OrdSet;

use super::claims::LimitClaims;
use super::lines::{first, line};
use super::permit_lines::LinePosition;
use super::recall::set_membership;
use super::{LimitAccount, LimitedTask, PermitStage, Permits};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, TaskId};
use crate::version::Version;

/// The tasks on standby, and the facts that decide about further ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Standby {
    /// The tasks on standby, by limit.
    pub(super) by_limit: OrdSet<(Arc<str>, LinePosition)>,
    contested: OrdSet<Arc<str>>,
}

/// The master's view of the contested and the claimed limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::tasks) struct Contests {
    /// The contested limits.
    limits: OrdSet<Arc<str>>,
    /// The admitted tasks, by limit.
    admitted: OrdSet<(Arc<str>, LinePosition)>,
    claims: LimitClaims,
    /// The tasks that wait for permits, by limit.
    lines: OrdSet<(Arc<str>, LinePosition)>,
    /// The limits whose rate is used up or nearly so, by the end of their window.
    used_up: OrdSet<(ClusterTime, Arc<str>)>,
}

impl Contests {
    /// Returns the tasks that the master passes over if it has no worker for them. A task may occur several times.
    pub(in crate::tasks) fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.limits.iter().flat_map(|name| without_claim(&self.admitted, &self.claims, name)).map(|place| place.task)
    }

    /// Returns true if a task has a claim, is first in a line, and does not wait for a rate, whose window can last a
    /// day.
    pub(in crate::tasks) fn is_next(&self, id: TaskId, names: &[Arc<str>]) -> bool {
        let leads = |name: &Arc<str>| first(&self.lines, name).is_some_and(|head| head.task == id);
        names.iter().any(|name| self.claims.get(name) == Some(&id) && leads(name))
            && !self.used_up.iter().any(|(_, name)| names.contains(name))
    }
}

impl Permits {
    /// Returns a cheap copy of the contested and the claimed limits, if there are any.
    pub(in crate::tasks) fn contests(&self) -> Option<Arc<Contests>> {
        let (contested, claims) = (&self.standby.contested, &self.claims);
        (!(contested.is_empty() && claims.is_empty()) && self.version >= Version::V9).then(|| {
            let (admitted, lines, used_up) = (self.recalls.by_limit.clone(), self.lines.clone(), self.used_up.clone());
            Arc::new(Contests { limits: contested.clone(), admitted, claims: claims.clone(), lines, used_up })
        })
    }

    pub(in crate::tasks) fn is_on_standby(&self, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| task.stage == PermitStage::Standby)
    }

    /// Puts a task on standby, if it is admitted and has no claim.
    pub(in crate::tasks) fn put_on_standby(&mut self, id: TaskId) {
        if self.tasks.get(&id).is_some_and(|task| task.stage == PermitStage::Admitted && !self.has_claim(id, task)) {
            self.move_to(id, PermitStage::Standby);
        }
    }

    /// Admits a task on standby that has found a worker. Returns the tasks that join the lines again: the tasks that
    /// lose their permits to it or, if it gets no permits, the task itself and some similar ones.
    pub(in crate::tasks) fn end_standby(&mut self, id: TaskId) -> Vec<TaskId> {
        let task = self.tasks[&id].clone();
        let place = task.position(id);
        let may_start = task.names.iter().all(|name| self.is_available(name, place));
        if !may_start && !is_on(Bug::StandbyNeedsNoPermit) {
            // The task returns to the lines alone if it can claim its limits. Otherwise, similar tasks return with it.
            let refused = if self.claim(id) { vec![id] } else { self.with_similar_tasks(id, &task) };
            for &id in &refused {
                self.line_up(id);
            }
            return refused;
        }
        let mut recalled = Vec::new();
        for name in &task.names {
            if let Some(other) = self.task_to_displace(name, place) {
                self.line_up(other);
                recalled.push(other);
            }
        }
        self.move_to(id, PermitStage::Admitted);
        recalled
    }

    /// Returns a task on standby, and similar younger tasks that would get the same worker next. Each of them would
    /// cost another refused grant.
    fn with_similar_tasks(&self, id: TaskId, task: &LimitedTask) -> Vec<TaskId> {
        let is_alike = |it: &LimitedTask| {
            it.stage == PermitStage::Standby && (&it.names, it.priority) == (&task.names, task.priority)
        };
        let same_need = self.recalls.by_need.range((task.need.clone(), id)..=(task.need.clone(), TaskId(u64::MAX)));
        same_need.take(REFUSED_MAX).map(|(_, id)| *id).filter(|id| is_alike(&self.tasks[id])).collect()
    }

    /// Adds a task to the indexes of the tasks on standby, or removes it.
    pub(super) fn set_standby(&mut self, id: TaskId, task: &LimitedTask, is_on_standby: bool) {
        let place = task.position(id);
        self.set_busy(id, task, is_on_standby);
        self.set_lane_standby(place, is_on_standby);
        for name in &task.names {
            set_membership(&mut self.standby.by_limit, &(name.clone(), place), is_on_standby);
        }
    }

    /// Records whether a limit is contested.
    pub(super) fn review_contest(&mut self, name: &Arc<str>) {
        let has_admitted = self.accounts.get(name).is_some_and(|account| account.queued > 0);
        let is_contested = has_admitted && !self.has_spare(name) && self.has_rivals(name);
        set_membership(&mut self.standby.contested, name, is_contested);
    }

    /// Returns true if the tasks of a limit belong to different lanes, so that a task in line may find a worker
    /// although an admitted task finds none. It is enough to look at the first and the last admitted task, because the
    /// others take their places as they start.
    fn has_rivals(&self, name: &Arc<str>) -> bool {
        let Some((admitted, _)) = self.admitted_without_claim(name).next().zip(first(&self.lines, name)) else {
            return false;
        };
        let lane = self.lane_of(admitted);
        let mut others = self.lanes.heads(name).take(2).chain(self.admitted_without_claim(name).next_back());
        lane.is_none() || others.any(|other| self.lane_of(other) != lane)
    }

    /// Returns true if a limit has a permit for a task on standby, at least after a recall.
    fn is_available(&self, name: &Arc<str>, standby: LinePosition) -> bool {
        let (account, freed) = (self.accounts[name], u64::from(self.task_to_displace(name, standby).is_some()));
        let after_recall = LimitAccount { taken: account.taken - freed, queued: account.queued - freed, ..account };
        // The task needs one permit in addition to any that the limit keeps for a collector.
        after_recall.has_room_for(self.kept_for_collector(name) + 1)
    }

    /// Returns the admitted task that must give its permit to a task on standby, if the limit has no spare one. That is
    /// the last admitted task without a claim, unless its priority is higher.
    fn task_to_displace(&self, name: &Arc<str>, standby: LinePosition) -> Option<TaskId> {
        let last = self.admitted_without_claim(name).next_back()?;
        (last.priority.0 <= standby.priority.0 && !self.has_spare(name)).then_some(last.task)
    }

    fn admitted_without_claim(&self, name: &Arc<str>) -> impl DoubleEndedIterator<Item = LinePosition> {
        without_claim(&self.recalls.by_limit, &self.claims, name)
    }
}

/// Returns the admitted tasks of a limit that have no claim, in the order of its line.
fn without_claim(
    admitted: &OrdSet<(Arc<str>, LinePosition)>,
    claims: &LimitClaims,
    name: &Arc<str>,
) -> impl DoubleEndedIterator<Item = LinePosition> {
    let claimant = claims.get(name).copied();
    line(admitted, name).filter(move |place| Some(place.task) != claimant)
}

/// The number of tasks that one refused grant sends back to the lines, at most.
const REFUSED_MAX: usize = 64;
