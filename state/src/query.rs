//! Queries of the replicated state. A query changes nothing, and is not written to the log.
//!
//! For example, a client sends `Query::Get` with a key, and receives `Answer::Value`. The query reaches a node's
//! *replica*, the state machine that holds the log and the state, which usually just asks the state. The replica itself
//! answers the queries that need more, such as past changes. It also delays the answers to queries such as `Await`
//! until their condition holds.
//!
//! Variants are encoded by their position, so they are in the order of their introduction, and not by subject. "Since"
//! names the first cluster version that has a query. `right` means a coordination primitive, such as a lock, and
//! `Outside` an external worker.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

#[cfg(doc)]
use super::{Answer, Refused, WorkerView};
use crate::events::EventsAfter;
use crate::task_history::HistorySearch;
use crate::types::{ClaimId, Fence, NodeId, Revision, SessionId, TaskId};
#[cfg(doc)]
use crate::version::Version;
use crate::{
    ActorQuery, FrozenId, HeldQuery, JobQuery, List, ReadPath, RightId, ScheduleRange, ShardQuery, StepCursor,
    StepQuery, TaskFilter, TaskPart, TaskRange, TaskSearch, TokenHash, Watch,
};

/// A query of the replicated state.
///
/// Some variants are marked "Only for compatibility". Earlier releases send them, and this release sends them only from
/// its `compat` modules, to a cluster of an older version. New code must not use them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Query {
    /// One task. Answered with [`Answer::Task`].
    Task(TaskId),
    /// One task, after it has ended. Answered with [`Answer::Task`]. The state answers immediately; the replica does
    /// the waiting.
    Await(TaskId),
    /// Tasks in the order of their ids. Answered with [`Answer::Tasks`]. A page is shorter than `limit` if results are
    /// large, and empty only at the end.
    Tasks {
        /// Only tasks with greater ids than this.
        after: TaskId,
        /// The greatest number of tasks in the answer.
        limit: u32,
    },
    /// One key. Answered with [`Answer::Value`].
    Get(String),
    /// Keys in the order of their bytes. Answered with [`Answer::Keys`].
    List(List),
    /// Changes of keys, as soon as there are some. A replica answers with [`Answer::Changes`]. The state cannot answer,
    /// because it does not store past changes.
    Watch(Watch),
    /// The node sessions. Answered with [`Answer::Nodes`].
    Nodes,
    /// Client sessions in the order of their ids. Answered with [`Answer::Sessions`].
    Sessions {
        /// Only sessions with greater ids than this.
        after: SessionId,
        /// The greatest number of sessions in the answer.
        limit: u32,
    },
    /// Counts, revision and hash. Answered with [`Answer::Summary`].
    Summary,
    /// One primitive and its holders. Answered with [`Answer::Right`].
    Right {
        /// The primitive.
        right: RightId,
        /// Only holders with greater fencing tokens than this are shown.
        after: Fence,
    },
    /// One primitive, as soon as its revision differs from `after`; zero waits until the primitive is in use.
    /// Intermediate states may be skipped. Answered with [`Answer::Right`], with the first page of holders. The state
    /// answers immediately; the replica does the waiting.
    AwaitRight {
        /// The primitive.
        right: RightId,
        /// The revision of the primitive that the client has seen.
        after: Revision,
    },
    /// The state of a claim, as soon as the claim no longer waits. Answered with [`Answer::Claim`]. The state answers
    /// immediately; the replica does the waiting.
    AwaitClaim {
        /// The primitive.
        right: RightId,
        /// The claim.
        claim: ClaimId,
    },
    /// The claims in this list that have ended, as soon as at least one has. Answered with [`Answer::Ended`]. The state
    /// answers immediately; the replica does the waiting.
    AwaitEnd {
        /// The session that owns the claims.
        session: SessionId,
        /// The claims that have not ended, as far as the client knows.
        claims: Vec<ClaimId>,
    },
    /// A counter. Answered with [`Answer::Counted`].
    Counter(Arc<str>),
    /// The roster, and how far the configuration has followed it. Answered with [`Answer::Roster`].
    Roster,
    /// Primitives that are in use, ordered by kind and name. Answered with [`Answer::Rights`], which is empty only at
    /// the end.
    Rights {
        /// Only primitives after this one.
        after: Option<RightId>,
        /// The greatest number of primitives in the answer.
        limit: u32,
    },
    /// The node sessions, as soon as their [hash](WorkerView::sum) differs from `known`. Intermediate states may be
    /// skipped. Answered with [`Answer::Nodes`]. The state answers immediately; the replica does the waiting.
    AwaitNodes {
        /// The hash of the sessions that the client has seen.
        known: u64,
    },
    /// Tasks in the reverse order of their ids. Answered with [`Answer::Tasks`], like [`Query::Tasks`].
    NewestTasks {
        /// Only tasks with smaller ids than this. `None` begins with the newest task.
        before: Option<TaskId>,
        /// The greatest number of tasks in the answer.
        limit: u32,
    },
    /// The state of a claim. Answered with [`Answer::Claim`].
    Claim {
        /// The primitive.
        right: RightId,
        /// The claim.
        claim: ClaimId,
    },
    /// The number of cancelled tasks whose records still exist. Answered with [`Answer::Count`].
    Cancelled,
    /// Tasks that meet conditions. Answered with [`Answer::Found`]. Since [`Version::V3`].
    FindTasks {
        /// The conditions.
        filter: TaskFilter,
        /// The tasks among which to look, and the order.
        range: TaskRange,
        /// The greatest number of tasks in the answer.
        limit: u32,
    },
    /// The quota, and how much of it is taken. Answered with [`Answer::Room`]. Since [`Version::V3`].
    Room,
    /// Freezes a copy of the whole state, so that the client can read it in chunks. A replica answers with
    /// [`Answer::Frozen`]; the state cannot. Since [`Version::V3`].
    Freeze {
        /// A random number, which identifies the request if it is repeated.
        number: u64,
    },
    /// One chunk of the image of a frozen state. The replica that holds it answers with [`Answer::FrozenChunk`]. Since
    /// [`Version::V3`].
    FrozenChunk {
        /// The frozen state.
        of: FrozenId,
        /// The number of the chunk, counted from zero. It must be the chunk that was read last, or the next one.
        place: u32,
    },
    /// The workers that have joined with a token. Answered with [`Answer::Workers`]. Since [`Version::V3`].
    Workers,
    /// Tokens of clients. Answered with [`Answer::Tokens`]. Since [`Version::V3`].
    Tokens {
        /// Only the token with this hash, and only if it is valid. Without it, all tokens.
        with: Option<TokenHash>,
    },
    /// The descriptions of these tasks. Answered with [`Answer::Descriptions`]. Since [`Version::V3`].
    ///
    /// Only for compatibility.
    Describe {
        /// The tasks.
        tasks: Vec<TaskId>,
        /// True if the descriptions should contain the inputs of the tasks.
        with_input: bool,
    },
    /// The plan of a task. Answered with [`Answer::Plan`]. Since [`Version::V3`].
    ///
    /// Only for compatibility.
    Plan(TaskId),
    /// Schedules in the order of their names. Answered with [`Answer::Schedules`], which is empty only at the end.
    /// Since [`Version::V3`].
    ///
    /// Only for compatibility.
    Schedules {
        /// Only schedules after this name.
        after: Option<String>,
        /// The greatest number of schedules in the answer.
        limit: u32,
    },
    /// The schedule with this name. Answered with [`Answer::Schedules`]. Since [`Version::V3`].
    ///
    /// Only for compatibility.
    Schedule(String),
    /// The next ticks of schedules, for the node that proposes them. Answered with [`Answer::Agenda`]. Since
    /// [`Version::V3`].
    ///
    /// Only for compatibility.
    Agenda,
    /// Limits in the order of their names, also those that tasks name and that are not set. Answered with
    /// [`Answer::Limits`], which is empty only at the end. Since [`Version::V3`].
    Limits {
        /// Only limits after this name.
        after: Option<String>,
        /// The greatest number of limits in the answer.
        limit: u32,
    },
    /// The limit with this name. Answered with [`Answer::Limits`]. Since [`Version::V3`].
    Limit(String),
    /// The limits for which a task waits. Answered with [`Answer::LimitWait`]. Since [`Version::V3`].
    ///
    /// Only for compatibility.
    LimitWait(TaskId),
    /// Kinds of task that have unfinished tasks or are paused, in the order of their names. Answered with
    /// [`Answer::Kinds`], which is empty only at the end. Since [`Version::V3`].
    Kinds {
        /// Only kinds after this name.
        after: Option<String>,
        /// The greatest number of kinds in the answer.
        limit: u32,
    },
    /// The kinds of task and the workers for which no attempts start. Answered with [`Answer::Pauses`]. Since
    /// [`Version::V3`].
    Pauses,
    /// The last events of the cluster. A replica answers with [`Answer::Events`]. The state cannot answer, because it
    /// does not store past changes. Since [`Version::V3`].
    Events(EventsAfter),
    /// The first claims that wait for a primitive, in their order. Answered with [`Answer::Waiters`]. Since
    /// [`Version::V3`].
    Waiters(RightId),
    /// One path of the tree, which is the ZooKeeper-style view of the keys. Answered with [`Answer::Path`]. Since
    /// [`Version::TREE`].
    Path(ReadPath),
    /// The mapping from cluster times to wall-clock dates. Answered with [`Answer::Calendar`]. Since [`Version::V4`].
    Calendar,
    /// The skipped dates of the schedules with these names. Answered with [`Answer::Skips`]. Since [`Version::V4`].
    ///
    /// Only for compatibility.
    Skips(Vec<String>),
    /// The tasks that a dead task or a cancelled replay still waited for. Answered with [`Answer::Plan`]. Since
    /// [`Version::V4`].
    ///
    /// Only for compatibility.
    Unmet(TaskId),
    /// The attempt of a task that has lost its grant and may still run. Answered with [`Answer::Stopping`]. Since
    /// [`Version::V4`].
    ///
    /// Only for compatibility.
    Stopping(TaskId),
    /// The external workers that have got attempts of a task. Answered with [`Answer::Runners`]. Since [`Version::V4`].
    Runners(TaskId),
    /// External workers. Answered with [`Answer::OutsideWorkers`]. Since [`Version::V4`].
    OutsideWorkers {
        /// Only workers with greater ids than this.
        after: NodeId,
        /// The greatest number of workers in the answer.
        limit: u32,
    },
    /// The attempts of an external worker. Answered with [`Answer::OutsideAttempts`]. Since [`Version::V4`].
    OutsideAttempts(NodeId),
    /// The last checkpoint of a task. Answered with [`Answer::Value`]. Since [`Version::V4`].
    Checkpoint(TaskId),
    /// The progress of these tasks. Answered with [`Answer::Progress`]. Since [`Version::V4`].
    ///
    /// Only for compatibility.
    Progress(Vec<TaskId>),
    /// Sets of shards. Answered with [`Answer::Shards`]. Since [`Version::V6`].
    Shards(ShardQuery),
    /// Durable actors and singletons. Answered with [`Answer::Actors`]. Since [`Version::V6`].
    Actors(ActorQuery),
    /// The version of the cluster. Answered with [`Answer::Version`] by every build that speaks [`Version::V6`].
    Version,
    /// Counters in the order of their names. Answered with [`Answer::Counters`]. Since [`Version::V7`].
    Counters {
        /// Only names that begin with this.
        prefix: String,
        /// Only names after this one.
        after: String,
        /// The greatest number of counters in the answer.
        limit: u32,
    },
    /// The facts from which a client finds work that may be stuck, such as waiting tasks that no worker can run.
    /// Answered with [`Answer::Survey`]. Since [`Version::V7`].
    Survey {
        /// Only kinds and schedules whose names begin with this.
        prefix: String,
    },
    /// The tasks that wait for an operator after a restore or a recovery. Since [`Version::V8`].
    Held(HeldQuery),
    /// The bounds at which work is refused. Answered with [`Answer::Capacities`]. Since [`Version::V8`].
    Capacities,
    /// The nodes without the slots, kinds and attempts of their external workers. Answered with [`Answer::Nodes`].
    /// Since [`Version::V8`].
    BareNodes,
    /// Deadlocks, and shards that are not released. Answered with [`Answer::Stalls`]. Since [`Version::V8`].
    Stalls {
        /// Only kinds and sets whose names begin with this.
        prefix: String,
    },
    /// All facts about these tasks, at one revision. Answered with [`Answer::Details`]. Since [`Version::V8`].
    Details(Vec<TaskId>, TaskPart),
    /// All facts about schedules. Answered with [`Answer::ScheduleDetails`]. Since [`Version::V8`].
    ScheduleDetails(ScheduleRange),
    /// The voters that have a session, without their attempts. Answered with [`Answer::Nodes`]. Since [`Version::V8`].
    VoterNodes,
    /// One node or external worker that offers this kind. If there is none, a few with different other kinds. Answered
    /// with [`Answer::Nodes`], without attempts. Since [`Version::V8`].
    Offering(String),
    /// The last successes and failures of schedules. Answered with [`Answer::ScheduleRuns`]. Since [`Version::V8`].
    ScheduleRuns {
        /// Only schedules whose names begin with this.
        prefix: String,
    },
    /// Jobs and their members. Answered with [`Answer::Jobs`]. Since [`Version::V8`].
    Jobs(JobQuery),
    /// Ended tasks, from the files of the asked node. Answered with [`Answer::TaskHistory`]. Since [`Version::V8`].
    TaskHistory(Box<HistorySearch>),
    /// The task with this idempotency key, if its record exists. Answered with [`Answer::Found`]. Since
    /// [`Version::V8`].
    TaskWithKey(String),
    /// The resources that attempts hold. Answered with [`Answer::UsedResources`]. Since [`Version::V8`].
    UsedResources {
        /// Only workers whose sessions have greater ids than this.
        after: SessionId,
    },
    /// The waiting tasks that ask for resources. Answered with [`Answer::ResourceDemands`]. Since [`Version::V8`].
    ResourceDemands {
        /// Only kinds whose names begin with this.
        prefix: String,
    },
    /// The steps of a task. Answered with [`Answer::Steps`]. Since [`Version::V8`].
    Steps(StepQuery),
    /// The [summary](Self::Summary) with further counts. Answered with [`Answer::Totals`]. Since [`Version::V8`].
    Totals,
    /// The task that was last submitted with this idempotency key, or its latest replay if it has one. Answered with
    /// [`Answer::Found`]. If that task has no record, the answer has only its id, as `next`. Since [`Version::V9`].
    NewestWithKey(String),
    /// The failed task that a hook reports. Answered with [`Answer::Details`]. Since [`Version::V9`].
    FailedTask {
        /// The task of the hook.
        hook: TaskId,
        /// The large part of the task, such as its input, that the answer should contain.
        part: TaskPart,
    },
    /// The hooks of tasks that have failed themselves. Answered with [`Answer::FailedHooks`]. Since [`Version::V9`].
    FailedHooks {
        /// The prefix of their kinds.
        prefix: String,
    },
    /// The reasons why these tasks wait, for at most [`MAX_TASKS`](crate::waits::TaskWait::MAX_TASKS) of them. The
    /// master answers with [`Answer::Waits`]. A stale read at another node knows less: it only compares the tasks with
    /// the offers of the workers. Since [`Version::V9`].
    Waits(Vec<TaskId>),
    /// The requirements that tasks which may not start yet will place on workers. Answered with
    /// [`Answer::LaterDemands`]. Since [`Version::V9`].
    LaterDemands {
        /// Only kinds whose names begin with this.
        prefix: String,
    },
    /// The ids of the erased tasks, as a list of ranges that only grows. Answered with [`Answer::Erasures`]. Since
    /// [`Version::V9`].
    Erasures {
        /// The number of ranges that the caller has read.
        after: u64,
    },
    /// Like `FindTasks`, with further conditions, such as the job, schedule or parent of a task. Answered with
    /// [`Answer::Found`]. Since [`Version::V9`].
    SearchTasks {
        /// The conditions.
        search: Box<TaskSearch>,
        /// The tasks among which to look, and the order.
        range: TaskRange,
        /// The greatest number of tasks in the answer.
        limit: u32,
    },
    /// The quotas of all prefixes. Answered with [`Answer::PrefixQuotas`]. Since [`Version::V9`].
    PrefixQuotas,
    /// The size and the condition of the archive. Answered with [`Answer::Archive`]. Since [`Version::V10`].
    Archive,
    /// A part of the first file of the archive from this bundle on, for a backup. A replica answers with
    /// [`Answer::ArchiveFile`]. Since [`Version::V10`].
    ArchiveFile {
        /// The number of the bundle.
        bundle: u64,
        /// The position in the file of that bundle, in bytes. A later file is read from its beginning.
        offset: u64,
    },
    /// The steps of a task that a worker has not read yet. The cursor says how far it has read. Answered with
    /// [`Answer::NewSteps`]. Since [`Version::V10`].
    NewSteps(StepQuery, StepCursor),
    /// The tasks that have finished without receiving their signals. Answered with [`Answer::UndeliveredSignals`].
    /// Since [`Version::V10`].
    UndeliveredSignals {
        /// Only kinds whose names begin with this.
        prefix: String,
    },
    /// The uploads with these keys. Answered with [`Answer::Uploads`]. Since [`Version::V10`].
    Uploads(Vec<crate::UploadKey>),
    /// One task with the remarks about its result. Answered with [`Answer::TaskOutcome`]. Since [`Version::V11`].
    TaskOutcome {
        /// The task.
        task: TaskId,
        /// True if the replica holds its answer back until the task has ended.
        waits: bool,
    },
}

impl Query {
    /// Returns true if the answer may take a long time, so that a missing answer is no sign of a failure. Watches and
    /// events are not included: the replica answers them in time even if nothing has changed.
    #[must_use]
    pub fn waits(&self) -> bool {
        use Query::{Await, AwaitClaim, AwaitEnd, AwaitNodes, AwaitRight};
        // `OLDEST_NODE` is an `AwaitNodes` with a special hash. It stands for another query, which does not wait.
        matches!(self, Await(_) | AwaitRight { .. } | AwaitClaim { .. } | AwaitEnd { .. })
            || matches!(self, Self::TaskOutcome { waits: true, .. })
            || (matches!(self, AwaitNodes { .. }) && *self != Self::OLDEST_NODE)
            || matches!(self, Self::Shards(ShardQuery::Set { known: Some(_), .. } | ShardQuery::Holding { .. }))
            || matches!(self, Self::Jobs(JobQuery::Await(_) | JobQuery::AwaitMembers(..)))
            || matches!(self, Self::Actors(ActorQuery::Reply(..) | ActorQuery::Mail(_)))
    }
}
