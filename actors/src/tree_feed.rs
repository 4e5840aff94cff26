//! The feed that carries the changes of the ZooKeeper tree (its *news*) from the replica to the ZooKeeper gateway,
//! which runs on another thread and is called the *reader* here.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_protocol::Nanos;
use tenure_protocol::replica::{Replica, TreeNews};
use tenure_state::TreeChange;
use tokio::sync::Notify;

/// The changes that the reader has not taken yet. The replica never waits for the reader, so they accumulate. Cheap to
/// clone.
#[derive(Clone, Debug, Default)]
pub struct TreeFeed(Arc<SharedTreeChanges>);

#[derive(Debug, Default)]
struct SharedTreeChanges {
    waiting: Mutex<PendingChanges>,
    is_urgent: Notify,
}

#[derive(Debug, Default)]
struct PendingChanges {
    news: Option<TreeNews>,
    /// True if the reader wants each change immediately.
    is_eager: bool,
}

impl TreeFeed {
    /// Removes and returns the waiting news. They cover at least every step of the replica whose messages have already
    /// left the node.
    #[must_use]
    pub fn take(&self) -> Option<TreeNews> {
        self.0.waiting.lock().news.take()
    }

    /// Sets whether the reader wants each change immediately. That costs every write two messages and a wake-up.
    pub fn set_eager(&self, is_eager: bool) {
        let mut waiting = self.0.waiting.lock();
        waiting.is_eager = is_eager;
        if is_eager && waiting.news.as_ref().is_some_and(|news| news.tree.is_some()) {
            self.0.is_urgent.notify_one();
        }
    }

    /// Waits for urgent news: any change for an eager reader, the end of a ZooKeeper client's connection,
    /// dropped changes, or many changes.
    pub async fn urgent(&self) {
        self.0.is_urgent.notified().await;
    }

    /// Takes the news of a step from the replica.
    pub(crate) fn fill(&self, replica: &mut Replica, now: Nanos) {
        let Some(latest_news) = replica.take_tree_news(now) else { return };
        let mut waiting = self.0.waiting.lock();
        replica.follow_tree(waiting.is_eager);
        // `tree` is a new copy of the tree, which the news have if the tree has changed.
        let is_urgent = (waiting.is_eager && latest_news.tree.is_some())
            || latest_news.changes.iter().any(|change| matches!(change, TreeChange::Disconnected(_)));
        let news = waiting.news.get_or_insert_default();
        news.append(latest_news);
        let is_urgent = is_urgent || news.has_gap || news.changes.len() > URGENT_CHANGES;
        drop(waiting);
        if is_urgent {
            self.0.is_urgent.notify_one();
        }
    }
}

/// The number of waiting changes for which any reader is woken. It is far below the number at which changes are
/// dropped.
const URGENT_CHANGES: usize = 4_096;
