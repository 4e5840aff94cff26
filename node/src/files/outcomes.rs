//! The files of an attempt that has just ended. The worker reports the outcome only after it has tried to copy them to
//! a second location (O1 in `docs/internals/rules.md`).

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_protocol::Attempt;
use tenure_protocol::files::{FileRef, Input};
use tenure_sdk::handler::outputs::OutputFiles;

use super::Files;

/// The files that an attempt leaves on its node.
pub(crate) struct AttemptFiles {
    attempt: Attempt,
    outputs: Vec<FileRef>,
    /// True if the attempt has failed, and the end of its log is to be kept.
    has_failed_log: bool,
}

impl AttemptFiles {
    /// Returns `None` if the attempt leaves no file. Only a command has a `result` that can name one.
    pub(crate) fn from_result(attempt: Attempt, result: Option<&[u8]>, has_failed_log: bool) -> Option<Self> {
        let named = result.map(|result| OutputFiles::parse(result).refs(attempt.task)).unwrap_or_default();
        let outputs = Vec::from_iter(named.into_iter().map(|(_, file)| file));
        (has_failed_log || !outputs.is_empty()).then_some(Self { attempt, outputs, has_failed_log })
    }
}

impl Files {
    /// Starts to copy the files of an attempt. The future completes when the outcome may be reported. Dropping it does
    /// not stop the copying.
    pub(crate) fn replicate(&self, files: AttemptFiles) -> BoxFuture<'static, ()> {
        let AttemptFiles { attempt, outputs, has_failed_log } = files;
        let failed_log = has_failed_log.then_some(attempt);
        let reply = self.call(move |call| Input::Written { call, files: outputs, failed_log });
        async move {
            if let Some(obstacle) = reply.await.into_failure() {
                tracing::debug!(%attempt, "a file of an attempt has no second place: {obstacle}");
            }
        }
        .boxed()
    }
}
