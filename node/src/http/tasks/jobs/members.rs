//! The routes that list the tasks of a job, and group its failures.
//!
//! A *member* is a numbered position in a job, with its current task. `NamedJob` is the job that a request names, and
//! its `calls` are the requests about that job. Its method `answer` awaits such a call, and adds the job's name to an
//! error. The module `answer` is unrelated: it converts jobs and members into the documents of responses.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;
use tenure_api::types::{self, JobFailureGroup, JobFailures, JobTasks, JobTasksQuery, Schema, Task, encoded};
use tenure_protocol::sorting::OrderBy as _;
use tenure_sdk::tasks::details;
use tenure_state::{MemberFilter, MemberRange, MemberView, TaskDetails, TaskPart, TaskState};

use super::{NamedJob, answer};
use crate::http::HttpState;
use crate::http::server::routes::HandlerResult;
use crate::http::tasks::dead_groups::{PAGES_MAX, shortened};
use crate::http::tasks::error_pattern::pattern_of;
use crate::http::tasks::task::{LIST_MAX, WAIT_MAX};

/// Responds with one page of a job's tasks. With `wait`, the request is a long poll for tasks that have finished.
pub(super) async fn list(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    query: JobTasksQuery,
) -> HandlerResult<JobTasks> {
    let job = NamedJob::new(&state, &headers, name, query.id);
    let (range, wait) = (range(&query)?, query.wait.unwrap_or_default().min(WAIT_MAX));
    // The second read, which does not wait, is used only if this node begins to stop during the first.
    let page =
        job.waited(&headers, wait, job.calls.members(range, wait), job.calls.members(range, Duration::ZERO)).await?;
    let calendar = state.calendar().await;
    let shown = |member| {
        let task = answer::member(member, job.calls.name(), &*state.node, &calendar);
        if query.brief { Task { output: None, output_encoding: None, ..task } } else { task }
    };
    let ids = Vec::from_iter(page.members.iter().map(|member| member.task.id));
    let tasks = page.members.into_iter().map(shown).collect();
    let mut list = JobTasks { schema: Schema, job: answer::job(page.job, &calendar), tasks, next: page.next };
    if query.inputs && !ids.is_empty() {
        add_inputs(&mut list, job.answer(details::page(&state.client(&headers), &ids, TaskPart::Input)).await?);
    }
    Ok(list)
}

/// Adds the inputs and headers to the tasks of a page. Inputs can be large, so `found` may cover only the first tasks.
/// The list is then shortened to these, and the next page begins with the others.
fn add_inputs(list: &mut JobTasks, found: Vec<Option<TaskDetails>>) {
    list.next = list.tasks.get(found.len()).map_or(list.next, |task| task.number);
    list.tasks.truncate(found.len());
    for (task, details) in list.tasks.iter_mut().zip(found) {
        let Some(TaskDetails { definition, .. }) = details else { continue };
        (task.input, task.input_encoding) = encoded(&definition.spec.payload);
        task.headers = definition.options.headers;
    }
}

fn range(query: &JobTasksQuery) -> HandlerResult<MemberRange> {
    let filter = match (query.ended, query.failed) {
        (true, true) => return Err(Diagnostic::new(Code::Usage, "`ended` cannot be combined with `failed`")),
        (true, false) => MemberFilter::Ended,
        (false, _) if query.wait.is_some() => return Err(Diagnostic::new(Code::Usage, "`wait` needs `ended`")),
        (false, true) => MemberFilter::Dead,
        (false, false) => MemberFilter::All,
    };
    let (from, limit) = (query.after.or(query.from).unwrap_or(1).max(1), query.limit.unwrap_or(100).clamp(1, LIST_MAX));
    let mut range = MemberRange::new(from, limit, filter);
    range.with_outputs = !query.brief;
    Ok(range)
}

/// Responds with the failed and lost tasks of a job, grouped by error. It reads at most `PAGES_MAX` pages of them.
pub(super) async fn failures(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<JobFailures> {
    let job = NamedJob::new(&state, &headers, name, None);
    let mut range = MemberRange::new(1, LIST_MAX, MemberFilter::Dead);
    range.with_outputs = false;
    let (mut groups, mut dead) = (MemberGroups::default(), 0_u64);
    for _ in 0..PAGES_MAX {
        let page = job.answer(job.calls.members(range, Duration::ZERO)).await?;
        page.members.iter().for_each(|member| groups.add(member));
        dead = page.job.counts.dead();
        let Some(next) = page.next else { break };
        range.from = next;
    }
    let groups = groups.largest();
    // The dead members that are in none of the returned groups.
    let others = dead.saturating_sub(groups.iter().map(|group| group.count).sum());
    Ok(JobFailures { schema: Schema, groups, others })
}

/// Groups of members by their state and the pattern of their error.
#[derive(Default)]
struct MemberGroups(BTreeMap<(types::TaskState, String), JobFailureGroup>);

impl MemberGroups {
    fn add(&mut self, MemberView { number, task, source, .. }: &MemberView) {
        let error = if let TaskState::Failed { message, .. } = &task.state { message.as_str() } else { "" };
        // The pattern leaves out the parts of a message that vary between tasks, so that similar errors share a group.
        let key = ((&task.state).into(), shortened(&pattern_of(error)));
        let group = self.0.entry(key).or_insert_with_key(|(state, pattern)| JobFailureGroup {
            state: state.clone(),
            pattern: pattern.clone(),
            example: shortened(error),
            task: task.id.to_string(),
            ..JobFailureGroup::default()
        });
        group.count += 1;
        if group.numbers.len() < NUMBERS_MAX {
            group.numbers.push(*number);
            // `source` is the input line from which the client has created the member, if it is known.
            group.lines.push(source.as_ref().map_or(*number, |line| line.number));
        }
    }

    fn largest(self) -> Vec<JobFailureGroup> {
        let mut groups = Vec::from_iter(self.0.into_values());
        groups.order_by_key(|group| Reverse(group.count));
        groups.truncate(GROUPS_MAX);
        groups
    }
}

/// The number of groups in a response.
const GROUPS_MAX: usize = 100;

/// The number of members that a group names.
const NUMBERS_MAX: usize = 10;
