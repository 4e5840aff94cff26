//! Failure hooks in the library: their definition, and the input that their tasks get.
//!
//! # Invariants
//!
//! * The words of a command never change. It gets the failure in variables and on stdin, so no error is run as code.

use api::types::{self, Schedule};
use bytes::Bytes;
use protocol::state::{self, FailureNotice, TaskDefinition, TaskSpec};
use serde::{Deserialize, Serialize};

use crate::handler::exec::{self, Exec, Order};
use crate::handler::word::Word;

/// A task that the cluster submits once for each failed run of a schedule, or for a failed job.
///
/// ```
/// use tenure::Hook;
///
/// let alert = Hook::kind("alert").retries(10);
/// let mail = Hook::command(["sh", "-c", r#"mail -s "$TENURE_FAILED_TEXT" ops"#]).needs("mail", "yes");
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Hook(TaskDefinition);

/// The input of a [`Hook`].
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
    /// The failure in one line, for people.
    pub text: String,
    /// The schedule whose run has failed.
    pub schedule: Option<String>,
    /// The job that has failed.
    pub job: Option<String>,
    /// The id of the run, or of one failed task of the job, such as `t42`.
    pub task: Option<String>,
    /// The error message of that task, at most 1 KiB.
    pub error: String,
    /// True if that task was lost with its worker. It may or may not have run.
    pub is_lost: bool,
    /// The number of tasks that failed or were lost.
    pub failed: u64,
    /// The number of all tasks. A run has one.
    pub total: u64,
}

impl Hook {
    /// Returns a hook that submits a task of this kind, with a [`Failure`] as its input.
    pub fn kind(kind: impl Into<String>) -> Self {
        Self(TaskSpec::new(kind, Bytes::new()).into())
    }

    /// Returns a hook that runs a program with arguments. The program gets a [`Failure`] as JSON on stdin, and in the
    /// variables `TENURE_FAILED_*`.
    pub fn command(words: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let command = words.into_iter().map(Into::into).collect();
        Self(TaskSpec::new(exec::KIND, Exec { command, ..Exec::default() }.payload()).into())
    }

    /// Runs the hook only on workers with this label.
    pub fn needs(mut self, label: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.spec.needs.insert(label.into(), value.into());
        self
    }

    /// Asks for an amount of a resource: `cpus`, `memory` in bytes, `gpus`, or a name of your own.
    pub fn resource(mut self, name: impl AsRef<str>, amount: u64) -> Self {
        self.0.options.resources.set(name.as_ref(), amount);
        self
    }

    /// Sets the number of retries after failed attempts. The default is 3.
    pub fn retries(mut self, retries: u32) -> Self {
        self.0.choose(|chosen| chosen.retries = Some(retries));
        self
    }
}

impl From<Hook> for state::Hook {
    fn from(Hook(task): Hook) -> Self {
        task.into()
    }
}

impl Failure {
    fn of(notice: &FailureNotice) -> Self {
        let FailureNotice { schedule, job, task, error, is_lost, failed, total, .. } = notice.clone();
        let what = match &job {
            Some(job) => format!("job {job} failed in {failed} of {total} tasks"),
            None => format!("schedule {} failed", schedule.as_deref().unwrap_or_default()),
        };
        let why = if is_lost { "the task was lost with its worker" } else { error.as_str() };
        // A line break in the subject of a mail would begin another header.
        let text = if why.is_empty() { what } else { format!("{what}: {why}") }.replace(char::is_control, " ");
        Self { text, schedule, job, task: task.map(|task| task.to_string()), error, is_lost, failed, total }
    }

    fn into_variables(self) -> [(String, Word); 5] {
        let values = [
            ("TENURE_FAILED_TEXT", self.text),
            ("TENURE_FAILED_SCHEDULE", self.schedule.unwrap_or_default()),
            ("TENURE_FAILED_JOB", self.job.unwrap_or_default()),
            ("TENURE_FAILED_TASK", self.task.unwrap_or_default()),
            ("TENURE_FAILED_ERROR", self.error),
        ];
        // A variable cannot contain this character.
        values.map(|(name, value)| (name.to_owned(), Word(value.replace('\0', " ").into())))
    }
}

/// Returns the input for an attempt of a hook. A payload or a stdin that the user has given stays.
pub fn input(kind: &str, payload: Bytes, notice: &FailureNotice) -> Bytes {
    let failure = Failure::of(notice);
    let json = serde_json::to_string(&failure).expect("a failure is plain data");
    let Some(mut order) = Order::of_task(kind, &payload) else {
        // Clients that always send every field use `null` for an empty one.
        return if payload.is_empty() || payload == "null" { json.into() } else { payload };
    };
    if order.stdin.is_none() && order.stdin_base64.is_none() {
        order.stdin = Some(json + "\n");
    }
    order.env.extend(failure.into_variables());
    serde_json::to_vec(&order).expect("words have a JSON form").into()
}

/// Returns the task of a hook as answers show it.
pub fn described(TaskDefinition { spec, options, .. }: &TaskDefinition) -> types::Hook {
    let order = Order::of_task(&spec.kind, &spec.payload);
    let command = order.map(|order| Schedule::command_line(order.command.iter().map(|word| &word.0)));
    let mut hook = types::Hook::default();
    (hook.kind, hook.command, hook.needs) = (spec.kind.clone(), command, spec.needs.clone());
    hook.resources = options.resources.to_map();
    hook
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(error: &str) -> FailureNotice {
        let mut notice = FailureNotice::new();
        (notice.schedule, notice.error) = (Some("nightly".into()), error.into());
        notice
    }

    #[test]
    fn a_command_gets_any_error_as_data() {
        let Hook(TaskDefinition { spec, .. }) = Hook::command(["cat"]);
        let order = Order::of_task(exec::KIND, &input(exec::KIND, spec.payload, &notice("a\0b\n$(c)"))).unwrap();
        assert_eq!(order.command, [Word("cat".into())]);
        assert_eq!(order.env["TENURE_FAILED_TEXT"].0, "schedule nightly failed: a b $(c)");
        assert_eq!(order.env["TENURE_FAILED_ERROR"].0, "a b\n$(c)");
        assert_eq!(serde_json::from_str::<Failure>(&order.stdin.unwrap()).unwrap().error, "a\0b\n$(c)");
    }

    #[test]
    fn a_task_gets_the_failure_unless_it_has_an_input() {
        let failure: Failure = serde_json::from_slice(&input("alert", Bytes::new(), &notice(""))).unwrap();
        assert_eq!(failure.text, "schedule nightly failed");
        assert_eq!(input("alert", "own".into(), &notice("")), "own");
    }
}
