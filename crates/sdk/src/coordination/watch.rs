//! Reads the state of a coordination primitive (a `right`), once or after every change.
//!
//! A primitive such as a semaphore may have more holders than fit into one response. They are read in pages, in the
//! order of their fencing tokens; `Fence(0)` asks for the first page.
//!
//! | | first or single page | all holders |
//! |---|---|---|
//! | immediately | `page` | `look` |
//! | after a change | `changed_page` | `changed` |
//!
//! `views` combines `look` and `changed` into a stream.

use std::time::Duration;

use futures_util::Stream;
use tenure_protocol::{ClusterId, Fence, Revision};
use tenure_state::{Query, RightId, RightView};

use crate::client::{Client, ClientInternals as _, PAUSE, long};
use crate::error::Error;

/// Returns a primitive with all its holders. This may take several queries.
pub async fn look(client: &Client, right: &RightId) -> Result<RightView, Error> {
    let first = page(client, right, Fence(0)).await?;
    read_remaining_pages(client, right, first).await
}

/// Waits until a primitive has changed since `after`, and returns it with all its holders. Cancellation safe.
pub(crate) async fn changed(client: &Client, right: &RightId, after: Revision) -> Result<RightView, Error> {
    let first = changed_page(client, right, after).await?;
    read_remaining_pages(client, right, first).await
}

/// Returns a primitive with one page of the holders whose fencing tokens are greater than `after`.
pub async fn page(client: &Client, right: &RightId, after: Fence) -> Result<RightView, Error> {
    Ok(client.read(Query::Right { right: right.clone(), after }).await?.try_into()?)
}

/// Waits until a primitive has changed since `after`, and returns it with the first page of its holders. Cancellation
/// safe.
pub async fn changed_page(client: &Client, right: &RightId, after: Revision) -> Result<RightView, Error> {
    // `long` sends a long poll, and repeats it while the cluster has no quorum.
    Ok(long(client, Query::AwaitRight { right: right.clone(), after }).await?.try_into()?)
}

/// Returns a stream of the states of a primitive, each with all its holders: the current state, and then the new one
/// after changes. Some states may be skipped. After the first state, the stream waits through an outage. It ends after
/// any other error.
pub(crate) fn views(client: Client, right: RightId) -> impl Stream<Item = Result<RightView, Error>> + Send {
    // The state is `None` after an error, which ends the stream. `last_seen` has the cluster and the revision of the
    // previous view, and is `None` before the first one.
    futures_util::stream::unfold(Some((client, right, None)), |state| async move {
        let (client, right, last_seen) = state?;
        let view = match last_seen {
            None => look(&client, &right).await,
            Some((cluster, revision)) => loop {
                let view = tokio::select! {
                    view = changed(&client, &right, revision) => view,
                    () = cluster_replaced(&client, cluster) => look(&client, &right).await,
                };
                match view {
                    Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
                    view => break view,
                }
            },
        };
        let cluster = client.backend().cluster();
        let next = view.as_ref().ok().map(|view| (client, right, Some((cluster, view.revision))));
        Some((view, next))
    })
}

/// Waits until another cluster responds to the client. In a restored or rebuilt cluster, a primitive may have the same
/// revision but other holders, so a wait for a newer revision would miss the change.
async fn cluster_replaced(client: &Client, cluster: Option<ClusterId>) {
    if cluster.is_none() {
        return std::future::pending().await;
    }
    while client.backend().cluster() == cluster {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Adds the holders of the remaining pages. Starts again if the primitive has changed in the meantime.
async fn read_remaining_pages(client: &Client, right: &RightId, mut view: RightView) -> Result<RightView, Error> {
    while view.has_more {
        let after = view.holders.last().map_or(Fence(0), |holder| holder.fence);
        let page = page(client, right, after).await?;
        if page.revision == view.revision {
            view.holders.extend(page.holders);
            view.has_more = page.has_more;
        } else {
            view = self::page(client, right, Fence(0)).await?;
        }
    }
    Ok(view)
}
