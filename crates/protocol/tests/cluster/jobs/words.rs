//! Requests about jobs and their responses, as scripts write them.

use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::{JobId, TaskId};
use tenure_state::{
    Answer, Delivery, JobAction, JobAnswer, JobQuery, JobRef, JobRetry, JobSetting, JobTask, JobView, MemberFilter,
    MemberRange, NewJob, Operation, Query, Refusal, RefusalCode, Refused, Resources, TaskDefinition, TaskSpec,
};

use super::calls::hook;
use crate::script::{Words, span};

/// Returns the request of a command. After its first word come a verb, the name of a job, and inputs or numbers.
pub fn request(words: &Words) -> CallWork {
    let job = JobRef::new(words.plain.get(2).copied().unwrap_or_default(), value(words, "id").map(JobId));
    let range = |filter| MemberRange::new(words.number("from", 1), 100, filter);
    let query = match words.plain[1] {
        "show" => JobQuery::Job(job),
        "wait" => JobQuery::Await(job),
        "members" => JobQuery::Members(job, range(MemberFilter::All)),
        "dead" => JobQuery::Members(job, range(MemberFilter::Dead)),
        "results" => JobQuery::AwaitMembers(job, range(MemberFilter::Ended)),
        _ => return CallWork::Write(Operation::Job(job, action(words))),
    };
    CallWork::Read(Query::Jobs(query), Consistency::Linearizable)
}

/// Returns a response as one line.
pub fn in_words(answer: &Answer) -> String {
    match answer {
        Answer::Jobs(JobAnswer::Job(job)) => job_in_words(job),
        Answer::Jobs(JobAnswer::Members(_, members)) => {
            let members = members.iter().map(|it| {
                let mark = if it.is_delivered { " delivered" } else { "" };
                format!("{}:{} {:?}{mark}", it.number, it.summary, it.task.state.stage())
            });
            format!("[{}]", Vec::from_iter(members).join(", "))
        }
        Answer::Jobs(JobAnswer::Retried(retried)) => match retried.next {
            Some(next) => format!("{} retried, more after {next}", retried.count),
            None => format!("{} retried", retried.count),
        },
        Answer::Refused(Refused::Coded(refusal)) => format!("refused: {}", refusal_in_words(refusal)),
        Answer::Refused(Refused::Conflict { .. }) => "refused".into(),
        Answer::Refused(why) => format!("refused: {why}"),
        Answer::Count(count) | Answer::Purged { count, .. } => format!("{count} changed"),
        Answer::Erased(erased) => format!("{} erased, {} kept", erased.count, erased.kept.len()),
        _ => "ok".into(),
    }
}

/// Parses words like `t1`.
pub fn task_ids(words: &[&str]) -> Vec<TaskId> {
    words.iter().map(|word| TaskId(word[1..].parse().expect("the id of a task"))).collect()
}

fn action(words: &Words) -> JobAction {
    let rest = words.plain.get(3..).unwrap_or_default();
    match words.plain[1] {
        "open" => {
            let mut new = NewJob::new();
            new.signature = words.named.get("signature").copied().unwrap_or_default().into();
            (new.settings, new.tasks, new.bytes) = (settings(words), value(words, "tasks"), words.number("bytes", 0));
            let after = words.named.get("after").or_else(|| words.named.get("after-any"));
            new.after = after.into_iter().flat_map(|names| names.split(',')).map(str::to_owned).collect();
            new.any_end = words.named.contains_key("after-any");
            JobAction::Open(Box::new(new))
        }
        "set" => JobAction::Configure(settings(words)),
        "unchain" => JobAction::Configure(vec![JobSetting::NoDependencies]),
        verb @ ("pause" | "resume") => JobAction::Configure(vec![JobSetting::Paused(verb == "pause")]),
        "add" => {
            let inputs = rest.iter().copied().chain(std::iter::repeat_n("", words.number("count", 0) as usize));
            let tasks = inputs.zip(kinds(words).cycle()).map(|(input, kind)| member(kind, input, words));
            JobAction::Add { first: words.number("first", 1), tasks: tasks.collect() }
        }
        "close" => JobAction::Close { total: words.number("total", 0) },
        "retry" => {
            let mut retry = JobRetry::new(kinds(words).map(str::to_owned).collect());
            (retry.with_lost, retry.after) = (words.named.contains_key("lost"), words.number("after", 0));
            let numbers = rest.iter().map(|word| word.parse::<u64>().expect("the number of a member"));
            retry.numbers = (!rest.is_empty()).then(|| numbers.collect());
            retry.resources = amounts(words).to_map();
            retry.changes.priority = words.named.get("priority").and_then(|text| text.parse().ok());
            JobAction::Retry(Box::new(retry))
        }
        "deliver" => JobAction::Deliver(task_ids(rest)),
        "cancel" => words.named.get("reason").map_or(JobAction::Cancel, |it| JobAction::CancelBecause((*it).into())),
        "remove" => JobAction::Remove,
        other => panic!("a job cannot {other}"),
    }
}

fn member(kind: &str, input: &str, words: &Words) -> JobTask {
    let text = |name: &str| words.named.get(name).map(|text| (*text).to_owned());
    let delivery = if words.named.get("run") == Some(&"once") { Delivery::AtMostOnce } else { Delivery::AtLeastOnce };
    let spec = TaskSpec { delivery, retries: 0, once_key: text("key"), ..TaskSpec::new(kind, input.to_owned()) };
    let mut task = TaskDefinition::from(spec);
    task.plan.limits.one_per = text("one-per");
    task.plan.limits.names.extend(text("limit"));
    task.options.resources = amounts(words);
    JobTask::new(task, input)
}

/// Returns the resources that a command names.
pub fn amounts(words: &Words) -> Resources {
    ["cpus", "memory", "gpus", "seats"].map(|name| (name, words.number(name, 0))).into_iter().collect()
}

fn kinds<'a>(words: &Words<'a>) -> std::str::Split<'a, char> {
    words.named.get("kind").copied().unwrap_or("quick").split(',')
}

/// Returns the settings that a command names. A limit that is not a number is cleared.
fn settings(words: &Words) -> Vec<JobSetting> {
    let settings = words.named.iter().filter_map(|(&name, &text)| match name {
        "max-running" => Some(JobSetting::MaxRunning(text.parse().ok())),
        "max-failures" => Some(JobSetting::MaxFailures(text.parse().ok())),
        "keep" => Some(JobSetting::Keep(Some(Duration::from_nanos(span(text))))),
        "priority" => text.parse().ok().map(JobSetting::Priority),
        "hook" => Some(hook()),
        _ => None,
    });
    settings.collect()
}

fn value(words: &Words, name: &str) -> Option<u64> {
    words.named.contains_key(name).then(|| words.number(name, 0))
}

fn job_in_words(job: &JobView) -> String {
    let stage = match (job.ended, job.is_closed) {
        (Some(_), _) => "ended",
        (None, true) => "closed",
        (None, false) => "open",
    };
    let all = job.counts;
    let counts = [all.pending, all.running, all.done, all.failed, all.cancelled, all.lost];
    let counts = counts.into_iter().zip(["pending", "running", "done", "failed", "cancelled", "lost"]);
    let mut parts = vec![stage.to_owned()];
    parts.extend(job.settings.is_paused.then(|| "paused".to_owned()));
    parts.extend(job.stop.map(|stop| format!("{stop:?}")));
    parts.extend(job.cancel_reason.iter().map(|reason| format!("because {reason}")));
    parts.extend(job.failed_dependency.iter().map(|name| format!("stopped by {name}")));
    parts.extend(job.waits_for.iter().map(|name| format!("waits for {name}")));
    parts.extend(counts.filter(|(count, _)| *count > 0).map(|(count, name)| format!("{count} {name}")));
    parts.extend(job.settings.max_running.map(|most| format!("at most {most}")));
    parts.extend(job.time_left().map(|left| format!("{:.0} s left", left.as_secs_f64())));
    parts.extend(job.hook_task.map(|task| format!("hook {task}")));
    parts.join(", ")
}

fn refusal_in_words(Refusal { code, number, quota, prefix, job, .. }: &Refusal) -> String {
    match *code {
        RefusalCode::JOB_REPLACED => "another job".into(),
        RefusalCode::JOB_SIGNATURE => "another signature".into(),
        RefusalCode::JOB_MEMBER_DIFFERS => format!("member {number} differs"),
        RefusalCode::JOB_TOTAL => format!("the total is {number}"),
        RefusalCode::JOB_GAP => format!("the next member is {number}"),
        RefusalCode::JOB_CANCELLED => "cancelled".into(),
        RefusalCode::JOB_QUOTA => format!("needs {} MiB", quota >> 20),
        RefusalCode::PREFIX_QUOTA => format!("{prefix} is full"),
        RefusalCode::NESTED_PREFIX => format!("overlaps {prefix}"),
        RefusalCode::JOB_BUSY => "busy".into(),
        RefusalCode::JOB_SETTING => "invalid setting".into(),
        RefusalCode::JOB_NAME => "invalid name".into(),
        RefusalCode::JOB_TASK => format!("invalid member {number}"),
        RefusalCode::JOB_KINDS => "other kinds".into(),
        RefusalCode::JOB_RETRY => format!("no retry of member {number}"),
        RefusalCode::UNKNOWN_JOB_DEPENDENCY => format!("no job {job}"),
        RefusalCode::FAILED_JOB_DEPENDENCY => format!("failed dependency {job}").trim_end().into(),
        RefusalCode::OTHER_JOB_DEPENDENCIES => "other dependencies".into(),
        other => format!("code {other}"),
    }
}
