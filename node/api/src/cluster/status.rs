//! The state of a node and its cluster: `/v1/status`, `/v1/members` and `/v1/master`.
//!
//! An `Option<Option<T>>` is a field that may be missing, null or a value. A client reads null like a missing field.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use protocol::state::{Room, WorkerView};
use protocol::{NodeId, effects, replica, state};
use serde::{Deserialize, Serialize};

use crate::diagnostic::Diagnostic;
use crate::endpoint::{Body, Name};
use crate::request::Raw;
use crate::types::Schema;

endpoints! {
    group "cluster";

    /// Read the state of the node and its cluster.
    STATUS: Endpoint<(), (), Status> = GET "/v1/status", "getStatus";

    /// List or watch the nodes.
    MEMBERS: Endpoint<(), MembersQuery, Members> = GET "/v1/members", "listMembers" {
        .status(200, "The nodes that gossip sees.")
        .events(
            "With `watch`: the events `snapshot` (`Members`), `up`, `changed` and `down` (`Member`), and `problem`.",
        )
    };

    /// Read who is master.
    MASTER: Endpoint<(), (), Master> = GET "/v1/master", "getMaster";

    /// List the masters that the node has seen.
    MASTERS: Endpoint<(), (), Masters> = GET "/v1/masters", "listMasters";

    /// Read how much memory the data takes and may take.
    QUOTA: Endpoint<(), (), Quota> = GET "/v1/quota", "getQuota";

    group "administration";

    /// Set the quota.
    SET_QUOTA: Endpoint<(), Body<NewQuota>, Quota> = PUT "/v1/quota", "setQuota", repeatable;

    /// Set the quota of a prefix.
    SET_PREFIX_QUOTA: Endpoint<Name, Body<NewQuota>, Quota> = PUT "/v1/quota/{prefix}", "setPrefixQuota", repeatable;

    /// Clear the quota of a prefix.
    CLEAR_PREFIX_QUOTA: Endpoint<Name, (), Quota> = DELETE "/v1/quota/{prefix}", "clearPrefixQuota", repeatable;

    /// Read all data after one log entry.
    BACKUP: Endpoint<(), (), Raw> = GET "/v1/backup", "saveBackup" {
        .other(200, "application/octet-stream", "A file for `tenure backup verify` and `tenure backup restore`.")
    };
}

query! {
    /// The query of [`MEMBERS`].
    MembersQuery {
        /// A stream of the changes of their sessions.
        watch: bool,
    }
}

rows!(Members<Member>);

/// The answer of `GET /v1/status`: the cluster, as the node that answers sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Status {
    /// The name and version of this document.
    pub schema: Schema,
    /// The name of the cluster.
    pub cluster: String,
    /// The id of the cluster. All digits are zero until the node is in a cluster.
    pub cluster_id: String,
    /// The id of the node that answers.
    pub node: String,
    /// The name of the node that answers.
    pub label: String,
    /// The incarnation of the node that answers. It grows with every restart.
    pub incarnation: u64,
    /// The role of the node in consensus.
    pub role: Role,
    /// The epoch. It grows with every election.
    pub epoch: u64,
    /// The id of the master, or null if the node knows none.
    pub master: Option<String>,
    /// The name of the master, or null if the node knows none.
    pub master_label: Option<String>,
    /// True if the master works, as far as the node knows.
    pub master_is_fresh: bool,
    /// The remaining time of the lease in milliseconds, if the node is the master, and zero otherwise.
    pub lease_ms: u64,
    /// The index of the last log entry that is known as committed.
    pub commit: u64,
    /// The index of the last log entry that the node has applied.
    pub applied: u64,
    /// The newest revision that the node has applied.
    pub revision: u64,
    /// The hash of the data at `applied`. It is equal on all nodes that have applied the same entries.
    pub state_hash: String,
    /// The part of the node in the log. A master is a voter here.
    pub part: Part,
    /// The ids of the voters.
    pub voters: Vec<String>,
    /// The ids of the learners. They hold the log, but do not vote.
    pub learners: Vec<String>,
    /// The ids of the voters that answer, if the node is the master. Empty otherwise.
    pub heard: Vec<String>,
    /// The index of the last entry that was removed from the log of the node. The log begins after it.
    pub log_base: u64,
    /// The index of the last entry in the snapshot of the node, or zero if it has none.
    pub snapshot: u64,
    /// The version of the cluster, or null if the node cannot find it out. It decides which forms of data the nodes
    /// write, and rises by itself when all nodes run a newer release.
    pub version: Option<u16>,
    /// The snapshot that the node receives at the moment, or null.
    pub fetching: Option<Fetching>,
    /// The reason why the node knows no working master, or null if it knows one.
    pub waits_for: Option<WaitsFor>,
    /// The numbers of tasks and other objects, or null if the node cannot count them at the moment.
    pub tasks: Option<Counts>,
    /// True if the node is ready: it has its final role and the data.
    pub ready: bool,
    /// The conditions that must hold before the node is ready.
    pub unready: Vec<Unready>,
    /// The names of the nodes whose workers are drained. Missing if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drained: Vec<String>,
    /// The kinds of task that are paused. Missing if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paused_kinds: Vec<String>,
    /// The secrets of the node, in the order of its file. Missing if it has none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Secret>,
}

/// A secret, and the nodes that know it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Secret {
    /// The public name of the secret. It says nothing about the secret itself.
    pub id: String,
    /// True if the node uses the secret for sending. It accepts all of its secrets.
    pub is_sending: bool,
    /// The number of nodes that know the secret.
    pub known_by: usize,
    /// The names of the nodes that do not know the secret. If it is empty, the others may use the secret for sending.
    pub unknown_to: Vec<String>,
}

/// The progress of a snapshot that a node receives.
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
    /// The number of all chunks, or zero before the first one has arrived.
    pub count: u32,
}

/// The reason why a node knows no working master.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WaitsFor {
    /// The reason.
    pub why: String,
    /// Details of the reason, for example one for each voter that does not answer.
    pub causes: Vec<String>,
    /// A remedy.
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
    /// A remedy, if there is one.
    pub hint: Option<String>,
}

/// The numbers of tasks and other objects in the data that a node has applied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Counts {
    /// Tasks that wait for a worker.
    pub pending: u64,
    /// Tasks that are assigned to a worker.
    pub assigned: u64,
    /// Tasks that ended with a result and are still listed.
    pub done: u64,
    /// Tasks that failed or were lost and are still listed.
    pub failed: u64,
    /// Tasks that were cancelled and are still listed. Missing in answers of the first release, which counts them as
    /// failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<u64>,
    /// Results that were recorded since the cluster was created.
    pub results_recorded: u64,
    /// Late results that were refused since the cluster was created.
    pub results_refused: u64,
    /// Attempts that were assigned since the cluster was created.
    pub attempts: u64,
    /// Keys.
    pub keys: u64,
    /// Rights that are in use.
    pub rights: u64,
    /// Sessions of clients.
    pub sessions: u64,
    /// The newest revision in the counted data.
    pub revision: u64,
    /// The hash of the counted data.
    pub state_hash: String,
    /// The cluster time of the counted data, in milliseconds.
    pub time_ms: u64,
}

/// The answer of `GET /v1/master`: the master, as the node that answers knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Master {
    /// The name and version of this document.
    pub schema: Schema,
    /// The id of the master.
    pub master: String,
    /// The name of the master.
    pub master_label: String,
    /// True if the master works, as far as the node knows.
    pub master_is_fresh: bool,
    /// The epoch of the master.
    pub epoch: u64,
    /// The address of the master's HTTP server, or null if it is not known.
    pub http: Option<String>,
}

/// The answer of `GET /v1/masters`: the newest masters that the node that answers has seen since its start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Masters {
    /// The name and version of this document.
    pub schema: Schema,
    /// The masters, oldest first. Between the end of one and the beginning of the next, the node knew no working master.
    pub masters: Vec<PastMaster>,
    /// The time since the node has begun to watch, in milliseconds.
    pub watched_ms: u64,
}

/// The time during which one master worked without an interruption.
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
    /// The time since the node first saw the master work, in milliseconds.
    pub began_ago_ms: u64,
    /// The time since the node last saw the master work, in milliseconds, or null if it works.
    pub ended_ago_ms: Option<u64>,
}

/// The answer of `GET /v1/members`, and the event `snapshot` of `GET /v1/members?watch`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Members<T = Member> {
    /// The name and version of this document.
    pub schema: Schema,
    /// The epoch. An event does not have this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The nodes.
    pub members: Vec<T>,
}

/// A node, as gossip sees it, with its session. The events of `GET /v1/members?watch` contain only the session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Member {
    /// The id of the node.
    pub node: String,
    /// The name of the node.
    pub label: String,
    /// The incarnation of the node. It grows with every restart.
    pub incarnation: u64,
    /// The part of the node in the cluster. An event does not have this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Part>,
    /// The state of the node. An event does not have this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<Presence>,
    /// The address at which other nodes reach the node. Missing if gossip does not see it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// The address of the node's HTTP server, or null if it has none. Missing if gossip does not see the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<Option<String>>,
    /// The round-trip time of a probe in milliseconds, or null. Missing if gossip does not see the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rtt_ms: Option<Option<f64>>,
    /// The id of the node's cluster, if that is another cluster of the same name, and null otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_cluster: Option<Option<String>>,
    /// The id of the node's session, or null if it has none. Only nodes with a session run tasks.
    pub session: Option<String>,
    /// The number of tasks that the node runs at the same time. Missing without a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// The number of tasks that are assigned to the node. Missing without a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assigned: Option<u32>,
    /// The amounts that the node offers, without those of its outside workers. Memory is in bytes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The amounts that its attempts hold, without the processors that waiting parents lend. Missing in an event.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub used: BTreeMap<String, u64>,
    /// True if the node is drained, so that it gets no tasks. Missing otherwise.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_drained: bool,
    /// The kinds of task that the node runs.
    pub kinds: BTreeSet<String>,
    /// The labels of the node, which tasks can require. Missing without a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// True if the node has a session, and runs with `--never-vote`. Otherwise missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_votes: bool,
    /// The zone of the node. Missing without a zone or a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The release that the node runs. Missing without a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// A kind of task that fails on this node and succeeds on others, or null. Missing without a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing: Option<Option<Failing>>,
}

/// A kind of task that fails on one node and succeeds on others. It may concern only one job, tenant or GPU.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Failing {
    /// The kind of task.
    pub kind: String,
    /// The cluster time of the first failure since the last success, in milliseconds.
    pub since_ms: u64,
    /// The message of one failure. It may be cut.
    pub last_failure: String,
    /// The time since the first failure in milliseconds, or null if it is not known. An event does not have this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<Option<u64>>,
}

/// The answer of `GET /v1/quota` and `PUT /v1/quota`. The quota limits the memory that tasks, keys, rights and counters
/// may take together on every node that holds them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Quota {
    /// The name and version of this document.
    pub schema: Schema,
    /// The quota.
    pub quota_bytes: u64,
    /// The part of the quota that is taken.
    pub taken_bytes: u64,
    /// The part that is taken by tasks that have not ended or ended in the last ten seconds.
    pub backlog_bytes: u64,
    /// The largest part that these tasks may take. Further tasks are then refused.
    pub backlog_max_bytes: u64,
    /// The part that is taken by the steps of tasks, until these tasks are removed.
    pub steps_bytes: u64,
    /// The largest size of these steps. It may exceed the quota, and is 0 before cluster version 8.
    pub steps_max_bytes: u64,
    /// The prefixes with a quota of their own. A token with a prefix sees those that bind it.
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
    /// Its quota.
    pub quota_bytes: u64,
    /// The part that is taken. Accepted work may exceed the quota.
    pub taken_bytes: u64,
}

/// The body of `PUT /v1/quota` and `PUT /v1/quota/{prefix}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewQuota {
    /// The new quota, at most 1 TiB. That of the cluster is at least 64 MiB.
    pub quota_bytes: u64,
}

words! {
    /// The role of a node in consensus.
    Role {
        /// Follows a leader or waits for one.
        Follower = "follower",
        /// Asks the voters if it would win an election.
        PreCandidate = "pre-candidate",
        /// Asks for votes in a new epoch.
        Candidate = "candidate",
        /// Was elected in its epoch.
        Leader = "leader",
        /// Has stopped after a fatal error, for example of its disk.
        Halted = "halted",
    }
}

words! {
    /// The part of a node in the cluster.
    Part {
        /// Leads the cluster. It is also a voter.
        Master = "master",
        /// Holds the log and votes.
        Voter = "voter",
        /// Holds or receives the log, and does not vote.
        Learner = "learner",
        /// Holds no log. It only runs tasks and forwards requests.
        Member = "member",
    }
}

words! {
    /// The state of a node, according to gossip.
    Presence {
        /// The node answers.
        Alive = "alive",
        /// The node missed a probe.
        Suspect = "suspect",
        /// The node does not answer.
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
            steps_bytes: 0,
            steps_max_bytes: 0,
            prefixes: Vec::new(),
        }
    }
}

impl From<state::PrefixQuota> for PrefixQuota {
    fn from(view: state::PrefixQuota) -> Self {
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

impl From<state::Failing> for Failing {
    fn from(failing: state::Failing) -> Self {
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
