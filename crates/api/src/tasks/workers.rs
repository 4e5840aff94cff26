//! External workers, which are programs that run tasks over HTTP: `/v1/workers`.
//!
//! A worker registers at a node, polls that node for attempts, sends heartbeats while they run, and reports each
//! outcome. It has a secret id, which it uses in these requests, and a public id, which lists show. A *waiting parent*
//! is a running task that waits for its child tasks; meanwhile it lends its slot and its CPUs to other tasks.
//!
//! # Rules for a worker
//!
//! `docs/guide/languages/workers.md` has the basic rules. An attempt that is missing from the `held` of a poll ends in
//! one of three ways:
//!
//! * If the node has rejected a report for the attempt, the task fails.
//! * If you have mentioned the attempt in any earlier request, which proves that you received it, the attempt fails.
//! * Otherwise, the attempt ends as if the worker had died.
//!
//! If an attempt waits for other tasks, also list its `fence` in the poll's fields `waiting` and `parents`, and submit
//! its child tasks with the header `Tenure-Parent: ID:FENCE`, which gives the waiting task's id and that `fence`. Its
//! slot is then lent to child tasks, so keep polling even after you have sent `drain` to shut down. Report a long wait
//! to the `wait` route, so that the cluster can detect deadlocks.
//!
//! If you offer `resources` in your registration, set the environment variables in each attempt's `env` for its
//! program. After a heartbeat's response has told you to `stop` it, such an attempt keeps its resources until you
//! report it or omit it from a `poll`, so do that only after its program has exited. For the same reason, wait for
//! abandoned programs to exit before you move to another node or register again.
//!
//! A move to another node needs a commit, and a new try needs another one. So first check with a short timeout that the
//! node responds to `GET /v1/workers?limit=1`. Then give the move the rest of your lease, also in the header
//! `X-Timeout-Ms`. List each held attempt together with its `gpu_ids`.
//!
//! An attempt that has `survive_outage_ms` may keep running for that long after the lease has expired. Stop all other
//! attempts, and keep trying to resume with only the surviving attempts. If a surviving attempt exceeds its
//! `timeout_ms`, stop it, and report the failure after you have resumed.

mod outcomes;
mod polls;
mod registration;
mod running;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::outcomes::*;
pub use self::polls::*;
pub use self::registration::*;
pub use self::running::*;
use crate::endpoint::{Name, UnparsedBody};
use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "workers";

    /// List the external workers.
    LIST: Endpoint<(), PageQuery, Workers> = GET "/v1/workers", "listWorkers";

    /// Register an external worker, or move a registered worker to this node.
    REGISTER: Endpoint<(), UnparsedBody<NewWorker>, RegisteredWorker> = POST "/v1/workers", "registerWorker", repeatable {
        .status(201, "The worker must send a request to this node at least every `ttl_ms`.")
    };

    /// Poll for attempts. The request returns as soon as any are available.
    POLL: Endpoint<Name, UnparsedBody<PollTasks>, PolledTasks> = POST "/v1/workers/{id}/poll", "pollTasks", repeatable {
        .header(
            "Idempotency-Key",
            "A repeated poll with the same key gets the same attempts. Use a new key after each response.",
        )
    };

    /// Send a heartbeat with progress reports, and find out which attempts must stop.
    HEARTBEAT: Endpoint<Name, UnparsedBody<WorkerHeartbeat>, WorkerOrders> =
        POST "/v1/workers/{id}/heartbeat", "sendHeartbeat", repeatable;

    /// Report the result of an attempt. Returns 409 with the reason if the result is too late.
    COMPLETE: Endpoint<Name, UnparsedBody<CompleteAttempt>, RecordedAttempt> =
        POST "/v1/workers/{id}/complete", "completeAttempt", repeatable;

    /// Report several results that have no effects.
    RESULTS: Endpoint<Name, UnparsedBody<AttemptResults>, RecordedResults> =
        POST "/v1/workers/{id}/results", "sendResults", repeatable;

    /// Hand back an attempt that was interrupted through no fault of its task.
    RELEASE: Endpoint<Name, UnparsedBody<ReleaseAttempt>, ChangedWorker> =
        POST "/v1/workers/{id}/release", "releaseAttempt", repeatable;

    /// Report the failure of an attempt. Returns 409 with the reason if the report is too late.
    FAIL: Endpoint<Name, UnparsedBody<FailAttempt>, RecordedAttempt> = POST "/v1/workers/{id}/fail", "failAttempt", repeatable;

    /// Suspend an attempt whose workflow waits, pauses or restarts, without using a retry. Returns 409 with the reason
    /// if the request is too late.
    SUSPEND: Endpoint<Name, UnparsedBody<SuspendAttempt>, RecordedAttempt> =
        POST "/v1/workers/{id}/suspend", "suspendAttempt", repeatable;

    /// Store a checkpoint from which the next attempt can resume.
    CHECKPOINT: Endpoint<Name, UnparsedBody<NewCheckpoint>, ChangedWorker> =
        POST "/v1/workers/{id}/checkpoint", "storeCheckpoint", repeatable;

    /// Report the task for which an attempt is waiting, so that deadlocks can be detected.
    WAIT: Endpoint<Name, UnparsedBody<AttemptWait>, ChangedWorker> = POST "/v1/workers/{id}/wait", "reportWait", repeatable;

    /// Register an undo task (compensation), which runs if the attempt ends without a result.
    UNDO: Endpoint<Name, UnparsedBody<NewUndo>, ChangedWorker> = POST "/v1/workers/{id}/undo", "addUndo", repeatable;

    /// Append to the log of a running attempt.
    LOG: Endpoint<Name, UnparsedBody<NewOutput>, ChangedWorker> = POST "/v1/workers/{id}/log", "addOutput", repeatable;

    /// Drain a worker, so that it gets no new attempts, except for the attempts that its waiting parent tasks need.
    DRAIN: Endpoint<Name, (), ChangedWorker> = POST "/v1/workers/{id}/drain", "drainWorker", repeatable;

    /// Unregister a worker, and hand back all its attempts.
    REMOVE: Endpoint<Name, (), ChangedWorker> = DELETE "/v1/workers/{id}", "removeWorker";
}

rows!(Workers<Worker> in workers);

/// One page of the external workers, sorted by id.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Workers<T = Worker> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The workers.
    pub workers: Vec<T>,
    /// The value of `after` for the next page, if there may be more workers.
    pub next: Option<String>,
}

/// An external worker: a program that runs tasks over HTTP.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Worker {
    /// The public id of the worker.
    pub id: String,
    /// The name of the worker.
    pub name: String,
    /// The name of the worker's machine, if the worker reported it.
    pub host: Option<String>,
    /// The process id of the worker, if the worker reported it.
    pub pid: Option<u32>,
    /// The task types that the worker runs.
    pub kinds: Vec<String>,
    /// The labels of the worker, including the labels of its node.
    pub labels: BTreeMap<String, String>,
    /// The number of attempts that the worker runs concurrently. It is 0 while the worker is shutting down or is not
    /// polling.
    pub slots: u32,
    /// The number of attempts that are assigned to the worker.
    pub assigned: u32,
    /// The resources that the worker offers, by name. Memory is in bytes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The resources that the worker's attempts have reserved, excluding the CPUs that waiting parent tasks lend to
    /// other tasks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub used: BTreeMap<String, u64>,
    /// True if an operator has drained the worker, or its node if the worker cannot move to another one.
    pub is_drained: bool,
    /// The session of the worker, such as `s42`.
    pub session: String,
    /// The id of the node to which the worker is connected.
    pub node: String,
    /// The name of that node.
    pub label: String,
}

/// The response to a request that changes only the worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ChangedWorker {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the worker.
    pub worker: String,
}
