//! Keeps a task that finds no worker from blocking the permits of a limit.
//!
//! A task under a limit gets its permits before it gets a worker. Suppose that a task has the only permit of
//! `database`, but needs a GPU, and no GPU is free. Other tasks that need only `database` would wait for nothing. So
//! the master reports each task that has found no worker although other tasks could use its permits, and the state
//! passes the permits on. This is called *passing over* the task, and `propose_passing_over` does it.
//!
//! The task must still run eventually. `earmark_for_reservation` takes part in that:
//!
//! 1. A GPU becomes free, and the master proposes to grant the task.
//! 2. The other tasks still have the permits, so the state will reject that grant. But it may reserve the next free
//!    permits for the task. The code calls this a *reservation*.
//! 3. The master learns that the limit holds the task back, and reserves (*earmarks*) the GPU for it. So the GPU is
//!    still free when the permits return.

use std::collections::BTreeSet;

use super::earmarks::WaitingTask;
use crate::master::machine::Master;
use crate::mutants::{Bug, is_on};
use crate::types::TaskId;
use tenure_state::{Command, MasterCommand, Resources};

/// The tasks that the master passes over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct PassedOver {
    /// The tasks for which a `PassOver` is proposed. The periodic upkeep clears this set, so a lost proposal is
    /// repeated.
    proposed: BTreeSet<TaskId>,
    /// True if no entry was applied since `propose_passing_over` last examined the tasks, so it would find nothing new.
    pub(in crate::master) is_current: bool,
}

impl Master {
    /// Proposes to pass over the tasks that have no worker, and whose permits other tasks could use. The master calls
    /// this after it has assigned all tasks that it can.
    pub(in crate::master) fn propose_passing_over(&mut self, commands: &mut Vec<Command>) {
        let PassedOver { proposed, is_current } = &mut self.passed_over;
        // `unattempted` is the master's copy of the state's waiting tasks. The *contested* tasks hold permits that
        // other tasks could use.
        let Some(contested) = self.live_tasks.unattempted().contested() else {
            if !proposed.is_empty() {
                proposed.clear();
            }
            return;
        };

        // A new master first reads the tasks that earlier masters have granted (`has_unread`), and passes over nothing
        // until then. After that, it checks only once after each applied entry.
        if self.live_tasks.has_unread() || std::mem::replace(is_current, true) || is_on(Bug::WaitsWithPermits) {
            return;
        }

        // A task has found a worker if a grant for it is in flight, in which case `reserved_for` returns that worker.
        let without_worker =
            contested.filter(|task| self.live_tasks.reserved_for(*task).is_none()).take(IN_FLIGHT_MAX).collect();
        // Propose only the tasks that the previous check has not proposed.
        let proposed_before = std::mem::replace(proposed, without_worker);
        commands.extend(
            proposed.difference(&proposed_before).map(|&task| Command::Master(MasterCommand::PassOver { task })),
        );
    }

    /// Handles a task that a limit or a sleep holds back while its grant is in flight, so that the state will reject
    /// the grant. If the task is next in line for the permits, this reserves its resources at the worker of that grant.
    /// Otherwise another task could take them, and the permits would be idle until such resources are free again. No
    /// slot is reserved, because that could stop all other work on a small worker.
    pub(in crate::master) fn earmark_for_reservation(&mut self, id: TaskId) {
        if let Some(priority) = self.live_tasks.unattempted().priority_of_reservation(id)
            && let Some(node) = self.live_tasks.reserved_for(id)
            && let Some(worker) = self.workers.get(&node)
        {
            // The worker's ledger lists what the master has assigned to it, which includes the grant in flight.
            let requirements = worker.ledger.iter().find(|it| it.task == Some(id)).map(|it| it.requirements.clone());
            let Some(requirements) = requirements.filter(|requirements| !requirements.resources.is_empty()) else {
                return;
            };
            // The earmark starts with no resources set aside. `set_lacks_permits` makes it stay although its task
            // cannot start yet.
            self.workers.earmark(node, WaitingTask { id, priority, requirements }, Resources::default());
            self.workers.set_lacks_permits(id, true);
        }
    }
}

/// The number of tasks that are passed over at a time.
const IN_FLIGHT_MAX: usize = 64;
