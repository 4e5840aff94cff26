//! Displays schedules: in a list, in one line, and with all details.

use jiff::Timestamp;
use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::schedules;
use tenure_api::text::{listed, truncated};
use tenure_api::types::{Document, PageQuery, Schedule, Task};

use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint, or_dash};
use crate::shell::times;
use crate::tasks::past_tasks::{show_runs, with_runs};
use crate::tasks::shown_options::options_in_words;
use crate::tasks::states;

pub(super) async fn list(cluster: &Cluster, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let mut list = frame.output.list("schedules", COLUMNS);
    let mut pages = cluster.pages(schedules::LIST.rows(), PageQuery::default(), u32::MAX);
    while let Some(page) = pages.next().await? {
        list.page(&page.schedules, |schedule| &schedule.name, |schedule| cells(schedule, &frame.output));
    }
    list.end(json!({}));
    Ok(())
}

pub(super) fn show(schedule: &Document<Schedule>, frame: &CommandFrame) {
    let output = &frame.output;
    if output.is_json() {
        return output.json(schedule);
    }
    match schedule.next.first() {
        Some(next) => output.line(format!("{}  next: {next}", schedule.name)),
        None => output.line(format!("{}  paused", schedule.name)),
    }
}

pub(super) async fn show_details(cluster: &Cluster, schedule: &Document<Schedule>, output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => output.json(with_runs(cluster, schedule, output).await),
        Format::Name => output.line(&schedule.name),
        Format::Table | Format::Wide => {
            for (name, value) in details(schedule, output) {
                output.line(format!("{} {value}", output.paint(Paint::Dim, &format!("{name:<10}"))));
            }
            show_runs(cluster, &schedule.name, output).await;
        }
    }
}

/// Says that a schedule is removed, and which of its tasks will still run.
pub(super) fn note_removal(removed: &Schedule, output: &Output) {
    output.note(format!("{} is removed", removed.name));
    if let Some(tasks) = removed.waiting_tasks.as_ref().filter(|tasks| !tasks.is_empty()) {
        let count = tenure_api::text::counted(tasks.len() as u64, "waiting task");
        // The node lists the newest task first. Cancelling in this order matters, because the end of a task would start
        // the task that is queued behind it.
        output.note(format!("{count} will still run; to prevent that: tenure task cancel {}", tasks.join(" ")));
    }
    if removed.more_may_wait == Some(true) && removed.last_task.is_some() {
        output.note("more of its tasks may be waiting: see `tenure task ls --state waiting` and `tenure task cancel`");
    }
}

fn details(schedule: &Schedule, output: &Output) -> Vec<(&'static str, String)> {
    // `options_in_words` takes the tenant from a task, so it gets a placeholder with only that field.
    let task = Task { tenant: schedule.tenant.clone(), ..Task::default() };
    let files = |names: &[String]| (!names.is_empty()).then(|| listed(names));
    let all = [
        ("schedule", Some(schedule.name.clone())),
        ("dates", dates(schedule)),
        ("declared by", schedule.app.clone()),
        ("kind", Some(schedule.kind.clone())),
        ("command", schedule.command.clone()),
        ("sends", files(&schedule.send)),
        ("returns", files(&schedule.returned)),
        ("options", schedule.options.as_ref().map(|options| options_in_words(&task, options))),
        ("overlap", Some(schedule.overlap.to_string())),
        ("missed", Some(schedule.missed.to_string())),
        ("on failure", schedule.on_failure.as_ref().map(ToString::to_string)),
        ("crontab", schedule.crontab.clone().filter(|name| !name.is_empty())),
        ("next", next(schedule)),
        ("last due", schedule.last.clone()),
        ("last task", last_task(schedule, output)),
        ("succeeded", schedule.last_success.clone()),
        ("failed", last_failure(schedule)),
        ("last hook", last_hook(schedule)),
        ("skipped", Some(skipped(schedule))),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn cells(schedule: &Schedule, output: &Output) -> Vec<String> {
    let date = schedule.next.first().and_then(|date| date.parse().ok());
    let command_max = if output.format() == Format::Wide { usize::MAX } else { COMMAND_MAX };
    vec![
        schedule.name.clone(),
        or_dash(dates(schedule)),
        schedule.kind.clone(),
        or_dash(next(schedule)),
        or_dash(date.map(|date| times::rounded(times::between(Timestamp::now(), date)))),
        or_dash(last_task(schedule, output)),
        skipped(schedule),
        or_dash(schedule.command.as_ref().map(|command| truncated(command, command_max))),
    ]
}

pub(super) fn dates(schedule: &Schedule) -> Option<String> {
    let every = schedule.every_ms.map(|every| format!("every {}", times::exact(every)));
    let zone = schedule.zone.as_deref().unwrap_or_default();
    schedule.cron.as_ref().map(|cron| format!("{cron} {zone}")).or(every)
}

fn next(schedule: &Schedule) -> Option<String> {
    if schedule.is_paused { Some("paused".to_owned()) } else { schedule.next.first().cloned() }
}

/// Returns the last task with its state if that is known, such as `t42 failed`.
fn last_task(schedule: &Schedule, output: &Output) -> Option<String> {
    let state = schedule.last_task_state.as_ref().map(|state| format!(" {}", states::painted(state, output)));
    Some(format!("{}{}", schedule.last_task.as_ref()?, state.unwrap_or_default()))
}

/// Returns the date and the task of the last failure.
fn last_failure(schedule: &Schedule) -> Option<String> {
    let (date, task) = schedule.last_failure.as_ref().zip(schedule.last_failed_task.as_ref())?;
    Some(match schedule.failures_in_a_row {
        0 | 1 => format!("{date} ({task})"),
        count => format!("{date} ({task}), {count} in a row"),
    })
}

fn last_hook(schedule: &Schedule) -> Option<String> {
    let mut parts = vec![schedule.last_hook.clone()?];
    parts.extend(schedule.has_hook_failed.then(|| "the hook fails".to_owned()));
    parts.extend(
        (schedule.skipped_hooks > 0)
            .then(|| format!("{} skipped because the cluster was full", schedule.skipped_hooks)),
    );
    Some(parts.join(", "))
}

/// Returns the number of skipped runs with their reasons, such as `3 (2 overlap, 1 missed)`.
fn skipped(schedule: &Schedule) -> String {
    let by = schedule.skipped_by.unwrap_or_default();
    let counts = [(by.overlap, "overlap"), (by.missed, "missed"), (by.draining, "draining")];
    let reasons = counts.iter().filter(|(count, _)| *count > 0).map(|(count, reason)| format!("{count} {reason}"));
    match reasons.collect::<Vec<_>>().join(", ") {
        reasons if reasons.is_empty() => schedule.skipped.to_string(),
        reasons => format!("{} ({reasons})", schedule.skipped),
    }
}

const COLUMNS: &[&str] = &["SCHEDULE", "DATES", "KIND", "NEXT", "IN", "LAST TASK", "SKIPPED", "COMMAND"];

/// Maximum length of a command in the format `table`, in bytes.
const COMMAND_MAX: usize = 60;
