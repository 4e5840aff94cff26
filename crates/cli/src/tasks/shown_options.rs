//! The options of a task or a schedule, as the command line shows them.

use tenure_api::parse::{amount_text, memory_text};
use tenure_api::types::{Jitter, Task, TaskOptions};
use tenure_state::migration::attached_to;

use crate::shell::times;
use crate::tasks::options::shown_if_set;

/// Returns the options of a task on one line, without those that are not set.
pub(super) fn options_in_words(task: &Task, options: &TaskOptions) -> String {
    let TaskOptions { delivery, retries, backoff_ms, timeout_ms, priority, keep_ms, needs, limits, .. } = options;
    let mut words = vec![delivery.to_string()];
    if *retries > 0 {
        let retries = if *retries == u32::MAX { "without limit".to_owned() } else { retries.to_string() };
        words.extend([format!("retries {retries}"), format!("backoff {}", times::exact(*backoff_ms))]);
        words.extend(options.backoff_max_ms.map(|max_ms| format!("backoff max {}", times::exact(max_ms))));
        words.extend(options.jitter.iter().map(|jitter| format!("jitter {jitter}")));
    }
    words.extend((*timeout_ms > 0).then(|| format!("attempt timeout {}", times::exact(*timeout_ms))));
    words.extend(options.start_in_ms.map(|span_ms| format!("starts after {}", times::exact(span_ms))));
    words.extend(options.deadline_in_ms.map(|span_ms| format!("deadline {}", times::exact(span_ms))));
    words.extend((*priority != 0).then(|| format!("priority {priority}")));
    words.extend(options.module.iter().map(|module| format!("module {module}")));
    words.extend(needs.iter().map(|(label, value)| format!("needs {label}={value}")));
    words.extend(options.resources.iter().map(|(name, amount)| format!("asks for {}", amount_text(name, *amount))));
    words.extend(limits.iter().map(|name| format!("limit {name}")));
    words.extend(
        shown_if_set(options).into_iter().filter_map(|(_, phrase, value)| Some(format!("{phrase} {}", value?))),
    );
    words.extend(task.tenant.iter().map(|tenant| format!("tenant {tenant}")));
    words.extend(task.submitter.iter().map(|name| format!("submitted by {name}")));
    words.extend(task.on_failure.iter().map(|hook| format!("on failure {hook}")));
    words.extend(task.hook_for.iter().map(|dead| format!("hook for {dead}")));
    words.extend(task.attached_to.iter().map(|session| format!("ends with session {session}")));
    // The key of an attached task only names its session.
    let key = task.once_key.as_ref().filter(|key| task.is_detached || attached_to(key).is_none());
    words.extend(key.map(|key| format!("idempotency key {key}")));
    words.push(if task.job.is_some() {
        "kept with its job".into()
    } else {
        format!("keep {}", times::exact(*keep_ms))
    });
    words.join(", ")
}

/// Returns the command-line flag of each option, with the value that `options` has for it, or `None` if it is not set.
pub(super) fn as_flags(options: &TaskOptions) -> Vec<(&'static str, Option<String>)> {
    let listed = |values: Vec<String>| (!values.is_empty()).then(|| values.join(","));
    let mut resources = options.resources.clone();
    let [cpus, memory, gpus] = ["cpus", "memory", "gpus"].map(|name| resources.remove(name));
    let mut flags = vec![
        ("--keep", Some(times::exact(options.keep_ms))),
        ("--needs", listed(options.needs.iter().map(|(label, value)| format!("{label}={value}")).collect())),
        ("--cpus", cpus.map(|count| count.to_string())),
        ("--memory", memory.map(memory_text)),
        ("--gpus", gpus.map(|count| count.to_string())),
        ("--resource", listed(resources.iter().map(|(name, amount)| amount_text(name, *amount)).collect())),
        ("--retries", Some(options.retries.to_string())),
        ("--backoff", Some(times::exact(options.backoff_ms))),
        ("--backoff-max", options.backoff_max_ms.map(times::exact)),
        ("--jitter", Some(options.jitter.as_ref().unwrap_or(&Jitter::Quarter).to_string())),
        ("--attempt-timeout", (options.timeout_ms > 0).then(|| times::exact(options.timeout_ms))),
        ("--in", options.start_in_ms.map(times::exact)),
        ("--deadline", options.deadline_in_ms.map(times::exact)),
        ("--priority", Some(options.priority.to_string())),
        ("--limit", listed(options.limits.clone())),
    ];
    flags.extend(shown_if_set(options).into_iter().map(|(flag, _, value)| (flag, value)));
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_shown_as_the_user_wrote_them() {
        let mut options = TaskOptions::default();
        options.resources.extend([("memory".to_owned(), 1_500_u64 << 20), ("licence".to_owned(), 2)]);
        assert!(options_in_words(&Task::default(), &options).contains("asks for licence=2, asks for memory=1500MiB"));
        for (flag, value) in [("--memory", Some("1500MiB")), ("--resource", Some("licence=2")), ("--cpus", None)] {
            assert!(as_flags(&options).contains(&(flag, value.map(str::to_owned))), "{flag}");
        }
    }

    #[test]
    fn a_member_of_a_job_has_no_lifetime_of_its_own() {
        let task = Task { job: Some("frames".into()), ..Task::default() };
        assert!(options_in_words(&task, &TaskOptions::default()).ends_with(", kept with its job"));
    }
}
