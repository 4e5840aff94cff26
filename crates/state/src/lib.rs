//! The replicated state: sessions, tasks, keys, coordination primitives, counters and actors, and the commands that
//! change them.
//!
//! Every replica applies the same commands in the same order and reaches the same state. The state holds everything
//! that is needed to judge a command, for example whether a fencing token is current and whether a request was executed
//! before. Time is the cluster time of the log. The master works on a copy of a part of the state, and updates it from
//! the changes that each command emits.
//!
//! Start at [`State::apply`] for commands, and at [`State::query`] for reads. Comments use a few short terms:
//!
//! * A *fence* is a fencing token, and a *kind* is a task type or an actor type.
//! * A *step* of the state is the application of one command (`Step`). The steps of workflows are unrelated.
//! * The name `right` means a coordination primitive, and the *tree* is the ZooKeeper-style view of the keys.
//! * An *image* is the state as it is written to a snapshot.
//! * The *weight* of a record is the size that it counts for in the quota, and `room` is the unused part of a quota.
//! * [`Command::Expire`] is proposed whenever a timer is due. It also continues all work that is too large for one
//!   command.
//!
//! This crate has no clock, socket, file or thread, and knows nothing of the machines in `protocol` that replicate it.
//!
//! The quota is shared by tasks and by the data *beside* tasks, such as keys and locks. `bytes` is the real size of
//! both. The size of a result is unknown when its task is accepted, so results may fill the quota. Keys and locks must
//! still be writable then. So their writes are checked against `charged_bytes`, in which the tasks count for at most
//! seven eighths of the space that the other data leaves free.
//!
//! # Invariants
//!
//! * State, answers and changes depend only on the commands and their times (I12 in `docs/internals/rules.md`).
//! * A command that changes the content takes at least one revision. A command that takes none has changed nothing.
//!   Every grant has its own revision (F5).
//! * Equal content has an equal digest. Each part stores its hash, counts and indexes beside its records and updates
//!   them together.
//! * `bounds` has a bound for everything that clients and nodes can make grow.

pub mod access;
mod actors;
mod answer;
mod apply;
mod base;
pub mod bounds;
mod calendar;
mod change;
mod clients;
mod command;
mod counters;
mod dates;
mod digest;
pub mod erasure;
pub mod events;
mod expiry_dates;
mod frozen;
mod idempotency;
mod image;
#[doc(hidden)]
pub mod inspection;
mod joins;
mod keys;
#[doc(hidden)]
pub mod migration;
mod nodes;
mod outside;
mod owners;
mod prefix_quotas;
mod query;
mod rights;
mod roster;
mod sessions;
mod stats;
mod succession;
mod table;
pub mod task_history;
mod tasks;
mod tokens;
mod tree;
mod upgrade;
pub mod waits;

/// The archive: finished tasks that have moved from memory to the disks of the nodes.
pub mod archive {
    pub use crate::tasks::archive::{
        ArchiveCommand, ArchiveMode, ArchiveRead, ArchiveSettings, ArchiveStats, Bundle, BundleFiles, Catalog,
        FileName, FilePart, Frame, Unavailable,
    };
}

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

pub use actors::result_size;
pub use actors::{
    ActorAction, ActorAnswer, ActorCounts, ActorFailure, ActorId, ActorKindView, ActorLine, ActorMessage,
    ActorOperation, ActorQuery, ActorRetry, ActorState, ActorView, AwaitedOutcome, DeadLetter, FAILED_START_KEEP,
    Fetch, HostReport, HostWork, Mail, MessageBatch, MessageOrigin, NewMessage, ReplyState, Sent, StateChange,
    StuckActor, StuckCause, TakenMessages, TurnEffect, TurnResult, Turns, Verdicts,
};
pub use answer::*;
use base::numbered;
pub use base::{configuration, profile, split_mix, text, types, version, wire};
#[doc(hidden)]
pub use base::{coverage, dice, forms, mutants, sorting};
pub use calendar::Calendar;
pub use change::*;
pub use command::*;
pub use counters::{Add, Counted, CounterOperation, MARK_KEEP};
pub use frozen::{Contents, FrozenId, FrozenState};
pub use idempotency::{IDEMPOTENCY_RETENTION, Idempotent, IdempotentWrite, MAX_IDEMPOTENCY_BYTES};
pub use image::{CHUNK_BYTES, ImageError, ImageRestorer, actors_in_chunk};
pub use joins::{Join, JoinedWorker, NewJoinToken, TOKEN_TTL_MAX, TOKEN_TTL_MIN, TokenHash, WorkerKey, WorkerList};
pub use migration::Offer;
pub use outside::{Outside, OutsideAttempts, OutsidePage, OutsideView, Program};
pub use owners::{About, ClientProcess, Host, OpenSession, SessionView};
pub use prefix_quotas::PrefixQuota;
pub use query::Query;
pub use rights::shards::{
    Holding, KindSettings, MISMATCH_KEEP, SetId, SetLine, SetPurpose, SetRange, ShardAction, ShardAnswer, ShardChange,
    ShardGrant, ShardMember, ShardOperation, ShardQuery, ShardSet, StuckShards, shard_of,
};
pub use rights::{
    Claim, ClaimState, Claimed, Grant, Holder, Item, Mode, RightChange, RightId, RightKind, RightLine, RightOperation,
    RightView,
};
pub use roster::epochs::{EPOCHS_MAX, EpochStart};
pub use roster::zones::majority_zone;
pub use roster::{MAX_EXCLUDED, MAX_VOTERS, Roster};
pub use stats::StateStats;
pub use stats::capacity::{Capacity, Resource};
pub use stats::outlook::{DueWork, Outlook};
pub use stats::stalls::Stalls;
pub use succession::InDoubt;
pub use tasks::definition::hook::{FailureNotice, Hook, PackedHook};
pub use tasks::features::effects::TaskEffect;
pub use tasks::features::effects::check_result;
pub use tasks::features::hooks::FailedHooks;
pub use tasks::features::jobs::{
    JobAction, JobAnswer, JobCounts, JobMembership, JobPace, JobQuery, JobRef, JobRetry, JobSetting, JobSettings,
    JobStop, JobTask, JobView, MemberFilter, MemberRange, MemberView, NewJob, Retried, SourceLine,
};
pub use tasks::features::pauses::{KindPause, PauseOperation, PauseView, Pauses};
pub use tasks::features::schedules::{
    DueDates, DueTicks, LocalTime, MAX_TICKS, Missed, NextDate, Overlap, PlannedTick, RunSummary, RunSurvey, Schedule,
    ScheduleDefinition, ScheduleDetails, ScheduleOperation, ScheduleOrder, ScheduleRange, ScheduleRuns, SkipReason,
    SkippingSchedule, Skips, Timing,
};
pub use tasks::features::uploads::{Announcement, Upload, UploadHash, UploadKey};
pub use tasks::features::workflows::{
    ChildKey, NewChildren, NewSteps, PausedTasks, Remedy, Restart, Resumed, SignalWithStart, StepAction, StepChildren,
    StepCursor, StepKind, StepOutcome, StepPage, StepPause, StepQuery, StepRecord, Suspension, UndeliveredSignals,
    UndoneStep, key_hash,
};
pub use tasks::views::survey::deadlocks::{Deadlock, DeadlockCause};
pub use tasks::views::survey::{Demand, ResourceDemands, Survey};
pub use tokens::{NewToken, TokenOperation, TokenView};
pub use tree::{
    AccessList, AccessRule, CONTAINER_GRACE, Caller, Connect, Connection, ImportedKey, Life, Network, PathEvent,
    PathView, Permissions, Principal, ReadPath, Stat, Stepped, Tree, TreeBatch, TreeChange, TreeFault, TreeImport,
    TreeOperation, TreeResult, TreeResults, TreeStep, is_name, is_own, is_path, parent_of,
};

use self::actors::Actors;
use self::bounds::{MAX_OWNED, Quota};
use self::clients::Clients;
use self::counters::Counters;
use self::digest::{Tag, fingerprint};
use self::idempotency::IdempotencyKeys;
use self::joins::Joins;
use self::keys::Keys;
pub use self::keys::{
    Changes, Condition, Delete, Expect, KeyChange, KeyEnd, KeyEvent, KeyOperation, KeyPage, KeyResult, List, Put,
    SEQUENCE_DIGITS, Transacted, Transaction, Update, Value, Watch,
};
use self::nodes::Nodes;
pub use self::nodes::defaults::KindDefaults;
use self::prefix_quotas::PrefixQuotas;
use self::rights::Rights;
use self::roster::epochs::Epochs;
use self::roster::former_voters::FormerVoters;
use self::tasks::Tasks;
use self::tasks::archive::Pressure;
pub use self::tasks::definition::changes::TaskChanges;
pub use self::tasks::definition::gpus::{GpuOffer, GpuSet};
pub use self::tasks::definition::header_bytes;
pub use self::tasks::definition::once_keys::replay_key;
pub use self::tasks::definition::parents::{Depth, KeeperRoom, Nesting, Parent};
pub use self::tasks::definition::policy::{AttemptPolicy, Jitter, PolicyChoices, Safeguards};
pub use self::tasks::definition::resources::Resources;
use self::tasks::features::schedules::Schedules;
pub use self::tasks::views::survey::later::{LaterDemand, LaterDemands};
pub use self::tasks::{AttemptLoss, Submission};
pub use self::tasks::{
    AttemptReport, Decline, Delivery, FailureCause, FailureHistory, HeldQuery, HeldVerdict, HistoryEvent, HistoryLine,
    KindView, Limit, LimitOperation, LimitView, LimitWait, Options, Outcome, PackedOptions, PlanView, Progress, Purge,
    QueuePosition, Rate, ReleaseCause, Replay, ReplayChoice, Replayed, Requirements, ReturnedTasks, Runner, Site,
    StoppingAttempt, Submitted, TaskDefinition, TaskDetails, TaskFacts, TaskFilter, TaskLimits, TaskOutcome, TaskPart,
    TaskPlan, TaskQueue, TaskRange, TaskSearch, TaskSpec, TaskStage, TaskState, TaskView, Ticket, WaitingTasks, When,
};
use self::tokens::Tokens;
use self::tree::Passwords;
use crate::mutants::{Bug, is_on};
use crate::task_history::{GapCause, HistoryPage};
use crate::types::{ClusterTime, Epoch, Fence, NodeId, Revision, Seq, SessionId, TaskId};
use crate::version::Version;

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    time: ClusterTime,
    calendar: Calendar,
    revision: Revision,
    clients: Clients,
    nodes: Nodes,
    tasks: Tasks,
    keys: Keys,
    rights: Rights,
    counters: Counters,
    roster: Roster,
    former_voters: FormerVoters,
    epochs: Epochs,
    version: Version,
    quota: Quota,
    prefix_quotas: PrefixQuotas,
    joins: Joins,
    tokens: Tokens,
    schedules: Schedules,
    pauses: Pauses,
    passwords: Passwords,
    actors: Actors,
    idempotency_keys: IdempotencyKeys,
    /// The expiry time that the master was told last. It can be computed from the other fields.
    next_expiry: Option<ClusterTime>,
}

/// The context in which one command is applied: the time of its entry, the revision counter and the emitted changes.
struct Step<'a> {
    time: ClusterTime,
    revision: &'a mut Revision,
    changes: &'a mut Vec<ClusterChange>,
}

impl State {
    /// Sets the voters of the genesis and the wanted number of voters, before any entry is applied.
    pub fn found(&mut self, voters: &[NodeId], target: u8) {
        self.roster.found(voters, target);
    }

    /// Returns the part of the state with which the master of this epoch begins.
    #[must_use]
    pub fn master_view(&self, epoch: Epoch) -> MasterView {
        MasterView {
            epoch,
            time: self.time,
            tasks: self.tasks.assigned(),
            returned: self.tasks.returned(),
            waiting: self.waiting_tasks(),
            stopping: self.tasks.all_stopping(),
            stopping_resources: self.tasks.stopping_resources().map(|(it, held)| (it.fence, held)).collect(),
            nodes: self.nodes.sessions().iter().map(|(id, session)| session.for_master(id)).collect(),
            next_expiry: self.next_expiry(),
        }
    }

    /// Answers a query from memory; see [`Self::archive_read`] for archived tasks. Queries that wait for a change are
    /// also answered immediately, because the caller does the waiting.
    #[must_use]
    pub fn query(&self, query: &Query) -> Answer {
        match query {
            Query::Task(id) | Query::Await(id) => match self.tasks.view(*id) {
                Some(view) => Answer::Task(Box::new(view)),
                None => Answer::Refused(Refused::NotFound),
            },
            Query::TaskOutcome { task, .. } => match self.tasks.outcome_of(*task) {
                Some(outcome) => Answer::TaskOutcome(Box::new(outcome)),
                None => Answer::Refused(Refused::NotFound),
            },
            Query::Tasks { after, limit } => Answer::Tasks(self.tasks.page(*after, *limit)),
            Query::NewestTasks { before, limit } => Answer::Tasks(self.tasks.newest(*before, *limit)),
            Query::Get(key) => {
                // The key in which old data has a checkpoint also reads the present one.
                let found = match migration::task_of_checkpoint(key) {
                    Some(task) => Ok(self.checkpoint(task)),
                    None => self.keys.read(key),
                };
                found.map_or_else(Answer::Refused, |found| Answer::Value { found, at: self.revision })
            }
            Query::Path(read) => self.tree().read(read),
            Query::List(list) => {
                let (entries, more) = self.keys.page(list);
                Answer::Keys(KeyPage { entries, more, at: self.revision })
            }
            Query::Watch(_) | Query::Events(_) => {
                Answer::Refused(Refused::Invalid("only a replica knows what changed".into()))
            }
            Query::Freeze { .. } | Query::FrozenChunk { .. } => {
                Answer::Refused(Refused::Invalid("only a replica freezes its state".into()))
            }
            // `OLDEST_NODE` is a special value of `AwaitNodes`, so that nodes of every release can decode it.
            Query::AwaitNodes { .. } if *query == Query::OLDEST_NODE => Answer::Nodes(self.oldest_node()),
            Query::Nodes | Query::AwaitNodes { .. } => Answer::Nodes(self.node_views()),
            Query::OutsideWorkers { after, limit } => Answer::OutsideWorkers(self.outside_page(*after, *limit)),
            Query::OutsideAttempts(worker) => Answer::OutsideAttempts(self.outside_attempts(*worker)),
            Query::Checkpoint(task) => Answer::Value { found: self.checkpoint(*task), at: self.revision },
            Query::Runners(task) => Answer::Runners(self.tasks.runners_of(*task)),
            Query::Sessions { after, limit } => {
                let owned = |session| (self.keys.owned_by(session), self.rights.owned_by(session));
                Answer::Sessions(self.clients.page(*after, *limit, self.time, owned))
            }
            Query::Processes(sessions) => {
                Answer::Processes(sessions.iter().map(|session| self.clients.process(*session).cloned()).collect())
            }
            Query::Summary => Answer::Summary(self.summary()),
            Query::Totals => Answer::Totals { summary: self.summary(), suspensions: self.tasks.suspensions() },
            Query::Cancelled => Answer::Count(self.tasks.cancelled()),
            Query::TaskWithKey(key) => self.tasks.find_by_key(key),
            Query::NewestWithKey(key) => self.tasks.find_newest_by_key(key),
            Query::FindTasks { filter, range, limit } => {
                self.tasks.find(&TaskSearch::new(filter.clone()), *range, *limit)
            }
            Query::SearchTasks { search, range, limit } => self.tasks.find(search, *range, *limit),
            Query::UsedResources { after } => Answer::UsedResources(self.tasks.used_resources(*after)),
            Query::LaterDemands { prefix } => Answer::LaterDemands(self.tasks.later_demands(prefix)),
            Query::ResourceDemands { prefix } => Answer::ResourceDemands(self.tasks.resource_demands(prefix)),
            Query::Capacities => Answer::Capacities(self.capacities()),
            Query::BareNodes => Answer::Nodes(self.bare_node_views()),
            Query::Offering(kind) => Answer::Nodes(self.offering(kind)),
            Query::VoterNodes => Answer::Nodes(self.voter_views()),
            Query::Room => Answer::Room(self.room()),
            Query::PrefixQuotas => Answer::PrefixQuotas(self.prefix_quota_views()),
            Query::Right { right, after } => Answer::Right(Box::new(self.rights.view(right, *after))),
            Query::Waiters(right) => Answer::Waiters(self.rights.waiters(right)),
            Query::Rights { after, limit } => Answer::Rights(self.rights.page(after.as_ref(), *limit)),
            Query::AwaitRight { right, .. } => Answer::Right(Box::new(self.rights.view(right, Fence(0)))),
            Query::Claim { right, claim } | Query::AwaitClaim { right, claim } => {
                Answer::Claim(self.rights.claim_state(right, *claim))
            }
            Query::AwaitEnd { claims, .. } if claims.len() > MAX_OWNED => {
                Answer::Refused(Refused::TooLarge { len: claims.len() as u64, limit: MAX_OWNED as u64 })
            }
            Query::AwaitEnd { session, claims } => Answer::Ended(self.rights.ended(*session, claims)),
            Query::Counter(counter) => Answer::Counted(self.counters.get(counter)),
            Query::Tokens { with } => Answer::Tokens(self.tokens.list(with.as_ref(), self.now())),
            Query::Roster => {
                Answer::Roster(Box::new(RosterView { roster: self.roster.clone(), ..RosterView::default() }))
            }
            Query::Workers => Answer::Workers(self.joins.views()),
            Query::Kinds { after, limit } => Answer::Kinds(self.tasks.kinds(&self.pauses, after.as_deref(), *limit)),
            Query::Pauses => Answer::Pauses(self.pauses.view()),
            Query::Limits { after, limit } => Answer::Limits(self.tasks.limits(after.as_deref(), *limit, self.time)),
            Query::Limit(name) => Answer::Limits(self.tasks.limit(name, self.time).into_iter().collect()),
            Query::Calendar => Answer::Calendar(Box::new(self.calendar.clone())),
            Query::Shards(query) => Answer::Shards(self.rights.shards.query(query)),
            Query::Actors(query) => Answer::Actors(self.query_actors(query)),
            Query::Counters { prefix, after, limit } => Answer::Counters(self.counters.page(prefix, after, *limit)),
            Query::ScheduleRuns { prefix } => Answer::ScheduleRuns(self.survey_runs(prefix)),
            Query::Survey { prefix } => Answer::Survey(self.survey(prefix)),
            Query::Stalls { prefix } => Answer::Stalls(Box::new(self.stalls(prefix))),
            Query::FailedTask { hook, part } => Answer::Details(vec![self.failed_task(*hook, *part)]),
            Query::FailedHooks { prefix } => Answer::FailedHooks(self.tasks.failed_hooks(prefix)),
            Query::Details(tasks, part) => Answer::Details(self.tasks.details(tasks, *part, self.time)),
            Query::ScheduleDetails(range) => Answer::ScheduleDetails(self.schedules.details(range)),
            Query::Jobs(query) => self.tasks.query_jobs(query).map_or_else(Answer::Refused, Answer::Jobs),
            Query::Steps(query) => self.tasks.query_steps(query).map_or_else(Answer::Refused, Answer::Steps),
            Query::NewSteps(query, known) => {
                self.tasks.query_new_steps(query, *known).map(Box::new).map_or_else(Answer::Refused, Answer::NewSteps)
            }
            Query::UndeliveredSignals { prefix } => {
                Answer::UndeliveredSignals(self.tasks.undelivered_signals(prefix, self.time))
            }
            Query::Waits(tasks) => Answer::Waits(self.waits(tasks)),
            Query::Held(query) => self.tasks.query_held(query),
            // The history and the files of the archive are outside the state, so the state itself has neither.
            Query::TaskHistory(_) => Answer::TaskHistory(Box::new(HistoryPage::missing(GapCause::Off))),
            Query::Erasures { after } => Answer::Erasures(Box::new(self.erasures(*after))),
            Query::Uploads(keys) => Answer::Uploads(self.tasks.find_uploads(keys)),
            Query::Version => Answer::Version(self.version),
            Query::Archive => Answer::Archive(Box::new(self.archive_stats())),
            Query::ArchiveFile { .. } => Answer::ArchiveFile(None),
            Query::Retired1(never)
            | Query::Retired2(never)
            | Query::Retired3(never)
            | Query::Retired4(never)
            | Query::Retired5(never)
            | Query::Retired6(never)
            | Query::Retired7(never)
            | Query::Retired8(never)
            | Query::Retired9(never)
            | Query::Retired10(never) => match *never {},
        }
    }

    /// Returns the roster: the nodes that should vote, and those that should not.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns the workers that have joined with a token. The copy is cheap.
    #[must_use]
    pub fn workers(&self) -> &Arc<WorkerList> {
        self.joins.list()
    }

    /// Returns true if this node has joined with a token. It then never gets a vote or the log.
    #[must_use]
    pub fn is_worker(&self, node: NodeId) -> bool {
        self.joins.has(node)
    }

    /// Returns the tasks that wait for their first attempt, together with what keeps the master from starting them: the
    /// paused kinds, the drained workers, and the prefixes whose tasks get no attempts. The copy is cheap.
    #[must_use]
    pub fn waiting_tasks(&self) -> WaitingTasks {
        self.tasks.waiting().with(self.pauses.clone().with_halted(self.halted_prefixes()))
    }

    /// Returns true if the master may place this task, as far as the state knows: it is pending and not held back.
    #[must_use]
    pub fn is_queued(&self, task: TaskId) -> bool {
        self.tasks.is_queued(task)
    }

    /// Returns true if a task waits for a worker, and meanwhile lets other tasks use the permits that it has from its
    /// limits.
    #[must_use]
    pub fn is_on_standby(&self, task: TaskId) -> bool {
        self.tasks.is_on_standby(task)
    }

    /// Returns true if the live attempt of a task follows a suspension, and so is no retry.
    #[doc(hidden)]
    pub fn has_woken(&self, task: TaskId) -> bool {
        self.tasks.has_woken(task)
    }

    /// Returns the state of a task, if its record exists.
    #[must_use]
    pub fn task_state(&self, task: TaskId) -> Option<TaskState> {
        self.tasks.state(task)
    }

    /// Returns the state of a task without its details, if its record exists. This is much cheaper.
    #[must_use]
    pub fn task_stage(&self, task: TaskId) -> Option<TaskStage> {
        self.tasks.stage(task)
    }

    /// Returns the mapping from cluster times to wall-clock dates.
    #[must_use]
    pub fn calendar(&self) -> &Calendar {
        &self.calendar
    }

    /// Returns true if the backlog of tasks has no space for this operation. It is then refused with [`Refused::Busy`],
    /// and the client can retry it later.
    #[must_use]
    pub fn is_crowded(&self, operation: &Operation) -> bool {
        let lacks_room =
            |submission| !self.tasks.has_room(submission, self.quota) || self.waits_for_archive(submission);
        let is_backlog_over_limit = || self.tasks.backlog() > self.tasks.backlog_limit(self.quota);
        // Only the deliberate bug `FullForAll` uses this closure.
        let has_room_for_any_task = || self.tasks.backlog() + (1 << 20) <= self.tasks.backlog_limit(self.quota);
        operation.submission().is_some_and(lacks_room)
            || (matches!(operation, Operation::Replay(_)) && is_backlog_over_limit())
            || (is_on(Bug::FullForAll) && !has_room_for_any_task())
    }

    /// Returns true if these tasks fit only after finished tasks have moved to the archive, and that move is in
    /// progress or due. This checks the cluster's quota, and `waits_for_team_sweep` the quota of the tasks' prefix.
    fn waits_for_archive(&self, submission: Submission<'_>) -> bool {
        let room = || self.quota.left(self.bytes()).min(self.share_of_tasks().left());
        let pressure = self.pressure();
        (self.tasks.is_making_room(pressure) && self.tasks.weight_of(submission) > room())
            || self.waits_for_team_sweep(submission, pressure)
    }

    /// Returns the facts from which the tasks decide if they must evict or archive records.
    fn pressure(&self) -> Pressure {
        Pressure { quota: self.quota, others: self.bytes_beside_tasks(), now: self.time }
    }

    /// Returns true if this is the id of a live node session.
    #[must_use]
    pub fn is_node_session(&self, session: SessionId) -> bool {
        self.nodes.sessions().get(session).is_some()
    }

    /// Returns the time to live and the deadline of a client's or a worker's session, if it exists.
    #[must_use]
    pub fn session_lifetime(&self, session: SessionId) -> Option<(Duration, ClusterTime)> {
        let of_client = self.clients.sessions().get(session).map(|it| (it.ttl, it.deadline));
        of_client.or_else(|| self.nodes.sessions().get(session).map(|it| (it.ttl, it.deadline)))
    }

    /// Returns true if the reply to this request is stored.
    #[must_use]
    pub fn has_answered(&self, session: SessionId, seq: Seq) -> bool {
        self.clients.answer(session, seq).is_some()
    }

    /// Returns true if the session still has stored replies that its client has already received. `first_incomplete` is
    /// the number of the client's first request without a response, so the client has all earlier replies.
    #[must_use]
    pub fn keeps_before(&self, session: SessionId, first_incomplete: Seq) -> bool {
        self.clients.keeps_before(session, first_incomplete)
    }

    /// Returns true if this is the id of a live session of a client or a node.
    #[must_use]
    pub fn has_session(&self, session: SessionId) -> bool {
        self.clients.sessions().get(session).is_some() || self.nodes.sessions().get(session).is_some()
    }

    /// Returns the worker that may send requests under this session, if a worker with a join token has opened it.
    #[must_use]
    pub fn worker_of(&self, session: SessionId) -> Option<NodeId> {
        self.clients.worker(session)
    }

    /// Returns the earliest time at which a session or record expires unless it is renewed.
    #[must_use]
    pub fn next_expiry(&self) -> ClusterTime {
        self.next_expiry.unwrap_or(ClusterTime::NEVER)
    }

    /// Returns true if a grant of a primitive is live.
    #[must_use]
    pub fn is_held(&self, right: &RightId, fence: Fence) -> bool {
        self.rights.is_held(right, fence)
    }

    /// Returns the cluster time of the last applied entry.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// Returns the newest revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the limit of [`Self::bytes`].
    #[must_use]
    pub fn quota(&self) -> Quota {
        self.quota
    }

    /// Returns the approximate size of all tasks, schedules, keys, coordination primitives, counters and actors in
    /// memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.tasks.bytes() + self.bytes_beside_tasks()
    }

    /// Returns the bytes that keys, coordination primitives, counters and actors may add.
    #[must_use]
    pub fn room_beside_tasks(&self) -> u64 {
        self.quota.left(self.charged_bytes())
    }

    /// Returns the bytes that claims on queues and members of shard sets may add. They may exceed the quota by a
    /// sixteenth. A queue that has filled the quota shrinks only if its items can be claimed, and a member that
    /// restarts, such as a host of sharded actors, must be able to join again.
    fn room_for_consumers(&self) -> u64 {
        let reserve = if self.rules().reserves_room_for_consumers() { self.quota.0 / 16 } else { 0 };
        self.quota.left(self.charged_bytes().saturating_sub(reserve))
    }

    /// Returns the size of all data as it counts against keys, coordination primitives, counters and actors, in bytes.
    fn charged_bytes(&self) -> u64 {
        let others = self.bytes_beside_tasks();
        self.quota.charge(self.rules(), self.tasks.bytes(), others) + others
    }

    /// Returns the part of the quota that tasks may take, and how much of it they use.
    fn share_of_tasks(&self) -> bounds::QuotaShare {
        bounds::QuotaShares::of(self.quota, self.rules(), self.tasks.bytes(), self.counters.mark_bytes()).tasks
    }

    /// Returns the part of the quota that the idempotency keys of counters (*marks*) may take, and how much of it they
    /// use.
    fn share_of_marks(&self) -> bounds::QuotaShare {
        bounds::QuotaShares::of(self.quota, self.rules(), self.charge_of_tasks(), self.counters.mark_bytes()).marks
    }

    /// Returns the size that tasks count for against other data, in bytes. It may be below their real size; see
    /// `Quota::charge`.
    fn charge_of_tasks(&self) -> u64 {
        self.quota.charge(self.rules(), self.tasks.bytes(), self.bytes_beside_tasks())
    }

    fn bytes_beside_tasks(&self) -> u64 {
        self.schedules.bytes() + self.keys.bytes() + self.rights.bytes() + self.counters.bytes() + self.actors.bytes()
    }

    /// Returns the approximate size of this data in a snapshot image, in bytes.
    #[must_use]
    pub fn image_bytes(&self) -> u64 {
        self.tasks.image_bytes() + (self.bytes_beside_tasks() + self.idempotency_keys.bytes()) / 2
    }

    /// Returns the hash of the whole state, which is equal on all replicas that applied the same entries. Takes
    /// constant time.
    #[must_use]
    pub fn digest(&self) -> u64 {
        fingerprint(Tag::Head, &(self.time, self.revision, self.tasks.head(), self.content()))
    }

    #[doc(hidden)]
    pub fn summary(&self) -> Summary {
        let mut summary = Summary {
            revision: self.revision,
            hash: self.digest(),
            time: self.time,
            keys: self.keys.len() as u64,
            rights: self.rights.len() as u64,
            sessions: self.clients.sessions().len() as u64,
            ..Summary::default()
        };
        self.tasks.count(&mut summary);
        summary
    }

    /// Returns the last checkpoint of a task. Old data has it in a key.
    fn checkpoint(&self, task: TaskId) -> Option<Value> {
        let in_key = self.keys.read(&migration::checkpoint_key(task)).ok().flatten();
        in_key.into_iter().chain(self.tasks.checkpoint_of(task)).max_by_key(|found| found.modified)
    }

    /// Returns the hash of the quota. It is zero for the default quota, so that the digest equals the digest in older
    /// builds, which have no other quota.
    fn quota_digest(&self) -> u64 {
        if self.quota == Quota::default() { 0 } else { fingerprint(Tag::Quota, &self.quota) }
    }

    /// Returns the sum of the hashes of all records.
    #[doc(hidden)]
    pub fn content(&self) -> u64 {
        self.content_without_roster().wrapping_add(self.roster.digest())
    }

    /// Returns the sum of the hashes of all records except the roster, the only part that does not store its hash.
    fn content_without_roster(&self) -> u64 {
        [
            self.clients.digest(),
            self.nodes.digest(),
            self.tasks.digest(),
            self.keys.digest(),
            self.rights.digest(),
            self.counters.digest(),
            self.version_digest(),
            self.quota_digest(),
            self.prefix_quotas.digest(),
            self.joins.digest(),
            self.tokens.digest(),
            self.schedules.digest(),
            self.pauses.digest(),
            self.passwords.digest(),
            self.calendar.digest(),
            self.actors.digest(),
            self.former_voters.digest(),
            self.epochs.digest(),
            self.idempotency_keys.digest(),
        ]
        .into_iter()
        .fold(0, u64::wrapping_add)
    }
}

/// The amount by which a restored or recovered cluster skips ahead of the revisions and task ids of the lost cluster,
/// if it cannot derive higher numbers from the wall clock.
///
/// The lost cluster may have continued after the last known number. At 100,000 revisions per second without a pause,
/// half a leap lasts for a year and a half. The value is a power of ten, so that people can read the numbers.
pub const LEAP: u64 = 10_000_000_000_000;

impl Hash for State {
    /// Hashes only the digest, so that a model checker does not have to visit every record.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.digest().hash(state);
    }
}

impl Step<'_> {
    /// Returns the revision of the next grant, without taking it.
    fn upcoming(&self) -> Revision {
        self.revision.next()
    }

    /// Takes the next revision. Every change uses this, not only the grants of locks and attempts.
    fn grant(&mut self) -> Revision {
        *self.revision = self.revision.next();
        *self.revision
    }
}

/// Returns the earliest of these times. Each command needs it, and a chain of iterators is much slower.
#[inline]
fn earliest<const N: usize>(times: [Option<ClusterTime>; N]) -> Option<ClusterTime> {
    times.iter().flatten().copied().min()
}
