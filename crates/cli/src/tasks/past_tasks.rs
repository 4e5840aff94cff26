//! The task history at the command line: `tenure task history`, an expired task, and the last runs of a schedule.
//!
//! The record of a finished task expires, but its summary stays in the history. Each node has its own copy of the
//! history, which may have *gaps*: periods whose tasks it lacks. The functions here name these gaps, so that a missing
//! task is not mistaken for a task that never ran.

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::tasks::history::{self, HistoryGap, PastTask, TaskHistory, TaskHistoryQuery};
use tenure_api::text::truncated;
use tenure_api::types::{Document, Schedule, TaskState};
use tenure_protocol::{TaskId, UnixTime};

use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint, or_dash};
use crate::shell::times;
use crate::tasks::options::headings;
use crate::tasks::states;
use crate::tasks::task_list::command_cell;
use crate::tasks::task_list::origin::{self, OriginArgs};
use crate::tasks::task_name::TaskName;

/// Conditions for ended tasks.
#[derive(Debug, clap::Args)]
pub struct HistorySearchArgs {
    /// Only tasks that were submitted with this idempotency key, and their replays
    #[arg(long, value_parser = parse::name, visible_alias = "idempotency-key", help_heading = headings::FILTERS)]
    key: Option<String>,
    #[command(flatten)]
    origin: OriginArgs,
    /// Only tasks with this string in the first 256 bytes of their command or input
    #[arg(long, value_name = "TEXT", visible_alias = "input", help_heading = headings::FILTERS)]
    command: Option<String>,
    /// Only tasks of this type
    #[arg(long, visible_alias = "type", help_heading = headings::FILTERS)]
    kind: Option<String>,
    /// Only tasks in one of these states: done, failed, cancelled, lost
    #[arg(long, value_delimiter = ',', value_parser = states::parse, value_name = "STATE[,STATE]")]
    #[arg(help_heading = headings::FILTERS)]
    state: Vec<TaskState>,
    /// Only tasks that finished since this time: 12h, 22:00, yesterday or "2026-12-24 02:00"
    #[arg(long, value_parser = parse::past, value_name = "WHEN", help_heading = headings::FILTERS)]
    since: Option<UnixTime>,
    /// Only tasks that finished before this time
    #[arg(long, value_parser = parse::past, value_name = "WHEN", help_heading = headings::FILTERS)]
    until: Option<UnixTime>,
    /// Continue an earlier listing at the position that it printed
    #[arg(long, value_name = "POSITION", help_heading = headings::PAGING)]
    before: Option<u64>,
    /// Maximum number of tasks to list
    #[arg(long, default_value_t = 100, help_heading = headings::PAGING)]
    limit: u32,
}

/// The coverage of a search of the history: the node that responded, the gaps in its history, and the next page.
#[derive(Default)]
struct Coverage {
    node: String,
    gaps: Vec<HistoryGap>,
    next: Option<String>,
}

pub(super) async fn list(search: HistorySearchArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output, limit) = (frame.cluster()?, &frame.output, search.limit);
    let is_wide = output.format() == Format::Wide;
    let further: &[&str] = if is_wide { &["WORKER", "INPUT", "KEY"] } else { &["COMMAND"] };
    let columns = [COLUMNS, further].concat();
    let mut list = output.list("tasks", &columns);
    let cells = |task: &Document<PastTask>| {
        let mut cells = Vec::from(row(task, output));
        cells.extend(is_wide.then(|| or_dash(task.worker.as_ref())));
        cells.push(command_cell(task.input.as_deref(), output));
        cells.extend(is_wide.then(|| or_dash(task.key.as_ref())));
        cells
    };
    let mut is_key_missing = search.key.is_some();
    let print = |tasks: Vec<Document<PastTask>>| {
        is_key_missing &= tasks.is_empty();
        list.page(&tasks, |task| &task.id, cells);
    };
    let coverage = read(&cluster, search.into_query(&cluster).await?, limit, print).await?;
    list.end(json!({ "node": coverage.node, "gaps": coverage.gaps, "next": coverage.next }));
    if output.format() != Format::Json {
        coverage.gaps_in_words().for_each(|gap| output.warning(&gap));
    }
    if is_key_missing && matches!(output.format(), Format::Table | Format::Wide) {
        output.note("hint: --key needs the whole key; --input TEXT searches the inputs, and -o wide shows the keys");
    }
    if let (Some(next), Format::Table | Format::Wide) = (coverage.next, output.format()) {
        output.note(format!("more: repeat the command with --before {next}"));
    }
    Ok(())
}

/// Shows a task that has no record. Returns the error `missing` if the history lacks the task, too.
pub(super) async fn show_expired(
    cluster: &Cluster,
    id: TaskId,
    missing: Diagnostic,
    output: &Output,
) -> Result<(), Diagnostic> {
    // Replace the node's hint, which recommends the very command that is running.
    let missing = missing.hint("it was never recorded, or its record has expired");
    let (query, mut found) = (TaskHistoryQuery { task: Some(id), ..TaskHistoryQuery::default() }, Vec::new());
    let coverage = match read(cluster, query, 1, |tasks| found.extend(tasks)).await {
        Ok(coverage) => coverage,
        Err(error) => return Err(missing.cause(unreadable(&error))),
    };
    let Some(mut task) = found.pop() else {
        return Err(coverage.gaps_in_words().take(GAPS_MAX).fold(missing, |missing, gap| missing.cause(gap)));
    };
    match output.format() {
        Format::Json | Format::Jsonl => {
            task.json["is_final"] = true.into();
            task.json["is_expired"] = true.into();
            output.json(&task.json);
        }
        Format::Name => output.line(&task.id),
        Format::Table | Format::Wide => describe(&task, output),
    }
    Ok(())
}

/// Returns true if the history has the task with this id, and false if it does not or cannot be read.
pub(super) async fn is_in_history(cluster: &Cluster, id: &str) -> bool {
    let Ok(id) = parse::task(id) else { return false };
    let (query, mut is_found) = (TaskHistoryQuery { task: Some(id), ..TaskHistoryQuery::default() }, false);
    let is_read = read(cluster, query, 1, |tasks| is_found |= !tasks.is_empty()).await.is_ok();
    is_read && is_found
}

/// Returns the tasks of all jobs with this name, and warns of each gap that may hide further ones.
pub(super) async fn of_job(cluster: &Cluster, job: &str, output: &Output) -> Result<BTreeSet<TaskId>, Diagnostic> {
    let query = TaskHistoryQuery { job: Some(job.to_owned()), ..TaskHistoryQuery::default() };
    let mut ids = BTreeSet::new();
    let take = |tasks: Vec<Document<PastTask>>| ids.extend(tasks.iter().flat_map(|task| parse::task(&task.id)));
    let coverage = read(cluster, query, u32::MAX, take).await?;
    coverage.gaps_in_words().for_each(|gap| output.warning(&format!("earlier tasks may be missed, because {gap}")));
    Ok(ids)
}

/// Prints the last runs below the description of a schedule.
pub(super) async fn show_runs(cluster: &Cluster, schedule: &str, output: &Output) {
    let Some((runs, coverage)) = last_runs(cluster, schedule, output).await else { return };
    if !runs.is_empty() {
        let cells = |run: &Document<PastTask>| {
            let [id, _, _, state, ended, duration, exit, error] = row(run, output);
            vec![id, state, ended, duration, exit, error]
        };
        output.line("");
        output.table(RUN_COLUMNS, &Vec::from_iter(runs.iter().map(cells)));
    }
    coverage.gaps_in_words().take(GAPS_MAX).for_each(|gap| output.note(gap));
}

/// Returns the JSON of a schedule, with its last runs and the gaps in the task history that may hide further runs.
pub(super) async fn with_runs(cluster: &Cluster, schedule: &Document<Schedule>, output: &Output) -> Value {
    let mut json = schedule.json.clone();
    if let Some((runs, coverage)) = last_runs(cluster, &schedule.name, output).await
        && let Some(fields) = json.as_object_mut()
    {
        fields.insert("runs".into(), json!(runs));
        fields.insert("gaps".into(), json!(coverage.gaps));
    }
    json
}

/// Reads the last runs of a schedule. Its description is useful without them, so a failure is only noted.
async fn last_runs(cluster: &Cluster, schedule: &str, output: &Output) -> Option<(Vec<Document<PastTask>>, Coverage)> {
    let query = TaskHistoryQuery { schedule: Some(schedule.to_owned()), ..TaskHistoryQuery::default() };
    let mut runs = Vec::new();
    let coverage = read(cluster, query, RUNS, |tasks| runs.extend(tasks)).await;
    Some((runs, coverage.inspect_err(|error| output.note(unreadable(error))).ok()?))
}

/// Searches the history for at most `limit` tasks, and passes the tasks of each page to `take`.
async fn read(
    cluster: &Cluster,
    query: TaskHistoryQuery,
    limit: u32,
    mut take: impl FnMut(Vec<Document<PastTask>>),
) -> Result<Coverage, Diagnostic> {
    let (mut pages, mut coverage) = (cluster.pages(history::LIST.rows(), query, limit), Coverage::default());
    while let Some(TaskHistory { node, tasks, mut gaps, next, .. }) = pages.next().await? {
        take(tasks);
        gaps.retain(|gap| !coverage.gaps.contains(gap));
        coverage.gaps.append(&mut gaps);
        (coverage.node, coverage.next) = (node, next);
    }
    Ok(coverage)
}

impl HistorySearchArgs {
    async fn into_query(self, cluster: &Cluster) -> Result<TaskHistoryQuery, Diagnostic> {
        let Self {
            key, origin: OriginArgs { job, schedule, parent }, command, kind, state, since, until, before, ..
        } = self;
        let parent = TaskName::optional_id(parent.as_ref(), cluster).await?;
        let state = (!state.is_empty()).then(|| Vec::from_iter(state.iter().map(states::word)).join(","));
        let (since, until) = (since.and_then(parse::date_text), until.and_then(parse::date_text));
        let rest = TaskHistoryQuery::default();
        Ok(TaskHistoryQuery { key, job, schedule, parent, command, kind, state, since, until, after: before, ..rest })
    }
}

impl Coverage {
    fn gaps_in_words(&self) -> impl Iterator<Item = String> {
        self.gaps.iter().map(|gap| format!("the history of {} has {}", self.node, gap_in_words(gap)))
    }
}

/// Returns the period and the cause of a gap.
pub(super) fn gap_in_words(gap: &HistoryGap) -> String {
    let period = match (gap.from.as_deref().map(local), gap.until.as_deref().map(local)) {
        (Some(from), Some(until)) => format!(" from {from} to {until}"),
        (None, Some(until)) => format!(" before {until}"),
        (_, None) => String::new(),
    };
    format!("a gap{period}: {}", gap.text)
}

fn describe(task: &PastTask, output: &Output) {
    output.line(format!("{}  {}  {}", task.id, task.kind, states::painted(&task.state, output)));
    let started = format!("{}#{} started on {}", task.id, task.attempts, or_dash(task.worker.as_ref()));
    let after = task.duration_ms.map(|ms| format!(" (after {})", times::rounded(ms))).unwrap_or_default();
    let lines = [
        task.submitted_at.as_ref().map(|date| format!("{date}  submitted")),
        task.started_at.as_ref().map(|date| format!("{date}  {started}")),
        task.ended_at.as_ref().map(|date| format!("{date}  {}{after}", task.state)),
        task.message.clone(),
        origin_of(task)
            .map(|origin| format!("it is {} {origin}", if task.parent.is_some() { "a" } else { "from the" })),
        task.key.as_ref().map(|key| format!("its idempotency key is {key}")),
        Some("its record has expired; the history does not store results".to_owned()),
    ];
    lines.iter().flatten().for_each(|line| output.line(format!("  {line}")));
    for (title, text) in [("beginning of the input", &task.input), ("end of the error", &task.error)] {
        if let Some(text) = text {
            output.line(output.paint(Paint::Dim, title));
            text.lines().for_each(|line| output.line(line.replace('\t', "    ")));
        }
    }
}

fn row(task: &PastTask, output: &Output) -> [String; COLUMNS.len()] {
    [
        task.id.clone(),
        task.kind.clone(),
        or_dash(origin_of(task)),
        states::painted(&task.state, output),
        or_dash(task.ended_at.as_deref().map(local)),
        or_dash(task.duration_ms.map(times::rounded)),
        or_dash(task.exit_code),
        or_dash(error_cell(task)),
    ]
}

fn origin_of(task: &PastTask) -> Option<String> {
    origin::text(task.parent.as_deref(), task.job.as_deref().zip(task.number), task.line, task.schedule.as_deref())
}

/// Returns the end of stderr for a command that has exited. Otherwise returns the task's message, which says more in a
/// case such as a timeout.
fn error_cell(task: &PastTask) -> Option<String> {
    let Some(line) = task.exit_code.and(task.error.as_deref()).and_then(|error| error.lines().next_back()) else {
        return Some(truncated(task.message.as_deref()?.lines().next()?, ERROR_MAX));
    };
    let start = line.ceil_char_boundary(line.len().saturating_sub(ERROR_MAX));
    Some(if start == 0 { line.to_owned() } else { format!("...{}", &line[start..]) })
}

/// Returns a date in the time zone of this machine, in which the flags are read, too.
fn local(date: &str) -> String {
    let here =
        |date: Timestamp| date.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%dT%H:%M:%S%:z").to_string();
    date.parse().map_or_else(|_| date.to_owned(), here)
}

fn unreadable(error: &Diagnostic) -> String {
    format!("the task history cannot be read: {}", error.message)
}

/// The columns with which the list begins in each format.
const COLUMNS: &[&str] = &["TASK", "KIND", "FROM", "STATE", "ENDED", "DURATION", "EXIT", "ERROR"];

const RUN_COLUMNS: &[&str] = &["RUN", "STATE", "ENDED", "DURATION", "EXIT", "ERROR"];

/// Number of runs that are shown with a schedule.
const RUNS: u32 = 5;

/// Maximum number of gaps that are named beside a task or a schedule.
const GAPS_MAX: usize = 3;

/// Maximum length of an error in a table, in bytes.
const ERROR_MAX: usize = 80;
