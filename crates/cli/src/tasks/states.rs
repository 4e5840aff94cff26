//! The words for the states of a task. People read `waiting` and `running` where JSON has `pending` and `assigned`.

use tenure_api::types::TaskState;

use crate::shell::output::{Output, Paint};

/// Returns the word for people.
pub(super) fn word(state: &TaskState) -> &str {
    match state {
        TaskState::Pending => "waiting",
        TaskState::Assigned => "running",
        state => state.as_str(),
    }
}

/// Returns that word in the colour of its meaning.
pub(super) fn painted(state: &TaskState, output: &Output) -> String {
    let paint = match state {
        TaskState::Done => Paint::Good,
        TaskState::Failed | TaskState::Lost => Paint::Bad,
        TaskState::Cancelled => Paint::Odd,
        _ => Paint::Head,
    };
    output.paint(paint, word(state))
}

/// Parses a state from its word for people or its word in JSON. Requests use the JSON word, which nodes of all releases
/// know.
pub(super) fn parse(text: &str) -> Result<TaskState, String> {
    match (text, TaskState::from(text)) {
        ("waiting", _) => Ok(TaskState::Pending),
        ("running", _) => Ok(TaskState::Assigned),
        ("canceled", _) => Ok(TaskState::Cancelled),
        ("dead", _) => Err("`tenure task dead ls` lists the dead tasks".to_owned()),
        // An empty string is accepted, because a script may pass an empty variable to mean "any state".
        (_, TaskState::Other(other)) if !other.is_empty() => {
            Err("the states are waiting, running, done, failed, cancelled and lost".to_owned())
        }
        (_, state) => Ok(state),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_words_of_each_state_are_read() {
        for state in TaskState::WORDS.iter().copied().map(TaskState::from) {
            assert_eq!(parse(word(&state)).as_ref(), Ok(&state));
            assert_eq!(parse(state.as_str()).as_ref(), Ok(&state));
            assert!(parse("sleeping").unwrap_err().contains(word(&state)));
        }
    }
}
