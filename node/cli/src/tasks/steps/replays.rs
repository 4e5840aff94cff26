//! The steps of which the operator of `tenure task replay` must know.

use api::client::Cluster;
use api::types::{ReplayedTask, Step, StepKind, StepState};

use super::timeline;
use crate::shell::output::Output;

/// Tells of the failures that a new replay keeps, and of work that it repeats although that was not undone.
pub(crate) async fn comment(cluster: &Cluster, ReplayedTask { id, replay, .. }: &ReplayedTask, output: &Output) {
    let before = timeline::read_without_values(cluster, id).await.unwrap_or_default();
    if let Some(step) = before.iter().find(|step| step.has_failed_undo) {
        let name = step.name.escape_debug();
        output.warning(&format!("`{name}` of {id} was not undone, and {replay} repeats it with a new key"));
    }
    if !before.iter().any(|step| is_failure(step)) {
        return;
    }
    let steps = timeline::read_without_values(cluster, replay).await.unwrap_or_default();
    if let Some(kept) = steps.iter().rfind(|step| step.attempt == 0 && is_failure(step)) {
        let name = kept.name.escape_debug();
        output.note(format!(
            "{replay} keeps the failure of `{name}`, because later steps have followed; if the task fails again, use \
             `tenure task replay {replay} --from-step STEP`"
        ));
    }
}

fn is_failure(step: &Step) -> bool {
    step.state == StepState::Failed
        || (step.kind == StepKind::Signal && step.state == StepState::Elapsed)
        || step.children.as_ref().is_some_and(|children| children.failed > 0)
}
