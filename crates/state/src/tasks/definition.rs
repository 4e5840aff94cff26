//! The definition of a task: everything that its submitter decides.
//!
//! Suppose that a client submits a `resize` task that starts at 02:00 and belongs to the tenant `acme`. Its
//! `TaskDefinition` has three parts: the *spec* has the task type and the input, the *plan* has the start time, and the
//! *options* have the tenant. Schedules, undo tasks, replays and the responses about a task use the same type.
//!
//! [`TaskSpec`] and [`TaskPlan`] are public and never change, so each new setting is one more field of [`Options`]. The
//! macro `numbered!` declares that type. Its first pair of braces, for required fields, is empty. In the second pair,
//! the prefix `7 =>` gives a field's number in the encoding. `PackedOptions` is the compact form in which the record of
//! a task stores its options.
//!
//! Some options are not the submitter's choice. Their comments say "the state sets it": the replicated state fills them
//! in during the task's life. `check_no_claims` refuses a client that sets one of them. A rule number such as D46
//! refers to `docs/internals/rules.md`.

pub(crate) mod changes;
pub(crate) mod gpus;
pub(crate) mod hook;
pub(crate) mod once_keys;
pub(crate) mod owners;
pub(crate) mod packed_options;
pub(crate) mod parents;
pub(crate) mod policy;
pub(crate) mod requirements;
pub(crate) mod resources;
mod submissions;
mod submitters;

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::gpus::GpuSet;
use self::hook::{FailureNotice, PackedHook};
use self::owners::OptionOwner;
use self::packed_options::PackedOptions;
use self::parents::{Depth, Parent};
use self::policy::PolicyChoices;
use self::resources::Resources;
use crate::answer::require;
use crate::bounds::{
    MAX_HEADER_BYTES, MAX_HEADER_NAME, MAX_HEADERS, MAX_KIND, STANDARD_KEEP, check_key, check_size, check_spec,
};
use crate::numbered::{Numbered as _, numbered};
use crate::types::{SessionId, TaskId, UnixTime};
use crate::{
    ChildKey, Decline, Delivery, JobMembership, Refusal, RefusalCode, Refused, Resumed, TaskLimits, TaskPlan, TaskSpec,
    UndoneStep, Upload, UploadHash, replay_key,
};

/// A task as its submitter defines it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskDefinition {
    /// The kind, the input and the rules for attempts.
    pub spec: TaskSpec,
    /// The times, tasks and limits for which it waits.
    pub plan: TaskPlan,
    /// All other settings, and the values that the replicated state adds.
    pub options: Options,
}

numbered! {
    /// The options of a task.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Options {} and {
        /// Its tenant. At equal priority, the tenant with the smallest share of the cluster goes first.
        1 => pub tenant: Option<String>,
        /// The trace of its submission, as the header `traceparent` has it.
        2 => pub trace: Option<String>,
        /// The session with which it ends.
        3 => pub attached_to: Option<SessionId>,
        /// The dead task that it replays.
        4 => pub replay_of: Option<TaskId>,
        /// The header `tracestate` of its trace.
        5 => pub trace_state: Option<String>,
        /// True if an operator or its first step has released it from the session of its submitter.
        6 => pub is_detached: bool,
        /// The schedule that has submitted it.
        7 => pub schedule: Option<String>,
        /// The time for which an attempt continues after its worker has failed to renew its session. At most a day.
        8 => pub survive_outage: Duration,
        /// The failure for which it runs, if it is the task of a hook.
        12 => pub hook_for: Option<Box<FailureNotice>>,
        /// Its job and its number there. Only the state sets it.
        13 => pub job: Option<JobMembership>,
        /// Named strings that each attempt receives. They are shown and removed together with the input.
        14 => pub headers: BTreeMap<String, String>,
        /// The scheduled time for which it runs, if it belongs to a schedule. A replay has the same time.
        15 => pub planned_at: Option<UnixTime>,
        /// The submitter's choices for retries and time limits that the spec cannot show, because they equal the
        /// standard values or have no field there. They take precedence over a worker's defaults.
        /// [`TaskDefinition::choose`] sets them.
        16 => pub chosen: Option<Box<PolicyChoices>>,
        /// The defaults of the worker of its last attempt. Each grant replaces them.
        17 => pub defaults: Option<Box<PolicyChoices>>,
        /// The attempt that has submitted it.
        20 => pub parent: Option<Parent>,
        /// The number of its ancestors, which may wait for it. Workers count their slots separately for each depth.
        /// Only the state sets it.
        21 => pub depth: Depth,
        /// The resources that each attempt takes on its worker, in addition to its slot.
        22 => pub resources: Resources,
        /// True if an attempt has changed one of its steps, or if it has inherited steps. Otherwise an attempt does not
        /// need to read any steps. The state sets it.
        23 => pub has_steps: bool,
        /// The earlier task whose step keys its steps reuse. Either this task replays that task, or it was submitted
        /// with the same idempotency key after work was undone (see `retired_keys`). The state sets it.
        24 => pub resumes: Option<Box<Resumed>>,
        /// True if it is a child in a workflow: it is a member of a job that a step of its parent has created. The
        /// state sets it.
        25 => pub is_child: bool,
        /// The idempotency key of its attempts, if it is a child. The state sets it.
        26 => pub child_key: Option<Box<ChildKey>>,
        /// True if it is the undo task of a step, or replays one. The state sets it.
        27 => pub undoes_step: bool,
        /// The schedule whose run it replays, directly or through other replays. The state sets it.
        28 => pub replayed_schedule: Option<String>,
        /// The first step that a replay runs again, whatever its outcome was. The state does not store it.
        29 => pub from_step: Option<String>,
        /// The number of earlier tasks with its idempotency key whose steps were undone. The keys of its steps include
        /// it. The state sets it.
        30 => pub key_round: u32,
        /// The original task, if this one is a replay or a retry. The state sets it.
        31 => pub origin: Option<Box<Resumed>>,
        /// True if its record is retained for replay, after its retention period and its idempotency key have ended
        /// (D46 in `docs/internals/rules.md`). The state sets it.
        32 => pub is_lingering: bool,
        /// True if its submitter has explicitly chosen a retention period that equals the default, which the spec alone
        /// cannot show. [`TaskDefinition::choose_keep`] sets it.
        33 => pub has_chosen_keep: bool,
        /// The task that the state submits if this one fails permanently or is lost.
        34 => pub on_failure: Option<PackedHook>,
        /// The number of times that it has restarted. The keys of its steps include it. The state sets it.
        35 => pub restarts: u32,
        /// True if it retries for hours by default, because it undoes a step (W7). The state sets it.
        36 => pub is_patient: bool,
        /// True if a schedule has submitted it, and it has since restarted itself. A run of a schedule counts as begun
        /// once it has a step. The restart has removed the steps, so this field keeps that fact (W13). The state sets
        /// it.
        37 => pub is_begun_run: bool,
        /// The GPUs that were granted to its last attempts, by attempt number. The state sets it.
        40 => pub granted_gpus: BTreeMap<u32, GpuSet>,
        /// The beginning of its command line, in JSON, if it has run a command and is done (D53). The state sets it,
        /// and removes it from the options in responses.
        41 => pub input_start: Option<Box<[u8]>>,
        /// Finished steps that a replay keeps, although it would run them again. The state does not store them.
        42 => pub kept_steps: Vec<String>,
        /// The step that it undoes, if it is the undo task of a step or replays one. The state sets it.
        43 => pub undone_step: Option<Box<UndoneStep>>,
        /// The uploads that its command receives. They stay for as long as its record.
        44 => pub uploads: Vec<UploadHash>,
        /// The name of the token that has submitted it. Tasks that it causes, such as children, have the same
        /// submitter.
        50 => pub submitter: Option<String>,
        /// The workers that have declined its attempts (D54). The state sets it.
        54 => pub declines: Vec<Decline>,
        /// True if it was ever paused because it could not continue with its steps, so that a client may have replaced
        /// its input. The state sets it.
        55 => pub was_paused: bool,
        /// The module that defines its function. A worker that has the task type from another module does not get it
        /// (D61).
        60, V12 => pub module: Option<String>,
        /// True if its attempts have the idempotency key of the task in `resumes`, whose work it continues. The state
        /// sets it.
        61, V12 => pub inherits_key: bool,
        /// True if the process of its function has ended during an attempt, so that a worker should not let it share a
        /// process with other tasks. The state sets it.
        62, V12 => pub has_crashed: bool,
    }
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
        // Each option has an owner. `up_to` keeps the options of `Work` and of the owners before it, and clears the
        // others.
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

impl Options {
    /// Returns true if no option is set.
    pub(crate) fn is_empty(&self) -> bool {
        static NONE: LazyLock<Options> = LazyLock::new(Options::new);
        *self == *NONE
    }

    /// Returns an upper bound of the size in any encoding, in bytes.
    pub(crate) fn size(&self) -> usize {
        if self.is_empty() { 0 } else { PackedOptions::from(self.clone()).size() }
    }

    /// Refuses invalid values. [`PackedOptions::check`] has the rules for the options with their own entry, and calls
    /// this.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        // Refuse the fields of a later release, because replicas that do not know them would diverge.
        self.check_known()?;
        check_headers(&self.headers)?;
        self.resources.check()?;
        check_size(self.uploads.len(), Upload::MAX_PER_TASK)?;
        // Check the idempotency keys of the earlier tasks that this task refers to.
        self.resumes
            .iter()
            .chain(&self.origin)
            .filter_map(|first| first.once_key.as_deref())
            .try_for_each(check_key)?;

        // Check the hooks. The task of a hook cannot have a hook of its own.
        self.hook_for.as_deref().map_or(Ok(()), FailureNotice::check)?;
        require(self.hook_for.is_none() || self.on_failure.is_none(), RefusalCode::NESTED_HOOK, 0)?;
        self.on_failure.iter().try_for_each(PackedHook::check)?;

        // Check the settings for attempts, and finally the lengths of all names.
        self.chosen.iter().chain(&self.defaults).try_for_each(|choices| choices.check())?;
        if self.chosen.iter().chain(&self.defaults).any(|choices| choices.safeguards.is_some()) {
            return Err(Refused::Invalid("only a worker declares safeguards".into()));
        }
        if self.survive_outage > MAX_OUTAGE {
            return Err(Refusal::new(RefusalCode::LONG_OUTAGE).into());
        }
        self.schedule
            .iter()
            .chain(&self.replayed_schedule)
            .chain(&self.from_step)
            .chain(&self.kept_steps)
            .chain(&self.submitter)
            .try_for_each(|name| check_size(name.len(), MAX_KIND))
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

/// Refuses a client's task if it has an option that only the state may set.
pub(super) fn check_no_claims(options: &PackedOptions) -> Result<(), Refused> {
    require(options.job().is_none(), RefusalCode::JOB_TASK, 0)?;
    require(!options.has_facts_of_state(), RefusalCode::CLAIMED_STEPS, 0)
}

/// The longest outage that a task may ask to survive.
const MAX_OUTAGE: Duration = Duration::from_secs(24 * 3600);
