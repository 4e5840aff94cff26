//! `tenure task ls`: lists tasks with their ages and durations.

use std::collections::BTreeMap;
use std::time::Duration;

use api::client::Cluster;
use api::diagnostic::Diagnostic;
use api::parse;
use api::tasks::task;
use api::text::truncated;
use api::types::{Document, Task, TaskState, TasksQuery};
use futures_util::future::try_join_all;
use protocol::TaskId;
use serde_json::json;

use crate::shell::frame::Frame;
use crate::shell::output::{Format, Output, or_dash};
use crate::shell::times;
use crate::shell::value::quoted;
use crate::tasks::ages::Now;
use crate::tasks::steps::standing;
use crate::tasks::task_name::TaskName;
use crate::tasks::{description, states};

/// Conditions for the tasks to list.
#[derive(Debug, clap::Args)]
pub struct Filter {
    /// Only tasks in one of these states: waiting, running, done, failed, cancelled, lost
    #[arg(long, value_delimiter = ',', value_parser = states::parse, value_name = "STATE[,STATE]")]
    pub(crate) state: Vec<TaskState>,
    /// Only tasks of this kind
    #[arg(long)]
    pub(crate) kind: Option<String>,
    /// Only tasks submitted within this time, such as 1h; the time without a master does not count
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    pub(crate) since: Option<Duration>,
    /// Only tasks submitted before this one
    #[arg(long, value_name = "TASK")]
    pub(crate) before: Option<TaskName>,
    /// Only tasks submitted after this one, oldest first; t0 lists all
    #[arg(long, value_name = "TASK", conflicts_with = "before")]
    pub(crate) after: Option<TaskName>,
    /// Maximum number of tasks to list
    #[arg(long, default_value_t = LIMIT)]
    pub(crate) limit: u32,
    #[arg(skip)]
    pub(crate) selection: Selection,
}

/// The tasks that a command lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Selection {
    #[default]
    All,
    Dead,
    Held,
}

pub(crate) async fn list(filter: Filter, frame: &Frame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let is_wide = output.format() == Format::Wide;
    let has_keys = filter.selection == Selection::Dead;
    let columns =
        Vec::from_iter(COLUMNS.into_iter().chain(is_wide.then_some("INPUT")).chain(has_keys.then_some("KEY")));
    let mut list = output.list("tasks", &columns);
    let after = TaskName::optional_id(filter.after.as_ref(), &cluster).await?;
    let before = TaskName::optional_id(filter.before.as_ref(), &cluster).await?;
    let (mut pages, mut next) = (cluster.pages(task::LIST.rows(), filter.query(after, before), filter.limit), None);
    while let Some(page) = pages.next().await? {
        let is_table = matches!(output.format(), Format::Table | Format::Wide);
        let lacks_dates = is_table && page.tasks.iter().any(|task| task.submitted_at.is_none());
        let now = if lacks_dates { Now::with_cluster_time(&cluster).await } else { Now::local() };
        let inputs = if is_wide { inputs(&cluster, &page.tasks).await? } else { BTreeMap::new() };
        list.page(
            &page.tasks,
            |task| &task.id,
            |task| {
                let key = has_keys.then(|| or_dash(task.key.as_ref()));
                row(task, now, output).into_iter().chain(inputs.get(&task.id).cloned()).chain(key).collect()
            },
        );
        next = page.next;
    }
    list.end(json!({ "next": next }));
    if let (Some(next), Format::Table | Format::Wide) = (next, output.format()) {
        let cursor = if filter.after.is_some() { "after" } else { "before" };
        let verb = match filter.selection {
            Selection::All => "ls",
            Selection::Dead => "dead ls",
            Selection::Held => "held ls",
        };
        output.note(format!("more: tenure task {verb} --{cursor} {next}{}", filter.words()));
    }
    Ok(())
}

/// Returns the beginning of the input of each task, by its id.
async fn inputs(cluster: &Cluster, tasks: &[Document<Task>]) -> Result<BTreeMap<String, String>, Diagnostic> {
    let mut inputs = BTreeMap::new();
    for part in tasks.chunks(READS_AT_ONCE) {
        let texts = try_join_all(part.iter().map(|task| description::input_cell(cluster, task))).await?;
        inputs.extend(part.iter().map(|task| task.id.clone()).zip(texts));
    }
    Ok(inputs)
}

fn row(task: &Task, now: Now, output: &Output) -> Vec<String> {
    let progress = task.progress.as_ref().map(|progress| match &task.label {
        Some(node) => format!("{node}: {progress}"),
        None => progress.to_string(),
    });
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

impl Filter {
    fn query(&self, after: Option<TaskId>, before: Option<TaskId>) -> TasksQuery {
        let Self { since, selection, .. } = *self;
        let (dead, held) = (selection == Selection::Dead, selection == Selection::Held);
        let (state, kind, newest) = (self.states(TaskState::as_str), self.kind.clone(), before.or(after).is_none());
        TasksQuery { after, before, newest, state, kind, since, dead, held, ..TasksQuery::default() }
    }

    /// Returns the flags that the user has set, for the command that shows the next page.
    fn words(&self) -> String {
        let since = self.since.map(parse::duration_text);
        let conditions = [("state", self.states(states::word)), ("kind", self.kind.clone()), ("since", since)];
        let flags = conditions.into_iter().filter_map(|(name, value)| Some(format!(" --{name} {}", quoted(&value?))));
        let mut words: String = flags.collect();
        if self.limit != LIMIT {
            words.push_str(&format!(" --limit {}", self.limit));
        }
        words
    }

    fn states(&self, word: fn(&TaskState) -> &str) -> Option<String> {
        (!self.state.is_empty()).then(|| self.state.iter().map(word).collect::<Vec<_>>().join(","))
    }
}

/// The columns that all lists have.
const COLUMNS: [&str; 7] = ["TASK", "KIND", "STATE", "ATTEMPTS", "AGE", "DURATION", "DETAIL"];

/// Maximum length of an error or another detail, in bytes.
const DETAIL_MAX: usize = 60;

/// Maximum number of inputs that are read at the same time.
const READS_AT_ONCE: usize = 8;

/// Default number of tasks in a list.
const LIMIT: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_for_the_next_page_has_all_conditions() {
        let filter = Filter {
            state: vec![TaskState::Assigned, TaskState::Lost],
            kind: Some("it's".into()),
            since: Some(Duration::from_secs(60)),
            before: None,
            after: None,
            limit: 7,
            selection: Selection::All,
        };
        assert_eq!(filter.words(), r" --state running,lost --kind 'it'\''s' --since 1m --limit 7");
        let request = task::LIST.request((), &filter.query(None, None));
        assert_eq!(request.target(), "/v1/tasks?newest&state=assigned,lost&kind=it%27s&since=60000ms");
    }
}
