//! The resources that nodes and external workers have in use, for their lists and metrics.

use std::collections::BTreeMap;

use tenure_protocol::SessionId;
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_sdk::tasks::outside;
use tenure_state::{Resources, WorkerView};

/// The amounts that live and stopping attempts hold, by the sessions of their workers.
#[derive(Default)]
pub(crate) struct UsedResources(BTreeMap<SessionId, Resources>);

impl UsedResources {
    pub(crate) async fn read(client: &Client) -> Result<Self, Error> {
        outside::used_resources(client).await.map(Self)
    }

    /// Returns the amounts of one worker. CPUs that waiting parent tasks have lent to other attempts are left out,
    /// because they would count twice.
    pub(crate) fn at(&self, worker: &WorkerView) -> Resources {
        let mut used = self.0.get(&worker.session).cloned().unwrap_or_default();
        used.cpus = used.cpus.saturating_sub(worker.offer.held_by_parents.cpus);
        used
    }
}
