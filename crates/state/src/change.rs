//! Changes that the master must know after an entry was applied, and its initial copy of the state.
//!
//! The master does not read the replicated state. When its epoch begins, it gets a `MasterView`, a copy of the
//! unfinished tasks and the node sessions. From then on, each applied command emits `ClusterChange`s, with which the
//! master keeps its copy up to date. For example, `Submitted` tells it that there is a new task to place. Some changes
//! are instead meant for watches, the ZooKeeper gateway or the hosts of actors, and their comments say so.
//!
//! A *grant* is the decision that a worker runs an attempt, and its fencing token (`fence`) identifies it. A grant is
//! *live* until the attempt ends or is taken back.
//!
//! The changes about tasks form four groups:
//!
//! * **The usual life.** A task that fails once and then succeeds emits `Submitted`, `Assigned`, `Pending`, `Assigned`
//!   and `Ended`.
//! * **Responses to the master.** The master's decisions go through the log, and may be outdated when they are applied.
//!   `Judged`, `Void` and `Redeemed` tell the master what became of a decision.
//! * **Waiting.** A task may be unable to start, for example before its start time or without a permit of a limit.
//!   `HeldBack`, `Due`, `Readmitted` and `Undone` tell the master when it may assign the task.
//! * **Stopping.** An attempt that has lost its grant may still run. `Stopping` and `Stopped` enclose that period.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::types::{Attempt, ClusterTime, Epoch, Fence, Incarnation, JobId, MessageId, NodeId, SessionId, TaskId};
use crate::{
    ClientEnd, DeadLetter, FailureHistory, Host, KeyChange, Outside, PackedOptions, Refused, Resources, ReturnedTasks,
    RightChange, SetId, ShardChange, StoppingAttempt, TaskSpec, Ticket, TreeChange, WaitingTasks, WorkerOffer,
};

/// The part of the state that the master works on. It is copied when the master's epoch begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MasterView {
    /// The epoch of this leadership.
    pub epoch: Epoch,
    /// Cluster time of the last entry applied.
    pub time: ClusterTime,
    /// The assigned tasks.
    pub tasks: Vec<LiveTask>,
    /// The tasks that have returned to the state pending after an attempt.
    pub returned: ReturnedTasks,
    /// The tasks that wait for their first attempt.
    pub waiting: WaitingTasks,
    /// The attempts that have lost their grant and may still run.
    pub stopping: Vec<StoppingAttempt>,
    /// The resources of the stopping attempts that have any.
    pub stopping_resources: BTreeMap<Fence, Resources>,
    /// All node sessions.
    pub nodes: Vec<NodeSession>,
    /// The earliest time at which a session or record expires unless it is renewed.
    pub next_expiry: ClusterTime,
}

/// A task that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LiveTask {
    /// The task's id.
    pub id: TaskId,
    /// The submitted description. It is shared with the task's record, not copied.
    pub spec: Arc<TaskSpec>,
    /// Its options.
    pub options: PackedOptions,
    /// Number of attempts granted so far.
    pub attempts: u32,
    /// The earliest time of the next attempt, if the task is pending.
    pub not_before: ClusterTime,
    /// The live grant, if the task is assigned.
    pub assigned: Option<Assigned>,
    /// Failures of earlier attempts, if there were any.
    pub failure_history: Option<Box<FailureHistory>>,
}

/// A live grant of an attempt to a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Assigned {
    /// The number of the attempt, counted from one.
    pub number: u32,
    /// The fencing token of the grant.
    pub fence: Fence,
    /// The node of the worker. For an external worker, the state names the node through which it works, and the master
    /// replaces that with the worker's own id in its copy.
    pub node: NodeId,
    /// The worker's session.
    pub session: SessionId,
    /// The time of the grant.
    pub since: ClusterTime,
}

/// The live session of a node or of an external worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NodeSession {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The session.
    pub session: SessionId,
    /// The slots, task kinds and labels that the node offers.
    pub offer: WorkerOffer,
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// The time at which the session expires unless it is renewed.
    pub deadline: ClusterTime,
    /// The facts about an external worker, or `None` for a node.
    pub outside: Option<Outside>,
}

/// One change of the state. The master, or a client that watches, must know it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ClusterChange {
    /// A task was recorded.
    Submitted(TaskId),
    /// An attempt of this task was granted and may be dispatched.
    Assigned(Box<LiveTask>),
    /// A task is pending again: its attempt failed or was taken back.
    Pending {
        /// The attempt that ended.
        attempt: Attempt,
        /// The fencing token of that attempt, which is invalid after this change.
        fence: Fence,
        /// The earliest time of the next attempt.
        not_before: ClusterTime,
        /// Failures of all attempts so far.
        failure_history: Option<Box<FailureHistory>>,
    },
    /// A task ended. `fence` names the grant that was live, if one was.
    Ended {
        /// The task.
        task: TaskId,
        /// The grant that ended with the task.
        fence: Option<(NodeId, Attempt, Fence)>,
        /// True if the worker itself reported the end. If false, it must be told to stop the attempt.
        by_worker: bool,
    },
    /// A reported result was accepted or refused. The worker may forget it.
    Judged {
        /// The task.
        task: TaskId,
        /// The fencing token under which the worker reported it.
        fence: Fence,
        /// True if the result was recorded, by this report or by an earlier one.
        recorded: bool,
    },
    /// A decision of the master changed nothing, because its preconditions no longer held. Results are always answered
    /// with `Judged` instead.
    Void {
        /// The task of the decision, if it was about one.
        task: Option<TaskId>,
        /// The grant that the decision was to release. The task may have a later attempt in flight by now.
        released: Option<Fence>,
    },
    /// A node's session could not be opened or changed.
    NotOpened {
        /// The node whose session could not be opened or changed.
        node: NodeId,
        /// The reason.
        why: Refused,
    },
    /// The master's decision about a task that had no id yet was applied. The master can grant a task in the log entry
    /// that submits it, and then names it by a *ticket*, a reference to the submitting request. If the attempt was
    /// granted, `Assigned` comes before this.
    Redeemed {
        /// The ticket that named the task in the decision.
        ticket: Ticket,
    },
    /// A node's session was opened, or its offer or time to live was updated.
    NodeOpened(Box<NodeSession>),
    /// Node sessions were renewed. Each is listed with its deadline, which may be unchanged. Client sessions are not
    /// listed, because the master does not need them.
    Renewed(Vec<(SessionId, ClusterTime)>),
    /// A node's session ended. Its attempts follow as `Pending` or `Ended`.
    NodeEnded {
        /// The session.
        session: SessionId,
        /// The node or the external worker.
        node: NodeId,
        /// The node through which an external worker has worked.
        via: Option<NodeId>,
    },
    /// A client's session ended, and everything that it owned with it. This is for watching clients, not for the
    /// master.
    ClientEnded {
        /// The session.
        session: SessionId,
        /// The reason.
        cause: ClientEnd,
    },
    /// All client sessions in this process that accept evidence of its death have ended.
    Released {
        /// The node and its incarnation.
        host: Host,
    },
    /// A key changed. This is for watching clients, not for the master.
    Key(KeyChange),
    /// The ZooKeeper-style tree changed. This is for the gateway, which keeps a copy of it, not for the master.
    Tree(TreeChange),
    /// A lock or another coordination primitive changed. This is for clients that watch the primitive or wait for a
    /// claim, not for the master.
    Right(Box<RightChange>),
    /// The earliest time at which a session or record expires, so that the master must propose the command `Expire`.
    /// Sent when it changes, and after every `Expire`. If the time has already passed, another `Expire` is needed,
    /// because each one ends a limited number.
    NextExpiry(ClusterTime),
    /// A task that was held back by a limit or by its plan, which is its start time and its dependencies, waits for a
    /// worker from now on.
    Due(TaskId),
    /// The earliest time of a task's next attempt has changed, because its previous attempt has stopped, or its undo
    /// tasks or its pause have ended.
    Undone(Box<LiveTask>),
    /// A pending task sleeps, or a limit holds it back. It must not be placed until it is readmitted or due.
    HeldBack(TaskId),
    /// A task that slept, or that a limit held back after an attempt, may be placed again.
    Readmitted(Box<LiveTask>),
    /// An attempt loses its grant and may still run. `Pending` or `Ended` follows.
    Stopping(StoppingAttempt),
    /// The attempt with this fencing token is not stopping any more.
    Stopped {
        /// The task.
        task: TaskId,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// A set of shards changed. This is for its members and for watching clients, not for the master.
    Shards(Box<ShardChange>),
    /// A mailbox became ready. This is for its host, not for the master.
    Mail {
        /// The kind of the actor.
        kind: SetId,
        /// The shard of the actor.
        shard: u32,
    },
    /// The reply to a message was stored. This is for its caller, not for the master.
    Replied(MessageId),
    /// A message for an actor of this kind was set aside.
    DeadLetter(Box<(SetId, DeadLetter)>),
    /// A job or one of its members changed.
    Job(JobId),
    /// A task that has not ended has another priority.
    Prioritized(Box<LiveTask>),
    /// A lost attempt no longer counts against this unfinished task, so its failure history has changed.
    Excused(Box<LiveTask>),
}

impl ClusterChange {
    /// Returns true if this change raises the number of waiting tasks to which its command may give permits of limits.
    ///
    /// After each command, `State::apply` gives free permits to waiting tasks, which is called admitting them. To bound
    /// that work, it admits a base number of tasks, and two more for each change for which this returns true. Replicas
    /// of all releases must get the same number. So a new variant may return true only if it is emitted by a command
    /// that earlier releases cannot apply.
    pub(super) fn earns_admissions(&self) -> bool {
        match self {
            Self::DeadLetter(_) | Self::Prioritized(_) | Self::Excused(_) => false,
            Self::Submitted(_)
            | Self::Assigned(_)
            | Self::Pending { .. }
            | Self::Ended { .. }
            | Self::Judged { .. }
            | Self::Void { .. }
            | Self::NotOpened { .. }
            | Self::Redeemed { .. }
            | Self::NodeOpened(_)
            | Self::Renewed(_)
            | Self::NodeEnded { .. }
            | Self::ClientEnded { .. }
            | Self::Released { .. }
            | Self::Key(_)
            | Self::Tree(_)
            | Self::Right(_)
            | Self::NextExpiry(_)
            | Self::Due(_)
            | Self::Undone(_)
            | Self::HeldBack(_)
            | Self::Readmitted(_)
            | Self::Stopping(_)
            | Self::Stopped { .. }
            | Self::Shards(_)
            | Self::Mail { .. }
            | Self::Replied(_)
            | Self::Job(_) => true,
        }
    }
}
