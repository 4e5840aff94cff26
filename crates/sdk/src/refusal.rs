//! The messages for the codes with which the cluster rejects requests.
//!
//! A `Refusal` has a code and a few fields whose meaning depends on the code. For example, `number` may be a task id, a
//! count or a size, and `quota` is the quota that the request would need, in bytes.
//!
//! `in_words` builds the message from the code. Some refusals consist only of text, and `hint_for_full_task_share`
//! adds advice to those about a full quota. In the names of the codes, `PLANNED` refers to a task with a start time, a
//! deadline or dependencies, and `SURVIVOR` to a task with the option `survive_outage`.

use tenure_api::parse::memory_text;
use tenure_api::text::quoted;
use tenure_protocol::TaskId;
use tenure_state::bounds::{
    MAX_HEADER_BYTES, MAX_HEADER_NAME, MAX_HEADERS, MAX_PREFIX_QUOTAS, MAX_STEP_NAME, MAX_TREE_LEVELS, MAX_WAIT, QUOTAS,
};
use tenure_state::{Refusal, RefusalCode, Resources};

/// Returns the message for a rejection.
pub(crate) fn in_words(refusal @ Refusal { code, field, number, quota, method, prefix, .. }: &Refusal) -> String {
    match *code {
        RefusalCode::UNKNOWN_FIELD => {
            format!("the cluster does not know field {field} of the request; upgrade its nodes")
        }
        RefusalCode::PLANNED_SCHEDULE => {
            "the task of a schedule cannot have `after`, or a date as its start or deadline".into()
        }
        RefusalCode::NESTED_HOOK => "a hook cannot have a hook".into(),
        RefusalCode::UNREADABLE_HOOK => "the hook of the task cannot be decoded".into(),
        RefusalCode::PLANNED_HOOK => {
            "a hook cannot have an idempotency key, a start, a deadline, `after` or `attached_to`".into()
        }
        RefusalCode::PLANNED_UNDO => "an undo task cannot have a start, a deadline, `after` or limits".into(),
        RefusalCode::EXCLUSIVE_SURVIVOR => {
            "a task with `survive_outage` may run twice at a time, so it cannot have limits, `one_per` or at-most-once"
                .into()
        }
        RefusalCode::UNDONE_SURVIVOR => {
            "a task with `survive_outage` may outlast its attempt, so it can neither have nor be an undo task".into()
        }
        RefusalCode::SERIAL_SURVIVOR => {
            "a task with `survive_outage` may run twice at a time, so its schedule needs `--overlap parallel`".into()
        }
        RefusalCode::LONG_POLICY => "a time limit, a backoff and its maximum must be at most 30 days".into(),
        RefusalCode::MANY_DEFAULTS => "the cluster is full: the defaults of all workers may take 32 MiB".into(),
        RefusalCode::MANY_RESOURCES => format!("at most {} resources may have names of your own", Resources::MAX_NAMES),
        RefusalCode::RESOURCE_NAME => format!(
            "the name of a resource must have 1 to {} ASCII letters, digits or `-_./`, and the standard ones are spelled \
             `cpus`, `memory` and `gpus`",
            Resources::MAX_NAME
        ),
        RefusalCode::RESOURCE_AMOUNT => "the amount of a resource must be at most 2^48, which is 256TiB".into(),
        RefusalCode::LONG_OUTAGE => "`survive_outage` must be at most 24h".into(),
        RefusalCode::MANY_HEADERS => format!("a task has {number} headers, and {MAX_HEADERS} are allowed"),
        RefusalCode::HEADER_NAME => {
            format!("the name of a header must have 1 to {MAX_HEADER_NAME} bytes, not {number}")
        }
        RefusalCode::LARGE_HEADERS => {
            format!("the headers of a task have {number} bytes, and {MAX_HEADER_BYTES} are allowed")
        }
        RefusalCode::JOB_QUOTA if quota > QUOTAS.end() => "the job is too large for any quota; split it".into(),
        RefusalCode::JOB_QUOTA => {
            let mib = quota.div_ceil(1 << 20);
            format!(
                "the job needs a quota of at least {mib} MiB; remove other jobs, or ask an operator to run `tenure quota {mib}MiB`"
            )
        }
        RefusalCode::PREFIX_QUOTA => full_prefix_message(refusal),
        RefusalCode::PREFIX_SETTING => "a prefix cannot be empty, and its quota must be at most 1 TiB".into(),
        RefusalCode::MANY_PREFIXES => format!("at most {MAX_PREFIX_QUOTAS} prefixes can have a quota"),
        RefusalCode::KEY_OF_OTHER_WRITE => "the idempotency key was already used for a different request".into(),
        RefusalCode::KEY_OF_OTHER_WORK => {
            "two tasks of the batch have the same idempotency key, but another task type or input".into()
        }
        RefusalCode::UNKNOWN_LIMIT => format!(
            "there is no limit `{}`; set it first, as in `tenure limit set {} --at-once 1`",
            refusal.limit.escape_debug(),
            quoted(&refusal.limit)
        ),
        RefusalCode::RESULT_LOST => format!("the result of {} is lost", TaskId(*number)),
        RefusalCode::NESTED_PREFIX => {
            format!("`{}` has a quota, and one such prefix cannot begin with another", prefix.escape_debug())
        }
        RefusalCode::JOB_SETTING => {
            "a job's limits of running tasks and of failures must be at least 1, and its `keep` at most 30 days".into()
        }
        RefusalCode::JOB_NAME => "the name of a job cannot be empty or have control characters".into(),
        RefusalCode::JOB_TASK if *number == 0 => "a submitted task cannot name a job; add it to the job".into(),
        RefusalCode::JOB_TASK => {
            format!("task {number} of the job cannot have an idempotency key, `after` or `attached_to`")
        }
        RefusalCode::JOB_KINDS => {
            "a job can have at most 16 kinds of task, and its retry needs the permission to submit all of them".into()
        }
        RefusalCode::JOB_RETRY => {
            format!("task {number} of the job does not exist, or is lost and the retry does not include lost tasks")
        }
        RefusalCode::UNKNOWN_JOB_DEPENDENCY => {
            format!("there is no job `{}` to wait for; create it first", refusal.job.escape_debug())
        }
        RefusalCode::FAILED_JOB_DEPENDENCY if refusal.job.is_empty() => {
            "the job waits for a job that has not succeeded; retry that job first, or end the wait with \
             `tenure job set NAME --clear after`"
                .into()
        }
        RefusalCode::FAILED_JOB_DEPENDENCY => {
            format!("the job `{}` to wait for has ended without success; retry it first", refusal.job.escape_debug())
        }
        RefusalCode::MANY_JOB_DEPENDENCIES => {
            "a job can wait for at most 64 jobs, and at most 1024 jobs can wait for the same job".into()
        }
        RefusalCode::JOB_OWNED => {
            format!(
                "the job has the children of {}, and only that task changes it; cancel the task instead",
                TaskId(*number)
            )
        }
        RefusalCode::NOT_DEAD => {
            format!("{} cannot be replayed: it is not dead, or its record has expired", TaskId(*number))
        }
        RefusalCode::REPLAYED_FOREIGN => {
            format!("{} names a limit, a hook, a schedule or a job outside the prefix of the token", TaskId(*number))
        }
        RefusalCode::REPLAYED_CHILD => {
            format!(
                "a child of {} cannot be replayed, because its parent gets its outcome; replay the parent",
                TaskId(*number)
            )
        }
        RefusalCode::REPLAYED_EARLY => {
            format!("{} cannot be replayed until its children have stopped and its steps are undone", TaskId(*number))
        }
        RefusalCode::REPLAYED_STEP => {
            format!(
                "{0} has stored no step with this name; `tenure task steps {0}` lists those that it has",
                TaskId(*number)
            )
        }
        RefusalCode::REPLAYED_UNDONE => {
            format!(
                "{} had steps with undo tasks, so its replay runs all steps until all nodes are upgraded; name none",
                TaskId(*number)
            )
        }
        RefusalCode::REPLAYED_UNKEPT => format!(
            "a replay can keep only a finished step without an undo task, and {0} has none with this name; `tenure task \
             steps {0}` lists its steps",
            TaskId(*number)
        ),
        RefusalCode::REPLAYED_RIVAL => {
            format!("{} has the same key and has not finished; replay the task after that", TaskId(*number))
        }
        RefusalCode::REPLAYED_UNDECIDED => format!(
            "{0} has steps that were not undone and would run again with new idempotency keys; decide about them with \
             `tenure task replay {0}`",
            TaskId(*number)
        ),
        RefusalCode::REPLAYED_NEEDS => format!(
            "the task needs {0}, which has no result; replay {0} first, or submit the task without that dependency",
            TaskId(*number)
        ),
        RefusalCode::UNSTARTABLE => "a task that a signal starts needs a key, and cannot have dependencies".into(),
        RefusalCode::KEY_OF_OTHER_KIND => {
            format!("the key belongs to {}, which has another task type; cancel it if it is a mistake", TaskId(*number))
        }
        RefusalCode::CLAIMED_STEPS => {
            "only the cluster sets the options `has_steps`, `resumes`, `is_child`, `child_key`, `key_round`, \
             `undoes_step` and `replayed_schedule`"
                .into()
        }
        RefusalCode::STEP_NAME => {
            format!("the name of a step or a signal must have 1 to {MAX_STEP_NAME} bytes, and no control characters")
        }
        RefusalCode::STEP_AFTER_UNDO => {
            "no step can follow an undo task that belongs to the attempt; give the undo task to a step".into()
        }
        RefusalCode::LONG_WAIT => {
            format!("a sleep or the wait for a signal can last at most {} days", MAX_WAIT.as_secs() / 86_400)
        }
        RefusalCode::WAITING_ONCE => {
            "a task that runs at most once cannot sleep, get signals or have children, because a wait ends its attempt"
                .into()
        }
        RefusalCode::DEEP_TREE => format!("a task and its descendants can have at most {MAX_TREE_LEVELS} levels"),
        RefusalCode::KEY_OF_OTHER_METHOD => {
            format!("the idempotency key belongs to the method `{method}` of this actor; give each method its own key")
        }
        code => format!("the cluster has refused with the code {code}, which needs a later release of this client"),
    }
}

/// Returns the hint for a submission that was rejected because the records of tasks fill their share of the quota.
/// Returns `None` for any other refusal.
///
/// The message of this refusal is stored in the replicated state and cannot change, so the hint explains it. The hint
/// depends on whether the message says how many of the tasks have ended. That number leaves out the members of jobs, so
/// the other hint suggests removing jobs.
pub(crate) fn hint_for_full_task_share(message: &str) -> Option<String> {
    if message.starts_with("the cluster is full: finished tasks cannot leave memory") {
        let hint = "if the archive has used up its budget, remove results with `tenure task purge --ended --all`, or add \
                    disk space; the logs of the voters say how much they need";
        return Some(hint.into());
    }
    let usage = message.strip_prefix("the cluster is full: tasks and the once keys of counters take ")?;
    let raise = "ask an operator to raise the quota with `tenure quota SIZE`";
    Some(if usage.contains(" of the tasks have ended") {
        format!(
            "finished tasks fill the quota, because their records count until their retention period ends; remove \
             them with `tenure task purge --ended --all`, submit tasks with a shorter `--keep`, or {raise}"
        )
    } else {
        format!(
            "the results of jobs, unfinished tasks or the idempotency keys of counters fill the quota; remove \
             finished jobs with `tenure job rm` or waiting tasks with `tenure task purge`, wait up to an hour for \
             those keys to expire, or {raise}"
        )
    })
}

/// Returns the message for a request beyond the quota of a prefix. Clients wait for free quota if a message says "the
/// cluster is full" (see `migration::remedies`), so a request that can never fit gets another message.
fn full_prefix_message(Refusal { prefix, prefix_quota, quota, number, .. }: &Refusal) -> String {
    let limit = format!("the prefix `{}`, whose quota is {}", prefix.escape_debug(), memory_text(*prefix_quota));
    let raise =
        format!("ask an operator to run `tenure quota --prefix {} {}MiB`", quoted(prefix), quota.div_ceil(1 << 20));
    // If `number` exceeds the whole quota of the prefix, removing other data cannot help.
    if number > prefix_quota {
        format!("the request is too large for {limit}; split it, or {raise}")
    } else {
        format!(
            "the cluster is full for {limit}; remove its jobs, keys or other data, remove its finished tasks with \
             `tenure task purge --ended`, keep its tasks for less time, or {raise}"
        )
    }
}
