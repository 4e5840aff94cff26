//! Reads facts about files from the replicated records of their tasks and uploads.
//!
//! The bytes of a file are outside the log, but the result of its task names the file with its length and hash. The
//! node reads these records to learn whether a file is still needed, what content it must have, and whether a worker
//! may send it.
//!
//! An upload belongs to no task, but its id has the type `TaskId`, too. A `FileRef` is a file's id with its length and
//! hash. `TaskPart` selects how much of a task's record is read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::files::{BATCH, FileId, FileKind, FileRecords, FileRef, TaskResults};
use tenure_protocol::task_history::{HistorySearch, PastTask};
use tenure_protocol::{Attempt, NodeId, TaskId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::handler::exec;
use tenure_sdk::handler::outputs::OutputFiles;
use tenure_sdk::tasks::{details, search};
use tenure_state::{
    HistoryEvent, Query, TaskDetails, TaskFilter, TaskPart, TaskRange, TaskStage, TaskState, TaskView, Upload,
    UploadKey,
};

/// The facts in the record of a task that concern its files.
struct FileFacts {
    /// The files that its result names, with their writers. `None` if it has no result; a cancelled task may
    /// still get one.
    files: Option<Vec<(NodeId, FileRef)>>,
    /// The number of each attempt, with the node that ran it. For an external worker, that is the node through which it
    /// was connected.
    attempt_nodes: Vec<(u32, NodeId)>,
}

impl FileFacts {
    fn from_details(task: &TaskDetails) -> Self {
        let result = match task.view.as_ref().map(|view| &view.state) {
            Some(TaskState::Done { output, .. } | TaskState::Failed { output, .. }) => Some(output),
            _ => task.cancelled_output.as_ref(),
        };
        let named = result.map(|result| OutputFiles::parse(result).refs(task.task));
        let grants = task.view.iter().flat_map(|view| &view.history).filter_map(|line| match line.what {
            HistoryEvent::Assigned(node) => Some((line.attempt, node)),
            _ => None,
        });
        Self {
            files: named,
            attempt_nodes: grants.chain(task.runners.iter().map(|(number, runner)| (*number, runner.via))).collect(),
        }
    }

    /// Returns the length and the hash of a file, if the result names it.
    fn file(&self, id: FileId) -> Option<FileRef> {
        self.files.iter().flatten().map(|(_, file)| *file).find(|file| file.id == id)
    }
}

/// Reads the records of these tasks, and skips missing ones. Results can be large, so it holds one page at a time.
async fn read(client: &Client, mut tasks: &[TaskId]) -> Result<BTreeMap<TaskId, FileFacts>, Error> {
    let mut records = BTreeMap::new();
    while !tasks.is_empty() {
        let page = details::page(client, tasks, TaskPart::View).await?;
        tasks = tasks.get(page.len()..).unwrap_or_default();
        records.extend(page.iter().flatten().map(|task| (task.task, FileFacts::from_details(task))));
    }
    Ok(records)
}

/// Reads the records that decide whether the files of these tasks and uploads are retained.
pub(super) async fn retention(client: &Client, tasks: &[TaskId], upload_ids: &[TaskId]) -> Result<FileRecords, Error> {
    let mut records = FileRecords::default();
    details::all(client, tasks, TaskPart::Brief).await?.iter().flatten().for_each(|task| records.add_task(task));
    let keys = Vec::from_iter(upload_ids.iter().copied().map(UploadKey::Id));
    records.uploads = uploads(client, &keys).await?.into_iter().flatten().map(|file| (file.id.task(), file)).collect();
    Ok(records)
}

/// Reads the files that the results of these tasks name.
pub(super) async fn results(client: &Client, tasks: &[TaskId]) -> Result<TaskResults, Error> {
    Ok(read(client, tasks).await?.into_iter().filter_map(|(task, record)| Some((task, record.files?))).collect())
}

/// Returns a page of the finished commands whose results may name files, and the id after which the next page begins.
pub(super) async fn finished_commands(client: &Client, after: TaskId) -> Result<(Vec<TaskId>, Option<TaskId>), Error> {
    let stages = TaskStage::ALL.into_iter().filter(|stage| stage.is_final()).collect();
    let filter = TaskFilter { stages, kind: Some(exec::KIND.to_owned()), since: None };
    let page = search::find(client, filter, TaskRange::After(after), BATCH as u32, PAGE_TIME).await?;
    Ok((page.tasks.iter().filter(|task| may_name_files(task)).map(|task| task.id).collect(), page.next))
}

/// Returns true if the result of a task may name a file. A list does not show the result of a cancelled task, so any
/// task without a visible result counts if it has had an attempt.
fn may_name_files(task: &TaskView) -> bool {
    match &task.state {
        TaskState::Done { output, .. } | TaskState::Failed { output, .. } if !output.is_empty() => {
            OutputFiles::parse(output) != OutputFiles::default()
        }
        _ => task.attempts > 0,
    }
}

/// Returns the file of each upload that is recorded, in the order of the keys.
pub(crate) async fn uploads(client: &Client, keys: &[UploadKey]) -> Result<Vec<Option<FileRef>>, Error> {
    let mut files = Vec::with_capacity(keys.len());
    for page in keys.chunks(Upload::MAX_PER_REQUEST) {
        let found: Vec<Option<Upload>> = client.read(Query::Uploads(page.to_vec())).await?.try_into()?;
        files.extend(found.into_iter().map(|upload| upload.map(FileRef::from)));
    }
    Ok(files)
}

/// Returns the length and the hash of a file. They never change, so this tries a stale read first, and makes a
/// linearizable read only if that finds nothing.
pub(super) async fn file(client: &Client, id: FileId) -> Result<Option<FileRef>, Error> {
    for client in [client.clone().stale(), client.clone()] {
        let found = if id.kind == FileKind::Upload {
            uploads(&client, &[UploadKey::Id(id.attempt.task)]).await?.pop().flatten()
        } else {
            read(&client, &[id.attempt.task]).await?.values().find_map(|record| record.file(id))
        };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Returns the attempts for which neither the task's record nor the task history shows that they ran on `node`. The
/// caller uses this to check whether that node may access their files.
pub(super) async fn foreign_attempts(
    client: &Client,
    node: NodeId,
    mut attempts: BTreeSet<Attempt>,
) -> Result<BTreeSet<Attempt>, Error> {
    // A stale read proves most attempts. The linearizable read is only for those that remain.
    for client in [client.clone().stale(), client.clone()] {
        let tasks = Vec::from_iter(attempts.iter().map(|attempt| attempt.task));
        let records = read(&client, &tasks).await?;
        attempts
            .retain(|it| records.get(&it.task).is_none_or(|record| !record.attempt_nodes.contains(&(it.number, node))));
    }
    // The record may have expired. The history still has the node of the task's last attempt.
    for attempt in attempts.clone() {
        let task = past_task(client, attempt.task).await?;
        if task.is_some_and(|task| task.node == Some(node) && task.attempts == attempt.number) {
            attempts.remove(&attempt);
        }
    }
    Ok(attempts)
}

/// Returns a task as the history lists it.
pub(super) async fn past_task(client: &Client, task: TaskId) -> Result<Option<PastTask>, Error> {
    let mut search = HistorySearch::new(1);
    search.task = Some(task);
    Ok(client.task_history(&search).await?.tasks.pop())
}

/// Time after which a search returns the tasks that it has found so far.
const PAGE_TIME: Duration = Duration::from_millis(100);
