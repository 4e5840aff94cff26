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
use crate::wire::Retired;
use crate::{
    ActorQuery, FrozenId, HeldQuery, JobQuery, List, ReadPath, RightId, ScheduleRange, ShardQuery, StepCursor,
    StepQuery, TaskFilter, TaskPart, TaskRange, TaskSearch, TokenHash, Watch,
};

/// A query of the replicated state.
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
    /// Tasks that meet conditions. Answered with [`Answer::Found`].
    FindTasks {
        /// The conditions.
        filter: TaskFilter,
        /// The tasks among which to look, and the order.
        range: TaskRange,
        /// The greatest number of tasks in the answer.
        limit: u32,
    },
    /// The quota, and how much of it is taken. Answered with [`Answer::Room`].
    Room,
    /// Freezes a copy of the whole state, so that the client can read it in chunks. A replica answers with
    /// [`Answer::Frozen`]; the state cannot.
    Freeze {
        /// A random number, which identifies the request if it is repeated.
        number: u64,
    },
    /// One chunk of the image of a frozen state. The replica that holds it answers with [`Answer::FrozenChunk`].
    FrozenChunk {
        /// The frozen state.
        of: FrozenId,
        /// The number of the chunk, counted from zero. It must be the chunk that was read last, or the next one.
        place: u32,
    },
    /// The workers that have joined with a token. Answered with [`Answer::Workers`].
    Workers,
    /// Tokens of clients. Answered with [`Answer::Tokens`].
    Tokens {
        /// Only the token with this hash, and only if it is valid. Without it, all tokens.
        with: Option<TokenHash>,
    },
    #[doc(hidden)]
    Retired1(Retired),
    #[doc(hidden)]
    Retired2(Retired),
    #[doc(hidden)]
    Retired3(Retired),
    #[doc(hidden)]
    Retired4(Retired),
    #[doc(hidden)]
    Retired5(Retired),
    /// Limits in the order of their names, also those that tasks name and that are not set. Answered with
    /// [`Answer::Limits`], which is empty only at the end.
    Limits {
        /// Only limits after this name.
        after: Option<String>,
        /// The greatest number of limits in the answer.
        limit: u32,
    },
    /// The limit with this name. Answered with [`Answer::Limits`].
    Limit(String),
    #[doc(hidden)]
    Retired6(Retired),
    /// Kinds of task that have unfinished tasks or are paused, in the order of their names. Answered with
    /// [`Answer::Kinds`], which is empty only at the end.
    Kinds {
        /// Only kinds after this name.
        after: Option<String>,
        /// The greatest number of kinds in the answer.
        limit: u32,
    },
    /// The kinds of task and the workers for which no attempts start. Answered with [`Answer::Pauses`].
    Pauses,
    /// The last events of the cluster. A replica answers with [`Answer::Events`]. The state cannot answer, because it
    /// does not store past changes.
    Events(EventsAfter),
    /// The first claims that wait for a primitive, in their order. Answered with [`Answer::Waiters`].
    Waiters(RightId),
    /// One path of the tree, which is the ZooKeeper-style view of the keys. Answered with [`Answer::Path`].
    Path(ReadPath),
    /// The mapping from cluster times to wall-clock dates. Answered with [`Answer::Calendar`].
    Calendar,
    #[doc(hidden)]
    Retired7(Retired),
    #[doc(hidden)]
    Retired8(Retired),
    #[doc(hidden)]
    Retired9(Retired),
    /// The external workers that have got attempts of a task. Answered with [`Answer::Runners`].
    Runners(TaskId),
    /// External workers. Answered with [`Answer::OutsideWorkers`].
    OutsideWorkers {
        /// Only workers with greater ids than this.
        after: NodeId,
        /// The greatest number of workers in the answer.
        limit: u32,
    },
    /// The attempts of an external worker. Answered with [`Answer::OutsideAttempts`].
    OutsideAttempts(NodeId),
    /// The last checkpoint of a task. Answered with [`Answer::Value`].
    Checkpoint(TaskId),
    #[doc(hidden)]
    Retired10(Retired),
    /// Sets of shards. Answered with [`Answer::Shards`].
    Shards(ShardQuery),
    /// Durable actors and singletons. Answered with [`Answer::Actors`].
    Actors(ActorQuery),
    /// The version of the cluster. Answered with [`Answer::Version`].
    Version,
    /// Counters in the order of their names. Answered with [`Answer::Counters`].
    Counters {
        /// Only names that begin with this.
        prefix: String,
        /// Only names after this one.
        after: String,
        /// The greatest number of counters in the answer.
        limit: u32,
    },
    /// The facts from which a client finds work that may be stuck, such as waiting tasks that no worker can run.
    /// Answered with [`Answer::Survey`].
    Survey {
        /// Only kinds and schedules whose names begin with this.
        prefix: String,
    },
    /// The tasks that wait for an operator after a restore or a recovery.
    Held(HeldQuery),
    /// The bounds at which work is refused. Answered with [`Answer::Capacities`].
    Capacities,
    /// The nodes without the slots, kinds and attempts of their external workers. Answered with [`Answer::Nodes`].
    BareNodes,
    /// Deadlocks, and shards that are not released. Answered with [`Answer::Stalls`].
    Stalls {
        /// Only kinds and sets whose names begin with this.
        prefix: String,
    },
    /// All facts about these tasks, at one revision. Answered with [`Answer::Details`].
    Details(Vec<TaskId>, TaskPart),
    /// All facts about schedules. Answered with [`Answer::ScheduleDetails`].
    ScheduleDetails(ScheduleRange),
    /// The voters that have a session, without their attempts. Answered with [`Answer::Nodes`].
    VoterNodes,
    /// One node or external worker that offers this kind. If there is none, a few with different other kinds. Answered
    /// with [`Answer::Nodes`], without attempts.
    Offering(String),
    /// The last successes and failures of schedules. Answered with [`Answer::ScheduleRuns`].
    ScheduleRuns {
        /// Only schedules whose names begin with this.
        prefix: String,
    },
    /// Jobs and their members. Answered with [`Answer::Jobs`].
    Jobs(JobQuery),
    /// Ended tasks, from the files of the asked node. Answered with [`Answer::TaskHistory`].
    TaskHistory(Box<HistorySearch>),
    /// The task with this idempotency key, if its record exists. Answered with [`Answer::Found`].
    TaskWithKey(String),
    /// The resources that attempts hold. Answered with [`Answer::UsedResources`].
    UsedResources {
        /// Only workers whose sessions have greater ids than this.
        after: SessionId,
    },
    /// The waiting tasks that ask for resources. Answered with [`Answer::ResourceDemands`].
    ResourceDemands {
        /// Only kinds whose names begin with this.
        prefix: String,
    },
    /// The steps of a task. Answered with [`Answer::Steps`].
    Steps(StepQuery),
    /// The [summary](Self::Summary) with further counts. Answered with [`Answer::Totals`].
    Totals,
    /// The task that was last submitted with this idempotency key, or its latest replay if it has one. Answered with
    /// [`Answer::Found`]. If that task has no record, the answer has only its id, as `next`.
    NewestWithKey(String),
    /// The failed task that a hook reports. Answered with [`Answer::Details`].
    FailedTask {
        /// The task of the hook.
        hook: TaskId,
        /// The large part of the task, such as its input, that the answer should contain.
        part: TaskPart,
    },
    /// The hooks of tasks that have failed themselves. Answered with [`Answer::FailedHooks`].
    FailedHooks {
        /// The prefix of their kinds.
        prefix: String,
    },
    /// The reasons why these tasks wait, for at most [`MAX_TASKS`](crate::waits::TaskWait::MAX_TASKS) of them. The
    /// master answers with [`Answer::Waits`]. A stale read at another node knows less: it only compares the tasks with
    /// the offers of the workers.
    Waits(Vec<TaskId>),
    /// The requirements that tasks which may not start yet will place on workers. Answered with
    /// [`Answer::LaterDemands`].
    LaterDemands {
        /// Only kinds whose names begin with this.
        prefix: String,
    },
    /// The ids of the erased tasks, as a list of ranges that only grows. Answered with [`Answer::Erasures`].
    Erasures {
        /// The number of ranges that the caller has read.
        after: u64,
    },
    /// Like `FindTasks`, with further conditions, such as the job, schedule or parent of a task. Answered with
    /// [`Answer::Found`].
    SearchTasks {
        /// The conditions.
        search: Box<TaskSearch>,
        /// The tasks among which to look, and the order.
        range: TaskRange,
        /// The greatest number of tasks in the answer.
        limit: u32,
    },
    /// The quotas of all prefixes. Answered with [`Answer::PrefixQuotas`].
    PrefixQuotas,
    /// The size and the condition of the archive. Answered with [`Answer::Archive`].
    Archive,
    /// A part of the first file of the archive from this bundle on, for a backup. A replica answers with
    /// [`Answer::ArchiveFile`].
    ArchiveFile {
        /// The number of the bundle.
        bundle: u64,
        /// The position in the file of that bundle, in bytes. A later file is read from its beginning.
        offset: u64,
    },
    /// The steps of a task that a worker has not read yet. The cursor says how far it has read. Answered with
    /// [`Answer::NewSteps`].
    NewSteps(StepQuery, StepCursor),
    /// The tasks that have finished without receiving their signals. Answered with [`Answer::UndeliveredSignals`].
    UndeliveredSignals {
        /// Only kinds whose names begin with this.
        prefix: String,
    },
    /// The uploads with these keys. Answered with [`Answer::Uploads`].
    Uploads(Vec<crate::UploadKey>),
    /// One task with the remarks about its result. Answered with [`Answer::TaskOutcome`].
    TaskOutcome {
        /// The task.
        task: TaskId,
        /// True if the replica holds its answer back until the task has ended.
        waits: bool,
    },
    /// The processes of the clients of these sessions, since version 12. Answered with [`Answer::Processes`].
    Processes(Vec<crate::types::SessionId>),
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
            || matches!(self, Self::Shards(ShardQuery::Grants { known: Some(_), .. }))
            || matches!(self, Self::Shards(ShardQuery::Set { known: Some(_), .. } | ShardQuery::Holding { .. }))
            || matches!(self, Self::Jobs(JobQuery::Await(_) | JobQuery::AwaitMembers(..)))
            || matches!(
                self,
                Self::Actors(ActorQuery::Reply(..) | ActorQuery::SingletonReply(..) | ActorQuery::Mail(_))
            )
    }
}
