//! The search for the waiting tasks of a removed schedule.

use std::time::Duration;

use protocol::TaskId;
use protocol::state::encodings::{overlap_key, schedule_of};
use protocol::state::{Answer, Query, ScheduleView, TaskFilter, TaskRange, TaskStage};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;

/// Returns the tasks, newest first, and true if the search was completed. It cannot fail, because the removal is done.
pub(super) async fn of(client: &Client, schedule: &ScheduleView) -> (Vec<TaskId>, bool) {
    let (mut found, limit) = (Vec::new(), TIMEOUT.min(client.call_timeout() / 2));
    let searched = tokio::time::timeout(limit, search(client, schedule, &mut found)).await;
    found.sort_unstable_by(|one, other| other.cmp(one));
    (found, matches!(searched, Ok(Ok(()))))
}

async fn search(client: &Client, schedule: &ScheduleView, found: &mut Vec<TaskId>) -> Result<(), Error> {
    // The kind is no condition, because the schedule may have replaced one with another kind.
    let filter = TaskFilter { stages: vec![TaskStage::Pending], ..TaskFilter::default() };
    let query = |before| Query::FindTasks { filter: filter.clone(), range: TaskRange::Before(before), limit: u32::MAX };
    let (key, mut before) = (Some(overlap_key(&schedule.name)), None);
    while let Answer::Found { tasks, next, .. } = client.read(query(before)).await? {
        let mut undated = Vec::new();
        for task in tasks {
            if task.once_key.as_deref().and_then(schedule_of) == Some(&schedule.name)
                || Some(task.id) == schedule.last_task
            {
                found.push(task.id);
            } else if task.once_key.is_none() && task.kind == schedule.schedule.task.kind {
                undated.push(task.id);
            }
        }
        // A run by hand has no once key.
        let described = client.describe(&undated).await?.into_iter().flatten();
        found.extend(described.filter(|task| task.limits.one_per == key).map(|task| task.task));
        if next.is_none() {
            break;
        }
        before = next;
    }
    Ok(())
}

/// Time limit for the search.
const TIMEOUT: Duration = Duration::from_secs(2);
