//! The handle through which the node runs operations, called orders, on the thread of the task history.
//!
//! Only that thread touches the files of the history. The node uses this handle to erase tasks, to serve the searches
//! of other nodes, and to fill *gaps*: ranges of finished tasks that its own files lack, for example because it was
//! down. To fill a gap, a node picks one from `wanted`, another node responds with `fetch`, and the first node stores
//! that response with `fill`.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::erasure::TaskSet;
use tenure_protocol::task_history::{HistoryPage, HistorySearch};
use tenure_protocol::{ClusterTime, NodeId};
use tenure_state::{Answer, Query};
use tokio::sync::oneshot;

use super::feed::PageCompleter;
use super::history_store::HistoryStore;
use super::segment::SEGMENT_MAX;
use super::{HistoryFeed, HistoryReply, Wanted};
use crate::client::ClientHandle;
use crate::store::spare::{self, Worth};

/// The task history of this node. Cheap to clone.
///
/// Each order handles one file, so the thread can record finished tasks and serve searches between two orders. Errors
/// are returned as messages.
#[derive(Clone)]
pub struct HistoryHandle {
    /// The queue that carries orders, and the tasks that have finished, to the thread.
    pub(super) feed: HistoryFeed,
    pub(super) client: ClientHandle,
    /// The node's data directory.
    pub(super) data: PathBuf,
    pub(super) is_on: bool,
    /// True if the directory of the history existed when this process started.
    pub(super) had_files: bool,
}

impl HistoryHandle {
    /// Returns true if the node adds tasks to its history. Otherwise it only has the files of an earlier process.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns true if the history may have files.
    #[must_use]
    pub fn has_files(&self) -> bool {
        // The serial number counts the finished tasks. Once there is one, this process may have written a file.
        self.had_files || self.feed.position().mark.serial > 0
    }

    /// Returns the gaps that are worth filling, the most valuable first.
    pub async fn wanted(&self) -> Result<Vec<Wanted>, String> {
        self.run_on_thread(|store| Ok(store.wanted())).await
    }

    /// Responds to a node that wants to fill a gap.
    pub async fn fetch(&self, wanted: Wanted) -> Result<HistoryReply, String> {
        self.run_on_thread(move |store| store.fetch(wanted)).await
    }

    /// Stores the response of another node to [`Self::fetch`], durably.
    pub async fn fill(&self, wanted: Wanted, reply: HistoryReply) -> Result<(), String> {
        let data = self.data.clone();
        self.run_on_thread(move |store| {
            // Requires free space for a file of the greatest size, so that it is not evicted immediately from a nearly
            // full disk. Only the least valuable files are evicted for it: outputs that their client has received, or
            // that the output store has.
            if matches!(reply, HistoryReply::Excerpt(_)) && !spare::make_room(&data, SEGMENT_MAX, Worth::SpareOutput) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            store.fill(wanted, reply)
        })
        .await
    }

    /// Serves the search of another node. The search goes through the replica, which waits for the most recently
    /// finished tasks and hides erased ones.
    pub async fn search(&self, search: Box<HistorySearch>, timeout: Duration) -> Result<HistoryReply, String> {
        match self.client.call(CallWork::Read(Query::TaskHistory(search), Consistency::Linearizable), timeout).await {
            Ok(Answer::TaskHistory(page)) => Ok(HistoryReply::Page(page)),
            Ok(_) => Err("the search was refused".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Sets the function that adds the missing tasks to a page of search results, if this node's history has gaps. It
    /// is used for the searches of other processes, such as clients, which cannot ask the voters themselves.
    ///
    /// The function gets the id of that process, and runs on the thread that sends heartbeats. Only the first call of
    /// this method has an effect.
    pub fn complete_with<F>(&self, complete: impl Fn(NodeId, HistorySearch, HistoryPage) -> F + Send + Sync + 'static)
    where
        F: Future<Output = HistoryPage> + Send + 'static,
    {
        let completion: PageCompleter = Box::new(move |asker, search, page| Box::pin(complete(asker, search, page)));
        self.feed.complete_with(completion);
    }

    /// Carries out the cluster's erasures: removes the `erased` tasks from all files, and returns when that is done.
    /// Also advances the history's clock to the cluster time `now`.
    pub async fn obey(&self, erased: TaskSet, now: ClusterTime) -> Result<(), String> {
        let begin = move |store: &mut HistoryStore| {
            store.set_time(now);
            store.set_erased(erased);
            store.erase_next()
        };
        let mut has_more = self.run_on_thread(begin).await?;
        while has_more {
            has_more = self.run_on_thread(HistoryStore::erase_next).await?;
        }
        Ok(())
    }

    /// Runs `work` as an order on the thread of the history, and waits for its result.
    async fn run_on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut HistoryStore) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let (reply, result) = oneshot::channel();
        // The caller may have stopped waiting.
        self.feed.order(Box::new(move |store: &mut HistoryStore| drop(reply.send(work(store)))));
        match tokio::time::timeout(ORDER_MAX, result).await {
            Ok(Ok(result)) => result.map_err(|error| format!("the task history has failed: {error}")),
            Ok(Err(_)) | Err(_) => Err("the files of the task history are not available".to_owned()),
        }
    }
}

/// The longest wait for one order.
const ORDER_MAX: Duration = Duration::from_secs(10);
