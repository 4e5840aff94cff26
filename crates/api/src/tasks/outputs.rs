//! The complete outputs of finished commands.

use crate::endpoint::Name;
use crate::request::RawResponse;

endpoints! {
    group "tasks";

    /// Read the complete stdout of a finished command.
    STDOUT: Endpoint<Name, OutputQuery, RawResponse> = GET "/v1/tasks/{id}/stdout", "getTaskStdout" { .with(ranges) };

    /// Read the complete stderr of a finished command.
    STDERR: Endpoint<Name, OutputQuery, RawResponse> = GET "/v1/tasks/{id}/stderr", "getTaskStderr" { .with(ranges) };

    /// Read the files that a finished command has returned, as a tar archive.
    RETURNED: Endpoint<Name, OutputQuery, RawResponse> = GET "/v1/tasks/{id}/files", "getTaskFiles" { .with(ranges) };
}

#[cfg(test)]
fn ranges(operation: &mut crate::openapi::OpenApiOperation<'_>) {
    let about = "The output. `X-Offset` is the position of its first byte, and `X-Length` is its total length. \
                 `ETag` is the SHA-256 hash of the complete output.";
    operation.header("Range", "`bytes=N-` resumes a download at byte N. Other forms are ignored.");
    operation.header("If-Range", "The `ETag` of the first part. If the output has changed, `Range` is ignored.");
    operation.other(200, "application/octet-stream", about);
    operation.other(206, "application/octet-stream", "With `Range`: the rest of the output.");
    operation.empty(416, "With `Range`: the position is at or beyond the end of the output.");
}

query! {
    /// The query of [`STDOUT`], [`STDERR`] and [`RETURNED`].
    OutputQuery {
        /// The position of the first byte to return.
        offset: Option<u64>,
        /// The maximum number of bytes to return. If it is set, the response is a single chunk of at most 2 MiB.
        limit: Option<u64>,
    }
}

/// Maximum length of a response to a request with a `limit`, in bytes.
pub const PIECE_MAX: u64 = 2 << 20;
