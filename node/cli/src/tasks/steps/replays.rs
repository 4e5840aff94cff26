//! The steps of the tasks of `tenure task replay`: the one to begin at, and those of which an operator must know.

use api::client::Cluster;
use api::types::{ReplayedTask, Step, StepKind, StepState};
use protocol::TaskId;

use super::script::failed_step;
use super::timeline;
use crate::shell::output::Output;

/// Returns the stored name of the step that a user has named. A script stores a failure under a longer one.
pub(crate) async fn stored_name(cluster: &Cluster, task: TaskId, name: &str) -> String {
    let steps = timeline::read(cluster, &task.to_string()).await.unwrap_or_default();
    let failure = steps.iter().find(|step| failed_step(&step.name) == Some(name));
    failure.map_or(name, |step| &step.name).to_owned()
}

/// Tells of the failures that a new replay keeps, and of work that it repeats although that was not undone.
pub(crate) async fn comment(cluster: &Cluster, ReplayedTask { id, replay, .. }: &ReplayedTask, output: &Output) {
    let before = timeline::read(cluster, id).await.unwrap_or_default();
    if let Some(step) = before.iter().find(|step| step.has_failed_undo) {
        let name = step.name.escape_debug();
        output.warning(&format!("`{name}` of {id} was not undone, and {replay} repeats it with a new key"));
    }
    if !before.iter().any(|step| is_failure(step)) {
        return;
    }
    let steps = timeline::read(cluster, replay).await.unwrap_or_default();
    if let Some(kept) = steps.iter().rfind(|step| step.attempt == 0 && is_failure(step)) {
        let name = failed_step(&kept.name).unwrap_or(&kept.name).escape_debug();
        output.note(format!(
            "{replay} keeps the failure of `{name}`, because later steps have followed; if that ends it again, use \
             `tenure task replay {replay} --from-step STEP`"
        ));
    }
}

fn is_failure(step: &Step) -> bool {
    step.state == StepState::Failed
        || (step.kind == StepKind::Signal && step.state == StepState::Elapsed)
        || step.children.as_ref().is_some_and(|children| children.failed > 0)
        || failed_step(&step.name).is_some()
}
