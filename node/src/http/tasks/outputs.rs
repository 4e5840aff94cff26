//! The routes `/v1/tasks/{id}/stdout`, `stderr` and `files`: the whole output of an ended command, through any node.
//!
//! A task's result holds only a limited amount of output. Longer output is in a file, which may be on another node. The
//! route `files` returns the files that the command has returned. A client may ask for a section, with `offset` and
//! `limit` or with the header `Range`.
//!
//! # Invariants
//!
//! * A client that may read the task may read its output.
//! * For each client, a node holds in memory either one *piece*, a whole response of at most `PIECE_MAX` bytes, or one
//!   *part*, the result of one read for a longer response, which is streamed.
//! * A response announces its length, so a client notices if it breaks off.

use std::io;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse as _;
use futures_util::{StreamExt as _, stream};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;
use tenure_api::tasks::outputs::{self, OutputQuery, PIECE_MAX};
use tenure_sdk::handler::outputs::OutputStream;
use tenure_sdk::tasks::output_reader::{self, OutputReader};

use super::task::{naming_task, task_id};
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};
use crate::http::server::streams::UNBUFFERED;

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(outputs::STDOUT, |state, headers, id, query| send(state, headers, id, query, OutputStream::Stdout));
    routes.add(outputs::STDERR, |state, headers, id, query| send(state, headers, id, query, OutputStream::Stderr));
    routes.add(outputs::RETURNED, |state, headers, id, query| send(state, headers, id, query, OutputStream::Returned));
}

async fn send(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    query: OutputQuery,
    stream: OutputStream,
) -> HandlerResult {
    let (id, client) = (task_id(&id)?, state.client(&headers));
    let mut reader =
        state.answer(output_reader::open(&client, id, stream)).await.map_err(|error| naming_task(id, error))?;
    let etag = format!("\"{}\"", reader.sha256());
    // The header `Range` counts only if the query has no parameters.
    let (size, range) = (reader.size(), range_start(&headers, &etag).filter(|_| query == OutputQuery::default()));
    if range.is_some_and(|start| start >= size) {
        return Ok((StatusCode::RANGE_NOT_SATISFIABLE, [("content-range", format!("bytes */{size}"))]).into_response());
    }
    let offset = range.or(query.offset).unwrap_or_default();
    let Some(left) = size.checked_sub(offset) else {
        let why = format!("the offset {offset} is beyond the {stream} of {id}, which has {size} bytes");
        return Err(Diagnostic::new(Code::Invalid, why));
    };
    reader.seek(offset);
    let length = query.limit.map_or(left, |limit| left.min(limit).min(PIECE_MAX));
    let body = if length <= PIECE_MAX {
        buffered_body(reader, length as usize).await?
    } else {
        streamed_body(reader, &state).await?
    };
    let head = [
        ("content-type", "application/octet-stream".to_owned()),
        ("content-length", length.to_string()),
        ("etag", etag),
        // Output that looks like a web page must not run in a user's browser.
        ("x-content-type-options", "nosniff".to_owned()),
        ("x-offset", offset.to_string()),
        ("x-length", size.to_string()),
    ];
    let status = if range.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
    let range = range.map(|start| [("content-range", format!("bytes {start}-{}/{size}", size - 1))]);
    Ok((status, head, range, UNBUFFERED, body).into_response())
}

/// Reads `length` bytes before the response begins, so that each error reaches the client with its reason.
async fn buffered_body(mut reader: OutputReader, length: usize) -> HandlerResult<Body> {
    let mut piece = Vec::with_capacity(length);
    while piece.len() < length
        && let Some(part) = reader.next().await?
    {
        piece.extend_from_slice(&part[..part.len().min(length - piece.len())]);
    }
    Ok(piece.into())
}

/// Returns a body that reads as fast as the client does. An error after its first part breaks the connection.
async fn streamed_body(mut reader: OutputReader, state: &HttpState) -> HandlerResult<Body> {
    let permit = state.streams.take()?;
    let first = reader.next().await?;
    let others = stream::try_unfold((reader, permit), |(mut reader, permit)| async move {
        let part = reader.next().await.map_err(io::Error::other)?;
        io::Result::Ok(part.map(|part| (part, (reader, permit))))
    });
    let parts = stream::iter(first.map(Ok)).chain(others);
    Ok(Body::from_stream(parts.take_until(state.stopping.clone().cancelled_owned())))
}

/// Returns the position in `Range: bytes=N-`, which `curl -C` and `wget -c` send. RFC 9110 allows a server to ignore a
/// range, and requires it to if `If-Range` is not the `etag` of this output, because the client then has a part of
/// another output.
fn range_start(headers: &HeaderMap, etag: &str) -> Option<u64> {
    if headers.get(header::IF_RANGE).is_some_and(|known| known != etag) {
        return None;
    }
    headers.get(header::RANGE)?.to_str().ok()?.strip_circumfix("bytes=", '-')?.parse().ok()
}
