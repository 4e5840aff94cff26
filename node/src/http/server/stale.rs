//! The parameter `?stale`: the node responds from its own state, even without a quorum.
//!
//! A middleware replaces the parameter by a header of the request, and
//! [`HttpState::client`](crate::http::HttpState::client) reads this header. So the routes do not need to know the
//! parameter.
//!
//! # Invariants
//!
//! * A response that may be old is marked with the header `x-stale`. A JSON document also has the field `stale`.

use std::collections::BTreeMap;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::stream;
use serde_json::value::RawValue;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::is_set;

use super::budget::Budget;
use super::entrance::NextLayer;

/// Returns true if the node may respond from its own state.
pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    headers.contains_key(STALE)
}

/// Returns true if the parameter is set in this URL. Middleware that runs before [`answer`] uses this, because the
/// header is not set yet.
pub(crate) fn is_requested_by(uri: &Uri) -> bool {
    without_flag(uri).is_some_and(|(_, is_set)| is_set)
}

/// Removes `stale` from the query of a read request, and marks the response. At a node that `is_read_only`, every read
/// is treated like this, and every write is refused.
pub(crate) async fn answer(
    is_read_only: bool,
    budget: &Budget,
    mut request: Box<Request>,
    next: impl NextLayer,
) -> Response {
    // Only this function may set the header, not the client.
    request.headers_mut().remove(STALE);
    let is_read = request.method().is_safe();
    if is_read_only && !is_read {
        return Diagnostic::new(Code::Quota, "the disk of this node is full, so it serves only reads")
            .hint("free some space on the disk of its data directory; the node then continues by itself")
            .into_response();
    }
    let mut is_stale = is_read_only;
    if let Some((uri, is_set)) = is_read.then(|| without_flag(request.uri())).flatten() {
        *request.uri_mut() = uri;
        is_stale |= is_set;
    }
    if !is_stale {
        return next.run(request).await;
    }
    request.headers_mut().insert(STALE, HeaderValue::from_static("true"));
    let response = next.run(request).await;
    if response.status().is_success() { Box::pin(marked(response, budget)).await } else { response }
}

/// Returns the URL without the parameter `stale`, and the parameter's value: true for `?stale`, and false for
/// `?stale=false`. Returns `None` if the URL has no such parameter.
fn without_flag(uri: &Uri) -> Option<(Uri, bool)> {
    let query = uri.query().filter(|query| query.contains("stale"))?;
    let (flags, rest): (Vec<&str>, Vec<&str>) =
        query.split('&').partition(|pair| pair.split('=').next() == Some("stale"));
    let is_set = is_set(flags.last()?.split_once('=').map_or("", |(_, value)| value));
    Some((format!("{}?{}", uri.path(), rest.join("&")).parse().ok()?, is_set))
}

/// Returns the response with the marks of a stale read.
pub(crate) async fn marked(response: Response, budget: &Budget) -> Response {
    let (mut head, body) = response.into_parts();
    head.headers.insert(STALE, HeaderValue::from_static("true"));
    if head.headers.get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return Response::from_parts(head, body);
    }
    head.headers.remove(header::CONTENT_LENGTH);
    // The routes limit the size of their responses, so no limit is needed here.
    let bytes = match axum::body::to_bytes(body, usize::MAX).await {
        Ok(bytes) => bytes,
        // The response breaks off, as it would without the marks.
        Err(error) => return Response::from_parts(head, Body::from_stream(stream::iter([Err::<Bytes, _>(error)]))),
    };
    let Ok(document) = with_field(&bytes) else { return Response::from_parts(head, bytes.into()) };
    // The new bytes take over the part of the budget that the old ones had.
    drop(bytes);
    budget.charge(document.into()).map(|bytes| Response::from_parts(head, Body::from(bytes))).into_response()
}

/// Adds the field `stale` to an object. The other values keep their text, so no number of an application is rounded.
fn with_field(json: &[u8]) -> serde_json::Result<Vec<u8>> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_slice(json)?;
    fields.insert("stale".to_owned(), RawValue::TRUE);
    serde_json::to_vec(&fields)
}

const STALE: HeaderName = HeaderName::from_static("x-stale");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_is_taken_out_of_the_address() {
        let rest = |uri: &str| without_flag(&uri.parse().unwrap()).map(|(uri, is_set)| (uri.to_string(), is_set));
        assert_eq!(rest("/v1/tasks?stale"), Some(("/v1/tasks?".into(), true)));
        assert_eq!(rest("/v1/tasks?limit=3&stale=true&after=t1"), Some(("/v1/tasks?limit=3&after=t1".into(), true)));
        assert_eq!(rest("/v1/tasks?stale=false"), Some(("/v1/tasks?".into(), false)));
        for kept in ["/v1/tasks", "/v1/tasks?limit=3", "/v1/tasks?staleness=1"] {
            assert_eq!(rest(kept), None, "{kept}");
        }
    }
}
