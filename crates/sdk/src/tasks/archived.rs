//! The removal of archived tasks. The replicated state knows neither their task types nor their children, so the client
//! looks them up, and lists the id of each task to remove.
//!
//! Purges and erasures use this. Suppose that a user purges a finished workflow that has moved to the archive. Its
//! children must go with it, so the client first searches for its *family*: the task and all its descendants.

use std::time::Duration;

use tenure_protocol::TaskId;
use tenure_protocol::archive::ArchiveStats;
use tenure_state::bounds::MAX_FORGOTTEN;
use tenure_state::{Operation, Query, TaskDetails, TaskPart, TaskRange, TaskSearch};

use super::details;
use super::search::find_by_origin;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// An archived task, and the tasks that are removed with it.
pub struct TaskFamily {
    /// The task.
    pub root: TaskId,
    /// Its children, and theirs.
    pub descendants: Vec<TaskId>,
}

/// Returns true if the cluster has archived tasks.
pub async fn exist(client: &Client) -> Result<bool, Error> {
    Ok(client.read_as::<ArchiveStats>(Query::Archive).await?.tasks > 0)
}

/// Returns the family of each given task that is archived and meets the condition.
pub async fn families(
    client: &Client,
    tasks: &[TaskId],
    is_selected: fn(&TaskDetails) -> bool,
) -> Result<Vec<TaskFamily>, Error> {
    let mut families = Vec::new();
    for task in details::all(client, tasks, TaskPart::Row).await?.into_iter().flatten() {
        if task.is_archived && is_selected(&task) {
            let descendants = if task.has_children { descendants(client, task.task).await? } else { Vec::new() };
            families.push(TaskFamily { root: task.task, descendants });
        }
    }
    Ok(families)
}

async fn descendants(client: &Client, root: TaskId) -> Result<Vec<TaskId>, Error> {
    let (mut all, mut parents) = (Vec::new(), vec![root]);
    while let Some(parent) = parents.pop() {
        // Find the direct children, without a limit on their number or on the time. They all have greater ids than
        // their parent.
        let mut search = TaskSearch::default();
        search.parent = Some(parent);
        let found = find_by_origin(client, &search, TaskRange::After(parent), u32::MAX, Duration::MAX).await?;
        let children: Vec<TaskId> = found.tasks.iter().map(|child| child.id).collect();
        let rows = details::all(client, &children, TaskPart::Row).await?.into_iter().flatten();
        parents.extend(rows.filter(|child| child.has_children).map(|child| child.task));
        all.extend(children);
    }
    Ok(all)
}

/// Removes the given tasks from the archive, and returns the number of tasks that were in it.
pub async fn remove(client: &Client, tasks: &[TaskId]) -> Result<u64, Error> {
    let mut count = 0;
    for part in tasks.chunks(MAX_FORGOTTEN) {
        count += u64::try_from(client.write(Operation::RemoveArchived(part.to_vec())).await?)?;
    }
    Ok(count)
}

/// Removes each given task that is archived and is not a child, together with its descendants. Returns the number of
/// removed tasks, without the descendants.
pub(super) async fn remove_families(client: &Client, tasks: &[TaskId]) -> Result<u64, Error> {
    // Tasks without descendants are removed together at the end. Any other root is removed alone, because its
    // descendants are removed only if the root itself was still in the archive.
    let (mut count, mut childless) = (0, Vec::new());
    for TaskFamily { root, descendants } in
        families(client, tasks, |task| !task.definition.options.facts.is_child).await?
    {
        if descendants.is_empty() {
            childless.push(root);
        } else if remove(client, &[root]).await? > 0 {
            count += 1;
            remove(client, &descendants).await?;
        }
    }
    Ok(count + remove(client, &childless).await?)
}
