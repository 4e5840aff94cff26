//! Reads the details of tasks and schedules from a cluster before version 8. Such a cluster has a separate query for
//! each fact, so the client sends several queries and combines their responses.
//!
//! A `TaskPart` selects how many facts about a task are read, for example only those for a row of a list. A task's
//! *view* is the basic record that every release returns.
//!
//! `client.speaks(version)` is true if the cluster has at least that version. `read_if_known` returns `None` if the
//! cluster is too old for the query. If the fact itself is optional, too, `flatten` merges the two cases.

use std::time::Duration;

use protocol::TaskId;
use protocol::state::{
    Description, Query, ScheduleDetails, ScheduleRange, ScheduleView, Skips, TaskDetails, TaskPart, TaskStage,
};
use protocol::version::Version;

use super::report_keys;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns true if the cluster can report details of tasks at all. Release 0.1.0 has only their views.
pub(crate) async fn exist(client: &Client) -> Result<bool, Error> {
    client.speaks(Version::V3).await
}

/// Returns true if the cluster stores warnings about results.
pub(crate) async fn have_warnings(client: &Client) -> Result<bool, Error> {
    client.speaks(Version::V8).await
}

/// Returns the part to request for the rows of a list: `Row`, or the closest one that an older cluster knows.
pub(crate) async fn part_of_rows(client: &Client) -> Result<TaskPart, Error> {
    Ok(if client.speaks(Version::V9).await? { TaskPart::Row } else { TaskPart::Brief })
}

/// Assembles the response to [`Query::Details`]. Its parts are read at different revisions.
pub(crate) async fn tasks(
    client: &Client,
    tasks: &[TaskId],
    part: TaskPart,
) -> Result<Vec<Option<TaskDetails>>, Error> {
    let query = Query::Describe { tasks: tasks.to_vec(), with_input: part == TaskPart::Input };
    let found: Vec<Option<Description>> = client.read(query).await?.try_into()?;
    let mut found: Vec<_> = found.into_iter().map(|it| it.map(TaskDetails::from)).collect();
    let running = Vec::from_iter(found.iter().flatten().filter(|it| it.stage == TaskStage::Assigned).map(|it| it.task));
    let progress =
        if running.is_empty() { Some(Vec::new()) } else { client.read_if_known(Query::Progress(running)).await? };
    // A cluster that does not know this query stores the progress of attempts in ordinary keys.
    let progress = match progress {
        Some(progress) => progress,
        None => report_keys::all_progress(client).await,
    };
    for details in found.iter_mut().flatten() {
        details.progress = progress.iter().find(|(attempt, _)| attempt.task == details.task).cloned();
        add_part(client, details, part).await?;
    }
    Ok(found)
}

/// Reads the further facts that `part` asks for.
async fn add_part(client: &Client, details: &mut TaskDetails, part: TaskPart) -> Result<(), Error> {
    let task = details.task;
    // `unmet` has the dependencies of a task that died before they were met. A task that has had an attempt has none,
    // so the query is needed only for a dead task without failed or lost attempts.
    if matches!(part, TaskPart::Input | TaskPart::View)
        && details.stage.is_dead()
        && details.failures + details.deaths == 0
    {
        details.unmet = client.read_if_known(Query::Unmet(task)).await?.flatten();
    }
    if part == TaskPart::View {
        details.view = match client.wait(task, Duration::ZERO).await {
            Err(Error::NotFound) => None,
            view => Some(view?),
        };
        details.plan = client.read_if_known(Query::Plan(task)).await?.flatten();
        details.limit_wait = client.read_if_known(Query::LimitWait(task)).await?.flatten();
        details.stopping = client.read_if_known(Query::Stopping(task)).await?.flatten();
        details.runners = client.read_if_known(Query::Runners(task)).await?.unwrap_or_default();
    }
    Ok(())
}

/// Assembles the response to [`Query::ScheduleDetails`]. The old query cannot filter by a prefix, so a page has all
/// names that the client's token allows.
pub(crate) async fn schedules(client: &Client, range: ScheduleRange) -> Result<Vec<ScheduleDetails>, Error> {
    let query = match range {
        ScheduleRange::Named(name) => Query::Schedule(name),
        ScheduleRange::Page { after, limit, .. } => Query::Schedules { after, limit },
    };
    let views: Vec<ScheduleView> = client.read(query).await?.try_into()?;
    let mut found: Vec<_> = views.into_iter().map(ScheduleDetails::from).collect();
    let skipping: Vec<_> = found.iter_mut().filter(|schedule| schedule.skipped > 0).collect();
    let names = skipping.iter().map(|schedule| schedule.name.clone()).collect();
    let skip_counts: Vec<Skips> = client.read_if_known(Query::Skips(names)).await?.unwrap_or_default();
    for (schedule, skips) in skipping.into_iter().zip(skip_counts) {
        // The counts of skipped ticks by reason were read later than their total, so their sum may be greater.
        schedule.skipped =
            schedule.skipped.max(skips.overlap.saturating_add(skips.missed).saturating_add(skips.draining));
        schedule.skips = Some(skips);
    }
    Ok(found)
}
