//! Commands of the replicated log, queries of the state, and their answers.
//!
//! # Invariants
//!
//! * A command carries all preconditions of the decision behind it, and changes nothing if one of them fails. An old
//!   decision is therefore harmless wherever it lands in the log.
//! * The result of a command depends only on the state, the time of the entry and the command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::limits::{MAX_BEGUN, MAX_KIND, Quota, cut};
use crate::events::{EventPage, EventsAfter};
use crate::mutants::{Bug, is_on};
use crate::state::{
    Agenda, Changes, ClaimState, Claimed, Connection, Counted, CounterOperation, Delete, Description, FrozenId,
    FrozenState, Host, Join, JoinedWorker, KeyPage, KindView, LimitOperation, LimitView, LimitWait, List, NewJoinToken,
    OpenSession, Outcome, PathView, PauseOperation, PauseView, PlanView, Purge, Put, ReadPath, ReleaseCause, RightId,
    RightLine, RightOperation, RightView, Roster, ScheduleOperation, ScheduleView, SessionView, Submitted, TaskFilter,
    TaskPlan, TaskRange, TaskSpec, TaskView, Ticket, TokenHash, TokenOperation, TokenView, Transacted, Transaction,
    TreeOperation, TreeResults, Value, Watch,
};
use crate::types::{
    Attempt, ClaimId, ClusterTime, Fence, Incarnation, NodeId, Revision, Seq, SessionId, TaskId, UnixTime,
};
use crate::version::Version;

/// One command of the replicated log. An entry carries a batch of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Command {
    /// Opens a client session. Answered with [`Answer::Registered`]. If it is repeated, it opens another session, and
    /// the first one expires unused.
    Register {
        /// Time to live without a renewal.
        ttl: Duration,
    },
    /// One request of a client session. It is executed once, even if it arrives several times.
    Client {
        /// The session.
        session: SessionId,
        /// The number of the request within its session.
        seq: Seq,
        /// The client has received the answers to all requests before this one.
        first_incomplete: Seq,
        /// The operation to execute.
        operation: Operation,
    },
    /// Renews sessions that showed signs of life. Answered with [`Answer::Renewed`], which names the sessions that do not exist.
    Renew {
        /// The sessions, of clients and of nodes.
        sessions: Vec<SessionId>,
    },
    /// Deletes the stored replies that a client has received. It is needed for clients that may send no other request
    /// for a long time. Answered with [`Answer::Ok`].
    Heard {
        /// The client's session.
        session: SessionId,
        /// The client has received the answers to all requests before this one.
        first_incomplete: Seq,
    },
    /// Ends sessions and records whose deadline has passed, up to a limited number. Nothing ends before its deadline in
    /// cluster time, even if `before` is later.
    Expire {
        /// Everything with a deadline up to this cluster time expires.
        before: ClusterTime,
    },
    /// A decision of the master.
    Master(MasterCommand),
    /// Raises the cluster version by one, because every node speaks the next one. Answered with [`Answer::Ok`].
    Raise {
        /// The next version.
        version: Version,
    },
    /// Opens a client session of a worker that has joined with a token. No other such worker can send requests under
    /// it. Answered and repeated like [`Self::Register`]. Since [`Version::LARGE_BACKLOG`].
    RegisterWorker {
        /// Time to live without a renewal.
        ttl: Duration,
        /// The worker.
        worker: NodeId,
    },
}

/// An operation that a client can request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Operation {
    /// Records these tasks, all or none. Answered with [`Answer::Submitted`], with one id per task in the same order.
    Submit(Vec<TaskSpec>),
    /// Ends a task that has not ended yet. Answered with [`Answer::Task`].
    Cancel {
        /// The task.
        task: TaskId,
        /// The reason, which is shown with the task.
        reason: String,
    },
    /// Sets a key. Answered with [`Answer::Written`], or with [`Answer::Sequenced`] for a sequence key.
    Put(Put),
    /// Removes a key. Answered with [`Answer::Written`], or [`Refused::NotFound`].
    Delete(Delete),
    /// Reads and writes several keys in one step. Answered with [`Answer::Transacted`].
    Transact(Transaction),
    /// Ends the session of this request. Answered with [`Answer::Ok`].
    Close,
    /// Opens a session with a label, and optionally bound to the process that hosts it. Answered with [`Answer::Registered`].
    OpenSession(OpenSession),
    /// Ends any client session. Answered with [`Answer::Ok`], or [`Refused::NoSession`].
    EndSession {
        /// The session.
        session: SessionId,
        /// The reason.
        cause: ClientEnd,
    },
    /// Claims a right, or changes one.
    Right(RightOperation),
    /// Adds to a counter, or removes it.
    Counter(CounterOperation),
    /// Changes which nodes shall vote. Answered with [`Answer::Ok`] as soon as the change of the roster is recorded.
    /// The leader then changes the configuration step by step.
    Roster(RosterChange),
    /// Cancels waiting tasks together, a limited number at a time. Answered with [`Answer::Purged`]. Since
    /// [`Version::LARGE_BACKLOG`].
    Purge(Purge),
    /// Sets the quota. Answered with [`Answer::Ok`]. Since [`Version::LARGE_BACKLOG`].
    SetQuota(Quota),
    /// Records a join token. Answered with [`Answer::Ok`]. Since [`Version::LARGE_BACKLOG`].
    CreateJoinToken(NewJoinToken),
    /// Admits a worker with a join token, or renews its admission. Answered with [`Answer::Joined`]. Since
    /// [`Version::LARGE_BACKLOG`].
    Join(Join),
    /// Creates or revokes a token. Since [`Version::LARGE_BACKLOG`].
    Token(TokenOperation),
    /// Removes the records of those of these tasks that failed or were lost. Answered with [`Answer::Count`]. Since
    /// [`Version::LARGE_BACKLOG`].
    ForgetTasks(Vec<TaskId>),
    /// Records tasks like [`Operation::Submit`]. Some of them wait for a time or for other tasks, or have a deadline. Since
    /// [`Version::LARGE_BACKLOG`].
    SubmitPlanned {
        /// The tasks.
        tasks: Vec<TaskSpec>,
        /// The plans, by the places of their tasks, counted from zero.
        plans: BTreeMap<u32, TaskPlan>,
    },
    /// Tells the date. Answered with [`Answer::Ok`]. Since [`Version::LARGE_BACKLOG`].
    SetDate(UnixTime),
    /// Changes a schedule, or submits its tasks. Since [`Version::LARGE_BACKLOG`].
    Schedule(ScheduleOperation),
    /// Records a task that runs only if this attempt ends without a result, and then undoes its side effects. Changes
    /// nothing if the attempt has the same record already. Answered with [`Answer::Ok`], or with [`Refused::NotHeld`]
    /// if the attempt has ended. Since [`Version::LARGE_BACKLOG`].
    Undo {
        /// The task of the attempt.
        task: TaskId,
        /// The fence of the attempt.
        fence: Fence,
        /// The task that undoes it.
        by: Box<TaskSpec>,
    },
    /// Sets or removes a limit by name. Answered with [`Answer::Ok`]. Since [`Version::LARGE_BACKLOG`].
    Limit(LimitOperation),
    /// Orders that no attempts start, for a kind of task or on a worker. Since [`Version::LARGE_BACKLOG`].
    Pause(PauseOperation),
    /// Changes keys as a tree, or connects a session for that. Since [`Version::TREE`].
    Tree(TreeOperation),
}

impl Operation {
    /// Returns an upper bound of the operation's size in the log, in bytes. The session and request number are not included.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Submit(tasks) => tasks.iter().map(TaskSpec::size).sum(),
            Self::Cancel { reason, .. } => reason.len(),
            Self::Put(put) => put.size(),
            Self::Delete(delete) => 20 + delete.key.len(),
            Self::Transact(transaction) => transaction.size(),
            Self::OpenSession(opening) => opening.about.label.len(),
            Self::Right(operation) => operation.size(),
            Self::Counter(operation) => operation.size(),
            Self::Purge(purge) => 40 + purge.reason.len() + purge.filter.kind.as_ref().map_or(0, String::len),
            Self::Join(join) => 100 + join.name.len(),
            Self::CreateJoinToken(_) => 50,
            Self::Token(operation) => operation.size(),
            Self::ForgetTasks(tasks) => 10 * tasks.len(),
            Self::SubmitPlanned { tasks, plans } => {
                tasks.iter().map(TaskSpec::size).sum::<usize>() + plans.values().map(TaskPlan::size).sum::<usize>()
            }
            Self::SetDate(_) => 10,
            Self::Schedule(operation) => operation.size(),
            Self::Undo { by, .. } => 20 + by.size(),
            Self::Limit(operation) => 50 + operation.name().len(),
            Self::Pause(operation) => operation.size(),
            Self::Tree(operation) => operation.size(),
            Self::Close | Self::EndSession { .. } | Self::Roster(_) | Self::SetQuota(_) => 0,
        }
    }
}

/// An operator's change of the roster. Repeating a change has no further effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RosterChange {
    /// The node becomes a voter, in addition to the present voters.
    Promote(NodeId),
    /// The node stops voting, and no other node takes its place.
    Demote(NodeId),
    /// The node stops voting and must leave the cluster. Another node may take its place as a voter.
    Remove(NodeId),
}

/// A decision of the master. Only the master proposes these commands, tagged with its epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MasterCommand {
    /// Opens the session of a node's process. If an older process of the same node has a session, that session ends in
    /// the same step, because the new process is proof that the older one is dead (F12). If the command is repeated for
    /// the same process, it only updates the offer and renews the session.
    OpenNode {
        /// The node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// The slots, task kinds and labels that the node offers.
        offer: Offer,
        /// Time to live of the session without a renewal.
        ttl: Duration,
    },
    /// Ends the client sessions in a process that is probably dead, if they accept evidence instead of proof (F12).
    EndReleased(Host),
    /// Ends a node's session early, because the node sent a leave message. Its attempts are taken back. Tasks whose
    /// attempt certainly never started are granted again, even if they may run only once.
    EndNode {
        /// The session.
        session: SessionId,
        /// The attempts that may have started on the node.
        begun: Begun,
    },
    /// Grants an attempt to a worker. Changes nothing unless the task is pending, this is its next attempt and the
    /// worker's session exists.
    Assign {
        /// The task and the number of the attempt.
        attempt: Attempt,
        /// The worker's session.
        session: SessionId,
    },
    /// Takes an attempt back. The task is pending again, or ends as `Lost` if it may run only once and may have started.
    ///
    /// Changes nothing unless the attempt holds this fence. Evidence of death is not enough to take back an at-most-once task (F8).
    Release {
        /// The task.
        task: TaskId,
        /// The fence of the grant that is taken back.
        fence: Fence,
        /// The reason.
        cause: ReleaseCause,
    },
    /// Reports the outcome of an attempt. It is judged only by task and fence (F13).
    Finish {
        /// The task.
        task: TaskId,
        /// The fence of the grant under which the attempt ran.
        fence: Fence,
        /// The outcome.
        outcome: Outcome,
    },
    /// Grants the first attempt of a task whose submission is in the same log entry, so that the master does not know its id yet.
    ///
    /// Changes nothing unless that submission created the task, the task waits for its first attempt and the worker's
    /// session exists (D8).
    AssignSubmitted {
        /// The submission and the position of the task in it.
        ticket: Ticket,
        /// The worker's session.
        session: SessionId,
    },
}

/// The task kinds, slots and labels that a node offers to the master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Offer {
    /// The node's display name.
    pub label: String,
    /// The number of attempts that may run at the same time.
    pub slots: u32,
    /// The task kinds for which the node has handlers.
    pub kinds: BTreeSet<String>,
    /// Labels of the node, which tasks can require.
    pub labels: BTreeMap<String, String>,
}

/// A task kind that fails on one node and succeeds on others. The master stores it as a label of the node in the log,
/// so that every node can show it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Failing {
    /// The kind of task.
    pub kind: String,
    /// The time of the first failure since the last success.
    pub since: ClusterTime,
    /// The message of one failure. It may be cut.
    pub why: String,
}

impl Failing {
    /// The name of the label that stores it.
    pub const LABEL: &str = "tenure.failing";

    /// Returns the value of the label, at most [`MAX_KIND`] bytes.
    #[must_use]
    pub fn to_label(&self) -> String {
        let line = |text: &str| text.replace('\n', " ");
        let text = format!("{}\n{}\n{}", self.since.0, cut(&line(&self.kind), MAX_KIND / 2), line(&self.why));
        cut(&text, MAX_KIND).to_owned()
    }

    /// Reads the failing kind from the labels of a node, if there is one.
    #[must_use]
    pub fn of(offer: &Offer) -> Option<Self> {
        let mut parts = offer.labels.get(Self::LABEL)?.splitn(3, '\n');
        let since = ClusterTime(parts.next()?.parse().ok()?);
        Some(Self { since, kind: parts.next()?.to_owned(), why: parts.next()?.to_owned() })
    }
}

/// The attempts that may have started on a node that leaves. Its other attempts have not started and never will.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Begun {
    /// All attempts up to this fence may have started. The node cannot say more precisely.
    pub through: Fence,
    /// Further attempts that may have started.
    pub fences: Vec<Fence>,
}

impl Begun {
    /// Returns the approximate size in the log, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.fences.len() * 10
    }

    /// Shortens a list of more than [`MAX_BEGUN`] fences to its greatest one, as a bound. The result contains at least
    /// the same attempts.
    #[must_use]
    pub fn bounded(self) -> Self {
        if self.fences.len() <= MAX_BEGUN {
            return self;
        }
        let through = self.fences.iter().copied().fold(self.through, Ord::max);
        Self { through, fences: Vec::new() }
    }

    /// Returns true if the attempt with this fence may have started.
    #[must_use]
    pub fn contains(&self, fence: Fence) -> bool {
        fence <= self.through || self.fences.contains(&fence) || is_on(Bug::GoodbyeLosesAll)
    }
}

/// The reason why a client's session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ClientEnd {
    /// The client closed it.
    Closed,
    /// Another client or an operator ended it.
    Killed,
    /// It was not renewed in time.
    Expired,
    /// Its process is certainly dead: a newer process of the same node exists.
    Proven,
    /// Its process is probably dead, and the session accepts evidence instead of proof.
    Evidence,
}

/// A query of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Query {
    /// One task. Answered with [`Answer::Task`].
    Task(TaskId),
    /// One task, after it has ended. Answered with [`Answer::Task`]. The state answers at once; the replica does the waiting.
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
    /// One right and its holders. Answered with [`Answer::Right`].
    Right {
        /// The right.
        right: RightId,
        /// Only holders with greater fences than this are shown.
        after: Fence,
    },
    /// One right, as soon as its revision differs from `after`; zero waits until the right is in use. Intermediate
    /// states may be skipped. Answered with [`Answer::Right`], with the first page of holders. The state answers at
    /// once; the replica does the waiting.
    AwaitRight {
        /// The right.
        right: RightId,
        /// The revision of the right that the client has seen.
        after: Revision,
    },
    /// The state of a claim, as soon as the claim no longer waits. Answered with [`Answer::Claim`]. The state answers
    /// at once; the replica does the waiting.
    AwaitClaim {
        /// The right.
        right: RightId,
        /// The claim.
        claim: ClaimId,
    },
    /// The ended ones of these claims of a session, as soon as at least one has ended. Answered with [`Answer::Ended`].
    /// The state answers at once; the replica does the waiting.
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
    /// Rights that are in use, ordered by kind and name. Answered with [`Answer::Rights`], which is empty only at the end.
    Rights {
        /// Only rights after this one.
        after: Option<RightId>,
        /// The greatest number of rights in the answer.
        limit: u32,
    },
    /// The node sessions, as soon as their [sum](NodeView::sum) differs from `known`. Intermediate states may be
    /// skipped. Answered with [`Answer::Nodes`]. The state answers at once; the replica does the waiting.
    AwaitNodes {
        /// The sum of the sessions that the client has seen.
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
        /// The right.
        right: RightId,
        /// The claim.
        claim: ClaimId,
    },
    /// The number of cancelled tasks whose records still exist. Answered with [`Answer::Count`].
    Cancelled,
    /// Tasks that meet conditions. Answered with [`Answer::Found`]. Since [`Version::LARGE_BACKLOG`].
    FindTasks {
        /// The conditions.
        filter: TaskFilter,
        /// The tasks among which to look, and the order.
        range: TaskRange,
        /// The greatest number of tasks in the answer.
        limit: u32,
    },
    /// The quota, and how much of it is taken. Answered with [`Answer::Room`]. Since [`Version::LARGE_BACKLOG`].
    Room,
    /// Freezes a copy of the whole state, so that the client can read it in chunks. A replica answers with
    /// [`Answer::Frozen`]; the state cannot. Since [`Version::LARGE_BACKLOG`].
    Freeze {
        /// A random number, which identifies the request if it is repeated.
        number: u64,
    },
    /// One chunk of the image of a frozen state. The replica that holds it answers with [`Answer::FrozenChunk`]. Since
    /// [`Version::LARGE_BACKLOG`].
    FrozenChunk {
        /// The frozen state.
        of: FrozenId,
        /// The number of the chunk, counted from zero. It is that of the chunk that was read last, or the next one.
        place: u32,
    },
    /// The workers that have joined with a token. Answered with [`Answer::Workers`]. Since [`Version::LARGE_BACKLOG`].
    Workers,
    /// Tokens of clients. Answered with [`Answer::Tokens`]. Since [`Version::LARGE_BACKLOG`].
    Tokens {
        /// Only the token with this hash, and only if it is valid. Without it, all tokens.
        with: Option<TokenHash>,
    },
    /// The descriptions of these tasks. Answered with [`Answer::Descriptions`]. Since [`Version::LARGE_BACKLOG`].
    Describe {
        /// The tasks.
        tasks: Vec<TaskId>,
        /// True if the descriptions shall contain the inputs of the tasks.
        with_input: bool,
    },
    /// The plan of a task. Answered with [`Answer::Plan`]. Since [`Version::LARGE_BACKLOG`].
    Plan(TaskId),
    /// Schedules in the order of their names. Answered with [`Answer::Schedules`], which is empty only at the end. Since
    /// [`Version::LARGE_BACKLOG`].
    Schedules {
        /// Only schedules after this name.
        after: Option<String>,
        /// The greatest number of schedules in the answer.
        limit: u32,
    },
    /// The schedule with this name. Answered with [`Answer::Schedules`]. Since [`Version::LARGE_BACKLOG`].
    Schedule(String),
    /// The next ticks of schedules, for the node that proposes them. Answered with [`Answer::Agenda`]. Since
    /// [`Version::LARGE_BACKLOG`].
    Agenda,
    /// Limits in the order of their names, also those that tasks name and that are not set. Answered with
    /// [`Answer::Limits`], which is empty only at the end. Since [`Version::LARGE_BACKLOG`].
    Limits {
        /// Only limits after this name.
        after: Option<String>,
        /// The greatest number of limits in the answer.
        limit: u32,
    },
    /// The limit with this name. Answered with [`Answer::Limits`]. Since [`Version::LARGE_BACKLOG`].
    Limit(String),
    /// The limits for which a task waits. Answered with [`Answer::LimitWait`]. Since [`Version::LARGE_BACKLOG`].
    LimitWait(TaskId),
    /// Kinds of task that have unfinished tasks or are paused, in the order of their names. Answered with
    /// [`Answer::Kinds`], which is empty only at the end. Since [`Version::LARGE_BACKLOG`].
    Kinds {
        /// Only kinds after this name.
        after: Option<String>,
        /// The greatest number of kinds in the answer.
        limit: u32,
    },
    /// The kinds of task and the workers for which no attempts start. Answered with [`Answer::Pauses`]. Since
    /// [`Version::LARGE_BACKLOG`].
    Pauses,
    /// The last events of the cluster. A replica answers with [`Answer::Events`]. The state cannot answer, because it does
    /// not store past changes. Since [`Version::LARGE_BACKLOG`].
    Events(EventsAfter),
    /// The first claims that wait for a right, in their order. Answered with [`Answer::Waiters`]. Since
    /// [`Version::LARGE_BACKLOG`].
    Waiters(RightId),
    /// One path of the tree. Answered with [`Answer::Path`]. Since [`Version::TREE`].
    Path(ReadPath),
}

impl Query {
    /// Returns true if the answer may take a long time, so that a missing answer is no sign of a failure. Watches and
    /// events are not included: the replica answers them in time even if nothing has changed.
    #[must_use]
    pub fn waits(&self) -> bool {
        use Query::{Await, AwaitClaim, AwaitEnd, AwaitNodes, AwaitRight};
        matches!(self, Await(_) | AwaitNodes { .. } | AwaitRight { .. } | AwaitClaim { .. } | AwaitEnd { .. })
    }
}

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
    /// The submitted tasks, in the order of the submission. `fresh` is false if a once key led to an earlier task.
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
    Nodes(Vec<NodeView>),
    /// Counts, revision and hash.
    Summary(Summary),
    /// A right was claimed.
    Claimed(Claimed),
    /// The state of a claim.
    Claim(ClaimState),
    /// The claims of the query that have ended.
    Ended(Vec<ClaimId>),
    /// A right.
    Right(Box<RightView>),
    /// A counter.
    Counted(Counted),
    /// The operation was refused and certainly not executed.
    Refused(Refused),
    /// The roster, and how far the configuration has followed it.
    Roster(Box<RosterView>),
    /// Some rights.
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
        /// The tenants of those that have one.
        tenants: BTreeMap<TaskId, String>,
        /// The last task that was visited, if there may be more.
        next: Option<TaskId>,
    },
    /// The quota, and how much of it is taken.
    Room(Room),
    /// A state was frozen.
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
    /// The descriptions of the first tasks of the query, in its order: fewer than all if they are large, but at least
    /// one. `None` means that the task has no record.
    Descriptions(Vec<Option<Description>>),
    /// The plan of a task. `None` if the task has none, or if it has ended.
    Plan(Option<PlanView>),
    /// Some schedules.
    Schedules(Vec<ScheduleView>),
    /// The work of the node that tells the date and proposes ticks.
    Agenda(Agenda),
    /// Some limits.
    Limits(Vec<LimitView>),
    /// The limits for which a task waits. `None` if it does not wait for any, or waits for something else first.
    LimitWait(Option<LimitWait>),
    /// Some kinds of task.
    Kinds(Vec<KindView>),
    /// The kinds of task and the workers for which no attempts start.
    Pauses(PauseView),
    /// Some events.
    Events(Box<EventPage>),
    /// Some claims that wait, each with its session.
    Waiters(Vec<(ClaimId, SessionId)>),
    /// A session was opened or resumed with a password.
    Connected(Connection),
    /// The results of transactions of the tree.
    TreeChanged(TreeResults),
    /// One path of the tree.
    Path(Box<PathView>),
}

/// The quota, and how much of it is taken. All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Room {
    /// The greatest total size of tasks, keys, rights and counters.
    pub quota: Quota,
    /// Their present size.
    pub taken: u64,
    /// The size of the tasks that have not ended, and of ended ones that are stored only for the minimum time.
    pub backlog: u64,
    /// The greatest size of these tasks. Above it, new ones are refused.
    pub backlog_limit: u64,
}

/// A node's session, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeView {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// Its session.
    pub session: SessionId,
    /// The slots, task kinds and labels that the node offers.
    pub offer: Offer,
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// The number of attempts that are granted to the node.
    pub assigned: u32,
}

/// The roster, as users see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RosterView {
    /// The nodes that shall vote, and those that shall not.
    pub roster: Roster,
    /// The leader's view of all voters, learners and other nodes that could become voters. Empty if another node answers.
    pub seats: Vec<Seat>,
    /// The reason why the next step towards the roster has not happened yet. `None` if there is no such step.
    pub waits_for: Option<String>,
}

/// The leader's view of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Seat {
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
    /// Rights that are in use.
    pub rights: u64,
    /// Client sessions.
    pub sessions: u64,
}

/// The reason why an operation was refused. A refused operation was certainly not executed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The task, key or other object does not exist.
    #[error("not found")]
    NotFound,
    /// The precondition of the operation does not hold.
    #[error("conflict: the key is at revision {current}")]
    Conflict {
        /// The current revision of the key, or the fence of the task's grant. Zero if there is none.
        current: Revision,
    },
    /// The session has ended or never existed. The cluster does not know whether an earlier try of the same request was executed.
    #[error("the session has expired")]
    SessionExpired,
    /// The session that should own the object, or that should end, does not exist. The session of the request itself does.
    #[error("there is no session {0}")]
    NoSession(SessionId),
    /// The client has reported that it already has the answer to this request.
    #[error("request {0} is older than the first incomplete one")]
    Stale(Seq),
    /// Too many requests are in flight, or there is no room for the reply or for more tasks. The client can retry the request.
    #[error("too many requests are in flight")]
    Busy,
    /// The request or a part of it is too large.
    #[error("{len} bytes exceed the limit of {limit}")]
    TooLarge {
        /// The actual size.
        len: u64,
        /// The greatest allowed size.
        limit: u64,
    },
    /// The changes after the requested revision are no longer all stored. The client must read the current state and watch from there.
    #[error("changes up to revision {oldest} are forgotten")]
    Compacted {
        /// The oldest revision after which a watch can begin.
        oldest: Revision,
    },
    /// The request is invalid, for this reason.
    #[error("{0}")]
    Invalid(String),
    /// The cluster has no room for this, for the given reason.
    #[error("{0}")]
    Quota(String),
    /// The task has already ended.
    #[error("the task has ended already")]
    Ended,
    /// The right is not free, or other claims already wait for it.
    #[error("the right is not free: its newest fence is {fence}")]
    Held {
        /// The fence of the newest live grant; zero if the right has no holder.
        fence: Fence,
    },
    /// The claim does not hold the right: it still waits, has ended, or belongs to another session.
    #[error("the right is not held: its newest fence is {current}")]
    NotHeld {
        /// The fence of the newest live grant; zero if the right has no holder.
        current: Fence,
    },
    /// The once is settled. Its outcome is known and final.
    #[error("it is settled already")]
    Settled,
}
