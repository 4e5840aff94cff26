//! The rule for attempts that are lost with their workers.
//!
//! The first two losses of a task are *free*: they do not count against it, because workers fail for many reasons. Each
//! further loss counts as a failure and uses a retry, because the task may be the cause. The crash of an external
//! worker's process does less harm than the loss of a machine, so such a loss is free in the first nine attempts.
//!
//! A task that keeps killing machines is *poisonous*, and fails in the end even if it has retries left.
//!
//! The state applies the rule when a machine dies. When an external worker is lost, its node applies the rule and
//! reports a failure, because only a reported failure can carry the reason.
//!
//! A machine that has only lost contact looks dead, too. When its process returns, the loss is *excused*: it stops
//! counting against the task.

use crate::bounds::MAX_DEATHS;
use crate::migration::Rules;
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{Fence, TaskId};
use crate::{ClusterChange, HistoryEvent, ReleaseCause, Step};

/// The loss of an attempt that may have begun.
#[derive(Clone, Copy, Debug)]
pub enum AttemptLoss {
    /// The worker's session has ended without a leave message.
    Machine {
        /// The number of such losses, including this one.
        deaths: u32,
    },
    /// An external worker has given up the attempt, or has stopped responding.
    Program {
        /// The number of attempts, including this one.
        tries: u32,
    },
}

impl AttemptLoss {
    /// Returns true if the loss does not count as a failure of the task.
    pub fn is_free(self) -> bool {
        let is_early = match self {
            Self::Machine { deaths } => deaths < MAX_DEATHS,
            Self::Program { tries } => tries < FIRST_COUNTED_TRY,
        };
        (is_early || is_on(Bug::ForgivesEveryLoss)) && !is_on(Bug::CountsEveryLoss)
    }
}

impl Tasks {
    /// Excuses the lost attempt with this fencing token: stops counting it as a worker death, and gives back the retry
    /// that it has used.
    pub(crate) fn excuse(&mut self, id: TaskId, fence: Fence, step: &mut Step<'_>) {
        let Some(record) = self.records.read(id).filter(|it| !it.state().is_final() && it.deaths > 0) else { return };
        // The line of the task's history that blames this attempt's loss on the death of its worker.
        let Some(line) = record.death_line(fence) else { return };
        // If a task freezes one machine after another, it is the likely cause, even though all of them recover. So it
        // is not excused if many of its losses were `spared` already, and `lost_on` names more than one worker.
        if record.failure_history(&self.runners).is_some_and(|it| it.spared >= EXCUSED_MAX && it.lost_on.len() > 1) {
            return;
        }
        self.records.edit(id, |record| {
            // Only a loss that counted as a failure has used a retry.
            if !(AttemptLoss::Machine { deaths: record.deaths }).is_free() {
                record.failures = record.failures.saturating_sub(1);
            }
            record.deaths -= 1;
            // The history then says that the attempt was lost without the task being to blame.
            record.correct_line(line, HistoryEvent::Released(ReleaseCause::NotHeld));
        });
        // Tell the master the corrected counts.
        let task = self.records[&id].record().for_master(&self.runners);
        step.changes.push(ClusterChange::Excused(Box::new(task)));
    }
}

/// Returns true if a task fails after this many worker deaths, whatever retries it has left.
pub(super) fn is_poisonous(deaths: u32, rules: Rules) -> bool {
    deaths >= if rules.retries_after_deaths() { POISON_DEATHS } else { MAX_DEATHS }
}

/// The number of the first attempt whose loss at an external worker counts as a failure.
const FIRST_COUNTED_TRY: u32 = 10;

/// If a task has this many uncounted losses among its recent attempts, on more than one worker, further losses are not
/// excused.
const EXCUSED_MAX: u32 = 8;

/// The number of worker deaths at which a task fails, even if it has unlimited retries.
const POISON_DEATHS: u32 = 32;
