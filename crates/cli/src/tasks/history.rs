//! The history and the error of a task, as `tenure task get` shows them. An error that repeats is shown once.
//!
//! An attempt that was suspended at a step has no event for its end. It is neither a failure nor a loss.
//!
//! An attempt is *handed back* if it is known to have ended before it started, for example because its worker returned
//! it.

use tenure_api::types::{ReleaseCause, Task, TaskEvent, TaskEventKind, TaskState};

use crate::shell::times;

/// Returns the error with which a task has ended, or the error of its last failed attempt if it may still succeed. A
/// suspension shows that the task has got past the errors before it.
pub(super) fn error(task: &Task) -> Option<&str> {
    match task.state {
        TaskState::Failed => task.message.as_deref(),
        TaskState::Pending | TaskState::Assigned => {
            task.history.iter().rev().take_while(|event| !event.is_suspended).find_map(failure)
        }
        _ => None,
    }
}

/// Returns one line for each event. The lines leave out the text of [`error`], which is shown separately.
pub(super) fn lines(task: &Task) -> Vec<String> {
    let (task_error, mut previous) = (error(task), None);
    let mut lines = Vec::new();
    for event in &task.history {
        let text = match failure(event) {
            Some(error) if task_error.is_some_and(|whole| is_same(error, whole)) => failed(event, task),
            Some(error) if previous == Some(error) => format!("{} with the same error", failed(event, task)),
            None if event.is_suspended => format!("{}; suspended to wait", event.text),
            _ => event.text.clone(),
        };
        previous = failure(event).or(previous);
        let after = event.duration_ms.map(|ms| format!(" (after {})", times::rounded(ms))).unwrap_or_default();
        lines.push(format!("{}  {text}{after}", time(event, task)));
    }
    lines
}

/// Returns the number of attempts of a task as a user counts them: an attempt that was suspended or handed back and
/// the attempt after it count as one try. If such attempts exist, the number is computed from the history, which may
/// lack old events.
pub(super) fn tries(task: &Task) -> u32 {
    let is_handed_back = |event: &TaskEvent| event.cause == Some(ReleaseCause::HandedBack);
    if !task.history.iter().any(|event| event.is_suspended || is_handed_back(event)) {
        return task.attempts;
    }
    let ends_earlier_try = |event: &&TaskEvent| {
        matches!(event.event, TaskEventKind::Failed | TaskEventKind::Released)
            && (1..task.attempts).contains(&event.attempt)
            && !is_handed_back(event)
    };
    1 + u32::try_from(task.history.iter().filter(ends_earlier_try).count()).unwrap_or_default()
}

/// Returns true if an attempt is known to have ended before it started.
pub(super) fn was_handed_back(task: &Task, attempt: u32) -> bool {
    task.history.iter().any(|event| event.attempt == attempt && event.cause == Some(ReleaseCause::HandedBack))
}

/// Returns the error of an event, if it is a failure.
fn failure(event: &TaskEvent) -> Option<&str> {
    event.error.as_deref()
}

/// Returns the sentence of a failure without the error: `t42#1 failed`.
fn failed(event: &TaskEvent, task: &Task) -> String {
    if event.attempt == 0 { "failed".to_owned() } else { format!("{}#{} failed", task.id, event.attempt) }
}

/// Returns true if an error of the history is `whole`. The history has only the beginning of a long error.
fn is_same(error: &str, whole: &str) -> bool {
    error == whole || (error.len() >= TRUNCATED_LEN && whole.starts_with(error))
}

/// Returns the date of an event. For an event from before release 0.4.0, it is the time since the submission.
fn time(event: &TaskEvent, task: &Task) -> String {
    let offset = format!("+{}", times::rounded(event.at_ms.saturating_sub(task.submitted_ms)));
    event.date.clone().unwrap_or_else(|| format!("{offset:>7}"))
}

/// Length from which an error of the history may have been cut, in bytes. The cut is at 256, between characters.
const TRUNCATED_LEN: usize = 253;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspended_attempt_neither_runs_nor_counts_as_a_try() {
        use TaskEventKind::{Assigned, Failed};
        let event = |(event, attempt): (TaskEventKind, u32)| {
            let error = (event == Failed).then(|| "code 1".to_owned());
            TaskEvent {
                text: event.to_string(),
                event,
                attempt,
                error,
                is_suspended: attempt == 2,
                ..TaskEvent::default()
            }
        };
        let history = [(Assigned, 1), (Failed, 1), (Assigned, 2), (Assigned, 3)].map(event).to_vec();
        let task = Task { state: TaskState::Assigned, attempts: 3, history, ..Task::default() };
        assert!(lines(&task)[2].ends_with("assigned; suspended to wait"));
        assert_eq!((tries(&task), error(&task)), (2, None));
    }

    #[test]
    fn an_error_that_repeats_is_shown_once() {
        let event = |(number, error): (u32, &str)| TaskEvent {
            event: TaskEventKind::Failed,
            at_ms: u64::from(number) * 1_000,
            attempt: number,
            error: Some(error.to_owned()),
            text: format!("t1#{number} failed: {error}"),
            ..TaskEvent::default()
        };
        let history = (1..).zip(["code 1", "code 1", "code 12"]).map(event).collect();
        let task = Task { id: "t1".to_owned(), state: TaskState::Pending, history, ..Task::default() };
        assert_eq!(error(&task), Some("code 12"));
        let expected =
            ["    +1s  t1#1 failed: code 1", "    +2s  t1#2 failed with the same error", "    +3s  t1#3 failed"];
        assert_eq!(lines(&task), expected);
        let done = Task { state: TaskState::Done, ..task };
        assert!(error(&done).is_none() && lines(&done)[2].ends_with("failed: code 12"));
    }
}
