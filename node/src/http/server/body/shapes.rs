//! The limits on the lists and maps in the body of each request. A handler checks them with `body::counted` before it
//! parses the body. A test fails if a list in the OpenAPI description has no limit here.
//!
//! Each constant names the JSON fields of a request that contain a list or a map. `Count::new` takes the greatest
//! number of entries, their description for the error message, and the error code. `together` also limits the sum over
//! all such lists of one request. `Plain` stands for a value from which the request's type parses no list or map.

use tenure_api::diagnostic::Code::{Invalid, TooLarge, Usage};
use tenure_api::types::{JobSetting, ScheduleSetting};
use tenure_state::bounds::{
    MAX_ACCESS_RULES, MAX_ACTOR_STEPS, MAX_AFTER, MAX_BATCH, MAX_EFFECTS, MAX_HEADERS, MAX_KINDS, MAX_LABELS,
    MAX_LOSERS, MAX_SHARDS, MAX_SOURCES, MAX_STEPS, MAX_TASK_LIMITS, MAX_TASK_STEPS, MAX_TREE_STEPS,
};
use tenure_state::{NewJob, Resources, Upload};

use super::shape::Count;
use super::shape::Shape::{self, List, Map, Object, Plain, Refused};

/// Maximum number of tasks in one request.
pub(crate) const TASKS_MAX: usize = 1_000;

/// Maximum number of resources of one task or worker: the custom resources, plus `cpus`, `memory` and `gpus`.
pub(crate) const RESOURCES_MAX: usize = Resources::MAX_NAMES + 3;

pub(crate) const TASK: Shape = Object(&task_fields(HOOK));

pub(crate) const BATCH: Shape = Object(&[("tasks", TASKS)]);

pub(crate) const TASK_IDS: Shape = Object(&[("tasks", IDS)]);

pub(crate) const UPLOADS: Shape =
    Object(&[("uploads", List(Count::new(Upload::MAX_PER_REQUEST, "uploads", TooLarge), &Plain))]);

pub(crate) const DEAD_TASKS: Shape = Object(&[
    ("tasks", IDS),
    ("resources", RESOURCES),
    ("changes", CHANGES),
    ("keep_steps", List(Count::new(MAX_TASK_STEPS as usize, "steps to keep", Invalid), &Plain)),
    ("repeat_steps", List(Count::new(MAX_TASK_STEPS as usize, "steps to repeat", Invalid), &Plain)),
]);

pub(crate) const SCHEDULE: Shape = Object(&[("task", TASK), ("on_failure", HOOK)]);

pub(crate) const SCHEDULE_CHANGE: Shape = Object(&[
    ("set", Object(&[("options", CHANGES), ("resources", RESOURCES), ("limits", LIMITS), ("on_failure", HOOK)])),
    ("clear", List(Count::new(ScheduleSetting::WORDS.len(), "settings", Invalid), &Plain)),
]);

pub(crate) const TRANSACTION: Shape = Object(&[
    ("when", List(Count::new(MAX_STEPS, "conditions", TooLarge), &Plain)),
    ("then", BRANCH),
    ("or_else", BRANCH),
]);

pub(crate) const TREE_TRANSACTION: Shape =
    Object(&[("steps", List(Count::new(MAX_TREE_STEPS, "steps", TooLarge), &WITH_ACCESS))]);

pub(crate) const IMPORT: Shape = Object(&[("keys", List(Count::new(MAX_TREE_STEPS, "keys", TooLarge), &WITH_ACCESS))]);

pub(crate) const WORKER: Shape = Object(&[
    ("kinds", List(Count::new(MAX_KINDS, "kinds of task", Invalid), &Plain)),
    ("labels", Map(Count::new(MAX_LABELS, "labels for one worker", TooLarge))),
    ("defaults", Map(Count::new(MAX_KINDS, "kinds with defaults", Invalid))),
    ("modules", Map(Count::new(MAX_KINDS, "kinds with modules", Invalid))),
    ("safeguards", Map(Count::new(MAX_KINDS, "kinds with safeguards", Invalid))),
    ("resources", RESOURCES),
    ("gpu_ids", GPU_IDS),
    ("resume", Object(&[("held", HELD_ATTEMPTS)])),
]);

/// A poll or a heartbeat of a worker.
pub(crate) const HELD: Shape = Object(&[
    ("held", ATTEMPTS),
    ("waiting", ATTEMPTS),
    ("parents", ATTEMPTS),
    ("stopping", ATTEMPTS),
    ("progress", ATTEMPTS),
]);

pub(crate) const RESULTS: Shape = Object(&[("results", List(Count::new(TASKS_MAX, "results", TooLarge), &Plain))]);

pub(crate) const UNDO: Shape = Object(&[("task", TASK), ("headers", HEADERS), ("resources", RESOURCES)]);

pub(crate) const SUSPENSION: Shape = Object(&[
    ("also", List(Count::new(MAX_TASK_STEPS as usize, "steps to wait for", Invalid), &Plain)),
    ("restart", Object(&[("headers", HEADERS)])),
]);

pub(crate) const STEP_WAIT: Shape = Object(&[("of", List(Count::new(MAX_SOURCES, "names in `of`", Invalid), &Plain))]);

pub(crate) const STEP_WIN: Shape =
    Object(&[("losers", List(Count::new(MAX_LOSERS, "names in `losers`", Invalid), &Plain))]);

pub(crate) const WITH_TASK: Shape = Object(&[("task", TASK)]);

pub(crate) const STEP_OUTCOME: Shape =
    Object(&[("effects", List(Count::new(MAX_EFFECTS, "effects", TooLarge), &Plain))]);

pub(crate) const STEP_CHILDREN: Shape = Object(&[("tasks", TASKS), ("undo", TASK)]);

pub(crate) const JOB: Shape = Object(&[
    ("settings", JOB_SETTINGS),
    ("after", List(Count::new(NewJob::MAX_AFTER, "jobs to wait for", Invalid), &Plain)),
]);

pub(crate) const JOB_CHANGE: Shape =
    Object(&[("set", JOB_SETTINGS), ("clear", List(Count::new(JobSetting::WORDS.len(), "settings", Invalid), &Plain))]);

pub(crate) const JOB_TASKS: Shape =
    Object(&[("tasks", TASKS), ("lines", List(Count::new(TASKS_MAX, "lines", Invalid), &Plain))]);

pub(crate) const JOB_RETRY: Shape = Object(&[
    ("numbers", List(Count::new(TASKS_MAX, "numbers", Invalid), &Plain)),
    ("send", List(Count::new(Upload::MAX_PER_TASK, "uploads", TooLarge), &Plain)),
    ("tasks", IDS),
    ("resources", RESOURCES),
    ("changes", CHANGES),
]);

pub(crate) const FENCES: Shape =
    Object(&[("fences", List(Count::new(MAX_SHARDS as usize, "fences", Invalid), &Plain))]);

pub(crate) const DEAD_LETTERS: Shape = Object(&[("ids", List(Count::new(MAX_ACTOR_STEPS, "ids", Invalid), &Plain))]);

/// The request to bootstrap a cluster without some addresses of the join list.
pub(crate) const FOUNDING: Shape =
    Object(&[("without", List(Count::new(ADDRESSES_MAX, "addresses", Invalid), &Plain))]);

const fn task_fields(hook: Shape) -> [(&'static str, Shape); 6] {
    [
        ("needs", Map(Count::new(MAX_LABELS, "labels for one task", TooLarge))),
        ("resources", RESOURCES),
        ("headers", HEADERS),
        ("after", List(Count::new(MAX_AFTER, "tasks to wait for", Invalid).together(MAX_BATCH), &Plain)),
        ("limits", LIMITS),
        ("on_failure", hook),
    ]
}

const HOOK: Shape = Object(&task_fields(Refused("a hook cannot have a hook")));

const TASKS: Shape = List(Count::new(TASKS_MAX, "tasks in one batch", Invalid), &TASK);

const IDS: Shape = List(Count::new(TASKS_MAX, "tasks", Usage), &Plain);

const LIMITS: Shape = List(Count::new(MAX_TASK_LIMITS, "limits for one task", TooLarge), &Plain);

const HEADERS: Shape = Map(Count::new(MAX_HEADERS, "headers for one task", Invalid));

/// A request may remove all labels and headers, and add as many.
const CHANGES: Shape = Object(&[
    ("needs", Map(Count::new(2 * MAX_LABELS, "changed labels", TooLarge))),
    ("headers", Map(Count::new(2 * MAX_HEADERS, "changed headers", Invalid))),
]);

const JOB_SETTINGS: Shape = Object(&[("on_failure", HOOK)]);

const BRANCH: Shape = List(Count::new(MAX_STEPS, "steps in one branch", TooLarge), &Plain);

/// A key of the tree, or a change of one, with its access control list.
const WITH_ACCESS: Shape =
    Object(&[("access", List(Count::new(MAX_ACCESS_RULES, "rules of access", TooLarge).together(RULES_MAX), &Plain))]);

const ATTEMPTS: Shape = List(Count::new(ATTEMPTS_MAX, "attempts", Invalid), &Plain);

const HELD_ATTEMPTS: Shape = List(Count::new(ATTEMPTS_MAX, "attempts", Invalid), &Object(&[("gpu_ids", GPU_IDS)]));

const RESOURCES: Shape = Map(Count::new(RESOURCES_MAX, "resources", Invalid));

const GPU_IDS: Shape = List(Count::new(GPUS_MAX, "GPU ids", Invalid).together(ATTEMPTS_MAX), &Plain);

/// Maximum number of GPU ids in one list.
const GPUS_MAX: usize = 1_024;

/// Maximum number of rules in one request. More do not fit into a command.
const RULES_MAX: usize = 32_768;

/// Maximum number of attempts that a worker names. It may have more than its slots while some of them end.
const ATTEMPTS_MAX: usize = 16_384;

/// Maximum number of addresses, as in a join list.
const ADDRESSES_MAX: usize = 64;
