//! Programs that run tasks: `/v1/workers`.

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
use crate::endpoint::{Body, Name};
use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "workers";

    /// List the workers outside of the nodes.
    LIST: Endpoint<(), PageQuery, Workers> = GET "/v1/workers", "listWorkers";

    /// Register a program that runs tasks, or move it to this node.
    REGISTER: Endpoint<(), Body<NewWorker>, RegisteredWorker> = POST "/v1/workers", "registerWorker", repeatable {
        .status(201, "The worker must send a request to this node at least every `ttl_ms`.")
    };

    /// Get attempts, as soon as there are any.
    POLL: Endpoint<Name, Body<PollTasks>, PolledTasks> = POST "/v1/workers/{id}/poll", "pollTasks", repeatable {
        .header(
            "Idempotency-Key",
            "A repeated poll with the same key gets the same attempts. Change it after each answer.",
        )
    };

    /// Report progress, and learn which attempts must stop.
    HEARTBEAT: Endpoint<Name, Body<WorkerHeartbeat>, WorkerOrders> =
        POST "/v1/workers/{id}/heartbeat", "sendHeartbeat", repeatable;

    /// Send a result; 409 says why it came too late.
    COMPLETE: Endpoint<Name, Body<CompleteAttempt>, RecordedAttempt> =
        POST "/v1/workers/{id}/complete", "completeAttempt", repeatable;

    /// Send several results without effects.
    RESULTS: Endpoint<Name, Body<AttemptResults>, RecordedResults> =
        POST "/v1/workers/{id}/results", "sendResults", repeatable;

    /// Hand back an attempt that has ended through no fault of its task.
    RELEASE: Endpoint<Name, Body<ReleaseAttempt>, ChangedWorker> =
        POST "/v1/workers/{id}/release", "releaseAttempt", repeatable;

    /// Report a failure; 409 says why it came too late.
    FAIL: Endpoint<Name, Body<FailAttempt>, RecordedAttempt> = POST "/v1/workers/{id}/fail", "failAttempt", repeatable;

    /// End an attempt that waits, pauses or begins anew, without using a retry; 409 says why it came too late.
    SUSPEND: Endpoint<Name, Body<SuspendAttempt>, RecordedAttempt> =
        POST "/v1/workers/{id}/suspend", "suspendAttempt", repeatable;

    /// Store the state with which the next attempt begins.
    CHECKPOINT: Endpoint<Name, Body<NewCheckpoint>, ChangedWorker> =
        POST "/v1/workers/{id}/checkpoint", "storeCheckpoint", repeatable;

    /// Name the task for which an attempt waits, so that a deadlock is reported.
    WAIT: Endpoint<Name, Body<AttemptWait>, ChangedWorker> = POST "/v1/workers/{id}/wait", "reportWait", repeatable;

    /// Record a task that runs if the attempt ends without a result.
    UNDO: Endpoint<Name, Body<NewUndo>, ChangedWorker> = POST "/v1/workers/{id}/undo", "addUndo", repeatable;

    /// Add output of an attempt that runs.
    LOG: Endpoint<Name, Body<NewOutput>, ChangedWorker> = POST "/v1/workers/{id}/log", "addOutput", repeatable;

    /// Take no more attempts, except for waiting parents.
    DRAIN: Endpoint<Name, (), ChangedWorker> = POST "/v1/workers/{id}/drain", "drainWorker", repeatable;

    /// Unregister a worker, and hand all its attempts back.
    REMOVE: Endpoint<Name, (), ChangedWorker> = DELETE "/v1/workers/{id}", "removeWorker";
}

rows!(Workers<Worker> in workers, next |page, _| page.next.as_deref());

/// One page of the workers outside of the nodes, in the order of their ids.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Workers<T = Worker> {
    /// The schema of this document.
    pub schema: Schema,
    /// The workers.
    pub workers: Vec<T>,
    /// The value of `after` for the next page, if there may be more workers.
    pub next: Option<String>,
}

/// A worker outside of the nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Worker {
    /// Its public id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The name of its machine, if it has told it.
    pub host: Option<String>,
    /// Its process id, if it has told it.
    pub pid: Option<u32>,
    /// The kinds of task that it runs.
    pub kinds: Vec<String>,
    /// Its labels, including those of its node.
    pub labels: BTreeMap<String, String>,
    /// The number of attempts that it takes at the same time. It is 0 while it ends or does not poll.
    pub slots: u32,
    /// The number of attempts that it has.
    pub assigned: u32,
    /// The amounts that it offers, by name. Memory is in bytes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The amounts that its attempts hold, without the processors that waiting parents lend.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub used: BTreeMap<String, u64>,
    /// True if an operator has drained it or its node.
    pub is_drained: bool,
    /// Its session, such as `s42`.
    pub session: String,
    /// The id of the node through which it works.
    pub node: String,
    /// The name of that node.
    pub label: String,
}

/// The answer to a request that changes only the worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ChangedWorker {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the worker.
    pub worker: String,
}
