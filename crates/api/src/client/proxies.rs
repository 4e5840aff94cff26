//! Responses that do not come from a node: redirects, login pages and errors of proxies.
//!
//! Suppose that a proxy in front of the nodes answers the read of a key with its login page and the status 200. The
//! client must not return that page as the value. A status says nothing about its sender. So the client looks for marks
//! that the nodes of all releases send. A JSON document names its schema, an error (a *problem* document) has a `type`
//! of a known form, and raw bytes, such as the value of a key, come with a header of ours.
//! `proxies.py` in the Python package does the same.

use axum::http::response::Parts;
use axum::http::{Method, StatusCode, header};

use super::Request;
use super::exchange::{NodeFailure, Unreached};
use crate::cluster::{monitoring, status};
use crate::diagnostic::{Code, Diagnostic};
use crate::document::SCHEMA;

/// Returns true if a response comes from a node, and still has the encoding in which the node sent it.
pub(super) fn is_from_node(request: &Request, head: &Parts, body: &[u8]) -> bool {
    let path = request.path.split('?').next().unwrap_or_default();
    let body_contains = |mark: &str| body.windows(mark.len()).any(|part| part == mark.as_bytes());
    let content_type = header_text(head, header::CONTENT_TYPE).unwrap_or_default();
    match head.status.as_u16() {
        // The client asks for uncompressed responses, so a compressed one has been changed by a proxy.
        _ if content_encoding(head).is_some() => false,
        // The readiness route is the only one at which a node itself responds with 503 and plain text.
        // In that text, `[-]` marks a failed check, and `[+]` a passed one.
        503 if path == monitoring::READY.route.path && body_contains("[-]") => true,
        // The `type` of a node's problem document begins with this string.
        400.. => body_contains("\"about:blank#"),
        // Redirects count as responses of a proxy. 304 (Not Modified) is not a redirect.
        300..=303 | 305.. => false,
        _ if path == monitoring::LIVE.route.path || path == monitoring::READY.route.path => {
            body == b"ok\n" || body.starts_with(b"[+]")
        }
        _ if path == status::BACKUP.route.path => content_type.starts_with("application/octet-stream"),
        // The web UI, the metrics and responses without a body have no mark.
        _ if path.split('/').nth(1) != Some("v1") || [Method::HEAD, Method::OPTIONS].contains(&request.method) => true,
        _ => {
            RAW_MARKS.iter().any(|name| head.headers.contains_key(*name))
                || content_type.starts_with("text/event-stream")
                || (body.trim_ascii_start().starts_with(b"{") && body_contains(&format!("\"{SCHEMA}\"")))
        }
    }
}

/// Tells the client what to do after a response that is not from a node: try again `Later`, treat the address as
/// `Unreached`, or give up (`Final`).
pub(super) fn failure(node: &str, head: &Parts, body: &[u8]) -> NodeFailure {
    // `sent` is true if the proxy may have passed the request on to a node.
    let unreached = |sent| Unreached::new(in_words(head), sent);
    let refused = |code| {
        let quote = String::from_utf8_lossy(&body[..body.len().min(QUOTE_MAX)]);
        Diagnostic::new(code, format!("{node} answered {}: {quote}", head.status.as_u16()))
    };
    match head.status.as_u16() {
        429 => NodeFailure::Later(refused(Code::Busy)),
        // The proxy demands a login or refuses access, so it has not passed the request on.
        401 | 403 | 407 | 511 => NodeFailure::Unreached(Unreached { remedy: Some(REMEDY), ..unreached(false) }),
        // The proxy has timed out or failed, possibly after it passed the request on.
        408 | 500.. => {
            NodeFailure::Unreached(Unreached { is_late: head.status == StatusCode::GATEWAY_TIMEOUT, ..unreached(true) })
        }
        // The request is too large for the proxy. That is no fault of this address.
        413 | 414 | 431 => NodeFailure::Final(refused(Code::Internal)),
        // A proxy may also respond like this after it has passed the request on, and lost the node.
        _ => NodeFailure::Unreached(Unreached { remedy: Some(REMEDY), ..unreached(true) }),
    }
}

/// Describes a response that is not from a node.
pub(super) fn in_words(head: &Parts) -> String {
    let target = header_text(head, header::LOCATION).filter(|_| head.status.is_redirection());
    let detail = match (target, content_encoding(head)) {
        // The query of a login page may hold secrets.
        (Some(target), _) => format!(", with a redirect to {:.200}", target.split('?').next().unwrap_or_default()),
        (None, Some(coding)) => format!(", compressed with {coding:.20} in spite of `Accept-Encoding: identity`"),
        (None, None) if head.status.is_success() => ", with a page of its own".to_owned(),
        (None, None) => String::new(),
    };
    format!("a proxy answered {}{detail}", head.status)
}

fn content_encoding(head: &Parts) -> Option<&str> {
    header_text(head, header::CONTENT_ENCODING)
        .filter(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case("identity"))
}

fn header_text(head: &Parts, name: header::HeaderName) -> Option<&str> {
    head.headers.get(name)?.to_str().ok()
}

/// The hint for an address at which another server responds.
pub(super) const REMEDY: &str =
    "use the HTTP address of a node, or of a proxy that passes requests on; write https://HOST:PORT for HTTPS";

/// The headers that come with the value of a key, and with the output of a task.
const RAW_MARKS: [&str; 2] = ["x-revision", "x-offset"];

/// Maximum length of a quoted body in bytes.
const QUOTE_MAX: usize = 200;
