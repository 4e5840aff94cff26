//! The resources, such as CPUs and memory, that attempts hold on their workers.
//!
//! # Invariants
//!
//! * An attempt is granted only if it fits into the recorded offer of its worker, together with the running and
//!   stopping attempts there (M1 in `docs/internals/rules.md`). The master checks this, too, but an offer may shrink
//!   while a grant is in flight.

use std::collections::BTreeMap;

use crate::bounds::fitting_page;
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{SessionId, TaskId};
use crate::{Refused, Resources, StoppingAttempt, WorkerOffer};

impl Tasks {
    /// Refuses a grant whose resources are not free at the worker that has this session.
    pub(in crate::tasks) fn check_resources(
        &self,
        asked: &Resources,
        session: SessionId,
        offer: &WorkerOffer,
    ) -> Result<(), Refused> {
        let live = self.queues.granted_resources().range((session, TaskId(0))..=(session, TaskId(u64::MAX)));
        let mut used: Resources = live.map(|(_, held)| held).sum();
        let stopping = self.stopping.under(session).filter(|_| !is_on(Bug::GrantsWhileStopping));
        stopping.filter_map(|it| self.resources_of(it.attempt.task)).for_each(|held| used += &held);
        if offer.free_beside(&used).covers(asked) || is_on(Bug::GrantsBeyondOffer) {
            Ok(())
        } else {
            Err(Refused::Busy)
        }
    }

    /// Returns the resources that live and stopping attempts hold, summed by the session of their worker. The result is
    /// one page, which begins after the session `after`.
    pub(crate) fn used_resources(&self, after: SessionId) -> Vec<(SessionId, Resources)> {
        let mut used = BTreeMap::<SessionId, Resources>::new();
        for ((session, _), held) in self.queues.granted_resources().range((after, TaskId(u64::MAX))..) {
            *used.entry(*session).or_default() += held;
        }
        for (stopping, held) in self.stopping_resources().filter(|(stopping, _)| stopping.session > after) {
            *used.entry(stopping.session).or_default() += &held;
        }
        fitting_page(used.into_iter(), |row| size_of_val(row) + row.1.bytes() as usize).collect()
    }

    /// Returns the stopping attempts that hold resources.
    pub(crate) fn stopping_resources(&self) -> impl Iterator<Item = (StoppingAttempt, Resources)> {
        self.all_stopping().into_iter().filter_map(|it| Some((it, self.resources_of(it.attempt.task)?)))
    }

    pub(in crate::tasks) fn resources_of(&self, task: TaskId) -> Option<Resources> {
        self.records.get(&task)?.record().options.resources()
    }
}
