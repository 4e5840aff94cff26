//! The conditions of a list of tasks: as flags, as a query, and as text for a suggested command, such as the one for
//! the next page.

use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::text::quoted;
use tenure_api::types::{TaskState, TasksQuery};
use tenure_protocol::TaskId;

use super::origin::OriginArgs;
use super::since::SinceArg;
use crate::tasks::options::headings;
use crate::tasks::states;
use crate::tasks::task_name::TaskName;

/// Conditions for the tasks to list.
#[derive(Debug, Default, clap::Args)]
pub struct TaskFilterArgs {
    /// Only tasks in one of these states: waiting, running, done, failed, cancelled, lost
    #[arg(long, value_delimiter = ',', value_parser = states::parse, value_name = "STATE[,STATE]")]
    #[arg(help_heading = headings::FILTERS)]
    pub(crate) state: Vec<TaskState>,
    /// Only tasks of this type
    #[arg(long, visible_alias = "type", help_heading = headings::FILTERS)]
    pub(crate) kind: Option<String>,
    /// Only tasks with this string in about the first 250 bytes of their command or input
    #[arg(long, value_name = "TEXT", visible_alias = "input", help_heading = headings::FILTERS)]
    pub(crate) command: Option<String>,
    /// Only the newest task that was submitted with this idempotency key, or its last replay
    #[arg(long, value_parser = parse::name, conflicts_with_all = ["before", "after"])]
    #[arg(visible_alias = "idempotency-key", help_heading = headings::FILTERS)]
    pub(crate) key: Option<String>,
    /// Only tasks submitted since this time: 12h, 22:00 or "2026-12-24 02:00". A duration does not count the time
    /// during which the cluster had no master
    #[arg(long, value_name = "WHEN", help_heading = headings::FILTERS)]
    pub(crate) since: Option<SinceArg>,
    /// Only tasks submitted before this task
    #[arg(long, value_name = "TASK", help_heading = headings::PAGING)]
    pub(crate) before: Option<TaskName>,
    /// Only tasks submitted after this task, oldest first; t0 starts at the oldest task
    #[arg(long, value_name = "TASK", conflicts_with = "before", help_heading = headings::PAGING)]
    pub(crate) after: Option<TaskName>,
    /// Maximum number of tasks to list
    #[arg(long, default_value_t = LIMIT, help_heading = headings::PAGING)]
    pub(crate) limit: u32,
}

impl TaskFilterArgs {
    /// Returns the query for the first page. With `--key`, it also returns the task that has this key, at which the
    /// query starts.
    pub(super) async fn query(
        &self,
        origin: OriginArgs,
        cluster: &Cluster,
    ) -> Result<(TasksQuery, Option<TaskId>), Diagnostic> {
        let task_with_key = TaskName::optional_id(self.key.clone().map(TaskName::Key).as_ref(), cluster).await?;
        let after = TaskName::optional_id(self.after.as_ref(), cluster).await?;
        // With `--key`, the list begins just before the task that has the key.
        let after = after.or(task_with_key.map(|task| TaskId(task.0.saturating_sub(1))));
        let before = TaskName::optional_id(self.before.as_ref(), cluster).await?;
        let query = TasksQuery {
            after: after.or(before),
            newest: after.is_none(),
            parent: TaskName::optional_id(origin.parent.as_ref(), cluster).await?,
            job: origin.job,
            schedule: origin.schedule,
            state: self.states(TaskState::as_str),
            kind: self.kind.clone(),
            command: self.command.clone(),
            since: self.since.and_then(SinceArg::span),
            since_date: self.since.and_then(SinceArg::date),
            ..TasksQuery::default()
        };
        Ok((query, task_with_key))
    }

    /// Returns the flags that the user has set as text for a command line, without `--before` and `--after`. `task
    /// history` accepts the same flags.
    pub(super) fn words(&self, query: &TasksQuery) -> String {
        let flags = [
            ("state", self.states(states::word)),
            ("kind", self.kind.clone()),
            ("command", self.command.clone()),
            ("key", self.key.clone()),
            ("job", query.job.clone()),
            ("schedule", query.schedule.clone()),
            ("parent", query.parent.map(|task| task.to_string())),
            ("since", self.since.and_then(SinceArg::text)),
            ("limit", (self.limit != LIMIT).then(|| self.limit.to_string())),
        ];
        let word = |(name, value): (&str, Option<String>)| {
            let value = value?;
            Some(format!(" --{name}{}{}", if value.starts_with('-') { '=' } else { ' ' }, quoted(&value)))
        };
        flags.into_iter().filter_map(word).collect()
    }

    fn states(&self, word: fn(&TaskState) -> &str) -> Option<String> {
        (!self.state.is_empty()).then(|| self.state.iter().map(word).collect::<Vec<_>>().join(","))
    }
}

/// Default number of tasks in a list.
const LIMIT: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_for_the_next_page_has_all_conditions() {
        let filter = TaskFilterArgs {
            state: vec![TaskState::Assigned, TaskState::Lost],
            kind: Some("it's".into()),
            command: Some("-v".into()),
            since: "60s".parse().ok(),
            limit: 7,
            ..TaskFilterArgs::default()
        };
        assert_eq!(
            filter.words(&TasksQuery { job: Some("a".into()), ..TasksQuery::default() }),
            r" --state running,lost --kind 'it'\''s' --command=-v --job a --since 1m --limit 7"
        );
    }
}
