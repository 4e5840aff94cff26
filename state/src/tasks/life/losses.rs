//! The rule for attempts that are lost with their workers (D47).
//!
//! The first losses of a task are free, because workers fail for many reasons. Each further one counts as a failure and
//! uses a retry, because the task may be the cause. An outside program is cheaper than a machine, so more of its losses
//! are free.
//!
//! The state applies the rule to a dead machine. The node of a lost program applies it itself, because only a reported
//! failure can carry the reason of the loss.

use crate::bounds::MAX_DEATHS;
use crate::mutants::{Bug, is_on};
use crate::version::Version;

/// The loss of an attempt that may have begun.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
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

impl Loss {
    /// Returns true if the loss does not count as a failure of the task.
    pub fn is_free(self) -> bool {
        let is_early = match self {
            Self::Machine { deaths } => deaths < MAX_DEATHS,
            Self::Program { tries } => tries < FIRST_COUNTED_TRY,
        };
        (is_early || is_on(Bug::ForgivesEveryLoss)) && !is_on(Bug::CountsEveryLoss)
    }
}

/// Returns true if a task fails after so many deaths, whatever retries it has left.
pub(super) fn is_poisonous(deaths: u32, version: Version) -> bool {
    deaths >= if version < Version::V9 { MAX_DEATHS } else { POISON_DEATHS }
}

/// The first try at which the loss of a program counts.
const FIRST_COUNTED_TRY: u32 = 10;

/// The number of machines that a task with endless retries can kill.
const POISON_DEATHS: u32 = 32;
