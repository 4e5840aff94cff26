//! The route `/v1/quota`: the memory that all kept data may take, and how much of it is taken.

use api::diagnostic::{Code, Diagnostic};
use api::types::{NewQuota, Quota};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;

use crate::http::HttpState;
use crate::http::server::body;
use crate::http::server::body::Body;

pub(crate) async fn show(State(state): State<HttpState>, headers: HeaderMap) -> Result<Json<Quota>, Diagnostic> {
    let room = state.answer(state.client(&headers).quota()).await?;
    Ok(Json(Quota::from(room)))
}

pub(crate) async fn set(
    State(state): State<HttpState>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Quota>, Diagnostic> {
    let NewQuota { quota_bytes } = body::from_json(&body::whole(body)?).map_err(|error| {
        Diagnostic::new(Code::Invalid, format!("invalid quota: {error}")).hint(r#"send {"quota_bytes": 4294967296}"#)
    })?;
    state.answer(state.client(&headers).set_quota(quota_bytes)).await?;
    show(State(state), headers).await
}
