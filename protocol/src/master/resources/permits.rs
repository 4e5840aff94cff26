//! The master's part in limits: it reports the tasks without a worker whose permits others could use (M15).

use std::collections::BTreeSet;

use crate::master::machine::Master;
use crate::mutants::{Bug, is_on};
use crate::state::{Command, MasterCommand};
use crate::types::TaskId;

/// The tasks that the master passes over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct PassedOver {
    /// The tasks for which that is proposed. The upkeep forgets them, so a lost proposal is repeated.
    proposed: BTreeSet<TaskId>,
    /// True if no entry was applied since the last look.
    pub(in crate::master) is_current: bool,
}

impl Master {
    /// Passes over the tasks with contested permits that a complete placement has left.
    pub(in crate::master) fn propose_passing_over(&mut self, commands: &mut Vec<Command>) {
        let PassedOver { proposed, is_current } = &mut self.passed_over;
        let Some(contested) = self.live_tasks.fresh().contested() else {
            if !proposed.is_empty() {
                proposed.clear();
            }
            return;
        };
        if self.live_tasks.has_unread() || std::mem::replace(is_current, true) || is_on(Bug::WaitsWithPermits) {
            return;
        }
        let left = contested.filter(|task| self.live_tasks.reserved_for(*task).is_none()).take(IN_FLIGHT_MAX).collect();
        let known = std::mem::replace(proposed, left);
        commands.extend(proposed.difference(&known).map(|&task| Command::Master(MasterCommand::PassOver { task })));
    }
}

/// The number of tasks that are passed over at a time.
const IN_FLIGHT_MAX: usize = 64;
