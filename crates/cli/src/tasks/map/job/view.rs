//! Displays jobs: the list of all jobs, the description of one job, and a job's progress in a single line.
//!
//! `tenure job ls` calls `list`, and `tenure job get` calls `get`. A job from `tenure map` has one task for each line
//! of its input, so the messages also call a job's tasks its *lines*.
//!
//! The other commands for jobs report with `print` (one line), `confirm` (after a change) and `note_retry` (advice
//! after a job has stopped). `Output` prints to the terminal, whereas `JobOutputs` counts the files in which the
//! cluster stores the large outputs of a job's tasks.

use std::time::Duration;

use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::tasks::jobs::{self, JobTasksQuery};
use tenure_api::tasks::task;
use tenure_api::text::{counted, listed, quoted, truncated};
use tenure_api::types::{
    ExplainedTask, Job, JobDistribution, JobFailureGroup, JobFailures, JobOutputs, JobState, JobTasks, JobUsage,
    PageQuery, Task, TaskState,
};
use tenure_sdk::handler::exec::ExecPayload;
use tenure_state::Resources;

use super::handle::JobHandle;
use super::sent_files;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint, or_dash};
use crate::shell::times;
use crate::tasks::states;

pub(super) async fn list(frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let mut pages = cluster.pages(jobs::LIST.rows(), PageQuery::default(), u32::MAX);
    let mut current = pages.next().await?;
    let has_submitters = current.iter().flat_map(|page| &page.jobs).any(|job| job.submitter.is_some());
    let mut columns = vec!["JOB", "STATE", "DONE", "FAILED", "RUNNING", "RATE", "LEFT", "COMMAND"];
    columns.extend(has_submitters.then_some("SUBMITTER"));
    let mut list = output.list("jobs", &columns);
    while let Some(page) = current {
        let submitter = |job: &Job| Vec::from_iter(has_submitters.then(|| or_dash(job.submitter.as_ref())));
        list.page(&page.jobs, |job| &job.name, |job| [cells(job, output), submitter(job)].concat());
        current = pages.next().await?;
    }
    list.end(json!({}));
    Ok(())
}

pub(super) async fn get(name: &str, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let mut job = cluster.fetch(jobs::GET.document().at(name)).await?;
    let has_failures = job.failed + job.lost > 0;
    let failures = if has_failures { cluster.fetch(jobs::FAILURES.at(name)).await? } else { JobFailures::default() };
    let usage = cluster.fetch(jobs::USAGE.at(name)).await?;
    let outputs = cluster.poll(jobs::OUTPUTS.at(name), COUNT_WAIT).await?;
    let explained_task = if job.waiting > 0 { waiting_task(&job, &cluster).await } else { None };
    let command = sent_files::first_command(name, &cluster).await.unwrap_or_default();
    match output.format() {
        Format::Json | Format::Jsonl => {
            if let Some(fields) = job.json.as_object_mut() {
                fields.insert("failures".into(), json!(failures.groups));
                fields.insert("usage".into(), json!(usage));
                fields.insert("outputs".into(), json!(outputs));
                fields.insert("waiting_task".into(), json!(explained_task));
                fields.insert("send".into(), json!(command.shown_sent()));
                fields.insert("return".into(), json!(command.shown_returned()));
            }
            output.json(job);
        }
        Format::Name => output.line(name),
        Format::Table | Format::Wide => {
            describe(&job, &command, explained_task.as_ref(), &outputs, &usage, &failures, output)
        }
    }
    Ok(())
}

/// Chooses one waiting task of a job as an example, and returns the explanation of why it waits. It searches one page
/// of tasks that begins at the first unfinished task, and then tries the last task. The explanation is optional, so
/// errors are ignored.
async fn waiting_task(job: &Job, cluster: &Cluster) -> Option<ExplainedTask> {
    let first: Task = cluster.fetch(task::GET.at(job.first_unfinished.as_deref()?)).await.ok()?;
    for from in [first.number, Some(job.total)] {
        let query = JobTasksQuery { id: Some(job.id), from, brief: true, ..JobTasksQuery::default() };
        let page: JobTasks = cluster.call(jobs::TASKS, &job.name, &query).await.ok()?;
        // A task that has had an attempt is preferred, because it has an error to show.
        let chosen = page.tasks.iter().filter(|it| it.state == TaskState::Pending).min_by_key(|it| it.attempts == 0);
        if let Some(chosen) = chosen {
            return explain_if_waiting(&chosen.id, cluster).await;
        }
    }
    None
}

async fn explain_if_waiting(id: &str, cluster: &Cluster) -> Option<ExplainedTask> {
    let explained: ExplainedTask = cluster.fetch(task::EXPLAIN.at(id)).await.ok()?;
    (explained.explanation.state == TaskState::Pending).then_some(explained)
}

/// Prints the state and the progress of a job.
pub(super) fn print(job: &Job, output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => output.json(job),
        Format::Name => output.line(&job.name),
        Format::Table | Format::Wide => output.line(format!("{}  {}  {}", job.name, state(job, output), progress(job))),
    }
}

/// Confirms a change: with a note for people, and with the job for programs.
pub(super) fn confirm(job: &Job, note: &str, output: &Output) {
    if matches!(output.format(), Format::Table | Format::Wide) { output.note(note) } else { print(job, output) }
}

/// Tells the user why a job has stopped, and how to continue.
pub(super) async fn note_retry(job: &Job, handle: &JobHandle) {
    let output = &handle.output;
    if let Some(why) = job.message.as_ref().filter(|_| job.state != JobState::Done) {
        output.note(format!("the job has stopped: {why}"));
    }
    // A job with an owner holds the child tasks of a workflow's step, and these cannot be retried.
    if job.owner.is_some() {
        return;
    }
    if let Some(other) = job.failed_dependency.as_deref().filter(|other| job.waits_for.iter().any(|it| it == other)) {
        let (name, other) = (quoted(&job.name), quoted(other));
        output.note(format!("first use `tenure job retry {other}`, or `tenure job set {name} --clear after`"));
    }
    let usage = if job.failed > 0 { usage_if_out_of_memory(job, handle).await } else { None };
    retry_hints(job, usage.as_ref().and_then(more_memory)).for_each(|hint| output.note(hint));
}

/// Returns the usage of a job if a task has failed for lack of memory. The node reads many results for it. It only
/// improves a hint, so errors are ignored.
async fn usage_if_out_of_memory(job: &Job, handle: &JobHandle) -> Option<JobUsage> {
    let failures: JobFailures = handle.cluster.fetch(jobs::FAILURES.at(&job.name)).await.ok()?;
    if !failures.groups.iter().any(|group| group.example.contains("out of memory")) {
        return None;
    }
    handle.cluster.fetch(jobs::USAGE.at(&job.name)).await.ok()
}

/// Returns the memory to suggest for a retry, if a command has exceeded its limit: twice that limit. A retry gives the
/// same amount to all its tasks, so the suggestion is at least the largest amount that any of them requests.
fn more_memory(usage: &JobUsage) -> Option<u64> {
    let largest_requested = usage.largest_asked.get("memory").copied().unwrap_or(0);
    Some(usage.exceeded_limit?.saturating_mul(2).max(largest_requested).min(Resources::MAX_AMOUNT))
}

fn retry_hints(job: &Job, memory: Option<u64>) -> impl Iterator<Item = String> {
    let name = quoted(&job.name);
    let (flag, how) = match memory {
        Some(bytes) => (format!(" --memory {}", parse::memory_text(bytes)), ", with more memory"),
        None => (String::new(), ""),
    };
    let hints = [
        (
            job.failed + job.cancelled,
            format!("`tenure job retry {name}{flag}` runs the failed and the cancelled lines again{how}"),
        ),
        (
            job.lost,
            format!("`tenure job retry --lost {name}{flag}` includes the lost lines, although they may have run"),
        ),
    ];
    hints.into_iter().filter(|(count, _)| *count > 0).map(|(_, hint)| hint)
}

/// Returns the counts of a job, with its rate and the time left.
pub(super) fn progress(job: &Job) -> String {
    let mut parts = vec![format!("{} of {} done", job.done, size(job))];
    let counts = [
        (job.failed, "failed"),
        (job.lost, "lost"),
        (job.cancelled, "cancelled"),
        (job.running, "running"),
        (size(job).saturating_sub(job.total), "not uploaded"),
    ];
    parts.extend(counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")));
    parts.extend(is_waiting(job).then(|| format!("waits for {}", job.waits_for.join(" and "))));
    parts.extend(rate(job));
    parts.extend(job.left_ms.map(|left| format!("{} left", times::rounded(left))));
    parts.join(", ")
}

/// Returns the settings of a job in words.
pub(super) fn settings(job: &Job) -> String {
    let parts = [
        job.is_paused.then(|| "paused".to_owned()),
        job.priority.map(|priority| format!("priority {priority}")),
        job.max_running.map(|count| format!("{count} at a time")),
        job.max_failures.map(|count| format!("stops after {}", counted(count, "failure"))),
        Some(match &job.owner {
            Some(task) => format!("kept with {task}"),
            None => format!("kept for {}", times::exact(job.keep_ms)),
        }),
        job.on_failure.as_ref().map(|hook| format!("on failure: {hook}")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Prints everything that `tenure job get` shows to people. `first_command` is the command of the job's first task.
fn describe(
    job: &Job,
    first_command: &ExecPayload,
    explained_task: Option<&ExplainedTask>,
    outputs: &JobOutputs,
    usage: &JobUsage,
    failures: &JobFailures,
    output: &Output,
) {
    print(job, output);
    let files = |names: Vec<String>| (!names.is_empty()).then(|| format!("{} (first line)", listed(&names)));
    let facts = [
        ("command", Some(job.description.clone()).filter(|text| !text.is_empty())),
        ("sends", files(first_command.shown_sent())),
        ("returns", files(first_command.shown_returned())),
        ("owner", job.owner.as_ref().map(|task| format!("{task}; the tasks are the children of one of its steps"))),
        ("submitter", job.submitter.clone()),
        ("settings", Some(settings(job))),
        ("asks for", requested(job, usage)),
        ("outputs", outputs_at_risk(outputs)),
        ("created", job.created_at.clone()),
        ("stopped", job.message.clone()),
        ("ended", job.ended_at.clone()),
        ("expires", job.expires_at.clone()),
        ("last hook", job.last_hook.clone()),
    ];
    for (name, value) in facts.into_iter().filter_map(|(name, value)| Some((name, value?))) {
        output.line(format!("  {name:<11}{value}"));
    }
    if let Some(ExplainedTask { explanation, .. }) = explained_task {
        for reason in explanation.reasons.iter().chain(explanation.repeats.last()) {
            output.line(format!("  waiting    {}: {}", explanation.id, reason.text));
        }
    }
    print_usage(usage, output);
    if !failures.groups.is_empty() {
        let rows: Vec<_> = failures.groups.iter().map(|group| failure_cells(group, output)).collect();
        output.line("");
        output.table(&["TASKS", "STATE", "LINES", "FIRST", "ERROR"], &rows);
    }
    if failures.others > 0 {
        output.line(format!("and {} more", failures.others));
    }
}

/// Returns the largest amounts of resources that the tasks of a job request, if they request any.
fn requested(job: &Job, usage: &JobUsage) -> Option<String> {
    let amounts: Resources = usage.largest_asked.iter().map(|(name, amount)| (name, *amount)).collect();
    let sample = (usage.examined < job.total).then(|| format!(", in a sample of {}", counted(usage.examined, "task")));
    (!amounts.is_empty()).then(|| format!("up to {amounts} per task{}", sample.unwrap_or_default()))
}

/// Returns the numbers of outputs that are missing, are unavailable or have one copy, if there are any.
fn outputs_at_risk(outputs: &JobOutputs) -> Option<String> {
    let counts = [
        (outputs.missing, "missing"),
        (outputs.unknown, "unavailable while the store cannot be read"),
        (outputs.one_copy, "with one copy"),
    ];
    let parts = Vec::from_iter(
        counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")),
    );
    let sample =
        if outputs.is_sample { format!(" of the first {}", counted(outputs.examined, "task")) } else { String::new() };
    (!parts.is_empty()).then(|| format!("{}{sample}: {}", counted(outputs.files, "file"), parts.join(", ")))
}

fn print_usage(usage: &JobUsage, output: &Output) {
    let memory = |bytes: u64| Resources::amount_text("memory", bytes);
    let mut rows = Vec::from_iter(usage.cpu_ms.as_ref().map(|found| usage_cells("CPU time", found, times::rounded)));
    rows.extend(usage.peak_memory.as_ref().map(|found| usage_cells("peak memory, at least", found, memory)));
    if !rows.is_empty() {
        output.line("");
        output.table(&["USAGE", if usage.is_sample { "SAMPLE" } else { "COMMANDS" }, "MEDIAN", "90%", "MAX"], &rows);
    }
}

fn usage_cells(measure: &str, found: &JobDistribution, text: impl Fn(u64) -> String) -> Vec<String> {
    vec![measure.to_owned(), found.count.to_string(), text(found.median), text(found.p90), text(found.max)]
}

fn cells(job: &Job, output: &Output) -> Vec<String> {
    let command_max = if output.format() == Format::Wide { usize::MAX } else { COMMAND_MAX };
    vec![
        job.name.clone(),
        state(job, output),
        format!("{}/{}", job.done, size(job)),
        (job.failed + job.lost).to_string(),
        job.running.to_string(),
        or_dash(rate(job)),
        or_dash(job.left_ms.map(times::rounded)),
        truncated(&job.description, command_max),
    ]
}

fn failure_cells(group: &JobFailureGroup, output: &Output) -> Vec<String> {
    let mut numbers: Vec<String> = group.lines.iter().take(NUMBERS_MAX).map(u64::to_string).collect();
    if group.count > numbers.len() as u64 {
        numbers.push("...".to_owned());
    }
    let (state, error) = (states::painted(&group.state, output), or_dash(group.example.lines().next()));
    vec![group.count.to_string(), state, numbers.join(","), group.task.clone(), error]
}

fn state(job: &Job, output: &Output) -> String {
    if job.is_paused && matches!(job.state, JobState::Open | JobState::Running) {
        return output.paint(Paint::Odd, "paused");
    }
    if is_waiting(job) {
        return output.paint(Paint::Head, "waiting");
    }
    let paint = match job.state {
        JobState::Done => Paint::Good,
        JobState::Failed => Paint::Bad,
        JobState::Stopping | JobState::Cancelled => Paint::Odd,
        _ => Paint::Head,
    };
    output.paint(paint, job.state.as_str())
}

/// Returns true if a job waits for other jobs, and has not stopped.
fn is_waiting(job: &Job) -> bool {
    !job.waits_for.is_empty() && matches!(job.state, JobState::Open | JobState::Running)
}

/// Returns the number of tasks that a job will have, as far as it is known.
fn size(job: &Job) -> u64 {
    job.expected_tasks.unwrap_or(job.total)
}

/// Returns the rate of a running job, in a unit that suits it.
fn rate(job: &Job) -> Option<String> {
    Some(match job.per_second.filter(|_| !job.has_ended && !job.is_paused)? {
        rate if rate >= 10.0 => format!("{rate:.0}/s"),
        rate if rate >= 1.0 => format!("{rate:.1}/s"),
        rate if rate * 60.0 >= 1.0 => format!("{:.1}/min", rate * 60.0),
        rate => format!("{:.1}/h", rate * 3600.0),
    })
}

/// Time that a node takes at most to count the copies of outputs.
const COUNT_WAIT: Duration = Duration::from_secs(2);

/// Maximum length of a command in the list, in bytes, unless the format is `wide`.
const COMMAND_MAX: usize = 40;

/// Maximum number of lines that a group of failures names.
const NUMBERS_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_lines_get_the_command_that_runs_them() {
        let job = Job { name: "frames".into(), lost: 1, ..Job::default() };
        assert!(retry_hints(&job, None).collect::<String>().starts_with("`tenure job retry --lost frames`"));
    }

    #[test]
    fn a_retry_doubles_an_exceeded_limit_and_lowers_no_other() {
        let mut usage = JobUsage::default();
        usage.largest_asked.insert("memory".to_owned(), 8 << 30);
        let suggested = [None, Some(8 << 30), Some(1 << 30)].map(|limit| {
            usage.exceeded_limit = limit;
            more_memory(&usage)
        });
        assert_eq!(suggested, [None, Some(16 << 30), Some(8 << 30)]);
    }

    #[test]
    fn the_asked_amounts_say_if_they_are_those_of_a_sample() {
        let (job, mut usage) = (Job { total: 3, ..Job::default() }, JobUsage::default());
        assert_eq!(requested(&job, &usage), None);
        usage.largest_asked = [("memory".to_owned(), 8 << 30), ("gpus".to_owned(), 1)].into();
        usage.examined = 2;
        assert_eq!(requested(&job, &usage).unwrap(), "up to memory=8GiB gpus=1 per task, in a sample of 2 tasks");
        usage.examined = 3;
        assert_eq!(requested(&job, &usage).unwrap(), "up to memory=8GiB gpus=1 per task");
    }

    #[test]
    fn the_progress_has_the_counts_the_rate_and_the_time_left() {
        let job = Job { total: 90, done: 7, failed: 1, running: 2, ..Job::default() };
        assert_eq!(progress(&job), "7 of 90 done, 1 failed, 2 running");
        let job = Job { expected_tasks: Some(100), per_second: Some(0.5), left_ms: Some(184_000), ..job };
        assert_eq!(progress(&job), "7 of 100 done, 1 failed, 2 running, 10 not uploaded, 30.0/min, 3m4s left");
    }
}
