//! The steps of tasks: `tenure step` for shell scripts, the verbs that end a wait or a pause, and the views of steps.

pub(super) mod replays;
pub mod resume;
pub mod script;
pub mod signals;
pub(super) mod standing;
pub(super) mod timeline;

use tenure_state::bounds::MAX_STEP_NAME;

use crate::shell::question;

/// Returns true if the operator answers this question with yes, or if there is no terminal in which to ask it.
async fn may_proceed(text: &'static str) -> bool {
    !question::can_be_asked() || matches!(tokio::task::spawn_blocking(move || question::ask(text)).await, Ok(Ok(true)))
}

/// Parses the name of a step. The cluster would refuse an invalid one only after the command of the step has run.
fn parse_name(text: &str) -> Result<String, String> {
    if (1..=MAX_STEP_NAME).contains(&text.len()) && !text.contains(char::is_control) {
        Ok(text.to_owned())
    } else {
        Err(format!("the name of a step must have 1 to {MAX_STEP_NAME} bytes, and no control characters"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_short_line() {
        let long = "a".repeat(MAX_STEP_NAME + 1);
        let names = ["resize 7/ü", &long[1..], long.as_str(), "", "a\n"];
        assert_eq!(names.map(|name| parse_name(name).is_ok()), [true, true, false, false, false]);
    }
}
