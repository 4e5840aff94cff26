//! The bounded queue that carries work to the thread of the task history.
//!
//! The replica adds *news*, such as a task that has finished or a client's search. The node adds *orders*, which are
//! functions that work on the files. The thread takes everything that is queued as one batch. If it falls too far
//! behind, news are dropped, and the history has a gap there.
//!
//! The replica calls `fill`, the node calls `order`, and the thread calls `take`. The feed also stores a function of
//! the node (`PageCompleter`) that asks other nodes for the tasks in such gaps. The thread's response to a search
//! passes through it, in `complete`.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tenure_protocol::replica::{Replica, TaskNews};
use tenure_protocol::task_history::{EndedTask, GapCause, HistoryPage, HistorySearch, Mark};
use tenure_protocol::{ClusterId, ClusterTime, NodeId};

use super::history_store::HistoryStore;

/// The queue of the news and orders that the thread has not taken yet. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct HistoryFeed(Arc<SharedFeedBatch>);

#[derive(Default)]
struct SharedFeedBatch {
    batch: Mutex<FeedBatch>,
    /// Wakes the thread when the batch should not wait any longer.
    is_urgent: Condvar,
    completion: OnceLock<PageCompleter>,
}

/// The work that the thread takes as one batch.
#[derive(Default)]
pub(super) struct FeedBatch {
    /// The news, in the lists in which the replica has passed them, so that no item is copied.
    pub(super) news: Vec<Vec<TaskNews>>,
    /// The orders, which run after the news.
    pub(super) orders: Vec<HistoryJob>,
    /// The last finished task that was dropped because the queue was full. All tasks that finished between the last
    /// item of `news` and this task were dropped, too.
    dropped: Option<Mark>,
    pub(super) position: ReplicaPosition,
    /// True if the thread ends after this batch.
    pub(super) is_last: bool,
    /// The memory that the news take, in bytes.
    bytes: usize,
    /// The number of searches among the news.
    searches: usize,
}

/// An order: a function of the node that works on the files.
pub(super) type HistoryJob = Box<dyn FnOnce(&mut HistoryStore) + Send>;

/// The function that fills the gaps in a page of search results with the tasks of other nodes, before the requesting
/// process gets it.
pub(super) type PageCompleter =
    Box<dyn Fn(NodeId, HistorySearch, HistoryPage) -> Pin<Box<dyn Future<Output = HistoryPage> + Send>> + Send + Sync>;

/// The position that the replica had reached when it passed its latest news.
#[derive(Clone, Copy, Default)]
pub(super) struct ReplicaPosition {
    pub(super) cluster: ClusterId,
    pub(super) time: ClusterTime,
    /// The last finished task, by its serial number and date.
    pub(super) mark: Mark,
}

impl HistoryFeed {
    /// Takes the news from the replica.
    pub(crate) fn fill(&self, replica: &mut Replica) {
        let cluster = replica.founding().genesis().map_or(ClusterId::NONE, |genesis| genesis.cluster);
        let position = ReplicaPosition { cluster, time: replica.state().time(), mark: replica.state().history_mark() };
        self.push(replica.take_task_news(), position);
    }

    /// Adds news, or drops them if the queue is full. A client retries a search that gets no response.
    pub(super) fn push(&self, mut news: Vec<TaskNews>, position: ReplicaPosition) {
        let mut batch = self.0.batch.lock();
        batch.position = position;
        if news.is_empty() {
            return;
        }
        if batch.bytes > WAITING_MAX {
            batch.dropped = Some(position.mark);
            return super::set_failing_metric(true);
        }
        news.retain(|item| batch.admit(item));
        if !news.is_empty() {
            batch.bytes += news.capacity() * size_of::<TaskNews>();
            batch.news.push(news);
        }
        if batch.is_urgent() {
            self.0.is_urgent.notify_one();
        }
    }

    /// Adds an order, or drops it if too many wait or the thread ends.
    pub(super) fn order(&self, order: HistoryJob) {
        let mut batch = self.0.batch.lock();
        if !batch.is_last && batch.orders.len() < ORDERS_MAX {
            batch.orders.push(order);
            self.0.is_urgent.notify_one();
        }
    }

    /// Sets the function that `complete` uses. Only the first call has an effect.
    pub(super) fn complete_with(&self, completion: PageCompleter) {
        drop(self.0.completion.set(completion));
    }

    /// Fills the gaps of a page with the `PageCompleter`, if the page has gaps and another process has asked for it.
    pub(super) async fn complete(&self, asker: NodeId, search: HistorySearch, page: &mut HistoryPage) {
        if let Some(complete) = self.0.completion.get()
            && asker != page.node
            && !page.gaps.is_empty()
        {
            *page = complete(asker, search, std::mem::take(page)).await;
        }
    }

    pub(super) fn position(&self) -> ReplicaPosition {
        self.0.batch.lock().position
    }

    /// Waits for urgent news, at most for [`INTERVAL`], and returns everything that is queued.
    pub(super) fn take(&self) -> FeedBatch {
        let mut waiting = self.0.batch.lock();
        self.0.is_urgent.wait_while_for(&mut waiting, |batch| !batch.is_urgent(), INTERVAL);
        let mut batch = std::mem::take(&mut *waiting);
        // The position and `is_last` also apply to the next batch.
        (waiting.position, waiting.is_last) = (batch.position, batch.is_last);
        // If tasks were dropped, a last item tells the thread to record the gap.
        batch.news.extend(batch.dropped.map(|mark| vec![TaskNews::Skipped(mark, GapCause::Overload)]));
        batch
    }

    /// Makes the next batch the last one.
    pub(super) fn close(&self) {
        self.0.batch.lock().is_last = true;
        self.0.is_urgent.notify_one();
    }
}

impl ReplicaPosition {
    /// Returns true if the replica has applied entries or a snapshot.
    pub(super) fn has_state(self) -> bool {
        self.time.0 > 0 || self.mark.serial > 0
    }
}

impl FeedBatch {
    /// Counts an item. Returns false for a search beyond the limit.
    fn admit(&mut self, item: &TaskNews) -> bool {
        match item {
            TaskNews::Ended(EndedTask { task, output }) => {
                self.bytes += task.input.len() + task.message.len() + output.len();
            }
            TaskNews::Skipped(..) => {}
            TaskNews::Asked(_) if self.searches == SEARCHES_MAX => return false,
            TaskNews::Asked(_) => self.searches += 1,
        }
        true
    }

    fn is_urgent(&self) -> bool {
        self.is_last || self.searches > 0 || !self.orders.is_empty() || self.bytes > URGENT_BYTES
    }
}

/// The longest time for which news wait. Waking the thread for each finished task would cost more than writing it.
const INTERVAL: Duration = Duration::from_secs(1);

/// The size of the news for which the thread is woken, in bytes.
const URGENT_BYTES: usize = 512 << 10;

/// The size of the news above which further ones are dropped, in bytes.
pub(super) const WAITING_MAX: usize = 64 << 20;

/// The maximum number of searches in one batch. Finished tasks are not written while a search runs.
const SEARCHES_MAX: usize = 16;

/// The maximum number of orders in one batch.
const ORDERS_MAX: usize = 64;
