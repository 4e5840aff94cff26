//! Cluster versions: which forms of commands, log entries and snapshots a cluster uses.
//!
//! The nodes of a cluster may run different builds while they are upgraded one by one. The replicated state holds the
//! version of the cluster. It rises by one when every node *speaks* the next version, which means that its build
//! supports it. Until then, each node writes and sends only encodings that the oldest build understands.
//!
//! The comments on the versions below only list the features that each one has introduced. The modules of these
//! features explain them.
//!
//! # Invariants
//!
//! * No form is used before the cluster has reached its version ([`Command::since`], V2 in `docs/internals/rules.md`).
//! * A version never falls (V1). A build whose newest version is lower refuses the log, and names both versions (V4).
//! * A node whose build does not support the cluster's version gets no session, and no copy of the log (V3).

use serde::{Deserialize, Serialize};

use crate::numbered::Numbered as _;
use crate::wire;
use crate::{
    AttemptReport, Command, MasterCommand, Operation, Outcome, Query, ScheduleOperation, ShardAction, ShardOperation,
    TaskPart, TaskSpec,
};

/// The version of a cluster, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u16);

impl Version {
    /// The version of release 0.1.0.
    pub const FIRST: Self = Self(1);

    /// The first version in which the backlog of tasks may take most of the quota, and operators can set the quota,
    /// remove waiting tasks together, replay and remove dead ones, make backups, create tokens for clients, and admit
    /// workers with join tokens. Tasks can wait for a time, for other tasks or for a limit, and schedules submit them.
    /// Attempts have undo records. Kinds of task can be paused, and workers drained. Tasks have tenants, which take
    /// turns. Ended tasks and the idempotency keys of counters leave space for other data.
    pub const V3: Self = Self(3);

    /// The first version in which keys can be used as a ZooKeeper-style tree.
    pub const TREE: Self = Self(3);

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

    /// The version of release 0.12.0.
    pub const V12: Self = Self(12);

    /// The version of the previous release, and the lowest at which a cluster serves requests. A cluster below it only
    /// replays its log and rises.
    pub const FLOOR: Self = Self(11);

    /// The newest version that this build speaks.
    pub const NEWEST: Self = Self::V12;

    /// Returns the next version.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the size of the largest command in this version, in bytes. The tree has
    /// [its own limits](crate::bounds::TreeLimits).
    #[must_use]
    pub fn max_command(self) -> usize {
        if self == Self::FIRST { wire::MAX_VALUE + 64 * 1024 } else { wire::MAX_COMMAND }
    }
}

impl Default for Version {
    fn default() -> Self {
        Self::FIRST
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl Command {
    /// Returns the first cluster version in which this command may be in the log.
    #[must_use]
    pub fn since(&self) -> Version {
        match self {
            Self::Raise { version } => *version,
            Self::Client { operation, .. } => operation.since(),
            Self::Date(_)
            | Self::Ticks(_)
            | Self::Master(MasterCommand::Stopped { .. } | MasterCommand::OpenOutside { .. }) => Version::V4,
            Self::Master(MasterCommand::Finish { outcome: Outcome::Suspended(suspension), .. }) => suspension.since(),
            Self::Master(MasterCommand::AssignGpus { .. } | MasterCommand::PassOver { .. }) => Version::V9,
            Self::Archive(_)
            | Self::Master(MasterCommand::Finish {
                outcome: Outcome::Declined { .. } | Outcome::Faulted { .. }, ..
            }) => Version::V10,
            Self::Master(MasterCommand::Excuse { .. }) => Version::V11,
            Self::RegisterWorker { .. } => Version::V3,
            Self::Register { .. } | Self::Renew { .. } | Self::Heard { .. } | Self::Expire { .. } | Self::Master(_) => {
                Version::FIRST
            }
        }
    }
}

impl Operation {
    /// Returns the first cluster version that has this operation.
    #[must_use]
    pub fn since(&self) -> Version {
        match self {
            Self::DecideHeld(..)
            | Self::Acknowledge(_)
            | Self::DeclareDefaults(..)
            | Self::Report {
                report:
                    AttemptReport::Awaits(_)
                    | AttemptReport::Warning(_)
                    | AttemptReport::Output(_)
                    | AttemptReport::RetryAfter(_),
                ..
            } => Version::V8,
            Self::Replay(replay) => replay.fields_since().max(Version::V9),
            Self::Erase(_) | Self::SetPrefixQuota { .. } | Self::Remedy { .. } => Version::V9,
            Self::RemoveArchived(_) | Self::SignalWithStart(_) | Self::Announce(_) => Version::V10,
            Self::Idempotent(request) => request.fields_since().max(Version::V11),
            Self::Withdraw { .. } => Version::V11,
            Self::Job(_, action) => action.since(),
            Self::Step { action, .. } => action.since(),
            Self::AddUndo { by, .. } => by.options.fields_since().max(Version::V8),
            Self::Schedule(ScheduleOperation::Replace { schedule, .. }) => schedule.fields_since().max(Version::V9),
            Self::Schedule(ScheduleOperation::Define { schedule, .. }) => {
                let tasks = schedule.on_failure.iter().map(|hook| &hook.task).chain([&schedule.task]);
                tasks.map(|task| task.options.fields_since()).fold(schedule.fields_since().max(Version::V8), Ord::max)
            }
            Self::Shards(ShardOperation { action: ShardAction::NextToken(_), .. }) => Version::V11,
            Self::Shards(_) => Version::V6,
            Self::Actors(operation) => operation.since(),
            Self::SubmitWith { options, .. } => options.values().map(|it| it.since()).fold(Version::V4, Ord::max),
            Self::Report { .. } | Self::RemoveEnded(_) => Version::V4,
            Self::Purge(_)
            | Self::SetQuota(_)
            | Self::CreateJoinToken(_)
            | Self::Join(_)
            | Self::Token(_)
            | Self::ForgetTasks(_)
            | Self::SubmitPlanned { .. }
            | Self::SetDate(_)
            | Self::Schedule(_)
            | Self::Undo { .. }
            | Self::Limit(_)
            | Self::Pause(_) => Version::V3,
            // A node of an earlier release would close the link that brings it a larger message.
            Self::Tree(operation) if operation.size() > wire::MAX_COMMAND => Version::V5,
            Self::Tree(_) => Version::TREE,
            // An older master would look for a worker with the label that stores the tenant or the trace.
            Self::Submit(tasks) if tasks.iter().any(TaskSpec::has_encoded_labels) => Version::V3,
            Self::Submit(_)
            | Self::Cancel { .. }
            | Self::Put(_)
            | Self::Delete(_)
            | Self::Transact(_)
            | Self::Close
            | Self::OpenSession(_)
            | Self::EndSession { .. }
            | Self::Right(_)
            | Self::Counter(_)
            | Self::Roster(_) => Version::FIRST,
        }
    }
}

impl Query {
    /// Returns the first cluster version in which every node answers this query.
    #[must_use]
    pub fn since(&self) -> Version {
        match self {
            Self::TaskOutcome { .. } => Version::V11,
            Self::TaskHistory(search) => search.fields_since().max(Version::V8),
            Self::Archive
            | Self::ArchiveFile { .. }
            | Self::Uploads(_)
            | Self::NewSteps(..)
            | Self::UndeliveredSignals { .. } => Version::V10,
            Self::SearchTasks { search, .. } => search.fields_since().max(Version::V9),
            Self::NewestWithKey(_)
            | Self::Details(_, TaskPart::Row)
            | Self::FailedTask { .. }
            | Self::FailedHooks { .. }
            | Self::Waits(_)
            | Self::Erasures { .. }
            | Self::PrefixQuotas
            | Self::LaterDemands { .. } => Version::V9,
            Self::Held(_)
            | Self::Capacities
            | Self::UsedResources { .. }
            | Self::ResourceDemands { .. }
            | Self::Jobs(_)
            | Self::Steps(_)
            | Self::Totals
            | Self::BareNodes
            | Self::VoterNodes
            | Self::Offering(_)
            | Self::ScheduleRuns { .. }
            | Self::TaskWithKey(_)
            | Self::Stalls { .. }
            | Self::Details(..)
            | Self::ScheduleDetails(_) => Version::V8,
            Self::Counters { .. } | Self::Survey { .. } => Version::V7,
            Self::Shards(_) | Self::Actors(_) | Self::Version => Version::V6,
            Self::Calendar
            | Self::Skips(_)
            | Self::Unmet(_)
            | Self::Stopping(_)
            | Self::Runners(_)
            | Self::OutsideWorkers { .. }
            | Self::OutsideAttempts(_)
            | Self::Checkpoint(_)
            | Self::Progress(_) => Version::V4,
            Self::Path(_) => Version::TREE,
            Self::FindTasks { .. }
            | Self::Room
            | Self::Freeze { .. }
            | Self::FrozenChunk { .. }
            | Self::Workers
            | Self::Tokens { .. }
            | Self::Describe { .. }
            | Self::Plan(_)
            | Self::Schedules { .. }
            | Self::Schedule(_)
            | Self::Agenda
            | Self::Limits { .. }
            | Self::Limit(_)
            | Self::LimitWait(_)
            | Self::Kinds { .. }
            | Self::Pauses
            | Self::Events(_)
            | Self::Waiters(_) => Version::V3,
            Self::Task(_)
            | Self::Await(_)
            | Self::Tasks { .. }
            | Self::Get(_)
            | Self::List(_)
            | Self::Watch(_)
            | Self::Nodes
            | Self::Sessions { .. }
            | Self::Summary
            | Self::Right { .. }
            | Self::AwaitRight { .. }
            | Self::AwaitClaim { .. }
            | Self::AwaitEnd { .. }
            | Self::Counter(_)
            | Self::Roster
            | Self::Rights { .. }
            | Self::AwaitNodes { .. }
            | Self::NewestTasks { .. }
            | Self::Claim { .. }
            | Self::Cancelled => Version::FIRST,
        }
    }
}

/// The build of a node, as the node announces it in its offer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Build {
    /// The newest cluster version that the node speaks.
    pub speaks: Version,
    /// The release, for example `0.2.0`.
    pub release: String,
}
