//! Retries of an operation that consists of several requests, or that must reach one particular node.
//!
//! The HTTP client itself repeats a single request, at any node. The two functions here repeat a *step*, which is any
//! async operation of a command. `retrying` is silent, and its timeout counts from the first try. `reconnecting` is for
//! commands that may wait for hours: its limit is optional and counts from the first failure, and it tells the user
//! that it retries.

use std::time::{Duration, Instant};

use tenure_api::diagnostic::Diagnostic;

use crate::shell::output::Output;

/// Repeats a step while its error is retryable, at most for `timeout`.
pub(crate) async fn retrying<T, F>(timeout: Duration, step: impl Fn() -> F) -> Result<T, Diagnostic>
where
    F: Future<Output = Result<T, Diagnostic>>,
{
    let begin = Instant::now();
    loop {
        match step().await {
            Err(error) if error.code.is_retryable() && begin.elapsed() < timeout => tokio::time::sleep(PAUSE).await,
            result => return result,
        }
    }
}

/// Repeats a step of a command that waits or follows, until the cluster responds again or the step has been failing for
/// `limit`. If that takes a while, it prints one note about the retries. Most commands use this only after the cluster
/// has responded, so that a wrong address fails immediately.
pub(crate) async fn reconnecting<T, F>(
    limit: Option<Duration>,
    output: &Output,
    step: impl Fn() -> F,
) -> Result<T, Diagnostic>
where
    F: Future<Output = Result<T, Diagnostic>>,
{
    let (begin, mut is_noted) = (Instant::now(), false);
    let mut failing_since = None;
    loop {
        let error = match step().await {
            Err(error) if error.code.is_retryable() => error,
            result => return result,
        };
        let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
        if limit.is_some_and(|limit| failing >= limit) {
            return Err(error);
        }
        if begin.elapsed() >= NOTE_AFTER && !std::mem::replace(&mut is_noted, true) {
            let cause = error.causes.first().map(|cause| format!(" ({cause})")).unwrap_or_default();
            output.note(format!("{}{cause}; retrying until a node answers", error.message));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Time without a response after which the user is told.
const NOTE_AFTER: Duration = Duration::from_secs(3);

/// Pause before a step is repeated.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);
