//! The web UI at `/ui`, which identifiers call `page`. Its files are part of the binary.
//!
//! The web UI is a client of the routes under `/v1`, like any other program. A browser that opens `/` is sent to it.
//!
//! # Invariants
//!
//! * The files contain no data of the cluster, so they need no token. Only the content security policy names the HTTP
//!   addresses of nodes.
//! * The content security policy lets the browser run only these files, and send requests only to nodes of the cluster.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use tenure_api::cluster::monitoring;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;

use crate::http::HttpState;
use crate::http::access::origins;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(monitoring::PAGE, index);
    routes.add(monitoring::PAGE_FILE, file);
}

/// A file of the web UI: its name, its content type and its content.
type StaticFile = (&'static str, &'static str, &'static str);

/// Returns the HTML document. Its content security policy names the nodes to which it may move when this one has died.
async fn index(state: HttpState, headers: HeaderMap, (): (), (): ()) -> HandlerResult {
    // A policy cannot name IPv6 addresses.
    let nodes = origins::addresses(&*state.node, &headers).filter(SocketAddr::is_ipv4).take(NODES_MAX);
    let nodes: Vec<String> = nodes.map(|address| address.to_string()).collect();
    Ok(respond(INDEX, &format!("{POLICY}; connect-src 'self' {}", nodes.join(" ")), &headers))
}

/// Returns a file that the web UI needs.
async fn file(_: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult {
    let file = FILES.into_iter().find(|(known, ..)| *known == name);
    let file =
        file.ok_or_else(|| Diagnostic::new(Code::NotFound, format!("no such path: /ui/{}", name.escape_debug())))?;
    Ok(respond(file, POLICY, &headers))
}

/// Returns true if the client prefers HTML to plain text.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).is_some_and(|types| types.contains("text/html"))
}

fn respond((_, kind, content): StaticFile, policy: &str, headers: &HeaderMap) -> Response {
    let mut hasher = DefaultHasher::new();
    (policy, content).hash(&mut hasher);
    let tag = format!("\"{:016x}\"", hasher.finish());
    let known = headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    let is_known = known.is_some_and(|tags| tags.split(',').any(|known| known.trim().trim_start_matches("W/") == tag));
    let about = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::ETAG, tag.as_str()),
        // A cache must check the tag every time, so the web UI always fits the release of the node.
        (header::CACHE_CONTROL, "no-cache"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    if is_known { (StatusCode::NOT_MODIFIED, about).into_response() } else { (about, content).into_response() }
}

/// The part of the policy that is the same for all files. The browser refuses scripts and styles that are inline, and
/// the conversion of text into elements.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

/// Maximum number of nodes in the policy, because many programs limit the size of a header.
const NODES_MAX: usize = 64;

const SCRIPT: &str = "text/javascript; charset=utf-8";

const INDEX: StaticFile = ("index.html", "text/html; charset=utf-8", include_str!("page/index.html"));

/// The names have no directories, so a script imports any other script as `./NAME`.
const FILES: [StaticFile; 42] = [
    ("style.css", "text/css; charset=utf-8", include_str!("page/assets/style.css")),
    ("logs.css", "text/css; charset=utf-8", include_str!("page/assets/logs.css")),
    ("icon.svg", "image/svg+xml", include_str!("page/assets/icon.svg")),
    ("app.js", SCRIPT, include_str!("page/app.js")),
    ("actions.js", SCRIPT, include_str!("page/actions.js")),
    ("api.js", SCRIPT, include_str!("page/api.js")),
    ("dom.js", SCRIPT, include_str!("page/dom.js")),
    ("words.js", SCRIPT, include_str!("page/words.js")),
    ("charts.js", SCRIPT, include_str!("page/charts.js")),
    ("fleet.js", SCRIPT, include_str!("page/fleet.js")),
    ("overview.js", SCRIPT, include_str!("page/overview.js")),
    ("outage.js", SCRIPT, include_str!("page/cluster/outage.js")),
    ("storage.js", SCRIPT, include_str!("page/cluster/storage.js")),
    ("activity.js", SCRIPT, include_str!("page/activity.js")),
    ("tasks.js", SCRIPT, include_str!("page/tasks.js")),
    ("task.js", SCRIPT, include_str!("page/task.js")),
    ("attempts.js", SCRIPT, include_str!("page/attempts.js")),
    ("steps.js", SCRIPT, include_str!("page/steps.js")),
    ("payload.js", SCRIPT, include_str!("page/payload.js")),
    ("view.js", SCRIPT, include_str!("page/logs/view.js")),
    ("log.js", SCRIPT, include_str!("page/logs/log.js")),
    ("colours.js", SCRIPT, include_str!("page/logs/colours.js")),
    ("escapes.js", SCRIPT, include_str!("page/logs/escapes.js")),
    ("dead.js", SCRIPT, include_str!("page/dead.js")),
    ("jobs.js", SCRIPT, include_str!("page/batch/jobs.js")),
    ("history.js", SCRIPT, include_str!("page/batch/history.js")),
    ("failures.js", SCRIPT, include_str!("page/batch/failures.js")),
    ("outputs.js", SCRIPT, include_str!("page/batch/outputs.js")),
    ("throughput.js", SCRIPT, include_str!("page/batch/throughput.js")),
    ("listing.js", SCRIPT, include_str!("page/lists/listing.js")),
    ("paging.js", SCRIPT, include_str!("page/lists/paging.js")),
    ("filters.js", SCRIPT, include_str!("page/lists/filters.js")),
    ("rows.js", SCRIPT, include_str!("page/lists/rows.js")),
    ("search.js", SCRIPT, include_str!("page/lists/search.js")),
    ("workers.js", SCRIPT, include_str!("page/workers.js")),
    ("keys.js", SCRIPT, include_str!("page/keys.js")),
    ("rights.js", SCRIPT, include_str!("page/rights.js")),
    ("sessions.js", SCRIPT, include_str!("page/cluster/sessions.js")),
    ("shards.js", SCRIPT, include_str!("page/shards.js")),
    ("actors.js", SCRIPT, include_str!("page/actors.js")),
    ("plans.js", SCRIPT, include_str!("page/plans.js")),
    ("events.js", SCRIPT, include_str!("page/events.js")),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_stays_small_and_makes_no_elements_from_text() {
        let all = || FILES.into_iter().chain([INDEX]);
        let size: usize = all().map(|(_, _, content)| content.len()).sum();
        assert!(size <= 245_000, "{size} bytes");
        for (name, _, content) in all() {
            for word in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", " style=\""] {
                assert!(!content.contains(word), "{name} contains {word}");
            }
        }
    }
}
