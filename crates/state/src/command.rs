//! Commands of the replicated log.
//!
//! Every change of the replicated state is a `Command`. Two of its variants contain most of the others:
//!
//! * `Command::Client` carries an `Operation` that a client has requested, such as the write of a key.
//! * `Command::Master` carries a `MasterCommand`, a decision such as the grant of an attempt to a worker.
//!
//! "Answered with" names the result of applying a command, and "Since" the first cluster version that has it. Labels
//! such as F12 name rules in `docs/internals/rules.md`.
//!
//! Several commands distinguish two ways to learn that a process has died. A newer process of the same node is *proof*.
//! A closed link and a refused connection are only *evidence*, which is enough only for sessions and tasks that accept
//! the small risk of a mistake.
//!
//! A variant is encoded by its position, so the variants are listed in the order of their introduction, not by subject.
//!
//! The types that the commands carry follow. The largest is `WorkerOffer`, in which a worker tells the master what it
//! can run. Some of its fields concern *waiting parents*: attempts that stay on their worker while they wait for tasks
//! that they have submitted. Such a parent lends its CPUs to other attempts, but keeps its other resources.
//!
//! # Invariants
//!
//! * A command carries all preconditions of the decision behind it, and changes nothing if one of them fails. An old
//!   decision is therefore harmless wherever it lands in the log.
//! * The result of a command depends only on the state, the time of the entry and the command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::bounds::{MAX_BEGUN, Quota};
use super::migration::Offer;
use super::nodes::defaults::{KindDefaults, defaults_size};
#[cfg(doc)]
use super::{Answer, Refused};
use crate::archive::ArchiveCommand;
use crate::mutants::{Bug, is_on};
use crate::numbered::numbered_in_old_form;
use crate::types::{Attempt, ClusterTime, Fence, Incarnation, JobId, NodeId, Seq, SessionId, TaskId, UnixTime};
use crate::version::{Build, Version};
use crate::{
    ActorOperation, AttemptReport, CounterOperation, Delete, DueDates, DueTicks, HeldVerdict, Host, JobAction, JobRef,
    Join, LimitOperation, NewJoinToken, OpenSession, Outcome, Outside, PackedOptions, PauseOperation, Purge, Put,
    ReleaseCause, Remedy, Replay, Resources, RightOperation, ScheduleOperation, ShardOperation, SignalWithStart,
    StepAction, Submission, TaskDefinition, TaskPlan, TaskSpec, Ticket, TokenOperation, Transaction, TreeOperation,
};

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
    /// Renews sessions that showed signs of life. Answered with [`Answer::Renewed`], which names the sessions that do
    /// not exist.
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
    /// it. Answered and repeated like [`Self::Register`].
    RegisterWorker {
        /// Time to live without a renewal.
        ttl: Duration,
        /// The worker.
        worker: NodeId,
    },
    /// The date by the leader's wall clock. It is the first command of each entry.
    Date(UnixTime),
    /// Handles the ticks of schedules that are due: each one submits its task, is skipped, or waits. Answered with
    /// [`Answer::Count`]: the number of schedules that could not continue.
    Ticks(Vec<DueDates>),
    /// A decision of the leader about the archive. Answered with [`Answer::Ok`].
    Archive(ArchiveCommand),
    /// Acts like [`Self::Ticks`], and stores the local time of each schedule's next tick.
    LocalTicks(DueTicks),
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
    /// Opens a session with a label, and optionally bound to the process that hosts it. Answered with
    /// [`Answer::Registered`].
    OpenSession(OpenSession),
    /// Ends any client session. Answered with [`Answer::Ok`], or [`Refused::NoSession`].
    EndSession {
        /// The session.
        session: SessionId,
        /// The reason.
        cause: ClientEnd,
    },
    /// Claims or changes a coordination primitive, such as a lock.
    Right(RightOperation),
    /// Adds to a counter, or removes it.
    Counter(CounterOperation),
    /// Changes which nodes should vote. Answered with [`Answer::Ok`] as soon as the change of the roster is recorded.
    /// The leader then changes the configuration step by step.
    Roster(RosterChange),
    /// Cancels waiting tasks together, a limited number at a time. Answered with [`Answer::Purged`].
    Purge(Purge),
    /// Sets the quota. Answered with [`Answer::Ok`].
    SetQuota(Quota),
    /// Records a join token. Answered with [`Answer::Ok`].
    CreateJoinToken(NewJoinToken),
    /// Admits a worker with a join token, or renews its admission. Answered with [`Answer::Joined`].
    Join(Join),
    /// Creates or revokes a token.
    Token(TokenOperation),
    /// Removes the records of the tasks in the list that failed or were lost. Answered with [`Answer::Count`].
    ForgetTasks(Vec<TaskId>),
    /// Records tasks like [`Operation::Submit`]. Some of them wait for a time or for other tasks, or have a deadline.
    SubmitPlanned {
        /// The tasks.
        tasks: Vec<TaskSpec>,
        /// The plans, by the positions of their tasks in `tasks`, counted from zero.
        plans: BTreeMap<u32, TaskPlan>,
    },
    /// Reports the wall-clock date. Answered with [`Answer::Ok`]. Only old logs have it.
    SetDate(UnixTime),
    /// Changes a schedule, or submits its tasks.
    Schedule(ScheduleOperation),
    /// The form of [`Operation::AddUndo`] in old logs.
    Undo {
        /// The task of the attempt.
        task: TaskId,
        /// The fencing token of the attempt.
        fence: Fence,
        /// The task that undoes it.
        by: Box<TaskSpec>,
    },
    /// Sets or removes a limit by name. Answered with [`Answer::Ok`].
    Limit(LimitOperation),
    /// Pauses or drains a kind of task, drains a worker, or takes that back.
    Pause(PauseOperation),
    /// Changes keys as a ZooKeeper-style tree, or connects a session for that.
    Tree(TreeOperation),
    /// Stores the checkpoint or the progress of an attempt. Answered with [`Answer::Ok`], or with [`Refused::NotHeld`]
    /// if the attempt has ended and stopped.
    Report {
        /// The task of the attempt.
        task: TaskId,
        /// The fencing token of the attempt.
        fence: Fence,
        /// The report.
        report: AttemptReport,
    },
    /// Removes the records of done and cancelled tasks, a limited number at a time. The reason is not used. Answered
    /// with [`Answer::Purged`].
    RemoveEnded(Purge),
    /// Records tasks like [`Operation::SubmitPlanned`]. Some of them have options.
    SubmitWith {
        /// The tasks.
        tasks: Vec<TaskSpec>,
        /// The plans, by the positions of their tasks in `tasks`, counted from zero.
        plans: BTreeMap<u32, TaskPlan>,
        /// The options, by the same positions.
        options: BTreeMap<u32, PackedOptions>,
    },
    /// Joins or leaves a set of shards, or releases some.
    Shards(ShardOperation),
    /// Sends messages to an actor, or changes actors for a host or an operator.
    Actors(ActorOperation),
    /// Decides about the tasks in the list that wait for an operator after a restore or a recovery: releases or drops
    /// them, a limited number at a time. Answered with [`Answer::Purged`].
    DecideHeld(HeldVerdict, BTreeSet<TaskId>),
    /// Allows the records of these finished tasks to be evicted when memory is short. Answered with [`Answer::Count`].
    Acknowledge(Vec<TaskId>),
    /// Records a task that runs only if this attempt ends without a result, and then undoes its side effects. Changes
    /// nothing if the attempt has the same record already. Answered with [`Answer::Ok`], or with [`Refused::NotHeld`]
    /// if the attempt has ended.
    AddUndo {
        /// The task of the attempt.
        task: TaskId,
        /// The fencing token of the attempt.
        fence: Fence,
        /// The task that undoes it.
        by: Box<TaskDefinition>,
    },
    /// Creates or changes a job.
    Job(JobRef, JobAction),
    /// Sets defaults for the attempts of a worker, until its session ends.
    DeclareDefaults(NodeId, KindDefaults),
    /// Changes a step of a task.
    Step {
        /// The task.
        task: TaskId,
        /// The name of the step.
        name: String,
        /// The change.
        action: StepAction,
    },
    /// Replays dead tasks. Answered with [`Answer::Replayed`].
    Replay(Box<Replay>),
    /// [Erases](crate::erasure) finished tasks, even if their records have expired. Answered with [`Answer::Erased`].
    Erase(Vec<TaskId>),
    /// Ends the pause of a task. Answered with [`Answer::Ok`].
    Remedy {
        /// The task.
        task: TaskId,
        /// The change that removes its obstacle.
        remedy: Remedy,
    },
    /// Sets or clears the quota of a prefix. Answered with [`Answer::Ok`].
    SetPrefixQuota {
        /// The prefix of the names that count.
        prefix: String,
        /// The quota in bytes, or `None` to clear it.
        bytes: Option<u64>,
    },
    /// Removes the tasks in the list that are archived, unless a task depends on them. Answered with [`Answer::Count`].
    RemoveArchived(Vec<TaskId>),
    /// Queues a signal in the unfinished task with a key, and starts that task if there is none. Answered with
    /// [`Answer::Submitted`].
    SignalWithStart(Box<SignalWithStart>),
    /// Records the files that a client uploads for its commands, or extends the time for which they are kept. Answered
    /// with [`Answer::Ok`].
    Announce(Box<crate::Announcement>),
    /// Executes a write at most once for its idempotency key. Answered like that write.
    Idempotent(Box<crate::Idempotent>),
    /// Ends a claim unless it has been granted. Answered with [`Answer::Claim`]: the state of the claim afterwards.
    Withdraw {
        /// The primitive.
        right: crate::RightId,
        /// The session that owns the claim.
        session: SessionId,
        /// The claim.
        claim: crate::types::ClaimId,
    },
    /// Opens a session like [`Operation::OpenSession`], and records the process of its client. Since version 12.
    OpenSessionFor(crate::ClientProcess, OpenSession),
}

impl Operation {
    /// Returns an upper bound of the operation's size in the log, in bytes. The session and request number are not
    /// included. The constants stand for the fields of fixed size, with up to ten bytes for each encoded number.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Submit(_) | Self::SubmitPlanned { .. } | Self::SubmitWith { .. } => {
                let Submission { tasks, plans, options } = self.submission().unwrap_or(Submission::NONE);
                let parts = tasks.iter().map(TaskSpec::size).chain(plans.values().map(TaskPlan::size));
                parts.chain(options.values().map(|options| 5 + options.size())).sum()
            }
            Self::Cancel { reason, .. } => reason.len(),
            Self::Job(job, action) => 20 + job.name.len() + action.size(),
            Self::Step { name, action, .. } => name.len() + action.size(),
            Self::Replay(replay) => replay.size(),
            Self::SignalWithStart(request) => request.size(),
            Self::Announce(announcement) => announcement.size(),
            Self::Idempotent(request) => request.size(),
            Self::Withdraw { right, .. } => 40 + right.name.len(),
            Self::Remedy { remedy, .. } => remedy.size(),
            Self::Put(put) => put.size(),
            Self::Delete(delete) => 20 + delete.key.len(),
            Self::Transact(transaction) => transaction.size(),
            Self::OpenSession(opening) => opening.about.label.len(),
            Self::OpenSessionFor(process, opening) => process.size() + opening.about.label.len(),
            Self::Right(operation) => operation.size(),
            Self::Counter(operation) => operation.size(),
            Self::Purge(purge) | Self::RemoveEnded(purge) => {
                40 + purge.reason.len() + purge.filter.kind.as_ref().map_or(0, String::len)
            }
            Self::SetPrefixQuota { prefix, .. } => 20 + prefix.len(),
            Self::Join(join) => 100 + join.name.len(),
            Self::CreateJoinToken(_) => 50,
            Self::Token(operation) => operation.size(),
            Self::ForgetTasks(tasks) | Self::Acknowledge(tasks) | Self::Erase(tasks) | Self::RemoveArchived(tasks) => {
                10 * tasks.len()
            }
            Self::DecideHeld(_, tasks) => 10 + 10 * tasks.len(),
            Self::DeclareDefaults(_, defaults) => 20 + defaults_size(defaults),
            Self::SetDate(_) => 10,
            Self::Schedule(operation) => operation.size(),
            Self::AddUndo { by, .. } => 20 + by.size(),
            Self::Undo { by, .. } => 20 + by.size(),
            Self::Limit(operation) => 50 + operation.name().len(),
            Self::Pause(operation) => operation.size(),
            Self::Tree(operation) => operation.size(),
            Self::Shards(operation) => operation.size(),
            Self::Actors(operation) => operation.size(),
            Self::Report { report, .. } => 20 + report.size(),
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
    /// the same step, because the new process is proof that the older one is dead (F12 in `docs/internals/rules.md`).
    /// If the command is repeated for the same process, it only updates the offer and renews the session.
    OpenNode {
        /// The node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// The slots, task kinds and labels that the node offers.
        offer: Box<WorkerOffer>,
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
    /// worker's session exists. A task on standby (see `PassOver`) waits for its permits again if they are in use.
    Assign {
        /// The task and the number of the attempt.
        attempt: Attempt,
        /// The worker's session.
        session: SessionId,
    },
    /// Takes an attempt back. The task is pending again, or ends as `Lost` if it may run only once and may have
    /// started.
    ///
    /// Changes nothing unless the attempt holds this fencing token. Evidence of death is not enough to take back an
    /// at-most-once task (F8).
    Release {
        /// The task.
        task: TaskId,
        /// The fencing token of the grant that is taken back.
        fence: Fence,
        /// The reason.
        cause: ReleaseCause,
    },
    /// Reports the outcome of an attempt. It is judged only by task and fencing token (F13).
    Finish {
        /// The task.
        task: TaskId,
        /// The fencing token of the grant under which the attempt ran.
        fence: Fence,
        /// The outcome.
        outcome: Outcome,
    },
    /// Grants the first attempt of a task whose submission is in the same log entry, so that the master does not know
    /// its id yet.
    ///
    /// Changes nothing unless that submission created the task, the task waits for its first attempt and the worker's
    /// session exists.
    AssignSubmitted {
        /// The submission and the position of the task in it.
        ticket: Ticket,
        /// The worker's session.
        session: SessionId,
    },
    /// Records that a stopping attempt no longer runs, as its worker has confirmed.
    Stopped {
        /// The task.
        task: TaskId,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// Opens the session of an external worker, or changes and renews it. Changes nothing if the worker has moved
    /// again, or if it has moved and its session has ended.
    OpenOutside {
        /// The worker.
        worker: NodeId,
        /// The number of times that the worker has switched to another node. It takes the place of an incarnation.
        moves: Incarnation,
        /// Its name, slots, task kinds and labels.
        offer: Box<WorkerOffer>,
        /// Time to live of the session without a renewal.
        ttl: Duration,
        /// Its node and its process.
        outside: Box<Outside>,
    },
    /// Like `Assign`, and names the GPUs of the attempt.
    AssignGpus {
        /// The task and the number of the attempt.
        attempt: Attempt,
        /// The worker's session.
        session: SessionId,
        /// The GPUs.
        gpus: super::GpuSet,
    },
    /// Puts a task on standby: it leaves its permits to other tasks, because no worker has capacity for it.
    PassOver {
        /// The task.
        task: TaskId,
    },
    /// Withdraws the worker death that was counted for a lost attempt, because its process has only lost contact.
    /// Changes nothing if no death was counted for this attempt.
    Excuse {
        /// The task.
        task: TaskId,
        /// The fencing token of the attempt.
        fence: Fence,
    },
}

numbered_in_old_form! {
    /// The offer of a node or of an external worker to the master. It is encoded as an [`Offer`].
    ///
    /// The released encoding has no place for the fields after `and`. They are stored under their numbers, in a part of
    /// that encoding which all releases pass on unchanged. A new fact is one more numbered field, of at most 128 bytes
    /// when encoded.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(into = "Offer", from = "Offer")]
    pub struct WorkerOffer {
        /// The worker's display name.
        pub label: String,
        /// The number of attempts that may run at the same time.
        pub slots: u32,
        /// The task kinds for which the worker has handlers.
        pub kinds: BTreeSet<String>,
        /// Labels of the worker, which tasks can require.
        pub labels: BTreeMap<String, String>,
        /// The build of its node, if the node announces it.
        pub build: Option<Build>,
        /// A task kind that fails on this worker and succeeds on others. The master adds this to the offer, so that
        /// every node can show it.
        pub failing: Option<Box<Failing>>,
        /// The task kinds that had slots of their own in an old log: for each, the number of its pool and the slots.
        pub shares: BTreeMap<String, (u32, u32)>,
        /// The amounts that its attempts may take together.
        pub resources: Resources,
        /// The resources of its attempts that wait for other tasks. Their CPUs are lent to other attempts.
        pub held_by_parents: Resources,
        /// The module of the function that handles a task kind. A kind without an entry accepts any module.
        pub modules: BTreeMap<String, String>,
    } and {
        /// True if the node must get no vote.
        1 => pub never_votes: bool,
        /// The name of the label that holds the node's zone, unless it is [`WorkerOffer::ZONE`].
        2 => pub zone_label: Option<Box<str>>,
        /// The limits on the tasks that the worker accepts while parents wait on it.
        8 => pub nesting: Option<super::Nesting>,
        /// The number of attempts that may wait at its node for a slot.
        9 => pub prefetch: u32,
        /// The capacity for further resource holders, which are tasks that would keep resources while they wait for
        /// other tasks. It applies while waiting parents keep resources on this worker.
        14 => pub keeper_room: Option<super::KeeperRoom>,
        /// Its GPUs, if grants may name them.
        40 => pub gpus: Option<Box<super::GpuOffer>>,
        /// The tasks and the GPUs to which `failing` is confined.
        41 => pub failing_scope: Option<Box<FailingScope>>,
        /// The submitter to whose tasks `failing` is confined, unless it is confined to a job. It may be truncated.
        50 => pub failing_submitter: Option<Box<str>>,
    }
}

impl WorkerOffer {
    /// Returns true unless the task and the worker each name a module for this kind, and the two differ.
    #[must_use]
    pub fn has_module(&self, kind: &str, module: Option<&str>) -> bool {
        module.is_none_or(|called| self.modules.get(kind).is_none_or(|defined| defined == called))
    }

    /// Returns the resources that are left while attempts hold `used`. The CPUs of waiting parents count as free.
    #[must_use]
    pub fn free_beside(&self, used: &Resources) -> Resources {
        let mut free = self.resources.clone();
        free.cpus = free.cpus.saturating_add(self.held_by_parents.cpus);
        free -= used;
        free
    }

    /// Returns the resources that become free even if no waiting parent ends: all CPUs, and the other resources except
    /// for those that the parents hold.
    #[must_use]
    pub fn attainable(&self) -> Resources {
        self.free_beside(&self.held_by_parents)
    }

    /// Returns a sentence that says which tasks fail on which worker or GPUs, if [`Self::failing`] is set.
    #[must_use]
    pub fn failing_in_words(&self) -> Option<String> {
        let Failing { kind, why, .. } = self.failing.as_deref()?;
        let FailingScope { job, name, gpus } = self.failing_scope.as_deref().cloned().unwrap_or_default();
        let work = match job {
            Some(_) => format!("job `{name}`"),
            None if name.is_empty() => format!("kind `{kind}`"),
            None => format!("kind `{kind}` and tenant `{name}`"),
        };
        let work = self.failing_submitter.iter().fold(work, |work, name| format!("{work} that `{name}` submits"));
        // The scope has the positions of the GPUs, and the offer has their names.
        let gpus: Vec<_> = self.gpus.iter().flat_map(|offer| gpus.positions().map(|it| offer.name(it))).collect();
        let worker = if self.label.is_empty() { "this node" } else { self.label.as_str() };
        let place = if gpus.is_empty() { worker.to_owned() } else { format!("{} of {worker}", gpus.join(", ")) };
        let colon = if why.is_empty() { "" } else { ": " };
        Some(format!("tasks of {work} fail on {place} and succeed elsewhere{colon}{why}"))
    }

    /// Returns true if these amounts become free only after waiting parents have ended.
    pub fn needs_parents_to_end(&self, asked: &Resources) -> bool {
        !self.held_by_parents.is_empty() && !self.attainable().covers(asked)
    }
}

/// A task kind that fails on one node and succeeds on others.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Failing {
    /// The kind of task.
    pub kind: String,
    /// The time of the first failure since the last success.
    pub since: ClusterTime,
    /// The message of one failure. It may be truncated.
    pub why: String,
}

/// Narrows a [`Failing`] to the tasks of one job or tenant, and to some GPUs of the worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FailingScope {
    /// The job of the tasks.
    pub job: Option<JobId>,
    /// The name of that job, or else of their tenant. It may be truncated.
    pub name: String,
    /// The GPUs. Empty for the whole worker.
    pub gpus: super::GpuSet,
}

/// The attempts that may have started on a node that leaves. Its other attempts have not started and never will.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Begun {
    /// All attempts up to this fencing token may have started. The node cannot say more precisely.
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

    /// If there are more than [`MAX_BEGUN`] fencing tokens, drops the list and raises `through` to the greatest of
    /// them. The result contains at least the same attempts.
    #[must_use]
    pub fn bounded(self) -> Self {
        if self.fences.len() <= MAX_BEGUN {
            return self;
        }
        let through = self.fences.iter().copied().fold(self.through, Ord::max);
        Self { through, fences: Vec::new() }
    }

    /// Returns true if the attempt with this fencing token may have started.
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
