//! The lease of a node's worker, as its attempts see it.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_actors::WorkerLease;

/// The newest lease of a worker. Its clones share it.
#[derive(Clone, Debug, Default)]
pub struct SharedLease(Arc<Mutex<Option<WorkerLease>>>);

impl SharedLease {
    /// Replaces the lease.
    pub fn set(&self, lease: WorkerLease) {
        *self.0.lock() = Some(lease);
    }

    pub(crate) fn get(&self) -> Option<WorkerLease> {
        self.0.lock().clone()
    }
}
