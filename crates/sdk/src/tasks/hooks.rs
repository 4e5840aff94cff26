//! Failure hooks: tasks that the cluster submits after a failure. This file has the builder for a hook, and the module
//! `failure` has the input that a hook gets when it runs.

mod failure;

use bytes::Bytes;
use tenure_api::types::{self, Schedule};
use tenure_state::{TaskDefinition, TaskSpec};

pub use self::failure::{Failure, informed};
use crate::handler::exec::{self, Exec, ExecPayload};

/// A failure hook: a task that the cluster submits once when a task, a run of a schedule or a job fails. To create a
/// hook with more options, use [`Submit::into_hook`](super::submit::Submit::into_hook).
///
/// ```
/// use tenure::Hook;
///
/// let alert = Hook::kind("alert").retries(10);
/// let mail = Hook::command(["sh", "-c", r#"mail -s "$TENURE_FAILED_TEXT" ops"#]).needs("mail", "yes");
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Hook(pub(super) TaskDefinition);

impl Hook {
    /// Returns a hook that submits a task of the task type `kind`, with a [`Failure`] as its input.
    pub fn kind(kind: impl Into<String>) -> Self {
        Self(TaskSpec::new(kind, Bytes::new()).into())
    }

    /// Returns a hook that runs a program with arguments. The program receives a [`Failure`] as JSON on stdin, and in
    /// the environment variables `TENURE_FAILED_*`.
    pub fn command(words: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let command = words.into_iter().map(Into::into).collect();
        Self(TaskSpec::new(exec::KIND, Exec { command, ..Exec::default() }.payload()).into())
    }

    /// Runs the hook only on workers with this label.
    pub fn needs(mut self, label: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.spec.needs.insert(label.into(), value.into());
        self
    }

    /// Requests an amount of a resource: `cpus`, `memory` in bytes, `gpus`, or a custom resource.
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

impl From<Hook> for tenure_state::Hook {
    fn from(Hook(task): Hook) -> Self {
        task.into()
    }
}

/// Returns the task of a hook in the form in which HTTP responses show it.
pub fn described(TaskDefinition { spec, options, .. }: &TaskDefinition) -> types::Hook {
    let exec = ExecPayload::of_task(&spec.kind, &spec.payload);
    let command = exec.map(|exec| Schedule::command_line(exec.command.iter().map(|word| &word.0)));
    let mut hook = types::Hook::default();
    (hook.kind, hook.command, hook.needs) = (spec.kind.clone(), command, spec.needs.clone());
    hook.resources = options.resources.to_map();
    hook
}
