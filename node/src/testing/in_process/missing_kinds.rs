//! The warning about tasks that no node of a test cluster can run. Without it, their test hangs and shows no reason.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_sdk::client::Client;
use tenure_state::KindView;

use crate::tasks::registry::{Registry, warn};

/// Detects task types without a handler. Each node has a clone, because a test may stop any of them.
#[derive(Clone)]
pub(super) struct MissingKinds {
    /// The task types that have a handler, or about which the warning was already given.
    known: Arc<Mutex<BTreeSet<String>>>,
}

impl MissingKinds {
    pub(super) fn new(handlers: &Registry) -> Self {
        Self { known: Arc::new(Mutex::new(handlers.by_kind().keys().cloned().collect())) }
    }

    /// Notes the kinds that one node has in addition.
    pub(super) fn add_handlers(&self, handlers: &Registry) {
        self.known.lock().extend(handlers.by_kind().keys().cloned());
    }

    /// Warns once of each such kind, until the future is dropped.
    pub(super) async fn watch(self, client: Client) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            for KindView { kind, .. } in self.find_new(&client).await {
                warn(&format!("tasks of the kind `{kind}` wait for a handler; give one to `TestCluster::builder()`"));
            }
        }
    }

    /// Returns the task types that have waiting tasks but no handler. Each is returned only once.
    pub(super) async fn find_new(&self, client: &Client) -> Vec<KindView> {
        let mut kinds = client.kinds(None, KINDS_MAX).await.unwrap_or_default();
        let mut known = self.known.lock();
        kinds.retain(|view| view.pending > 0 && known.insert(view.kind.clone()));
        kinds
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const KINDS_MAX: u32 = 1_000;
