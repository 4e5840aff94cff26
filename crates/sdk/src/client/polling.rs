//! The pauses of a node or a client that waits for its cluster.

use std::time::Duration;

/// Sleeps for an eighth of the time that the caller has `waited`, at least for `shortest`. Thousands of nodes may wait
/// together, and some checks ask the master.
pub async fn pause(waited: Duration, shortest: Duration) {
    tokio::time::sleep((waited / 8).min(LONGEST).max(shortest)).await;
}

const LONGEST: Duration = Duration::from_secs(1);
