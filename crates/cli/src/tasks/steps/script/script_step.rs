//! The requests of `tenure step` about the record of its step.
//!
//! For `tenure step build -- make`, the parent module first asks here whether the step `build` is stored (`stored`).
//! If it is not, that module records the undo command (`add_undo`), runs `make`, and stores the outcome (`store` or
//! `store_failure`). Requests are repeated while the cluster does not respond, and also while it is full.
//!
//! `scope` identifies the attempt in which the script runs: its task, its number and its fencing token.

use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde_json::Value;
use tenure_api::client::{Cluster, Request};
use tenure_api::diagnostic::{Code, Diagnostic, ErrorReason};
use tenure_api::tasks::steps::{BLAME, LIST, STORE, UNDO};
use tenure_api::tasks::{description, task};
use tenure_api::types::{
    BlameStep, NewStepUndo, NewTask, Step, StepKind, StepState, Steps, StepsQuery, StoreStep, TaskQuery, decoded,
    millis,
};
use tenure_sdk::handler::exec::{ExecPayload, KIND};

use super::failure::CommandFailure;
use super::scope::AttemptScope;
use super::undo::Declared;
use crate::shell::frame::CommandFrame;
use crate::shell::retry::reconnecting;
use crate::shell::value::shown;

/// The record of one step in the cluster.
pub(super) struct ScriptStep<'a> {
    cluster: Cluster,
    scope: &'a AttemptScope,
    name: &'a str,
    frame: &'a CommandFrame,
}

/// The outcome of a command that has succeeded.
pub(super) enum Success<'a> {
    /// Its stdout and its effects.
    Whole(&'a [u8], Vec<Value>),
    /// The reason why these cannot be stored.
    Unusable(String),
}

impl<'a> ScriptStep<'a> {
    pub(super) fn new(scope: &'a AttemptScope, name: &'a str, frame: &'a CommandFrame) -> Result<Self, Diagnostic> {
        Ok(Self { cluster: frame.cluster()?.also(scope.nodes.iter().cloned()), scope, name, frame })
    }

    async fn list(&self, query: &StepsQuery) -> Result<Steps, Diagnostic> {
        let request = LIST.request(&self.scope.task, query);
        self.request_with_retries(Some(TIMEOUT_BEFORE_COMMAND), request).await.map_err(with_token_hint)
    }

    /// Returns the step if an attempt has begun it.
    pub(super) async fn stored(&self) -> Result<Option<Step>, Diagnostic> {
        let query = StepsQuery { name: Some(self.name.to_owned()), ..StepsQuery::default() };
        // A signal or skip that was sent early under this name is ignored, because the step replaces it.
        let Some(step) = self.list(&query).await?.steps.pop().filter(|step| step.is_reached) else { return Ok(None) };
        if step.kind != StepKind::Run {
            let why = format!("{} has a step `{}` of the kind `{}` already", self.scope.task, step.name, step.kind);
            return Err(Diagnostic::new(Code::Conflict, why).hint("give this step another name"));
        }
        // If this same attempt has finished the step, the script uses the name twice.
        if step.state != StepState::Pending && self.scope.number == Some(step.attempt) {
            return Err(used_twice(self.name));
        }
        Ok(Some(step))
    }

    /// *Blames* this step: tells the cluster that if the attempt fails at this point, a replay must run this step
    /// again.
    pub(super) async fn blame(&self) -> Result<(), Diagnostic> {
        let mut blame = BlameStep::default();
        (blame.fence, blame.name) = (self.scope.fence, self.name.to_owned());
        let request = BLAME.request(&self.scope.task, &blame);
        self.request_with_retries(Some(TIMEOUT_BEFORE_COMMAND), request).await.map(drop)
    }

    /// Reads the settings of the script's task that its undo task needs: the worker labels that the task requires
    /// (`needs`), and, if the task is a command, its payload with the directory and the environment (`order`).
    pub(super) async fn declared(&self) -> Result<Declared, Diagnostic> {
        let id = self.scope.task.to_string();
        let found = self
            .request_with_retries(Some(TIMEOUT_BEFORE_COMMAND), task::GET.request(&id, &TaskQuery::default()))
            .await?;
        let unreadable = || Diagnostic::new(Code::Internal, format!("cannot read the settings of {id}"));
        let needs = found.options.ok_or_else(unreadable)?.needs;
        if found.kind != KIND {
            return Ok(Declared { order: ExecPayload::default(), needs });
        }
        let stored = self.request_with_retries(Some(TIMEOUT_BEFORE_COMMAND), description::INPUT.at(&id)).await?;
        let payload = decoded(stored.input.as_deref(), stored.input_encoding.as_ref()).unwrap_or_default();
        Ok(Declared { order: ExecPayload::of_task(KIND, &payload).ok_or_else(unreadable)?, needs })
    }

    pub(super) async fn add_undo(&self, task: NewTask) -> Result<(), Diagnostic> {
        let mut undo = NewStepUndo::default();
        (undo.fence, undo.name, undo.task) = (self.scope.fence, self.name.to_owned(), task);
        let added =
            self.request_with_retries(Some(TIMEOUT_BEFORE_COMMAND), UNDO.request(&self.scope.task, &undo)).await;
        added.map(drop).map_err(unrecorded)
    }

    /// Stores the step, and returns it. If the cluster refuses its value or its effects, it is stored as failed.
    pub(super) async fn store(&self, success: Success<'_>, took: Duration) -> Result<Step, Diagnostic> {
        let mut store = self.outcome(took);
        // The match returns early if the step is stored, or if the error is not a refusal of this outcome. Otherwise it
        // gives the reason with which the step is stored as failed.
        let why = match success {
            Success::Unusable(why) => why,
            Success::Whole(value, effects) => {
                let mut whole = store.clone();
                ((whole.output, whole.output_encoding), whole.effects) = (shown(value), effects);
                match self.request_with_retries(None, STORE.request(&self.scope.task, &whole)).await {
                    Ok(changed) => return Ok(changed.step),
                    // These errors say nothing against the outcome, so it is not replaced with a failure.
                    Err(error) if error.code.is_retryable() || error.reason == Some(ErrorReason::ClusterFull) => {
                        return Err(unstored(error));
                    }
                    Err(error) if error.code == Code::Internal => return Err(unstored(error)),
                    Err(error) => format!("its outcome was refused: {}", error.message),
                }
            }
        };
        store.error = Some(format!("its command has succeeded, but {why}"));
        let failed = self.request_with_retries(None, STORE.request(&self.scope.task, &store)).await;
        failed.map(|changed| changed.step).map_err(unstored)
    }

    /// Stores the step as failed, and returns it.
    pub(super) async fn store_failure(&self, failure: &CommandFailure, took: Duration) -> Result<Step, Diagnostic> {
        let mut store = self.outcome(took);
        store.error = Some(format!("its command has exited with {}", failure.exit_code));
        store.error_detail = Some(failure.detail());
        let stored = self.request_with_retries(None, STORE.request(&self.scope.task, &store)).await;
        let consequence = "the failure of the step may not be stored, so the next attempt may run it again";
        stored.map(|changed| changed.step).map_err(|error| error.cause(consequence))
    }

    /// Returns an outcome of this step without a value or an error.
    fn outcome(&self, took: Duration) -> StoreStep {
        let mut store = StoreStep::default();
        (store.fence, store.name, store.took_ms) = (self.scope.fence, self.name.to_owned(), Some(millis(took)));
        store
    }

    /// Repeats a request while the cluster does not respond or is full. `limit` bounds the time without a
    /// response, and `--timeout` replaces it. No limit is needed for safety, because the worker stops this process when
    /// the attempt must end.
    async fn request_with_retries<A: Clone + DeserializeOwned>(
        &self,
        limit: Option<Duration>,
        request: Request<A>,
    ) -> Result<A, Diagnostic> {
        let CommandFrame { output, timeout, .. } = self.frame;
        let (begin, mut has_shown_note) = (Instant::now(), false);
        loop {
            let error = match reconnecting(timeout.or(limit), output, || self.cluster.fetch(request.clone())).await {
                // An error is examined below, unless `--timeout` has passed.
                Err(error) if timeout.is_none_or(|timeout| begin.elapsed() < timeout) => error,
                response => return response,
            };
            if error.reason != Some(ErrorReason::ClusterFull) {
                return Err(error);
            }
            if !std::mem::replace(&mut has_shown_note, true) {
                output.note(format!("step `{}` waits for room: {}", self.name, error.message));
            }
            tokio::time::sleep(REFUSED_PAUSE).await;
        }
    }
}

/// Returns the error for a name that this attempt has used already.
pub(super) fn used_twice(name: &str) -> Diagnostic {
    Diagnostic::new(Code::Usage, format!("this attempt has a step `{name}` already"))
        .hint("give each step its own name; in a loop, number them, as in `tenure step \"resize-$i\"`")
}

pub(super) fn unrecorded(error: Diagnostic) -> Diagnostic {
    error.cause("the undo command is not recorded, so the step has not run")
}

fn unstored(error: Diagnostic) -> Diagnostic {
    error.cause("the command of the step has succeeded, but the next attempt may run it again")
}

fn with_token_hint(error: Diagnostic) -> Diagnostic {
    if error.code != Code::Unauthorized {
        return error;
    }
    error.hint(
        "a worker passes on its token only if the token is in TENURE_TOKEN; otherwise give each step --token-file",
    )
}

/// Time without a response after which a step fails, if its command has not run yet. Its process may be unable to reach
/// a node.
const TIMEOUT_BEFORE_COMMAND: Duration = Duration::from_mins(1);

/// Pause before a request is sent again to a cluster that is full.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {

    use super::*;
    use crate::shell::credentials::CredentialArgs;
    use crate::shell::output::{Color, Format, Output};
    use crate::tasks::mock_node::MockNode;

    #[tokio::test]
    async fn a_step_waits_in_a_full_cluster_but_not_after_another_refusal() {
        let node = MockNode::bind();
        let cluster = Cluster::new([node.address()]);
        std::thread::spawn(move || {
            let refusal = |message| Diagnostic::new(Code::Quota, message);
            for refusal in [refusal("no space").because(ErrorReason::ClusterFull), refusal("another refusal")] {
                node.receive("\r\n\r\n").answer("507 Insufficient Storage", &refusal.to_problem().to_string());
            }
        });
        let scope =
            AttemptScope::read(|name| Some(if name == "TENURE_PARENT" { "t4:17" } else { "t4" }.to_owned())).unwrap();
        let frame = CommandFrame {
            output: Output::new(Format::Table, Color::Never, true, true),
            timeout: None,
            nodes: Vec::new(),
            is_stale: false,
            is_last_literal: false,
            credentials: CredentialArgs::default(),
        };
        let record = ScriptStep { cluster, scope: &scope, name: "pay", frame: &frame };
        assert_eq!(record.stored().await.unwrap_err().message, "another refusal");
    }
}
