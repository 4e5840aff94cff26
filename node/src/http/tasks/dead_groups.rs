//! `GET /v1/tasks:dead`: dead tasks, grouped by their kind and the pattern of their error.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use tenure_api::tasks::dead_groups::{self, DeadGroupsQuery};
use tenure_api::types::{self, DeadGroup, DeadGroups, Schema};
use tenure_protocol::TaskId;
use tenure_protocol::sorting::OrderBy as _;
use tenure_protocol::text::plain;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::tasks::dead_tasks::{DeadTasks, find};
use tenure_sdk::tasks::details;
use tenure_state::{TaskPart, TaskState, TaskView};

use super::error_pattern::pattern_of;
use super::task::task_id;
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(dead_groups::LIST, list);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: DeadGroupsQuery) -> HandlerResult<DeadGroups> {
    let (client, begin) = (state.client(&headers), Instant::now());
    let after = query.after.as_deref().filter(|after| !after.is_empty()).map(task_id).transpose()?;
    let mut wanted = DeadTasks { kind: query.kind, since: query.since, after, before: None, lost: true };
    let mut groups = DeadTaskGroups::default();
    for _ in 0..PAGES_MAX {
        // With a time limit of zero, the search reads one page. Several pages might not fit into memory if the tasks
        // have large outputs.
        let page = state.answer(find(&client, &wanted, PAGE, Duration::ZERO)).await?;
        page.tasks.into_iter().for_each(|task| groups.add(task));
        wanted.after = page.next;
        // The search stops early, so that the response arrives before the client gives up.
        if page.next.is_none() || begin.elapsed() >= client.call_timeout() / 4 {
            break;
        }
    }
    state.answer(groups.read_needs(&client)).await?;
    Ok(DeadGroups { schema: Schema, groups: groups.largest_first(), next: wanted.after.map(|last| last.to_string()) })
}

/// The groups by task type, state and error pattern. Each also has the id of its newest task, if that task never
/// started.
#[derive(Default)]
struct DeadTaskGroups(BTreeMap<(String, types::TaskState, String), (DeadGroup, Option<TaskId>)>);

impl DeadTaskGroups {
    fn add(&mut self, task: TaskView) {
        let (error, ended) = match &task.state {
            TaskState::Failed { message, at, .. } => (message.as_str(), at),
            TaskState::Lost { at } => ("", at),
            _ => return,
        };
        let key = (task.kind, (&task.state).into(), shortened(&pattern_of(error)));
        let (group, unstarted) = self.0.entry(key).or_default();
        *unstarted = (task.attempts == 0).then_some(task.id);
        group.tasks.push(task.id.to_string());
        group.example = shortened(error);
        group.ended_ms = group.ended_ms.max(ended.0);
    }

    /// Sets [`DeadGroup::needs_others`]. It is true if the newest task of a group died with `unmet` dependencies: tasks
    /// for which it was still waiting. Only a task that never started can have such dependencies.
    async fn read_needs(&mut self, client: &Client) -> Result<(), Error> {
        let (groups, tasks): (Vec<_>, Vec<_>) =
            self.0.values_mut().filter_map(|(group, task)| Some((group, (*task)?))).unzip();
        for (group, found) in groups.into_iter().zip(details::all(client, &tasks, TaskPart::View).await?) {
            group.needs_others = found.is_some_and(|found| found.unmet.is_some());
        }
        Ok(())
    }

    fn largest_first(self) -> Vec<DeadGroup> {
        let named =
            self.0.into_iter().map(|((kind, state, pattern), (group, _))| DeadGroup { kind, state, pattern, ..group });
        let mut groups: Vec<DeadGroup> = named.collect();
        groups.order_by_key(|group| Reverse(group.tasks.len()));
        groups
    }
}

/// Returns the beginning of an error as plain text.
pub(super) fn shortened(error: &str) -> String {
    plain(error).chars().take(ERROR_MAX).collect()
}

/// The number of tasks that one query reads.
const PAGE: u32 = 1_000;

/// The number of queries for one response.
pub(super) const PAGES_MAX: usize = 10;

/// The longest error in a response, in characters.
const ERROR_MAX: usize = 300;
