//! The options of a task as submissions, records and grants encode them.
//!
//! [`PackedOptions`] is a list of the options that are set, so a task without options pays nothing for them. The five
//! oldest options have a variant each, and so has the module, which most Python tasks have as their only option. All
//! others share one variant, so a new option needs no new variant. The order of the list is a part of a record's hash,
//! so a record keeps the list exactly as it was given.
//!
//! For example, a task with a tenant and some resources has the list `[Tenant("acme"), Numbered(rest)]`, where `rest`
//! is an `Options` in which only the resources are set. `From<Options>` packs a list, and `unpack` reverses that.
//! Unpacking copies everything, so most methods here read a single option in place.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_KIND, MAX_TRACE_STATE, check_size};
use crate::migration::{attached_to, replayed_task, schedule_of};
use crate::numbered::Numbered as _;
use crate::tasks::definition::policy::PolicyChoices;
use crate::types::{SessionId, TaskId};
use crate::version::Version;
use crate::{
    ChildKey, Decline, Depth, FailureNotice, GpuSet, Hook, JobMembership, Options, Parent, Refused, Resources, Resumed,
    TaskFacts,
};

/// [`Options`] as a list of those that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PackedOptions(Vec<OptionEntry>);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum OptionEntry {
    Tenant(String),
    Trace(String),
    AttachedTo(SessionId),
    ReplayOf(TaskId),
    TraceState(String),
    /// All other options, in the encoding of the macro `numbered!`, which identifies each field by a number.
    Numbered(Box<Options>),
    Module(String),
}

impl From<Options> for PackedOptions {
    fn from(mut options: Options) -> Self {
        let entries = [
            options.tenant.take().map(OptionEntry::Tenant),
            options.trace.take().map(OptionEntry::Trace),
            options.attached_to.take().map(OptionEntry::AttachedTo),
            options.replay_of.take().map(OptionEntry::ReplayOf),
            options.trace_state.take().map(OptionEntry::TraceState),
            options.module.take().map(OptionEntry::Module),
            (!options.is_empty()).then(|| OptionEntry::Numbered(Box::new(options))),
        ];
        Self(entries.into_iter().flatten().collect())
    }
}

impl PackedOptions {
    /// Returns the options in the list.
    #[must_use]
    pub fn unpack(&self) -> Options {
        let mut options = self.numbered().cloned().unwrap_or_default();
        for entry in &self.0 {
            match entry {
                OptionEntry::Tenant(tenant) => options.tenant = Some(tenant.clone()),
                OptionEntry::Trace(trace) => options.trace = Some(trace.clone()),
                OptionEntry::AttachedTo(session) => options.attached_to = Some(*session),
                OptionEntry::ReplayOf(dead) => options.replay_of = Some(*dead),
                OptionEntry::TraceState(state) => options.trace_state = Some(state.clone()),
                OptionEntry::Module(module) => options.module = Some(module.clone()),
                OptionEntry::Numbered(_) => {}
            }
        }
        options
    }

    /// Returns the same options with changed facts.
    pub(crate) fn with_facts(&self, change: impl FnOnce(&mut TaskFacts)) -> Self {
        let mut options = self.unpack();
        change(&mut options.facts);
        options.into()
    }

    /// Returns the options of a recorded task. An old record has a task's session, its schedule and the task that it
    /// replays in its idempotency key, so these are read from `once_key` if the list lacks them.
    pub fn unpack_for(&self, kind: &str, once_key: Option<&str>) -> Options {
        let mut options = self.unpack();
        options.attached_to = self.session_for(once_key);
        options.replay_of = options.replay_of.or_else(|| replayed_task(kind, once_key));
        options.schedule = self.schedule_for(once_key).map(str::to_owned);
        options
    }

    /// Returns [`Options::attached_to`] of a recorded task without unpacking the list.
    pub(crate) fn session_for(&self, once_key: Option<&str>) -> Option<SessionId> {
        let named =
            self.0.iter().find_map(|it| if let OptionEntry::AttachedTo(session) = it { Some(*session) } else { None });
        // A detached task has been released from its session, even if its key still names that session.
        named.or_else(|| attached_to(once_key?)).filter(|_| self.numbered().is_none_or(|options| !options.is_detached))
    }

    /// Returns [`Options::schedule`] of a recorded task without unpacking the list.
    pub(crate) fn schedule_for<'a>(&'a self, once_key: Option<&'a str>) -> Option<&'a str> {
        self.numbered().and_then(|options| options.schedule.as_deref()).or_else(|| schedule_of(once_key?))
    }

    /// Returns true if no option is set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the tenant without unpacking the list.
    pub fn tenant(&self) -> Option<&str> {
        self.0.iter().find_map(|entry| if let OptionEntry::Tenant(tenant) = entry { Some(&**tenant) } else { None })
    }

    /// Returns [`Options::submitter`] without unpacking the list.
    pub fn submitter(&self) -> Option<&str> {
        self.numbered()?.submitter.as_deref()
    }

    /// Returns [`Options::module`] without unpacking the list.
    pub fn module(&self) -> Option<&str> {
        self.0.iter().find_map(|entry| if let OptionEntry::Module(module) = entry { Some(&**module) } else { None })
    }

    /// Returns a copy without [`Options::module`].
    pub(crate) fn without_module(&self) -> Self {
        Self(self.0.iter().filter(|entry| !matches!(entry, OptionEntry::Module(_))).cloned().collect())
    }

    /// Returns [`Options::has_chosen_keep`] without unpacking the list.
    pub(crate) fn has_chosen_keep(&self) -> bool {
        self.numbered().is_some_and(|options| options.has_chosen_keep)
    }

    /// Returns [`TaskFacts::job`] without unpacking the list.
    pub fn job(&self) -> Option<&JobMembership> {
        self.facts()?.job.as_ref()
    }

    /// Returns [`TaskFacts::defaults`] without unpacking the list. These are the default settings of the worker of the
    /// task's last attempt.
    pub fn defaults(&self) -> Option<&PolicyChoices> {
        self.facts()?.defaults.as_deref()
    }

    /// Returns [`Options::parent`] without unpacking the list.
    pub fn parent(&self) -> Option<Parent> {
        self.numbered()?.parent
    }

    /// Returns [`TaskFacts::depth`] without unpacking the list.
    pub fn depth(&self) -> Depth {
        self.facts().map_or(Depth::TOP, |facts| facts.depth)
    }

    /// Returns [`TaskFacts::has_steps`] without unpacking the list.
    pub fn has_steps(&self) -> bool {
        self.facts().is_some_and(|facts| facts.has_steps)
    }

    /// Returns [`TaskFacts::resumes`] without unpacking the list. This is the earlier task whose step keys this task
    /// reuses.
    pub fn resumes(&self) -> Option<&Resumed> {
        self.facts()?.resumes.as_deref()
    }

    /// Returns [`Options::from_step`] without unpacking the list. This is the first step that a replay runs again.
    pub(crate) fn first_step(&self) -> Option<&str> {
        self.numbered()?.from_step.as_deref()
    }

    /// Returns [`TaskFacts::is_child`] without unpacking the list.
    pub fn is_child(&self) -> bool {
        self.facts().is_some_and(|facts| facts.is_child)
    }

    /// Returns [`TaskFacts::undoes_step`] without unpacking the list.
    pub(crate) fn undoes_step(&self) -> bool {
        self.facts().is_some_and(|facts| facts.undoes_step)
    }

    /// Returns [`TaskFacts::child_key`] without unpacking the list. This is the idempotency key of a child task's
    /// attempts.
    pub(crate) fn child_key(&self) -> Option<ChildKey> {
        self.facts()?.child_key.as_deref().copied()
    }

    /// Returns [`Options::on_failure`] without unpacking the list.
    pub fn on_failure(&self) -> Option<Hook> {
        self.numbered()?.on_failure.as_ref()?.unpack()
    }

    /// Returns [`Options::hook_for`] without unpacking the list. This is the failure for which a hook runs.
    pub fn hook_for(&self) -> Option<&FailureNotice> {
        self.numbered()?.hook_for.as_deref()
    }

    /// Returns the task whose failure this one reports as a hook, or whose step it undoes.
    pub(crate) fn cause(&self) -> Option<TaskId> {
        let options = self.numbered()?;
        let undone = options.facts.undone_step.as_ref().map(|step| step.task);
        options.hook_for.as_ref().and_then(|notice| notice.task).or(undone)
    }

    /// Returns [`Options::replay_of`] without unpacking the list.
    pub(crate) fn replay_of(&self) -> Option<TaskId> {
        self.0.iter().find_map(|entry| if let OptionEntry::ReplayOf(dead) = entry { Some(*dead) } else { None })
    }

    /// Returns the tasks that have caused this one: its parent, the task whose hook it is, the task whose step it
    /// undoes, and the task that it replays.
    pub fn sources(&self) -> impl Iterator<Item = TaskId> + use<> {
        let parent = self.parent().filter(|_| self.is_child()).map(|parent| parent.task);
        [parent, self.cause(), self.replay_of()].into_iter().flatten()
    }

    /// Returns [`TaskFacts::origin`] without unpacking the list. This is the original task of a replay or a retry.
    pub fn origin(&self) -> Option<&Resumed> {
        self.facts()?.origin.as_deref()
    }

    /// Returns true if the record outlasts its retention period so that the task can be replayed
    /// ([`TaskFacts::is_lingering`]).
    pub(crate) fn is_retained_for_replay(&self) -> bool {
        self.facts().is_some_and(|facts| facts.is_lingering)
    }

    /// Returns true if it has a fact for which a submission is refused.
    pub(super) fn has_claims(&self) -> bool {
        self.facts().is_some_and(TaskFacts::has_claims)
    }

    /// Returns [`Options::survive_outage`] without unpacking the list. An attempt continues for this long after its
    /// worker has failed to renew its session.
    pub fn survive_outage(&self) -> Duration {
        self.numbered().map_or(Duration::ZERO, |options| options.survive_outage)
    }

    /// Returns the [rounded](Resources::rounded) resources without unpacking the list, if there are any.
    pub fn resources(&self) -> Option<Resources> {
        Some(&self.numbered()?.resources).filter(|asked| !asked.is_empty()).map(Resources::rounded)
    }

    /// Returns [`TaskFacts::declines`] without unpacking the list.
    pub(crate) fn declines(&self) -> &[Decline] {
        self.facts().map_or(&[], |facts| &facts.declines)
    }

    /// Returns [`Options::uploads`] without unpacking the list.
    pub(crate) fn uploads(&self) -> &[crate::UploadHash] {
        self.numbered().map_or(&[], |options| &options.uploads)
    }

    /// Returns the GPUs that were granted to an attempt.
    pub fn gpus_of(&self, attempt: u32) -> GpuSet {
        self.facts().and_then(|facts| facts.granted_gpus.get(&attempt)).copied().unwrap_or_default()
    }

    /// Removes [`Options::headers`]. A list without them stays as it is.
    pub(crate) fn clear_headers(&mut self) {
        if self.numbered().is_some_and(|options| !options.headers.is_empty()) {
            *self = Options { headers: BTreeMap::new(), ..self.unpack() }.into();
        }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let content = |entry: &OptionEntry| match entry {
            OptionEntry::Tenant(text)
            | OptionEntry::Trace(text)
            | OptionEntry::TraceState(text)
            | OptionEntry::Module(text) => text.len(),
            OptionEntry::AttachedTo(_) | OptionEntry::ReplayOf(_) => 0,
            OptionEntry::Numbered(options) => options.fields_size(),
        };
        self.0.iter().map(|entry| ENTRY_BYTES + content(entry)).sum()
    }

    /// Returns the first cluster version that has all entries.
    pub(crate) fn since(&self) -> Version {
        let since = |entry: &OptionEntry| match entry {
            OptionEntry::Numbered(options) => options.fields_since(),
            OptionEntry::Module(_) => Version::V12,
            _ => Version::FLOOR,
        };
        self.0.iter().map(since).fold(Version::FLOOR, Ord::max)
    }

    /// Refuses options that are repeated, in the wrong entry, or invalid.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        for entry in &self.0 {
            match entry {
                OptionEntry::Tenant(text) | OptionEntry::Trace(text) | OptionEntry::Module(text) => {
                    check_size(text.len(), MAX_KIND)?
                }
                OptionEntry::TraceState(text) => check_size(text.len(), MAX_TRACE_STATE)?,
                OptionEntry::AttachedTo(_) | OptionEntry::ReplayOf(_) => {}
                OptionEntry::Numbered(options) => options.check()?,
            }
        }
        // An option is misplaced if it is inside `Numbered` although it has its own variant. Packing would move it out.
        // It would also leave out an empty `Numbered`.
        let is_misplaced = self.numbered().is_some_and(|rest| has_own_variant(rest) || rest.is_empty());
        let is_repeated = |index: usize| self.0[..index].iter().any(|entry| entry.is_like(&self.0[index]));
        if is_misplaced || (1..self.0.len()).any(is_repeated) || self.tenant() == Some("") {
            return Err(Refused::Invalid("a task has each option once, and a tenant has a name".into()));
        }
        Ok(())
    }

    /// Appends each entry of `other` whose variant this list lacks.
    pub(crate) fn or(mut self, other: Self) -> Self {
        for entry in other.0 {
            if !self.0.iter().any(|known| known.is_like(&entry)) {
                self.0.push(entry);
            }
        }
        self
    }

    fn facts(&self) -> Option<&TaskFacts> {
        self.numbered().map(|options| &options.facts)
    }

    /// Returns the options that have no variant of their own, if any of them is set.
    fn numbered(&self) -> Option<&Options> {
        self.0.iter().find_map(|entry| if let OptionEntry::Numbered(options) = entry { Some(&**options) } else { None })
    }
}

impl OptionEntry {
    /// Returns true if both entries have the same variant.
    fn is_like(&self, other: &Self) -> bool {
        discriminant(self) == discriminant(other)
    }
}

/// Returns true if an option is set that has its own variant of [`OptionEntry`].
fn has_own_variant(Options { tenant, trace, attached_to, replay_of, trace_state, module, .. }: &Options) -> bool {
    [tenant, trace, trace_state, module].into_iter().any(Option::is_some)
        || attached_to.is_some()
        || replay_of.is_some()
}

/// The size of an entry without its content, including its share of the list, in bytes.
const ENTRY_BYTES: usize = 16;
