//! The cluster versions up to the floor. Their comments list the features that each one has introduced, and `rules`
//! lists what each one has changed.

use crate::version::Version;

impl Version {
    /// The version of release 0.1.0.
    pub const FIRST: Self = Self(1);

    /// The first version in which the backlog of tasks may take most of the quota, and operators can set the quota,
    /// remove waiting tasks together, replay and remove dead ones, make backups, create tokens for clients, and admit
    /// workers with join tokens. Tasks can wait for a time, for other tasks or for a limit, and schedules submit them.
    /// Attempts have undo records. Kinds of task can be paused, and workers drained. Tasks have tenants, which take
    /// turns. Ended tasks and the idempotency keys of counters leave space for other data.
    pub const V3: Self = Self(3);

    /// The first version in which each entry has the date, and the state decides about the dates of schedules. Permits
    /// wait until an attempt has stopped, tenants take turns under a limit, and checkpoints are checked by their
    /// fencing token. External workers have sessions of their own, and tasks have typed options.
    pub const V4: Self = Self(4);

    /// The first version in which the tree takes large transactions, values and sessions. Tasks keep the state of their
    /// trace, and all nodes know the home directories of commands.
    pub const V5: Self = Self(5);

    /// The first version with shards, singletons and durable actors.
    pub const V6: Self = Self(6);

    /// The first version in which schedules remember their last skip, and clients can list counters and ask for work
    /// that may be stuck (`Query::Survey`).
    pub const V7: Self = Self(7);

    /// The first version in which a restore or a recovery holds back the tasks that run at most once. Attempts report
    /// their waits and warnings, and revoked shards have a time. Records that later releases may extend have numbered
    /// fields. Actors have holdovers, answers, rejections and policies for retries, and a replayed message keeps its
    /// id.
    pub const V8: Self = Self(8);

    /// The first version in which a replay keeps the decisions of its original, a task whose steps were undone does not
    /// pass their idempotency keys on to a later task, and a restore holds back the irreversible parts of workflows.
    /// Workflows have several concurrent waits, queued signals, restarts and remedies.
    pub const V9: Self = Self(9);

    /// The first version in which finished tasks move to the archive. Steps end in a stored order, signals start
    /// tasks, and a replay keeps the steps before the first undone one.
    pub const V10: Self = Self(10);

    /// The first version in which an attempt that was lost with a disconnected worker does not count against its task.
    /// Waits can give their signals back, and a replay continues the children of its original. The holder of a shard
    /// can take further fencing tokens under its grant.
    pub const V11: Self = Self(11);
}

impl Default for Version {
    /// Returns the version with which every log begins.
    fn default() -> Self {
        Self::FIRST
    }
}
