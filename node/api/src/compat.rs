//! Responses that released nodes distinguish only by their message.
//!
//! For example, a node responds with `NotFound` both for a missing task and for an endpoint that it does not have. A
//! client that must tell these apart calls a function of this file, so that all comparisons of messages are in one
//! place.
//!
//! Released clients compare these messages too, so nodes must not change them. A new distinction gets a field instead.
//! These cases have no more specific error code, because no field or variant can be added to the public types
//! [`Diagnostic`] and [`Code`].

use protocol::state::bounds::NO_ROOM_FOR_RESULT;

use crate::diagnostic::{Code, Diagnostic};
use crate::problem::ONLY_HTTPS;
use crate::types::{FailureCause, ReleaseCause, Task, TaskState};

/// Returns true if a node has refused a request because it wants HTTPS or a token.
pub fn is_protected(error: &Diagnostic) -> bool {
    error.code == Code::Unauthorized || error.message.contains(ONLY_HTTPS)
}

/// Returns true if an HTTP request has reached a node's port for links.
pub fn is_link_port(error: &Diagnostic) -> bool {
    error.message.contains("links between Tenure nodes")
}

/// Returns true if this is the text that a node serves at `/`.
pub fn is_overview(body: &[u8]) -> bool {
    body.starts_with(b"This is Tenure")
}

/// Returns true if a node lacks the endpoint. A missing task or key has the same code.
pub fn is_unknown_path(error: &Diagnostic) -> bool {
    error.code == Code::NotFound && error.message.starts_with("no such path: ")
}

/// Returns true if a node does not know a parameter of the query.
pub fn is_unknown_parameter(error: &Diagnostic) -> bool {
    error.code == Code::Usage && error.message.starts_with("unknown parameter ")
}

/// Returns true if a request needs a higher cluster version.
pub fn is_too_early(error: &Diagnostic) -> bool {
    error.code == Code::Invalid && error.message.contains("this needs cluster version ")
}

/// Returns true if a node does not know a field of the request.
pub fn is_unknown_field(error: &Diagnostic) -> bool {
    error.code == Code::Invalid && error.message.contains("unknown field")
}

/// Adds the reason to the refusal of a node whose release lacks the request field `resources` or `changes`. Other
/// errors stay as they are.
pub(crate) fn explained(error: Diagnostic) -> Diagnostic {
    let is_unknown =
        |field: &&str| error.code == Code::Invalid && error.message.contains(&format!("unknown field `{field}`"));
    let Some(field) = ["resources", "changes"].into_iter().find(is_unknown) else { return error };
    Diagnostic::new(Code::Invalid, format!("unknown field `{field}`: the node runs an earlier release"))
        .hint(format!("upgrade all nodes, or ask for no {field}"))
}

/// Returns true if the cluster has reached its quota. A draining task type has the same code.
pub fn is_cluster_full(error: &Diagnostic) -> bool {
    error.code == Code::Quota && error.message.contains("the cluster is full")
}

/// Returns true if a task has failed because the cluster could not store its result.
pub fn is_result_refused(task: &Task) -> bool {
    task.state == TaskState::Failed && task.message.as_deref() == Some(NO_ROOM_FOR_RESULT)
}

/// Returns the cause of a command's failure. Before cluster version 10, only the history and the message tell it.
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
