//! Programs that run tasks: `/v1/workers`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::diagnostic::{Code, Diagnostic};
use crate::endpoint::{Body, Name};
use crate::pages::PageQuery;
use crate::types::{AttemptSettings, Encoding, NewTask, Schema, TaskProgress, TaskState, coded, given};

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

/// A program that runs tasks of these kinds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewWorker {
    /// The kinds of task.
    pub kinds: Vec<String>,
    /// The number of tasks that it runs at the same time. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// Time for which it may be silent. After that, its tasks run again elsewhere. The default is ten seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Its name in lists and histories. The default is the beginning of its public id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The name of its machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Its process id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// Labels that tasks can need. It also has those of its node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The amounts that it offers: `cpus`, `memory` in bytes, `gpus`, and names of your own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The ids of its GPUs. By default, the `gpus` in `resources` are numbered from 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// Settings for its attempts, by kind. Each holds for the tasks whose submission has left it out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub defaults: BTreeMap<String, AttemptSettings>,
    /// True if it sends `resume` when its node is lost. The cluster then keeps its attempts for it. Otherwise they run
    /// again elsewhere as soon as that node is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_move: bool,
    /// Its registration at another node, if it goes on here with its attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resume: Option<ResumedWorker>,
}

/// A worker that moves to another node. It must ignore the answers to all polls that it has sent before.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResumedWorker {
    /// The secret id of the worker.
    pub worker: String,
    /// The number of its tries to move, including this one.
    pub moves: u64,
    /// All attempts that it has, also those that stop or whose report is not answered.
    pub held: Vec<HeldAttempt>,
    /// The highest fence that it has ever got, or 0.
    pub last_fence: u64,
}

/// An attempt that a worker brings to another node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HeldAttempt {
    /// The fence of the attempt.
    pub fence: u64,
    /// The time since the worker got it, which counts for its time limit.
    #[serde(default)]
    pub ran_ms: u64,
    /// The `gpu_ids` with which the worker got it. Required if it has GPUs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
}

/// A program that has registered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RegisteredWorker {
    /// The schema of this document.
    pub schema: Schema,
    /// The secret id of the worker, for its requests.
    pub worker: String,
    /// Its public id. A worker without one cannot move and lends no slots.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// True if its polls may have `parents`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_parents: bool,
    /// True if its polls may have `prefetch`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_prefetch: bool,
    /// True if its heartbeats may have `stopping`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_stopping: bool,
    /// Time for which the worker may be silent.
    pub ttl_ms: u64,
    /// The id of the node.
    pub node: String,
    /// True if the node accepts `retry_after_ms` in a failure.
    pub knows_retries: bool,
}

/// A worker's request for attempts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PollTasks {
    /// The maximum number of attempts. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// Time to wait for the first one. It is at most half of the worker's `ttl_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The fences of all attempts that the worker has. Others that it has got before end, unless this request repeats the
    /// one that has got them, with the same `Idempotency-Key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<Vec<u64>>,
    /// The fences of those attempts that wait. They take no slot meanwhile.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<u64>,
    /// The fences of those in `waiting` that wait for other tasks. Their slots go to children, not to further parents.
    /// Send it only if the registration had `knows_parents`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<u64>,
    /// True if the node may keep attempts ready beyond the worker's slots from here on, while its tasks are short. The
    /// worker then counts its slots itself, with `max`. Send it only if the registration had `knows_prefetch`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prefetch: bool,
}

/// Attempts for a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PolledTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The attempts. There are none if the wait has expired.
    pub tasks: Vec<PolledTask>,
    /// True if the poll had `prefetch`, and further attempts wait at the node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_more: bool,
    /// True if the node is shutting down. The worker should move to another node, or end its attempts and register there.
    pub is_leaving: bool,
}

/// An attempt for a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PolledTask {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fence of the attempt. It is larger than that of every earlier attempt.
    pub fence: u64,
    /// The kind of the task.
    pub kind: String,
    /// The input of the task.
    pub payload: Option<String>,
    /// The encoding of `payload`.
    pub payload_encoding: Option<Encoding>,
    /// The headers of the task, if it has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The amounts that are reserved for the attempt, if its task names any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The ids of its GPUs, if it has any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// The environment variables that tell a program these resources, such as `CUDA_VISIBLE_DEVICES`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// A key that is the same in all attempts of this task.
    pub once_key: String,
    /// True if the task has stored steps. Otherwise the attempt need not read any.
    pub has_steps: bool,
    /// True if a step of its parent has submitted the task, and waits for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_child: bool,
    /// True if the task is the undo task of a step, or replays one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub undoes_step: bool,
    /// The beginning of the keys of its steps: the key of one is `STEP_KEY/NAME`, with `%25` for each `%` of the name
    /// and then `%2F` for each `/`. A replay keeps it if it takes the steps over.
    pub step_key: String,
    /// The number of times that the task has begun anew, if it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// The date (RFC 3339) for which a schedule has submitted the task, if one has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_at: Option<String>,
    /// True if the task ends as lost when this attempt is handed back.
    pub at_most_once: bool,
    /// The time limit for the attempt. 0 means no limit.
    pub timeout_ms: u64,
    /// The time for which the attempt may go on after the end of the lease, while the worker tries to resume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survive_outage_ms: Option<u64>,
    /// The id of the task that has submitted this one, if a task has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The last checkpoint of an earlier attempt, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<String>,
    /// The encoding of `checkpoint`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint_encoding: Option<Encoding>,
    /// The previous attempt, if one may have begun and was not suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousAttempt>,
    /// The span of the attempt (W3C Trace Context), if the task has a trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
    /// The `tracestate` of that span, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracestate: Option<String>,
}

/// An earlier attempt, which ended without a result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PreviousAttempt {
    /// The number of the attempt, counted from 1.
    pub number: u32,
    /// The number of attempts before it that were handed back before they began, or were suspended at a step.
    pub skipped: u32,
    /// The id of the node that ran it, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The way in which it ended.
    pub end: PreviousEnd,
    /// The error message, if it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

words! {
    /// The way in which an attempt ended without a result. All words but the first and the last one are those of a
    /// `ReleaseCause`.
    PreviousEnd {
        /// The attempt has failed.
        Failed = "failed",
        /// The worker is dead.
        Evidence = "evidence",
        /// The worker's session ended.
        SessionEnded = "session-ended",
        /// The worker no longer held the attempt.
        NotHeld = "not-held",
        /// The attempt exceeded its time limit.
        TimedOut = "timed-out",
        /// The worker handed the attempt back.
        HandedBack = "handed-back",
        /// The node could not find out.
        Unknown = "unknown",
    }
}

/// A sign of life of a worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct WorkerHeartbeat {
    /// The fences of all attempts that the worker has.
    pub held: Vec<u64>,
    /// The fences of those in `held` that were told to stop, and still run. They count as stopping for one more lease, and
    /// are left out of `stop`. Send it only if the registration had `knows_stopping`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopping: Vec<u64>,
    /// Time to wait until an attempt must stop. It is at most half of the worker's `ttl_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The progress of the attempts that report any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub progress: Vec<AttemptProgress>,
}

/// The progress of one of a worker's attempts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AttemptProgress {
    /// The fence of the attempt.
    pub fence: u64,
    /// The part of the work that is done, from 0 to 1, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fraction: Option<f64>,
    /// The progress in words.
    #[serde(default)]
    pub text: String,
}

impl AttemptProgress {
    /// Returns the progress of the attempt with this fence.
    #[must_use]
    pub fn new(fence: u64, TaskProgress { fraction, text }: TaskProgress) -> Self {
        Self { fence, fraction, text }
    }
}

/// The answer to a sign of life.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WorkerOrders {
    /// The schema of this document.
    pub schema: Schema,
    /// The fences of the attempts that must stop: the task was cancelled, or its time is over, or another worker may run
    /// it.
    pub stop: Vec<u64>,
    /// True if the node is shutting down.
    pub is_leaving: bool,
}

/// The result of an attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CompleteAttempt {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fence of the attempt.
    pub fence: u64,
    /// The output of the task.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// Changes that are written together with the result, in the form of the lines of `TENURE_EFFECTS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Value>,
    /// A flaw of the output, which its readers are told. The first 256 bytes are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The results of several attempts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AttemptResults {
    /// The results, at most 1000.
    pub results: Vec<AttemptResult>,
}

/// The result of an attempt that has no effects.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AttemptResult {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fence of the attempt.
    pub fence: u64,
    /// The output of the task.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
}

/// The answer to several results.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RecordedResults {
    /// The schema of this document.
    pub schema: Schema,
    /// The fences of the results that are recorded. Send any other one to `complete`, which has the reason.
    pub recorded: Vec<u64>,
}

/// An attempt that its worker hands back. That is no failure, unless it is the tenth attempt or a later one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReleaseAttempt {
    /// The fence of the attempt.
    pub fence: u64,
    /// The reason, which the task shows if this counts as a failure.
    pub message: String,
}

/// The failure of an attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FailAttempt {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fence of the attempt.
    pub fence: u64,
    /// The reason.
    pub message: String,
    /// False if another attempt would fail, too. The default is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<bool>,
    /// The wait before the next attempt, instead of the backoff. It is cut to 30 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// The output of the attempt before it failed.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
}

/// An attempt whose handler has stopped at a step. The next attempt begins when that step has ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SuspendAttempt {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fence of the attempt.
    pub fence: u64,
    /// The name of the step. It is empty with `restart`, and with a `pause` that belongs to no step.
    pub name: String,
    /// The names of further steps. The next attempt begins when any step has ended, or may be tried again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<String>,
    /// An obstacle that an operator must remove, such as a stored value that the code cannot read. The task is then
    /// shown as a problem, and its next attempt begins within a minute. The first 4 KiB are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<String>,
    /// With `pause`: true if the next attempt must wait until a client resumes the task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_resume: bool,
    /// The last progress of the attempt, which the task shows while it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    // The schema stands here, because the named one describes answers, which always have a text.
    #[cfg_attr(test, schemars(schema_with = "TaskProgress::json_schema"))]
    pub progress: Option<TaskProgress>,
    /// The next round, if the task begins anew.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<NextRound>,
}

/// A new beginning of a task under its id and its once key. Its steps are removed, and none of them is undone.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NextRound {
    /// The new input.
    pub payload: String,
    /// The encoding of `payload`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_encoding: Option<Encoding>,
    /// Headers that replace all those of the task. By default, they stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// Changes that are written together with the restart, in the form of the lines of `TENURE_EFFECTS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Value>,
}

/// The answer to a result that was recorded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedAttempt {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the attempt.
    pub attempt: String,
    /// The state of the task.
    pub state: TaskState,
}

/// The state with which the next attempt continues, if this one is lost or fails.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewCheckpoint {
    /// The fence of the attempt.
    pub fence: u64,
    /// The state.
    pub checkpoint: String,
    /// The encoding of `checkpoint`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint_encoding: Option<Encoding>,
}

/// The wait of an attempt for another task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AttemptWait {
    /// The fence of the attempt.
    pub fence: u64,
    /// The id of the oldest task for which it waits. Null if the wait has ended.
    pub task: Option<String>,
}

/// A task that runs only if an attempt ends without a result, and then undoes a side effect.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewUndo {
    /// The fence of the attempt.
    pub fence: u64,
    /// The undo task. It has no once key, no limits, and waits for no time or task. `queue` is implied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<NewTask>,
    /// The kind of the task. With the following fields, it is a short form instead of `task`.
    #[serde(default)]
    pub kind: String,
    /// The input of the task.
    #[serde(default)]
    pub payload: String,
    /// The encoding of `payload`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_encoding: Option<Encoding>,
    /// Texts by name that each attempt of the task gets, such as a request id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Amounts that each attempt of the task needs, as for a new task.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
}

impl NewUndo {
    /// Returns the undo task, in whichever form the request has it.
    pub fn into_task(self) -> Result<NewTask, Diagnostic> {
        let Self { fence: _, task, kind, payload, payload_encoding, headers, resources } = self;
        let invalid = |why| Diagnostic::new(Code::Invalid, why);
        let payload = given(payload, payload_encoding.as_ref()).map_err(invalid)?;
        match task {
            Some(task) if kind.is_empty() && payload.is_empty() && headers.is_empty() && resources.is_empty() => {
                Ok(task)
            }
            None if !kind.is_empty() => {
                Ok(NewTask { kind, payload_base64: coded(&payload).0, headers, resources, ..NewTask::default() })
            }
            _ => Err(invalid("give either `task`, or `kind` with `payload`, `headers` and `resources`".to_owned())),
        }
    }
}

/// Output of an attempt while it runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewOutput {
    /// The fence of the attempt.
    pub fence: u64,
    /// The number of bytes that the attempt has written before these. With it, a repeated request stores nothing twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The output.
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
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
