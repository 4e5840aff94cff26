//! The failure that an attempt of a hook gets as its input.
//!
//! A hook is a task that the cluster submits after another task has failed, for example to send an alert. The cluster
//! stores only a short *notice* of the failure with it. So `informed` wraps the hook's handler. The wrapper reads the
//! record of the failed task (`Failure::read`), and puts the full description into the hook's input (`into_input`).
//!
//! # Invariants
//!
//! * If the hook is a command, its program and arguments never change. It gets the failure in environment variables and
//!   on stdin, so an error message is never run as code.
//! * That stdin has neither the input nor the output of the failed task, because hooks pass it on to webhooks.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tenure_api::types::base64;
use tenure_protocol::text::plain;
use tenure_state::{FailureNotice, Query, TaskDefinition, TaskDetails, TaskPart, TaskState};

use crate::client::ClientInternals as _;
use crate::handler::exec::{self, ExecPayload, Report};
use crate::handler::task::RawHandler;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;
use crate::handler::word::Word;
use crate::tasks::submit::PAUSE;

/// The input of a [`Hook`](super::Hook), which describes the failure. If the record of the failed task has been
/// removed, `kind` and all fields after it are `None`.
///
/// ```
/// use tenure::Failure;
/// use tenure::prelude::*;
///
/// #[task]
/// async fn alert(_cx: &TaskCx, failure: Failure) -> Result<(), TaskError> {
///     eprintln!("{}", failure.text);
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Failure {
    /// A human-readable description of the failure, in one line.
    pub text: String,
    /// The name of the schedule, if a run of a schedule failed.
    pub schedule: Option<String>,
    /// The name of the job, if a job failed.
    pub job: Option<String>,
    /// The id of the failed task or run, such as `t42`. For a job, this is one of its failed tasks.
    pub task: Option<String>,
    /// The error message of that task, at most 1 KiB.
    pub error: String,
    /// True if that task was lost with its worker. It may or may not have run.
    pub is_lost: bool,
    /// The number of tasks that failed or were lost.
    pub failed: u64,
    /// The total number of tasks. For a run of a schedule, this is 1.
    pub total: u64,
    /// True if the run has not failed, but still had no worker at the next scheduled time. The run keeps waiting.
    pub has_no_worker: bool,
    /// The task type.
    pub kind: Option<String>,
    /// The idempotency key of the task. For a replay, this is the key of the original task.
    pub key: Option<String>,
    /// The exit code, if the task is a command that has exited.
    pub exit_code: Option<i32>,
    /// The input of the task, if it is text.
    pub input: Option<String>,
    /// The input of the task in base64, if it is not text.
    pub input_base64: Option<String>,
    /// The last 32 KiB of the output of the last attempt. For a command, this is its stdout.
    pub output: Option<String>,
    /// The last 32 KiB of the stderr of a command.
    pub stderr: Option<String>,
}

/// A wrapper around the handler of a hook, which adds the description of the failure to the input.
struct HookHandler {
    handler: Arc<dyn RawHandler>,
    kind: String,
    notice: FailureNotice,
}

impl Failure {
    /// Returns the short description of a failure. `dead` is the failed task, if its record still exists.
    fn from_notice(notice: &FailureNotice, dead: Option<&TaskDefinition>) -> Self {
        let FailureNotice { schedule, job, task, error, is_lost, failed, total, has_no_worker, .. } = notice.clone();
        let task = task.map(|task| task.to_string());
        let id = task.as_deref().unwrap_or_default();
        let kind = dead.map(|dead| dead.spec.kind.clone());
        let key = dead.and_then(TaskDefinition::chosen_key).map(|key| format!(", key {key}")).unwrap_or_default();
        let what = match (&job, &schedule, &kind) {
            (Some(job), ..) => format!("job {job} failed in {failed} of {total} tasks"),
            (_, Some(schedule), _) if has_no_worker => format!("schedule {schedule} is stuck: no worker can run {id}"),
            (_, Some(schedule), _) => format!("schedule {schedule} failed"),
            (.., Some(kind)) => format!("task {id} ({kind}{key}) failed"),
            _ => format!("task {id} failed"),
        };
        let why = plain(if is_lost { "the task was lost with its worker" } else { error.as_str() }).into_owned();
        // A line break in the subject of a mail would begin another header.
        let text = if why.is_empty() { what } else { format!("{what}: {why}") }.replace(char::is_control, " ");
        Self { text, schedule, job, task, error, is_lost, failed, total, has_no_worker, kind, ..Self::default() }
    }

    /// Reads the record of the failed task, and returns the failure with its key, its input and its output.
    async fn read(cx: &TaskCx, notice: &FailureNotice) -> Self {
        let (with_outcome, with_input) =
            tokio::join!(failed_task(cx, TaskPart::View), failed_task(cx, TaskPart::Input));
        let Some((with_outcome, with_input)) = with_outcome.zip(with_input) else {
            return Self::from_notice(notice, None);
        };
        let mut failure = Self::from_notice(notice, Some(&with_outcome.definition));
        failure.key = with_outcome.definition.key_of_work().map(str::to_owned);
        match String::from_utf8(with_input.definition.spec.payload.into()) {
            Ok(text) => failure.input = Some(text),
            Err(other) => failure.input_base64 = Some(base64(other.as_bytes())),
        }
        if let Some(TaskState::Failed { output, .. }) = with_outcome.view.map(|view| view.state) {
            failure.add_output(&output);
        }
        failure
    }

    fn add_output(&mut self, output: &[u8]) {
        let tail = |all: &[u8]| Some(String::from_utf8_lossy(&all[all.len().saturating_sub(TAIL_MAX)..]).into_owned());
        (self.exit_code, self.output, self.stderr) = match Report::parse(output) {
            Some(it) if self.kind.as_deref() == Some(exec::KIND) => (it.exit_code, tail(&it.stdout), tail(&it.stderr)),
            _ => (None, tail(output), None),
        };
    }

    /// Returns the input for an attempt of a hook. A payload or a stdin that the user has given is not replaced.
    fn into_input(self, kind: &str, payload: Bytes) -> Bytes {
        let json = |failure: &Self| serde_json::to_string(failure).expect("a failure is plain data");
        let Some(mut exec) = ExecPayload::of_task(kind, &payload) else {
            // The hook is not a command, so the failure becomes its whole input, unless it has one. A payload of `null`
            // counts as none, because clients that always send every field use it for an empty one.
            return if payload.is_empty() || payload == "null" { json(&self).into() } else { payload };
        };
        exec.env.extend(self.variables());
        if exec.stdin.is_none() && exec.stdin_base64.is_none() {
            exec.stdin =
                Some(json(&Self { input: None, input_base64: None, output: None, stderr: None, ..self }) + "\n");
        }
        serde_json::to_vec(&exec).expect("words have a JSON form").into()
    }

    fn variables(&self) -> [(String, Word); 11] {
        let exit_code = self.exit_code.map(|code| code.to_string());
        let values = [
            ("TENURE_FAILED_TEXT", Some(&self.text)),
            ("TENURE_FAILED_SCHEDULE", self.schedule.as_ref()),
            ("TENURE_FAILED_JOB", self.job.as_ref()),
            ("TENURE_FAILED_TASK", self.task.as_ref()),
            ("TENURE_FAILED_ERROR", Some(&self.error)),
            ("TENURE_FAILED_KIND", self.kind.as_ref()),
            ("TENURE_FAILED_KEY", self.key.as_ref()),
            ("TENURE_FAILED_EXIT_CODE", exit_code.as_ref()),
            // An input that does not fit is left out instead of being cut, because a part could be mistaken for the
            // whole.
            ("TENURE_FAILED_INPUT", self.input.as_ref().filter(|it| it.len() <= VARIABLE_MAX && !it.contains('\0'))),
            ("TENURE_FAILED_OUTPUT", self.output.as_ref()),
            ("TENURE_FAILED_STDERR", self.stderr.as_ref()),
        ];
        // An environment variable cannot contain a NUL character.
        values.map(|(name, value)| (name.to_owned(), Word(value.map_or("", String::as_str).replace('\0', " ").into())))
    }
}

impl RawHandler for HookHandler {
    fn run<'a>(&'a self, cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        Box::pin(async move {
            let failure = tokio::select! {
                biased;
                () = cx.cancelled() => return Err(TaskError::retry("the attempt was stopped before it began")),
                failure = Failure::read(cx, &self.notice) => failure,
            };
            self.handler.run(cx, failure.into_input(&self.kind, payload)).await
        })
    }
}

/// Wraps the handler of a hook's attempt, so that it gets the failure as its input. `kind` is the hook's task type, and
/// `notice` is the cluster's short record of the failure.
pub fn informed(handler: Arc<dyn RawHandler>, kind: &str, notice: &FailureNotice) -> Arc<dyn RawHandler> {
    Arc::new(HookHandler { handler, kind: kind.into(), notice: notice.clone() })
}

/// Reads the failed task of a hook. Retries while the cluster is unavailable. After any other error, the hook runs
/// without these details.
async fn failed_task(cx: &TaskCx, part: TaskPart) -> Option<TaskDetails> {
    loop {
        match cx.client().read_as::<Vec<Option<TaskDetails>>>(Query::FailedTask { hook: cx.task(), part }).await {
            Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
            found => return found.ok()?.pop().flatten(),
        }
    }
}

/// The greatest length of a variable, in bytes. Linux starts no program with one of 128 KiB.
const VARIABLE_MAX: usize = 96 * 1024;

/// The length of the output that a hook gets, in bytes. An invalid byte takes three bytes after the conversion to
/// UTF-8.
const TAIL_MAX: usize = VARIABLE_MAX / 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::hooks::Hook;

    fn notice(error: &str) -> FailureNotice {
        let mut notice = FailureNotice::new();
        (notice.schedule, notice.error) = (Some("nightly".into()), error.into());
        notice
    }

    fn input(kind: &str, payload: Bytes, notice: &FailureNotice) -> Bytes {
        Failure::from_notice(notice, None).into_input(kind, payload)
    }

    #[test]
    fn no_input_or_output_is_too_large_for_a_command_or_reaches_its_stdin() {
        let mut failure = Failure { input: Some("i".repeat(VARIABLE_MAX + 1)), ..Failure::default() };
        failure.add_output(&vec![0xff; 1 << 20]);
        let payload = failure.into_input(exec::KIND, Hook::command(["cat"]).0.spec.payload);
        let ExecPayload { env, stdin, .. } = ExecPayload::of_task(exec::KIND, &payload).unwrap();
        assert_eq!((env["TENURE_FAILED_INPUT"].0.len(), env["TENURE_FAILED_OUTPUT"].0.len()), (0, VARIABLE_MAX));
        assert_eq!(serde_json::from_str::<Failure>(&stdin.unwrap()).unwrap(), Failure::default());
    }

    #[test]
    fn the_text_has_a_chosen_key_and_no_arguments() {
        let (Hook(mut dead), mut notice) = (Hook::command(["login", "secret"]), FailureNotice::new());
        notice.task = Some(tenure_protocol::TaskId(3));
        let (drawn, attached) = (format!("exec#auto-{:032x}", 7), crate::tasks::attached::prefix("s7"));
        for (key, shown) in
            [("conv", "exec, key conv"), (&*drawn, "exec"), (&*attached, "exec"), ("exec/replay/t1", "exec")]
        {
            dead.spec.once_key = Some(key.into());
            assert_eq!(Failure::from_notice(&notice, Some(&dead)).text, format!("task t3 ({shown}) failed"));
        }
    }

    #[test]
    fn the_text_has_no_colours() {
        let failure = Failure::from_notice(&notice("OSError: \x1b[1;31mno space left\x1b[0m"), None);
        assert_eq!(failure.text, "schedule nightly failed: OSError: no space left");
    }

    #[test]
    fn a_command_gets_any_error_as_data() {
        let Hook(TaskDefinition { spec, .. }) = Hook::command(["cat"]);
        let exec = ExecPayload::of_task(exec::KIND, &input(exec::KIND, spec.payload, &notice("a\0b\n$(c)"))).unwrap();
        assert_eq!(exec.command, [Word("cat".into())]);
        assert_eq!(exec.env["TENURE_FAILED_TEXT"].0, "schedule nightly failed: a b $(c)");
        assert_eq!(exec.env["TENURE_FAILED_ERROR"].0, "a b\n$(c)");
        assert_eq!(serde_json::from_str::<Failure>(&exec.stdin.unwrap()).unwrap().error, "a\0b\n$(c)");
    }

    #[test]
    fn a_task_gets_the_failure_unless_it_has_an_input() {
        let failure: Failure = serde_json::from_slice(&input("alert", Bytes::new(), &notice(""))).unwrap();
        assert_eq!(failure.text, "schedule nightly failed");
        assert_eq!(input("alert", "own".into(), &notice("")), "own");
    }
}
