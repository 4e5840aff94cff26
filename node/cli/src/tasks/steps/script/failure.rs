//! The failure of a step's command, in the form in which later attempts get it.
//!
//! The outcome of a step never changes, but a script may try a name again. So a failure is the value of a step of its
//! own, such as `card (failure 1)`. It covers a **series**: the failed runs of the name until another step has succeeded.

use api::diagnostic::{Code, Diagnostic};
use api::types::{Encoding, decoded};
use protocol::state::bounds::{MAX_STEP_NAME, MAX_STEP_VALUE};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::record::Record;
use crate::shell::exit::Exit;
use crate::shell::value::shown;

/// The last failed run of a series.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) exit_code: u8,
    #[serde(flatten)]
    pub(super) position: Position,
    #[serde(skip_serializing_if = "Option::is_none")]
    stdout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stdout_encoding: Option<Encoding>,
}

/// The position of a run among those of its name. Both numbers count from 1.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Position {
    series: u32,
    run: u32,
}

impl Position {
    /// Returns the position of the run after this failure, or else of the first one.
    pub(super) fn after(previous: Option<Failure>) -> Self {
        previous.map_or(Self { series: 1, run: 1 }, |Failure { position, .. }| Self {
            run: position.run.saturating_add(1),
            ..position
        })
    }
}

impl Failure {
    /// Creates a failure. A stdout that does not fit into a step is left out.
    pub(super) fn new(position: Position, Exit(exit_code): Exit, stdout: &[u8]) -> Self {
        let (stdout, stdout_encoding) = shown(stdout);
        let whole = Self { exit_code, position, stdout, stdout_encoding };
        if whole.encode().len() <= MAX_STEP_VALUE {
            whole
        } else {
            Self { stdout: None, stdout_encoding: None, ..whole }
        }
    }

    /// Returns the stored failure of a run. If the run is beyond a stored series, its position moves to the next one.
    pub(super) async fn find(
        record: &Record<'_>,
        name: &str,
        position: &mut Position,
    ) -> Result<Option<Self>, Diagnostic> {
        loop {
            let step = step_name(name, position.series);
            let Some(stored) = record.read(&step).await? else { return Ok(None) };
            let last: Self = serde_json::from_slice(&stored.output().unwrap_or_default()).map_err(|_| {
                Diagnostic::new(Code::Conflict, format!("the name `{step}` is reserved for a failure of `{name}`"))
            })?;
            if position.run <= last.position.run {
                return Ok(Some(Self { position: *position, ..last }));
            }
            *position = Position { series: position.series + 1, run: 1 };
        }
    }

    pub(super) async fn store(&self, record: &Record<'_>, name: &str) -> Result<(), Diagnostic> {
        record.store_other(step_name(name, self.position.series), &self.encode()).await
    }

    pub(super) fn stdout(&self) -> Vec<u8> {
        decoded(self.stdout.as_deref(), self.stdout_encoding.as_ref()).unwrap_or_default()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only numbers and texts")
    }
}

/// Returns the name of the step that holds a series of failures.
fn step_name(name: &str, series: u32) -> String {
    let mut suffix = format!(" (failure {series})");
    if name.len() + suffix.len() > MAX_STEP_NAME {
        suffix = format!("~{}{suffix}", digest(name));
    }
    format!("{}{suffix}", &name[..name.floor_char_boundary(MAX_STEP_NAME - suffix.len())])
}

/// Returns the name of the step whose failures a step with this name holds.
pub(crate) fn failed_step(name: &str) -> Option<&str> {
    Some(name.strip_suffix(')')?.rsplit_once(" (failure ")?.0)
}

/// Returns 16 hexadecimal digits that stand for a name.
pub(super) fn digest(name: &str) -> String {
    format!("{:016x}", Sha256::digest(name).iter().take(8).fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_never_changes_and_fits_into_a_step() {
        let failure = |stdout: &[u8]| Failure::new(Position::after(None), Exit(7), stdout);
        assert_eq!(failure(&vec![0; MAX_STEP_VALUE]).encode(), br#"{"exit_code":7,"series":1,"run":1}"#);
        assert_eq!(serde_json::from_slice::<Failure>(&failure(b"\xff").encode()).unwrap().stdout(), b"\xff");
        assert_eq!(step_name("card", 2), "card (failure 2)");
        let [one, other] = ["a", "b"].map(|end| step_name(&("ü".repeat(63) + end), 1));
        assert!(one != other && one.len() <= MAX_STEP_NAME);
    }
}
