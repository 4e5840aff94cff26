//! The search for the waiting tasks of a removed schedule.
//!
//! Removing a schedule does not cancel the tasks that it has already submitted. So the response to the removal lists
//! those that still wait, and the user can cancel them.

use std::time::Duration;

use tenure_protocol::TaskId;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{Answer, Query, ScheduleDetails, TaskFilter, TaskRange, TaskStage};

/// Returns the tasks, newest first, and true if the search was completed. It returns no error, because the schedule is
/// already removed. `client` has the permissions of the request, and finds the tasks. `reader` is unrestricted, and
/// only reads their details.
pub(super) async fn find(client: &Client, reader: &Client, schedule: &ScheduleDetails) -> (Vec<TaskId>, bool) {
    let (mut found, limit) = (Vec::new(), TIMEOUT.min(client.call_timeout() / 2));
    let searched = tokio::time::timeout(limit, search(client, reader, schedule, &mut found)).await;
    found.sort_unstable_by(|one, other| other.cmp(one));
    (found, matches!(searched, Ok(Ok(()))))
}

async fn search(
    client: &Client,
    reader: &Client,
    schedule: &ScheduleDetails,
    found: &mut Vec<TaskId>,
) -> Result<(), Error> {
    // The search does not filter by task type, because the schedule may have replaced an earlier one with another type.
    let filter = TaskFilter { stages: vec![TaskStage::Pending], ..TaskFilter::default() };
    let query = |before| Query::FindTasks { filter: filter.clone(), range: TaskRange::Before(before), limit: u32::MAX };
    let mut before = None;
    while let Answer::Found { tasks, next, .. } = client.read(query(before)).await? {
        let ids = Vec::from_iter(tasks.iter().map(|task| task.id));
        let tasks = reader.describe(&ids).await?.into_iter().flatten();
        let of_schedule = tasks.filter(|it| {
            it.definition.options.schedule.as_ref() == Some(&schedule.name) || Some(it.task) == schedule.last_task
        });
        found.extend(of_schedule.map(|it| it.task));
        if next.is_none() {
            break;
        }
        before = next;
    }
    Ok(())
}

/// Time limit for the search.
const TIMEOUT: Duration = Duration::from_secs(2);
