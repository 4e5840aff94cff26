//! The rule for attempts that are lost with their workers (D47).
//!
//! The first losses of a task are free, because workers fail for many reasons. Each further one counts as a failure and
//! uses a retry, because the task may be the cause. An outside program is cheaper than a machine, so more of its losses
//! are free.
//!
//! The state applies the rule to a dead machine. The node of a lost program applies it itself, because only a reported
//! failure can carry the reason of the loss.
//!
//! A machine that has only lost contact looks dead, too. When its process returns, the loss is *excused*: it no longer
//! counts against the task (D56).

use crate::bounds::MAX_DEATHS;
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{Fence, TaskId};
use crate::version::Version;
use crate::{ClusterChange, HistoryEvent, ReleaseCause, Step};

/// The loss of an attempt that may have begun.
#[derive(Clone, Copy, Debug)]
pub enum AttemptLoss {
    /// The session of the worker has ended without a word.
    Machine {
        /// The number of such losses, including this one.
        deaths: u32,
    },
    /// An external worker has given the attempt up, or is silent.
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
    /// Withdraws the death that was counted for an attempt, and the retry that it has used.
    pub(crate) fn excuse(&mut self, id: TaskId, fence: Fence, step: &mut Step<'_>) {
        let Some(record) = self.records.read(id).filter(|it| !it.state().is_final() && it.deaths > 0) else { return };
        let Some(line) = record.death_line(fence) else { return };
        // A task that freezes one machine after the other is the likely cause, although all of them recover.
        if record.failure_history(&self.runners).is_some_and(|it| it.spared >= EXCUSED_MAX && it.lost_on.len() > 1) {
            return;
        }
        self.records.edit(id, |record| {
            if !(AttemptLoss::Machine { deaths: record.deaths }).is_free() {
                record.failures = record.failures.saturating_sub(1);
            }
            record.deaths -= 1;
            record.correct_line(line, HistoryEvent::Released(ReleaseCause::NotHeld));
        });
        let task = self.records[&id].record().for_master(&self.runners);
        step.changes.push(ClusterChange::Excused(Box::new(task)));
    }
}

/// Returns true if a task fails after so many deaths, whatever retries it has left.
pub(super) fn is_poisonous(deaths: u32, version: Version) -> bool {
    deaths >= if version < Version::V9 { MAX_DEATHS } else { POISON_DEATHS }
}

/// The first try at which the loss of a program counts.
const FIRST_COUNTED_TRY: u32 = 10;

/// The number of uncounted losses among a task's recent attempts from which losses at several workers are not excused.
const EXCUSED_MAX: u32 = 8;

/// The number of machines that a task with endless retries can kill.
const POISON_DEATHS: u32 = 32;
