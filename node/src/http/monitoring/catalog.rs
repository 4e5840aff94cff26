//! The catalog of all metrics. It is the source of the descriptions in `/metrics` and in `docs/reference/metrics.md`.

/// The description of a metric.
#[derive(Debug)]
#[non_exhaustive]
pub struct Metric {
    /// The name.
    pub name: &'static str,
    /// The type, as Prometheus spells it.
    pub kind: &'static str,
    /// The names of the labels, without the labels of buckets and quantiles.
    pub labels: &'static [&'static str],
    /// The meaning, on one line.
    pub help: &'static str,
}

impl Metric {
    /// Returns all metrics.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        SUBJECTS.into_iter().flat_map(|(_, metrics)| metrics)
    }

    pub(super) fn find(name: &str) -> Option<&'static Self> {
        Self::all().find(|metric| metric.name == name)
    }

    const fn by(self, labels: &'static [&'static str]) -> Self {
        Self { labels, ..self }
    }
}

const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: "gauge", labels: &[], help }
}

const fn counter(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: "counter", labels: &[], help }
}

const fn histogram(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: "histogram", labels: &[], help }
}

const fn summary(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: "summary", labels: &[], help }
}

/// All metrics, under the titles of their subjects.
pub const SUBJECTS: [(&str, &[Metric]); 9] = [
    ("Cluster", CLUSTER),
    ("Requests and access", REQUESTS),
    ("Tasks", TASKS),
    ("Quota", QUOTA),
    ("Archive", ARCHIVE),
    ("Actors and shards", ACTORS),
    ("Sessions", SESSIONS),
    ("Log and disk", STORAGE),
    ("Network", NETWORK),
];

const CLUSTER: &[Metric] = &[
    gauge(
        "tenure_problems",
        "Problems that `/v1/problems` lists or omits, except `dead-tasks`. The `owner` is `cluster`, or \
         `application` with its `prefix`. Only nodes that hold the log report this.",
    )
    .by(&["code", "severity", "owner", "prefix"]),
    gauge("tenure_unchecked", "Checks for problems that the node could not complete."),
    gauge("process_start_time_seconds", "Unix time at which this node started."),
    gauge("tenure_has_master", "1 if this node knows a working master, otherwise 0."),
    gauge("tenure_is_master", "1 if this node is the master, otherwise 0."),
    gauge("tenure_epoch", "The epoch (Raft term) of this node. It grows with every election."),
    gauge("tenure_epoch_since_seconds", "Unix time at which this node entered its epoch."),
    counter("tenure_elections_won_total", "Elections that this node has won, without leadership transfers."),
    gauge("tenure_voters", "Number of voters."),
    gauge(
        "tenure_margin",
        "Number of further voters that may fail without stopping the cluster. Only nodes that hold the log and know a \
         master report this.",
    ),
    gauge("tenure_members", "Nodes that this node sees as `alive`, `suspect`, `unreachable` or `left`.").by(&["state"]),
    counter("tenure_invariant_violations_total", "Violations of the cluster's invariants that this node has detected.")
        .by(&["rule"]),
    counter(
        "tenure_log_lines_dropped_total",
        "Lines of the node's log that were dropped because stderr was not read, or failed.",
    ),
    counter(
        "tenure_audit_lines_dropped_total",
        "Lines that are missing from the audit log because its file was too slow, or failed.",
    ),
];

const REQUESTS: &[Metric] = &[
    counter(
        "tenure_http_requests_total",
        "HTTP requests that this node has answered. The status 401 means that the token was missing, unknown, revoked \
         or expired, and 403 that the request was forbidden.",
    )
    .by(&["status"]),
    histogram(
        "tenure_http_request_seconds",
        "Time that a route takes from the end of an admitted request to the start of its response. It includes the \
         waits that clients ask for.",
    )
    .by(&["method", "route"]),
    gauge(
        "tenure_token_expiry_seconds",
        "Unix time at which a valid token expires. Only nodes that hold the log report this.",
    )
    .by(&["token", "prefix"]),
    gauge(
        "tenure_certificate_expiry_seconds",
        "Unix time at which the certificate of this node or its CA expires, or 0 if the certificate is not valid. \
         Absent if the node issues its own certificates.",
    ),
];

const TASKS: &[Metric] = &[
    gauge(
        "tenure_tasks",
        "Tasks that are waiting (`pending`) or running (`assigned`). Waiting tasks include sleeping tasks, and tasks \
         that a start time, another task or a limit holds back. The label `kind` is the task type, and the value \
         `other` sums up all further types.",
    )
    .by(&["kind", "state"]),
    gauge("tenure_schedule_last_success_seconds", "Unix time at which a run of a schedule last succeeded.")
        .by(&["schedule"]),
    gauge("tenure_schedule_last_due_seconds", "Unix time at which a schedule was last due, unless it is paused.")
        .by(&["schedule"]),
    gauge("tenure_schedule_failures", "Failed or lost runs since the last success, unless the schedule is paused.")
        .by(&["schedule"]),
    gauge("tenure_sleeping_tasks", "Pending tasks that need no worker until a sleep, a signal or their children end."),
    gauge("tenure_ended_tasks", "Finished tasks whose records still exist: `done`, `failed` or `cancelled`.")
        .by(&["state"]),
    counter(
        "tenure_task_ends_total",
        "Tasks that finished as `done`, `failed`, `cancelled` or `lost`, counted by the master.",
    )
    .by(&["state"]),
    counter(
        "tenure_task_retries_total",
        "Retries of tasks, counted by the master. An attempt that resumes a task after a wait or a pause is not a \
         retry.",
    ),
    histogram(
        "tenure_task_wait_seconds",
        "Time from the submission of a task to its first attempt, counted by the master. It includes the time for \
         which a start time, another task or a limit holds the task back.",
    ),
    histogram("tenure_task_run_seconds", "Time from the grant of an attempt to its end, counted by the master."),
    gauge("tenure_resources_offered", "Amount of a resource that all workers offer together. Memory is in bytes.")
        .by(&["resource"]),
    gauge("tenure_resources_used", "Amount of a resource that running and stopping attempts hold.").by(&["resource"]),
    gauge(
        "tenure_worker_resources_offered",
        "Amount of a resource that a node or external worker offers. At most 1,000 series.",
    )
    .by(&["worker", "worker_name", "resource"]),
    gauge(
        "tenure_worker_resources_used",
        "Amount of a resource that the attempts on a worker hold. At most 1,000 series.",
    )
    .by(&["worker", "worker_name", "resource"]),
    gauge("tenure_limit_permits", "Permits of a limit that are in use.").by(&["limit"]),
    gauge(
        "tenure_limit_permits_max",
        "Number of tasks that a limit allows to run concurrently. Absent if the limit has only a rate.",
    )
    .by(&["limit"]),
    gauge("tenure_limit_waiting_tasks", "Tasks that are subject to a limit and do not hold one of its permits.")
        .by(&["limit"]),
    gauge("tenure_sole_outputs", "Outputs of commands that are still needed, and that only this node has."),
];

const QUOTA: &[Metric] = &[
    gauge("tenure_data_bytes", "Size of all data that counts against the quota, such as tasks and keys."),
    gauge(
        "tenure_dead_task_bytes",
        "Size of the dead tasks that are kept for a replay after their first hour. They take memory in addition to \
         `tenure_data_bytes`, and are evicted when both together exceed three quarters of the quota.",
    ),
    gauge("tenure_quota_bytes", "The quota: the maximum size of all data."),
    gauge("tenure_backlog_bytes", "Size of the backlog: the tasks that are waiting or running."),
    gauge("tenure_backlog_limit_bytes", "Size of the backlog above which new submissions must wait."),
    gauge("tenure_prefix_data_bytes", "Size of the data that counts against the quota of a prefix.").by(&["prefix"]),
    gauge("tenure_prefix_quota_bytes", "The quota of a prefix. Prefixes without a quota have no series.")
        .by(&["prefix"]),
];

const ARCHIVE: &[Metric] = &[
    gauge("tenure_archive_tasks", "Finished tasks that have moved from memory to the archive."),
    gauge(
        "tenure_archive_bytes",
        "Size of the archive on the disk of each node that holds the log. Erased results count until their file is removed.",
    ),
    gauge("tenure_archive_retained_bytes", "Size of the archived tasks whose `keep` period has ended."),
    gauge(
        "tenure_archive_retained_limit_bytes",
        "Size of the archived tasks whose `keep` period has ended, above which the oldest are removed.",
    ),
    gauge("tenure_archive_memory_bytes", "Memory that the archive uses. It counts against the quota."),
    gauge(
        "tenure_archive_retention_seconds",
        "Time after its end for which a task with the default `keep` period stays readable.",
    ),
    gauge(
        "tenure_archive_reach_seconds",
        "The retention period, or the shorter time to which the size limit has trimmed the archive.",
    ),
    gauge(
        "tenure_archive_stalled_seconds",
        "Time for which finished tasks have been waiting for a majority of the voters to store them. It is 0 for the \
         first ten seconds.",
    ),
    gauge("tenure_archive_failing", "1 while this node cannot write to its archive, otherwise 0."),
    gauge("tenure_archive_missing_files", "Archive files that this node still has to fetch from other nodes."),
    gauge("tenure_archive_lost_files", "Archive files of which no voter has an intact copy."),
    counter(
        "tenure_archive_repairs_total",
        "Damaged or deleted archive files that this node has repaired from other nodes.",
    ),
];

const ACTORS: &[Metric] = &[
    gauge("tenure_actors", "Durable actors with a stored state.").by(&["kind"]),
    gauge("tenure_actor_hosts", "Nodes that offer to host an actor type.").by(&["kind"]),
    gauge("tenure_actor_waiting_messages", "Messages in the mailboxes of durable actors.").by(&["kind"]),
    gauge("tenure_actor_timers", "Timers of durable actors.").by(&["kind"]),
    gauge("tenure_actor_dead_letters", "Dead letters: messages to actors that failed permanently.").by(&["kind"]),
    gauge("tenure_sharded_actors", "Sharded actors that run on this node.").by(&["kind"]),
    counter("tenure_sharded_starts_total", "Starts of sharded actors on this node.").by(&["kind"]),
    counter("tenure_sharded_failures_total", "Sharded actors on this node that have failed or were killed.")
        .by(&["kind"]),
    gauge("tenure_sharded_buffered_messages", "Messages of this process that sharded actors have not handled yet.")
        .by(&["kind"]),
    counter(
        "tenure_sharded_dropped_total",
        "Messages of this process for sharded actors that may be lost, and whose senders got no error.",
    )
    .by(&["kind"]),
    gauge("tenure_singleton_hosts", "Nodes that offer to run a singleton.").by(&["singleton"]),
    gauge("tenure_singleton_waiting_messages", "Messages that are stored for a singleton.").by(&["singleton"]),
    gauge("tenure_shards", "Shards of a set that has members.").by(&["set"]),
    gauge("tenure_shard_members", "Members of a set of shards.").by(&["set"]),
    gauge("tenure_shards_held", "Shards that have a holder.").by(&["set"]),
    gauge("tenure_shards_revoked", "Shards that their holders must release, and have not released yet.").by(&["set"]),
];

const SESSIONS: &[Metric] = &[
    gauge("tenure_sessions_witnessed", "Sessions whose processes run on this machine and are monitored by this node."),
    counter("tenure_sessions_proven_dead_total", "Sessions that ended early because their process was dead."),
];

const STORAGE: &[Metric] = &[
    gauge("tenure_commit_index", "Index of the last committed entry of the log."),
    gauge("tenure_applied_index", "Index of the last entry that this node has applied."),
    gauge("tenure_snapshot_index", "Index of the last entry in this node's snapshot."),
    gauge("tenure_log_base", "Index of the last entry that was removed from the log."),
    gauge("tenure_revision", "The newest revision that this node has applied. It grows with every change."),
    gauge("tenure_disk_bytes", "Size of the file system of the data directory."),
    gauge("tenure_disk_free_bytes", "Space on the file system of the data directory that is available to the node."),
    gauge(
        "tenure_last_backup_seconds",
        "Unix time of the last complete backup that this node has sent since it started, or 0 if there is none.",
    ),
    counter("tenure_store_commits_total", "Commits to the disk."),
    histogram("tenure_store_commit_seconds", "Duration of a commit to the disk, including its fsync."),
    histogram("tenure_store_sync_seconds", "Duration of an fsync of the journal."),
    summary("tenure_store_commit_batches", "Batches of log entries in one commit to the disk."),
];

const NETWORK: &[Metric] = &[
    gauge("tenure_round_trip_seconds", "Round-trip time of the last probe of a node that holds the log.")
        .by(&["peer", "peer_id"]),
    gauge("tenure_history_failing", "1 while this node cannot write its task history, or cannot write it fast enough."),
    counter("tenure_link_packets_sent_total", "TCP segments with data that were sent to other nodes. Only on Linux."),
    counter(
        "tenure_link_packets_lost_total",
        "TCP segments to other nodes that were lost and sent again. Only on Linux.",
    ),
    counter("tenure_link_busy_total", "Messages that were dropped because their link was busy. They are sent again."),
    counter(
        "tenure_links_dropped_total",
        "Messages or connections that were dropped: `control_full` (a full queue), `stale` (a replaced link), \
         `foreign` (a wrong node or cluster), `malformed`, or `stranger` (no valid handshake).",
    )
    .by(&["why"]),
    counter("tenure_messages_malformed_total", "Messages from other nodes that could not be decoded."),
];
