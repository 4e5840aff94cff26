//! The whole outputs of ended commands.

use crate::endpoint::Name;
use crate::request::Raw;

endpoints! {
    group "tasks";

    /// Read the whole stdout of an ended command.
    STDOUT: Endpoint<Name, OutputQuery, Raw> = GET "/v1/tasks/{id}/stdout", "getTaskStdout" { .with(ranges) };

    /// Read the whole stderr of an ended command.
    STDERR: Endpoint<Name, OutputQuery, Raw> = GET "/v1/tasks/{id}/stderr", "getTaskStderr" { .with(ranges) };
}

#[cfg(test)]
fn ranges(operation: &mut crate::openapi::Operation<'_>) {
    let about = "The output. `X-Offset` is the position of its first byte, and `X-Length` the length of the whole. \
                 `ETag` is the SHA-256 of the whole.";
    operation.header("Range", "`bytes=N-` continues a download at this position. Other forms are ignored.");
    operation.header("If-Range", "The `ETag` of the first part. If the output has another one, `Range` is ignored.");
    operation.other(200, "application/octet-stream", about);
    operation.other(206, "application/octet-stream", "With `Range`: the rest of the output.");
    operation.empty(416, "With `Range`: no byte follows this position.");
}

query! {
    /// The query of [`STDOUT`] and [`STDERR`].
    OutputQuery {
        /// The position of the first byte.
        offset: Option<u64>,
        /// The maximum number of bytes. With it, the answer is one piece of at most 2 MiB.
        limit: Option<u64>,
    }
}

/// Maximum length of an answer to a request with a `limit`, in bytes.
pub const PIECE_MAX: u64 = 2 << 20;
