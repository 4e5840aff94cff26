//! The details of the errors of steps, which a cluster before version 9 does not store.

use protocol::state::StepAction;
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns an action without the detail of its error, if the cluster is too old for that.
pub async fn fitting(client: &Client, action: StepAction) -> Result<StepAction, Error> {
    Ok(match action {
        StepAction::FailWithDetail { fence, message, took, .. } if !client.speaks(Version::V9).await? => {
            StepAction::Fail { fence, message, took }
        }
        action => action,
    })
}
