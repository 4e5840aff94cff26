//! A brake for clients that write in the background, so that a test can see a cluster at rest.

use std::sync::Arc;

use tokio::sync::RwLock;

/// A brake that the test and its clients share.
#[derive(Clone, Default)]
pub struct Brake(Arc<RwLock<()>>);

impl Brake {
    /// Waits until the brake is not applied. A client calls this before each request.
    pub async fn released(&self) {
        drop(self.0.read().await);
    }

    /// Lets the clients begin no request while `look` runs.
    pub fn apply_during(&self, look: impl FnOnce()) {
        let _applied = self.0.blocking_write();
        look();
    }
}
