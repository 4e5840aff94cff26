//! The steps of a task: `/v1/tasks/{id}/steps`.
//!
//! A request identifies the task and the fencing token of its attempt, but not the worker, so any node can serve it.
//!
//! Each attempt runs the workflow's code from its beginning. The code *reaches* a step when it gets to the call of that
//! step, and receives the stored outcome if the step has one. A *try* is one execution of the code of a step that has
//! its own retries.
//!
//! A wait for a signal *takes* the signal when it arrives, even if no attempt is running. If the code then does not
//! await this wait, because it has cancelled the wait or does not reach it, the worker *withdraws* the wait. The signal
//! returns to the task's queue, so that another wait can take it.
//!
//! A *replay* of a dead task inherits its steps. It keeps the values of some, and runs others again, such as a step
//! that has failed or was undone. Several fields of `Step` tell an operator in advance what a replay would do. A
//! *patch* is a step that only records which version of the workflow's code the task follows after a deployment.
//!
//! The file has the endpoints, the responses, the bodies of the requests, and last the conversions from the state.
//!
//! # Rules for a worker
//!
//! In each attempt, do the following:
//!
//! 1. If the attempt has `has_steps` set, read all pages of `GET /v1/tasks/{id}/steps`.
//! 2. When the handler reaches a step, look it up. If the stored step has `is_reached` set and is not `pending`, use
//!    its stored `output` or `error`.
//! 3. Otherwise, send the appropriate request from the list below, and retry it until you get a response. Continue with
//!    the `step` in the response, not with your own value, because the cluster keeps the first outcome that was stored.
//! 4. If a wait is still `pending`, or a step has `is_resting` set (it is in its retry delay), stop the handler. Finish
//!    and store any steps that are running concurrently. Then send `suspend` with the step's `name`, and list the names
//!    of any other waits in `also`.
//!
//! The requests are `POST /v1/tasks/{id}/steps/…`:
//!
//! * `undo`: record the step's undo task, before the step's code runs.
//! * `store`: store a value or a permanent error; report other errors to `fail`.
//! * `retry`: count a failed try of a step that has its own retries.
//! * `wait`: sleep, wait for a signal, or decide a race with `of`.
//! * `withdraw`: give up a wait for a signal that the handler has cancelled or has not reached.
//! * `win`: record the losers of a race between branches in the step that has won.
//! * `children`: submit child tasks and wait for them.
//! * `blame`: name a step that a replay should run again; send this before the code of each new step without an undo
//!   task runs, and, before failing, for each stored error after which the handler began no new step.
//!
//! These rules apply:
//!
//! * Do not start a step while your lease is expired.
//! * A step's code may run twice, so give it an idempotency key. The key consists of `step_key`, a slash, and the
//!   step's name with `%` and `/` percent-encoded. For the step `pay/eu`, append `/pay%2Feu` to `step_key`.
//! * A stored step's field `written` lists the hashes of the keys that its effects have put or deleted. Discard any
//!   effects on those keys that the handler added before the step, because they would overwrite the step's later
//!   change.
//! * Read the outcomes of child tasks from `children.only` or `children.tasks`. If both are absent, read the results of
//!   the job named in `children.job`. Add the parameter `inputs` to that query, and pass `children.job_id` as `id`. If
//!   a command's result contains `cut`, it was truncated: fetch the output from `/v1/tasks/{id}/stdout` and `/stderr`.
//! * Match child tasks by `kind` and `input`, not by position, because a handler may reorder its inputs. If `submitted`
//!   is less than `total`, submit the remaining inputs. On any other mismatch, pause the task.
//! * In a replay, a step with `former_children` continues the children of the replayed task. The cluster compares each
//!   new child with the former child of the same number, byte by byte. If your inputs can change their order or their
//!   encoding, read that job with `inputs`, and submit each matching child at its former number and with its stored
//!   input. Pause the task after a 409 `conflict`, which means that a child with finished work was left out. The
//!   cluster checks each request separately, so the children of earlier requests run all the same.
//! * If a stored race is still `pending` and your code lists other names than its `of`, send `wait` again with the new
//!   names.
//! * Pause the task if the handler has not reached a stored step with `is_required`, before it begins a new step
//!   without `is_patch`, completes or restarts. The `losers` of a race do not count. If the handler fails in that
//!   state, send `fail` with `pause_if_final`.
//! * A wait that the handler may skip could swallow a signal. So before you begin a new step, and before you complete,
//!   suspend or restart the task, send `withdraw` for each unreached step with `is_unreceived`, unless a required step
//!   is unreached.
//! * Send the `wait` requests for one signal name one after the other, because the wait that arrives first gets the
//!   first signal.
//! * If a step's value only chooses a version of the code, store it with `is_patch`, so that a replay keeps it together
//!   with the later steps. Choose the old version if the handler has not reached a stored step that has `is_reached`,
//!   is `pending`, or is a signal whose `attempt` is not 0. Ignore other patches, and a step that has
//!   `after_failure_of`, once the step that it names has returned a success to the handler.
//! * The attempt of an undo task has the field `undoes`, with the `task` and the `step` whose value you can read.
//! * To restart the workflow, send `suspend` with `restart`.
//! * When you are shutting down, or a step in a response has `is_draining` set (an operator is taking your worker out
//!   of service), send `suspend` for the step that you just stored, so that the task continues on another worker. Do
//!   not do this if the task is `at_most_once`.
//!
//! When a task fails permanently, the undo tasks of its steps run. For errors that an operator or a deployment can
//! repair, pause the task instead of failing it: send `suspend` with `pause` if you encounter a bug, a rejected step or
//! an unreadable stored value. Do the same for an unreadable input if the attempt has `has_steps`, `is_child` or
//! `undoes_step` set. Name a signal in a pause only if the signal's value is unreadable.
//!
//! If the cluster rejects a `store` request with a step's value, do not run the step's code again. After a 507 `quota`
//! error, retry the request. After any other rejection, pause the task with `needs_resume`, so that it stays paused
//! until an operator resumes it.
//!
//! ## Run steps concurrently
//!
//! A worker that runs one step at a time can skip this section. If your handlers have parallel branches, the worker
//! must make every attempt see the branches finish in the same order. The cluster numbers the finished steps of a task
//! in their field `end_order`, and the rest is up to the worker:
//!
//! 1. Return outcomes to the handler one at a time, in ascending `end_order`, and let the handler react to each one
//!    before you return the next. Do this in the first attempt, too. If a number is missing, wait for your other
//!    requests or read the steps again.
//! 2. Start the code of a step only when no stored outcome is waiting to be returned. Otherwise, the loser of a race
//!    runs again in a later attempt.
//! 3. Send `suspend` only when every branch is waiting for a step.
//! 4. If the handler cancels a wait whose step has `can_withdraw`, send `withdraw` with `is_cancelled` before the next
//!    step. Otherwise, the loser of a race keeps a signal that no code has received.
//! 5. Make one exception to the first two rules for a step that a deployment has added. If the handler has not reached
//!    a stored step with a lower `end_order` than the next outcome, first run and return any open step that is not
//!    stored, or that began after that outcome.
//! 6. If the handler cancels steps in response to an outcome, send `win` with their names before the next step. In
//!    later attempts, do not start or return a step that is among the `losers` of another, until that step has won
//!    again or all its losers have lost again. Pause the task if only waits are left beside such a step, or if the
//!    handler cancels a step that ended before a stored winner and is not among any `losers`. Otherwise, a deployment
//!    can change the winner of a race. Also send `win` before you fail the task permanently, if the winner is a step
//!    that you `blame`. Otherwise, a timer that has lost and then elapsed wins the race in a replay.
//!
//! Without these rules, a handler must not depend on the order of its branches, and must decide races with `of`. The
//! same applies to finished steps that have no `end_order`.
//!
//! ## Read only new steps
//!
//! To avoid downloading all values each time a task wakes up, cache the steps that have an `end_order`. Read the steps
//! with `?since=0` at first, and later pass the `cursor` of the previous read as `since`. If the response has
//! `is_partial` set, it leaves out the steps that you have cached. Otherwise, discard your cache for that task. With
//! `since`, the response also includes small results of child tasks in `children.tasks`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenure_protocol::ClusterTime;
use tenure_state::{Calendar, StepOutcome, StepRecord, When};

use super::definition::date_with_offset;
use crate::diagnostic::{Code, Diagnostic};
use crate::endpoint::{Name, UnparsedBody};
use crate::parse::date_text;
use crate::types::{Encoding, NewTask, Schema, Task, decoded, encoded};

endpoints! {
    group "tasks";

    /// List the steps of a task, sorted by name.
    LIST: Endpoint<Name, StepsQuery, Steps> = GET "/v1/tasks/{id}/steps", "listSteps";

    /// Register the undo task (compensation) of a step, before the step's code runs.
    UNDO: Endpoint<Name, UnparsedBody<NewStepUndo>, ChangedStep> = POST "/v1/tasks/{id}/steps/undo", "addStepUndo", repeatable;

    /// Store the value or the error of a step. If the step already has an outcome, that outcome is kept.
    STORE: Endpoint<Name, UnparsedBody<StoreStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/store", "storeStep", repeatable;

    /// Record a failed try of a step, and delay its next try.
    RETRY: Endpoint<Name, UnparsedBody<RetryStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/retry", "retryStep", repeatable;

    /// Identify the step that is responsible if the attempt fails at this point. A replay runs that step again.
    BLAME: Endpoint<Name, UnparsedBody<BlameStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/blame", "blameStep", repeatable;

    /// Start a sleep, a wait for a signal, or a wait for the first of several events. The first request sets the time
    /// at which the wait expires.
    WAIT: Endpoint<Name, UnparsedBody<NewStepWait>, ChangedStep> =
        POST "/v1/tasks/{id}/steps/wait", "beginStepWait", repeatable;

    /// Withdraw a wait for a signal that the code does not await. It takes no signal until it is started again, and
    /// returns a signal that no code has received to its place in the queue.
    WITHDRAW: Endpoint<Name, UnparsedBody<WithdrawStep>, ChangedStep> =
        POST "/v1/tasks/{id}/steps/withdraw", "withdrawStep", repeatable;

    /// Record that a finished step has won a race between branches of the handler, so that later attempts can keep that
    /// decision.
    WIN: Endpoint<Name, UnparsedBody<WinStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/win", "winStep", repeatable;

    /// Submit the child tasks of a step. Children that already exist are compared with the request instead of being
    /// submitted again.
    CHILDREN: Endpoint<Name, UnparsedBody<NewStepChildren>, ChangedStep> =
        POST "/v1/tasks/{id}/steps/children", "addStepChildren", repeatable;

    /// Skip a sleep, even before it has started, or make a wait for a signal time out.
    SKIP: Endpoint<Name, UnparsedBody<SkipStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/skip", "skipStep", repeatable;
}

query! {
    /// The query of [`LIST`].
    StepsQuery {
        /// Returns the items after this name.
        after: Option<String>,
        /// Selects only the step with this name. The list is empty if there is no such step.
        name: Option<String>,
        /// `false` omits the outputs.
        values: Option<bool>,
        /// The `cursor` of an earlier response, or `0` for the first request. The response then leaves out the finished
        /// steps that the earlier one had, and includes the results of small children.
        since: Option<String>,
    }
}

rows!(Steps<Step> in steps);

/// One page of the steps of a task, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
#[non_exhaustive]
pub struct Steps<T = Step> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The steps.
    pub steps: Vec<T>,
    /// The value of `after` for the next page, if there is one.
    pub next: Option<String>,
    /// The value of `since` for a later read. If there are several pages, use that of the first. Included only if the
    /// request had `since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// True if the response leaves out the steps that had an `end_order` in the read that returned `since`. They are
    /// unchanged. If it is false, discard all steps from earlier reads.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

/// A step as it is after a request. If the request had a `fence`, the response contains no timestamps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ChangedStep {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The stored step. Its outcome may come from an earlier request.
    pub step: Step,
}

/// A step of a task. Its timestamps (RFC 3339) are absent if the cluster does not know them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Step {
    /// The name of the step, which is unique within the task.
    pub name: String,
    /// The type of the step.
    pub kind: StepKind,
    /// The position of the step among the steps of the task, counted from 1.
    pub number: u32,
    /// The state of the step.
    pub state: StepState,
    /// False if no attempt has reached the step yet: a client has sent its signal or skipped it, it is a wait that was
    /// withdrawn, or a replay will continue its children or run its interrupted code again.
    pub is_reached: bool,
    /// The number of the last attempt that changed the step. It is 0 if no attempt has, for example after a replay.
    pub attempt: u32,
    /// The time at which the step started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub began_at: Option<String>,
    /// The time at which the step finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The time at which the step's wait expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The duration of the step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// The value that the step returned, or the value of its signal. Absent if the response omits values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The encoding of `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// The size of the value, even if the response omits the value itself.
    pub output_bytes: u64,
    /// The error with which the step failed permanently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The detail that was stored with the error. Absent if the response omits values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_detail: Option<String>,
    /// True if the step has an undo task.
    pub has_undo: bool,
    /// The id of the undo task, such as `t42`, once it has been submitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<String>,
    /// True if the undo task finished without a result. It becomes false when a replay of the undo task succeeds.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_failed_undo: bool,
    /// The child tasks of the step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub children: Option<StepChildren>,
    /// In a replay, until the step has submitted all its children: the children of the replayed task that it continues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_children: Option<FormerChildren>,
    /// If the step waits for the first of several events: the names of these signals, sleeps and steps with children.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub of: Vec<String>,
    /// The name in `of` whose event occurred first. If it is a signal, `output` contains the signal's value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub winner: Option<String>,
    /// For a signal, the step that consumed it while waiting for the first of several events (see `of`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taken_by: Option<String>,
    /// The number of failed tries, if the step has its own retries and has used any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tries: Option<u32>,
    /// The error of the most recent failed try.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// True if the step is waiting for its retry delay to pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_resting: bool,
    /// The keys that the step's effects have written or deleted. Each key is given as its 64-bit FNV-1a hash, in 16
    /// hexadecimal digits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub written: Vec<String>,
    /// True if an operator has drained the worker, or a node that the worker cannot leave. Included only if the request
    /// had a `fence`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_draining: bool,
    /// The position of the step in the order in which the task's steps finished, counted from 1. A worker that runs
    /// steps concurrently returns their outcomes in this order. Absent until the step has been reached and has
    /// finished, and for steps from before the cluster recorded this order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_order: Option<u32>,
    /// The steps of other branches that lost a race when the handler received the outcome of this step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub losers: Vec<String>,
    /// True if one of the `losers` may still return to the handler, because its branch was not cancelled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_open_race: bool,
    /// If a replay has inherited this step: the repeated step after whose failure it began. Once that step succeeds,
    /// the handler may never reach this one, so it does not show that the task has passed a patch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_failure_of: Option<String>,
    /// True if the step has finished or was interrupted, and was not undone, but a replay of the task would run it
    /// again with a new idempotency key, because another step was undone. The replay must list it in `keep_steps` or
    /// `repeat_steps`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_repeated_by_replay: bool,
    /// If a replay continues the children of the step: the finished steps of those children and their descendants that
    /// it would run again, as paths such as `seller/payout`. A path that ends with `*` stands for further steps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repeated_in_children: Vec<String>,
    /// If a replay continues the children of the step: the finished steps whose values it would keep in the children
    /// and descendants that have not succeeded, in the same form as `repeated_in_children`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept_in_children: Vec<String>,
    /// True if the step is a wait for a signal that is open or has taken a signal, and the cluster can withdraw it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub can_withdraw: bool,
    /// True if the step is a wait that is open, or that has taken a signal which no earlier attempt can have seen. An
    /// attempt that does not reach the step should withdraw it. Included only in a list of steps.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unreceived: bool,
    /// True if the step was stored with `is_patch`: its value only decides which version of the code the task runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_patch: bool,
    /// True if an attempt must reach the step before it begins a new step, returns, fails or restarts. Otherwise its
    /// worker should pause the task. False for a patch, a withdrawn wait, a step from before a checkpoint, and a step
    /// that a replay keeps after a repeated one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_required: bool,
}

words! {
    /// The type of a step.
    StepKind {
        /// A step that runs code in the handler.
        Run = "run",
        /// A sleep.
        Sleep = "sleep",
        /// A wait for a signal, which is a value sent by a client.
        Signal = "signal",
        /// A wait for child tasks.
        Children = "children",
    }
}

words! {
    /// The state of a step.
    StepState {
        /// The step has not finished.
        Pending = "pending",
        /// The step has a value, or all its children have finished.
        Done = "done",
        /// The code of the step has failed permanently.
        Failed = "failed",
        /// The sleep has ended, or the wait for the signal has timed out.
        Elapsed = "elapsed",
    }
}

/// The child tasks of a step. They form a job, from which you can read their results.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct StepChildren {
    /// The name of the job. In a path, its slashes are written as `%2F`.
    pub job: String,
    /// The id of the job.
    pub job_id: u64,
    /// The total number of children.
    pub total: u64,
    /// The number of children that have been submitted.
    pub submitted: u64,
    /// The number of waiting children.
    pub pending: u64,
    /// The number of running children.
    pub running: u64,
    /// The number of children that finished with a result.
    pub done: u64,
    /// The number of children that finished without a result.
    pub failed: u64,
    /// If the step has a single child: that child as its job lists it, provided that it has finished and its size is at
    /// most 64 KiB. Absent if the response omits values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<Box<Task>>,
    /// All children with their inputs and results, provided that they have finished and their total size is at most
    /// 64 KiB. Included only if the request had `since`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<Task>,
}

/// The children of a replayed task that a step of the replay continues. A new child continues the former child with
/// its number if both have the same task type and input, byte for byte.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct FormerChildren {
    /// The name of their job, from which you can read their inputs. In a path, its slashes are written as `%2F`.
    pub job: String,
    /// The id of the job.
    pub job_id: u64,
    /// The number of these children.
    pub total: u64,
}

/// The problem that has paused a workflow. A pause does not use a retry, and does not undo any step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct StepPause {
    /// The name of the step. Empty if the problem does not belong to a step.
    pub step: String,
    /// A human-readable description of the problem.
    pub why: String,
    /// True if the task waits until a client resumes it. Otherwise the task tries again within a minute.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_resume: bool,
}

/// The step that an undo task undoes. Its value is in the steps of its task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UndoneStep {
    /// The id of the task that has the step, such as `t42`.
    pub task: String,
    /// The name of the step.
    pub step: String,
}

/// The undo task (compensation) of a step. It runs if the step's task finishes without a result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewStepUndo {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters.
    pub name: String,
    /// The undo task. It cannot have an idempotency key, limits, a start time or dependencies. `queue` is implied.
    pub task: NewTask,
}

/// The outcome of a step: either an output with optional effects, or an error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StoreStep {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters.
    pub name: String,
    /// The value, at most 256 KiB. The default is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// Changes to keys and counters that are committed atomically with the value. Each has the format of a line in the
    /// `TENURE_EFFECTS` file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Value>,
    /// The error, if the step has failed permanently. The first 4 KiB are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Any string from which the worker can reconstruct the error, such as the error's class, at most 16 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_detail: Option<String>,
    /// The time for which the step's code ran.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// True if `output` only decides which version of the code the task runs. A replay that keeps any later step then
    /// keeps this one, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_patch: bool,
}

/// A failed try of a step that will be retried.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RetryStep {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters.
    pub name: String,
    /// The number of this try, counted from 1. The try is recorded only if this is one more than the step's current
    /// `tries`, so a repeated request does not count twice.
    pub tries: u32,
    /// The error of this try. A long error is truncated.
    pub error: String,
    /// The delay before the next try, at most 366 days. The default is 0.
    #[serde(default)]
    pub pause_ms: u64,
}

/// A sleep, or a wait for a signal. It can last at most 366 days.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewStepWait {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters. Without `of`, this is also the name of the
    /// signal.
    pub name: String,
    /// The event for which the step waits.
    #[serde(rename = "for")]
    pub event: AwaitedEvent,
    /// With `signal`: 1 to 64 names of signals, sleeps and steps with children. The wait ends as soon as the first of
    /// them occurs. A later request with other names replaces them, if the wait has not ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub of: Option<Vec<String>>,
    /// The duration after which the wait expires. For a signal, the default is 365 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The time at which the wait expires, as an alternative to `timeout_ms`, for example `2026-12-24T02:00:00+01:00`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

words! {
    /// The event for which a step waits.
    AwaitedEvent {
        /// The end of a sleep.
        Time = "time",
        /// A signal.
        Signal = "signal",
    }
}

/// A batch of consecutively numbered child tasks of a step. When the last child has been submitted, the step starts to
/// wait for all children.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewStepChildren {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters.
    pub name: String,
    /// The total number of children of the step, from 0 to 100,000.
    pub total: u64,
    /// The number of the first child in this request. Children are numbered from 1, without gaps.
    pub first: u64,
    /// The child tasks, at most 1000. The rules for the tasks of a job apply to them, and `queue` is implied.
    pub tasks: Vec<NewTask>,
    /// The undo task of the step. Only the undo task in the first request is used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<NewTask>,
}

/// The step that is responsible if an attempt fails. This is either a step whose code is about to run, or a step whose
/// stored error ends the attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BlameStep {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the step. The step does not have to be stored yet.
    pub name: String,
}

/// A wait for a signal that the code does not await.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WithdrawStep {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the wait.
    pub name: String,
    /// True if the code has cancelled the wait, for example because it lost a race. Its signal then returns even if
    /// further steps were started. The default is false, which means that the attempt has not reached the wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cancelled: bool,
    /// The id under which a worker may have queued the signal of a cancelled wait again. If the queue knows this
    /// id, the signal does not return a second time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requeued_as: Option<String>,
}

/// A finished step that has won a race between branches of the handler.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WinStep {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the step that has won.
    pub name: String,
    /// The names of the steps that have lost, whether or not they are stored. They are added to the `losers` of the
    /// step, which keeps at most 16.
    pub losers: Vec<String>,
    /// True if one of them may still return to the handler, because its branch was not cancelled. The default is false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_open_race: bool,
}

/// A sleep or a wait for a signal that is to end immediately.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SkipStep {
    /// The name of the sleep or the signal.
    pub name: String,
}

impl Step {
    /// Returns the response for a stored step. `calendar` converts cluster times into wall-clock dates; a date that it
    /// does not know is left out.
    #[must_use]
    pub fn new(record: &StepRecord, calendar: &Calendar) -> Self {
        let date = |time: Option<ClusterTime>| calendar.date_of(time?).and_then(date_text);
        // The lists about a step's children matter only if a replay would continue these children. It does so if the
        // step has no outcome, or has a failure that a replay discards.
        let is_continued = record.outcome.is_none() || record.is_discarded_failure;
        let if_continued = |paths: &[String]| if is_continued { paths.to_vec() } else { Vec::new() };
        let mut step = Self {
            name: record.name.clone(),
            kind: record.kind.into(),
            number: record.number,
            state: record.outcome.as_ref().map_or(StepState::Pending, StepState::from),
            is_reached: record.began.is_some(),
            attempt: record.attempt,
            began_at: date(record.began),
            ended_at: date(record.ended),
            until: date(record.until),
            took_ms: record.began.zip(record.ended).map(|(began, ended)| between_ms(began, ended, calendar)),
            output_bytes: record.value_bytes,
            error_detail: record.error_detail.clone(),
            has_undo: record.has_undo,
            undone_by: record.undone_by.map(|task| task.to_string()),
            has_failed_undo: record.has_failed_undo,
            children: StepChildren::of(record),
            former_children: record.former_job.as_ref().map(|former| FormerChildren {
                job: former.name.clone(),
                job_id: former.job.0,
                total: former.total,
            }),
            of: record.of.clone(),
            winner: record.winner.clone(),
            taken_by: record.taken_by.clone(),
            tries: (record.tries > 0).then_some(record.tries),
            last_error: record.last_error.clone(),
            is_resting: record.is_resting,
            written: record.written.iter().map(|hash| format!("{hash:016x}")).collect(),
            is_draining: record.is_draining,
            end_order: (record.end_order > 0).then_some(record.end_order),
            losers: record.losers.clone(),
            is_open_race: record.is_open_race,
            after_failure_of: record.after_failure_of.clone(),
            is_repeated_by_replay: record.is_repeated_by_replay,
            repeated_in_children: if_continued(&record.repeated_in_children),
            kept_in_children: if_continued(&record.kept_in_children),
            can_withdraw: record.can_withdraw,
            is_unreceived: record.is_unreceived,
            is_patch: record.is_patch,
            is_required: record.is_required,
            ..Self::default()
        };
        match &record.outcome {
            // A record that was read without its value has an empty value, but the true size.
            Some(StepOutcome::Value(value)) if value.len() as u64 == record.value_bytes => {
                (step.output, step.output_encoding) = encoded(value);
            }
            Some(StepOutcome::Error(message)) => step.error = Some(message.clone()),
            _ => {}
        }
        step
    }

    /// Returns the bytes of the value, if the response has one.
    #[must_use]
    pub fn output(&self) -> Option<Vec<u8>> {
        decoded(self.output.as_deref(), self.output_encoding.as_ref())
    }
}

impl StepChildren {
    fn of(record: &StepRecord) -> Option<Self> {
        let (children, counts) = (record.children.as_ref()?, record.counts.unwrap_or_default());
        Some(Self {
            job: children.name.clone(),
            job_id: children.job.0,
            total: children.total,
            submitted: counts.total(),
            pending: counts.pending,
            running: counts.running,
            done: counts.done,
            failed: counts.failed + counts.cancelled + counts.lost,
            only: None,
            tasks: Vec::new(),
        })
    }
}

impl StepPause {
    /// Returns the pause of a task, if it has one.
    #[must_use]
    pub fn of(task: &tenure_state::TaskDetails) -> Option<Self> {
        let pause = task.pause.as_deref()?;
        Some(Self { step: pause.step.clone(), why: pause.why.clone(), needs_resume: task.needs_resume })
    }
}

impl From<&tenure_state::UndoneStep> for UndoneStep {
    fn from(undone: &tenure_state::UndoneStep) -> Self {
        Self { task: undone.task.to_string(), step: undone.name.clone() }
    }
}

impl NewStepWait {
    /// Returns the time at which the wait expires, if the request has one. Fails if the request has both forms, or an
    /// invalid timestamp.
    pub fn end(&self) -> Result<Option<When>, Diagnostic> {
        match (self.timeout_ms, &self.until) {
            (Some(_), Some(_)) => Err(Diagnostic::new(Code::Invalid, "give only one of `timeout_ms` and `until`")),
            (None, Some(date)) => date_with_offset("until", date).map(Some),
            (timeout_ms, None) => Ok(timeout_ms.map(|span_ms| When::In(Duration::from_millis(span_ms)))),
        }
    }
}

impl From<tenure_state::StepKind> for StepKind {
    fn from(kind: tenure_state::StepKind) -> Self {
        match kind {
            tenure_state::StepKind::Run => Self::Run,
            tenure_state::StepKind::Sleep => Self::Sleep,
            tenure_state::StepKind::Signal => Self::Signal,
            tenure_state::StepKind::Children => Self::Children,
            _ => Self::default(),
        }
    }
}

impl From<&StepOutcome> for StepState {
    fn from(outcome: &StepOutcome) -> Self {
        match outcome {
            StepOutcome::Value(_) | StepOutcome::Joined { .. } => Self::Done,
            StepOutcome::Error(_) => Self::Failed,
            StepOutcome::Elapsed => Self::Elapsed,
            _ => Self::default(),
        }
    }
}

/// Returns the time between two moments, or 0 if the second one is earlier. It uses their wall-clock dates if both are
/// known, because cluster time stands still while there is no master.
fn between_ms(from: ClusterTime, to: ClusterTime, calendar: &Calendar) -> u64 {
    let dates = calendar.date_of(from).zip(calendar.date_of(to));
    let (from_ms, to_ms) = dates.map_or((from.0, to.0), |(from, to)| (from.0, to.0));
    to_ms.saturating_sub(from_ms)
}
