//! Named limits on tasks: how many tasks run concurrently, and how many start per period.
//!
//! For example, the limit `database` allows 10 concurrent tasks. Each task that names it needs one of its 10 *permits*
//! to start. This file has the types. `permits` decides which task gets a permit, and `admission` passes these tasks to
//! the master.

mod admission;
pub(in crate::tasks) mod permits;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Refused;
use crate::bounds::{LIMITED_BYTES, MAX_KIND, MAX_TASK_LIMITS, PERMIT_BYTES, check_key, check_size};
use crate::types::{ClusterTime, TaskId};

/// A limit on the tasks that name it. If both parts are set, both apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Limit {
    /// The number of tasks that run at the same time.
    pub at_once: Option<u32>,
    /// The number of attempts that start within a time.
    pub rate: Option<Rate>,
}

/// A number of starts per period.
///
/// A period, or *window*, begins with a start. After it has ended, the next start begins a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rate {
    /// The number of starts.
    pub starts: u32,
    /// The length of the period.
    pub per: Duration,
}

/// The limits that a task names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskLimits {
    /// The names of limits. A name that is not set is refused, and the name of a removed limit has no effect.
    pub names: BTreeSet<String>,
    /// A key, such as the id of a customer. Of all tasks with the same key, one runs at a time.
    pub one_per: Option<String>,
}

/// An operation on a limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LimitOperation {
    /// Sets a limit. Running tasks continue, even if they exceed the new limit.
    Set {
        /// The name.
        name: String,
        /// The limit.
        limit: Limit,
    },
    /// Removes a limit. Tasks that name it no longer wait for it.
    Remove(String),
}

/// A limit and its use, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LimitView {
    /// The name.
    pub name: String,
    /// The limit. `None` if tasks name it and it is not set.
    pub limit: Option<Limit>,
    /// The number of tasks that have a permit, because they are running or stopping.
    pub taken: u64,
    /// The starts that count for the rate at present.
    pub started: u64,
    /// The end of the rate's current window, after which these starts stop counting. `None` if no window is open.
    pub renewed: Option<ClusterTime>,
    /// The number of tasks that name the limit and have no permit, even if they wait for something else.
    pub waiting: u64,
}

/// The limits for which a task waits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LimitWait {
    /// All limits that the task names.
    pub limits: Vec<LimitView>,
    /// The key of which one task runs at a time.
    pub one_per: Option<String>,
    /// The task that runs for this key.
    pub running: Option<TaskId>,
}

impl TaskLimits {
    /// Returns true if the task names no limit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.one_per.is_none()
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let names: usize = self.names.iter().map(|name| 10 + name.len()).sum();
        20 + names + self.one_per.as_ref().map_or(0, String::len)
    }

    /// Returns the size that these limits count for in the quota, in bytes.
    pub(in crate::tasks) fn weight(&self) -> u64 {
        if self.is_empty() { 0 } else { weight(self.names.iter().map(String::len), self.one_per.as_deref()) }
    }

    /// Refuses names that are empty or too long, and too many of them.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        check_size(self.names.len(), MAX_TASK_LIMITS)?;
        self.names.iter().try_for_each(|name| check_name(name))?;
        self.one_per.as_deref().map_or(Ok(()), check_key)
    }
}

/// Returns the size that the limits of a task count for in the quota, in bytes. `names` has the lengths of their names.
pub(in crate::tasks) fn weight(names: impl Iterator<Item = usize>, one_per: Option<&str>) -> u64 {
    // The key counts twice, because the index of running tasks may have a copy.
    let key = one_per.map_or(0, |key| PERMIT_BYTES + 2 * key.len() as u64);
    LIMITED_BYTES + key + names.map(|len| PERMIT_BYTES + len as u64).sum::<u64>()
}

impl Limit {
    /// Refuses a limit that has neither part, or that no task could ever meet.
    pub(in crate::tasks) fn check(&self) -> Result<(), Refused> {
        let invalid = |why: &str| Err(Refused::Invalid(why.into()));
        match self {
            Self { at_once: None, rate: None } => invalid("a limit needs a number of tasks at once, or a rate"),
            Self { at_once: Some(0), .. } | Self { rate: Some(Rate { starts: 0, .. }), .. } => {
                invalid("a limit of 0 would let no task start")
            }
            Self { rate: Some(Rate { per, .. }), .. } if !(PER_MIN..=PER_MAX).contains(per) => {
                invalid("the time of a rate is between 1 s and 1 day")
            }
            _ => Ok(()),
        }
    }
}

impl LimitOperation {
    /// Returns the name of the limit.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Set { name, .. } | Self::Remove(name) => name,
        }
    }
}

/// Refuses the name of a limit if it is empty or too long.
pub(in crate::tasks) fn check_name(name: &str) -> Result<(), Refused> {
    if name.is_empty() {
        return Err(Refused::Invalid("a limit needs a name".into()));
    }
    check_size(name.len(), MAX_KIND)
}

/// The shortest and the longest period of a rate.
const PER_MIN: Duration = Duration::from_secs(1);
const PER_MAX: Duration = Duration::from_hours(24);
