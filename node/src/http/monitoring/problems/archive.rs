//! The checks of the archive: a node cannot keep its copy; the archive has stalled, so that finished tasks stay in
//! memory; or results are lost.

use std::time::Duration;

use tenure_api::parse::duration_text;
use tenure_api::text::counted;
use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::archive::ArchiveStats;
use tenure_state::{Capacity, Query, Resource};

use super::report::{ProblemReport, critical_if, warning};

/// Reports a stalled archive and lost results. `capacities` has the usage of the cluster's limits. A stall is critical
/// if the quota for data or tasks is exhausted.
pub(super) async fn check(client: &Client, capacities: &[Capacity], report: &ProblemReport) -> Result<(), Error> {
    let archive: ArchiveStats = client.read_as(Query::Archive).await?;
    if let Some(waited) = archive.stalled_for {
        report.add(stalled(waited, capacities.iter().any(is_filled_by_finished_tasks)));
    }
    if archive.lost_tasks > 0 {
        report.add(lost_results(&archive));
    }
    Ok(())
}

/// Returns the problem for the node with this name, which cannot read or write its copy of the archive.
pub(super) fn failing(name: &str) -> ClusterProblem {
    let message = format!("{} cannot read or write its copy of the archive", name.escape_debug());
    let hint = "its log has the error, such as a full or unmounted disk; replace no other voter until it is repaired, \
                because that voter may have the last copy of some results";
    warning(ProblemCode::FailingArchive, name, message, hint)
}

fn is_filled_by_finished_tasks(capacity: &Capacity) -> bool {
    matches!(capacity.resource, Resource::Data | Resource::Tasks) && capacity.is_exhausted()
}

fn stalled(waited: Duration, is_full: bool) -> ClusterProblem {
    let waited = duration_text(Duration::from_secs(waited.as_secs()));
    let effect = if is_full { "have filled the quota" } else { "will fill the quota" };
    let message = format!(
        "no majority of the voters has stored finished tasks in the archive for {waited}, so they stay in memory and \
         {effect}"
    );
    let hint = "check the voters for a full, slow or failing disk; their logs have the errors, and say how much space \
                is needed; `tenure task purge --ended` frees space";
    critical_if(is_full, warning(ProblemCode::ArchiveStalled, "", message, hint))
}

fn lost_results(archive: &ArchiveStats) -> ClusterProblem {
    let mut files = Vec::from_iter(archive.first_lost_files.iter().map(ToString::to_string)).join(", ");
    if let more @ 1.. = archive.lost_files.saturating_sub(archive.first_lost_files.len() as u64) {
        files += &format!(" and {more} more");
    }
    let results = counted(archive.lost_tasks, "result");
    let message = format!("the archive has lost {results}, because no voter has an intact copy of {files}");
    let hint = "if an old data directory or a restored backup has these files, copy them into `archive` in the data \
                directory of any voter; otherwise the problem ends when these results expire";
    warning(ProblemCode::LostResults, "", message, hint)
}
