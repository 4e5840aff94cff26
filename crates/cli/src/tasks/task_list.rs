//! `tenure task ls` and `tenure ps`: list tasks with their ages, commands and origins.
//!
//! The *origin* of a task, in the column FROM, is its parent, job, input line or schedule. `task dead ls`, `task held
//! ls` and the list of a job's tasks use this code, too.

mod filter;
pub(super) mod origin;
pub(super) mod since;

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::task;
use tenure_api::text::truncated;
use tenure_api::types::{Document, Task, TaskState};

pub use self::filter::TaskFilterArgs;
use self::origin::OriginArgs;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, or_dash};
use crate::shell::times;
use crate::tasks::ages::CurrentTime;
use crate::tasks::steps::standing;
use crate::tasks::{description, states};

/// Flags of `task ls`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub(super) origin: OriginArgs,
    #[command(flatten)]
    pub(super) filter: TaskFilterArgs,
}

/// Flags of `ps`.
#[derive(Debug, clap::Args)]
pub struct PsArgs {
    /// Include finished tasks
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    list: Args,
}

impl From<PsArgs> for Args {
    fn from(PsArgs { all, mut list }: PsArgs) -> Self {
        if !all && list.filter.state.is_empty() && list.filter.key.is_none() {
            list.filter.state = UNFINISHED.into();
        }
        list
    }
}

/// The tasks that a command lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskSelection {
    All,
    Dead,
    Held,
}

/// Lists the tasks of a job.
pub(crate) async fn of_job(name: String, filter: TaskFilterArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    list(TaskSelection::All, Args { origin: OriginArgs { job: Some(name), ..OriginArgs::default() }, filter }, frame)
        .await
}

pub(crate) async fn list(
    selection: TaskSelection,
    Args { origin, filter }: Args,
    frame: &CommandFrame,
) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let (mut query, only_task) = filter.query(origin, &cluster).await?;
    (query.dead, query.held) = (selection == TaskSelection::Dead, selection == TaskSelection::Held);
    // The user's flags as text, for the commands that the notes below the table suggest.
    let filter_flags = filter.words(&query);
    let has_key_column = query.dead;
    let is_wide = output.format() == Format::Wide;
    let is_table = is_wide || output.format() == Format::Table;

    // With `--key`, `only_task` is the one task to list, and the query starts at it. A higher limit would fetch further
    // tasks, which may have large results.
    let limit = if only_task.is_some() && filter.after.is_none() { filter.limit.min(1) } else { filter.limit };
    let mut pages = cluster.pages(task::LIST.rows(), query.clone(), limit);
    let mut current_page = pages.next().await?;

    // The first page decides which columns the table has.
    let has_submitters = current_page.iter().flat_map(|page| &page.tasks).any(|task| task.submitter.is_some());
    let further_columns = [
        Some(if is_wide { "INPUT" } else { "COMMAND" }),
        Some("FROM"),
        has_key_column.then_some("KEY"),
        has_submitters.then_some("SUBMITTER"),
    ];
    let columns = Vec::from_iter(COLUMNS.into_iter().chain(further_columns.into_iter().flatten()));

    // Print each page as it arrives.
    let mut list = output.list("tasks", &columns);
    let (mut next_cursor, mut is_empty) = (None, true);
    while let Some(mut page) = current_page {
        page.tasks.retain(|task| only_task.is_none_or(|only_task| task.id == only_task.to_string()));
        // The age of a task without a wall-clock date has to be computed in cluster time.
        let lacks_dates = is_table && page.tasks.iter().any(|task| task.submitted_at.is_none());
        let now = if lacks_dates { CurrentTime::with_cluster_time(&cluster).await } else { CurrentTime::local() };
        let inputs = if is_wide { inputs(&cluster, &page.tasks).await? } else { BTreeMap::new() };
        let cells = |task: &Document<Task>| {
            let mut cells = row(task, now, output);
            let input = inputs.get(&task.id).cloned().unwrap_or_else(|| command_cell(task.summary.as_deref(), output));
            cells.extend([input, or_dash(origin_of(task))]);
            cells.extend(has_key_column.then(|| or_dash(task.key.as_ref())));
            cells.extend(has_submitters.then(|| or_dash(task.submitter.as_ref())));
            cells
        };
        list.page(&page.tasks, |task| &task.id, cells);
        is_empty &= page.tasks.is_empty();
        if only_task.is_some() {
            break;
        }
        next_cursor = page.next;
        current_page = pages.next().await?;
    }
    list.end(json!({ "next": next_cursor }));

    // An empty list may mean that a flag names an origin that does not exist.
    if is_table
        && is_empty
        && let Err(error) = origin::check(&query, &cluster).await
        && error.code == Code::NotFound
    {
        output.warning(&error.message);
    }

    // Suggest a command that shows further tasks: the next page, or the history.
    let may_have_expired =
        selection == TaskSelection::All && !filter.state.iter().any(|state| UNFINISHED.contains(state));
    if let Some(cursor) = next_cursor.filter(|_| is_table) {
        let direction = if filter.after.is_some() { "after" } else { "before" };
        output.note(format!("more: tenure task {} --{direction} {cursor}{filter_flags}", selection.verb()));
    } else if is_table && is_empty && may_have_expired && !filter_flags.is_empty() {
        output.note(format!("tasks whose records have expired: tenure task history{filter_flags}"));
    }
    Ok(())
}

impl TaskSelection {
    fn verb(self) -> &'static str {
        match self {
            Self::All => "ls",
            Self::Dead => "dead ls",
            Self::Held => "held ls",
        }
    }
}

/// Returns the beginning of each input that can be read, by the id of its task.
async fn inputs(cluster: &Cluster, tasks: &[Document<Task>]) -> Result<BTreeMap<String, String>, Diagnostic> {
    let mut inputs = BTreeMap::new();
    for part in tasks.chunks(CONCURRENT_READS) {
        let texts = try_join_all(part.iter().map(|task| description::input_cell(cluster, task))).await?;
        inputs.extend(part.iter().zip(texts).filter_map(|(task, text)| Some((task.id.clone(), text?))));
    }
    Ok(inputs)
}

/// Returns the cells of a task for `COLUMNS`.
fn row(task: &Task, now: CurrentTime, output: &Output) -> Vec<String> {
    // `label` is the name of the node that runs the task.
    let progress = task.progress.as_ref().map(|progress| match &task.label {
        Some(node) => format!("{node}: {progress}"),
        None => progress.to_string(),
    });
    // `standing` says why a workflow has no running attempt: it sleeps, is paused or is closing.
    let detail = match (standing::summary(task), task.message.as_ref().or(progress.as_ref()).or(task.label.as_ref())) {
        (Some(standing), Some(other)) => format!("{standing}; {other}"),
        (Some(standing), None) => standing,
        (None, other) => or_dash(other),
    };
    vec![
        task.id.clone(),
        task.kind.clone(),
        states::painted(&task.state, output),
        task.attempts.to_string(),
        or_dash(now.age_ms(task).map(times::rounded)),
        or_dash(now.duration_ms(task).map(times::rounded)),
        truncated(detail.lines().next().unwrap_or_default(), DETAIL_MAX),
    ]
}

/// Returns the text of the column COMMAND. The format `wide` does not truncate it.
pub(super) fn command_cell(command: Option<&str>, output: &Output) -> String {
    let max = if output.format() == Format::Wide { usize::MAX } else { COMMAND_MAX };
    or_dash(command.filter(|command| !command.is_empty()).map(|command| truncated(command, max)))
}

fn origin_of(task: &Task) -> Option<String> {
    let parent = task.parent.as_deref().filter(|_| task.is_child);
    origin::text(parent, task.job.as_deref().zip(task.number), task.line, task.schedule.as_deref())
}

const UNFINISHED: [TaskState; 2] = [TaskState::Pending, TaskState::Assigned];

/// The columns with which all lists begin.
const COLUMNS: [&str; 7] = ["TASK", "KIND", "STATE", "ATTEMPTS", "AGE", "DURATION", "DETAIL"];

/// Maximum length of an error or another detail, in bytes.
const DETAIL_MAX: usize = 60;

/// Maximum number of inputs that are read at the same time.
const CONCURRENT_READS: usize = 8;

/// Maximum length of a command, in bytes.
const COMMAND_MAX: usize = 50;
