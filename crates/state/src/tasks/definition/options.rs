//! The options that a task is submitted with, and the facts that the replicated state records about it.
//!
//! For example, a client chooses a task's `tenant`, which is one of its [`Options`]. The state notes that an attempt
//! has crashed, which is one of its [`TaskFacts`]. A replay copies the tenant, but not that fact.
//!
//! The options are grouped by their `OptionOwner`, which decides whether a replay or a retry keeps them. The prefix
//! `7 =>` gives a field's number in the encoding (see `numbered!`). Options and facts are encoded in one list, so no
//! number occurs twice in this file.
//!
//! Every attempt and every replay has the headers of its task. Headers count against the quota, and are shown and
//! removed together with the input.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use super::check_headers;
use super::gpus::GpuSet;
use super::hook::{FailureNotice, PackedHook};
use super::owners::{OptionOwner, with_owners};
use super::packed_options::PackedOptions;
use super::parents::{Depth, Parent};
use super::policy::PolicyChoices;
use super::resources::Resources;
use crate::answer::require;
use crate::bounds::{MAX_KIND, check_key, check_size};
use crate::numbered::Numbered as _;
use crate::types::{SessionId, TaskId, UnixTime};
use crate::{ChildKey, Decline, JobMembership, Refusal, RefusalCode, Refused, Resumed, UndoneStep, Upload, UploadHash};

with_owners! {
    /// The options of a task.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Options {
        Template {
            /// Its tenant. At equal priority, the tenant with the smallest share of the cluster goes first.
            1 => pub tenant: Option<String>,
            /// The time for which an attempt continues after its worker has failed to renew its session. At most a day.
            8 => pub survive_outage: Duration,
            /// Named strings that each attempt receives. They are shown and removed together with the input.
            14 => pub headers: BTreeMap<String, String>,
            /// The submitter's choices for retries and time limits that the spec cannot show, because they equal the
            /// standard values or have no field there. They take precedence over a worker's defaults.
            /// [`choose`](crate::TaskDefinition::choose) sets them.
            16 => pub chosen: Option<Box<PolicyChoices>>,
            /// The resources that each attempt takes on its worker, in addition to its slot.
            22 => pub resources: Resources,
            /// True if its submitter has explicitly chosen a retention period that equals the default, which the spec
            /// alone cannot show. [`choose_keep`](crate::TaskDefinition::choose_keep) sets it.
            33 => pub has_chosen_keep: bool,
            /// The uploads that its command receives. They stay for as long as its record.
            44 => pub uploads: Vec<UploadHash>,
            /// The name of the token that has submitted it. Tasks that it causes, such as children, have the same
            /// submitter.
            50 => pub submitter: Option<String>,
            /// The module that defines its function. A worker that has the task type from another module does not get
            /// it.
            60, V12 => pub module: Option<String>,
        }
        Work {
            /// The failure for which it runs, if it is the task of a hook.
            12 => pub hook_for: Option<Box<FailureNotice>>,
            /// The scheduled time for which it runs, if it belongs to a schedule. A replay has the same time.
            15 => pub planned_at: Option<UnixTime>,
            /// The task that the state submits if this one fails permanently or is lost.
            34 => pub on_failure: Option<PackedHook>,
        }
        Submission {
            /// The trace of its submission, as the header `traceparent` has it.
            2 => pub trace: Option<String>,
            /// The session with which it ends.
            3 => pub attached_to: Option<SessionId>,
            /// The header `tracestate` of its trace.
            5 => pub trace_state: Option<String>,
            /// True if an operator or its first step has released it from the session of its submitter.
            6 => pub is_detached: bool,
            /// The attempt that has submitted it.
            20 => pub parent: Option<Parent>,
        }
        Task {
            /// The dead task that it replays.
            4 => pub replay_of: Option<TaskId>,
            /// The schedule that has submitted it.
            7 => pub schedule: Option<String>,
            /// The first step that a replay runs again, whatever its outcome was. The state does not store it.
            29 => pub from_step: Option<String>,
            /// Finished steps that a replay keeps, although it would run them again. The state does not store them.
            42 => pub kept_steps: Box<[String]>,
        }
    }

    /// The facts that the replicated state records about one task. No client can set them.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct TaskFacts in facts {
        /// Its job and its number there.
        13 => pub job: Option<JobMembership>,
        /// The defaults of the worker of its last attempt. Each grant replaces them.
        17 => pub defaults: Option<Box<PolicyChoices>>,
        /// The number of its ancestors, which may wait for it. Workers count their slots separately for each depth.
        21 => pub depth: Depth,
        /// True if an attempt has changed one of its steps, or if it has inherited steps. Otherwise an attempt does not
        /// need to read any steps.
        23 => pub has_steps: bool,
        /// The earlier task whose step keys its steps reuse. Either this task replays that task, or it was submitted
        /// with the same idempotency key after work was undone (see `retired_keys`).
        24 => pub resumes: Option<Box<Resumed>>,
        /// True if it is a child in a workflow: it is a member of a job that a step of its parent has created.
        25 => pub is_child: bool,
        /// The idempotency key of its attempts, if it is a child.
        26 => pub child_key: Option<Box<ChildKey>>,
        /// True if it is the undo task of a step, or replays one.
        27 => pub undoes_step: bool,
        /// The schedule whose run it replays, directly or through other replays.
        28 => pub replayed_schedule: Option<String>,
        /// The number of earlier tasks with its idempotency key whose steps were undone. The keys of its steps include
        /// it.
        30 => pub key_round: u32,
        /// The original task, if this one is a replay or a retry.
        31 => pub origin: Option<Box<Resumed>>,
        /// True if its record is retained for replay, after its retention period and its idempotency key have ended.
        32 => pub is_lingering: bool,
        /// The number of times that it has restarted. The keys of its steps include it.
        35 => pub restarts: u32,
        /// True if it retries for hours by default, because it undoes a step (W7).
        36 => pub is_patient: bool,
        /// True if a schedule has submitted it, and it has since restarted itself. A run of a schedule counts as begun
        /// once it has a step. The restart has removed the steps, so this field keeps that fact.
        37 => pub is_begun_run: bool,
        /// The GPUs that were granted to its last attempts, by attempt number.
        40 => pub granted_gpus: BTreeMap<u32, GpuSet>,
        /// The beginning of its command line, in JSON, if it has run a command and is done. Responses show it in
        /// another field.
        41 => pub input_start: Option<Box<[u8]>>,
        /// The step that it undoes, if it is the undo task of a step or replays one.
        43 => pub undone_step: Option<Box<UndoneStep>>,
        /// The workers that have declined its attempts.
        54 => pub declines: Vec<Decline>,
        /// True if it was ever paused because it could not continue with its steps, so that a client may have replaced
        /// its input.
        55 => pub was_paused: bool,
        /// True if its attempts have the idempotency key of the task in `resumes`, whose work it continues.
        61, V12 => pub inherits_key: bool,
        /// True if the process of its function has ended during an attempt, so that a worker should not let it share a
        /// process with other tasks.
        62, V12 => pub has_crashed: bool,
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
        self.facts
            .resumes
            .iter()
            .chain(&self.facts.origin)
            .filter_map(|first| first.once_key.as_deref())
            .try_for_each(check_key)?;

        // Check the hooks. The task of a hook cannot have a hook of its own.
        self.hook_for.as_deref().map_or(Ok(()), FailureNotice::check)?;
        require(self.hook_for.is_none() || self.on_failure.is_none(), RefusalCode::NESTED_HOOK, 0)?;
        self.on_failure.iter().try_for_each(PackedHook::check)?;

        // Check the settings for attempts, and finally the lengths of all names.
        self.chosen.iter().chain(&self.facts.defaults).try_for_each(|choices| choices.check())?;
        if self.chosen.iter().chain(&self.facts.defaults).any(|choices| choices.safeguards.is_some()) {
            return Err(Refused::Invalid("only a worker declares safeguards".into()));
        }
        if self.survive_outage > MAX_OUTAGE {
            return Err(Refusal::new(RefusalCode::LONG_OUTAGE).into());
        }
        self.schedule
            .iter()
            .chain(&self.facts.replayed_schedule)
            .chain(&self.from_step)
            .chain(&self.kept_steps)
            .chain(&self.submitter)
            .try_for_each(|name| check_size(name.len(), MAX_KIND))
    }
}

impl TaskFacts {
    /// Returns true if a submission with these facts must be refused. Any depth and any defaults are accepted, because
    /// the state overwrites them.
    pub(super) fn has_claims(&self) -> bool {
        *self != Self { depth: self.depth, defaults: self.defaults.clone(), ..Self::default() }
    }
}

/// The longest outage that a task may ask to survive.
const MAX_OUTAGE: Duration = Duration::from_hours(24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_lasts_as_long_as_its_owner_and_a_fact_as_long_as_its_task() {
        let template = Options { tenant: Some("ada".into()), ..Options::new() };
        let work = Options { planned_at: Some(UnixTime(1)), ..template.clone() };
        let submission = Options { trace: Some("00-1".into()), ..work.clone() };
        let task = Options { replay_of: Some(TaskId(1)), ..submission.clone() };
        let facts = TaskFacts { depth: Depth::HOOK, has_crashed: true, ..TaskFacts::default() };
        let recorded = Options { facts, ..task.clone() };
        let owners = [OptionOwner::Template, OptionOwner::Work, OptionOwner::Submission, OptionOwner::Task];
        assert_eq!(owners.map(|owner| recorded.clone().up_to(owner)), [template, work, submission, task]);
    }

    #[test]
    fn a_submission_may_have_only_the_facts_that_the_state_overwrites() {
        let overwritten = TaskFacts { depth: Depth::HOOK, defaults: Some(Box::default()), ..TaskFacts::default() };
        assert!(!overwritten.has_claims());
        assert!(TaskFacts { was_paused: true, ..overwritten }.has_claims());
    }
}
