//! The health checks. `/livez` succeeds if the control plane answers, and `/readyz` if the node is ready.
//! `readiness.rs` contains the conditions.

use api::diagnostic::{Code, Diagnostic};
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};

use crate::cluster::readiness;
use crate::cluster::readiness::Check;
use crate::cluster::readiness_state::DISK_MAX;
use crate::http::HttpState;

pub(crate) async fn livez(State(state): State<HttpState>, RawQuery(query): RawQuery) -> Response {
    let answers = state.node.status().await.is_some();
    let silent = || Diagnostic::new(Code::NoQuorum, "the control plane does not answer");
    render(&[Check::new("control", (!answers).then(silent))], query.as_deref())
}

pub(crate) async fn readyz(State(state): State<HttpState>, RawQuery(query): RawQuery) -> Response {
    render(&readiness::checks(&*state.node, DISK_MAX).await, query.as_deref())
}

fn render(checks: &[Check], query: Option<&str>) -> Response {
    let is_good = checks.iter().all(|check| check.failure.is_none());
    let status = if is_good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let is_verbose = query.is_some_and(|query| query.split('&').any(|word| word.starts_with("verbose")));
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
