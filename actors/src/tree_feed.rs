//! The feed that carries the news of the tree from the replica to a server on another thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use protocol::replica::TreeNews;
use tokio::sync::Notify;

/// The news of the tree that have not been taken. The replica never waits for the reader: its news add up. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct TreeFeed(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    news: Mutex<Option<TreeNews>>,
    has_changed: Notify,
}

impl TreeFeed {
    /// Removes and returns the news. They include every step of the replica whose messages have left the node.
    #[must_use]
    pub fn take(&self) -> Option<TreeNews> {
        self.news().take()
    }

    /// Waits until the tree has changed since the last wait. A longer lease alone does not end the wait.
    pub async fn changed(&self) {
        self.0.has_changed.notified().await;
    }

    pub(crate) fn add(&self, news: TreeNews) {
        let has_changed = news.tree.is_some();
        self.news().get_or_insert_default().append(news);
        if has_changed {
            self.0.has_changed.notify_one();
        }
    }

    fn news(&self) -> MutexGuard<'_, Option<TreeNews>> {
        self.0.news.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
