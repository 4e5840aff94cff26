//! Requests from the web UI of other nodes (cross-origin resource sharing, CORS).
//!
//! When the node that served the web UI at `/ui` has died, the web UI continues at another node. A browser allows this
//! only if that node accepts the web UI's origin, which is the HTTP address of the dead node.
//!
//! # Invariants
//!
//! * Only the exact HTTP addresses of nodes in this cluster are accepted. Where the node trusts its own user, the
//!   module `guard` has already refused the requests of other web sites.
//! * Where the node trusts its own user, web pages of other programs on this machine must not change anything. A
//!   browser sends a simple `POST` without a preflight request, so such a request is refused.
//! * An accepted origin still needs a token where other clients need one. Browsers never add one automatically.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use tenure_api::address;
use tenure_protocol::effects::Part;
use tenure_protocol::sorting::OrderBy as _;

use super::{guard, newcomers};
use crate::cluster::node_access::{NodeAccess, Presence};
use crate::http::HttpState;
use crate::http::server::entrance::NextLayer;

/// Responds to a browser's preflight request, and adds the CORS headers to responses for the web UI of other nodes.
/// `is_guarded` is true for a listener that trusts the node's own user, and so checks the host and the origin.
pub(crate) async fn share(
    state: &HttpState,
    is_guarded: bool,
    request: Box<Request>,
    next: impl NextLayer,
) -> Response {
    let origin = request.headers().get(header::ORIGIN).cloned();
    let is_node = |origin: &HeaderValue| {
        let nodes: Vec<SocketAddr> = addresses(&*state.node, request.headers()).collect();
        origin.to_str().is_ok_and(|origin| is_one_of(origin, &nodes))
    };
    let Some(origin) = origin.filter(is_node) else {
        if is_guarded && is_change_of_other_page(&request) {
            return guard::refused("changes by pages of other programs are refused".to_owned()).into_response();
        }
        return next.run(request).await;
    };
    let is_preflight =
        request.method() == Method::OPTIONS && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    // A preflight request has no token, so it is answered here. `closing` may also end its connection.
    let mut response =
        if is_preflight { newcomers::closing(StatusCode::NO_CONTENT.into_response()) } else { next.run(request).await };
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.append(header::VARY, HeaderValue::from_static("origin"));
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED_HEADERS));
    if is_preflight {
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, PUT, DELETE"));
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(ALLOWED_HEADERS));
        headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
    }
    response
}

/// Returns the HTTP addresses of the nodes in this cluster, including nodes that have died. Addresses on loopback are
/// included only if the request with these headers was sent to one, because for a browser elsewhere they are the wrong
/// machine.
pub(crate) fn addresses(node: &dyn NodeAccess, headers: &HeaderMap) -> impl Iterator<Item = SocketAddr> + use<> {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()?.parse::<Authority>().ok());
    let is_local = host.is_some_and(|host| address::is_local(host.host()));
    // These are the members of another cluster with the same name.
    let foreigners = node.foreigners();
    let mut members = node.members();
    // The content security policy of the web UI names only the first addresses, and `remember` in `api.js` prefers the
    // same ones.
    // The order is: nodes that store the log before the others, and living nodes first within each group.
    members.order_by_key(|member| (member.part == Part::Outside, member.presence != Presence::Alive));
    let ours = members.into_iter().filter(move |member| !foreigners.contains_key(&member.node));
    let addresses = ours.filter_map(|member| member.http?.parse::<SocketAddr>().ok());
    addresses.filter(move |address| is_local || !address.ip().is_loopback())
}

/// Returns true if a browser says that a page of another origin wants to change something. A page that reaches the node
/// through a proxy has the origin of the proxy, so its requests are `same-origin`.
fn is_change_of_other_page(request: &Request) -> bool {
    !request.method().is_safe()
        && request.headers().get(guard::FETCH_SITE).is_some_and(|site| site == "same-site" || site == "cross-site")
}

/// Returns true if this is the origin of a page that one of the nodes has served.
fn is_one_of(origin: &str, nodes: &[SocketAddr]) -> bool {
    let Some((scheme, page)) = origin.split_once("://") else { return false };
    let default = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return false,
    };
    let Ok(page) = page.parse::<Authority>() else { return false };
    let (host, port) = (page.host(), page.port_u16().unwrap_or(default));
    let is_host = |node: &SocketAddr| match host {
        "localhost" => node.ip().is_loopback(),
        _ => {
            let bare = host.trim_start_matches('[').trim_end_matches(']');
            bare.parse::<IpAddr>().is_ok_and(|ip| ip == node.ip())
        }
    };
    nodes.iter().any(|node| node.port() == port && is_host(node))
}

/// The headers that the web UI sends.
const ALLOWED_HEADERS: &str =
    "accept, authorization, content-type, if-match, if-none-match, last-event-id, x-only-cluster, x-timeout-ms";

/// The headers that the web UI reads.
const EXPOSED_HEADERS: &str = "etag, x-attempt, x-last, x-offset, x-removed, x-revision";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_addresses_of_nodes_are_accepted() {
        let nodes = ["127.0.0.1:7480", "10.0.0.2:443", "[2001:db8::7]:80"].map(|node| node.parse().unwrap());
        for origin in ["http://127.0.0.1:7480", "http://localhost:7480", "https://10.0.0.2", "http://[2001:db8::7]"] {
            assert!(is_one_of(origin, &nodes), "{origin}");
        }
        for origin in [
            "http://127.0.0.1:3000",
            "http://localhost",
            "http://127.0.0.1.example.org:7480",
            "http://example.org:7480",
            "http://10.0.0.2",
            "ftp://10.0.0.2:443",
            "null",
            "",
        ] {
            assert!(!is_one_of(origin, &nodes), "{origin}");
        }
    }
}
