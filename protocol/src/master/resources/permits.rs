//! The master's part in limits. Rule M15 in `docs/internals/rules.md` has a worked example.
//!
//! A task under a limit gets its permits before it gets a worker. Suppose that a task has the only permit of
//! `database`, but needs a GPU, and no GPU is free. Other tasks that need only `database` would wait for nothing. So
//! the master reports each task that has found no worker although other tasks could use its permits, and the state
//! passes the permits on. This is called *passing over* the task.
//!
//! The task may then have a *claim*: it is next in line for the permits. If a GPU becomes free while the other tasks
//! still have the permits, the log rejects the task's grant. The master then reserves (*earmarks*) the GPU, so that it
//! is still free when the permits return.

use std::collections::BTreeSet;

use super::earmarks::WaitingTask;
use crate::master::machine::Master;
use crate::mutants::{Bug, is_on};
use crate::state::{Command, MasterCommand, Resources};
use crate::types::TaskId;

/// The tasks that the master passes over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct PassedOver {
    /// The tasks for which a `PassOver` is proposed. The periodic upkeep clears this set, so a lost proposal is
    /// repeated.
    proposed: BTreeSet<TaskId>,
    /// True if no entry was applied since the last check.
    pub(in crate::master) is_current: bool,
}

impl Master {
    /// Proposes to pass over the tasks that a complete placement has left without a worker, and whose permits other
    /// tasks could use.
    pub(in crate::master) fn propose_passing_over(&mut self, commands: &mut Vec<Command>) {
        let PassedOver { proposed, is_current } = &mut self.passed_over;
        // The contested tasks hold permits that other tasks could use.
        let Some(contested) = self.live_tasks.fresh().contested() else {
            if !proposed.is_empty() {
                proposed.clear();
            }
            return;
        };
        // Wait until the master has read the pending tasks that earlier masters have granted, and check only once after
        // each applied entry.
        if self.live_tasks.has_unread() || std::mem::replace(is_current, true) || is_on(Bug::WaitsWithPermits) {
            return;
        }
        // A task with a grant in flight has found a worker. Of the others, only those that the last check has not
        // proposed are proposed.
        let left = contested.filter(|task| self.live_tasks.reserved_for(*task).is_none()).take(IN_FLIGHT_MAX).collect();
        let known = std::mem::replace(proposed, left);
        commands.extend(proposed.difference(&known).map(|&task| Command::Master(MasterCommand::PassOver { task })));
    }

    /// Turns a rejected grant into an earmark, if its task is next in line for the permits. Otherwise the permits would
    /// be idle until such resources are free again. No slot is reserved, because that could stop all other work on a
    /// small worker.
    pub(in crate::master) fn earmark_for_claim(&mut self, id: TaskId) {
        if let Some(priority) = self.live_tasks.fresh().priority_of_claimant(id)
            && let Some(node) = self.live_tasks.reserved_for(id)
            && let Some(worker) = self.workers.get(&node)
        {
            let requirements = worker.ledger.iter().find(|it| it.task == Some(id)).map(|it| it.requirements.clone());
            let Some(requirements) = requirements.filter(|requirements| !requirements.resources.is_empty()) else {
                return;
            };
            self.workers.earmark(node, WaitingTask { id, priority, requirements }, Resources::default());
            self.workers.set_lacks_permits(id, true);
        }
    }
}

/// The number of tasks that are passed over at a time.
const IN_FLIGHT_MAX: usize = 64;
