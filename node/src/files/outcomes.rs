//! The files of an attempt that has just ended.
//!
//! # Invariants
//!
//! * An outcome is reported after its files have a second place, or after none could be had. The outcome never depends
//!   on that (O1).

use std::sync::Arc;
use std::time::{Duration, Instant};

use actors::links::cluster::FileRef;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use protocol::Attempt;
use sdk::handler::outputs::OutputFiles;
use tokio::time::timeout;

use super::Files;

/// The files that an attempt leaves on its node.
pub(crate) struct Remains {
    attempt: Attempt,
    outputs: Vec<FileRef>,
    has_failed_log: bool,
}

impl Remains {
    /// Returns `None` if the attempt leaves no file. Only a command has a `result` that can name one.
    pub(crate) fn of(attempt: Attempt, result: Option<&[u8]>, has_failed_log: bool) -> Option<Self> {
        let named = result.map(|result| OutputFiles::parse(result).refs(attempt.task)).unwrap_or_default();
        let outputs = Vec::from_iter(named.into_iter().map(|(_, file)| file));
        (has_failed_log || !outputs.is_empty()).then_some(Self { attempt, outputs, has_failed_log })
    }
}

impl Files {
    /// Begins to find partners for the files of an attempt. The future waits for that while any transfer advances.
    /// Dropping it stops nothing.
    pub(crate) fn secure(self: Arc<Self>, remains: Remains) -> BoxFuture<'static, ()> {
        remains.outputs.iter().for_each(|file| self.enter_new(*file));
        let mut progress = self.outgoing.progress.subscribe();
        let mut work = self.runtime.spawn(self.clone().protect_remains(remains).boxed());
        async move {
            while timeout(STALL_TIMEOUT, &mut work).await.is_err() && progress.borrow_and_update().has_changed() {}
        }
        .boxed()
    }

    async fn protect_remains(self: Arc<Self>, Remains { attempt, outputs: mut files, has_failed_log }: Remains) {
        let _pending = self.departure.outcomes.subscribe();
        if !self.peers.is_open().await {
            return;
        }
        if has_failed_log {
            files.extend(self.keep_log(attempt).await);
        }
        let transfers = Vec::from_iter(files.into_iter().map(|file| self.protect(file, self.intent())));
        for obstacle in join_all(transfers).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%attempt, "a file of an attempt has no second place: {obstacle}");
        }
    }

    /// Writes the end of an attempt's log to a file of its own.
    async fn keep_log(&self, attempt: Attempt) -> Option<FileRef> {
        let tail = self.logs.tail(attempt).await?;
        let kept = self.on_disk(move |disk| disk.keep_log(attempt, &tail)).await;
        let file = kept.inspect_err(|error| tracing::debug!(%attempt, %error, "the end of a log is not kept")).ok()?;
        self.enter_new(file);
        Some(file)
    }

    /// After a restore, an attempt can have the number of an earlier one whose file is still known.
    fn enter_new(&self, file: FileRef) {
        let mut ledger = self.ledger();
        ledger.forget(file.id);
        ledger.enter(file, Instant::now());
    }
}

/// Time without any progress after which an outcome is reported all the same.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
