//! The problems that an operator should look at: `/v1/problems`.

use serde::{Deserialize, Serialize};

use crate::types::Schema;

endpoints! {
    group "cluster";

    /// List what is wrong with the cluster.
    LIST: Endpoint<(), (), ClusterProblems> = GET "/v1/problems", "listProblems";
}

/// The problems that the asked node sees. It needs no quorum. A token with a prefix gets those of the nodes and of its
/// own names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterProblems {
    /// The schema of this document.
    pub schema: Schema,
    /// The problems, the critical ones first, and at most ten with the same code and severity.
    pub problems: Vec<ClusterProblem>,
    /// The number of further problems that are not listed.
    pub omitted: u64,
    /// The checks that were not completed, each as `what: why`. All is well only if this is empty, too.
    pub unchecked: Vec<String>,
}

impl ClusterProblems {
    /// The name of the check for dead tasks. It finds no critical problem, and may run out of time among many tasks.
    pub const DEAD_TASKS_CHECK: &str = "dead tasks";
}

/// One problem.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterProblem {
    /// The sort of problem, for programs.
    pub code: ProblemCode,
    /// The urgency.
    pub severity: Severity,
    /// The name of the node, kind, schedule or set, as the code says. Empty if the problem concerns the whole cluster.
    pub subject: String,
    /// The problem, for people.
    pub message: String,
    /// The next step, for people.
    pub hint: String,
    /// The id of a task that shows the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
}

words! {
    /// The urgency of a problem.
    Severity {
        /// Work has stopped, or will stop at the next failure.
        Critical = "critical",
        /// The cluster works, but needs attention.
        Warning = "warning",
    }
}

words! {
    /// A sort of problem.
    ProblemCode {
        /// The cluster has no working master.
        NoMaster = "no-master",
        /// The asked node has seen more than three changes of the master within 15 minutes.
        MasterChanges = "master-changes",
        /// A voter does not answer. The subject is the node.
        VoterDown = "voter-down",
        /// At least ten nodes, and a tenth of all, do not answer.
        NodesDown = "nodes-down",
        /// One zone has a majority of three or more voters. The subject is the zone.
        ZoneMajority = "zone-majority",
        /// A node with `--never-vote` still has its earlier vote. The subject is the node.
        UnwantedVote = "unwanted-vote",
        /// The disk of a node is nearly full. The subject is the node.
        Disk = "disk",
        /// The certificate of a node expires within 14 days, or is not valid. The subject is the node.
        Certificate = "certificate",
        /// The data takes 90 % of the quota, or one sort of data takes 90 % of its share.
        Quota = "quota",
        /// Unfinished tasks take 80 % of their limit.
        Backlog = "backlog",
        /// Sessions, nodes, workers or stored replies take 90 % of a fixed limit.
        Capacity = "capacity",
        /// Tasks wait, and no worker can run them. The subject is their kind.
        NoWorker = "no-worker",
        /// Tasks wait for each other, or for permits that they hold. The subject is the kind of a stuck task.
        Deadlock = "deadlock",
        /// Tasks wait, because their kind is paused. The subject is the kind.
        Paused = "paused",
        /// Tasks cannot go on with their steps, for example because new code cannot read a stored value. The subject is
        /// their kind.
        PausedTasks = "paused-tasks",
        /// A kind accepts no new tasks. The subject is the kind.
        Draining = "draining",
        /// A schedule has skipped its last run, or a run within the last hour. The subject is the schedule.
        ScheduleSkips = "schedule-skips",
        /// The last run of a schedule has failed or was lost. The subject is the schedule.
        FailingSchedule = "failing-schedule",
        /// Tasks fail at a worker or on its GPUs, and succeed elsewhere. The subject is the worker.
        FailingWorker = "failing-worker",
        /// A hook has failed, so a failure may be unreported. The subject is its schedule, its job, or else its kind.
        FailedHook = "failed-hook",
        /// Tasks have failed for good or were lost, and were not replayed.
        DeadTasks = "dead-tasks",
        /// Tasks wait for an operator, because they may have run before a restore or a recovery.
        HeldTasks = "held-tasks",
        /// A live member has not released revoked shards. The subject is the set, the kind of actor, or the singleton.
        ShardsStuck = "shards-stuck",
        /// Messages wait, and no node hosts their actors. The subject is the kind of actor, or the singleton.
        NoHost = "no-host",
        /// A mailbox refuses messages. The subject is the kind of actor, or the singleton.
        MailboxFull = "mailbox-full",
        /// Messages of actors have failed, and were set aside. The subject is the kind of actor.
        DeadLetters = "dead-letters",
        /// A mailbox waits for newer code, a former host or a failing message. The subject is the kind of actor.
        ActorStuck = "actor-stuck",
        /// The start of a singleton fails or hangs. The subject is the singleton.
        SingletonDown = "singleton-down",
        /// A node has the only copy of outputs, although it is not the only node. The subject is the node.
        OneCopy = "one-copy",
        /// A node cannot use its store for outputs. The subject is the node.
        Store = "store",
    }
}
