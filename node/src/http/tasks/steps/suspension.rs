//! The report with which an external worker suspends an attempt, as the node reads it.
//!
//! The report asks for one of three things: to wait for steps (`name` and `also`), to pause the task (`pause`), or to
//! restart the task with a new input, which begins its next *round* (`restart`).

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Encoding, LastProgress, given};
use tenure_state::bounds::MAX_STEP_NAME;
use tenure_state::{Restart, Suspension};

use super::actions::invalid;
use crate::http::server::body::first_effects;

/// A [`SuspendAttempt`](tenure_api::types::SuspendAttempt) whose effects are still unparsed JSON.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SuspensionReport {
    pub(crate) attempt: String,
    pub(crate) fence: u64,
    /// The step for which the task waits, or at which it pauses. Empty for a restart.
    name: String,
    /// Further steps. The task continues when any of the awaited steps is ready.
    #[serde(default)]
    also: Vec<String>,
    /// The reason for a pause.
    pause: Option<String>,
    /// True if the pause lasts until a client resumes the task with a remedy.
    #[serde(default)]
    needs_resume: bool,
    pub(crate) progress: Option<LastProgress>,
    restart: Option<NextRound>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NextRound {
    payload: String,
    payload_encoding: Option<Encoding>,
    headers: Option<BTreeMap<String, String>>,
    #[serde(default, deserialize_with = "first_effects")]
    effects: Vec<Box<RawValue>>,
}

impl SuspensionReport {
    /// Returns the suspension without its effects. Fails if fields contradict each other.
    pub(crate) fn suspension(&self) -> Result<Suspension, Diagnostic> {
        let Self { name, also, .. } = self;
        match (&self.restart, &self.pause, self.needs_resume) {
            (None, None, false) => wait(std::iter::once(name).chain(also).cloned().collect()),
            (_, None, true) => Err(invalid("`needs_resume` needs a `pause`")),
            _ if !also.is_empty() => Err(invalid("`also` cannot be combined with `pause` or `restart`")),
            (None, Some(why), false) => Ok(Suspension::pause(name, why)),
            (None, Some(why), true) => Ok(Suspension::hold(name, why)),
            (Some(round), None, false) if name.is_empty() => round.suspension(),
            (Some(_), ..) => Err(invalid("a `restart` has an empty `name`, and no `pause`")),
        }
    }

    /// Returns the effects of a restart.
    pub(crate) fn effects(&self) -> &[Box<RawValue>] {
        self.restart.as_ref().map(|round| round.effects.as_slice()).unwrap_or_default()
    }
}

impl NextRound {
    fn suspension(&self) -> Result<Suspension, Diagnostic> {
        let mut restart = Restart::new(given(self.payload.clone(), self.payload_encoding.as_ref()).map_err(invalid)?);
        restart.headers.clone_from(&self.headers);
        Ok(Suspension::Restart(Box::new(restart)))
    }
}

fn wait(names: Vec<String>) -> Result<Suspension, Diagnostic> {
    if let Some(bytes) = names.iter().map(String::len).find(|bytes| !(1..=MAX_STEP_NAME).contains(bytes)) {
        return Err(invalid(format!("the name of a step has 1 to {MAX_STEP_NAME} bytes, not {bytes}")));
    }
    Ok(Suspension::any(names))
}
