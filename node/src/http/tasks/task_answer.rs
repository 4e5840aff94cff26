//! Converts a task from the cluster's types into its HTTP response.

use tenure_api::types::{RecordedTask, Task, TaskEvent, TaskEventKind, encoded};
use tenure_protocol::ClusterTime;
use tenure_sdk::tasks::held_tasks::why_lost;
use tenure_state::{
    Calendar, HistoryEvent, HistoryLine, ReleaseCause, Submitted, TaskDetails, TaskOutcome, TaskState, TaskView,
};

use super::task_dates::add_dates;
use super::task_details::{add_brief, add_details};
use crate::cluster::node_access::NodeAccess;

/// The details that a response shows in addition to the outcome of its task.
#[derive(Clone, Copy)]
pub(super) enum Details<'a> {
    None,
    /// The details that a row of a list shows.
    Row(&'a TaskDetails),
    All(&'a TaskDetails),
}

/// Returns the response for the submission of a task.
pub(super) fn recorded(submitted: &Submitted) -> RecordedTask {
    RecordedTask { id: submitted.task.to_string(), fresh: submitted.fresh, ..RecordedTask::default() }
}

/// Builds the response for a task. Every route that returns a task uses this function.
pub(super) fn task(
    outcome: TaskOutcome,
    details: Details<'_>,
    local_node: &dyn NodeAccess,
    calendar: &Calendar,
) -> Task {
    let mut task = from_view(&outcome.view, local_node);
    (task.warning, task.failure) = (outcome.warning, outcome.failure.map(Into::into));
    if let Some(output) = outcome.cancelled_output {
        (task.output, task.output_encoding) = encoded(&output);
    }
    match details {
        Details::None => {}
        Details::Row(details) => add_brief(&mut task, details, calendar),
        Details::All(details) => add_details(&mut task, details, calendar),
    }
    add_dates(&mut task, calendar);
    task
}

/// Converts the state and the history of a task.
pub(super) fn from_view(view: &TaskView, local_node: &dyn NodeAccess) -> Task {
    let mut task = Task {
        id: view.id.to_string(),
        kind: view.kind.clone(),
        state: (&view.state).into(),
        is_final: view.state.is_final(),
        attempts: view.attempts,
        once_key: view.once_key.clone(),
        submitted_ms: view.submitted.0,
        replay_of: view.replayed_task().map(|dead| dead.to_string()),
        history: view.history.iter().map(|line| event(view, line, local_node)).collect(),
        ..Task::default()
    };
    match &view.state {
        // The start time is not known while the undo tasks of the last attempt are running.
        TaskState::Pending { not_before: ClusterTime::NEVER } => {}
        TaskState::Pending { not_before } => task.not_before_ms = Some(not_before.0),
        TaskState::Assigned { number, fence, node, session, since } => {
            task.attempt = Some(format!("{}#{number}", view.id));
            task.fence = Some(fence.0);
            task.node = Some(node.to_string());
            task.label = Some(local_node.name_of(*node));
            task.session = Some(session.to_string());
            task.since_ms = Some(since.0);
        }
        TaskState::Done { output, at } => {
            (task.output, task.output_encoding) = encoded(output);
            task.ended_ms = Some(at.0);
        }
        TaskState::Failed { message, output, at } => {
            (task.output, task.output_encoding) = encoded(output);
            task.message = Some(message.clone());
            task.ended_ms = Some(at.0);
        }
        TaskState::Cancelled { reason, at } => {
            task.message = Some(reason.clone());
            task.ended_ms = Some(at.0);
        }
        TaskState::Lost { at } => {
            let default_reason = "it may or may not have run: its worker was lost, and it must not run twice";
            task.message = Some(why_lost(view).unwrap_or_else(|| default_reason.into()));
            task.ended_ms = Some(at.0);
        }
    }
    task
}

/// Returns true if an attempt was suspended at a step. The history has no event for that, so such an attempt is one
/// that was granted, has no recorded end, and is not running.
pub(super) fn was_suspended(view: &TaskView, attempt: u32) -> bool {
    let is_live = matches!(view.state, TaskState::Assigned { number, .. } if number == attempt);
    !is_live && view.history.iter().any(|line| line.attempt == attempt && line.is_open_grant(&view.history))
}

/// Returns an event of a task's history, with fields for programs and a sentence for users.
fn event(view: &TaskView, line: &HistoryLine, local_node: &dyn NodeAccess) -> TaskEvent {
    let attempt = format!("{}#{}", view.id, line.attempt);
    let mut label: Option<String> = None;
    let (event, text) = match &line.what {
        HistoryEvent::Assigned(node) => {
            let name = label.insert(local_node.name_of(*node));
            (TaskEventKind::Assigned, [attempt.as_str(), " assigned to ", name.as_str()].concat())
        }
        HistoryEvent::Released(cause) => {
            (TaskEventKind::Released, format!("{attempt} taken back: {}", release_reason(*cause)))
        }
        // The attempt number 0 marks an event that belongs to no attempt.
        HistoryEvent::Done if line.attempt == 0 => (TaskEventKind::Done, "done: a client gave its result".to_owned()),
        HistoryEvent::Done => (TaskEventKind::Done, attempt + " done: its result is recorded"),
        // The task ended between two attempts.
        HistoryEvent::Failed(message) if line.attempt == 0 => (TaskEventKind::Failed, format!("failed: {message}")),
        HistoryEvent::Failed(message) => (TaskEventKind::Failed, format!("{attempt} failed: {message}")),
        HistoryEvent::LateResultRefused(fence) => {
            (TaskEventKind::LateResultRefused, format!("a late result of {attempt} (fence {fence}) was refused"))
        }
        HistoryEvent::Cancelled => (TaskEventKind::Cancelled, "cancelled".to_owned()),
    };
    let mut event = TaskEvent { at_ms: line.at.0, attempt: line.attempt, event, text, ..TaskEvent::default() };
    match &line.what {
        HistoryEvent::Assigned(node) => {
            event.node = Some(node.to_string());
            event.label = label;
            event.is_suspended = was_suspended(view, line.attempt);
        }
        HistoryEvent::Released(cause) => event.cause = Some((*cause).into()),
        HistoryEvent::LateResultRefused(fence) => event.fence = Some(fence.0),
        HistoryEvent::Failed(message) => event.error = Some(message.clone()),
        HistoryEvent::Done | HistoryEvent::Cancelled => {}
    }
    event
}

fn release_reason(cause: ReleaseCause) -> &'static str {
    match cause {
        ReleaseCause::Evidence => "the worker is dead (its connection closed and a new one was refused)",
        ReleaseCause::SessionEnded => "the worker's session ended",
        ReleaseCause::NotHeld => "its worker has stopped, or has given it up",
        ReleaseCause::TimedOut => "it exceeded its time limit",
        ReleaseCause::HandedBack => "the worker handed it back",
    }
}
