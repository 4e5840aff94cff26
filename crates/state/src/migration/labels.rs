//! The forms in which cluster version 3 and its clients write facts about a task into labels, idempotency keys and
//! keys of the key-value store.
//!
//! For example, version 3 has no field for the tenant of a task, so a client adds the label `tenure.tenant` to
//! `TaskSpec::needs`, the labels that a worker must have. Version 4 has typed fields for such facts ([`Options`],
//! `reports`). `recorded` fills these fields when a task arrives in the old forms. The functions after it build and
//! parse the single forms.
//!
//! | fact | place | form |
//! |---|---|---|
//! | tenant | label | `tenure.tenant` |
//! | trace | label | `tenure.trace` |
//! | session that the task ends with | idempotency key | `while-s42-RANDOM` |
//! | dead task that it replays | idempotency key | `KIND/replay/t42` |
//! | progress | key | `tenure.progress/t42` |
//! | checkpoint | key | `tenure.checkpoints/t42` |
//!
//! Two more forms last until version 7: the idempotency key `schedule/NAME/DATE` names the schedule, and the key
//! `tenure/output/t42` has the output before a cancellation.
//!
//! # Invariants
//!
//! * Only this module parses these forms. They are stored, so they never change.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::Rules;
use crate::tasks::definition::once_keys::{OVERLAP, REPLAY, SCHEDULE};
use crate::types::{SessionId, TaskId};
use crate::{LiveTask, Options, PackedOptions, TaskDefinition, TaskLimits, TaskPlan, TaskSpec, TaskView};

impl TaskSpec {
    /// Returns true if a label stores the tenant or the trace.
    pub(crate) fn has_encoded_labels(&self) -> bool {
        self.needs.contains_key(TENANT_LABEL) || self.needs.contains_key(TRACE_LABEL)
    }
}

/// Returns the tenant that a task has in a label.
#[must_use]
pub fn labelled_tenant(task: &TaskSpec) -> Option<&str> {
    task.needs.get(TENANT_LABEL).map(String::as_str).filter(|tenant| !tenant.is_empty())
}

impl TaskDefinition {
    /// Wraps the task of an old command or record without converting it, because its labels must stay as they are.
    pub fn verbatim(spec: TaskSpec) -> Self {
        Self { spec, plan: TaskPlan::default(), options: Options::new() }
    }

    /// Returns the definition of a recorded task, with the facts from all old forms in its options.
    pub(crate) fn of_record(spec: TaskSpec, limits: TaskLimits, options: &PackedOptions) -> Self {
        // This also reads the session, the schedule and the replayed task from the idempotency key.
        let mut options = options.unpack_for(&spec.kind, spec.once_key.as_deref());
        // If an old release has started a run of a schedule manually, the task has no idempotency key that could name
        // the schedule. The name is then only in its `one_per` key, which keeps the runs of a schedule from
        // overlapping. That key is `NAME/schedule`, and `OVERLAP` is its suffix.
        let manual_run_key = limits.one_per.as_ref().filter(|_| spec.once_key.is_none());
        options.schedule = options.schedule.or_else(|| manual_run_key?.strip_suffix(OVERLAP).map(str::to_owned));
        Self { spec, plan: TaskPlan { limits, ..TaskPlan::default() }, options }.lifted()
    }

    /// Moves the tenant and the trace from the labels to the options.
    pub(crate) fn lifted(mut self) -> Self {
        let tenant = self.spec.needs.remove(TENANT_LABEL).filter(|tenant| !tenant.is_empty());
        self.options.tenant = self.options.tenant.or(tenant);
        self.options.trace = self.options.trace.or(self.spec.needs.remove(TRACE_LABEL));
        self
    }
}

impl TaskView {
    /// Returns the dead task that this one replays.
    #[doc(hidden)]
    #[must_use]
    pub fn replayed_task(&self) -> Option<TaskId> {
        replayed_task(&self.kind, self.once_key.as_deref())
    }
}

/// Returns the options that the labels and the idempotency key of a task contain.
fn options_in(task: &TaskSpec) -> Options {
    let key = task.once_key.as_deref();
    Options {
        tenant: labelled_tenant(task).map(str::to_owned),
        trace: task.needs.get(TRACE_LABEL).cloned(),
        attached_to: key.and_then(attached_to),
        replay_of: replayed_task(&task.kind, key),
        ..Options::new()
    }
}

/// Returns the spec and the options that this cluster version records for a submitted task. From version 4 on, the
/// facts in the old forms are added to the options `given`, and their labels are removed. The idempotency key stays
/// even if it encodes a fact, because it also detects duplicates.
pub(crate) fn recorded<'a>(
    task: &'a TaskSpec,
    given: Option<&PackedOptions>,
    rules: Rules,
) -> (Cow<'a, TaskSpec>, PackedOptions) {
    if !rules.has_typed_options() {
        return (Cow::Borrowed(task), PackedOptions::default());
    }
    let given = given.cloned().unwrap_or_default();
    if task.once_key.is_none() && !task.has_encoded_labels() {
        return (Cow::Borrowed(task), given);
    }
    // An option that was given explicitly wins over the same fact in an old form.
    let options = given.or(options_in(task).into());
    if task.has_encoded_labels() {
        // The conversion to a `TaskDefinition` removes the labels of the tenant and the trace.
        return (Cow::Owned(TaskDefinition::from(task.clone()).spec), options);
    }
    (Cow::Borrowed(task), options)
}

/// Returns the options that the master sends to a worker together with an attempt.
///
/// A task that was recorded in version 3 has its tenant and its trace in labels, and labels are not sent to the worker.
/// So they are converted to options here. The module is left out: it has only served to choose the worker, and a worker
/// of release 0.11.0 could not decode it.
pub fn dispatched(task: &LiveTask) -> PackedOptions {
    let options = task.options.without_module();
    if task.spec.has_encoded_labels() { options.or(options_in(&task.spec).into()) } else { options }
}

/// Splits the labels of a task into those that a worker must have and the tenant, which may be empty.
pub(crate) fn split_labels(mut labels: BTreeMap<String, String>) -> (BTreeMap<String, String>, String) {
    labels.remove(TRACE_LABEL);
    let tenant = labels.remove(TENANT_LABEL).unwrap_or_default();
    (labels, tenant)
}

/// Returns the idempotency key of a task that is attached to a session, such as `s42`. The caller may append any text.
#[must_use]
pub fn attached_key(session: &str, random: u128) -> String {
    format!("{ATTACHED}{session}-{random:032x}")
}

/// Returns the session that a task with this idempotency key is attached to, if there is one. Such a key is
/// [`ATTACHED`], the session, and a random number of 32 hexadecimal digits. So different clients never use the same
/// one.
#[must_use]
pub fn attached_to(once_key: &str) -> Option<SessionId> {
    let (session, rest) = once_key.strip_prefix(ATTACHED)?.strip_prefix('s')?.split_once('-')?;
    let has_random_part = rest.len() >= 32 && rest.bytes().take(32).all(|byte| byte.is_ascii_hexdigit());
    session.parse().ok().filter(|_| has_random_part).map(SessionId)
}

/// Returns the dead task that a task with this kind and idempotency key replays. `None` if it is no replay.
#[must_use]
pub fn replayed_task(kind: &str, once_key: Option<&str>) -> Option<TaskId> {
    let number = once_key?.strip_prefix(kind)?.strip_prefix(REPLAY)?.strip_prefix('t')?;
    number.parse().ok().map(TaskId)
}

/// Returns the schedule that submits a task with this idempotency key at one of its dates, if there is one.
#[must_use]
pub fn schedule_of(once_key: &str) -> Option<&str> {
    let (name, date) = once_key.strip_prefix(SCHEDULE)?.rsplit_once('/')?;
    date.parse::<u64>().is_ok().then_some(name)
}

/// Returns the key that holds the checkpoint of a task.
#[must_use]
pub fn checkpoint_key(task: TaskId) -> String {
    format!("{CHECKPOINTS}{task}")
}

/// Returns the task whose checkpoint a key holds. `None` for any other key.
pub(crate) fn task_of_checkpoint(key: &str) -> Option<TaskId> {
    let task = TaskId(key.strip_prefix(CHECKPOINTS)?.strip_prefix('t')?.parse().ok()?);
    // The comparison rejects other spellings of the number, such as `t042`.
    (checkpoint_key(task) == key).then_some(task)
}

/// Returns the key that holds the output of a cancelled task.
#[must_use]
pub fn output_key(task: TaskId) -> String {
    format!("{OUTPUTS}{task}")
}

/// The label with the tenant of a task.
pub const TENANT_LABEL: &str = "tenure.tenant";

/// The label with the trace of a submission, as the header `traceparent` has it.
pub const TRACE_LABEL: &str = "tenure.trace";

/// The beginning of the idempotency keys of tasks that end with the session of their client.
pub const ATTACHED: &str = "while-";

/// The directory of the keys with the progress of tasks.
const PROGRESS: &str = "tenure.progress/";

const CHECKPOINTS: &str = "tenure.checkpoints/";

const OUTPUTS: &str = "tenure/output/";

/// The directories of all keys that belong to tasks.
pub(crate) const FOLDERS: [&str; 3] = [OUTPUTS, CHECKPOINTS, PROGRESS];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::definition::once_keys::{replay_key, schedule_key};
    use crate::types::{ClusterTime, UnixTime};

    #[test]
    fn a_detached_task_of_version_3_reaches_its_worker_without_the_session() {
        let key = attached_key("s7", 1);
        let mut spec = TaskSpec { once_key: Some(key.clone()), ..TaskSpec::new("a", "") };
        spec.needs.insert(TENANT_LABEL.into(), "acme".into());
        let task = LiveTask {
            id: TaskId(1),
            spec: spec.into(),
            options: Options { is_detached: true, ..Options::new() }.into(),
            attempts: 0,
            not_before: ClusterTime(0),
            assigned: None,
            failure_history: None,
        };
        let options = dispatched(&task).unpack_for("a", Some(key.as_str()));
        assert_eq!((options.tenant.as_deref(), options.attached_to), (Some("acme"), None));
    }

    #[test]
    fn the_once_key_of_a_replay_names_the_dead_task() {
        let key = replay_key("photos/resize", TaskId(42));
        assert_eq!(key, "photos/resize/replay/t42");
        assert_eq!(replayed_task("photos/resize", Some(&key)), Some(TaskId(42)));
        for (kind, key) in [("photos", Some(&*key)), ("a", Some("a/replay/t")), ("a", Some("img-42")), ("a", None)] {
            assert_eq!(replayed_task(kind, key), None, "{kind} {key:?}");
        }
    }

    #[test]
    fn keys_have_the_forms_that_old_data_has() {
        let task = TaskId(42);
        let keys = [checkpoint_key(task), output_key(task)];
        assert_eq!(keys, ["tenure.checkpoints/t42", "tenure/output/t42"]);
        let (attached, scheduled) = (attached_key("s7", 0xab), schedule_key("a/nightly", UnixTime(9)));
        assert_eq!(attached, "while-s7-000000000000000000000000000000ab");
        assert_eq!(scheduled, "schedule/a/nightly/9");
        assert_eq!((attached_to(&attached), schedule_of(&scheduled)), (Some(SessionId(7)), Some("a/nightly")));
    }
}
