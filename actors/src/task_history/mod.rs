//! The task history of this node: a thread that stores a summary of each finished task in files, and searches them.
//!
//! Suppose that an operator looks for the tasks that failed last night. Their records may have left the replicated
//! state, but each node that applied the log has written their summaries. The event that a task finishes is called an
//! *end*, and ends have rising serial numbers. A *gap* is a range of ends that this node's files lack.
//!
//! The replica puts ends and searches, its *news*, into the `feed`. The `writer` takes them about once a second, and
//! immediately for a search. The `history_store` sorts tasks into three `series` of files, and removes old files.
//! `segment` defines the format of a file. Through the `handle`, the node erases tasks, and fills gaps with `excerpt`s
//! from other nodes.
//!
//! # Invariants
//!
//! * The replica never waits for the thread, and no error of these files stops the node.
//! * An end is stored at most once, although a restart applies entries again.
//! * A search returns each end that meets its conditions and is not erased, or a gap that covers it.

mod class;
mod class_directory;
mod excerpt;
mod exchange;
mod feed;
mod frames;
mod handle;
mod history_store;
mod merge;
mod scan;
mod segment;
mod series;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_protocol::task_history::EndedTask;
use tokio::sync::oneshot;

pub(crate) use self::class::is_segment;
pub use self::excerpt::Excerpt;
pub use self::exchange::{HistoryReply, HistoryRequest, Wanted};
pub(crate) use self::feed::HistoryFeed;
pub use self::handle::HistoryHandle;
pub use self::merge::merge;
use self::writer::HistoryWriter;
use crate::client::ClientHandle;
use crate::fatal::Fatal;
use crate::outbound::Outbound;
use crate::store::spare;

/// Settings of the task history.
#[derive(Clone, Copy, Debug)]
pub struct HistorySettings {
    /// The time for which a finished task is kept. Zero turns the history off.
    pub keep: Duration,
    /// The size of all files, in bytes. Zero turns the history off.
    pub bytes: u64,
    /// The function that finds the command, the exit code and stderr in the input and output of a task.
    pub interpret: fn(&mut EndedTask),
}

impl Default for HistorySettings {
    fn default() -> Self {
        Self { keep: Duration::from_hours(30 * 24), bytes: 1 << 30, interpret: |_| {} }
    }
}

/// The thread of the history. It ends soon after this value is dropped.
pub(crate) struct HistoryThread {
    feed: HistoryFeed,
    data: PathBuf,
    is_on: bool,
    had_files: bool,
    has_ended: oneshot::Receiver<()>,
}

impl HistoryThread {
    /// Starts the thread, unless the history is off and has no files. The caller has locked the data directory.
    pub(crate) fn start(
        data: &Path,
        settings: HistorySettings,
        outbound: Outbound,
        fatal: Fatal,
    ) -> io::Result<Option<Self>> {
        let directory = data.join(spare::HISTORY);
        let (is_on, had_files) = (!settings.keep.is_zero() && settings.bytes > 0, directory.is_dir());
        let settings = match (is_on, had_files) {
            (true, _) => settings,
            // The history is off. Its files are kept, but erased tasks must still be removed from them.
            (false, true) => HistorySettings { keep: Duration::MAX, bytes: u64::MAX, ..settings },
            (false, false) => return Ok(None),
        };
        let (feed, (end, has_ended)) = (HistoryFeed::default(), oneshot::channel());
        let writer = HistoryWriter::new(directory, settings, feed.clone(), outbound);
        std::thread::Builder::new().name("tenure-history".into()).spawn(move || {
            fatal.catch("the writer of the task history", || writer.run());
            drop(end);
        })?;
        Ok(Some(Self { feed, data: data.into(), is_on, had_files, has_ended }))
    }

    /// Returns the queue for the news of the replica, unless the history is off.
    pub(crate) fn feed(&self) -> Option<HistoryFeed> {
        self.is_on.then(|| self.feed.clone())
    }

    pub(crate) fn handle(&self, client: ClientHandle) -> HistoryHandle {
        let Self { is_on, had_files, .. } = *self;
        HistoryHandle { feed: self.feed.clone(), client, data: self.data.clone(), is_on, had_files }
    }

    /// Waits until the thread has written the last news.
    pub(crate) async fn finish(mut self) {
        self.feed.close();
        // The thread drops the sender.
        let _ = (&mut self.has_ended).await;
    }
}

impl Drop for HistoryThread {
    fn drop(&mut self) {
        self.feed.close();
    }
}

fn set_failing_metric(is_failing: bool) {
    metrics::gauge!("tenure_history_failing").set(if is_failing { 1.0 } else { 0.0 });
}
