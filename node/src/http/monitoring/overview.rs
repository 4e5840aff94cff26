//! The routes that introduce the interface: the overview at `/`, and `/openapi.json`.

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Redirect};
use tenure_api::cluster::monitoring;

use super::page;
use crate::cluster::node_access::NodeIdentity;
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(monitoring::OVERVIEW, about);
    routes.add(monitoring::DESCRIPTION, description);
}

/// Returns a short overview of the port. A browser is sent to the web UI.
async fn about(state: HttpState, headers: HeaderMap, (): (), (): ()) -> HandlerResult {
    let vary = [(header::VARY, "accept")];
    if page::is_browser(&headers) {
        // The address is relative, because a proxy may serve this node under a prefix.
        return Ok((vary, Redirect::temporary(monitoring::PAGE.route.path.trim_start_matches('/'))).into_response());
    }
    let NodeIdentity { cluster, name, .. } = state.node.identity();
    let host = headers.get("host").and_then(|host| host.to_str().ok()).unwrap_or("HOST:PORT");
    let text = format!(
        "This is Tenure: node {name} of the cluster {cluster}.\n\n\
         /ui            the web UI\n\
         /v1/status     the master, and the number of tasks\n\
         /v1/problems   what is wrong\n\
         /v1/members    the nodes\n\
         /v1/tasks      tasks\n\
         /v1/kv         keys\n\
         /readyz        whether this node is ready\n\
         /metrics       metrics for Prometheus\n\
         /openapi.json  all routes\n\n\
         On the command line: tenure --node {host} status\n"
    );
    Ok((vary, text).into_response())
}

async fn description(_: HttpState, _: HeaderMap, (): (), (): ()) -> HandlerResult {
    Ok(([(header::CONTENT_TYPE, "application/json")], tenure_api::openapi::TEXT).into_response())
}
