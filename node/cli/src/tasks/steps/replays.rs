//! Warnings about steps for `tenure task replay`.
//!
//! A replay normally *keeps* the steps of the dead task: it copies their outcomes. But if a step was *undone*, which
//! means that its undo task has reversed its effect, the replay runs that step and all later steps again.
//!
//! `announce` asks the cluster for a preview before the replay, and lets the operator stop it. It warns of three risks:
//!
//! * **A repeated step.** `reserve` was undone, and the later step `charge` was not. The replay runs both again, so the
//!   customer could be charged twice.
//! * **A failed undo task.** The undo task of `charge` has no result, so the charge may still stand when the replay
//!   repeats it.
//! * **A step that is kept after a failure.** `fetch` failed, and the workflow continued with `report`. The replay
//!   tries `fetch` again, but keeps the value of `report`, which is outdated if `fetch` succeeds.
//!
//! `comment` runs afterwards, for a task that was replayed.

use std::collections::{BTreeMap, BTreeSet};

use api::client::Cluster;
use api::diagnostic::{Code, Diagnostic};
use api::tasks::dead_tasks;
use api::text::counted;
use api::types::{FailedUndoTask, RepeatedStep, ReplayedTask, Step, StepKind, StepState, WantedDeadTasks};

use super::{may_proceed, timeline};
use crate::shell::output::Output;

/// Prints the warnings about these requests, and a note on the steps that failed child tasks keep. After a warning in
/// a terminal, it fails unless the operator agrees.
pub(crate) async fn announce(
    cluster: &Cluster,
    requests: &[WantedDeadTasks],
    output: &Output,
) -> Result<(), Diagnostic> {
    for request in requests {
        check_kept_steps(cluster, request).await?;
    }
    let CombinedPreview { repeated, kept_in_children, kept_after_failures, failed_undos } =
        preview(cluster, requests).await?;

    // Print the notes and warnings. Each list is cut after `NAMED_STEPS_MAX` entries.
    if !kept_in_children.is_empty() {
        output.note(note_on_kept_steps(&kept_in_children));
    }
    for ((name, is_in_child), tasks) in repeated.iter().take(NAMED_STEPS_MAX) {
        let (name, first) = (name.escape_debug(), tasks.first().map_or("", String::as_str));
        let others = if tasks.len() > 1 {
            format!(" and {}", counted(tasks.len() as u64 - 1, "other task"))
        } else {
            String::new()
        };
        let consequence = if *is_in_child {
            "it follows an undone step of a child, so its code runs again with a new idempotency key"
        } else {
            "code runs again with a new idempotency key, and a signal that was not queued must be sent again; to keep its \
             value instead, use --keep-step, and if it has none, first check whether its work was done"
        };
        output.warning(&format!(
            "the step `{name}` of {first}{others} has run and was not undone, but the replay repeats it: {consequence}"
        ));
    }
    if let Some(more @ 1..) = repeated.len().checked_sub(NAMED_STEPS_MAX) {
        output.warning(&format!("the same applies to {}", counted(more as u64, "further step")));
    }
    warn_of_failed_undos(&failed_undos, output);
    for (failed, later) in kept_after_failures.iter().take(NAMED_STEPS_MAX) {
        output.warning(&warning_of_kept_followers(failed, later));
    }

    // After any warning, ask the operator. Without a terminal, `may_proceed` returns true.
    let is_harmless = repeated.is_empty() && failed_undos.is_empty() && kept_after_failures.is_empty();
    if is_harmless || may_proceed("Run these steps again?").await {
        return Ok(());
    }
    let hint = match failed_undos.first() {
        Some(FailedUndoTask { id, .. }) => format!("replay the undo tasks first, as in `tenure task replay {id}`"),
        None if repeated.is_empty() => "to run kept steps again, name the first one with --from-step STEP".to_owned(),
        None => "name the steps to keep with --keep-step STEP".to_owned(),
    };
    Err(Diagnostic::new(Code::Usage, "no task was replayed").hint(hint))
}

fn warn_of_failed_undos(undos: &[FailedUndoTask], output: &Output) {
    for FailedUndoTask { id, task, step, .. } in undos.iter().take(NAMED_STEPS_MAX) {
        output.warning(&format!(
            "the step `{}` of {task} was not undone, because its undo task {id} has no result, and the replay may \
             repeat it with a new idempotency key; first finish the undo, for example with `tenure task replay {id}`",
            step.escape_debug()
        ));
    }
    if let Some(more @ 1..) = undos.len().checked_sub(NAMED_STEPS_MAX) {
        output.warning(&format!("the same applies to at least {}", counted(more as u64, "further undo task")));
    }
}

/// Fails if `--keep-step` names a step that the task does not have, or that was undone. This is checked only for a
/// single task, and before the operator is asked about other steps.
async fn check_kept_steps(cluster: &Cluster, request: &WantedDeadTasks) -> Result<(), Diagnostic> {
    // Continue only if the request names exactly one task, and at least one step to keep.
    let ([task], [_, ..]) = (&request.tasks[..], &request.keep_steps[..]) else { return Ok(()) };
    let Ok(steps) = timeline::read_without_values(cluster, task).await else { return Ok(()) };
    for name in &request.keep_steps {
        let why = match steps.iter().find(|step| step.name == *name) {
            None => "has no such step",
            Some(step) if step.has_undo => "has undone that step",
            Some(step) if step.kind == StepKind::Run && step.state != StepState::Done => "has no value for that step",
            Some(_) => continue,
        };
        let why = format!("the replay cannot keep `{}`, because {task} {why}", name.escape_debug());
        return Err(Diagnostic::new(Code::Invalid, why).hint(format!("`tenure task steps {task}` lists its steps")));
    }
    Ok(())
}

/// The previews of all requests.
#[derive(Default)]
struct CombinedPreview {
    /// The tasks that would repeat each step. The key is the step's name, and true if the step belongs to a child task
    /// or a further descendant.
    repeated: BTreeMap<(String, bool), Vec<String>>,
    /// The steps of failed child tasks whose values the replay keeps.
    kept_in_children: BTreeSet<String>,
    /// The failed steps that run again, each with the later steps that keep their values.
    kept_after_failures: BTreeMap<String, BTreeSet<String>>,
    failed_undos: Vec<FailedUndoTask>,
}

fn note_on_kept_steps(paths: &BTreeSet<String>) -> String {
    format!(
        "the children that have not succeeded keep the values of {}; to run children from the beginning, use \
         --from-step with the name of their map or call",
        listed(paths)
    )
}

fn warning_of_kept_followers(failed: &str, later: &BTreeSet<String>) -> String {
    format!(
        "the replay may change the outcome of `{}`, but skips the steps that ran after its failure, even if their \
         arguments change: {}; check that their names still stand for the same work, or repeat them with --from-step",
        failed.escape_debug(),
        listed(later)
    )
}

fn listed(names: &BTreeSet<String>) -> String {
    let named = Vec::from_iter(names.iter().take(NAMED_STEPS_MAX).map(|name| format!("`{}`", name.escape_debug())));
    let more = if names.len() > named.len() { " and more" } else { "" };
    named.join(", ") + more
}

/// Asks the cluster which steps the replays would repeat, without replaying anything.
async fn preview(cluster: &Cluster, requests: &[WantedDeadTasks]) -> Result<CombinedPreview, Diagnostic> {
    let mut preview = CombinedPreview::default();
    for request in requests {
        let mut request = WantedDeadTasks { preview: true, ..request.clone() };
        loop {
            let part = cluster.call(dead_tasks::REPLAY, (), &request).await?;
            for RepeatedStep { name, tasks, is_in_child, .. } in part.repeated_steps {
                preview.repeated.entry((name, is_in_child)).or_default().extend(tasks);
            }
            preview.kept_in_children.extend(part.kept_in_children);
            for (failed, later) in part.kept_after_failures {
                preview.kept_after_failures.entry(failed).or_default().extend(later);
            }
            preview.failed_undos.extend(part.failed_undos);
            let Some(next) = part.next else { break };
            request.after = Some(next);
        }
    }
    Ok(preview)
}

/// Tells the user of the failures that a new replay keeps, and of work that it repeats although that work was not
/// undone.
pub(crate) async fn comment(cluster: &Cluster, ReplayedTask { id, replay, .. }: &ReplayedTask, output: &Output) {
    // `id` is the dead task, and `replay` is the new task that replays it.
    let dead_steps = timeline::read_without_values(cluster, id).await.unwrap_or_default();
    if let Some(step) = dead_steps.iter().find(|step| step.has_failed_undo) {
        let name = step.name.escape_debug();
        output.warning(&format!("`{name}` of {id} was not undone, and {replay} repeats it with a new key"));
    }

    // The rest looks for a failure or a timeout that the replay has kept, and that may make it fail again. There can be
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

/// The number of repeated steps that one command names.
const NAMED_STEPS_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use serde_json::json;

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
