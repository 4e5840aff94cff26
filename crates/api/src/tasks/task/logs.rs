//! The request for the output of an attempt.

use std::time::Duration;

query! {
    /// The query of [`LOGS`](super::LOGS).
    LogsQuery {
        /// The number of the attempt. The default is the latest attempt.
        attempt: Option<u32>,
        /// The position in the output at which to begin, in bytes.
        offset: Option<u64>,
        /// Streams the output until the attempt has finished.
        follow: bool,
        /// Waits up to this long for more output, and returns only the next chunk. The header `X-Last` marks the final
        /// chunk.
        wait: Option<Duration>,
        /// Starts at most this many bytes before the current end of the output. The header `X-Offset` gives the actual
        /// position.
        tail_bytes: Option<u64>,
        /// Selects only `stdout` or `stderr`. Positions then refer to that stream. Available only for a command that
        /// was submitted with `split_log`.
        stream: Option<String>,
    }
}
