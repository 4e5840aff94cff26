//! Answers of the replicated state to operations and queries, and the reasons for a refusal.
//!
//! Every `Operation` and every `Query` gets one `Answer`, and `content` converts it to the type that the caller
//! expects. A variant is encoded by its position, so new variants go at the end, and the list is not sorted by subject.
//! "Some" in a comment means one page of a list.

mod content;
mod refusal;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::content::UnexpectedAnswer;
pub(super) use self::refusal::require;
pub use self::refusal::{Refusal, RefusalCode};
use super::WorkerOffer;
use super::bounds::Quota;
use crate::archive::{ArchiveStats, FilePart};
use crate::erasure::{Erased, Erasures};
use crate::events::EventPage;
use crate::task_history::HistoryPage;
use crate::types::{ClaimId, ClusterTime, Fence, Incarnation, NodeId, Revision, Seq, SessionId, TaskId};
use crate::version::Version;
use crate::waits::TaskWait;
use crate::wire::Retired;
use crate::{
    ActorAnswer, Calendar, Capacity, Changes, ClaimState, Claimed, Connection, Counted, FrozenState, JobAnswer,
    JoinedWorker, KeyPage, KindView, LimitView, NewSteps, OutsideAttempts, OutsidePage, PathView, PauseView,
    ResourceDemands, Resources, RightLine, RightView, Roster, RunSurvey, Runner, ScheduleDetails, SessionView,
    ShardAnswer, Stalls, StepPage, StepRecord, Submitted, Survey, TaskDetails, TaskOutcome, TaskView, TokenView,
    Transacted, TreeResults, UndeliveredSignals, Value,
};

/// The answer to an operation or a query.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Answer {
    /// A session was opened.
    Registered(SessionId),
    /// The operation was executed.
    Ok,
    /// The sessions were renewed, except those that do not exist.
    Renewed {
        /// The sessions that do not exist.
        ended: Vec<SessionId>,
    },
    /// Some client sessions.
    Sessions(Vec<SessionView>),
    /// The submitted tasks, in the order of the submission. `fresh` is false if an idempotency key led to an earlier
    /// task.
    Submitted(Vec<Submitted>),
    /// One task.
    Task(Box<TaskView>),
    /// Some tasks.
    Tasks(Vec<TaskView>),
    /// The revision of the write.
    Written(Revision),
    /// A sequence key was written.
    Sequenced {
        /// The complete key, with its sequence number.
        key: String,
        /// The revision of the write.
        revision: Revision,
    },
    /// The results of a transaction.
    Transacted(Transacted),
    /// A key's value, if it has one.
    Value {
        /// The value.
        found: Option<Value>,
        /// The revision of the state that was read.
        at: Revision,
    },
    /// Some keys.
    Keys(KeyPage),
    /// Changes of keys.
    Changes(Changes),
    /// The node sessions.
    Nodes(Vec<WorkerView>),
    /// Counts, revision and hash.
    Summary(Summary),
    /// A lock or another coordination primitive was claimed.
    Claimed(Claimed),
    /// The state of a claim.
    Claim(ClaimState),
    /// The claims of the query that have ended.
    Ended(Vec<ClaimId>),
    /// A primitive.
    Right(Box<RightView>),
    /// A counter.
    Counted(Counted),
    /// The operation was refused and certainly not executed.
    Refused(Refused),
    /// The roster, and how far the configuration of the log has followed it.
    Roster(Box<RosterView>),
    /// Some primitives.
    Rights(Vec<RightLine>),
    /// A number of records.
    Count(u64),
    /// Waiting tasks were cancelled.
    Purged {
        /// Their number.
        count: u64,
        /// The last task that was visited, if there may be more. The next request continues after it.
        next: Option<TaskId>,
    },
    /// The tasks that meet the conditions.
    Found {
        /// The tasks, in the requested order.
        tasks: Vec<TaskView>,
        /// The tenants of the tasks that have one.
        tenants: BTreeMap<TaskId, String>,
        /// The last task that was visited, if there may be more.
        next: Option<TaskId>,
    },
    /// The quota, and how much of it is taken.
    Room(Room),
    /// A consistent copy of the state was made (frozen), which the client can read in chunks.
    Frozen(Box<FrozenState>),
    /// A chunk of a frozen state, or `None` after the last one.
    FrozenChunk(Option<Bytes>),
    /// A worker was admitted.
    Joined {
        /// The time at which its certificate begins, in seconds since 1970. A repeated request gets the same answer.
        since: u64,
    },
    /// The workers that have joined with a token.
    Workers(Vec<JoinedWorker>),
    /// Tokens of clients, in the order of their names.
    Tokens(Vec<TokenView>),
    #[doc(hidden)]
    Retired1(Retired),
    #[doc(hidden)]
    Retired2(Retired),
    #[doc(hidden)]
    Retired3(Retired),
    #[doc(hidden)]
    Retired4(Retired),
    /// Some limits.
    Limits(Vec<LimitView>),
    #[doc(hidden)]
    Retired5(Retired),
    /// Some kinds of task.
    Kinds(Vec<KindView>),
    /// The kinds of task and the workers for which no attempts start.
    Pauses(PauseView),
    /// Some events.
    Events(Box<EventPage>),
    /// Some claims that wait, each with its session.
    Waiters(Vec<(ClaimId, SessionId)>),
    /// The session of a ZooKeeper client was opened, or was resumed with its password.
    Connected(Connection),
    /// The results of transactions of the tree, which is the ZooKeeper-style view of the keys.
    TreeChanged(TreeResults),
    /// One path of the tree.
    Path(Box<PathView>),
    /// The mapping from cluster times to wall-clock dates.
    Calendar(Box<Calendar>),
    #[doc(hidden)]
    Retired6(Retired),
    #[doc(hidden)]
    Retired7(Retired),
    /// The external workers of a task, by the numbers of their attempts.
    Runners(Vec<(u32, Runner)>),
    /// Some external workers.
    OutsideWorkers(OutsidePage),
    /// The attempts of an external worker. `None` if it has no session.
    OutsideAttempts(Option<OutsideAttempts>),
    #[doc(hidden)]
    Retired8(Retired),
    /// An answer about shards.
    Shards(ShardAnswer),
    /// An answer about actors.
    Actors(ActorAnswer),
    /// The version of the cluster.
    Version(Version),
    /// Counters with their names.
    Counters(Vec<(String, Counted)>),
    /// The facts from which a client finds work that may be stuck, such as waiting tasks that no worker can run.
    Survey(Survey),
    /// The bounds at which work is refused.
    Capacities(Vec<Capacity>),
    /// The work that makes no progress although its processes are alive, such as deadlocks.
    Stalls(Box<Stalls>),
    /// The first tasks of the query, in its order: fewer than all if they are large, but at least one. `None` means
    /// that the task has no record.
    Details(Vec<Option<TaskDetails>>),
    /// Some schedules, in the order of their names.
    ScheduleDetails(Vec<ScheduleDetails>),
    /// The last successes and failures of schedules.
    ScheduleRuns(RunSurvey),
    /// An answer about jobs.
    Jobs(JobAnswer),
    /// A page of the task history.
    TaskHistory(Box<HistoryPage>),
    /// The sessions of some workers in order, each with the resources of its live and stopping attempts. The list is
    /// empty only at the end.
    UsedResources(Vec<(SessionId, Resources)>),
    /// The waiting tasks that ask for resources.
    ResourceDemands(ResourceDemands),
    /// One step of a task.
    Step(Box<StepRecord>),
    /// Some steps of a task.
    Steps(StepPage),
    /// Counts over the whole state, at one revision.
    Totals {
        /// The basic counts.
        summary: Summary,
        /// Attempts that were suspended. [`Summary::attempts`] includes them.
        suspensions: u64,
    },
    /// The results for the tasks that this request has handled of a [`Replay`](super::Replay).
    Replayed(Vec<super::Replayed>),
    /// The failed hooks of tasks, in the order of their kinds.
    FailedHooks(Vec<super::FailedHooks>),
    /// The reasons why the pending tasks of the query wait, in the order of the query.
    Waits(Vec<TaskWait>),
    /// The requirements that tasks which may not start yet will place on workers.
    LaterDemands(super::LaterDemands),
    /// The result of an erasure.
    Erased(Box<Erased>),
    /// A page of the erased tasks.
    Erasures(Box<Erasures>),
    /// The quotas of prefixes, in the order of the prefixes.
    PrefixQuotas(Vec<super::PrefixQuota>),
    /// The size and the condition of the archive.
    Archive(Box<ArchiveStats>),
    /// A part of a file of the archive, or `None` after the last file.
    ArchiveFile(Option<Box<FilePart>>),
    /// The steps of a task that a worker has not read yet.
    NewSteps(Box<NewSteps>),
    /// The tasks that have finished without receiving their signals, by their kinds.
    UndeliveredSignals(Vec<UndeliveredSignals>),
    /// The upload for each key of the query.
    Uploads(Vec<Option<super::Upload>>),
    /// A write with an idempotency key has created a key under this revision.
    Created(Revision),
    /// A task with the remarks about its result.
    TaskOutcome(Box<TaskOutcome>),
    /// The process for each session of the query, unless the session has ended or its client has named none.
    Processes(Vec<Option<super::ClientProcess>>),
}

/// The quota, and how much of it is taken. All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Room {
    /// The greatest total size of tasks, keys, coordination primitives and counters.
    pub quota: Quota,
    /// Their present size.
    pub taken: u64,
    /// The size of the tasks that have not ended, and of ended ones that are stored only for the minimum time.
    pub backlog: u64,
    /// The greatest size of these tasks. Above it, new ones are refused.
    pub backlog_limit: u64,
}

/// The session of a node or of an external worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename = "NodeView")]
pub struct WorkerView {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// Its session.
    pub session: SessionId,
    /// The slots, task kinds and labels that the node offers.
    pub offer: WorkerOffer,
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// The number of attempts that are granted to the node.
    pub assigned: u32,
}

/// The roster, as users see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RosterView {
    /// The nodes that should vote, and those that should not.
    pub roster: Roster,
    /// The leader's view of all voters, learners and other nodes that could become voters. Empty if another node
    /// answers.
    pub seats: Vec<PeerView>,
    /// The reason why the next step towards the roster has not happened yet. `None` if there is no such step.
    pub waits_for: Option<String>,
}

/// The leader's view of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename = "Seat")]
pub struct PeerView {
    /// The node.
    pub node: NodeId,
    /// True if the node is reachable: it answers the leader and keeps up, or has a link to it.
    pub is_here: bool,
    /// True if the node is a learner that holds all log entries except the newest ones. False for a voter.
    pub is_caught_up: bool,
}

/// Counts over the whole state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Summary {
    /// The newest revision.
    pub revision: Revision,
    /// The digest of the state, which is equal on all nodes that applied the same entries.
    pub hash: u64,
    /// Cluster time of the last entry applied.
    pub time: ClusterTime,
    /// Tasks that wait for a worker.
    pub pending: u64,
    /// Tasks that are granted to a worker.
    pub assigned: u64,
    /// Tasks that ended with a result and whose records still exist.
    pub done: u64,
    /// Tasks that ended without a result and whose records still exist.
    pub failed: u64,
    /// Results recorded since the cluster was created.
    pub results_recorded: u64,
    /// Late results refused since the cluster was created.
    pub results_refused: u64,
    /// Attempts granted since the cluster was created.
    pub attempts: u64,
    /// Keys.
    pub keys: u64,
    /// Primitives that are in use.
    pub rights: u64,
    /// Client sessions.
    pub sessions: u64,
}

/// The reason why an operation was refused. A refused operation was certainly not executed.
///
/// The messages never change. The state stores them as the failure of a task, so all releases must write the same ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The task, key or other object does not exist.
    #[error("not found")]
    NotFound,
    /// The precondition of the operation does not hold.
    #[error("conflict: the key is at revision {current}")]
    Conflict {
        /// The current revision of the key, or the fencing token of the task's grant. Zero if there is none.
        current: Revision,
    },
    /// The session has ended or never existed. The cluster does not know whether an earlier try of the same request was
    /// executed.
    #[error("the session has expired")]
    SessionExpired,
    /// The session that should own the object, or that should end, does not exist. The session of the request itself
    /// does.
    #[error("there is no session {0}")]
    NoSession(SessionId),
    /// The client has reported that it already has the answer to this request.
    #[error("request {0} is older than the first incomplete one")]
    Stale(Seq),
    /// Too many requests are in flight, or there is no space for the reply or for more tasks. The client can retry the
    /// request.
    #[error("too many requests are in flight")]
    Busy,
    /// The request or a part of it is too large.
    #[error("{len} bytes exceed the limit of {limit}")]
    TooLarge {
        /// The actual size or count. [`unit_of`](super::bounds::unit_of) tells which.
        len: u64,
        /// The greatest allowed size or count.
        limit: u64,
    },
    /// The changes after the requested revision are no longer all stored. The client must read the current state and
    /// watch from there.
    #[error("changes up to revision {oldest} are forgotten")]
    Compacted {
        /// The oldest revision after which a watch can begin.
        oldest: Revision,
    },
    /// The request is invalid, for this reason.
    #[error("{0}")]
    Invalid(String),
    /// The cluster has no space for this, for the given reason.
    #[error("{0}")]
    Quota(String),
    /// The task has already ended.
    #[error("the task has ended already")]
    Ended,
    /// The primitive is not free, or other claims already wait for it.
    #[error("the right is not free: its newest fence is {fence}")]
    Held {
        /// The fencing token of the newest live grant; zero if the primitive has no holder.
        fence: Fence,
    },
    /// The claim does not hold the primitive: it still waits, has ended, or belongs to another session.
    #[error("the right is not held: its newest fence is {current}")]
    NotHeld {
        /// The fencing token of the newest live grant; zero if the primitive has no holder.
        current: Fence,
    },
    /// The once is settled. Its outcome is known and final.
    #[error("it is settled already")]
    Settled,
    /// A reason as a code with values. Every new reason has this form.
    #[error("refused with the code {}", .0.code)]
    Coded(Box<Refusal>),
}
