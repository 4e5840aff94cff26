//! The law of reasons: the master says why a ready task waits, and when that reason ends.
//!
//! The check asks a copy of the master, and compares its response with the log and the simulated handlers. A response
//! may lag for a moment, so a wrong one is a stall.

use std::collections::BTreeMap;

use tenure_protocol::waits::{HoldCode, TaskWait, Unfit, WaitEnd};
use tenure_protocol::{NodeId, TaskId};
use tenure_state::MasterView;

use crate::checks::progress::{LiveWorker, ready_tasks};
use crate::world::World;

impl World {
    /// Returns the ready tasks for which the master has no true reason.
    pub fn unexplained(&self, workers: &[LiveWorker], view: &MasterView) -> Vec<TaskId> {
        let ready: Vec<TaskId> = ready_tasks(view).map(|(task, _)| task).collect();
        let needs: BTreeMap<_, _> = ready_tasks(view).collect();
        let is_wrong = |wait: &TaskWait| {
            !is_explained(wait, workers, view) || self.check.oracle.blame.is_barred_by_others(wait, &needs[&wait.task])
        };
        self.ask_master(&ready).into_iter().filter(is_wrong).map(|wait| wait.task).collect()
    }

    /// Returns the reasons that a copy of the master gives, if there is a master.
    pub fn ask_master(&self, tasks: &[TaskId]) -> Vec<TaskWait> {
        let waits = self.leader().filter(|_| !tasks.is_empty()).and_then(|at| {
            let host = &self.hosts[at];
            let mut master = host.machines.as_ref()?.mastership.clone()?;
            master.explain(host.local(self.time), self.check.oracle.state.pending_tasks(tasks))
        });
        waits.unwrap_or_default()
    }
}

fn is_explained(wait: &TaskWait, workers: &[LiveWorker], view: &MasterView) -> bool {
    let has_slot = |id: NodeId| workers.iter().any(|it| it.id == id && it.attempts.len() < it.slots);
    let is_held = wait.holds.iter().any(|hold| hold.code != HoldCode::STARTING);
    is_held
        || wait.workers.iter().all(|group| match group.unfit {
            None => false,
            Some(unfit) if unfit.is_never() || unfit == Unfit::DRAINED => true,
            Some(unfit) => {
                group.examples.iter().filter(|it| has_slot(it.worker)).all(|it| is_ahead(unfit, &it.end, view))
            }
        })
}

/// Returns true if the end of a reason is a later time, or depends on a task that is really in the way.
fn is_ahead(unfit: Unfit, end: &WaitEnd, view: &MasterView) -> bool {
    let has_attempt =
        |task| view.tasks.iter().any(|it| it.id == task) || view.stopping.iter().any(|it| it.attempt.task == task);
    let names_waiting_tasks = [Unfit::EARMARKED, Unfit::NO_TIME_LIMIT, Unfit::ISOLATION].contains(&unfit);
    end.time > Some(view.time) || end.tasks.iter().any(|it| names_waiting_tasks || has_attempt(it.task))
}
