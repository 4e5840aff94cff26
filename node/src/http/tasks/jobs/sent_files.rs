//! Checks a request that retries a job's commands with new uploads, for example with a corrected script.
//!
//! A *command* is a task that runs a program. If it neither receives nor returns files, it runs in an existing
//! directory of the worker, such as a shared one, and leaves its results there. Otherwise it runs in a private
//! directory, its *workspace*, which is removed afterwards.
//!
//! So adding uploads to a command without a workspace would change its directory. The command would succeed, but its
//! results would be removed with the workspace. Such a retry is refused.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_api::tasks::uploads::nothing_to_replace;
use tenure_protocol::TaskId;
use tenure_sdk::client::Client;
use tenure_sdk::handler::exec::ExecPayload;
use tenure_sdk::tasks::details;
use tenure_state::{MemberFilter, MemberRange, MemberView, TaskPart, TaskStage};

use super::NamedJob;
use crate::http::server::routes::HandlerResult;
use crate::http::tasks::task::LIST_MAX;

/// Refuses the files of a retry unless its commands already have private directories. `numbers` are the members to
/// retry, or `None` for those without a result.
pub(super) async fn check_retry(job: &NamedJob, numbers: Option<&BTreeSet<u64>>, client: &Client) -> HandlerResult<()> {
    let mut tasks = retried_tasks(job, numbers).await?;
    // If there is nothing to retry, the job's first task shows whether the job uses workspaces. Without it, no command
    // would be found below, and even a job that sends files would be refused.
    if tasks.is_empty() {
        tasks = retried_tasks(job, Some(&BTreeSet::from([1]))).await?;
    }
    let (mut rest, mut has_commands) = (&tasks[..], false);
    while !rest.is_empty() {
        // `found` has one element for each of the first tasks in `rest`, which is `None` if the task has no record.
        let found = job.answer(details::page(client, rest, TaskPart::Input)).await?;
        rest = &rest[found.len()..];
        let specs = found.iter().flatten().map(|task| &task.definition.spec);
        for command in specs.filter_map(|spec| ExecPayload::of_task(&spec.kind, &spec.payload)) {
            if !command.has_workspace() {
                return Err(nothing_to_replace(job.calls.name()));
            }
            has_commands = true;
        }
    }
    if has_commands { Ok(()) } else { Err(nothing_to_replace(job.calls.name())) }
}

/// Returns the tasks of the job's members with these `numbers`, or else of all members that have finished without a
/// result.
async fn retried_tasks(job: &NamedJob, numbers: Option<&BTreeSet<u64>>) -> HandlerResult<Vec<TaskId>> {
    let is_retried = |member: &&MemberView| match numbers {
        Some(numbers) => numbers.contains(&member.number),
        None => member.task.state.stage().is_final() && member.task.state.stage() != TaskStage::Done,
    };
    // Returns the first member number at or after `from` that is worth reading, so that gaps in `numbers` are skipped.
    let next_from = |from: u64| numbers.map_or(Some(from), |numbers| numbers.range(from..).next().copied());
    // The filter `Dead` omits cancelled members, so all members are read if the job has any cancelled ones.
    let are_all_dead = numbers.is_none() && job.answer(job.calls.status()).await?.counts.cancelled == 0;
    let filter = if are_all_dead { MemberFilter::Dead } else { MemberFilter::All };
    let (mut tasks, mut next) = (Vec::new(), next_from(1));
    while let Some(from) = next {
        let mut range = MemberRange::new(from, LIST_MAX, filter);
        range.with_outputs = false;
        let page = job.answer(job.calls.members(range, Duration::ZERO)).await?;
        tasks.extend(page.members.iter().filter(is_retried).map(|member| member.task.id));
        next = page.next.and_then(next_from);
    }
    Ok(tasks)
}
