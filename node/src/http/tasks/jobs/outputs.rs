//! The routes for the files with the outputs of a job: their delivery, and the count of their copies.
//!
//! A task's output is *delivered* when a client has reported that it has saved the output. The cluster may then evict
//! the files, so only the copies of undelivered files are counted.

use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::types::{DeliverJobTasks, Job, JobOutputs};
use tenure_protocol::NodeId;
use tenure_protocol::files::FileRef;
use tenure_sdk::handler::exec;
use tenure_sdk::handler::outputs::OutputFiles;
use tenure_state::{JobAction, MemberFilter, MemberRange, MemberView, TaskState};

use super::NamedJob;
use crate::files::Copies;
use crate::http::HttpState;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::HandlerResult;
use crate::http::tasks::task::{parsed, task_id};

pub(super) async fn deliver(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<DeliverJobTasks>,
) -> HandlerResult<Job> {
    let DeliverJobTasks { id, tasks, .. } = parsed(body::counted(body, &shapes::TASK_IDS)?)
        .map_err(|why| why.hint(r#"send for example {"tasks": ["t42"]}"#))?;
    let tasks = tasks.iter().map(|id| task_id(id)).collect::<Result<Vec<_>, _>>()?;
    NamedJob::new(&state, &headers, name, id).change(JobAction::Deliver(tasks)).await
}

/// Counts the files in the results that the client may see.
pub(super) async fn count(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<JobOutputs> {
    let job = NamedJob::new(&state, &headers, name, None);
    let (view, mut sum) = (job.answer(job.calls.status()).await?, JobOutputs::default());
    if view.kinds.contains(exec::KIND) {
        let ended = view.counts.total() - view.counts.unfinished();
        let counted = tokio::time::timeout(COUNT_TIMEOUT, count_pages(&job, ended, &mut sum)).await;
        // After a timeout, the sums cover only the tasks that were examined so far.
        sum.is_sample = counted.ok().transpose()?.is_none();
    }
    Ok(sum)
}

/// Reads the job's tasks (its members) page by page, and adds their files to `sum`. Stops when it has seen
/// `ended` finished members, because only finished members have files.
async fn count_pages(job: &NamedJob, mut ended: u64, sum: &mut JobOutputs) -> HandlerResult<()> {
    let mut next = Some(1);
    while let Some(from) = next.filter(|_| ended > 0) {
        let page =
            job.answer(job.calls.members(MemberRange::new(from, PAGE, MemberFilter::All), Duration::ZERO)).await?;
        let (mut delivered, mut undelivered) = (Vec::new(), Vec::new());
        for member in &page.members {
            let files = if member.is_delivered { &mut delivered } else { &mut undelivered };
            files.extend(files_of(member));
            ended = ended.saturating_sub(u64::from(member.task.state.is_final()));
        }
        if let Some(files) = job.state.node.files() {
            let copies = files.copies(&undelivered).await;
            let count = |wanted: Copies| copies.iter().filter(|found| **found == wanted).count() as u64;
            sum.missing += count(Copies::Missing);
            sum.unknown += count(Copies::Unknown);
            sum.one_copy += count(Copies::One);
        }
        sum.files += (delivered.len() + undelivered.len()) as u64;
        sum.delivered += delivered.len() as u64;
        sum.examined += page.members.len() as u64;
        next = page.next;
    }
    Ok(())
}

fn files_of(MemberView { task, cancelled_output, .. }: &MemberView) -> Vec<(NodeId, FileRef)> {
    let result = match &task.state {
        _ if task.kind != exec::KIND => None,
        TaskState::Done { output, .. } | TaskState::Failed { output, .. } => Some(output),
        _ => cancelled_output.as_ref(),
    };
    result.map(|result| OutputFiles::parse(result).refs(task.id)).unwrap_or_default()
}

/// The number of members that are examined together.
const PAGE: u32 = 500;

/// Time after which the count so far is the response.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
