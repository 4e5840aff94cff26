//! Task classes: ready tasks that the scheduler can treat alike.
//!
//! The master may have very many ready tasks, and cannot search a worker for each of them separately. So `LiveTasks`
//! queues them by class.
//!
//! The class of a task consists of its requirements and of the sites that it avoids because of its failure history. For
//! example, 1,000 new tasks of one kind form one class. If one of them fails on a worker, its retry forms a second
//! class, which avoids that worker.
//!
//! A **suspect** is a task under which so many workers have died that it may be the cause. Suspects have classes of
//! their own, because they are placed in isolation. The first part of such a run is the suspect's **trial**: if the
//! worker dies during it, the suspect is blamed. A **site** is a worker, or some of its GPUs. A **decline** is the
//! record that a worker has returned the task without a failure, for example because its code cannot read the input.
//!
//! A task's `Avoidance` weakens as it waits, so that it does not wait forever, and its class changes with it. An
//! ordinary retry goes from `Required` to `Preferred`. A suspect goes from `Required` through `Isolated` to
//! `Preferred`, and needs isolation in the first two stages. `Avoidance::of` computes the stage, and `TaskClass::of`
//! the resulting class.

use std::cmp::Reverse;
use std::time::Duration;

use crate::master::faults::Faults;
use crate::mutants::{Bug, is_on};
use crate::sorting::CollectTree as _;
use crate::types::{ClusterTime, TaskId};
use tenure_state::bounds::MAX_DEATHS;
use tenure_state::{FailureHistory, LiveTask, Requirements, Site};

/// The class of a task: its requirements, and the sites that it avoids.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::master) struct TaskClass {
    /// True for a suspect that waits for a worker on which nothing else begins. It is the first field, so that these
    /// task classes come last.
    pub(in crate::master) is_isolated: bool,
    pub(super) requirements: Requirements,
    /// The result of [`avoided_sites`].
    avoids: Vec<Site>,
    /// True if the task waits for a worker that it does not avoid.
    must_avoid: bool,
}

/// A borrowed [`TaskClass`].
#[derive(Clone, Copy, Debug)]
pub(in crate::master) struct TaskClassRef<'a> {
    pub(in crate::master) requirements: &'a Requirements,
    /// The [time limit](Requirements::time_limit) of the task that is being placed. It can differ within a class.
    pub(in crate::master) time_limit: Option<Duration>,
    pub(in crate::master) avoids: &'a [Site],
    pub(in crate::master) must_avoid: bool,
    pub(in crate::master) is_isolated: bool,
}

/// The strictness with which a task avoids the sites in its failure history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::master) enum Avoidance {
    /// No effect: the task has no failure history, or there are too many task classes.
    Off,
    /// Until this time, the task waits for a worker that it does not avoid.
    Required(ClusterTime),
    /// Until this time, a suspect waits for any worker on which nothing else begins.
    Isolated(ClusterTime),
    /// The task prefers a worker that it does not avoid, but does not wait for it.
    Preferred,
}

/// The order of the ready tasks with one task class: highest priority first, then oldest first. The middle field is
/// zero except for isolated tasks, where it is the time in milliseconds that they ran before their worker died. A task
/// that kills its worker mostly does so soon, so the most likely cause is tried first.
pub(in crate::master) type TaskRank = (Reverse<i32>, u64, TaskId);

impl TaskClass {
    /// Returns the task class of a task without a failure history. It sorts first among the classes with these
    /// requirements.
    pub(super) fn plain(requirements: Requirements) -> Self {
        Self { is_isolated: false, requirements, avoids: Vec::new(), must_avoid: false }
    }

    /// Returns the class of a task. With `Avoidance::Off`, the task avoids no sites and is not isolated.
    pub(super) fn of(task: &LiveTask, avoidance: Avoidance) -> Self {
        let (failure_history, spec) = (task.failure_history.as_deref(), &task.spec);
        let heeded_history = failure_history.filter(|_| avoidance != Avoidance::Off);
        let avoids = heeded_history.map_or_else(Vec::new, avoided_sites);
        // A task whose next failure would be final does not go to a worker that may be faulty.
        let is_last_try = failure_history.map_or(0, |failure_history| failure_history.failures) >= spec.retries;
        // There are two kinds of decline. A worker that could run the task is only avoided (above). A worker that
        // cannot run it is excluded by the requirements, whatever the avoidance.
        let declines = failure_history.iter().flat_map(|it| &it.declines);
        let declined_by = declines.filter(|it| !it.could_run).map(|it| it.session).collect_tree();
        Self {
            is_isolated: avoidance.waits_for_worker() && heeded_history.is_some_and(is_suspect),
            requirements: Requirements {
                is_last_try,
                declined_by,
                ..Requirements::of(spec).with_options(&task.options)
            },
            avoids,
            must_avoid: matches!(avoidance, Avoidance::Required(_)),
        }
    }

    /// Borrows this class.
    pub(in crate::master) fn to_ref(&self) -> TaskClassRef<'_> {
        let Self { is_isolated, requirements, avoids, must_avoid } = self;
        TaskClassRef { requirements, time_limit: None, avoids, must_avoid: *must_avoid, is_isolated: *is_isolated }
    }
}

impl<'a> TaskClassRef<'a> {
    /// Returns the task class of a task without a failure history.
    pub(in crate::master) fn plain(requirements: &'a Requirements) -> Self {
        Self { requirements, time_limit: None, avoids: &[], must_avoid: false, is_isolated: false }
    }

    /// Returns true if one search for a worker can serve both classes: they have the same job, avoid the same sites in
    /// the same way, and the same recorded faults apply to them. Their requirements must be
    /// [alike](Requirements::is_like).
    pub(in crate::master) fn shares_search_with(&self, other: TaskClassRef<'_>, faults: &Faults) -> bool {
        self.requirements.job == other.requirements.job
            && (self.avoids, self.must_avoid, self.is_isolated) == (other.avoids, other.must_avoid, other.is_isolated)
            && faults.blamed(self.requirements) == faults.blamed(other.requirements)
    }
}

impl Avoidance {
    /// Returns the avoidance for a task that has been ready since `since`.
    pub(super) fn of(failure_history: Option<&FailureHistory>, since: ClusterTime, now: ClusterTime) -> Self {
        let Some(failure_history) = failure_history else { return Self::Off };
        let max_wait = TIMEOUT + trial(Some(failure_history));
        if is_suspect(failure_history) {
            // For `max_wait`, a suspect waits for a worker on which nothing else begins, and which it does not avoid.
            // For the same time again, it also accepts such a worker that it avoids. After that, it stops waiting.
            return match since + max_wait {
                until if now < until => Self::Required(until),
                until if now < until + max_wait => Self::Isolated(until + max_wait),
                _ => Self::Preferred,
            };
        }
        // A single death of a worker says little, and the restarted node has free slots, so such a task does not wait
        // for another worker. Neither does a task that has failed twice at one site, because it has already waited
        // once. `failed_on` lists each site only once, so more failures than sites show that a site was repeated.
        let has_failed_twice_at_one_site = failure_history.failures as usize > failure_history.failed_on.len();
        let until =
            if failure_history.failed_on.is_empty() || has_failed_twice_at_one_site { since } else { since + TIMEOUT };
        if now < until { Self::Required(until) } else { Self::Preferred }
    }

    fn waits_for_worker(self) -> bool {
        matches!(self, Self::Required(_) | Self::Isolated(_))
    }
}

/// Returns the sorted sites that a task avoids: the workers that have paused it, or have declined it although they
/// could run it, the sites at which it has failed, and the workers that were lost while it ran there.
///
/// Directly after a pause, it avoids only the first group. The only worker with matching code may be one at which the
/// task has failed, and that worker must rank above the workers that pause the task.
fn avoided_sites(failure_history: &FailureHistory) -> Vec<Site> {
    // A pause is recorded as a decline with `could_run`, so this finds the whole first group. `was_suspended` is true
    // if the task's last attempt was suspended, as by a pause.
    let passed_on = failure_history.declines.iter().filter(|decline| decline.could_run);
    let mut sites: Vec<Site> = passed_on.map(|decline| Site::from(decline.worker)).collect();
    if sites.is_empty() || !failure_history.was_suspended {
        sites.extend(failure_history.lost_on.iter().copied().map(Site::from));
        sites.extend_from_slice(&failure_history.failed_on);
    }
    sites.sort_unstable();
    sites.dedup();
    sites
}

/// Returns true if so many workers have died while running a task that one more death could fail it. The task may be
/// the cause, or may only have run beside the cause.
pub(in crate::master) fn is_suspect(failure_history: &FailureHistory) -> bool {
    failure_history.deaths + 1 >= MAX_DEATHS && !is_on(Bug::SuspectsRunTogether)
}

/// Returns the length of a trial. An attempt that has run for this long is unlikely to be the cause if its worker dies,
/// because it has outlasted the task's earlier attempts. `longest` is the longest time that one of them ran before it
/// was lost with its worker.
pub(in crate::master) fn trial(failure_history: Option<&FailureHistory>) -> Duration {
    SETTLED + failure_history.map_or(Duration::ZERO, |failure_history| 2 * failure_history.longest)
}

/// Returns the position of a ready task among the tasks of its class.
pub(super) fn rank(task: &LiveTask, avoidance: Avoidance) -> TaskRank {
    let history_if_isolated = task
        .failure_history
        .as_ref()
        .filter(|failure_history| avoidance.waits_for_worker() && is_suspect(failure_history));
    let ran_ms = history_if_isolated
        .map_or(0, |failure_history| u64::try_from(failure_history.longest.as_millis()).unwrap_or(u64::MAX));
    (Reverse(task.spec.priority), ran_ms, task.id)
}

/// The time for which a task waits for a worker on which it has not failed, or on which it can run in isolation,
/// although another worker has a free slot.
pub(in crate::master) const TIMEOUT: Duration = Duration::from_secs(30);

/// The shortest trial. If a task has never lost a worker, an attempt that has run for this long is unlikely to be the
/// cause of its worker's death.
pub(in crate::master) const SETTLED: Duration = Duration::from_secs(1);
