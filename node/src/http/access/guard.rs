//! Protection against requests from other web sites.
//!
//! On loopback, a node trusts the requests of its own user without a token. But any web page can make that user's
//! browser send such a request. That page cannot forge the headers `Host` and `Origin`, so a name in either of
//! them that is not a loopback name is refused. The check of `Host` also stops DNS rebinding, in which an attacker's
//! own host name resolves to this machine.
//!
//! Browsers request images and scripts without `Origin`. For these, the header `Sec-Fetch-Site` shows if the requesting
//! page belongs to another site. A link that a user follows is allowed, because the site with the link cannot read the
//! response.
//!
//! Behind a proxy, the node's own web UI has an origin that the node does not know. So `Origin` is not checked for the
//! files of the web UI, nor for requests with the header `X-Same-Origin`, which the web UI sends. Another site cannot
//! send that header, because a browser would first need the node's consent in a CORS preflight.

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Uri, Version, header};
use axum::response::{IntoResponse, Response};
use tenure_api::address::is_local;
use tenure_api::cluster::monitoring;
use tenure_api::diagnostic::{Code, Diagnostic};

use crate::http::server::auditing;
use crate::http::server::entrance::NextLayer;

/// Passes a request on, or refuses it. The host and the origin are checked only if `is_guarded`, which is the case for
/// a server that trusts its own user.
pub(crate) async fn check(is_guarded: bool, request: Box<Request>, next: impl NextLayer) -> Response {
    // A request has at most one `Host`, and in HTTP/1.1 exactly one (RFC 9112, section 3.2).
    let hosts = request.headers().get_all(header::HOST).iter().count();
    if hosts > 1 || (hosts == 0 && request.version() == Version::HTTP_11) {
        let why = format!("the request has {hosts} `Host` headers");
        return Diagnostic::new(Code::Usage, why).hint("send exactly one `Host`").into_response();
    }
    if is_guarded && let Err(refusal) = check_host_and_origin(request.headers(), request.uri()) {
        auditing::record_refusal(request.method(), request.uri(), &refusal);
        return refusal.into_response();
    }
    next.run(request).await
}

fn check_host_and_origin(headers: &HeaderMap, uri: &Uri) -> Result<(), Diagnostic> {
    // A full address in the request line takes precedence over the header.
    let authority = match uri.authority() {
        Some(authority) => Some(authority.clone()),
        None => header_text(headers, header::HOST)?.and_then(|host| host.parse::<Authority>().ok()),
    };
    match authority.as_ref().map(Authority::host) {
        Some(host) if is_local(host) => {}
        Some(host) => return Err(refused(format!("the host `{host}` is not a loopback address"))),
        None => return Err(refused("the request has no valid header `Host`".to_owned())),
    }
    let Some(origin) = header_text(headers, header::ORIGIN)? else {
        let has_header = |name: HeaderName, word: &str| headers.get(name).is_some_and(|value| value == word);
        let is_followed_link = || has_header(FETCH_MODE, "navigate") && has_header(FETCH_DEST, "document");
        if has_header(FETCH_SITE, "cross-site") && !is_followed_link() {
            return Err(refused("requests from other web sites are refused".to_owned()));
        }
        return Ok(());
    };
    // `PAGE` is the endpoint of the web UI.
    let is_web_ui_file = uri.path().strip_prefix(monitoring::PAGE.route.path).is_some_and(|rest| rest.starts_with('/'));
    if is_web_ui_file || headers.contains_key("x-same-origin") {
        return Ok(());
    }
    let page = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
    match page.and_then(|page| page.parse::<Authority>().ok()) {
        Some(page) if is_local(page.host()) => Ok(()),
        _ => Err(refused(format!("requests from the web site `{}` are refused", origin.escape_debug()))),
    }
}

fn header_text(headers: &HeaderMap, name: HeaderName) -> Result<Option<&str>, Diagnostic> {
    let value = headers.get(&name).map(|value| value.to_str());
    value.transpose().map_err(|_| refused(format!("the header `{name}` is not ASCII text")))
}

pub(crate) fn refused(why: String) -> Diagnostic {
    Diagnostic::new(Code::Foreign, why)
        .hint("use a loopback address such as 127.0.0.1, also in the header `Host` that a proxy sends; `tenure node --require-token` accepts every host")
}

pub(super) const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
const FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(host: &str, origin: Option<&str>) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(header::ORIGIN, origin.parse().unwrap());
        }
        check_host_and_origin(&headers, &Uri::default()).is_ok()
    }

    #[test]
    fn only_loopback_hosts_are_answered() {
        for host in ["127.0.0.1:7480", "localhost", "LOCALHOST:1", "[::1]:7480", "127.8.8.8"] {
            assert!(is_accepted(host, None), "{host}");
        }
        for host in ["example.org", "10.0.0.1:7480", "localhost.example.org", "127.0.0.1.example.org", ""] {
            assert!(!is_accepted(host, None), "{host}");
        }
        assert!(check_host_and_origin(&HeaderMap::new(), &Uri::default()).is_err(), "no host at all");
    }

    #[test]
    fn pages_from_elsewhere_are_refused() {
        assert!(is_accepted("127.0.0.1", Some("http://127.0.0.1:7480")));
        assert!(is_accepted("127.0.0.1", Some("http://localhost:3000")));
        for origin in ["https://example.org", "null", "file://", "http://localhost.example.org"] {
            assert!(!is_accepted("127.0.0.1", Some(origin)), "{origin}");
        }
    }

    #[test]
    fn what_a_foreign_page_embeds_is_refused_and_what_a_person_opens_is_not() {
        let asked = |site: &str, mode: &str, dest: &str| {
            let mut headers = HeaderMap::new();
            let said =
                [("host", "127.0.0.1"), ("sec-fetch-site", site), ("sec-fetch-mode", mode), ("sec-fetch-dest", dest)];
            said.into_iter().for_each(|(name, value)| drop(headers.insert(name, value.parse().unwrap())));
            check_host_and_origin(&headers, &Uri::default()).is_ok()
        };
        assert!(!asked("cross-site", "no-cors", "image") && !asked("cross-site", "navigate", "iframe"));
        assert!(asked("cross-site", "navigate", "document") && asked("none", "navigate", "document"));
        assert!(asked("same-origin", "cors", "empty") && asked("same-site", "no-cors", "script"));
    }

    #[test]
    fn the_page_works_under_the_name_of_a_proxy_and_other_sites_do_not() {
        let asked = |host: &str, path: &str, mark: Option<&'static str>| {
            let said = [("host", host), ("origin", "http://proxy.example")].into_iter().chain(mark.zip(Some("1")));
            let headers = said.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            check_host_and_origin(&headers, &path.parse().unwrap()).is_ok()
        };
        assert!(asked("127.0.0.1", "/ui/app.js", None) && asked("127.0.0.1", "/v1/tasks", Some("x-same-origin")));
        assert!(!asked("127.0.0.1", "/v1/tasks", None) && !asked("proxy.example", "/v1/tasks", Some("x-same-origin")));
    }

    #[test]
    fn a_full_address_in_the_request_line_counts_more_than_the_header() {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, "127.0.0.1".parse().unwrap());
        assert!(check_host_and_origin(&headers, &"http://example.org/".parse().unwrap()).is_err());
    }
}
