//! The parents of tasks, which a cluster before version 8 does not record.

use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns true if the cluster records parents.
pub async fn are_known(client: &Client) -> Result<bool, Error> {
    client.has_reached(Version::V8).await
}
