//! The definition of a task: everything that its submitter decides.
//!
//! Suppose that a client submits a `resize` task that starts at 02:00 and belongs to the tenant `acme`. Its
//! `TaskDefinition` has three parts: the *spec* has the task type and the input, the *plan* has the start time, and the
//! *options* have the tenant. Schedules, undo tasks, replays and the responses about a task use the same type.
//!
//! [`TaskSpec`] and [`TaskPlan`] are public and never change, so each new setting is one more field of [`Options`].
//! `PackedOptions` is the compact form in which the record of a task stores its options.

pub(crate) mod changes;
pub(crate) mod gpus;
pub(crate) mod hook;
pub(crate) mod once_keys;
pub(crate) mod options;
pub(crate) mod owners;
pub(crate) mod packed_options;
pub(crate) mod parents;
pub(crate) mod policy;
pub(crate) mod requirements;
pub(crate) mod resources;
mod submissions;
mod submitters;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::options::Options;
use self::owners::OptionOwner;
use self::packed_options::PackedOptions;
use crate::answer::require;
use crate::bounds::{MAX_HEADER_BYTES, MAX_HEADER_NAME, MAX_HEADERS, STANDARD_KEEP, check_spec};
use crate::types::TaskId;
use crate::{Delivery, Refusal, RefusalCode, Refused, TaskLimits, TaskPlan, TaskSpec, replay_key};

/// A task as its submitter defines it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskDefinition {
    /// The kind, the input and the rules for attempts.
    pub spec: TaskSpec,
    /// The times, tasks and limits for which it waits.
    pub plan: TaskPlan,
    /// All other settings, and the facts that the replicated state records.
    pub options: Options,
}

impl TaskDefinition {
    /// Creates a definition from the public types. A tenant or a trace in the spec's labels moves to the options.
    #[must_use]
    pub fn new(spec: TaskSpec, plan: TaskPlan) -> Self {
        Self { spec, plan, options: Options::new() }.lifted()
    }

    /// Returns the definition for a replay of the dead task with this definition. It keeps the options that belong to
    /// the work, and not to one submission.
    #[must_use]
    pub fn into_replay(self, dead: TaskId) -> Self {
        let options = Options { replay_of: Some(dead), ..self.options.up_to(OptionOwner::Work) };
        Self { spec: TaskSpec { once_key: Some(replay_key(&self.spec.kind, dead)), ..self.spec }, options, ..self }
    }

    /// Sets the time for which the record stays after the end, even if the task is dead.
    pub fn choose_keep(&mut self, keep: Duration) {
        // Any other duration in the spec is evidently a choice, so only the default needs the flag.
        (self.spec.keep, self.options.has_chosen_keep) = (keep, keep == STANDARD_KEEP);
    }

    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.spec.size() + self.plan.size() + self.options.size()
    }

    /// Removes the input and the headers of the task and of its hook, for a reader that must not see them.
    pub(crate) fn clear_input(&mut self) {
        self.spec.payload.clear();
        self.options.headers.clear();
        self.options.on_failure.iter_mut().for_each(|hook| hook.edit(Self::clear_input));
    }

    /// Refuses a task that no cluster would record.
    ///
    /// # Errors
    ///
    /// [`Refused`] for the first value that is invalid or too large.
    pub fn check(&self) -> Result<(), Refused> {
        check_spec(&self.spec)?;
        self.plan.limits.check()?;
        let options = PackedOptions::from(self.options.clone());
        check_no_claims(&options)?;
        // Only a replay may name steps to repeat or to keep. The 0 fills the number of the refusal, which is unused.
        let names_steps = self.options.from_step.is_some() || !self.options.kept_steps.is_empty();
        require(!names_steps || self.options.replay_of.is_some(), RefusalCode::CLAIMED_STEPS, 0)?;
        check_survival(self.options.survive_outage, &self.spec, Some(&self.plan))?;
        options.check()
    }
}

impl From<TaskSpec> for TaskDefinition {
    fn from(spec: TaskSpec) -> Self {
        Self::new(spec, TaskPlan::default())
    }
}

/// Returns the size of all names and values, in bytes.
#[must_use]
pub fn header_bytes(headers: &BTreeMap<String, String>) -> usize {
    headers.iter().map(|(name, value)| name.len() + value.len()).sum()
}

pub(super) fn check_headers(headers: &BTreeMap<String, String>) -> Result<(), Refused> {
    let refuse = |code, number: usize| Err(Refusal { number: number as u64, ..Refusal::new(code) }.into());
    if headers.len() > MAX_HEADERS {
        return refuse(RefusalCode::MANY_HEADERS, headers.len());
    }
    if let Some(name) = headers.keys().find(|name| !(1..=MAX_HEADER_NAME).contains(&name.len())) {
        return refuse(RefusalCode::HEADER_NAME, name.len());
    }
    let bytes = header_bytes(headers);
    if bytes > MAX_HEADER_BYTES { refuse(RefusalCode::LARGE_HEADERS, bytes) } else { Ok(()) }
}

/// Refuses a task that survives outages if it runs at most once or has limits. The attempts of such a task must stop
/// before their worker's session ends (D26).
pub(super) fn check_survival(outage: Duration, spec: &TaskSpec, plan: Option<&TaskPlan>) -> Result<(), Refused> {
    let has_limits = || plan.is_some_and(|plan| plan.limits != TaskLimits::default());
    if !outage.is_zero() && (spec.delivery == Delivery::AtMostOnce || has_limits()) {
        return Err(Refusal::new(RefusalCode::EXCLUSIVE_SURVIVOR).into());
    }
    Ok(())
}

/// Refuses a client's task if it has a fact, which only the state may set.
pub(super) fn check_no_claims(options: &PackedOptions) -> Result<(), Refused> {
    require(options.job().is_none(), RefusalCode::JOB_TASK, 0)?;
    require(!options.has_claims(), RefusalCode::CLAIMED_STEPS, 0)
}
