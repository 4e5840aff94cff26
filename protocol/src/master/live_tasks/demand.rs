//! The demand of a ready task: its need, and the effect of its setbacks on the choice of its worker.

use std::cmp::Reverse;
use std::time::Duration;

use crate::master::faults::Faults;
use crate::mutants::{Bug, is_on};
use crate::state::bounds::MAX_DEATHS;
use crate::state::{LiveTask, Need, Setbacks, Site};
use crate::types::{ClusterTime, TaskId};

/// The needs of a task, and the sites that it avoids.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::master) struct Demand {
    /// True for a suspect that waits for a worker on which nothing else begins. It is the first field, so that these
    /// demands come last.
    pub(in crate::master) is_isolated: bool,
    pub(super) need: Need,
    /// Sites at which the task has failed, and workers that were lost while it ran there.
    avoids: Vec<Site>,
    /// True if the task waits for a worker that it does not avoid.
    is_choosy: bool,
}

/// A demand that is only looked at.
#[derive(Clone, Copy, Debug)]
pub(in crate::master) struct Wish<'a> {
    pub(in crate::master) need: &'a Need,
    /// The [time limit](Need::time_limit) of the task that asks. Those of one demand can differ.
    pub(in crate::master) time_limit: Option<Duration>,
    pub(in crate::master) avoids: &'a [Site],
    pub(in crate::master) is_choosy: bool,
    pub(in crate::master) is_isolated: bool,
}

/// The effect of a task's setbacks on the choice of its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::master) enum Care {
    /// No effect: there are no setbacks, or too many different ones.
    Nothing,
    /// Until this time, the task waits for a worker that it does not avoid.
    Choosy(ClusterTime),
    /// Until this time, a suspect waits for any worker on which nothing else begins.
    Alone(ClusterTime),
    /// The task prefers a worker that it does not avoid, but does not wait for it.
    Hasty,
}

/// The order of the ready tasks with one demand: highest priority first, then oldest first. Isolated tasks are ordered
/// by the time in milliseconds that they ran before their worker died. A task that kills its worker mostly does so
/// soon.
pub(in crate::master) type Rank = (Reverse<i32>, u64, TaskId);

impl Demand {
    /// Returns the demand of a task without setbacks. It is the first one with this need.
    pub(super) fn plain(need: Need) -> Self {
        Self { is_isolated: false, need, avoids: Vec::new(), is_choosy: false }
    }

    pub(super) fn of(task: &LiveTask, care: Care) -> Self {
        let (setbacks, spec) = (task.setbacks.as_deref(), &task.spec);
        let known = setbacks.filter(|_| care != Care::Nothing);
        let sites =
            |it: &Setbacks| it.lost_on.iter().map(|&worker| worker.into()).chain(it.failed_on.clone()).collect();
        let mut avoids: Vec<Site> = known.map_or_else(Vec::new, sites);
        avoids.sort_unstable();
        avoids.dedup();
        let is_last_try = setbacks.map_or(0, |setbacks| setbacks.failures) >= spec.retries;
        Self {
            is_isolated: care.is_patient() && known.is_some_and(is_suspect),
            need: Need { is_last_try, ..Need::of(spec).with_options(&task.options) },
            avoids,
            is_choosy: matches!(care, Care::Choosy(_)),
        }
    }

    /// Returns the same demand without a copy.
    pub(in crate::master) fn wish(&self) -> Wish<'_> {
        let Self { is_isolated, need, avoids, is_choosy } = self;
        Wish { need, time_limit: None, avoids, is_choosy: *is_choosy, is_isolated: *is_isolated }
    }
}

impl<'a> Wish<'a> {
    /// Returns the wish of a task without setbacks.
    pub(in crate::master) fn plain(need: &'a Need) -> Self {
        Self { need, time_limit: None, avoids: &[], is_choosy: false, is_isolated: false }
    }

    /// Returns true if both have the same job and the same choice of workers. Their needs are [alike](Need::is_like).
    pub(in crate::master) fn has_choice_of(&self, other: Wish<'_>, faults: &Faults) -> bool {
        self.need.job == other.need.job
            && (self.avoids, self.is_choosy, self.is_isolated) == (other.avoids, other.is_choosy, other.is_isolated)
            && faults.blamed(self.need) == faults.blamed(other.need)
    }
}

impl Care {
    /// Returns the care for a task that has been ready since `since`.
    pub(super) fn of(setbacks: Option<&Setbacks>, since: ClusterTime, now: ClusterTime) -> Self {
        let Some(setbacks) = setbacks else { return Self::Nothing };
        let span = TIMEOUT + trial(Some(setbacks));
        if is_suspect(setbacks) {
            return match since + span {
                until if now < until => Self::Choosy(until),
                until if now < until + span => Self::Alone(until + span),
                _ => Self::Hasty,
            };
        }
        // A single death of a worker says little, and the restarted node has room. So such a task does not wait for
        // another worker. Nor does one that has had its wait, and has failed twice at one site.
        let has_returned = setbacks.failures as usize > setbacks.failed_on.len();
        let until = if setbacks.failed_on.is_empty() || has_returned { since } else { since + TIMEOUT };
        if now < until { Self::Choosy(until) } else { Self::Hasty }
    }

    fn is_patient(self) -> bool {
        matches!(self, Self::Choosy(_) | Self::Alone(_))
    }
}

/// Returns true if so many workers have died under a task that one more could be its end. It may be the cause, or have run beside the cause.
pub(in crate::master) fn is_suspect(setbacks: &Setbacks) -> bool {
    setbacks.deaths + 1 >= MAX_DEATHS && !is_on(Bug::SuspectsRunTogether)
}

/// The time after which an attempt is hardly the cause if its worker dies: it has run for longer than the attempts before it.
pub(in crate::master) fn trial(setbacks: Option<&Setbacks>) -> Duration {
    SETTLED + setbacks.map_or(Duration::ZERO, |setbacks| 2 * setbacks.longest)
}

pub(super) fn rank(task: &LiveTask, care: Care) -> Rank {
    let isolated = task.setbacks.as_ref().filter(|setbacks| care.is_patient() && is_suspect(setbacks));
    let ran_ms = isolated.map_or(0, |setbacks| u64::try_from(setbacks.longest.as_millis()).unwrap_or(u64::MAX));
    (Reverse(task.spec.priority), ran_ms, task.id)
}

/// The time that a task waits for a worker on which it has not failed, or which it has for itself, while another one
/// has room.
pub(in crate::master) const TIMEOUT: Duration = Duration::from_secs(30);

/// The time after which an attempt that never lost a worker is hardly the cause of its worker's death.
pub(in crate::master) const SETTLED: Duration = Duration::from_secs(1);
