//! The environment variables that tell a command about its attempt.
//!
//! A task of the type `exec` runs a command, which can read `TENURE_TASK`, `TENURE_FENCE` and the like. A node takes
//! the values from its `TaskCx`, and an external worker from the task that it has polled.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenure_api::tasks::parent;
use tenure_api::trace_context::Span;
use tenure_api::types::{PolledTask, PreviousAttempt};
use tenure_platform::LaunchCommand;

use super::{ExecPayload, STEP_PREFIX, runtimes};
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::{allocation, gpus};

/// The facts about an attempt that its command gets, at a node and at an external worker alike.
pub(super) struct Variables {
    task: String,
    attempt: String,
    fence: u64,
    once_key: String,
    /// The prefix of the idempotency keys of the task's steps.
    step_key: String,
    /// The scheduled time of the run, if a schedule has submitted the task.
    planned_at: Option<String>,
    headers: Value,
    span: Option<Span>,
    previous: Option<PreviousAttempt>,
    /// The variables that describe the attempt's resources, by name.
    allocation: BTreeMap<String, String>,
}

impl Variables {
    pub(super) async fn at_node(cx: &TaskCx) -> Self {
        let allocation = allocation::variables(cx.allocation());
        Self {
            task: cx.task().to_string(),
            attempt: cx.attempt().to_string(),
            fence: cx.fence().0,
            once_key: cx.once_key().to_owned(),
            step_key: cx.step_key().to_owned(),
            planned_at: cx.planned_at_text(),
            headers: json!(cx.headers()),
            span: cx.span().cloned(),
            previous: cx.previous().await.as_ref().map(PreviousAttempt::from),
            allocation: allocation.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        }
    }

    pub(super) fn at_external_worker(task: &PolledTask) -> Self {
        Self {
            task: task.id.clone(),
            attempt: task.attempt.clone(),
            fence: task.fence,
            once_key: task.once_key.clone(),
            step_key: task.step_key.clone(),
            planned_at: task.planned_at.clone(),
            headers: json!(task.headers),
            span: task.traceparent.clone().map(|parent| Span { parent, state: task.tracestate.clone() }),
            previous: task.previous.clone(),
            allocation: task.env.clone(),
        }
    }

    /// Tells a command its resources, except in variables that the task sets itself. A task cannot choose its GPUs,
    /// because other attempts may hold them.
    pub(super) fn set_resource_variables(&self, command: &mut LaunchCommand, exec: &ExecPayload) {
        command.set(self.allocation.iter().filter(|&(name, _)| name == gpus::VARIABLE || !exec.env.contains_key(name)));
        runtimes::configure(command, &self.allocation);
    }

    /// Returns the variables that do not describe resources. A missing fact is an empty string, so that the command
    /// does not inherit another value.
    pub(super) fn into_pairs(self) -> Vec<(&'static str, String)> {
        let (end, error) =
            self.previous.map(|previous| (previous.end.to_string(), previous.message)).unwrap_or_default();
        let pairs = [
            parent::variable(&self.task, self.fence),
            ("TENURE_TASK", self.task),
            ("TENURE_ATTEMPT", self.attempt),
            ("TENURE_FENCE", self.fence.to_string()),
            ("TENURE_ONCE_KEY", self.once_key),
            (STEP_PREFIX, self.step_key),
            ("TENURE_PLANNED_AT", self.planned_at.unwrap_or_default()),
            ("TENURE_HEADERS", self.headers.to_string()),
            ("TENURE_PREVIOUS", end),
            // A variable cannot contain this character.
            ("TENURE_PREVIOUS_ERROR", error.unwrap_or_default().replace('\0', " ")),
        ];
        pairs.into_iter().chain(self.span.iter().flat_map(Span::variables)).collect()
    }
}
