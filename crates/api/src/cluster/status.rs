//! The state of a node and its cluster: `/v1/status`, `/v1/members` and `/v1/master`.
//!
//! An `Option<Option<T>>` is a field that may be missing, null or a value. A client treats null like a missing field.
//!
//! A node's `label` is its display name, whereas its `labels` are the key-value pairs that tasks can require. `Role` is
//! a node's state in Raft, and `Part` says if it is the master, a voter, a learner or a plain member. A task that waits
//! for its children is a *waiting parent*, and lends its CPUs to other tasks meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};
use tenure_protocol::{ClusterTime, NodeId, effects, replica};
use tenure_state::archive::ArchiveStats;
use tenure_state::{Room, WorkerView};

use crate::diagnostic::Diagnostic;
use crate::endpoint::{Name, UnparsedBody};
use crate::request::RawResponse;
use crate::types::{Schema, millis};

endpoints! {
    group "cluster";

    /// Read the state of the node and its cluster.
    STATUS: Endpoint<(), (), Status> = GET "/v1/status", "getStatus";

    /// List or watch the nodes.
    MEMBERS: Endpoint<(), MembersQuery, Members> = GET "/v1/members", "listMembers" {
        .status(200, "The nodes that are known through gossip.")
        .events(
            "With `watch`: the events `snapshot` (`Members`), `up`, `changed` and `down` (`Member`), and `problem`.",
        )
    };

    /// Read which node is the master.
    MASTER: Endpoint<(), (), Master> = GET "/v1/master", "getMaster";

    /// List the masters that the node has seen.
    MASTERS: Endpoint<(), (), Masters> = GET "/v1/masters", "listMasters";

    /// Read the quota, and how much of it the data uses.
    QUOTA: Endpoint<(), (), Quota> = GET "/v1/quota", "getQuota";

    group "administration";

    /// Set the quota.
    SET_QUOTA: Endpoint<(), UnparsedBody<NewQuota>, Quota> = PUT "/v1/quota", "setQuota", repeatable;

    /// Set the quota of a prefix.
    SET_PREFIX_QUOTA: Endpoint<Name, UnparsedBody<NewQuota>, Quota> = PUT "/v1/quota/{prefix}", "setPrefixQuota", repeatable;

    /// Remove the quota of a prefix.
    CLEAR_PREFIX_QUOTA: Endpoint<Name, (), Quota> = DELETE "/v1/quota/{prefix}", "clearPrefixQuota", repeatable;

    /// Download a backup: a consistent copy of all data as of one log entry.
    BACKUP: Endpoint<(), BackupQuery, RawResponse> = GET "/v1/backup", "saveBackup" {
        .other(200, "application/octet-stream", "A file for `tenure backup verify` and `tenure backup restore`.")
    };
}

query! {
    /// The query of [`BACKUP`].
    BackupQuery {
        /// Accepts a backup that lacks archived results, which `tenure backup verify` then reports. Without this
        /// parameter, the node breaks the connection instead of finishing such a backup.
        allow_incomplete: bool,
    }
}

query! {
    /// The query of [`MEMBERS`].
    MembersQuery {
        /// Returns a stream of the changes to the nodes' sessions.
        watch: bool,
    }
}

rows!(Members<Member>);

/// The response to `GET /v1/status`: the cluster as the responding node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Status {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the cluster.
    pub cluster: String,
    /// The id of the cluster. All digits are zero until the node has joined a cluster.
    pub cluster_id: String,
    /// The id of the responding node.
    pub node: String,
    /// The name of the responding node.
    pub label: String,
    /// The incarnation number of the responding node. It increases with every restart.
    pub incarnation: u64,
    /// The role of the node in consensus.
    pub role: Role,
    /// The epoch, which Raft calls the term. It increases with every election.
    pub epoch: u64,
    /// The id of the master, or null if the node does not know a master.
    pub master: Option<String>,
    /// The name of the master, or null if the node does not know a master.
    pub master_label: Option<String>,
    /// True if the master is working, as far as the node knows.
    pub master_is_fresh: bool,
    /// The remaining time of the master's lease in milliseconds, or zero if the node is not the master.
    pub lease_ms: u64,
    /// The index of the last log entry that is known to be committed.
    pub commit: u64,
    /// The index of the last log entry that the node has applied.
    pub applied: u64,
    /// The newest revision that the node has applied.
    pub revision: u64,
    /// The hash of the data at `applied`. It is equal on all nodes that have applied the same entries.
    pub state_hash: String,
    /// The node's role in replicating the log. The master is reported as a voter in this field.
    pub part: Part,
    /// The ids of the voters.
    pub voters: Vec<String>,
    /// The ids of the learners. They hold the log, but do not vote.
    pub learners: Vec<String>,
    /// The ids of the voters that are responding, if the node is the master. Empty otherwise.
    pub heard: Vec<String>,
    /// The index of the last entry that was removed from the log of the node. The log begins after it.
    pub log_base: u64,
    /// The index of the last entry in the snapshot of the node, or zero if it has none.
    pub snapshot: u64,
    /// The cluster version, or null if the node cannot determine it. It determines which data formats the nodes write,
    /// and increases automatically when all nodes run a newer release.
    pub version: Option<u16>,
    /// The snapshot that the node is currently receiving, or null.
    pub fetching: Option<Fetching>,
    /// The reason why the node does not know a working master, or null if it does.
    pub waits_for: Option<WaitsFor>,
    /// The counts of tasks and other objects, or null if the node cannot count them at the moment.
    pub tasks: Option<Counts>,
    /// The memory that the data uses. Missing if the node cannot determine it at the moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemoryStatus>,
    /// The archive of finished tasks. Missing if the node cannot determine it at the moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveStatus>,
    /// True if the node is ready, which means that it has its final role and has received the data.
    pub ready: bool,
    /// The conditions that still have to be met before the node is ready.
    pub unready: Vec<Unready>,
    /// The names of the nodes whose workers are drained. Missing if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drained: Vec<String>,
    /// The task types that are paused. Missing if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paused_kinds: Vec<String>,
    /// The secrets of the node, in the order in which its secret file lists them. Missing if it has none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Secret>,
}

/// A secret, and the nodes that know it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Secret {
    /// The public identifier of the secret. It reveals nothing about the secret itself.
    pub id: String,
    /// True if the node uses this secret for sending. A node accepts messages with any of its secrets.
    pub is_sending: bool,
    /// The number of nodes that know the secret.
    pub known_by: usize,
    /// The names of the nodes that do not know the secret. When this list is empty, the nodes can start to use the
    /// secret for sending.
    pub unknown_to: Vec<String>,
}

/// The progress of a snapshot that a node is receiving.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Fetching {
    /// The id of the node that sends the snapshot.
    pub from: String,
    /// The index of the last log entry in the snapshot.
    pub last: u64,
    /// The number of chunks that have arrived.
    pub staged: u32,
    /// The total number of chunks, or zero before the first chunk has arrived.
    pub count: u32,
}

/// The reason why a node does not know a working master.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WaitsFor {
    /// The reason.
    pub why: String,
    /// Details of the reason, for example one entry for each voter that is not responding.
    pub causes: Vec<String>,
    /// A suggestion for how to fix the problem.
    pub hint: Option<String>,
}

/// A condition that must hold before a node is ready.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Unready {
    /// The name of the condition, as in `/readyz?verbose`.
    pub check: String,
    /// The reason why the condition does not hold.
    pub why: String,
    /// Details of the reason.
    pub causes: Vec<String>,
    /// A suggestion for how to fix the problem, if there is one.
    pub hint: Option<String>,
}

/// The counts of tasks and other objects in the data that a node has applied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Counts {
    /// The number of tasks that are waiting for a worker.
    pub pending: u64,
    /// The number of tasks that are assigned to a worker.
    pub assigned: u64,
    /// The number of tasks that finished successfully and whose records are still kept.
    pub done: u64,
    /// The number of failed and lost tasks whose records are still kept.
    pub failed: u64,
    /// The number of cancelled tasks whose records are still kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<u64>,
    /// The number of results that were recorded since the cluster was created.
    pub results_recorded: u64,
    /// The number of late results that were rejected since the cluster was created.
    pub results_refused: u64,
    /// The number of attempts that were assigned since the cluster was created.
    pub attempts: u64,
    /// The number of keys.
    pub keys: u64,
    /// The number of locks and other coordination primitives that are in use.
    pub rights: u64,
    /// The number of client sessions.
    pub sessions: u64,
    /// The newest revision in the counted data.
    pub revision: u64,
    /// The hash of the counted data.
    pub state_hash: String,
    /// The cluster time of the counted data, in milliseconds.
    pub time_ms: u64,
}

/// The memory that the data uses on each node that holds the log. `GET /v1/quota` has the details.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MemoryStatus {
    /// The amount of the quota that is in use.
    pub taken_bytes: u64,
    /// The quota.
    pub quota_bytes: u64,
    /// The size of the dead tasks that are kept for a replay after their first hour. They take memory in addition to
    /// `taken_bytes`, and are evicted when both together exceed three quarters of the quota.
    pub dead_task_bytes: u64,
}

/// The archive: the finished tasks that have moved from memory to the disk of each node that holds the log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ArchiveStatus {
    /// True if finished tasks move to disk. This requires a majority of voters with a data directory.
    pub is_on: bool,
    /// The number of archived tasks.
    pub tasks: u64,
    /// The size of these tasks on the disk of each node.
    pub disk_bytes: u64,
    /// The part of `disk_bytes` that belongs to tasks whose `keep` period has ended.
    pub retained_bytes: u64,
    /// The limit of `retained_bytes`. Above it, the oldest of these tasks are removed.
    pub retained_max_bytes: u64,
    /// The amount of the quota that the archive uses for its index, for idempotency keys, and for tasks that are not on
    /// disk yet.
    pub memory_bytes: u64,
    /// The time after its end for which a task with the default `keep` period stays readable, in milliseconds.
    pub retention_ms: u64,
    /// The time for which the archive reaches back in milliseconds, if the size limit has made it shorter than
    /// `retention_ms`. Otherwise null.
    pub trimmed_to_ms: Option<u64>,
    /// The time for which finished tasks have been waiting for a majority of the voters to store them, in milliseconds,
    /// if it exceeds ten seconds. Otherwise null.
    pub stalled_for_ms: Option<u64>,
}

/// The response to `GET /v1/master`: the master, as the responding node knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Master {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the master.
    pub master: String,
    /// The name of the master.
    pub master_label: String,
    /// True if the master is working, as far as the node knows.
    pub master_is_fresh: bool,
    /// The epoch of the master.
    pub epoch: u64,
    /// The address of the master's HTTP server, or null if it is not known.
    pub http: Option<String>,
}

/// The response to `GET /v1/masters`: the most recent masters that the responding node has seen since it started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Masters {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The masters, oldest first. In a gap between two entries, the node did not know a working master.
    pub masters: Vec<PastMaster>,
    /// The time since the node started to observe the masters, in milliseconds.
    pub watched_ms: u64,
}

/// A period during which one master worked without interruption.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PastMaster {
    /// The id of the master.
    pub master: String,
    /// The name of the master.
    pub master_label: String,
    /// The epoch of the master.
    pub epoch: u64,
    /// The time since the node first saw this master working, in milliseconds.
    pub began_ago_ms: u64,
    /// The time since the node last saw this master working, in milliseconds, or null if it is still working.
    pub ended_ago_ms: Option<u64>,
}

/// The response to `GET /v1/members`, and the event `snapshot` of `GET /v1/members?watch`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Members<T = Member> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The epoch. Not included in events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The nodes.
    pub members: Vec<T>,
}

/// A node as it is known through gossip, with its session. The events of `GET /v1/members?watch` contain only the
/// session's data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Member {
    /// The id of the node.
    pub node: String,
    /// The name of the node.
    pub label: String,
    /// The incarnation number of the node. It increases with every restart.
    pub incarnation: u64,
    /// The role of the node in the cluster. Not included in events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Part>,
    /// The state of the node. Not included in events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<Presence>,
    /// The address at which other nodes reach the node. Missing if the node is not known through gossip.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// The address of the node's HTTP server, or null if it has none. Missing if the node is not known through gossip.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<Option<String>>,
    /// The round-trip time of a probe in milliseconds, or null. Missing if the node is not known through gossip.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rtt_ms: Option<Option<f64>>,
    /// The id of the node's cluster, if the node belongs to a different cluster with the same name. Otherwise null.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_cluster: Option<Option<String>>,
    /// The id of the node's session, or null if it has none. Only nodes with a session run tasks.
    pub session: Option<String>,
    /// The number of tasks that the node can run concurrently. Missing if the node has no session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// The number of tasks that are assigned to the node. Missing if the node has no session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assigned: Option<u32>,
    /// The resources that the node offers, excluding the resources of its external workers. Memory is in bytes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The resources that the node's attempts have reserved, excluding the CPUs that waiting parent tasks lend to other
    /// tasks. Not included in events.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub used: BTreeMap<String, u64>,
    /// True if the node is drained, so that it gets no tasks. Missing otherwise.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_drained: bool,
    /// The task types that the node runs.
    pub kinds: BTreeSet<String>,
    /// The labels of the node, which tasks can require. Missing if the node has no session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// True if the node has a session, and runs with `--never-vote`. Otherwise missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_votes: bool,
    /// The zone of the node. Missing if the node has no zone or no session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The release that the node runs. Missing if the node has no session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// A task type that fails on this node and succeeds on others, or null. Missing if the node has no session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing: Option<Option<Failing>>,
    /// The disk of the node's data directory, as the node last reported it. Missing if the node has no data directory,
    /// or if it does not hold the log and its disk is not nearly full. Not included in events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<MemberDisk>,
}

/// The file system that holds the data directory of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct MemberDisk {
    /// The used part in percent, as `df` shows it. It includes the files of other programs.
    pub used_percent: u8,
    /// The size of the file system, rounded down to whole MiB.
    pub total_bytes: u64,
    /// True if the node has raised the alarm for the problem `disk`.
    pub is_nearly_full: bool,
}

impl MemberDisk {
    /// Creates the description of a disk.
    #[must_use]
    pub fn new(used_percent: u8, total_bytes: u64, is_nearly_full: bool) -> Self {
        Self { used_percent, total_bytes, is_nearly_full }
    }
}

/// A task type that fails on one node but succeeds on others. The failures may be limited to one job, tenant or GPU.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Failing {
    /// The task type.
    pub kind: String,
    /// The cluster time of the first failure since the last success, in milliseconds.
    pub since_ms: u64,
    /// The message of one of the failures. It may be truncated.
    pub last_failure: String,
    /// The time since the first failure in milliseconds, or null if it is not known. Not included in events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<Option<u64>>,
}

/// The response to `GET /v1/quota` and `PUT /v1/quota`. The quota limits the total memory that tasks, keys,
/// coordination primitives and counters may use on each node that stores them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Quota {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The quota.
    pub quota_bytes: u64,
    /// The amount of the quota that is in use.
    pub taken_bytes: u64,
    /// The amount that is used by the backlog: tasks that are unfinished, or finished in the last ten seconds.
    pub backlog_bytes: u64,
    /// The maximum size of the backlog. When it is reached, new tasks are rejected.
    pub backlog_max_bytes: u64,
    /// The amount that is used by the steps of tasks. Steps count until their task is removed.
    pub steps_bytes: u64,
    /// The maximum total size of these steps. It may exceed the quota.
    pub steps_max_bytes: u64,
    /// The prefixes that have their own quota. A token that is restricted to a prefix sees only the quotas that apply
    /// to it.
    pub prefixes: Vec<PrefixQuota>,
}

/// The quota of the tasks, jobs and keys whose names begin with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct PrefixQuota {
    /// The prefix.
    pub prefix: String,
    /// The quota of the prefix.
    pub quota_bytes: u64,
    /// The amount that is in use. Work that was already accepted can exceed the quota.
    pub taken_bytes: u64,
}

/// The body of `PUT /v1/quota` and `PUT /v1/quota/{prefix}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewQuota {
    /// The new quota, at most 1 TiB. The quota of the cluster must be at least 64 MiB.
    pub quota_bytes: u64,
}

words! {
    /// The role of a node in consensus.
    Role {
        /// The node follows a leader, or is waiting for one.
        Follower = "follower",
        /// The node is asking the voters whether it would win an election.
        PreCandidate = "pre-candidate",
        /// The node is requesting votes in a new epoch.
        Candidate = "candidate",
        /// The node was elected in its epoch.
        Leader = "leader",
        /// The node has stopped after a fatal error, for example a disk error.
        Halted = "halted",
    }
}

words! {
    /// The role of a node in the cluster.
    Part {
        /// The node leads the cluster. It is also a voter.
        Master = "master",
        /// The node holds the log and votes.
        Voter = "voter",
        /// The node holds or is receiving the log, but does not vote.
        Learner = "learner",
        /// The node does not hold the log. It only runs tasks and forwards requests.
        Member = "member",
    }
}

words! {
    /// The state of a node, according to gossip.
    Presence {
        /// The node is responding.
        Alive = "alive",
        /// The node missed a probe.
        Suspect = "suspect",
        /// The node is not responding.
        Unreachable = "unreachable",
        /// The node left the cluster.
        Left = "left",
    }
}

/// Returns the first six digits of a node's id, which is enough to tell a few nodes apart.
#[must_use]
pub fn short(node: NodeId) -> String {
    node.to_string()[..6].to_owned()
}

impl From<Room> for Quota {
    fn from(room: Room) -> Self {
        Self {
            schema: Schema,
            quota_bytes: room.quota.0,
            taken_bytes: room.taken,
            backlog_bytes: room.backlog,
            backlog_max_bytes: room.backlog_limit,
            // `Room` has no data on steps and prefixes, so the caller must set these fields.
            steps_bytes: 0,
            steps_max_bytes: 0,
            prefixes: Vec::new(),
        }
    }
}

impl From<Room> for MemoryStatus {
    fn from(room: Room) -> Self {
        Self { taken_bytes: room.taken, quota_bytes: room.quota.0, dead_task_bytes: 0 }
    }
}

impl ArchiveStatus {
    /// Converts the statistics that were read at the cluster time `now`.
    #[must_use]
    pub fn new(stats: &ArchiveStats, now: ClusterTime) -> Self {
        Self {
            is_on: stats.is_on,
            tasks: stats.tasks,
            disk_bytes: stats.bytes,
            retained_bytes: stats.retained_bytes,
            retained_max_bytes: stats.retained_limit,
            memory_bytes: stats.memory_bytes,
            retention_ms: millis(stats.retention),
            trimmed_to_ms: stats.trimmed_until.map(|end| millis(now.since(end))),
            stalled_for_ms: stats.stalled_for.map(millis),
        }
    }
}

impl From<tenure_state::PrefixQuota> for PrefixQuota {
    fn from(view: tenure_state::PrefixQuota) -> Self {
        Self { prefix: view.prefix, quota_bytes: view.quota, taken_bytes: view.taken }
    }
}

impl From<&WorkerView> for Member {
    fn from(view: &WorkerView) -> Self {
        Self {
            node: view.node.to_string(),
            label: if view.offer.label.is_empty() { short(view.node) } else { view.offer.label.clone() },
            incarnation: view.incarnation.0,
            session: Some(view.session.to_string()),
            slots: Some(view.offer.slots),
            assigned: Some(view.assigned),
            resources: view.offer.resources.to_map(),
            kinds: view.offer.kinds.clone(),
            labels: Some(view.offer.labels.clone()),
            never_votes: view.offer.never_votes,
            zone: view.offer.zone().map(str::to_owned),
            build: Some(view.offer.release().to_owned()),
            failing: Some(view.offer.failing.as_deref().cloned().map(Failing::from)),
            ..Self::default()
        }
    }
}

impl From<tenure_state::Failing> for Failing {
    fn from(failing: tenure_state::Failing) -> Self {
        Self { kind: failing.kind, since_ms: failing.since.0, last_failure: failing.why, for_ms: None }
    }
}

impl From<replica::Fetching> for Fetching {
    fn from(image: replica::Fetching) -> Self {
        Self { from: image.from.to_string(), last: image.last, staged: image.staged, count: image.count }
    }
}

impl From<Diagnostic> for WaitsFor {
    fn from(wait: Diagnostic) -> Self {
        Self { why: wait.message, causes: wait.causes, hint: wait.hint }
    }
}

impl From<effects::Role> for Role {
    fn from(role: effects::Role) -> Self {
        match role {
            effects::Role::Follower => Self::Follower,
            effects::Role::PreCandidate => Self::PreCandidate,
            effects::Role::Candidate => Self::Candidate,
            effects::Role::Leader => Self::Leader,
            effects::Role::Halted => Self::Halted,
        }
    }
}

impl From<effects::Part> for Part {
    fn from(part: effects::Part) -> Self {
        match part {
            effects::Part::Voter => Self::Voter,
            effects::Part::Learner => Self::Learner,
            effects::Part::Outside => Self::Member,
        }
    }
}
