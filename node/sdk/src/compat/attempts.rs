//! Facts about attempts that clusters before version 10 cannot store.

use protocol::state::Outcome;
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};

/// Removes the cause from a failure, unless the master is known to read it.
pub async fn readable(client: &Client, outcome: Outcome) -> Outcome {
    let is_too_new = matches!(outcome, Outcome::Faulted { .. }) && !is_current(client).await;
    if is_too_new { outcome.for_version(Version::V9) } else { outcome }
}

/// Returns true if the task has paused before this attempt. Returns `None` for a first attempt, and if the cluster does
/// not record pauses.
pub async fn was_paused(cx: &TaskCx) -> Option<bool> {
    (cx.attempt().number > 1 && is_current(cx.client()).await).then(|| cx.was_paused())
}

/// Returns true if the cluster has version 10. A version never falls, so a stale read will do, and needs no master.
async fn is_current(client: &Client) -> bool {
    client.clone().stale().speaks(Version::V10).await == Ok(true)
}
