//! The request for the output of an attempt.

use std::time::Duration;

query! {
    /// The query of [`LOGS`](super::LOGS).
    LogsQuery {
        /// The number of the attempt. The default is the last one.
        attempt: Option<u32>,
        /// The position in the output at which to begin, in bytes.
        offset: Option<u64>,
        /// The answer continues until the attempt has ended.
        follow: bool,
        /// Only the next part, as soon as there is any. `X-Last` says that nothing follows.
        wait: Option<Duration>,
        /// Begin at most so many bytes before the present end. `X-Offset` says where. Before cluster version 9, the log
        /// of another node begins at `offset`.
        tail_bytes: Option<u64>,
        /// Only `stdout` or `stderr`, with positions in that stream. Only a command with `split_log` has them.
        stream: Option<String>,
    }
}
