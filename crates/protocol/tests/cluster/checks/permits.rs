//! The law of permits: those in use equal the running and stopping attempts.
//!
//! The views must say so, and the other permits must really be free: a task that has a worker gets them. Each limit may
//! keep one for a task that has missed a start.

use tenure_protocol::TaskId;
use tenure_protocol::waits::{HoldCode, PendingTask};
use tenure_state::{LimitView, MasterView, Query, Requirements};

use crate::calls::orders::LIMITS;
use crate::checks::check::Verdict;
use crate::checks::oracle::Oracle;
use crate::checks::progress::ready_tasks;

impl Oracle {
    /// Compares the views of the limits with the grants and the stops in the log.
    pub fn permits_equal_attempts(&self) -> Verdict {
        for name in LIMITS {
            let views = Vec::<LimitView>::try_from(self.state.query(&Query::Limit(name.into()))).unwrap_or_default();
            let (taken, attempts) = (views.first().map_or(0, |view| view.taken), self.attempts_under(name));
            if taken != attempts as u64 {
                return Err(format!("M15 {attempts} attempts have {taken} permits of `{name}`"));
            }
        }
        Ok(())
    }

    /// Returns the tasks that wait only for permits which no attempt uses.
    pub fn behind_idle_permits(&self, view: &MasterView) -> Vec<(TaskId, Requirements)> {
        let pending = (1..).map(TaskId).zip(&self.tasks).filter(|(_, task)| !task.is_ended && task.live.is_none());
        let limited = Vec::from_iter(pending.filter_map(|(id, _)| Some((id, self.limits_of(id)?))));
        let is_idle = |name: &String| {
            let kept =
                usize::from(limited.iter().any(|(id, it)| it.names.contains(name) && self.orders.may_claim(*id, it)));
            self.orders.has_room(name, self.attempts_under(name) + kept, kept, view.time)
        };
        let free = limited.iter().filter(|(_, it)| it.one_per.is_none() && it.names.iter().all(is_idle));
        let held = |PendingTask { task, holds, .. }| {
            let need = Requirements::of(&task.spec).with_options(&task.options);
            // A ready member may have the last place of the job.
            let has_place = need.job.is_none() || ready_tasks(view).all(|(_, other)| other.job != need.job);
            (has_place && holds.iter().map(|hold| hold.code).eq([HoldCode::PERMIT])).then_some((task.id, need))
        };
        self.state.pending_tasks(&Vec::from_iter(free.map(|(id, _)| *id))).into_iter().filter_map(held).collect()
    }
}
