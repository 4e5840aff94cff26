//! The problems that an operator should look at: `/v1/problems`.

use serde::{Deserialize, Serialize};

use crate::types::Schema;

endpoints! {
    group "cluster";

    /// List the current problems of the cluster.
    LIST: Endpoint<(), (), ClusterProblems> = GET "/v1/problems", "listProblems";
}

/// The problems that the responding node can see. Reading them does not need a quorum. A token that is restricted to a
/// prefix sees the problems of the nodes, and the problems that concern names with its prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterProblems {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of further voters that may fail, whichever they are, without stopping the cluster. Null if the node
    /// knows no working master, or could not check the voters.
    pub margin: Option<usize>,
    /// The problems, with critical problems first. At most ten problems with the same code and severity are listed.
    pub problems: Vec<ClusterProblem>,
    /// The number of further problems that are not listed.
    pub omitted: u64,
    /// The checks that could not be completed, each in the form `what: why`. The cluster is known to be healthy only if
    /// both this list and `problems` are empty.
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
    /// A machine-readable code for the type of problem.
    pub code: ProblemCode,
    /// The severity of the problem.
    pub severity: Severity,
    /// The name of the affected node, task type, schedule or shard set, depending on `code`. Empty if the problem
    /// concerns the whole cluster.
    pub subject: String,
    /// Present only if the problem belongs to an application, and not to the operator of the cluster: the longest
    /// prefix of a token or a quota with which the subject begins. Empty if there is no such prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// A human-readable description of the problem.
    pub message: String,
    /// A suggestion for what to do next.
    pub hint: String,
    /// The id of a task that is an example of the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
}

words! {
    /// The severity of a problem.
    Severity {
        /// Work has stopped, or will stop at the next failure.
        Critical = "critical",
        /// The cluster works, but needs attention.
        Warning = "warning",
    }
}

words! {
    /// The type of a problem.
    ProblemCode {
        /// The cluster has no working master.
        NoMaster = "no-master",
        /// The responding voter has seen more than three elections within 15 minutes, without leadership transfers.
        MasterChanges = "master-changes",
        /// The cluster survives fewer failures than its target number of voters allows, because voters are missing or
        /// down, or because links between them are broken.
        Margin = "margin",
        /// A voter is not responding. The subject is the node.
        VoterDown = "voter-down",
        /// At least ten nodes, and at least a tenth of all nodes, are not responding.
        NodesDown = "nodes-down",
        /// A single zone contains the majority of the voters, in a cluster with three or more voters. The subject is
        /// the zone.
        ZoneMajority = "zone-majority",
        /// A node that runs with `--never-vote` is still a voter. The subject is the node.
        UnwantedVote = "unwanted-vote",
        /// The disk of a node is nearly full. The subject is the node.
        Disk = "disk",
        /// The certificate of a node expires within 14 days, or is not valid. The subject is the node.
        Certificate = "certificate",
        /// Finished tasks cannot leave memory, because no majority of the voters stores them in its archive.
        ArchiveStalled = "archive-stalled",
        /// The data uses 90% of the quota, or one category of data uses 90% of its share.
        Quota = "quota",
        /// Unfinished tasks use 80% of their limit.
        Backlog = "backlog",
        /// Sessions, nodes, workers or stored replies have reached 90% of a fixed limit.
        Capacity = "capacity",
        /// Tasks are waiting, and no worker can run them. The subject is their task type.
        NoWorker = "no-worker",
        /// Tasks are waiting for each other, or for permits that they themselves hold. The subject is the task type of
        /// a stuck task.
        Deadlock = "deadlock",
        /// Tasks are waiting because their task type is paused. The subject is the task type.
        Paused = "paused",
        /// Workflows cannot continue with their steps, for example because new code cannot read a stored value. The
        /// subject is their task type.
        PausedTasks = "paused-tasks",
        /// Within the last day, workflows have returned their results without receiving signals that they had accepted.
        /// Or dead workflows have queued signals, which only their replays can receive. The subject is their task type.
        UndeliveredSignals = "undelivered-signals",
        /// A task type is draining, so it accepts no new tasks. The subject is the task type.
        Draining = "draining",
        /// A schedule has skipped its last run, or a run within the last hour. The subject is the schedule.
        ScheduleSkips = "schedule-skips",
        /// The last run of a schedule has failed or was lost. The subject is the schedule.
        FailingSchedule = "failing-schedule",
        /// Tasks fail on one worker or on its GPUs, but succeed elsewhere; or a node cannot start commands. The subject
        /// is the worker.
        FailingWorker = "failing-worker",
        /// A hook has failed, so a failure may have gone unreported. The subject is the hook's schedule or job, or
        /// otherwise its task type.
        FailedHook = "failed-hook",
        /// Tasks have failed permanently or were lost within their retention period, and have not been replayed.
        DeadTasks = "dead-tasks",
        /// Tasks wait for an operator, because they may have run before a restore or a recovery.
        HeldTasks = "held-tasks",
        /// A live member has not released its revoked shards. The subject is the shard set, the actor type or the
        /// singleton.
        ShardsStuck = "shards-stuck",
        /// Messages are waiting, and no node hosts their actors. The subject is the actor type or the singleton.
        NoHost = "no-host",
        /// A mailbox is full and rejects messages. The subject is the actor type or the singleton.
        MailboxFull = "mailbox-full",
        /// Messages of actors have failed, and were set aside. The subject is the actor type.
        DeadLetters = "dead-letters",
        /// A mailbox is blocked: it is waiting for newer code, for a former host, or behind a failing message. Or a
        /// sharded actor has made no progress for ten seconds. The subject is the actor type.
        ActorStuck = "actor-stuck",
        /// A node or a sender has another version or number of shards than the hosts of a type of sharded actor. The
        /// subject is the actor type.
        ActorMismatch = "actor-mismatch",
        /// A singleton fails to start, or hangs in its start or in a handler. The subject is the singleton.
        SingletonDown = "singleton-down",
        /// A node has the only copy of some outputs, although the cluster has other nodes. The subject is the node.
        OneCopy = "one-copy",
        /// A node cannot use its store for outputs. The subject is the node.
        Store = "store",
        /// The link between two running nodes fails again and again, cannot be opened, or was dropped silently. The
        /// subject is the node that reports it.
        FailingLink = "failing-link",
        /// Finished commands have outputs that are still needed, but that no running node and no store has.
        LostOutputs = "lost-outputs",
        /// The disk of a node that stores the log is slow, or the disk of any node hangs. The subject is the node.
        SlowDisk = "slow-disk",
        /// A node that stores the log gets too little CPU time to keep its timers. The subject is the node.
        SlowNode = "slow-node",
        /// A running node cannot reach the master, which works for the other nodes. The subject is the node.
        CutOff = "cut-off",
        /// Links between nodes lose many packets. The subject is the node that all these links share, if there is one.
        PacketLoss = "packet-loss",
        /// The responding node has links to nodes that its gossip does not reach. The subject is the responding node.
        BlockedUdp = "blocked-udp",
        /// The archive lists tasks of which no voter has an intact copy.
        LostResults = "lost-results",
        /// A node that stores the log cannot read or write its copy of the archive. The subject is the node.
        FailingArchive = "failing-archive",
        /// A node refuses a process that has another history of this cluster, because disks were cloned or restored.
        OtherHistory = "other-history",
        /// A majority of the voters lacks writes that another node has seen, because their disks were restored. The
        /// subject is that node.
        GoneBack = "gone-back",
        /// The clock of a node differs from the clocks of most voters. The subject is the node.
        Clock = "clock",
    }
}
