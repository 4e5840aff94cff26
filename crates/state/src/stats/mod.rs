//! Statistics of the whole state, which a node exports as metrics.
//!
//! Reading them takes the same time and memory, however many tasks, kinds and limits there are.

pub(super) mod capacity;
pub(super) mod outlook;
pub(super) mod stalls;

use super::{ActorKindView, KindView, LimitView, Room, SetLine, SetPurpose, SetRange, State, Summary};
use crate::archive::ArchiveStats;
use crate::types::{ClusterTime, TaskId};

/// Numbers of the whole state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateStats {
    /// The numbers of tasks, keys, coordination primitives and sessions.
    pub summary: Summary,
    /// Cancelled tasks whose records still exist. [`Summary::failed`] includes them.
    pub cancelled: u64,
    /// Tasks that sleep until a step has ended. [`Summary::pending`] includes them.
    pub asleep: u64,
    /// Attempts that were suspended. [`Summary::attempts`] includes them.
    pub suspensions: u64,
    /// The sizes of the backlog and of all data, with their limits.
    pub room: Room,
    /// The first [`StateStats::KINDS_MAX`] kinds of task, by name.
    pub kinds: Vec<KindView>,
    /// The first [`StateStats::LIMITS_MAX`] limits, by name.
    pub limits: Vec<LimitView>,
    /// The first [`StateStats::KINDS_MAX`] kinds of durable actor, by name.
    pub actors: Vec<ActorKindView>,
    /// The first singletons, by name, with the same limit.
    pub singletons: Vec<ActorKindView>,
    /// The first sets of shards that applications have defined, by name, with the same limit.
    pub shards: Vec<SetLine>,
    /// The size and the condition of the archive.
    pub archive: ArchiveStats,
}

impl StateStats {
    /// The number of kinds that are listed.
    pub const KINDS_MAX: u32 = 50;

    /// The number of limits that are listed.
    pub const LIMITS_MAX: u32 = 50;
}

impl State {
    /// Returns the numbers that operators watch.
    #[must_use]
    pub fn stats(&self) -> StateStats {
        let first = |purpose| SetRange::new(purpose, "", StateStats::KINDS_MAX);
        StateStats {
            summary: self.summary(),
            cancelled: self.tasks.cancelled(),
            asleep: self.tasks.asleep(),
            suspensions: self.tasks.suspensions(),
            room: self.room(),
            kinds: self.tasks.kinds(&self.pauses, None, StateStats::KINDS_MAX),
            limits: self.tasks.limits(None, StateStats::LIMITS_MAX, self.time),
            actors: self.actor_kinds(&first(SetPurpose::Actors)),
            singletons: self.actor_kinds(&first(SetPurpose::Singleton)),
            shards: self.rights.shards.lines(&first(SetPurpose::Application)),
            archive: self.archive_stats(),
        }
    }

    /// Returns the quota and the limit of the backlog, and how much of them is taken.
    pub(super) fn room(&self) -> Room {
        Room {
            quota: self.quota,
            taken: self.bytes(),
            backlog: self.tasks.backlog(),
            backlog_limit: self.tasks.backlog_limit(self.quota),
        }
    }

    /// Returns the time at which a task was submitted, if its record exists.
    #[doc(hidden)]
    pub fn submitted_at(&self, task: TaskId) -> Option<ClusterTime> {
        self.tasks.submitted_at(task)
    }
}
