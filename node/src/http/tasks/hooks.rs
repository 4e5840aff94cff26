//! Failure hooks in requests and responses.

use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Hook, NewTask};
use tenure_protocol::access::ClientRole;
use tenure_sdk::tasks::hooks::described;

use crate::http::HttpState;
use crate::http::access::admission;

impl HttpState {
    /// Returns the hook of a request. A misspelt task type is refused immediately, so that it does not go unnoticed
    /// until the first failure.
    pub(crate) async fn hook(&self, task: &NewTask) -> Result<tenure_state::Hook, Diagnostic> {
        let definition = task.hook_definition()?;
        self.check_kinds(task).await.map_err(|why| why.cause("in the hook for failures"))?;
        Ok(definition.into())
    }
}

/// Returns the part of a hook that the client may see. A command may contain the secret address of a webhook.
pub(crate) fn shown(hook: &tenure_state::Hook) -> Hook {
    let mut shown = described(&hook.task);
    let is_own = admission::covers(&shown.kind);
    shown.command.take_if(|_| !(is_own && sees_inputs()));
    shown.needs.retain(|_, _| is_own);
    shown.resources.retain(|_, _| is_own);
    shown
}

/// Returns true if the role of the client allows it to read the inputs of tasks.
pub(super) fn sees_inputs() -> bool {
    admission::own().is_ok_and(|access| access.role >= ClientRole::Submitter)
}
