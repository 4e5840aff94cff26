//! Adapts the requests of workflows to older clusters, which do not know all actions on steps, or all reasons for which
//! an attempt can be suspended.
//!
//! A `StepAction` is a request that changes a step, for example by storing its value. A `Suspension` is the reason for
//! which an attempt ends early, so that its task can wait or pause.
//!
//! A *patch* is a step that records whether a workflow uses a changed part of its code. To *withdraw* a wait for a
//! signal is to tell the cluster that the handler does not await it, so that the signal stays available to other waits.
//!
//! The functions differ in how long they wait. `fitting` and `why_unsupported` ask for the cluster version once. Those
//! that use `knows` retry for as long as the cluster is unavailable, or until their attempt is dropped. `await_pauses`
//! even waits for an upgrade.

use std::time::Duration;

use bytes::Bytes;
use protocol::Fence;
use protocol::state::{StepAction, Suspension};
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::submit::PAUSE;

/// Returns an action in a form that the cluster understands. For an old cluster, a failure loses its detail, and a
/// patch becomes a plain value.
pub async fn fitting(client: &Client, action: StepAction) -> Result<StepAction, Error> {
    Ok(match action {
        StepAction::FailWithDetail { fence, message, took, .. } if !client.speaks(Version::V9).await? => {
            StepAction::Fail { fence, message, took }
        }
        StepAction::Patch { fence, value } if !client.speaks(Version::V10).await? => patch_as_plain_value(fence, value),
        action => action,
    })
}

/// Returns the action that stores a patch in this cluster. Tries for as long as the attempt runs.
pub(crate) async fn patch(client: &Client, fence: Fence, value: Bytes) -> StepAction {
    if knows(client, Version::V10).await {
        StepAction::Patch { fence, value }
    } else {
        patch_as_plain_value(fence, value)
    }
}

fn patch_as_plain_value(fence: Fence, value: Bytes) -> StepAction {
    StepAction::Store { fence, value, effects: Vec::new(), took: Duration::ZERO }
}

/// Returns the suspension, or an older form of it if the cluster does not know it. Tries for as long as the attempt
/// runs.
pub(crate) async fn lowered(client: &Client, suspension: Suspension) -> Suspension {
    let since = suspension.since();
    if since <= Version::V8 || knows(client, since).await { suspension } else { suspension.lowered() }
}

/// Returns true if the cluster can pause a task. Tries for as long as the attempt runs.
pub(crate) async fn knows_pauses(client: &Client) -> bool {
    knows(client, Version::V8).await
}

/// Returns true if the cluster can withdraw a wait. Tries for as long as the attempt runs.
pub(crate) async fn knows_withdrawals(client: &Client) -> bool {
    knows(client, Version::V11).await
}

/// Returns true if the cluster can record which steps have lost a race against a concurrent step. Tries for as long as
/// the attempt runs.
pub(crate) async fn knows_wins(client: &Client) -> bool {
    knows(client, Version::V11).await
}

/// Waits until the cluster can pause a task. An older master would fail the task permanently, or could not read the
/// worker's report of the pause. Calls `on_wait` once if the cluster is too old.
pub(crate) async fn await_pauses(client: &Client, on_wait: impl Fn(Error) + Send) {
    // If the version cannot be read, the caller continues, and the master decides what becomes of the task.
    let _ = client.await_upgrade(Version::V8, on_wait).await;
}

/// Returns the reason for which the task must pause, if the cluster is too old for this action.
pub(crate) async fn why_unsupported(client: &Client, action: &StepAction) -> Option<String> {
    let what = match action {
        StepAction::First { .. } => "a wait for the first of several events",
        StepAction::Retry { .. } => "the retry of a step",
        _ => return None,
    };
    let is_old = client.speaks(Version::V9).await == Ok(false);
    is_old.then(|| format!("{what} needs cluster version 9; upgrade all nodes"))
}

/// Returns true if the cluster has this version. Retries while the cluster is unavailable.
pub(super) async fn knows(client: &Client, version: Version) -> bool {
    loop {
        match client.speaks(version).await {
            Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
            answer => return answer == Ok(true),
        }
    }
}
