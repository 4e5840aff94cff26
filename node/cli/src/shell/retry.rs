//! The repetition of a step that consists of several requests, or that must reach one certain node.
//!
//! The HTTP client itself repeats a single request, at any node.

use std::time::{Duration, Instant};

use api::diagnostic::Diagnostic;

/// Repeats a step while its error may pass, at most for `timeout`.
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

/// Pause before a step is repeated.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);
