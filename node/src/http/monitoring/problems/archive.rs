//! The check for a stalled archive, which keeps finished tasks in memory.

use std::time::Duration;

use api::parse::duration_text;
use api::types::{ClusterProblem, ProblemCode};
use protocol::state::archive::ArchiveStats;
use protocol::state::{Capacity, Query, Resource};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;

use super::report::{Report, critical_if, warning};

pub(super) async fn stall(client: &Client, capacities: &[Capacity], report: &Report) -> Result<(), Error> {
    let archive = client.read_if_known::<ArchiveStats>(Query::Archive).await?;
    if let Some(waited) = archive.and_then(|archive| archive.stalled_for) {
        report.add(problem(waited, capacities.iter().any(is_filled_by_finished_tasks)));
    }
    Ok(())
}

fn is_filled_by_finished_tasks(capacity: &Capacity) -> bool {
    matches!(capacity.resource, Resource::Data | Resource::Tasks) && capacity.is_exhausted()
}

fn problem(waited: Duration, is_full: bool) -> ClusterProblem {
    let waited = duration_text(Duration::from_secs(waited.as_secs()));
    let effect = if is_full { "have filled the quota" } else { "will fill the quota" };
    let message = format!(
        "no majority of the voters has stored finished tasks in the archive for {waited}, so they stay in memory and \
         {effect}"
    );
    let hint = "check the voters for a full, slow or failing disk; their logs have the errors, and `archive` in each \
                data directory must be writable";
    critical_if(is_full, warning(ProblemCode::ArchiveStalled, "", message, hint))
}
