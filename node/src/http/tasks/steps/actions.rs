//! Conversion of the requests about steps and pauses into the actions that the log records.
//!
//! An external worker runs a workflow by sending a request for each step: it stores a value or an error, retries the
//! step, begins a wait, or submits children. The HTTP handlers call this file to check such a request and to turn it
//! into a `StepAction`. Its `fence` is the fencing token of the attempt. An operator's request to resume a paused task
//! becomes a `Remedy`, which says what to change before the task continues.

use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::text::truncated;
use tenure_api::types::{AwaitedEvent, Encoding, NewStepChildren, NewStepWait, NewTask, ResumeTask, RetryStep, given};
use tenure_protocol::Fence;
use tenure_sdk::error::Error;
use tenure_sdk::handler::effects::Effects;
use tenure_sdk::step_refusal::StepRefusal;
use tenure_sdk::tasks::jobs::member_of;
use tenure_state::bounds::SIGNAL_TIMEOUT;
use tenure_state::{NewChildren, Remedy, StepAction, When};

use crate::http::tasks::task::{check_payloads, in_batch};
use crate::http::tasks::workers::gather;

/// A [`StoreStep`](tenure_api::types::StoreStep) whose effects are still unparsed JSON. As a parsed JSON tree, they
/// would take many times their size.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Report {
    fence: u64,
    pub(super) name: String,
    output: Option<String>,
    output_encoding: Option<Encoding>,
    #[serde(default)]
    effects: Vec<Box<RawValue>>,
    error: Option<String>,
    error_detail: Option<String>,
    took_ms: Option<u64>,
    /// True if the step stores the decision whether the task runs the new code of a deployment.
    #[serde(default)]
    is_patch: bool,
}

/// Returns the action that stores the value or the error of a step.
pub(super) fn store(report: Report) -> Result<StepAction, Diagnostic> {
    let (fence, took) = (Fence(report.fence), Duration::from_millis(report.took_ms.unwrap_or_default()));
    if report.is_patch && (report.error.is_some() || !report.effects.is_empty()) {
        return Err(invalid("a step with `is_patch` can have no `error` and no `effects`"));
    }
    if let Some(error) = &report.error {
        if report.output.is_some() || !report.effects.is_empty() {
            return Err(invalid("a step with an `error` can have no `output` and no `effects`"));
        }
        let message = truncated(error, ERROR_MAX);
        return Ok(match report.error_detail {
            Some(detail) => StepAction::FailWithDetail { fence, message, detail, took },
            None => StepAction::Fail { fence, message, took },
        });
    }
    if report.error_detail.is_some() {
        return Err(invalid("an `error_detail` needs an `error`"));
    }
    let effects = Effects::default();
    // Parse the effects, the changes to keys and counters that are committed with the step's value.
    gather(&report.effects, &effects).map_err(|why| invalid(why.message()))?;
    let value = value(report.output.unwrap_or_default(), report.output_encoding.as_ref())?;
    if report.is_patch {
        return Ok(StepAction::Patch { fence, value });
    }
    Ok(StepAction::Store { fence, value, effects: effects.take(), took })
}

/// Returns the action that counts a failed try.
pub(super) fn retry(failed: &RetryStep) -> Result<StepAction, Diagnostic> {
    if failed.tries == 0 {
        return Err(invalid("`tries` is the number of the failed try, counted from 1"));
    }
    let (message, pause) = (truncated(&failed.error, ERROR_MAX), Duration::from_millis(failed.pause_ms));
    Ok(StepAction::Retry { fence: Fence(failed.fence), tries: failed.tries, message, pause })
}

/// Decodes the value of a step or a signal. Fails early for a value that the cluster would refuse.
pub(super) fn value(text: String, encoding: Option<&Encoding>) -> Result<Bytes, Diagnostic> {
    let value = given(text, encoding).map_err(invalid)?;
    StepRefusal::check_value(&value).map_err(Error::Step)?;
    Ok(value)
}

/// Returns the action that begins a wait.
pub(super) fn wait(new: &NewStepWait) -> Result<StepAction, Diagnostic> {
    let fence = Fence(new.fence);
    match (&new.event, new.end()?) {
        (AwaitedEvent::Time, _) if new.of.is_some() => Err(invalid("only a wait for a `signal` can have `of`")),
        (AwaitedEvent::Time, Some(until)) => Ok(StepAction::Sleep { fence, until }),
        (AwaitedEvent::Time, None) => Err(invalid("a wait for a time needs `timeout_ms` or `until`")),
        (AwaitedEvent::Signal, until) => {
            let until = until.unwrap_or(When::In(SIGNAL_TIMEOUT));
            // `of` names several signals and steps, the first of which ends the wait.
            Ok(match new.of.clone() {
                Some(of) => StepAction::First { fence, of, until },
                None => StepAction::AwaitSignal { fence, until },
            })
        }
        (AwaitedEvent::Other(word), _) => {
            Err(invalid(format!("a step cannot wait for `{}`", word.escape_debug())).hint("use `time` or `signal`"))
        }
    }
}

/// Returns the action that submits children. A step may send them in several parts: `new.first` is the number of the
/// first child in this part, and `new.total` counts the children of all parts.
pub(super) fn children(new: &NewStepChildren) -> Result<StepAction, Diagnostic> {
    let child = |(index, task): (u64, &NewTask)| {
        task.definition().map_err(|why| in_batch(&format!("child {}", new.first.saturating_add(index)), why))
    };
    let tasks = (0_u64..).zip(&new.tasks).map(child).collect::<Result<Vec<_>, _>>()?;
    check_payloads(&tasks)?;
    let mut part = NewChildren::new(new.total, new.first, tasks.into_iter().map(member_of).collect());
    part.undo = new.undo.as_ref().map(NewTask::definition).transpose().map_err(|why| in_batch("`undo`", why))?;
    Ok(StepAction::Children { fence: Fence(new.fence), part: Box::new(part) })
}

/// Returns the remedy with which a request resumes a paused task. Fails if the request names several remedies, or an
/// incomplete one.
pub(super) fn remedy(wanted: ResumeTask) -> Result<Remedy, Diagnostic> {
    let encoding = wanted.encoding.as_ref();
    let bytes = |text: String| given(text, encoding).map_err(invalid);
    Ok(match (wanted.step, wanted.value, wanted.rerun, wanted.input, wanted.restart, wanted.result) {
        (None, None, false, None, false, None) => Remedy::Retry,
        (Some(step), Some(text), false, None, false, None) => Remedy::Value { step, value: value(text, encoding)? },
        (Some(step), None, true, None, false, None) => Remedy::Rerun { step },
        (None, None, false, Some(input), false, None) => Remedy::Input(bytes(input)?),
        (None, None, false, input, true, None) => Remedy::Restart(input.map(bytes).transpose()?),
        (None, None, false, None, false, Some(result)) => Remedy::Finish(bytes(result)?),
        _ => {
            let hint = "give one of: `step` with `value` or `rerun`; `input`, `restart` or both; `result`; nothing";
            return Err(invalid("the fields do not name one remedy").hint(hint));
        }
    })
}

pub(super) fn invalid(why: impl Into<String>) -> Diagnostic {
    Diagnostic::new(Code::Invalid, why)
}

/// Maximum length of an error message in a command for the log, in bytes. The stored step keeps an even shorter part.
const ERROR_MAX: usize = 8 * 1024;

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tenure_api::types::StoreStep;

    use super::*;

    #[test]
    fn every_field_of_the_request_is_read() {
        let all = json!({
            "fence": 7, "name": "a", "output": "b", "output_encoding": "utf-8", "effects": [{ "add": "c" }],
            "error": "d", "error_detail": "e", "took_ms": 1,
        });
        let sent = serde_json::to_vec(&serde_json::from_value::<StoreStep>(all).unwrap()).unwrap();
        let report: Report = serde_json::from_slice(&sent).unwrap();
        assert_eq!((report.effects[0].get(), report.took_ms), (r#"{"add":"c"}"#, Some(1)));
    }
}
