//! The task history of this node: a thread that stores the ends of tasks in files, and searches them.
//!
//! The replica puts its news into the `feed`. The `writer` takes them about once a second, and at once for a search.
//! The `archive` sorts tasks into three `series` of files, and removes old ones. `segment` has the format of a file.
//!
//! # Invariants
//!
//! * The replica never waits for the thread, and no error of these files stops the node.
//! * An end is stored at most once, although a restart applies entries again.
//! * A search returns each end that meets its conditions, or a gap that covers it.

mod archive;
mod feed;
mod scan;
mod segment;
mod series;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::path::Path;
use std::time::Duration;

use protocol::task_history::Ending;
use tokio::sync::oneshot;

pub(crate) use self::feed::HistoryFeed;
pub(crate) use self::series::is_segment;
use self::writer::Writer;
use crate::fatal::Fatal;
use crate::outbound::Outbound;

/// Settings of the task history.
#[derive(Clone, Copy, Debug)]
pub struct HistorySettings {
    /// The time for which an ended task is kept. Zero turns the history off.
    pub keep: Duration,
    /// The size of all files, in bytes. Zero turns the history off.
    pub bytes: u64,
    /// The function that finds the command, the exit code and stderr in the input and output of a task.
    pub interpret: fn(&mut Ending),
}

impl Default for HistorySettings {
    fn default() -> Self {
        Self { keep: Duration::from_secs(30 * 24 * 3600), bytes: 1 << 30, interpret: |_| {} }
    }
}

/// The thread of the history. It ends soon after this value.
pub(crate) struct HistoryThread {
    pub(crate) feed: HistoryFeed,
    has_ended: oneshot::Receiver<()>,
}

impl HistoryThread {
    /// Starts the thread, unless the settings turn the history off. The caller has locked the data folder.
    pub(crate) fn start(
        data: &Path,
        settings: HistorySettings,
        outbound: Outbound,
        fatal: Fatal,
    ) -> io::Result<Option<Self>> {
        if settings.keep.is_zero() || settings.bytes == 0 {
            return Ok(None);
        }
        let (feed, (end, has_ended)) = (HistoryFeed::default(), oneshot::channel());
        let writer = Writer::new(data, settings, feed.clone(), outbound);
        std::thread::Builder::new().name("tenure-history".into()).spawn(move || {
            fatal.catch("the writer of the task history", || writer.run());
            drop(end);
        })?;
        Ok(Some(Self { feed, has_ended }))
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

fn show_failing(is_failing: bool) {
    metrics::gauge!("tenure_history_failing").set(if is_failing { 1.0 } else { 0.0 });
}
