//! Sharded actors in a cluster whose hosts may be too old to return a part of a batch.

use protocol::sharding::ShardPlacement;
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns the cluster version whose frames every host reads.
pub(crate) async fn version_of_frames(client: &Client) -> Result<Version, Error> {
    let is_new = client.speaks(ShardPlacement::NEWEST_FRAMES_SINCE).await?;
    Ok(if is_new { ShardPlacement::NEWEST_FRAMES_SINCE } else { Version::FIRST })
}
