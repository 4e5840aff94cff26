//! The failure of a command, which is stored as the detail of its step's error.
//!
//! Suppose that a script runs `tenure step card … || tenure step wallet …`, and `card` fails. Later attempts must
//! take the same branch without running the command, so they need its exit code and its stdout.

use serde::{Deserialize, Serialize};
use tenure_api::types::{Encoding, Step, decoded};
use tenure_state::bounds::MAX_ERROR_DETAIL;

use crate::shell::exit::Exit;
use crate::shell::value::shown;

/// The exit code and the stdout of a command that has failed.
#[derive(Serialize, Deserialize)]
pub(super) struct CommandFailure {
    pub(super) exit_code: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    stdout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stdout_encoding: Option<Encoding>,
}

impl CommandFailure {
    /// Creates a failure. A stdout that does not fit into the detail is left out.
    pub(super) fn new(Exit(exit_code): Exit, stdout: Option<&[u8]>) -> Self {
        let whole = stdout.map(shown).map(|(stdout, stdout_encoding)| Self { exit_code, stdout, stdout_encoding });
        let fitting = whole.filter(|whole| whole.detail().len() <= MAX_ERROR_DETAIL);
        fitting.unwrap_or(Self { exit_code, stdout: None, stdout_encoding: None })
    }

    /// Returns the failure that is stored in a step.
    pub(super) fn of(step: &Step) -> Option<Self> {
        serde_json::from_str(step.error_detail.as_deref()?).ok()
    }

    pub(super) fn stdout(&self) -> Option<Vec<u8>> {
        decoded(self.stdout.as_deref(), self.stdout_encoding.as_ref())
    }

    pub(super) fn detail(&self) -> String {
        serde_json::to_string(self).expect("it has only numbers and texts")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_never_changes_and_fits_into_a_step() {
        let detail = |stdout: &[u8]| CommandFailure::new(Exit(7), Some(stdout)).detail();
        assert_eq!(detail(&vec![b'a'; MAX_ERROR_DETAIL]), r#"{"exit_code":7}"#);
        assert_eq!(serde_json::from_str::<CommandFailure>(&detail(b"\xff")).unwrap().stdout().unwrap(), b"\xff");
    }
}
