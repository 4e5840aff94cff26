//! The loop of the thread: it passes the news to the archive, sends answers, and reports failures.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use protocol::ClusterTime;
use protocol::replica::{HistoryQuestion, TaskNews};
use protocol::task_history::{GapCause, HistoryPage};
use tokio::runtime::Handle;

use super::archive::Archive;
use super::feed::Round;
use super::{HistoryFeed, HistorySettings, show_failing};
use crate::outbound::Outbound;
use crate::store::spare::{self, Shortage};

/// The state of the thread.
pub(super) struct Writer {
    data: PathBuf,
    settings: HistorySettings,
    feed: HistoryFeed,
    outbound: Outbound,
    /// The runtime of the links.
    runtime: Handle,
    /// `None` until the node has applied an entry, and while the files cannot be read.
    archive: Option<Archive>,
    short_since: Option<Instant>,
}

impl Writer {
    /// Creates the writer. Called on the thread of the actors.
    pub(super) fn new(data: &Path, settings: HistorySettings, feed: HistoryFeed, outbound: Outbound) -> Self {
        let (data, runtime) = (data.to_owned(), Handle::current());
        show_failing(false);
        Self { data, settings, feed, outbound, runtime, archive: None, short_since: None }
    }

    /// Works until the feed is closed.
    pub(super) fn run(mut self) {
        let (mut is_last, mut is_failing) = (false, false);
        while !is_last {
            let round = self.feed.take();
            is_last = round.is_last;
            let result = self.handle(round);
            match (&result, is_failing) {
                (Err(error), false) => {
                    tracing::warn!(%error, "cannot write the task history in {}", self.folder().display());
                }
                (Ok(()), true) => tracing::info!("the task history is written again"),
                _ => {}
            }
            is_failing = result.is_err();
            show_failing(is_failing);
        }
    }

    fn handle(&mut self, Round { news, position, .. }: Round) -> io::Result<()> {
        if news.is_empty() && position.time == ClusterTime(0) {
            return Ok(());
        }
        let opened = self.archive.take().map_or_else(|| Archive::open(&self.folder(), self.settings, position), Ok);
        let mut archive = opened.inspect_err(|_| self.refuse_searches(&news))?;
        archive.set_time(position.time);
        let mut questions = Vec::new();
        for item in news.into_iter().flatten() {
            match item {
                TaskNews::Ended(mut ending) => {
                    (self.settings.interpret)(&mut ending);
                    archive.add(&ending.abridged());
                }
                TaskNews::Skipped(mark, cause) => archive.skip(mark, cause),
                TaskNews::Asked(question) => questions.push(question),
            }
        }
        // The news of earlier rounds are lost if the archive could not be opened.
        archive.skip(position.mark, GapCause::Disk);
        let result = archive.trim(self.missing_bytes()).and(archive.flush());
        questions.iter().for_each(|question| self.answer(question, archive.search(&question.search)));
        self.archive = Some(archive);
        result
    }

    fn refuse_searches(&self, news: &[Vec<TaskNews>]) {
        for item in news.iter().flatten() {
            if let TaskNews::Asked(question) = item {
                self.answer(question, HistoryPage::missing(GapCause::Disk));
            }
        }
    }

    fn answer(&self, question: &HistoryQuestion, page: HistoryPage) {
        let ((to, response), outbound) = (question.answer(page), self.outbound.clone());
        self.runtime.spawn(async move { outbound.send(to, response.into()) });
    }

    /// Returns the space that the history must give to the log, in bytes.
    fn missing_bytes(&mut self) -> u64 {
        let bytes = Shortage::of(&self.data, 0).bytes;
        self.short_since = (bytes > 0).then(|| self.short_since.unwrap_or_else(Instant::now));
        if self.short_since.is_some_and(|since| since.elapsed() > GRACE) { bytes } else { 0 }
    }

    fn folder(&self) -> PathBuf {
        self.data.join(spare::HISTORY)
    }
}

/// The time for which a shortage of space is left to the output of attempts, which gives way first.
const GRACE: Duration = Duration::from_secs(3);
