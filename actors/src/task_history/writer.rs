//! The main loop of the task history's thread.
//!
//! When a task finishes, the replica must not wait until its summary is on disk. So it puts the task into a queue, the
//! *feed*. This thread takes batches from the feed, and applies them to `HistoryStore`, the files of the history. A
//! batch has three parts:
//!
//! * `news` from the replica: finished tasks, gaps (tasks that the history has missed), and clients' searches.
//! * `orders`: functions that other parts of the node want to run on the `HistoryStore`.
//! * `position`: how far the replica had come when it sent the news. Its `mark` identifies the last finished task.

use std::io;
use std::path::PathBuf;

use tenure_protocol::replica::{HistoryQuestion, TaskNews};
use tenure_protocol::task_history::{GapCause, HistoryPage};
use tenure_state::Answer;
use tokio::runtime::Handle;

use super::feed::{FeedBatch, ReplicaPosition};
use super::history_store::HistoryStore;
use super::{HistoryFeed, HistorySettings, set_failing_metric};
use crate::outbound::Outbound;

/// The state of the thread.
pub(super) struct HistoryWriter {
    directory: PathBuf,
    settings: HistorySettings,
    feed: HistoryFeed,
    outbound: Outbound,
    /// The Tokio runtime of the actors, on which responses are completed and sent.
    runtime: Handle,
    /// `None` until the node has applied an entry or given an order, and while the files cannot be read.
    store: Option<HistoryStore>,
}

impl HistoryWriter {
    /// Creates the writer. Called on the thread of the actors.
    pub(super) fn new(directory: PathBuf, settings: HistorySettings, feed: HistoryFeed, outbound: Outbound) -> Self {
        set_failing_metric(false);
        Self { directory, settings, feed, outbound, runtime: Handle::current(), store: None }
    }

    /// Works until the feed is closed.
    pub(super) fn run(mut self) {
        let (mut is_last, mut is_failing) = (false, false);
        while !is_last {
            let batch = self.feed.take();
            is_last = batch.is_last;
            let result = self.handle(batch);
            match (&result, is_failing) {
                (Err(error), false) => {
                    tracing::warn!(%error, "cannot write the task history in {}", self.directory.display());
                }
                (Ok(()), true) => tracing::info!("the task history is written again"),
                _ => {}
            }
            is_failing = result.is_err();
            set_failing_metric(is_failing);
        }
    }

    /// Writes the tasks and gaps of a batch, and then answers its searches and runs its orders.
    fn handle(&mut self, FeedBatch { mut news, orders, position, .. }: FeedBatch) -> io::Result<()> {
        // The files are not opened until there is work, or the replica has applied an entry or a snapshot.
        if self.store.is_none() && news.is_empty() && orders.is_empty() && !position.has_state() {
            return Ok(());
        }
        let mut store = self.take_store(position).inspect_err(|_| self.refuse_searches(&news))?;
        let mut questions = Vec::new();
        for item in news.iter_mut().flatten() {
            match item {
                TaskNews::Ended(task) => {
                    // `interpret` finds the command, the exit code and stderr in the task's input and output. `abridge`
                    // then reduces the task to its summary.
                    (self.settings.interpret)(task);
                    store.add(task.abridge());
                }
                TaskNews::Skipped(mark, cause) => store.skip(*mark, *cause),
                TaskNews::Asked(question) => questions.push(question.clone()),
            }
        }
        // Frees the memory first: the news contain whole inputs and outputs, and a search or an order may take long.
        drop(news);
        // Records a gap if the store is still behind the replica. That happens if it could not be opened for earlier
        // batches, whose news are then lost.
        store.skip(position.mark, GapCause::Disk);
        // Remove the oldest data beyond the limits, and write the new data. Searches and orders run even if that fails.
        let result = store.trim().and(store.flush());
        questions.iter().for_each(|question| self.answer(question, store.search(&question.search)));
        orders.into_iter().for_each(|order| order(&mut store));
        self.store = Some(store);
        result
    }

    /// Takes the store out of `self`, or opens it, and tells it the replica's position. The caller puts it back.
    fn take_store(&mut self, position: ReplicaPosition) -> io::Result<HistoryStore> {
        let mut store = match self.store.take() {
            Some(store) => store,
            None => HistoryStore::open(&self.directory, self.settings, position.time)?,
        };
        store.follow(position)?;
        Ok(store)
    }

    /// Answers each search with a gap, because the files cannot be used.
    fn refuse_searches(&self, news: &[Vec<TaskNews>]) {
        for item in news.iter().flatten() {
            if let TaskNews::Asked(question) = item {
                self.answer(question, HistoryPage::missing(GapCause::Disk));
            }
        }
    }

    /// Sends a page of results to the node that has asked for it.
    fn answer(&self, question: &HistoryQuestion, page: HistoryPage) {
        let ((to, mut response), outbound) = (question.answer(page), self.outbound.clone());
        let (feed, asker, search) = (self.feed.clone(), response.origin.node, question.search.clone());
        self.runtime.spawn(async move {
            if let Ok(Answer::TaskHistory(page)) = &mut response.result {
                // If the page has gaps and is for another process, this tries to fill them first.
                feed.complete(asker, search, page).await;
            }
            outbound.send(to, response.into());
        });
    }
}
