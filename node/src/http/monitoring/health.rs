//! The health checks. `/livez` succeeds if the control plane responds, and `/readyz` if the node is ready.
//! The control plane is the thread of the actors that run consensus, the master and the worker. `readiness.rs` contains
//! the conditions for readiness.

use axum::http::HeaderMap;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use tenure_api::cluster::monitoring::{self, HealthQuery};
use tenure_api::diagnostic::{Code, Diagnostic};

use crate::cluster::readiness;
use crate::cluster::readiness::ReadinessCheck;
use crate::cluster::readiness_state::DISK_MAX;
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(monitoring::LIVE, livez);
    routes.add(monitoring::READY, readyz);
}

async fn livez(state: HttpState, _: HeaderMap, (): (), query: HealthQuery) -> HandlerResult {
    let answers = state.node.status().await.is_some();
    let silent = || Diagnostic::new(Code::NoQuorum, "the control plane does not answer");
    Ok(render(&[ReadinessCheck::new("control", (!answers).then(silent))], query.verbose))
}

async fn readyz(state: HttpState, _: HeaderMap, (): (), query: HealthQuery) -> HandlerResult {
    let checks = readiness::checks(&*state.node, DISK_MAX).await;
    Ok(render(&checks, query.verbose))
}

fn render(checks: &[ReadinessCheck], is_verbose: bool) -> Response {
    let is_good = checks.iter().all(|check| check.failure.is_none());
    let status = if is_good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let mut text = String::new();
    for check in checks {
        match &check.failure {
            None if is_verbose => text.push_str(&format!("[+]{} ok\n", check.name)),
            Some(failure) => text.push_str(&format!("[-]{} failed: {}\n", check.name, failure.in_a_line())),
            None => {}
        }
    }
    if is_good && !is_verbose {
        text.push_str("ok\n");
    }
    (status, text).into_response()
}
