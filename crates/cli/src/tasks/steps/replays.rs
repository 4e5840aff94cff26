//! Notes about steps for `tenure task replay`.
//!
//! A replay *keeps* the steps of the dead task: it copies their outcomes. `announce` names the steps that its children
//! keep, which a preview shows. `comment` runs afterwards, for a task that was replayed.

use std::collections::BTreeSet;

use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::dead_tasks;
use tenure_api::types::{ReplayedTask, Step, StepKind, StepState, WantedDeadTasks};
use tenure_sdk::tasks::replays::listed_steps;

use super::timeline;
use crate::shell::output::Output;

/// Prints a note on the steps that the failed children of these tasks keep.
pub(crate) async fn announce(
    cluster: &Cluster,
    requests: &[WantedDeadTasks],
    output: &Output,
) -> Result<(), Diagnostic> {
    let mut paths = BTreeSet::new();
    for request in requests {
        let mut request = WantedDeadTasks { preview: true, ..request.clone() };
        loop {
            let part = cluster.call(dead_tasks::REPLAY, (), &request).await?;
            paths.extend(part.kept_in_children);
            let Some(next) = part.next else { break };
            request.after = Some(next);
        }
    }
    if !paths.is_empty() {
        output.note(format!(
            "the children that have not succeeded keep the values of {}; to run children from the beginning, use \
             --from-step with the name of their map or call",
            listed_steps(paths.iter())
        ));
    }
    Ok(())
}

/// Tells the user of the failures that a new replay keeps.
pub(crate) async fn comment(cluster: &Cluster, ReplayedTask { id, replay, .. }: &ReplayedTask, output: &Output) {
    // `id` is the dead task, and `replay` is the new task that replays it.
    let dead_steps = timeline::read_without_values(cluster, id).await.unwrap_or_default();

    // Look for a failure or a timeout that the replay has kept, and that may make it fail again. There can be
    // one only if the dead task had one. (`&**step` takes a step out of the `Document` that also holds its JSON.)
    if last_failure_or_timeout(&Vec::from_iter(dead_steps.iter().map(|step| &**step))).is_none() {
        return;
    }
    let steps = timeline::read_without_values(cluster, replay).await.unwrap_or_default();
    // A step with the attempt number 0 was not run by the replay, but copied from the dead task.
    let inherited = Vec::from_iter(steps.iter().map(|step| &**step).filter(|step| step.attempt == 0));
    if let Some(kept) = last_failure_or_timeout(&inherited) {
        let name = kept.name.escape_debug();
        let outcome = if kept.state == StepState::Elapsed { "timeout" } else { "failure" };
        let for_children =
            if kept.children.is_some() { ", or `--keep-step STEP` to run only the failed children again" } else { "" };
        output.note(format!(
            "{replay} keeps the {outcome} of `{name}`, because later steps have followed; if the task fails again, use \
             `tenure task replay {replay} --from-step STEP`{for_children}"
        ));
    }
}

/// Returns the last step that has failed or timed out. If a wait was a race between a signal and a timer, and the timer
/// has won (it is the wait's `winner`), that counts as a timeout, and the timer's step is returned.
fn last_failure_or_timeout<'a>(steps: &[&'a Step]) -> Option<&'a Step> {
    steps.iter().copied().rev().find_map(|step| {
        let has_won = |timer: &&Step| timer.kind == StepKind::Sleep && step.winner.as_ref() == Some(&timer.name);
        if is_failure(step) { Some(step) } else { steps.iter().copied().find(has_won) }
    })
}

/// Returns true if the step or one of its children has failed, or if it is a wait for a signal that has timed out.
fn is_failure(step: &Step) -> bool {
    step.state == StepState::Failed
        || (step.kind == StepKind::Signal && step.state == StepState::Elapsed)
        || step.children.as_ref().is_some_and(|children| children.failed > 0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tenure_api::diagnostic::Code;

    use super::*;
    use crate::shell::output::{Color, Format};
    use crate::tasks::mock_node::MockNode;

    /// Announces a replay to a node that refuses its preview.
    async fn announce_refused(status: &'static str, code: Code) -> Result<(), Code> {
        let node = MockNode::bind();
        let cluster = Cluster::new([node.address()]);
        let node = std::thread::spawn(move || {
            node.receive("}").answer(status, &Diagnostic::new(code, "refused").to_problem().to_string());
        });
        let output = Output::new(Format::Table, Color::Never, true, true);
        let announced = announce(&cluster, &[WantedDeadTasks::default()], &output).await;
        node.join().unwrap();
        announced.map_err(|error| error.code)
    }

    #[test]
    fn a_timer_that_has_won_is_named_instead_of_an_earlier_timeout() {
        let steps: Vec<Step> = serde_json::from_value(json!([
            { "name": "reminder", "kind": "signal", "state": "elapsed" },
            { "name": "end", "kind": "sleep", "state": "elapsed" },
            { "name": "answer", "kind": "signal", "state": "done", "winner": "end" },
        ]))
        .unwrap();
        let steps = Vec::from_iter(&steps);
        assert_eq!(last_failure_or_timeout(&steps).unwrap().name, "end");
        assert_eq!(last_failure_or_timeout(&steps[..2]).unwrap().name, "reminder");
    }

    #[tokio::test]
    async fn a_failed_preview_stops_the_replay() {
        assert_eq!(announce_refused("504 Gateway Timeout", Code::Timeout).await, Err(Code::Timeout));
        assert_eq!(announce_refused("400 Bad Request", Code::Invalid).await, Err(Code::Invalid));
    }
}
