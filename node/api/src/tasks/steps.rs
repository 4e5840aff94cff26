//! The steps of a task: `/v1/tasks/{id}/steps`.
//!
//! A request names the task and the fence of its attempt, and no worker. So any node serves it.

use std::time::Duration;

use protocol::ClusterTime;
use protocol::state::{self, Calendar, StepOutcome, StepRecord, When};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::definition::date_with_offset;
use crate::diagnostic::{Code, Diagnostic};
use crate::endpoint::{Body, Name};
use crate::parse::date_text;
use crate::types::{Encoding, NewTask, Schema, Task, decoded, encoded};

endpoints! {
    group "tasks";

    /// List the steps of a task, in the order of their names.
    LIST: Endpoint<Name, StepsQuery, Steps> = GET "/v1/tasks/{id}/steps", "listSteps";

    /// Record the task that undoes a step, before the code of the step runs.
    UNDO: Endpoint<Name, Body<NewStepUndo>, ChangedStep> = POST "/v1/tasks/{id}/steps/undo", "addStepUndo", repeatable;

    /// Store the value or the error of a step. The first one stays.
    STORE: Endpoint<Name, Body<StoreStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/store", "storeStep", repeatable;

    /// Count a failed try of the code of a step, and let the step rest before the next one.
    RETRY: Endpoint<Name, Body<RetryStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/retry", "retryStep", repeatable;

    /// Name the step that is to blame if the attempt fails now. A replay runs it again.
    BLAME: Endpoint<Name, Body<BlameStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/blame", "blameStep", repeatable;

    /// Begin a sleep, or the wait for a signal or the first of several events. The first request fixes its end.
    WAIT: Endpoint<Name, Body<NewStepWait>, ChangedStep> =
        POST "/v1/tasks/{id}/steps/wait", "beginStepWait", repeatable;

    /// Submit children of a step. Those that it has already are compared.
    CHILDREN: Endpoint<Name, Body<NewStepChildren>, ChangedStep> =
        POST "/v1/tasks/{id}/steps/children", "addStepChildren", repeatable;

    /// End a sleep, also before it has begun, or let the wait for a signal time out.
    SKIP: Endpoint<Name, Body<SkipStep>, ChangedStep> = POST "/v1/tasks/{id}/steps/skip", "skipStep", repeatable;
}

query! {
    /// The query of [`LIST`].
    StepsQuery {
        /// The page begins after this name.
        after: Option<String>,
        /// Only the step with this name. The list is empty if there is none.
        name: Option<String>,
        /// `false` leaves the outputs out.
        values: Option<bool>,
    }
}

rows!(Steps<Step> in steps, next |page, _| page.next.as_deref());

/// One page of the steps of a task, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
#[non_exhaustive]
pub struct Steps<T = Step> {
    /// The schema of this document.
    pub schema: Schema,
    /// The steps.
    pub steps: Vec<T>,
    /// The value of `after` for the next page, if there is one.
    pub next: Option<String>,
}

/// A step after a request about it. The answer to a request with a fence has no dates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ChangedStep {
    /// The schema of this document.
    pub schema: Schema,
    /// The step as it is stored. An earlier request may have decided it.
    pub step: Step,
}

/// A step of a task. Its dates (RFC 3339) are missing if the cluster does not know them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Step {
    /// Its name, which no other step of the task has.
    pub name: String,
    /// Its kind.
    pub kind: StepKind,
    /// Its position among the steps of the task, counted from 1.
    pub number: u32,
    /// Its state.
    pub state: StepState,
    /// False if a client has sent its signal or skipped it, and no attempt has come to it.
    pub is_reached: bool,
    /// The number of the last attempt that has changed it. 0 if there is none, as after a replay.
    pub attempt: u32,
    /// The date at which it began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub began_at: Option<String>,
    /// The date at which it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The date at which its wait ends at the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The time from its beginning to its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// The value of its code or of its signal, unless the answer leaves values out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The encoding of `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// The size of the value, also if the answer leaves it out.
    pub output_bytes: u64,
    /// The error with which its code has failed for good.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The detail that was stored with the error, unless the answer leaves values out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_detail: Option<String>,
    /// True if it has an undo task.
    pub has_undo: bool,
    /// The id of that undo task, such as `t42`, once it is submitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<String>,
    /// True if that undo task has ended without a result, until a replay of it is done.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_failed_undo: bool,
    /// Its children.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub children: Option<StepChildren>,
    /// The signals, sleeps and steps with children, if it waits for the first of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub of: Vec<String>,
    /// The name in `of` that came first. For a signal, `output` has its value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub winner: Option<String>,
    /// The wait with `of` that has taken this signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taken_by: Option<String>,
    /// The number of its failed tries, if it has retries of its own and has used any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tries: Option<u32>,
    /// The error of the last of those tries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// True if it waits for the time of its next try.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_resting: bool,
    /// The keys that its effects have put or deleted, each as its 64-bit FNV-1a hash in 16 hexadecimal digits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub written: Vec<String>,
    /// True if an operator has drained the worker or its node. Only in the answer to a request with a fence.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_draining: bool,
}

words! {
    /// The kind of a step.
    StepKind {
        /// Code of the handler.
        Run = "run",
        /// A wait for a time.
        Sleep = "sleep",
        /// A wait for a value from a client.
        Signal = "signal",
        /// A wait for children.
        Children = "children",
    }
}

words! {
    /// The state of a step.
    StepState {
        /// The step has not ended.
        Pending = "pending",
        /// The step has a value, or all its children have ended.
        Done = "done",
        /// The code of the step has failed for good.
        Failed = "failed",
        /// The sleep has ended, or the wait for the signal has timed out.
        Elapsed = "elapsed",
    }
}

/// The children of a step. They are the tasks of a job, which has their results.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct StepChildren {
    /// The name of the job. In a path, its slashes are written as `%2F`.
    pub job: String,
    /// The id of the job.
    pub job_id: u64,
    /// The number of all children.
    pub total: u64,
    /// The number of those that are submitted.
    pub submitted: u64,
    /// The number of those that wait.
    pub pending: u64,
    /// The number of those that run.
    pub running: u64,
    /// The number of those with a result.
    pub done: u64,
    /// The number of those that have ended without a result.
    pub failed: u64,
    /// The only child as its job lists it, if it has ended and has at most 64 KiB. Only in answers with values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<Box<Task>>,
}

/// An obstacle at which a task pauses. A pause uses no retry, and undoes nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct StepPause {
    /// The name of the step. It is empty if the obstacle belongs to no step.
    pub step: String,
    /// The obstacle, in words.
    pub why: String,
    /// True if the task waits until a client resumes it. Otherwise it tries again within a minute.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_resume: bool,
}

/// A task that undoes a step, if the task of that step ends without a result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewStepUndo {
    /// The fence of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters.
    pub name: String,
    /// The undo task. It has no once key, no limits, and waits for no time and no other task. `queue` is implied.
    pub task: NewTask,
}

/// The outcome of the code of a step: an output with effects, or an error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StoreStep {
    /// The fence of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters.
    pub name: String,
    /// The value, at most 256 KiB. The default is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// Changes that are written together with the value, in the form of the lines of `TENURE_EFFECTS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Value>,
    /// The error, if the code has failed for good. The first 4 KiB are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Any text from which the worker can make the same error again, such as its class, at most 16 KiB. A cluster
    /// below version 9 does not keep it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_detail: Option<String>,
    /// The time for which the code has run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
}

/// A failed try of the code of a step, which another one follows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RetryStep {
    /// The fence of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters.
    pub name: String,
    /// The number of this try, from 1. It counts only if it is one more than the `tries` of the step.
    pub tries: u32,
    /// Its error, whose beginning is kept.
    pub error: String,
    /// The time for which the step rests, at most 366 days. The default is 0.
    #[serde(default)]
    pub pause_ms: u64,
}

/// A sleep, or the wait for a signal. It lasts at most 366 days.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewStepWait {
    /// The fence of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters. Without `of`, also that of its signal.
    pub name: String,
    /// The event for which the step waits.
    #[serde(rename = "for")]
    pub event: AwaitedEvent,
    /// With `signal`: 1 to 64 names of signals, sleeps and steps with children. The first of them ends the wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub of: Option<Vec<String>>,
    /// The time after which the wait ends. For a signal, the default is 365 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The date at which the wait ends, instead of `timeout_ms`, for example `2026-12-24T02:00:00+01:00`.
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

/// Children of a step, with consecutive numbers. With the last one, the wait for all of them begins.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewStepChildren {
    /// The fence of the attempt.
    pub fence: u64,
    /// The name of the step: 1 to 128 bytes, without control characters.
    pub name: String,
    /// The number of all children of the step, at most 100,000. It may be 0.
    pub total: u64,
    /// The number of the first of these children. The numbers begin at 1, and have no gaps.
    pub first: u64,
    /// Their tasks, at most 1000, with the rules for the tasks of a job. `queue` is implied.
    pub tasks: Vec<NewTask>,
    /// The task that undoes the step. Only that of the first request counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<NewTask>,
}

/// The step that is to blame if an attempt fails: one whose code is about to run, or whose stored error ends it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BlameStep {
    /// The fence of the attempt.
    pub fence: u64,
    /// The name of the step. It need not be stored.
    pub name: String,
}

/// A wait to end at once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SkipStep {
    /// The name of the sleep or the signal.
    pub name: String,
}

impl Step {
    /// Returns the answer for a record, with the dates that the calendar knows.
    #[must_use]
    pub fn new(record: &StepRecord, calendar: &Calendar) -> Self {
        let date = |time: Option<ClusterTime>| calendar.date_of(time?).and_then(date_text);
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
            of: record.of.clone(),
            winner: record.winner.clone(),
            taken_by: record.taken_by.clone(),
            tries: (record.tries > 0).then_some(record.tries),
            last_error: record.last_error.clone(),
            is_resting: record.is_resting,
            written: record.written.iter().map(|hash| format!("{hash:016x}")).collect(),
            is_draining: record.is_draining,
            ..Self::default()
        };
        match &record.outcome {
            // A record without its value has an empty one, and the true size.
            Some(StepOutcome::Value(value)) if value.len() as u64 == record.value_bytes => {
                (step.output, step.output_encoding) = encoded(value);
            }
            Some(StepOutcome::Error(message)) => step.error = Some(message.clone()),
            _ => {}
        }
        step
    }

    /// Returns the bytes of the value, if the answer has one.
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
        })
    }
}

impl StepPause {
    /// Returns the pause of a task, if it has one.
    #[must_use]
    pub fn of(task: &state::TaskDetails) -> Option<Self> {
        let pause = task.pause.as_deref()?;
        Some(Self { step: pause.step.clone(), why: pause.why.clone(), needs_resume: task.needs_resume })
    }
}

impl NewStepWait {
    /// Returns the end of the wait, if the request names one. Fails if it names two, or an invalid date.
    pub fn end(&self) -> Result<Option<When>, Diagnostic> {
        match (self.timeout_ms, &self.until) {
            (Some(_), Some(_)) => Err(Diagnostic::new(Code::Invalid, "give only one of `timeout_ms` and `until`")),
            (None, Some(date)) => date_with_offset("until", date).map(Some),
            (timeout_ms, None) => Ok(timeout_ms.map(|span_ms| When::In(Duration::from_millis(span_ms)))),
        }
    }
}

impl From<state::StepKind> for StepKind {
    fn from(kind: state::StepKind) -> Self {
        match kind {
            state::StepKind::Run => Self::Run,
            state::StepKind::Sleep => Self::Sleep,
            state::StepKind::Signal => Self::Signal,
            state::StepKind::Children => Self::Children,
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

/// Returns the time between two moments, or 0 if the second one is earlier. Dates include the time without a master.
fn between_ms(from: ClusterTime, to: ClusterTime, calendar: &Calendar) -> u64 {
    let dates = calendar.date_of(from).zip(calendar.date_of(to));
    let (from_ms, to_ms) = dates.map_or((from.0, to.0), |(from, to)| (from.0, to.0));
    to_ms.saturating_sub(from_ms)
}
