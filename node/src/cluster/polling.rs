//! The pauses of a node that waits for its cluster.

use std::time::{Duration, Instant};

/// Sleeps for an eighth of the wait that `began` then, at least for `shortest`. Thousands of nodes may wait together, and
/// some checks ask the master.
pub(crate) async fn pause(began: Instant, shortest: Duration) {
    tokio::time::sleep((began.elapsed() / 8).min(LONGEST).max(shortest)).await;
}

const LONGEST: Duration = Duration::from_secs(1);
