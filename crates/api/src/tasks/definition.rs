//! The conversion of a [`NewTask`] into the definition that the cluster records.
//!
//! A `NewTask` is the JSON of a submission, with flat and optional fields. A `TaskDefinition` has three parts: the
//! `spec` (type, input and delivery), the `plan` (start, deadline, dependencies and limits), and the `options`.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::value::RawValue;
use tenure_protocol::TaskId;
use tenure_state::{Delivery, Hook, PolicyChoices, TaskDefinition, TaskLimits, TaskPlan, TaskSpec, When};

use crate::diagnostic::{Code, Diagnostic};
use crate::parse;
use crate::types::{self, AttemptSettings, NewTask, from_base64};

impl NewTask {
    /// Returns the definition of the task, with the defaults. Fails if fields contradict each other or cannot be read.
    pub fn definition(&self) -> Result<TaskDefinition, Diagnostic> {
        let mut task = TaskDefinition::new(self.spec()?, plan(self)?);
        task.options.tenant = self.tenant.clone().or(task.options.tenant).filter(|tenant| !tenant.is_empty());
        let session = self.attached_to.as_deref().map(parse::session).transpose();
        task.options.attached_to = session.map_err(|why| Diagnostic::new(Code::Usage, why))?;
        self.set_plain_options(&mut task.options)?;
        task.options.module.clone_from(&self.module);
        task.options.headers.clone_from(&self.headers);
        task.options.uploads = super::uploads::named_in(&task.spec.kind, &task.spec.payload)?;
        if !self.resources.is_empty() {
            parse::resource_names(self.resources.keys()).map_err(|why| Diagnostic::new(Code::Invalid, why))?;
            task.options.resources = self.resources.iter().map(|(name, amount)| (name, *amount)).collect();
        }
        let choices = AttemptSettings::from(self).choices()?;
        // The definition records which settings the submitter has chosen, because the worker's defaults apply to the
        // others.
        if choices != PolicyChoices::default() {
            task.choose(|chosen| *chosen = choices);
        }
        if let Some(keep_ms) = self.keep_ms {
            task.choose_keep(Duration::from_millis(keep_ms));
        }
        if let Some(hook) = &self.on_failure {
            task.options.on_failure = Some(hook.hook_definition()?.into());
        }
        Ok(task)
    }

    /// Returns the definition of a task that is the failure hook of a task, a job or a schedule.
    pub fn hook_definition(&self) -> Result<TaskDefinition, Diagnostic> {
        let task = self.definition().map_err(|why| why.cause("in the hook for failures"))?;
        let size = task.size();
        if size > Hook::MAX_SIZE {
            let why = format!("the hook for failures has {size} bytes, and at most {} are allowed", Hook::MAX_SIZE);
            return Err(Diagnostic::new(Code::TooLarge, why)
                .hint("shorten its input and its environment, or put a long script into a file on the nodes"));
        }
        Ok(task)
    }

    fn spec(&self) -> Result<TaskSpec, Diagnostic> {
        let payload = payload(self)?;
        if payload.len() > tenure_protocol::wire::MAX_VALUE {
            return Err(too_large("the payload", payload.len()));
        }
        let mut spec = TaskSpec::new(&self.kind, payload);
        spec.delivery = match &self.delivery {
            None | Some(types::Delivery::AtLeastOnce) => Delivery::AtLeastOnce,
            Some(types::Delivery::AtMostOnce) => {
                spec.retries = 0;
                Delivery::AtMostOnce
            }
            Some(types::Delivery::Other(other)) => {
                return Err(Diagnostic::new(Code::Invalid, format!("unknown delivery `{}`", other.escape_debug()))
                    .hint("use `at-least-once` or `at-most-once`"));
            }
        };
        spec.priority = self.priority.unwrap_or(spec.priority);
        spec.once_key = self.once_key.clone();
        spec.needs = self.needs.clone();
        Ok(spec)
    }
}

/// Returns the time, the tasks and the limits that a new task waits for, and its deadline.
fn plan(task: &NewTask) -> Result<TaskPlan, Diagnostic> {
    let start = when("start", task.start_in_ms, task.start_at.as_deref())?;
    let deadline = when("deadline", task.deadline_in_ms, task.deadline_at.as_deref())?;
    let after: BTreeSet<TaskId> = task
        .after
        .iter()
        .map(|id| parse::task(id))
        .collect::<Result<_, _>>()
        .map_err(|why| Diagnostic::new(Code::Usage, why))?;
    let limits = TaskLimits { names: task.limits.iter().cloned().collect(), one_per: task.one_per.clone() };
    // `any_end` starts the task even if its dependencies fail, so it means nothing without dependencies.
    Ok(TaskPlan { start, deadline, any_end: task.any_end && !after.is_empty(), after, limits })
}

/// Converts the fields `NAME_in_ms` and `NAME_at`, of which at most one may be given.
fn when(name: &str, span_ms: Option<u64>, date: Option<&str>) -> Result<Option<When>, Diagnostic> {
    match (span_ms, date) {
        (Some(_), Some(_)) => Err(invalid(format!("give only one of `{name}_in_ms` and `{name}_at`"))),
        (Some(span_ms), None) => Ok(Some(When::In(Duration::from_millis(span_ms)))),
        (None, Some(date)) => date_with_offset(&format!("{name}_at"), date).map(Some),
        (None, None) => Ok(None),
    }
}

/// Parses the timestamp in a field. A timestamp without a UTC offset is rejected, because its meaning would depend on
/// the time zone of the node.
pub(super) fn date_with_offset(field: &str, date: &str) -> Result<When, Diagnostic> {
    if date.parse::<jiff::Timestamp>().is_err() {
        let why = format!("`{field}`: `{}` is not a date with an offset", date.escape_debug());
        return Err(invalid(why).hint("use for example 2026-12-24T02:00:00+01:00"));
    }
    parse::date(date).map(When::At).map_err(invalid)
}

fn invalid(why: String) -> Diagnostic {
    Diagnostic::new(Code::Invalid, why)
}

fn payload(task: &NewTask) -> Result<Vec<u8>, Diagnostic> {
    match (&task.payload, &task.payload_text, &task.payload_base64) {
        (None, None, None) => Ok(Vec::new()),
        (Some(json), None, None) => Ok(json.get().as_bytes().to_vec()),
        // Clients that always send every field use `null` for an empty one.
        (payload, Some(text), None) if is_absent_or_null(payload) => Ok(text.clone().into_bytes()),
        (payload, None, Some(text)) if is_absent_or_null(payload) => {
            from_base64(text).map_err(|why| Diagnostic::new(Code::Invalid, format!("`payload_base64` is {why}")))
        }
        _ => Err(Diagnostic::new(Code::Invalid, "give only one of `payload`, `payload_text` and `payload_base64`")),
    }
}

fn is_absent_or_null(payload: &Option<Box<RawValue>>) -> bool {
    payload.as_ref().is_none_or(|json| json.get() == "null")
}

/// Returns the error for inputs that exceed the size of a value.
pub fn too_large(what: &str, len: usize) -> Diagnostic {
    Diagnostic::new(
        Code::TooLarge,
        format!("{what}: {len} bytes exceed the limit of {}", tenure_protocol::wire::MAX_VALUE),
    )
    .hint("store it elsewhere and pass a reference")
}
