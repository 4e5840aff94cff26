//! Cluster versions: which forms of commands, log entries and snapshots a cluster uses.
//!
//! The nodes of a cluster may run different builds while they are upgraded one by one. The replicated state holds the
//! version of the cluster. It rises by one when every node *speaks* the next version, which means that its build
//! supports it. Until then, each node writes and sends only encodings that the oldest build understands.
//!
//! The versions up to the [floor](Version::FLOOR) are in `migration`. The functions `since` return the floor for each
//! of their forms. They name every variant, so that a new one must choose its version.
//!
//! # Invariants
//!
//! * No form is used before the cluster has reached its version ([`Command::since`], V2 in `docs/internals/rules.md`).
//! * A version never falls (V1). A build whose newest version is lower refuses the log, and names both versions (V4).
//! * A node whose build does not support the cluster's version gets no session, and no copy of the log (V3).

use serde::{Deserialize, Serialize};

use crate::access::ClientRole;
use crate::numbered::Numbered as _;
use crate::{
    ActorAction, ActorOperation, Command, IdempotentWrite, KeyOperation, Operation, Query, ScheduleOperation,
    ShardAction, ShardOperation, ShardQuery, TokenOperation, Transaction,
};

/// The version of a cluster, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u16);

impl Version {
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
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl Command {
    /// Returns the first cluster version in which this command may be proposed.
    #[must_use]
    pub fn since(&self) -> Version {
        match self {
            Self::Raise { version } => *version,
            Self::Client { operation, .. } => operation.since(),
            Self::LocalTicks(..) => Version::V12,
            Self::Register { .. }
            | Self::Renew { .. }
            | Self::Heard { .. }
            | Self::Expire { .. }
            | Self::Master(..)
            | Self::RegisterWorker { .. }
            | Self::Date(..)
            | Self::Ticks(..)
            | Self::Archive(..) => Version::FLOOR,
        }
    }
}

impl Operation {
    /// Returns the first cluster version that accepts this operation.
    #[must_use]
    pub fn since(&self) -> Version {
        let hooks = self.hooks_of_tasks();
        let tasks = self.definitions().into_iter().chain(hooks.iter().map(|hook| &hook.task));
        let own = match self {
            Self::DeclareDefaults(_, defaults) => {
                defaults.values().map(|choices| choices.fields_since()).fold(Version::FLOOR, Ord::max)
            }
            Self::OpenSessionFor(..) | Self::Tree(crate::TreeOperation::ConnectFor(..)) => Version::V12,
            Self::Token(TokenOperation::Create(token)) if token.access.role == ClientRole::Backup => Version::V12,
            Self::Replay(replay) => replay.fields_since(),
            Self::Idempotent(request) => match &request.write {
                IdempotentWrite::Transact(transaction) => request.fields_since().max(transaction.since()),
                IdempotentWrite::Put(_) | IdempotentWrite::Delete(_) | IdempotentWrite::Right(_) => {
                    request.fields_since()
                }
            },
            Self::Transact(transaction) => transaction.since(),
            Self::Schedule(ScheduleOperation::IfEdition { .. } | ScheduleOperation::ResumeLocal { .. })
            | Self::Actors(ActorOperation { action: ActorAction::RemoveEdition { .. }, .. }) => Version::V12,
            Self::Shards(ShardOperation { action: ShardAction::HandOver(_), .. }) => Version::V12,
            Self::Actors(ActorOperation { action: ActorAction::NoteMismatch(_), .. }) => Version::V12,
            Self::Shards(crate::ShardOperation { action: crate::ShardAction::Cordon, .. }) => Version::V12,
            Self::Actors(ActorOperation { action: ActorAction::Report { reports, .. }, .. })
                if reports.iter().any(crate::HostReport::tells_of_move) =>
            {
                Version::V12
            }
            Self::Job(_, action) => action.since(),
            Self::Schedule(
                ScheduleOperation::Define { schedule, .. } | ScheduleOperation::Replace { schedule, .. },
            ) => schedule.fields_since(),
            Self::SubmitWith { options, .. } => options.values().map(|it| it.since()).fold(Version::FLOOR, Ord::max),
            Self::Submit(..)
            | Self::Cancel { .. }
            | Self::Put(..)
            | Self::Delete(..)
            | Self::Close
            | Self::OpenSession(..)
            | Self::EndSession { .. }
            | Self::Right(..)
            | Self::Counter(..)
            | Self::Roster(..)
            | Self::Purge(..)
            | Self::SetQuota(..)
            | Self::CreateJoinToken(..)
            | Self::Join(..)
            | Self::Token(..)
            | Self::ForgetTasks(..)
            | Self::SubmitPlanned { .. }
            | Self::SetDate(..)
            | Self::Schedule(..)
            | Self::Undo { .. }
            | Self::Limit(..)
            | Self::Pause(..)
            | Self::Tree(..)
            | Self::Report { .. }
            | Self::RemoveEnded(..)
            | Self::Shards(..)
            | Self::Actors(..)
            | Self::DecideHeld(..)
            | Self::Acknowledge(..)
            | Self::Erase(..)
            | Self::Remedy { .. }
            | Self::SetPrefixQuota { .. }
            | Self::RemoveArchived(..)
            | Self::SignalWithStart(..)
            | Self::Step { .. }
            | Self::AddUndo { .. }
            | Self::Announce(..)
            | Self::Withdraw { .. } => Version::FLOOR,
        };
        tasks.map(|task| task.options.fields_since()).fold(own, Ord::max)
    }
}

impl Transaction {
    /// Returns the first cluster version that accepts this transaction.
    fn since(&self) -> Version {
        let since = |operation: &KeyOperation| match operation {
            KeyOperation::Get(_) | KeyOperation::Put(_) | KeyOperation::Delete(_) => Version::FLOOR,
            KeyOperation::Update(_) => Version::V12,
        };
        self.then.iter().chain(&self.or_else).map(since).fold(Version::FLOOR, Ord::max)
    }
}

impl Query {
    /// Returns the first cluster version in which every node answers this query.
    #[must_use]
    pub fn since(&self) -> Version {
        match self {
            Self::Shards(ShardQuery::Grants { .. }) => Version::V12,
            Self::Actors(crate::ActorQuery::SingletonReply(..)) => Version::V12,
            Self::TaskHistory(search) => search.fields_since(),
            Self::SearchTasks { search, .. } => search.fields_since(),
            Self::Processes(..) => Version::V12,
            Self::Task(..)
            | Self::Await(..)
            | Self::Tasks { .. }
            | Self::Get(..)
            | Self::List(..)
            | Self::Watch(..)
            | Self::Nodes
            | Self::Sessions { .. }
            | Self::Summary
            | Self::Right { .. }
            | Self::AwaitRight { .. }
            | Self::AwaitClaim { .. }
            | Self::AwaitEnd { .. }
            | Self::Counter(..)
            | Self::Roster
            | Self::Rights { .. }
            | Self::AwaitNodes { .. }
            | Self::NewestTasks { .. }
            | Self::Claim { .. }
            | Self::Cancelled
            | Self::FindTasks { .. }
            | Self::Room
            | Self::Freeze { .. }
            | Self::FrozenChunk { .. }
            | Self::Workers
            | Self::Tokens { .. }
            | Self::Limits { .. }
            | Self::Limit(..)
            | Self::Kinds { .. }
            | Self::Pauses
            | Self::Events(..)
            | Self::Waiters(..)
            | Self::Path(..)
            | Self::Calendar
            | Self::Runners(..)
            | Self::OutsideWorkers { .. }
            | Self::OutsideAttempts(..)
            | Self::Checkpoint(..)
            | Self::Shards(..)
            | Self::Actors(..)
            | Self::Version
            | Self::Counters { .. }
            | Self::Survey { .. }
            | Self::Held(..)
            | Self::Capacities
            | Self::BareNodes
            | Self::Stalls { .. }
            | Self::Details(..)
            | Self::ScheduleDetails(..)
            | Self::VoterNodes
            | Self::Offering(..)
            | Self::ScheduleRuns { .. }
            | Self::Jobs(..)
            | Self::TaskWithKey(..)
            | Self::UsedResources { .. }
            | Self::ResourceDemands { .. }
            | Self::Steps(..)
            | Self::Totals
            | Self::NewestWithKey(..)
            | Self::FailedTask { .. }
            | Self::FailedHooks { .. }
            | Self::Waits(..)
            | Self::LaterDemands { .. }
            | Self::Erasures { .. }
            | Self::PrefixQuotas
            | Self::Archive
            | Self::ArchiveFile { .. }
            | Self::NewSteps(..)
            | Self::UndeliveredSignals { .. }
            | Self::Uploads(..)
            | Self::TaskOutcome { .. } => Version::FLOOR,
            Self::Retired1(never)
            | Self::Retired2(never)
            | Self::Retired3(never)
            | Self::Retired4(never)
            | Self::Retired5(never)
            | Self::Retired6(never)
            | Self::Retired7(never)
            | Self::Retired8(never)
            | Self::Retired9(never)
            | Self::Retired10(never) => match *never {},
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
