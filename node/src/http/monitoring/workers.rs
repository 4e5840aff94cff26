//! The nodes and external workers of the cluster, read once for all parts of a request.

use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_sdk::tasks::outside;
use tenure_state::{PauseView, WorkerView};
use tokio::sync::OnceCell;

/// The workers, which the first caller reads. If that read fails or exceeds its time limit, the next caller reads them.
#[derive(Default)]
pub(super) struct CachedWorkers(OnceCell<(Vec<WorkerView>, PauseView)>);

impl CachedWorkers {
    /// Returns the nodes and then the external workers.
    pub(super) async fn all(&self, client: &Client) -> Result<&[WorkerView], Error> {
        let (workers, _) = self.with_pauses(client).await?;
        Ok(workers.as_slice())
    }

    /// Like [`Self::all`], but also returns the pauses, which say which workers are drained.
    pub(super) async fn with_pauses(&self, client: &Client) -> Result<&(Vec<WorkerView>, PauseView), Error> {
        self.0.get_or_try_init(|| read(client)).await
    }
}

async fn read(client: &Client) -> Result<(Vec<WorkerView>, PauseView), Error> {
    let mut pauses = client.pauses().await?;
    let workers = outside::beside_nodes(client, &mut pauses).await?;
    Ok((workers, pauses))
}
