//! Facts that a task's record holds only as text.

use tenure_state::bounds::NO_ROOM_FOR_RESULT;

use crate::types::{FailureCause, ReleaseCause, Task, TaskState};

/// Returns true if a task has failed because the cluster could not store its result.
pub fn is_result_refused(task: &Task) -> bool {
    task.state == TaskState::Failed && task.message.as_deref() == Some(NO_ROOM_FOR_RESULT)
}

/// Returns the cause of a command's failure. Before release 0.10.0, only the history and the message recorded it.
pub fn failure_of_command(task: &Task) -> Option<FailureCause> {
    let mut last_events = task.history.iter().filter(|event| event.attempt == task.attempts);
    // The master has revoked the last attempt because it exceeded its timeout.
    let is_revoked = last_events.any(|event| event.cause == Some(ReleaseCause::TimedOut));
    let text = task.message.as_deref().unwrap_or_default();
    let starts_with = |starts: &[&str]| starts.iter().any(|start| text.starts_with(start));
    Some(match &task.failure {
        Some(cause) => cause.clone(),
        None if is_revoked => FailureCause::TimedOut,
        None if starts_with(&["exit code ", "killed by signal "]) => FailureCause::Exited,
        None if starts_with(&["timed out after "]) || text.ends_with("ran longer than it may") => {
            FailureCause::TimedOut
        }
        None if starts_with(&["cannot start `"]) => FailureCause::NotStarted,
        None if starts_with(&["the directory `", "the folder `"]) => FailureCause::NoDirectory,
        None => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TaskEvent;

    #[test]
    fn the_message_of_a_failure_counts_only_without_a_cause() {
        use FailureCause::{Exited, TimedOut};
        for (attempts, failure, message, expected) in [
            (2, Some(TimedOut), "any words", Some(TimedOut)),
            (2, Some(Exited), "timed out after 1s", Some(Exited)),
            (1, None, "any words", Some(TimedOut)),
            (2, None, "any words", None),
            (2, None, "timed out after 1s", Some(TimedOut)),
            (2, None, "it ran longer than it may", Some(TimedOut)),
            (2, None, "exit code 1: it ran longer than it may", Some(Exited)),
        ] {
            let history = vec![TaskEvent { attempt: 1, cause: Some(ReleaseCause::TimedOut), ..TaskEvent::default() }];
            let task = Task { attempts, history, failure, message: Some(message.into()), ..Task::default() };
            assert_eq!(failure_of_command(&task), expected, "{message}");
        }
    }
}
